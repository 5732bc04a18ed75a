"""Refuses a mount within the directory of a ``disk``, unless it is a later part of the same service.

The stop of a disk unmounts all that is below its directory, and kills the users. Its start fails while any is there.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import combinations, product
from pathlib import PurePosixPath

from msgspec import Struct

from hacore.admin.api.configuration import Draft
from hacore.core.documents.hold_names import MountName
from hacore.core.documents.resources import Resource
from hacore.core.errors import RefusedError
from hacore.core.manager.queries import list_managed
from hacore.core.operations.driver import ServiceError


class _Mount(Struct, frozen=True):
    sid: str
    directory: PurePosixPath
    is_disk: bool

    def covers(self, other: _Mount) -> bool:
        return self.is_disk and other.directory.is_relative_to(self.directory)


def refuse_nested_mounts(draft: Draft, sid: str) -> None:
    """Raise RefusedError if a disk covers an earlier part of the service, or a mount of another service."""
    resource = draft.services[sid]
    own = _list_managed_mounts(sid, resource)
    for earlier, later in combinations(own, 2):
        if later.covers(earlier):
            raise RefusedError(
                f"{sid} would mount {earlier.directory} before {later.directory}, which would hide it; "
                "give the disks different directories, the outer one first"
            )
    own += _select_mounts(sid, resource.holds)
    if not own:
        return
    for other_sid, other in list_managed(draft.services).items():
        if other_sid != sid:
            others = _list_managed_mounts(other_sid, other) + _select_mounts(other_sid, other.holds)
            for first, second in product(own, others):
                _refuse_cover(first, second)
                _refuse_cover(second, first)


def _refuse_cover(outer: _Mount, inner: _Mount) -> None:
    if outer.covers(inner):
        raise RefusedError(
            f"a stop of {outer.sid} would unmount {inner.directory} of {inner.sid}; "
            f"give both disks to one service, or mount only one of them within {outer.directory}"
        )


def _list_managed_mounts(sid: str, resource: Resource) -> list[_Mount]:
    """Return the mounts of the service's parts, in start order."""
    from hacore.services.registry import find_driver, list_parts

    mounts = []
    with suppress(ServiceError):  # another check refuses an invalid definition
        for part in list_parts(sid, resource.config):
            holds = find_driver(part.sid).describe_uses(part.sid, part.config).holds
            mounts += _select_mounts(sid, holds, is_disk=part.sid.startswith("disk:"))
    return mounts


def _select_mounts(sid: str, holds: Iterable[str], *, is_disk: bool = False) -> list[_Mount]:
    return [_Mount(sid, PurePosixPath(directory), is_disk) for directory in MountName.list_targets(holds)]
