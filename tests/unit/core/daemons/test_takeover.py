"""The rounds of the takeover daemon, its settings, and what a takeover writes."""

from itertools import product
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.takeover import (
    TURNS_WITHOUT_LINK,
    AreOthersOff,
    AskPeerAgain,
    CheckVote,
    ObservePair,
    PairObservation,
    PairSettings,
    QueryPeerPower,
    Takeover,
    TakeoverStep,
    confirm_others_off,
    distrust_replicas,
    find_turn,
)
from hacore.core.documents.document_keys import COMMANDS, MEMBERS, SETTINGS
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key, is_switched_off
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables.takeover_table import (
    COPY_DATA,
    FORCE_MEMBER,
    FORGET_CURRENT,
    HOLD_MEMBER,
    MARK_OUTDATED,
    MOVE_LEADER,
    NOTE_CURRENT,
    REJOIN_STORE,
    RELEASE_MEMBER,
    REMOVE_MEMBER,
    RESET_MACHINE,
    SWITCH_PEER_OFF,
    WITHDRAW,
)
from hacore.interlock.locks import Lock, agent_lock_key, expiry_key
from tests.unit.core.daemons.scripted_host import TIMING, ScriptedHost

DEVICES = [[FenceDevice("fence_ipmilan")]]
NOTED = PairSettings("b", DEVICES, is_armed=True, silent_s=4, overdue_s=10, stalled_s=60, turn_s=35, turn=0)
SILENCE = PairObservation(member_works=True, noted=NOTED)


class Bench(ScriptedHost):
    """A daemon whose peer has been silent since 100 s. Each step fails."""

    def __init__(self, *power: str) -> None:
        super().__init__()
        self.daemon = Takeover()
        self.set_power(*power)
        self.answers[TakeoverStep] = False
        self.answers[AskPeerAgain] = lambda _: self.daemon.seen.peer_failing_s
        self.run_round(100)

    def set_power(self, *power: str) -> None:
        self.answers[QueryPeerPower] = frozenset(power)

    def run_round(self, at_s: float, **seen: Any) -> list[Action]:
        self.now_s, self.answers[ObservePair] = at_s, replace(SILENCE, **seen)
        self.serve(self.daemon.run_steps())
        return [step.action for step in self.list_asked(TakeoverStep)]

    def find_attempt_s(self, until_s: int = 400, **seen: Any) -> int | None:
        """Run a round per second, and return the time of the first that holds the member."""
        times_s = range(int(self.now_s) + 1, until_s)
        return next((at_s for at_s in times_s if HOLD_MEMBER in self.run_round(at_s, **seen)), None)


@pytest.mark.parametrize(
    ("power", "turn", "has_link", "due_s"),
    [
        ("off", 2, False, 104),
        ("on", 0, True, 114),
        ("on off", 0, True, 114),
        ("on", 1, True, 114 + 35),
        ("on", 1, False, 114 + 3 * 35),
        ("", 0, True, None),
    ],
)
def test_takeover_begins_when_the_peer_is_off_or_overdue(power: str, turn: int, has_link: bool, due_s: float) -> None:
    assert Bench(*power.split()).find_attempt_s(has_link=has_link, noted=replace(NOTED, turn=turn)) == due_s


@pytest.mark.parametrize("turn", [0, 1])
def test_carrier_that_returns_before_the_traffic_keeps_the_turns_apart(turn: int) -> None:
    """The switch between the machines reboots, and the devices have a network of their own."""
    bench, noted = Bench("on"), replace(NOTED, turn=turn)
    assert not bench.find_attempt_s(160, has_link=False, noted=noted)
    assert bench.find_attempt_s(noted=noted) == 114 + (turn + TURNS_WITHOUT_LINK) * 35
    bench.run_round(99, member_confirms=True)
    assert bench.find_attempt_s(noted=noted) == 114 + turn * 35


@pytest.mark.parametrize("counted_s", [0, 6])
def test_time_counts_only_while_the_devices_answer(counted_s: int) -> None:
    bench = Bench("on")
    assert not bench.find_attempt_s(105 + counted_s)
    bench.set_power()
    assert not bench.find_attempt_s(200)
    bench.set_power("on")
    assert bench.find_attempt_s() == 210 - counted_s


@pytest.mark.parametrize(
    ("first", "second", "is_switched_off"),
    [(None, None, True), (None, 0, False), (None, 59, False), (60, 60, True), (60, 0, False), (60, None, False)],
)
def test_peer_is_asked_again_before_its_power_off(first: int | None, second: int | None, is_switched_off: bool) -> None:
    bench = Bench("on")
    bench.answers[AskPeerAgain] = lambda _: second
    bench.answers[TakeoverStep] = lambda step: step.action == HOLD_MEMBER
    assert bench.find_attempt_s(peer_failing_s=first)
    actions = [step.action for step in bench.list_asked(TakeoverStep)]
    assert actions == ([HOLD_MEMBER, SWITCH_PEER_OFF] if is_switched_off else [HOLD_MEMBER])


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        ({}, [HOLD_MEMBER]),
        ({"noted": None}, []),
        ({"member_confirms": True, "is_alone": True}, [NOTE_CURRENT]),
        ({"member_confirms": True, "newer_generation": 7}, [MARK_OUTDATED]),
        ({"is_outdated": True, "is_excluded": True, "newer_generation": 7}, [RESET_MACHINE]),
        ({"noted": None, "is_outdated": True, "is_excluded": True}, [REJOIN_STORE]),
        ({"noted": None, "is_outdated": True, "member_confirms": True}, []),
        ({"noted": replace(NOTED, is_armed=False)}, []),
        ({"member_works": False}, []),
        ({"noted": None, "is_excluded": True}, [REJOIN_STORE]),
        ({"noted": None, "member_confirms": True}, [NOTE_CURRENT]),
        ({"noted": None, "is_held": True, "has_decision": True}, [FORCE_MEMBER]),
        ({"is_held": True}, [RELEASE_MEMBER]),
        ({"member_confirms": True, "pair_ends": True}, [WITHDRAW]),
        ({"noted": None, "member_confirms": True, "pair_ends": True, "is_alone": True}, [WITHDRAW]),
    ],
)
def test_observation_comes_before_the_silence(seen: dict[str, Any], actions: list[Action]) -> None:
    assert Bench("off").run_round(1000, **seen) == actions


@pytest.mark.parametrize(("power", "due_s"), [("off", 116), ("on", 126)])
@pytest.mark.parametrize("seen", [{"member_confirms": True}, {"peer_failing_s": 0}, {"is_held": True}])
def test_count_of_the_silence_begins_again(seen: dict[str, Any], power: str, due_s: int) -> None:
    bench = Bench("on")
    assert not bench.find_attempt_s(111)
    bench.run_round(111, **seen)
    bench.set_power(power)
    assert bench.find_attempt_s() == due_s


@pytest.mark.parametrize(
    ("seen", "due_s"),
    [
        ({}, 160),
        ({"noted": replace(NOTED, turn=2), "has_link": False}, 160),
        ({"noted": replace(NOTED, stalled_s=0)}, None),
        ({"peer_failing_s": 59}, None),
        ({"member_works": False}, None),
    ],
)
def test_working_machine_takes_over_from_a_stalled_one(seen: dict[str, Any], due_s: int | None) -> None:
    assert Bench("on").find_attempt_s(**{"peer_failing_s": 60, **seen}) == due_s


@pytest.mark.parametrize(("at_s", "member_works"), [(136, True), (101, False)])
def test_machine_that_has_stalled_itself_waits_again(at_s: int, member_works: bool) -> None:
    bench = Bench("on")
    assert not bench.run_round(at_s, member_works=member_works, peer_failing_s=1000)
    assert bench.find_attempt_s(peer_failing_s=1000) == at_s + 61


@pytest.mark.parametrize(("power", "pauses_s"), [("off", [4, 8, 16]), ("on", [140, 280])])
def test_pause_after_a_failed_attempt_doubles_until_the_store_works(power: str, pauses_s: list[int]) -> None:
    bench = Bench(power)
    first_s = bench.find_attempt_s()
    for pause_s in pauses_s:
        bench.run_round(began_s := bench.now_s, is_held=True, member_works=False)
        assert bench.find_attempt_s(1000) == began_s + 1 + pause_s
    bench.run_round(99, member_confirms=True, member_works=False)
    assert bench.find_attempt_s() == first_s


def test_settings_follow_the_agents_and_wait_for_a_reboot() -> None:
    host, slow = ScriptedHost(), [[FenceDevice("fence_ipmilan", {"power_timeout": "100"})]]
    host.put(MEMBERS, [*"ab"])
    host.put(SETTINGS, Settings(fencing={"b": DEVICES}, timing=TIMING.settings()))
    assert PairSettings.of(host.snapshot, "a") == PairSettings("b", DEVICES, True, 5, 5, 60, 35, 0)
    assert PairSettings.of(host.snapshot, "b") == PairSettings("a", [], True, 5, 5, 60, 35, 1)
    host.put(SETTINGS, Settings(fencing={"a": slow, "b": DEVICES}, timing=TIMING.settings()))
    host.put(heartbeat_key("b"), {DEPARTED: True})
    for node in "ab":
        noted = PairSettings.of(host.snapshot, node)
        assert (noted.overdue_s, noted.stalled_s, noted.turn_s) == (TIMING.reboot_s, 115, 115)
    host.put(MEMBERS, [*"abc"])
    host.put(SETTINGS, Settings(fencing={"b": DEVICES}, hang_limit_s=0))
    noted = PairSettings.of(host.snapshot, "a")
    assert (noted.devices, noted.stalled_s) == ([], 0)


def find_turn_with(node: str, peer: str, placement: str) -> int:
    """Return the turn if a service runs on each node in ``placement``; a capital letter stands for a stopped one."""
    host, states = ScriptedHost(), {True: "started", False: "stopped"}
    records = [ServiceRecord(states[name.islower()], name.lower(), "") for name in placement]
    host.put_status(services={f"ct:{number}": record for number, record in enumerate(records)})
    return find_turn(host.snapshot, node, peer)


FIRST_BY_PLACEMENT = {"": "a", "ab": "a", "aab": "a", "abb": "b", "aBB": "a", "Ab": "b"}


@pytest.mark.parametrize(("placement", "first"), FIRST_BY_PLACEMENT.items())
def test_machine_with_more_services_is_first_and_then_the_first_name(placement: str, first: str) -> None:
    turns = {"a": find_turn_with("a", "b", placement), "b": find_turn_with("b", "a", placement)}
    assert min(turns, key=turns.__getitem__) == first


def test_machines_that_have_read_different_documents_never_have_the_same_turn() -> None:
    for one, other in product(FIRST_BY_PLACEMENT, repeat=2):
        assert (find_turn_with("a", "b", one) - find_turn_with("b", "a", other)) % TURNS_WITHOUT_LINK


@pytest.mark.parametrize("is_peer_off", [False, True])
def test_only_voter_is_current_after_a_boot_only_if_its_peer_is_off(is_peer_off: bool) -> None:
    bench = Bench()
    bench.answers[AreOthersOff] = is_peer_off
    actions = bench.run_round(101, noted=None, member_confirms=True, is_alone=True)
    assert actions == ([NOTE_CURRENT] if is_peer_off else [])


DEPARTURE = [FORGET_CURRENT, COPY_DATA, MOVE_LEADER, REMOVE_MEMBER]


@pytest.mark.parametrize("count", range(len(DEPARTURE) + 1))
def test_departure_ends_with_a_failure_up_to_the_removal_and_takes_nothing_over(count: int) -> None:
    bench = Bench("off")
    bench.daemon.is_leaving, bench.answers[CheckVote] = True, count > 0
    bench.answers[TakeoverStep] = lambda step: step.action != DEPARTURE[count - 1]
    assert bench.run_round(1000) == DEPARTURE[:count]


def test_confirmation_names_the_revision_of_each_other_lock() -> None:
    host = ScriptedHost()
    host.put(MEMBERS, [*"abc"])
    host.put(COMMANDS, Commands(7, [Command(7, "arm-ha")]))
    revision = host.put(agent_lock_key("b"), Lock("b", 1))
    host.store.transact({}, confirm_others_off(host.snapshot, "a"))
    assert [it.text for it in commands_of(host.snapshot).queue] == [
        "arm-ha",
        f"confirm-off b {revision}",
        "confirm-off c 0",
    ]
    assert [is_switched_off(host.snapshot, node) for node in "abc"] == [False, True, True]
    assert host.snapshot[expiry_key("b")].value == {"b": revision}


def test_replicas_are_distrusted_with_and_without_a_record() -> None:
    host = ScriptedHost()
    host.put_status(replicas={"drbd:db": ["drbd:r0"]})
    host.put(record_key("drbd:r1"), {"current": ["a"]})
    keys = [record_key("drbd:r0"), record_key("drbd:r1")]
    assert distrust_replicas(host.snapshot) == {key: {"current": []} for key in keys}
