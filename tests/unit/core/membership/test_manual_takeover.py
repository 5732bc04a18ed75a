"""`hacore node fence` takes the store over only from the peer of a current member, and only once that peer is off."""

import pytest
from msgspec.structs import replace

from hacore.core.daemons.takeover import PairSettings, QueryPeerPower
from hacore.core.documents.replica_records import record_key
from hacore.core.errors import OperationFailedError, RefusedError
from hacore.core.membership.machine_requests import PingNodes, RecordTakeover, TakeoverCause
from hacore.core.membership.manual_takeover import ManualTakeover, take_over_from
from tests.unit.core.membership.scripted_machine import NOTED, TIME_OF_DAY_S, A, B, ScriptedMachine


@pytest.fixture
def machine(machine: ScriptedMachine) -> ScriptedMachine:
    """A machine without a quorum, whose peer has power and answers."""
    del machine.stores[A], machine.stores[B]
    machine.answers[QueryPeerPower] = frozenset({"on"})
    machine.answers[PingNodes] = {"b": 0.0}
    return machine


@pytest.mark.parametrize(
    ("noted", "problem"),
    [
        (None, "data may be old"),
        (replace(NOTED, peer="c"), "can fence only c"),
        (replace(NOTED, devices=[]), "has no fence device"),
        (replace(NOTED, is_armed=False), "is paused"),
    ],
)
def test_refusal_changes_nothing(machine: ScriptedMachine, noted: PairSettings | None, problem: str) -> None:
    if noted:
        machine.note(noted)
    with pytest.raises(RefusedError, match=problem):
        machine.run(take_over_from("b", ManualTakeover()))
    assert machine.effects == []


def test_peer_that_answers_is_switched_off_in_the_name_of_the_operator(machine: ScriptedMachine) -> None:
    machine.note()
    machine.run(take_over_from("b", ManualTakeover()))
    assert machine.has_done("stop etcd", "SwitchOff", "WriteFile takeover", "start etcd")
    [record] = machine.list_asked(RecordTakeover)
    assert record.cause == TakeoverCause(
        TIME_OF_DAY_S, "was fenced by an operator", "switched off", 1, is_commanded=True
    )


def test_replicas_stay_current(machine: ScriptedMachine) -> None:
    machine.note()
    machine.put({record_key("drbd:r0"): {"current": ["a"]}})
    machine.run(take_over_from("b", ManualTakeover()))
    assert machine.get(record_key("drbd:r0")) == {"current": ["a"]}


def test_command_fails_if_the_peer_is_not_verified_to_be_off(machine: ScriptedMachine) -> None:
    machine.note()
    machine.failing = {"SwitchOff"}
    with pytest.raises(OperationFailedError, match="not verified to be off"):
        machine.run(take_over_from("b", ManualTakeover()))
    assert "WriteFile takeover" not in machine.effects
