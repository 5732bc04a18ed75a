"""An LRM's report on one service, until it is published."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.checks import is_ready
from hacore.core.documents.lrm_status import NO_ANSWER, JobWait, LrmStatus, RequestAnswer, ServiceReport
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.protocol.job_requests import Job, Outcome, Purpose
from hacore.core.protocol.service_results import NO_HOLDS, Health

_NO_CRASHES = CrashLoop()


class ReportDraft(Struct):
    """The next report on one service: the published one, and the fields that have changed since.

    A changed copy of the whole report would revert what a later read shows, such as a write that got no answer.
    """

    sid: str
    published: LrmStatus
    """The status that the LRM has last read or written."""
    changes: dict[str, Any] = {}
    """The new values, by field of the report."""
    answer_changes: dict[str, dict[str, Any]] = {}
    """The same for each answer. By request id, because a worker may outlast its request."""
    is_problem_obsolete: bool = False
    """Whether the service has run on another node since its problem was published. No write is due for that."""
    stopped_request: str = ""
    """The request under which the service was stopped for a shutdown. The shutdown decides when that is written."""

    @property
    def has_news(self) -> bool:
        """Whether a write is due."""
        return bool(self.changes or self.answer_changes)

    @property
    def newest(self) -> ServiceReport:
        """The report with all changes. For its answers, see :meth:`get_answer`."""
        report = self.published.get_report(self.sid)
        return replace(report, **self.changes) if self.changes else report

    def get_answer(self, request_id: str) -> RequestAnswer:
        """Return the newest answer to a request, whether it is published or not."""
        answer = self.published.get_answer(request_id)
        return replace(answer, **self.answer_changes[request_id]) if request_id in self.answer_changes else answer

    def get_crash_loop(self, duties: NodeDuties) -> CrashLoop:
        """Return the service's crashes in a row, including those on its earlier nodes."""
        record = duties.status.services.get(self.sid)
        answer = self.get_answer(record.request_id) if record else NO_ANSWER
        return answer.crash_loop or duties.status.crash_loops.get(self.sid, _NO_CRASHES)

    def is_restart_requested(self, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started here."""
        return self.newest.version < duties.resource_or_default(self.sid).restart_version

    def is_awaited(self, duties: NodeDuties) -> bool:
        """Whether the start of another service waits for a check of this one."""
        requests = duties.ordered_starts.requests.get(self.sid)
        return requests is not None and not set(requests).issubset(self.newest.cleared)

    # ------------------------------------------------------------------------------------------------ recording

    def change(self, **fields: Any) -> None:
        """Set fields of the report. A write becomes due if that changes it."""
        report = self.newest
        self.changes |= {name: value for name, value in fields.items() if value != getattr(report, name)}

    def change_answer(self, request_id: str, **fields: Any) -> None:
        """Set fields of the answer to a request. A write becomes due in any case."""
        self.answer_changes.setdefault(request_id, {}).update(fields)

    def record_outcome(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Keep what a job has found, whether or not that answers a request."""
        self._record_problem(job, outcome)
        self._record_start(job, outcome, duties, now_s)
        self.change(busy=outcome.busy)
        if outcome.kills:
            self._record_kills(outcome)
        if outcome.side_effects is not None:
            self.change(side_effects=list(outcome.side_effects), holds=outcome.holds)
        runs = job.wants_running and outcome.code == "success"
        # A probe that finds a lock runs no checks.
        if runs and not outcome.busy:
            self.change(check_version=job.check_version)
        if runs and self.is_awaited(duties) and is_ready(outcome.health):
            self.change(cleared=duties.ordered_starts.requests[self.sid])

    def _record_problem(self, job: Job, outcome: Outcome) -> None:
        """Keep why the job failed, for operators; forget a problem after a start, stop or check that succeeds."""
        if outcome.code == "success":
            if outcome.started or job.state in {"new", "watch", "request_stop", "stopped"}:
                self.change(problem=None)
        elif outcome.problem and not outcome.is_aborted:
            tries = job.tries + 1 if outcome.code == "retry" and not outcome.has_left else 0
            self.change(problem=replace(outcome.problem, tries=tries, is_for_shutdown=job.purpose is Purpose.SHUTDOWN))
            self.is_problem_obsolete = False

    def _record_start(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Keep the version that was started, and that a required service or a member of it has begun a new run."""
        if outcome.code == "success" and outcome.started:
            self.change(version=job.version)
        elif outcome.code == "success" and job.state == "new":
            self.change(version=_choose_adopted_version(job, outcome, duties))
        is_repaired = (outcome.failed_member and outcome.code != "held") or (
            job.is_known_down and outcome.code == "success"
        )
        has_new_run = outcome.started or (is_repaired and not outcome.has_only_restored)
        if self.sid in duties.required_by and has_new_run:
            self.change(start_id=f"{outcome.request_id} at {now_s:.3f}")

    def _record_kills(self, outcome: Outcome) -> None:
        """Replace the published kills, but keep those that no command could have seen yet."""
        published = self.published.get_report(self.sid).kills
        unseen = [kill for kill in self.newest.kills if kill not in published]
        self.change(kills=[*unseen, *outcome.kills])

    def record_result(self, job: Job, outcome: Outcome) -> None:
        """Keep an outcome for the master, unless it is the same as before."""
        request_id = outcome.request_id
        known = self.get_answer(request_id).result
        still_runs = job.state == "watch" and outcome.code == "success" and known != "unknown"
        if outcome.holder and not self.published.get_answer(request_id).holder:
            self.change_answer(request_id, holder=outcome.holder)
        elif outcome.code == known or still_runs:
            return
        self.change_answer(request_id, result=outcome.code)
        if outcome.is_absent:
            self.change_answer(request_id, is_not_running=True)

    def record_health(self, health: Mapping[str, Health], duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and record.node == duties.node and health != self.get_answer(record.request_id).health:
            self.change_answer(record.request_id, health=dict(health))

    def record_crash_loop(self, loop: CrashLoop, duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and loop != self.get_crash_loop(duties):
            self.change_answer(record.request_id, crash_loop=loop)

    def record_wait(self, wait: JobWait | None, duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and wait != self.get_answer(record.request_id).wait:
            self.change_answer(record.request_id, wait=wait)

    def count_exit(self, part: str) -> None:
        """Count an unexpected exit of the service, and of this part of a group unless that is ""."""
        report = self.newest
        self.change(exits=report.exits + 1)
        if part:
            self.change(member_exits=report.member_exits | {part: report.member_exits.get(part, 0) + 1})

    def discard_published_problem(self) -> None:
        """Leave the published problem out of the next report. A newer one stays."""
        self.is_problem_obsolete = self.newest.problem == self.published.get_report(self.sid).problem

    def withdraw_earlier_boot(self) -> None:
        """Withdraw what has ended with the boot that the published report is from. Newer changes stay."""
        published = self.published.get_report(self.sid)
        if published.problem and published.problem.is_lasting:  # otherwise the node could be fenced for it
            self.discard_published_problem()
        if published.has_holds:
            self.changes.setdefault("side_effects", [])
            self.changes.setdefault("holds", NO_HOLDS)

    def forget_outcomes(self) -> None:
        """Drop the changes that a kill of the service makes false."""
        self.changes.pop("cleared", None)
        self.changes.pop("check_version", None)
        answer_changes = {}
        for request_id, fields in self.answer_changes.items():
            if kept := {name: value for name, value in fields.items() if name in {"crash_loop", "wait"}}:
                answer_changes[request_id] = kept
        self.answer_changes = answer_changes

    # ----------------------------------------------------------------------------------------------- publishing

    def make_report(self, duties: NodeDuties) -> ServiceReport:
        """Return the newest report without what is no longer needed."""
        sid = self.sid
        record = duties.status.services.get(sid)
        is_local = record is not None and record.node == duties.node
        report = replace(self.newest, answers={})
        if record and (answer := self._make_answer(record.request_id, is_local=is_local)) != NO_ANSWER:
            report = replace(report, answers={record.request_id: answer})
        if not record:
            report = replace(report, kills=[])
        if not is_local:
            report = replace(report, version=0, check_version=0, side_effects=[], holds=NO_HOLDS, busy=None)
        if self.is_problem_obsolete or duties.runs_elsewhere(sid):
            report = replace(report, problem=None)
        if sid not in duties.required_by:
            report = replace(report, start_id="")
        if sid not in duties.ordered_starts.requests:
            report = replace(report, cleared=[])
        if sid not in duties.resources:
            report = replace(report, exits=0, member_exits={})
        return report

    def _make_answer(self, request_id: str, *, is_local: bool) -> RequestAnswer:
        answer = self.get_answer(request_id)
        if not answer.result:
            answer = replace(answer, holder="", is_not_running=False)
        elif request_id == self.stopped_request:
            answer = replace(answer, is_not_running=True)
        return answer if is_local else replace(answer, health={}, wait=None)


def _choose_adopted_version(job: Job, outcome: Outcome, duties: NodeDuties) -> int:
    """Return the version for a service that was started earlier, or on another node.

    An old configuration counts as the version before the job's, unless that would make the LRM restart the service.
    """
    record = duties.status.services.get(job.sid)
    has_old_config = outcome.has_old_config or (record is not None and record.has_old_config)
    restart_version = duties.resource_or_default(job.sid).restart_version
    if has_old_config and not outcome.is_absent and restart_version < job.version:
        return job.version - 1
    return job.version
