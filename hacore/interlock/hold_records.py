"""The document of all hold records, and the code for the facts and actions of the hold table."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cache
from hashlib import sha256

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_keys import HOLDS, OWNERS, RESOURCES
from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.store_requests import Document, Snapshot, Transact
from hacore.core.protocol.table import Action, CompiledTable, Fact, Table
from hacore.interlock import hold_table as protocol
from hacore.interlock.owners import ABSENT, read_owners
from hacore.interlock.records import MAX_STEPS, RecordChange, read_homes

KEYS = (HOLDS, OWNERS, RESOURCES)
"""The documents that the table depends on."""
NAMES = ""
"""The slot of all that a service's configuration names. Each of its disks has a slot of its own."""


def make_key(name: str) -> str:
    """Return the form in which a name or a slot is stored. The name itself may be secret."""
    return sha256(name.encode(errors="backslashreplace")).hexdigest()[:16]


class HoldRecord(Immutable, array_like=True):
    """Which service has a hold, and in which of its slots."""

    sid: str
    slot: str


def read_holds(snapshot: Snapshot) -> dict[str, HoldRecord]:
    """Return the records by their keys. A document that is absent or invalid has none."""
    with suppress(msgspec.ValidationError):
        return msgspec.convert(snapshot[HOLDS].value, dict[str, HoldRecord])
    return {}


def group_by_service(records: Mapping[str, HoldRecord]) -> dict[str, dict[str, str]]:
    """Return by service the slot of each of its keys."""
    grouped: dict[str, dict[str, str]] = {}
    for key, record in records.items():
        grouped.setdefault(record.sid, {})[key] = record.slot
    return grouped


class HoldRequest(Immutable):
    """The holds that a service needs in one slot."""

    sid: str
    slot: str
    keys: frozenset[str]
    is_replacing: bool = False
    """Whether it is verified that the service uses nothing else of that slot; for :data:`NAMES`, nothing at all."""

    def list_surplus(self, slots: Mapping[str, str]) -> set[str]:
        """Return the keys that the request would replace. ``slots`` has the slot of each key of the service."""
        surplus = {key for key, slot in slots.items() if slot == self.slot} - self.keys
        if surplus and self.slot == NAMES:  # the name of a disk may be among them
            return slots.keys() - self.keys
        return surplus


class HoldPlanner:
    """Takes hold records through the table for one node, on the basis of one read."""

    def __init__(self, snapshot: Snapshot, node: str, table: Table) -> None:
        self._snapshot = snapshot
        self._node = node
        self._table = _compile(table)
        self._owners = read_owners(snapshot).services
        self._homes = read_homes(snapshot)
        self._read = read_holds(snapshot)
        self.records = dict(self._read)
        self._lapse(key for key, record in self._read.items() if record.sid not in self._owners)

    def grant(self, request: HoldRequest, stay: int) -> str | None:
        """Change the records for all of a request, and return None. Otherwise return the service in its way, or "".

        ``stay`` is the ``since`` of the owner record for which the service has its permit.
        """
        if not request.keys and not self._is_owned_here(request.sid, stay):  # no row would refuse that
            return ""
        own = {key: record.slot for key, record in self.records.items() if record.sid == request.sid}
        unused = request.list_surplus(own) if request.is_replacing else set()
        cases = self._settle(request.keys | unused, request, stay)
        for case in cases:
            if case.key in request.keys and not case.is_allowed:
                return case.record.sid if case.record and case.record.sid != request.sid else ""
        losers = {self.records[key].sid for key in request.keys & self.records.keys()} - {request.sid}
        self._apply(cases)
        # A service releases its disks only together with a name, so it must not lose the name and keep the disk.
        self._lapse(key for key, record in self.records.items() if record.sid in losers)
        return None

    def _lapse(self, keys: Iterable[str]) -> None:
        """Remove those of the records whose services have ended."""
        self._apply(self._settle(keys, HoldRequest("", NAMES, frozenset()), 0))

    def release_surplus(self, request: HoldRequest, stay: int) -> bool:
        """Release what a refused request would have replaced, and return whether that is granted.

        Otherwise two services that have swapped their holds would wait for each other.
        """
        if not request.is_replacing:
            return False
        own = {key for key, record in self.records.items() if record.sid == request.sid}
        return self.grant(replace(request, keys=request.keys & own), stay) is None

    def _is_owned_here(self, sid: str, stay: int) -> bool:
        owner = self._owners.get(sid, ABSENT)
        return (owner.node, owner.since) == (self._node, stay)

    def _settle(self, keys: Iterable[str], request: HoldRequest, stay: int) -> list[_Case]:
        is_owned_here = self._is_owned_here(request.sid, stay)
        cases = [_Case(self, request, is_owned_here, key, self.records.get(key)) for key in sorted(keys)]
        for case in cases:
            case.settle(self._table)
        return cases

    def _apply(self, cases: Iterable[_Case]) -> None:
        for case in cases:
            if case.record:
                self.records[case.key] = case.record
            else:
                self.records.pop(case.key, None)

    def has_ended(self, sid: str) -> bool:
        """A service without an owner record counts as frozen, unless it is known to be unmanaged."""
        if sid in self._owners:
            return self._owners[sid].state == "free"
        return self._homes is not None and sid not in self._homes

    def make_transaction(self) -> Transact:
        writes = {HOLDS: msgspec.to_builtins(self.records)}
        if self._read.items() <= self.records.items():
            return Transact({HOLDS: self._snapshot[HOLDS].revision}, writes)
        checks = {key: self._snapshot[key].revision for key in KEYS}
        return Transact(checks, {**writes, OWNERS: self._snapshot[OWNERS].value})


def make_owners_transaction(change: RecordChange, snapshot: Snapshot, table: Table) -> Transact:
    """Return the write of the owner records, with the end of the hold records of each service that it forgets.

    Operators may change a service that is not managed. Its old records must not return with it.
    """
    writes = change.to_writes()
    if change.has_forgotten:
        changed = Snapshot({**snapshot.documents, OWNERS: Document(writes[OWNERS], 0)}, snapshot.revision)
        kept = HoldPlanner(changed, "", table).records
        if kept != read_holds(snapshot):
            checks = {**change.checks, HOLDS: snapshot[HOLDS].revision}
            return Transact(checks, {**writes, HOLDS: msgspec.to_builtins(kept)})
    return Transact(change.checks, writes)


class _Case(Struct):
    """One record on its way through the table."""

    planner: HoldPlanner
    request: HoldRequest
    is_owned_here: bool
    key: str
    record: HoldRecord | None
    is_allowed: bool = False

    def settle(self, table: CompiledTable[_Case]) -> None:
        for _ in range(MAX_STEPS):
            before = self.record
            row = table.find("taken" if before else "free", self).row
            for action in row.do:
                table.actions[action](self)
            if row.target == "free":
                self.record = None
            if self.record == before:
                break

    def take(self) -> None:
        self.record = HoldRecord(self.request.sid, self.request.slot)

    def allow(self) -> None:
        self.is_allowed = True


_EVALUATORS: dict[Fact, Callable[[_Case], object]] = {
    protocol.OWN: lambda case: case.record and case.record.sid == case.request.sid,
    protocol.OWNED_HERE: lambda case: case.is_owned_here,
    protocol.HOLDER_ENDED: lambda case: case.record and case.planner.has_ended(case.record.sid),
    protocol.USE_WANTED: lambda case: case.key in case.request.keys,
    protocol.UNUSED_HERE: lambda case: case.request.is_replacing and case.key not in case.request.keys,
}
_ACTIONS: dict[Action, Callable[[_Case], None]] = {protocol.TAKE_HOLD: _Case.take, protocol.ALLOW_USE: _Case.allow}


@cache
def _compile(table: Table) -> CompiledTable[_Case]:
    return CompiledTable(table, _EVALUATORS, _ACTIONS)
