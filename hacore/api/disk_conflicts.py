"""Find guests that write to the same disk. The master cannot, because the disks are named in files on the nodes."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from itertools import combinations

from hacore.documents.schema import Resource
from hacore.errors import RefusedError

ADVICE = "give each guest its own disk, or add <shareable/> to both if their software coordinates the writes"


def check_disks(old: Mapping[str, Resource], new: Mapping[str, Resource]) -> None:
    """Raise RefusedError if an added or changed service has a guest that writes to the disk of another guest."""
    before = _list_managed(old)
    changed = [sid for sid, it in _list_managed(new).items() if sid not in before or before[sid].config != it.config]
    if conflict := next(find_disk_conflicts(new, changed), ""):
        raise RefusedError(f"{conflict}; {ADVICE}")


def find_disk_conflicts(resources: Mapping[str, Resource], sids: Collection[str]) -> Iterator[str]:
    """Yield the conflicts in which one of ``sids`` takes part, by the files that this machine has."""
    managed = _list_managed(resources)
    own = _read_disks({sid: it for sid, it in managed.items() if sid in sids})
    if not any(own.values()):
        return
    others = _read_disks({sid: it for sid, it in managed.items() if sid not in sids})
    for (first, disks), (second, other_disks) in combinations((own | others).items(), 2):
        if first in own:
            for disk in sorted(disks.keys() & other_disks.keys()):
                if not (disks[disk] and other_disks[disk]):
                    yield f"{first} and {second} both write to {disk}, which would destroy its data"


def _list_managed(resources: Mapping[str, Resource]) -> dict[str, Resource]:
    return {sid: resource for sid, resource in resources.items() if resource.state != "ignored"}


def _read_disks(resources: Mapping[str, Resource]) -> dict[str, dict[str, bool]]:
    """Return the disks of each guest whose file can be read, by the id of the service or member."""
    from hacore.drivers.services import ServiceError, list_parts
    from hacore.drivers.services.libvirt import read_disks

    disks = {}
    for sid, resource in resources.items():
        members = []
        with suppress(ServiceError):
            members = list_parts(sid, resource.config)
        for member in members:
            if member.sid.startswith("libvirt:"):
                with suppress(ServiceError):
                    disks[member.sid] = read_disks(*member)
    return disks
