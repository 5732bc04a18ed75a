"""The node checks that an LRM runs and reports. The master's part is :mod:`hacore.core.manager.node_checks`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from math import inf, remainder

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.checks import UNHEALTHY, Check, CheckCounter, CheckResult
from hacore.core.documents.compiled_rules import NO_RULES, CompiledRules
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.lrm_status import CheckReport
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.operator_documents import update_of
from hacore.core.documents.progress import is_stalled
from hacore.core.manager.node_checks import NO_REPORT, read_checks
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import CollectCheckResults, Job, RunCheck
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent, WallClock
from hacore.core.protocol.store_requests import Snapshot

_NOT_PASSING = frozenset({"failing", "unknown"})
EARLY_SHARE = 0.1
"""A run may begin early by this share of the shortest interval. Otherwise a round could just miss it."""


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

    def adds_to(self, old: Questions, expected_confirmers: frozenset[str]) -> bool:
        """Whether there is a new question. Confirmers count together, because each run may last until its timeout."""
        if self.confirmers >= expected_confirmers and not self.confirmers <= old.confirmers:
            return True
        is_covered = self.failures <= old.failures and self.starts <= old.starts
        return not is_covered or self.rules_revision != old.rules_revision


def _identify_start(job: Job) -> tuple[str, str, int]:
    return job.sid, job.request_id, job.tries


def _read_time_of_day_s(at_s: float) -> RequestGenerator[float]:
    """Return the time of day at an earlier time of the node's clock."""
    time_of_day_s = yield from ask(WallClock())
    now_s = yield from ask(Clock())
    return time_of_day_s - (now_s - at_s)


class LocalCheck:
    """One check on this node. At most one run is in progress."""

    def __init__(self, check: Check, now_s: float) -> None:
        self.counter = CheckCounter(check, now_s)
        self.report = NO_REPORT
        self.questions = Questions()
        """Those of the last run that has begun."""
        self.is_running = self.is_regular = False
        """Only regular runs count as failures, or a burst of questions would use up the retries."""
        self.is_awaited = False
        """Whether a question waits for the end of the run in progress."""
        self.due_s = -inf
        """When the next regular run is due."""
        self._began_s = -inf
        """When the last regular run began."""
        self.reported_outcome = ""
        """The outcome whose repetition changes nothing; "" while failures are being counted."""
        self.cleared: dict[str, tuple[str, str, int]] = {}
        """By service: the start for which the check has passed, if it has not failed since."""
        self._passing_peers: list[str] = []
        self._failures_by_peer = Counter[str]()
        """By other node: how many runs in a row have not passed while that node reported the check as passing."""

    def begin(self, questions: Questions, passing_peers: list[str], *, is_regular: bool) -> None:
        self.questions = questions
        self._passing_peers = passing_peers
        self.is_running = True
        self.is_regular = is_regular

    def schedule_next(self, now_s: float, time_of_day_s: float, min_interval_s: float) -> None:
        """Make the next regular run due one interval from now, rounded to a multiple of it in the time of day.

        Idle LRMs renew their locks at such times, so the run needs no round of its own, which would write to the store.
        """
        interval_s = max(self.counter.interval_s(now_s), min_interval_s)
        self._began_s = now_s
        self.due_s = now_s + interval_s - remainder(time_of_day_s, interval_s)

    def record(self, result: CheckResult, now_s: float, revision: int) -> None:
        """Update the report. ``revision``, that of the last read, becomes the id of a new failure."""
        was_failing = self.report.state == "failing"
        self._judge(result, now_s, revision)
        if self.report.state == "failing" and not was_failing:  # a run that hangs would delay the confirming one
            self.due_s = now_s + self.counter.interval_s(now_s)
        elif self.is_regular and self._is_counting():  # rounding must not shorten the fault that is tolerated
            self.due_s = self._began_s + self.counter.interval_s(now_s)
        self.report = replace(self.report, rules_revision=self.questions.rules_revision)

    def _is_counting(self) -> bool:
        """Whether further failures would change the report."""
        retries = self.counter.check.retries
        return self.report.state == "pending" or any(count < retries for count in self._failures_by_peer.values())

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

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._min_interval_s = timing.round_s / 2
        """Each round writes to the store, so rounds for regular runs are this far apart, whatever the checks are."""
        self._early_s = EARLY_SHARE * self._min_interval_s
        self._pause_end_s = -inf
        """Until then, no further regular run begins."""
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
        if not self.checks:
            return
        node_states = status_summary_of(snapshot).nodes
        is_paused = not self._has_come(self._pause_end_s, now_s)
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
            online = [node for node in passing if node_states.get(node) == "online"]
            working = frozenset(node for node in online if not is_stalled(snapshot, node, "lrm", self._timing))
            is_awaited = questions.adds_to(local.questions, working)
            if name in self._running:
                local.is_awaited |= is_awaited  # the run that answers the question must follow this one at once
                continue
            local.is_awaited = is_awaited
            if is_paused:
                local.due_s = max(local.due_s, self._pause_end_s)
            is_due = self._has_come(local.due_s, now_s)
            if is_awaited or is_due:
                yield RunCheck(name, dump(local.counter.check))
                self._running.add(name)
                local.begin(questions, passing, is_regular=is_due)
            if is_due:
                time_of_day_s = yield from _read_time_of_day_s(now_s)
                local.schedule_next(now_s, time_of_day_s, self._min_interval_s)
                self._pause_end_s = now_s + self._min_interval_s - self._early_s

    def _has_come(self, due_s: float, now_s: float) -> bool:
        return now_s >= due_s - self._early_s

    def find_next_run_s(self, now_s: float) -> float:
        """Return when the next regular run is due. A run that is overdue waits for the result of an earlier one."""
        coming_s = [local.due_s for local in self.checks.values() if not self._has_come(local.due_s, now_s)]
        return max(min(coming_s, default=inf), self._pause_end_s)

    def list_running(self) -> dict[str, str]:
        """Return :attr:`Sleep.running_checks`."""
        running = {name: local for name, local in self.checks.items() if name in self._running}
        return {name: "" if local.is_awaited else local.reported_outcome for name, local in running.items()}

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
