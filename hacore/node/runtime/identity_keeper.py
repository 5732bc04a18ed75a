"""Checks the disks of a node's services against their records, and writes the records that are missing.

See :mod:`hacore.core.documents.disk_records`. The checks use the documents that the LRM has read last. These are at
least as new as the request for a start, and a restart on the same node works during an outage of the store, too.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from msgspec import Struct

from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.disk_names import is_unstable
from hacore.core.documents.disk_records import (
    IDENTITIES,
    DiskRecord,
    DiskRecords,
    find_identity,
    identities_of,
    put_record,
)
from hacore.core.documents.document_cache import DocumentCache
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.resources import Resource
from hacore.core.documents.snapshot_filter import SnapshotFilter
from hacore.core.operations.acquisition import HoldTakenError, acquire
from hacore.core.operations.driver import Config, MissingDeviceError, Part, ServiceError
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.interlock.permits import Permits
from hacore.linux.error_log import ErrorLog
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import Store, StoreError
from hacore.services.disk_identity import Disk, DiskGuard, FileSystemDisk, ForeignDiskError, list_part_disks
from hacore.services.execution import wait_until
from hacore.services.holds.hold import Identity
from hacore.services.local_host import LocalHost
from hacore.services.stable_names import name_disk

INTERVAL_S = 10.0
STORE_TRIES = 20
"""All nodes write the same document, and each conflict means that another one has succeeded."""
DEVICE_WAIT_S = 3.0
"""How long a start waits for udev to name a device that an earlier part has just created."""
UDEV_QUEUE = Path("/run/udev/queue")
"""Exists while udev has events to process. Otherwise a missing device will not appear, and a wait delays a failover."""
POLL_INTERVAL_S = 0.5


class _Use(Struct, frozen=True):
    """A disk of one part of the service ``sid``."""

    sid: str
    part: Part
    disk: Disk


class IdentityKeeper(DiskGuard):
    """The guard of an LRM. ``boot`` differs for each machine, and for each of its boots."""

    def __init__(self, lrm: Lrm, host: LocalHost, permits: Permits, boot: str, connect: Callable[[], Store]) -> None:
        self._lrm = lrm
        self._host = host
        self._permits = permits
        self._boot = boot
        self._connect = connect
        self._cache = DocumentCache()
        self._task = BackgroundTask(self._update_all, IDENTITIES, expected=(StoreError,))
        self._errors = ErrorLog("store the identity of a disk", expected=(StoreError,))
        self._writing = threading.Lock()
        self._added_here: set[str] = set()
        """The services that this process has seen being added on its node."""
        self._examined: object = None
        """The duties with which the last update began."""

    @cached_property
    def _store(self) -> Store:
        return self._connect()

    # ---------------------------------------------------------------------------------------------------- checking

    def is_claimed(self, sid: str, /) -> bool:
        use = self._find_use(sid)
        if use is None or self._is_recorded(use):
            return True
        # An operator may hand over a pool that was restored here. It must not count as exported once it is accepted.
        record = self._lrm.duties.status.services.get(use.sid)
        is_adopted = record is not None and (record.state, record.node) == ("new", self._host.node)
        return is_adopted and not use.disk.directory  # a file system shows by its directory

    def check_name(self, sid: str, disk: Disk) -> None:
        use = self._find_use(sid)
        if use is None or not is_unstable(disk.name) or self._get_identity(use.sid, disk):
            return
        record = self._get_records(use.sid).get(disk.key)
        boot = record.boot if record else self._choose_boot(use.sid)
        if boot != self._boot:
            text = f"{disk.name} can be another disk on this node, or since its boot, and has no stored identity"
            raise ForeignDiskError(text, sid, advice="give the disk a stable name with `hacore edit`")

    def check_identity(self, sid: str, disk: Disk) -> None:
        use = self._find_use(sid)
        if use is None or disk.is_mounted() or disk.is_replica():
            return
        if expected := self._find_expected(use.sid, disk):
            _require_identity(use, disk, expected, disk.identify(sid, self._host.home))

    def check_start(self, sid: str, disk: Disk) -> None:
        use = self._find_use(sid)
        if use is None or disk.is_mounted():
            return
        self.check_name(sid, disk)
        expected = self._find_expected(use.sid, disk)
        if isinstance(disk, FileSystemDisk):
            wait_until(
                lambda: not UDEV_QUEUE.exists() or bool(disk.hold.list_devices(sid)), DEVICE_WAIT_S, POLL_INTERVAL_S
            )
        found = disk.identify(sid, self._host.home)
        if expected and not found:
            text = f"this node does not see the disk {disk.name}, or cannot read it"
            raise MissingDeviceError(text, sid, advice="connect it, and see `lsblk -f`")
        if expected:
            _require_identity(use, disk, expected, found)
        self._acquire(use, disk, found)

    def _acquire(self, use: _Use, disk: Disk, found: set[Identity]) -> None:
        """Get the records of what the name means now. The part has nothing of a disk that it has meant earlier."""
        request = disk.request_records(use.sid, found)
        try:
            acquire(self._host, self._permits, request, lambda: bool(request.keys) and not disk.is_mounted())
        except HoldTakenError as problem:
            advice = (
                "give each service its own disk, and a copy of a disk its own UUID; "
                f"if {problem.rival} has another disk now, run `hacore restart {problem.rival}`"
            )
            text = f"{disk.name} is a disk that {problem.rival} holds"
            raise ServiceError(text, use.part.sid, advice=advice) from problem

    def _find_expected(self, sid: str, disk: Disk) -> str:
        """Return the identity that must be checked; "" if there is none, or if the part searches for it."""
        identity = self._get_identity(sid, disk)
        is_searched = isinstance(disk, FileSystemDisk) and not disk.hold.is_link
        return "" if is_searched and disk.key == name_disk(f"UUID={identity}") else identity

    # ---------------------------------------------------------------------------------------------------- learning

    def record_use(self, sid: str, disk: Disk) -> None:
        if use := self._find_use(sid):
            with self._errors.catch():  # the regular update tries again
                self._learn(_Use(use.sid, use.part, disk))

    def observe(self) -> None:
        """Begin an update if one is due. Does not wait."""
        duties = self._lrm.duties
        if duties is self._examined:
            self._task.start_if_due(INTERVAL_S)
            return
        self._added_here.intersection_update(duties.resources)
        self._added_here.update(sid for sid, record in duties.local_records if record.state == "new")
        self._task.start()

    def _update_all(self) -> None:
        duties = self._examined = self._lrm.duties
        local = dict(duties.local_records)
        uses = [use for use in self._list_configured() if use.sid in local]
        for use in uses:  # this comes first, because it needs no disk, which might hang
            if is_unstable(use.disk.name) and use.disk.key not in self._get_records(use.sid):
                self._tie_to_boot(use)
        for sid in {use.sid for use in uses}:
            if local[sid].running or local[sid].state == "freeze":
                self._learn_started(sid)

    def _tie_to_boot(self, use: _Use) -> None:
        boot = self._boot if self._host.started.has(use.sid) else self._choose_boot(use.sid)

        def add(records: DiskRecords) -> DiskRecords:
            return {use.disk.key: DiskRecord("", use.disk.directory, boot)} | records

        self._change_records(use.sid, add)

    def _choose_boot(self, sid: str) -> str:
        """Return this boot if a service without a record was last added, run or stopped in it; else ""."""
        record = self._lrm.duties.status.services.get(sid)
        if record is None or record.node != self._host.node or record.has_moved:
            return ""
        is_present = sid in self._added_here or is_from_this_boot(self._lrm.snapshot, RESOURCES, record.node)
        return self._boot if is_present else ""

    def _learn_started(self, sid: str) -> None:
        """Learn the disks with which the service was started. Its configuration may name others by now."""
        with suppress(ServiceError):  # the service's monitor reports a record that cannot be read
            for use in _list_uses(sid, self._host.started.read(sid) or {}):
                if self._is_recorded(use):
                    with self._errors.catch():  # one disk must not keep the others unknown
                        self._learn(use)

    def _learn(self, use: _Use) -> None:
        disk = use.disk
        known = self._get_records(use.sid).get(disk.key)
        if known and known.identity and known.directory == disk.directory:
            return
        identity = disk.read_used_identity(use.part.sid, self._host.home)

        def add(records: DiskRecords) -> DiskRecords:
            stored = find_identity(records, disk.key, disk.directory)
            return put_record(records, disk.key, DiskRecord(stored or identity, disk.directory))

        if identity:
            self._change_records(use.sid, add)

    def _change_records(self, sid: str, change: Callable[[DiskRecords], DiskRecords]) -> None:
        """Write the changed records of a service, unless it was removed. Raises StoreError."""
        for _ in range(STORE_TRIES):
            with self._writing:
                seen = self._store.read((IDENTITIES, RESOURCES))
                if not isinstance(seen, Snapshot):
                    break
                valid = SnapshotFilter().apply(seen)
                old = identities_of(valid).get(sid, {})
                new = change(old)
                if new == old or sid not in (valid[RESOURCES].value or {}):
                    return
                others = seen[IDENTITIES].value if valid[IDENTITIES].value else {}
                checks = {key: seen[key].revision for key in (IDENTITIES, RESOURCES)}
                if isinstance(self._store.transact(checks, {IDENTITIES: others | {sid: dump(new)}}), Committed):
                    return
        raise StoreError("the store does not answer")

    # ----------------------------------------------------------------------------------------------------- reading

    def _get_records(self, sid: str) -> DiskRecords:
        return self._cache.read(self._lrm.snapshot, IDENTITIES, identities_of).get(sid, {})

    def _get_identity(self, sid: str, disk: Disk) -> str:
        return find_identity(self._get_records(sid), disk.key, disk.directory)

    def _list_configured(self) -> list[_Use]:
        resources = self._lrm.duties.resources
        return self._cache.recall("uses", resources, lambda: _list_all_uses(resources))

    def _find_use(self, part_id: str) -> _Use | None:
        """Return a use of this part. A service that is unmanaged or held back may have the part of another."""
        uses = [use for use in self._list_configured() if use.part.sid == part_id]
        managed = [use for use in uses if use.sid in self._lrm.duties.status.services]
        return next(iter(managed or uses), None)

    def _is_recorded(self, use: _Use) -> bool:
        started = self._host.started
        return started.is_part_started(use.part) or (use.part.sid == use.sid and started.has(use.sid))


def _require_identity(use: _Use, disk: Disk, expected: str, found: set[Identity]) -> None:
    """Raise :class:`ForeignDiskError` if any other identity was found."""
    for other in sorted({identity.uuid for identity in found} - {expected}):
        seen = other or "no UUID"
        text = f"{disk.name} is another disk, with {seen} instead of {expected}"
        advice = "connect the right disk"
        if other:
            advice += f"; only if you have replaced it, run `hacore start {use.sid} --accept-disk {expected}={other}`"
        raise ForeignDiskError(text, use.part.sid, advice=advice)


def _list_all_uses(resources: Mapping[str, Resource]) -> list[_Use]:
    return [use for sid, resource in resources.items() for use in _list_uses(sid, resource.config)]


def _list_uses(sid: str, config: Config) -> Iterator[_Use]:
    with suppress(ServiceError):  # an invalid service is not started
        yield from (_Use(sid, part, disk) for part, disk in list_part_disks(sid, config))
