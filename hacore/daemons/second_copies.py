"""An LRM's search for second copies: methods for the facts and actions of the copy table."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import NamedTuple

from hacore.daemons.assignments import NodeDuties
from hacore.daemons.job_queue import JobQueue
from hacore.documents.schema import CopyReport
from hacore.protocol import copy as protocol
from hacore.protocol.requests import (
    EmitEvent,
    FindCopies,
    Job,
    Outcome,
    RequestGenerator,
    RowDecision,
    RowsDecided,
    StopCopy,
    WallClock,
    ask,
)
from hacore.protocol.table import Action, Fact, Table

_STATE_BY_OUTCOME = {"": "found", "success": "stopped", "stuck": "stuck"}


class CopyStep(NamedTuple):
    """One service in one round. ``outcome`` has no code unless a search or a stop has just ended."""

    sid: str
    outcome: Outcome
    duties: NodeDuties
    jobs: JobQueue
    is_fresh: bool


FACTS: dict[Fact, Callable[[CopyStep], bool]] = {
    protocol.COPY_RUNS: lambda case: case.outcome.code == "running",
    protocol.DOCUMENTS_FRESH: lambda case: case.is_fresh,
    protocol.MANAGED: lambda case: case.duties.is_managed(case.sid),
    protocol.BELONGS_HERE: lambda case: case.duties.belongs_here(case.sid),
    protocol.HAS_WORKER: lambda case: case.sid in case.jobs.running,
    protocol.COPY_STOPPED: lambda case: case.outcome.code == "success",
    protocol.COPY_STUCK: lambda case: case.outcome.code == "stuck",
}


class SecondCopies:
    """The searches and stops of one LRM, and its reports for operators."""

    def __init__(self, table: Table, jobs: JobQueue) -> None:
        self.table, self.jobs = table, jobs
        self.reports: dict[str, CopyReport] = {}
        """By service, including those of earlier process runs."""
        self._states: dict[str, str] = {}
        """By service: its state in the table, unless that is the first one."""
        self._searched_s: dict[str, float] = {}
        self._pending: set[str] = set()
        """Services whose search or stop has no outcome yet."""
        self._actions: dict[Action, Callable[[CopyStep], RequestGenerator[None] | None]] = {
            protocol.BLOCK_WORKERS: lambda case: jobs.blocked.add(case.sid),
            protocol.ALLOW_WORKERS: lambda case: jobs.blocked.discard(case.sid),
            protocol.REPORT_COPY: lambda case: self._report(case.outcome, _STATE_BY_OUTCOME[case.outcome.code]),
            protocol.STOP_COPY: self._stop,
        }

    def run_round(self, duties: NodeDuties, now_s: float, *, is_fresh: bool) -> RequestGenerator[None]:
        """Begin the searches that are due, and take one step with each service that was found."""
        searches = self._select_searches(duties, now_s) if is_fresh else ()
        ended: dict[str, Outcome] = {}
        if searches or self._pending:
            outcomes = yield from ask(FindCopies(searches, duties.own_services if searches else ()))
            ended = {outcome.sid: outcome for outcome in outcomes}
            self._pending = (self._pending | {job.sid for job in searches}) - ended.keys()
        for sid in sorted({*self._states, *ended}):
            yield from self._step(CopyStep(sid, ended.get(sid, Outcome("", sid, "")), duties, self.jobs, is_fresh))
        for sid in sorted(self.reports.keys() - self._states.keys()):
            if sid not in duties.resources:
                del self.reports[sid]
            elif duties.belongs_here(sid) or (sid in ended and ended[sid].code == "absent"):
                yield from self._report(Outcome("", sid, ""), "gone")

    def _select_searches(self, duties: NodeDuties, now_s: float) -> tuple[Job, ...]:
        """A service that has just left this node, or is managed again, is due at once."""
        self._searched_s = {sid: self._searched_s.get(sid, -inf) for sid in duties.foreign_services}
        busy, before_s = {*self._pending, *self._states, *self.jobs.running}, now_s - self.jobs.timing.search_s
        due = [sid for sid, at_s in self._searched_s.items() if at_s <= before_s and sid not in busy]
        self._searched_s.update(dict.fromkeys(due, now_s))
        return tuple(map(duties.make_copy_job, due))

    def _step(self, case: CopyStep) -> RequestGenerator[None]:
        state = self._states.pop(case.sid, self.table.initial)
        facts = [fact for fact in self.table.facts_of(state) if FACTS[fact](case)]
        row = self.table.find_row(state, facts.__contains__)
        if row.target != self.table.initial:
            self._states[case.sid] = row.target
        if row.target != state:
            yield from ask(RowsDecided((RowDecision(row.id, case.sid, tuple(sorted(map(str, facts)))),)))
        for action in row.do:
            yield from self._actions[action](case) or ()

    def _stop(self, case: CopyStep) -> RequestGenerator[None]:
        self._pending.add(case.sid)
        yield from ask(StopCopy(case.duties.make_copy_job(case.sid), case.duties.own_services))

    def _report(self, outcome: Outcome, state: str) -> RequestGenerator[None]:
        """Report each change once. Further attempts to stop the same copy are no change."""
        last = self.reports.get(outcome.sid, CopyReport("gone", 0.0, 0))
        is_new = state == "found"
        if state != last.state and is_new != last.may_run:
            reason = outcome.problem.reason if outcome.problem else ""
            at_s = round((yield from ask(WallClock())), 1)
            self.reports[outcome.sid] = CopyReport(state, at_s, last.count + is_new, reason)
            about = {"sid": outcome.sid, "to": state, **({"problem": reason} if reason else {})}
            yield from ask(EmitEvent("second_copy", about))
