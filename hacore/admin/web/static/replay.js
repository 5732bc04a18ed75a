// Lists failovers and counterexamples, and opens the player.

import { formatTime, h, link, note, update } from "./dom.js";
import { get, traceNote, traces } from "./live.js";
import { play } from "./player.js";

export function replayView(element) {
  const [notes, menu, stage] = [h("div"), h("div.stack"), h("div")];
  element.append(notes, menu, stage);
  let [selected, examples] = [{}, []];
  const loaded = get("counterexamples").then((it) => (examples = it), () => []);

  async function open(choice) {
    stage.replaceChildren(...(choice.kind ? [note("Loading …")] : []));
    if (!choice.kind) return;
    try {
      const playback = choice.kind === "failover" ? await get("failover", choice.id) : (await loaded)[choice.id];
      if (!playback?.frames.length) throw new Error("There are no steps to play.");
      if (choice === selected) play(stage, playback, (name) => get("diagram", name));
    } catch (error) {
      if (choice === selected) stage.replaceChildren(note(error.message, "warning"));
    }
  }

  return (kind = "", id = "") => {
    if (kind !== selected.kind || id !== selected.id) open((selected = { kind, id }));
    update(notes, kind !== "counterexample" && traceNote());
    update(menu, !kind && menuSections(examples));
  };
}

function menuSections(examples) {
  const item = (href, title, text) =>
    h("li", h("a", { href }, h("span.grow", h("b", title), h("small", text)), h("span.action", "Play")));
  const section = (title, items, hint) => h("section", h("h2", title), items.length ? h("ul.card.flush.list", items) : note(hint));
  const marks = (traces.value?.events ?? []).filter((it) => it.name === "node_state" && it.about.to === "fence");
  return [
    h("h1", "Replay"),
    section(
      "Failovers",
      marks.map((it) => item(link("replay", "failover", it.id), `Failover of ${it.about.node}`, formatTime(it.at_s))),
      "The recent events contain no failover. To record some, run `hacore local demo --keep d`, then `hacore web --trace d`.",
    ),
    section(
      "Counterexamples",
      examples.map((it, index) => item(link("replay", "counterexample", index), it.title, it.summary)),
      "Run `hacore protocol check --quick --tables FILE --json > check.json`, then `hacore web --check check.json`.",
    ),
  ];
}
