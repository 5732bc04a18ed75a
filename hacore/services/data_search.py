"""Find the data of a service that stays on this node when the service moves. One check serves all types.

The drivers name the evidence: see :class:`DataSources`. :mod:`hacore.core.documents.local_data` has the consequences.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from hacore.core.documents.hold_names import ContainerName, MountName, PoolName, select_holds
from hacore.core.documents.resources import Resource
from hacore.core.operations.driver import DataSources, Inspectable, ServiceError, as_service_error
from hacore.core.operations.service import Service
from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.linux.shared_storage import LOCAL_FILESYSTEMS, MEMORY_FILESYSTEMS
from hacore.services import engines
from hacore.services.data_paths import is_expendable, list_written_files, resolve_paths
from hacore.services.holds.boot_mounts import list_boot_mounts
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.holds.zfs_pool import name_pool_of
from hacore.services.registry import describe_service
from hacore.services.service_processes import read_record, service_file, write_service_file
from hacore.services.workloads import printable

_NODE_FILESYSTEMS = LOCAL_FILESYSTEMS - MEMORY_FILESYSTEMS
MAX_RECORDED_PLACES = 100


class DataSearch:
    """The data of one service. The constructor asks its drivers and engines, so later searches are cheap."""

    def __init__(self, service: Service, home: Path) -> None:
        self._sid = service.sid
        self._home = home
        self._started = service.host.started
        self._sources: list[DataSources] = []
        containers = set(service.footprints.declared)
        for driver, part in service.select(Inspectable):
            with suppress(ServiceError, OSError):  # a part may be missing here, or its files be on a disk of the group
                self._sources.append(driver.read_data_sources(part.sid, part.config))
                containers.update(self._sources[-1].containers, service.footprints.host.read(part).managed)
        names = self._containers = select_holds(containers, ContainerName)
        if names:
            from hacore.services.container import container_layout  # noqa: PLC0415 - most nodes need no containers

            self._sources.append(DataSources(container_layout.list_data_of_containers(service.sid, names)))

    def select_own(self, pids: Collection[int]) -> set[int]:
        """Return those of the processes that belong to the service or its containers. Raises ServiceError, OSError."""
        own = {pid for source in self._sources for pid in source.list_pids()}.intersection(pids)
        if self._containers and len(own) < len(pids):
            ids = [found.id for found in engines.list_containers() if not {*found.names}.isdisjoint(self._containers)]
            for pid in pids:
                groups = procfs.read_text(f"/proc/{pid}/cgroup")
                if any(container_id in groups for container_id in ids):
                    own.add(pid)
        return own

    def list_declared_places(self) -> set[str]:
        """Return the :attr:`DataSources.places` of all parts."""
        return {place for source in self._sources for place in source.places}

    def find_local(self, holds: Collection[str], earlier: Iterable[str] = ()) -> list[str]:
        """Return the places with data that neither these holds nor a shared mount cover. Raises ServiceError.

        ``earlier`` is a former result. Its files count while they exist, because a program may open one only briefly.
        """
        with as_service_error(self._sid):
            declared = self.list_declared_places()
            written = list_written_files({pid for source in self._sources for pid in source.list_pids()})
            volumes = {place for place in declared if not place.startswith("/")}
            coverage = _Coverage(self._sid, holds)
            files = coverage.select_local((place for place in earlier if place.startswith("/")), written)
            files = {path for path in files if Path(path).is_file() and not Path(path).is_relative_to(self._home)}
            directories = set() if coverage.lacks_pool else coverage.select_local(declared - volumes)
        others = {path for path in files if not any(map(Path(path).is_relative_to, directories))}
        self._record_places(sorted({*directories, *others})[:MAX_RECORDED_PLACES])
        return sorted(map(printable, {*directories, *others, *volumes}))

    def _record_places(self, places: list[str]) -> None:
        """Keep the places of a service that runs here, because after its crash no process shows them."""
        readable = [place for place in places if place.isprintable()]
        if self._started.has(self._sid) and readable != read_recorded_places(self._home, self._sid):
            with suppress(OSError):  # the next search tries again
                write_service_file(service_file(self._home, self._sid, ".data"), msgspec.json.encode(readable))


def read_recorded_places(home: Path, sid: str) -> list[str]:
    """Return the paths that :meth:`DataSearch.find_local` has last found while the service ran on this node."""
    with suppress(OSError):
        return read_record(service_file(home, sid, ".data"), list[str]) or []
    return []


def list_moving_holds(resources: Mapping[str, Resource], sids: Iterable[str]) -> set[str]:
    """Return what these services manage or have declared, so that it moves with them."""
    holds = set[str]()
    for sid in resources.keys() & sids:
        holds.update(describe_service(sid, resources[sid].config).holds, resources[sid].holds)
    return holds


class _Coverage:
    """The storage that follows a service to another node. Its methods raise OSError and ServiceError."""

    def __init__(self, sid: str, holds: Collection[str]) -> None:
        self._sid = sid
        self._mounts = procfs.read_own_mounts()
        self._points = MountName.list_targets(holds)
        self._pools = set(select_holds(holds, PoolName))

    @property
    def lacks_pool(self) -> bool:
        """Whether a pool is not mounted. Only its import shows which directories it covers."""
        return not self._pools <= set(map(name_pool_of, self._mounts))

    def select_local(self, paths: Iterable[str], open_files: Iterable[str] = ()) -> set[str]:
        """Return those of both that are on this node's own disks, without symbolic links.

        The kernel has resolved the ``open_files`` already, and they may be too many for a command line.
        """
        suspects = {path for path in paths if self._is_local(path, self._points)}
        found = {path for path in open_files if self._is_local(path, self._points)}
        if not (suspects or found):
            return set()
        shares = [mount.point for mount in list_boot_mounts() if mount.filesystem in NETWORK_FILESYSTEMS]
        resolved = resolve_paths(self._sid, [*self._points, *suspects])
        points = [*resolved[: len(self._points)], *shares]
        targets = resolved[len(self._points) :]
        found.update(path for path in targets if path in suspects or not is_expendable(path))
        return {path for path in found if self._is_local(path, points)}

    def _is_local(self, path: str, points: Sequence[str]) -> bool:
        if any(map(Path(path).is_relative_to, points)):
            return False
        mount = procfs.find_mount(path, self._mounts)
        return mount is not None and mount.filesystem in _NODE_FILESYSTEMS and not self._is_moving(mount, points)

    def _is_moving(self, mount: Mount, points: Sequence[str]) -> bool:
        """Whether the mount belongs to one of the pools, or binds a directory of one of the mounts on ``points``."""
        if name_pool_of(mount) in self._pools:
            return True
        disks = (other for other in self._mounts if other.point in points and other.device == mount.device)
        return any(Path(mount.root).is_relative_to(disk.root) for disk in disks)
