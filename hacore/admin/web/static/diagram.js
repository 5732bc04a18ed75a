// Shows a state diagram, with highlighted states and rows. model_check/report/diagrams.py marks its elements.

import { centre, h, note } from "./dom.js";

export const TABLES = { node: "Node", service: "Service", crm: "CRM", lrm: "LRM", watchdog: "Watchdog", worker: "Worker", disarm: "Disarm", copy: "Second copy", replica: "Replica", takeover: "Takeover" };

export class Diagram {
  element = h("div.card.diagram", { tabindex: 0, role: "group", "aria-label": "State diagram" });
  #name = "";
  #wanted = "";
  #load;

  /** `load` returns a promise of {svg} for the name of a diagram. */
  constructor(load) {
    this.#load = load;
    new ResizeObserver(() => this.#centre()).observe(this.element);
  }

  /** Show the diagram `name`. States are given as TABLE/STATE, rows by their ids. */
  async show(name, states, rows = []) {
    const wanted = JSON.stringify([name, states, rows]);
    if (wanted === this.#wanted) return;
    this.#wanted = wanted;
    if (name !== this.#name) {
      const answer = await this.#load(name).catch((error) => ({ error }));
      if (wanted !== this.#wanted) return;
      if (answer.error) {
        this.#name = this.#wanted = "";
        return this.element.replaceChildren(note(answer.error.message, "warning"));
      }
      // The only markup from the server: a drawing that is installed with hacore, without data of the cluster.
      const svg = new DOMParser().parseFromString(answer.svg, "text/html").querySelector("svg");
      const { width } = svg.viewBox.baseVal;
      Object.assign(svg.style, { width: `${1.1 * width}px`, minWidth: `${0.8 * width}px` });
      this.element.replaceChildren(svg);
      this.#name = name;
    }
    for (const it of this.element.querySelectorAll("[data-state]")) {
      it.classList.toggle("current", states.includes(it.dataset.state));
    }
    for (const it of this.element.querySelectorAll("[data-rows]")) {
      it.classList.toggle("fired", it.dataset.rows.split(" ").some((row) => rows.includes(row)));
    }
    this.#centre();
  }

  #centre() {
    // The name of the state, because its box may be higher than the view.
    const target = this.element.querySelector(".current text") ?? this.element.querySelector(".fired");
    if (target) centre(this.element, target);
  }
}
