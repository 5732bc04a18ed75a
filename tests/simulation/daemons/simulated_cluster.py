"""A small simulated cluster for tests, which runs the real daemons or variants of them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import pairwise
from types import UnionType
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from hacore.admin.api.status_reader import ClusterStatus, build_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import ServiceStatus
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES, SETTINGS, STATIC_STATS
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule
from hacore.core.protocol import properties
from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.worker_requests import Migrate
from hacore.linux.clock import time_of_day_s
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.part_faults import ANY, Operation, Symptom
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker, ViolationError

SIDS = ("ct:1", "ct:2", "ct:3")
ALL_PROPERTIES = frozenset(value for value in vars(properties).values() if isinstance(value, PropertyDeclaration))


def list_seeds(count: int, quick: int = 1) -> list[object]:
    """Return the first seeds as parameters of a test. All but the first ``quick`` ones are marked as searches."""
    return [*range(quick), *(pytest.param(seed, marks=pytest.mark.search) for seed in range(quick, count))]


def violates(pattern: str = ".") -> AbstractContextManager[object]:
    """Expect the simulator to find a violation, whose text matches the pattern."""
    return pytest.raises(ViolationError, match=pattern)


def prefer(sid: str, node: str) -> NodeAffinity:
    return NodeAffinity([sid], {node: 1})


def pin(sid: str, node: str) -> NodeAffinity:
    return NodeAffinity([sid], {node: 1}, strict=True)


def together(*sids: str) -> ResourceAffinity:
    return ResourceAffinity([*sids], "positive")


class Call(NamedTuple):
    """A request of a worker that changes a service."""

    at_s: float
    kind: type
    sid: str
    node: str
    """The worker's node, or the target of a move."""


class SimulatedCluster(Operator):
    """Three nodes with running services, and their operator: the first on n1, the second on n2, the third on n3.

    A test of the kill declares them safe to kill, with ``if_isolated="kill"``.
    """

    sim: Simulator
    checker_type: type[SafetyChecker] = SafetyChecker

    def __init__(self, *sids: str, seed: int = 1, if_isolated: str = "default", **options: Any) -> None:
        self.attach(Simulator(seed, **options))
        self.sim.checker = self.checker_type(self.sim)
        self.start()
        self.sids = sids or SIDS
        for number, sid in enumerate(self.sids, 1):
            self.configure(sid, Resource(f"n{number}", if_isolated=if_isolated))
        self.wait_for_all()
        self.wait_until(60, self.find_master)

    def attach(self, sim: Simulator) -> None:
        super().__init__(sim)
        self.sim, self.nodes, self.services, self.timing = sim, sim.nodes, sim.services, sim.timing

    def start(self) -> None:
        self.sim.start_cluster({})

    # ------------------------------------------------------------------------------------------------------- queries

    def read_status(self) -> ClusterStatus:
        """Return what `hacore status` shows."""
        return build_status(ClusterView(self.snapshot, time_of_day_s()))

    def show(self, sid: str) -> ServiceStatus:
        return self.read_status().services[sid]

    def read(self, key: str) -> Any:
        return self.sim.store[key].value

    def read_record(self, sid: str) -> Any:
        return self.records[sid]

    def read_refusals(self) -> list[str]:
        return [refusal["reason"] for refusal in self.status.get("refusals", [])]

    def list_events(self, *kinds: str) -> list[str]:
        return [entry["event"] for entry in self.sim.events.entries if entry["event"] in kinds]

    def list_event_nodes(self, kind: str) -> list[str]:
        """Return the nodes about which this event was reported."""
        return [entry["node"] for entry in self.sim.events.entries if entry["event"] == kind]

    def get_daemon(self, name: str, kind: str) -> SimProcess:
        return self.nodes[name].daemons[kind]

    def boot_numbers(self) -> list[int]:
        return [node.boot_number for node in self.nodes.values()]

    def count_resets(self) -> int:
        return sum(self.boot_numbers()) - len(self.nodes)

    def find_service_off_master(self) -> tuple[str, str]:
        """Return a service that does not run on the master's node, and the service's node."""
        return next((sid, node) for sid in SIDS for node in self.find_nodes(sid) if node != self.find_master())

    def has_left(self, sid: str, node: str) -> bool:
        """Whether the service has processes on another node than this one."""
        return self.find_nodes(sid) not in ([], [node])

    def is_running_elsewhere(self, sid: str, node: str) -> bool:
        return self.is_running(sid) and self.has_left(sid, node)

    # ---------------------------------------------------------------------------------------------------------- time

    def run(self, duration_s: float) -> None:
        self.sim.run(duration_s)

    def wait_until(self, within_s: float, condition: Callable[[], Any]) -> float:
        """Run until the condition holds, which must happen in time. Returns the time it took."""
        begin_s = self.sim.now
        # The simulator asks only after an event, and there is none while all nodes are off.
        assert self.sim.run(within_s, condition) or condition(), self.sim.format_log()
        return self.sim.now - begin_s

    def wait_for_running(self, *sids: str, within_s: float = 30) -> float:
        return self.wait_until(within_s, lambda: self.is_running(*sids))

    def wait_for_all(self, within_s: float = 30) -> float:
        """Wait until the services run with which the cluster was created."""
        return self.wait_for_running(*self.sids, within_s=within_s)

    def wait_for_state(self, sid: str, state: str, within_s: float = 30) -> None:
        self.wait_until(within_s, lambda: self.service_state(sid) == state)

    def wait_for_node(self, sid: str, node: str, within_s: float = 30) -> None:
        """Wait until the service has processes on this node, and on no other."""
        self.wait_until(within_s, lambda: self.find_nodes(sid) == [node])

    def wait_for_start(self, sid: str, node: str, within_s: float = 30) -> None:
        """The same, until it also runs as a whole, and its record has followed."""
        self.wait_until(within_s, lambda: self.is_running(sid) and self.find_nodes(sid) == [node])

    def wait_for_move(self, sid: str, source: str, within_s: float = 30) -> float:
        return self.wait_until(within_s, lambda: self.has_left(sid, source))

    def wait_for_recovery(self, sid: str, source: str, within_s: float = 30) -> None:
        self.wait_until(within_s, lambda: self.is_running_elsewhere(sid, source))

    def wait_for_release(self, name: str, within_s: float = 30) -> None:
        """Wait until the node's watchdog is no longer armed."""
        self.wait_until(within_s, lambda: not self.nodes[name].armed)

    def wait_for_lrm_exit(self, name: str, within_s: float = 30) -> None:
        self.wait_until(within_s, lambda: "lrm" not in self.nodes[name].daemons)

    def wait_for_end(self, sid: str, within_s: float = 30) -> None:
        self.wait_until(within_s, lambda: not self.find_nodes(sid))

    def wait_for_power_off(self, name: str, within_s: float = 30) -> float:
        return self.wait_until(within_s, lambda: not self.nodes[name].powered)

    def wait_for_reset(self, name: str) -> None:
        """Wait for as long as the watchdog may take."""
        self.wait_for_power_off(name, self.timing.watchdog_s + self.timing.reset_s)

    def wait_for_reboot(self, name: str, within_s: float = 30) -> None:
        self.wait_until(within_s, lambda: self.nodes[name].boot_number == 2)

    def assert_never(self, duration_s: float, condition: Callable[[], Any]) -> None:
        assert not self.sim.run(duration_s, condition), self.sim.format_log()

    def assert_running(self, duration_s: float, *sids: str) -> None:
        self.assert_never(duration_s, lambda: not self.is_running(*sids))

    def assert_runs_on(self, duration_s: float, sid: str, *nodes: str) -> None:
        """For this time, the service has processes on exactly these nodes; without any, it stays down."""
        self.assert_never(duration_s, lambda: self.find_nodes(sid) != [*nodes])

    def assert_state(self, duration_s: float, sid: str, state: str) -> None:
        self.assert_never(duration_s, lambda: self.service_state(sid) != state)

    def is_disturbed(self, duration_s: float) -> bool:
        """Run the cluster, and return whether a service stops meanwhile on a node that is on."""
        before = {node: node.running.copy() for node in self.nodes.values() if node.powered}
        assert all(before.values())
        return self.sim.run(duration_s, lambda: any(sids - node.running for node, sids in before.items()))

    def assert_uninterrupted(self, duration_s: float) -> None:
        """For this time, no service starts or ends on any node."""
        nodes = self.nodes.values()
        running = [node.running.copy() for node in nodes]
        self.assert_never(duration_s, lambda: [node.running for node in nodes] != running)

    # ------------------------------------------------------------------------------------------- requests of daemons

    def on_request(self, kind: type | UnionType, action: Callable[[SimProcess, Any], object]) -> None:
        """Call ``action`` before each request of this kind. It replaces the previous action."""

        def select(process: SimProcess, request: object) -> None:
            if isinstance(request, kind):
                action(process, request)

        self.sim.before_request = select

    def on_row(self, actor: str, row: str, action: Callable[[SimProcess], None]) -> None:
        """Call ``action`` once, when the daemon takes this row, before the row's effects."""

        def interfere(process: SimProcess, request: RowFired) -> None:
            if (f"{process.node.name}/{process.kind}", request.row) == (actor, row):
                self.sim.before_request = lambda *_: None
                action(process)

        self.on_request(RowFired, interfere)

    def record_calls(self, kind: type | UnionType) -> None:
        """Collect the requests of this kind in ``calls`` from now on."""
        self.calls: list[Call] = []

        def record(process: SimProcess, request: Any) -> None:
            node = request.target if isinstance(request, Migrate) else process.node.name
            self.calls.append(Call(self.sim.now, type(request), request.sid, node))

        self.on_request(kind, record)

    def list_calls(self, kind: type | UnionType, *sids: str) -> list[Call]:
        return [call for call in self.calls if issubclass(call.kind, kind) and call.sid in sids]

    def list_nodes(self, kind: type | UnionType, *sids: str) -> list[str]:
        return [call.node for call in self.list_calls(kind, *sids)]

    def list_pauses_s(self, kind: type | UnionType, sid: str) -> list[float]:
        return [later.at_s - earlier.at_s for earlier, later in pairwise(self.list_calls(kind, sid))]

    def list_pauses_per_node_s(self, kind: type | UnionType, sid: str) -> list[float]:
        """Return for each call the time since the previous one on the same node."""
        last_s: dict[str, float] = {}
        pauses_s = []
        for call in self.list_calls(kind, sid):
            if call.node in last_s:
                pauses_s.append(call.at_s - last_s[call.node])
            last_s[call.node] = call.at_s
        return pauses_s

    # ------------------------------------------------------------------------------------------ actions of operators

    def give(self, command: str, duration_s: float = 8) -> None:
        """Give a command, and let the cluster react for this time."""
        self.give_command(command)
        self.run(duration_s)

    def add(self, *sids: str, within_s: float = 30) -> None:
        """Add services on n1, and wait until they run."""
        for sid in sids:
            self.configure(sid, Resource("n1"))
        self.wait_for_running(*sids, within_s=within_s)

    def change(self, sid: str, **fields: Any) -> None:
        self.configure(sid, replace(self.resources[sid], **fields))

    def stop(self, sid: str, within_s: float = 30) -> None:
        self.request(sid, "stopped")
        self.wait_for_state(sid, "stopped", within_s)

    def begin_move(self, sid: str, target: str, verb: str = "migrate") -> None:
        """Request a move, and wait until the master has begun it."""
        self.give_command(f"{verb} {sid} {target}")
        self.wait_for_state(sid, verb)

    def move(self, sid: str, target: str, within_s: float = 30, verb: str = "relocate") -> None:
        """Request a move, and wait until the service has arrived."""
        self.give_command(f"{verb} {sid} {target}")
        self.wait_for_node(sid, target, within_s)

    def start_by_hand(self, sid: str, node: str) -> None:
        self.nodes[node].running.add(sid)

    def stop_by_hand(self, sid: str, node: str) -> None:
        self.nodes[node].running.discard(sid)

    def shut_down(self, name: str, how: str = "shutdown") -> None:
        self.sim.shut_down(name, how)

    def set_memory(self, **sizes: int) -> None:
        """Publish the memory of each node, in bytes."""
        self.sim.write(STATIC_STATS, {"nodes": {node: {"maxcpu": 1, "maxmem": size} for node, size in sizes.items()}})

    def disarm(self, mode: str = "freeze", within_s: float = 30) -> None:
        self.give_command(f"disarm-ha {mode}")
        self.wait_until(within_s, lambda: self.status.get("disarm", {}).get("state") == "disarmed")

    def set_rules(self, **rules: Rule) -> None:
        self.sim.write(RULES, dump(rules))

    def set_settings(self, **settings: JSON) -> None:
        self.sim.write(SETTINGS, settings)

    def update_lrm(self, name: str) -> None:
        """Ask the node's LRM to have its services frozen and to exit, as an update does."""
        self.sim.send_signal(self.nodes[name], "lrm", "restart")

    def interrupt_update(self, name: str) -> None:
        """Wait until the node's LRM has exited for an update. No other LRM follows it."""
        self.nodes[name].disabled_daemons.add("lrm")
        self.update_lrm(name)
        self.wait_for_lrm_exit(name)

    # -------------------------------------------------------------------------------------------------------- faults

    def crash(self, sid: str, part: str = "") -> None:
        """End the service, or one member of a group, where it runs."""
        self.services.crash(self.find_nodes(sid)[0], sid, part or sid)

    def block_stops(self, *sids: str) -> None:
        """Let these services survive each stop and kill."""
        self.services.stuck.update(sids)

    def put_into_error(self, sid: str, within_s: float = 30) -> None:
        """Request a stop that fails, so the service keeps running."""
        self.block_stops(sid)
        self.request(sid, "stopped")
        self.wait_for_state(sid, "error", within_s)

    def inject(self, node: str, sid: str, operation: Operation, symptom: Symptom, part: str = ANY) -> None:
        """Let an operation of the service's driver fail or hang on this node, which may be ANY."""
        self.services.faults.operations[node, sid, part, operation] = symptom

    def hang(self, node: str, subject: str) -> None:
        """Let the jobs of a service, or the state disk, hang on this node."""
        self.nodes[node].hanging.add(subject)

    def kill(self, name: str, kind: str) -> None:
        self.sim.kill(self.get_daemon(name, kind))

    def pause(self, name: str, kind: str, duration_s: float) -> None:
        self.sim.pause(self.get_daemon(name, kind), duration_s)

    def power_off(self, *names: str) -> None:
        for name in names:
            self.sim.power_off(name, "power")

    def boot(self, *names: str) -> None:
        for name in names:
            self.sim.boot(name)

    def reset(self, name: str) -> None:
        self.power_off(name)
        self.sim.boot(name)

    def cut(self, *names: str) -> None:
        for name in names:
            self.sim.cut(name)

    def cut_briefly(self, duration_s: float, *names: str) -> None:
        self.cut(*names)
        self.sim.schedule(duration_s, self.heal, *names)

    def heal(self, *names: str) -> None:
        for name in names:
            self.sim.heal(name)

    def lose_store(self, *names: str) -> None:
        """Let the calls of these nodes time out; by default those of all nodes."""
        for name in names or self.nodes:
            self.nodes[name].store_fails = True

    def regain_store(self, *names: str) -> None:
        for name in names or self.nodes:
            self.nodes[name].store_fails = False


def pause_former_master(row: str, **options: Any) -> None:
    """A master is paused before a write, during a fencing. Another CRM becomes master, then the first continues."""
    cluster = SimulatedCluster(**options)
    master = cluster.get_daemon(cluster.find_master(), "crm")
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    cluster.on_row(f"{master.node.name}/crm", row, lambda crm: cluster.sim.pause(crm, 30))
    cluster.sim.schedule(20, lambda: cluster.boot(name))
    cluster.sim.schedule(25, lambda: cluster.give_command(f"relocate {sid} {name}"))
    cluster.wait_until(20, lambda: master.paused)
    cluster.wait_until(29, lambda: cluster.find_master() != master.node.name and cluster.is_running(*SIDS))
    cluster.wait_until(60, lambda: not master.paused)
    cluster.run(20)
    assert cluster.is_running(*SIDS)


def delay_renewal_answer(seed: int, **options: Any) -> None:
    """An LRM is paused during its renewal, for nearly as long as its watchdog allows, and its node is disconnected.

    Its service cannot be killed.
    """
    cluster = SimulatedCluster(seed=seed, **options)
    timing = cluster.timing
    sid, name = cluster.find_service_off_master()
    cluster.block_stops(sid)
    cluster.run(5 + seed / 7)

    def pause_and_cut(lrm: SimProcess) -> None:
        cluster.sim.pause(lrm, timing.watchdog_s - timing.round_s - 0.3)
        cluster.cut(name)

    cluster.on_row(f"{name}/lrm", "lrm.active.confirmed", pause_and_cut)
    cluster.run(30)
