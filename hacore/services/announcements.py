"""Repeats the announcement of a virtual address, because a link with a carrier may still drop all frames.

With spanning tree, a switch blocks a port for up to 50 s after its carrier has returned. A start often happens just
then, and a router that has missed the announcement may keep the former node's hardware address for hours.

An announcement draws the clients to this node. So only a start permits it, and a stop or a boot ends that permission.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

import msgspec
from msgspec import Struct

from hacore.linux.clock import boot_id, now_s
from hacore.linux.neighbors import announce
from hacore.linux.netlink import Link
from hacore.services.service_processes import read_record, service_file, write_service_file

REPEAT_S = 120.0
"""For how long after a start, or a loss of carrier, each probe announces the address."""


class _Permission(Struct, frozen=True):
    """The record that this node has started an address."""

    boot: str
    address: str
    until_s: float | None
    """The first probe after this time makes the last announcement. None: it has done so."""


class Announcements:
    """The announcements of one service on one node. No method raises, because the address works without them."""

    def __init__(self, home: Path, sid: str) -> None:
        self._path = service_file(home, sid, ".announcements")

    def begin(self, address: IPv4Address | IPv6Address) -> None:
        """Let the next probes announce the address."""
        self._write(address, now_s() + REPEAT_S)

    def end(self) -> None:
        with suppress(OSError):
            self._path.unlink()

    def repeat(self, address: IPv4Address | IPv6Address, links: Collection[Link]) -> None:
        """Announce the address on the links that have it now, if that is permitted and due."""
        with suppress(OSError):
            permission = read_record(self._path, _Permission)
            if not permission or (permission.boot, permission.address) != (boot_id(), str(address)):
                return
            if not all(link.has_carrier for link in links):
                self.begin(address)
            elif permission.until_s is not None:
                for link in links:
                    announce(address, link)
                if now_s() > permission.until_s:
                    self._write(address, None)

    def _write(self, address: IPv4Address | IPv6Address, until_s: float | None) -> None:
        with suppress(OSError):
            write_service_file(self._path, msgspec.json.encode(_Permission(boot_id(), str(address), until_s)))
