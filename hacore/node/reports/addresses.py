"""The addresses that this machine needs for itself, so that commands can refuse them as those of a service."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from ipaddress import ip_address

from hacore.core.documents.findings_report import AddressRole
from hacore.linux import netlink, procfs


def find_reserved_addresses() -> dict[str, AddressRole]:
    """Return this machine's own addresses and its default gateways. Raises OSError."""
    gateways: dict[str, AddressRole] = dict.fromkeys(_list_gateways(), "gateway")
    return gateways | dict.fromkeys(_list_own_addresses(), "own")


def _list_own_addresses() -> list[str]:
    """Return the dynamic addresses, and the first one of each interface and family.

    A later one may be a virtual address that an operator or Pacemaker has configured, and that hacore should adopt.
    """
    addresses, first = netlink.list_all_addresses(), dict[tuple[int, bool], str]()
    addresses.sort(key=lambda it: it.created if ":" in it.ip else 0)  # IPv4 addresses are in order already
    for it in addresses:
        if not ip_address(it.ip).is_link_local:
            first.setdefault((it.interface, ":" in it.ip), it.ip)
    return [*(it.ip for it in addresses if it.can_expire), *first.values()]


def _list_gateways() -> Iterator[str]:
    for _, _, gateway, _, _, _, _, mask, *_ in _read_table("route")[1:]:
        if int(gateway, 16) and not int(mask, 16):
            yield str(ip_address(struct.pack("=I", int(gateway, 16))))
    for _, prefix_length, _, _, gateway, *_ in _read_table("ipv6_route"):
        if int(gateway, 16) and not int(prefix_length, 16):
            yield str(ip_address(bytes.fromhex(gateway)))


def _read_table(name: str) -> list[list[str]]:
    return [line.split() for line in (procfs.read_file(f"/proc/net/{name}") or b"").decode().splitlines()]
