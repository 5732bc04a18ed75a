"""The LRM's jobs: which one is next, which are running, and which must pause after a failure."""

from __future__ import annotations

from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import MAX_PROBES, NodeDuties, Pool, StatusChanges, is_check, needs_monitoring
from hacore.core.daemons.shutdown import ShutdownStops
from hacore.core.daemons.start_gate import NodeChecks, StartGate
from hacore.core.documents.checks import is_ready
from hacore.core.documents.schema import CrashLoop, ServiceRecord, member_key
from hacore.core.manager import remedies
from hacore.core.protocol.durations import Timing, start_pause_s
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import EXIT_NOTICE, Job, Outcome, Purpose

MIN_BATCH_SIZE = 5
"""The fewest jobs that one step chooses together. It spawns only those that come before the next renewal is due."""
SLOW_JOB_S = 10.0
"""A job that takes longer may hang until its timeout. Jobs of healthy services then get a further worker."""
MAX_EARLY_CHECKS = 2
"""Per service and ``monitor_s``. Otherwise a crash loop, or false notices, would keep the LRM and the store busy."""


def is_retried(state: str, code: str) -> bool:
    """Whether a job with this outcome is executed again, instead of being answered.

    After a live move with an unknown outcome, the service may run on either node, so the master must get no answer.
    For a new service, it waits for a success, so one failed probe would keep that service down for good.
    """
    return code in {"retry", "busy"} or (code == "unknown" and state in {"migrate", "new"})


class RunningJobs(Struct):
    """The jobs that have a worker, and when each service had its last one. A service has at most one at a time."""

    _monitor_s: float
    running: dict[str, Job] = {}
    """By service."""
    starting: Job | None = None
    """The job whose worker is being started."""
    outcomes: tuple[Outcome, ...] = ()
    """Collected outcomes that are not yet recorded."""
    blocked: set[str] = set()
    """Services that get no worker, because a second copy is being stopped."""
    kept: set[str] = set()
    """Services whose last job was a start or a check, so that they are kept running without the master."""
    self_reporting: set[str] = set()
    """Services that cannot fail without a notice, and have had none since their last job began."""
    last_started_s: dict[str, float] = {}
    """By service: when the round began that started its last worker; -inf if it may have ended since."""
    _began_s: dict[str, float] = {}
    """The same for the running jobs, whatever notices have come."""
    notices_s: dict[str, list[float]] = {}
    """By service: when notices of its exit have made a check due."""

    def is_busy(self, sid: str) -> bool:
        return sid in self.running or sid in self.blocked

    def list_recent(self, now_s: float) -> list[Job]:
        """Return the running jobs that are not slow. Live moves count as slow, because they may take an hour."""
        jobs = (job for job in self.running.values() if job.state != "migrate")
        return [job for job in jobs if now_s - self._began_s[job.sid] < SLOW_JOB_S]

    def list_running_batch(self, now_s: float) -> list[str]:
        """Return the services of the recent jobs other than checks, the newest last; none if they are only a few."""
        sids = [job.sid for job in self.list_recent(now_s) if not is_check(job)]
        return sids if len(sids) >= MIN_BATCH_SIZE else []

    def record_start(self, job: Job, round_start_s: float) -> None:
        self.starting = self.running[job.sid] = job
        self.last_started_s[job.sid] = self._began_s[job.sid] = round_start_s
        self.self_reporting.add(job.sid)  # already now, because a notice may precede the outcome
        if job.wants_running:
            self.kept.add(job.sid)
        else:
            self.kept.discard(job.sid)

    def record_end(self, outcome: Outcome) -> None:
        del self.running[outcome.sid], self._began_s[outcome.sid]
        if not (outcome.is_self_reporting and is_ready(outcome.health)):  # no notice ends the pause of a repair
            self.self_reporting.discard(outcome.sid)

    def record_notice(self, sid: str, now_s: float) -> None:
        """Make a check of the service due, because it may have exited."""
        self.self_reporting.discard(sid)
        recent_s = [at_s for at_s in self.notices_s.get(sid, ()) if now_s - at_s < self._monitor_s]
        if sid in self.kept and len(recent_s) < MAX_EARLY_CHECKS:
            self.notices_s[sid] = [*recent_s, now_s]
            self.last_started_s[sid] = -inf

    def forget_unstarted(self) -> None:
        """Forget the job whose worker could not be started; it is selected again at once."""
        if self.starting:
            self.running.pop(self.starting.sid, None)
            self.self_reporting.discard(self.starting.sid)
            self.last_started_s[self.starting.sid] = -inf  # or else the rounds in between would seem to work
            self.starting = None

    def forget_all(self) -> None:
        """Forget all workers and their outcomes, so that each service is due for a check."""
        self.outcomes = ()
        self.running.clear()
        self.last_started_s.clear()
        self.self_reporting.clear()
        self.kept.clear()


class CrashCounter(Struct):
    """Counts the unexpected exits that one LRM finds, and ends the count after a stable run.

    The count is in the documents, because it must follow the service to its next node. Only the times are local.
    """

    _timing: Timing
    _changes: StatusChanges
    watched: set[str] = set()
    """Services whose exit is a crash: this LRM has handled them, and has not stopped them or found them locked."""
    since_s: dict[str, float] = {}
    """By service: when it was last started here, or found to have crashed."""

    def add_limits(self, job: Job, duties: NodeDuties, now_s: float) -> Job:
        """Return the job with the consequences of one more crash."""
        if job.state == "watch" and job.sid not in self.watched:
            return replace(job, is_exit_expected=True)
        crashes = self._changes.get_crash_loop(job.sid, duties).crashes
        is_at_limit = (crashes + 1) % self._get_limit(job.sid, duties) == 0
        is_paused = job.state == "watch" and not job.restart and self.is_restart_paused(job.sid, duties, now_s)
        return replace(job, crash_looping=is_at_limit, is_repair_paused=is_paused and not is_at_limit)

    def _get_limit(self, sid: str, duties: NodeDuties) -> int:
        return duties.resource_or_default(sid).crash_limit or self._timing.crash_limit

    def is_start_paused(self, job: Job, duties: NodeDuties, waited_s: float) -> bool:
        """Whether the job would start its service too soon after a crash."""
        loop = self._changes.get_crash_loop(job.sid, duties)
        return job.state == "started" and loop.is_down and waited_s < remedies.find_restart_pause_s(loop, self._timing)

    def is_restart_paused(self, sid: str, duties: NodeDuties, now_s: float) -> bool:
        """Whether the pause since the last start still lasts, for a job that would find a crash and start at once."""
        pause_s = remedies.find_restart_pause_s(self._changes.get_crash_loop(sid, duties), self._timing)
        return now_s - self.since_s.get(sid, -inf) < pause_s

    def record_outcome(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> bool:
        """Count an unexpected exit if the job has found one, and return whether it has."""
        was_restored = job.purpose is Purpose.UPKEEP and outcome.started
        restarted = outcome.code == "success" and (was_restored or outcome.failed_member != "")
        is_intended = job.restart or outcome.holder or (outcome.is_aborted and not outcome.failed_member)
        found_down = job.state == "watch" and outcome.code in {"down", "failed"} and not is_intended
        has_crashed = (found_down or restarted) and job.sid in self.watched
        is_own_stop = job.state in {"relocate", "request_stop"}  # even a stop that fails may end a part
        if is_own_stop or outcome.busy:  # a backup removes its lock before it starts the service again
            self.watched.discard(job.sid)
        else:
            self.watched.add(job.sid)
        if job.wants_running:
            self._follow_run(outcome, duties, now_s, has_crashed=has_crashed)
        else:
            self.since_s.pop(job.sid, None)
        return has_crashed

    def _follow_run(self, outcome: Outcome, duties: NodeDuties, now_s: float, *, has_crashed: bool) -> None:
        sid, runs = outcome.sid, outcome.code == "success"
        loop = known = self._changes.get_crash_loop(sid, duties)
        run_s = now_s - self.since_s.setdefault(sid, now_s)
        # Without the time that its health check needs, a service that is slow to fail would seem stable each time.
        working_s = run_s - outcome.detection_s
        if has_crashed or outcome.started:
            self.since_s[sid] = now_s
        if has_crashed:
            part = outcome.failed_member or sid
            cause = outcome.problem.explain() if outcome.problem else Reason(Cause.FAILED, part, "it has exited")
            loop = remedies.add_crash(loop, cause, run_s, self._get_limit(sid, duties))
            loop = replace(loop, is_down=not runs)
        elif outcome.started or (runs and loop.is_down):
            loop = replace(loop, is_down=False)
        elif runs and is_ready(outcome.health) and working_s >= remedies.find_stable_run_s(loop, self._timing):
            loop = CrashLoop()
        if loop != known and sid in duties.status.services:
            self._changes.crash_loops[duties.status.services[sid].request_id] = loop


class FailedStops(Struct, frozen=True):
    """The stops for one request that have failed in a row. Another request does not wait for them."""

    request_id: str
    tries: int
    retry_s: float


class Retries:
    """The requests that must be executed again, and the pauses before that."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.failed_starts_s: dict[str, list[float]] = {}
        """By request id: when starts have failed here since the last outcome for the master."""
        self.failed_stops: dict[str, FailedStops] = {}
        """By service, if its last job could not stop it."""
        self.locked_requests: dict[str, str] = {}
        """By service: the request whose last job has found it locked outside hacore."""

    def record_outcome(self, outcome: Outcome, now_s: float) -> None:
        """Begin a pause if the job could not stop its service, or found it locked; otherwise end such pauses."""
        last = self.failed_stops.pop(outcome.sid, None)
        if outcome.code == "stuck" or (outcome.problem and outcome.problem.is_cleanup):
            tries = last.tries + 1 if last and last.request_id == outcome.request_id else 1
            pause_s = start_pause_s(self._timing, tries)
            self.failed_stops[outcome.sid] = FailedStops(outcome.request_id, tries, now_s + pause_s)
        self.locked_requests.pop(outcome.sid, None)
        if outcome.code == "busy" and outcome.busy:
            self.locked_requests[outcome.sid] = outcome.request_id

    def is_stop_paused(self, sid: str, request_id: str, now_s: float) -> bool:
        last = self.failed_stops.get(sid)
        return last is not None and last.request_id == request_id and now_s < last.retry_s

    def is_paused(self, sid: str, request_id: str, now_s: float, round_start_s: float, workers: RunningJobs) -> bool:
        """Whether the request must not be repeated yet: after a failed stop, a lock, or a failed start this round."""
        is_locked = self.locked_requests.get(sid) == request_id
        return (
            self.is_stop_paused(sid, request_id, now_s)
            or (is_locked and round_start_s - workers.last_started_s.get(sid, -inf) < self._timing.monitor_s)
            or (request_id in self.failed_starts_s and workers.last_started_s.get(sid, 0.0) >= round_start_s)
        )

    def is_start_paused(self, job: Job, record: ServiceRecord, waiting_since_s: float, now_s: float) -> bool:
        """Whether the pause after the failed starts, here and on other nodes, or after the failed stops still lasts."""
        failed_starts_s = self.failed_starts_s.get(record.request_id, [])
        began_s = failed_starts_s[-1] if failed_starts_s else waiting_since_s
        failures = len(failed_starts_s) + record.failed_stops
        if job.state == "started":
            failures += record.failed_cycles
        return now_s - began_s < start_pause_s(self._timing, failures)


class Backlog(Struct):
    """The jobs for the master's requests that were due at the last selection, and have no worker yet."""

    waiting: list[Job] = []
    """The jobs for which a worker is free, in order: untried services first, then by waiting time and priority."""
    ready_job: Job | None = None
    """The first of them for which it is not too early."""
    early: set[str] = set()
    """Services whose start or stop must still pause or wait, or whose live move waits for the target's LRM."""
    since_s: dict[tuple[str, str], float] = {}
    """By service and request id: since when the job has waited for a worker."""

    def admit(self, due: list[Job], workers: RunningJobs, duties: NodeDuties, now_s: float) -> None:
        """Keep those of the due jobs for which a worker is free. A pool whose jobs are all slow has one more."""
        free = duties.count_free_workers(workers.running.values())
        without_spare = {*map(duties.find_pool, workers.list_recent(now_s))}

        def has_room(job: Job) -> bool:
            pool = duties.find_pool(job)
            is_brief = job.state != "migrate" or job.request_id in duties.cancelled_moves
            return free[pool] > 0 or (pool not in without_spare and is_brief)

        self.waiting = list(filter(has_room, due))
        self.ready_job = next((job for job in self.waiting if job.sid not in self.early), None)

    def list_batch(self, workers: RunningJobs, duties: NodeDuties) -> list[Job]:
        """Return the jobs to spawn with the ready one, if many light ones are ready: they need no read each."""
        if self.ready_job is None or (pool := duties.find_pool(self.ready_job)) is Pool.HEAVY:
            return []
        ready = [job for job in self.waiting if job.sid not in self.early and duties.find_pool(job) is pool]
        free = duties.count_free_workers(workers.running.values())[pool]
        return ready[1:free] if len(ready) >= MIN_BATCH_SIZE else []


class JobQueue:
    """The jobs of one LRM: for the master's requests, for the shutdown, and for the upkeep without a master."""

    def __init__(self, timing: Timing) -> None:
        self.timing = timing
        self.changes = StatusChanges()
        self.node_checks = NodeChecks()
        self.start_gate = StartGate(self.node_checks, self.changes)
        self.workers = RunningJobs(timing.monitor_s)
        self.retries = Retries(timing)
        self.crashes = CrashCounter(timing, self.changes)
        self.backlog = Backlog()
        self.stops = ShutdownStops()
        self.upkeep_job: Job | None = None
        """Starts a service of this node again if it has crashed, without a request of the master."""
        self.chosen_job: Job | None = None
        self.further_jobs: list[Job] = []
        """The jobs that were chosen together with that one."""
        self._confirmed_until_s: dict[str, float] = {}
        """By service: until when the last outcome counts as evidence that the service runs."""

    # ----------------------------------------------------------------------------------------------- outcomes

    def record_outcomes(self, outcomes: tuple[Outcome, ...], duties: NodeDuties, now_s: float) -> None:
        """Process the outcomes of finished workers, and exit notices."""
        self.changes.note_obsolete_problems(duties)
        for outcome in outcomes:
            self.changes.record_health(outcome, duties)
            if outcome.code == EXIT_NOTICE:
                self.workers.record_notice(outcome.sid, now_s)
                # The next check is expected now, because the kernel may no longer watch the service after a notice.
                until_s = self._confirmed_until_s.get(outcome.sid, -inf)
                self._confirmed_until_s[outcome.sid] = min(until_s, now_s + self.timing.overdue_s)
                continue
            job = self.workers.running.get(outcome.sid)
            if job is None or job.request_id != outcome.request_id:
                continue  # an exception has interrupted the spawn of its worker, or an earlier call of this method
            self.workers.record_end(outcome)
            self._record_evidence(job, outcome, now_s)
            self.changes.record_problem(job, outcome, duties)
            self.changes.record_probe(outcome, duties)
            self.changes.record_start(outcome, duties, now_s)
            self.retries.record_outcome(outcome, now_s)
            self.start_gate.record_outcome(job, outcome, duties)
            if self.crashes.record_outcome(job, outcome, duties, now_s):
                self.changes.exits[job.sid] += 1
                if outcome.failed_member:
                    self.changes.exits[member_key(job.sid, outcome.failed_member)] += 1
            if outcome.code == "success" and (outcome.started or job.state == "new"):
                self.changes.versions[job.sid] = job.version
            self._settle_request(job, outcome, duties, now_s)

    def _record_evidence(self, job: Job, outcome: Outcome, now_s: float) -> None:
        """Count a service as running until its next check is overdue, if the job has found it running."""
        self._confirmed_until_s.pop(job.sid, None)
        runs = not outcome.busy.is_paused if outcome.busy else outcome.code == "success"
        if runs and job.wants_running:
            interval_s = self.timing.search_s if job.sid in self.workers.self_reporting else self.timing.monitor_s
            # The evidence expires because a node that could start no thread once showed its dead service as running.
            self._confirmed_until_s[job.sid] = now_s + interval_s + self.timing.overdue_s

    def list_unconfirmed(self, duties: NodeDuties, now_s: float) -> list[str]:
        """Return the request ids of the services that are published as running, without evidence that still counts."""
        return [
            record.request_id
            for sid, record in duties.local_records
            if (record.state, duties.lrm_status.results.get(record.request_id)) == ("started", "success")
            and self._confirmed_until_s.get(sid, -inf) < now_s
        ]

    def _settle_request(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Answer the job's request, or note that it must be executed again."""
        if outcome.code == "busy":
            if not outcome.busy:  # the worker has only cleared the way for a stop
                self.stops.attempted.discard(job.sid)
            elif outcome.busy.is_upgrade and job.purpose is Purpose.SHUTDOWN:
                self.stops.postpone(job.sid)
        elif job.purpose is Purpose.UPKEEP:
            return
        elif job.purpose is Purpose.SHUTDOWN:
            (self.stops.stopped if outcome.code == "success" else self.stops.failed).add(job.sid)
        elif is_retried(job.state, outcome.code):
            self.retries.failed_starts_s.setdefault(outcome.request_id, []).append(now_s)
        else:
            self.retries.failed_starts_s.pop(outcome.request_id, None)
            self.changes.record_result(job, outcome, duties)

    def forget_removed(self, duties: NodeDuties) -> None:
        """Forget the services that have neither a record nor a worker, and the requests that have ended."""
        workers, crashes, retries = self.workers, self.crashes, self.retries
        known = duties.status.services.keys() | workers.running.keys()
        for sids in (workers.kept, workers.self_reporting, crashes.watched):
            sids.intersection_update(known)
        for by_service in (
            *(workers.last_started_s, workers.notices_s, crashes.since_s),
            *(retries.failed_stops, retries.locked_requests, self._confirmed_until_s),
        ):
            for sid in by_service.keys() - known:
                del by_service[sid]
        for request_id in retries.failed_starts_s.keys() - {record.request_id for _, record in duties.records}:
            del retries.failed_starts_s[request_id]

    def report_shutdown_stops(self, duties: NodeDuties) -> None:
        """Answer the requests of frozen services that were stopped for the shutdown, and list the other such services.

        If this node does not return, the master starts the frozen ones elsewhere.
        """
        for sid, record in duties.local_records:
            id_ = record.request_id
            if sid not in self.stops.stopped:
                continue
            if record.state == "freeze" and id_ not in duties.lrm_status.results:
                self.changes.results[id_] = "success"
            elif record.state == "started":
                self.changes.not_running.add(id_)

    def record_kill(self) -> None:
        """Forget all workers and their outcomes, and check the services as soon as the node is guarded again."""
        self.workers.forget_all()
        self.crashes = CrashCounter(self.timing, self.changes)
        self._confirmed_until_s.clear()
        self.changes.forget_outcomes()
        self.start_gate = StartGate(self.node_checks, self.changes)

    def find_routine_checks(self, duties: NodeDuties) -> frozenset[str]:
        """Return the services whose running check, if it succeeds, leaves nothing to publish and no job to start."""
        return frozenset(
            sid
            for sid, record in duties.local_records
            if (job := self.workers.running.get(sid))
            and is_check(job)
            and job.request_id == record.request_id
            and duties.lrm_status.results.get(job.request_id) == "success"
            and sid not in duties.lrm_status.problems
            and self.workers.last_started_s[sid] > -inf
            and not self.start_gate.is_check_due(sid, duties)
            and not (job.state == "watch" and self._is_restart_due(sid, duties))
        )

    # ----------------------------------------------------------------------------------- selecting the next job

    def select_stop(self, duties: NodeDuties, now_s: float) -> None:
        """Select a service to stop for the shutdown."""
        free = duties.count_free_workers(self.workers.running.values())

        def can_begin(job: Job) -> bool:
            is_paused = self.retries.is_paused(job.sid, job.request_id, now_s, now_s, self.workers)
            return free[duties.find_pool(job)] > 0 and not is_paused and not self.workers.is_busy(job.sid)

        self.stops.select(duties, self.workers.running, can_begin)

    def select_upkeep(self, duties: NodeDuties, now_s: float) -> None:
        """Select the service whose check is most overdue, of those that were started when the status was last read."""
        workers = self.workers
        due = [
            (workers.last_started_s[sid], sid)
            for sid, record in duties.local_records
            if record.state == "started"
            and sid in workers.kept
            and sid in duties.resources
            and self.node_checks.are_passing(sid)
            and not workers.is_busy(sid)
            and not self.retries.is_stop_paused(sid, Purpose.UPKEEP.make_request_id(sid), now_s)
            and not self.crashes.is_restart_paused(sid, duties, now_s)
            and now_s - workers.last_started_s[sid] >= self.timing.monitor_s
        ]
        self.upkeep_job = None
        if due and len(workers.list_recent(now_s)) < MAX_PROBES:
            _, sid = min(due)
            job = duties.make_job(sid, duties.status.services[sid], executed=False, tries=0)
            request_id = Purpose.UPKEEP.make_request_id(sid)
            self.upkeep_job = job and replace(job, request_id=request_id)

    def end_upkeep(self) -> None:
        """Start no service without a request any more: unguarded, this node may lose any of them."""
        self.workers.kept.clear()

    def select_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Put the due jobs in order, note those for which it is too early, and select the first of the others."""
        waiting_since_s = {}
        self.backlog.early.clear()
        self.start_gate.searches.clear()
        self.start_gate.checked.clear()
        free = duties.count_free_workers(self.workers.running.values())
        jobs, ranks = [], {}
        for sid, record in duties.local_records:
            if (job := self._make_due_job(sid, record, duties, now_s, round_start_s)) is None:
                continue
            key = sid, record.request_id
            since_s = waiting_since_s[key] = self.backlog.since_s.get(key, now_s)
            waited_s = now_s - since_s
            awaits_target = duties.is_too_early(record)
            if awaits_target and (record.cancellation or waited_s >= self.timing.lock_ttl_s):
                job = replace(job, is_target_overdue=True)
                awaits_target = False
            is_delayed = awaits_target or duties.awaits_dependents(job, waited_s)
            is_delayed = is_delayed or self.crashes.is_start_paused(job, duties, waited_s)
            if self.start_gate.must_wait(job, duties, waited_s):
                self.backlog.early.add(sid)
                self.workers.kept.discard(sid)
            elif is_delayed or self.retries.is_start_paused(job, record, since_s, now_s):
                self.backlog.early.add(sid)
            has_failed = bool(job.tries or record.failed_nodes or record.failed_cycles)
            # A spare worker takes the newest job: the older ones may share the cause that makes the running ones slow.
            turn = since_s if free[duties.find_pool(job)] > 0 else -since_s
            ranks[sid] = has_failed, turn, -duties.resource_or_default(sid).priority
            jobs.append(job)
        self.backlog.since_s = waiting_since_s
        jobs.sort(key=lambda job: ranks[job.sid])
        self.backlog.admit(jobs, self.workers, duties, now_s)

    def _make_due_job(
        self, sid: str, record: ServiceRecord, duties: NodeDuties, now_s: float, round_start_s: float
    ) -> Job | None:
        """Return the job for a request without an answer, or for a check that is due."""
        if record.state == "started" and sid in self.stops.attempted:  # during the drain after a failed stop
            return None
        outcome = self.changes.get_result(record.request_id, duties)
        runs = (record.state, outcome) == ("started", "success")
        restart = runs and self._is_restart_due(sid, duties)
        is_awaited = (
            runs
            and self.start_gate.is_check_due(sid, duties)
            and is_ready(self.changes.get_health(record.request_id, duties))
        )
        is_check_due = needs_monitoring(record.state, outcome) and self._is_check_due(sid, duties, round_start_s)
        is_due = not outcome or restart or is_awaited or is_check_due
        if not is_due or self.workers.is_busy(sid):
            return None
        if self.retries.is_paused(sid, record.request_id, now_s, round_start_s, self.workers):
            return None
        tries = len(self.retries.failed_starts_s.get(record.request_id, ()))
        job = duties.make_job(sid, record, executed=outcome != "", tries=tries, restart=restart)
        return job and self.crashes.add_limits(job, duties, now_s)

    def _is_check_due(self, sid: str, duties: NodeDuties, now_s: float) -> bool:
        interval_s = self.timing.monitor_s
        if sid in self.workers.self_reporting:
            resource = duties.resource_or_default(sid)
            if not (resource.health or resource.member_health):  # a new health check begins with the next probe
                interval_s = self.timing.search_s
        return now_s - self.workers.last_started_s.get(sid, 0.0) >= interval_s

    def _is_restart_due(self, sid: str, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started, and a start could follow."""
        version = self.changes.versions.get(sid, duties.lrm_status.versions.get(sid, 0))
        return version < duties.resource_or_default(sid).restart_version and self.node_checks.are_passing(sid)

    # ---------------------------------------------------------------------------------------- starting workers

    def choose_ready_job(self, duties: NodeDuties) -> None:
        """Choose the ready job, with those that can be spawned together with it."""
        self.chosen_job = self.backlog.ready_job
        self.further_jobs = self.backlog.list_batch(self.workers, duties)

    def forget_chosen(self) -> None:
        """Forget the jobs that were chosen but not spawned; they are selected again if they are still due."""
        self.chosen_job, self.further_jobs = None, []
        self.workers.forget_unstarted()

    def start(self, job: Job, round_start_s: float, *, is_shutdown: bool = False) -> Job:
        """Mark the job as running, and return it as its worker must get it."""
        if is_shutdown and job.state not in {"started", "watch", "stopped"}:
            job = replace(job, is_urgent=True)
        self.workers.record_start(job, round_start_s)
        self.stops.record_start(job)
        return job
