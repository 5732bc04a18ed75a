"""The LRM: the code for the facts and actions of its table."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from itertools import filterfalse
from math import inf
from typing import ClassVar

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties, is_check
from hacore.core.daemons.base import Daemon
from hacore.core.daemons.defects import WATCHDOG, DefectReporter
from hacore.core.daemons.job_queue import JobQueue
from hacore.core.daemons.local_service import LocalServices
from hacore.core.daemons.peer_selection import PeerSelection
from hacore.core.daemons.record_wishes import EndSearches, make_wishes
from hacore.core.daemons.second_copies import PresenceChecks, SecondCopies
from hacore.core.daemons.shutdown import LrmShutdown
from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.disk_records import IDENTITIES
from hacore.core.documents.document_cache import DocumentCache
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import (
    ADMITTED,
    FORMAT_KEY,
    MEMBERS,
    NEEDED_MOUNTS,
    OWNERS,
    PEERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    UPDATE,
    lrm_key,
    machine_key,
)
from hacore.core.documents.late_mounts import has_shared_late_mount, list_asked_uuids
from hacore.core.documents.lrm_status import RELEASE_MODES, LrmStatus, is_from_this_boot
from hacore.core.documents.manager_status import Status, status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import (
    CHECKS_REPORT,
    COPIES_REPORT,
    DEFECTS_REPORT,
    DEVICES_REPORT,
    HANGS_REPORT,
    LATE_MOUNTS_REPORT,
    PRESENCE_REPORT,
    SEEN_DISKS_REPORT,
)
from hacore.core.documents.progress import mark_key
from hacore.core.documents.resources import admitted_of, resources_of
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.evidence.hold_rules import list_unseen
from hacore.core.manager.start_order import find_ordered_starts, start_orders_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import CollectOutcomes, FindServices, ListStarted, Outcome
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent, RowsDecided, Sleep
from hacore.core.protocol.state_machine import Evaluators, performs, store_checks
from hacore.core.protocol.store_requests import Document, Snapshot, Unavailable
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import MAINTENANCE_REQUESTED
from hacore.core.protocol.tables import lrm_table as protocol
from hacore.interlock.deadline import WatchdogDeadline
from hacore.interlock.kill import FinalKill, KillOrder
from hacore.interlock.lease import Lease
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.interlock.node_interlock import NodeInterlock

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


class LrmRound(Struct):
    """What has happened in one round of an LRM, and in the round before."""

    is_recovering: bool = False
    """Whether an exception has interrupted the round before."""
    is_retrying: bool = False
    """Whether the round before has tried to keep the lease without the store."""
    was_interrupted: bool = False
    first_work_s: float = inf
    """When this round has first published, or started a worker."""
    has_spawned: bool = False
    is_spawn_owed: bool = False
    """Whether the round before had no time for its ready job. Outcomes then wait, because they are published first."""
    owes_spawn: bool = False
    """The same, of this round."""
    is_start_cleared: bool = False
    """Whether a start no longer waits for node checks, so that the next round is due at once."""
    next_check_s: float = inf
    """When the next round must begin, so that node checks keep their intervals."""
    retry_s: float = inf
    """When the next round must begin, if this one has tried to keep the lease without the store."""

    def make_next(self) -> LrmRound:
        return LrmRound(
            is_recovering=self.was_interrupted, is_retrying=self.retry_s < inf, is_spawn_owed=self.owes_spawn
        )


class Publication(Struct):
    """The mode that an LRM publishes next, and whether it has published one in which it releases its services."""

    status: LrmStatus
    """The status as last read, with the mode that a row chose."""
    is_release_published: bool = False

    def choose_mode(self, mode: str, duties: NodeDuties) -> None:
        # The published generation may be lost with an invalid document. No earlier freeze may answer the next request.
        generation = max([duties.lrm_status.generation, *(record.generation for _, record in duties.local_records)])
        if mode in RELEASE_MODES:
            generation += 1
        self.status = LrmStatus(mode, generation)


class Lrm(Daemon):
    """The local resource manager of one node; it starts, stops and moves the services there."""

    table = protocol.LRM
    name = "lrm"
    wake_on: ClassVar[tuple[str, ...]] = ("manager/", "settings")
    job_facts = frozenset({protocol.JOB_READY, protocol.STOP_READY})
    """Jobs are selected only in states whose rows use one of these facts."""

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(node, timing, tables)
        self._lock_key = agent_lock_key(node)
        self._read_s = 0.0
        """When this process has last read valid documents."""
        self._has_documents = False
        self._cache = DocumentCache()
        self.duties = self._read_duties(self.snapshot)
        self.publication = Publication(self.duties.lrm_status)
        self.round = LrmRound()
        self.interlock = NodeInterlock(node, timing, tables)
        self.peer_selection = PeerSelection(node, timing)
        self.peers: tuple[str, ...] = ()
        """The nodes to list in the lock."""
        self.end_searches = EndSearches(self.interlock, timing.monitor_s)
        self.defects = DefectReporter(timing)
        self.shutdown = LrmShutdown(node, timing)
        self.services = LocalServices(timing)
        self.jobs = JobQueue(self.services, timing, tables)
        self.presence_checks = PresenceChecks(timing.monitor_s)
        self.copies = SecondCopies(tables, self.services, timing.search_s)
        self._reported_exception = ""

    @property
    def lease(self) -> Lease:
        return self.interlock.lease

    @property
    def deadline(self) -> WatchdogDeadline:
        return self.interlock.deadline

    @property
    def kill(self) -> FinalKill:
        return self.interlock.kill

    # -------------------------------------------------------------------------------------------------- facts

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if not _OUTAGE_FACTS.isdisjoint(facts):
            yield from self._read_without_store(facts)
        else:
            yield from self._read_with_store(facts)
        if self.is_shutting_down:
            yield from self._plan_shutdown(facts)

    def postpones_shutdown(self) -> bool:
        if not (self.quorate and self._holds_lock()):
            return False
        now_s = self.round_start_s
        self.shutdown.record_request(self.duties, now_s)
        awaits_peers = self.shutdown.awaits_peers(self.snapshot, self.duties, now_s)
        return awaits_peers or self.shutdown.awaits_arrival(self.duties, now_s)

    def _plan_shutdown(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if self._has_documents:
            self.shutdown.record_request(self.duties, self.now_s)
            self.jobs.stops.note_failures(self.defects.find_overdue(self.duties), self.shutdown.requested_s)
            if self.quorate:
                self.shutdown.observe_requests(self.duties, self.now_s)
            # Services that are frozen for the shutdown wait for this node anyway, so a slow stop is no reason to move.
            excused = self.services.running if self.duties.policy_freezes(self.signals) else {}
            is_delaying = self.jobs.stops.is_delaying(self.duties, excused)
            self.shutdown.observe_stops(self.now_s, is_delaying=is_delaying)
            self.shutdown.observe_unowned(self.duties, self.services.list_reports(), self.signals)
            self.shutdown.observe_drain(self.snapshot, self.duties, self.services.running, self.now_s)
        elif not self.jobs.stops.has_begun:
            started = yield from ask(ListStarted())
            self.duties = NodeDuties.of_started(self.node, started)
        if protocol.STOP_DUE in facts and not self.lease.extension.is_agreed:
            self.shutdown.observe_deadline(self.deadline.at_s - self.now_s)
        self.jobs.select_stop(self.duties, self.now_s)

    def _read_with_store(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if self.round.is_recovering or self._is_out_of_time():
            self.now_s = yield from ask(Clock())
            self.quorate = False
            return
        if self.round.has_spawned or not self.round.is_spawn_owed:
            outcomes = yield from ask(CollectOutcomes())
            self.jobs.outcomes += self.defects.take_notices(outcomes)
            for outcome in outcomes:
                if isinstance(outcome, Outcome) and outcome.receipt:
                    self.interlock.ownership.take_receipt(outcome.receipt)
        answer = yield from self.interlock.read(self._list_keys())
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
            self._follow_documents(valid)
        self._record_outcomes()
        if self.quorate and not self._is_renewal_next():
            yield from self._follow_owners()
        if not self.job_facts.isdisjoint(facts):
            self.jobs.select_jobs(self.duties, self.now_s, self.round_start_s)
            yield from self._trace_gate()
        if self._is_at_work() or self.duties.records:
            self.last_busy_s = self.now_s

    def _is_renewal_next(self) -> bool:
        """Whether the LRM takes no step before it renews its lock, which no other write may delay."""
        return self._holds_lock() and (self.state == self.public_state or self._is_round_late())

    def _follow_owners(self) -> RequestGenerator[None]:
        """Have the interlock take, free and freeze the owner records, before any job or report that depends on them."""
        is_closing = self._is_closing()
        if self.public_state == "lost_agent_lock" and not is_closing:
            return  # the next write must be that of the lock
        stopped = self.jobs.stops.stopped if self.is_shutting_down else set()
        yield from self.end_searches.run(self.duties, self.services, self.now_s, stopped)
        # A record that is frozen although its service has ended would wait for this node's return.
        is_closing = is_closing and not self.end_searches.is_searching
        wishes = make_wishes(self.duties, self.services, stopped, is_closing=is_closing)
        ownership = self.interlock.ownership
        is_confirmed = yield from ownership.follow(wishes)
        if ownership.has_written:  # with a slow store, the next renewal must come before a further step
            self.now_s = yield from ask(Clock())
            self._record_work()
        unowned = filterfalse(ownership.may_start, self.duties.wanted_services)
        self.jobs.other_owners = {sid: ownership.find_other_owner(sid) for sid in unowned}
        if not is_confirmed and (self._holds_lock() or self.is_shutting_down):
            self.quorate = False

    def _is_closing(self) -> bool:
        """Whether the master needs nothing guarded here any more, and the LRM would like to close its watchdog."""
        duties = self.duties
        if self.services.running or self.interlock.state not in {"guarding", "resumed"}:
            return False
        is_drained = self.node in duties.status.maintenance and not duties.has_frozen_services()
        if (self.signals or duties.status.is_disarming() or is_drained or not duties.records) and duties.is_idle():
            return True
        return self._must_stop() and self.jobs.stops.has_stopped_all(duties)

    def _is_at_work(self) -> bool:
        """Whether a worker runs, or the interlock must still verify the end of a service, or freeze its record."""
        return bool(self.services.running) or not self.interlock.may_close

    def _list_keys(self) -> tuple[str, ...]:
        """Return the prefixes of the documents to read."""
        keys = [STATUS, RESOURCES, SETTINGS, MEMBERS, PEERS, lrm_key(""), agent_lock_key(""), heartbeat_key("")]
        keys += [ADMITTED, RULES, NEEDED_MOUNTS, PRESENCE_REPORT.key(self.node), COPIES_REPORT.key(self.node)]
        keys += [DEFECTS_REPORT.key(self.node), HANGS_REPORT.key(self.node), machine_key(self.node)]
        keys += [DEVICES_REPORT.prefix, LATE_MOUNTS_REPORT.prefix, SEEN_DISKS_REPORT.prefix, IDENTITIES, FORMAT_KEY]
        if self.jobs.node_checks.checks or self.snapshot[CHECKS_REPORT.key(self.node)].value:
            keys += [CHECKS_REPORT.prefix, UPDATE]
        return tuple(keys)

    def _follow_documents(self, valid: Snapshot) -> None:
        earlier = self.duties
        duties = self._read_duties(valid)
        if duties != earlier:  # otherwise the earlier object is kept, for its cached properties
            self.duties = duties
            self.services.forget_removed(duties)
        if valid[RULES].revision != self.snapshot[RULES].revision:
            self.jobs.node_checks.follow_rules(duties.rules, self.now_s)
        self.services.follow_status(self.duties)
        # Only a read shows that. After a write, the last snapshot would have this boot's reports withdrawn.
        if not is_from_this_boot(valid, lrm_key(self.node), self.node):
            self.services.withdraw_earlier_boot()
        self.snapshot = valid
        self._read_s = self.now_s
        self._has_documents = True
        self.publication.status = self.duties.lrm_status
        if not self._holds_lock():
            self.lease.lock = valid[self._lock_key]

    def get_call_limit_s(self) -> float:
        is_guarding = self._holds_lock() or self.public_state == "lost_agent_lock"
        return self.deadline.kill_at_s if is_guarding else inf

    def _is_out_of_time(self) -> bool:
        """Whether another wait for the store would use up the time for killing the services."""
        is_late = self.round_start_s >= self.deadline.kill_at_s
        return is_late and self.round.is_retrying and self.state == "lost_agent_lock"

    def _read_without_store(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.PEERS_AGREED in facts:
            yield from self.interlock.collect_agreements()
        self.now_s = yield from ask(Clock())
        self.round.retry_s = min(self.round_start_s + self.timing.round_s / 2, self.deadline.kill_at_s)
        if protocol.UPKEEP_READY in facts:
            self.jobs.select_upkeep(self.duties, self.now_s, self.round_start_s)
            yield from self._trace_gate()

    def _trace_gate(self) -> RequestGenerator[None]:
        if decisions := self.jobs.gate.take_decisions():
            yield RowsDecided(decisions)

    def _record_outcomes(self) -> None:
        ended = [news for news in self.jobs.outcomes if isinstance(news, Outcome)]
        self.copies.note_outcomes(ended, self.duties)
        self.jobs.record_outcomes(self.jobs.outcomes, self.duties, self.now_s)
        if not is_from_this_boot(self.snapshot, lrm_key(self.node), self.node):
            self.services.repeat_results(ended)
        if self.is_shutting_down:
            self.jobs.stops.report(self.duties)
        self.jobs.outcomes = ()

    def run_round(self) -> RequestGenerator[Sleep | None]:
        self.round = self.round.make_next()
        self.deadline.begin_round()
        sleep = yield from super().run_round()
        if sleep is None:
            return None
        if self.is_shutting_down and self.state == "wait_for_agent_lock":
            self.shutdown.count_unguarded_round(has_stops_left=self._has_untried_stops())
        if self.state == "lost.killing":  # reads nothing, so one changed document would end every sleep at once
            return Sleep(sleep.until_s)
        is_job_left = self.quorate and self._is_round_late() and self.jobs.ready_job is not None
        self.round.owes_spawn = is_job_left and not self.round.has_spawned
        # In other modes, the LRM releases its lock as soon as no worker is left.
        checks = self.jobs.find_routine_checks(self.duties) if self.duties.lrm_status.mode == "active" else frozenset()
        due_s = self.now_s if self._has_work_left() else min(self.round.retry_s, self.round.next_check_s)
        # A service moves only when other nodes have answered the failure of a check.
        wake_on = (*sleep.wake_on, CHECKS_REPORT.prefix, UPDATE) if self.jobs.node_checks.checks else sleep.wake_on
        if self.jobs.other_owners:
            wake_on = (*wake_on, OWNERS)
        # Each publication costs all nodes a round, so a batch is published when its newest job has ended.
        batch = self.jobs.list_running_batch(self.now_s)
        return Sleep(
            min(sleep.until_s, due_s),
            sleep.since,
            () if batch else wake_on,
            checks.union(batch[:-1]),
            self.jobs.node_checks.list_running(),
        )

    def _has_work_left(self) -> bool:
        """Whether the round has ended before a start, a stop or a publication that only waits for the next one."""
        if self.round.is_start_cleared:
            return True
        is_cut_short = self.quorate and self.granted and self._is_round_late()
        job = self.jobs.stops.next_job if self._must_stop() else self.jobs.ready_job
        return is_cut_short and (self.services.has_news or (job is not None and not is_check(job)))

    def abandon_round(self, problem: Exception) -> RequestGenerator[Sleep]:
        """End a round that an unexpected exception has interrupted. Returns when the next one is due.

        The state changed before the interrupted action, so the next round continues after it, as if the action had no
        answer; the tables provide for that in every state. That round reads no documents, which may have caused the
        exception. So even if each attempt fails, the lock is renewed in between, and services are left alone.
        If that lasts, a CRM reports a defect.
        """
        self.granted = self.quorate = False
        self.deadline.was_accepted = False
        self.publication.is_release_published = False
        self.kill.is_nothing_left = False
        self.round.was_interrupted = True
        self.jobs.forget_chosen()
        where = traceback.extract_tb(problem.__traceback__)[-1]
        text = f"{problem!r} in {where.name}, {where.filename}:{where.lineno}"
        if text != self._reported_exception:
            self._reported_exception = text
            yield EmitEvent("round_interrupted", {"problem": text})
        now_s = yield from ask(Clock())
        return Sleep(now_s + self.timing.round_s / 2)

    def forget_documents(self) -> None:
        self._cache = DocumentCache()

    def _read_duties(self, snapshot: Snapshot) -> NodeDuties:
        read = self._cache.read
        status = read(snapshot, STATUS, status_of)
        resources = read(snapshot, RESOURCES, resources_of)
        start_orders = read(snapshot, RULES, start_orders_of)
        targets = {record.target for record in status.services.values() if record.state == "migrate"}
        stopped = {record.node for record in status.services.values() if record.state == "stopped"}
        return NodeDuties(
            self.node,
            status,
            resources,
            self._cache.lrm(snapshot, self.node),
            read(snapshot, SETTINGS, settings_of),
            frozenset(node for node in targets if self._is_guarding(snapshot, node)),
            find_ordered_starts(snapshot, status, start_orders),
            read(snapshot, ADMITTED, admitted_of),
            start_orders,
            frozenset(node for node in stopped if not self._is_guarding(snapshot, node)),
            self._find_unseen_holds(snapshot, status),
            self._compile_rules(snapshot),
            list_asked_uuids(snapshot, status.nodes.keys() - {self.node}),
            frozenset(sid for sid in status.dependent_stops if self._is_stop_extended(snapshot, status, sid)),
            has_shared_late_mount(snapshot, self.node, status, resources),
        )

    def _compile_rules(self, snapshot: Snapshot) -> CompiledRules:
        basis = snapshot[RULES].revision, snapshot[MEMBERS].revision
        return self._cache.recall("compiled", basis, lambda: compile_rules(rules_of(snapshot), node_names_of(snapshot)))

    def _is_stop_extended(self, snapshot: Snapshot, status: Status, sid: str) -> bool:
        record = status.services.get(sid)
        if record is None:
            return False
        parts = self._cache.lrm(snapshot, record.node).get_answer(record.request_id).health
        return any(part.action and part.action.exceeded_timeout_s is not None for part in parts.values())

    def _find_unseen_holds(self, snapshot: Snapshot, status: Status) -> dict[str, tuple[str, ...]]:
        unseen = {}
        for sid, resource in self._cache.read(snapshot, RESOURCES, resources_of).items():
            record = status.services.get(sid)
            if resource.holds and record and record.running and record.node != self.node:
                report = self._cache.lrm(snapshot, record.node).get_report(sid).holds
                unseen[sid] = list_unseen(resource.holds, report)
        return unseen

    def _is_guarding(self, snapshot: Snapshot, node: str) -> bool:
        """Whether the node's LRM owns its lock, in a mode in which it keeps guarding services that arrive."""
        has_lock = Lock.from_document(snapshot[agent_lock_key(node)]).owner == node
        return has_lock and self._cache.lrm(snapshot, node).mode in {"active", "maintenance", "restart", "disarm"}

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
        protocol.LOCK_LEFT_BEHIND: lambda lrm: Lock.from_document(lrm.snapshot[lrm._lock_key]).owner == lrm.node,
        protocol.WATCHDOG_DEFECT: lambda lrm: WATCHDOG in DEFECTS_REPORT.read(lrm.snapshot, lrm.node),
        protocol.RELEASE_PUBLISHED: lambda lrm: lrm.publication.is_release_published,
        protocol.ROUND_LATE: lambda lrm: lrm._is_round_late(),
        protocol.RELEASABLE: lambda lrm: lrm.duties.is_idle(),
        protocol.NOTHING_GUARDED: lambda lrm: (
            lrm.duties.has_nothing_guarded()
            and not (lrm.services.running or lrm.services.has_news)
            and lrm.interlock.is_clear
        ),
        MAINTENANCE_REQUESTED: lambda lrm: lrm.node in lrm.duties.status.maintenance,
        protocol.DISARM_REQUESTED: lambda lrm: lrm.duties.status.is_disarming(),
        protocol.POLICY_FREEZE: lambda lrm: lrm.duties.policy_freezes(lrm.signals) and not lrm._can_move_services(),
        protocol.POLICY_MIGRATE: lambda lrm: lrm._can_move_services(),
        protocol.MODE_ACTIVE: lambda lrm: lrm.duties.lrm_status.mode == "active",
        protocol.MODE_IDLE: lambda lrm: lrm.duties.lrm_status.mode == "idle",
        protocol.MODE_RESTART: lambda lrm: lrm.duties.lrm_status.mode == "restart",
        protocol.MODE_SHUTDOWN: lambda lrm: lrm.duties.lrm_status.mode == "shutdown",
        protocol.MODE_MAINTENANCE: lambda lrm: lrm.duties.lrm_status.mode == "maintenance",
        protocol.MODE_DISARM: lambda lrm: lrm.duties.lrm_status.mode == "disarm",
        protocol.JOB_READY: lambda lrm: lrm.jobs.ready_job,
        protocol.STOP_READY: lambda lrm: lrm.jobs.stops.next_job,
        protocol.ALL_STOPPED: lambda lrm: lrm.jobs.stops.has_stopped_all(lrm.duties),
        protocol.WORKER_RUNNING: lambda lrm: lrm._is_at_work(),
        protocol.RESULTS_NEW: lambda lrm: lrm.services.has_news or lrm._has_news_of_shutdown(),
        protocol.IDLE_TIMEOUT: lambda lrm: lrm.now_s - lrm.last_busy_s > lrm.timing.idle_rounds * lrm.timing.round_s,
        protocol.ACCEPTED: lambda lrm: lrm.deadline.was_accepted,
        protocol.RESUME_DUE: lambda lrm: lrm.deadline.is_resume_due,
        protocol.NOTHING_LEFT: lambda lrm: lrm.kill.is_nothing_left,
        protocol.RESET_NEEDED: lambda lrm: lrm.kill.reset_reasons,
        protocol.PEERS_KNOWN: lambda lrm: lrm.lease.extension.needed,
        protocol.PEERS_AGREED: lambda lrm: lrm.lease.extension.is_agreed,
        protocol.KILL_DUE: lambda lrm: lrm.now_s >= lrm.deadline.kill_at_s,
        protocol.UPKEEP_READY: lambda lrm: (
            lrm.jobs.upkeep_job and not (lrm.round.is_recovering or lrm._must_stop() or lrm._is_renewal_due(lrm.now_s))
        ),
        protocol.GUARD_ATTEMPTS_LEFT: lambda lrm: lrm.is_shutting_down and lrm.shutdown.has_guard_attempts_left,
        protocol.SERVICES_LEFT: lambda lrm: lrm.is_shutting_down and lrm._has_untried_stops(),
        protocol.STOPS_UNREPORTED: lambda lrm: lrm.is_shutting_down and lrm._can_report_stops(),
        protocol.STOP_DUE: lambda lrm: lrm._must_stop() and lrm.jobs.stops.next_job and not lrm.round.is_recovering,
        protocol.STOPS_DONE: lambda lrm: lrm.is_shutting_down and lrm._has_ended_stops(),
        protocol.STOPS_FAILED: lambda lrm: lrm._must_stop() and lrm.jobs.stops.have_failed(lrm.duties),
    }

    def _is_renewal_due(self, now_s: float) -> bool:
        """Whether the round has worked for ``round_s``, so that further work must wait for the next one."""
        # Counted from the beginning of the round, three calls of 0.2 s left time for one start per round.
        return now_s > self.round.first_work_s + self.timing.round_s

    def _is_round_late(self) -> bool:
        """Whether a further step, with its calls to the store, must wait. Each round may take one step."""
        if self.round.first_work_s == inf:
            return False
        # A step and the end of the round take as many calls as its beginning. Renewals that are further apart than
        # those of an idle LRM would shorten the outage that the node survives.
        calls_s = self.round.first_work_s - self.round_start_s
        is_store_slow = self.now_s + calls_s > self.round_start_s + self.timing.heartbeat_s
        return is_store_slow or self._is_renewal_due(self.now_s)

    def _record_work(self) -> None:
        self.round.first_work_s = min(self.round.first_work_s, self.now_s)

    def _can_move_services(self) -> bool:
        must_move = self.duties.shutdown_policy == "migrate" or self.shutdown.is_stop_overdue
        return (must_move or self.shutdown.awaits_operator) and not self.shutdown.has_drain_failed

    def _has_news_of_shutdown(self) -> bool:
        return self.duties.lrm_status.is_leaving != self.shutdown.is_leaving

    def _must_stop(self) -> bool:
        return self.is_shutting_down and not self._can_move_services()

    def _has_ended_stops(self) -> bool:
        return self._has_documents and self.jobs.stops.are_done(self.duties) and not self.services.running

    def _has_untried_stops(self) -> bool:
        return bool(self.jobs.stops.find_untried(self.duties, self.services.running))

    def _can_report_stops(self) -> bool:
        if self.deadline.may_have_orphan or self.duties.status.is_handed_over():
            return False
        frozen = {record.request_id for _, record in self.duties.local_records if record.state == "freeze"}
        return self.shutdown.has_report_attempts_left and not frozen.isdisjoint(self.services.unpublished_results)

    # ----------------------------------------------------------------------------------- what the store checks

    @store_checks(protocol.LOCK_AVAILABLE)
    def _lock_available(self) -> dict[str, int] | None:
        document = self.snapshot[self._lock_key]
        return {self._lock_key: document.revision} if Lock.from_document(document).owner in {"", self.node} else None

    @store_checks(protocol.LOCK_OWNED)
    def _lock_owned(self) -> dict[str, int] | None:
        is_own = Lock.from_document(self.lease.lock).owner == self.node
        revisions = {self._lock_key: self.lease.lock.revision}
        if self.round.is_recovering:  # an LRM that cannot read the status would keep its lock despite a fence mark
            revisions[mark_key(self.node)] = self.snapshot[mark_key(self.node)].revision
        return revisions if is_own else None

    @store_checks(protocol.NO_FENCE_MARK)
    def _no_fence_mark(self) -> dict[str, int] | None:
        return None if self.duties.is_fence_requested() else {STATUS: self.snapshot[STATUS].revision}

    @store_checks(protocol.STATUS_UNCHANGED)
    def _status_unchanged(self) -> dict[str, int]:
        return {lrm_key(self.node): self.snapshot[lrm_key(self.node)].revision}

    # -------------------------------------------------------------------------------------------- the watchdog

    @performs(protocol.OPEN_WATCHDOG)
    def _open_watchdog(self) -> RequestGenerator[None]:
        yield from self.interlock.open()

    @performs(protocol.RESUME_WATCHDOG)
    def _resume_watchdog(self) -> RequestGenerator[None]:
        yield from self.interlock.resume()

    @performs(protocol.KEEP_ALIVE)
    def _keep_alive(self) -> RequestGenerator[None]:
        yield from self.interlock.feed()

    @performs(protocol.CLOSE_WATCHDOG)
    def _close_watchdog(self) -> RequestGenerator[None]:
        self.jobs.end_upkeep()
        yield from self.interlock.close()

    # ------------------------------------------------------------------------------------------------ the lock

    @performs(protocol.TAKE_LOCK)
    def _take_lock(self) -> RequestGenerator[None]:
        before = Lock.from_document(self.snapshot[self._lock_key])
        yield from self._hold_lock(self.snapshot[self._lock_key], {}, is_new_term=True)
        if self.granted:
            yield EmitEvent(before.acquisition_event(self.node), {"lock": self._lock_key})

    @performs(protocol.RENEW_LOCK)
    def _renew_lock(self) -> RequestGenerator[None]:
        heartbeat = yield from self.make_heartbeat()
        yield from self._hold_lock(self.lease.lock, heartbeat, is_new_term=False)
        self.has_written_heartbeat = self.granted

    @performs(protocol.RELEASE_LOCK)
    def _release_lock(self) -> RequestGenerator[None]:
        yield from self.copies.report_ended_jobs()  # after a shutdown, no further round writes them to the history
        checks = self.expected_revisions()
        self.granted = checks is not None and (yield from self.interlock.release_lock(checks))

    @performs(protocol.LIST_PEERS)
    def _list_peers(self) -> None:
        if self._has_documents:  # otherwise this node would seem to be the only one
            self.peers = self.peer_selection.select(self.snapshot, self._read_s)

    def _hold_lock(self, basis: Document, more: Mapping[str, JSON], *, is_new_term: bool) -> RequestGenerator[None]:
        self.granted = False
        if (checks := self.expected_revisions()) is not None:
            grace_s = self.peer_selection.grace_s
            self.granted = yield from self.interlock.hold_lock(
                basis, checks, self.peers, grace_s, more, is_new_term=is_new_term
            )

    # --------------------------------------------------------------------------------------- without the store

    @performs(protocol.ASK_PEERS)
    def _ask_peers(self) -> RequestGenerator[None]:
        yield from self.interlock.ask_peers()

    @performs(protocol.EXTEND_DEADLINE)
    def _extend_deadline(self) -> RequestGenerator[None]:
        yield from self.interlock.extend()

    @performs(protocol.CHOOSE_UPKEEP)
    def _choose_upkeep(self) -> None:
        self.jobs.chosen_job = self.jobs.upkeep_job

    @performs(protocol.KILL_SERVICES)
    def _kill_services(self) -> RequestGenerator[None]:
        self.jobs.record_kill()
        order = KillOrder(
            self.duties.kill_jobs(self.jobs.stops.stopped, self.interlock.ownership.list_at_risk()),
            self.duties.list_stopped_jobs(),
            self.duties.list_reset_reasons(self.jobs.stops.stopped),
            self.deadline.at_s,
            self.lease.extension.missing,
            is_verifiable=self._has_documents,
            is_shutting_down=self.is_shutting_down,
            is_marked=self.duties.is_fence_requested(),
            have_stops_failed=self.is_shutting_down and self.jobs.stops.have_failed(self.duties),
        )
        yield from self.interlock.kill_services(order)

    @performs(protocol.END_ORPHANS)
    def _end_orphans(self) -> RequestGenerator[None]:
        self.deadline.is_resume_due = False
        yield from self.interlock.end_orphans()

    # ----------------------------------------------------------------------------------- publishing and workers

    @performs(*_MODE_BY_ACTION)
    def _choose_mode(self, action: Action) -> None:
        self.publication.choose_mode(_MODE_BY_ACTION[action], self.duties)

    @performs(protocol.PUBLISH)
    def _publish(self) -> RequestGenerator[None]:
        self._record_work()
        self.publication.is_release_published = False
        chosen = self.publication.status
        reports = self.services.make_reports(self.duties)
        status = LrmStatus(chosen.mode, chosen.generation, reports, self.shutdown.is_leaving)
        yield from self.transact({lrm_key(self.node): dump(status)})
        if self.granted:
            self.publication.is_release_published = status.mode in RELEASE_MODES
            self.services.mark_published(status)

    def list_unconfirmed(self) -> list[str]:
        return self.services.list_unconfirmed(self.duties, self.now_s)

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        unchecked = self.jobs.list_unchecked()
        reports = yield from self._check_presence()
        reports |= yield from self._check_copies()
        reports |= yield from self._run_node_checks()
        if self.quorate:
            reports |= self.defects.make_reports(
                self.snapshot, self.duties, self.now_s, can_open_watchdog=self.deadline.can_open()
            )
        self.round.is_start_cleared = self.jobs.list_unchecked() != unchecked
        return reports

    def _run_node_checks(self) -> RequestGenerator[dict[str, JSON]]:
        checks = self.jobs.node_checks
        yield from checks.collect_results(self.now_s, self.read_revision)
        yield from checks.begin_runs(self.node, self.snapshot, self.jobs.list_unchecked(), self.round_start_s)
        self.round.next_check_s = checks.find_next_run_s(self.round_start_s)
        reports = checks.make_reports(self.node, self.snapshot, self.jobs.list_down())
        return CHECKS_REPORT.make_writes(self.snapshot, self.node, reports)

    def _check_copies(self) -> RequestGenerator[dict[str, JSON]]:
        published = COPIES_REPORT.read(self.snapshot, self.node)
        is_of_this_boot = is_from_this_boot(self.snapshot, COPIES_REPORT.key(self.node), self.node)
        yield from self.copies.restore(published, is_of_this_boot=is_of_this_boot)
        is_fresh = self.quorate and self.public_state != "lost_agent_lock"
        renewal_s = min(self.round.first_work_s, self.now_s) + self.timing.round_s
        yield from self.copies.run_round(self.duties, self.now_s, renewal_s, is_fresh=is_fresh)
        return COPIES_REPORT.make_writes(self.snapshot, self.node, self.copies.reports)

    def _check_presence(self) -> RequestGenerator[dict[str, JSON]]:
        checks = self.presence_checks
        searches = [*self.duties.services_to_find, *self.jobs.list_searches()]
        if jobs := checks.select(searches, self.services.running, self.duties, self.now_s):
            outcomes = yield from ask(FindServices(jobs))
            checks.record(outcomes, self.now_s)
            self.jobs.record_searches(checks.answers, self.duties)
        return PRESENCE_REPORT.make_writes(self.snapshot, self.node, checks.make_report())

    @performs(protocol.CHOOSE_JOB)
    def _choose_job(self) -> None:
        self.jobs.choose_ready_job(self.duties)

    @performs(protocol.CHOOSE_STOP)
    def _choose_stop(self) -> None:
        self.jobs.chosen_job = self.jobs.stops.next_job

    @performs(protocol.STOP_UNGUARDED)
    def _stop_unguarded(self) -> RequestGenerator[None]:
        self.shutdown.end_guard_attempts()
        # Each stop is tried once, because this LRM cannot protect the cluster from a service by staying.
        while self.jobs.stops.is_next_untried():
            self._choose_stop()
            yield from self._spawn_worker()
            self.jobs.select_stop(self.duties, self.now_s)

    @performs(protocol.SPAWN_WORKER)
    def _spawn_worker(self) -> RequestGenerator[None]:
        self._record_work()
        self.round.has_spawned = True
        if self.jobs.chosen_job is None:
            return  # an exception has interrupted the round before the choice
        jobs = [self.jobs.chosen_job, *self.jobs.further_jobs]
        self.jobs.chosen_job = None
        self.jobs.further_jobs = []
        is_shutdown = self.is_shutting_down or self.duties.status.shutdown
        for job in jobs:
            yield from self.interlock.spawn(
                self.jobs.start(job, self.duties, self.round_start_s, is_shutdown=is_shutdown)
            )
            self.jobs.starting = None
            # On a busy node, 32 spawns have taken 3.8 s, which cost it its lock. The next round selects the rest again.
            if job is jobs[-1] or self._is_renewal_due((yield from ask(Clock()))):
                return
