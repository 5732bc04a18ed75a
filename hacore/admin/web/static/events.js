// The recent history, and the answer of `hacore why` for a service or the cluster.

import { formatTime, h, link, note, prose, update } from "./dom.js";
import { get, history } from "./live.js";

export function eventsView(element) {
  const list = h("div");
  const filter = h("input", { type: "search", placeholder: "Filter by node, service or text", "aria-label": "Filter" });
  const answer = h("section.card.answer", { "aria-label": "Explanation", "aria-live": "polite" });
  element.append(h("div.row", h("h1", "Events"), filter), h("div.split.events", list, answer));
  let selected;

  function renderList() {
    const matches = (it) => `${it.text} ${describeSource(it)}`.toLowerCase().includes(filter.value.toLowerCase());
    const entries = history.value?.filter(matches);
    const problem = history.problem && note(`The history is not up to date: ${history.problem}`, "warning");
    update(list, problem, entries?.length ? eventList(entries) : !problem && note(entries ? "No events." : "Reading …"));
  }

  async function ask(question) {
    if (question.kind !== "why") {
      const now = h("a", { href: link("events", "why") }, "what the cluster is waiting for");
      return update(answer, h("p.soft", "See ", now, "."));
    }
    update(answer, h("p.soft", "Reading …"));
    const content = await get("why", question.sid).then(explanation, (error) => note(error.message, "warning"));
    if (question !== selected) return;
    update(answer, h("p.soft", h("code", `hacore why ${question.sid}`.trim())), content);
    if (answer.getBoundingClientRect().top < 0) answer.scrollIntoView();
  }

  filter.addEventListener("input", renderList);
  return (kind = "", sid = "") => {
    if (kind !== selected?.kind || sid !== selected.sid) ask((selected = { kind, sid }));
    renderList();
  };
}

const describeSource = (entry) => `recorded on ${entry.host}`;

export function eventList(entries) {
  const item = (it) => h("li", h("div", h("time", formatTime(it.at_s)), h("span.grow", prose(it.text), h("small", describeSource(it)))));
  return h(`ol.card.flush.list${history.isStale ? ".stale" : ""}`, entries.map(item));
}

function explanation(answer) {
  const steps = answer.timeline.map(({ at_s, text }) => h("li", h("time", formatTime(at_s)), h("span", prose(text))));
  const text = [answer.text, ...answer.missing.map((it) => `Missing evidence: ${it}.`)].join(" ");
  return [h("h3", prose(text)), steps.length > 0 && h("details", h("summary", "Timeline"), h("ol.evidence", steps))];
}
