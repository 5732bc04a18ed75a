"""The takeover daemon of a pair: the code for the facts and actions of its table, and what a takeover writes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from math import inf
from typing import ClassVar

import msgspec

from hacore.core.daemons.base import Evaluators, StateMachine, performs
from hacore.core.documents.node_reports import record_key
from hacore.core.documents.schema import COMMANDS, FenceDevice, commands_of, dump, members_of, settings_of, status_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.manager import commands
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import DEPARTED, SWITCHED_OFF, agent_lock_key, expiry_key, has_departed, heartbeat_key
from hacore.core.protocol.requests import JSON, Clock, Request, RequestGenerator, Snapshot, ask
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import takeover_table as protocol

TURN_S = 8.0
"""The time that one machine gets to switch the other off, before that one tries the same."""


class PairSettings(msgspec.Struct, frozen=True):
    """What a takeover needs of the documents, which cannot be read by then."""

    peer: str
    devices: list[list[FenceDevice]]
    is_armed: bool
    silent_s: float
    overdue_s: float
    """After how much silence a peer that has power is switched off, if this machine's link is up."""

    @classmethod
    def of(cls, snapshot: Snapshot, node: str) -> PairSettings:
        """Return the settings in valid documents; without devices, unless there is one peer. Raises TimingError."""
        settings, others = settings_of(snapshot), {*members_of(snapshot)} - {node}
        peer, timing = others.pop() if len(others) == 1 else "", Timing.from_settings(settings.timing)
        wait_s = timing.reboot_s if has_departed(snapshot, peer) else max(timing.outage_s, timing.offline_s)
        overdue_s = wait_s if node < peer else wait_s + TURN_S
        return cls(peer, settings.fencing.get(peer, []), not status_of(snapshot).disarm, timing.offline_s, overdue_s)


@dataclass(frozen=True, slots=True)
class PairObservation:
    """What a machine has just observed. The table's facts explain the fields."""

    has_decision: bool = False
    is_held: bool = False
    member_confirms: bool = False
    member_runs: bool = False
    is_excluded: bool = False
    peer_answers: bool = False
    has_link: bool = True
    noted: PairSettings | None = None
    """What was noted together with the member being current; None if the member is not current."""


@dataclass(frozen=True, slots=True)
class ObservePair(Request[PairObservation]):
    """Examine this machine's etcd member and the peer."""


@dataclass(frozen=True, slots=True)
class QueryPeerPower(Request[frozenset[str]]):
    """Return what the peer's devices report, ``on`` or ``off``, as far as they answer."""


@dataclass(frozen=True, slots=True)
class TakeoverStep(Request[bool]):
    """Carry out an action of the table, and return whether it has succeeded."""

    action: Action


class Takeover(StateMachine):
    """Watches the peer of a pair. Its host calls :meth:`run_steps` for each round."""

    table = protocol.TAKEOVER

    def __init__(self, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self.seen = PairObservation()
        self.power = frozenset[str]()
        self.is_step_done = False
        self.silence_s = 0.0
        self._silent_since_s = inf

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.PEER_OVERDUE in facts:
            self.power = yield from ask(QueryPeerPower())
            return
        began_s = yield from ask(Clock())
        seen = self.seen = yield from ask(ObservePair())
        # After a failed attempt the count begins again, so that the members get time to find each other.
        if seen.member_confirms or seen.peer_answers or seen.is_held:
            self._silent_since_s = inf
        else:
            self._silent_since_s = min(self._silent_since_s, began_s)
        self.silence_s = began_s - self._silent_since_s

    def is_peer_overdue(self) -> bool:
        # A machine without a link may still reach the devices, but its services would be useless.
        delay_s = 0.0 if self.seen.has_link else 2 * TURN_S
        return self.seen.noted is not None and self.silence_s >= self.seen.noted.overdue_s + delay_s

    evaluators: ClassVar[Evaluators[Takeover]] = {
        protocol.DECISION_RECORDED: lambda run: run.seen.has_decision,
        protocol.MEMBER_HELD: lambda run: run.seen.is_held,
        protocol.MEMBER_CONFIRMS: lambda run: run.seen.member_confirms,
        protocol.MEMBER_EXCLUDED: lambda run: run.seen.is_excluded,
        protocol.MEMBER_CURRENT: lambda run: run.seen.noted,
        protocol.MEMBER_RUNS: lambda run: run.seen.member_runs,
        protocol.TAKEOVER_ARMED: lambda run: run.seen.noted and run.seen.noted.is_armed,
        protocol.PEER_SILENT: lambda run: run.seen.noted and run.silence_s >= run.seen.noted.silent_s,
        protocol.PEER_OVERDUE: lambda run: run.is_peer_overdue(),
        protocol.DEVICE_ANSWERS: lambda run: run.power,
        protocol.DEVICE_REPORTS_OFF: lambda run: run.power == {"off"},
        protocol.STEP_DONE: lambda run: run.is_step_done,
    }

    @performs(
        protocol.NOTE_CURRENT,
        protocol.HOLD_MEMBER,
        protocol.RELEASE_MEMBER,
        protocol.SWITCH_PEER_OFF,
        protocol.RECORD_DECISION,
        protocol.FORCE_MEMBER,
        protocol.CONFIRM_OTHERS_OFF,
        protocol.CLEAR_DECISION,
        protocol.REJOIN_STORE,
    )
    def _take_step(self, action: Action) -> RequestGenerator[None]:
        self.is_step_done = yield from ask(TakeoverStep(action))


def confirm_others_off(unchecked: Snapshot, node: str) -> dict[str, JSON]:
    """Return the writes by which the next master recovers the services of all other nodes at once."""
    snapshot, writes = DocumentFilter().apply(unchecked), dict[str, JSON]()
    queue = commands_of(snapshot)
    for other in sorted({*members_of(snapshot)} - {node}):
        revision = snapshot[agent_lock_key(other)].revision
        queue = commands.append(queue, f"confirm-off {other} {revision}")
        # A master that restarts forgets the command. Without this report, a lock that lists only its owner would stay.
        writes[expiry_key(other)] = {other: revision}
        writes[heartbeat_key(other)] = {DEPARTED: True, SWITCHED_OFF: True}
    return writes | {COMMANDS: dump(queue)}


def distrust_replicas(unchecked: Snapshot) -> dict[str, JSON]:
    """Return the writes after which no replica counts as current, because these documents may be old."""
    used = status_of(DocumentFilter().apply(unchecked)).replicas.values()
    keys = {record_key(name) for names in used for name in names}
    keys |= {key for key in unchecked.documents if key.startswith(record_key(""))}
    return {key: {"current": []} for key in sorted(keys)}
