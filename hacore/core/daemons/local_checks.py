"""The node checks that an LRM runs and reports. The master's part is :mod:`hacore.core.manager.node_checks`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.checks import UNHEALTHY, Check, CheckCounter, CheckResult
from hacore.core.documents.rules import NO_RULES, CompiledRules
from hacore.core.documents.schema import RULES, CheckReport, dump, update_of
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
        self.reported_outcome = ""
        """The outcome whose repetition changes nothing; "" while failures are being counted."""
        self.cleared: dict[str, tuple[str, str, int]] = {}
        """By service: the start for which the check has passed, if it has not failed since."""
        self._passing_peers: list[str] = []
        self._failures_by_peer = Counter[str]()
        """By other node: how many runs in a row have not passed while that node reported the check as passing."""

    def begin(self, questions: Questions, passing_peers: list[str], now_s: float) -> None:
        self.questions = questions
        self._passing_peers = passing_peers
        self.is_running = True
        self.is_regular = now_s >= self.due_s
        if self.is_regular:
            self.due_s = now_s + self.counter.interval_s(now_s)

    def record(self, result: CheckResult, now_s: float, revision: int) -> None:
        """Update the report. ``revision``, that of the last read, becomes the id of a new failure."""
        self._judge(result, now_s, revision)
        self.report = replace(self.report, rules_revision=self.questions.rules_revision)

    def _judge(self, result: CheckResult, now_s: float, revision: int) -> None:
        self.is_running = False
        if self.is_regular or result.outcome == "passed":
            self.counter.record(result, now_s)
        if result.outcome == "passed":
            self.cleared |= {start[0]: start for start in self.questions.starts}
            self._failures_by_peer.clear()
            self.reported_outcome = result.outcome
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
        self.reported_outcome = "" if state == "pending" else result.outcome
        is_local = result.outcome == "stopped"
        if (state, is_local) == (self.report.state, self.report.is_local) and self.report is not NO_REPORT:
            # The first reason is kept, because a text with a time in it would cause a write per run.
            confirmed = [peer for peer in self.questions.confirmers if counts[peer] >= self.counter.check.retries]
            self.report = replace(self.report, failed_after=sorted(confirmed))
        else:
            self.report = CheckReport(state, result.reason, revision, is_local=is_local)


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
        earlier = self.checks
        self.checks = {name: earlier.get(name) or LocalCheck(rule.check, now_s) for name, rule in rules.checks.items()}
        for name, local in self.checks.items():
            local.counter.check = rules.checks[name].check
            local.due_s = min(local.due_s, now_s + local.counter.check.interval_s)

    def list_needed(self, sid: str) -> Collection[str]:
        """Return the names of the checks that must pass before the service starts."""
        return self.rules.checks_of(sid) if self.checks else ()

    def find_failing(self, sid: str) -> str:
        """Return a check that the service needs, and whose last run has not passed; "" if there is none."""
        for name in self.list_needed(sid):
            if self.checks[name].report.state != "passing":
                return name
        return ""

    def has_cleared(self, job: Job) -> bool:
        """Whether each check has passed since this start was requested: the service may have failed with its mount."""
        names = self.list_needed(job.sid)
        return not names or all(self.checks[name].cleared.get(job.sid) == _identify_start(job) for name in names)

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
            if not self.rules.checks[name].is_expected_on(own_node):
                self.checks[name] = LocalCheck(local.counter.check, now_s)  # an earlier success must permit no start
                continue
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
                yield RunCheck(name, is_awaited, dump(local.counter.check), local.reported_outcome)
                self._running.add(name)
                local.begin(questions, passing, now_s)

    def find_next_run_s(self, now_s: float) -> float:
        """Return when the next regular run is due. A run that is overdue waits for the result of an earlier one."""
        return min((local.due_s for local in self.checks.values() if local.due_s > now_s), default=inf)

    def make_reports(self, own_node: str, snapshot: Snapshot, held: list[str]) -> Mapping[str, CheckReport]:
        """Return the node's document. ``held``: the services that do not run, and wait for checks."""
        update = update_of(snapshot)
        reports = {}
        for name, local in self.checks.items():
            report = local.report
            if update.node == own_node and update.has_command and report.state not in _NOT_PASSING:
                report = CheckReport("updating", is_local=True)
            elif report.state != "passing":
                report = replace(report, held=[sid for sid in held if name in self.rules.checks_of(sid)])
            reports[name] = report
        return reports
