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
  patch(element, h("div", children));
}

function patch(element, model) {
  const wanted = [...model.childNodes];
  const keyed = new Map([...element.children].filter((it) => it.id).map((it) => [it.id, it]));
  wanted.forEach((node, index) => {
    const here = element.childNodes[index];
    const old = node.id ? keyed.get(node.id) : !here?.id && here;
    if (!old) return element.insertBefore(node, here ?? null);
    if (old !== here) element.insertBefore(old, here);
    if (old.isEqualNode(node)) return;
    if (!node.tagName || old.tagName !== node.tagName) return old.replaceWith(node);
    for (const name of old.getAttributeNames()) if (!node.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of node.attributes) old.setAttribute(name, value);
    patch(old, node);
  });
  while (element.childNodes.length > wanted.length) element.lastChild.remove();
}

export const link = (...parts) => `#${parts.map(encodeURIComponent).join("/")}`;

/** Return a message of hacore, with its `commands` as code. */
export const prose = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", part) : part));

export const note = (text, tone = "plain") => h(`p.note.${tone}`, prose(text));

/** Return the label of a state; grey and in the past tense if the state is not current. */
export function badge(state, isCurrent = true) {
  const tone = Object.keys(TONES).find((it) => TONES[it].includes(state)) ?? "plain";
  return isCurrent || state === "unknown" ? h(`span.badge.${tone}`, state) : h("span.badge.plain", `was ${state}`);
}

export function formatAge(age_s) {
  const [unit, unit_s] = Object.entries({ days: 86400, h: 3600, min: 60 }).find(([, it]) => age_s >= 2 * it) ?? ["s", 1];
  return `${Math.round(age_s / unit_s)} ${unit}`;
}

/** Return a time of day, with the date unless it is today. */
export function formatTime(at_s) {
  const date = new Date(at_s * 1000);
  const day = date.toDateString() === new Date().toDateString() ? "" : `${date.toLocaleDateString()} `;
  return day + date.toLocaleTimeString([], { hourCycle: "h23" });
}
