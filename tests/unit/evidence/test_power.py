"""Which answers of fence devices show that a node has lost its power."""

from itertools import product

from hacore.core.evidence.reset import Device, explain_doubtful_switch, explain_remaining_power


def test_device_that_was_off_counts_only_as_a_bmc_that_was_recently_on() -> None:
    devices = [Device("fence_x", *values) for values in product((False, True), (False, True), (1, 2))]
    assert not any(explain_doubtful_switch(device, was_off=False) for device in devices)
    assert [it for it in devices if not explain_doubtful_switch(it, was_off=True)] == [Device("fence_x", True, True, 1)]


def test_all_devices_of_a_level_must_report_off() -> None:
    assert not explain_remaining_power(["off", "off"])
    assert all(map(explain_remaining_power, ([], ["off", "on"], ["off", "unknown"])))
