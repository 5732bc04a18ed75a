"""The steps for a file system with a fault are complete, and none of them can destroy data or mount a disk twice."""

import pytest

from hacore.core.protocol.reasons import Cause, Reason, select_last_lines
from hacore.linux.file_system_state import FreeSpace
from hacore.services.file_system_advice import DataFileSystem, FileSystemFault, Mounter, advise_on_fault

LONG_SID = "group:" + "x" * 63
LONG_DEVICE = "/dev/disk/by-id/" + "y" * 128
GIB = 2**30


@pytest.mark.parametrize("fault", FileSystemFault)
@pytest.mark.parametrize("mounter", [Mounter.SERVICE, Mounter.SERVICE_WITH_LAYERS])
def test_work_on_a_shared_disk_is_between_its_release_and_the_start(fault: FileSystemFault, mounter: Mounter) -> None:
    file_system = DataFileSystem("/srv", "btrfs", LONG_DEVICE, mounter, is_device_configured=True)
    advice = advise_on_fault(fault, file_system, LONG_SID, "alpha")
    steps = ("hacore stop", "--state unmanaged", "node only", LONG_DEVICE, "hacore start")
    positions = [advice.index(step) for step in steps]
    assert positions == sorted(positions)
    assert ("activate the disk" in advice) == (mounter is Mounter.SERVICE_WITH_LAYERS)
    assert Reason(Cause.FILE_SYSTEM, "", "", advice=advice).shorten().advice == advice


def test_pool_is_imported_and_exported() -> None:
    pool = DataFileSystem("/tank/db", "zfs", "tank/db", Mounter.SERVICE)
    advice = advise_on_fault(FileSystemFault.NO_SPACE, pool, "proc:db", "alpha")
    assert "on one node only, import the pool tank, free space, and export the pool" in advice


def test_disk_of_another_service_is_not_mounted_by_hand() -> None:
    file_system = DataFileSystem("/srv", "xfs", "/dev/sdb", Mounter.OTHER_SERVICE)
    advice = advise_on_fault(FileSystemFault.NO_SPACE, file_system, "proc:db", "alpha")
    assert advice.startswith("run `hacore stop proc:db`; on the node that has the disk mounted, free space in /srv")


@pytest.mark.parametrize(
    ("size_bytes", "free_bytes", "is_full"),
    [(GIB, 0, True), (1000 * GIB, 15 * 2**20, True), (1000 * GIB, GIB, False), (GIB, GIB // 100, False), (0, 0, False)],
)
def test_only_a_tiny_rest_counts_as_full(size_bytes: int, free_bytes: int, is_full: bool) -> None:
    space = FreeSpace(size_bytes, free_bytes, 0, 0)
    assert (space.lacks_space, space.lacks_inodes) == (is_full, False)


def test_output_has_each_message_once() -> None:
    lines = [f"2027-01-09 03:12:4{attempt}.123 UTC [8{attempt}] FATAL: no space" for attempt in range(3)]
    assert select_last_lines("\n".join(["starting", *lines])) == f"starting\n{lines[-1]}"
    assert select_last_lines("no route\nno route\nno route\n") == "no route"
