"""The LRM: the code for the facts and actions of its table."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from math import inf
from typing import ClassVar

from hacore.daemons.assignments import NodeDuties
from hacore.daemons.base import Daemon, Evaluators, performs, store_checks
from hacore.daemons.job_queue import JobQueue
from hacore.daemons.leases import LeaseExtension, PeerSelection
from hacore.daemons.second_copies import PresenceChecks, SecondCopies
from hacore.daemons.shutdown import MAX_GUARD_ATTEMPTS, Drain
from hacore.documents.node_reports import CHECKS_REPORT, COPIES_REPORT, PRESENCE_REPORT
from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    ADMITTED,
    MEMBERS,
    PEERS,
    RELEASE_MODES,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    DocumentCache,
    LrmStatus,
    admitted_of,
    dump,
    lrm_key,
    lrm_of,
    members_of,
    resources_of,
    settings_of,
    status_of,
)
from hacore.manager.node_checks import check_reports_of
from hacore.manager.node_lifecycle import machine_key
from hacore.manager.start_order import find_ordered_starts, start_orders_of
from hacore.protocol.locks import Lock, agent_lock_key, heartbeat_key
from hacore.protocol.requests import (
    JSON,
    NO_DEADLINE,
    Accepted,
    Clock,
    CloseWatchdog,
    CollectAgreements,
    CollectOutcomes,
    Committed,
    Document,
    EmitEvent,
    EndOrphans,
    FindResetReasons,
    FindServices,
    Job,
    KeepAlive,
    KillServices,
    ListStarted,
    OpenWatchdog,
    Outcome,
    Read,
    RequestGenerator,
    ResumeWatchdog,
    Sleep,
    Snapshot,
    Spawn,
    Unavailable,
    ask,
)
from hacore.protocol.table import Action, Fact, Table
from hacore.protocol.tables import MAINTENANCE_REQUESTED
from hacore.protocol.tables import lrm_table as protocol
from hacore.protocol.timing import Timing

_MODE_BY_ACTION = {
    protocol.SET_MODE_ACTIVE: "active",
    protocol.SET_MODE_IDLE: "idle",
    protocol.SET_MODE_RESTART: "restart",
    protocol.SET_MODE_SHUTDOWN: "shutdown",
    protocol.SET_MODE_MAINTENANCE: "maintenance",
    protocol.SET_MODE_DISARM: "disarm",
}
_OUTAGE_FACTS = frozenset({protocol.PEERS_AGREED, protocol.KILL_DUE, protocol.UPKEEP_READY})
"""States whose rows use one of these facts do not wait for the store."""


class Lrm(Daemon):
    """The local resource manager of one node; it starts, stops and moves the services there."""

    table = protocol.LRM
    name = "lrm"
    wake_on: ClassVar[tuple[str, ...]] = ("manager/", "settings")
    job_facts = frozenset({protocol.JOB_READY, protocol.STOP_READY})
    """Jobs are selected only in states whose rows use one of these facts."""

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(node, timing, tables)
        self.snapshot = Snapshot({}, 0)
        self.snapshot_s: float | None = None
        """When the snapshot was read; None until this process has read valid documents."""
        self.cache = DocumentCache()
        self._cached_duties: tuple[object, NodeDuties] | None = None
        """The last :class:`NodeDuties`, and the documents from which they were made."""
        self.duties = self._read_duties(self.snapshot)
        self.status_to_publish = self.duties.lrm_status
        """The status to publish: as last read, with the mode that a row chose."""
        self.lock = Document(None, 0)
        """This node's lock as this LRM last read or wrote it."""
        self.lock_sent_s = 0.0
        """The clock before the last lock request was sent."""
        self.accepted = self.release_published = False
        self.is_start_cleared = False
        """Whether a start no longer waits for node checks, so that the next round is due at once."""
        self.jobs = JobQueue(timing)
        self.outcomes: tuple[Outcome, ...] = ()
        """Collected outcomes that are not yet recorded."""
        self.was_interrupted = self.is_recovering = False
        """Whether an exception has interrupted this round, and the one before."""
        self._reported_exception = ""
        self.presence_checks = PresenceChecks(timing.monitor_s)
        self.copies = SecondCopies(tables, self.jobs)
        self.deadline_s = 0.0
        """The last deadline that the multiplexer has accepted."""
        self.may_have_orphan = True
        """Whether the multiplexer may have a deadline of a client that has vanished."""
        self.resume_due = self.nothing_left = False
        self.reset_reasons: tuple[str, ...] = ()
        self.peer_selection = PeerSelection(node, timing)
        self.peers: tuple[str, ...] = ()
        """The nodes to list in the lock."""
        self.extension = LeaseExtension(timing.drift)
        self.is_extended = False
        """Whether the deadline rests on an extension instead of a renewal."""
        self.retry_s = inf
        """When the next round must begin, if this one has tried to keep the lease without the store."""
        self.is_retrying = False
        """Whether the round before has tried that."""
        self.has_worked = False
        """Whether this round has published, or started a worker."""
        self.drain = Drain(node, timing)
        self.guard_attempts = 0
        """How many rounds have ended without a watchdog since the shutdown was requested."""

    # -------------------------------------------------------------------------------------------------- facts

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if not _OUTAGE_FACTS.isdisjoint(facts):
            yield from self._read_without_store(facts)
        else:
            yield from self._read_with_store(facts)
        if self.is_shutting_down:
            yield from self._plan_shutdown(facts)

    def _plan_shutdown(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if self.snapshot_s is None and not self.jobs.stop_attempted:
            self.duties = NodeDuties.of_started(self.node, (yield from ask(ListStarted())))
        failed = {sid for sid, record in self.duties.local_records if record.failed_target}  # retries are no progress
        moves = (job for job in self.jobs.running.values() if job.state in {"migrate", "relocate"})
        is_moving = any(not job.tries and job.sid not in failed for job in moves)
        if self.snapshot_s is not None:
            self.drain.observe(self.snapshot, self.now_s, is_moving=is_moving)
        if protocol.STOP_DUE in facts and not self.extension.is_agreed:  # the services may soon be killed
            self.drain.has_failed |= self.deadline_s - self.now_s < (self.timing.watchdog_s + self.timing.kill_s) / 2
        self.jobs.select_stop(self.duties, self.now_s)

    def _read_with_store(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if self.is_recovering or self._is_out_of_time():
            self.quorate, self.now_s = False, (yield from ask(Clock()))
            return
        self.outcomes += yield from ask(CollectOutcomes())
        keys = (STATUS, RESOURCES, SETTINGS, MEMBERS, PEERS, lrm_key(""), agent_lock_key(""), heartbeat_key(""))
        has_checks = self.jobs.node_checks.checks or self.snapshot[CHECKS_REPORT.key(self.node)].value
        more = (CHECKS_REPORT.prefix, machine_key(self.node)) if has_checks else ()
        answer = yield from ask(
            Read((*keys, ADMITTED, RULES, PRESENCE_REPORT.key(self.node), COPIES_REPORT.key(self.node), *more))
        )
        self.now_s = yield from ask(Clock())
        self.quorate = not isinstance(answer, Unavailable)
        if isinstance(answer, Unavailable):
            self._record_outcomes()
            return
        self.read_revision = answer.revision
        valid = yield from self.leave_out_invalid(answer)
        if self.documents.is_blocked:
            self.quorate = False  # the lock is renewed, and services are left alone
        else:
            published, self.duties = self.duties.lrm_status, self._read_duties(valid)
            if valid[RULES].revision != self.snapshot[RULES].revision:
                self.jobs.node_checks.follow_rules(compile_rules(rules_of(valid), members_of(valid)), self.now_s)
            self.jobs.changes.restore_lost(published, self.duties)
            self.snapshot, self.snapshot_s, self.status_to_publish = valid, self.now_s, self.duties.lrm_status
            self.lock = valid[agent_lock_key(self.node)] if not self._holds_lock() else self.lock
        self._record_outcomes()
        if not self.job_facts.isdisjoint(facts):
            self.jobs.select_jobs(self.duties, self.now_s, self.round_start_s)
        if self.jobs.running or self.duties.records:
            self.last_busy_s = self.now_s

    def get_call_limit_s(self) -> float:
        is_guarding = self._holds_lock() or self.public_state == "lost_agent_lock"
        return self.deadline_s - self.timing.kill_s if is_guarding else inf

    def _is_out_of_time(self) -> bool:
        """Whether another wait for the store would use up the time for killing the services."""
        is_late = self.round_start_s >= self.deadline_s - self.timing.kill_s
        return is_late and self.is_retrying and self.state == "lost_agent_lock"

    def _read_without_store(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.PEERS_AGREED in facts:
            self.extension.record((yield from ask(CollectAgreements())))
        self.now_s = yield from ask(Clock())
        self.retry_s = min(self.round_start_s + self.timing.round_s / 2, self.deadline_s - self.timing.kill_s)
        if protocol.UPKEEP_READY in facts:
            self.jobs.select_upkeep(self.duties, self.now_s)

    def _record_outcomes(self) -> None:
        self.jobs.record_outcomes(self.outcomes, self.duties, self.now_s)
        self.jobs.answer_frozen(self.duties)
        self.outcomes = ()

    def run_round(self) -> RequestGenerator[Sleep | None]:
        self.is_recovering, self.was_interrupted = self.was_interrupted, False
        self.is_retrying, self.has_worked = self.retry_s < inf, False
        self.resume_due, self.retry_s = self.may_have_orphan, inf
        self.is_start_cleared = False
        sleep = yield from super().run_round()
        self.guard_attempts += self.is_shutting_down and self.state == "wait_for_agent_lock"
        if self.state == "lost.killing":  # reads nothing, so one changed document would end every sleep at once
            return sleep and Sleep(sleep.until_s)
        # In other modes, the LRM releases its lock as soon as no worker is left.
        checks = self.jobs.find_routine_checks(self.duties) if self.duties.lrm_status.mode == "active" else frozenset()
        due_s = self.now_s if self.is_start_cleared else self.retry_s
        return sleep and Sleep(min(sleep.until_s, due_s), sleep.since, sleep.wake_on, checks)

    def abandon_round(self, problem: Exception) -> RequestGenerator[Sleep]:
        """End a round that an unexpected exception has interrupted. Returns when the next one is due.

        The state changed before the interrupted action, so the next round continues after it, as if the action had no
        answer; the tables provide for that in every state. That round reads no documents, which may have caused the
        exception. So even if each attempt fails, the lock is renewed in between, and services are left alone.
        """
        self.granted = self.accepted = self.release_published = self.nothing_left = False
        self.was_interrupted = True
        self.jobs.forget_unstarted()
        where = traceback.extract_tb(problem.__traceback__)[-1]
        text = f"{problem!r} in {where.name}, {where.filename}:{where.lineno}"
        if text != self._reported_exception:
            self._reported_exception = text
            yield from ask(EmitEvent("round_interrupted", {"problem": text}))
        return Sleep((yield from ask(Clock())) + self.timing.round_s / 2)

    def forget_documents(self) -> None:
        self.cache = DocumentCache()

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        status = self.cache.read(snapshot, STATUS, status_of)
        resources = self.cache.read(snapshot, RESOURCES, resources_of)
        lrm_status = self.cache.read(snapshot, lrm_key(self.node), lambda documents: lrm_of(documents, self.node))
        settings = self.cache.read(snapshot, SETTINGS, settings_of)
        targets = {record.target for record in status.services.values() if record.state == "migrate"}
        guarding_nodes = frozenset([node for node in targets if _is_guarding(snapshot, node)])
        start_orders = self.cache.read(snapshot, RULES, start_orders_of)
        ordered_starts = find_ordered_starts(snapshot, status, start_orders)
        admitted = self.cache.read(snapshot, ADMITTED, admitted_of)
        inputs = (status, resources, lrm_status, settings, guarding_nodes, ordered_starts, admitted, start_orders)
        if self._cached_duties is None or inputs != self._cached_duties[0]:
            self._cached_duties = inputs, NodeDuties(self.node, *inputs)
        return self._cached_duties[1]

    def _holds_lock(self) -> bool:
        """Whether the lock in memory is the one that this LRM wrote; otherwise it is the one that was last read."""
        return self.public_state in {"active", "maintenance"} and self.state not in {
            "maintenance.empty",
            "maintenance.empty_round_done",
        }

    evaluators: ClassVar[Evaluators[Lrm]] = {
        **Daemon.evaluators,
        protocol.FENCE_REQUESTED: lambda lrm: lrm.duties.is_fence_requested(),
        protocol.ACTIVE_SERVICES: lambda lrm: lrm.duties.has_active_services(),
        protocol.FROZEN_SERVICES: lambda lrm: lrm.duties.has_frozen_services(),
        protocol.NO_FREEZE_PENDING: lambda lrm: lrm.duties.is_settled(),
        protocol.LOCK_LEFT_BEHIND: lambda lrm: lrm._lock_left_behind(),
        protocol.RELEASE_PUBLISHED: lambda lrm: lrm.release_published,
        protocol.ROUND_LATE: lambda lrm: lrm.has_worked and lrm.now_s - lrm.round_start_s > lrm.timing.round_s,
        protocol.RELEASABLE: lambda lrm: lrm.duties.is_idle(),
        protocol.NOTHING_GUARDED: lambda lrm: lrm._nothing_guarded(),
        MAINTENANCE_REQUESTED: lambda lrm: lrm.node in lrm.duties.status.maintenance,
        protocol.DISARM_REQUESTED: lambda lrm: lrm._disarm_requested(),
        protocol.POLICY_FREEZE: lambda lrm: lrm.duties.policy_freezes(lrm.signals),
        protocol.POLICY_MIGRATE: lambda lrm: lrm._can_move_services(),
        protocol.MODE_ACTIVE: lambda lrm: lrm.duties.lrm_status.mode == "active",
        protocol.MODE_IDLE: lambda lrm: lrm.duties.lrm_status.mode == "idle",
        protocol.MODE_RESTART: lambda lrm: lrm.duties.lrm_status.mode == "restart",
        protocol.MODE_SHUTDOWN: lambda lrm: lrm.duties.lrm_status.mode == "shutdown",
        protocol.MODE_MAINTENANCE: lambda lrm: lrm.duties.lrm_status.mode == "maintenance",
        protocol.MODE_DISARM: lambda lrm: lrm.duties.lrm_status.mode == "disarm",
        protocol.JOB_READY: lambda lrm: lrm.jobs.ready_job is not None,
        protocol.STOP_READY: lambda lrm: lrm.jobs.stop_job is not None,
        protocol.ALL_STOPPED: lambda lrm: lrm.jobs.has_stopped_all(lrm.duties),
        protocol.WORKER_RUNNING: lambda lrm: bool(lrm.jobs.running),
        protocol.RESULTS_NEW: lambda lrm: lrm.jobs.changes.has_news,
        protocol.IDLE_TIMEOUT: lambda lrm: lrm.now_s - lrm.last_busy_s > lrm.timing.idle_rounds * lrm.timing.round_s,
        protocol.ACCEPTED: lambda lrm: lrm.accepted,
        protocol.RESUME_DUE: lambda lrm: lrm.resume_due,
        protocol.NOTHING_LEFT: lambda lrm: lrm.nothing_left,
        protocol.RESET_NEEDED: lambda lrm: bool(lrm.reset_reasons),
        protocol.PEERS_KNOWN: lambda lrm: bool(lrm.extension.needed),
        protocol.PEERS_AGREED: lambda lrm: lrm.extension.is_agreed,
        protocol.KILL_DUE: lambda lrm: lrm.now_s >= lrm.deadline_s - lrm.timing.kill_s,
        protocol.UPKEEP_READY: lambda lrm: (
            lrm.jobs.upkeep_job is not None and not (lrm.is_recovering or lrm._must_stop())
        ),
        protocol.GUARD_ATTEMPTS_LEFT: lambda lrm: lrm.is_shutting_down and lrm.guard_attempts < MAX_GUARD_ATTEMPTS,
        protocol.SERVICES_LEFT: lambda lrm: lrm.is_shutting_down and bool(lrm.jobs.find_untried_stops(lrm.duties)),
        protocol.STOP_DUE: lambda lrm: lrm._must_stop() and lrm.jobs.stop_job is not None and not lrm.is_recovering,
        protocol.STOPS_DONE: lambda lrm: lrm.is_shutting_down and lrm._has_ended_stops(),
    }

    def _can_move_services(self) -> bool:
        return self.duties.settings.shutdown_policy == "migrate" and not self.drain.has_failed

    def _must_stop(self) -> bool:
        return self.is_shutting_down and not self._can_move_services()

    def _has_ended_stops(self) -> bool:
        has_stopped = all(job.sid in self.jobs.stopped_services for job in self.duties.shutdown_jobs)
        return self.snapshot_s is not None and has_stopped and not self.jobs.running

    def _lock_left_behind(self) -> bool:
        return Lock.from_document(self.snapshot[agent_lock_key(self.node)]).owner == self.node

    def _nothing_guarded(self) -> bool:
        return self.duties.has_nothing_guarded() and not self.jobs.running and not self.jobs.changes.has_news

    def _disarm_requested(self) -> bool:
        disarm = self.duties.status.disarm
        return disarm is not None and disarm.state in {"disarming", "disarmed"}

    # ----------------------------------------------------------------------------------- what the store checks

    @store_checks(protocol.LOCK_AVAILABLE)
    def _lock_available(self) -> dict[str, int] | None:
        key = agent_lock_key(self.node)
        document = self.snapshot[key]
        return {key: document.revision} if Lock.from_document(document).owner in {"", self.node} else None

    @store_checks(protocol.LOCK_OWNED)
    def _lock_owned(self) -> dict[str, int] | None:
        is_own = Lock.from_document(self.lock).owner == self.node
        return {agent_lock_key(self.node): self.lock.revision} if is_own else None

    @store_checks(protocol.NO_FENCE_MARK)
    def _no_fence_mark(self) -> dict[str, int] | None:
        return None if self.duties.is_fence_requested() else {STATUS: self.snapshot[STATUS].revision}

    @store_checks(protocol.STATUS_UNCHANGED)
    def _status_unchanged(self) -> dict[str, int]:
        return {lrm_key(self.node): self.snapshot[lrm_key(self.node)].revision}

    # -------------------------------------------------------------------------------------------- the watchdog

    @performs(protocol.OPEN_WATCHDOG)
    def _open_watchdog(self) -> RequestGenerator[None]:
        now_s = yield from ask(Clock())
        yield from self._set_deadline(OpenWatchdog(now_s + self.timing.watchdog_s))
        self.may_have_orphan = not self.accepted

    @performs(protocol.RESUME_WATCHDOG)
    def _resume_watchdog(self) -> RequestGenerator[None]:
        answer = yield from ask(ResumeWatchdog())
        self.accepted = isinstance(answer, Accepted)
        self.may_have_orphan = not self.accepted and answer != NO_DEADLINE
        if isinstance(answer, Accepted):
            self.deadline_s = answer.deadline_s
            yield from ask(EmitEvent("lrm_resumed", {}))

    @performs(protocol.KEEP_ALIVE)
    def _keep_alive(self) -> RequestGenerator[None]:
        yield from self._set_deadline(KeepAlive(self.lock_sent_s + self.timing.watchdog_s))
        if self.accepted:
            self.is_extended = False
            self.extension.rely_on(self.peers, self.peer_selection.grace_s, self.lock_sent_s)

    @performs(protocol.CLOSE_WATCHDOG)
    def _close_watchdog(self) -> RequestGenerator[None]:
        self.extension.rely_on(())
        self.jobs.end_upkeep()
        self.accepted = isinstance((yield from ask(CloseWatchdog())), Accepted)
        self.may_have_orphan = not self.accepted

    def _set_deadline(self, request: OpenWatchdog | KeepAlive) -> RequestGenerator[None]:
        self.accepted = isinstance((yield from ask(request)), Accepted)
        if self.accepted:
            self.deadline_s = request.deadline_s

    # ------------------------------------------------------------------------------------------------ the lock

    @performs(protocol.TAKE_LOCK)
    def _take_lock(self) -> RequestGenerator[None]:
        before = Lock.from_document(self.snapshot[agent_lock_key(self.node)])
        yield from self._hold_lock(before.acquire(self.node, self.timing.lock_ttl_s))
        if self.granted:
            yield from ask(EmitEvent(before.acquisition_event(self.node), {"lock": agent_lock_key(self.node)}))

    @performs(protocol.RENEW_LOCK)
    def _renew_lock(self) -> RequestGenerator[None]:
        yield from self._hold_lock(Lock.from_document(self.lock).renew(), (yield from self.make_heartbeat()))
        self.has_written_heartbeat = self.granted

    @performs(protocol.RELEASE_LOCK)
    def _release_lock(self) -> RequestGenerator[None]:
        yield from self._write_lock(Lock.from_document(self.lock).release())

    @performs(protocol.LIST_PEERS)
    def _list_peers(self) -> None:
        self.peers = self.peer_selection.select(self.snapshot, self.snapshot_s or 0.0)

    def _hold_lock(self, lock: Lock, more: Mapping[str, JSON] = {}) -> RequestGenerator[None]:
        grace_s = self.peer_selection.grace_s
        self.extension.include(self.peers, grace_s)
        yield from self._write_lock(lock._replace(peers=self.peers, grace_s=grace_s), more)

    def _write_lock(self, lock: Lock, more: Mapping[str, JSON] = {}) -> RequestGenerator[None]:
        self.lock_sent_s = yield from ask(Clock())
        answer = yield from self.transact({agent_lock_key(self.node): lock.to_document(), **more})
        if isinstance(answer, Committed):
            self.lock = Document(lock.to_document(), answer.revision)

    # --------------------------------------------------------------------------------------- without the store

    @performs(protocol.ASK_PEERS)
    def _ask_peers(self) -> RequestGenerator[None]:
        yield from ask(self.extension.make_request(self.now_s))

    @performs(protocol.EXTEND_DEADLINE)
    def _extend_deadline(self) -> RequestGenerator[None]:
        asked_s = self.extension.asked_s or 0.0
        self.extension.close_request()
        yield from self._set_deadline(KeepAlive(asked_s + self.timing.watchdog_s))
        if self.accepted and not self.is_extended:
            self.is_extended = True
            yield from ask(EmitEvent("lease_extended", {"peers": sorted(self.extension.needed)}))

    @performs(protocol.CHOOSE_UPKEEP)
    def _choose_upkeep(self) -> None:
        self.jobs.chosen_job = self.jobs.upkeep_job

    @performs(protocol.KILL_SERVICES)
    def _kill_services(self) -> RequestGenerator[None]:
        """Without documents, the services of this node are unknown, so their end cannot be verified."""
        jobs = self.duties.kill_jobs(self.jobs.stopped_services)
        self.outcomes = ()
        self.jobs.record_kill()
        yield from self._find_reset_reasons(jobs)
        self.nothing_left = self.snapshot_s is not None and (yield from ask(KillServices(jobs, self.deadline_s)))
        if self.nothing_left:  # until the kill, a worker could still start a service that mounts shared storage
            yield from self._find_reset_reasons(jobs)
        is_orderly = self.is_shutting_down and self.nothing_left and not jobs
        if not (self.reset_reasons or is_orderly):
            yield from self._report_kill("services_killed" if self.nothing_left else "kill_failed", jobs)

    def _find_reset_reasons(self, jobs: tuple[Job, ...]) -> RequestGenerator[None]:
        """The reasons are reported at once, because the kill may last until the reset."""
        if self.reset_reasons:
            return
        known = self.duties.list_reset_reasons(self.jobs.stopped_services)
        self.reset_reasons = yield from ask(FindResetReasons(jobs, self.deadline_s, known))
        if self.reset_reasons:
            yield from self._report_kill("reset_needed", jobs, reasons=list(self.reset_reasons))

    def _report_kill(self, event: str, jobs: tuple[Job, ...], **more: JSON) -> RequestGenerator[None]:
        sids, marked = [job.sid for job in jobs], self.duties.is_fence_requested()
        about = {"services": sids, "marked": marked, "missing_peers": [] if marked else list(self.extension.missing)}
        yield from ask(EmitEvent(event, about | more))

    @performs(protocol.END_ORPHANS)
    def _end_orphans(self) -> RequestGenerator[None]:
        self.resume_due = False
        self.reset_reasons = yield from ask(FindResetReasons((), 0.0))
        self.nothing_left = yield from ask(EndOrphans())

    # ----------------------------------------------------------------------------------- publishing and workers

    @performs(*_MODE_BY_ACTION)
    def _choose_mode(self, action: Action) -> None:
        current = self.duties.lrm_status
        mode = _MODE_BY_ACTION[action]
        # The published generation may be lost with an invalid document. No earlier freeze may answer the next request.
        generation = max([current.generation, *(record.generation for _, record in self.duties.local_records)])
        self.status_to_publish = LrmStatus(mode, generation + (mode in RELEASE_MODES), current.results)

    @performs(protocol.PUBLISH)
    def _publish(self) -> RequestGenerator[None]:
        self.release_published, self.has_worked = False, True
        mode, generation = self.status_to_publish.mode, self.status_to_publish.generation
        status = self.jobs.changes.make_status(mode, generation, self.duties)
        yield from self.transact({lrm_key(self.node): dump(status)})
        if self.granted:
            self.release_published = mode in RELEASE_MODES
            self.jobs.changes.mark_published()

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        unchecked = self.jobs.start_gate.list_unchecked()
        reports = (yield from self._check_presence()) | (yield from self._check_copies())
        reports |= yield from self._run_node_checks()
        self.is_start_cleared = self.jobs.start_gate.list_unchecked() != unchecked
        return reports

    def _run_node_checks(self) -> RequestGenerator[dict[str, JSON]]:
        checks, gate = self.jobs.node_checks, self.jobs.start_gate
        yield from checks.collect_results(self.now_s, self.read_revision)
        yield from checks.begin_runs(self.node, self.snapshot, gate.list_unchecked(), self.now_s)
        reports = checks.make_reports(gate.list_held())
        return CHECKS_REPORT.make_writes(self.node, reports, check_reports_of(self.snapshot, self.node))

    def _check_copies(self) -> RequestGenerator[dict[str, JSON]]:
        published = COPIES_REPORT.read(self.snapshot, self.node)
        self.copies.reports = published | self.copies.reports
        is_fresh = self.quorate and self.public_state != "lost_agent_lock"
        yield from self.copies.run_round(self.duties, self.now_s, is_fresh=is_fresh)
        return COPIES_REPORT.make_writes(self.node, self.copies.reports, published)

    def _check_presence(self) -> RequestGenerator[dict[str, JSON]]:
        checks, gate = self.presence_checks, self.jobs.start_gate
        if jobs := checks.select([*self.duties.services_to_find, *gate.searches], self.jobs.running, self.now_s):
            checks.record((yield from ask(FindServices(jobs))), self.now_s)
            gate.record_searches(checks.answers, self.duties)
        published = PRESENCE_REPORT.read(self.snapshot, self.node)
        return PRESENCE_REPORT.make_writes(self.node, checks.make_report(), published)

    @performs(protocol.CHOOSE_JOB)
    def _choose_job(self) -> None:
        self.jobs.choose_ready_job(self.duties)

    @performs(protocol.CHOOSE_STOP)
    def _choose_stop(self) -> None:
        self.jobs.chosen_job = self.jobs.stop_job

    @performs(protocol.STOP_UNGUARDED)
    def _stop_unguarded(self) -> RequestGenerator[None]:
        """Each stop is tried once, because this LRM cannot protect the cluster from a service by staying."""
        self.guard_attempts = MAX_GUARD_ATTEMPTS
        while (job := self.jobs.stop_job) and job.sid not in self.jobs.stop_attempted:
            self.jobs.chosen_job = job
            yield from self._spawn_worker()
            self.jobs.select_stop(self.duties, self.now_s)

    @performs(protocol.SPAWN_WORKER)
    def _spawn_worker(self) -> RequestGenerator[None]:
        self.has_worked = True
        if self.jobs.chosen_job is None:
            return  # an exception has interrupted the round before the choice
        jobs, self.jobs.further_jobs = [self.jobs.chosen_job, *self.jobs.further_jobs], []
        is_shutdown = self.is_shutting_down or self.duties.status.shutdown
        for job in jobs:
            self.jobs.chosen_job = job
            yield from ask(Spawn(self.jobs.start_chosen(self.round_start_s, is_shutdown=is_shutdown)))
            self.jobs.starting = None


def _is_guarding(snapshot: Snapshot, node: str) -> bool:
    """Whether the node's LRM owns its lock, in a mode in which it keeps guarding services that arrive."""
    modes = {"active", "maintenance", "restart", "disarm"}
    return Lock.from_document(snapshot[agent_lock_key(node)]).owner == node and lrm_of(snapshot, node).mode in modes
