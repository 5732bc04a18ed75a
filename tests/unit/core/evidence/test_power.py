"""Which answers of fence devices show that a node has lost its power."""

from typing import Any

import pytest

from hacore.core.evidence.reset import (
    MAX_ON_AGE_S,
    Device,
    PowerHistory,
    covers_crash,
    explain_doubtful_switch,
    explain_remaining_power,
    explain_uncovered_crash,
    find_power_off_limit_s,
    find_switch_time_s,
    shows_power_loss,
)


def device(agent: str, **parameters: object) -> dict[str, Any]:
    return {"agent": f"fence_{agent}", "parameters": parameters}


@pytest.mark.parametrize("is_credible", [False, True])
def test_device_that_was_off_counts_only_if_that_is_credible(is_credible: bool) -> None:
    assert not explain_doubtful_switch(Device("fence_x", is_credible), was_off=False)
    assert bool(explain_doubtful_switch(Device("fence_x", is_credible), was_off=True)) != is_credible


@pytest.mark.parametrize(
    ("reports", "alive_s", "counts"),
    [
        ({}, 0, False),
        ({10: "off"}, 5, False),
        ({0.5: "on"}, 0, True),
        ({10: "on", 1e6: "off"}, 50, True),
        ({10: "on"}, 10 + MAX_ON_AGE_S, True),
        ({10: "on"}, 10.5 + MAX_ON_AGE_S, False),
        ({10: "on", 20: "off"}, 21, True),  # the node was alive until the query ended
        ({10: "on", 20: "off", 40: "off"}, 21.5, False),
        ({10: "on", 20: "off", 30: "on"}, 40, True),
        ({10: "on", 20: "off", 30: "on", 50: "off"}, 40, True),
    ],
)
def test_device_must_have_reported_on_when_its_node_was_last_alive(
    reports: dict[float, str], alive_s: float, counts: bool
) -> None:
    history = PowerHistory(alive_s=alive_s)
    for began_s, state in reports.items():
        history = history.add_report(state, began_s, began_s + 1)
    assert history.has_been_on() == counts


@pytest.mark.parametrize("is_saved", [False, True])
def test_saved_report_changes_only_after_a_sign_of_life(is_saved: bool) -> None:
    assert PowerHistory(on_s=10).counts_after_boot(is_saved=is_saved) == is_saved
    assert PowerHistory().counts_after_boot(is_saved=is_saved) == is_saved
    assert PowerHistory(on_s=10, alive_s=20).counts_after_boot(is_saved=is_saved)
    assert not PowerHistory(alive_s=20).counts_after_boot(is_saved=is_saved)


@pytest.mark.parametrize(
    ("levels", "is_covered"),
    [
        ([[{"agent": "fence_ipmilan"}]], True),
        ([[device("virsh", plug="beta")]], True),
        ([[device("virsh", plug="a,b")]], False),
        ([[device("virsh", port="a;b", plug_separator=";")]], False),
        ([[device("vmware_rest")]], False),
        ([[device("apc")], [device("redfish")]], True),
        ([[device("apc"), device("redfish")]], False),
    ],
)
def test_crash_is_covered_by_a_level_of_explicit_devices(levels: list[list[dict[str, Any]]], is_covered: bool) -> None:
    assert covers_crash(levels) == is_covered
    assert ("cover no crash" in explain_uncovered_crash("beta", levels)) != is_covered


BMC, OTHER_BMC, OUTLET = device("ipmilan"), device("redfish"), device("apc")


@pytest.mark.parametrize(
    ("levels", "states", "is_lost"),
    [
        ([[BMC]], ["off"], True),
        ([[BMC]], [""], False),
        ([[OUTLET]], ["off"], False),
        ([[device("ilo5")]], ["off"], False),
        ([[BMC, OTHER_BMC]], ["off", ""], False),
        ([[BMC], [OTHER_BMC]], ["", "off"], True),
        ([[BMC], [OTHER_BMC]], ["on", "off"], False),
        ([[]], [], False),
    ],
)
def test_power_loss_needs_a_whole_level_that_was_on(levels: list[Any], states: list[str], is_lost: bool) -> None:
    assert shows_power_loss(levels, states, [BMC, OTHER_BMC, OUTLET]) == is_lost


def test_report_of_off_counts_from_the_first_second_after_the_boot() -> None:
    assert not PowerHistory(on_s=0.25, off_s=0.5, alive_s=2).has_been_on()


def test_node_without_devices_has_another_warning() -> None:
    assert (covers_crash([]), explain_uncovered_crash("beta", [])) == (False, "")


@pytest.mark.parametrize(
    ("levels", "switch_s", "limit_s"),
    [
        ([], 0, 0),
        ([[]], 0, 35),
        ([[{"agent": "fence_ipmilan"}]], 25, 60),
        ([[device("vmware_rest", power_timeout="240", ipport="443")]], 245, 280),
        ([[device("azure_arm")]], 155, 190),
        ([[device("apc", delay="1", login_timeout="2", power_wait="4", power_timeout="8")]], 15, 50),
        ([[device("apc", power_timeout="0", delay={"file": "/delay"})]], 25, 60),
        ([[device("apc", plug="1,2"), device("apc")], [device("ipmilan")]], 75, 145),
    ],
)
def test_times_follow_the_timeouts_of_the_agents(
    levels: list[list[dict[str, Any]]], switch_s: float, limit_s: float
) -> None:
    assert (find_switch_time_s(levels), find_power_off_limit_s(levels)) == (switch_s, limit_s)


def test_all_devices_of_a_level_must_report_off() -> None:
    assert not explain_remaining_power(["off", "off"])
    assert all(map(explain_remaining_power, ([], ["off", "on"], ["off", "unknown"])))
