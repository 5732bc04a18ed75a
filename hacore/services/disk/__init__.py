"""Services of type ``disk``: a file system, a logical volume with or without a file system, or a pool of ZFS.

util-linux, lvm2 and OpenZFS do the work. Of what the OCF agents do besides:

- Filesystem. Kept: dropping cached blocks before a mount, creating the directory, unmounting bind mounts and what is
  mounted below, and ending the users of a mount. Left out: fsck, mount options, file servers, and the test that writes.
- LVM-activate. Kept: taking over the system id, ignoring LVM's hints, and refusing a group that lacks a disk. Left out:
  tags, lvmlockd, and switching autoactivation off, which `hacore add` demands instead.
- ZFS. Kept: the forced import without a cache file. Left out: the forced export, and further options of the import.

Before a mount, the identity of the disk is checked. The monitor reads from the device, past the cache, and writes
nothing. A stop sends SIGTERM and then SIGKILL to the users of the mount. It never unmounts lazily, because the file
system would then stay active.
"""

from __future__ import annotations

import re
from typing import Annotated

from msgspec import Meta

from hacore.core.documents.disk_names import split_disk
from hacore.core.documents.hold_names import MountName, PoolName, VolumeGroupName
from hacore.core.evidence.observations import HeldResource, Observations, Report
from hacore.core.operations.driver import (
    Config,
    Containment,
    Details,
    Inspectable,
    Killable,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
    as_service_error,
)
from hacore.services.disk.file_system import FileSystem
from hacore.services.disk.layer import Layer
from hacore.services.disk.logical_volume import LogicalVolume
from hacore.services.disk.pool import PoolImport
from hacore.services.disk_identity import FOREIGN_DISK, Disk, DiskUser, FileSystemDisk, make_pool_disk
from hacore.services.execution.helper_process import HelperTimeoutError
from hacore.services.holds import volume_group, zfs_pool
from hacore.services.holds.mount import MountHold
from hacore.services.service_processes import service_file
from hacore.services.settings import Seconds, TypeSettings
from hacore.services.stable_names import name_disk, name_path

_FORMS = "DEVICE:/DIRECTORY, /dev/VG/LV or zfs:POOL, such as UUID=0b1c...:/srv/shop"
_DEVICE = re.compile(r'(PART)?(UUID|LABEL)=[^"]+|/dev/.+')
_POOL = re.compile(r"zfs:([A-Za-z][\w.-]*)(?::(\d+))?")
"""A pool's name, and optionally its GUID."""


class DiskSettings(TypeSettings, frozen=True):
    """The settings of a ``disk`` service."""

    disk: Annotated[str, Meta(description=_FORMS)]
    start_timeout_s: Seconds = 60.0
    monitor_timeout_s: Seconds = 20.0


class DiskDriver(DiskUser, Inspectable, Killable):
    """Manages the ``disk`` services of one node, each as a stack of layers."""

    usage = (
        "disk:NAME       a shared file system, logical volume or pool of ZFS",
        "  --disk DEVICE:/DIRECTORY, /dev/VG/LV[:/DIRECTORY] or zfs:POOL;",
        "  start_timeout, monitor_timeout",
    )
    settings = (DiskSettings,)
    is_identified_by_config = True
    stop_timeout_s = 60.0
    can_continue_elsewhere = False
    logs_own_output = False  # its log names the processes that its stops have ended

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for a malformed configuration."""
        DiskSettings.parse(sid, config)
        _parse(sid, config)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the disk, as the OCF agents for it name that."""
        device, directory = _parse(sid, config)
        exclusive = []
        holds = []
        joint_holds = []
        if pool := _POOL.fullmatch(device):
            exclusive.append(zfs_pool.name_use(pool[1]))
            holds.append(str(PoolName(pool[1])))
        elif volume := volume_group.parse_volume_path(device):
            group = volume_group.name_use(volume[0])
            exclusive += [group, f"{volume[1]} in {group}"]
            joint_holds.append(str(VolumeGroupName(volume[0])))
            holds += joint_holds
        if directory:
            exclusive.append(name_disk(device))
            holds.append(str(MountName(directory)))
        return Uses(exclusive, [sid, *exclusive, *holds], holds, joint_holds)

    @staticmethod
    def list_disks(sid: str, config: Config) -> list[Disk]:
        """Return one disk for each layer."""
        device, directory = _parse(sid, config)
        if _POOL.fullmatch(device):
            return [make_pool_disk(device)]
        disks: list[Disk] = []
        if volume := volume_group.parse_volume_path(device):
            group = volume_group.VolumeGroup(*volume)
            disks.append(Disk(group.name, group))
        if directory:
            disks.append(FileSystemDisk(device, MountHold(device, directory), directory))
        return disks

    def check_containment(self, sid: str, config: Config) -> Containment:
        return Containment(True, "the kernel shows whether its disk is released")

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Raise :class:`NotProvisionedError` unless this node can read the right disk, and could mount it."""
        with as_service_error(sid):
            layers = self._list_layers(sid, config)
            self.check_disks(sid, config, lambda: layers[0].hold.check_prerequisites(sid, self.home))
            if isinstance(layers[-1], FileSystem):
                layers[-1].check_directory()

    def read_details(self, sid: str, config: Config) -> Details:
        return Details(service_file(self.home, sid, ".log"))

    def check_starters(self, sid: str, config: Config) -> Starters:
        return Starters((), managed=tuple(layer.hold.name for layer in self._list_layers(sid, config)))

    def check_boot_starters(self, sid: str, config: Config) -> Starters:
        """Search fstab, mount units, udev's rules for volumes and arrays, and the cache file of ZFS."""
        return self._list_layers(sid, config)[-1].hold.check_starters(sid)  # a mount includes what is below it

    def observe(self, sid: str, config: Config) -> Observations:
        """Return whether the disk answers a read. If no layer is active, return what the kernel still has of them."""
        layers = self._list_layers(sid, config)
        if not any(layer.is_active() for layer in layers):
            return _observe_remains(layers)
        timeout_s = DiskSettings.get_timeout_s(config, "monitor_timeout_s")
        try:
            fault = layers[-1].find_fault(timeout_s)
        except HelperTimeoutError:
            text = f"the disk {config['disk']} has not answered within {timeout_s:g} s"
            return [Report("silent", text, f"see `dmesg` on {self.node}")]
        if fault:
            return [Report("failed", fault, f"see `lsblk -f` and `dmesg` on {self.node}")]
        return [Report("running", "it is active")]

    def observe_unstarted(self, sid: str, config: Config) -> Observations:
        return FOREIGN_DISK if self.has_foreign_disk(sid, config) else self.observe(sid, config)

    def glance(self, sid: str, config: Config) -> Observations:
        """Report the disk as running if any layer is active, even on another directory."""
        is_active = any(layer.is_active() for layer in self._list_layers(sid, config))
        if is_active and not self.has_foreign_disk(sid, config):
            return [Report("running")]
        return [Report("stopped")]

    def start(self, sid: str, config: Config) -> None:
        layers = self._list_layers(sid, config)
        for layer, disk in zip(layers, self.list_disks(sid, config), strict=True):
            try:
                with as_service_error(sid):
                    self.guard.check_start(sid, disk)
            except ServiceError as problem:
                if layer is not layers[0]:  # a stop must deactivate the volume below
                    raise
                # No stop may follow, because that would unmount the other disk.
                raise StartRefusedError(problem.reason) from problem
            layer.start(DiskSettings.get_timeout_s(config, "start_timeout_s"))
            self.guard.record_use(sid, disk)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        if self.has_foreign_disk(sid, config):
            return FOREIGN_DISK
        for layer in reversed(self._list_layers(sid, config)):
            layer.stop(timeout_s)
        return _observe_remains(self._list_layers(sid, config))

    def kill(self, sid: str, config: Config) -> Observations:
        return self.stop(sid, config, 0)

    def _list_layers(self, sid: str, config: Config) -> list[Layer]:
        """Return the layers in start order."""
        device, directory = _parse(sid, config)
        if pool := _POOL.fullmatch(device):
            return [PoolImport(sid, self.home, pool[1], pool[2] or "")]
        layers: list[Layer] = []
        if volume := volume_group.parse_volume_path(device):
            layers.append(LogicalVolume(sid, self.home, *volume))
        if directory:
            layers.append(FileSystem(sid, self.home, device, directory))
        return layers


def _parse(sid: str, config: Config) -> tuple[str, str]:
    """Return the device or the pool, and the directory if there is one. Raises :class:`ServiceError`."""
    device, directory = split_disk(DiskSettings.get(sid, config, "disk"))
    if not directory and (_POOL.fullmatch(device) or volume_group.parse_volume_path(device)):
        return device, ""
    if directory and name_path(directory) != "/" and _DEVICE.fullmatch(device):
        return device, name_path(directory)
    raise ServiceError(f"'disk' must be {_FORMS}", sid)


def _observe_remains(layers: list[Layer]) -> Observations:
    return [Report("stopped", "it is not active"), *(HeldResource(layer.find_holder()) for layer in layers)]
