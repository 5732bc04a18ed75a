"""Which storage counts as shared: real mounts, and disks as sysfs shows them."""

import shutil
import subprocess
from pathlib import Path

import pytest

from hacore.linux import procfs, shared_storage
from hacore.linux.shared_storage import SeenStorage, SharedStorage
from tests.support.file_server import mount_file_server
from tests.support.needs import needs_fuse
from tests.support.own_namespaces import in_own_namespaces, run_shell


def describe(search: SharedStorage) -> list[str]:
    return [storage.description for storage in search.find()]


@needs_fuse
@in_own_namespaces
def test_unknown_file_system_counts_wherever_it_is_still_in_use(tmp_path: Path) -> None:
    search, share = SharedStorage(), tmp_path / "share"
    run_shell(f"mount -t tmpfs tmpfs {tmp_path}")
    assert describe(search) == []
    mount_file_server(share)
    run_shell(f"mount -i -o remount,bind,ro {share}")  # other mounts of it may be writable
    assert search.find() == [(f"{share} (fuse.server)", str(share))]

    pipe = subprocess.PIPE
    seen = SeenStorage(tmp_path / "history")
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", "echo; cat"], stdin=pipe, stdout=pipe) as container:
        assert container.stdout
        container.stdout.readline()
        run_shell(f"umount --lazy {share}")
        assert search.find() == [(f"{share} (fuse.server)", "")]
        assert seen.update() == [f"{share} (fuse.server)"]
    assert seen.update() == [f"{share} (fuse.server), seen since the boot"]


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
    assert describe(SharedStorage()) == [f"the disk /dev/{disk.name}"] * is_shared


@pytest.mark.parametrize("paths", [0, 2])
def test_multipath_map_counts_in_place_of_its_paths(sysfs: Path, paths: int) -> None:
    disks = [add_disk(sysfs, f"platform/host{number}/block/sd{'bc'[number]}", {}) for number in range(paths)]
    assemble(sysfs, "dm-2", {"dm/uuid": "LVM-x"}, assemble(sysfs, "dm-1", {"dm/uuid": "mpath-36001"}, *disks))
    assert SharedStorage().find() == [("the disk /dev/dm-1", "/dev/dm-1")]


@pytest.mark.parametrize("name", ["dm-1", "md127", "bcache0"])
def test_assembled_disk_counts_once_it_has_lost_a_member(sysfs: Path, name: str) -> None:
    member = add_disk(sysfs, "platform/host2/block/sdb", {})
    disk = assemble(sysfs, name, {}, member)
    assert describe(SharedStorage()) == ["the disk /dev/sdb"]
    remove_disk(sysfs, member)
    assert describe(SharedStorage()) == [f"the disk /dev/{name}"]
    (disk / "slaves/sdb").unlink()
    assert describe(SharedStorage()) == [f"the disk /dev/{name}"]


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
    assert describe(SharedStorage()) == [f"the unmounted file system {target}"]
