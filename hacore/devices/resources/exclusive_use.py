"""What only one service may manage: a systemd unit, an address, a disk, a data directory.

If two services managed the same one, each could run it on another node.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address

from hacore.devices.resources.held_resources import is_disk

EXCLUSIVE_PARAMETERS: Mapping[str, str] = {
    "heartbeat:Filesystem": "device",
    "heartbeat:IPaddr": "ip",
    "heartbeat:IPaddr2": "ip",
    "heartbeat:IPv6addr": "ipv6addr",
    "heartbeat:VirtualDomain": "config",
    "heartbeat:ZFS": "pool",
    "heartbeat:mysql": "datadir",
    "heartbeat:pgsql": "pgdata",
}
"""By OCF agent: the parameter that names what must not be in use on two nodes."""


def find_exclusive_value(agent: str, parameters: object) -> str:
    """Return what a service with this OCF agent uses exclusively; "" if nothing is known."""
    value = parameters.get(EXCLUSIVE_PARAMETERS.get(agent, "")) if isinstance(parameters, Mapping) else None
    if not isinstance(value, str):
        return ""
    if agent == "heartbeat:Filesystem" and not is_disk(value):
        return ""  # file servers and bind mounts may be mounted several times
    with suppress(ValueError):  # the same address may be written in different ways
        return str(ip_address(value.partition("/")[0]))
    return value
