"""The stable names of real loop devices. Links and a copy of sysfs stand in for udev and for the layers of storage."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec import Struct

from hacore.core.documents.disk_names import UnstableName
from hacore.linux import shared_storage
from hacore.services import stable_names
from hacore.services.stable_names import list_names_in_use, list_names_of_device
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop

pytestmark = needs("mkfs.ext4", "losetup", "/sbin/blkid", "/dev/loop-control")
UUIDS = [f"{digit * 8}-0000-4000-8000-000000000000" for digit in "12"]


def make_image(directory: Path, uuid: str) -> Path:
    run_shell(f"mkfs.ext4 -q -U {uuid} {directory / uuid} 8M")
    return directory / uuid


class Storage(Struct):
    """A loop device that has udev's links by UUID and by id, and whose place in sysfs a test chooses."""

    root: Path
    device: str

    def add_block(self, name: str, mapped_name: str = "", mapped_uuid: str = "") -> Path:
        (block := self.root / "sys/devices" / name).mkdir(parents=True)
        (block / "holders").mkdir()
        if mapped_name:
            (block / "dm").mkdir()
            (block / "dm/name").write_text(mapped_name)
            (block / "dm/uuid").write_text(mapped_uuid)
        return block

    def list_names(self, block: Path, holder: Path | None = None) -> list[str]:
        number = Path(self.device).stat().st_rdev
        (links := self.root / "sys/dev/block").mkdir(parents=True)
        (links / f"{os.major(number)}:{os.minor(number)}").symlink_to(block)
        if holder:
            (block / "holders" / holder.name).symlink_to(holder)
        names = list_names_of_device(UnstableName(self.device, (), self.device, "/srv"))
        return [name.removeprefix(str(self.root)) for name in names]


@pytest.fixture
def storage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Storage]:
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path / "sys")
    monkeypatch.setattr(stable_names, "DEV", tmp_path / "dev")
    with attach_loop(make_image(tmp_path, UUIDS[0])) as device:
        for name in ("disk/by-uuid/1", "disk/by-id/own", "disk/by-path/slot", "sdb"):
            (tmp_path / "dev" / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / "dev" / name).symlink_to(device)
        yield Storage(tmp_path, device)


def test_plain_disk_is_named_by_its_uuid(storage: Storage) -> None:
    assert storage.list_names(storage.add_block("sdb")) == ["/dev/disk/by-uuid/1", "/dev/disk/by-id/own"]


@pytest.mark.parametrize(
    ("block", "best"),
    [
        (["dm-0", "shop-data", "LVM-1"], "/dev/mapper/shop-data"),
        (["dm-0", "mpatha", "mpath-1"], "/dev/disk/by-id/dm-uuid-mpath-1"),
        (["dm-1", "mpatha-part1", "part1-mpath-1"], "/dev/disk/by-id/dm-uuid-part1-mpath-1"),
        (["drbd0"], "/dev/drbd0"),
        (["md127"], "/dev/disk/by-id/own"),
    ],
)
def test_layer_is_not_named_by_the_uuid_that_its_disks_have_too(storage: Storage, block: list[str], best: str) -> None:
    assert storage.list_names(storage.add_block(*block))[0] == best


@pytest.mark.parametrize(
    ("holder", "names"),
    [
        (["dm-0", "mpatha", "mpath-1"], ["/dev/disk/by-id/dm-uuid-mpath-1"]),
        (["dm-0", "shop", "mpath-1"], ["/dev/disk/by-id/dm-uuid-mpath-1", "/dev/mapper/shop"]),
        (["drbd0"], ["/dev/drbd0"]),
        (["dm-0", "shop-data", "LVM-1"], ["/dev/disk/by-id/own"]),
        (["md127"], ["/dev/disk/by-id/own"]),
    ],
)
def test_disk_below_a_layer_gets_no_uuid(storage: Storage, holder: list[str], names: list[str]) -> None:
    assert storage.list_names(storage.add_block("sdb"), storage.add_block(*holder)) == names


def test_partition_of_one_path_gets_no_name(storage: Storage) -> None:
    (storage.add_block("sdb") / "holders/dm-0").symlink_to(storage.add_block("dm-0", "mpatha", "mpath-1"))
    partition = storage.add_block("sdb/sdb1")
    (partition / "partition").touch()
    assert storage.list_names(partition) == []


@in_own_namespaces
def test_mount_counts_although_its_name_means_another_disk_by_now(tmp_path: Path) -> None:
    with attach_loop(make_image(tmp_path, UUIDS[0])) as mounted, attach_loop(make_image(tmp_path, UUIDS[1])) as other:
        found = UnstableName(other, (), other, f"{tmp_path}/link/")
        run_shell(f"cd {tmp_path}; mkdir mnt; ln -s mnt link")
        assert list_names_in_use(found) == []
        run_shell(f"mount {mounted} {tmp_path}/mnt")
        assert list_names_in_use(found)[0].endswith(UUIDS[0])
        assert list_names_of_device(found)[0].endswith(UUIDS[1])
        run_shell(f"umount {tmp_path}/mnt")
