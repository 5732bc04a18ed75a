"""Short simulated runs, each with few kinds of faults, so that the faults meet the safeguard against them."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from hacore.core.documents.document_keys import MEMBERS, SETTINGS
from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Table
from hacore_lab.sim.faults.fault_actions import MIRRORED_SID
from hacore_lab.sim.faults.fault_injection import TIMING, FaultInjector, FaultRun
from hacore_lab.sim.faults.member_faults import PAIR_FAULTS, MemberFaultRun
from hacore_lab.sim.faults.member_sequences import MemberSequenceRun
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.simulator_core import Task
from tools.table_edits.power_watch import NeedlessEvent, PowerWatch

FAULTS_S = 40.0
SEEDS = 8
"""The number of runs per hazard."""
FREQUENT_SEARCHES = replace(TIMING, monitor_s=1.0)
PLAIN = {"ct:1": "n1", "vm:2": "n2"}
SPREAD = {**PLAIN, "ct:3": "n3"}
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
            "fence_if_stuck": lambda: self._change_service(self._pick_sid(), fence_if_stuck=True),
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


class CalmInjector(HazardInjector):
    """Disturbs no daemon, and asks for no fencing of stuck services, so that few resets are justified."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.actions["lost_machine"] = partial(self._begin, self._lose_machine)

    def start_faults(self, duration_s: float) -> float:
        idle_s = super().start_faults(duration_s)
        self.pause_rate = self.kill_rate = self.sim.slow_call_probability = self.sim.max_off_time_s = 0.0
        self.sim.fence_devices.behaviours = ["works"]
        self._change_settings_to(fencing=fencing_setting(self.nodes), power_on=True, recover_stuck=False)
        return idle_s

    def _change_settings_to(self, **settings: Any) -> None:
        self.sim.write(SETTINGS, self.sim.store.get(SETTINGS) | settings)

    def _lose_machine(self, _: Random) -> Task:
        """Have a machine switched off. The seed selects a reason why it must stay off, or none."""
        name = self.list_others(self.find_master())[0].name
        others = [other for other in self.node_names if other != name]
        reactions: list[Callable[[], object]] = [
            lambda: None,
            partial(self.confirm_off, name),
            partial(self.give_command, f"fence {name}"),
            partial(self._change_settings_to, power_on=False),
            partial(self.give_command, "disarm-ha freeze"),
            partial(self.give_command, "shutdown-cluster"),
            partial(self.sim.write, MEMBERS, others),
        ]
        self.sim.cut(name)
        while self.nodes[name].powered:
            yield 0.1
        self.sim.heal(name)
        while self.status["nodes"].get(name) == "online":
            yield 0.1
        reactions[self.sim.seed % len(reactions)]()
        while not self.nodes[name].powered:
            yield 1.0
        yield 5.0
        self.give_command(f"relocate ct:1 {name}")
        yield 3.0


def _with_faults(
    services: Mapping[str, str],
    kinds: str,
    nodes: int = 2,
    timing: Timing = TIMING,
    injector: type[HazardInjector] = HazardInjector,
) -> Callable[..., FaultRun]:
    return partial(
        FaultRun,
        services=services,
        duration_s=FAULTS_S,
        fault_kinds=kinds.split(),
        nodes=nodes,
        timing=timing,
        make_injector=injector,
        checks_operation=False,
    )


CALM_HAZARDS = {
    "stuck services": _with_faults(SPREAD, "stuck relocate request crash", nodes=3, injector=CalmInjector),
    "lost machines": _with_faults(SPREAD, "lost_machine", nodes=3, injector=CalmInjector),
}
"""Those in which a needless reset or power-on stands out. In the others, most nodes have a fault."""
HAZARDS: Mapping[str, Callable[..., FaultRun]] = {
    **CALM_HAZARDS,
    "isolation": _with_faults(PLAIN, "cut no_store lost_answers partition outage stuck", nodes=3),
    "late writes": _with_faults(PLAIN, "shared_storage uncontained isolated cut kill"),
    "paused daemons": _with_faults(PLAIN, "pause pause_node pause_writer relocate"),
    "killed daemons": _with_faults(PLAIN, "kill pause cut stuck"),
    "power fencing": _with_faults(PLAIN, "power fence cut pause_node", nodes=3),
    "hanging mounts": _with_faults(PLAIN, "hanging_mount relocate migrate crash request"),
    "failing stops": _with_faults(PLAIN, "stuck hanging failing relocate migrate request"),
    "fenced stops": _with_faults(SPREAD, "fence_if_stuck stuck bad_monitor bad_stop crash relocate", nodes=3),
    "dependencies": _with_faults(SPREAD, "requires memory balance lock stuck crash request", nodes=3),
    "stuck dependents": _with_faults(PLAIN, "requires stuck stuck crash restart"),
    "interrupted moves": _with_faults(PLAIN, "migrate relocate removed_move hanging power cut"),
    "running elsewhere": _with_faults(PLAIN, "runs_elsewhere request", nodes=3),
    "second copies": _with_faults(PLAIN, "copy relocate stuck pause", timing=FREQUENT_SEARCHES),
    "moves to copies": _with_faults(PLAIN, "move_to_copy", timing=FREQUENT_SEARCHES),
    "groups": _with_faults(GROUPS, "crash relocate bad_start bad_stop bad_monitor"),
    "crashing groups": _with_faults(GROUPS, "crash", timing=replace(FREQUENT_SEARCHES, crash_limit=10)),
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
    jitter: int = 0
    """Another number gives the same faults, but other delays of calls, rounds and devices."""
    converge: bool = False
    """Whether an operator repairs the cluster at the end, after which all services must run."""

    def __str__(self) -> str:
        return f"{self.hazard}, seed {self.seed}"

    def run(self, tables: Mapping[str, Table], report: Callable[[NeedlessEvent], object] = lambda _: None) -> None:
        """Run the real daemons with these tables. Raises ViolationError, or whatever the daemons raise."""
        with nullcontext() if self.has_interlock else without_interlock():
            run = HAZARDS[self.hazard](self.seed, tables=tables)
            if self.jitter:
                run.sim.rng.seed(f"{self.seed} {self.jitter}")
            run.sim.observers.append(PowerWatch(run.sim, report))
            is_pair = isinstance(run, MemberFaultRun)  # the return of its lost machines is a hazard, too
            run.run(converge=self.converge or is_pair)


def list_hazard_runs() -> Sequence[HazardRun]:
    seeds = dict.fromkeys(HAZARDS, SEEDS) | {"pair": 2 * len(PAIR_FAULTS)}  # its seeds take the faults in turn
    return [HazardRun(hazard, seed) for hazard, count in seeds.items() for seed in range(count)]
