"""The LRM's jobs: which one is next, which are running, and which must pause after a failure."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from math import inf
from typing import NamedTuple

from hacore.daemons.assignments import (
    MAX_CHECKS,
    MAX_WORKERS,
    NodeDuties,
    StatusChanges,
    count_parallel_starts,
    needs_monitoring,
)
from hacore.daemons.start_gate import NodeChecks, StartGate
from hacore.documents.checks import is_ready
from hacore.documents.schema import ServiceRecord, member_key
from hacore.protocol.requests import EXIT_NOTICE, Job, Outcome
from hacore.protocol.timing import Timing, start_pause_s


class CrashWindow:
    """The unexpected exits that one LRM has found, and that still count towards ``crash_limit``.

    The time that workers and health checks need does not count towards ``crash_window_s``. Otherwise a service that is
    slow to fail or to recover would be restarted on one node for ever.
    """

    def __init__(self, timing: Timing) -> None:
        self.timing = timing
        self.expiries_s: dict[str, list[float]] = {}
        """By service: until when each exit counts."""
        self.spawned_s: dict[str, float] = {}
        """By service: when its last worker was started."""

    def list_counted(self, sid: str, now_s: float) -> list[float]:
        return [expiry_s for expiry_s in self.expiries_s.get(sid, ()) if now_s < expiry_s]

    def extend(self, sid: str, now_s: float) -> None:
        """Leave out the time of the worker that has just ended."""
        if sid in self.expiries_s:
            self.expiries_s[sid] = [expiry_s + now_s - self.spawned_s[sid] for expiry_s in self.expiries_s[sid]]

    def record_exit(self, job: Job, outcome: Outcome, now_s: float) -> None:
        """Count an exit, or begin again after the one that has reached the limit."""
        expiry_s = now_s + self.timing.crash_window_s + (self.timing.crash_limit - 1) * outcome.detection_s
        self.expiries_s[job.sid] = [] if job.crash_looping else [*self.list_counted(job.sid, now_s), expiry_s]


class FailedStops(NamedTuple):
    """The stops for one request that have failed in a row. Another request does not wait for them."""

    request_id: str
    tries: int
    retry_s: float


class StopBackoff:
    """The growing pause before an LRM repeats a failed stop. ``pause_s`` returns it for a number of failures."""

    def __init__(self, pause_s: Callable[[int], float]) -> None:
        self.pause_s = pause_s
        self.failures: dict[str, FailedStops] = {}
        """By service, if its last job could not stop it."""

    def record(self, outcome: Outcome, now_s: float) -> None:
        """Begin a pause if the job could not stop its service; otherwise forget earlier failures."""
        last = self.failures.pop(outcome.sid, None)
        if outcome.code == "stuck" or (outcome.problem and outcome.problem.is_cleanup):
            tries = last.tries + 1 if last and last.request_id == outcome.request_id else 1
            self.failures[outcome.sid] = FailedStops(outcome.request_id, tries, now_s + self.pause_s(tries))

    def is_paused(self, sid: str, request_id: str, now_s: float) -> bool:
        last = self.failures.get(sid)
        return last is not None and last.request_id == request_id and now_s < last.retry_s


UPKEEP_PREFIX = "upkeep "
"""Begins the request id of a job that keeps a service running while the master cannot be reached."""
CHECK_BATCH_SIZE = 64
"""How many checks one step starts at most. More would delay the next renewal."""
MAX_EARLY_CHECKS = 2
"""Per service and ``monitor_s``. Otherwise a crash loop, or false notices, would keep the LRM and the store busy."""


def is_check(job: Job) -> bool:
    """Whether the job checks that a service is still running, or still stopped."""
    return job.state in {"watch", "stopped"} and not job.restart


def is_start(job: Job) -> bool:
    """Whether the job starts a service, or confirms that a new one is guarded."""
    return job.state in {"new", "started"}


def is_shutdown_stop(request_id: str) -> bool:
    """Whether the job with this request id stops a service because its node shuts down."""
    return request_id.startswith("shutdown ")


def is_retried(state: str, code: str) -> bool:
    """Whether a job with this outcome is executed again, instead of being answered.

    After a live move with an unknown outcome, the service may run on either node, so the master must get no answer.
    """
    return code in {"retry", "busy"} or (state, code) == ("migrate", "unknown")


class JobQueue:
    """The jobs of one LRM. A service has at most one worker at a time."""

    def __init__(self, timing: Timing) -> None:
        self.timing = timing
        self.changes = StatusChanges()
        self.node_checks = NodeChecks()
        self.start_gate = StartGate(self.node_checks, self.changes)
        self.stop_backoff = StopBackoff(partial(start_pause_s, timing))
        self._crashes = CrashWindow(timing)
        self.running: dict[str, Job] = {}
        """By service."""
        self.blocked: set[str] = set()
        """Services that get no worker, because a second copy is being stopped."""
        self.waiting: list[Job] = []
        """The jobs for which a worker is free, first the one that has waited longest, then by priority."""
        self.ready_job: Job | None = None
        """The first of them for which it is not too early."""
        self._early_services: set[str] = set()
        """Services whose start must still pause or wait, or whose live move must still wait for the target's LRM."""
        self.stop_job: Job | None = None
        """Stops one more service for the shutdown."""
        self.upkeep_job: Job | None = None
        """Starts a service of this node again if it has crashed, without a request of the master."""
        self._kept_services: set[str] = set()
        """Services whose last job was a start or a check."""
        self._watched_services: set[str] = set()
        """Services whose exit is a crash: this LRM has handled them, and has neither killed nor found them locked."""
        self.chosen_job: Job | None = None
        self.further_jobs: list[Job] = []
        """The jobs that were chosen together with that one."""
        self.starting: Job | None = None
        """The job whose worker is being started."""
        self.stopped_services: set[str] = set()
        """Services stopped for the shutdown."""
        self.stop_attempted: set[str] = set()
        """Services for which a stop for the shutdown was attempted."""
        self._arriving: set[str] = set()
        """Services that were seen moving here during the shutdown."""
        self._failed_starts_s: dict[str, list[float]] = {}
        """By request id: when starts have failed here since the last outcome for the master."""
        self._locked_requests: dict[str, str] = {}
        """By service: the request whose last job has found it locked outside hacore."""
        self._waiting_since_s: dict[tuple[str, str], float] = {}
        """By service and request id: since when the job has waited for a worker."""
        self._last_started_s: dict[str, float] = {}
        """By service: when the round began that started its last worker; -inf if it may have ended since."""
        self._notices_s: dict[str, list[float]] = {}
        """By service: when notices of its exit have made a check due."""

    def record_outcomes(self, outcomes: tuple[Outcome, ...], duties: NodeDuties, now_s: float) -> None:
        """Process the outcomes of finished workers, and exit notices."""
        self.changes.note_obsolete_problems(duties)
        for outcome in outcomes:
            self.changes.record_health(outcome, duties)
            if outcome.code == EXIT_NOTICE:
                self._record_notice(outcome.sid, now_s)
                continue
            job = self.running.pop(outcome.sid)
            self.changes.record_problem(job, outcome, duties)
            self.changes.record_lock(outcome, duties)
            self.stop_backoff.record(outcome, now_s)
            self.start_gate.record_outcome(job, outcome, duties)
            self._count_exit(job, outcome, now_s)
            if outcome.code == "success" and (outcome.started or job.state == "new"):
                self.changes.versions[job.sid] = job.version
            self._settle_request(job, outcome, duties, now_s)

    def _count_exit(self, job: Job, outcome: Outcome, now_s: float) -> None:
        """Count an unexpected exit, if the job has found one."""
        was_restored = job.request_id.startswith(UPKEEP_PREFIX) and outcome.started
        restarted = outcome.code == "success" and (was_restored or outcome.failed_member)
        found_down = job.state == "watch" and outcome.code in {"down", "failed"} and not (job.restart or outcome.holder)
        if found_down or restarted or outcome.started:
            self._crashes.extend(job.sid, now_s)
        if (found_down or restarted) and job.sid in self._watched_services:
            self._crashes.record_exit(job, outcome, now_s)
            self.changes.exits[job.sid] += 1
            if outcome.failed_member:
                self.changes.exits[member_key(job.sid, outcome.failed_member)] += 1
        if outcome.busy:  # a backup removes its lock before it starts the service again
            self._watched_services.discard(job.sid)
        else:
            self._watched_services.add(job.sid)

    def _settle_request(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Answer the job's request, or note that it must be executed again."""
        self._locked_requests.pop(job.sid, None)
        if outcome.code == "busy" and outcome.busy:
            self._locked_requests[job.sid] = outcome.request_id
        elif outcome.code == "busy":  # the worker has only cleared the way for a stop
            self.stop_attempted.discard(job.sid)
        elif job.request_id.startswith(UPKEEP_PREFIX):
            return
        elif is_shutdown_stop(outcome.request_id):
            self.stopped_services |= {job.sid} if outcome.code == "success" else set()
        elif is_retried(job.state, outcome.code):
            self._failed_starts_s.setdefault(outcome.request_id, []).append(now_s)
        else:
            self._failed_starts_s.pop(outcome.request_id, None)
            self.changes.record_result(job, outcome, duties)

    def answer_frozen(self, duties: NodeDuties) -> None:
        """Answer the requests of frozen services that were stopped for the shutdown.

        If this node does not return, the master starts them elsewhere.
        """
        for sid, record in duties.local_records:
            id_ = record.request_id
            if record.state == "freeze" and sid in self.stopped_services and id_ not in duties.lrm_status.results:
                self.changes.results[id_] = "success"

    def _record_notice(self, sid: str, now_s: float) -> None:
        recent_s = [at_s for at_s in self._notices_s.get(sid, ()) if now_s - at_s < self.timing.monitor_s]
        if sid in self._kept_services and len(recent_s) < MAX_EARLY_CHECKS:
            self._notices_s[sid], self._last_started_s[sid] = [*recent_s, now_s], -inf

    def remembers_exits(self, now_s: float) -> bool:
        """Whether an unexpected exit still counts for any service."""
        return any(self._crashes.list_counted(sid, now_s) for sid in self._crashes.expiries_s)

    def remembers_failures(self) -> bool:
        """Whether a failed start, move or stop may still delay the next one."""
        return bool(self._failed_starts_s or self.stop_backoff.failures)

    def select_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Select the job that has waited longest."""
        checks = sum(map(is_check, self.running.values()))
        can_spawn, can_check = len(self.running) - checks < MAX_WORKERS, checks < MAX_CHECKS
        waiting = self._waiting_jobs(duties, now_s, round_start_s)
        is_alone = all(is_check(job) or is_start(job) for job in waiting)  # otherwise starts would starve a stop
        can_start = can_spawn or (is_alone and self._count_free_starts(duties) > 0)
        self.waiting = [
            job for job in waiting if (can_check if is_check(job) else can_start if is_start(job) else can_spawn)
        ]
        self.ready_job = next((job for job in self.waiting if job.sid not in self._early_services), None)

    def select_stop(self, duties: NodeDuties, now_s: float) -> None:
        """Select a service to stop for the shutdown: in the reverse of the start order, and failed stops last."""
        self._forget_early_stops(duties)
        untried = self.find_untried_stops(duties)
        stops = [
            job
            for job in duties.shutdown_jobs
            if job.sid not in self.stopped_services
            and not self._is_busy(job.sid)
            and not self.stop_backoff.is_paused(job.sid, job.request_id, now_s)
            and untried.isdisjoint(duties.dependents.get(job.sid, ()))
        ]
        can_spawn = sum(not is_check(job) for job in self.running.values()) < MAX_WORKERS
        self.stop_job = min(stops, key=lambda job: job.sid in self.stop_attempted) if stops and can_spawn else None

    def _forget_early_stops(self, duties: NodeDuties) -> None:
        """Have a service stopped again after its arrival by a live move, because the first stop may have missed it."""
        arrived = {sid for sid, _ in duties.local_records if sid in self._arriving and sid not in self.running}
        self._arriving |= {sid for sid in duties.possibly_running if duties.status.services[sid].node != duties.node}
        for memory in (self._arriving, self.stopped_services, self.stop_attempted):
            memory.difference_update(arrived)

    def find_untried_stops(self, duties: NodeDuties) -> set[str]:
        """Return the services for which no attempt to stop them for the shutdown has ended."""
        return {
            job.sid for job in duties.shutdown_jobs if job.sid not in self.stop_attempted or job.sid in self.running
        }

    def _count_free_starts(self, duties: NodeDuties) -> int:
        busy = sum(not is_check(job) for job in self.running.values())
        return max(0, count_parallel_starts(len(duties.local_records)) - busy)

    def choose_ready_job(self, duties: NodeDuties) -> None:
        """Choose the ready job. If many checks or starts are ready, choose them together: they need no read each."""
        job = self.chosen_job = self.ready_job
        is_alike = is_check if job and is_check(job) else is_start
        room = CHECK_BATCH_SIZE if is_alike is is_check else self._count_free_starts(duties)
        batch = [other for other in self.waiting if is_alike(other) and other.sid not in self._early_services][:room]
        self.further_jobs = batch[1:] if len(batch) > MAX_WORKERS and batch[0] is job else []

    def _is_busy(self, sid: str) -> bool:
        return sid in self.running or sid in self.blocked

    def find_routine_checks(self, duties: NodeDuties) -> frozenset[str]:
        """The services whose running check, if it succeeds, leaves nothing to publish and no job to start."""
        return frozenset(
            sid
            for sid, record in duties.local_records
            if (job := self.running.get(sid))
            and is_check(job)
            and job.request_id == record.request_id
            and duties.lrm_status.results.get(job.request_id) == "success"
            and sid not in duties.lrm_status.problems
            and self._last_started_s[sid] > -inf
            and not self.start_gate.is_check_due(sid, duties)
            and not (job.state == "watch" and self._is_restart_due(sid, duties))
        )

    def select_upkeep(self, duties: NodeDuties, now_s: float) -> None:
        """Select the service whose check is most overdue, of those that were started when the status was last read."""
        due = [
            (self._last_started_s[sid], sid)
            for sid, record in duties.local_records
            if record.state == "started"
            and sid in self._kept_services
            and sid in duties.resources
            and self.node_checks.are_passing(sid)
            and not self._is_busy(sid)
            and not self.stop_backoff.is_paused(sid, UPKEEP_PREFIX + sid, now_s)
            and now_s - self._last_started_s[sid] >= self.timing.monitor_s
        ]
        self.upkeep_job = None
        if due and len(self.running) < MAX_WORKERS:
            _, sid = min(due)
            job = duties.make_job(sid, duties.status.services[sid], executed=False, tries=0)
            self.upkeep_job = job and replace(job, request_id=UPKEEP_PREFIX + sid)

    def end_upkeep(self) -> None:
        """Start no service without a request any more: unguarded, this node may lose any of them."""
        self._kept_services.clear()

    def record_kill(self) -> None:
        """Forget all workers and their outcomes, and check the services as soon as the node is guarded again."""
        for memory in (self.running, self._last_started_s, self._kept_services, self._watched_services):
            memory.clear()
        self.changes.forget_outcomes()
        self._crashes.expiries_s.clear()
        self.start_gate = StartGate(self.node_checks, self.changes)

    def _waiting_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> list[Job]:
        """Return the jobs that are due, in order, and note those for which it is too early."""
        waiting_since_s: dict[tuple[str, str], float] = {}
        self._early_services.clear()
        self.start_gate.searches.clear()
        self.start_gate.checked.clear()
        jobs: list[tuple[float, int, Job]] = []
        for sid, record in duties.local_records:
            if (job := self._make_due_job(sid, record, duties, now_s, round_start_s)) is None:
                continue
            key = sid, record.request_id
            since_s = waiting_since_s[key] = self._waiting_since_s.get(key, now_s)
            failed_starts_s = self._failed_starts_s.get(record.request_id, [])
            paused_s = now_s - (failed_starts_s[-1] if failed_starts_s else since_s)
            failures = len(failed_starts_s) + (record.failed_cycles if job.state == "started" else 0)
            awaits_target = duties.is_too_early(record)
            if awaits_target and now_s - since_s >= self.timing.lock_ttl_s:
                job, awaits_target = replace(job, is_target_overdue=True), False
            if self.start_gate.must_wait(job, duties, now_s - since_s):
                self._early_services.add(sid)
                self._kept_services.discard(sid)
            elif awaits_target or paused_s < start_pause_s(self.timing, failures):
                self._early_services.add(sid)
            jobs.append((since_s, -duties.resource_or_default(sid).priority, job))
        self._waiting_since_s = waiting_since_s
        return [job for _, _, job in sorted(jobs, key=lambda entry: entry[:2])]

    def _make_due_job(
        self, sid: str, record: ServiceRecord, duties: NodeDuties, now_s: float, round_start_s: float
    ) -> Job | None:
        """Return the job for a request without an answer, or for a check that is due."""
        outcome = self.changes.get_result(record.request_id, duties)
        runs = (record.state, outcome) == ("started", "success")
        restart = runs and self._is_restart_due(sid, duties)
        is_awaited = runs and self.start_gate.is_check_due(sid, duties)
        is_awaited = is_awaited and is_ready(self.changes.get_health(record.request_id, duties))
        is_due = not outcome or restart or is_awaited or self._is_check_due(sid, record.state, outcome, round_start_s)
        if not is_due or self._is_busy(sid) or self._is_paused(sid, record.request_id, now_s, round_start_s):
            return None
        tries = len(self._failed_starts_s.get(record.request_id, ()))
        looping = len(self._crashes.list_counted(sid, now_s)) + 1 >= self.timing.crash_limit
        job = duties.make_job(sid, record, executed=outcome != "", tries=tries, restart=restart, crash_looping=looping)
        if job and job.state == "watch" and sid not in self._watched_services:
            return replace(job, is_exit_expected=True, crash_looping=False)
        return job

    def _is_paused(self, sid: str, request_id: str, now_s: float, round_start_s: float) -> bool:
        """Whether the request must not be repeated yet: after a failed stop, a lock, or a failed start this round."""
        is_locked = self._locked_requests.get(sid) == request_id
        return (
            self.stop_backoff.is_paused(sid, request_id, now_s)
            or (is_locked and round_start_s - self._last_started_s.get(sid, -inf) < self.timing.monitor_s)
            or (request_id in self._failed_starts_s and self._last_started_s.get(sid, 0.0) >= round_start_s)
        )

    def _is_check_due(self, sid: str, state: str, outcome: str, now_s: float) -> bool:
        return needs_monitoring(state, outcome) and now_s - self._last_started_s.get(sid, 0.0) >= self.timing.monitor_s

    def _is_restart_due(self, sid: str, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started, and a start could follow."""
        resource = duties.resources.get(sid)
        version = self.changes.versions.get(sid, duties.lrm_status.versions.get(sid, 0))
        return resource is not None and version < resource.restart_version and self.node_checks.are_passing(sid)

    def start_chosen(self, round_start_s: float, *, is_shutdown: bool = False) -> Job:
        """Mark the chosen job as running, and return it."""
        if self.chosen_job is None:
            raise RuntimeError("no job was chosen")
        is_urgent = is_shutdown and self.chosen_job.state not in {"started", "watch", "stopped"}
        job = self.starting = replace(self.chosen_job, is_urgent=True) if is_urgent else self.chosen_job
        self.chosen_job = None
        self.running[job.sid] = job
        self._last_started_s[job.sid] = self._crashes.spawned_s[job.sid] = round_start_s
        self.stopped_services.discard(job.sid)
        self._kept_services.discard(job.sid)
        if job.state in {"started", "watch"}:
            self._kept_services.add(job.sid)
        if is_shutdown_stop(job.request_id):
            self.stop_attempted.add(job.sid)
        return job

    def forget_unstarted(self) -> None:
        """Forget the job whose worker could not be started; it is selected again when it is due."""
        if self.starting:
            self.running.pop(self.starting.sid, None)
            self.starting = None

    def has_stopped_all(self, duties: NodeDuties) -> bool:
        """Whether every service of this node was stopped for the shutdown."""
        return all(sid in self.stopped_services for sid in duties.possibly_running)
