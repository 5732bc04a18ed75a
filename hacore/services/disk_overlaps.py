"""Finds services that have the same storage under different names, such as a UUID and a link in /dev/disk/by-id.

The master compares only the names, because all nodes must get the same answer. This module asks the devices of this
machine. It cannot see into a volume that is inactive here, but the node that has activated the volume can.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.disk_names import is_unstable
from hacore.core.documents.hold_names import PROVIDER_KINDS, PoolName, VolumeGroupName, parse_hold, select_holds
from hacore.core.operations.driver import Config, ServiceError, Uses
from hacore.core.protocol.reasons import Cause, Reason
from hacore.linux.file_access import read_attribute
from hacore.services.holds.lower_layers import list_lower_devices, name_provider
from hacore.services.holds.volume_group import parse_volume_path
from hacore.services.registry import find_driver, list_parts
from hacore.services.stable_names import list_devices, locate_in_sysfs, read_file_system, spell_as_mapped

ADVICE = "give each service its own disk or volume group, or give both disks to one service"


class _Storage(Struct, frozen=True):
    """A device, a volume group, a LUKS mapping or a pool that one part of the service ``sid`` names."""

    sid: str
    name: str
    is_of_type_disk: bool
    exclusive: frozenset[str]
    """The part's exclusive uses."""


def find_overlaps(configs: Mapping[str, Config]) -> dict[str, Reason]:
    """Return the services that share storage with another one, each with the first such case."""
    storages = [storage for sid, config in sorted(configs.items()) for storage in _list_storages(sid, config)]
    if len({storage.sid for storage in storages}) <= 1:
        return {}
    owners = defaultdict[str, list[_Storage]](list)
    users = defaultdict[str, list[_Storage]](list)
    for storage in storages:
        own, below = _identify(storage)
        for identity in own:
            owners[identity].append(storage)
        for identity in own | below:
            users[identity].append(storage)
    overlaps: dict[str, Reason] = {}
    for identity in sorted(owners):
        for owner in owners[identity]:
            for user in users[identity]:
                if _is_conflict(identity, owner, user):
                    overlaps.setdefault(owner.sid, _explain(owner, user))
                    overlaps.setdefault(user.sid, _explain(user, owner))
    return overlaps


def has_storage(sid: str, config: Config) -> bool:
    """Whether the service names anything that :func:`find_overlaps` compares. That asks no device."""
    return bool([*_list_storages(sid, config)])


def _is_conflict(identity: str, owner: _Storage, user: _Storage) -> bool:
    if owner.sid == user.sid or owner.exclusive & user.exclusive:  # the master refuses equal names
        return False
    # As under Pacemaker, one agent may mount what another activates. It can start only where that has started.
    return owner.is_of_type_disk or user.is_of_type_disk or not isinstance(parse_hold(identity), PROVIDER_KINDS)


def _explain(own: _Storage, other: _Storage) -> Reason:
    text = f"{own.name} of {own.sid} and {other.name} of {other.sid} are on the same storage"
    return Reason(Cause.OTHER, own.sid, text, advice=ADVICE)


def _list_storages(sid: str, config: Config) -> Iterator[_Storage]:
    with suppress(ServiceError):  # an invalid service has a warning of its own
        for part in list_parts(sid, config):
            uses = find_driver(part.sid).describe_uses(part.sid, part.config)
            for name in _list_names(uses):
                yield _Storage(sid, name, part.sid.startswith("disk:"), frozenset(uses.exclusive))


def _list_names(uses: Uses) -> list[str]:
    # A name such as /dev/sdb may mean another disk here than on the service's node, and must stay correctable.
    devices = [name for name in uses.exclusive if name.startswith("/dev/") and not is_unstable(name)]
    return [*devices, *select_holds(uses.holds, *PROVIDER_KINDS)]


def _identify(storage: _Storage) -> tuple[set[str], set[str]]:
    """Return what the storage is on this machine, and what it is built on."""
    name = storage.name
    own = {name}
    below = set()
    if volume := parse_volume_path(name):
        below.add(str(VolumeGroupName(volume[0])))
    elif name.startswith("/dev/zvol/"):
        below.add(str(PoolName(Path(name).parts[3])))
    with suppress(ServiceError, OSError):  # the check of the prerequisites reports a disk that does not answer
        for path in _list_paths(storage):
            device = locate_in_sysfs(path)
            own.add(read_attribute(device / "dev"))
            below.update(_list_foundations(device))
            tags = read_file_system(path)
            if tags.get("TYPE") == "btrfs":  # it may span several devices
                own.add(f"btrfs:{tags.get('UUID')}")
    return own - {""}, below


def _list_paths(storage: _Storage) -> list[str]:
    if not storage.name.startswith("/dev/"):
        return []
    return list_devices(storage.sid, storage.name) or list_devices(storage.sid, spell_as_mapped(storage.name))


def _list_foundations(device: Path) -> Iterator[str]:
    """Yield the devices below this one in sysfs, down to a volume group or a LUKS mapping."""
    if provider := name_provider(device):
        yield provider
        return
    for lower in list_lower_devices(device):
        yield read_attribute(lower / "dev")
        yield from _list_foundations(lower)
