// The table of services, with the columns of `hacore status`.

import { badge, formatAge, h, note, prose, whyLink } from "./dom.js";
import { isCurrent } from "./live.js";

const COLUMNS = ["Service", "State", "Node", "Since", "Note", "Explain"];

/** Return the services that the filter selects, the failures first. */
export function serviceTable(cluster, filter) {
  const all = sortRows(cluster);
  if (!all.length) return note("There are no services; run `hacore add --help`.");
  const rows = selectRows(all, cluster.report, filter);
  const head = h("thead", h("tr", COLUMNS.map((name) => h("th", name))));
  const body = h("tbody", rows.map((row) => serviceRow(row, cluster)));
  return [
    filter && h("p.note.plain", { role: "status" }, `The filter selects ${rows.length} of ${all.length} services.`),
    rows.length > 0 && h("div.card.flush", h("table.services", head, body)),
  ];
}

/** Return the nodes that a row names: two during a move, and "-" if the service is nowhere. */
export const listNodes = (row) => row.node.split(" -> ");

/** Return the rows: services that have failed, those that cannot work, those with another problem, and the rest. */
function sortRows({ rows, report }) {
  const down = new Set(report.problems.flatMap((problem) => problem.services));
  const subjects = new Set(report.problems.map((problem) => problem.subject));
  const rank = ({ sid, state }) => [state === "FAILED", down.has(sid), subjects.has(sid), true].indexOf(true);
  return [...rows].sort((first, second) => rank(first) - rank(second));
}

/** Return the row of a service or the rows of a node; if the filter is no name, the rows that have its text. */
function selectRows(rows, report, filter) {
  if (!filter) return rows;
  if (Object.hasOwn(report.services, filter)) return rows.filter((row) => row.sid === filter);
  if (Object.hasOwn(report.nodes, filter)) return rows.filter((row) => listNodes(row).includes(filter));
  return rows.filter((row) => {
    const service = report.services[row.sid];
    const texts = [row.sid, row.state, row.node, row.note, listDetails(service, report), listMembers(service, report)];
    return texts.flat().join("\n").toLowerCase().includes(filter.toLowerCase());
  });
}

function describeHealth({ health, health_reason }) {
  return health && [health === "unknown" ? "health unknown" : health, health_reason].filter(Boolean).join(": ");
}

function describeMonitoring(service) {
  if (service.unmonitored) return "not monitored";
  if (service.health || !service.running) return describeHealth(service);
  return service.has_health_check ? "health not reported" : "no health check";
}

/** Return what `hacore status SERVICE` adds to the row. */
function listDetails(service, report) {
  return [
    ![null, "started", service.state].includes(service.requested) && `requested: ${service.requested}`,
    service.addresses.join(", "),
    service.comment,
    !report.outdated.length && describeMonitoring(service),
    service.state !== "stopped" && service.failed_nodes.length && `failed on ${service.failed_nodes.join(", ")}`,
    service.exits && `crashes: ${service.exits}`,
  ].filter(Boolean);
}

function listMembers(service, report) {
  return service.members.map((member) => {
    const condition = report.outdated.length ? ["unknown"] : [member.state, describeHealth(member)];
    return [`↳ ${member.id}`, ...condition, member.exits && `crashes: ${member.exits}`].filter(Boolean).join(", ");
  });
}

function serviceRow(row, { report, read_at_s }) {
  const service = report.services[row.sid];
  // Both times are from the cluster, so a wrong clock of the browser does not matter.
  const since = row.since_s === null ? "-" : formatAge(read_at_s - row.since_s);
  return h(
    "tr",
    { id: `service-${row.sid}` },
    h("th", { scope: "row" }, row.sid, listMembers(service, report).map((text) => h("small", text))),
    h("td.state", badge(row.state, isCurrent())),
    h("td.node", { "data-label": "node" }, row.node),
    h("td.since", { "data-label": "since" }, since),
    h("td", h("div.remark", prose(row.note)), h("div.soft", listDetails(service, report).join(" · "))),
    h("td.why", whyLink(row.sid)),
  );
}
