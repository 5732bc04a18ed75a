// The report of `hacore timing` as bars on one time axis.

import { h, note } from "./dom.js";
import { known, status } from "./live.js";

const seconds = (value) => `${Number(value.toFixed(2))} s`;

export function timingView(element) {
  let shown;
  return () => {
    const wanted = JSON.stringify([known.timing, status.value?.has_no_cluster]);
    if (wanted === shown) return;
    shown = wanted;
    element.replaceChildren(...(known.timing ? sections(known.timing) : [note("The timing is not known; run `hacore timing`.")]));
  };
}

function sections({ settings, reset_s, inequality, timeline, failover_s, failover_with_master_s }) {
  const { watchdog_s, lock_ttl_s, drift } = settings;
  const ended_s = watchdog_s + reset_s;

  function place(element, from_s, to_s) {
    Object.assign(element.style, { left: `${(100 * from_s) / failover_s}%`, width: `${(100 * (to_s - from_s)) / failover_s}%` });
    return element;
  }
  const bar = (tone, from_s, to_s, text = "") => place(h(`span.bar.${tone}`, { title: text }, text), from_s, to_s);
  const lane = (label, ...bars) => h("div.lane", label, h("div.track", bars, place(h("span.limit"), ended_s, ended_s)));
  const label = (title, text) => h("div", h("b", title), h("small", text));
  const source = status.value?.has_no_cluster ? "the default settings" : "this cluster's settings";

  return [
    h(
      "section",
      h("h1", `A failover takes at most ${seconds(failover_s)}`),
      h("p.soft", `With ${source}; ${seconds(failover_with_master_s)} if the master fails, too. Start-up time is extra.`),
    ),
    h(
      "section",
      h("h2", "Why the lock outlives the watchdog"),
      h(
        "div.card",
        lane(
          label("Failed node", `Its services may run until the reset, at ${seconds(ended_s)} at the latest.`),
          bar("warning", 0, watchdog_s, `deadline ${seconds(watchdog_s)}`),
          bar("error", watchdog_s, ended_s, `reset ${seconds(reset_s)}`),
        ),
        lane(
          label("Its lock", `The lock expires at ${seconds(lock_ttl_s)} at the earliest.`),
          bar("notice", 0, lock_ttl_s, `lifetime ${seconds(lock_ttl_s)}`),
        ),
        lane(
          label("New node", "The services start only after the master has taken the lock."),
          bar("good", lock_ttl_s, failover_s, "recovery"),
        ),
        note(
          "Watchdog and lock both count from the node's last renewal. The old services end before the dashed line, and " +
            `the new ones start after it, even if clocks drift by ${Math.round(drift * 1e6)} ppm: \`${inequality.text}\`, ` +
            `that is ${inequality.left_s.toFixed(4)} ≥ ${inequality.right_s.toFixed(4)}.`,
        ),
      ),
    ),
    h(
      "section",
      h("h2", "The worst case, from the node's failure"),
      h("div.card.moments", timeline.map(({ at_s, what }) => lane(h("div", h("time", seconds(at_s)), what), bar("notice", 0, at_s)))),
    ),
  ];
}
