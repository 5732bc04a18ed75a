"""`hacore node fence` in a pair whose store is down."""

import pytest

from hacore.core.protocol.job_requests import Facility
from hacore_lab.sim.members.machine_simulator import MachineSimulator
from tests.simulation.daemons.generation_scenarios import Room
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]
COMMAND_S = 30.0
"""Enough for the command, but less than hang_limit_s, after which the daemon would take over."""


@pytest.fixture
def sim() -> MachineSimulator:
    room = Room(0)
    room.run(COMMAND_S - room.sim.now)
    return room.sim


def fence(sim: MachineSimulator, peer: str) -> str:
    """Run the command on n1, and return its error."""
    command = sim.fence_peer("n1", peer)
    sim.run(COMMAND_S)
    assert command.has_succeeded or command.error
    return command.error


def test_peer_that_answers_is_switched_off(sim: MachineSimulator) -> None:
    sim.nodes["n2"].hanging.add(Facility.STATE_DISK)
    assert fence(sim, "n2") == ""
    assert not sim.nodes["n2"].is_on
    assert sim.can_reach_store(sim.nodes["n1"])


def test_machine_does_not_fence_itself(sim: MachineSimulator) -> None:
    sim.nodes["n2"].hanging.add(Facility.STATE_DISK)
    assert "can fence only n2" in fence(sim, "n1")
    assert sim.nodes["n2"].is_on


def test_nothing_is_taken_over_if_the_device_fails(sim: MachineSimulator) -> None:
    sim.nodes["n2"].hanging.add(Facility.STATE_DISK)
    sim.nodes["n2"].has_device = False
    assert "n2 is not verified to be off" in fence(sim, "n2")
    assert not sim.nodes["n1"].is_alone


def test_machine_that_has_booted_alone_is_refused(sim: MachineSimulator) -> None:
    for name in sim.nodes:
        sim.power_off(name, "power")
    sim.boot("n1")
    assert "data may be old" in fence(sim, "n2")
    assert not sim.nodes["n1"].is_alone
