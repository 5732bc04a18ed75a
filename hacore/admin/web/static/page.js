// Shows the view that the address names, and whether its data is current.
// A view fills an element once, and returns a function that updates the element with the latest data.

import { clusterView } from "./cluster.js";
import { formatAge, h, prose, update } from "./dom.js";
import { eventsView } from "./events.js";
import { isCurrent, known, start, status } from "./live.js";

const VIEWS = { cluster: clusterView, events: eventsView };
let shown = {};

/** Return the parts of the address. One that is not validly encoded stands for itself. */
function parseAddress() {
  return location.hash.slice(1).split("/").map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  });
}

function render() {
  const [wanted, ...parameters] = parseAddress();
  const name = Object.hasOwn(VIEWS, wanted) ? wanted : "cluster";
  renderConnection();
  if (shown.name !== name) {
    const element = h("div.stack");
    document.querySelector("main").replaceChildren(element);
    shown = { name, render: VIEWS[name](element) };
    for (const tab of document.querySelectorAll("header a")) tab.ariaCurrent = tab.hash === `#${name}` ? "page" : null;
    scrollTo(0, 0);
  }
  shown.render(...parameters);
}

/** Return a label, its tone, and the paragraphs of the banner. */
function describeConnection() {
  const age = known.cluster ? ` The states below were read ${formatAge((Date.now() - known.received_ms) / 1000)} ago.` : "";
  const answer = status.value;
  if (status.isStale && !status.problem) {
    return ["Waiting", "warning", `Waiting for this node, for the store, or for the node that manages the cluster.${age}`];
  }
  if (status.isStale) {
    return ["No connection", "error", `No answer from \`hacore web\`.${age} Retrying; if this node is down, open the page of another.`];
  }
  if (!answer) return ["Connecting", "plain"];
  if (answer.has_no_cluster) return ["No cluster", "plain"];
  if (answer.problem) {
    const warning = "It is unknown which services run, so start none by hand.";
    return ["Store unavailable", "error", `The store cannot be read. ${warning}${age}`, answer.problem];
  }
  return isCurrent() ? ["Live", "good"] : ["Outdated", "warning", ...answer.report.outdated];
}

function renderConnection() {
  const [label, tone, ...paragraphs] = describeConnection();
  const node = status.value?.node ? `on ${status.value.node}` : "";
  document.title = `hacore ${node}`;
  update(document.getElementById("node"), node);
  update(document.getElementById("connection"), h(`span.badge.${tone}`, label));
  const banner = h(`div.note.${tone}`, paragraphs.filter(Boolean).map((text) => h("p", prose(text))));
  update(document.getElementById("banner"), paragraphs.length > 0 && banner);
}

addEventListener("hashchange", render);
start(render);
render();
