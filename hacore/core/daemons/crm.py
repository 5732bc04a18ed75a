"""The CRM: the code for the facts and actions of its table."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from math import inf
from typing import ClassVar

from msgspec.structs import replace

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.defects import LrmWatch, StallWatch, Stopwatch
from hacore.core.daemons.migration_pace import MigrationPace
from hacore.core.daemons.node_watch import NodeWatch
from hacore.core.daemons.power_switching import PowerOffs, PowerOns
from hacore.core.daemons.shutdown import Departure
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import HOLDS, OWNERS, SETTINGS, STATUS
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import CHECKS_REPORT, DEFECTS_REPORT, HANGS_REPORT, PRESENCE_REPORT
from hacore.core.documents.progress import LastRound, progress_key, read_lrm_heartbeat_s
from hacore.core.documents.service_facts import get_facts_basis
from hacore.core.documents.settings_document import FenceDevice, settings_of
from hacore.core.documents.validation import keep_unread_parts
from hacore.core.evidence.reset import find_power_off_limit_s
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.remedies import (
    find_stuck,
    may_fence_for_stop,
)
from hacore.core.manager.round import NO_DECISION, Decision, can_be_master, decide, has_pending_work
from hacore.core.manager.round_state import Event, NodeObservations
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.description_requests import DescribeServices, ServiceFacts
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.core.protocol.lease_requests import LeaseMessage
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent, RowDecision, Sleep
from hacore.core.protocol.state_machine import Evaluators, performs, store_checks
from hacore.core.protocol.store_requests import Committed, CountVotes, Document, Snapshot, Unavailable
from hacore.core.protocol.table import Action, Fact, Row, Table
from hacore.core.protocol.tables import crm_table as protocol
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key, expiry_key
from hacore.interlock.master_interlock import MasterInterlock


class Crm(Daemon):
    """The cluster resource manager of one node; it decides for the whole cluster while it is master."""

    table = protocol.CRM
    name = "crm"
    wake_on: ClassVar[tuple[str, ...]] = (
        "manager/",
        "resources",
        "settings",
        "members",
        "commands",
        "lrm/",
        PRESENCE_REPORT.prefix,
        CHECKS_REPORT.prefix,
        DEFECTS_REPORT.prefix,
        "expiry/",
        "replica/record/",
    )

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(node, timing, tables)
        self.complete_snapshot = self.snapshot
        """The last read documents, with their invalid parts."""
        self.lock = Document(None, 0)
        """The manager lock, as last read or written."""
        self._has_campaigned = False
        """Whether this process has tried to take that lock."""
        self._elected_round_s = self._observed_round_s = self._collected_round_s = -inf
        """The last rounds in which it became master, observed the nodes as master, and collected lease requests."""
        self.interlock = MasterInterlock(node, timing, tables)
        self.watch = NodeWatch(node, timing)
        self.lrm_watch = LrmWatch(node, timing)
        self.stall_watch = StallWatch(timing)
        self.uncounted_time = Stopwatch(timing)
        """For how long a decision has needed the votes in vain."""
        self._tables = tables or TABLES
        self.cache = DecisionCache()
        self._can_be_master = False
        self.decision = NO_DECISION
        self.decision_basis: object = None
        """The inputs of that decision, which is made again only when they change."""
        self.chosen = NO_DECISION
        """The decision that a row has chosen to write."""
        self._has_lost_write = False
        """Whether its last decision was not written. A node may have changed the owner records at the same time."""
        self.migration = MigrationPace(timing)
        self._service_facts: Mapping[str, ServiceFacts] = {}
        self._facts_basis: object = None
        self.node_to_fence = ""
        self.power_offs = PowerOffs(self.interlock, timing.reboot_s)
        self.power_ons = PowerOns()
        self.lease_requests: list[LeaseMessage] = []
        """The requests of LRMs to extend their leases, which this round must still answer."""
        self.departure = Departure(node, timing)
        self.deferred_events: list[Event] = []
        """Events to emit at the end of the round."""

    @property
    def turn(self) -> int:
        """The place of this CRM: the master follows the LRMs, and the other CRMs follow the master."""
        return 1 if self._is_master else 2

    @property
    def _is_master(self) -> bool:
        return self.public_state == "master"

    def run_round(self) -> RequestGenerator[Sleep | None]:
        sleep = yield from super().run_round()
        for event in self.deferred_events:
            yield EmitEvent(event.kind, event.fields)
        self.deferred_events.clear()
        self.watch.outage_since_s = None if self.granted else self.round_start_s
        if sleep is None:
            return None
        # During an outage the time of silence does not grow, so a CRM would wake up again and again.
        watched = self._get_devices() if self.granted else ()
        wake_times_s = self.watch.list_wake_times_s(self.snapshot, watched, self.now_s)
        wake_on = (*sleep.wake_on, OWNERS) if self._has_lost_write and self._is_master else sleep.wake_on
        return replace(sleep, until_s=min([sleep.until_s, *wake_times_s]), wake_on=wake_on)

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        if self._is_master:
            self._elected_round_s = self.round_start_s
        yield from super().on_state_change(previous_state)

    # -------------------------------------------------------------------------------------------------- facts

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.LEASE_REQUESTED in facts:
            if self._collected_round_s != self.round_start_s:  # once, so that the round ends however many arrive
                self._collected_round_s = self.round_start_s
                self.lease_requests = list((yield from self.interlock.collect_lease_requests()))
                if self.lease_requests:
                    self.now_s = self.interlock.collected_s
            return
        yield from self._read_documents(facts)
        if self.is_shutting_down and protocol.DEPARTURE_PENDING in facts:
            self.departure.observe(self.snapshot if self.quorate else None, self.watch.observations.online, self.now_s)
            self.has_written_heartbeat = self.departure.is_silent

    def _read_documents(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.watch.count_outage(self.round_start_s)
        yield from self.power_offs.collect_outcomes(self.node, self.now_s)
        yield from self.power_ons.collect_outcomes()
        yield from self.watch.power.collect_reports()
        answer = yield from self.interlock.read()
        self.now_s = self.interlock.read_s
        self.quorate = not isinstance(answer, Unavailable)
        if isinstance(answer, Unavailable):
            return
        self.complete_snapshot = answer
        self.read_revision = answer.revision
        self.snapshot = yield from self.leave_out_invalid(answer)
        if self.documents.is_blocked:
            self.quorate = False
        else:
            yield from self._process_snapshot(self.snapshot, facts)

    def forget_documents(self) -> None:
        self.cache = DecisionCache()
        self.decision_basis = self._facts_basis = None

    def _process_snapshot(self, snapshot: Snapshot, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        self.power_offs.forget_outdated(snapshot, self.now_s)
        self.migration.observe(snapshot, self.now_s, is_master=self._is_master)
        observations = self._observe_nodes(snapshot)
        devices = self._get_devices() if self.granted else {}  # while the store takes no writes, each node is late
        yield from self.watch.power.query_late_nodes(snapshot, devices, observations.online, self.now_s)
        needs_votes = self._is_master and self._may_fence_live_node(snapshot)
        votes = (yield from ask(CountVotes())) if needs_votes else None
        self.uncounted_time.observe(self.now_s, holds=needs_votes and votes is None)
        if needs_votes:
            is_counting = votes is None and self.uncounted_time.elapsed_s < self.timing.offline_s
            observations = replace(observations, votes=votes, is_counting_votes=is_counting)
        self.watch.observations = observations
        if not self._is_master:
            self.lock = snapshot[MANAGER_LOCK_KEY]
        if not self._is_master or has_pending_work(snapshot):
            self.last_busy_s = self.now_s
        is_candidate = protocol.ELIGIBLE in facts
        basis = (self._is_master, is_candidate, observations, _decisive_revisions(snapshot))
        if basis == self.decision_basis:
            return
        self._can_be_master = is_candidate and can_be_master(self.node, snapshot, observations, self.cache)
        if self._is_master:
            if (facts_basis := get_facts_basis(snapshot)) != self._facts_basis:
                self._service_facts = yield from ask(DescribeServices(snapshot))
                self._facts_basis = facts_basis
            self.decision = self._decide(snapshot, self._service_facts)
        else:
            self.decision = NO_DECISION
        self.decision_basis = basis

    def _may_fence_live_node(self, snapshot: Snapshot) -> bool:
        """Whether a decision may need the votes, which cost requests to all members of the store."""
        keys = (report.key(node) for node in node_names_of(snapshot) for report in (DEFECTS_REPORT, HANGS_REPORT))
        resources = self.cache.resources(snapshot)
        status = self.cache.status(snapshot)
        records = status.services
        lrms = {node: self.cache.lrm(snapshot, node) for node in status.nodes}
        if find_stuck(status, resources, lrms, self.cache.read(snapshot, SETTINGS, settings_of)):
            return True
        return any(snapshot[key].value for key in keys) or any(
            may_fence_for_stop(resource, self.cache.lrm(snapshot, record.node).get_answer(record.request_id).result)
            for sid, resource in resources.items()
            if resource.fence_if_stuck and (record := records.get(sid))
        )

    def _decide(self, snapshot: Snapshot, facts: Mapping[str, ServiceFacts]) -> Decision:
        return decide(self.node, snapshot, self.watch.observations, self._tables, self.cache, facts=facts)

    def _observe_nodes(self, snapshot: Snapshot) -> NodeObservations:
        is_repeated = self._is_master and self._observed_round_s == self.round_start_s
        if self._is_master:
            self._observed_round_s = self.round_start_s
        rules = self.cache.rules(snapshot, frozenset(node_names_of(snapshot)))
        return replace(
            self.watch.observe(snapshot, rules, self.now_s, self.interlock.has_expired),
            elected=self._elected_round_s == self.round_start_s,
            repeated=is_repeated,
            power_off_requested=frozenset(self.power_offs.revisions),
            powered_off=frozenset(self.power_offs.verified),
        )

    def make_heartbeat(self) -> RequestGenerator[dict[str, JSON]]:
        heartbeats = yield from super().make_heartbeat()
        if self.is_shutting_down:
            heartbeats[heartbeat_key(self.node)][DEPARTED] = True
            at_s = heartbeats[heartbeat_key(self.node)]["at_s"]
            progress = LastRound(at_s, is_leaving=True, format=FORMAT)
            heartbeats[progress_key(self.node, self.name)] = dump(progress)
        return heartbeats

    def is_redundant(self, writes: Mapping[str, JSON]) -> bool:
        """Whether the writes are only the node's heartbeat, and the node's LRM has just written one.

        That write also shows that the store works. Each transaction costs each member of etcd about 6 kB on its disk.
        """
        key = heartbeat_key(self.node)
        # After a refused write, only another one shows whether that was a conflict or an outage.
        if writes.keys() != {key} or not (self.quorate and self.granted) or self.is_shutting_down:
            return False
        age_s: float = writes[key]["at_s"] - read_lrm_heartbeat_s(self.snapshot, self.node)
        return 0 <= age_s <= self.timing.fresh_heartbeat_s

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        yield from ()
        if not self.quorate:
            return {}
        node_names = {*node_names_of(self.snapshot)}
        seen = self.watch.observations
        timed = node_names if self.granted else set()
        # Each CRM also watches its own node, because a cluster without services has no master.
        nodes = sorted(node_names) if self._is_master else [self.node]
        counting = {"lrm": timed - seen.expired, "crm": timed & seen.online}
        stalls = self.stall_watch.make_reports(self.snapshot, nodes, counting, self.now_s)
        absence = self.lrm_watch.make_reports(self.snapshot, self.now_s, is_missing=self._is_lrm_missing())
        return self._report_expiries() | stalls | absence | self.power_offs.report_cuts(self.snapshot, self.now_s)

    def _is_lrm_missing(self) -> bool:
        # While the store refuses the writes of this CRM, the LRM cannot take its lock either.
        if self.is_shutting_down or not self.granted or self.node not in self.watch.observations.expired:
            return False
        return self.lrm_watch.is_lrm_awaited(self.snapshot, self.cache.status(self.snapshot))

    def _report_expiries(self) -> dict[str, JSON]:
        """Report the expired locks that do not list the master."""
        master = Lock.from_document(self.snapshot[MANAGER_LOCK_KEY]).owner
        report = self.interlock.report_expiries(sorted(self.watch.observations.expired), master)
        key = expiry_key(self.node)
        return {key: report} if master and report != (self.snapshot[key].value or {}) else {}

    evaluators: ClassVar[Evaluators[Crm]] = {
        **Daemon.evaluators,
        protocol.ELIGIBLE: lambda crm: crm._can_be_master,
        protocol.LOCK_EXPIRED: lambda crm: crm._lock_expired(),
        protocol.CHANGES_NEEDED: lambda crm: (
            crm.decision.writes or crm._is_migration_due() or crm.interlock.find_record_change()
        ),
        protocol.FENCE_LOCK_DUE: lambda crm: crm.decision.node_to_fence in crm.watch.observations.expired,
        protocol.POWERED_OFF: lambda crm: crm.decision.node_to_fence in crm.watch.observations.powered_off,
        protocol.POWER_OFF_DUE: lambda crm: crm.decision.node_to_power_off,
        protocol.POWER_ON_DUE: lambda crm: crm._find_node_to_power_on(),
        protocol.DEPARTURE_PENDING: lambda crm: crm.departure.is_pending,
        protocol.LEASE_REQUESTED: lambda crm: crm.lease_requests,
        protocol.REQUESTER_MARKED: lambda crm: status_summary_of(crm.snapshot).nodes.get(crm._requester) == "fence",
        protocol.REQUESTER_ISOLATED: lambda crm: crm._requester_isolated(),
        protocol.RETIRE_DUE: lambda crm: (
            crm.now_s - crm.last_busy_s > crm.timing.master_idle_rounds * crm.timing.round_s
        ),
    }

    def _lock_expired(self) -> bool:
        lock = Lock.from_document(self.lock)
        # A CRM that fails in each first round as master would otherwise take its lock again and again, and keep it.
        has_failed_at_once = lock.renewals == 0 and not self._has_campaigned
        return (
            (lock.owner == self.node and not has_failed_at_once)
            or self.watch.tracker.is_expired(MANAGER_LOCK_KEY, lock, self.timing.lock_ttl_s, self.now_s)
            or (lock.owner in self.watch.observations.lost and lock.owner in self._get_devices())
        )

    def _is_migration_due(self) -> bool:
        """Whether the migration may take a step. One that keeps failing must not keep the master from fencing."""
        if self.decision.writes or not self.migration.is_step_due(self.round_start_s):
            return False
        return not (self.decision.node_to_fence or self.decision.node_to_power_off or self._find_node_to_power_on())

    def _find_node_to_power_on(self) -> str:
        if not self.power_ons.decided or self.documents.is_blocked:
            return ""
        return self.power_ons.find_due(self.snapshot, self.cache.status(self.snapshot))

    def _get_devices(self) -> Mapping[str, list[list[FenceDevice]]]:
        """Return the levels of the nodes that have fence devices."""
        return {} if self.documents.is_blocked else settings_of(self.snapshot).fencing

    @property
    def _requester(self) -> str:
        """The node whose lease request is answered next; "" if there is none."""
        return self.lease_requests[0].node if self.lease_requests else ""

    def _requester_isolated(self) -> bool:
        """Whether the requester's lock has not changed for ``outage_s + isolation_s``, without the outages here."""
        # With invalid documents, no LRM retakes its lock and no master recovers services.
        if not self._requester or self.documents.is_blocked:
            return False
        silent_s = self.watch.tracker.silent_s(agent_lock_key(self._requester), self.now_s)
        return silent_s >= self.timing.outage_s + self.timing.isolation_s

    # ----------------------------------------------------------------------------------- what the store checks

    @store_checks(protocol.MANAGER_LOCK_SEEN, protocol.TOKEN_CURRENT)
    def _lock_revision(self) -> dict[str, int]:
        return {MANAGER_LOCK_KEY: self.lock.revision}

    @store_checks(protocol.BASIS_CURRENT)
    def _basis_revisions(self) -> dict[str, int]:
        return dict(self.chosen.basis)

    @store_checks(protocol.MARK_WRITTEN)
    def _status_revision(self) -> dict[str, int]:
        return {STATUS: self.snapshot[STATUS].revision}

    @store_checks(protocol.AGENT_LOCK_SEEN)
    def _agent_lock_revision(self) -> dict[str, int]:
        key = agent_lock_key(self.node_to_fence)
        return {key: self.snapshot[key].revision}

    @store_checks(protocol.LOCK_UNTOUCHED)
    def _power_off_revision(self) -> dict[str, int]:
        return {agent_lock_key(self.node_to_fence): self.power_offs.revisions[self.node_to_fence]}

    # ------------------------------------------------------------------------------------------------ actions

    @performs(protocol.TAKE_MANAGER_LOCK)
    def _take(self) -> RequestGenerator[None]:
        before = Lock.from_document(self.lock)
        self._has_campaigned = True
        if before.owner != self.node:  # another master may have put a new service on a node that has booted since
            self.power_offs.forget(self.power_offs.revisions)
            self.power_ons.decided.clear()
        yield from self._write_lock(before.acquire(self.node, self.timing.lock_ttl_s))
        if self.granted:
            yield EmitEvent(before.acquisition_event(self.node), {"lock": MANAGER_LOCK_KEY})

    @performs(protocol.RENEW_MANAGER_LOCK)
    def _renew(self) -> RequestGenerator[None]:
        yield from self._write_lock(Lock.from_document(self.lock).renew())

    @performs(protocol.RELEASE_MANAGER_LOCK)
    def _release(self) -> RequestGenerator[None]:
        yield from self._write_lock(Lock.from_document(self.lock).release())
        if self.granted:
            event = "lock_released" if self.signals else "lock_released_idle"
            yield EmitEvent(event, {"lock": MANAGER_LOCK_KEY})

    def _write_lock(self, lock: Lock) -> RequestGenerator[None]:
        answer = yield from self.transact({MANAGER_LOCK_KEY: lock.to_document()})
        if isinstance(answer, Committed):
            self.lock = Document(lock.to_document(), answer.revision)

    def decisions_of(self, row: Row) -> tuple[RowDecision, ...]:
        return self.decision.row_decisions if protocol.CHOOSE_CHANGES in row.do else ()

    @performs(protocol.CHOOSE_CHANGES)
    def _choose_changes(self) -> None:
        if self._is_migration_due():
            self.chosen = self.migration.choose_step(self.complete_snapshot, self.round_start_s)
        else:
            self.chosen = self.decision if self.decision.writes else NO_DECISION

    @performs(protocol.WRITE_CHANGES)
    def _write(self) -> RequestGenerator[None]:
        self.power_offs.forget(self.chosen.holders)  # first: the write may succeed without an answer
        self.power_ons.decided |= self.chosen.power_ons
        writes = dict(self.chosen.writes)
        if not self.chosen.is_migration:
            for key, value in self.chosen.writes.items():
                writes[key] = keep_unread_parts(key, self.complete_snapshot[key].value, self.snapshot[key].value, value)
        for node in self.chosen.confirmed_off:
            self.interlock.accept_confirmation(node)
        checks = self.expected_revisions()
        self.granted = checks is not None and (yield from self.interlock.write(checks, writes, self.chosen.starts))
        self._has_lost_write = not self.granted
        if self.granted:
            for node in self.chosen.confirmed_off:  # as after a power-off, its lock need not expire
                self.power_offs.record_confirmation(node, self.chosen.basis[agent_lock_key(node)])
            yield from self._emit(self.chosen.events)

    def _emit(self, events: Iterable[Event]) -> RequestGenerator[None]:
        for event in events:
            if event.after_round:
                self.deferred_events.append(event)
            else:
                yield EmitEvent(event.kind, event.fields)

    @performs(protocol.CHOOSE_NODE_TO_FENCE, protocol.CHOOSE_NODE_POWERED_OFF)
    def _choose_node(self, _: Action) -> None:
        self.node_to_fence = self.decision.node_to_fence

    @performs(protocol.CHOOSE_NODE_TO_POWER_OFF)
    def _choose_node_to_power_off(self) -> None:
        node = self.node_to_fence = self.decision.node_to_power_off
        self.power_offs.revisions[node] = self.snapshot[agent_lock_key(node)].revision

    @performs(protocol.POWER_OFF)
    def _power_off(self) -> RequestGenerator[None]:
        node = self.node_to_fence
        expires_s = self.watch.find_remaining_s(self.snapshot, agent_lock_key(node), self.now_s)
        levels = dump(settings_of(self.snapshot).fencing[node])
        timeout_s = expires_s if expires_s > 0 else find_power_off_limit_s(levels)
        is_commanded = self.cache.status(self.snapshot).get_power_state(node) == "commanded"
        yield from self.power_offs.request(node, self.now_s + timeout_s, levels, is_commanded=is_commanded)

    @performs(protocol.POWER_ON)
    def _power_on(self) -> RequestGenerator[None]:
        yield from self.power_ons.request(self._find_node_to_power_on(), self.snapshot, self.now_s)

    @performs(protocol.TAKE_AGENT_LOCK)
    def _take_agent_lock(self) -> RequestGenerator[None]:
        key = agent_lock_key(self.node_to_fence)
        checks = self.expected_revisions()
        self.granted = checks is not None and (yield from self.interlock.fence(self.node_to_fence, checks))
        if self.granted:
            yield EmitEvent("lock_acquired", {"lock": key})

    @performs(protocol.RESTART_LOCK_COUNT)
    def _restart_lock_count(self) -> None:
        self.watch.tracker.extend(agent_lock_key(self._requester), self.now_s)

    @performs(protocol.AGREE)
    def _agree(self) -> RequestGenerator[None]:
        request = self.lease_requests.pop(0)
        self.departure.record_lease_request(request.node, self.now_s)
        yield from self.interlock.agree(request)

    @performs(protocol.DROP_LEASE_REQUEST)
    def _drop_lease_request(self) -> None:
        del self.lease_requests[0]

    @performs(protocol.FORGET_MASTER_STATE)
    def _forget_master_state(self) -> None:
        self.decision = self.chosen = NO_DECISION
        self.decision_basis = None


def _decisive_revisions(snapshot: Snapshot) -> dict[str, int]:
    """The revisions of all documents on which a decision depends.

    Heartbeats, renewals and the interlock's records are left out: :class:`NodeObservations` holds what a decision needs
    of them.
    """
    return {
        key: document.revision
        for key, document in snapshot.documents.items()
        if not key.startswith(("heartbeat/", "lock/", OWNERS, HOLDS))
        or (key.startswith("lock/") and Lock.from_document(document).owner == FENCING_OWNER)
    }
