// Plays a counterexample step by step. playback.py defines the frames.
// html_page.py appends this file to dom.js of the status page and to diagram.js, whose functions it uses.

const STEP_MS = 1800;

export function play(stage, { title, summary, notes, legend, frames }, drawings) {
  const [back, toggle, next] = [h("button", "← Back"), h("button.primary", "Play"), h("button", "Next →")];
  const slider = h("input.grow", { type: "range", min: 1, max: frames.length, "aria-label": "Step" });
  const [counter, caption, board] = [h("span.soft.counter"), h("div.caption", { "aria-live": "polite" }), h("div.grid.board")];
  const steps = frames.map((it) => h("button", { tabindex: -1 }, h("time", it.label), h(it.is_routine ? "span.grow.soft" : "span.grow", it.text)));
  const list = h("ol.card.flush.list.steps", { tabindex: 0, "aria-label": "Steps" }, steps.map((it) => h("li", it)));
  const diagram = new Diagram(drawings);
  const skip = h("input", { type: "checkbox", checked: true });
  const options = frames.some((it) => it.is_routine) && h("label", skip, " Skip routine steps");
  const terms = Object.entries(legend).map(([name, meaning]) => [h("dt", h("code", name)), h("dd", meaning)]);
  const player = h(
    "div.stack.player",
    h("section", h("h1", title), h("p.soft", prose(summary)), notes.map((it) => note(it))),
    h("div.card", h("div.row", back, toggle, next, slider, counter, options), caption),
    board,
    h("div.split", list, diagram.element),
    terms.length > 0 && h("section", h("h2", "Fields of the model"), h("dl.card", terms)),
  );
  let [index, timer] = [0, null];

  /** Return the index of the next (+1) or previous (-1) frame to show. */
  function neighbour(direction) {
    let found = index + direction;
    while (skip.checked && frames[found]?.is_routine) found += direction;
    return found;
  }

  function go(wanted, isPlaying = false) {
    index = Math.max(0, Math.min(frames.length - 1, wanted));
    const frame = frames[index];
    clearTimeout(timer);
    timer = isPlaying && index + 1 < frames.length && player.isConnected ? setTimeout(go, STEP_MS, neighbour(1), true) : null;
    slider.value = index + 1;
    update(toggle, timer ? "Pause" : "Play");
    update(counter, `${index + 1} / ${frames.length}`);
    update(caption, h("h3", prose(frame.text)), h("p.soft", frame.details.join(" · ")));
    update(board, machineCards(frames.slice(0, index + 1)));
    steps.forEach((it, number) => (it.ariaCurrent = number === index ? "step" : null));
    centre(list, steps[index]);
    diagram.show(frame.diagram, frame.entered, frame.rows);
  }

  back.onclick = () => go(neighbour(-1));
  next.onclick = () => go(neighbour(1));
  toggle.onclick = () => (timer ? go(index) : go(index + 1 < frames.length ? neighbour(1) : 0, true));
  slider.oninput = () => go(slider.value - 1);
  steps.forEach((it, number) => (it.onclick = () => go(number)));
  player.onkeydown = (event) => {
    const wanted = { ArrowLeft: neighbour(-1), ArrowRight: neighbour(1), Home: 0, End: frames.length }[event.key];
    if (wanted === undefined || event.altKey || event.metaKey || event.target === diagram.element) return;
    event.preventDefault();
    go(wanted);
  };
  stage.replaceChildren(player);
  toggle.focus({ preventScroll: true });
  go(0);
}

/** Return the machines after the last of the frames: one card per table. */
function machineCards(frames) {
  const latest = new Map(frames.flatMap((it) => it.changed).map((it) => [`${it.table} ${it.name}`, it]));
  const machines = [...latest.keys()].sort().map((it) => latest.get(it));
  const row = (machine) => {
    const hasChanged = frames.length > 1 && frames.at(-1).changed.includes(machine);
    return h(hasChanged ? "div.row.changed" : "div.row", h("b", machine.name), badge(machine.state));
  };
  const card = (table) => h("div.card", h("div.row", h("h3", TABLES[table])), machines.filter((it) => it.table === table).map(row));
  return [...new Set(machines.map((it) => it.table))].map(card);
}
