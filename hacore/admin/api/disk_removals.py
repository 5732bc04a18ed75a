"""Refuses a change that takes a disk away from a service that stays, unless the operator has allowed that.

A list of disks or members replaces the stored one, so it is easy to lose a disk while adding another. The service would
keep running until its next move or failover, and would then start on an empty directory.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.disk_names import is_unstable, split_disk
from hacore.core.documents.node_reports import read_stable_names
from hacore.core.documents.redaction import mask_secrets
from hacore.core.documents.schema import STORAGE_HOLDS, Resource, join_names
from hacore.core.errors import RefusedError
from hacore.core.operations.driver import Part, ServiceError


class _Storage(Struct, frozen=True):
    """What one part of a service mounts or activates."""

    name: str
    """The device, or the hold if the part has no setting for a device."""
    directory: str
    """Where the part mounts it; "" for a pool, a volume group or a raw volume."""
    uses: frozenset[str]
    """The names by which it is recognized without a directory."""

    def describe(self) -> str:
        name = str(mask_secrets(self.name))  # an agent may mount a URL
        return f"{name} on {self.directory}" if self.directory else name


def refuse_disk_removal(view: ClusterView, sid: str, old: Resource, new: Resource) -> None:
    """Raise RefusedError if the service loses a disk, or gets it on another directory."""
    from hacore.services.registry import list_parts

    if old.config == new.config:
        return
    try:
        kept = [storage for part in list_parts(sid, new.config) for storage in _list_storages(part)]
        old_parts = list_parts(sid, old.config)
    except ServiceError:  # another check refuses an invalid definition, and an old one must stay correctable
        return
    had: list[_Storage] = []
    for part in old_parts:
        with suppress(ServiceError):
            had += _list_storages(part)
    lost = [storage.describe() for storage in had if not _is_kept(view, sid, storage, kept)]
    if lost:
        raise RefusedError(
            f"{sid} would lose the disk {join_names(lost)}, and would then start without that data; list each disk "
            "that it needs, or add --allow-disk-removal to `hacore set`, `apply` or `edit`"
        )


def _list_storages(part: Part) -> list[_Storage]:
    """Return the part's storage; none if it has none. Raises ServiceError."""
    from hacore.services.registry import find_driver

    uses = find_driver(part.sid).describe_uses(part.sid, part.config)
    holds = [name for name in uses.holds if name.startswith(STORAGE_HOLDS)]
    if holds in ([], ["mount:."]):  # an agent without its directory has never mounted anything
        return []
    directory = next((name.removeprefix("mount:") for name in holds if name.startswith("mount:")), "")
    if part.sid.startswith("disk:"):  # its exclusive uses tell the volumes of one group apart
        return [_Storage(split_disk(part.config["disk"])[0], directory, frozenset((*holds, *uses.exclusive)))]
    device = part.config.get("parameters", {}).get("device") if part.sid.startswith("ocf:") else None
    name = device.strip() if isinstance(device, str) else holds[0]
    return [_Storage(name, directory, frozenset(holds))]


def _is_kept(view: ClusterView, sid: str, old: _Storage, kept: Sequence[_Storage]) -> bool:
    """Whether a part of the new definition has the same storage, even if that is another part than before."""
    if not old.directory:
        return any(old.uses <= new.uses for new in kept)
    return any(new.directory == old.directory and _is_same_or_corrected(view, sid, old.name, new.name) for new in kept)


def _is_same_or_corrected(view: ClusterView, sid: str, old: str, new: str) -> bool:
    """Whether the new name means the disk of the old one, or replaces a name that has meant no certain disk."""
    from hacore.services.holds.volume_group import parse_volume_path
    from hacore.services.stable_names import is_among, list_devices, name_disk, read_number

    if name_disk(old) == name_disk(new):
        return True
    if is_unstable(old):  # only the service's node can show which disk that is
        names = read_stable_names(view.snapshot, view.manager.services.get(sid), old)
        return not names or is_among(new, names) or is_unstable(new)  # the last has a refusal with better advice
    try:
        old_devices = {read_number(path) for path in list_devices(sid, old)}
        new_devices = {read_number(path) for path in list_devices(sid, new)}
    except ServiceError:
        return False
    if old_devices:
        return old_devices == new_devices
    # The old name is misspelt, unless another node uses it. A volume has no device while it is inactive.
    return bool(new_devices) and not view.is_running(sid) and not parse_volume_path(old)
