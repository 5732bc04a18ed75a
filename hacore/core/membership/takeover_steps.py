"""The observations and the actions of the takeover table: all the time in a pair, and once for ``cluster recover``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
from msgspec.structs import replace

from hacore.core.daemons.takeover import (
    AreOthersOff,
    AskPeerAgain,
    ObservePair,
    PairObservation,
    PairSettings,
    Takeover,
    TakeoverStep,
    confirm_others_off,
    distrust_replicas,
)
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS, STATUS
from hacore.core.documents.generation import GENERATION_KEY, OUTDATED_FILE, raise_generation
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.power_cuts import PowerCut, power_cut_key
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.shape import ETCD_KEY, etcd_urls_of, find_host, permits_takeover, record_withdrawal
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.errors import HacoreError, RefusedError, StoreError
from hacore.core.evidence.reset import PowerFinding, find_power_off_limit_s
from hacore.core.membership import etcd_member, generations
from hacore.core.membership.machine_requests import (
    CLIENT_PORT,
    PEER_PORT,
    AskEtcdMembers,
    CallStore,
    HasCarrier,
    HasPath,
    ListEtcdMembers,
    LoadConfig,
    MonitorDevices,
    Pause,
    PingNodes,
    PromoteLearner,
    ReadFile,
    RecordTakeover,
    RemovePath,
    ReportStep,
    SwitchOff,
    TakeoverCause,
    WriteFile,
)
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.requests import JSON, Request, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, RowFired
from hacore.core.protocol.store_requests import Committed, Read, Snapshot, Transact
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import takeover_table as protocol

ROUND_S = 1.0
CALL_TIMEOUT_S = 1.0
SETTLED_S = 5.0
"""For how long a member without a quorum must answer to count as working. On a full disk, etcd ends again soon."""
BY_HAND = "if the other machine is off, run `hacore cluster recover`"
MESSAGES = {
    "takeover.watching.current": "the store works",
    "takeover.watching.withdraw": "the pair ends, so this machine no longer takes over",
    "takeover.watching.rejoin": "the other machine has continued alone; rejoining its store",
    "takeover.watching.maybe_old": f"waiting for the other machine, which may have newer data; {BY_HAND}",
    "takeover.watching.give_up": "the other machine was recovered without this one; giving up this machine's store",
    "takeover.watching.reset": "resetting this machine, because its services belong to an outdated store",
    "takeover.watching.outdated": f"this machine's data is outdated; waiting to rejoin the other machine; {BY_HAND}",
    "takeover.watching.recover_old": "stopping hacore and its services on this machine, because its data may be old",
    "takeover.alone.wait": (
        f"waiting until the other machine rejoins, or its devices report off: it may have continued alone; {BY_HAND}"
    ),
    "takeover.watching.wait": "no quorum; a takeover needs a failed peer, a working etcd here, and an armed cluster",
    "takeover.suspecting.wait": f"the other machine has failed, but may return, or its devices fail; {BY_HAND}",
    "takeover.held.returned": "the other machine has returned",
    "takeover.held.continue": "switching the other machine off",
    "takeover.watching.force": "making this machine's etcd member the only one",
    "takeover.watching.release": "starting etcd",
    "takeover.leaving.stay": "keeping the vote; a departure needs stopped services, a quorum, and a second voter",
    "takeover.departed.restore": "this machine has given up its vote, and rejoins after its boot",
}
"""What operators see, by row."""


def _find_peer_address() -> RequestGenerator[str]:
    """Return the address of the peer's member; "" if this machine has taken it, and the peer has not joined again."""
    config = yield from LoadConfig()
    address = yield from etcd_member.read_own_address()
    return next((host for host in map(find_host, config.endpoints) if host != address), "")


def read_note() -> RequestGenerator[PairSettings | None]:
    """Return what was noted with this machine's member being current; None if the member is not current."""
    try:
        return msgspec.json.decode((yield from ReadFile(etcd_member.CURRENT_FILE)), type=PairSettings)
    except (OSError, msgspec.DecodeError):
        return None


def _compare_with_peer(seen: PairObservation) -> RequestGenerator[PairObservation]:
    """Return the observation with what the peer's member shows, if that confirms a call."""
    address = yield from _find_peer_address()
    own = yield from etcd_member.read_generation()
    if not address:
        return seen
    other = yield from etcd_member.ask_for_generation(address)
    if other is None or other < own:  # of two stores, only the older one gives way
        return seen
    if other > own:
        return replace(seen, newer_generation=other)
    return replace(seen, is_excluded=(yield from etcd_member.is_only_voter(address)))


class TakeoverSteps:
    """Turns the requests of :class:`Takeover` into those of a machine. Reports each new step and problem."""

    def __init__(self, node: str, takeover: Takeover) -> None:
        self._node = node
        self._address = ""
        self._takeover = takeover
        self._snapshot = Snapshot({}, 0)
        self._last_text = ""
        self._finding = PowerFinding("", 0)
        self._steps: dict[Action, Callable[[], RequestGenerator[None]]] = {
            protocol.NOTE_CURRENT: self._note_current,
            protocol.WITHDRAW: self._withdraw,
            protocol.HOLD_MEMBER: etcd_member.hold_member,
            protocol.RELEASE_MEMBER: etcd_member.release_member,
            protocol.SWITCH_PEER_OFF: self._switch_peer_off,
            protocol.RECORD_DECISION: self._record_decision,
            protocol.FORCE_MEMBER: etcd_member.force_member,
            protocol.CONFIRM_OTHERS_OFF: self._confirm_others_off,
            protocol.CLEAR_DECISION: etcd_member.clear_decision,
            protocol.MARK_OUTDATED: lambda: generations.give_up_store(takeover.seen.newer_generation),
            protocol.RESET_MACHINE: generations.reset_machine,
            protocol.REJOIN_STORE: self._rejoin,
        }

    def run_round(self) -> RequestGenerator[None]:
        """Run one round of the table. The caller must have locked the member."""
        self._address = yield from etcd_member.read_own_address()  # `join` and `recover` can change it
        requests = self._takeover.run_steps()
        answer = None
        while True:
            try:
                request = requests.send(answer)
            except StopIteration:
                return
            answer = yield from self._answer(request)

    def _answer(self, request: Request[Any]) -> RequestGenerator[Any]:
        match request:
            case ObservePair():
                return (yield from self._observe())
            case AskPeerAgain(peer):
                return (yield from PingNodes()).get(peer)
            case AreOthersOff():
                return (yield from self._are_others_off())
            case TakeoverStep(action):
                return (yield from self._take_step(action))
            case RowFired(row):
                yield from self._report_once(MESSAGES.get(row, self._last_text))
        return (yield request)

    def _report_once(self, text: str) -> RequestGenerator[None]:
        if text != self._last_text:
            self._last_text = text
            yield from ReportStep(text)

    def _observe(self) -> RequestGenerator[PairObservation]:
        """Examine as little as the table needs, because each silent machine costs a timeout."""
        has_decision = yield from HasPath(etcd_member.DECISION_FILE)
        is_held = yield from HasPath(etcd_member.HOLD_FILE)
        noted = yield from read_note()
        if has_decision or is_held or self._takeover.is_recovery_requested or self._takeover.is_leaving:
            return PairObservation(has_decision=has_decision, is_held=is_held, noted=noted)
        if (yield from HasPath(OUTDATED_FILE)):
            return (yield from _compare_with_peer(PairObservation(is_outdated=True, noted=noted)))
        read = Read((MEMBERS, PAIR_KEY, SETTINGS, STATUS, heartbeat_key("")))
        answer = yield from CallStore(read, self._address, timeout_s=CALL_TIMEOUT_S)
        if isinstance(answer, Snapshot):
            self._snapshot = answer
            return (yield from self._observe_working_member(noted))
        return (yield from self._observe_outage(noted))

    def _observe_outage(self, noted: PairSettings | None) -> RequestGenerator[PairObservation]:
        """Return the observation of a member that confirms no call."""
        member_works = yield from self._check_member()
        pinged_s = yield from ask(Clock())
        if noted is None:
            return (yield from _compare_with_peer(PairObservation()))
        peer_failing_s = (yield from PingNodes()).get(noted.peer)
        peer_answers = peer_failing_s is not None
        if peer_answers:
            compared = yield from _compare_with_peer(PairObservation(noted=noted))
            if compared.is_excluded:  # a device has reported this machine off, although it was not
                yield from RemovePath(etcd_member.CURRENT_FILE)
                return PairObservation(is_excluded=True)
            if compared.newer_generation:
                return compared
        yield from MonitorDevices(noted.peer, noted.devices, answered_s=pinged_s if peer_answers else 0.0)
        return PairObservation(
            member_works=member_works,
            peer_failing_s=peer_failing_s,
            has_link=(yield from HasCarrier(self._address)),
            noted=noted,
        )

    def _check_member(self) -> RequestGenerator[bool]:
        """Return whether the member answers and its disk takes a write. A stalled disk blocks this daemon instead."""
        try:
            if not (yield from HasPath(WORKED_FILE)):  # the failure counts from now
                yield from etcd_member.note_working()
            yield from WriteFile(etcd_member.PROBE_FILE, "hacore checks this disk while etcd has no quorum.\n")
            is_answering = bool((yield from AskEtcdMembers(self._address)))
            if is_answering and self._takeover.watch.working_s >= SETTLED_S:
                yield from etcd_member.note_working()
        except OSError:
            return False
        return is_answering

    def _observe_working_member(self, noted: PairSettings | None) -> RequestGenerator[PairObservation]:
        """Return the observation of a member that has just confirmed a call. If it is alone, so may be the peer."""
        seen = PairObservation(member_confirms=True, pair_ends=not permits_takeover(self._snapshot), noted=noted)
        if seen.pair_ends:
            return seen
        if noted:
            return (yield from _compare_with_peer(seen)) if has_departed(self._snapshot, noted.peer) else seen
        voters = [member for member in (yield from AskEtcdMembers(self._address)) if not member.is_learner]
        if not voters:
            return PairObservation()
        # The first machine of a new pair is the only voter, too. But its peer has no data, and no heartbeat.
        nodes = {key.split("/")[1] for key in self._snapshot.documents if key.startswith(heartbeat_key(""))}
        if len(voters) > 1 or nodes <= {self._node}:
            return seen
        return (yield from _compare_with_peer(replace(seen, is_alone=True)))

    def _are_others_off(self) -> RequestGenerator[bool]:
        valid = SnapshotFilter().require_valid(self._snapshot)
        peers = {*node_names_of(valid)} - {self._node}
        levels = settings_of(valid).fencing.get(min(peers), []) if len(peers) == 1 else []
        return (yield from generations.is_reported_off(levels))

    def _take_step(self, action: Action) -> RequestGenerator[bool]:
        try:
            yield from self._steps[action]()
        except (HacoreError, OSError) as problem:
            yield from self._report_once(str(problem))
            yield from Pause(ROUND_S)  # the table may try again in the same round
            return False
        return True

    def _note_current(self) -> RequestGenerator[None]:
        settings = PairSettings.of(SnapshotFilter().require_valid(self._snapshot), self._node)
        if settings != self._takeover.seen.noted:
            yield from etcd_member.finish_rejoin()
            yield from WriteFile(etcd_member.CURRENT_FILE, msgspec.json.encode(settings).decode(), 0o600)
        histories = yield from MonitorDevices(settings.peer, settings.devices, self._snapshot)
        yield from etcd_member.note_working()
        yield from generations.save_credible_devices(settings.devices, histories)

    def _withdraw(self) -> RequestGenerator[None]:
        yield from RemovePath(etcd_member.CURRENT_FILE)
        if writes := record_withdrawal(self._snapshot, self._node):  # after a conflict, the next round tries again
            yield from CallStore(Transact({PAIR_KEY: self._snapshot[PAIR_KEY].revision}, writes), self._address)

    def _switch_peer_off(self) -> RequestGenerator[None]:
        noted = self._takeover.seen.noted
        assert noted, "only a current member takes over"
        self._finding = yield from SwitchOff(noted.devices, find_power_off_limit_s(dump(noted.devices)))

    def _describe_fault(self) -> TakeoverCause:
        is_silent = self._takeover.watch.seen.peer_failing_s is None
        fault = "fell silent" if is_silent else "still answered, but its disk or its etcd member had failed"
        return TakeoverCause(fault=fault)

    def _record_decision(self) -> RequestGenerator[None]:
        cause = replace(self._describe_fault(), finding=self._finding.text, level=self._finding.level)
        yield from etcd_member.record_decision(may_be_old=False, cause=cause)

    def _confirm_others_off(self) -> RequestGenerator[None]:
        forced = self._address, etcd_member.FORCED_PORT
        snapshot = yield from CallStore(Read(("",)), *forced)
        if not isinstance(snapshot, Snapshot):
            raise StoreError(f"the forced etcd member does not answer: {snapshot.reason}")
        yield from etcd_member.remove_learners(self._address)
        cause = yield from etcd_member.read_cause()
        yield from RecordTakeover(self._node, cause, snapshot, *forced)
        writes = confirm_others_off(snapshot, self._node) | self._record_power_cut(snapshot, cause)
        if (yield from etcd_member.may_be_old()):
            writes |= distrust_replicas(snapshot)
        number = yield from etcd_member.read_new_generation()
        if number:
            generation = raise_generation(snapshot, self._node, number)
            yield from etcd_member.write_generation(generation.number)
            writes[GENERATION_KEY] = dump(generation)
            # Daemons call each member in this document, and the lost ones may return with a quorum of their own.
            # The machines of a pair need the addresses to find each other, and to compare their generations.
            if (urls := etcd_urls_of(snapshot)) and not snapshot[PAIR_KEY].value:
                own_url = etcd_member.format_url(self._address, CLIENT_PORT)
                writes[ETCD_KEY] = {name: url if url == own_url else "" for name, url in urls.items()}
        for key, value in writes.items():  # one by one, because etcd limits the size of a transaction
            answer = yield from CallStore(Transact({}, {key: value}), *forced)
            if not isinstance(answer, Committed):
                raise StoreError(f"the forced etcd member has not confirmed the write of {key}")

    def _record_power_cut(self, snapshot: Snapshot, cause: TakeoverCause) -> dict[str, JSON]:
        """Return the write from which the next master decides whether it switches the peer on again."""
        if not cause.level:
            return {}
        cut = PowerCut(self._node, round(cause.at_s, 1), cause.level, cause.is_commanded)
        peers = {*node_names_of(SnapshotFilter().apply(snapshot))} - {self._node}
        return {power_cut_key(peer): dump(cut) for peer in peers}

    def _rejoin(self) -> RequestGenerator[None]:
        endpoints = [etcd_member.format_url((yield from _find_peer_address()), CLIENT_PORT)]
        yield from self._require_place()
        has_data = yield from HasPath(etcd_member.DATA_DIRECTORY)
        if has_data and not etcd_member.find_member((yield from ListEtcdMembers(endpoints)), self._address):
            # A store of an older generation may have writes that the peer lacks.
            yield from etcd_member.begin_rejoin(is_disposable=not (yield from HasPath(OUTDATED_FILE)))
        yield from etcd_member.add_learner(endpoints, self._node, self._address)
        yield from self._require_place()  # from now on, the learner keeps the others from becoming a pair
        yield from PromoteLearner(endpoints, etcd_member.format_url(self._address, PEER_PORT))

    def _require_place(self) -> RequestGenerator[None]:
        """Raise RefusedError if this machine was removed or replaced, so that it could be the third voter of a pair."""
        answer = yield from CallStore(Read((ETCD_KEY,)), (yield from _find_peer_address()))
        if not isinstance(answer, Snapshot):
            raise StoreError(f"the other machine's store does not answer: {answer.reason}")
        urls = etcd_urls_of(answer)
        if urls and urls.get(self._node) != etcd_member.format_url(self._address, CLIENT_PORT):
            raise RefusedError("this machine was removed from the cluster; to add it, run `hacore node join --replace`")
