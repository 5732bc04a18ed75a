"""An LRM's report on each of its services, and the status in which it publishes them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.checks import is_ready
from hacore.core.documents.lrm_status import JobWait, LrmStatus, member_key
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.protocol.job_requests import Job, Outcome, Purpose
from hacore.core.protocol.service_results import NO_HOLDS, Busy, Health, HoldsReport, Problem, StopKill

_NO_CRASHES = CrashLoop()


class RequestAnswer(Struct):
    """The unpublished entries for one request of the master. A default leaves the published entry as it is."""

    result: str = ""
    holder: str = ""
    is_not_running: bool = False
    health: Mapping[str, Health] | None = None
    crash_loop: CrashLoop | None = None
    wait: JobWait | UnsetType | None = UNSET

    @property
    def has_news(self) -> bool:
        """Whether a write is due. The other fields change together with a result."""
        return self.result != "" or self.health is not None or self.crash_loop is not None or self.wait is not UNSET


_NO_ANSWER = RequestAnswer()


class ServiceReport(Struct):
    """The unpublished entries of one service in :class:`LrmStatus`, which explains them. UNSET means no change.

    The getters return the newest value, whether it is published or not.
    """

    sid: str
    answers: dict[str, RequestAnswer] = {}
    """By request id, because a worker may outlast its request."""
    version: int | UnsetType = UNSET
    check_version: int | UnsetType = UNSET
    exits: list[str] = []
    """One key for each exit that the published counts lack."""
    problem: Problem | UnsetType | None = UNSET
    is_problem_obsolete: bool = False
    """Whether the service has run on another node since its problem was published."""
    busy: Busy | UnsetType | None = UNSET
    cleared: list[str] | UnsetType = UNSET
    start_id: str | UnsetType = UNSET
    side_effects: list[str] | UnsetType = UNSET
    holds: HoldsReport | UnsetType = UNSET
    kills: list[StopKill] = []

    @property
    def has_news(self) -> bool:
        """Whether a write is due. A version changes together with a result, and an obsolete problem can wait."""
        if self.exits or self.kills or (self.answers and any(answer.has_news for answer in self.answers.values())):
            return True
        is_unchanged = self.problem is self.busy is self.cleared is self.start_id is UNSET
        return not (is_unchanged and self.side_effects is self.holds is self.check_version is UNSET)

    def edit_answer(self, request_id: str) -> RequestAnswer:
        """Return the unpublished answer to a request, for a change."""
        return self.answers.setdefault(request_id, RequestAnswer())

    # -------------------------------------------------------------------------------------------------- reading

    def get_result(self, request_id: str, duties: NodeDuties) -> str:
        """Return the outcome of a request; "" if there is none."""
        return self.answers.get(request_id, _NO_ANSWER).result or duties.lrm_status.results.get(request_id, "")

    def get_health(self, request_id: str, duties: NodeDuties) -> Mapping[str, Health]:
        health = self.answers.get(request_id, _NO_ANSWER).health
        return duties.lrm_status.health.get(request_id, {}) if health is None else health

    def get_wait(self, request_id: str, duties: NodeDuties) -> JobWait | None:
        wait = self.answers.get(request_id, _NO_ANSWER).wait
        return duties.lrm_status.waits.get(request_id) if wait is UNSET else wait

    def get_crash_loop(self, duties: NodeDuties) -> CrashLoop:
        """Return the service's crashes in a row, including those on its earlier nodes."""
        record = duties.status.services.get(self.sid)
        request_id = record.request_id if record else ""
        return (
            self.answers.get(request_id, _NO_ANSWER).crash_loop
            or duties.lrm_status.crash_loops.get(request_id)
            or duties.status.crash_loops.get(self.sid, _NO_CRASHES)
        )

    def get_version(self, duties: NodeDuties) -> int:
        return duties.lrm_status.versions.get(self.sid, 0) if self.version is UNSET else self.version

    def get_check_version(self, duties: NodeDuties) -> int:
        published = duties.lrm_status.check_versions.get(self.sid, 0)
        return published if self.check_version is UNSET else self.check_version

    def get_problem(self, duties: NodeDuties) -> Problem | None:
        if self.problem is not UNSET:
            return self.problem
        return None if self.is_problem_obsolete else duties.lrm_status.problems.get(self.sid)

    def get_busy(self, duties: NodeDuties) -> Busy | None:
        return duties.lrm_status.busy.get(self.sid) if self.busy is UNSET else self.busy

    def get_cleared(self, duties: NodeDuties) -> Sequence[str]:
        return duties.lrm_status.cleared.get(self.sid, ()) if self.cleared is UNSET else self.cleared

    def get_side_effects(self, duties: NodeDuties) -> list[str]:
        return duties.lrm_status.side_effects.get(self.sid, []) if self.side_effects is UNSET else self.side_effects

    def get_holds(self, duties: NodeDuties) -> HoldsReport:
        return duties.lrm_status.holds.get(self.sid, NO_HOLDS) if self.holds is UNSET else self.holds

    def is_restart_requested(self, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started here."""
        wanted = duties.resource_or_default(self.sid).restart_version
        return wanted > 0 and self.get_version(duties) < wanted

    def is_awaited(self, duties: NodeDuties) -> bool:
        """Whether the start of another service waits for a check of this one."""
        requests = duties.ordered_starts.requests.get(self.sid)
        return requests is not None and not set(requests).issubset(self.get_cleared(duties))

    # ------------------------------------------------------------------------------------------------ recording

    def record_outcome(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Keep what a job has found, whether or not that answers a request."""
        self._record_problem(job, outcome, duties)
        self._record_start(job, outcome, duties, now_s)
        self.kills += outcome.kills
        if outcome.busy != self.get_busy(duties):
            self.busy = outcome.busy
        if outcome.side_effects is not None and list(outcome.side_effects) != self.get_side_effects(duties):
            self.side_effects = list(outcome.side_effects)
        if outcome.side_effects is not None and outcome.holds != self.get_holds(duties):
            self.holds = outcome.holds
        runs = job.wants_running and outcome.code == "success"
        # A probe that finds a lock runs no checks.
        if runs and not outcome.busy and job.check_version != self.get_check_version(duties):
            self.check_version = job.check_version
        if runs and self.is_awaited(duties) and is_ready(outcome.health):
            self.cleared = duties.ordered_starts.requests[self.sid]

    def _record_problem(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep why the job failed, for operators; forget a problem after a start, stop or check that succeeds."""
        if outcome.code == "success":
            is_resolved = outcome.started or job.state in {"new", "watch", "request_stop", "stopped"}
            if is_resolved and (self.problem is not UNSET or self.sid in duties.lrm_status.problems):
                self.problem = None
        elif outcome.problem and not outcome.is_aborted:
            tries = job.tries + 1 if outcome.code == "retry" else 0
            self.problem = replace(outcome.problem, tries=tries, is_for_shutdown=job.purpose is Purpose.SHUTDOWN)

    def _record_start(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Keep the version that was started, and that a required service or a member of it has begun a new run."""
        if outcome.code == "success" and (outcome.started or job.state == "new"):
            self.version = job.version
        is_repaired = (outcome.failed_member and outcome.code != "held") or (
            job.is_known_down and outcome.code == "success"
        )
        has_new_run = outcome.started or (is_repaired and not outcome.has_only_restored)
        if self.sid in duties.required_by and has_new_run:
            self.start_id = f"{outcome.request_id} at {now_s:.3f}"

    def record_result(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep an outcome for the master, unless it is the same as before."""
        known = self.get_result(outcome.request_id, duties)
        still_runs = job.state == "watch" and outcome.code == "success" and known != "unknown"
        if outcome.holder and outcome.request_id not in duties.lrm_status.holders:
            self.edit_answer(outcome.request_id).holder = outcome.holder
        elif outcome.code == known or still_runs:
            return
        answer = self.edit_answer(outcome.request_id)
        answer.result = outcome.code
        if outcome.is_absent:
            answer.is_not_running = True

    def record_health(self, health: Mapping[str, Health], duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and record.node == duties.node and health != self.get_health(record.request_id, duties):
            self.edit_answer(record.request_id).health = health

    def record_crash_loop(self, loop: CrashLoop, duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and loop != self.get_crash_loop(duties):
            self.edit_answer(record.request_id).crash_loop = loop

    def record_wait(self, wait: JobWait | None, duties: NodeDuties) -> None:
        record = duties.status.services.get(self.sid)
        if record and wait != self.get_wait(record.request_id, duties):
            self.edit_answer(record.request_id).wait = wait

    def count_exit(self, part: str) -> None:
        """Count an unexpected exit of the service, and of this part of a group unless that is ""."""
        self.exits.append(self.sid)
        if part:
            self.exits.append(member_key(self.sid, part))

    def forget_outcomes(self) -> None:
        """Drop the changes that a kill of the service makes false."""
        self.cleared = UNSET
        self.check_version = UNSET
        for answer in self.answers.values():
            answer.result = ""
            answer.holder = ""
            answer.health = None

    # ----------------------------------------------------------------------------------------------- publishing

    def add_to(self, status: LrmStatus, duties: NodeDuties) -> None:
        """Add those of the service's entries to a new status that are still needed."""
        sid = self.sid
        if record := duties.status.services.get(sid):
            self._add_answer(status, record.request_id, duties)
            if kills := self.kills or duties.lrm_status.kills.get(sid):
                status.kills[sid] = kills
            if record.node == duties.node:
                self._add_local_entries(status, record.request_id, duties)
        problem = self.get_problem(duties)
        if problem and not duties.runs_elsewhere(sid):
            status.problems[sid] = problem
        start_id = duties.lrm_status.start_ids.get(sid) if self.start_id is UNSET else self.start_id
        if start_id and sid in duties.required_by:
            status.start_ids[sid] = start_id
        if sid in duties.ordered_starts.requests and (cleared := self.get_cleared(duties)):
            status.cleared[sid] = list(cleared)

    def _add_answer(self, status: LrmStatus, request_id: str, duties: NodeDuties) -> None:
        published = duties.lrm_status
        answer = self.answers.get(request_id, _NO_ANSWER)
        if loop := answer.crash_loop or published.crash_loops.get(request_id):
            status.crash_loops[request_id] = loop
        if result := self.get_result(request_id, duties):
            status.results[request_id] = result
            if holder := answer.holder or published.holders.get(request_id):
                status.holders[request_id] = holder
            if answer.is_not_running:
                status.not_running.append(request_id)

    def _add_local_entries(self, status: LrmStatus, request_id: str, duties: NodeDuties) -> None:
        """Add the entries that end when the service leaves this node."""
        if version := self.get_version(duties):
            status.versions[self.sid] = version
        if check_version := self.get_check_version(duties):
            status.check_versions[self.sid] = check_version
        if side_effects := self.get_side_effects(duties):
            status.side_effects[self.sid] = side_effects
        if (holds := self.get_holds(duties)) != NO_HOLDS:
            status.holds[self.sid] = holds
        if busy := self.get_busy(duties):
            status.busy[self.sid] = busy
        if health := self.get_health(request_id, duties):
            status.health[request_id] = dict(health)
        if wait := self.get_wait(request_id, duties):
            status.waits[request_id] = wait


def list_reported(duties: NodeDuties) -> set[str]:
    """Return the services whose published entries may still be needed."""
    published = duties.lrm_status
    answered = published.results.keys() | published.crash_loops.keys()
    sids = {*published.problems, *published.start_ids, *published.cleared, *published.kills}
    for sid, record in duties.status.services.items():
        if record.node == duties.node or record.request_id in answered:
            sids.add(sid)
    return sids


def merge_reports(mode: str, generation: int, reports: Iterable[ServiceReport], duties: NodeDuties) -> LrmStatus:
    """Return the status with these reports, which must include those of :func:`list_reported`."""
    status = LrmStatus(mode, generation)
    exits = Counter(duties.lrm_status.exits)
    for report in reports:
        report.add_to(status, duties)
        for key in report.exits:
            exits[key] += 1
    status.not_running = sorted(status.results.keys() & {*status.not_running, *duties.lrm_status.not_running})
    status.exits = {key: count for key, count in sorted(exits.items()) if key.partition("/")[0] in duties.resources}
    return status
