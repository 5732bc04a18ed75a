// The timeline of events, and the answer of `hacore why` for the selected one.

import { formatTime, h, link, note, prose, update } from "./dom.js";
import { get, traceNote, traces } from "./live.js";

export function eventsView(element) {
  const [notes, list] = [h("div"), h("div")];
  const filter = h("input", { type: "search", placeholder: "Filter by node, service or text", "aria-label": "Filter" });
  const answer = h("section.card.answer", { "aria-label": "Explanation", "aria-live": "polite" });
  element.append(h("div.row", h("h1", "Events"), filter), notes, h("div.split.events", list, answer));
  let selected = {};

  function renderList() {
    const matches = (it) => describe(it).join(" ").toLowerCase().includes(filter.value.toLowerCase());
    const events = traces.value?.events.filter(matches);
    update(list, events?.length ? eventList(events, selected.subject) : note(events ? "No events." : "Reading …"));
  }

  async function ask(question) {
    if (!["why", "waiting"].includes(question.kind)) {
      const now = h("a", { href: link("events", "waiting") }, "what the cluster is waiting for");
      return update(answer, h("p.soft", "Select an event to see why it happened, or see ", now, "."));
    }
    update(answer, h("p.soft", "Reading …"));
    const content = await get(question.kind, question.subject).then(explanation, (error) => note(error.message, "warning"));
    if (question !== selected) return;
    update(answer, content);
    if (answer.getBoundingClientRect().top < 0) answer.scrollIntoView();
  }

  filter.addEventListener("input", renderList);
  return (kind = "", subject = "") => {
    if (kind !== selected.kind || subject !== selected.subject) ask((selected = { kind, subject }));
    update(notes, traceNote());
    renderList();
  };
}

/** Return the subject of an event, what happened, and the details. */
function describe(event) {
  if (event.text) return ["", event.text, `${event.name} · ${event.user ? `${event.user}@` : "recorded on "}${event.node}`];
  const { sid, node, from, to, ...others } = event.about;
  const source = `${event.node}/${event.daemon}`;
  const details = Object.entries({ ...(sid && node && { node }), ...others }).map(([name, it]) => `${name}=${it}`);
  return [sid ?? node ?? source, to ? `${from} → ${to}` : event.meaning, [event.name, ...details, source].join(" · ")];
}

export function eventList(events, selectedId) {
  const items = events.map((event) => {
    const [subject, text, details] = describe(event);
    const row = h(
      "a",
      { href: link("events", "why", event.id), "aria-current": event.id === selectedId },
      h("time", formatTime(event.at_s)),
      h(`span.dot.${event.severity}`, { role: "img", "aria-label": event.severity, title: event.severity }),
      h("span.grow", h("b", subject), " ", text, h("small", details)),
      h("span.action", "Why?"),
    );
    return h("li", { id: `event-${event.id}` }, row);
  });
  return h(`ol.card.flush.list${traces.isStale ? ".stale" : ""}`, items);
}

function explanation(answer) {
  const steps = answer.then.map(({ at, text, lines }) => {
    const places = lines.map((it) => it.split("/").slice(it.includes("/trace/") ? -3 : -1).join("/")).join(", ");
    const offset = `${at < answer.at - 0.005 ? "−" : "+"}${Math.abs(at - answer.at).toFixed(2)} s`;
    return h("li", h("time", offset), h("span", prose(text), h("small", { title: lines.join("\n") }, places)));
  });
  return [
    h("p.soft", h("code", answer.command), answer.date && ` · ${answer.date}`),
    h("h3", prose(answer.short)),
    answer.detail && h("p", prose(`From the traces: ${answer.detail}`)),
    answer.first && note(`What failed first: ${answer.first}`, "error"),
    h("ol.evidence", steps),
    ...answer.missing.map((it) => note(`Missing evidence: ${it}.`)),
    h("small", "From the store, and the traces around that time. The command explains the latest case."),
  ];
}
