// Polls the server, and tracks how old its answers are.

const POLL_MS = 1000;
const STALE_MS = 6000;
const TIMEOUT_MS = 60000;

/** Return an answer of the server. Paths are relative, so that a proxy may serve the page below any prefix. */
export async function get(...parts) {
  const url = new URL(`api/${parts.map(encodeURIComponent).join("/")}`, location.origin + location.pathname);
  const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (response.ok) return response.json();
  const isText = response.headers.get("content-type")?.startsWith("text/plain");
  throw new Error(isText ? await response.text() : `HTTP status ${response.status}`);
}

class Feed {
  value = null;
  problem = "";
  received_ms = Date.now();

  /** Whether the last request failed, or there has been no answer for too long: requests can hang. */
  get isStale() {
    return Boolean(this.problem) || Date.now() - this.received_ms > STALE_MS;
  }

  async poll(name, onAnswer) {
    if (!document.hidden) {
      try {
        Object.assign(this, { value: await get(name), problem: "", received_ms: Date.now() });
      } catch (error) {
        this.problem = error.message;
      }
    }
    setTimeout(() => this.poll(name, onAnswer), POLL_MS);
    onAnswer();
  }
}

export const status = new Feed();
export const history = new Feed();
/** The last report that the store has provided. It remains during an outage. */
export const known = { report: null, received_ms: 0 };

/** Whether the states of nodes and services are up to date. */
export const isCurrent = () => !status.isStale && status.value?.report?.outdated.length === 0;

export function start(render) {
  status.poll("status", () => {
    if (status.value?.report) Object.assign(known, { report: status.value.report, received_ms: status.received_ms });
    render();
  });
  history.poll("history", render);
  setInterval(render, POLL_MS);
  document.addEventListener("visibilitychange", render);
}
