// Polls the server, and tracks how old its answers are.

const POLL_MS = 1000;
const STALE_MS = 6000;
const TIMEOUT_MS = 60000;
const NOT_FOUND = 404;

let render = () => {};

/** Return the value that a delta makes of an old one, which stays as it is. deltas.py has the format. */
export function applyDelta(old, delta) {
  if (delta.items) return delta.items.flatMap((part) => (Array.isArray(part) ? old.slice(...part) : [part.value]));
  if (!delta.keys) return delta.value;
  const entries = new Map(Object.entries(old));
  for (const key of delta.removed) entries.delete(key);
  for (const [key, change] of Object.entries(delta.keys)) entries.set(key, applyDelta(entries.get(key), change));
  return Object.fromEntries(entries);
}

/** The latest answer of one route. */
class Feed {
  value = null;
  /** Why the last request has failed. */
  problem = "";
  /** Whether that is because the server has nothing of this name. */
  isNotFound = false;
  received_ms = Date.now();
  #url = null;
  #version = "";
  #request = null;
  #timer = 0;

  /** Whether the last request failed, or there has been no answer for too long: requests can hang. */
  get isStale() {
    return Boolean(this.problem) || Date.now() - this.received_ms > STALE_MS;
  }

  get age_s() {
    return (Date.now() - this.received_ms) / 1000;
  }

  /** Poll this route from now on. Paths are relative, so that a proxy may serve the page below any prefix. */
  follow(path, query = {}) {
    const url = new URL(`api/${path}?${new URLSearchParams(query)}`, location.origin + location.pathname);
    if (url.href === this.#url?.href) return;
    this.stop();
    this.#url = url;
    this.#poll();
  }

  /** End the polling, and forget the answer. */
  stop() {
    clearTimeout(this.#timer);
    this.#request?.abort();
    this.#request = null;
    this.#url = null;
    this.#version = "";
    Object.assign(this, { value: null, problem: "", isNotFound: false, received_ms: Date.now() });
  }

  async #poll() {
    if (document.hidden) {
      this.#timer = setTimeout(() => this.#poll(), POLL_MS);
      return;
    }
    const request = new AbortController();
    this.#request = request;
    this.#timer = setTimeout(() => request.abort(), TIMEOUT_MS);
    const reply = await this.#fetch(request.signal).catch(() => ({ problem: "no answer from `hacore web`" }));
    if (request !== this.#request) return; // the feed follows another route by now
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#poll(), POLL_MS);
    this.#accept(reply);
    render();
  }

  async #fetch(signal) {
    const url = new URL(this.#url);
    url.searchParams.set("since", this.#version);
    const response = await fetch(url, { signal });
    if (response.ok) return response.json();
    const isText = response.headers.get("content-type")?.startsWith("text/plain");
    const text = isText ? await response.text() : "";
    return { problem: text || `HTTP status ${response.status}`, isNotFound: response.status === NOT_FOUND };
  }

  #accept({ version, delta, problem = "", isNotFound = false }) {
    Object.assign(this, { problem, isNotFound });
    if (problem) return;
    if (delta) this.value = applyDelta(this.value, delta);
    this.#version = version;
    this.received_ms = Date.now();
  }
}

export const status = new Feed();
export const history = new Feed();
export const why = new Feed();
/** The last answer for which the store could be read. It remains during an outage. */
export const known = { cluster: null, received_ms: 0 };

/** Whether the report was read just now, so that its problems hold, even if its states are outdated. */
export const isFresh = () => !status.isStale && Boolean(status.value?.report);

/** Whether the states of nodes and services are up to date. */
export const isCurrent = () => isFresh() && status.value.report.outdated.length === 0;

export function start(renderPage) {
  render = () => {
    if (status.value?.report) Object.assign(known, { cluster: status.value, received_ms: status.received_ms });
    renderPage();
  };
  status.follow("cluster");
  setInterval(render, POLL_MS);
  document.addEventListener("visibilitychange", render);
}
