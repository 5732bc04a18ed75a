"""How a node gives up its services: whether it is reset or kills them, and whether its power was switched off.

A kill ends less than a reset. Work that a service has handed to another daemon continues, and the kernel still delivers
the writes of a dead process. An examination can miss both. So only an operator's declaration permits a kill, and a
finding can only veto it: a wrong finding may cause a reset, but does not prevent that of an undeclared service.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from hacore.core.evidence.observations import Unknown
from hacore.core.protocol.requests import Job


def find_reset_reasons(
    jobs: Iterable[Job], survivors: Mapping[str, str | Unknown], storage: Sequence[str] | Unknown
) -> dict[str, str]:
    """Return the services that require a reset, each with a sentence that names it. Without any, the node stays up.

    ``survivors``: by service, why a part of it may survive a kill unnoticed, or "" if nothing was found. A service
    without an entry counts as unknown. ``storage``: the shared storage that the node has had since it booted.
    """
    reasons = {}
    for job in jobs:
        survivor = survivors.get(job.sid, Unknown("its check took too long"))
        if reason := _explain(job, survivor, storage):
            reasons[job.sid] = f"{job.sid} {reason}"
    return reasons


def _explain(job: Job, survivor: str | Unknown, storage: Sequence[str] | Unknown) -> str:
    if not job.is_safe_to_kill:
        return "is not declared safe to kill"
    if isinstance(survivor, Unknown):
        return f"may not be contained: {survivor.text}"
    if survivor:
        return f"is not contained: {survivor}"
    if not job.shared_storage:
        return ""
    if isinstance(storage, Unknown):
        return f"may have pending writes to {storage.text}"
    return f"may have pending writes to {_abbreviate(storage)}" if storage else ""


def _abbreviate(names: Sequence[str]) -> str:
    """Return the first name, and the number of the others."""
    return f"{names[0]} and {len(names) - 1} more" if len(names) > 1 else names[0]


# ------------------------------------------------------------------------------------------------ power fencing
#
# A device that was off before the power-off may belong to a spare machine, or its agent may have failed. Such a device
# counts only if it is a BMC that has recently reported on.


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
