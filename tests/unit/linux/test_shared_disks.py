"""Which storage counts as shared: mounts and disks as /proc and /sys show them."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hacore.linux import procfs, shared_storage
from hacore.linux.shared_storage import SeenStorage, find_shared_storage


@pytest.fixture
def sysfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine whose system is on LVM, on a partition of a RAID controller's disk."""
    for directory in ("block", "class/bdi/8:0", "class/bdi/btrfs-1", "dev/block"):
        (tmp_path / directory).mkdir(parents=True)
    partition = add_disk(tmp_path, "pci0/host0/target0/block/sda", {"sda2/partition": "2"}) / "sda2"
    volume = assemble(tmp_path, "dm-0", {}, partition)
    (tmp_path / "dev/block/253:0").symlink_to(volume)
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path)
    monkeypatch.setattr(shared_storage, "HOST_PID_NAMESPACE", procfs.read_link("/proc/self/ns/pid"))
    monkeypatch.setattr(procfs, "read_mounts", lambda _: [procfs.Mount("253:0", "/", "/", "ext4", "/dev/root", False)])
    monkeypatch.setattr(procfs, "read_mount_tables", lambda: [(1, procfs.read_mounts("self"))])
    return tmp_path


def add_disk(sysfs: Path, path: str, attributes: dict[str, str]) -> Path:
    disk = sysfs / "devices" / path
    for name, value in {"size": "2048", "ro": "0", **attributes}.items():
        (disk / name).parent.mkdir(parents=True, exist_ok=True)
        (disk / name).write_text(f"{value}\n")
    (sysfs / "block" / disk.name).symlink_to(disk)
    return disk


def assemble(sysfs: Path, name: str, attributes: dict[str, str], *members: Path) -> Path:
    disk = add_disk(sysfs, f"virtual/block/{name}", attributes)
    (disk / "slaves").mkdir()
    for member in members:
        (disk / "slaves" / member.name).symlink_to(member)
    return disk


def remove_disk(sysfs: Path, disk: Path) -> None:
    (sysfs / "block" / disk.name).unlink()
    shutil.rmtree(disk)


@pytest.mark.parametrize(
    ("path", "attributes", "is_shared"),
    [
        ("pci0/ata2/host1/target1/block/sdb", {}, True),
        ("pci0/nvme/nvme0/nvme0n1", {"device/transport": "pcie"}, True),
        ("platform/host2/session1/target2/block/sdb", {}, True),
        ("pci0/host3/rport-3:0-0/target3/block/sdb", {}, True),
        ("pci0/host4/port-4:0/end_device-4:0/target4/block/sdb", {}, True),
        ("pci0/virtio2/block/vdb", {}, True),
        ("pci0/virtio2/block/vdb", {"ro": "1"}, False),
        ("pci0/ata3/block/sr0", {"device/type": "5"}, False),
        ("pci0/nvme/nvme0/nvme0c0n1", {"hidden": "1"}, False),
        ("virtual/block/drbd0", {}, True),
        ("virtual/block/nbd0", {}, True),
        ("virtual/block/nbd0", {"size": "0"}, False),
        ("virtual/block/unheard0", {}, True),
        ("virtual/block/zram0", {}, False),
    ],
)
def test_disk_counts_unless_it_is_known_to_be_local(
    sysfs: Path, path: str, attributes: dict[str, str], is_shared: bool
) -> None:
    disk = add_disk(sysfs, path, attributes)
    assert find_shared_storage() == [f"the disk /dev/{disk.name}"] * is_shared


@pytest.mark.parametrize("paths", [0, 2])
def test_multipath_map_counts_in_place_of_its_paths(sysfs: Path, paths: int) -> None:
    disks = [add_disk(sysfs, f"platform/host{number}/block/sd{'bc'[number]}", {}) for number in range(paths)]
    assemble(sysfs, "dm-2", {"dm/uuid": "LVM-x"}, assemble(sysfs, "dm-1", {"dm/uuid": "mpath-36001"}, *disks))
    assert find_shared_storage() == ["the disk /dev/dm-1"]


@pytest.mark.parametrize("name", ["dm-1", "md127", "bcache0"])
def test_assembled_disk_counts_once_it_has_lost_a_member(sysfs: Path, name: str) -> None:
    member = add_disk(sysfs, "platform/host2/block/sdb", {})
    disk = assemble(sysfs, name, {}, member)
    assert find_shared_storage() == ["the disk /dev/sdb"]
    remove_disk(sysfs, member)
    assert find_shared_storage() == [f"the disk /dev/{name}"]
    (disk / "slaves/sdb").unlink()
    assert find_shared_storage() == [f"the disk /dev/{name}"]


def test_disk_is_remembered_by_later_processes_until_the_next_boot(
    sysfs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = add_disk(sysfs, "platform/host2/block/sdb", {})
    assert SeenStorage(sysfs / "history").update() == ["the disk /dev/sdb"]
    remove_disk(sysfs, disk)
    assert SeenStorage(sysfs / "history").update() == ["the disk /dev/sdb, seen since the boot"]
    monkeypatch.setattr(shared_storage, "boot_id", lambda: "another boot")
    assert SeenStorage(sysfs / "history").update() == []


def test_disk_is_remembered_although_the_history_cannot_be_saved(sysfs: Path) -> None:
    seen, disk = SeenStorage(sysfs / "missing/history"), add_disk(sysfs, "platform/host2/block/sdb", {})
    seen.update()
    remove_disk(sysfs, disk)
    assert seen.update() == ["the disk /dev/sdb, seen since the boot"]


@pytest.mark.parametrize("target", ["0:57", "cifs-1", "9p-2"])
def test_file_system_that_was_never_seen_mounted_counts(sysfs: Path, target: str) -> None:
    (sysfs / "class/bdi" / target).mkdir()
    assert find_shared_storage() == [f"an unmounted file system ({target.partition('-')[0]})"]


def mount(monkeypatch: pytest.MonkeyPatch, *mounts: procfs.Mount) -> None:
    table = [*procfs.read_mounts("self"), *mounts]
    monkeypatch.setattr(procfs, "read_mounts", lambda _: table)


SHARE = procfs.Mount("0:57", "/", "/srv", "nfs4", "server:/", False)


@pytest.mark.parametrize(
    "filesystem", ["nfs", "nfs4", "cifs", "ceph", "gfs2", "ocfs2", "virtiofs", "9p", "fuse", "new"]
)
def test_writable_file_system_counts_unless_it_is_known_to_be_local(filesystem: str) -> None:
    share = SHARE._replace(filesystem=filesystem)
    mounts = (share, share._replace(is_read_only=True), share._replace(point="/proc/meminfo"))
    assert list(filter(shared_storage.is_shared, mounts)) == [share]


def test_read_only_share_hides_no_unmounted_one_of_its_type(sysfs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    read_only = SHARE._replace(filesystem="cifs", is_read_only=True)
    mount(monkeypatch, read_only, read_only._replace(point="/bound"))
    (sysfs / "class/bdi/cifs-1").mkdir()
    assert find_shared_storage() == []
    (sysfs / "class/bdi/cifs-2").mkdir()
    assert find_shared_storage() == ["an unmounted file system (cifs)"]


def test_mounts_of_all_namespaces_count_once(sysfs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for target in ("0:57", "cifs-1", "mtd-0"):
        (sysfs / "class/bdi" / target).mkdir()
    mount(monkeypatch, SHARE)
    foreign = [SHARE._replace(point="/bound"), SHARE._replace(device="0:58", filesystem="cifs")]
    monkeypatch.setattr(procfs, "read_mount_tables", lambda: [(1, [SHARE]), (2, foreign)])
    assert find_shared_storage() == ["/srv (nfs4)", "/srv (cifs)"]
    assert list(filter(shared_storage.is_local, ["/etc/a", "/srv/a", "relative"])) == ["/etc/a"]


@pytest.mark.parametrize("point", ["/", "/data"])
def test_only_the_disk_of_the_system_is_local(sysfs: Path, monkeypatch: pytest.MonkeyPatch, point: str) -> None:
    add_disk(sysfs, "platform/block/sdx", {})
    (sysfs / "class/block").symlink_to(sysfs / "block")
    mount(monkeypatch, procfs.Mount("0:30", "/", "/", "zfs", "pool/sdx", False))
    mount(monkeypatch, procfs.Mount("0:31", "/", point, "btrfs", "/dev/sdx", False))
    assert bool(find_shared_storage()) == (point != "/")


@pytest.mark.parametrize(("namespace", "count"), [("pid:[1]", 0), ("", 2)])
def test_only_a_container_may_ignore_a_single_disk(
    sysfs: Path, monkeypatch: pytest.MonkeyPatch, namespace: str, count: int
) -> None:
    monkeypatch.setattr(procfs, "read_link", lambda _: namespace)
    (sysfs / "dev/block/253:0").unlink()
    (sysfs / "class/bdi/0:57").mkdir()
    assert len(find_shared_storage()) == count
    add_disk(sysfs, "platform/block/sdb", {})
    assert "the disk /dev/sdb" in find_shared_storage()


def test_array_counts_if_any_of_its_disks_is_unknown(sysfs: Path) -> None:
    assemble(sysfs, "md0", {}, sysfs / "block/sda", sysfs / "block/gone")
    add_disk(sysfs, "virtual/block/md1", {})
    assert find_shared_storage() == ["the disk /dev/md0", "the disk /dev/md1"]


def test_history_is_written_only_after_a_change(sysfs: Path) -> None:
    SeenStorage(sysfs / "history").update()
    assert not (sysfs / "history").exists()


def test_raw_disks_are_all_that_have_a_cache_of_their_own(sysfs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mount(monkeypatch, SHARE, procfs.Mount("8:18", "/", "/data", "ext4", "/dev/sdb2", False))
    monkeypatch.setattr(os, "access", lambda path, _: path != "/dev/sdb3")
    add_disk(sysfs, "platform/block/sdb", {"sdb1/dev": "8:17", "sdb2/dev": "8:18", "sdb3/dev": "8:19"})
    for name, holder, attributes in (
        ("sdc", "md0", {"md/level": "raid1"}),
        ("sdd", "dm-1", {"dm/uuid": "LVM-x", "dm/name": "data"}),
        ("loop0", "dm-2", {"dm/uuid": "mpath-1"}),
    ):
        disk = add_disk(sysfs, f"platform/block/{name}", {"loop/backing_file": "/srv/image"})
        (disk / "holders").mkdir()
        (disk / "holders" / holder).symlink_to(assemble(sysfs, holder, attributes, disk))
    for number, file in enumerate(("/dev/sdb", "/srv/image", "/var/image"), 1):
        add_disk(sysfs, f"virtual/block/loop{number}", {"loop/backing_file": file})
    found = {disk.describe() for disk in shared_storage.list_raw_disks(procfs.read_mounts("self"))}
    assert found == {f"/dev/{it}" for it in ("sdb", "sdb1", "md0", "sdd", "mapper/data", "dm-2", "loop1", "loop2")}


@pytest.mark.parametrize("counts", ["", "3 0", "0 1"])
def test_only_writes_in_flight_count(tmp_path: Path, counts: str) -> None:
    (tmp_path / "inflight").write_text(counts)
    assert shared_storage.RawDisk(tmp_path).is_writing() == (counts == "0 1")


@pytest.mark.parametrize("obstacle", ["", "user", "hidden parent", "container", "hidden children"])
def test_rings_are_visible_only_to_root_on_the_host(monkeypatch: pytest.MonkeyPatch, obstacle: str) -> None:
    parent = SimpleNamespace(is_kernel_thread=obstacle != "container")
    monkeypatch.setattr(os, "geteuid", lambda: 1000 if obstacle == "user" else 0)
    monkeypatch.setattr(procfs, "read_process", lambda _: None if obstacle == "hidden parent" else parent)
    monkeypatch.setattr(procfs, "children", lambda _: [] if obstacle == "hidden children" else [9])
    assert shared_storage.can_see_rings() == (not obstacle)


@pytest.mark.parametrize(
    ("thread", "wchan", "may_end_ring"),
    [
        ("(kworker/u4:0+iou_exit) D", "0", True),
        ("(kworker/u4:0+events_unbound) D", "io_ring_exit_work", True),
        ("(kworker/u4:0+events_unbound) R", "flush_work", True),
        ("(kworker/u4:0+events_unbound) S", "0", True),
        ("(kworker/u4:0-writeback) R", "0", True),
        ("(kworker/u4:0+events_unbound) D", "flush_work", False),
        ("(kworker/u4:0-iou_exit) I", "worker_thread", False),
        ("(kworker/u4:0+writeback) R", "0", False),
        ("(ksoftirqd/0) R", "0", False),
    ],
)
def test_kernel_thread_whose_job_is_unknown_may_end_a_ring(
    monkeypatch: pytest.MonkeyPatch, thread: str, wchan: str, may_end_ring: bool
) -> None:
    files = {"/proc/9/stat": f"9 {thread} 2".encode(), "/proc/9/wchan": wchan.encode()}
    monkeypatch.setattr(procfs, "children", Mock(side_effect=[[8], [8, 9]]))  # the first list omits the thread
    monkeypatch.setattr(procfs, "read_file", files.get)
    assert shared_storage.is_any_ring_ending() == may_end_ring
