"""The LRM's jobs: which are due, and in which order those that pass the gate get a worker."""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties, is_check, needs_monitoring
from hacore.core.daemons.gate import Gate, GateTurn
from hacore.core.daemons.local_checks import NodeChecks
from hacore.core.daemons.local_service import LocalService, LocalServices
from hacore.core.daemons.shutdown import ShutdownStops
from hacore.core.documents.checks import is_ready
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import MAX_PROBES, ExitNotice, Job, Outcome, Purpose, ServiceNews
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables.gate_table import GATE

MIN_BATCH_SIZE = 5
"""The fewest running jobs whose outcomes are published together."""
SLOW_JOB_S = 10.0
"""A job that takes longer may hang until its timeout. Jobs of healthy services then get a further worker."""


class JobQueue:
    """Selects the jobs of one LRM: for the master's requests, for the shutdown, and for the upkeep without a master."""

    def __init__(self, services: LocalServices, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        self.services = services
        self.timing = timing
        self.node_checks = NodeChecks(timing)
        self.gate = Gate((tables or {}).get(GATE.name, GATE))
        self.stops = ShutdownStops(services)
        self.other_owners: Mapping[str, str] = {}
        """For the services that must not start here yet: the node on which each may run, or ""."""
        self._held: list[GateTurn] = []
        """The turns of the last selection whose jobs are held."""
        self.waiting: list[Job] = []
        """The due jobs for which a worker is free: untried services first, then by waiting time and priority."""
        self._ready: list[Job] = []
        """Those of them that have passed the gate."""
        self.upkeep_job: Job | None = None
        """Starts a service of this node again if it has crashed, without a request of the master."""
        self.chosen_job: Job | None = None
        self.further_jobs: list[Job] = []
        """The jobs that were chosen together with that one."""
        self.starting: Job | None = None
        """The job whose worker is being started."""
        self.outcomes: tuple[ServiceNews, ...] = ()
        """Collected outcomes and notices that are not yet recorded."""

    @property
    def ready_job(self) -> Job | None:
        """The next job for a request of the master."""
        return self._ready[0] if self._ready else None

    # --------------------------------------------------------------------------------------------- running jobs

    def record_outcomes(self, outcomes: tuple[ServiceNews, ...], duties: NodeDuties, now_s: float) -> None:
        """Process the outcomes of finished workers, and exit notices."""
        self.services.note_obsolete_problems(duties)
        for outcome in outcomes:
            service = self.services[outcome.sid]
            service.report.record_health(outcome.health, duties)
            if isinstance(outcome, ExitNotice):
                service.record_exit_notice(now_s)
            elif isinstance(outcome, Outcome):
                service.end_job(outcome, duties, now_s)

    def record_kill(self) -> None:
        """Forget all workers and their outcomes, and check the services as soon as the node is guarded again."""
        self.outcomes = ()
        for service in self.services.values():
            service.record_kill()
        self._held = []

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
            and duties.lrm_status.get_answer(job.request_id).result == "success"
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
            service = self.services[job.sid]
            record = duties.status.services[job.sid]
            turn = GateTurn(service, record, duties, self.node_checks, now_s, now_s, Purpose.SHUTDOWN, job)
            return free[duties.find_pool(job)] > 0 and self.gate.would_pass(turn)

        self.stops.select(duties, can_begin)

    def select_upkeep(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Select the service whose check is most overdue, of those that were started when the status was last read."""
        turns = self._run_turns(Purpose.UPKEEP, duties, now_s, round_start_s)
        ready = [turn for turn in turns if turn.service.state == "ready"]
        self.upkeep_job = None
        if ready and len(self._list_recent(now_s)) < MAX_PROBES:
            self.upkeep_job = min(ready, key=lambda turn: turn.service.checked_s).job

    def end_upkeep(self) -> None:
        """Start no service without a request any more: unguarded, this node may lose any of them."""
        for service in self.services.values():
            service.is_kept = False

    def select_jobs(self, duties: NodeDuties, now_s: float, round_start_s: float) -> None:
        """Take the services through the gate, and put their jobs in order."""
        turns = self._run_turns(Purpose.REQUEST, duties, now_s, round_start_s)
        self._held = [turn for turn in turns if turn.service.state == "held"]
        self.waiting = self._rank([turn.job for turn in turns], duties, now_s)
        self._ready = [job for job in self.waiting if self.services[job.sid].state == "ready"]

    def _run_turns(self, purpose: Purpose, duties: NodeDuties, now_s: float, round_start_s: float) -> list[GateTurn]:
        """Give a turn to each service with news, and return the turns whose jobs are ready or held."""
        add_due_job = self._add_upkeep if purpose is Purpose.UPKEEP else self._add_requested_job
        turns = []
        for sid, record in duties.local_records:
            service = self.services[sid]
            if service.job and service.state == "working":
                continue
            turn = GateTurn(service, record, duties, self.node_checks, now_s, round_start_s, purpose, None)
            turn.other_owner = self.other_owners.get(sid)
            if not service.job:
                add_due_job(turn)
                if turn.due_job is None and service.state == "settled":
                    continue
            self.gate.run_turn(turn)
            if service.state in {"ready", "held"}:
                service.queued_s = min(service.queued_s, now_s)
                turns.append(turn)
            else:
                service.queued_s = inf  # otherwise a job that is repeated would overtake those that are new
        return turns

    def _rank(self, jobs: list[Job], duties: NodeDuties, now_s: float) -> list[Job]:
        """Return the jobs for which a worker is free, in their order. A pool whose jobs are all slow has one more."""
        if not jobs:
            return []
        free = duties.count_free_workers(self.services.running.values())
        without_spare = {*map(duties.find_pool, self._list_recent(now_s))}
        ranked = []
        for job in jobs:
            pool = duties.find_pool(job)
            turn = self.services[job.sid].queued_s
            if not free[pool]:
                is_brief = job.state != "migrate" or job.request_id in duties.cancelled_moves
                if pool in without_spare or not is_brief:
                    continue
                # A spare worker takes the newest job: the older ones may share the cause that makes the others slow.
                turn = -turn
            has_failed = job.tries > 0 or duties.status.services[job.sid].has_failed_starts
            ranked.append((has_failed, turn, -duties.resource_or_default(job.sid).priority, job.sid, job))
        return [entry[-1] for entry in sorted(ranked)]

    # ------------------------------------------------------------------------------------------------- due jobs

    def _add_requested_job(self, turn: GateTurn) -> None:
        """Add the job for a request without an answer, or for a check, repair or restart that is due."""
        service = turn.service
        record = turn.record
        duties = turn.duties
        if record.state == "started" and service.shutdown_stop.is_attempted:  # during the drain after a failed stop
            return
        report = service.report
        result = report.get_answer(record.request_id).result
        restart = False
        if result:
            if not needs_monitoring(record.state, result):
                return
            runs = record.state == "started" and result == "success"
            restart = runs and self._is_restart_due(service, duties)
            is_awaited = runs and report.is_awaited(duties) and is_ready(report.get_answer(record.request_id).health)
            turn.is_check_due = not restart and (is_awaited or service.is_check_due(duties, turn.round_start_s))
            if not (restart or turn.is_check_due or service.is_start_due):
                return
        elif record.state == "started" and (service.is_start_due or not service.is_watched):
            # An update during a group's pause ends with a new request, while the earlier members still run.
            turn.is_check_due = service.is_known_down(duties) and service.is_check_due(duties, turn.round_start_s)
        tries = service.failed_starts.count_for(record.request_id)
        if job := duties.make_job(service.sid, record, executed=result != "", tries=tries, restart=restart):
            service.record_due(record.request_id, turn.now_s)
            turn.due_job = self._add_limits(job, turn)

    def _add_upkeep(self, turn: GateTurn) -> None:
        """Add the job that checks a kept service without the store, and restarts it."""
        service = turn.service
        if turn.record.state != "started" or not service.is_kept:
            return
        turn.is_check_due = turn.now_s - service.checked_s >= self.timing.monitor_s
        is_due = turn.is_check_due or service.is_start_due
        if is_due and (job := turn.duties.make_job(service.sid, turn.record, executed=False, tries=0)):
            service.record_due(job.request_id, turn.now_s)
            turn.due_job = replace(job, request_id=Purpose.UPKEEP.make_request_id(service.sid))

    def _add_limits(self, job: Job, turn: GateTurn) -> Job:
        """Return the job with the consequences of one more crash, or of a live move that has waited too long."""
        service = turn.service
        if turn.duties.is_too_early(turn.record):
            is_overdue = turn.record.cancellation != "" or turn.waited_s >= self.timing.lock_ttl_s
            return replace(job, is_target_overdue=is_overdue)
        if job.state == "watch" and not service.is_watched:
            return replace(job, is_exit_expected=True)
        loop = service.report.get_crash_loop(turn.duties)
        if not loop.is_down and (loop.crashes + 1) % service.get_crash_limit(turn.duties) == 0:
            return replace(job, crash_looping=True)
        return job

    def _is_restart_due(self, service: LocalService, duties: NodeDuties) -> bool:
        """Whether an operator has requested a restart since the service was started, and a start could follow."""
        return service.report.is_restart_requested(duties) and not self.node_checks.find_failing(service.sid)

    # ---------------------------------------------------------------------------------- what held starts wait for

    def list_searches(self) -> list[Job]:
        """Return the requested starts that wait for a search."""
        return [turn.job for turn in self._held if turn.job.state == "started" and turn.find_search()]

    def record_searches(self, answers: Mapping[str, str], duties: NodeDuties) -> None:
        """Keep the answers for this node's current requests."""
        for sid, record in duties.local_records:
            if answer := answers.get(record.request_id):
                self.services[sid].searched_request = record.request_id
                self.services[sid].was_found_running = answer == "running"

    def list_unchecked(self) -> list[Job]:
        """Return the requested starts that need node checks, and still wait for these or for their search."""
        return [turn.job for turn in self._held if turn.is_unchecked()]

    def list_down(self) -> list[str]:
        """Return the services that a node check keeps down while it does not pass.

        One whose search has failed counts, too. That is not repeated, so the service would wait without any warning.
        """
        sids = {turn.job.sid for turn in self._held if turn.is_unchecked() and turn.is_searched()}
        sids.update(sid for sid, service in self.services.items() if service.is_start_due)
        return sorted(sids)

    # ---------------------------------------------------------------------------------------- starting workers

    def choose_ready_job(self, duties: NodeDuties) -> None:
        """Choose the ready job, with those that can be spawned together with it."""
        self.chosen_job = self.ready_job
        self.further_jobs = self._list_batch(duties)

    def _list_batch(self, duties: NodeDuties) -> list[Job]:
        """Return the other ready jobs for which a worker is free. A read for each would make a slow store their limit.

        A live move is spawned alone, as in the model.
        """
        if self.ready_job is None or self.ready_job.state == "migrate":
            return []
        free = duties.count_free_workers([*self.services.running.values(), self.ready_job])
        batch = []
        for job in self._ready[1:]:
            pool = duties.find_pool(job)
            if job.state == "migrate":  # it keeps its place in the queue
                free[pool] -= 1
            elif free[pool] > 0:
                free[pool] -= 1
                batch.append(job)
        return batch

    def forget_chosen(self) -> None:
        """Forget the jobs that were chosen but not spawned; they are selected again if they are still due."""
        self.chosen_job = None
        self.further_jobs = []
        if self.starting:
            self.services[self.starting.sid].forget_job()
            self.starting = None

    def start(self, job: Job, duties: NodeDuties, round_start_s: float, *, is_shutdown: bool = False) -> Job:
        """Mark the job as running, and return it as its worker must get it."""
        if is_shutdown and job.state not in {"started", "watch", "stopped"}:
            job = replace(job, is_urgent=True)
        if job.state == "relocate" and self.node_checks.find_failing(job.sid):
            job = replace(job, has_failing_check=True)
        service = self.services[job.sid]
        if job.wants_running and service.is_known_down(duties):
            job = replace(job, is_known_down=True)
        if not job.is_start_withheld:  # only now, because that write would otherwise delay the job
            service.report.record_wait(None, duties)
        self.starting = job
        self.services.begin_job(job, round_start_s)
        return job
