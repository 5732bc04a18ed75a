"""A planned reboot of a pair's machine is no failure. test_member_faults.py adds a crash after each call."""

import pytest

from hacore.core.documents.document_keys import SETTINGS
from tests.simulation.daemons.simulated_machines import TIMING, Pair
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]
FIRMWARE_S = TIMING.reboot_s + 120
"""Longer than the other machine waits for one that has kept its vote."""
DEPARTURE_ROWS = [
    "leaving.forget",
    "forgotten.continue",
    "copied.continue",
    "following.continue",
    "removed.continue",
    "departed.restore",
]


class RebootingPair(Pair):
    """A pair whose machine n2 shuts down."""

    def reboot_slowly(self, name: str = "n2") -> None:
        self.sim.boot_s = FIRMWARE_S
        self.shut_down(name, "reboot")

    def expect_departure(self) -> None:
        """Check that the store works on n1 during the whole reboot, and that n2 rejoins without a power-off."""
        sim, (stayer, leaver) = self.sim, self.sim.nodes.values()
        self.wait_undisturbed("n1", lambda: not leaver.powered)
        self.assert_never(FIRMWARE_S - 1, lambda: not (sim.can_reach_store(stayer) and leaver.is_on))
        self.wait_undisturbed("n1", lambda: not sim.find_store_problem())

    def expect_vote_to_stay(self) -> None:
        self.wait_undisturbed("n1", lambda: not self.nodes["n2"].powered)
        assert not self.sim.nodes["n1"].is_alone


@pytest.mark.parametrize("policy", ["conditional", "freeze", "failover", "migrate"])
def test_services_follow_the_shutdown_policy_during_a_slow_reboot(policy: str) -> None:
    pair = RebootingPair()
    pair.set_settings(**pair.read(SETTINGS) | {"shutdown_policy": policy})
    pair.run(3)
    pair.reboot_slowly()
    seen: list[list[str]] = []
    for delay_s in (TIMING.reboot_s / 2, FIRMWARE_S - 1):
        pair.sim.schedule(delay_s, lambda: seen.append(pair.find_nodes("ct:2")))
    pair.expect_departure()
    assert seen == [["n1"] if policy in {"failover", "migrate"} else [], ["n1"]]


def test_machine_without_services_departs() -> None:
    pair = RebootingPair({"ct:1": "n1"})
    pair.reboot_slowly()
    pair.expect_departure()


def test_machine_departs_although_hacore_is_stopped_on_both() -> None:
    pair = RebootingPair()
    pair.wait_until(60, lambda: sum(map(pair.sim.stop_daemons, pair.sim.nodes.values())) == len(pair.sim.nodes))
    pair.reboot_slowly()
    pair.expect_departure()


def test_machine_of_a_disarmed_cluster_departs() -> None:
    pair = RebootingPair()
    pair.give("disarm-ha freeze", 30)
    assert pair.status["disarm"]
    pair.reboot_slowly()
    pair.expect_departure()


def test_poweroff_needs_no_device() -> None:
    pair = RebootingPair()
    pair.devices.behaviours = ["fails"]
    pair.shut_down("n2")
    pair.wait_for_failover("n1")
    pair.bring_back("n2")


@pytest.mark.parametrize("delay_s", [0, 3, 6])
def test_second_machine_reboots_while_the_first_rejoins(delay_s: float) -> None:
    pair = RebootingPair()
    pair.shut_down("n2", "reboot")
    pair.wait_until(60, lambda: pair.boot_numbers() == [1, 2])
    pair.run(delay_s)
    pair.reboot_slowly("n1")
    pair.assert_never(FIRMWARE_S, lambda: not pair.sim.nodes["n1"].is_on)
    pair.wait_for_rejoin(120)


@pytest.mark.parametrize("row", DEPARTURE_ROWS)
def test_both_return_after_the_machine_that_stays_has_crashed_during_the_departure(row: str) -> None:
    pair = RebootingPair()
    pair.sim.ends_slow_shutdowns = False
    pair.on_row("n2/departure", f"takeover.{row}", lambda _: pair.power_off("n1"))
    pair.shut_down("n2", "reboot")
    pair.wait_until(120, lambda: pair.boot_numbers() == [1, 2])
    pair.assert_nothing_moves()
    pair.boot("n1")
    pair.wait_for_rejoin(120)


def test_machine_keeps_its_vote_while_a_stop_fails_and_is_fenced_if_it_then_hangs() -> None:
    pair = RebootingPair()
    pair.sim.ends_slow_shutdowns = False
    pair.block_stops("ct:2")
    pair.reboot_slowly()
    pair.assert_never(20, lambda: pair.sim.nodes["n1"].is_alone)
    assert pair.find_nodes("ct:2") == ["n2"]
    pair.cut("n2")
    pair.wait_for_failover("n1")
    assert not pair.sim.nodes["n2"].is_on


def test_machine_whose_stop_keeps_failing_keeps_its_vote_until_it_is_reset() -> None:
    pair = RebootingPair()
    pair.sim.ends_slow_shutdowns = False
    pair.block_stops("ct:2")
    pair.reboot_slowly()
    pair.wait_undisturbed("n1", lambda: "n2" not in pair.find_nodes("ct:2"), FIRMWARE_S)
    assert not pair.sim.nodes["n1"].is_alone
    pair.wait_for_failover("n1")


def test_machine_departs_once_a_failing_stop_has_succeeded() -> None:
    pair = RebootingPair()
    pair.block_stops("ct:2")
    pair.sim.schedule(20, pair.services.stuck.clear)
    pair.reboot_slowly()
    pair.expect_departure()


def test_machine_keeps_its_vote_if_its_services_are_unmanaged() -> None:
    pair = RebootingPair()
    pair.give("disarm-ha ignore", 30)
    pair.reboot_slowly()
    pair.expect_vote_to_stay()


def test_machine_without_room_for_the_copy_keeps_its_vote_and_is_fenced_as_before() -> None:
    pair = RebootingPair()
    pair.sim.nodes["n2"].is_full = True
    pair.reboot_slowly()
    pair.expect_vote_to_stay()
    pair.wait_undisturbed("n1", lambda: not pair.sim.nodes["n2"].is_on, FIRMWARE_S)
    pair.wait_for_failover("n1")
