"""Replay the counterexamples of the interlock's model with real interlocks, multiplexers and workers.

That model lets a master and an LRM ask for anything at any time. So the replay takes their place: a row of the tables
``lease`` and ``lock`` becomes the request that its guard names, and the rows of the table ``owner`` between a read and
a write become the wishes of that write. In the end, a further node tries to take the service and to start it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import OWNERS
from hacore.core.documents.resources import Resource
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import CollectOutcomes, Job, Outcome
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Fact, Row, Table
from hacore.interlock import lease_table, lock_table, owner_table
from hacore.interlock.kill import KillOrder
from hacore.interlock.locks import agent_lock_key
from hacore.interlock.master_interlock import MasterInterlock
from hacore.interlock.node_interlock import NodeInterlock
from hacore.interlock.owners import Owners, read_owners
from hacore.interlock.records import Wishes
from hacore_lab.sim.interlock_bypass import without_invariants
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.operators import Operator
from model_check.models.interlock.config import InterlockConfig
from tests.replay.commanded_nodes import CommandedSimulator
from tests.replay.directed_cluster import find_row
from tests.replay.model_steps import ModelStep
from tests.replay.replayed_cluster import TICK_S, make_timing
from tests.replay.replays import Replay, RunHistory
from tests.replay.stepped_simulator import TURN_S

SID = "vm:1"
_LOCK_ENDS = frozenset(row.id for row in lock_table.LOCK.rows if row.do and row.target != "held")
MASTER = "m1"
"""The node of the master. It is also the one that tries to start the service in the end."""


def _hold_lock(node: str, interlock: NodeInterlock) -> RequestGenerator[None]:
    snapshot = yield from interlock.read(())
    assert isinstance(snapshot, Snapshot)
    yield from interlock.hold_lock(snapshot[agent_lock_key(node)], {}, (MASTER,), 0.0, is_new_term=False)


def _release_lock(node: str, interlock: NodeInterlock) -> RequestGenerator[None]:
    snapshot = yield from interlock.read(())
    assert isinstance(snapshot, Snapshot)
    interlock.lease.lock = snapshot[agent_lock_key(node)]
    yield from interlock.release_lock({})


def _connect(
    request: Callable[[NodeInterlock], RequestGenerator[None]], interlock: NodeInterlock
) -> RequestGenerator[None]:
    yield from interlock.end_orphans()
    yield from request(interlock)


def _kill(interlock: NodeInterlock) -> RequestGenerator[None]:
    order = KillOrder((), (), (), interlock.deadline.at_s, (), is_verifiable=True, is_shutting_down=False)
    return interlock.kill_services(order)


def _take_receipts(interlock: NodeInterlock) -> RequestGenerator[None]:
    for outcome in (yield from ask(CollectOutcomes())):
        if isinstance(outcome, Outcome) and outcome.receipt:
            interlock.ownership.take_receipt(outcome.receipt)


def _fence(node: str, interlock: MasterInterlock) -> RequestGenerator[None]:
    yield from interlock.read()
    yield from interlock.fence(node, {})


_LEASE_REQUESTS: Mapping[Fact, Callable[[NodeInterlock], RequestGenerator[Any]]] = {
    lease_table.OPEN_ASKED: partial(_connect, NodeInterlock.open),
    lease_table.RESUME_ASKED: partial(_connect, NodeInterlock.resume),
    lease_table.FEED_ASKED: NodeInterlock.feed,
    lease_table.EXTENSION_ASKED: NodeInterlock.extend,
    lease_table.KILL_ASKED: _kill,
    lease_table.CLOSE_ASKED: NodeInterlock.close,
}


class _InterlockCluster(Operator):
    sim: CommandedSimulator

    def __init__(self, config: InterlockConfig, tables: Mapping[str, Table], wrong_tables: Mapping[str, Table]) -> None:
        self.hosts = [f"n{number + 1}" for number in range(config.nodes)]
        timing = make_timing(config.watchdog + config.reset, config.watchdog + config.reset)
        super().__init__(CommandedSimulator([*self.hosts, MASTER], timing, tables))
        self.wrong_tables = wrong_tables
        # The replay makes requests that no LRM would, and starts workers without a permit.
        self.sim.checker.disabled_properties = frozenset({properties.ACTIONS_GUARDED})
        self.sim.fence_devices.behaviours = ("works",)
        self.sim.start_cluster({})
        for node in self.sim.nodes.values():
            self.sim.disturb(node, float("inf"))  # an LRM may pause for any time
        self.configure(SID, Resource(self.hosts[0], if_isolated="kill"))
        self.sim.write(OWNERS, dump(Owners([], {})))
        self.wishes = Wishes()
        """Those of the owner rows since the last read."""
        self.reader = self.hosts[0]

    def perform(self, step: ModelStep) -> None:
        self.sim.log("replay", step)
        node = self.hosts[step.parameters.get("n", 0)]
        if step.event:
            self._perform_event(step, node)
            return
        row = find_row(self.wrong_tables, step.row)
        assert row
        if step.table == "owner":
            self._add_wish(row, self.hosts[step.parameters.get("k", 0)])
            return
        if "spares" in step.outcome:
            self.sim.services.stuck.add(SID)
            self.sim.faults.append("the service survives a kill")
        self._request(step, row, node)

    def _request(self, step: ModelStep, row: Row, node: str) -> None:
        facts = {*row.guard.facts()}
        if lock_table.HOLD_ASKED in facts:
            self.sim.command(node, "lrm", partial(_hold_lock, node))
        elif lock_table.RELEASE_ASKED in facts:
            self.sim.command(node, "lrm", partial(_release_lock, node))
        elif lock_table.FENCING_ASKED in facts:
            self.sim.command(MASTER, "crm", partial(_fence, node))
        elif asked := facts & _LEASE_REQUESTS.keys():
            self.sim.command(node, "lrm", _LEASE_REQUESTS[asked.pop()])
        elif step.table == "lease" and not facts:  # any request lets such a row fire
            self.sim.command(node, "lrm", NodeInterlock.close)

    def _add_wish(self, row: Row, target: str) -> None:
        if {owner_table.ALLOW_START, owner_table.TAKE_RECORD} & {*row.do}:
            self.wishes = Wishes(run=frozenset({SID}))
        elif owner_table.OFFER in row.do:
            self.wishes = Wishes(move={SID: target})
        elif owner_table.PLACE in row.do:
            self.wishes = Wishes(place={SID: target})
        elif (row.state, row.target) == ("guarded", "frozen") and not row.do:
            self.wishes = Wishes(is_closing=True)

    def _perform_event(self, step: ModelStep, node: str) -> None:
        sim = self.sim
        match step.event:
            case "node_reads_record":
                self.wishes = Wishes()
                self.reader = node
                sim.command(node, "lrm", lambda interlock: interlock.read(()))
            case "master_reads_record":
                self.wishes = Wishes()
                sim.command(MASTER, "crm", MasterInterlock.read)
            case "write_is_confirmed":
                sim.command(self.reader, "lrm", lambda interlock: interlock.ownership.follow(self.wishes))
            case "master_writes":
                sim.command(MASTER, "crm", lambda interlock: interlock.write({}, {}, self.wishes.place))
            case "start_gets_permit":
                self._spawn(node, "started")
            case "move_gets_permit":
                self._spawn(node, "migrate", self.hosts[step.parameters["k"]])
            case "service_starts":
                sim.finish_workers("started")
            case "move_succeeds":
                sim.finish_workers("migrate")
            case "permit_ends" | "end_is_verified":
                sim.command(node, "lrm", _take_receipts)
            case "peers_are_asked":
                sim.command(node, "lrm", NodeInterlock.ask_peers)
            case _:
                if self._inject_fault(step.event, node):
                    sim.faults.append(step.event)

    def _inject_fault(self, event: str, name: str) -> bool:
        """Return whether the fault has happened. The model's other events are answers, which a request awaits here."""
        sim = self.sim
        node = sim.nodes[name]
        match event:
            case "time_passes":
                sim.command(MASTER, "crm", MasterInterlock.read)
                sim.run(TICK_S + 1.0)
            case "process_ends":
                sim.kill(node.daemons["lrm"])
            case "node_is_powered_off":
                self._power_off(name)
            case "service_stops" if SID in node.running:
                sim.services.crash(name, SID, SID)
                sim.services.cached_writes[name].add(SID)
            case "service_is_unmanaged":
                self.request(SID, "ignored")
            case "service_is_managed":
                self.request(SID, "started")
            case "service_is_started_by_hand" if SID not in read_owners(self.snapshot).services:
                node.running.add(SID)
                self.sim.checker.on_service_running(node, SID)
            case _:
                return False
        return True

    def _power_off(self, node: str) -> None:
        sim = self.sim
        sim.command(MASTER, "crm", MasterInterlock.read)
        sim.command(MASTER, "crm", lambda interlock: interlock.power_off(node, 0.0, fencing_setting([node])[node]))
        sim.run(TURN_S)
        sim.command(MASTER, "crm", MasterInterlock.collect_power_outcomes)
        sim.boot(node)

    def _spawn(self, node: str, state: str, target: str = "") -> None:
        job = Job(str(self.sim.next_number()), SID, state, {}, target)
        self.sim.command(node, "lrm", lambda interlock: interlock.spawn(job))

    def start_on_further_node(self) -> None:
        """Do all that an LRM does to start the service. Only the interlock can prevent that."""
        self.sim.finish_workers()
        for request in (
            _LEASE_REQUESTS[lease_table.OPEN_ASKED],
            partial(_hold_lock, MASTER),
            NodeInterlock.feed,
            lambda interlock: interlock.read(()),
            lambda interlock: interlock.ownership.follow(Wishes(run=frozenset({SID}))),
        ):
            self.sim.command(MASTER, "lrm", request)
        self._spawn(MASTER, "started")
        self.sim.finish_workers()


@dataclass
class InterlockReplay(Replay):
    config: InterlockConfig

    def run_with_invariants(self) -> RunHistory:
        """Run the wrong protocol while the interlock checks each result of its table ``owner``, as on a node."""
        return self._simulate(self.wrong_tables)

    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        with without_invariants():
            return self._simulate(tables)

    def _simulate(self, tables: Mapping[str, Table]) -> RunHistory:
        cluster = _InterlockCluster(self.config, tables, self.wrong_tables)
        for step in self.steps:
            cluster.perform(step)
        cluster.start_on_further_node()
        return cluster.sim.get_history()


def _start_early(steps: Sequence[ModelStep]) -> list[ModelStep]:
    """Let each start follow its permit at once. A real worker ends with its LRM."""
    early = []
    for step in steps:
        early.append(step)
        if step.event == "start_gets_permit":
            early.append(replace(step, text="the start follows at once", event="service_starts"))
    return early


def _end_locks_late(steps: Sequence[ModelStep]) -> list[ModelStep]:
    """Move the end of each lock to the last read of the records. A real node needs its lock for a permit."""
    last = max(number for number, step in enumerate(steps) if step.event.endswith("reads_record"))
    return [*sorted(steps[:last], key=lambda step: step.row in _LOCK_ENDS), *steps[last:]]


def list_interlock_replays(
    config: InterlockConfig, tables: Mapping[str, Table], steps: Sequence[ModelStep]
) -> Iterator[InterlockReplay]:
    """Yield the replays of a counterexample, the most faithful one first."""
    yield InterlockReplay(tables, steps, config)
    yield InterlockReplay(tables, _end_locks_late(_start_early(steps)), config)
