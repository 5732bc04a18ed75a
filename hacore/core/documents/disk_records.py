"""Which disks each service has used: the document ``identities``.

A name can lead to another disk on another node, or after a boot. So the node that first uses a disk stores its
*identity*: the UUID of the file system or the volume group, or the GUID of the pool. Only an operator replaces that.

The master never writes this document, so it does not depend on the master's version.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.disk_names import is_unstable
from hacore.core.documents.document_codec import make_reader
from hacore.core.documents.hold_names import VolumeGroupName

IDENTITIES = "identities"


class DiskRecord(Struct, frozen=True, omit_defaults=True):
    """What is known of one disk of a service."""

    identity: str = ""
    directory: str = ""
    """Where the service mounts it; "" if it is no file system."""
    boot: str = ""
    """For an unstable name without an identity: the only boot of a machine in which the name may be used, if any."""


DiskRecords: TypeAlias = dict[str, DiskRecord]
"""The records of one service, by the name of the disk."""

identities_of = make_reader(IDENTITIES, dict[str, DiskRecords])


def find_identity(records: Mapping[str, DiskRecord], name: str, directory: str) -> str:
    """Return the identity that the disk must have; "" if it has none yet.

    An operator who replaces a stable name means another disk. One who replaces an unstable name corrects it.
    """
    if name in records:
        return records[name].identity
    for former_name, record in records.items():
        if directory and record.directory == directory and is_unstable(former_name):
            return record.identity
    return ""


def put_record(records: Mapping[str, DiskRecord], name: str, record: DiskRecord) -> DiskRecords:
    """Return the records with this one, and without that of a former disk on the same directory."""
    kept = dict(records)
    if record.directory:
        kept = {other: old for other, old in records.items() if old.directory != record.directory}
    return kept | {name: record}


def replace_identity(records: Mapping[str, DiskRecord], old: str, new: str) -> DiskRecords:
    """Return the records after an operator has accepted a disk. A volume group is accepted with its file systems."""
    names = [name for name, record in records.items() if record.identity == old]
    groups = VolumeGroupName.list_targets(names)
    volumes = tuple(f"/dev/{group}/" for group in groups)
    kept = {name: record for name, record in records.items() if not name.startswith(volumes)}
    return kept | {name: replace(records[name], identity=new) for name in names}
