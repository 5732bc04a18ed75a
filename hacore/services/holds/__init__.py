"""Holds: things outside a service's processes that only one node may have. Each kind has one module here."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.operations.driver import Starters
from hacore.services.holds.address import AddressKind
from hacore.services.holds.containers import ContainerKind
from hacore.services.holds.kind import HoldKind, StorageKind
from hacore.services.holds.luks_mapping import LuksMapping
from hacore.services.holds.mount import MountKind
from hacore.services.holds.other_units import UnitKind
from hacore.services.holds.running_guests import GuestKind
from hacore.services.holds.volume_group import ThinPools, VolumeGroup
from hacore.services.holds.zfs_pool import ZfsPool

KINDS: Mapping[str, HoldKind] = {
    "address": AddressKind(),
    "container": ContainerKind(),
    "guest": GuestKind(),
    "luks": StorageKind(LuksMapping),
    "mount": MountKind(),
    "pool": StorageKind(ZfsPool),
    "thinpool": StorageKind(ThinPools),  # only as a joint hold of an agent
    "unit": UnitKind(),
    "vg": StorageKind(VolumeGroup),
}


def find_held(names: Collection[str]) -> dict[str, Leftover | Unknown]:
    """Return those of the holds that are active here, or may be. Raises OSError and :class:`ServiceError`."""
    held: dict[str, Leftover | Unknown] = {}
    for kind, of_kind in _group_by_kind(names).items():
        held.update(kind.find_active(of_kind))
    return held


def check_starters(names: Collection[str]) -> Starters:
    """Search for what else would activate the holds here. Raises OSError and :class:`ServiceError`."""
    return Starters.join(kind.check_starters(of_kind) for kind, of_kind in _group_by_kind(names).items())


def check_boot_starters(names: Collection[str]) -> Starters:
    """Search for what would activate the holds at a boot. Raises OSError and :class:`ServiceError`."""
    return Starters.join(kind.check_boot_starters(of_kind) for kind, of_kind in _group_by_kind(names).items())


def get_kind(name: str) -> HoldKind:
    """Return the kind of a declared hold."""
    return KINDS[name.partition(":")[0]]


def _group_by_kind(names: Collection[str]) -> dict[HoldKind, list[str]]:
    """Return the names by their kind. A side effect that cannot be declared, such as a user's workload, has none."""
    groups = defaultdict[HoldKind, list[str]](list)
    for name in names:
        if kind := KINDS.get(name.partition(":")[0]):
            groups[kind].append(name)
    return groups
