"""Announces an address to the other machines of its Ethernet segment, so that their neighbor caches follow its move.

iproute2 has no command for that. The kernel's ``arp_notify`` acts only when a link comes up or changes its hardware
address, and ``ndisc_notify`` would apply to all addresses of the interface.
"""

from __future__ import annotations

import socket
import struct
from ipaddress import IPv4Address, IPv6Address

from hacore.linux.netlink import Link

_ETHERNET = 1
_ETH_P_IP = 0x0800
_ETH_P_ARP = 0x0806
_ARP_REQUEST = 1
_ARP_REPLY = 2
_BROADCAST = b"\xff" * 6
_NEIGHBOR_ADVERTISEMENT = 136
_OVERRIDE = 0x20
_TARGET_LINK_ADDRESS = 2
_ALL_NODES = "ff02::1"
_ON_LINK_HOPS = 255


def announce(address: IPv4Address | IPv6Address, link: Link) -> None:
    """Send one announcement of an address that the link has, unless that is no Ethernet. Raises OSError."""
    if link.hardware_type != _ETHERNET:
        return
    if isinstance(address, IPv4Address):
        _send_gratuitous_arp(address, link)
    else:
        _send_advertisement(address, link)


def _send_gratuitous_arp(address: IPv4Address, link: Link) -> None:
    """Send the request of RFC 5227, and the reply of RFC 5944, because some routers accept only one of them."""
    own = link.hardware_address
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
        for operation, target in ((_ARP_REQUEST, bytes(len(own))), (_ARP_REPLY, own)):
            header = struct.pack("!HHBBH", _ETHERNET, _ETH_P_IP, len(own), len(address.packed), operation)
            packet = header + own + address.packed + target + address.packed
            sender.sendto(packet, (link.name, _ETH_P_ARP, 0, 0, _BROADCAST))


def _send_advertisement(address: IPv6Address, link: Link) -> None:
    """Send the unsolicited neighbor advertisement of RFC 4861, 7.2.6. The kernel adds the checksum."""
    message = struct.pack("!B3xB3x16s", _NEIGHBOR_ADVERTISEMENT, _OVERRIDE, address.packed)
    option = struct.pack("!BB6s", _TARGET_LINK_ADDRESS, 1, link.hardware_address)
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMPV6) as sender:
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, _ON_LINK_HOPS)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        sender.bind((str(address), 0))
        sender.sendto(message + option, (_ALL_NODES, 0, 0, link.index))
