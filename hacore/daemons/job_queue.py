"""The LRM's jobs: which one is next, which are running, and which outcomes are not yet published."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from math import inf

from hacore.daemons.assignments import MAX_CHECKS, MAX_WORKERS, NodeDuties, count_parallel_starts, needs_monitoring
from hacore.daemons.busy_services import BusyServices
from hacore.daemons.crash_window import CrashWindow
from hacore.daemons.node_checks import NodeChecks
from hacore.daemons.start_gate import StartGate
from hacore.daemons.stop_backoff import StopBackoff
from hacore.documents.checks import is_ready
from hacore.documents.schema import LrmStatus, member_key
from hacore.protocol.requests import EXIT_NOTICE, Health, Job, Outcome, Problem
from hacore.protocol.timing import Timing, start_pause_s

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
        self.timing, self._crashes, self.node_checks, self.busy = (
            timing,
            CrashWindow(timing),
            NodeChecks(),
            BusyServices(),
        )
        self.start_gate, self.stop_backoff = StartGate(self.node_checks), StopBackoff(partial(start_pause_s, timing))
        self.running: dict[str, Job] = {}
        """By service."""
        self.blocked: set[str] = set()
        """Services that get no worker, because a second copy is being stopped."""
        self.unpublished: dict[str, str] = {}
        """Outcome by request id."""
        self._new_holders: dict[str, str] = {}
        """By request id: the holder to publish with its outcome."""
        self._absent: set[str] = set()  # the new entries of LrmStatus.not_running
        self._started_versions: dict[str, int] = {}
        """By service: the version of the configuration with which it was started, if not yet published."""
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
        self._failed_starts_s: dict[str, list[float]] = {}
        """By request id: when starts have failed here since the last outcome for the master."""
        self._waiting_since_s: dict[tuple[str, str], float] = {}
        """By service and request id: since when the job has waited for a worker."""
        self._last_started_s: dict[str, float] = {}
        """By service: when the round began that started its last worker; -inf if it may have ended since."""
        self._notices_s: dict[str, list[float]] = {}
        """By service: when notices of its exit have made a check due."""
        self._new_exits: Counter[str] = Counter()
        """By service: how many unexpected exits are not yet published."""
        self._new_problems: dict[str, Problem | None] = {}
        """By service: what has failed, or None if that is over, if not yet published."""
        self._new_health: dict[str, Mapping[str, Health]] = {}
        """By request id, if not yet published."""

    @property
    def has_news(self) -> bool:
        """Whether anything is not yet published."""
        news = self.unpublished, self._new_exits, self._new_problems, self._new_health
        return any((*news, self.busy.unpublished, self.start_gate.unpublished))

    def record_outcomes(self, outcomes: tuple[Outcome, ...], duties: NodeDuties, now_s: float) -> None:
        """Process the outcomes of finished workers, and exit notices."""
        for outcome in outcomes:
            self._record_health(outcome, duties)
            if outcome.code == EXIT_NOTICE:
                self._record_notice(outcome.sid, now_s)
                continue
            job = self.running.pop(outcome.sid)
            self._record_problem(job, outcome, duties)
            self.stop_backoff.record(outcome, now_s)
            self.busy.record_outcome(outcome, duties)
            self.start_gate.record_outcome(job, outcome, duties)
            is_upkeep = job.request_id.startswith(UPKEEP_PREFIX)
            found_down = (
                job.state == "watch" and outcome.code in {"down", "failed"} and not (job.restart or outcome.holder)
            )
            restarted = outcome.code == "success" and ((is_upkeep and outcome.started) or outcome.failed_member)
            if found_down or restarted or outcome.started:
                self._crashes.extend(job.sid, now_s)
            if (found_down or restarted) and job.sid in self._watched_services:
                self._crashes.record_exit(job, outcome, now_s)
                self._new_exits[job.sid] += 1
                if outcome.failed_member:
                    self._new_exits[member_key(job.sid, outcome.failed_member)] += 1
            self._watched_services.add(job.sid)
            if outcome.busy:  # a backup removes its lock before it starts the service again
                self._watched_services.remove(job.sid)
            if outcome.code == "success" and (outcome.started or job.state == "new"):
                self._started_versions[outcome.sid] = job.version
            if outcome.code == "busy" and not outcome.busy:  # the worker has only cleared the way for a stop
                self.stop_attempted.discard(job.sid)
            if is_upkeep or outcome.code == "busy":
                continue
            if is_shutdown_stop(outcome.request_id):
                self.stopped_services |= {outcome.sid} if outcome.code == "success" else set()
            elif is_retried(job.state, outcome.code):
                self._failed_starts_s.setdefault(outcome.request_id, []).append(now_s)
            else:
                self._record_result(job, outcome, duties)

    def _record_result(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep an outcome for the master, unless it is the same as before."""
        self._failed_starts_s.pop(outcome.request_id, None)
        known = self.unpublished.get(outcome.request_id) or duties.lrm_status.results.get(outcome.request_id)
        still_runs = job.state == "watch" and outcome.code == "success" and known != "unknown"
        if outcome.holder and outcome.request_id not in duties.lrm_status.holders:
            self._new_holders[outcome.request_id] = outcome.holder
        elif outcome.code == known or still_runs:
            return
        self.unpublished[outcome.request_id] = outcome.code
        if outcome.is_absent:
            self._absent.add(outcome.request_id)

    def answer_frozen(self, duties: NodeDuties) -> None:
        """Answer the requests of frozen services that were stopped for the shutdown.

        If this node does not return, the master starts them elsewhere.
        """
        for sid, record in duties.local_records:
            id_ = record.request_id
            if record.state == "freeze" and sid in self.stopped_services and id_ not in duties.lrm_status.results:
                self.unpublished[id_] = "success"

    def _record_problem(self, job: Job, outcome: Outcome, duties: NodeDuties) -> None:
        """Keep why the job failed, for operators; forget a problem after a start, stop or check that succeeds."""
        if outcome.code == "success":
            is_resolved = outcome.started or job.state in {"watch", "request_stop", "stopped"}
            if is_resolved and (job.sid in self._new_problems or job.sid in duties.lrm_status.problems):
                self._new_problems[job.sid] = None
        elif outcome.problem:
            tries = job.tries + 1 if outcome.code == "retry" else 0
            self._new_problems[job.sid] = replace(outcome.problem, tries=tries)

    def _record_health(self, outcome: Outcome, duties: NodeDuties) -> None:
        record = duties.status.services.get(outcome.sid)
        if record and record.node == duties.node and outcome.health != self._get_health(record.request_id, duties):
            self._new_health[record.request_id] = outcome.health

    def _get_health(self, request_id: str, duties: NodeDuties) -> Mapping[str, Health]:
        return self._new_health.get(request_id, duties.lrm_status.health.get(request_id, {}))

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

    def restore_lost_status(self, published: LrmStatus, duties: NodeDuties) -> None:
        """Keep what was published before and is missing now, because the document was damaged.

        Otherwise requests would be executed again, and services restarted.
        """
        if lost := published.results.keys() - duties.lrm_status.results.keys():
            named = {record.request_id for record in duties.status.services.values()}
            self.unpublished = {**{id_: published.results[id_] for id_ in lost & named}, **self.unpublished}
        if lost := published.versions.keys() - duties.lrm_status.versions.keys():
            here = {sid for sid, _ in duties.local_records}
            self._started_versions = {**{sid: published.versions[sid] for sid in lost & here}, **self._started_versions}

    def select_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Select the job that has waited longest."""
        checks = sum(map(is_check, self.running.values()))
        can_spawn, can_check = len(self.running) - checks < MAX_WORKERS, checks < MAX_CHECKS
        waiting = list(self._waiting_jobs(duties, now_s, round_start_s))
        is_alone = all(is_check(job) or is_start(job) for job in waiting)  # otherwise starts would starve a stop
        can_start = can_spawn or (is_alone and self._count_free_starts(duties) > 0)
        self.waiting = [
            job for job in waiting if (can_check if is_check(job) else can_start if is_start(job) else can_spawn)
        ]
        self.ready_job = next((job for job in self.waiting if job.sid not in self._early_services), None)

    def select_stop(self, duties: NodeDuties, now_s: float) -> None:
        """Select a service to stop for the shutdown: in the reverse of the start order, and failed stops last."""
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
        self._watched_services.clear()
        for memory in (self.running, self.unpublished, self._last_started_s, self._kept_services, self._new_health):
            memory.clear()
        self._new_holders.clear()
        self._crashes.expiries_s.clear()
        self.start_gate = StartGate(self.node_checks)

    def _waiting_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> list[Job]:
        waiting_since_s: dict[tuple[str, str], float] = {}
        self._early_services.clear()
        self.start_gate.searches.clear()
        self.start_gate.checked.clear()
        jobs: list[tuple[float, int, Job]] = []
        for sid, record in duties.local_records:
            outcome = self.unpublished.get(record.request_id) or duties.lrm_status.results.get(record.request_id, "")
            executed = outcome != ""
            runs = (record.state, outcome) == ("started", "success")
            restart = runs and self._is_restart_due(sid, duties)
            is_awaited = runs and self.start_gate.is_check_due(sid, duties)
            is_awaited = is_awaited and is_ready(self._get_health(record.request_id, duties))
            check_due = restart or is_awaited or self._is_check_due(sid, record.state, outcome, round_start_s)
            if self._is_busy(sid) or (executed and not check_due):
                continue
            if self.stop_backoff.is_paused(sid, record.request_id, now_s):
                continue
            is_locked = self.busy.waiting.get(sid) == record.request_id
            if is_locked and round_start_s - self._last_started_s.get(sid, -inf) < self.timing.monitor_s:
                continue
            failed_starts_s = self._failed_starts_s.get(record.request_id, [])
            if failed_starts_s and self._last_started_s.get(sid, 0.0) >= round_start_s:
                continue  # a failed start is retried in the next round, not at once
            tries = len(failed_starts_s)
            crash_looping = len(self._crashes.list_counted(sid, now_s)) + 1 >= self.timing.crash_limit
            job = duties.make_job(
                sid, record, executed=executed, tries=tries, restart=restart, crash_looping=crash_looping
            )
            if job is None:
                continue
            if job.state == "watch" and sid not in self._watched_services:
                job = replace(job, is_exit_expected=True, crash_looping=False)
            since_s = self._waiting_since_s.get((sid, record.request_id), now_s)
            waiting_since_s[sid, record.request_id] = since_s
            paused_s = now_s - (failed_starts_s[-1] if failed_starts_s else since_s)
            pause_s = start_pause_s(self.timing, tries + (record.failed_cycles if job.state == "started" else 0))
            if duties.is_too_early(record) and now_s - since_s >= self.timing.lock_ttl_s:
                job = replace(job, is_target_overdue=True)
            if self.start_gate.must_wait(job, duties, now_s - since_s):
                self._early_services.add(sid)
                self._kept_services.discard(sid)
            elif paused_s < pause_s or (duties.is_too_early(record) and not job.is_target_overdue):
                self._early_services.add(sid)
            jobs.append((since_s, -duties.resource_or_default(sid).priority, job))
        self._waiting_since_s = waiting_since_s
        return [job for _, _, job in sorted(jobs, key=lambda entry: entry[:2])]

    def _is_check_due(self, sid: str, state: str, outcome: str, now_s: float) -> bool:
        return needs_monitoring(state, outcome) and now_s - self._last_started_s.get(sid, 0.0) >= self.timing.monitor_s

    def _is_restart_due(self, sid: str, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started."""
        resource = duties.resources.get(sid)
        version = self._started_versions.get(sid, duties.lrm_status.versions.get(sid, 0))
        return resource is not None and version < resource.restart_version

    def start_chosen(self, round_start_s: float, *, is_shutdown: bool = False) -> Job:
        """Mark the chosen job as running, and return it."""
        if self.chosen_job is None:
            raise RuntimeError("no job was chosen")
        is_urgent = is_shutdown and self.chosen_job.state not in {"started", "watch"}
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

    def results_to_publish(self, duties: NodeDuties) -> dict[str, str]:
        """All outcomes that the master may still need: those of request ids in the manager status."""
        named = {record.request_id for record in duties.status.services.values()}
        known = {**duties.lrm_status.results, **self.unpublished}
        return {request_id: code for request_id, code in sorted(known.items()) if request_id in named}

    def holders_to_publish(self, duties: NodeDuties) -> dict[str, str]:
        """The holders that belong to these outcomes."""
        known, results = {**duties.lrm_status.holders, **self._new_holders}, self.results_to_publish(duties)
        return {request_id: node for request_id, node in sorted(known.items()) if request_id in results}

    def not_running_to_publish(self, duties: NodeDuties) -> list[str]:
        """The requests among these outcomes whose new service was found not to run."""
        return sorted(self.results_to_publish(duties).keys() & {*duties.lrm_status.not_running, *self._absent})

    def health_to_publish(self, duties: NodeDuties) -> dict[str, dict[str, Health]]:
        """The health that belongs to this node's current requests."""
        known = {record.request_id: self._get_health(record.request_id, duties) for _, record in duties.local_records}
        return {request_id: dict(health) for request_id, health in known.items() if health}

    def versions_to_publish(self, duties: NodeDuties) -> dict[str, int]:
        """The versions with which this node's services were started."""
        known = {**duties.lrm_status.versions, **self._started_versions}
        return {sid: known[sid] for sid, _ in duties.local_records if known.get(sid)}

    def exits_to_publish(self, duties: NodeDuties) -> dict[str, int]:
        """How many times the services that are still configured have exited unexpectedly here."""
        counts = Counter(duties.lrm_status.exits) + self._new_exits
        return {key: count for key, count in sorted(counts.items()) if key.partition("/")[0] in duties.resources}

    def problems_to_publish(self, duties: NodeDuties) -> dict[str, Problem]:
        """The last problems with services that do not run, or cannot be monitored here."""
        known = {**duties.lrm_status.problems, **self._new_problems}
        elsewhere = {
            sid for sid, record in duties.status.services.items() if record.running and record.node != duties.node
        }
        kept = duties.status.services.keys() - elsewhere
        return {sid: problem for sid, problem in sorted(known.items()) if problem and sid in kept}

    def mark_published(self) -> None:
        """Clear what was not yet published. Outcomes left out belong to request ids that the master no longer uses."""
        self.unpublished.clear()
        self.start_gate.unpublished.clear()
        self._new_holders.clear()
        self._absent.clear()
        self._new_exits.clear()
        self._new_problems.clear()
        self.busy.unpublished.clear()
        self._new_health.clear()
        self._started_versions.clear()
