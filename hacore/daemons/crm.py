"""The CRM: the code for the facts and actions of its table."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from math import inf
from typing import ClassVar

from hacore.daemons.base import Daemon, Evaluators, performs, store_checks
from hacore.daemons.shutdown import Departure
from hacore.documents.node_reports import CHECKS_REPORT, PRESENCE_REPORT
from hacore.documents.schema import STATUS, NodeFailure, dump, members_of, settings_of, status_summary_of
from hacore.documents.service_facts import get_facts_basis
from hacore.documents.validation import keep_unread_parts
from hacore.manager.decision_cache import DecisionCache
from hacore.manager.node_checks import read_checks
from hacore.manager.round import NO_DECISION, Decision, can_be_master, decide, has_pending_work
from hacore.manager.round_state import Event, NodeObservations
from hacore.protocol.catalog import TABLES
from hacore.protocol.locks import (
    DEPARTED,
    FENCING_OWNER,
    MANAGER_LOCK_KEY,
    ChangeTracker,
    Lock,
    agent_lock_key,
    expiry_key,
    has_departed,
    heartbeat_key,
)
from hacore.protocol.requests import (
    JSON,
    Clock,
    CollectLeaseRequests,
    CollectPowerOutcomes,
    Committed,
    DescribeServices,
    Document,
    EmitEvent,
    LeaseMessage,
    PowerOff,
    Read,
    RequestGenerator,
    RowDecision,
    SendAgreement,
    ServiceFacts,
    Sleep,
    Snapshot,
    Unavailable,
    ask,
)
from hacore.protocol.table import Action, Fact, Row, Table
from hacore.protocol.tables import crm_table as protocol
from hacore.protocol.timing import Timing, start_pause_s


class FailureTimer:
    """Measures for how long nodes have been online since their last failures, so that services do not return too early.

    A CRM keeps the timers for its whole process run. A timer restarts while its node is not online.
    """

    def __init__(self) -> None:
        self._timers: dict[NodeFailure, tuple[int, float]] = {}
        """How often the failure has occurred, and since when the node has been online after the last time."""

    def observe(
        self,
        failures: Mapping[str, Mapping[str, int]],
        online: Collection[str],
        now_s: float,
        lasting: Collection[NodeFailure] = (),
    ) -> None:
        """Record the failures of the manager status, which nodes are online now, and which failures still last."""
        timers = {}
        for node, counts in failures.items():
            for sid, count in counts.items():
                failure = NodeFailure(node, sid)
                known_count, since_s = self._timers.get(failure, (0, now_s))
                is_over = known_count == count and node in online and failure not in lasting
                timers[failure] = count, since_s if is_over else now_s
        self._timers = timers

    def find_elapsed(self, wait_s: Callable[[int], float], now_s: float) -> frozenset[NodeFailure]:
        """The failures since which the node has been online for ``wait_s`` of the number of failures."""
        return frozenset(
            failure for failure, (count, since_s) in self._timers.items() if now_s - since_s >= wait_s(count)
        )

    def find_running(
        self, wait_s: Callable[[int], float], online: Collection[str], now_s: float
    ) -> frozenset[NodeFailure]:
        """The failures of online nodes for which ``wait_s`` has not elapsed yet."""
        elapsed = self.find_elapsed(wait_s, now_s)
        return frozenset(failure for failure in self._timers if failure.node in online and failure not in elapsed)


ABSENCE_TIMEOUT_S = 3600.0
"""A node that has left the cluster is forgotten when its heartbeat has not changed for this long."""

EXPIRY_DELAY_S = 0.001
"""How long after the expiry of a lock a CRM wakes up, so that rounding does not make it wake too early."""

POWER_OFF_TIMEOUT_S = 60.0
"""How long a power-off may take if no lock is about to expire instead."""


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
        "expiry/",
        "replica/record/",
    )

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(node, timing, tables)
        self.tables = tables or TABLES
        self.tracker = ChangeTracker()
        self.failure_timer, self.departure = FailureTimer(), Departure(node, timing)
        self.can_be_master = False
        self.snapshot = Snapshot({}, 0)
        """The last read documents, without their invalid parts."""
        self.complete_snapshot = self.snapshot
        """The same with all parts."""
        self.observations = NodeObservations()
        self.cache = DecisionCache()
        self.decision = self.chosen_decision = NO_DECISION
        self._decision_basis: object = None
        """The inputs of the decision. While they are the same, so is the decision."""
        self.service_facts: Mapping[str, ServiceFacts] = {}
        self._facts_basis: object = None
        self.node_to_fence = ""
        self.power_off_revisions: dict[str, int] = {}
        """The nodes whose power-off was requested, and the revision of each node's lock before that."""
        self.power_off_retries_s: dict[str, float] = {}
        """By node: when a power-off that has failed may be requested again."""
        self.powered_off: set[str] = set()
        """Those of them that are verified to be off."""
        self.pending_power_offs = 0
        """How many power-offs are still without an outcome, including those that no longer matter."""
        self.lock = Document(None, 0)
        """The manager lock as this CRM last read or wrote it."""
        self.elected_round_s = -1.0
        """The beginning of the round in which it last became master."""
        self.observed_round_s = -1.0
        """The beginning of the round in which it last observed the nodes as master."""
        self.deferred_events: list[Event] = []
        """Events to emit at the end of the round."""
        self.lease_requests: list[LeaseMessage] = []
        """The requests to extend a lease that this round must still answer."""
        self.collected_round_s = -1.0
        """The beginning of the round in which it last collected such requests."""
        self.outage_since_s: float | None = None
        """If the last heartbeat was not written: when its round began."""
        self.last_outage_s = -inf
        """The beginning of the last round whose heartbeat was not written."""

    @property
    def turn(self) -> int:
        """The master follows the LRMs, and the other CRMs follow the master."""
        return 1 if self.public_state == "master" else 2

    def run_round(self) -> RequestGenerator[Sleep | None]:
        sleep = yield from super().run_round()
        for event in self.deferred_events:
            yield from ask(EmitEvent(event.kind, event.fields))
        self.deferred_events.clear()
        self.outage_since_s = None if self.granted else self.round_start_s
        return sleep and replace(sleep, until_s=min([sleep.until_s, *self._expiry_times_s()]))

    def _expiry_times_s(self) -> list[float]:
        """When a failover can continue: the lock of a lost node expires, or a node with fence devices is lost."""
        lost, delay_s = self.observations.lost, self.timing.offline_delay_s
        # During an outage the time of silence does not grow, so a CRM would wake up again and again.
        watched = self._nodes_with_devices() if self.granted else ()
        waits_s = [
            *map(self._remaining_s, [MANAGER_LOCK_KEY, *map(agent_lock_key, lost)] if lost else ()),
            *(delay_s - self.tracker.silent_s(heartbeat_key(node), self.now_s) for node in watched),
        ]
        return [self.now_s + wait_s + EXPIRY_DELAY_S for wait_s in waits_s if wait_s > 0]

    def _remaining_s(self, key: str) -> float:
        lock = Lock.from_document(self.snapshot[key])
        return self.tracker.remaining_s(key, lock, self.timing.lock_ttl_s, self.now_s)

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        if self.public_state == "master":
            self.elected_round_s = self.round_start_s
        yield from super().on_state_change(previous_state)

    # -------------------------------------------------------------------------------------------------- facts

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.LEASE_REQUESTED in facts:
            yield from self._collect_lease_requests()
            return
        yield from self._read_documents(facts)
        if self.is_shutting_down and protocol.DEPARTURE_PENDING in facts:
            self.departure.observe(self.snapshot if self.quorate else None, self.observations.online, self.now_s)
            self.has_written_heartbeat = self.departure.is_silent

    def _read_documents(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if self.outage_since_s is not None:
            self.tracker.record_outage(self.outage_since_s, self.round_start_s)
            self.last_outage_s, self.outage_since_s = self.outage_since_s, None
        if self.pending_power_offs:
            yield from self._collect_power_offs()
        answer = yield from ask(Read(("",)))
        self.now_s = yield from ask(Clock())
        self.quorate = not isinstance(answer, Unavailable)
        if isinstance(answer, Unavailable):
            return
        self.complete_snapshot, self.read_revision = answer, answer.revision
        self.snapshot = yield from self.leave_out_invalid(answer)
        if self.documents.is_blocked:
            self.quorate = False
        else:
            yield from self._process_snapshot(self.snapshot, facts)

    def _collect_lease_requests(self) -> RequestGenerator[None]:
        """Collect requests once per round, so that the round ends however many arrive."""
        if self.collected_round_s != self.round_start_s:
            self.collected_round_s = self.round_start_s
            self.lease_requests = list((yield from ask(CollectLeaseRequests())))
            if self.lease_requests:
                self.now_s = yield from ask(Clock())

    def forget_documents(self) -> None:
        self.cache = DecisionCache()
        self._decision_basis = self._facts_basis = None

    def _collect_power_offs(self) -> RequestGenerator[None]:
        """Collect the outcomes of power-offs.

        An outcome is valid while the node's lock is as it was before the request, even if this CRM was not master all
        the time.
        """
        for outcome in (yield from ask(CollectPowerOutcomes())):
            self.pending_power_offs -= 1
            if outcome.off and self.power_off_revisions.get(outcome.target) == outcome.revision:
                self.powered_off.add(outcome.target)
                yield from ask(EmitEvent("powered_off", {"node": outcome.target}))
            else:
                self.power_off_retries_s[outcome.target] = self.now_s + self.timing.reboot_s
                reason = outcome.reason or "the answer came too late"
                yield from ask(EmitEvent("power_off_failed", {"node": outcome.target, "reason": reason}))

    def _process_snapshot(self, snapshot: Snapshot, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        nodes = set(members_of(snapshot)) | set(status_summary_of(snapshot).nodes)
        keys = [MANAGER_LOCK_KEY, *map(agent_lock_key, nodes), *map(heartbeat_key, nodes)]
        self.tracker.observe(snapshot, keys, self.now_s)
        self._forget_power_offs(
            node
            for node, revision in self.power_off_revisions.items()
            if snapshot[agent_lock_key(node)].revision != revision
            or self.now_s >= self.power_off_retries_s.get(node, inf)
        )
        self.observations = self._observe_nodes(snapshot, nodes)
        is_master = self.state.startswith("master")
        if not is_master:
            self.lock = snapshot[MANAGER_LOCK_KEY]
        if not is_master or has_pending_work(snapshot):
            self.last_busy_s = self.now_s
        basis = (is_master, protocol.ELIGIBLE in facts, self.observations, _decisive_revisions(snapshot))
        if basis != self._decision_basis:
            self.can_be_master = protocol.ELIGIBLE in facts and can_be_master(
                self.node, snapshot, self.observations, self.cache
            )
            self.decision = self._decide(snapshot, (yield from self._describe(snapshot))) if is_master else NO_DECISION
            self._decision_basis = basis

    def _describe(self, snapshot: Snapshot) -> RequestGenerator[Mapping[str, ServiceFacts]]:
        if (basis := get_facts_basis(snapshot)) != self._facts_basis:
            self.service_facts, self._facts_basis = (yield from ask(DescribeServices(snapshot))), basis
        return self.service_facts

    def _decide(self, snapshot: Snapshot, facts: Mapping[str, ServiceFacts]) -> Decision:
        return decide(self.node, snapshot, self.observations, self.tables, self.cache, facts=facts)

    def _observe_nodes(self, snapshot: Snapshot, nodes: Iterable[str]) -> NodeObservations:
        timing, now = self.timing, self.now_s
        is_master = self.state.startswith("master")
        repeated = is_master and self.observed_round_s == self.round_start_s
        if is_master:
            self.observed_round_s = self.round_start_s
        silent_s = {
            node: min(
                self.tracker.silent_s(heartbeat_key(node), now), self.tracker.unextended_s(agent_lock_key(node), now)
            )
            for node in nodes
        }
        departed = frozenset(node for node in nodes if has_departed(snapshot, node))
        online = frozenset(node for node in nodes if self._is_online(node, silent_s[node])) - departed
        rules = self.cache.rules(snapshot, frozenset(members_of(snapshot)))
        failing_checks = read_checks(snapshot, rules).find_failures(online)
        lasting = failing_checks - self.observations.overcome_failures  # the master counts the others again
        self.failure_timer.observe(status_summary_of(snapshot).failures, online, now, lasting)
        return NodeObservations(
            elected=self.elected_round_s == self.round_start_s,
            repeated=repeated,
            online=online,
            departed=departed,
            failing_checks=failing_checks,
            fresh_failures=self.failure_timer.find_running(partial(start_pause_s, timing), online, now),
            overcome_failures=self.failure_timer.find_elapsed(timing.failback_wait_s, now),
            forgotten_failures=self.failure_timer.find_elapsed(lambda _: timing.failure_memory_s, now),
            lost=frozenset(node for node in nodes if silent_s[node] >= timing.offline_delay_s),
            overdue=frozenset(node for node in nodes if silent_s[node] >= max(timing.reboot_s, timing.offline_delay_s)),
            gone_long=frozenset(node for node in nodes if silent_s[node] >= ABSENCE_TIMEOUT_S),
            expired=frozenset(filter(self._has_expired, nodes)),
            power_off_requested=frozenset(self.power_off_revisions),
            powered_off=frozenset(self.powered_off),
        )

    def _is_online(self, node: str, silent_s: float) -> bool:
        """Whether the node's heartbeat has changed recently, or a recent outage of the store explains why it has not.

        Nodes reach the store again at different times, which must not count as their failure. ``silent_s`` is the time
        since the node's last heartbeat, without outages, or since the last extension of its lease.
        """
        timing = self.timing
        return self.tracker.has_changed_within(heartbeat_key(node), timing.offline_s, self.now_s) or (
            self.now_s - self.last_outage_s < timing.isolation_s
            and node in self.observations.online
            and silent_s < timing.offline_s
        )

    def _has_expired(self, node: str) -> bool:
        """Whether the node's lock is free, or has expired on this clock and, within its grace period, on a peer's."""
        key, ttl_s = agent_lock_key(node), self.timing.lock_ttl_s
        lock = Lock.from_document(self.snapshot[key])
        reports = (self.snapshot[expiry_key(peer)].value or {} for peer in lock.peers)
        is_grace_over = lock.grace_s > 0 and self.tracker.remaining_s(key, lock, ttl_s, self.now_s) <= -lock.grace_s
        return self.tracker.is_expired(key, lock, ttl_s, self.now_s) and (
            lock.is_timed_by(self.node)
            or is_grace_over
            or any(report.get(node) == self.snapshot[key].revision for report in reports)
        )

    def make_heartbeat(self) -> RequestGenerator[dict[str, JSON]]:
        heartbeats = yield from super().make_heartbeat()
        return {key: value | {DEPARTED: True} if self.is_shutting_down else value for key, value in heartbeats.items()}

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        """Report the expired locks that do not list the master."""
        yield from ()
        locks = {node: self.snapshot[agent_lock_key(node)] for node in sorted(self.observations.expired)}
        master = Lock.from_document(self.snapshot[MANAGER_LOCK_KEY]).owner
        report = {
            node: lock.revision for node, lock in locks.items() if not Lock.from_document(lock).is_timed_by(master)
        }
        key = expiry_key(self.node)
        return {key: report} if self.quorate and master and report != (self.snapshot[key].value or {}) else {}

    def _forget_power_offs(self, nodes: Iterable[str]) -> None:
        for node in tuple(nodes):
            self.power_off_revisions.pop(node, None)
            self.power_off_retries_s.pop(node, None)
            self.powered_off.discard(node)

    evaluators: ClassVar[Evaluators[Crm]] = {
        **Daemon.evaluators,
        protocol.ELIGIBLE: lambda crm: crm.can_be_master,
        protocol.LOCK_EXPIRED: lambda crm: crm._lock_expired(),
        protocol.CHANGES_NEEDED: lambda crm: bool(crm.decision.writes),
        protocol.FENCE_LOCK_DUE: lambda crm: crm.decision.node_to_fence in crm.observations.expired,
        protocol.POWERED_OFF: lambda crm: crm.decision.node_to_fence in crm.observations.powered_off,
        protocol.POWER_OFF_DUE: lambda crm: bool(crm.decision.node_to_power_off),
        protocol.DEPARTURE_PENDING: lambda crm: crm.departure.is_pending,
        protocol.LEASE_REQUESTED: lambda crm: bool(crm.lease_requests),
        protocol.REQUESTER_MARKED: lambda crm: crm._requester_marked(),
        protocol.REQUESTER_ISOLATED: lambda crm: crm._requester_isolated(),
        protocol.RETIRE_DUE: lambda crm: crm._retire_due(),
    }

    def _lock_expired(self) -> bool:
        lock = Lock.from_document(self.lock)
        return (
            lock.owner == self.node
            or self.tracker.is_expired(MANAGER_LOCK_KEY, lock, self.timing.lock_ttl_s, self.now_s)
            or (lock.owner in self.observations.lost and lock.owner in self._nodes_with_devices())
        )

    def _nodes_with_devices(self) -> Iterable[str]:
        return () if self.documents.is_blocked else settings_of(self.snapshot).fencing

    def _requester_marked(self) -> bool:
        return any(
            status_summary_of(self.snapshot).nodes.get(request.node) == "fence" for request in self.lease_requests[:1]
        )

    def _requester_isolated(self) -> bool:
        """With invalid documents, no LRM retakes its lock and no master recovers services."""
        limit_s = self.timing.outage_s + self.timing.isolation_s
        return not self.documents.is_blocked and any(
            self.tracker.silent_s(agent_lock_key(request.node), self.now_s) >= limit_s
            for request in self.lease_requests[:1]
        )

    def _retire_due(self) -> bool:
        return self.now_s - self.last_busy_s > self.timing.master_idle_rounds * self.timing.round_s

    # ----------------------------------------------------------------------------------- what the store checks

    @store_checks(protocol.MANAGER_LOCK_SEEN, protocol.TOKEN_CURRENT)
    def _lock_revision(self) -> dict[str, int]:
        return {MANAGER_LOCK_KEY: self.lock.revision}

    @store_checks(protocol.BASIS_CURRENT)
    def _basis_revisions(self) -> dict[str, int]:
        return dict(self.chosen_decision.basis)

    @store_checks(protocol.MARK_WRITTEN)
    def _status_revision(self) -> dict[str, int]:
        return {STATUS: self.snapshot[STATUS].revision}

    @store_checks(protocol.AGENT_LOCK_SEEN)
    def _agent_lock_revision(self) -> dict[str, int]:
        key = agent_lock_key(self.node_to_fence)
        return {key: self.snapshot[key].revision}

    @store_checks(protocol.LOCK_UNTOUCHED)
    def _power_off_revision(self) -> dict[str, int]:
        return {agent_lock_key(self.node_to_fence): self.power_off_revisions[self.node_to_fence]}

    # ------------------------------------------------------------------------------------------------ actions

    @performs(protocol.TAKE_MANAGER_LOCK)
    def _take(self) -> RequestGenerator[None]:
        before = Lock.from_document(self.lock)
        yield from self._write_lock(before.acquire(self.node, self.timing.lock_ttl_s))
        if self.granted:
            yield from ask(EmitEvent(before.acquisition_event(self.node), {"lock": MANAGER_LOCK_KEY}))

    @performs(protocol.RENEW_MANAGER_LOCK)
    def _renew(self) -> RequestGenerator[None]:
        yield from self._write_lock(Lock.from_document(self.lock).renew())

    @performs(protocol.RELEASE_MANAGER_LOCK)
    def _release(self) -> RequestGenerator[None]:
        yield from self._write_lock(Lock.from_document(self.lock).release())
        if self.granted:
            yield from ask(
                EmitEvent("lock_released" if self.signals else "lock_released_idle", {"lock": MANAGER_LOCK_KEY})
            )

    def _write_lock(self, lock: Lock) -> RequestGenerator[None]:
        answer = yield from self.transact({MANAGER_LOCK_KEY: lock.to_document()})
        if isinstance(answer, Committed):
            self.lock = Document(lock.to_document(), answer.revision)

    def decisions_of(self, row: Row) -> tuple[RowDecision, ...]:
        return self.decision.row_decisions if protocol.CHOOSE_CHANGES in row.do else ()

    @performs(protocol.CHOOSE_CHANGES)
    def _choose_changes(self) -> None:
        self.chosen_decision = self.decision

    @performs(protocol.WRITE_CHANGES)
    def _write(self) -> RequestGenerator[None]:
        self._forget_power_offs(self.chosen_decision.holders)  # first: the write may succeed without an answer
        yield from self.transact(
            {
                key: keep_unread_parts(key, self.complete_snapshot[key].value, self.snapshot[key].value, value)
                for key, value in self.chosen_decision.writes.items()
            }
        )
        if self.granted:
            for node in self.chosen_decision.confirmed_off:  # as after a power-off, its lock need not expire
                self._forget_power_offs([node])
                self.power_off_revisions[node] = self.chosen_decision.basis[agent_lock_key(node)]
                self.powered_off.add(node)
            yield from self._emit(self.chosen_decision.events)

    def _emit(self, events: Iterable[Event]) -> RequestGenerator[None]:
        for event in events:
            if event.after_round:
                self.deferred_events.append(event)
            else:
                yield from ask(EmitEvent(event.kind, event.fields))

    @performs(protocol.CHOOSE_NODE_TO_FENCE, protocol.CHOOSE_NODE_POWERED_OFF)
    def _choose_node(self, _: Action) -> None:
        self.node_to_fence = self.decision.node_to_fence

    @performs(protocol.CHOOSE_NODE_TO_POWER_OFF)
    def _choose_node_to_power_off(self) -> None:
        node = self.node_to_fence = self.decision.node_to_power_off
        self.power_off_revisions[node] = self.snapshot[agent_lock_key(node)].revision

    @performs(protocol.POWER_OFF)
    def _power_off(self) -> RequestGenerator[None]:
        node = self.node_to_fence
        expires_s = self._remaining_s(agent_lock_key(node))
        until_s = self.now_s + (expires_s if expires_s > 0 else POWER_OFF_TIMEOUT_S)
        self.pending_power_offs += 1
        yield from ask(EmitEvent("power_off_asked", {"node": node}))
        yield from ask(
            PowerOff(node, self.power_off_revisions[node], until_s, dump(settings_of(self.snapshot).fencing[node]))
        )

    @performs(protocol.TAKE_AGENT_LOCK)
    def _take_agent_lock(self) -> RequestGenerator[None]:
        key = agent_lock_key(self.node_to_fence)
        taken = Lock.from_document(self.snapshot[key]).acquire(FENCING_OWNER, self.timing.lock_ttl_s)
        yield from self.transact({key: taken.to_document()})
        if self.granted:
            yield from ask(EmitEvent("lock_acquired", {"lock": key}))

    @performs(protocol.RESTART_LOCK_COUNT)
    def _restart_lock_count(self) -> None:
        self.tracker.extend(agent_lock_key(self.lease_requests[0].node), self.now_s)

    @performs(protocol.AGREE)
    def _agree(self) -> RequestGenerator[None]:
        request = self.lease_requests.pop(0)
        self.departure.record_lease_request(request.node, self.now_s)
        yield from ask(SendAgreement(request.node, request.number))

    @performs(protocol.DROP_LEASE_REQUEST)
    def _drop_lease_request(self) -> None:
        del self.lease_requests[0]

    @performs(protocol.FORGET_MASTER_STATE)
    def _forget_master_state(self) -> None:
        self.decision = self.chosen_decision = NO_DECISION
        self._decision_basis = None


def _decisive_revisions(snapshot: Snapshot) -> dict[str, int]:
    """The revisions of all documents on which a decision depends.

    Heartbeats and renewals are left out: :class:`NodeObservations` holds what a decision needs of them.
    """
    return {
        key: document.revision
        for key, document in snapshot.documents.items()
        if not key.startswith(("heartbeat/", "lock/"))
        or (key.startswith("lock/") and Lock.from_document(document).owner == FENCING_OWNER)
    }
