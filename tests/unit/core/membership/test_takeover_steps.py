"""What a machine of a pair observes, and what its takeover, its withdrawal and its rejoin change."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.takeover import PairObservation, PairSettings, Takeover
from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS, STATUS
from hacore.core.documents.generation import GENERATION_KEY, OUTDATED_FILE
from hacore.core.documents.manager_status import Disarm, Status
from hacore.core.documents.power_cuts import PowerCut, power_cut_of
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.shape import ETCD_KEY, WITHDRAWN
from hacore.core.evidence.observations import EtcdMember
from hacore.core.evidence.reset import PowerHistory
from hacore.core.membership import etcd_member
from hacore.core.membership.etcd_member import CURRENT_FILE, DECISION_FILE, HOLD_FILE, REJOIN_FILE
from hacore.core.membership.generations import save_credible_devices
from hacore.core.membership.machine_requests import (
    CallStore,
    HasCarrier,
    MonitorDevices,
    Pause,
    PingNodes,
    QueryDevices,
    RecordTakeover,
    TakeoverCause,
    WriteFile,
)
from hacore.core.membership.takeover_steps import CALL_TIMEOUT_S, MESSAGES, TakeoverSteps, read_note
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key, is_switched_off
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.round_requests import WallClock
from tests.unit.core.membership.scripted_machine import (
    DEVICE,
    FORCED,
    LOG_FILE,
    NOTED,
    OWN,
    PEER,
    THIRD,
    URLS,
    A,
    B,
    ScriptedMachine,
    as_learner,
    make_store,
)

HAS_BEEN_ON = PowerHistory(on_s=50, alive_s=50)


class Daemon(ScriptedMachine):
    """The takeover daemon of a machine that has just booted. Both nodes have run before."""

    def __init__(self) -> None:
        super().__init__()
        self.put({heartbeat_key("a"): {}, heartbeat_key("b"): {}})
        self.takeover = Takeover()
        self._steps = TakeoverSteps("a", self.takeover)

    def run_round(self, after_s: float = 1.0) -> PairObservation:
        """Return the round's last observation."""
        self.now_s += after_s
        self.run(self._steps.run_round())
        return self.takeover.seen

    def lose_quorum(self) -> None:
        del self.stores[A], self.stores[B]

    def let_peer_continue_alone(self, generation: int = 0) -> None:
        self.stores[B] = make_store(generation)
        self.lists[B] = [PEER]

    def be_excluded(self) -> None:
        del self.stores[A]
        self.members = [PEER]

    def give_peer_a_device(self) -> None:
        self.put({SETTINGS: Settings(fencing={"b": [[DEVICE]]})})
        self.answers[MonitorDevices] = lambda monitor: [HAS_BEEN_ON] * len(monitor.levels)


@pytest.fixture
def daemon() -> Daemon:
    return Daemon()


def test_member_that_confirms_a_call_is_noted_once(daemon: Daemon) -> None:
    daemon.give_peer_a_device()
    daemon.run_round()
    assert daemon.reports == ["the store works"]
    assert daemon.list_asked(CallStore)[0].timeout_s == CALL_TIMEOUT_S
    modes = {write.path: write.mode for write in daemon.list_asked(WriteFile)}
    assert modes[CURRENT_FILE] == 0o600
    assert daemon.has_done("WriteFile peer-devices.json")
    assert daemon.run(read_note()) == PairSettings.of(daemon.snapshot, "a")
    daemon.run_round()
    assert [write.path for write in daemon.list_asked(WriteFile)] == [WORKED_FILE]
    assert daemon.reports == []


def test_rejoin_ends_before_the_member_is_noted(daemon: Daemon) -> None:
    daemon.files[REJOIN_FILE] = etcd_member.OUTDATED_DIRECTORY
    daemon.run_round()
    assert daemon.has_done("RemovePath hacore.rejoining", "WriteFile current.json")


def test_note_shows_that_the_cluster_is_paused(daemon: Daemon) -> None:
    daemon.put({STATUS: Status(disarm=Disarm("freeze", "disarmed"))})
    daemon.run_round()
    noted = daemon.run(read_note())
    assert noted
    assert not noted.is_armed


def test_member_that_does_not_list_its_voters_is_not_current(daemon: Daemon) -> None:
    daemon.lists[A] = []
    assert daemon.run_round() == PairObservation()


def test_first_machine_of_a_new_pair_needs_no_evidence(daemon: Daemon) -> None:
    daemon.members = [OWN]
    daemon.put({heartbeat_key("b"): None})
    daemon.run_round()
    assert CURRENT_FILE in daemon.files


@pytest.mark.parametrize(
    ("state", "nodes", "is_current"), [("off", "ab", True), ("on", "ab", False), ("off", "abc", False)]
)
def test_only_voter_is_current_if_its_one_peer_is_off(daemon: Daemon, state: str, nodes: str, is_current: bool) -> None:
    daemon.give_peer_a_device()
    daemon.run(save_credible_devices([[DEVICE]], [HAS_BEEN_ON]))
    daemon.put({MEMBERS: [*nodes]})
    daemon.members = [OWN, as_learner(PEER)]
    daemon.answers[QueryDevices] = lambda query: [state] * len(query.devices)
    daemon.run_round()
    assert (CURRENT_FILE in daemon.files) == is_current


@pytest.mark.parametrize(
    ("generation", "is_excluded", "newer"), [(6, False, 0), (7, True, 0), (8, False, 8)], ids=["older", "same", "newer"]
)
def test_only_voter_compares_generations(daemon: Daemon, generation: int, is_excluded: bool, newer: int) -> None:
    daemon.generation = 7
    daemon.members = [OWN]
    daemon.let_peer_continue_alone(generation)
    seen = daemon.run_round()
    assert (seen.is_excluded, seen.newer_generation) == (is_excluded, newer)


@pytest.mark.parametrize("has_departed", [False, True])
def test_current_member_compares_generations_only_with_a_peer_that_has_left(daemon: Daemon, has_departed: bool) -> None:
    daemon.note()
    daemon.put({heartbeat_key("b"): {DEPARTED: has_departed}})
    daemon.let_peer_continue_alone(7)
    daemon.run_round()
    assert (OUTDATED_FILE in daemon.files) == has_departed


def test_serving_machine_is_marked_and_reset_if_its_peer_was_recovered(daemon: Daemon) -> None:
    daemon.note()
    daemon.lose_quorum()
    daemon.let_peer_continue_alone(7)
    daemon.answers[PingNodes] = {"b": 0.0}
    daemon.run_round()
    assert daemon.generation == 7
    daemon.run_round()
    assert daemon.effects == ["ResetMachine"]


def test_excluded_member_is_no_longer_current(daemon: Daemon) -> None:
    daemon.note()
    daemon.be_excluded()
    daemon.answers[PingNodes] = {"b": 0.0}
    daemon.put({ETCD_KEY: {"b": PEER.client_url}})
    assert daemon.run_round() == PairObservation(is_excluded=True)
    assert CURRENT_FILE not in daemon.files


def test_round_ends_if_the_peer_has_no_address(daemon: Daemon) -> None:
    """That is so after `hacore cluster recover --address` has taken the peer's old address."""
    daemon.config = replace(daemon.config, endpoints=[OWN.client_url])
    daemon.files[OUTDATED_FILE] = ""
    daemon.run_round()
    assert daemon.reports == [MESSAGES["takeover.watching.outdated"]]
    assert not daemon.list_asked(CallStore)


def test_machine_that_boots_without_a_quorum_never_takes_over(daemon: Daemon) -> None:
    daemon.lose_quorum()
    for _ in range(3):
        assert daemon.run_round(30) == PairObservation()


@pytest.mark.parametrize(("pings", "answered_s"), [({}, 0), ({"b": 3.0}, 101)])
def test_outage_is_observed_with_link_and_peer(daemon: Daemon, pings: dict[str, float], answered_s: float) -> None:
    daemon.note()
    daemon.lose_quorum()
    daemon.answers[PingNodes] = pings
    daemon.answers[HasCarrier] = False
    seen = daemon.run_round()
    assert seen == PairObservation(member_works=True, peer_failing_s=pings.get("b"), has_link=False, noted=NOTED)
    assert daemon.list_asked(MonitorDevices) == [MonitorDevices("b", NOTED.devices, answered_s=answered_s)]
    assert (B in [call.address for call in daemon.list_asked(CallStore)]) == bool(pings)


@pytest.mark.parametrize("fault", ["disk", "member"])
def test_member_does_not_work_with_a_fault_of_its_own(daemon: Daemon, fault: str) -> None:
    daemon.note(replace(NOTED, is_armed=False))
    daemon.lose_quorum()
    daemon.run_round()
    daemon.run_round(5)
    if fault == "disk":
        daemon.failing = {"WriteFile hacore.probe"}
    else:
        daemon.lists[A] = []
    assert not daemon.run_round().member_works
    assert daemon.files[WORKED_FILE] == "101.0"


def test_member_without_a_quorum_has_worked_once_it_has_answered_for_some_time(daemon: Daemon) -> None:
    daemon.note(replace(NOTED, is_armed=False))
    daemon.lose_quorum()
    worked_s = []
    for after_s in (1, 4, 1, 1):
        daemon.run_round(after_s)
        worked_s.append(float(daemon.files[WORKED_FILE]))
    assert worked_s == [101, 101, 101, 107]


@pytest.mark.parametrize(
    ("pings", "fault"),
    [({}, "fell silent"), ({"b": 1000.0}, "still answered")],
)
def test_takeover_continues_the_same_store_without_the_peer(
    daemon: Daemon, pings: dict[str, float], fault: str
) -> None:
    daemon.note()
    daemon.lose_quorum()
    daemon.put({record_key("drbd:r0"): {"current": ["a"]}})
    daemon.members = [OWN, as_learner(THIRD)]
    daemon.answers[PingNodes] = pings
    for _ in range(3):
        daemon.run_round(30)
        if "SwitchOff" in daemon.effects:
            break
    assert daemon.has_done(
        *("stop etcd", "SwitchOff", "WriteFile takeover", "start etcd", f"RemoveEtcdMember id-c through {A}"),
        *(f"commit {heartbeat_key('b')}", "stop etcd", "RemovePath takeover", "start --no-block etcd"),
    )
    assert is_switched_off(daemon.snapshot, "b")
    assert daemon.get(GENERATION_KEY) is None
    assert daemon.get(record_key("drbd:r0")) == {"current": ["a"]}
    [record] = daemon.list_asked(RecordTakeover)
    assert record.cause.fault.startswith(fault)
    assert record.cause.finding == "switched off"


@pytest.mark.parametrize(("level", "cut"), [(2, PowerCut("a", 1000.1, 2, is_commanded=True)), (0, None)])
def test_takeover_records_a_power_cut_unless_the_peer_was_off(daemon: Daemon, level: int, cut: PowerCut | None) -> None:
    daemon.answers[WallClock] = 1000.123
    daemon.run(etcd_member.record_decision(may_be_old=False, cause=TakeoverCause(level=level, is_commanded=True)))
    daemon.run_round()
    assert [power_cut_of(daemon.snapshot, node) for node in "ab"] == [None, cut]


def test_peer_that_answers_after_the_hold_is_not_switched_off(daemon: Daemon) -> None:
    daemon.note()
    daemon.lose_quorum()
    daemon.before["stop etcd"] = lambda: daemon.answers.update({PingNodes: {"b": 0.0}})
    daemon.run_round()
    daemon.run_round(5)
    assert daemon.effects[-1] == "stop etcd"
    assert daemon.run_round().noted == NOTED
    assert HOLD_FILE not in daemon.files


@pytest.mark.parametrize("fault", ["read", "write"])
def test_decision_stays_until_the_forced_member_has_the_confirmation(daemon: Daemon, fault: str) -> None:
    daemon.run(etcd_member.record_decision(may_be_old=False))
    if fault == "read":
        del daemon.stores[FORCED]
    else:
        daemon.failing = {f"commit {heartbeat_key('b')}"}
    daemon.run_round()
    assert DECISION_FILE in daemon.files
    assert daemon.reports[-1].startswith("the forced etcd member")
    assert daemon.list_asked(Pause)


@pytest.mark.parametrize(
    ("documents", "urls"), [({}, URLS), ({PAIR_KEY: None}, URLS | {"b": ""}), ({PAIR_KEY: None, ETCD_KEY: None}, None)]
)
def test_recovery_of_old_data_raises_the_generation_and_trusts_no_replica(
    daemon: Daemon, documents: dict[str, Any], urls: dict[str, str] | None
) -> None:
    daemon.put(documents | {record_key("drbd:r0"): {"current": ["a"]}})
    daemon.run(etcd_member.record_decision(may_be_old=True, generation=7))
    daemon.run_round()
    assert daemon.has_done("WriteFile generation", f"commit {GENERATION_KEY}")
    assert daemon.generation == daemon.get(GENERATION_KEY)["number"] == 7
    assert daemon.get(record_key("drbd:r0")) == {"current": []}
    assert daemon.get(ETCD_KEY) == urls
    assert is_switched_off(daemon.snapshot, "b")


def test_note_is_removed_before_the_withdrawal_is_written_once(daemon: Daemon) -> None:
    daemon.note()
    daemon.put({PAIR_KEY: {WITHDRAWN: []}})
    daemon.run_round()
    assert daemon.effects == ["RemovePath current.json", f"commit {PAIR_KEY}"]
    assert daemon.get(PAIR_KEY) == {WITHDRAWN: ["a"]}
    daemon.members = [OWN]
    daemon.let_peer_continue_alone()
    daemon.run_round()
    assert daemon.effects == ["RemovePath current.json"]


def test_withdrawal_does_not_overwrite_that_of_the_peer(daemon: Daemon) -> None:
    daemon.put({PAIR_KEY: {WITHDRAWN: []}})
    daemon.before[f"commit {PAIR_KEY}"] = lambda: daemon.put({PAIR_KEY: {WITHDRAWN: ["b"]}})
    daemon.run_round()
    daemon.run_round()
    assert daemon.get(PAIR_KEY) == {WITHDRAWN: ["b", "a"]}


@pytest.mark.parametrize(("is_outdated", "aside"), [(False, "hacore.outdated"), (True, "hacore.old1")])
def test_excluded_member_rejoins_empty(daemon: Daemon, is_outdated: bool, aside: str) -> None:
    daemon.be_excluded()
    if is_outdated:
        daemon.files[OUTDATED_FILE] = ""
    daemon.run_round()
    assert daemon.has_done(f"RenamePath hacore {aside}", f"AddLearner {A}", "restart etcd", f"PromoteLearner {A}")
    assert not daemon.list_asked(Pause)


@pytest.mark.parametrize("members", [[PEER], [PEER, as_learner(OWN)]])
def test_interrupted_rejoin_continues(daemon: Daemon, members: list[EtcdMember]) -> None:
    daemon.be_excluded()
    daemon.members = [*members]
    daemon.put({ETCD_KEY: None})
    if members == [PEER]:
        daemon.remove(LOG_FILE)
    daemon.run_round()
    assert daemon.effects[-1] == f"PromoteLearner {A}"
    assert "stop etcd" not in daemon.effects


def test_removed_machine_keeps_its_data_and_does_not_rejoin(daemon: Daemon) -> None:
    daemon.be_excluded()
    daemon.put({ETCD_KEY: {"b": PEER.client_url, "c": THIRD.client_url}})
    daemon.run_round()
    assert daemon.effects[-1] == "WriteFile hacore.probe"
    assert "was removed from the cluster" in daemon.reports[-1]


@pytest.mark.parametrize("problem", ["was removed", "does not answer"])
def test_learner_is_promoted_only_if_it_still_has_its_place(daemon: Daemon, problem: str) -> None:
    def lose_place() -> None:
        daemon.put({ETCD_KEY: {"b": PEER.client_url}})
        if problem == "does not answer":
            del daemon.stores[B]

    daemon.be_excluded()
    daemon.before["restart etcd"] = lose_place
    daemon.run_round()
    assert f"PromoteLearner {A}" not in daemon.effects
    assert problem in daemon.reports[-1]
