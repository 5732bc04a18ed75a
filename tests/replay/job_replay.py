"""Replay the counterexamples of the single job's model with a real worker.

The events become the job and the condition of the service. The outcomes of the model's actions become those of the
agent's starts, stops and moves, in the same order.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from hacore.core.documents.lrm_status import STALE_LOCKS
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol import properties
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.table import Action, Table
from hacore.core.protocol.tables import worker_table
from hacore_lab.sim.cluster_state import GUEST_LOCKS, list_parts
from model_check.models.lrm import JOB_KIND_BY_STATE
from tests.replay.agent_simulator import BROKEN, HERE, TARGET, AgentSimulator
from tests.replay.model_steps import ModelStep
from tests.replay.replays import Replay, RunHistory

_STATE_BY_KIND = {kind: state for state, kind in reversed(JOB_KIND_BY_STATE.items())} | {"watch": "watch"}
_STARTS = frozenset({"started", "watch"})
_MOVES = frozenset({"migrate", "relocate", "request_start_balance"})
_AGENT_ACTIONS: Mapping[Action, str] = {
    worker_table.START_SERVICE: "start",
    worker_table.RESTART_MEMBERS: "start",
    worker_table.STOP_SERVICE: "stop",
    worker_table.STOP_FOR_RESTART: "stop",
    worker_table.MOVE_SERVICE: "move",
    worker_table.SEND_DATA: "move",
}


def _make_job(sid: str, steps: Sequence[ModelStep]) -> Job:
    events = {step.event for step in steps}
    [state] = [state for kind, state in _STATE_BY_KIND.items() if f"a_job_is_due_to_{kind}_the_service" in events]
    return Job(
        "replayed",
        sid,
        state,
        {},
        target=TARGET if state in _MOVES else "",
        here="the_service_is_assigned_to_another_node" not in events,
        retries_left=1,
        restart=any(step.row == "worker.begin.restart" for step in steps),
        is_start_withheld="the_gate_withholds_the_start" in events,
        is_recovered="the_service_comes_from_a_fenced_node" in events,
        is_urgent="a_shutdown_makes_the_job_urgent" in events,
        is_target_overdue="the_target_does_not_guard_its_node" in events,
    )


class _JobSimulator(AgentSimulator):
    def __init__(self, tables: Mapping[str, Table], job: Job) -> None:
        super().__init__(tables, job.sid)
        self.job = job
        self.is_preparing = True
        self.outcomes: defaultdict[str, list[str]] = defaultdict(list)
        """By action of the agent: how its next calls go."""
        self.has_remains = False
        self.has_tried_stop = False
        """Whether a stop has followed the last failure."""
        self.has_local_data = False

    # ---------------------------------------------------------------------------------------------------- faults

    def prepare(self, step: ModelStep, table: Table) -> None:
        """Bring the service into the condition of the step, or note the outcome of its action."""
        if step.row:
            row = table.by_id[step.row]
            for action in _AGENT_ACTIONS.keys() & row.do:
                self.outcomes[_AGENT_ACTIONS[action]].append(step.outcome)
            if worker_table.FLUSH_WRITES in row.do:
                self.node.unflushed[self.sid] = {}
            return
        self.faults.append(step.event)
        match step.event:
            case "the_service_runs":
                self.run_job(Job("earlier", self.sid, "started", {}))
            case "the_service_crashes_and_leaves_remains":
                self.run_job(Job("earlier", self.sid, "started", {}))
                self._break(list_parts(self.sid)[-1])
            case "a_backup_locks_the_service":
                self._lock()
            case "a_backup_leaves_its_lock_behind":
                self._lock()
                self.services.abandoned.add(self.sid)
            case "the_service_has_data_on_this_node_only":
                self.services.with_local_data.add(self.sid)
                self.has_local_data = True

    def _lock(self) -> None:
        self.write(GUEST_LOCKS, self.services.change_locks(self.sid, min(STALE_LOCKS)))

    def _break(self, part: str) -> None:
        self.answers[part] = BROKEN
        self.has_remains = True
        self.has_tried_stop = False

    def act(self, action: str, part: str, perform: Callable[[], object]) -> None:
        if self.is_preparing:
            perform()
            return
        self._check_action(action)
        outcome = self.outcomes[action].pop(0) if self.outcomes[action] else ""
        match outcome:
            case "":
                perform()
                if action in {"stop", "move"}:
                    self.answers.pop(part, None)
                    self.has_remains &= bool(self.answers)
                    self.has_local_data &= action == "stop"
            case "half done":
                self.services.start(HERE, self.sid, part)
                self._break(part)
            case "hides remains":
                self.services.crash(HERE, self.sid, part)
                self.has_remains = True
            case "locked":
                self._lock()
        self.has_tried_stop |= action == "stop"
        if outcome:
            raise ServiceError(f"its {action} has failed", part)

    # ------------------------------------------------------------------------------------------------------ harm

    def _may_end(self, lock: Busy) -> bool:
        return self.job.is_urgent if lock.is_in_progress else self.job.is_recovered

    def _check_action(self, action: str) -> None:
        job = self.job
        lock = self.services.find_lock(self.sid)
        if action == "unlock":
            if lock and not self._may_end(lock):
                self.checker.fail(properties.LOCKS_ARE_RESPECTED, "the lock is removed without a right to do so")
            return
        if lock and (lock.is_in_progress or not job.is_urgent):
            self.checker.fail(properties.LOCKS_ARE_RESPECTED, f"{action} of a locked service")
        if action != "stop" and self.has_remains:
            self.checker.fail(properties.NO_START_ON_REMAINS, f"{action} although a failure has left remains")
        is_forbidden = {
            "start": job.is_start_withheld and not self.list_running(),
            "move": job.is_target_overdue,
            "stop": False,
        }
        if is_forbidden[action] or job.state in {"new", "error"} or not job.here:
            self.checker.fail(properties.ONLY_ALLOWED_ACTIONS, f"{action} although the job does not allow that")

    def check_outcome(self, code: str) -> None:
        state = self.job.state
        lock = self.services.find_lock(self.sid)
        if code == "busy" and lock and self._may_end(lock):
            self.checker.fail(properties.LOCKS_ARE_RESPECTED, "a lock stays that the job may end")
        if state in {"new", "error"} or code in {"busy", "wrong_node", "ignored"}:
            return
        is_left = bool(self.list_running()) or self.has_remains
        if state in _STARTS:
            is_healthy = bool(self.list_running()) and not self.has_remains
            is_lie = (code == "success" and not is_healthy) or (code in {"down", "retry", "failed"} and is_left)
        else:
            is_lie = code == "success" and (is_left or self.has_local_data)
        if is_lie:
            self.checker.fail(properties.TRUE_OUTCOME, f"the outcome {code} is not true")
        if self.has_remains and not (self.has_tried_stop or state == "migrate"):
            self.checker.fail(properties.BROKEN_IS_STOPPED, f"the job ends with {code}, and has tried no stop")
        if lock and code == "stuck" and not (self.job.is_urgent or state == "migrate"):
            self.checker.fail(properties.LOCKS_ARE_RESPECTED, "a locked service is reported as stuck")


class JobReplay(Replay):
    def _run(self, tables: Mapping[str, Table], **_: bool) -> RunHistory:
        table = self.wrong_tables["worker"]
        is_group = any(step.row and worker_table.RESTART_MEMBERS in table.by_id[step.row].do for step in self.steps)
        sim = _JobSimulator(tables, _make_job("group:1" if is_group else "vm:1", self.steps))
        for step in self.steps:
            sim.prepare(step, table)
        sim.is_preparing = False
        if outcome := sim.run_job(sim.job):
            sim.check_outcome(outcome.code)
        return sim.get_history()
