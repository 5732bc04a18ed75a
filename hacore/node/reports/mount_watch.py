"""Report this node's late mounts, and answer those of the others: see :mod:`hacore.core.documents.late_mounts`."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.hold_names import PoolName, parse_hold
from hacore.core.documents.node_reports import LATE_MOUNTS_REPORT, SEEN_DISKS_REPORT, LateMountReport
from hacore.core.documents.unowned import list_declared
from hacore.core.operations.driver import ServiceError
from hacore.linux import procfs
from hacore.linux.file_access import read_attribute
from hacore.linux.shared_storage import is_local
from hacore.node.reports.collectors import Collector
from hacore.services.execution.helper_process import run
from hacore.services.holds.mount import name_mount
from hacore.services.holds.zfs_pool import STATISTICS, name_pool_of
from hacore.services.local_host import open_service
from hacore.services.stable_names import BLKID_FOUND_NOTHING, BLKID_TIMEOUT_S, locate_in_sysfs, read_number

_CONNECTED_ON_DEMAND = ("/session", "/nvme-fabrics/", "/block/nbd", "/block/rbd")
"""Parts of the paths in sysfs of iSCSI, NVMe over fabrics, NBD and RBD."""


class LateMountCollector(Collector[dict[str, LateMountReport]]):
    """Examines the footprints of this node's services whenever the mount table changes."""

    report = LATE_MOUNTS_REPORT
    interval_s = 60.0

    def __init__(self, home: Path) -> None:
        self._home = home
        self._mounts: list[procfs.Mount] = []

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        if procfs.read_mounts("self") != self._mounts:
            return True
        return duties is not collected and _list_inputs(collected) != _list_inputs(duties)

    def collect(self, duties: NodeDuties) -> dict[str, LateMountReport]:
        self._mounts = procfs.read_own_mounts()
        declared = list_declared(duties.resources, duties.node)
        sids_by_name: dict[str, list[str]] = {}
        for sid, _ in duties.local_records:
            resource = duties.resource_or_default(sid)
            with suppress(ServiceError):  # the service has a problem of its own
                service = open_service(sid, resource.config, self._home, duties.node)
                for name in service.footprints.list_late_mounts(service.parts):
                    if name not in declared and name not in resource.dismissed:
                        sids_by_name.setdefault(name, []).append(sid)
        return {name: LateMountReport(sids, self._identify(name)) for name, sids in sids_by_name.items()}

    def _identify(self, name: str) -> list[str]:
        """Return the UUIDs on the mount's disk; none if any node may be able to use that disk."""
        mounts = [mount for mount in self._mounts if name_mount(mount) == name]
        if not mounts:
            return []
        if isinstance(pool := parse_hold(name_pool_of(mounts[-1])), PoolName):
            return procfs.read_text(STATISTICS / pool.target / "guid").split()
        source = mounts[-1].source
        if not read_number(source):
            return []
        # Another node sees only the lowest layer of a volume, an array or an encrypted disk that it has not activated.
        layers = list(_list_layers(locate_in_sysfs(source)))
        if any(map(_is_reachable_on_demand, layers)):
            return []
        try:
            return _read_uuids(self._home, [source, *(f"/dev/{layer.name}" for layer in layers[1:])])
        except ServiceError:
            return []


class SeenDiskCollector(Collector[dict[str, bool]]):
    """Searches this node's disks, but only while another node has a late mount."""

    report = SEEN_DISKS_REPORT
    interval_s = 30.0

    def __init__(self, home: Path) -> None:
        self._home = home

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return collected.asked_uuids != duties.asked_uuids

    def collect(self, duties: NodeDuties) -> dict[str, bool]:
        if not duties.asked_uuids:
            return {}
        try:
            seen = _read_uuids(self._home, [])
        except ServiceError:
            return {}
        return {uuid: uuid in seen for uuid in sorted(duties.asked_uuids)}


def _list_inputs(duties: NodeDuties) -> list[object]:
    return [(sid, record.running, duties.resources.get(sid)) for sid, record in duties.local_records]


def _list_layers(device: Path) -> Iterator[Path]:
    """Yield a device in sysfs, and those on which it is built."""
    yield device
    disk = device.parent if (device / "partition").exists() else device
    for lower in disk.glob("slaves/*"):
        yield from _list_layers(lower.resolve())


def _is_reachable_on_demand(device: Path) -> bool:
    """Whether a script on another node could attach the disk, although that node does not see it now."""
    image = read_attribute(device / "loop/backing_file")
    if image.startswith("/") and not is_local(image):
        return True
    return any(part in str(device) for part in _CONNECTED_ON_DEMAND)


def _read_uuids(home: Path, devices: Sequence[str]) -> list[str]:
    """Return the UUIDs on these devices, or without any, on all. Raises :class:`ServiceError`."""
    # A process that hangs with a disk keeps the lock, so no second one follows.
    lock = home / "uuid-search.lock"
    lock.touch(0o600)
    search = ("/sbin/blkid", "--cache-file", os.devnull, "--match-tag", "UUID", "--output", "value", *devices)
    result = run("blkid", ("flock", str(lock), *search), BLKID_TIMEOUT_S)
    if result.code == BLKID_FOUND_NOTHING:
        return []
    return sorted(set(result.require_success("blkid", "blkid").split()))
