"""The LRM's jobs: which one is next, which are running, and which must pause after a failure."""

from __future__ import annotations

from math import inf

from msgspec.structs import replace

from hacore.core.daemons.assignments import MAX_PROBES, NodeDuties, Pool, is_check, needs_monitoring
from hacore.core.daemons.local_service import LocalService, LocalServices
from hacore.core.daemons.shutdown import ShutdownStops
from hacore.core.daemons.start_gate import NodeChecks, StartGate
from hacore.core.documents.checks import is_ready
from hacore.core.documents.schema import ServiceRecord
from hacore.core.manager import remedies
from hacore.core.protocol.durations import Timing, start_pause_s
from hacore.core.protocol.requests import EXIT_NOTICE, Job, Outcome, Purpose

MIN_BATCH_SIZE = 5
"""The fewest jobs that one step chooses together. It spawns only those that come before the next renewal is due."""
SLOW_JOB_S = 10.0
"""A job that takes longer may hang until its timeout. Jobs of healthy services then get a further worker."""


class JobQueue:
    """Selects the jobs of one LRM: for the master's requests, for the shutdown, and for the upkeep without a master."""

    def __init__(self, services: LocalServices, timing: Timing) -> None:
        self.services = services
        self.timing = timing
        self.node_checks = NodeChecks()
        self.start_gate = StartGate(self.node_checks, services)
        self.stops = ShutdownStops(services)
        self.waiting: list[Job] = []
        """The due jobs for which a worker is free: untried services first, then by waiting time and priority."""
        self._ready: list[Job] = []
        """Those of them for which it is not too early."""
        self.upkeep_job: Job | None = None
        """Starts a service of this node again if it has crashed, without a request of the master."""
        self.chosen_job: Job | None = None
        self.further_jobs: list[Job] = []
        """The jobs that were chosen together with that one."""
        self.starting: Job | None = None
        """The job whose worker is being started."""
        self.outcomes: tuple[Outcome, ...] = ()
        """Collected outcomes that are not yet recorded."""

    @property
    def ready_job(self) -> Job | None:
        """The next job for a request of the master."""
        return self._ready[0] if self._ready else None

    # --------------------------------------------------------------------------------------------- running jobs

    def record_outcomes(self, outcomes: tuple[Outcome, ...], duties: NodeDuties, now_s: float) -> None:
        """Process the outcomes of finished workers, and exit notices."""
        self.services.note_obsolete_problems(duties)
        for outcome in outcomes:
            service = self.services[outcome.sid]
            service.report.record_health(outcome.health, duties)
            if outcome.code == EXIT_NOTICE:
                service.record_exit_notice(now_s)
            else:
                service.end_job(outcome, duties, now_s)

    def record_kill(self) -> None:
        """Forget all workers and their outcomes, and check the services as soon as the node is guarded again."""
        self.outcomes = ()
        for service in self.services.values():
            service.record_kill()
        self.start_gate = StartGate(self.node_checks, self.services)

    def _list_recent(self, now_s: float) -> list[Job]:
        """Return the running jobs that are not slow. Live moves count as slow, because they may take an hour."""
        jobs = (job for job in self.services.running.values() if job.state != "migrate")
        return [job for job in jobs if now_s - self.services[job.sid].job_began_s < SLOW_JOB_S]

    def list_running_batch(self, now_s: float) -> list[str]:
        """Return the services of the recent jobs other than checks, the newest last; none if they are only a few."""
        sids = [job.sid for job in self._list_recent(now_s) if not is_check(job)]
        return sids if len(sids) >= MIN_BATCH_SIZE else []

    def find_routine_checks(self, duties: NodeDuties) -> frozenset[str]:
        """Return the services whose running check, if it succeeds, leaves nothing to publish and no job to start."""
        return frozenset(sid for sid, job in self.services.running.items() if self._is_routine_check(job, duties))

    def _is_routine_check(self, job: Job, duties: NodeDuties) -> bool:
        service = self.services[job.sid]
        record = duties.status.services.get(job.sid)
        if record is None or (record.node, record.request_id) != (duties.node, job.request_id):
            return False
        return (
            is_check(job)
            and duties.lrm_status.results.get(job.request_id) == "success"
            and job.sid not in duties.lrm_status.problems
            and service.checked_s > -inf
            and not service.report.is_awaited(duties)
            and not (job.state == "watch" and self._is_restart_due(service, duties))
        )

    # ----------------------------------------------------------------------------------- selecting the next job

    def select_stop(self, duties: NodeDuties, now_s: float) -> None:
        """Select a service to stop for the shutdown."""
        free = duties.count_free_workers(self.services.running.values())

        def can_begin(job: Job) -> bool:
            is_blocked = self._is_blocked(self.services[job.sid], job.request_id, now_s, now_s)
            return free[duties.find_pool(job)] > 0 and not is_blocked

        self.stops.select(duties, can_begin)

    def select_upkeep(self, duties: NodeDuties, now_s: float) -> None:
        """Select the service whose check is most overdue, of those that were started when the status was last read."""
        due = [
            (service.checked_s, sid)
            for sid, record in duties.local_records
            if record.state == "started"
            and (service := self.services[sid]).is_kept
            and sid in duties.resources
            and self.node_checks.are_passing(sid)
            and not self._is_blocked(service, Purpose.UPKEEP.make_request_id(sid), now_s, now_s)
            and not self._is_restart_paused(service, duties, now_s)
            and now_s - service.checked_s >= self.timing.monitor_s
        ]
        self.upkeep_job = None
        if due and len(self._list_recent(now_s)) < MAX_PROBES:
            _, sid = min(due)
            job = duties.make_job(sid, duties.status.services[sid], executed=False, tries=0)
            request_id = Purpose.UPKEEP.make_request_id(sid)
            self.upkeep_job = job and replace(job, request_id=request_id)

    def end_upkeep(self) -> None:
        """Start no service without a request any more: unguarded, this node may lose any of them."""
        for service in self.services.values():
            service.is_kept = False

    def select_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Put the due jobs in order, and select those for which it is not too early."""
        self.start_gate.searches.clear()
        self.start_gate.checked.clear()
        jobs = []
        early = set()
        for sid, record in duties.local_records:
            service = self.services[sid]
            if (job := self._make_due_job(service, record, duties, now_s, round_start_s)) is None:
                service.due_request = None
                continue
            if service.due_request != record.request_id:
                service.due_request = record.request_id
                service.due_since_s = now_s
            waited_s = now_s - service.due_since_s
            awaits_target = duties.is_too_early(record)
            if awaits_target and (record.cancellation or waited_s >= self.timing.lock_ttl_s):
                job = replace(job, is_target_overdue=True)
                awaits_target = False
            if self.start_gate.must_wait(job, duties, waited_s):
                early.add(sid)
                service.is_kept = False
            elif awaits_target or duties.awaits_dependents(job, waited_s) or self._is_paused(job, duties, now_s):
                early.add(sid)
            jobs.append(job)
        self.waiting = self._rank(jobs, duties, now_s)
        self._ready = [job for job in self.waiting if job.sid not in early]

    def _rank(self, jobs: list[Job], duties: NodeDuties, now_s: float) -> list[Job]:
        """Return the jobs for which a worker is free, in their order. A pool whose jobs are all slow has one more."""
        if not jobs:
            return []
        free = duties.count_free_workers(self.services.running.values())
        without_spare = {*map(duties.find_pool, self._list_recent(now_s))}
        ranked = []
        for job in jobs:
            pool = duties.find_pool(job)
            turn = self.services[job.sid].due_since_s
            if not free[pool]:
                is_brief = job.state != "migrate" or job.request_id in duties.cancelled_moves
                if pool in without_spare or not is_brief:
                    continue
                # A spare worker takes the newest job: the older ones may share the cause that makes the others slow.
                turn = -turn
            has_failed = job.tries > 0 or duties.status.services[job.sid].has_failed_starts
            ranked.append((has_failed, turn, -duties.resource_or_default(job.sid).priority, job.sid, job))
        return [entry[-1] for entry in sorted(ranked)]

    def _make_due_job(
        self, service: LocalService, record: ServiceRecord, duties: NodeDuties, now_s: float, round_start_s: float
    ) -> Job | None:
        """Return the job for a request without an answer, or for a check that is due."""
        if record.state == "started" and service.shutdown_stop.is_attempted:  # during the drain after a failed stop
            return None
        report = service.report
        outcome = report.get_result(record.request_id, duties)
        runs = (record.state, outcome) == ("started", "success")
        restart = runs and self._is_restart_due(service, duties)
        is_awaited = runs and report.is_awaited(duties) and is_ready(report.get_health(record.request_id, duties))
        is_check_due = needs_monitoring(record.state, outcome) and service.is_check_due(duties, round_start_s)
        is_due = not outcome or restart or is_awaited or is_check_due
        if not is_due or self._is_blocked(service, record.request_id, now_s, round_start_s):
            return None
        tries = service.failed_starts.count_for(record.request_id)
        job = duties.make_job(service.sid, record, executed=outcome != "", tries=tries, restart=restart)
        return job and self._add_limits(job, service, duties, now_s)

    def _add_limits(self, job: Job, service: LocalService, duties: NodeDuties, now_s: float) -> Job:
        """Return the job with the consequences of one more crash."""
        if job.state == "watch" and not service.is_watched:
            return replace(job, is_exit_expected=True)
        is_at_limit = (service.report.get_crash_loop(duties).crashes + 1) % service.get_crash_limit(duties) == 0
        is_paused = job.state == "watch" and not job.restart and self._is_restart_paused(service, duties, now_s)
        return replace(job, crash_looping=is_at_limit, is_repair_paused=is_paused and not is_at_limit)

    def _is_restart_due(self, service: LocalService, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started, and a start could follow."""
        is_outdated = service.report.get_version(duties) < duties.resource_or_default(service.sid).restart_version
        return is_outdated and self.node_checks.are_passing(service.sid)

    # --------------------------------------------------------------------------------------------------- pauses

    def is_stop_paused(self, service: LocalService, request_id: str, now_s: float) -> bool:
        stops = service.failed_stops
        return now_s < stops.last_s + start_pause_s(self.timing, stops.count_for(request_id))

    def _is_blocked(self, service: LocalService, request_id: str, now_s: float, round_start_s: float) -> bool:
        """Whether the service is busy, or the request must not be repeated yet."""
        return (
            service.job is not None
            or service.is_copy_stopping
            or self.is_stop_paused(service, request_id, now_s)
            or (service.locked_request == request_id and round_start_s - service.checked_s < self.timing.monitor_s)
            or (service.failed_starts.count_for(request_id) > 0 and service.checked_s >= round_start_s)
        )

    def _is_paused(self, job: Job, duties: NodeDuties, now_s: float) -> bool:
        """Whether the pause after a crash, or after failed starts or stops on any node, still lasts."""
        service = self.services[job.sid]
        record = duties.status.services[job.sid]
        failures = job.tries + record.failed_stops
        if job.state == "started":
            failures += record.failed_cycles
            loop = service.report.get_crash_loop(duties)
            if loop.is_down and now_s - service.due_since_s < remedies.find_restart_pause_s(loop, self.timing):
                return True
        began_s = service.failed_starts.last_s if job.tries else service.due_since_s
        return now_s - began_s < start_pause_s(self.timing, failures)

    def _is_restart_paused(self, service: LocalService, duties: NodeDuties, now_s: float) -> bool:
        """Whether the pause since the last start still lasts, for a job that would find a crash and start at once."""
        pause_s = remedies.find_restart_pause_s(service.report.get_crash_loop(duties), self.timing)
        return service.run_began_s is not None and now_s - service.run_began_s < pause_s

    # ---------------------------------------------------------------------------------------- starting workers

    def choose_ready_job(self, duties: NodeDuties) -> None:
        """Choose the ready job, with those that can be spawned together with it."""
        self.chosen_job = self.ready_job
        self.further_jobs = self._list_batch(duties)

    def _list_batch(self, duties: NodeDuties) -> list[Job]:
        """Return the jobs to spawn with the ready one, if many light ones are ready: they need no read each."""
        if self.ready_job is None or (pool := duties.find_pool(self.ready_job)) is Pool.HEAVY:
            return []
        ready = [job for job in self._ready if duties.find_pool(job) is pool]
        free = duties.count_free_workers(self.services.running.values())[pool]
        return ready[1:free] if len(ready) >= MIN_BATCH_SIZE else []

    def forget_chosen(self) -> None:
        """Forget the jobs that were chosen but not spawned; they are selected again if they are still due."""
        self.chosen_job = None
        self.further_jobs = []
        if self.starting:
            self.services[self.starting.sid].forget_job()
            self.starting = None

    def start(self, job: Job, round_start_s: float, *, is_shutdown: bool = False) -> Job:
        """Mark the job as running, and return it as its worker must get it."""
        if is_shutdown and job.state not in {"started", "watch", "stopped"}:
            job = replace(job, is_urgent=True)
        self.starting = job
        self.services.begin_job(job, round_start_s)
        return job
