"""The code for the facts and actions of the owner table.

This module reads the configuration as it is stored. So no mistake in the code that validates or decides can reach it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import cast

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from hacore.core.documents.document_keys import FORMAT_KEY, HOLDS, MEMBERS, OWNERS, RESOURCES, SETTINGS
from hacore.core.protocol import previous_release
from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON, RequestGenerator
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Action, CompiledTable, Fact, Table
from hacore.interlock import owner_table as protocol
from hacore.interlock.invariants import StayEvidence, backs_permit, keeps_nodes
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key
from hacore.interlock.owners import ABSENT, OwnerRecord, Owners, RecordState, read_members

KEYS = (OWNERS, HOLDS, RESOURCES, SETTINGS, MEMBERS, FORMAT_KEY, agent_lock_key(""))
"""The prefixes of the documents that the table, the permits and the terms of jobs depend on."""
MAX_STEPS = 12
"""More steps than any record needs. The limit keeps a faulty variant of the table from stalling a daemon."""


def has_records(snapshot: Snapshot) -> bool:
    """Whether the cluster keeps owner records. Once it does, not even the loss of its format ends that."""
    return snapshot[OWNERS].value is not None or previous_release.is_excluded(snapshot[FORMAT_KEY].value)


def report_refusals(sids: Iterable[str], node: str) -> RequestGenerator[None]:
    for sid in sorted(sids):
        yield EmitEvent("interlock_refused", {"request": f"a change of the owner record of {sid}", "node": node})


def read_homes(snapshot: Snapshot) -> dict[str, str] | None:
    """Return the configured node of each managed service, or "" if that is invalid. None if the document is."""
    entries = snapshot[RESOURCES].value or {}
    if not isinstance(entries, dict):
        return None
    homes = {}
    for sid, entry in entries.items():
        match entry:
            case {"state": "ignored"}:
                pass
            case {"node": str(node)}:
                homes[sid] = node
            case _:
                homes[sid] = ""
    return homes


class Wishes(Immutable):
    """What a daemon wants. Any wish is safe."""

    run: frozenset[str] = frozenset()
    """The services that should run on the LRM's node."""
    move: Mapping[str, str] = {}
    """The target of each service that should move away while it runs."""
    is_closing: bool = False
    """Whether the LRM is about to close the watchdog."""
    place: Mapping[str, str] = {}
    """The node of each service whose start the master is about to request."""


class Knowledge(Immutable):
    """What an interlock knows apart from the documents. That of a master knows only of power-offs."""

    node: str = ""
    is_guarding: bool = False
    ended: Mapping[str, int] = {}
    """By service: the ``since`` of the record whose end is verified here."""
    stayed: Mapping[str, int] = {}
    """The same, for services that no permit has moved."""
    off: Mapping[str, int] = {}
    """The same, for the records of nodes that were off, and have not written their lock since."""


class RecordChange(Struct):
    """The result of the table for some records."""

    owners: Owners
    checks: dict[str, int]
    """The revisions on which it rests."""
    startable: set[str] = set()
    movable: dict[str, str] = {}
    """By service: its target."""
    overruled: dict[str, OwnerRecord] = {}
    """By service: the record that would have prevented its start."""
    has_forgotten: bool = False
    """Whether a record has ended because its service is not managed any more."""
    refused: set[str] = set()
    """The services whose change would have violated an invariant."""

    def refuse(self, sid: str) -> None:
        self.startable.discard(sid)
        self.movable.pop(sid, None)
        self.refused.add(sid)

    def to_writes(self) -> dict[str, JSON]:
        return {OWNERS: msgspec.to_builtins(self.owners)}


class RecordPlanner(Struct):
    """Takes records through the table, on the basis of one read."""

    snapshot: Snapshot
    owners: Owners
    homes: Mapping[str, str] | None
    knowledge: Knowledge
    wishes: Wishes = field(default_factory=Wishes)

    def plan(self, table: Table, sids: Iterable[str]) -> RecordChange:
        """Step these records until none changes any more."""
        members = read_members(self.snapshot)
        awaited = [node for node in self.owners.awaited if node in members and node != self.knowledge.node]
        services = dict(self.owners.services)
        checks = {key: self.snapshot[key].revision for key in (OWNERS, RESOURCES)}
        change = RecordChange(Owners(awaited, services), checks)
        for sid in sorted(sids):
            before = services.get(sid, ABSENT)
            after = _Case(self, change, sid, before).settle(_compile(table))
            if not self._keeps_invariants(sid, before, after, change):
                change.refuse(sid)
            elif after == ABSENT:
                change.has_forgotten |= before != ABSENT
                services.pop(sid, None)
            else:
                services[sid] = after
            if before.node and after.since != before.since:  # that node's lock may have been the evidence
                checks[agent_lock_key(before.node)] = self.snapshot[agent_lock_key(before.node)].revision
        if self.knowledge.node:
            checks[agent_lock_key(self.knowledge.node)] = self.snapshot[agent_lock_key(self.knowledge.node)].revision
        return change

    def _keeps_invariants(self, sid: str, before: OwnerRecord, after: OwnerRecord, change: RecordChange) -> bool:
        known = self.knowledge
        guarding_node = known.node if known.is_guarding else ""
        if sid in change.startable and not backs_permit(after, guarding_node, ""):
            return False
        if sid in change.movable and not backs_permit(after, guarding_node, change.movable[sid]):
            return False
        is_managed = self.homes is None or sid in self.homes
        if after == before or not is_managed or (self.owners.awaited and sid in change.overruled):
            return True
        if before == ABSENT:
            before = OwnerRecord("frozen", (self.homes or {}).get(sid, ""), since=-1)
        evidence = StayEvidence(
            has_ended=before.since in {known.ended.get(sid), known.off.get(sid)},
            is_fenced=self.has_lock_owner(before.node, FENCING_OWNER),
            has_stayed=before.since == known.stayed.get(sid),
        )
        return keeps_nodes(before, after, evidence)

    def has_lock_owner(self, node: str, owner: str) -> bool:
        return Lock.from_document(self.snapshot[agent_lock_key(node)]).owner == owner


class _Case(Struct):
    """One record on its way through the table."""

    planner: RecordPlanner
    change: RecordChange
    sid: str
    record: OwnerRecord

    def settle(self, table: CompiledTable[_Case]) -> OwnerRecord:
        for _ in range(MAX_STEPS):
            before = self.record
            row = table.find(before.state, self).row
            for action in row.do:
                table.actions[action](self)
            state = cast("RecordState", row.target)
            self.record = OwnerRecord(state) if state in {"absent", "free"} else replace(self.record, state=state)
            if self.record == before:
                break
        return self.record

    def is_unmanaged(self) -> bool:
        """A service whose configuration is invalid keeps its record, or its lack of one."""
        homes = self.planner.homes
        if self.record == ABSENT:
            return not (homes and homes.get(self.sid))
        return homes is not None and self.sid not in homes

    def is_place_wanted(self) -> bool:
        """A record would not stay on a node that is still fenced."""
        node = self.planner.wishes.place.get(self.sid)
        return bool(node and not self.planner.has_lock_owner(node, FENCING_OWNER))

    def is_among(self, evidence: Mapping[str, int]) -> bool:
        return evidence.get(self.sid) == self.record.since != 0

    def assign(self, node: str) -> None:
        self.record = OwnerRecord(self.record.state, node, since=self.planner.snapshot.revision + 1)

    def set_target(self, target: str) -> None:
        self.record = replace(self.record, target=target)

    def report_overruled(self) -> None:
        self.change.overruled[self.sid] = self.record

    def allow_move(self) -> None:
        self.change.movable[self.sid] = self.record.target


_EVALUATORS: dict[Fact, Callable[[_Case], object]] = {
    protocol.UNMANAGED: _Case.is_unmanaged,
    protocol.COUNTING: lambda case: not case.planner.owners.awaited,
    protocol.MINE: lambda case: case.record.node == case.planner.knowledge.node != "",
    protocol.MOVING: lambda case: case.record.target,
    protocol.OWNER_FENCED: lambda case: case.planner.has_lock_owner(case.record.node, FENCING_OWNER),
    protocol.GUARDING: lambda case: case.planner.knowledge.is_guarding,
    protocol.OWNER_OFF: lambda case: case.is_among(case.planner.knowledge.off),
    protocol.ENDED_HERE: lambda case: case.is_among(case.planner.knowledge.ended),
    protocol.STAYED_HERE: lambda case: case.is_among(case.planner.knowledge.stayed),
    protocol.RUN_WANTED: lambda case: case.sid in case.planner.wishes.run,
    protocol.MOVE_WANTED: lambda case: case.planner.wishes.move.get(case.sid) not in {None, "", case.record.node},
    protocol.PLACE_WANTED: _Case.is_place_wanted,
    protocol.CLOSE_WANTED: lambda case: case.planner.wishes.is_closing,
}
_ACTIONS: dict[Action, Callable[[_Case], None]] = {
    protocol.RESERVE: lambda case: case.assign((case.planner.homes or {})[case.sid]),
    protocol.TAKE_RECORD: lambda case: case.assign(case.planner.knowledge.node),
    protocol.PLACE: lambda case: case.assign(case.planner.wishes.place[case.sid]),
    protocol.PASS_TO_TARGET: lambda case: case.assign(case.record.target),
    protocol.OFFER: lambda case: case.set_target(case.planner.wishes.move[case.sid]),
    protocol.WITHDRAW_OFFER: lambda case: case.set_target(""),
    protocol.REPORT_OVERRULED: _Case.report_overruled,
    protocol.ALLOW_START: lambda case: case.change.startable.add(case.sid),
    protocol.ALLOW_MOVE: _Case.allow_move,
}


@cache
def _compile(table: Table) -> CompiledTable[_Case]:
    return CompiledTable(table, _EVALUATORS, _ACTIONS)
