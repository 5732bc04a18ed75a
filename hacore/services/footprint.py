"""Observe the side effects on this machine, and store the footprints of its services in ``SID.footprint``.

:mod:`hacore.core.evidence.side_effects` has the rules.
"""

from __future__ import annotations

import socket
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from hacore.core.documents.hold_names import UnitName
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.evidence.side_effects import Baseline, Footprint
from hacore.core.operations.driver import Part, Starters, as_service_error
from hacore.core.operations.footprints import SideEffectHost
from hacore.linux import procfs
from hacore.linux.clock import boot_id, boot_time_s
from hacore.linux.tasks import share_calls
from hacore.services import holds, systemd
from hacore.services.holds.address import list_addresses
from hacore.services.holds.mount import list_disk_mounts, list_shared_mounts, name_mount
from hacore.services.holds.zfs_pool import name_pool_of
from hacore.services.service_processes import read_record, service_file, write_service_file
from hacore.services.workloads import OTHER_WORKLOAD, find_start_s, list_workloads, name_workloads

_SUBJECT = "the search for side effects"


class LocalSideEffects(SideEffectHost):
    """The side effects of the node whose files are below ``home``."""

    def __init__(self, home: Path) -> None:
        self._home = home

    def read(self, part: Part) -> Footprint:
        with as_service_error(part.sid):
            return _read(service_file(self._home, part.sid, ".footprint"))

    def read_all(self) -> list[Footprint]:
        return _read_all(self._home / "services")

    def write(self, part: Part, footprint: Footprint) -> None:
        path = service_file(self._home, part.sid, ".footprint")
        with as_service_error(part.sid):
            if footprint == Footprint():
                path.unlink(missing_ok=True)
            else:
                write_service_file(path, msgspec.json.encode((boot_id(), footprint)))

    def take_baseline(self, pids: Collection[int] = ()) -> Baseline:
        with as_service_error(_SUBJECT):
            names = {*list_shared_mounts(), *list_disk_mounts(), *list_addresses()}
            return Baseline(find_start_s(pids) or boot_time_s(), names, [index for index, _ in socket.if_nameindex()])

    def list_newer(self, baseline: Baseline) -> dict[str, bool]:
        with as_service_error(_SUBJECT):
            addresses = {name: True for name, index in list_addresses().items() if index in baseline.interfaces}
            present = list_shared_mounts() | addresses
            known = baseline.names | self._list_mounts_of_managed_pools()
            held = {name: is_of_root for name, is_of_root in present.items() if name not in known}
            names = name_workloads([group for group, at_s in list_workloads().items() if at_s > baseline.at_s])
        units = [unit for unit in UnitName.list_targets(names) if unit.endswith(".service")]
        names -= {str(UnitName(unit)) for unit in systemd.find_automatic(_SUBJECT, units)}
        return held | {name: not name.startswith(OTHER_WORKLOAD) for name in names}

    def list_mounted_disks(self) -> set[str]:
        with as_service_error(_SUBJECT):
            return list_disk_mounts() - self._list_mounts_of_managed_pools()

    def find_held(self, names: Collection[str]) -> dict[str, Leftover | Unknown]:
        with as_service_error(_SUBJECT):
            return holds.find_held(names)

    def list_shareable(self, names: Collection[str]) -> list[str]:
        with as_service_error(_SUBJECT):
            return [hold.name for hold in holds.make_holds(names) if hold.is_shareable()]

    def observe_activity(self, name: str, seen: Collection[str] | None, since_s: float) -> Activity | Unknown:
        with as_service_error(name):
            return holds.make_hold(name).observe_activity(seen, since_s)

    def is_evident(self, name: str) -> bool:
        with as_service_error(name):
            return holds.make_hold(name).is_evident()

    def stop_copy(self, name: str) -> None:
        with as_service_error(name):
            holds.make_hold(name).stop_copy()

    def check_starters(self, names: Collection[str]) -> Starters:
        with as_service_error(_SUBJECT):
            return holds.check_starters(names)

    def _list_mounts_of_managed_pools(self) -> set[str]:
        """Return the mounts that belong to the pool of a service. No start can name them before the import."""
        pools = {name_mount(mount): name_pool_of(mount) for mount in procfs.read_own_mounts()}
        if not any(pools.values()):
            return set()
        managed = {name for footprint in self.read_all() for name in footprint.managed}
        return {name for name, pool in pools.items() if pool and pool in managed}


@share_calls
def _read_all(directory: Path) -> list[Footprint]:
    footprints = []
    for path in directory.glob("*.footprint"):
        with suppress(OSError):  # a damaged footprint explains no side effect
            footprints.append(_read(path))
    return footprints


def _read(path: Path) -> Footprint:
    record = read_record(path, tuple[str, Footprint], "; the next start of its service replaces it")
    return record[1] if record and record[0] == boot_id() else Footprint()
