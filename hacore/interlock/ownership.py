"""The owner records as one node knows them: which permits it may give, and what needs its watchdog.

:mod:`hacore.interlock.owner_table` has the rules. This module adds what follows from a store that may not answer: a
transaction without an answer may take effect at any later time, until another one has been confirmed. So a right ends
before a write is sent, and begins only after the confirmation. For a duty, it is the other way round.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from hacore.core.documents.document_keys import HOLDS, MEMBERS, OWNERS, RESOURCES
from hacore.core.protocol.job_requests import HoldView, Job, Permit, Receipt
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Committed, Conflict, Document, Read, Snapshot, Unavailable
from hacore.core.protocol.table import Table
from hacore.interlock import records
from hacore.interlock.hold_records import group_by_service, make_owners_transaction, read_holds
from hacore.interlock.hold_table import HOLD
from hacore.interlock.job_terms import enforce_terms
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.interlock.owners import ABSENT, OwnerRecord, Owners, read_owners
from hacore.interlock.records import Knowledge, RecordChange, RecordPlanner, Wishes

MAX_ATTEMPTS = 4
"""How often a node tries to write the records at once. All nodes write the same document."""
_INHERITED = 0
"""Stands for the permits of earlier processes."""


class Stay(Struct):
    """What this process has learned about a service since its record has come to this node."""

    since: int
    first_number: int
    """A receipt with a lower number is about an earlier stay, or is older than a permit to start."""
    open_moves: set[int]
    """The numbers of the permits by which it may have moved to the target."""
    has_ended: bool = False
    was_left_alone: bool = False
    """See :attr:`Permit.was_left_alone`."""


class Ownership:
    """The owner records of one LRM process."""

    def __init__(self, node: str, table: Table, hold_table: Table = HOLD) -> None:
        self._node = node
        self._table = table
        self._hold_table = hold_table
        self._snapshot: Snapshot | None = None
        """The last read, with the records as last written."""
        self._owners = Owners([], {})
        self._homes: dict[str, str] | None = None
        self._holds: dict[str, dict[str, str]] = {}
        """By service: the slot of each of its hold records."""
        self._was_guarding = False
        """Whether the node has been guarding since before that read."""
        self._is_current = False
        """Whether no transaction of this node can still change the records."""
        self._planned: object = None
        """The inputs of the last confirmed plan, which need not be made again."""
        self._startable: set[str] = set()
        self._movable: dict[str, str] = {}
        self._guarded: set[str] = set()
        """The services whose records are guarded here, or may become so."""
        self._stays: dict[str, Stay] = {}
        self._last_number = _INHERITED
        self.has_written = False
        """Whether the last call of :meth:`follow` has sent a transaction."""

    # ------------------------------------------------------------------------------------------------- what holds

    @property
    def has_read(self) -> bool:
        return self._snapshot is not None

    @property
    def _is_dormant(self) -> bool:
        """Whether the cluster keeps no records yet. The protocol between master and LRM then protects the services."""
        return self._snapshot is not None and not records.has_records(self._snapshot)

    def may_start(self, sid: str) -> bool:
        return self._is_dormant or sid in self._startable

    def find_other_owner(self, sid: str) -> str:
        """Return the other node on which the service may run; "" if the records name none."""
        record = self._owners.services.get(sid, ABSENT)
        return record.target if record.node == self._node else record.node

    def forbids_units(self, sid: str) -> bool:
        """Whether the units of the service must have no permission to start here. Any thread may ask that.

        While the cluster is paused, no record is guarded, and operators may start a service on its configured node.
        """
        record = self._owners.services.get(sid, ABSENT)
        if record == ABSENT or self._node in {record.node, record.target}:
            return False
        return record.state == "guarded" or (self._homes or {}).get(sid) != self._node

    def enforce_terms(self, job: Job) -> Job:
        return enforce_terms(job, self._snapshot or Snapshot({}, 0))

    def find_unverified(self) -> set[str]:
        """Return the services whose records name this node, unless their end is verified."""
        return {sid for sid, stay in self._stays.items() if not stay.has_ended}

    def find_offered(self) -> set[str]:
        """Return those of them that may have moved to a target."""
        return {sid for sid, stay in self._stays.items() if stay.open_moves and not stay.has_ended}

    def list_at_risk(self) -> list[str]:
        """Return the services that must end before this node's lock does."""
        return sorted(filter(self._may_run, self._guarded))

    @property
    def is_nothing_at_risk(self) -> bool:
        return self._is_dormant or (self._is_current and not any(map(self._may_run, self._guarded)))

    def _may_run(self, sid: str) -> bool:
        return sid not in self._stays or not self._stays[sid].has_ended

    # ------------------------------------------------------------------------------------------------- the store

    def read(self, prefixes: Iterable[str], *, is_guarding: bool) -> RequestGenerator[Snapshot | Unavailable]:
        """Read these documents together with the records."""
        answer = yield from ask(Read(tuple(dict.fromkeys((*prefixes, *records.KEYS)))))
        if isinstance(answer, Snapshot):
            is_held = Lock.from_document(answer[agent_lock_key(self._node)]).owner == self._node
            self._was_guarding = is_guarding and is_held
            self._take_view(answer)
        return answer

    def end_guarding(self) -> None:
        """Give no more permits. Other nodes may take any record that is not frozen, once the lock has ended."""
        self._was_guarding = False
        self._planned = None
        self._startable = set()
        self._movable = {}

    def _take_view(self, snapshot: Snapshot) -> None:
        earlier = self._snapshot
        self._snapshot = snapshot
        if earlier is None or earlier[HOLDS].revision != snapshot[HOLDS].revision:
            self._holds = group_by_service(read_holds(snapshot))
        if self._is_current and earlier and _list_revisions(earlier) == _list_revisions(snapshot):
            return
        self._owners = read_owners(snapshot)
        self._homes = records.read_homes(snapshot)
        own = self._owners.select(self._node)
        self._stays = {sid: self._find_stay(sid, record) for sid, record in own.items()}
        if self._is_current:
            self._guarded = {sid for sid, record in own.items() if record.state == "guarded"}
        elif not self._is_dormant:
            arriving = (sid for sid, record in self._owners.services.items() if record.target == self._node)
            self._guarded.update(self._list_own(), arriving)

    def _find_stay(self, sid: str, record: OwnerRecord) -> Stay:
        stay = self._stays.get(sid)
        if stay is None or stay.since != record.since:
            stay = Stay(record.since, self._last_number + 1, {_INHERITED} if record.target else set())
        stay.was_left_alone |= record.state == "frozen"
        return stay

    def _list_own(self) -> list[str]:
        """Return the services whose records name this node, and those that count as frozen here without one."""
        homes = self._homes or {}
        unrecorded = (sid for sid in homes if homes[sid] == self._node and sid not in self._owners.services)
        return [*self._stays, *unrecorded]

    def follow(self, wishes: Wishes) -> RequestGenerator[bool]:
        """Change the records as far as the table allows. Returns whether the store has confirmed the result."""
        self.has_written = False
        for attempt in range(MAX_ATTEMPTS):
            if attempt and isinstance((yield from self.read((), is_guarding=self._was_guarding)), Unavailable):
                break
            answer = yield from self._attempt(wishes)
            if not isinstance(answer, Conflict):
                return isinstance(answer, Committed)
        return False

    def _attempt(self, wishes: Wishes) -> RequestGenerator[Committed | Conflict | Unavailable]:
        snapshot = self._snapshot
        if snapshot is None:
            return Unavailable("the records have not been read")
        inputs = _list_revisions(snapshot), self._was_guarding, wishes
        if self._is_dormant or inputs == self._planned:
            return Committed(snapshot.revision)
        planner = RecordPlanner(snapshot, self._owners, self._homes, self._gather_knowledge(), wishes)
        change = planner.plan(self._table, {*self._list_own(), *wishes.run})
        yield from records.report_refusals(change.refused, self._node)
        answer: Committed | Conflict | Unavailable = Committed(snapshot.revision)
        if change.owners != self._owners or not self._is_current:
            answer = yield from self._write(snapshot, change)
        else:
            self._planned = inputs
        if isinstance(answer, Committed):
            self._startable = change.startable
            self._movable = change.movable
            for sid, record in change.overruled.items():
                about = {"sid": sid, "state": record.state, "owner": record.node, "target": record.target}
                yield EmitEvent("record_overruled", about)
        return answer

    def _gather_knowledge(self) -> Knowledge:
        ended = {sid: stay.since for sid, stay in self._stays.items() if stay.has_ended}
        stayed = {sid: stay.since for sid, stay in self._stays.items() if not stay.open_moves}
        return Knowledge(self._node, self._was_guarding, ended, stayed)

    def _write(self, snapshot: Snapshot, change: RecordChange) -> RequestGenerator[Committed | Conflict | Unavailable]:
        self.has_written = True
        was_current = self._is_current
        guarded = self._guarded
        self._is_current = False
        self._planned = None
        self._startable &= change.startable
        self._movable = dict(self._movable.items() & change.movable.items())
        own = change.owners.select(self._node)
        self._guarded = guarded.union(sid for sid, record in own.items() if record.state == "guarded")
        transaction = make_owners_transaction(change, snapshot, self._hold_table)
        answer = yield from ask(transaction)
        if isinstance(answer, Committed):
            self._is_current = True
            written = {key: Document(value, answer.revision) for key, value in transaction.writes.items()}
            self._take_view(Snapshot({**snapshot.documents, **written}, answer.revision))
        elif isinstance(answer, Conflict):
            self._is_current = was_current
            self._guarded = guarded
        return answer

    # ---------------------------------------------------------------------------------------- permits and receipts

    def make_permit(self, job: Job, *, can_verify: bool) -> Permit:
        """Return the permit for a job, which allows no more than the job needs.

        ``can_verify``: no command of an earlier process is left, and no kill has destroyed any evidence.
        """
        self._last_number += 1
        sid = job.sid
        may_start = job.wants_running and self.may_start(sid)
        may_move = job.state == "migrate" and (
            self._is_dormant or (can_verify and self._movable.get(sid) == job.target)
        )
        stay = self._stays.get(sid)
        if stay and (may_start or may_move):
            stay.first_number = self._last_number
            stay.was_left_alone = False
            self._note_end(stay, has_ended=False)
        if stay and may_move:
            stay.open_moves.add(self._last_number)
        # A service that should run keeps its record in any case, so a search for it would only take time.
        wants_receipt = can_verify and stay is not None and not (job.wants_running or job.state == "new")
        was_left_alone = stay is not None and stay.was_left_alone
        target = job.target if may_move else ""
        holds = None
        if may_start and stay and self._snapshot:
            holds = HoldView(stay.since, self._snapshot.revision, self._holds.get(sid, {}))
        return Permit(sid, self._last_number, may_start, target, wants_receipt, was_left_alone, holds)

    def take_receipt(self, receipt: Receipt) -> None:
        """Note what the host has found after a job."""
        stay = self._stays.get(receipt.sid)
        if stay is None:
            return
        open_moves = stay.open_moves - {receipt.number} if receipt.move != "open" else stay.open_moves
        if receipt.number >= stay.first_number:
            self._note_end(stay, has_ended=receipt.has_ended)
            if receipt.move == "failed":
                open_moves = set()
        if open_moves != stay.open_moves:
            stay.open_moves = open_moves
            self._planned = None

    def begin_kill(self) -> None:
        """Give no more permits, and accept no receipt for earlier ones. The kill may destroy what they rest on."""
        self.end_guarding()
        for stay in self._stays.values():
            stay.first_number = self._last_number + 1

    def end_kill(self, killed: Iterable[str]) -> None:
        """Note that the end of these services is verified."""
        for sid in self._stays.keys() & killed:
            self._note_end(self._stays[sid], has_ended=True)

    def _note_end(self, stay: Stay, *, has_ended: bool) -> None:
        if stay.has_ended != has_ended:
            stay.has_ended = has_ended
            self._planned = None


def _list_revisions(snapshot: Snapshot) -> tuple[object, ...]:
    """Return a value that changes with the documents on which a node's plan depends."""
    return records.has_records(snapshot), *(snapshot[key].revision for key in (OWNERS, RESOURCES, MEMBERS))
