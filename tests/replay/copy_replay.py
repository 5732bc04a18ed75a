"""Replay the counterexamples of the second copy's model with a real LRM, which reads, searches and works on command."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables import copy_table, lrm_table
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulated_parts import HANG_DELAY_S
from tests.replay.commanded_nodes import CommandedSimulator
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory

SID = "ct:1"
HERE = "n1"
ELSEWHERE = "n2"
_NEED_A_WATCHDOG = frozenset({properties.SERVICES_GUARDED, properties.ACTIONS_GUARDED})
"""The commanded LRM opens none."""


def _spawn_ready_job(lrm: Lrm) -> RequestGenerator[None]:
    lrm.jobs.select_jobs(lrm.duties, lrm.now_s, lrm.round_start_s)
    if lrm.jobs.ready_job:
        lrm._choose_job()
        yield from lrm._spawn_worker()


class _CopyCluster(Operator):
    """The service belongs to another node at first, and the LRM has read that."""

    sim: CommandedSimulator

    def __init__(self, tables: Mapping[str, Table]) -> None:
        super().__init__(CommandedSimulator([HERE, ELSEWHERE], Timing(monitor_s=1.0), tables))
        self.sim.checker.disabled_properties = _NEED_A_WATCHDOG
        self.node = self.sim.nodes[HERE]
        self.is_fresh = False
        self.sim.start_cluster({})
        self.sim.services.hanging.add(SID)  # so that a stop outlasts the following steps
        self._place(ELSEWHERE)
        self._read()

    def _place(self, node: str, state: str = "started") -> None:
        self.configure(SID, Resource(node, state))
        records = {SID: ServiceRecord("started", node, str(self.sim.next_number()))} if state == "started" else {}
        self.sim.write(STATUS, dump(Status(services=records)))
        self._mark_copy()

    def _mark_copy(self) -> None:
        """Let an instance count as a copy if it belongs elsewhere now."""
        if SID in self.node.running:
            self.node.running.discard(SID)
            self._start()

    def _start(self) -> None:
        instances = self.node.copies if self._belongs_elsewhere() else self.node.running
        instances.add(SID)

    def _read(self) -> None:
        self.sim.command_daemon(HERE, "lrm", lambda lrm: lrm.read_inputs((lrm_table.ACTIVE_SERVICES,)))
        self.is_fresh = True

    def _step_table(self, lrm: Lrm) -> RequestGenerator[None]:
        yield from lrm.copies.run_round(lrm.duties, lrm.now_s, lrm.now_s, is_fresh=self.is_fresh)
        self.is_fresh = False

    def perform(self, step: ModelStep) -> None:
        self.sim.log("replay", step)
        match step.event:
            case "":
                self.sim.command_daemon(HERE, "lrm", self._step_table)
            case "lrm_reads":
                self._read()
            case "worker_begins":
                self.sim.command_daemon(HERE, "lrm", _spawn_ready_job)
            case _:
                self.sim.faults.append(step.event)
                self._change_service(step.event)

    def _change_service(self, event: str) -> None:
        match event:
            case "service_starts":
                self._start()
            case "service_is_assigned":
                self._place(HERE)
            case "service_leaves":
                self._place(ELSEWHERE)
            case "service_is_unmanaged":
                self._place(ELSEWHERE, "ignored")
            case "stop_fails":
                self.sim.services.stuck.add(SID)
                self.sim.run(2 * HANG_DELAY_S)
                self.sim.services.stuck.discard(SID)

    def await_end_of_copy(self) -> None:
        """Give the LRM the time and the rounds for a search and a stop, and report a copy that is still left."""
        for _ in range(2 * len(copy_table.COPY.states)):
            self.sim.run(max(self.sim.timing.search_s, 2 * HANG_DELAY_S))
            self.sim.finish_workers()
            self.sim.run(2 * HANG_DELAY_S, lambda: not self.node.workers)
            self._mark_copy()
            self._read()
            self.sim.command_daemon(HERE, "lrm", self._step_table)
        if SID in self.node.copies and self._belongs_elsewhere():
            self.sim.checker.fail(properties.COPY_IS_STOPPED, f"the copy of {SID} keeps running")

    def _belongs_elsewhere(self) -> bool:
        return self.records.get(SID, {}).get("node") == ELSEWHERE


class CopyReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        with without_interlock():
            cluster = _CopyCluster(tables)
            for step in self.steps:
                cluster.perform(step)
            cluster.await_end_of_copy()
        return cluster.sim.get_history()


def list_copy_replays(tables: Mapping[str, Table], steps: Sequence[ModelStep]) -> Iterator[CopyReplay]:
    """Yield the replays of a counterexample, the most faithful one first."""
    yield CopyReplay(tables, steps)
    # A real LRM searches only while it has read that the service belongs elsewhere.
    first = {"service_starts", "copy.searching.found"}
    yield CopyReplay(tables, sorted(steps, key=lambda step: (step.event or step.row) not in first))
