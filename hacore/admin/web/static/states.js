// The diagram of each state machine, with the current state of one of its instances.

import { Diagram, TABLES } from "./diagram.js";
import { badge, h, link, note, update } from "./dom.js";
import { get, isCurrent, known, traceNote, traces } from "./live.js";

/** The machines whose states are in the store; those of the others are in the traces. */
const IN_STORE = {
  node: (report) => report.nodes,
  service: (report) => report.services,
  disarm: (report) => ({ cluster: report.disarm ?? { state: "armed" } }),
};

function findMachines(table) {
  if (table in IN_STORE) {
    const records = Object.entries(known.report ? IN_STORE[table](known.report) : {});
    return records.filter(([, it]) => it.state).map(([name, { state }]) => ({ name, state, is_current: isCurrent() }));
  }
  const machines = (traces.value?.machines ?? []).filter((it) => it.table === table);
  return machines.map((it) => ({ ...it, is_current: it.is_current && !traces.isStale }));
}

export function statesView(element) {
  const [tabs, notes, list] = [h("nav.tabs", { "aria-label": "State machines" }), h("div"), h("div")];
  const diagram = new Diagram((name) => get("diagram", name));
  element.append(h("div.row", h("h1", "State machines"), tabs), notes, h("div.split", list, diagram.element));
  return (wanted, name) => {
    const table = Object.hasOwn(TABLES, wanted) ? wanted : "node";
    const machines = findMachines(table);
    const selected = machines.find((it) => it.name === name) ?? machines[0];
    const tab = ([it, title]) => h("a", { href: link("states", it), "aria-current": it === table }, title);
    const item = (it) => {
      const attributes = { href: link("states", table, it.name), "aria-current": it === selected };
      return h("li", h("a", attributes, h("b.grow", it.name), badge(it.state, it.is_current)));
    };
    update(tabs, Object.entries(TABLES).map(tab));
    update(notes, !(table in IN_STORE) && traceNote());
    update(list, selected ? h("ul.card.flush.list.machines", machines.map(item)) : note("No state of this machine is known."));
    diagram.element.classList.toggle("stale", selected?.is_current === false);
    diagram.show(table, selected ? [`${table}/${selected.state}`] : []);
  };
}
