"""The interlock of a CRM: it judges when a node has ended, and carries the master's writes to the store.

A master may ask for anything at any time. It gets the lock of a node only with evidence that this class has gathered,
and each of its writes carries the changes of the owner records that this evidence allows.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import count

from msgspec import Struct

from hacore.core.documents.document_keys import COMMANDS, HOLDS, MEMBERS, OWNERS, RESOURCES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.lease_requests import CollectLeaseRequests, LeaseMessage, SendAgreement
from hacore.core.protocol.power_requests import CollectPowerOutcomes, PowerOff, PowerOutcome
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, EmitEvent
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact, Unavailable
from hacore.core.protocol.table import Fact, Table
from hacore.interlock import lock_table, records
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.hold_records import make_owners_transaction
from hacore.interlock.hold_table import HOLD
from hacore.interlock.lock_writes import LockRequest
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key, expiry_key
from hacore.interlock.owner_table import OWNER
from hacore.interlock.owners import read_owners
from hacore.interlock.records import Knowledge, RecordChange, RecordPlanner, Wishes

_LOCKS = agent_lock_key("")


class PowerEvidence(Struct, frozen=True):
    """The state of a node before its power-off. A node that boots writes its lock before it starts anything."""

    node: str
    revision: int
    """That of its lock."""
    stays: Mapping[str, int]
    """By service: the ``since`` of its record. A service that comes later may run, because the node may have booted."""


class MasterInterlock:
    """The evidence of one CRM process about all nodes."""

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        self._node = node
        self._lifetime_s = timing.lock_ttl_s
        self._lock_table = (tables or {}).get(lock_table.LOCK.name, lock_table.LOCK)
        self._owner_table = (tables or {}).get(OWNER.name, OWNER)
        self._hold_table = (tables or {}).get(HOLD.name, HOLD)
        self._snapshot = Snapshot({}, 0)
        self._tracker = ChangeTracker()
        self.read_s = 0.0
        """The clock after the last read."""
        self._seen_s = 0.0
        """The same, of the last read that was answered."""
        self.collected_s = 0.0
        """The clock after the last request for an extension was collected."""
        self._unanswered: dict[int, PowerEvidence] = {}
        """By the number of each power-off without an outcome."""
        self._numbers = count()
        self._off: dict[str, PowerEvidence] = {}
        self._plan: tuple[object, RecordChange | None] = None, None
        """The last result of :meth:`find_record_change`, after its inputs."""
        self._refused: set[str] = set()
        """The :attr:`RecordChange.refused` that are not reported yet."""

    def read(self) -> RequestGenerator[Snapshot | Unavailable]:
        """Read all documents."""
        refused = self._refused
        self._refused = set()
        yield from records.report_refusals(refused, self._node)
        answer = yield from ask(Read(("",)))
        self.read_s = yield from ask(Clock())
        if isinstance(answer, Snapshot):
            self._snapshot = answer
            self._tracker.observe(answer, (key for key in answer.documents if key.startswith(_LOCKS)), self.read_s)
            self._seen_s = self.read_s
        return answer

    # ------------------------------------------------------------------------------------------------------ expiry

    def has_expired(self, node: str) -> bool:
        """Whether the node's lock is free, or has expired on this clock and, within its grace period, on a peer's."""
        key = agent_lock_key(node)
        document = self._snapshot[key]
        lock = Lock.from_document(document)
        if not self._tracker.is_expired(key, lock, self._lifetime_s, self._seen_s):
            return False
        remaining_s = self._tracker.remaining_s(key, lock, self._lifetime_s, self._seen_s)
        is_grace_over = lock.grace_s > 0 and remaining_s <= -lock.grace_s
        reports = (self._snapshot[expiry_key(peer)].value for peer in lock.peers)
        is_reported = any(isinstance(report, dict) and report.get(node) == document.revision for report in reports)
        return lock.is_timed_by(self._node) or is_grace_over or is_reported

    def report_expiries(self, nodes: list[str], master: str) -> dict[str, int]:
        """Return the revision of each lock of these nodes that has expired, and does not list the master."""
        locks = {node: self._snapshot[agent_lock_key(node)] for node in nodes if self.has_expired(node)}
        return {node: lock.revision for node, lock in locks.items() if not Lock.from_document(lock).is_timed_by(master)}

    def collect_lease_requests(self) -> RequestGenerator[tuple[LeaseMessage, ...]]:
        requests = yield from ask(CollectLeaseRequests())
        if requests:
            self.collected_s = yield from ask(Clock())
        return requests

    def agree(self, request: LeaseMessage) -> RequestGenerator[None]:
        """Restart the count for the node's lock, and only then agree to extend its lease.

        That is harmless if the lock was taken already: the node's deadline has then ended, and cannot move any more.
        """
        self._tracker.extend(agent_lock_key(request.node), self.collected_s)
        yield SendAgreement(request.node, request.number)

    # -------------------------------------------------------------------------------------------------- power-offs

    def power_off(self, node: str, until_s: float, levels: JSON) -> RequestGenerator[None]:
        """Have the node's devices switch it off."""
        evidence = self._describe_node(node)
        number = next(self._numbers)
        self._unanswered[number] = evidence
        yield PowerOff(node, evidence.revision, until_s, levels, number)

    def collect_power_outcomes(self) -> RequestGenerator[tuple[PowerOutcome, ...]]:
        outcomes = yield from ask(CollectPowerOutcomes())
        for outcome in outcomes:
            evidence = self._unanswered.pop(outcome.number, None)
            if evidence and outcome.off and (evidence.node, evidence.revision) == (outcome.target, outcome.revision):
                self._add_evidence(evidence)
        return outcomes

    def _add_evidence(self, evidence: PowerEvidence) -> None:
        """Keep what is still valid. A late outcome must not displace a newer one."""
        node = evidence.node
        if evidence.revision != self._snapshot[agent_lock_key(node)].revision:
            return
        known = self._off[node].stays if self._is_off(node) else {}
        newer = {sid: since for sid, since in evidence.stays.items() if since > known.get(sid, 0)}
        self._off[node] = PowerEvidence(node, evidence.revision, {**known, **newer})

    def accept_confirmation(self, node: str) -> None:
        """Treat the node as off, if an operator or a takeover has confirmed that at this revision of its lock."""
        evidence = self._describe_node(node)
        words = ["confirm-off", node, str(evidence.revision)]
        match self._snapshot[COMMANDS].value:
            case {"queue": list(queue)} if any(_split_command(command) == words for command in queue):
                queued = self._snapshot[COMMANDS].revision
                earlier = {sid: since for sid, since in evidence.stays.items() if since <= queued}
                self._add_evidence(PowerEvidence(node, evidence.revision, earlier))

    def _describe_node(self, node: str) -> PowerEvidence:
        own = read_owners(self._snapshot).select(node)
        revision = self._snapshot[agent_lock_key(node)].revision
        return PowerEvidence(node, revision, {sid: record.since for sid, record in own.items()})

    def _is_off(self, node: str) -> bool:
        return node in self._off and self._off[node].revision == self._snapshot[agent_lock_key(node)].revision

    # ------------------------------------------------------------------------------------------------------ writes

    def fence(self, node: str, checks: Mapping[str, int]) -> RequestGenerator[bool]:
        """Take the node's lock for fencing. Returns whether the store has confirmed that."""
        lock = yield from self._decide_lock(lock_table.FENCING_ASKED, node)
        if lock is None:
            return False
        key = agent_lock_key(node)
        answer = yield from ask(Transact({**checks, key: self._snapshot[key].revision}, {key: lock.to_document()}))
        return isinstance(answer, Committed)

    def write(
        self, checks: Mapping[str, int], writes: Mapping[str, JSON], starts: Mapping[str, str] = {}
    ) -> RequestGenerator[bool]:
        """Write a master's decision together with the records. Returns whether the store has confirmed that.

        So a new service has its record before the master can give it another node, and the records of a fenced node are
        free before the master can free its lock. ``starts`` has the node of each service whose start it requests.
        """
        checks = dict(checks)
        writes = {key: value for key, value in writes.items() if key not in {OWNERS, HOLDS}}
        for key in [key for key in writes if key.startswith(_LOCKS)]:
            lock = yield from self._decide_lock(lock_table.UNFENCING_ASKED, key.removeprefix(_LOCKS))
            if lock is None:
                return False
            writes[key] = lock.to_document()
            checks[key] = self._snapshot[key].revision
        if RESOURCES in writes:
            checks[RESOURCES] = self._snapshot[RESOURCES].revision
        is_placing = starts and records.has_records(self._snapshot)
        change = self._plan_records(Wishes(place=starts)) if is_placing else self.find_record_change()
        if change:
            of_records = make_owners_transaction(change, self._snapshot, self._hold_table)
            checks |= of_records.checks
            writes |= of_records.writes
        return isinstance((yield from ask(Transact(checks, writes))), Committed)

    def _decide_lock(self, asked: Fact, node: str) -> RequestGenerator[Lock | None]:
        basis = self._snapshot[agent_lock_key(node)]
        request = LockRequest(
            asked, node, basis, self._lifetime_s, has_expired=self.has_expired(node), is_off=self._is_off(node)
        )
        if (lock := request.decide(self._lock_table)) is None:
            yield EmitEvent("interlock_refused", {"request": asked.name, "node": node})
        return lock

    def find_record_change(self) -> RecordChange | None:
        """Return the change of the records that is due; None if there is none."""
        snapshot = self._snapshot
        if not records.has_records(snapshot):
            return None
        locks = {key: document for key, document in snapshot.documents.items() if key.startswith(_LOCKS)}
        fenced = {key: lock.revision for key, lock in locks.items() if Lock.from_document(lock).owner == FENCING_OWNER}
        inputs = self._select_off(), fenced, [snapshot[key].revision for key in (OWNERS, RESOURCES, MEMBERS)]
        # A change also rests on the locks of nodes that keep renewing them, so only its absence is remembered.
        if inputs != self._plan[0] or self._plan[1]:
            self._plan = inputs, self._plan_records(Wishes())
        return self._plan[1]

    def _select_off(self) -> dict[str, PowerEvidence]:
        return {node: evidence for node, evidence in self._off.items() if self._is_off(node)}

    def _plan_records(self, wishes: Wishes) -> RecordChange | None:
        off = self._select_off()
        owners = read_owners(self._snapshot)
        homes = records.read_homes(self._snapshot)
        stays = {sid: off[node].stays.get(sid, 0) for node in off for sid in owners.select(node)}
        planner = RecordPlanner(self._snapshot, owners, homes, Knowledge(off=stays), wishes)
        change = planner.plan(self._owner_table, {*owners.services, *(homes or ())})
        self._refused |= change.refused
        return change if change.owners != owners else None


def _split_command(command: JSON) -> list[str]:
    text = command.get("text") if isinstance(command, dict) else None
    return text.split() if isinstance(text, str) else []
