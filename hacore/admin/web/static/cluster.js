// Nodes and services, from the report of `hacore status`.

import { badge, formatAge, h, link, note, prose, update } from "./dom.js";
import { eventList } from "./events.js";
import { history, isCurrent, known, status } from "./live.js";

const RESTARTS = { needed: "changes wait for a restart", requested: "restart requested" };
const RECENT_EVENTS = 5;

export const clusterView = (element) => () => {
  const events = (history.value ?? []).slice(0, RECENT_EVENTS);
  const peers = status.isStale ? [] : Object.entries(status.value?.peers ?? {});
  update(
    element,
    status.value?.has_no_cluster && note(status.value.problem),
    !status.isStale && status.value?.problems?.map(problemCard),
    peers.length > 0 && h("section", h("h2", "Nodes, asked directly"), h("div.grid", peers.map(peerCard))),
    known.report && h(isCurrent() ? "div.stack" : "div.stack.stale", { id: "report" }, reportSections(known.report)),
    events.length > 0 && h("section", { id: "recent" }, h("h2", "Recent events"), eventList(events)),
  );
};

function reportSections(report) {
  const nodes = Object.entries(report.nodes);
  const services = Object.entries(report.services);
  const online = nodes.filter(([, it]) => it.state === "online");
  const were = isCurrent() ? "" : "were ";
  const { headline, verdict } = report.summary;
  const isOld = !isCurrent() && !report.outdated.length;
  const notes = [
    ...report.problems.map(problemCard),
    ...report.commands.map((it) => note(`Queued: \`${it.text}\``)),
    ...report.refusals.map((it) => note(`Refused: \`${it.text}\`: ${it.reason}`)),
  ];
  const head = h("tr", ["Service", "State", "Node", "Requested", "Notes", "Explain"].map((it) => h("th", it)));
  return [
    h(
      "section",
      h("h1", isOld ? `${report.summary.running} of ${report.summary.wanted} services were running.` : headline),
      !isOld && verdict !== "" && h("p", verdict),
      !report.outdated.length && h("p.soft", `${online.length} of ${nodes.length} nodes ${were}online`),
      notes,
    ),
    h("section", h("h2", "Nodes"), h("div.grid", nodes.map((it) => nodeCard(it, report)))),
    h(
      "section",
      h("h2", "Services"),
      services.length
        ? h("div.card.flush", h("table", h("thead", head), h("tbody", services.map(serviceRow))))
        : note("There are no services; run `hacore add --help`."),
    ),
  ];
}

function problemCard(problem) {
  const also = problem.consequences.map((it) => ["Also", it.text]);
  const fields = [["Cause", problem.cause], ...also, ["Next", problem.outlook], ["Do", problem.remedy]];
  return h(
    problem.level === "critical" ? "div.note.error.problem" : "div.note.warning.problem",
    h("strong", `${problem.level.toUpperCase()}: `, prose(problem.headline)),
    h("dl", fields.map(([label, text]) => text && [h("dt", label), h("dd", prose(text))])),
  );
}

const facts = (pairs) => h("dl", Object.entries(pairs).map(([name, it]) => it && [h("dt", name), h("dd", it)]));

function nodeCard([name, node], report) {
  const isLive = !status.isStale && status.value.report;
  return h(
    "div.card",
    { id: `node-${name}` },
    h(
      "div.row",
      h("h3", name),
      badge(node.state, isCurrent()),
    ),
    facts({
      Services: String(Object.values(report.services).filter((it) => it.node === name).length),
      Checks: Object.entries(node.checks ?? {})
        .map(([check, { state }]) => `${check} ${state}`)
        .join(", "),
      "Last seen": isLive && node.last_seen_s !== null && `${formatAge(node.last_seen_s)} ago`,
    }),
  );
}

function peerCard([name, peer]) {
  const consent = peer.extended_by.filter((it) => it !== name).join(", ");
  const kept = consent ? `kept running with the consent of ${consent}` : "kept running";
  const state = badge(peer.addresses.length ? "reachable" : "unreachable");
  return h("div.card", h("div.row", h("h3", name), state), facts({ Services: peer.extended_by.length ? kept : "may be running" }));
}

const health = (it) => it.health && [it.health === "unknown" ? "health unknown" : it.health, it.health_reason].filter(Boolean).join(": ");

function monitoring(service) {
  if (service.unmonitored) return "not monitored";
  return health(service) || (service.running && (service.has_health_check ? "health not reported" : "no health check"));
}

function serviceRow([sid, service]) {
  const label = service.state === "failed" ? "FAILED" : service.state;
  const notes = [
    service.addresses.join(", "),
    service.comment,
    service.protocol_state === "error" && "may still run",
    monitoring(service),
    service.state !== "stopped" && service.failed_nodes.length && `failed on ${service.failed_nodes.join(", ")}`,
    service.exits && `crashes: ${service.exits}`,
    RESTARTS[service.restart],
  ];
  const members = service.members.map((it) =>
    h("small", [`↳ ${it.id}`, it.state, health(it), it.exits && `crashes: ${it.exits}`].filter(Boolean).join(", ")),
  );
  return h(
    "tr",
    { id: `service-${sid}` },
    h("th", { scope: "row" }, sid, members),
    h("td", badge(label, isCurrent())),
    h("td", { "data-label": "on" }, service.node, service.target && ` → ${service.target}`),
    h("td", { "data-label": "requested" }, service.requested ?? "nothing"),
    h("td.soft", notes.filter(Boolean).join(" · ")),
    h("td", h("a", { href: link("events", "why", sid), "aria-label": `Why? ${sid}` }, "Why?")),
  );
}
