"""Whether the answers of fence devices show that a node has lost its power.

A device that was off before the power-off may belong to a spare machine, or its agent may have failed. Such a device
counts only if it is a BMC that has recently reported on.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Device(NamedTuple):
    """What is known of a fence device before it is used."""

    agent: str
    is_bmc: bool
    was_recently_on: bool
    outlets: int


def explain_doubtful_switch(device: Device, *, was_off: bool) -> str:
    """Return why the device's answer to ``off`` shows nothing about its node; "" if it counts."""
    has_changed = device.is_bmc and device.was_recently_on and device.outlets == 1  # "on" does not show which outlet
    if was_off and not has_changed:
        return f"{device.agent} had nothing to switch off; it may control another machine"
    return ""


def explain_remaining_power(states: Sequence[str]) -> str:
    """Return why the states of a level's devices, read after all were switched, show no power loss; "" if they do."""
    return "" if set(states) == {"off"} else f"switched off, but the status is {', '.join(states)}"
