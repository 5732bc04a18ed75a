"""The gate that each job of an LRM passes: the code for the facts and actions of its table."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, partial

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.local_checks import NodeChecks
from hacore.core.daemons.local_service import LocalService
from hacore.core.documents.lrm_status import JobWait
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.manager.remedies import find_restart_pause_s
from hacore.core.protocol.durations import start_pause_s
from hacore.core.protocol.job_requests import Job, Purpose
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.round_requests import RowDecision
from hacore.core.protocol.table import Action, CompiledTable, Fact, Row, Table
from hacore.core.protocol.tables import gate_table as protocol

BRIEF_WAIT_S = 3.0
"""A shorter wait is reported only if it is a pause. Most starts wait briefly, and each report costs two writes."""


class GateTurn(Struct):
    """The steps of one service in one selection of jobs."""

    service: LocalService
    record: ServiceRecord
    duties: NodeDuties
    checks: NodeChecks
    now_s: float
    round_start_s: float
    purpose: Purpose
    due_job: Job | None
    other_owner: str | None = None
    """None if the interlock permits a start. Otherwise the node on which the service may run, or ""."""
    is_check_due: bool = False
    """See the fact CHECK_DUE."""
    row: Row | None = None
    """The row that has fired last."""
    wait: JobWait | None = None

    @property
    def job(self) -> Job:
        """The due job, for the rows that follow the test of JOB_DUE."""
        assert self.due_job
        return self.due_job

    @property
    def waited_s(self) -> float:
        return self.now_s - self.service.due_since_s

    def is_unanswered(self) -> bool:
        return self.purpose is Purpose.REQUEST and self.job.state not in {"watch", "stopped"}

    def is_searched(self) -> bool:
        """Whether the start needs no search any more. Only the first attempt has one, because a start would meet it."""
        return self.job.tries > 0 or self.service.searched_request == self.job.request_id

    def may_start(self) -> bool:
        job = self.job
        if job.state != "started":
            return job.state == "watch" and not job.restart
        return not (self.service.was_found_running and self.is_searched() and not job.tries)

    def is_unchecked(self) -> bool:
        """Whether the job is a requested start that needs node checks, and waits for them or for its search."""
        if self.job.state != "started" or not self.checks.list_needed(self.service.sid):
            return False
        return not self.is_searched() or (self.may_start() and not self.checks.has_cleared(self.job))

    def is_locked(self) -> bool:
        service = self.service
        is_recent = self.round_start_s - service.checked_s < service.timing.monitor_s
        return is_recent and service.locked_request == self.job.request_id

    def has_failed_this_round(self) -> bool:
        service = self.service
        return service.checked_s >= self.round_start_s and service.failed_starts.count_for(self.record.request_id) > 0

    # ------------------------------------------------------------------- obstacles: each returns why the job waits

    def find_second_copy(self) -> JobWait | None:
        if not self.service.is_copy_stopping:
            return None
        return JobWait(Reason(Cause.SECOND_COPY, self.service.sid, "a second copy is being stopped"))

    def find_stop_pause(self) -> JobWait | None:
        stops = self.service.failed_stops
        if not stops.count or stops.request_id != self.job.request_id:
            return None
        pause_s = start_pause_s(self.service.timing, stops.count)
        return self._find_pause(Cause.STOP_PAUSE, "its stop has failed", stops.last_s, pause_s)

    def find_crash_pause(self) -> JobWait | None:
        service = self.service
        if service.crashed_s is not None and service.report.is_restart_requested(self.duties):
            return None  # an operator waits for this start
        loop = service.report.get_crash_loop(self.duties)
        delay_s = self.duties.resource_or_default(service.sid).restart_delay_s
        if loop.is_down:
            crashes = loop.crashes
            crashed_s = service.crashed_s
        elif service.is_exit_new(loop) and not self.is_unanswered():
            crashes = loop.crashes + 1
            crashed_s = self.now_s
        else:
            return None
        pause_s = find_restart_pause_s(crashes, service.timing)
        find_pause = partial(self._find_pause, Cause.CRASH_PAUSE, "it has crashed")
        if crashed_s is None and not self.record.has_moved:
            crashed_s = service.due_since_s  # an earlier LRM has found the crash
        if crashed_s is None:  # it has crashed on another node, which says nothing about a start on this one
            return find_pause(service.due_since_s, delay_s) or find_pause(service.failed_s, pause_s)
        return find_pause(crashed_s, max(delay_s, pause_s))

    def find_retry_pause(self) -> JobWait | None:
        service = self.service
        tries = service.failed_starts.count_for(self.record.request_id)
        failures = tries + self.record.failed_stops
        began_s = service.failed_starts.last_s if tries else service.due_since_s
        if self.job.state == "started":
            failures += self.record.failed_cycles
            began_s = service.failed_s  # so the failures on other nodes delay no start on this one
        if not failures:
            return None
        pause_s = start_pause_s(service.timing, failures)
        return self._find_pause(Cause.RETRY_PAUSE, "the last attempt has failed", began_s, pause_s)

    def _find_pause(self, code: Cause, text: str, began_s: float, pause_s: float) -> JobWait | None:
        if self.now_s - began_s >= pause_s:
            return None
        return JobWait(Reason(code, self.service.sid, text), pause_s)

    def find_search(self) -> JobWait | None:
        sid = self.service.sid
        may_wait = sid in self.duties.ordered_starts.waits_s or self.checks.list_needed(sid)
        if not may_wait or self.is_searched():
            return None
        return JobWait(Reason(Cause.AWAITS_SEARCH, sid, "it is not known yet whether it runs already"))

    def find_earlier_service(self) -> JobWait | None:
        limits_s = self.duties.ordered_starts.waits_s.get(self.service.sid)
        if not limits_s or self.job.tries:
            return None
        return self._find_awaited(Cause.AWAITS_START, "it must start first", limits_s)

    def find_dependent(self) -> JobWait | None:
        if self.service.sid not in self.duties.dependents:
            return None
        return self._find_awaited(Cause.AWAITS_STOP, "it must stop first", self.duties.find_earlier_stops(self.job))

    def _find_awaited(self, code: Cause, text: str, limits_s: Mapping[str, float]) -> JobWait | None:
        for other, limit_s in limits_s.items():
            if self.waited_s < limit_s:
                return JobWait(Reason(code, other, text))
        return None

    def find_other_owner(self) -> JobWait | None:
        if self.other_owner is None:
            return None
        text = "it has not released the service" if self.other_owner else "the store has not confirmed its start"
        return JobWait(Reason(Cause.AWAITS_OWNER, self.other_owner, text))

    def find_failing_check(self) -> JobWait | None:
        name = self.checks.find_failing(self.service.sid)
        return JobWait(Reason(Cause.AWAITS_CHECK, name, "this check does not pass")) if name else None

    def find_pending_check(self) -> JobWait | None:
        if self.checks.has_cleared(self.job):
            return None
        return JobWait(Reason(Cause.AWAITS_CHECK, self.service.sid, "its node checks must pass once more"))

    def find_target(self) -> JobWait | None:
        if not self.duties.is_too_early(self.record) or self.job.is_target_overdue:
            return None
        return JobWait(Reason(Cause.AWAITS_TARGET, self.record.target, "it is not ready to take the service"))

    # --------------------------------------------------------------------------------------------------- actions

    def note_reason(self) -> None:
        assert self.row
        for fact in self.row.guard.facts():
            if fact in _OBSTACLES:
                self.wait = _OBSTACLES[fact](self)

    def report_wait(self) -> None:
        is_lasting = self.wait and (self.wait.pause_s or self.waited_s >= BRIEF_WAIT_S)
        self.service.report.record_wait(self.wait if is_lasting else None, self.duties)

    def end_wait(self) -> None:
        self.service.report.record_wait(None, self.duties)

    def end_upkeep(self) -> None:
        self.service.is_kept = False

    def withhold_start(self) -> None:
        self.due_job = replace(self.job, is_start_withheld=True)


_OBSTACLES: dict[Fact, Callable[[GateTurn], JobWait | None]] = {
    protocol.COPY_STOPPING: GateTurn.find_second_copy,
    protocol.STOP_PAUSE: GateTurn.find_stop_pause,
    protocol.AWAITS_SEARCH: GateTurn.find_search,
    protocol.AWAITS_EARLIER: GateTurn.find_earlier_service,
    protocol.AWAITS_OWNER: GateTurn.find_other_owner,
    protocol.CHECKS_FAILING: GateTurn.find_failing_check,
    protocol.AWAITS_CHECKS: GateTurn.find_pending_check,
    protocol.CRASH_PAUSE: GateTurn.find_crash_pause,
    protocol.RETRY_PAUSE: GateTurn.find_retry_pause,
    protocol.AWAITS_DEPENDENTS: GateTurn.find_dependent,
    protocol.AWAITS_TARGET: GateTurn.find_target,
}
_EVALUATORS: dict[Fact, Callable[[GateTurn], object]] = {
    **_OBSTACLES,
    protocol.JOB_DUE: lambda turn: turn.due_job,
    protocol.JOB_RUNNING: lambda turn: turn.service.job,
    protocol.FOR_SHUTDOWN: lambda turn: turn.purpose is Purpose.SHUTDOWN,
    protocol.MAY_START: GateTurn.may_start,
    protocol.UNANSWERED: GateTurn.is_unanswered,
    protocol.CHECK_DUE: lambda turn: turn.is_check_due,
    protocol.LOCK_PAUSE: GateTurn.is_locked,
    protocol.FAILED_THIS_ROUND: GateTurn.has_failed_this_round,
}
_ACTIONS: dict[Action, Callable[[GateTurn], None]] = {
    protocol.NOTE_REASON: GateTurn.note_reason,
    protocol.REPORT_WAIT: GateTurn.report_wait,
    protocol.END_WAIT: GateTurn.end_wait,
    protocol.END_UPKEEP: GateTurn.end_upkeep,
    protocol.WITHHOLD_START: GateTurn.withhold_start,
}


@cache
def _compile(table: Table) -> CompiledTable[GateTurn]:
    return CompiledTable(table, _EVALUATORS, _ACTIONS)


class Gate:
    """Takes the services of one LRM through the table."""

    def __init__(self, table: Table) -> None:
        self._table = _compile(table)
        self._decisions: list[RowDecision] = []

    def take_decisions(self) -> tuple[RowDecision, ...]:
        """Return the verdicts that have changed since the last call, for the trace. Routine checks change none."""
        decisions = tuple(self._decisions)
        self._decisions.clear()
        return decisions

    def run_turn(self, turn: GateTurn) -> None:
        """Take steps until a row ends the service's turn."""
        service = turn.service
        while True:
            match = self._table.find(service.state, turn)
            row = turn.row = match.row
            if row.state == "due" and turn.due_job and row.id != service.verdict:
                service.verdict = row.id
                self._decisions.append(RowDecision(row.id, service.sid, match.true_facts))
            service.state = row.target
            for action in row.do:
                self._table.actions[action](turn)
            if row.ends_round:
                return

    def would_pass(self, turn: GateTurn) -> bool:
        """Whether the job has no obstacle. The service keeps its state, because it may get another job instead."""
        return self._table.find("due", turn).row.target == "ready"
