// Builds and updates elements. Data only ever becomes text nodes and attribute values, so it needs no escaping.

const TONES = {
  good: ["online", "running", "reachable"],
  warning: ["unknown", "unmonitored", "starting", "stopping", "moving", "waiting", "draining", "drained"],
  error: ["FAILED", "offline", "being fenced", "faulty", "unreachable"],
};

/** Return an element: h("a.card", {href}, ...children). Children that are false, null or "" are left out. */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes);
  if (children[0]?.constructor === Object) {
    for (const [name, value] of Object.entries(children.shift())) {
      if (value !== false) element.setAttribute(name, value);
    }
  }
  element.append(...children.flat(Infinity).filter(Boolean));
  return element;
}

/** Give an element new children. Only the differences are applied, so focus, selection and scrolling remain. */
export function update(element, ...children) {
  const focused = document.activeElement;
  patch(element, h("div", children));
  // An element loses the focus when it moves among its siblings.
  if (focused !== document.activeElement) focused?.focus({ preventScroll: true });
}

/** Return what identifies a node among its siblings. Nodes with the same key are matched in their order. */
const getKey = (node) => `${node.nodeName} ${node.id || node.dataset?.key || ""}`;

function patch(element, model) {
  const unused = new Map();
  for (const old of element.childNodes) {
    if (!unused.has(getKey(old))) unused.set(getKey(old), []);
    unused.get(getKey(old)).push(old);
  }
  const pairs = [...model.childNodes].map((wanted) => [wanted, unused.get(getKey(wanted))?.shift()]);
  for (const old of [...unused.values()].flat()) old.remove();
  let next = element.firstChild;
  for (const [wanted, old] of pairs) {
    if (old === next) next = next.nextSibling;
    else element.insertBefore(old ?? wanted, next);
    if (old && !old.isEqualNode(wanted)) patchNode(old, wanted);
  }
}

function patchNode(old, wanted) {
  if (old.nodeType === Node.TEXT_NODE) {
    old.data = wanted.data;
    return;
  }
  for (const name of old.getAttributeNames()) {
    // The reader sets "open", by opening a <details>.
    if (name !== "open" && !wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) old.setAttribute(name, value);
  patch(old, wanted);
}

/** Return the address of the explanation and the events of a service or a node; with "", of the cluster. */
export const whyAddress = (name) => `#events/why/${encodeURIComponent(name)}`;

export const whyLink = (name) => h("a", { href: whyAddress(name), "aria-label": `Why? ${name}` }, "Why?");

/** Return a message of hacore, with its `commands` as code. */
export const prose = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", part) : part));

export const note = (text, tone = "plain") => h(`p.note.${tone}`, prose(text));

/** Return the label of a state; grey and in the past tense if the state is not current. */
export function badge(state, isCurrent = true) {
  const tone = Object.keys(TONES).find((name) => TONES[name].includes(state)) ?? "plain";
  return isCurrent || state === "unknown" ? h(`span.badge.${tone}`, state) : h("span.badge.plain", `was ${state}`);
}

/** Return a duration in the words of `hacore status`. */
export function formatAge(age_s) {
  for (const [unit, unit_s] of Object.entries({ days: 86400, h: 3600, min: 60 })) {
    if (age_s >= 2 * unit_s) return `${Math.round(age_s / unit_s)} ${unit}`;
  }
  return `${Math.round(Math.max(0, age_s))} s`; // the clock of another machine may be ahead
}

/** Return a time with its date. It is in UTC, because the times within hacore's sentences are. */
export function timeLabel(at_s) {
  const datetime = new Date(at_s * 1000).toISOString();
  const [day, clock] = datetime.split(/[T.]/);
  return h("time", { datetime }, `${clock} UTC `, h("small", day));
}
