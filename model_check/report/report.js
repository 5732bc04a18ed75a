"use strict";
// Shows the diagram of the table that has just changed state beside the steps of a counterexample. Mouse and arrow keys
// select a step, and the URL then leads back to it. Diagrams are copied from the end of the page as they are needed.

const KEYS = { ArrowDown: 1, ArrowRight: 1, ArrowUp: -1, ArrowLeft: -1, Home: -Infinity, End: Infinity };

function make(name, text, classes = "") {
  const element = document.createElement(name);
  element.textContent = text;
  element.className = classes;
  return element;
}

// The first diagram that contains each state: details come before whole tables.
const diagramOf = new Map();
for (const node of document.querySelectorAll("figure [data-state][id]")) {
  if (!diagramOf.has(node.dataset.state)) diagramOf.set(node.dataset.state, node.closest("figure").id);
}

// The diagram for a machine: the one with the row that changed its state, or else with the state itself.
function findDiagram(field, highlight) {
  const state = highlight.states[field];
  const row =
    highlight.moved.includes(field) && highlight.rows.find((name) => name.split(".")[0] === state.split("/")[0]);
  const edge = row && document.querySelector(`figure .edge[data-rows~="${row}"]`);
  return edge ? edge.closest("figure").id : diagramOf.get(state);
}

function copyDiagram(diagram) {
  const drawn = document.getElementById(diagram)?.querySelector("svg")?.cloneNode(true);
  drawn?.querySelectorAll("[id]").forEach((element) => element.removeAttribute("id"));
  return drawn;
}

function mark(drawn, highlight) {
  const here = new Set(Object.values(highlight.states));
  const now = new Set(highlight.entered);
  for (const node of drawn.querySelectorAll("[data-state]")) {
    node.classList.toggle("here", here.has(node.dataset.state));
    node.classList.toggle("now", now.has(node.dataset.state));
  }
  for (const part of drawn.querySelectorAll("[data-rows]")) {
    part.classList.toggle("fired", part.dataset.rows.split(" ").some((row) => highlight.rows.includes(row)));
  }
}

function scrollToPart(box, part) {
  if (!part) return;
  const outer = box.getBoundingClientRect();
  const inner = part.getBoundingClientRect();
  box.scrollBy(
    inner.left + inner.width / 2 - outer.left - outer.width / 2,
    inner.top + inner.height / 2 - outer.top - outer.height / 2,
  );
}

function prepare(violation) {
  const run = violation.querySelector(".run");
  const steps = [...violation.querySelectorAll(".step")];
  const highlights = steps.map((step) => JSON.parse(step.dataset.step));
  const [caption, machines, box] = [".caption", ".machines", ".pane .scroll"].map((part) =>
    violation.querySelector(part),
  );
  const afterLast = violation.dataset.loop ? Number(violation.dataset.loop) : steps.length - 1;
  let selected = 0;
  let shown = "";

  function draw(diagram, highlight) {
    if (diagram !== shown) box.replaceChildren(...[copyDiagram(diagram)].filter(Boolean));
    shown = diagram;
    mark(box, highlight);
    scrollToPart(box, box.querySelector(".edge.fired") ?? box.querySelector(".now") ?? box.querySelector(".here"));
  }

  function machineItem(field, highlight) {
    const item = make("li", "");
    const button = make("button", `${field} `, highlight.moved.includes(field) ? "moved" : "");
    const diagram = findDiagram(field, highlight);
    button.append(make("b", highlight.states[field].replace(/^[^/]*\//, "")));
    button.disabled = !diagram;
    button.addEventListener("click", () => draw(diagram, highlight));
    item.append(button);
    return item;
  }

  function select(number, follow) {
    selected = number;
    const highlight = highlights[number];
    run.querySelector("[aria-current]")?.removeAttribute("aria-current");
    steps[number].setAttribute("aria-current", "step");
    caption.textContent = `${steps[number].value}  ${steps[number].querySelector("code").textContent}`;
    machines.replaceChildren(...Object.keys(highlight.states).map((field) => machineItem(field, highlight)));
    draw(highlight.diagram, highlight);
    if (follow) {
      const [step, frame] = [steps[number].getBoundingClientRect(), run.getBoundingClientRect()];
      run.scrollBy(0, Math.min(step.top - frame.top, 0) + Math.max(step.bottom - frame.bottom, 0));
      history.replaceState(null, "", `#${steps[number].id}`);
    }
  }

  run.tabIndex = 0;
  run.setAttribute("aria-label", "Steps: select one with the arrow keys");
  run.addEventListener("click", (event) => {
    const step = event.target.closest(".step");
    if (!step || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    select(steps.indexOf(step), true);
  });
  run.addEventListener("keydown", (event) => {
    const by = KEYS[event.key];
    if (!by || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const next = selected + by;
    select(next >= steps.length && by === 1 ? afterLast : Math.min(Math.max(next, 0), steps.length - 1), true);
  });
  const linked = steps.findIndex((step) => `#${step.id}` === decodeURI(location.hash));
  if (steps.length) select(Math.max(linked, 0), linked >= 0);
  if (linked >= 0) addEventListener("load", () => violation.scrollIntoView());
}

document.documentElement.classList.add("js");
document.querySelectorAll(".violation").forEach(prepare);
