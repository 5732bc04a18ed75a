"""Report the disks of this node's services that another mount namespace would keep mounted after their stop.

A container that was started with a view of a directory above the disk has its own copy of the mount. The service's stop
then fails, so a move would fail, too, and a shutdown would end in a reset. That is only a warning.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import PINS_REPORT, PinnedDisk
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search, procfs
from hacore.linux.procfs import Mount
from hacore.node.reports.collectors import Collector
from hacore.node.reports.disk_space import list_disk_mounts
from hacore.services.data_search import DataSearch
from hacore.services.local_host import open_service
from hacore.services.registry import describe_service


def find_pins(disk: Mount, own: Sequence[Mount], tables: Mapping[int, Sequence[Mount]]) -> Iterator[int]:
    """Yield a process of each namespace in which the disk stays mounted when it is unmounted in this one.

    An unmount reaches the copies whose parent is a peer or a slave of its own parent (man 7 mount_namespaces).
    """
    parent_ids = {mount.parent_id for mount in own if mount.device == disk.device}
    groups = {mount.peer_group for mount in own if mount.id in parent_ids} - {0}
    slaves = [mount for table in tables.values() for mount in table if mount.master_group and mount.peer_group]
    while further := {mount.peer_group for mount in slaves if mount.master_group in groups} - groups:
        groups |= further
    for pid, table in tables.items():
        parent_ids = {mount.parent_id for mount in table if mount.device == disk.device}
        parents = (mount for mount in table if mount.id in parent_ids)
        if any(groups.isdisjoint({parent.peer_group, parent.master_group}) for parent in parents):
            yield pid


class PinCollector(Collector[dict[str, list[PinnedDisk]]]):
    """Searches the other mount namespaces for the disks of the services that run here."""

    report = PINS_REPORT
    interval_s = 20.0

    def __init__(self, home: Path) -> None:
        self._home = home
        self._excused: set[tuple[str, int]] = set()
        """The services, each with a process that ends before its disk is unmounted."""

    def collect(self, duties: NodeDuties) -> dict[str, list[PinnedDisk]]:
        disks = {sid: mounts for sid in _list_running(duties) if (mounts := _list_disks(duties, sid))}
        if not disks:
            return {}
        tables = dict(procfs.read_genuine_mount_tables())
        own = tables.pop(os.getpid())
        self._excused = {(sid, pid) for sid, pid in self._excused if pid in tables}
        report: dict[str, list[PinnedDisk]] = {}
        for sid, mounts in disks.items():
            for mount in mounts:
                if strangers := self._select_strangers(duties, sid, [*find_pins(mount, own, tables)]):
                    pinned = PinnedDisk(mount.point, process_search.describe(strangers[0]))
                    report.setdefault(sid, []).append(pinned)
        return report

    def _select_strangers(self, duties: NodeDuties, sid: str, pids: Collection[int]) -> list[int]:
        """Return the processes that belong neither to the service, nor to one that stops before it."""
        strangers = {pid for pid in pids if (sid, pid) not in self._excused}
        for owner in duties.resources.keys() & _add_dependents(duties, sid):
            if strangers:
                owned = self._select_owned(duties, owner, strangers)
                self._excused.update((sid, pid) for pid in owned)
                strangers -= owned
        return sorted(strangers)

    def _select_owned(self, duties: NodeDuties, sid: str, pids: Collection[int]) -> set[int]:
        resource = duties.resources[sid]
        with suppress(ServiceError, OSError):
            service = open_service(sid, resource.config, self._home, duties.node, resource.holds)
            return DataSearch(service, self._home).select_own(pids)
        return set()


def _add_dependents(duties: NodeDuties, sid: str) -> list[str]:
    """Return the service and those that require it, also indirectly."""
    found = [sid]
    for required in found:
        found += [dependent for dependent in duties.required_by.get(required, ()) if dependent not in found]
    return found


def _list_running(duties: NodeDuties) -> list[str]:
    return [sid for sid, record in duties.local_records if record.running and sid in duties.resources]


def _list_disks(duties: NodeDuties, sid: str) -> list[Mount]:
    resource = duties.resources[sid]
    return list_disk_mounts([*describe_service(sid, resource.config).holds, *resource.holds])
