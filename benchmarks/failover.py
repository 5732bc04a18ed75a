"""Measure the time of failovers on etcd.

Each of the three nodes is a machine in namespaces, with an etcd member, the daemons, an emulated watchdog that resets
it, and a service with an overlap detector. A second network connects the nodes, but not their etcd members.

A failover lasts from the fault to the start of the last service elsewhere. Faults in turn: all cables unplugged, every
process stopped, `hacore daemon node` killed, power loss; every third on the master's node. Any may hit etcd's leader.

An overlap or an invalid trace ends the run. The exit code is 1, too, if a failover exceeds the bound of
`cluster timing`, or disturbs a healthy node. Run it as root from the repository: ``python -m benchmarks.failover``.
"""

from __future__ import annotations

import sys
import tempfile
import time
from argparse import Namespace
from contextlib import nullcontext
from pathlib import Path
from statistics import median

from msgspec import Struct

from benchmarks.command_line import make_parser, run_benchmark
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.protocol.durations import PRESETS
from tests.support.bmc import attach_bmcs
from tests.support.clusters import outages
from tests.support.clusters.namespace_cluster import BOOT_S, NamespaceCluster

FAULTS = ("unplug", "suspend", "kill_node", "power_off")


class Failover(Struct, frozen=True):
    """One fault, and the time until the last service had started elsewhere."""

    fault: str
    node: str
    time_s: float
    disturbed: list[str]
    """The other nodes that were reset, or whose services were interrupted."""


class FailoverReport(Struct, frozen=True):
    """The answer of --json."""

    bound_s: float
    runs: list[Failover]


def measure(cluster: NamespaceCluster, runs: int, output: JsonOutput) -> bool:
    """Report the times of failovers. Returns whether all were within the bound, and disturbed no healthy node."""
    timing = cluster.timing()
    report = output.answer = FailoverReport(timing.failover_with_master_s, [])
    for number in range(runs):
        cluster.restore_placement()
        fault = FAULTS[number % len(FAULTS)]
        node = cluster.nodes[(cluster.nodes.index(cluster.master().owner) + 1 + number) % 3]
        time.sleep(timing.heartbeat_s * number / runs)  # spreads the faults over a round
        with outages.measure_impact(cluster) as impact:
            time_s = cluster.time_failover(node, getattr(cluster, fault))
            cluster.heal()
        others = [other for other in impact.reset + impact.interrupted if other != node]
        report.runs.append(Failover(fault, node, time_s, others))
        print(f"{time_s:6.2f} s  {fault:10} {node}: {impact}", flush=True)
    times_s = [run.time_s for run in report.runs]
    disturbed = [other for run in report.runs for other in run.disturbed]
    print(f"median {median(times_s):.1f} s ({min(times_s):.1f} to {max(times_s):.1f}); disturbed nodes: {disturbed}")
    return not disturbed and max(times_s) <= timing.failover_with_master_s


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--preset", choices=PRESETS, default="default", help="the timing")
    parser.add_argument("--power", action="store_true", help="fence with emulated BMCs")
    return run_benchmark(parser, measure_all)


def measure_all(options: Namespace, output: JsonOutput) -> int:
    timing = PRESETS[options.preset]
    boot_s = BOOT_S + 2 * timing["outage_s"]  # so that the lock expires first
    with (
        tempfile.TemporaryDirectory() as path,
        NamespaceCluster(Path(path), timing, boot_s=boot_s).run() as cluster,
        attach_bmcs(cluster, cluster.net.outside) if options.power else nullcontext(),
    ):
        return 0 if measure(cluster, options.runs, output) else 1


if __name__ == "__main__":
    sys.exit(main())
