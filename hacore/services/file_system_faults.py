"""Find out whether a part has failed on a file system that is full, read-only or damaged.

The cleanup after the failure unmounts the service's disks, so the examination comes first. It only adds to the reason,
and no decision depends on it. A disk may never answer, so helpers ask it, and the worker waits at most ANSWER_WAIT_S.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

from msgspec.structs import replace

from hacore.core.documents.hold_names import AddressName, LuksName, MountName, VolumeGroupName, select_holds
from hacore.core.operations.driver import Part, ServiceError
from hacore.core.operations.service import Service
from hacore.core.protocol.reasons import Cause, Reason
from hacore.linux import procfs
from hacore.linux.clock import now_s
from hacore.linux.error_log import ErrorLog
from hacore.linux.file_system_state import DF_COMMAND, FreeSpace, has_found_corruption, parse_free_space
from hacore.linux.procfs import Mount
from hacore.linux.tasks import Task
from hacore.services.data_paths import resolve_paths
from hacore.services.data_search import DataSearch, read_recorded_places
from hacore.services.disk_identity import DiskUser, FileSystemDisk
from hacore.services.execution import wait_until
from hacore.services.execution.helper_process import run
from hacore.services.file_system_advice import DataFileSystem, FileSystemFault, Mounter, advise_on_fault, has_checker
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.holds.zfs_pool import name_pool_of
from hacore.services.last_output import read_last_output
from hacore.services.stable_names import find_link, read_file_system

ANSWER_WAIT_S = 1.0
POLL_INTERVAL_S = 0.002

_CORRUPTION = "Structure needs cleaning"
"""EUCLEAN, which only file systems return."""
_FAILED_MOUNT_SIGNS = {
    _CORRUPTION: FileSystemFault.DAMAGED,
    "Bad message": FileSystemFault.DAMAGED,  # EBADMSG, for a wrong checksum
    "can't read superblock": FileSystemFault.UNMOUNTABLE,
    "bad superblock": FileSystemFault.UNMOUNTABLE,
    "successfully fsck": FileSystemFault.UNMOUNTABLE,  # the agent Filesystem
}
"""What `mount` prints about a file system that it cannot read."""
_READ_ONLY_SIGNS = ("Read-only file system", "has become read-only")
"""EROFS, and the monitor of the type ``disk``."""

Diagnosis: TypeAlias = tuple[FileSystemFault, DataFileSystem]
_errors = ErrorLog("examine the file systems of a failed service")


def add_file_system_fault(
    service: Service, part: Part, reason: Reason, home: Path, node: str, *, is_hurried: bool
) -> Reason:
    """Return the reason of a part's failure with the fault of a file system before it; unchanged if none is found.

    With ``is_hurried``, neither the drivers nor the journal are asked, because they may be slow.
    """
    examination = _Examination(service, part, reason, home, is_hurried=is_hurried)
    task = Task("file systems", examination.run)
    with _errors.catch():
        task.start()
    wait_until(lambda: not task.is_alive(), ANSWER_WAIT_S, POLL_INTERVAL_S)  # a kill of the services ends this wait
    if examination.diagnosis is None:
        return reason
    fault, file_system = examination.diagnosis
    # The fault is a clause of its own, because a notification has only the clause before the first colon.
    text = f"the file system on {file_system.point} {fault.value}: {reason.text}"
    advice = advise_on_fault(fault, file_system, service.sid, node)
    is_local = file_system.mounter is Mounter.NODE and file_system.kind not in NETWORK_FILESYSTEMS
    code = Cause.NODE_FILE_SYSTEM if is_local else Cause.FILE_SYSTEM
    return replace(reason, code=code, text=text, advice=advice)


class _Examination:
    """The search for the fault behind one failure. Its private methods raise OSError and :class:`ServiceError`."""

    def __init__(self, service: Service, part: Part, reason: Reason, home: Path, *, is_hurried: bool) -> None:
        self._service = service
        self._part = part
        self._reason = reason
        self._home = home
        self._is_hurried = is_hurried
        self._until_s = now_s() + ANSWER_WAIT_S
        self._mounts: list[Mount] = []
        self._holds: list[str] = []
        """What the service manages, or has declared."""
        self._devices: dict[str, str] = {}
        """By the directory of each mount among these holds, without links: its configured device, or ""."""
        self._own_mounter = Mounter.SERVICE
        self.diagnosis: Diagnosis | None = None

    def run(self) -> None:
        with _errors.catch(), suppress(ServiceError, OSError):  # the failure is reported without a diagnosis
            self._mounts = procfs.read_own_mounts()
            self._read_holds()
            is_storage_or_address = self._service.is_passive(self._part)
            diagnoses = self._examine_storage() if is_storage_or_address else self._examine_program()
            self.diagnosis = next(diagnoses, None)

    def _read_holds(self) -> None:
        service = self._service
        self._holds = service.footprints.declared
        configured = {}
        may_have_provider = False  # an earlier part, such as DRBD or an array, may provide the device of a later one
        for part in service.parts:
            driver = service.host.get_driver(part.sid)
            holds = driver.describe_uses(part.sid, part.config).holds
            self._holds += holds
            disks = driver.list_disks(part.sid, part.config) if isinstance(driver, DiskUser) else []
            for disk in disks:
                if isinstance(disk, FileSystemDisk):
                    configured[disk.directory] = find_link(disk.name)
                    if may_have_provider:
                        self._own_mounter = Mounter.SERVICE_WITH_LAYERS
            if not select_holds(holds, AddressName, MountName):
                may_have_provider = True
        if select_holds(self._holds, VolumeGroupName, LuksName):
            self._own_mounter = Mounter.SERVICE_WITH_LAYERS
        points = {mount.point for mount in self._mounts}
        for directory in MountName.list_targets(self._holds):
            point = directory if directory in points else resolve_paths(service.sid, [directory])[0]
            self._devices[point] = configured.get(directory, "")

    def _list_own_mounts(self) -> list[Mount]:
        own = {}
        for mount in self._mounts:
            if mount.filesystem != "autofs" and (mount.point in self._devices or name_pool_of(mount) in self._holds):
                own[mount.point] = mount  # the last mount on a directory hides the others
        return list(own.values())

    # ------------------------------------------------------------------------------------------------------- faults

    def _examine_storage(self) -> Iterator[Diagnosis]:
        """Yield what the failure of a disk shows by itself. A disk that is lost may be full or read-only, too."""
        words = self._reason.describe()
        yield from self._find_failed_mounts(words)
        for mount in self._list_own_mounts():
            if mount.is_read_only and mount.point in words and any(sign in words for sign in _READ_ONLY_SIGNS):
                yield _name_read_only_fault(mount), self._describe(mount)

    def _examine_program(self) -> Iterator[Diagnosis]:
        """Yield the faults, with the service's own disks first, because these are about to be unmounted."""
        mounts = self._list_own_mounts()
        space, failed_points = self._measure([mount.point for mount in mounts])
        for mount in mounts:
            if mount.point in failed_points and has_checker(mount.filesystem):
                yield FileSystemFault.SHUT_DOWN, self._describe(mount)
        yield from self._find_kernel_faults(mounts, space)
        space, _ = self._measure(self._list_other_places())
        found = (procfs.find_mount(point, self._mounts) for point in space)
        others = [other for other in found if other and other not in mounts]
        yield from self._find_kernel_faults(others, space)
        if self._devices or mounts or others:
            yield from self._find_printed_faults([*mounts, *others])

    def _find_kernel_faults(self, mounts: Sequence[Mount], space: dict[str, FreeSpace]) -> Iterator[Diagnosis]:
        for mount in mounts:
            if fault := _find_kernel_fault(mount, space.get(mount.point)):
                yield fault, self._describe(mount)

    def _find_printed_faults(self, mounts: Sequence[Mount]) -> Iterator[Diagnosis]:
        """Yield the faults that only the program's output shows. A read-only mount may be intended."""
        words = self._reason.describe()
        if not (self._reason.output or self._is_hurried):
            words += read_last_output(self._service.host.get_driver(self._part.sid), self._part)
        yield from self._find_failed_mounts(words)
        named = [mount for mount in mounts if f"{mount.point}/" in words]
        suspects = named or mounts
        if any(sign in words for sign in _READ_ONLY_SIGNS):
            for mount in suspects:
                if mount.is_read_only:
                    yield _name_read_only_fault(mount), self._describe(mount)
        if _CORRUPTION in words and len(suspects) == 1:
            yield FileSystemFault.DAMAGED, self._describe(suspects[0])

    def _find_failed_mounts(self, words: str) -> Iterator[Diagnosis]:
        """Yield the disks that `mount` has rejected."""
        fault = next((fault for sign, fault in _FAILED_MOUNT_SIGNS.items() if sign in words), None)
        mounted = {mount.point for mount in self._list_own_mounts()}
        for point, device in self._devices.items():
            if fault is None or point in mounted or f"{point}:" not in words:
                continue
            kind = self._read_kind(device)
            # Without a type, `mount` prints the same for a disk that was never formatted, or cannot be read.
            if kind or fault is FileSystemFault.DAMAGED:
                yield fault, DataFileSystem(point, kind, device, self._own_mounter, bool(device))

    def _read_kind(self, device: str) -> str:
        """Return the type of the file system on a disk that is not mounted; "" if that is unknown."""
        timeout_s = self._until_s - now_s()
        if not device or timeout_s <= 0:  # a late helper would keep a volume open during its deactivation
            return ""
        return read_file_system(device, timeout_s).get("TYPE", "")

    def _measure(self, paths: Sequence[str]) -> tuple[dict[str, FreeSpace], list[str]]:
        """Return the free space of the file systems with these paths, by mount point, and the paths with I/O errors."""
        timeout_s = self._until_s - now_s()
        if not paths or timeout_s <= 0:  # a late helper would keep a mount busy during the stop
            return {}, []
        result = run(self._service.sid, (*DF_COMMAND, *paths), timeout_s, {"LC_ALL": "C.UTF-8"})
        failed = [path for path in paths if f" {path}: Input/output error" in result.errors]
        return parse_free_space(result.output), failed

    # ------------------------------------------------------------------------------------------------------- places

    def _list_other_places(self) -> list[str]:
        """Return the known places of the service's data that its own mounts do not cover."""
        service = self._service
        places = read_recorded_places(self._home, service.sid)
        uses = service.host.get_driver(self._part.sid).describe_uses(self._part.sid, self._part.config)
        # The final slash leaves out devices and files of configuration, which are used exclusively, too.
        places += [f"{use}/" for use in uses.exclusive]
        if self._part.sid.startswith("proc:") and "directory" in self._part.config:
            places.append(str(self._part.config["directory"]))
        if not self._is_hurried:
            places += DataSearch(service, self._home).list_declared_places()
        paths = filter(os.path.isabs, dict.fromkeys(places))
        return [path for path in paths if not any(map(Path(path).is_relative_to, self._devices))]

    def _describe(self, mount: Mount) -> DataFileSystem:
        configured = self._devices.get(mount.point, "")
        mounter = self._find_mounter(mount)
        return DataFileSystem(mount.point, mount.filesystem, configured or mount.source, mounter, bool(configured))

    def _find_mounter(self, mount: Mount) -> Mounter:
        is_disk = mount.source.startswith("/dev/") or mount.filesystem == "zfs"
        first = next(other for other in self._mounts if other.device == mount.device)
        is_bind = first.point != mount.point and first.point not in self._devices
        if not is_disk or is_bind or mount.filesystem in NETWORK_FILESYSTEMS:
            return Mounter.NODE
        if mount in self._list_own_mounts():
            return Mounter.SERVICE if mount.filesystem == "zfs" else self._own_mounter
        managed = {name for footprint in self._service.footprints.host.read_all() for name in footprint.managed}
        is_managed = not managed.isdisjoint({str(MountName(mount.point)), name_pool_of(mount)})
        return Mounter.OTHER_SERVICE if is_managed else Mounter.NODE


def _find_kernel_fault(mount: Mount, space: FreeSpace | None) -> FileSystemFault | None:
    """Return the fault that the kernel shows of a mounted file system; None if it shows none."""
    if mount.is_read_only:
        # Images such as squashfs are always read-only, and have no free space.
        has_turned_read_only = mount.is_meant_writable and has_checker(mount.filesystem)
        return _name_read_only_fault(mount) if has_turned_read_only else None
    if space and space.lacks_space:
        return FileSystemFault.NO_SPACE
    if space and space.lacks_inodes:
        return FileSystemFault.NO_INODES
    return FileSystemFault.DAMAGED if has_found_corruption(mount) else None


def _name_read_only_fault(mount: Mount) -> FileSystemFault:
    return FileSystemFault.DAMAGED_AND_READ_ONLY if has_found_corruption(mount) else FileSystemFault.READ_ONLY
