"""The shutdown of a node: when and in which order its LRM stops services, and how long its CRM stays for others."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from math import inf

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.local_service import LocalServices
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.lrm_status import ServiceReport, lrm_of
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import has_departed
from hacore.core.protocol.job_requests import HangingJob, HangSubject, Job
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.tables import INACTIVE_STATES
from hacore.interlock.locks import Lock, agent_lock_key

MAX_GUARD_ATTEMPTS = 3
"""For how many rounds an unguarded LRM that shuts down tries to reach the store, its watchdog and its lock."""
PEER_DELAY_S = 3.0
"""How much later the shutdown of another node may begin, if all are switched off at once."""
_STATES_BEFORE_LEAVING = frozenset({"migrate", "relocate", "request_start_balance", "request_stop"})


class LrmShutdown:
    """The progress of an LRM's shutdown: whether services can still move away, and its attempts to be guarded."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node = node
        self._timing = timing
        self.has_drain_failed = False
        """Whether the services can no longer move away."""
        self.is_stop_overdue = False
        """Whether a stop has kept stopped services waiting. The node may never leave, so they must move away."""
        self.is_leaving = False
        """See :attr:`LrmStatus.is_leaving`."""
        self.awaits_operator = False
        """Whether a service must not be stopped for a failover, because of a side effect that no service owns."""
        self._delayed_since_s = inf
        """Since when a stopped service waits for another stop, without a drain in progress."""
        self._patience_s = timing.lock_ttl_s
        """For how long it waits. The time doubles, because a drain that finds no node may be repeated for ever."""
        self._moved_s = inf
        """When a move was last in progress, or else when the shutdown began."""
        self._expected_s = inf
        """When the master was last seen to have a move in hand, or else when the shutdown was requested."""
        self.requested_s = inf
        """When the LRM has learned of the shutdown."""
        self._guard_attempts = 0
        """How many rounds have ended without a watchdog since the shutdown was requested."""
        self._report_attempts = 0
        """How many of them have ended after the last stop."""

    @property
    def has_guard_attempts_left(self) -> bool:
        return self._guard_attempts < MAX_GUARD_ATTEMPTS

    @property
    def has_report_attempts_left(self) -> bool:
        return self._report_attempts < MAX_GUARD_ATTEMPTS

    def count_unguarded_round(self, *, has_stops_left: bool) -> None:
        self._guard_attempts += 1
        if not has_stops_left:
            self._report_attempts += 1

    def end_guard_attempts(self) -> None:
        self._guard_attempts = MAX_GUARD_ATTEMPTS

    def record_request(self, duties: NodeDuties, now_s: float) -> None:
        """Note that the shutdown is requested, in each round from then on."""
        self.requested_s = min(self.requested_s, now_s)
        self._expected_s = min(self._expected_s, now_s)
        if duties.shutdown_policy == "migrate":
            self.is_leaving = True

    def awaits_peers(self, snapshot: Snapshot, duties: NodeDuties, now_s: float) -> bool:
        """Whether the moves should not begin yet, because their targets may be about to shut down, too.

        Otherwise a patch run that reboots all nodes would start a database on each of them in turn.
        """
        is_early = self.is_leaving and now_s - self.requested_s < PEER_DELAY_S
        return is_early and duties.has_active_services() and self._has_target(snapshot)

    def awaits_arrival(self, duties: NodeDuties, now_s: float) -> bool:
        """Whether the shutdown should not begin yet, because a live move brings a service here.

        The master recovers that service only if this LRM has taken it over, which it does not during a shutdown.
        """
        is_arriving = any(
            record.arrived or (record.state, record.target) == ("migrate", self._node) for _, record in duties.records
        )
        return is_arriving and now_s - self.requested_s < self._timing.lock_ttl_s

    def observe_stops(self, now_s: float, *, is_delaying: bool) -> None:
        """Begin a drain if a stop has been delaying other services for at least as long as a failover would take."""
        is_draining = self.is_stop_overdue and not self.has_drain_failed
        is_due = is_delaying and not is_draining
        self._delayed_since_s = min(self._delayed_since_s, now_s) if is_due else inf
        if now_s - self._delayed_since_s >= self._patience_s:
            self.is_stop_overdue = True
            self.is_leaving = True
            self.has_drain_failed = False
            self._expected_s = now_s
            self._moved_s = self._delayed_since_s = inf
            self._patience_s = min(2 * self._patience_s, self._timing.max_start_pause_s)

    def observe_unowned(
        self, duties: NodeDuties, reports: Mapping[str, ServiceReport], signals: Collection[str]
    ) -> None:
        """Drain the node, instead of stopping a service that the master would not start elsewhere."""
        states = {duties.status.services[sid].state for sid in duties.find_unowned(reports)}
        self.awaits_operator = not (duties.policy_freezes(signals) or states.issubset(INACTIVE_STATES))

    def observe_drain(self, snapshot: Snapshot, duties: NodeDuties, running: Mapping[str, Job], now_s: float) -> None:
        """Give up the moves if they have stalled or have no target, according to the last documents, however old."""
        failed = {sid for sid, record in duties.local_records if record.failed_target}  # retries are no progress
        moves = (job for job in running.values() if job.state in {"migrate", "relocate"})
        is_moving = any(not job.tries and job.sid not in failed for job in moves)
        self._moved_s = now_s if is_moving or self.awaits_operator else min(self._moved_s, now_s)
        is_stalled = now_s - self._moved_s > self._timing.lock_ttl_s + self._timing.isolation_s
        if is_moving or self.awaits_operator:
            self._expected_s = now_s
        # The master may find no node, or there may be no master or no store. The LRM need not tell these apart.
        is_unanswered = now_s - self._expected_s > PEER_DELAY_S + self._timing.offline_s
        if is_stalled or is_unanswered or not (is_moving or self._has_target(snapshot)):
            self.has_drain_failed = True

    def observe_requests(self, duties: NodeDuties, now_s: float) -> None:
        """Keep waiting while documents that were just read have a move, a stop for one, or a retry that is to come."""
        for _, record in duties.local_records:
            is_retried = record.failed_target and not record.is_move_held
            if record.state in _STATES_BEFORE_LEAVING or is_retried:
                self._expected_s = now_s

    def _has_target(self, snapshot: Snapshot) -> bool:
        """Whether another node is online, and stays."""
        for node, state in status_summary_of(snapshot).nodes.items():
            if node != self._node and state == "online" and not has_departed(snapshot, node):
                lrm = lrm_of(snapshot, node)
                if lrm.mode != "shutdown" and not lrm.is_leaving:
                    return True
        return False

    def observe_deadline(self, remaining_s: float) -> None:
        """Give up the moves if the watchdog's deadline is so near that the services may soon be killed."""
        if remaining_s < (self._timing.watchdog_s + self._timing.kill_s) / 2:
            self.has_drain_failed = True


class ShutdownStops(Struct):
    """Selects the stops of a node's services for its shutdown. ``running`` are the services that have a worker."""

    _services: LocalServices
    next_job: Job | None = None
    """Stops one more service."""

    @property
    def stopped(self) -> set[str]:
        return {sid for sid, service in self._services.items() if service.shutdown_stop.is_done}

    @property
    def has_begun(self) -> bool:
        return any(service.shutdown_stop.is_attempted for service in self._services.values())

    def _is_attempted(self, job: Job) -> bool:
        return self._services[job.sid].shutdown_stop.is_attempted

    def select(self, duties: NodeDuties, can_begin: Callable[[Job], bool]) -> None:
        """Select the next stop: in the reverse of the start order, and failed stops last."""
        self._forget_early_stops(duties)
        if self._is_hopeless(duties):  # the attempts of two services could overlap for ever
            self.next_job = None
            return
        untried = self.find_untried(duties, self._services.running)
        stopped = self.stopped
        stops = [
            job
            for job in duties.shutdown_jobs
            if job.sid not in stopped and can_begin(job) and untried.isdisjoint(duties.dependents.get(job.sid, ()))
        ]
        self.next_job = min(stops, key=self._is_attempted, default=None)

    def _forget_early_stops(self, duties: NodeDuties) -> None:
        """Have a service stopped again after its arrival by a live move, because the first stop may have missed it."""
        for sid in duties.possibly_running:
            service = self._services[sid]
            stop = service.shutdown_stop
            if duties.status.services[sid].node != duties.node:
                stop.is_arriving = True
            elif stop.is_arriving and not service.job:
                stop.is_arriving = False
                stop.is_done = False
                stop.is_attempted = False
                stop.began_s = inf

    def report(self, duties: NodeDuties) -> None:
        """Answer the requests of frozen services that were stopped for the shutdown, and list the other such services.

        If this node does not return, the master starts the frozen ones elsewhere.
        """
        for sid, record in duties.local_records:
            service = self._services[sid]
            if not service.shutdown_stop.is_done:
                continue
            if record.state == "freeze" and not duties.lrm_status.get_answer(record.request_id).result:
                service.report.change_answer(record.request_id, result="success")
            elif record.state == "started":
                service.report.stopped_request = record.request_id

    def find_untried(self, duties: NodeDuties, running: Collection[str]) -> set[str]:
        """Return the services for which no attempt to stop them has ended."""
        untried = (job.sid for job in duties.shutdown_jobs if not self._is_attempted(job) or job.sid in running)
        return {sid for sid in untried if not self._services[sid].shutdown_stop.is_hanging}

    def note_failures(self, overdue: Collection[HangSubject], since_s: float) -> None:
        """Record whose jobs have been hanging for ``hang_limit_s``, and whose stops have failed since that time.

        A stop for a move counts, too. Otherwise the node would start the service again, only to fail once more.
        """
        for sid, service in self._services.items():
            stop = service.shutdown_stop
            stop.is_hanging = HangingJob(sid) in overdue
            if service.has_stuck_part and service.job is None and service.job_began_s >= since_s:
                stop.is_attempted = True
                stop.has_failed = True
                stop.began_s = min(stop.began_s, service.job_began_s)
                stop.failed_s = service.failed_stops.last_s

    def have_failed(self, duties: NodeDuties) -> bool:
        """Whether a stop keeps failing or hangs, and no other one is still to come or at work."""
        return self._is_hopeless(duties) and not self.find_untried(duties, self._services.running)

    def _is_hopeless(self, duties: NodeDuties) -> bool:
        """Whether some stops have not succeeded, and each of these has had its time."""
        stops = (self._services[job.sid].shutdown_stop for job in duties.shutdown_jobs)
        left = [stop for stop in stops if not stop.is_done]
        return bool(left) and all(stop.is_hanging or stop.keeps_failing for stop in left)

    def is_delaying(self, duties: NodeDuties, excused: Collection[str]) -> bool:
        """Whether each stop has begun, and one that is slow or has failed keeps a service from starting elsewhere.

        That is a stopped service, or the failed one itself if its node may be fenced for it.
        ``excused``: the services whose stop is in progress, and counts only once it has failed.
        """
        failed = {sid for sid, service in self._services.items() if service.shutdown_stop.has_failed}
        is_trying = bool(self.find_untried(duties, excused) - failed)
        fencing = {sid for sid in failed if duties.resource_or_default(sid).fence_if_stuck}
        is_waiting = not (self.stopped | fencing).isdisjoint(duties.possibly_running)
        return is_waiting and not (is_trying or self.are_done(duties))

    def is_next_untried(self) -> bool:
        """Whether a stop is selected, and is the first attempt for its service."""
        return self.next_job is not None and not self._is_attempted(self.next_job)

    def has_stopped_all(self, duties: NodeDuties) -> bool:
        """Whether every service of this node was stopped."""
        return all(self._services[sid].shutdown_stop.is_done for sid in duties.possibly_running)

    def are_done(self, duties: NodeDuties) -> bool:
        """Whether every service was stopped that this LRM can stop."""
        return self.stopped.issuperset(job.sid for job in duties.shutdown_jobs)


class Departure:
    """Determines whether other nodes may still need a node whose LRM has exited for a shutdown."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node = node
        self._timing = timing
        self.is_pending = self.is_silent = False
        """Whether the CRM must stay; and whether without heartbeats, which would delay the recovery of its services."""
        self._began_s = inf
        self._needed_until_s = -inf
        self._asked_s = -inf

    def record_lease_request(self, node: str, now_s: float) -> None:
        if node != self._node:
            self._asked_s = now_s

    def observe(self, snapshot: Snapshot | None, online: Collection[str], now_s: float) -> None:
        """Process a read; ``snapshot`` is None if it has failed."""
        timing = self._timing
        if self._began_s == inf:
            self._began_s = now_s
            self._needed_until_s = now_s + PEER_DELAY_S
        others = [node for node in online if node != self._node]
        elapsed_s = now_s - self._began_s
        self.is_silent = False
        if snapshot is not None:
            is_announced = has_departed(snapshot, self._node)
            is_announcing = not is_announced and elapsed_s < timing.watchdog_s
            is_needed = is_announcing or any(self._is_needed_by(snapshot, node, elapsed_s) for node in others)
            self._needed_until_s = now_s + timing.offline_s if is_needed else -inf
            self.is_silent = is_announced and not all(_is_leaving(snapshot, node) for node in others)
        is_asked = now_s - self._asked_s < timing.watchdog_s
        self.is_pending = elapsed_s < timing.reboot_s and (is_asked or now_s < self._needed_until_s)

    def _is_needed_by(self, snapshot: Snapshot, node: str, elapsed_s: float) -> bool:
        """Whether the other node holds its lock, and is leaving too, or may still list this node as a peer."""
        if snapshot[PAIR_KEY].value and elapsed_s < PEER_DELAY_S:
            return True  # its takeover daemon must read the departure, or it would switch this node off during a reboot
        # The wait for a new list of peers is limited, because the other LRM may be unable to write one.
        lock = Lock.from_document(snapshot[agent_lock_key(node)])
        wait_s = self._timing.lock_ttl_s if self._node in lock.peers else PEER_DELAY_S
        return lock.owner == node and (elapsed_s < wait_s or _is_leaving(snapshot, node))


def _is_leaving(snapshot: Snapshot, node: str) -> bool:
    """Whether the node's LRM is about to exit: it freezes, stops or moves its services for that."""
    lrm = lrm_of(snapshot, node)
    is_draining = lrm.mode == "maintenance" and node not in status_summary_of(snapshot).maintenance
    return is_draining or lrm.is_leaving or lrm.mode in {"restart", "shutdown"}
