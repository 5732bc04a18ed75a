"""The takeover daemon of a pair: the code for the facts and actions of its table, and what a takeover writes."""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import ClassVar

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS
from hacore.core.documents.instructions import ConfirmOff, append_command
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import commands_of
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.settings_document import FenceDevice, settings_of
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.evidence.reset import find_switch_time_s
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import DEPARTED, SWITCHED_OFF, has_departed, heartbeat_key
from hacore.core.protocol.requests import JSON, Request, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Action, Fact, Table
from hacore.core.protocol.tables import takeover_table as protocol
from hacore.interlock.locks import agent_lock_key, expiry_key

TURN_MARGIN_S = 10.0
"""What a turn has in addition to the agents' timeouts: for a round, the hold, and the last question to the peer."""
TURNS_WITHOUT_LINK = 2
"""How much later a machine without a link acts. It may still reach the devices, but its services would be useless."""
LAST_TURN = 2 + TURNS_WITHOUT_LINK


def find_turn(snapshot: Snapshot, node: str, peer: str) -> int:
    """Return how many turns the node waits: fewer than its peer if it has more services, or as many and the first name.

    The two may have read different documents last, and could then both count more services for themselves. So only the
    first name counts: it goes before or after the second name, whose turn is fixed.
    """
    if node > peer:
        return 1
    running = [record.node for record in status_of(snapshot).services.values() if record.state == "started"]
    return 0 if running.count(node) >= running.count(peer) else 2


class PairSettings(Struct, frozen=True):
    """What a takeover needs of the documents, which cannot be read by then."""

    peer: str
    devices: list[list[FenceDevice]]
    is_armed: bool
    silent_s: float
    overdue_s: float
    """For how long the devices of a silent peer must have answered before the first turn begins."""
    stalled_s: float
    """For how long the member or the disk of a peer that answers must have failed; 0 if that is never enough."""
    turn_s: float
    """The time that one machine gets to switch the other off, before that one tries the same. Both use the same."""
    turn: int

    @classmethod
    def of(cls, snapshot: Snapshot, node: str) -> PairSettings:
        """Return the settings in valid documents; without devices, unless there is one peer. Raises TimingError."""
        settings = settings_of(snapshot)
        others = {*node_names_of(snapshot)} - {node}
        peer = others.pop() if len(others) == 1 else ""
        timing = Timing.from_settings(settings.timing)
        # A machine whose own hacore is stopped waits as long as its peer does. Otherwise it would always be first.
        is_planned = has_departed(snapshot, peer) or has_departed(snapshot, node)
        # With a fixed turn of 8 s, and Redfish BMCs that switched after 1 to 11 s, both machines ended up off.
        turn_s = TURN_MARGIN_S + max(find_switch_time_s(dump(settings.fencing.get(name, []))) for name in (node, peer))
        return cls(
            peer,
            settings.fencing.get(peer, []),
            is_armed=not status_of(snapshot).disarm,
            silent_s=timing.offline_s,
            overdue_s=timing.reboot_s if is_planned else max(timing.outage_s, timing.offline_s),
            # A peer that recovers while it is being switched off finds this member held, and must not strike back.
            stalled_s=settings.hang_limit_s and max(settings.hang_limit_s, turn_s),
            turn_s=turn_s,
            turn=find_turn(snapshot, node, peer),
        )


class PairObservation(Struct, frozen=True):
    """What a machine has just observed. The table's facts explain the fields."""

    has_decision: bool = False
    is_held: bool = False
    member_confirms: bool = False
    pair_ends: bool = False
    member_works: bool = False
    is_alone: bool = False
    is_excluded: bool = False
    is_outdated: bool = False
    newer_generation: int = 0
    """That of the peer's store, if it is higher than this machine's."""
    peer_failing_s: float | None = None
    """How long ago the peer's member and disk last worked, according to its CRM; None if that has not answered."""
    has_link: bool = True
    noted: PairSettings | None = None
    """What was noted together with the member being current; None if the member is not current."""


class ObservePair(Request[PairObservation], frozen=True):
    """Examine this machine's etcd member and the peer."""


class AskPeerAgain(Request[float | None], frozen=True):
    """Return a new :attr:`PairObservation.peer_failing_s`. The store cannot answer, because the member is held."""

    peer: str


class CheckVote(Request[bool], frozen=True):
    """Return the fact VOTE_SPARE."""


class QueryPeerPower(Request[frozenset[str]], frozen=True):
    """Return what the peer's devices report, ``on`` or ``off``, as far as they answer."""


class AreOthersOff(Request[bool], frozen=True):
    """Return the fact OTHERS_OFF."""


class TakeoverStep(Request[bool], frozen=True):
    """Carry out an action of the table, and return whether it has succeeded."""

    action: Action


class PeerWatch:
    """Measures for how long the peer has failed, and when this machine may switch it off."""

    def __init__(self) -> None:
        self.seen = PairObservation()
        self.silence_s = self.working_s = 0.0
        """For how long the store has been down with a silent peer, and with a working member here."""
        self._attempts = 0
        """How often the member was held since the store last worked."""
        self._silent_since_s = self._working_since_s = self._observed_s = self._answered_s = inf
        self._reachable_s = 0.0
        """For how long the devices have answered during the silence."""
        self._has_lost_link = False
        """Whether the link was down during the silence. If its return shortened the wait, both could be due at once."""

    def observe(self, seen: PairObservation, began_s: float, ended_s: float) -> None:
        """Process the observation of a round, with the times before and after it."""
        self.seen = seen
        # After a failed attempt the count begins again, so that the members get time to find each other.
        if seen.member_confirms or seen.peer_failing_s is not None or seen.is_held:
            self._silent_since_s = inf
            self._answered_s = inf
            self._reachable_s = 0.0
            self._has_lost_link = False
        else:
            self._has_lost_link |= not seen.has_link
            self._silent_since_s = min(self._silent_since_s, began_s)
        self.silence_s = began_s - self._silent_since_s
        # A write to a stalled disk succeeds in the end. Both machines may have that disk, and recover at once.
        has_hung = seen.noted and ended_s - self._observed_s > seen.noted.turn_s
        self._working_since_s = min(self._working_since_s, ended_s) if seen.member_works and not has_hung else inf
        self.working_s = ended_s - self._working_since_s
        self._observed_s = ended_s
        if seen.member_confirms:
            self._attempts = 0

    def ask_again(self) -> RequestGenerator[None]:
        """Ask the peer once more, after the member was held for an attempt."""
        # A query of a BMC once hung for 20 s, until the switch was back. The observation from before that query then
        # had a healthy machine switched off.
        self._attempts += 1
        self.seen = replace(self.seen, peer_failing_s=(yield from ask(AskPeerAgain(self._noted.peer))))

    def observe_devices(self, now_s: float, *, has_answer: bool) -> None:
        """Count the time between two answers in a row.

        A count from the start of the silence once switched both machines off, when their only switch had rebooted.
        """
        if has_answer:
            self._reachable_s += max(0.0, now_s - self._answered_s)
        self._answered_s = now_s if has_answer else inf

    def has_failed(self) -> bool:
        if not self.seen.noted:
            return False
        if self.seen.peer_failing_s is None:
            return self.silence_s >= self._noted.silent_s
        # While any answer prevented a takeover, a frozen disk on one machine kept its service down until the thaw.
        return 0 < self._noted.stalled_s <= min(self.seen.peer_failing_s, self.working_s)

    def is_overdue(self) -> bool:
        """Whether a peer that has failed may be switched off. A stalled one takes no turn, because it cannot act."""
        noted = self._noted
        is_stalled = self.seen.peer_failing_s is not None
        turn = noted.turn + TURNS_WITHOUT_LINK if self._has_lost_link else noted.turn
        return is_stalled or self._reachable_s >= noted.overdue_s + turn * noted.turn_s

    def is_retry_too_early(self, *, is_off: bool) -> bool:
        """Whether the pause after the last attempt still lasts. A peer that has power must get its own turn first."""
        pause_s = self._noted.silent_s if is_off else LAST_TURN * self._noted.turn_s
        return self._attempts > 0 and max(self.silence_s, self.working_s) < pause_s * 2 ** (self._attempts - 1)

    @property
    def _noted(self) -> PairSettings:
        assert self.seen.noted, "only a current member suspects its peer"
        return self.seen.noted


class Takeover(StateMachine):
    """Watches the peer of a pair. Its host calls :meth:`run_steps` for each round."""

    table = protocol.TAKEOVER

    def __init__(self, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self.seen = PairObservation()
        self.watch = PeerWatch()
        self.power = frozenset[str]()
        self.is_step_done = self.are_others_off = False
        self.is_recovery_requested = False
        """Set by `hacore cluster recover`, until its decision is recorded."""
        self.is_leaving = self.is_vote_spare = False

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        if protocol.OTHERS_OFF in facts:
            self.are_others_off = yield from ask(AreOthersOff())
            return
        if protocol.PEER_OVERDUE in facts:
            self.power = yield from ask(QueryPeerPower())
            self.watch.observe_devices((yield from ask(Clock())), has_answer=bool(self.power))
        elif self.state == "leaving":
            self.is_vote_spare = yield from ask(CheckVote())
        elif self.state == "held":
            yield from self.watch.ask_again()
        else:
            began_s = yield from ask(Clock())
            self.seen = yield from ask(ObservePair())
            self.watch.observe(self.seen, began_s, (yield from ask(Clock())))

    evaluators: ClassVar[Evaluators[Takeover]] = {
        protocol.DECISION_RECORDED: lambda run: run.seen.has_decision,
        protocol.MEMBER_HELD: lambda run: run.seen.is_held,
        protocol.MEMBER_CONFIRMS: lambda run: run.seen.member_confirms,
        protocol.PAIR_ENDS: lambda run: run.seen.pair_ends,
        protocol.MEMBER_EXCLUDED: lambda run: run.seen.is_excluded,
        protocol.MEMBER_CURRENT: lambda run: run.seen.noted,
        protocol.MEMBER_WORKS: lambda run: run.seen.member_works,
        protocol.TAKEOVER_ARMED: lambda run: run.seen.noted and run.seen.noted.is_armed,
        protocol.PEER_FAILED: lambda run: run.watch.has_failed(),
        protocol.PEER_OVERDUE: lambda run: run.watch.is_overdue(),
        protocol.RETRY_TOO_EARLY: lambda run: run.watch.is_retry_too_early(is_off=run.power == {"off"}),
        protocol.DEVICE_ANSWERS: lambda run: run.power,
        protocol.DEVICE_REPORTS_OFF: lambda run: run.power == {"off"},
        protocol.MEMBER_ALONE: lambda run: run.seen.is_alone,
        protocol.MEMBER_OUTDATED: lambda run: run.seen.is_outdated,
        protocol.NEWER_STORE: lambda run: run.seen.newer_generation,
        protocol.RECOVERY_REQUESTED: lambda run: run.is_recovery_requested,
        protocol.OTHERS_OFF: lambda run: run.are_others_off,
        protocol.LEAVING: lambda run: run.is_leaving,
        protocol.VOTE_SPARE: lambda run: run.is_vote_spare,
        protocol.STEP_DONE: lambda run: run.is_step_done,
    }

    @performs(
        protocol.NOTE_CURRENT,
        protocol.WITHDRAW,
        protocol.HOLD_MEMBER,
        protocol.RELEASE_MEMBER,
        protocol.SWITCH_PEER_OFF,
        protocol.RECORD_DECISION,
        protocol.FORCE_MEMBER,
        protocol.CONFIRM_OTHERS_OFF,
        protocol.CLEAR_DECISION,
        protocol.STOP_NODE,
        protocol.RECORD_RECOVERY,
        protocol.MARK_OUTDATED,
        protocol.RESET_MACHINE,
        protocol.FORGET_CURRENT,
        protocol.COPY_DATA,
        protocol.MOVE_LEADER,
        protocol.REMOVE_MEMBER,
        protocol.END_CLAIM,
        protocol.RESTORE_COPY,
        protocol.REJOIN_STORE,
    )
    def _take_step(self, action: Action) -> RequestGenerator[None]:
        self.is_step_done = yield from ask(TakeoverStep(action))


def confirm_others_off(unchecked: Snapshot, node: str) -> dict[str, JSON]:
    """Return the writes by which the next master recovers the services of all other nodes at once."""
    snapshot = SnapshotFilter().apply(unchecked)
    writes = dict[str, JSON]()
    queue = commands_of(snapshot)
    for other in sorted({*node_names_of(snapshot)} - {node}):
        revision = snapshot[agent_lock_key(other)].revision
        queue = append_command(queue, ConfirmOff(other, revision))
        # A master that restarts forgets the command. Without this report, a lock that lists only its owner would stay.
        writes[expiry_key(other)] = {other: revision}
        writes[heartbeat_key(other)] = {DEPARTED: True, SWITCHED_OFF: True}
    return writes | {COMMANDS: dump(queue)}


def distrust_replicas(unchecked: Snapshot) -> dict[str, JSON]:
    """Return the writes after which no replica counts as current, because these documents may be old."""
    used = status_of(SnapshotFilter().apply(unchecked)).replicas.values()
    keys = {record_key(name) for names in used for name in names}
    keys |= {key for key in unchecked.documents if key.startswith(record_key(""))}
    return {key: {"current": []} for key in sorted(keys)}
