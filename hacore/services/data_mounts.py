"""Fails a start that would find an empty directory in place of a share or an encrypted dataset.

:mod:`hacore.core.documents.needed_mounts` has what a service needs. Functions raise OSError and :class:`ServiceError`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from hacore.core.documents.hold_names import MountName, PoolName
from hacore.core.documents.needed_mounts import NeededMounts
from hacore.core.documents.pool_protection import explain_missing_multihost
from hacore.core.operations.driver import DataSources, Inspectable, Part, ServiceError
from hacore.core.operations.service import Service
from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.linux.shared_storage import LOCAL_FILESYSTEMS
from hacore.services import systemd
from hacore.services.data_paths import is_expendable, list_written_files, resolve_paths
from hacore.services.holds.boot_mounts import list_definitions
from hacore.services.holds.zfs_datasets import list_datasets
from hacore.services.holds.zfs_pool import ZfsPool, list_imported_pools
from hacore.services.registry import describe_service
from hacore.services.systemd import UnitProperties
from hacore.services.unit import SystemdDriver, open_reader

_ABSOLUTE_PATH = re.compile(r"""(?<![\w.:/})*~])/[^\s"'`;|&<>()$:,\\]+""")
_SYSTEM_POINT = re.compile(r"/|/(boot|dev|proc|sys)(/.*)?")
_NO_SHARES = LOCAL_FILESYSTEMS | {"", "auto", "none", "erofs", "iso9660", "squashfs", "udf", "udf,iso9660"}


def require_mounts(service: Service, part: Part, needed: NeededMounts) -> None:
    """Raise :class:`ServiceError` if the part must not start, because a file system with data is not mounted."""
    if needed == NeededMounts() or service.is_passive(part):
        return
    mounts = procfs.read_own_mounts()
    unmounted = _find_unmounted(part.sid, mounts)
    missing = {point for point in needed.shares if not _is_on_share(point, mounts)}
    missing.update(unmounted.keys() & (needed.shares | needed.points))
    if needed.needs_all and unmounted:
        places = resolve_paths(part.sid, _list_places(_read_sources(service, [part])))
        named = resolve_paths(part.sid, _list_named_paths(service, part))
        for point, filesystem in unmounted.items():
            # A command may name a disk that is only sometimes connected, as for backups.
            paths = places if filesystem in _NO_SHARES else [*places, *named]
            if any(_would_cover(point, path, mounts) for path in paths):
                missing.add(point)
    for point in sorted(missing - _list_own_points(service)):
        if not _is_pulled_in(service, point):
            advice = f"run `mount {shlex.quote(point)}`"
            if point not in unmounted:
                advice = "mount it on every node; if the service no longer needs it, remove and add the service"
            raise ServiceError(f"its data is on {point}, which is not mounted", part.sid, advice=advice)


def require_pools(part: Part, needed: NeededMounts) -> None:
    """Raise :class:`ServiceError` if a pool that the part has just imported must not be used."""
    if not (needed.needs_all or needed.datasets):
        return
    for pool in PoolName.list_targets(describe_service(part.sid, part.config).holds):
        # No command can read that of an exported pool. One that the service has had keeps its failover.
        if needed.needs_all and pool not in needed.pools and ZfsPool(pool).lacks_multihost(part.sid):
            raise ServiceError(replace(explain_missing_multihost(pool), subject=part.sid))
        for dataset in list_datasets(part.sid, pool):
            if dataset.is_encrypted and dataset.is_missing and (needed.needs_all or dataset.name in needed.datasets):
                skip = shlex.join(("zfs", "set", "canmount=noauto", dataset.name))
                advice = f"give it a keylocation that every node has; if the service does not need it, run `{skip}`"
                raise ServiceError(f"the encrypted dataset {dataset.name} is not mounted", part.sid, advice=advice)


def has_data_mounts() -> bool:
    """Whether this node has mounted anything that a :class:`MountSearch` could find. That asks no driver."""
    defined = {definition.point for definition in list_definitions()}
    mounts = (mount for mount in procfs.read_own_mounts() if not _SYSTEM_POINT.fullmatch(mount.point))
    return bool(list_imported_pools()) or any(_is_share(mount) or mount.point in defined for mount in mounts)


class MountSearch:
    """The mounts of a service that runs here. The constructor asks its drivers, so later searches are cheap."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._sources = _read_sources(service, service.parts)
        self._paths = _list_places(self._sources)
        for part in service.parts:
            self._paths += _list_named_paths(service, part)
        with suppress(ServiceError):  # a file server hangs; most paths need no resolution
            self._paths = resolve_paths(service.sid, self._paths)

    def find(self) -> NeededMounts:
        """Return what is mounted now."""
        service = self._service
        mounts = procfs.read_own_mounts()
        written = list_written_files({pid for source in self._sources for pid in source.list_pids()})
        # What the service mounts by itself is not there before its start.
        appeared = (name for part in service.parts for name in service.footprints.host.read(part).appeared)
        own_points = {*_list_own_points(service), *MountName.list_targets(appeared)}
        used = {procfs.find_mount(path, mounts) for path in {*self._paths, *written}}
        foreign = [mount for mount in used if mount and mount.point not in own_points]
        foreign = [mount for mount in foreign if not _SYSTEM_POINT.fullmatch(mount.point)]
        defined = {definition.point: definition.filesystem for definition in list_definitions()} if foreign else {}
        shares = {mount.point for mount in foreign if {mount.filesystem, defined.get(mount.point, "")} - _NO_SHARES}
        points = {mount.point for mount in foreign if mount.point in defined}
        pools = PoolName.list_targets(describe_service(service.sid, service.config).holds)
        datasets = (dataset for pool in pools for dataset in list_datasets(service.sid, pool))
        return NeededMounts(
            shares=frozenset(shares),
            points=frozenset(points - shares),
            datasets=frozenset(dataset.name for dataset in datasets if dataset.is_encrypted and dataset.is_mounted),
            pools=frozenset(pools),
        )


def _find_unmounted(sid: str, mounts: list[Mount]) -> dict[str, str]:
    """Return the points of fstab and of mount units that have neither a mount nor an automounter, with their types."""
    mounted = {mount.point for mount in mounts}
    candidates = [definition for definition in list_definitions() if definition.point not in mounted]
    points = resolve_paths(sid, [definition.point for definition in candidates])
    resolved = zip(points, candidates, strict=True)
    return {point: definition.filesystem for point, definition in resolved if point not in mounted}


def _is_on_share(point: str, mounts: list[Mount]) -> bool:
    """Whether anything is mounted there. A node may also mount a parent directory of the share, or automount that."""
    mount = procfs.find_mount(point, mounts)
    if mount is None:
        return False
    return mount.point == point or mount.filesystem == "autofs" or (mount.point != "/" and _is_share(mount))


def _is_share(mount: Mount) -> bool:
    return mount.filesystem not in _NO_SHARES


def _would_cover(point: str, path: str, mounts: list[Mount]) -> bool:
    """Whether the path would be on a mount at ``point``, and is on none below that."""
    mount = procfs.find_mount(path, mounts)
    return Path(path).is_relative_to(point) and not (mount and Path(mount.point).is_relative_to(point))


def _list_own_points(service: Service) -> set[str]:
    holds = (*describe_service(service.sid, service.config).holds, *service.footprints.declared)
    return set(MountName.list_targets(holds))


def _is_pulled_in(service: Service, point: str) -> bool:
    """Whether systemd mounts it for one of the service's units, as with ``RequiresMountsFor=``."""
    units = (unit for part in service.parts for unit in _read_units(service, part))
    return any(systemd.name_mount_unit(point) in unit.dependencies for unit in units)


def _read_units(service: Service, part: Part) -> Collection[UnitProperties]:
    driver = service.host.get_driver(part.sid)
    if not isinstance(driver, SystemdDriver):
        return ()
    reader = open_reader(driver.home, part.sid, part.config)
    reader.read()
    return reader.properties.values()


def _read_sources(service: Service, parts: Collection[Part]) -> list[DataSources]:
    sources = []
    for driver, part in service.select(Inspectable):
        if part in parts:
            with suppress(ServiceError, OSError):  # its start or its monitor reports that
                sources.append(driver.read_data_sources(part.sid, part.config))
    return sources


def _list_places(sources: Collection[DataSources]) -> list[str]:
    return [place for source in sources for place in source.places if place.startswith("/")]


def _list_named_paths(service: Service, part: Part) -> list[str]:
    """Return the paths in a part's settings and start commands. Before its first start, nothing else shows its data."""
    if not service.host.get_driver(part.sid).runs_commands:
        return []
    words = list(_list_texts(dict(part.config)))
    words += (word for unit in _read_units(service, part) for command in unit.exec_start for word in command.arguments)
    return [path for word in words for path in _ABSOLUTE_PATH.findall(word) if not is_expendable(path)]


def _list_texts(value: object) -> Iterator[str]:
    match value:
        case str():
            yield value
        case dict():
            yield from _list_texts(list(value.values()))
        case list():
            for item in value:
                yield from _list_texts(item)
