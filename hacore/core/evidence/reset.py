"""How a node gives up its services: whether it is reset or kills them, and whether its power was switched off.

A kill ends less than a reset. Work that a service has handed to another daemon continues, and the kernel still delivers
the writes of a dead process. An examination can miss both. So only an operator's declaration permits a kill, and a
finding can only veto it: a wrong finding may cause a reset, but does not prevent that of an undeclared service.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.evidence.observations import Unknown, abbreviate
from hacore.core.protocol.job_requests import Job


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
    # A node once stayed up whenever it had found no shared storage. That lost data twice.
    if not job.is_safe_to_kill:
        return "is not declared safe to kill"
    if isinstance(survivor, Unknown):
        return f"may not be contained: {survivor.text}"
    if survivor:
        return f"is not contained: {survivor}"
    if not job.shared_storage:
        return ""
    # A direct write to NFS arrived after its process had been killed and reaped:
    # findings/nfs-write-arrives-after-its-process-was-killed.sh.
    if isinstance(storage, Unknown):
        return f"may have pending writes to {storage.text}"
    return f"may have pending writes to {abbreviate(storage, 1)}" if storage else ""


# ------------------------------------------------------------------------------------------------ power fencing
#
# A device that was off before the power-off may belong to a spare machine, or its agent may have failed. Such a device
# counts only if its "off" is explicit, and it has reported on when its node was last alive.

DeviceSettings: TypeAlias = Mapping[str, Any]
"""A device as in the settings: ``agent``, and ``parameters`` by name, each a string or ``{"file": path}``."""
Levels: TypeAlias = Sequence[Sequence[DeviceSettings]]

BMC_AGENTS = frozenset(
    f"fence_{name}" for name in ("idrac", "ilo3", "ilo4", "ilo5", "imm", "ipmilan", "ipmilanplus", "redfish")
)
"""Agents that report off only if the machine's own controller has answered so, and never after an error.

Source: ``get_power_status`` in fence_redfish and fence_ipmilan 4.12.1; the others are copies of fence_ipmilan. Many
other agents, such as fence_apc_snmp, report off for answers that they do not understand."""

# While only BMCs counted, a pair with fence_virsh never took over from a guest that had crashed.
EXPLICIT_AGENTS = BMC_AGENTS | {"fence_gce", "fence_openstack", "fence_virsh", "fence_xenapi"}
"""Agents whose "off" is never an error, nor a guest that is unknown, suspended or on another host.

In 4.12.1 and 4.16.0, they report off only for TERMINATED (gce), SHUTOFF (openstack) and Halted (xenapi). fence_virsh is
also asked for libvirt's reason. The agents for VMware, Proxmox VE, AWS and Azure report a guest off that was suspended
to disk, and whose services continue when it is resumed."""

MAX_ON_AGE_S = 140.0
"""How long before a node's last sign of life its device must have reported on: enough for one query to fail."""

POWER_TIMEOUTS_S = {
    "fence_aliyun": 60,
    "fence_aws": 60,
    "fence_azure_arm": 150,
    "fence_gce": 60,
    "fence_ibm_powervs": 120,
    "fence_ibm_vpc": 30,
    "fence_kubevirt": 40,
    "fence_openstack": 60,
}
"""The agents that have a default of their own for ``power_timeout``, as of 4.16.0."""
DEFAULT_POWER_TIMEOUT_S = 20
AGENT_DELAYS_S = {"delay": 0, "login_timeout": 5, "power_wait": 0}
"""The other parameters for which an agent waits during ``off``, with the defaults in fence-agents' fencing.py."""
QUERIES_S = 35.0
"""The time for starting an agent, and for the queries before and after it switches. Some BMCs need 14 s for each."""


class Device(Struct, frozen=True):
    """What is known of a fence device before it is used."""

    agent: str
    is_off_credible: bool
    """Whether :func:`is_explicit` holds for it, and :meth:`PowerHistory.has_been_on` for its reports."""


class PowerFinding(Struct, frozen=True):
    """What the devices have done that have verified a node to be off."""

    text: str
    """A clause for the history."""
    level: int
    """The level that has cut the power, from 1; 0 if the node was off already."""


class PowerHistory(Struct, frozen=True, array_like=True):
    """When a device has reported what, and when its node was last alive. The times are of one boot; 0 is never."""

    on_s: float = 0.0
    """When the last query began that has reported on."""
    off_s: float = 0.0
    """When the first query since then ended that has reported off."""
    alive_s: float = 0.0

    def add_report(self, state: str, began_s: float, ended_s: float) -> PowerHistory:
        """Return the history after a query that has reported ``on`` or ``off``."""
        if state == "on":
            return replace(self, on_s=began_s, off_s=0.0)
        return replace(self, off_s=self.off_s or ended_s)

    def has_been_on(self) -> bool:
        """Whether the device reported on when its node was last alive, however long ago that was."""
        if 0 < self.off_s < self.alive_s:  # the node has returned, or the device controls another machine by now
            return False
        # The age does not count up to now: a pair once did not take over because a BMC that had lost its power with its
        # machine answered only after 145 s.
        return self.on_s > 0 and self.alive_s - self.on_s <= MAX_ON_AGE_S

    def counts_after_boot(self, *, is_saved: bool) -> bool:
        """Whether :meth:`has_been_on` must be kept on disk. ``is_saved``: whether the disk has that now."""
        # Without a sign of life, the node was last alive before this boot, or before the device was added.
        return self.has_been_on() if self.alive_s else is_saved


def is_explicit(device: DeviceSettings) -> bool:
    """Whether the device reports off only if its machine is off."""
    return device["agent"] in EXPLICIT_AGENTS and _count_outlets(device) == 1  # "on" does not show which outlet


def covers_crash(levels: Levels) -> bool:
    """Whether these devices can show that their node is off if it has gone off by itself. A pair needs that."""
    return bool(list_crash_levels(levels))


def list_crash_levels(levels: Levels) -> Levels:
    """Return the levels that can show that their node has gone off by itself."""
    return [devices for devices in levels if all(map(is_explicit, devices))]


def shows_power_loss(levels: Levels, states: Sequence[str], were_on: Sequence[DeviceSettings]) -> bool:
    """Whether all devices of one level give an "off" that counts, although none was switched, and none reports on.

    ``states``: what each device has just reported, "" if it has failed. ``were_on``: the devices that reported on when
    the node was last alive.
    """
    reports = zip(chain.from_iterable(levels), states, strict=True)
    off = [device for device, state in reports if state == "off" and device in were_on]
    is_level_off = any(level and all(device in off for device in level) for level in list_crash_levels(levels))
    return is_level_off and "on" not in states


def explain_uncovered_crash(node: str, levels: Levels) -> str:
    """Return why a pair with these devices does not take over from a node that is off; "" if it does, or has none."""
    if not levels or covers_crash(levels):
        return ""
    agents = ", ".join(sorted({device["agent"] for device in chain.from_iterable(levels)}))
    return (
        f"the fence devices of {node} cover no crash: if {node} is off already, the answer of {agents} does not prove "
        "that, so its services wait for `hacore cluster recover`"
    )


def find_switch_time_s(levels: Levels) -> float:
    """Return how long the agents' own timeouts allow for cutting a node's power, with all its levels in turn."""
    return sum(max(map(_sum_delays_s, devices), default=0.0) for devices in levels)


def find_power_off_limit_s(levels: Levels) -> float:
    """Return the time limit for switching a node off, and verifying that: 60 s per level with the usual defaults."""
    return find_switch_time_s(levels) + QUERIES_S * len(levels)


def _sum_delays_s(device: DeviceSettings) -> float:
    delays_s = {**AGENT_DELAYS_S, "power_timeout": POWER_TIMEOUTS_S.get(device["agent"], DEFAULT_POWER_TIMEOUT_S)}
    for name, value in device.get("parameters", {}).items():
        if name in delays_s and str(value).isdecimal():
            delays_s[name] = int(value) or delays_s[name]  # to an agent, a timeout of 0 is endless
    return _count_outlets(device) * sum(delays_s.values())


def _count_outlets(device: DeviceSettings) -> int:
    parameters = device.get("parameters", {})
    plugs = str(parameters.get("plug", parameters.get("port", "")))
    return len(plugs.split(str(parameters.get("plug_separator") or ",")))


def explain_doubtful_switch(device: Device, *, was_off: bool) -> str:
    """Return why the device's answer to ``off`` shows nothing about its node; "" if it counts."""
    # fence_virsh answered "Already OFF" without having reached the guest:
    # findings/fence-virsh-reports-off-if-virsh-cannot-run.sh.
    if was_off and not device.is_off_credible:
        return f"{device.agent} had nothing to switch off; it may control another machine"
    return ""


def explain_remaining_power(states: Sequence[str]) -> str:
    """Return why the states of a level's devices, read after all were switched, show no power loss; "" if they do."""
    return "" if set(states) == {"off"} else f"switched off, but the status is {', '.join(states)}"
