"""The addresses that this machine needs for itself, so that commands can refuse them as those of a service."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from ipaddress import ip_address

from hacore.core.documents.node_reports import AddressRole
from hacore.linux import netlink, procfs

_RTM_GETADDR, _IFA_ADDRESS, _IFA_LOCAL, _IFA_CACHEINFO, _IFA_F_PERMANENT = 22, 1, 2, 6, 0x80


def find_reserved_addresses() -> dict[str, AddressRole]:
    """Return this machine's own addresses and its default gateways. Raises OSError."""
    gateways: dict[str, AddressRole] = dict.fromkeys(_list_gateways(), "gateway")
    return gateways | dict.fromkeys(_list_own_addresses(), "own")


def _list_own_addresses() -> list[str]:
    """Return the dynamic addresses, and the first one of each interface and family.

    A later one may be a virtual address that an operator or Pacemaker has configured, and that hacore should adopt.
    """
    own, entries = [], []
    for message in netlink.ask_kernel(socket.NETLINK_ROUTE, _RTM_GETADDR, bytes(8)):
        family, _, flags, _, interface = struct.unpack_from("BBBBI", message)
        if family not in {socket.AF_INET, socket.AF_INET6}:
            continue
        attributes = netlink.parse_attributes(message[8:])
        address = ip_address(attributes.get(_IFA_LOCAL) or attributes[_IFA_ADDRESS])
        if not flags & _IFA_F_PERMANENT:
            own.append(str(address))
        # The kernel lists only IPv4 addresses in the order in which they were added.
        (created,) = struct.unpack_from("8xI", attributes[_IFA_CACHEINFO]) if family == socket.AF_INET6 else (0,)
        if not address.is_link_local:
            entries.append((created, (interface, family), str(address)))
    first: dict[tuple[int, int], str] = {}
    for _, place, text in sorted(entries, key=lambda entry: entry[0]):
        first.setdefault(place, text)
    return [*own, *first.values()]


def _list_gateways() -> Iterator[str]:
    for _, _, gateway, _, _, _, _, mask, *_ in _read_table("route")[1:]:
        if int(gateway, 16) and not int(mask, 16):
            yield str(ip_address(struct.pack("=I", int(gateway, 16))))
    for _, prefix_length, _, _, gateway, *_ in _read_table("ipv6_route"):
        if int(gateway, 16) and not int(prefix_length, 16):
            yield str(ip_address(bytes.fromhex(gateway)))


def _read_table(name: str) -> list[list[str]]:
    return [line.split() for line in (procfs.read_file(f"/proc/net/{name}") or b"").decode().splitlines()]
