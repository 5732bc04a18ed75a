"""All that an LRM remembers of each of its services."""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.report_draft import ReportDraft
from hacore.core.documents.checks import STUCK, is_ready
from hacore.core.documents.lrm_status import NO_SERVICE_REPORT, LrmStatus, ServiceReport
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.manager import remedies
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Job, Outcome, Purpose
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.tables.gate_table import GATE

MAX_EARLY_CHECKS = 2
"""Per service and ``monitor_s``. Otherwise a crash loop, or false notices, would keep the LRM and the store busy."""


def is_retried(state: str, code: str) -> bool:
    """Whether a job with this outcome is executed again, instead of being answered.

    After a live move with an unknown outcome, the service may run on either node, so the master must get no answer.
    For a new service, it waits for a success, so one failed probe would keep that service down for good.
    """
    return code in {"retry", "busy", "held"} or (code == "unknown" and state in {"migrate", "new"})


class FailedAttempts(Struct, frozen=True):
    """The attempts at one request that have failed in a row. Another request does not wait for them."""

    request_id: str = ""
    count: int = 0
    last_s: float = -inf
    first_s: float = -inf

    def count_for(self, request_id: str) -> int:
        return self.count if request_id == self.request_id else 0

    def add(self, request_id: str, now_s: float) -> FailedAttempts:
        """Return the failures after one more."""
        count = self.count_for(request_id)
        return FailedAttempts(request_id, count + 1, now_s, self.first_s if count else now_s)


NO_FAILURES = FailedAttempts()


class ShutdownStop(Struct):
    """The stop of one service for the shutdown of its node."""

    is_attempted: bool = False
    began_s: float = inf
    """When the first attempt began."""
    has_failed: bool = False
    failed_s: float = -inf
    """When the last attempt has failed, unless a later one has succeeded."""
    is_hanging: bool = False
    """Whether a job of the service has been hanging for ``hang_limit_s``, so that no stop will end."""
    is_done: bool = False
    """Whether the stop has succeeded, and no worker has begun since. The proof calls this ``stopped_for_shutdown``."""
    is_arriving: bool = False
    """Whether the service was seen moving here during the shutdown."""

    @property
    def keeps_failing(self) -> bool:
        """Whether an attempt has failed long after the first one began. A mount may just have been busy."""
        return self.is_attempted and self.failed_s - self.began_s >= remedies.STUCK_AFTER_S


class LocalService(Struct):
    """One service in the memory of an LRM. Times are by the node's clock."""

    sid: str
    timing: Timing
    report: ReportDraft
    state: str = GATE.initial
    """In the gate table, as of the last selection of jobs."""
    verdict: str = "gate.due.ready"
    """The row of that table which has last let a due job pass, or has held it back."""

    job: Job | None = None
    """The job that has a worker. A service has at most one at a time."""
    job_began_s: float = 0.0
    """When the round began that started its last worker."""
    is_copy_stopping: bool = False
    """Whether a second copy is being stopped, so that the service must get no worker."""
    is_kept: bool = False
    """Whether its last job was a start or a check, so that it is kept running without the master. The proof calls
    this ``kept``."""

    due_request: str | None = None
    """The request id of the record whose job waits. A check with a withheld start does not end that wait."""
    due_since_s: float = inf
    queued_s: float = inf
    """Since when that job has its place in the queue for a worker. A job that the gate blocks has none."""
    is_start_due: bool = False
    """Whether the last job has left it down without an answer, so that the master will request no start."""
    searched_request: str | None = None
    """The request id of the start before which the service was searched for."""
    was_found_running: bool = False
    """The answer of that search."""

    checked_s: float = 0.0
    """From when the time until its next check counts: ``job_began_s``, or -inf if it may have ended since."""
    notices_s: list[float] = []
    """When notices of its exit have made a check due."""
    is_self_reporting: bool = False
    """Whether it cannot fail without a notice, and has had none since its last job began."""
    confirmed_until_s: float = -inf
    """Until when the last outcome counts as evidence that it runs."""

    # The number of its crashes is in the documents, because that must follow the service to its next node.
    is_watched: bool = False
    """Whether an exit is a crash: this LRM has handled the service, and has not stopped it or found it locked."""
    run_began_s: float | None = None
    """When it was last started here, or found to have crashed."""
    crashed_s: float | None = None
    """When its last crash was found here, until it is started again or stopped."""
    failed_s: float = -inf
    """When it has last crashed or failed to start here. The service may have tried other nodes since."""
    failed_starts: FailedAttempts = NO_FAILURES
    """Since the last answer for the master. They include the other jobs that :func:`is_retried` repeats."""
    failed_stops: FailedAttempts = NO_FAILURES
    """Set only if its last job could not stop it."""
    has_stuck_part: bool = False
    """Whether that is because the stop of one of its parts has failed, and not a flush or a live move."""
    locked_request: str | None = None
    """The request id of its last job, if that has found it locked outside hacore."""
    shutdown_stop: ShutdownStop = field(default_factory=ShutdownStop)

    def get_crash_limit(self, duties: NodeDuties) -> int:
        return duties.resource_or_default(self.sid).crash_limit or self.timing.crash_limit

    def is_exit_new(self, loop: CrashLoop) -> bool:
        """Whether an exit that a job finds now is another crash, because the service is not known to be down."""
        return self.is_watched and not loop.is_down and not self.failed_starts.count

    def is_known_down(self, duties: NodeDuties) -> bool:
        """Whether a crash was found, and no restart has followed."""
        return self.is_start_due or self.report.get_crash_loop(duties).is_down

    def is_check_due(self, duties: NodeDuties, now_s: float) -> bool:
        interval_s = self.timing.monitor_s
        if self.is_self_reporting:
            resource = duties.resource_or_default(self.sid)
            # A new health check or declaration begins with the next probe.
            if not (resource.health or resource.member_health or resource.proposed_holds):
                interval_s = self.timing.search_s
        return now_s - self.checked_s >= interval_s

    # -------------------------------------------------------------------------------------------------- workers

    def record_due(self, request_id: str, now_s: float) -> None:
        """Begin the wait of a due job, unless it has begun already."""
        if request_id != self.due_request:
            self.due_request = request_id
            self.due_since_s = now_s
            self.queued_s = inf

    def begin_job(self, job: Job, round_start_s: float) -> None:
        """Record that a worker begins, after which the service may run again."""
        self.job = job
        self.job_began_s = round_start_s
        self.checked_s = round_start_s
        self.is_self_reporting = True  # already now, because a notice may precede the outcome
        self.is_kept = job.wants_running
        self.shutdown_stop.is_done = False
        if job.purpose is Purpose.SHUTDOWN:
            self.shutdown_stop.is_attempted = True
            self.shutdown_stop.began_s = min(self.shutdown_stop.began_s, round_start_s)

    def forget_job(self) -> None:
        """Forget a job that will have no outcome. It is selected again at once."""
        self.job = None
        self.is_self_reporting = False
        self.checked_s = -inf  # or else the rounds in between would seem to work

    def record_kill(self) -> None:
        """Forget the worker and all evidence, because the LRM kills the service."""
        self.forget_job()
        self.is_kept = False
        self.is_start_due = False
        self.is_watched = False
        self.crashed_s = None
        self.run_began_s = None
        self.confirmed_until_s = -inf
        self.searched_request = None
        self.report.forget_outcomes()

    def record_exit_notice(self, now_s: float) -> None:
        """Make a check of the service due, because it may have exited."""
        self.is_self_reporting = False
        recent_s = [at_s for at_s in self.notices_s if now_s - at_s < self.timing.monitor_s]
        if self.is_kept and len(recent_s) < MAX_EARLY_CHECKS:
            self.notices_s = [*recent_s, now_s]
            self.checked_s = -inf
        # The next check is expected now, because the kernel may no longer watch the service after a notice.
        self.confirmed_until_s = min(self.confirmed_until_s, now_s + self.timing.overdue_s)

    # ------------------------------------------------------------------------------------------------- outcomes

    def end_job(self, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Record the outcome of the service's worker."""
        job = self.job
        if job is None or job.request_id != outcome.request_id:
            return  # an exception has interrupted the spawn of its worker, or the recording of an earlier outcome
        self.job = None
        self.is_start_due = outcome.code == "held"
        if not self.is_start_due:
            self.due_request = None
        self._record_evidence(job, outcome, now_s)
        self._record_obstacle(outcome, now_s)
        stops = self.failed_stops
        if outcome.problem and stops.count and now_s - stops.first_s >= remedies.STUCK_AFTER_S:
            outcome = replace(outcome, problem=replace(outcome.problem, is_lasting=True))
        self.report.record_outcome(job, outcome, duties, now_s)
        self._record_run(job, outcome, duties, now_s)
        self._settle_request(job, outcome, duties, now_s)

    def _record_evidence(self, job: Job, outcome: Outcome, now_s: float) -> None:
        """Let the outcome count until the next check is overdue, if it shows which parts of the service run."""
        if not (outcome.is_self_reporting and is_ready(outcome.health)):  # no notice ends the pause of a repair
            self.is_self_reporting = False
        self.confirmed_until_s = -inf
        runs = not outcome.busy.is_paused if outcome.busy else outcome.code == "success"
        shows_failed_part = outcome.code == "held" and not is_ready(outcome.health)
        if (runs or shows_failed_part) and job.wants_running:
            interval_s = self.timing.search_s if self.is_self_reporting else self.timing.monitor_s
            # The evidence expires because a node that could start no thread once showed its dead service as running.
            self.confirmed_until_s = now_s + interval_s + self.timing.overdue_s

    def _record_obstacle(self, outcome: Outcome, now_s: float) -> None:
        """Record whether the job could not stop the service, or found it locked."""
        is_stuck = outcome.code == "stuck" or (outcome.problem and outcome.problem.is_cleanup)
        self.failed_stops = self.failed_stops.add(outcome.request_id, now_s) if is_stuck else NO_FAILURES
        self.has_stuck_part = bool(is_stuck) and any(part.state == STUCK for part in outcome.health.values())
        is_locked = outcome.code == "busy" and outcome.busy
        self.locked_request = outcome.request_id if is_locked else None

    def _record_run(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Count an unexpected exit if the job has found one."""
        is_further_part = self.is_watched and job.is_start_withheld and outcome.failed_member != ""
        is_new = is_further_part or self.is_exit_new(self.report.get_crash_loop(duties))
        has_crashed = is_new and _has_found_exit(job, outcome)
        if has_crashed:
            self.report.count_exit(outcome.failed_member)
        if has_crashed or (job.wants_running and outcome.code in {"retry", "failed", "wrong_node"}):
            self.failed_s = now_s
        is_own_stop = job.state in {"relocate", "request_stop"}  # even a stop that fails may end a part
        # A backup removes its lock before it starts the service again.
        self.is_watched = not (is_own_stop or outcome.busy)
        if job.wants_running:
            self._follow_crash_loop(outcome, duties, now_s, has_crashed=has_crashed)
        else:
            self.run_began_s = None
            self.crashed_s = None

    def _follow_crash_loop(self, outcome: Outcome, duties: NodeDuties, now_s: float, *, has_crashed: bool) -> None:
        """Add a crash to those in a row, or end their count after a stable run."""
        runs = outcome.code == "success"
        loop = self.report.get_crash_loop(duties)
        run_s = 0.0 if self.run_began_s is None else now_s - self.run_began_s
        # Without the time that its health check needs, a service that is slow to fail would seem stable each time.
        working_s = run_s - outcome.detection_s
        if has_crashed or outcome.started or loop.is_down or self.run_began_s is None:
            self.run_began_s = now_s
        if has_crashed:
            part = outcome.failed_member or self.sid
            cause = outcome.problem.reason if outcome.problem else Reason(Cause.FAILED, part, "it has exited")
            loop = remedies.add_crash(loop, cause, run_s, self.get_crash_limit(duties))
            loop = replace(loop, is_down=not (runs or outcome.started))
            self.crashed_s = now_s
        elif outcome.started or (runs and loop.is_down):
            loop = replace(loop, is_down=False)
        elif runs and is_ready(outcome.health) and working_s >= remedies.find_stable_run_s(loop, self.timing):
            loop = CrashLoop()
        if not loop.is_down:
            self.crashed_s = None
        self.report.record_crash_loop(loop, duties)

    def _settle_request(self, job: Job, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Answer the job's request, or note that it must be executed again."""
        stop = self.shutdown_stop
        purpose = job.purpose
        if outcome.code == "held":
            return
        if outcome.code == "busy":
            if not outcome.busy:  # the worker has only cleared the way for a stop
                stop.is_attempted = False
            elif outcome.busy.is_upgrade and purpose is Purpose.SHUTDOWN:
                # The stops after this one in the order must wait, too, but not the moves of other services.
                stop.is_attempted = False
                stop.has_failed = True
                stop.began_s = inf  # the wait for the upgrade is no part of the time for attempts
        elif purpose is Purpose.UPKEEP:
            self._settle_upkeep(outcome, duties, now_s)
        elif purpose is Purpose.SHUTDOWN:
            if outcome.code == "success":
                stop.is_done = True
                stop.failed_s = -inf
            else:
                stop.has_failed = True
                stop.failed_s = now_s
        elif is_retried(job.state, outcome.code):
            self.failed_starts = self.failed_starts.add(outcome.request_id, now_s)
        else:
            self.failed_starts = NO_FAILURES
            self.report.record_result(job, outcome)

    def _settle_upkeep(self, outcome: Outcome, duties: NodeDuties, now_s: float) -> None:
        """Count a failed start as one of the master's last request."""
        record = duties.status.services.get(self.sid)
        if outcome.code == "success":
            self.failed_starts = NO_FAILURES
        elif record and outcome.code in {"retry", "failed"}:
            self.failed_starts = self.failed_starts.add(record.request_id, now_s)
            self.is_start_due = True


def _has_found_exit(job: Job, outcome: Outcome) -> bool:
    """Whether the job has found that its service, or a member, has ended without a request."""
    if outcome.code == "held" or (outcome.started and job.purpose is Purpose.UPKEEP):
        return True
    if outcome.code == "success":
        return outcome.failed_member != ""
    if outcome.has_start_timed_out:
        return False
    is_intended = job.restart or outcome.holder or (outcome.is_aborted and not outcome.failed_member)
    return job.state == "watch" and outcome.code in {"down", "failed"} and not is_intended


class LocalServices(dict[str, LocalService]):
    """The services of one LRM by id, in the order in which their last workers began. A lookup adds a missing one."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._published = LrmStatus()
        """The status that the LRM has last read or written."""

    def __missing__(self, sid: str) -> LocalService:
        self[sid] = LocalService(sid, self._timing, ReportDraft(sid, self._published))
        return self[sid]

    @property
    def running(self) -> dict[str, Job]:
        """The jobs that have a worker, by service."""
        return {sid: service.job for sid, service in self.items() if service.job}

    def begin_job(self, job: Job, round_start_s: float) -> None:
        self[job.sid].begin_job(job, round_start_s)
        self[job.sid] = self.pop(job.sid)

    def forget_removed(self, duties: NodeDuties) -> None:
        """Forget the services that have neither a record nor a worker, and the failures of requests that have ended."""
        for sid, service in list(self.items()):
            record = duties.status.services.get(sid)
            if record is None or record.request_id != service.failed_starts.request_id:
                service.failed_starts = NO_FAILURES
            if record or service.job:
                continue
            del self[sid]
            if service.is_copy_stopping or service.report != ReportDraft(sid, self._published):
                self[sid] = LocalService(sid, self._timing, service.report, is_copy_stopping=service.is_copy_stopping)

    # -------------------------------------------------------------------------------------------- their reports

    @property
    def has_news(self) -> bool:
        """Whether the LRM's status must be written."""
        return any(service.report.has_news for service in self.values())

    @property
    def unpublished_results(self) -> dict[str, str]:
        """The outcomes for the master, by request id."""
        results = {}
        for service in self.values():
            for request_id, fields in service.report.answer_changes.items():
                if "result" in fields:
                    results[request_id] = fields["result"]
        return results

    def list_unconfirmed(self, duties: NodeDuties, now_s: float) -> list[str]:
        """Return the request ids of the services that are published as running, without evidence that still counts."""
        return [
            record.request_id
            for sid, record in duties.local_records
            if (record.state, duties.lrm_status.get_answer(record.request_id).result) == ("started", "success")
            and self[sid].confirmed_until_s < now_s
        ]

    def list_reports(self) -> dict[str, ServiceReport]:
        """Return the newest report on each service, published or not."""
        return self._published.services | {sid: service.report.newest for sid, service in self.items()}

    def note_obsolete_problems(self, duties: NodeDuties) -> None:
        """Mark the published problems of services that run elsewhere for removal."""
        # Otherwise a problem that an idle LRM has left would seem to be that of the service's next start here.
        for sid in filter(duties.runs_elsewhere, self._published.problems):
            self[sid].report.discard_published_problem()

    def withdraw_earlier_boot(self) -> None:
        """Withdraw what has ended with the boot that the published status is from."""
        for sid, report in self._published.services.items():
            if report.problem or report.has_holds:
                self[sid].report.withdraw_earlier_boot()

    def repeat_results(self, outcomes: Collection[Outcome]) -> None:
        """Have these outcomes published, even if the earlier boot has published the same."""
        for outcome in outcomes:
            draft = self[outcome.sid].report
            if outcome.code == draft.get_answer(outcome.request_id).result:
                draft.change_answer(outcome.request_id, result=outcome.code)

    def follow_status(self, duties: NodeDuties) -> None:
        """Take the status that was read. Keep the outcomes and versions that it has lost, because it was damaged.

        Otherwise requests would be executed again, and services restarted.
        """
        earlier = self._published
        if earlier is duties.lrm_status:
            return
        self._published = duties.lrm_status
        for service in self.values():
            service.report.published = duties.lrm_status
        for sid, record in duties.status.services.items():
            version = earlier.get_report(sid).version
            is_version_lost = version and not self._published.get_report(sid).version
            if is_version_lost and record.node == duties.node and "version" not in self[sid].report.changes:
                self[sid].report.change(version=version)
            result = earlier.get_answer(record.request_id).result
            is_result_lost = result and not self._published.get_answer(record.request_id).result
            if is_result_lost and not self[sid].report.get_answer(record.request_id).result:
                self[sid].report.change_answer(record.request_id, result=result)

    def make_reports(self, duties: NodeDuties) -> dict[str, ServiceReport]:
        """Return the published reports with all changes, and without what is no longer needed."""
        sids = {*self, *self._published.services}
        for sid, record in duties.status.services.items():
            if record.request_id in self._published.answers:
                sids.add(sid)
        reports = {}
        for sid in sorted(sids):
            draft = self[sid].report if sid in self else ReportDraft(sid, self._published)
            if (report := draft.make_report(duties)) != NO_SERVICE_REPORT:
                reports[sid] = report
        return reports

    def mark_published(self, status: LrmStatus) -> None:
        self._published = status
        for sid, service in self.items():
            service.report = ReportDraft(sid, status)
