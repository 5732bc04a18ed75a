"""The rounds of the takeover daemon, its settings, and what a takeover writes."""

from dataclasses import replace
from typing import Any

import pytest
from msgspec import structs

from hacore.core.daemons.takeover import (
    TURN_S,
    ObservePair,
    PairObservation,
    PairSettings,
    QueryPeerPower,
    Takeover,
    TakeoverStep,
    confirm_others_off,
    distrust_replicas,
)
from hacore.core.documents.node_reports import record_key
from hacore.core.documents.schema import (
    COMMANDS,
    MEMBERS,
    SETTINGS,
    STATUS,
    Command,
    Commands,
    FenceDevice,
    Settings,
    Status,
    commands_of,
)
from hacore.core.protocol.locks import (
    DEPARTED,
    Lock,
    agent_lock_key,
    expiry_key,
    heartbeat_key,
    is_switched_off,
)
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import takeover_table as table
from tests.unit.daemons.scripted_host import TIMING, ScriptedHost

DEVICES = [[FenceDevice("fence_ipmilan")]]
NOTED = PairSettings("b", DEVICES, is_armed=True, silent_s=4, overdue_s=10)
SILENCE = PairObservation(member_runs=True, noted=NOTED)


class Bench(ScriptedHost):
    """A daemon whose peer has been silent since 100 s. Each step fails."""

    def __init__(self, *power: str) -> None:
        super().__init__()
        self.daemon = Takeover()
        self.answers |= {QueryPeerPower: frozenset(power), TakeoverStep: False}
        self.run_round(100)

    def run_round(self, at_s: float, **seen: Any) -> list[Action]:
        self.now_s, self.answers[ObservePair] = at_s, replace(SILENCE, **seen)
        self.serve(self.daemon.run_steps())
        return [step.action for step in self.list_asked(TakeoverStep)]


@pytest.mark.parametrize(
    ("power", "has_link", "due_s"),
    [("off", True, 104), ("on", True, 110), ("on off", True, 110), ("on", False, 110 + 2 * TURN_S)],
)
def test_takeover_begins_when_the_peer_is_off_or_overdue(power: str, has_link: bool, due_s: float) -> None:
    bench = Bench(*power.split())
    assert bench.run_round(due_s - 0.1, has_link=has_link) == []
    assert bench.run_round(due_s, has_link=has_link) == [table.HOLD_MEMBER]


def test_member_keeps_running_while_no_device_answers() -> None:
    assert Bench().run_round(1000) == []


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        ({"noted": None}, []),
        ({"noted": structs.replace(NOTED, is_armed=False)}, []),
        ({"member_runs": False}, []),
        ({"noted": None, "is_excluded": True}, [table.REJOIN_STORE]),
        ({"noted": None, "member_confirms": True}, [table.NOTE_CURRENT]),
        ({"noted": None, "is_held": True, "has_decision": True}, [table.FORCE_MEMBER]),
        ({"is_held": True}, [table.RELEASE_MEMBER]),
    ],
)
def test_observation_comes_before_the_silence(seen: dict[str, Any], actions: list[Action]) -> None:
    assert Bench("off").run_round(1000, **seen) == actions


@pytest.mark.parametrize("field", ["member_confirms", "peer_answers", "is_held"])
def test_count_of_the_silence_begins_again(field: str) -> None:
    bench = Bench("off")
    bench.run_round(103, **{field: True})
    assert [bench.run_round(at_s) for at_s in (104, 107.9, 108)] == [[], [], [table.HOLD_MEMBER]]


def test_failed_power_off_records_no_decision() -> None:
    bench = Bench("off")
    bench.answers[TakeoverStep] = lambda step: step.action == table.HOLD_MEMBER
    assert bench.run_round(104) == [table.HOLD_MEMBER, table.SWITCH_PEER_OFF]


def test_settings_delay_the_second_name_and_wait_for_a_reboot() -> None:
    host = ScriptedHost()
    host.put(MEMBERS, [*"ab"])
    host.put(SETTINGS, Settings(fencing={"b": DEVICES}, timing=TIMING.settings()))
    assert PairSettings.of(host.store.read(("",)), "a") == PairSettings("b", DEVICES, True, 5, 5)
    assert PairSettings.of(host.store.read(("",)), "b") == PairSettings("a", [], True, 5, 5 + TURN_S)
    host.put(heartbeat_key("b"), {DEPARTED: True})
    assert PairSettings.of(host.store.read(("",)), "a").overdue_s == TIMING.reboot_s
    host.put(MEMBERS, [*"abc"])
    assert PairSettings.of(host.store.read(("",)), "a").devices == []


def test_confirmation_names_the_revision_of_each_other_lock() -> None:
    host = ScriptedHost()
    host.put(MEMBERS, [*"abc"])
    host.put(COMMANDS, Commands(7, [Command(7, "arm-ha")]))
    revision = host.put(agent_lock_key("b"), Lock("b", 1))
    host.store.transact({}, confirm_others_off(host.store.read(("",)), "a"))
    snapshot = host.store.read(("",))
    assert [it.text for it in commands_of(snapshot).queue] == ["arm-ha", f"confirm-off b {revision}", "confirm-off c 0"]
    assert [is_switched_off(snapshot, node) for node in "abc"] == [False, True, True]
    assert snapshot[expiry_key("b")].value == {"b": revision}


def test_replicas_are_distrusted_with_and_without_a_record() -> None:
    host = ScriptedHost()
    host.put(STATUS, Status(replicas={"drbd:db": ["drbd:r0"]}))
    host.put(record_key("drbd:r1"), {"current": ["a"]})
    keys = [record_key("drbd:r0"), record_key("drbd:r1")]
    assert distrust_replicas(host.store.read(("",))) == {key: {"current": []} for key in keys}
