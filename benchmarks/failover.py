"""Measure failovers, resets and interruptions on etcd.

Each of the three nodes has its own network and PID namespace with an etcd member, the daemons, an emulated watchdog
that resets it, and a service with an overlap detector. A second network connects the nodes, but not their etcd members.
Each row has a new cluster.

A failover lasts from the fault to the start of the last service elsewhere. Faults in turn: all cables unplugged, every
process stopped, `hacore daemon node` killed, power loss; every third on the master's node. Any may hit etcd's leader.

An overlap or an invalid trace ends the run. The exit code is 1, too, if a failover exceeds the bound of
`cluster timing`, or disturbs a healthy node. Run it as root from the repository: ``python -m benchmarks.failover``.
"""

from __future__ import annotations

import argparse
import compileall
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from hacore.core.protocol.durations import PRESETS
from tests.support.bmc import attach_bmcs
from tests.support.clusters import outages
from tests.support.clusters.namespace_cluster import BOOT_S, NamespaceCluster
from tests.support.clusters.process_cluster import ROOT

FAULTS = ("unplug", "suspend", "kill_node", "power_off")


@dataclass
class Measurement:
    """Measures one cell of the table on a healthy cluster."""

    cluster: NamespaceCluster
    options: argparse.Namespace
    has_failed: bool = False

    def pause_etcd(self) -> str:
        return _format_impact(outages.pause_etcd(self.cluster, self.options.pause_s))

    def unplug_briefly(self) -> str:
        return _format_impact(outages.unplug_store_cable(self.cluster, "node2", 5.0))

    def unplug_for_long(self) -> str:
        impact = outages.unplug_until_failover(self.cluster, "node2", self.options.unplug_s, all_cables=True)
        where = "run" if impact.has_failed_over else "do NOT run"
        return f"{_format_impact(impact)}; services {where} elsewhere; rejoins after {impact.rejoin_s:.1f} s"

    def kill_daemons(self) -> str:
        results = []
        for daemon, name in {"lrm": "LRM", "crm": "CRM", "watchdog": "multiplexer"}.items():
            self.cluster.restore_placement()
            results.append(f"{name}: {_format_impact(outages.kill_daemon(self.cluster, daemon))}")
        return "; ".join(results)

    def read_bound(self) -> str:
        timing = self.cluster.timing()
        return f"{timing.failover_s:.1f} s; {timing.failover_with_master_s:.1f} s with the master"

    def maintain_etcd(self) -> str:
        return _format_impact(outages.maintain_etcd(self.cluster))

    def fail_over_with_power_fencing(self) -> str:
        with attach_bmcs(self.cluster, self.cluster.net.outside):
            return self.fail_over()

    def fail_over(self) -> str:
        cluster, times_s, healthy = self.cluster, [], outages.Impact()
        for number in range(self.options.runs):
            cluster.restore_placement()
            leader, master, fault = cluster.etcd_leader()[0], cluster.master().owner, FAULTS[number % len(FAULTS)]
            node = cluster.nodes[(cluster.nodes.index(master) + 1 + number) % 3]
            time.sleep(cluster.timing().heartbeat_s * number / self.options.runs)  # spreads the faults over a round
            with outages.measure_impact(cluster) as impact:
                times_s.append(cluster.time_failover(node, getattr(cluster, fault)))
                cluster.heal()
            healthy.reset += [other for other in impact.reset if other != node]
            healthy.interrupted += [other for other in impact.interrupted if other != node]
            roles = ", master" * (node == master) + ", etcd's leader" * (node == leader)
            print(f"{times_s[-1]:6.2f} s  {fault:10} {node}{roles}: {_format_impact(impact)}", file=sys.stderr)
        self.has_failed = healthy != outages.Impact() or max(times_s) > cluster.timing().failover_with_master_s
        spread = f"{min(times_s):.1f} to {max(times_s):.1f}"
        return f"{median(times_s):.1f} s ({spread}); healthy nodes: {_format_impact(healthy)}"


UNDISTURBED = "no reset, no interruption"
ROWS: dict[str, tuple[str, str, Callable[[Measurement], str]]] = {
    "pause": ("all etcd members paused for {pause_s:g} s", UNDISTURBED, Measurement.pause_etcd),
    "short-unplug": ("cable unplugged for 5 s, peers on another path", UNDISTURBED, Measurement.unplug_briefly),
    "long-unplug": (
        "all cables unplugged for {unplug_s:g} s",
        "one reset; services run elsewhere; rejoins within 5 s",
        Measurement.unplug_for_long,
    ),
    "kill": ("LRM, CRM or multiplexer killed once", UNDISTURBED, Measurement.kill_daemons),
    "bound": ("`hacore cluster timing`, worst-case failover", "10 s with `fast`", Measurement.read_bound),
    "failover": ("median failover, {runs} runs", "7 s with `fast`", Measurement.fail_over),
    "power": (
        "median failover with power fencing, {runs} runs",
        "4 s with `fast`",
        Measurement.fail_over_with_power_fencing,
    ),
    "maintenance": ("etcd: rolling restart, new leader, compaction, under load", "no reset", Measurement.maintain_etcd),
}
"""By name: the title, the target, and how it is measured."""


def _format_impact(impact: outages.Impact) -> str:
    return f"{len(impact.reset)} reset, {len(impact.interrupted)} interrupted"


def measure(row: str, options: argparse.Namespace) -> tuple[str, bool]:
    """Return a cell of the table, and whether its check has failed."""
    timing = PRESETS[options.preset]
    boot_s = BOOT_S + 2 * timing["outage_s"]  # so that the lock expires first
    with tempfile.TemporaryDirectory() as path, closing(NamespaceCluster(Path(path), timing, boot_s=boot_s)) as cluster:
        cluster.start()
        measurement = Measurement(cluster, options)
        return ROWS[row][2](measurement), measurement.has_failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=list(ROWS), help="default: all")
    parser.add_argument("--runs", type=int, default=20, help="failovers per row")
    parser.add_argument("--pause-s", type=float, default=600.0, help="duration of the row pause")
    parser.add_argument("--unplug-s", type=float, default=300.0, help="duration of the row long-unplug")
    parser.add_argument("--preset", choices=PRESETS, default="default", help="the timing")
    options, has_failed = parser.parse_args(), False
    compileall.compile_dir(ROOT / "hacore", quiet=1)  # as in an installation
    print("| | result | target |\n|---|---|---|", flush=True)
    for row in options.rows:
        title, target, _ = ROWS[row]
        text, has_row_failed = measure(row, options)
        has_failed |= has_row_failed
        print(f"| {title.format_map(vars(options))} | {text} | {target} |", flush=True)
    sys.exit(has_failed)


if __name__ == "__main__":
    main()
