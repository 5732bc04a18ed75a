// The history, and the answer of `hacore why` for a service, a node or the cluster.

import { formatAge, h, note, prose, timeLabel, update, whyAddress, whyLink } from "./dom.js";
import { history, why } from "./live.js";

const TYPING_PAUSE_MS = 250;
/** The events whose text quotes an operator's values, in which a backtick is no markup. */
const CHANGES = ["added", "changed", "removed"];

export function eventsView(element) {
  const list = h("div");
  const placeholder = "Filter by name or text";
  const filter = h("input", { type: "search", placeholder, maxlength: 200, "aria-label": "Filter events" });
  const answer = h("section.card.answer", { "aria-label": "Explanation" });
  element.append(h("div.row", h("h1", "Events"), filter), h("div.split.events", list, answer));
  /** The name that the address asks about: "" for the cluster, null for none. */
  let asked;
  let selection = "";
  let typing = 0;

  function render() {
    keepReadingPosition(list, () => {
      update(list, selectedEvents(selection, asked));
      update(answer, asked === null ? invitation() : explanation(asked));
    });
  }

  function selectEvents() {
    if (!element.isConnected) return; // the reader has left this view while typing
    selection = filter.value.trim();
    history.follow("history", { filter: selection });
    render();
  }

  function ask(name) {
    asked = name;
    if (name === null) why.stop();
    else why.follow(`why/${encodeURIComponent(name)}`);
    filter.value = name ?? "";
    selectEvents();
    scrollTo(0, 0);
  }

  filter.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(selectEvents, TYPING_PAUSE_MS);
  });
  return (kind, ...parts) => {
    const name = kind === "why" ? parts.join("/") : null;
    if (name === asked) render();
    else ask(name);
  };
}

/** Change the page so that the rows on the screen stay in place. At its top, the list shows new rows instead. */
function keepReadingPosition(list, change) {
  const edge = document.querySelector("header").getBoundingClientRect().bottom;
  const rows = [...list.querySelectorAll("li")].map((row) => ({ row, top: row.getBoundingClientRect().top }));
  const isScrolled = rows[0]?.top < edge;
  change();
  const anchor = isScrolled && rows.find(({ row, top }) => top >= edge && row.isConnected);
  const shift = anchor ? anchor.row.getBoundingClientRect().top - anchor.top : 0;
  if (Math.abs(shift) >= 1) scrollBy(0, shift);
}

/** Return a note with the age of the feed's answer, unless that is current. */
export function ageNote(feed, name) {
  if (!feed.isStale) return null;
  const state = feed.value ? `was read ${formatAge(feed.age_s)} ago` : "cannot be read";
  return note(`${name} ${state}: ${feed.problem || "the server is slow to answer"}. Retrying.`, "warning");
}

function selectedEvents(selection, asked) {
  const age = ageNote(history, "The history");
  if (!history.value) return age ?? note("Reading …");
  const { subject, report } = history.value;
  const { entries, omitted, missing } = report;
  const total = entries.length + omitted;
  const command = ["hacore history", subject].filter(Boolean).join(" ");
  const isSearch = selection !== subject;
  const remedy = isSearch ? "narrow the filter" : `run \`${command} --limit ${total}\``;
  return [
    h(
      "p.soft",
      isSearch ? `No service or node is named "${selection}", so these are the events with that text.` : h("code", command),
      " All times are in UTC. ",
      subject && subject !== asked && whyLink(subject),
    ),
    age,
    omitted > 0 && note(`These are the latest ${entries.length} of ${total} events. For the others, ${remedy}.`),
    missing.map((text) => note(`Missing: ${text}.`)),
    entries.length ? eventList(entries) : note("No events."),
  ];
}

/** Return the list of these entries, the newest first. */
export function eventList(entries) {
  return h(history.isStale ? "ol.card.flush.list.stale" : "ol.card.flush.list", entries.map(eventRow).reverse());
}

function eventRow(entry) {
  const key = [entry.at_s, entry.host, entry.event, entry.services[0], ...entry.nodes].join(" ");
  const text = CHANGES.includes(entry.event) ? entry.text : prose(entry.text);
  const source = h("small", `recorded on ${entry.host}`);
  return h("li", { "data-key": key }, h("div", timeLabel(entry.at_s), h("span.grow", text, source)));
}

const invitation = () => h("p.soft", "See ", h("a", { href: whyAddress("") }, "what the cluster is waiting for"), ".");

function explanation(name) {
  const command = h("p.soft", h("code", `hacore why ${name}`.trim()));
  if (why.isNotFound) return [command, note(why.problem, "warning")];
  const age = ageNote(why, "The answer");
  const content = why.value ? answerContent(why.value) : !age && h("p.soft", "Reading …");
  return [command, age, h(why.isStale ? "div.stale" : "div", { "aria-live": "polite" }, content)];
}

function answerContent(answer) {
  const steps = answer.timeline.map(({ at_s, text }) => h("li", timeLabel(at_s), h("span", prose(text))));
  const text = [answer.text, ...answer.missing.map((gap) => `Missing evidence: ${gap}.`)].join(" ");
  return [h("h3", prose(text)), steps.length > 0 && h("details", h("summary", "Timeline"), h("ol.evidence", steps))];
}
