"""Perform the steps of the cluster's model with real daemons."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.table import Row, Scope, Table
from hacore.core.protocol.tables import crm_table, lrm_table, worker_table
from hacore_lab.sim.node_state import SimProcess
from model_check.models.configs import ModelConfig
from model_check.models.lrm import JOB_KIND_BY_STATE
from tests.replay.cluster_events import CLUSTER_EVENTS
from tests.replay.conditions import Condition, add_briefly
from tests.replay.faulty_calls import CALL_OUTCOMES, name_role
from tests.replay.model_steps import ModelStep
from tests.replay.replayed_cluster import ReplayedCluster
from tests.replay.stepped_simulator import Turn

MAX_CALLS = 2
"""The first call to the store may rest on an old read, and then meets a conflict."""


@dataclass(frozen=True)
class Move:
    """A step of the model, and the conditions under which a real daemon is to take it."""

    step: ModelStep
    conditions: tuple[Condition, ...] = ()


def find_row(tables: Mapping[str, Table], row: str) -> Row | None:
    return tables[row.partition(".")[0]].by_id.get(row)


class DirectedCluster(ReplayedCluster):
    """A cluster whose daemons take the turns that the moves give them."""

    def __init__(self, config: ModelConfig, tables: Mapping[str, Table], *, has_interlock: bool) -> None:
        super().__init__(config, tables, has_interlock=has_interlock)
        self.tables = tables

    def perform(self, move: Move) -> bool:
        """Return whether the step has happened as in the model."""
        step = move.step
        self.sim.log("replay", f"{step} {[*move.conditions] or ''}")
        if step.event:
            has_happened = step.event in CLUSTER_EVENTS and CLUSTER_EVENTS[step.event](self, step)
            if has_happened:
                self.sim.faults.append(str(step))
            return has_happened
        with ExitStack() as stack:
            for condition in move.conditions:
                stack.enter_context(condition.hold(self, step))
                self.sim.faults.append(condition.name)
            patience_s = max((condition.patience_s for condition in move.conditions), default=0.0)
            if step.decided_row:
                return self._await_decision(step, patience_s)
            return self._await_row(step, patience_s)

    def _await_decision(self, step: ModelStep, patience_s: float) -> bool:
        """Await the choice or the write of a master's row. A real master decides and writes several rows at once."""
        actor = self.name_actor(step)
        written = self.sim.written[actor]
        choice = name_role(step.decided_row)

        def is_awaited(_: SimProcess, fired: RowFired) -> bool:
            return fired.row == step.row and choice in self.sim.plans.get(actor, ())

        is_write = crm_table.WRITE_CHANGES in self.tables["crm"].by_id[step.row].do
        is_chosen = not is_write and choice in self.sim.plans.get(actor, ())
        if not (is_chosen or written[choice]):
            with self._give_outcome(step):
                is_chosen = self.sim.take_turn(Turn(actor, is_awaited, patience_s))
        if not is_write:
            return is_chosen or written[choice] > 0
        if not written[choice]:
            return False
        written[choice] -= 1
        return True

    def _await_row(self, step: ModelStep, patience_s: float) -> bool:
        if step.table == "worker" and not self.sim.holds_workers:
            return step.row in self.sim.worker_rows.get(self.name_actor(step), ())
        row = find_row(self.tables, step.row)

        def is_awaited(process: SimProcess, fired: RowFired) -> bool:
            if process.kind == "lrm" and row and lrm_table.CHOOSE_JOB in row.do and step.choice != "batch":
                job = process.machine.jobs.ready_job
                if job is None or JOB_KIND_BY_STATE.get(job.state, job.state) != step.choice:
                    return False
            if process.kind == "worker" and process.machine.is_finished:  # a real one may take a detour to its outcome
                return row is not None and fired.target == row.target
            return name_role(fired.row) == name_role(step.row)

        needs_confirmation = row and row.effect and row.effect.scope is Scope.STORE and not step.outcome
        for _ in range(MAX_CALLS):
            turn = Turn(self.name_actor(step), is_awaited, patience_s)
            with self._give_outcome(step):
                self.sim.take_turn(turn)
            if turn.process is None:
                return False
            if not needs_confirmation or turn.process.machine.granted:
                return True
        return False

    @contextmanager
    def _give_outcome(self, step: ModelStep) -> Iterator[None]:
        """Let the effect of the step's row have the step's outcome."""
        services = self.sim.services
        sid = self.get_sid(step)
        node = self.find_node(step)
        row = find_row(self.tables, step.row)
        with ExitStack() as stack:
            if step.outcome in CALL_OUTCOMES:
                stack.enter_context(self.sim.giving_outcome(step.outcome))
            elif step.outcome:
                self.sim.faults.append(f"{sid} {step.outcome}")
            if "leaves writes" in step.outcome:
                services.on_shared_storage.add(sid)
            if "fails" in step.outcome:
                is_start = row is not None and worker_table.START_SERVICE in row.do
                stack.enter_context(add_briefly(services.failing if is_start else services.stuck, sid))
                node.has_hanging_mount = not is_start
                stack.callback(setattr, node, "has_hanging_mount", False)
            yield
