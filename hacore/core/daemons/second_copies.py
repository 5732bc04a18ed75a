"""An LRM's searches for services that run on its node, but belong on another one.

Presence checks precede the first start of a new service. Later copies are a matter of the copy table, whose facts and
actions have their code here. A copy on the service's own node is stopped by a worker, and only reported here,
unless that node has no lock.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from math import inf
from typing import ClassVar

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.local_service import LocalServices
from hacore.core.documents.lrm_status import CopyReport, advice_entry, reason_entry
from hacore.core.protocol.job_requests import FindCopies, Job, Outcome, StopCopy
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent, RowDecision, RowsDecided, WallClock
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.table import Row, Table
from hacore.core.protocol.tables import copy_table as protocol

LIGHT_SEARCHES_PER_WORKER = 4
"""How many presence checks run per light worker. One costs less than the round that publishes its answer."""


class PresenceChecks(Struct):
    """Which new services of other nodes run on this one: what the LRM must still check, and its answers for the master.

    An answer is checked again after ``monitor_s``, so a service that was found running, and stopped since, can start.
    """

    monitor_s: float
    answers: dict[str, str] = {}
    """By request id: ``running``, ``absent`` or ``unknown``."""
    _answered_s: dict[str, float] = {}
    _reasons: dict[str, Reason] = {}

    def select(self, jobs: Sequence[Job], busy: Collection[str], duties: NodeDuties, now_s: float) -> tuple[Job, ...]:
        """Return the checks that are due, and forget answers that are no longer needed.

        ``busy``: services with a worker on this node. They may be about to start here, so their checks must wait.
        """
        needed = [job for job in jobs if job.sid not in busy]
        request_ids = {job.request_id for job in needed}
        self.answers = {request_id: code for request_id, code in self.answers.items() if request_id in request_ids}
        self._answered_s = {request_id: self._answered_s[request_id] for request_id in self.answers}
        self._reasons = {id_: reason for id_, reason in self._reasons.items() if id_ in self.answers}
        fresh = {request_id for request_id, at_s in self._answered_s.items() if now_s - at_s < self.monitor_s}
        due = [job for job in needed if job.request_id not in fresh]
        due.sort(key=lambda job: self._answered_s.get(job.request_id, -inf))  # or repeats would starve first checks
        light, others = duties.split_light(due)
        light_count = LIGHT_SEARCHES_PER_WORKER * duties.settings.max_light_workers
        return *light[:light_count], *others[: duties.settings.max_workers]

    def record(self, outcomes: Sequence[Outcome], now_s: float) -> None:
        """Record the outcomes of checks. Those of requests that no longer exist are forgotten at the next selection."""
        for outcome in outcomes:
            self.answers[outcome.request_id] = outcome.code
            self._answered_s[outcome.request_id] = now_s
            if outcome.problem:  # the first one is kept, because a text with a time in it would cause a write per check
                reason = outcome.problem.reason
                if reason.subject == outcome.sid:  # the request id names it
                    reason = replace(reason, subject="")
                self._reasons.setdefault(outcome.request_id, reason)
            else:
                self._reasons.pop(outcome.request_id, None)

    def make_report(self) -> dict[str, str]:
        """Return the node's presence document."""
        report = dict(self.answers)
        for request_id, reason in self._reasons.items():
            report[reason_entry(request_id)] = reason.describe()
            if reason.advice:
                report[advice_entry(request_id)] = reason.advice
        return report


_STATE_BY_OUTCOME = {"": "found", "success": "stopped", "stuck": "stuck"}
_STOPPING_JOBS = frozenset({"stopped", "request_stop", "relocate"})


def _find_state_after(job: Job, outcome: Outcome) -> str:
    """Return the state of a copy on its service's own node, after a worker has found it, or has had a later job."""
    is_stop = job.state in _STOPPING_JOBS
    if not (is_stop or job.wants_running) or outcome.code in {"busy", "ignored", "wrong_node"}:
        return "found"
    if outcome.code in {"stuck", "unknown"}:
        return "stuck"
    return "stopped" if outcome.unstarted_parts or (is_stop and job.state != "stopped") else "gone"


class Copy(StateMachine):
    """One service in the copy table, from the end of a search until it is back in the first state."""

    table = protocol.COPY

    def __init__(self, sid: str, copies: SecondCopies, duties: NodeDuties) -> None:
        super().__init__(copies.tables)
        self.sid: str = sid
        self.copies: SecondCopies = copies
        self.duties: NodeDuties = duties
        self.is_fresh: bool = False
        self.outcome: Outcome = Outcome("", sid, "")
        """It has no code unless a search or a stop has just ended."""
        self.members: tuple[str, ...] = ()
        """The members of a group that were last found."""

    def announce(self, row: Row, true_facts: tuple[str, ...]) -> RowsDecided | None:
        return RowsDecided((RowDecision(row.id, self.sid, true_facts),)) if row.target != row.state else None

    evaluators: ClassVar[Evaluators[Copy]] = {
        protocol.COPY_RUNS: lambda copy: copy.outcome.code == "running",
        protocol.DOCUMENTS_FRESH: lambda copy: copy.is_fresh,
        protocol.MANAGED: lambda copy: copy.duties.is_managed(copy.sid),
        protocol.BELONGS_HERE: lambda copy: copy.duties.is_left_to_workers(copy.sid),
        protocol.HAS_WORKER: lambda copy: copy.copies.services[copy.sid].job,
        protocol.COPY_STOPPED: lambda copy: copy.outcome.code == "success",
        protocol.COPY_STUCK: lambda copy: copy.outcome.code == "stuck",
    }

    @performs(protocol.BLOCK_WORKERS)
    def _block_workers(self) -> None:
        self.copies.services[self.sid].is_copy_stopping = True

    @performs(protocol.ALLOW_WORKERS)
    def _allow_workers(self) -> None:
        self.copies.services[self.sid].is_copy_stopping = False

    @performs(protocol.REPORT_COPY)
    def _report(self) -> RequestGenerator[None]:
        record = self.duties.status.services.get(self.sid)
        is_on_own_node = record is not None and record.node == self.duties.node
        state = _STATE_BY_OUTCOME[self.outcome.code]
        yield from self.copies.report(self.outcome, state, self.members, is_on_own_node=is_on_own_node)

    @performs(protocol.STOP_COPY)
    def _stop(self) -> RequestGenerator[None]:
        self.copies.pending.add(self.sid)
        yield StopCopy(self.duties.make_copy_job(self.sid), self.duties.own_services)


class SecondCopies(Struct):
    """The searches and stops of one LRM, and its reports for operators."""

    tables: Mapping[str, Table] | None
    services: LocalServices
    _search_s: float
    reports: dict[str, CopyReport] = {}
    """By service, including those of earlier process runs."""
    pending: set[str] = set()
    """Services whose search or stop has no outcome yet."""
    _found: dict[str, Copy] = {}
    """The services that are not in the first state of the table."""
    _searched_s: dict[str, float] = {}
    _ended_jobs: list[tuple[Job, Outcome]] = []
    """The workers that have found a copy on its service's own node, or may have ended one, until that is reported."""

    def note_outcomes(self, outcomes: Sequence[Outcome], duties: NodeDuties) -> None:
        """Keep those of the workers' unrecorded outcomes that may change a report."""
        for outcome in outcomes:
            job = self.services[outcome.sid].job
            if job is None or job.request_id != outcome.request_id:
                continue
            is_stopped_next = job.wants_running or job.state in {*_STOPPING_JOBS, "new"}
            is_found = outcome.unstarted_parts and is_stopped_next and not (outcome.busy or duties.is_adopted(job.sid))
            if is_found or self._may_run_on_own_node(job.sid):
                self._ended_jobs.append((job, outcome))

    def _may_run_on_own_node(self, sid: str) -> bool:
        return sid in self.reports and self.reports[sid].is_on_own_node and self.reports[sid].may_run

    def run_round(
        self, duties: NodeDuties, now_s: float, renewal_s: float, *, is_fresh: bool
    ) -> RequestGenerator[None]:
        """Begin the searches that are due, and take one step with each service that was found.

        From the time ``renewal_s`` on, the documents count as old, so further stops wait for the next round.
        """
        searches = self._select_searches(duties, now_s) if is_fresh else ()
        ended: dict[str, Outcome] = {}
        if searches or self.pending:
            outcomes = yield from ask(FindCopies(searches, duties.own_services if searches else ()))
            ended = {outcome.sid: outcome for outcome in outcomes}
            self.pending = (self.pending | {job.sid for job in searches}) - ended.keys()
        for sid in sorted({*self._found, *ended}):
            copy = self._found[sid] = self._found.get(sid) or Copy(sid, self, duties)
            copy.outcome = ended.get(sid, Outcome("", sid, ""))
            copy.duties = duties
            copy.is_fresh = is_fresh
            copy.members = copy.outcome.copied_members or copy.members
            row = yield from copy.step()
            if protocol.STOP_COPY in row.do:
                # A busy node that found 40 copies at once began all their stops in one round, and was reset.
                is_fresh = (yield from ask(Clock())) < renewal_s
            if copy.state == copy.table.initial:
                del self._found[sid]
        for sid in sorted(self.reports.keys() - self._found.keys()):
            is_allowed = duties.is_left_to_workers(sid)
            if self.reports[sid].is_on_own_node:
                is_allowed = sid not in duties.status.services
            if sid not in duties.resources:
                del self.reports[sid]
            elif is_allowed or (sid in ended and ended[sid].code == "absent"):
                yield from self.report(Outcome("", sid, ""), "gone")
        yield from self.report_ended_jobs()

    def restore(self, published: Mapping[str, CopyReport], *, is_of_this_boot: bool) -> RequestGenerator[None]:
        """Continue the reports of earlier process runs."""
        for sid in sorted(published.keys() - self.reports.keys()):
            self.reports[sid] = published[sid]
            # A boot has ended the copy, and no search or worker may follow that could end this report.
            if self._may_run_on_own_node(sid) and not is_of_this_boot:
                yield from self.report(Outcome("", sid, ""), "gone")

    def report_ended_jobs(self) -> RequestGenerator[None]:
        """Report the copies that workers have found or ended."""
        while self._ended_jobs:
            job, outcome = self._ended_jobs.pop(0)
            if outcome.unstarted_parts:
                members = [part for part in outcome.unstarted_parts if part != job.sid]
                yield from self.report(Outcome("", job.sid, ""), "found", members, is_on_own_node=True)
            state = _find_state_after(job, outcome)
            if state != "found" and self._may_run_on_own_node(job.sid):
                yield from self.report(outcome if state == "stuck" else Outcome("", job.sid, ""), state)

    def _select_searches(self, duties: NodeDuties, now_s: float) -> tuple[Job, ...]:
        """Return the searches that are due, and record that they begin now."""
        # A service that has just left this node, or is managed again, is due at once.
        self._searched_s = {sid: self._searched_s.get(sid, -inf) for sid in duties.forbidden_services}
        busy = {*self.pending, *self._found, *self.services.running}
        before_s = now_s - self._search_s
        due = [sid for sid, at_s in self._searched_s.items() if at_s <= before_s and sid not in busy]
        self._searched_s.update(dict.fromkeys(due, now_s))
        return tuple(map(duties.make_copy_job, due))

    def report(
        self, outcome: Outcome, state: str, found: Sequence[str] = (), *, is_on_own_node: bool = False
    ) -> RequestGenerator[None]:
        """Report each change once. Further attempts to stop the same copy are no change."""
        last = self.reports.get(outcome.sid, CopyReport("gone", 0.0, 0))
        is_new = state == "found"
        if state != last.state and is_new != last.may_run:
            reason = outcome.problem.reason.describe(outcome.sid) if outcome.problem else ""
            advice = outcome.problem.reason.advice if outcome.problem else ""
            at_s = yield from ask(WallClock())
            count = last.count + 1 if is_new else last.count
            members = [*found] if is_new else last.members
            is_on_own_node = is_on_own_node if is_new else last.is_on_own_node
            self.reports[outcome.sid] = CopyReport(
                state, round(at_s, 1), count, reason, members, is_on_own_node, advice
            )
            about = {"sid": outcome.sid, "to": state}
            if is_on_own_node:
                about["own_node"] = "yes"
            if reason:
                about["problem"] = reason
            if advice:
                about["advice"] = advice
            yield EmitEvent("second_copy", about)
