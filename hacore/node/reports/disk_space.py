"""Reports the file systems of this node's services that are nearly full. That is only a warning.

A request to a failed disk may never return. So `df` sends it, in a process that the LRM does not wait for.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import TypeAlias

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import SPACE_REPORT, FullFileSystem
from hacore.core.operations.driver import ServiceError
from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.node.reports.collectors import Collector
from hacore.services.execution.helper_process import run
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.registry import describe_service

FULL_PERCENT = 90
ANSWER_TIMEOUT_S = 5.0

FullFileSystems: TypeAlias = dict[str, list[FullFileSystem]]


class SpaceCollector(Collector[FullFileSystems]):
    """Measures the mounts and pools that the node's services manage, or have declared."""

    report = SPACE_REPORT
    interval_s = 20.0

    def __init__(self, home: Path) -> None:
        self._home = home
        self._last: FullFileSystems = {}

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected and _list_started(collected) != _list_started(duties)

    def collect(self, duties: NodeDuties) -> FullFileSystems:
        report = {}
        for sid, _ in _list_started(duties):
            resource = duties.resources[sid]
            holds = [*describe_service(sid, resource.config).holds, *resource.holds]
            try:
                full = [found for mount in list_disk_mounts(holds) for found in self._measure(sid, mount)]
            except ServiceError:  # no answer shows no free space, and the service's monitor reports a failed disk
                full = self._last.get(sid, [])
            if full:
                report[sid] = full
        self._last = report
        return report

    def _measure(self, sid: str, mount: Mount) -> Iterator[FullFileSystem]:
        """Yield an entry if the file system is nearly full. Raises :class:`ServiceError` without an answer."""
        # A process that hangs in the kernel keeps the lock, so no second one follows.
        lock = self._home / f"space-{mount.device}.lock"
        lock.touch(0o600)
        command = ("flock", "--nonblock", str(lock), "df", "--output=pcent,ipcent", mount.point)
        result = run(sid, command, ANSWER_TIMEOUT_S, {"LC_ALL": "C"})
        if result.code:
            raise ServiceError(result.reason, sid)
        shares = result.output.replace("%", "").split()[-2:]
        for resource, share in zip(("space", "inodes"), shares, strict=True):
            if share.isdigit() and int(share) >= FULL_PERCENT:  # Btrfs has "-" for its inodes
                yield FullFileSystem(mount.point, resource, int(share))
                return


def _list_started(duties: NodeDuties) -> list[tuple[str, bool]]:
    """Return the services that should run here, and whether they do. A full disk may be why one does not."""
    started = ((sid, record) for sid, record in duties.local_records if record.state == "started")
    return [(sid, record.running) for sid, record in started if sid in duties.resources]


def list_disk_mounts(holds: Collection[str]) -> list[Mount]:
    """Return the writable mounts of disks that belong to these holds."""
    points = {os.path.realpath(name.removeprefix("mount:")) for name in holds if name.startswith("mount:")}
    pools = {name.removeprefix("pool:") for name in holds if name.startswith("pool:")}
    if not (points or pools):
        return []
    found = {}
    for mount in procfs.read_own_mounts():
        is_in_pool = mount.filesystem == "zfs" and mount.source.partition("/")[0] in pools
        is_disk = mount.filesystem not in {*NETWORK_FILESYSTEMS, "autofs"}
        if (is_in_pool or mount.point in points) and is_disk and not mount.is_read_only:
            found[mount.point] = mount
    return [*found.values()]
