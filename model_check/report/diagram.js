// Shows a state diagram, with highlighted states and rows. model_check/report/diagrams.py marks its elements.

/** Scroll a box, but not the page, until an element is in its middle. */
export function centre(box, element) {
  const outer = box.getBoundingClientRect();
  const inner = element.getBoundingClientRect();
  box.scrollBy(inner.x - outer.x + (inner.width - outer.width) / 2, inner.y - outer.y + (inner.height - outer.height) / 2);
}

export const TABLES = { node: "Node", service: "Service", crm: "CRM", lrm: "LRM", watchdog: "Watchdog", worker: "Worker", disarm: "Disarm", copy: "Second copy", replica: "Replica", takeover: "Takeover" };

export class Diagram {
  element = h("div.card.diagram", { tabindex: 0, role: "group", "aria-label": "State diagram" });
  #name = "";
  #drawings;

  /** `drawings` has the SVG of each diagram, by its name. */
  constructor(drawings) {
    this.#drawings = drawings;
    new ResizeObserver(() => this.#centre()).observe(this.element);
  }

  /** Show the diagram `name`. States are given as TABLE/STATE, rows by their ids. */
  show(name, states, rows = []) {
    if (!(name in this.#drawings)) {
      this.#name = "";
      return this.element.replaceChildren(note("For diagrams, run `pip install hacore[diagrams]` before the check.", "warning"));
    }
    if (name !== this.#name) {
      const svg = new DOMParser().parseFromString(this.#drawings[name], "text/html").querySelector("svg");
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
