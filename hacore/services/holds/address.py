"""Holds of the kind ``address``: an IP address, on any interface."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.linux import netlink
from hacore.services.holds.kind import HoldKind, select_present


class AddressKind(HoldKind):
    """Names are ``address:IP``."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        return select_present(names, list_addresses())


def list_addresses() -> dict[str, int]:
    """Return the static addresses that other networks can reach, each with the index of its interface."""
    addresses = netlink.list_all_addresses()
    return {f"address:{address.ip}": address.interface for address in addresses if address.is_static}
