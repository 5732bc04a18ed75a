"""A worker, which executes one job: the code for the facts and actions of its table."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

from hacore.core.protocol.job_requests import CanMigrate, Job, Outcome, Purpose
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import worker_table as protocol
from hacore.core.protocol.worker_requests import (
    AbortOperation,
    Flush,
    Migrate,
    Observation,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
    StopMembers,
)

_END_EVENTS = {
    ("stopping", "success"): "service_stopped",
    ("stopping", "down"): "service_stopped",
    ("stopping", "stuck"): "stop_failed",
    ("moving", "success"): "move_finished",
    ("moving", "stuck"): "move_failed",
    ("begin", "stuck"): "move_failed",
    ("sending", "success"): "move_finished",
    ("sending", "failed"): "move_failed",
    ("begin", "down"): "service_exited",
    ("begin", "failed"): "service_crash_looping",
    ("cleaning", "down"): "service_exited",
    ("cleaning", "failed"): "service_crash_looping",
    ("cleaning", "success"): "service_stopped",
    ("undoing", "unknown"): "start_failed",
    ("begin", "wrong_node"): "wrong_node",
}
"""The event that reports the end of a worker, by its last state and its outcome."""
_UNLOCKS = {
    protocol.ABORT_OPERATION: (AbortOperation, "operation_aborted"),
    protocol.REMOVE_LOCK: (RemoveLock, "service_unlocked"),
}
"""The request for each way to end a lock, and the event that reports its success."""


def undetermined_outcome(job: Job) -> Outcome:
    """Return the outcome of a job that ended early because it could not be determined whether the service runs."""
    return Outcome(job.request_id, job.sid, "unknown")


class Worker(StateMachine):
    """Executes one job on one node; see :meth:`work`."""

    table = protocol.WORKER

    def __init__(self, node: str, job: Job, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self.node = node
        self.job = job
        self.observation = Observation("stopped")
        self.failed_member = ""
        self.is_live = self.moved_away = self.started = self.stopped = self.unlocked = False

    def work(self) -> RequestGenerator[Outcome]:
        """Execute the job and return its outcome."""
        last_state = self.state
        while not self.is_finished:
            last_state = self.state
            yield from self.step()
        yield from self._report_end(last_state)
        job = self.job
        busy = None if self.unlocked else self.observation.busy
        is_absent = job.state == "new" and self.observation.state == "stopped"
        if (job.state, self.state) == ("migrate", "stuck"):
            is_absent = self.observation.state != "running"
        return Outcome(
            job.request_id,
            job.sid,
            self.state,
            self.started,
            failed_member=self.failed_member,
            busy=busy,
            is_absent=is_absent,
            side_effects=self.observation.side_effects,
            is_aborted=self.observation.is_aborted,
            has_start_timed_out=self.observation.has_start_timed_out,
            has_left=self.observation.has_left,
            holds=self.observation.holds,
        )

    def _report_end(self, last_state: str) -> RequestGenerator[None]:
        is_expected = {"begin": self.job.is_exit_expected, "cleaning": self.job.is_end_known}
        follows_start = last_state in {"starting", "undoing"} or self.observation.has_start_timed_out
        has_only_left = self.observation.has_left and self.state in {"down", "failed"}
        if self.observation.is_aborted:
            yield from self._emit("start_aborted")
        elif follows_start and self.state in {"retry", "failed"}:
            yield from self._emit("start_failed")
            if self.state == "retry":
                yield from self._emit("start_retried", tries=self.job.tries + 1)
            else:
                yield from self._emit("start_given_up", tries=self.job.tries)
        elif (self.state == "down" and is_expected.get(last_state)) or has_only_left:
            return
        elif self.state == "success" and self._is_start_complete(last_state):
            yield from self._emit("service_started")
        elif (last_state, self.state, self.job.purpose) == ("stopping", "success", Purpose.SHUTDOWN):
            yield from self._emit("service_stopped", for_shutdown=True)
        elif kind := _END_EVENTS.get((last_state, self.state)):
            emit = self._emit_move if kind in {"move_finished", "move_failed"} else self._emit
            yield from emit(kind)

    def _is_start_complete(self, last_state: str) -> bool:
        # A start outlasts its worker if a part awaits its first health check, or is slow. A later check completes it.
        if last_state == "starting":
            return not self.observation.is_starting
        return self.job.wants_running and self.observation.completes_start

    def _emit(self, kind: str, **about: JSON) -> RequestGenerator[None]:
        return ask(EmitEvent(kind, {"sid": self.job.sid} | about))

    def _emit_move(self, kind: str) -> RequestGenerator[None]:
        how = "migrate" if self.is_live or self.job.is_target_overdue else "relocate"
        return self._emit(kind, how=how, target=self.job.target)

    def _is_urgent(self) -> bool:
        busy = self.observation.busy
        return self.job.is_urgent and not (busy and busy.is_upgrade)

    def _is_crash_looping(self) -> bool:
        # A start that has waited for a health check is no exit. And a move helps only if an address cannot be put back.
        seen = self.observation
        is_routine_repair = seen.is_repairable and (seen.is_restorable or not seen.failed_member)
        return self.job.crash_looping and not (self.state == "begin" and is_routine_repair)

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.observation = yield from ask(Probe(self.job.sid, self.job.config))

    evaluators: ClassVar[Evaluators[Worker]] = {
        protocol.IN_ERROR: lambda worker: worker.job.state == "error",
        protocol.WANT_RUNNING: lambda worker: worker.job.state == "started",
        protocol.WANT_STOPPED: lambda worker: worker.job.state in {"request_stop", "stopped"},
        protocol.WANT_MOVED: lambda worker: worker.job.state == "migrate",
        protocol.WANT_BALANCED: lambda worker: worker.job.state == "request_start_balance",
        protocol.WANT_MONITORED: lambda worker: worker.job.state == "watch",
        protocol.WANT_GUARDED: lambda worker: worker.job.state == "new",
        protocol.ASSIGNED_HERE: lambda worker: worker.job.here,
        protocol.AT_TARGET: lambda worker: worker.job.target == worker.node,
        protocol.TARGET_OVERDUE: lambda worker: worker.job.is_target_overdue,
        protocol.RETRIES_LEFT: lambda worker: worker.job.retries_left > 0,
        protocol.START_TIMED_OUT: lambda worker: worker.observation.has_start_timed_out,
        protocol.RESTART_DUE: lambda worker: worker.job.restart,
        protocol.CRASH_LOOPING: _is_crash_looping,
        protocol.START_WITHHELD: lambda worker: worker.job.is_start_withheld,
        protocol.KNOWN_DOWN: lambda worker: worker.job.is_known_down,
        protocol.MEMBER_FAILED: lambda worker: worker.observation.failed_member,
        protocol.RUNNING: lambda worker: worker.observation.state != "stopped",
        protocol.BROKEN: lambda worker: worker.observation.state == "broken",
        protocol.REPAIRABLE: lambda worker: worker.observation.is_repairable,
        protocol.BUSY: lambda worker: worker.observation.busy,
        protocol.OPERATION_RUNS: lambda worker: (busy := worker.observation.busy) and busy.is_in_progress,
        protocol.URGENT: _is_urgent,
        protocol.RECOVERED: lambda worker: worker.job.is_recovered,
        protocol.DATA_TO_SEND: lambda worker: worker.job.target != "" and worker.observation.has_local_data,
        protocol.PINNED: lambda worker: worker.observation.is_pinned,
        protocol.UNFLUSHED: lambda worker: worker.observation.is_unflushed,
        protocol.STOP_DONE: lambda worker: worker.stopped,
        protocol.MOVE_DONE: lambda worker: worker.moved_away,
    }

    @performs(protocol.START_SERVICE)
    def _start(self) -> RequestGenerator[None]:
        yield from self._emit("service_starting")
        yield Start(self.job.sid, self.job.config)
        self.started = True

    @performs(protocol.STOP_SERVICE, protocol.STOP_FOR_RESTART)
    def _stop(self, action: Action) -> RequestGenerator[None]:
        if self.state == "stopping":
            timeout = {} if self.job.timeout_s is None else {"timeout": self.job.timeout_s}
            yield from self._emit("service_stopping", **timeout)
        else:
            yield from self._report_failed_member()
        is_for_restart = action == protocol.STOP_FOR_RESTART
        self.stopped = yield from ask(Stop(self.job.sid, self.job.config, self.job.timeout_s, is_for_restart))

    @performs(protocol.FLUSH_WRITES)
    def _flush(self) -> RequestGenerator[None]:
        self.stopped = yield from ask(Flush(self.job.sid))

    @performs(protocol.RESTART_MEMBERS)
    def _restart_members(self) -> RequestGenerator[None]:
        yield from self._report_failed_member()
        yield RestartMembers(self.job.sid, self.job.config)

    @performs(protocol.STOP_MEMBERS)
    def _stop_members(self) -> RequestGenerator[None]:
        yield from self._report_failed_member()
        yield StopMembers(self.job.sid, self.job.config)

    def _report_failed_member(self) -> RequestGenerator[None]:
        if self.observation.failed_member and not self.failed_member:
            self.failed_member = self.observation.failed_member
            if self.started or not self.job.is_end_known:
                yield from self._emit("member_failed", member=self.failed_member)

    @performs(*_UNLOCKS)
    def _unlock(self, action: Action) -> RequestGenerator[None]:
        make_request, event = _UNLOCKS[action]
        self.unlocked = yield from ask(make_request(self.job.sid, self.job.config))
        if self.unlocked and self.observation.busy:
            yield from self._emit(event, lock=self.observation.busy.operation)

    @performs(protocol.MOVE_SERVICE, protocol.SEND_DATA)
    def _move_service(self, action: Action) -> RequestGenerator[None]:
        if action == protocol.MOVE_SERVICE:
            self.is_live = yield from ask(CanMigrate(self.job.sid))
        yield from self._emit_move("move_started")
        self.moved_away = yield from ask(Migrate(self.job.sid, self.job.config, self.job.target, live=self.is_live))
