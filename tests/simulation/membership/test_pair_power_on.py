"""The survivor of a pair switches the loser on again, and a machine is not switched off merely for a slow boot."""

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SETTINGS, machine_key
from hacore.core.documents.registration import MachineBoot
from hacore.core.documents.settings_document import NEW_CLUSTER_SETTINGS
from hacore.core.protocol.job_requests import Facility
from tests.simulation.daemons.simulated_machines import PEERS, Pair
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]


def start_new_pair() -> Pair:
    pair = Pair()
    pair.sim.write(SETTINGS, pair.read(SETTINGS) | NEW_CLUSTER_SETTINGS)
    return pair


def wait_until_whole(pair: Pair) -> None:
    pair.wait_for_rejoin()
    pair.wait_until(60, lambda: set(pair.status["nodes"].values()) == {"online"})


def assert_stays_off(pair: Pair, name: str) -> None:
    pair.wait_for_failover(PEERS[name])
    pair.run(20)
    assert not pair.nodes[name].is_on


def test_machine_that_is_switched_off_in_its_firmware_returns_once_per_day() -> None:
    pair = start_new_pair()
    pair.sim.boot_s = 40
    for is_first in (True, False):
        pair.power_off("n2")
        pair.sim.reboot("n2")
        pair.wait_until(120, lambda: not pair.nodes["n2"].is_on)
        if is_first:
            wait_until_whole(pair)
            pair.run(3)
    assert_stays_off(pair, "n2")


@pytest.mark.parametrize("has_outlets", [False, True])
def test_loser_that_boots_behind_a_cut_cable_waits_and_then_rejoins(has_outlets: bool) -> None:
    pair = start_new_pair()
    if has_outlets:
        pair.use_outlets()
    pair.cut("n2")
    pair.wait_for_failover("n1")
    pair.wait_until(30, lambda: pair.nodes["n2"].powered)
    pair.assert_uninterrupted(200)
    assert not pair.nodes["n2"].daemons
    pair.heal("n2")
    wait_until_whole(pair)


def test_power_off_by_the_master_is_undone_although_the_takeover_finds_the_machine_off() -> None:
    pair = start_new_pair()
    sick = PEERS[pair.find_master()]
    pair.sim.pause(pair.get_daemon(sick, "lrm"), 500)
    pair.sim.pause(pair.get_daemon(sick, "crm"), 500)
    pair.wait_until(60, lambda: pair.list_events("power_cut"))
    wait_until_whole(pair)


def test_machine_with_a_stalled_disk_is_switched_on() -> None:
    pair = start_new_pair()
    pair.nodes["n2"].hanging.add(Facility.STATE_DISK)
    pair.wait_until(200, lambda: not pair.nodes["n2"].is_on)
    pair.nodes["n2"].hanging.clear()
    wait_until_whole(pair)


def test_machine_that_was_off_already_stays_off() -> None:
    pair = start_new_pair()
    pair.power_off("n2")
    assert_stays_off(pair, "n2")


@pytest.mark.parametrize("has_store", [False, True])
def test_machine_that_an_operator_has_fenced_stays_off(has_store: bool) -> None:
    pair = start_new_pair()
    master = pair.find_master()
    if has_store:
        pair.give_command(f"fence {PEERS[master]}")
    else:
        pair.cut(PEERS[master])
        pair.run(2)
        pair.sim.fence_peer(master, PEERS[master])
    assert_stays_off(pair, PEERS[master])
    assert pair.list_event_nodes("power_on_withheld") == [PEERS[master]]


def test_machine_stays_off_after_a_recovery() -> None:
    """The master has cut the power, but its outlets cannot show that to the takeover."""
    pair = start_new_pair()
    pair.use_outlets()
    master = pair.find_master()
    for daemon in ("lrm", "crm"):
        pair.sim.pause(pair.get_daemon(PEERS[master], daemon), 500)
    pair.wait_until(60, lambda: pair.list_events("power_cut"))
    pair.sim.recover(master)
    assert_stays_off(pair, PEERS[master])
    assert "recovered" in pair.status["power"][PEERS[master]]["reason"]

    pair.bring_back(PEERS[master])
    pair.cut(PEERS[master])
    pair.wait_for_power_off(PEERS[master], 200)
    pair.heal(PEERS[master])
    wait_until_whole(pair)


@pytest.mark.parametrize("requested", ["started", "stopped"])
def test_slow_boot_costs_the_power_only_if_a_service_waits(requested: str) -> None:
    pair = start_new_pair()
    slow = pair.sim.nodes["n2"]
    pair.request("ct:2", requested)
    pair.wait_until(30, lambda: pair.service_state("ct:2") == requested)
    pair.power_off("n1")
    pair.power_off("n2")
    slow.enabled_units.discard("hacore")
    pair.boot("n1")
    pair.boot("n2")
    slow.enabled_units.add("hacore")
    pair.run(60)
    assert pair.list_event_nodes("power_cut") == (["n2"] if requested == "started" else [])
    pair.sim.write(machine_key("n2"), dump(MachineBoot(f"{slow.boot_id}/1", "n2", "n2", [], "")))
    pair.sim.start_unit(slow, "hacore")
    pair.wait_until(60, lambda: pair.status["nodes"]["n2"] == "online")
    pair.request("ct:2", "started")
    wait_until_whole(pair)
    assert slow.boot_number == (3 if requested == "started" else 2)


def test_slow_boot_of_a_machine_without_services_costs_nothing() -> None:
    pair = start_new_pair()
    slow = pair.sim.nodes["n2"]
    pair.give_command("relocate ct:2 n1")
    pair.wait_for_node("ct:2", "n1", 60)
    pair.power_off("n1")
    pair.power_off("n2")
    slow.enabled_units.discard("hacore")
    pair.boot("n1")
    pair.boot("n2")
    pair.wait_until(60, lambda: pair.is_running(*pair.sids))
    pair.assert_uninterrupted(200)
    assert not pair.list_events("power_off_asked")
    assert (slow.is_on, slow.boot_number) == (True, 2)
