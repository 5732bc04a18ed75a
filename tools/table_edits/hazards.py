"""Short simulated runs, each with few kinds of faults, so that the faults meet the safeguard against them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Table
from hacore_lab.sim.faults.fault_actions import MIRRORED_SID
from hacore_lab.sim.faults.fault_injection import TIMING, FaultInjector, FaultRun
from hacore_lab.sim.faults.member_faults import PAIR_FAULTS, MemberFaultRun
from hacore_lab.sim.faults.member_sequences import MemberSequenceRun
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.simulator_core import Task

FAULTS_S = 40.0
SEEDS = 8
"""The number of runs per hazard."""
FREQUENT_SEARCHES = replace(TIMING, monitor_s=1.0)
PLAIN = {"ct:1": "n1", "vm:2": "n2"}
GROUPS = {"group:1": "n1", "group:parts-with-ip": "n2"}
GUESTS = {"guest:vm1": "n1", "guest:ct2": "n2"}


class HazardInjector(FaultInjector):
    """Adds the hazards that the random campaign lacks."""

    _is_busy = False

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.actions |= {
            "hanging_mount": self._hang_mount,
            "runs_elsewhere": self._add_running_service,
            "move_to_copy": partial(self._begin, self._move_to_copy),
            "outdated_replica": partial(self._begin, self._outdate_replica),
        }

    def _hang_mount(self) -> str:
        node = self._draw_node()
        duration = self._set_fault("has_hanging_mount", self._draw_duration_s(), node)
        return f"a mount hangs on {node.name} {duration}"

    def _add_running_service(self) -> str:
        sid = f"ct:found{len(self.resources)}"
        home, other = self.rng.sample(sorted(self.nodes), 2)
        if self.find_nodes(sid) or not self.nodes[other].powered or len(self.resources) > len(self.nodes):
            return ""
        self.nodes[other].running.add(sid)
        self.configure(sid, Resource(home))
        return f"an operator adds {sid} on {home}, although it runs on {other}"

    def _begin(self, make_sequence: Callable[[Random], Task]) -> str:
        """Begin a sequence of faults, unless one is under way."""

        def run() -> Task:
            self._is_busy = True
            yield from make_sequence(self.rng)
            self._is_busy = False

        if self._is_busy:
            return ""
        self.sim.run_task(run())
        return make_sequence.__name__

    def _move_to_copy(self, rng: Random) -> Task:
        """Move a service to a node on which its second copy is being found, or is slow to stop."""
        sid = "ct:1"
        name = rng.choice(self.list_others(self.resources[sid].node)).name
        self.nodes[name].copies.add(sid)
        self.services.hanging.add(sid)
        yield rng.uniform(0, 2 * self.sim.timing.search_s)
        self.services.hanging.discard(sid)
        self.give_command(f"relocate {sid} {name}")
        yield rng.uniform(5, 15)

    def _outdate_replica(self, rng: Random) -> Task:
        """Let a primary lose its link, perhaps also the store, and later its power. Its peer may then lack writes."""
        mirror = self._provide_mirror()
        assert mirror is not None
        while not (mirror.is_in_sync and mirror.confirmed and (names := self.find_nodes(MIRRORED_SID))):
            yield 1.0
        mirror.is_cut = True
        duration_s = rng.uniform(1, 4)
        if flag := rng.choice(["", "store_fails", "store_is_full"]):
            self._set_fault(flag, duration_s, self.nodes[names[0]])
        yield duration_s
        self.sim.power_off(names[0])


def _with_faults(
    services: Mapping[str, str], kinds: str, nodes: int = 2, timing: Timing = TIMING
) -> Callable[..., FaultRun]:
    return partial(
        FaultRun,
        services=services,
        duration_s=FAULTS_S,
        fault_kinds=kinds.split(),
        nodes=nodes,
        timing=timing,
        make_injector=HazardInjector,
        checks_operation=False,
    )


HAZARDS: Mapping[str, Callable[..., FaultRun]] = {
    "isolation": _with_faults(PLAIN, "cut no_store lost_answers partition outage stuck", nodes=3),
    "late writes": _with_faults(PLAIN, "shared_storage uncontained isolated cut kill"),
    "paused daemons": _with_faults(PLAIN, "pause pause_node pause_writer relocate"),
    "killed daemons": _with_faults(PLAIN, "kill pause cut stuck"),
    "power fencing": _with_faults(PLAIN, "power fence cut pause_node", nodes=3),
    "hanging mounts": _with_faults(PLAIN, "hanging_mount relocate migrate crash request"),
    "failing stops": _with_faults(PLAIN, "stuck hanging failing relocate migrate request"),
    "interrupted moves": _with_faults(PLAIN, "migrate relocate removed_move hanging power cut"),
    "running elsewhere": _with_faults(PLAIN, "runs_elsewhere request", nodes=3),
    "second copies": _with_faults(PLAIN, "copy relocate stuck pause", timing=FREQUENT_SEARCHES),
    "moves to copies": _with_faults(PLAIN, "move_to_copy", timing=FREQUENT_SEARCHES),
    "groups": _with_faults(GROUPS, "crash relocate bad_start bad_stop bad_monitor"),
    "restarted groups": _with_faults(GROUPS, "crash relocate hanging kill restart"),
    "guests": _with_faults(GUESTS, "outside_move unknown_holder migrate request", nodes=3),
    "replicas": _with_faults({}, "replica_link replica_disk replica_primary relocate"),
    "outdated replicas": _with_faults({}, "outdated_replica", nodes=3),
    "updates": _with_faults(PLAIN, "update reload hanging relocate cut"),
    "shutdowns": _with_faults(PLAIN, "shutdown policy stuck hanging cut"),
    "maintenance": _with_faults(PLAIN, "maintenance stuck request cut"),
    "disarming": _with_faults(PLAIN, "disarm relocate request cut"),
    "pair": partial(MemberFaultRun, services=PLAIN, checks_operation=False),
    "pair sequence": partial(MemberSequenceRun, services=PLAIN, checks_operation=False),
}
"""By name: a function that takes a seed and ``tables``. Odd seeds have fence devices."""


class HazardRun(NamedTuple):
    hazard: str
    seed: int
    has_interlock: bool = False

    def __str__(self) -> str:
        return f"{self.hazard}, seed {self.seed}"

    def run(self, tables: Mapping[str, Table]) -> None:
        """Run the real daemons with these tables. Raises ViolationError, or whatever the daemons raise."""
        with nullcontext() if self.has_interlock else without_interlock():
            run = HAZARDS[self.hazard](self.seed, tables=tables)
            run.run(converge=isinstance(run, MemberFaultRun))  # the return of lost machines is a hazard, too


def list_hazard_runs() -> Sequence[HazardRun]:
    seeds = dict.fromkeys(HAZARDS, SEEDS) | {"pair": 2 * len(PAIR_FAULTS)}  # its seeds take the faults in turn
    return [HazardRun(hazard, seed) for hazard, count in seeds.items() for seed in range(count)]
