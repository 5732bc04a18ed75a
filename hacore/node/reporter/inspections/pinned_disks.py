"""Finds the disks of this node's services that another mount namespace would keep mounted after their stop.

A container that was started with a view of a directory above the disk has its own copy of the mount. The service's stop
then fails, so a move would fail, too, and a shutdown would end in a reset. That is only a warning.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search, procfs
from hacore.linux.procfs import Mount
from hacore.node.reporter.held_mounts import list_writable_mounts
from hacore.node.reporter.inspection import InspectedNode, Inspection
from hacore.services.data_search import DataSearch
from hacore.services.local_host import open_service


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


def warn_of_pin(sid: str, node: str, point: str, process: str) -> Finding:
    """Return the warning about a process such as ``812 (node_exporter)``."""
    return WarningCode.DISK_PINNED(
        sid,
        f"{sid} could not leave {node} without a reset, because its disk would stay mounted",
        f"on {node}, stop that container, or give it its directories with the option rslave",
        cause=f"{point} is also mounted in the mount namespace of process {process}",
        item=point,
    )


class PinInspection(Inspection):
    """Searches the other mount namespaces for the disks of the services that run here."""

    purpose = "search other mount namespaces for the disks of its services"

    def __init__(self, node: InspectedNode) -> None:
        super().__init__(node)
        self._excused: set[tuple[str, int]] = set()
        """The services, each with a process that ends before its disk is unmounted."""

    def find(self, duties: NodeDuties) -> Findings:
        disks = {sid: mounts for sid in _list_running(duties) if (mounts := list_writable_mounts(duties, sid))}
        if not disks:
            return
        tables = dict(procfs.read_genuine_mount_tables())
        own = tables.pop(os.getpid())
        self._excused = {(sid, pid) for sid, pid in self._excused if pid in tables}
        for sid, mounts in disks.items():
            for mount in mounts:
                if strangers := self._select_strangers(duties, sid, [*find_pins(mount, own, tables)]):
                    yield warn_of_pin(sid, duties.node, mount.point, process_search.describe(strangers[0]))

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
            service = open_service(sid, resource.config, self.node.home, duties.node, resource.holds)
            return DataSearch(service, self.node.home).select_own(pids)
        return set()


def _add_dependents(duties: NodeDuties, sid: str) -> list[str]:
    """Return the service and those that require it, also indirectly."""
    found = [sid]
    for required in found:
        found += [dependent for dependent in duties.required_by.get(required, ()) if dependent not in found]
    return found


def _list_running(duties: NodeDuties) -> list[str]:
    return [sid for sid, record in duties.local_records if record.running and sid in duties.resources]
