"""Measure for how long services are down after a fault, in simulated time.

Three nodes run two services each, on machines that take 120 s to boot. Each run has one fault, and is observed for ten
minutes from the beginning of the fault. The profile ``pve`` gets the same faults: the tables of Proxmox VE HA, with its
timeouts. hacore has its default fencing, so an isolated node is reset in both profiles.

A service is down while it should run, and runs on no node, hangs, or its node has lost its gateway. It is "never back"
if it has been down for the last minute of a run or longer. Downtime (the sum over all services), resets and services
that are never back are averages per run; the longest gap is the longest of all runs. Run it from the repository:
``python -m benchmarks.availability``.
"""

from __future__ import annotations

import sys
from argparse import Namespace
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from random import Random
from statistics import mean

from msgspec import Struct
from msgspec.structs import astuple, replace

from benchmarks.command_line import make_parser, run_benchmark
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.node.config.directory import timing_of
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.cluster_state import list_parts, name_part
from hacore_lab.sim.faults.fault_injection import assign_round_robin
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.skip_idle import advance
from tests.pve.pve_simulator import PveSimulator
from tests.pve.pve_variant import pve_timing

NODES, SERVICES = 3, 6
SEEDS = range(6)
BOOT_S = 120.0
OBSERVED_S = 600.0
SAMPLE_INTERVAL_S = 0.1
HANG_AFTER_S = 20.0
"""The time from adding a check to the fault that it detects."""
NEVER_BACK_S = 60.0
"""A service that has been down for this long at the end of a run counts as never back."""
MAX_SETTLING_S = 300.0
"""The maximum time until all services of a new cluster run."""
PVE_ROUND_S = 10.0
"""The time between two rounds of a daemon of Proxmox VE HA."""
TIMINGS = {
    "hacore": timing_of(Settings(timing={**EtcdBackend.timing})),
    "pve": replace(pve_timing(PVE_ROUND_S), call_timeout_s=Timing().call_timeout_s, hardware_s=10.0),
}
"""The time-outs of each profile; hacore has its defaults for etcd.

Those of ``pve`` get a hardware watchdog of 10 s, as Proxmox VE sets it, and a store
that needs time to answer: the lockstep simulator, for which they are made, has neither."""
PVE_VIOLATIONS = frozenset({properties.NO_NEEDLESS_RESET, properties.ONE_MASTER, properties.SERVICES_GUARDED})
"""The safety properties that Proxmox VE HA violates. All others are checked in both profiles, so no service may run on
two nodes."""


# ------------------------------------------------------------------------------------------------------------ faults


@dataclass
class Target:
    """A node of a healthy cluster, and the faults that can hit it."""

    sim: Simulator
    node: Node
    services: list[str]
    """The services that run on the node."""

    def crash_service(self) -> None:
        self.node.running.discard(self.services[0])

    def crash_repeatedly(self) -> None:
        """Let a service exit again and again on this node, but on no other: the node's disk is full, for example."""
        self.crash_service()
        self.sim.schedule(3, self.crash_repeatedly)

    def _fail_starts(self, sids: list[str]) -> None:
        """Let all starts of these services fail for 35 s, on any node."""
        self.sim.services.failing.update(sids)
        self.sim.schedule(35, self.sim.services.failing.clear)

    def crash_and_fail_starts(self) -> None:
        self.crash_service()
        self._fail_starts(self.services[:1])

    def hang_monitor(self) -> None:
        """Let the manager of a running service hang, such as systemd. Is it recovered after a later power loss?"""
        self.sim.services.unresponsive.add(self.services[0])
        self.sim.schedule(90, self.sim.services.unresponsive.clear)
        self.sim.schedule(180, self.lose_power)

    def hang_service(self, *, recurs: bool = False) -> None:
        """Let a service stop answering until it is restarted; with ``recurs``, whenever it runs on this node.

        It has a health check with the default settings, which has passed before. Proxmox VE HA has no such checks.
        """
        sim, sid, operator = self.sim, self.services[0], Operator(self.sim)
        if not isinstance(sim, PveSimulator):
            operator.configure(sid, replace(operator.resources[sid], health={"tcp": "localhost:80"}))
        parts = {(self.node.name, name_part(sid, member)) for member in list_parts(sid)}
        sim.schedule(HANG_AFTER_S, lambda: (sim.services.never_healthy if recurs else sim.services.hung).update(parts))

    def fail_node_check(self) -> None:
        """Let a node lose its gateway, and so its clients. It still reaches the store and the other nodes.

        All services need a node check with the default settings, which has passed before. Proxmox VE HA has none.
        """
        sim = self.sim
        if not isinstance(sim, PveSimulator):
            sim.write(RULES, dump({"gateway": NodeCheck([*Operator(sim).resources], CheckOfNode("ping"))}))
        failure = {(self.node.name, "gateway"): "failed"}
        sim.schedule(HANG_AFTER_S + sim.rng.uniform(0, 10), lambda: sim.services.check_outcomes.update(failure))

    def find_master(self) -> Target:
        return Target(self.sim, self.sim.nodes[Operator(self.sim).find_master()], [])

    def kill(self, kind: str) -> None:
        self.sim.kill(self.node.daemons[kind])

    def freeze(self, duration_s: float, kinds: Iterable[str] = ("mux", "crm", "lrm")) -> None:
        for kind in kinds:
            self.sim.pause(self.node.daemons[kind], duration_s)

    def update_package(self) -> None:
        for kind in ("lrm", "crm"):
            self.sim.send_signal(self.node, kind, "restart")

    def lose_network(self, duration_s: float, names: Iterable[str] = ()) -> None:
        for name in names or [self.node.name]:
            self.sim.cut(name)
            self.sim.schedule(duration_s, partial(self.sim.heal, name))

    def stop_store(self, duration_s: float) -> None:
        """Let the store answer no node. The nodes still reach each other."""
        for node in self.sim.nodes.values():
            node.store_fails = True
            self.sim.disturb(node, duration_s)
            self.sim.schedule(duration_s, partial(setattr, node, "store_fails", False))

    def lose_power(self) -> None:
        self.sim.power_off(self.node.name, "power")

    def lose_power_on_slow_store(self) -> None:
        self.sim.store_delay_s = 0.5
        self.lose_power()

    def lose_power_with_locked_disks(self) -> None:
        self._fail_starts(self.services)
        self.lose_power()

    def reboot_without_return(self) -> None:
        self.node.is_defective = True
        self.sim.shut_down(self.node.name, "reboot")

    def flap(self) -> None:
        """Let the node that its services prefer crash three times, each time 30 s after its boot."""
        sim, name = self.sim, self.node.name
        sim.write(RULES, {"home": {"type": "node-affinity", "resources": self.services, "nodes": {name: 1}}})
        for number in range(3):
            sim.schedule(number * (BOOT_S + 30.0), lambda: sim.power_off(name, "crash"))
            sim.schedule(number * (BOOT_S + 30.0) + BOOT_S, lambda: sim.boot(name))


GROUPS: dict[str, dict[str, Callable[[Target], None]]] = {
    "single faults": {
        "a service crashes": Target.crash_service,
        "LRM killed": lambda it: it.kill("lrm"),
        "watchdog multiplexer killed": lambda it: it.kill("mux"),
        "master killed": lambda it: it.find_master().kill("crm"),
        "LRM frozen for 20 s": lambda it: it.freeze(20, ["lrm"]),
        "all daemons of a node frozen for 20 s": lambda it: it.freeze(20),
        "package update": Target.update_package,
        "node loses its network for 5 s": lambda it: it.lose_network(5),
        "node loses its network for 120 s": lambda it: it.lose_network(120),
        **{f"store unavailable for {s} s": partial(Target.stop_store, duration_s=s) for s in (3, 8, 60, 300)},
        "node loses power permanently": Target.lose_power,
        "the master's node loses power permanently": lambda it: it.find_master().lose_power(),
        "node loses power, its disks stay locked for 35 s": Target.lose_power_with_locked_disks,
        "orderly reboot, but the node never returns": Target.reboot_without_return,
    },
    "lasting faults": {
        "a service crashes, its starts fail for 35 s": Target.crash_and_fail_starts,
        "a service's manager hangs for 90 s, later power is lost": Target.hang_monitor,
        "a service keeps crashing on its node": Target.crash_repeatedly,
        "a preferred node crashes three times": Target.flap,
    },
    "rough conditions": {
        "whole network out for 8 s": lambda it: it.lose_network(8, it.sim.nodes),
        "whole network out for 60 s": lambda it: it.lose_network(60, it.sim.nodes),
        "all daemons of a node frozen for 3 s": lambda it: it.freeze(3),
        "each call takes 0.5 s, and a node loses power": Target.lose_power_on_slow_store,
        "a service hangs": Target.hang_service,
        "a service hangs, also after restarts on its node": lambda it: it.hang_service(recurs=True),
        "a node loses its gateway, and its check fails": Target.fail_node_check,
    },
}
FAULTS = {name: inject for faults in GROUPS.values() for name, inject in faults.items()}


# ------------------------------------------------------------------------------------------------------ measurement


class Result(Struct, frozen=True):
    """The effect of a fault on the six services."""

    downtime_s: float
    """The sum over all services."""
    longest_gap_s: float
    resets: float
    never_back: float


class AvailabilityReport(Struct, frozen=True):
    """The answer of --json."""

    faults: dict[str, dict[str, Result]]
    """By fault and profile."""
    totals: dict[str, dict[str, Result]]
    """By group of faults and profile."""


class DowntimeMeter:
    """Samples which services run, from its creation on."""

    def __init__(self, sim: Simulator, sids: Iterable[str]) -> None:
        self.sim, self.sampled_s = sim, sim.now
        self.gaps_s = {sid: [0.0] for sid in sids}
        """By service: the lengths of its gaps. The last one is 0 while the service runs."""
        sim.schedule(SAMPLE_INTERVAL_S, self._sample_repeatedly)

    def _sample_repeatedly(self) -> None:
        self.sample()
        self.sim.schedule(SAMPLE_INTERVAL_S, self._sample_repeatedly)

    def sample(self) -> None:
        """Count the time since the last sample as downtime of the services that are down now.

        Idle time that the simulator has skipped is included.
        """
        services = self.sim.services
        silent = {(node, part.partition("/")[0]) for node, part in services.hung | services.never_healthy}
        silent |= {(node, sid) for node, _ in services.check_outcomes for sid in services.running[node]}
        running = {sid for node, sids in services.running.items() for sid in sids if (node, sid) not in silent}
        elapsed_s, self.sampled_s = self.sim.now - self.sampled_s, self.sim.now
        for sid, gaps_s in self.gaps_s.items():
            if sid not in running:
                gaps_s[-1] += elapsed_s
            elif gaps_s[-1]:
                gaps_s.append(0.0)


def start_healthy_cluster(seed: int, profile: str) -> Simulator:
    """Return a cluster whose services all run, at a random moment of a round."""
    make_simulator = PveSimulator if profile == "pve" else Simulator
    sim = make_simulator(seed, nodes=NODES, timing=TIMINGS[profile])
    sim.boot_s, sim.adapts_timeouts = BOOT_S, True
    if profile == "pve":
        sim.checker.disabled_properties = PVE_VIOLATIONS
    sim.start_cluster(assign_round_robin(SERVICES, NODES))
    operator = Operator(sim)
    if not sim.run(MAX_SETTLING_S, lambda: operator.is_running(*operator.resources)):
        raise RuntimeError(f"seed {seed}: not all services run after {MAX_SETTLING_S:.0f} s")
    sim.run((2 + Random(seed).random()) * max(sim.timing.round_s, sim.timing.monitor_s))  # noqa: S311 - a simulation must be repeatable
    return sim


def measure_run(fault: str, seed: int, profile: str) -> Result:
    """Inject a fault into a healthy cluster, and observe it for ten minutes."""
    sim = start_healthy_cluster(seed, profile)
    node = list(sim.nodes.values())[seed % NODES]
    meter = DowntimeMeter(sim, Operator(sim).resources)
    FAULTS[fault](Target(sim, node, sorted(node.running)))
    advance(sim, OBSERVED_S)
    meter.sample()
    return Result(
        sum(map(sum, meter.gaps_s.values())),
        max(map(max, meter.gaps_s.values())),
        sum(event["event"] == "watchdog_reset" for event in sim.events.entries),
        sum(gaps_s[-1] >= NEVER_BACK_S for gaps_s in meter.gaps_s.values()),
    )


def combine(results: Iterable[Result], add: Callable[[Iterable[float]], float]) -> Result:
    """Return the averages or the sums, and the longest gap of all."""
    downtimes_s, gaps_s, resets, never_back = zip(*map(astuple, results), strict=True)
    return Result(add(downtimes_s), max(gaps_s), add(resets), add(never_back))


def print_row(name: str, hacore: Result, pve: Result) -> None:
    numbers = (*astuple(hacore), pve.downtime_s, pve.resets, pve.never_back)
    print(f"| {name} | {' | '.join(f'{round(number, 1):g}' for number in numbers)} |", flush=True)


def measure_all(_: Namespace, output: JsonOutput) -> int:
    report = output.answer = AvailabilityReport({}, {})
    print("| fault | downtime, s | longest gap, s | resets | never back | `pve`: downtime, s | resets | never back |")
    print("|---|--:|--:|--:|--:|--:|--:|--:|")
    for group, faults in GROUPS.items():
        for name in faults:
            report.faults[name] = {
                profile: combine((measure_run(name, seed, profile) for seed in SEEDS), mean) for profile in TIMINGS
            }
            print_row(name, **report.faults[name])
        report.totals[group] = {
            profile: combine((report.faults[name][profile] for name in faults), sum) for profile in TIMINGS
        }
        print_row(f"**total, {group}**", **report.totals[group])
    return 0


def main() -> int:
    return run_benchmark(make_parser(__doc__), measure_all)


if __name__ == "__main__":
    sys.exit(main())
