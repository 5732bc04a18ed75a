"""Why an LRM delays a start: for node checks, which it runs and reports, and for the start order.

The master's parts are :mod:`hacore.core.manager.node_checks` and :mod:`hacore.core.manager.start_order`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.local_service import LocalServices
from hacore.core.documents.checks import UNHEALTHY, Check, CheckCounter, CheckResult
from hacore.core.documents.rules import NO_RULES, CompiledRules
from hacore.core.documents.schema import RULES, CheckReport, dump
from hacore.core.manager.node_checks import NO_REPORT, read_checks
from hacore.core.protocol.requests import (
    CollectCheckResults,
    EmitEvent,
    Job,
    RequestGenerator,
    RunCheck,
    Snapshot,
    ask,
)

_NOT_PASSING = frozenset({"failing", "unknown"})


class Questions(Struct, frozen=True):
    """What was known when a run began, so that its result is newer. A new question makes a run due at once."""

    failures: frozenset[tuple[str, int]] = frozenset()
    """Other nodes on which the check does not pass, each with the id of its failure."""
    confirmers: frozenset[str] = frozenset()
    """Other nodes that have passed after this node's failure."""
    starts: frozenset[tuple[str, str, int]] = frozenset()
    """The starts that wait for the check."""
    rules_revision: int = 0
    """Traces hide what a check runs, so any change of the rules counts as a change of the check."""

    def adds_to(self, old: Questions) -> bool:
        is_covered = self.failures <= old.failures and self.confirmers <= old.confirmers and self.starts <= old.starts
        return not is_covered or self.rules_revision != old.rules_revision


def _identify_start(job: Job) -> tuple[str, str, int]:
    return job.sid, job.request_id, job.tries


class LocalCheck:
    """One check on this node. At most one run is in progress."""

    def __init__(self, check: Check, now_s: float) -> None:
        self.counter = CheckCounter(check, now_s)
        self.report = NO_REPORT
        self.questions = Questions()
        """Those of the last run that has begun."""
        self.is_running = self.is_regular = False
        """Only regular runs count as failures, or a burst of questions would use up the retries."""
        self.due_s = -inf
        self.cleared: dict[str, tuple[str, str, int]] = {}
        """By service: the start for which the check has passed, if it has not failed since."""
        self._passing_peers: list[str] = []
        self._failures_by_peer = Counter[str]()
        """By other node: how many runs in a row have not passed while that node reported the check as passing."""

    def begin(self, questions: Questions, passing_peers: list[str], now_s: float) -> None:
        self.questions, self._passing_peers = questions, passing_peers
        self.is_running = True
        self.is_regular = now_s >= self.due_s
        if self.is_regular:
            self.due_s = now_s + self.counter.interval_s(now_s)

    def record(self, result: CheckResult, now_s: float, revision: int) -> None:
        """Update the report. ``revision``, that of the last read, becomes the id of a new failure."""
        self.is_running = False
        if self.is_regular or result.outcome == "passed":
            self.counter.record(result, now_s)
        if result.outcome == "passed":
            self.cleared |= {start[0]: start for start in self.questions.starts}
            self._failures_by_peer.clear()
            self.report = CheckReport("passing", passed_after=dict(sorted(self.questions.failures)))
            return
        self.cleared.clear()
        counts = Counter({peer: self._failures_by_peer[peer] for peer in self._passing_peers})
        if self.is_regular:
            counts.update(self._passing_peers)
        self._failures_by_peer = counts
        if result.outcome == "unknown":
            state = "unknown"
        else:
            state = "failing" if self.counter.state == UNHEALTHY else "pending"
        if state == self.report.state and self.report is not NO_REPORT:
            # The first reason is kept, because a text with a time in it would cause a write per run.
            confirmed = [peer for peer in self.questions.confirmers if counts[peer] >= self.counter.check.retries]
            self.report = replace(self.report, failed_after=sorted(confirmed))
        else:
            self.report = CheckReport(state, result.reason, revision)


class NodeChecks:
    """The checks of one LRM, kept for its whole process run."""

    def __init__(self) -> None:
        self.rules = NO_RULES
        self.checks: dict[str, LocalCheck] = {}
        self._running: set[str] = set()
        """The checks with a run in progress, including those that were removed meanwhile."""

    def follow_rules(self, rules: CompiledRules, now_s: float) -> None:
        """Add, change and remove checks."""
        self.rules = rules
        self.checks = {name: self.checks.get(name) or LocalCheck(check, now_s) for name, check in rules.checks.items()}
        for name, local in self.checks.items():
            local.counter.check = rules.checks[name]
            local.due_s = min(local.due_s, now_s + local.counter.check.interval_s)

    def are_passing(self, sid: str) -> bool:
        """Whether the last run of each check that the service needs has passed."""
        return all(self.checks[name].report.state == "passing" for name in self.rules.checks_of(sid))

    def has_cleared(self, job: Job) -> bool:
        """Whether each check has passed since this start was requested: the service may have failed with its mount."""
        start = _identify_start(job)
        return all(self.checks[name].cleared.get(job.sid) == start for name in self.rules.checks_of(job.sid))

    def collect_results(self, now_s: float, revision: int) -> RequestGenerator[None]:
        """Record the runs that have ended, and report each change once."""
        if not self._running:
            return
        results = yield from ask(CollectCheckResults())
        for name, (outcome, reason) in results.items():
            self._running.remove(name)
            if (local := self.checks.get(name)) and local.is_running:
                old = local.report.state
                local.record(CheckResult(outcome, reason), now_s, revision)
                if (new := local.report.state) != old and {old, new} & _NOT_PASSING:
                    about = {"check": name, "to": new}
                    if reason:
                        about["problem"] = reason
                    yield EmitEvent("node_check", about)

    def begin_runs(self, own_node: str, snapshot: Snapshot, starts: list[Job], now_s: float) -> RequestGenerator[None]:
        """Begin the runs that are due. ``starts``: the jobs that wait for checks."""
        for name, reports in read_checks(snapshot, self.rules).by_check.items():
            local = self.checks[name]
            peers = {node: report for node, report in reports.items() if node != own_node}
            passing = [node for node, report in peers.items() if report.state == "passing"]
            questions = Questions(
                frozenset((node, report.id) for node, report in peers.items() if report.state in _NOT_PASSING),
                frozenset(node for node in passing if peers[node].passed_after.get(own_node) == local.report.id),
                frozenset(_identify_start(job) for job in starts if name in self.rules.checks_of(job.sid)),
                snapshot[RULES].revision,
            )
            is_awaited = questions.adds_to(local.questions)
            if name not in self._running and (is_awaited or now_s >= local.due_s):
                yield RunCheck(name, is_awaited, dump(local.counter.check))
                self._running.add(name)
                local.begin(questions, passing, now_s)

    def make_reports(self, held: list[str]) -> Mapping[str, CheckReport]:
        """Return the node's document. ``held``: the services that do not run, and wait for checks."""
        return {
            name: replace(local.report, held=[sid for sid in held if name in self.rules.checks_of(sid)])
            if local.report.state != "passing"
            else local.report
            for name, local in self.checks.items()
        }


class StartGate(Struct):
    """Delays the starts of this node's services.

    A start is also requested for a service that runs already, as after a restart of the LRM or a live move. Such a
    service must be monitored at once, so each service is searched for before it waits. That happens only once, because
    a search must not run at the same time as a start.
    """

    checks: NodeChecks
    _services: LocalServices
    checked: list[Job] = []
    """The requested starts that need node checks."""
    searches: list[Job] = []
    """The searches that delayed starts wait for."""

    def must_wait(self, job: Job, duties: NodeDuties, waited_s: float) -> bool:
        """Whether the job is delayed; adds to ``searches`` if it needs one. Retries wait only for node checks."""
        waits_s = None if job.tries else duties.ordered_starts.waits_s.get(job.sid)
        has_checks = bool(self.checks.rules.checks_of(job.sid))
        if job.state != "started" or (waits_s is None and not has_checks):
            return False
        if has_checks:
            self.checked.append(job)
        if not job.tries and not self._is_searched(job):
            self.searches.append(job)
            return True
        is_early = waited_s < max((waits_s or {}).values(), default=0.0) or not self.checks.has_cleared(job)
        return is_early and not self._runs(job)

    def _runs(self, job: Job) -> bool:
        return not job.tries and self._is_searched(job) and self._services[job.sid].was_found_running

    def _is_searched(self, job: Job) -> bool:
        return self._services[job.sid].searched_request == job.request_id

    def list_unchecked(self) -> list[Job]:
        """The starts that still wait for their search, or for node checks."""
        searched = {job.sid for job in self.searches}
        return [
            job for job in self.checked if job.sid in searched or not (self._runs(job) or self.checks.has_cleared(job))
        ]

    def list_held(self) -> list[str]:
        """The services that wait for node checks, and that their search has not found running.

        A search that has failed counts, too. It is not repeated, so the service would wait without any warning.
        """
        return [job.sid for job in self.list_unchecked() if job.tries or self._is_searched(job)]

    def record_searches(self, answers: Mapping[str, str], duties: NodeDuties) -> None:
        """Keep the answers for this node's current requests."""
        for sid, record in duties.local_records:
            if answer := answers.get(record.request_id):
                self._services[sid].searched_request = record.request_id
                self._services[sid].was_found_running = answer == "running"
        self.searches = [job for job in self.searches if job.request_id not in answers]
