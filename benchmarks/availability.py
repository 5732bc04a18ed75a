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

import argparse
import json
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from random import Random
from statistics import mean
from typing import NamedTuple, TypeAlias

import msgspec
from msgspec.structs import replace

from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.documents.schema import RULES, Settings, dump
from hacore.core.protocol import properties
from hacore.core.protocol.durations import PRESETS, Timing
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


class Target(NamedTuple):
    """A node of a healthy cluster, which a fault hits."""

    sim: Simulator
    node: Node
    services: list[str]
    """The services that run on the node."""


def crash_service(target: Target) -> None:
    target.node.running.discard(target.services[0])


def crash_repeatedly(target: Target, interval_s: float) -> None:
    """Let a service exit again and again on this node, but on no other: the node's disk is full, for example."""
    crash_service(target)
    target.sim.schedule(interval_s, lambda: crash_repeatedly(target, interval_s))


def fail_starts(target: Target, sids: Iterable[str], duration_s: float) -> None:
    """Let all starts of these services fail for a while, on any node."""
    failing = target.sim.services.failing
    failing.update(sids)
    target.sim.schedule(duration_s, lambda: failing.difference_update(sids))


def crash_and_fail_starts(target: Target, duration_s: float) -> None:
    crash_service(target)
    fail_starts(target, target.services[:1], duration_s)


def hang_monitor(target: Target, duration_s: float) -> None:
    """Let the manager of a running service hang, such as systemd. Is the service recovered after a later power loss?"""
    sid, sim = target.services[0], target.sim
    sim.services.unresponsive.add(sid)
    sim.schedule(duration_s, lambda: sim.services.unresponsive.discard(sid))
    sim.schedule(2 * duration_s, lambda: lose_power(target))


def hang_service(target: Target, *, recurs: bool = False) -> None:
    """Let a service stop answering until it is restarted; with ``recurs``, whenever it runs on this node.

    It has a health check with the default settings, which has passed before. Proxmox VE HA has no such checks.
    """
    sim, sid, operator = target.sim, target.services[0], Operator(target.sim)
    if sim.timing is not TIMINGS["pve"]:
        operator.configure(sid, msgspec.structs.replace(operator.resources[sid], health={"tcp": "localhost:80"}))
    parts = {(target.node.name, name_part(sid, member)) for member in list_parts(sid)}
    sim.schedule(HANG_AFTER_S, lambda: (sim.services.never_healthy if recurs else sim.services.hung).update(parts))


def fail_node_check(target: Target) -> None:
    """Let a node lose its gateway, and so its clients. It still reaches the store and the other nodes.

    All services need a node check with the default settings, which has passed before. Proxmox VE HA has no such checks.
    """
    sim = target.sim
    if sim.timing is not TIMINGS["pve"]:
        sim.write(RULES, dump({"gateway": NodeCheck([*Operator(sim).resources], CheckOfNode("ping"))}))
    failure = {(target.node.name, "gateway"): "failed"}
    sim.schedule(HANG_AFTER_S + sim.rng.uniform(0, 10), lambda: sim.services.check_outcomes.update(failure))


def kill_daemon(target: Target, kind: str) -> None:
    target.sim.kill(target.node.daemons[kind])


def kill_master(target: Target) -> None:
    target.sim.kill(target.sim.nodes[Operator(target.sim).find_master()].daemons["crm"])


def freeze_daemons(target: Target, duration_s: float, kinds: Iterable[str] = ("mux", "crm", "lrm")) -> None:
    for kind in kinds:
        target.sim.pause(target.node.daemons[kind], duration_s)


def update_package(target: Target) -> None:
    for kind in ("lrm", "crm"):
        target.sim.send_signal(target.node, kind, "restart")


def lose_network(target: Target, duration_s: float) -> None:
    target.sim.cut(target.node.name)
    target.sim.schedule(duration_s, lambda: target.sim.heal(target.node.name))


def lose_whole_network(target: Target, duration_s: float) -> None:
    for node in target.sim.nodes.values():
        lose_network(target._replace(node=node), duration_s)


def lose_power_on_slow_store(target: Target, delay_s: float) -> None:
    target.sim.store_delay_s = delay_s
    lose_power(target)


def stop_store(target: Target, duration_s: float) -> None:
    """Let the store answer no node. The nodes still reach each other."""
    for node in target.sim.nodes.values():
        node.store_fails = True
        target.sim.disturb(node, duration_s)
        target.sim.schedule(duration_s, partial(setattr, node, "store_fails", False))


def lose_power(target: Target) -> None:
    target.sim.power_off(target.node.name, "power")


def lose_power_with_locked_disks(target: Target, locked_s: float) -> None:
    fail_starts(target, target.services, locked_s)
    lose_power(target)


def lose_power_of_master(target: Target) -> None:
    target.sim.power_off(Operator(target.sim).find_master(), "power")


def reboot_without_return(target: Target) -> None:
    target.node.is_defective = True
    target.sim.shut_down(target.node.name, "reboot")


def flap_preferred_node(target: Target, crashes: int) -> None:
    """Let the node that its services prefer crash, boot, and crash again 30 s later."""
    sim, name = target.sim, target.node.name
    sim.write(RULES, {"home": {"type": "node-affinity", "resources": target.services, "nodes": {name: 1}}})
    for number in range(crashes):
        sim.schedule(number * (BOOT_S + 30.0), lambda: sim.power_off(name, "crash"))
        sim.schedule(number * (BOOT_S + 30.0) + BOOT_S, lambda: sim.boot(name))


FaultTable: TypeAlias = Mapping[str, tuple[str, Callable[[Target], None]]]
"""By name: a description, and the function that injects the fault."""

SINGLE_FAULTS: FaultTable = {
    "crash": ("a service crashes", crash_service),
    "lrm-killed": ("LRM killed", partial(kill_daemon, kind="lrm")),
    "mux-killed": ("watchdog multiplexer killed", partial(kill_daemon, kind="mux")),
    "master-killed": ("master killed", kill_master),
    "lrm-frozen": ("LRM frozen for 20 s", partial(freeze_daemons, kinds=("lrm",), duration_s=20)),
    "node-frozen": ("all daemons of a node frozen for 20 s", partial(freeze_daemons, duration_s=20)),
    "update": ("package update", update_package),
    "network-5": ("node loses its network for 5 s", partial(lose_network, duration_s=5)),
    "network-120": ("node loses its network for 120 s", partial(lose_network, duration_s=120)),
    "store-3": ("store unavailable for 3 s", partial(stop_store, duration_s=3)),
    "store-8": ("store unavailable for 8 s", partial(stop_store, duration_s=8)),
    "store-60": ("store unavailable for 60 s", partial(stop_store, duration_s=60)),
    "store-300": ("store unavailable for 300 s", partial(stop_store, duration_s=300)),
    "power": ("node loses power permanently", lose_power),
    "power-master": ("the master's node loses power permanently", lose_power_of_master),
    "power-locked": (
        "node loses power, its disks stay locked for 35 s",
        partial(lose_power_with_locked_disks, locked_s=35),
    ),
    "reboot-lost": ("orderly reboot, but the node never returns", reboot_without_return),
}
LASTING_FAULTS: FaultTable = {
    "start-fails": ("a service crashes, its starts fail for 35 s", partial(crash_and_fail_starts, duration_s=35)),
    "monitor-hangs": ("a service's manager hangs for 90 s, later power is lost", partial(hang_monitor, duration_s=90)),
    "crash-loop": ("a service keeps crashing on its node", partial(crash_repeatedly, interval_s=3)),
    "flapping": ("a preferred node crashes three times", partial(flap_preferred_node, crashes=3)),
}
ROUGH_CONDITIONS: FaultTable = {
    "all-network-8": ("whole network out for 8 s", partial(lose_whole_network, duration_s=8)),
    "all-network-60": ("whole network out for 60 s", partial(lose_whole_network, duration_s=60)),
    "node-frozen-3": ("all daemons of a node frozen for 3 s", partial(freeze_daemons, duration_s=3)),
    "slow-store": ("each call takes 0.5 s, and a node loses power", partial(lose_power_on_slow_store, delay_s=0.5)),
    "hung": ("a service hangs", hang_service),
    "hung-on-node": ("a service hangs, also after restarts on its node", partial(hang_service, recurs=True)),
    "node-check": ("a node loses its gateway, and its check fails", fail_node_check),
}
GROUPS = {"single faults": SINGLE_FAULTS, "lasting faults": LASTING_FAULTS, "rough conditions": ROUGH_CONDITIONS}
FAULTS: FaultTable = {**SINGLE_FAULTS, **LASTING_FAULTS, **ROUGH_CONDITIONS}


# ------------------------------------------------------------------------------------------------------ measurement


@dataclass
class Result:
    """The effect of a fault on the six services."""

    downtime_s: float
    """The sum over all services."""
    longest_gap_s: float
    resets: float
    never_back: float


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
    FAULTS[fault][1](Target(sim, node, sorted(node.running)))
    advance(sim, OBSERVED_S)
    meter.sample()
    return Result(
        sum(map(sum, meter.gaps_s.values())),
        max(map(max, meter.gaps_s.values())),
        sum(event["event"] == "watchdog_reset" for event in sim.events.entries),
        sum(gaps_s[-1] >= NEVER_BACK_S for gaps_s in meter.gaps_s.values()),
    )


def measure(fault: str, seeds: int, profile: str) -> Result:
    """Return the averages over the first seeds, and the longest gap of all."""
    runs = [measure_run(fault, seed, profile) for seed in range(seeds)]
    averages = {
        name: round(mean(getattr(run, name) for run in runs), 2) for name in ("downtime_s", "resets", "never_back")
    }
    return Result(longest_gap_s=round(max(run.longest_gap_s for run in runs), 1), **averages)


def measure_profiles(fault: str, seeds: int) -> dict[str, Result]:
    return {profile: measure(fault, seeds, profile) for profile in TIMINGS}


# ------------------------------------------------------------------------------------------------------------- output

Results: TypeAlias = Mapping[str, Result]
"""The results of a fault, by profile."""

TITLES = (
    f"{'fault':54}",
    "downtime, s",
    "longest gap, s",
    "resets",
    "never back",
    "`pve`: downtime, s",
    "resets",
    "never back",
)
"""The titles of the table's columns, as wide as the columns."""


def add_results(results: Sequence[Result]) -> Result:
    """Return the sums, and the longest gap of all."""
    sums = {name: sum(getattr(result, name) for result in results) for name in ("downtime_s", "resets", "never_back")}
    return Result(longest_gap_s=max(result.longest_gap_s for result in results), **sums)


def format_number(number: float) -> str:
    """Return a number with one decimal, or with none if it is large or whole."""
    return f"{number:,.0f}" if number >= 100 or number == int(number) else f"{number:.1f}"  # noqa: PLR2004 - three digits


def format_row(name: str, now: Results) -> str:
    """Return a row of a Markdown table."""
    hacore, pve = now["hacore"], now["pve"]
    numbers = (
        *(hacore.downtime_s, hacore.longest_gap_s, hacore.resets, hacore.never_back),
        *(pve.downtime_s, pve.resets, pve.never_back),
    )
    cells = [format_number(number).rjust(len(title)) for number, title in zip(numbers, TITLES[1:], strict=True)]
    return " | ".join([f"| {name:{len(TITLES[0])}}", *cells]) + " |"


def format_total(name: str, now: Sequence[Results]) -> str:
    totals = {profile: add_results([by_profile[profile] for by_profile in now]) for profile in TIMINGS}
    return format_row(f"**{name}**", totals)


def print_table(names: Collection[str], seeds: int) -> None:
    """Measure the faults, and print each row as soon as it is known."""
    print(f"| {' | '.join(TITLES)} |\n|{'---|' + '--:|' * (len(TITLES) - 1)}", flush=True)
    for group, faults in GROUPS.items():
        now = list[Results]()
        for name in (name for name in faults if name in names):
            now.append(measure_profiles(name, seeds))
            print(format_row(faults[name][0], now[-1]), flush=True)
        if len(now) > 1:
            print(format_total(f"total, {group}", now), flush=True)


def print_json(names: Collection[str], seeds: int) -> None:
    """Measure the faults, and print all results at the end. The progress goes to stderr."""
    results = {}
    for number, name in enumerate(names, 1):
        print(f"{number} of {len(names)}: {FAULTS[name][0]}", file=sys.stderr)
        results[name] = {profile: asdict(result) for profile, result in measure_profiles(name, seeds).items()}
    print(json.dumps({"seeds": seeds, "faults": results}, indent=2))


def parse_options() -> argparse.Namespace:
    faults = "\n".join(f"  {name:15}{text}" for name, (text, _) in FAULTS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"faults:\n{faults}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seeds", type=int, default=12, metavar="N", help="runs per fault (default: %(default)s)")
    parser.add_argument(
        "--fault", action="append", choices=FAULTS, metavar="NAME", help="only this fault; can be repeated"
    )
    parser.add_argument(
        "--reboot",
        type=float,
        default=TIMINGS["hacore"].reboot_s,
        metavar="SECONDS",
        help="hacore's reboot_s: how long services wait for a node that reboots (default: %(default)g)",
    )
    parser.add_argument("--preset", choices=PRESETS, default="default", help="hacore's timing (default: %(default)s)")
    parser.add_argument("--json", action="store_true", help="print JSON")
    options = parser.parse_args()
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    return options


def main() -> None:
    options = parse_options()
    TIMINGS["hacore"] = Timing.from_settings(
        {**EtcdBackend.timing, **PRESETS[options.preset], "reboot_s": options.reboot}
    )
    (print_json if options.json else print_table)(options.fault or list(FAULTS), options.seeds)


if __name__ == "__main__":
    main()
