// Problems, nodes and services, from the report of `hacore status`.

import { badge, formatAge, h, note, prose, update, whyAddress, whyLink } from "./dom.js";
import { ageNote, eventList } from "./events.js";
import { history, isCurrent, isFresh, known, status, why } from "./live.js";
import { listNodes, serviceTable } from "./services.js";

const RECENT_EVENTS = 5;
const MAX_LINKS = 10;
const FILTER_ID = "service-filter";

export function clusterView(element) {
  why.stop();
  history.follow("history");

  function render() {
    const filter = document.getElementById(FILTER_ID)?.value.trim() ?? "";
    const { cluster } = known;
    update(element, !status.isStale && outage(status.value ?? {}), cluster && [summary(cluster), states(cluster, filter)], recent());
  }

  element.addEventListener("input", render);
  return render;
}

/** Return what the server has found out without the store. */
function outage({ has_no_cluster, problem, problems = [], peers = {} }) {
  const cards = Object.entries(peers).map(peerCard);
  return [
    has_no_cluster && note(problem),
    problems.length > 0 && h("section", { id: "outage" }, problems.map((found) => problemCard(found))),
    cards.length > 0 && h("section", { id: "peers" }, h("h2", "Nodes, asked directly"), h("div.grid", cards)),
  ];
}

function summary({ report, requests }) {
  const nodes = Object.values(report.nodes);
  const online = nodes.filter((node) => node.state === "online");
  const were = isCurrent() ? "" : "were ";
  const { headline, verdict, running, wanted } = report.summary;
  const isOld = !isCurrent() && !report.outdated.length;
  return h(
    isFresh() ? "section" : "section.stale",
    { id: "summary" },
    h("h1", isOld ? `${running} of ${wanted} services were running.` : headline),
    !isOld && verdict !== "" && h("p", verdict),
    !report.outdated.length && h("p.soft", `${online.length} of ${nodes.length} nodes ${were}online`),
    report.problems.map((problem) => problemCard(problem, affected(problem, report))),
    requests.map(([label, text]) => note(`${label}: ${text}`)),
  );
}

function states(cluster, filter) {
  const nodes = Object.keys(cluster.report.nodes).sort();
  const placeholder = "Filter by name, node or state";
  const input = h("input", { id: FILTER_ID, type: "search", placeholder, "aria-label": "Filter services" });
  return h(
    isCurrent() ? "div.stack" : "div.stack.stale",
    { id: "report" },
    h("section", h("h2", "Nodes"), h("div.grid", nodes.map((name) => nodeCard(name, cluster)))),
    h("section", h("div.row", h("h2", "Services"), input), serviceTable(cluster, filter)),
    everyNode(cluster.report),
  );
}

function recent() {
  const entries = history.value?.report.entries.slice(-RECENT_EVENTS) ?? [];
  const all = h("a", { href: "#events" }, "More");
  const heading = h("div.row", h("h2", "Recent events"), all);
  return entries.length > 0 && h("section", { id: "recent" }, heading, ageNote(history, "The history"), eventList(entries));
}

function problemCard(problem, links = null) {
  const also = problem.consequences.map((consequence) => ["Also", consequence.text]);
  const fields = [["Cause", problem.cause], ...also, ["Next", problem.outlook], ["Do", problem.remedy]];
  return h(
    problem.level === "critical" ? "div.note.error.problem" : "div.note.warning.problem",
    { "data-key": problem.id },
    h("strong", `${problem.level.toUpperCase()}: `, prose(problem.headline)),
    h("dl", fields.map(([label, text]) => text && [h("dt", label), h("dd", prose(text))]), links),
  );
}

/** Return a field with links to the services and nodes that a problem concerns. */
function affected(problem, report) {
  const subjects = [problem.subject, ...problem.services, ...problem.consequences.flatMap(({ subjects }) => subjects)];
  const names = [...new Set(subjects)].filter((name) => Object.hasOwn(report.services, name) || Object.hasOwn(report.nodes, name));
  const links = names.slice(0, MAX_LINKS).map((name, index) => [index > 0 && ", ", h("a", { href: whyAddress(name) }, name)]);
  const more = names.length > MAX_LINKS && ` and ${names.length - MAX_LINKS} more`;
  return names.length > 0 && [h("dt", "See"), h("dd", { "data-key": "links" }, links, more)];
}

const facts = (pairs) => h("dl", Object.entries(pairs).map(([name, text]) => text && [h("dt", name), h("dd", text)]));

function nodeCard(name, { report, rows }) {
  const node = report.nodes[name];
  const checks = Object.entries(node.checks).map(([check, { state }]) => `${check} ${state}`);
  return h(
    "div.card",
    { id: `node-${name}` },
    h("div.row", h("h3", name), badge(node.state, isCurrent()), whyLink(name)),
    facts({
      Services: String(rows.filter((row) => listNodes(row)[0] === name).length),
      Checks: checks.sort().join(", "),
      "Last seen": isFresh() && node.last_seen_s !== null && `${formatAge(node.last_seen_s)} ago`,
      Note: report.local_cluster?.power[name] === "off" && "powered off",
    }),
  );
}

function peerCard([name, peer]) {
  const consent = peer.extended_by.filter((other) => other !== name).join(", ");
  const kept = consent ? `kept running with the consent of ${consent}` : "kept running";
  const state = badge(peer.addresses.length ? "reachable" : "unreachable");
  return h("div.card", h("div.row", h("h3", name), state), facts({ Services: peer.extended_by.length ? kept : "may be running" }));
}

/** Return the table of what must work on every node. */
function everyNode(report) {
  const rows = Object.keys(report.every_node).sort().map((name) => {
    const { works_on, fails_on, unknown_on, needed_by } = report.every_node[name];
    const nodes = report.outdated.length ? [[], [], [...works_on, ...fails_on, ...unknown_on].sort()] : [works_on, fails_on, unknown_on];
    return h("tr", h("th", { scope: "row" }, name), [...nodes, needed_by].map((names) => h("td", names.join(", ") || "-")));
  });
  const head = h("tr", ["Name", "Works on", "Fails on", "Unknown on", "Needed by"].map((name) => h("th", name)));
  const table = h("div.card.flush", h("table", h("thead", head), h("tbody", rows)));
  return rows.length > 0 && h("section", { id: "every-node" }, h("h2", "On every node"), table);
}
