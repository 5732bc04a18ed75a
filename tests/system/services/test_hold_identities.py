"""The identities of holds on loop devices. Files stand in for what sysfs shows of other kinds of device."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from hacore.linux import shared_storage
from hacore.services.holds import make_hold
from hacore.services.holds.hold import Hold, Identity
from hacore.services.holds.luks_mapping import LuksMapping
from hacore.services.holds.lun import Lun
from hacore.services.holds.mount import MountHold
from hacore.services.stable_names import read_number
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop, run_command

pytestmark = needs("mkfs.ext4", "losetup", "/sbin/blkid", "/dev/loop-control")
UUID = "aaaaaaaa-0000-4000-8000-000000000000"
PATH_OF_MAP = {"slaves/sdb/device/wwid": "naa.6001"}


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    run_command("mkfs.ext4", "-q", "-U", UUID, tmp_path / "image", "16M")
    with attach_loop(tmp_path / "image") as device:
        yield device


def identify(hold: Hold, home: Path) -> set[Identity]:
    return hold.identify("disk:shop", home)


def write_attributes(sysfs: Path, disk: str, attributes: Mapping[str, str]) -> None:
    for name, value in attributes.items():
        file = sysfs / "dev/block" / read_number(disk) / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{value}\n")


@pytest.mark.parametrize(
    ("attributes", "key"),
    [
        ({"device/wwid": "naa.6001"}, "WWID=naa.6001"),
        ({"wwid": "eui.0025"}, "WWID=eui.0025"),
        ({"serial": "shop"}, "SERIAL=shop"),
        ({"loop/backing_file": "/nas/shop.img"}, "IMAGE=/nas/shop.img"),
        ({"dm/uuid": "mpath-36001", **PATH_OF_MAP}, "WWID=naa.6001"),
        ({"dm/uuid": "CRYPT-LUKS2-0b1c-vault", **PATH_OF_MAP}, "WWID=naa.6001"),
        ({"dm/uuid": "LVM-Ab12", **PATH_OF_MAP}, "LV_UUID=Ab12"),
        ({"md/uuid": "0b1c-2d3e", **PATH_OF_MAP}, "MD_UUID=0b1c-2d3e"),
    ],
)
def test_device_has_the_same_key_for_each_use(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk: str, attributes: dict[str, str], key: str
) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path)
    write_attributes(tmp_path, disk, attributes)
    assert identify(MountHold(disk, "/srv"), tmp_path) == {Identity(key, UUID)}
    assert identify(Lun(disk), tmp_path) == {Identity(key)}
    assert identify(LuksMapping("vault", disk), tmp_path) == {Identity(key)}


def test_disk_below_a_replica_does_not_count(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk: str) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path)
    write_attributes(tmp_path, disk, PATH_OF_MAP)
    assert identify(MountHold(disk, "/srv"), tmp_path) == {Identity(f"UUID={UUID}", UUID)}


@pytest.fixture
def nameless_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk: str) -> str:
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path)
    write_attributes(tmp_path, disk, {"device/wwid": "t10.QEMU    QEMU HARDDISK   drive-scsi1"})
    return disk


def test_only_a_mount_is_identified_by_the_content(tmp_path: Path, nameless_disk: str) -> None:
    disk = nameless_disk
    assert identify(MountHold(disk, "/srv"), tmp_path) == {Identity(f"UUID={UUID}", UUID)}
    assert identify(Lun(disk), tmp_path) == set()
    assert identify(LuksMapping("vault", disk), tmp_path) == set()


def test_blank_disk_is_seen_without_a_key(tmp_path: Path, nameless_disk: str) -> None:
    run_command("wipefs", "--all", "--quiet", nameless_disk)
    assert identify(MountHold(nameless_disk, "/srv"), tmp_path) == {Identity("")}


def test_missing_disks_shares_and_files_have_no_identity(tmp_path: Path) -> None:
    mounts = [MountHold(source, "/srv") for source in ("/dev/absent", "nas:/shop", str(tmp_path))]
    for hold in (*mounts, Lun("/dev/absent"), Lun(str(tmp_path)), make_hold("luks:absent")):
        assert identify(hold, tmp_path) == set()


@in_own_namespaces
def test_declared_mount_has_the_identity_of_the_disk_that_is_mounted(tmp_path: Path, disk: str) -> None:
    hold = make_hold(f"mount:{tmp_path}/data")
    assert identify(hold, tmp_path) == set()
    run_shell(f"mkdir {tmp_path}/data; mount {disk} {tmp_path}/data")
    assert identify(hold, tmp_path) == {Identity(f"IMAGE={tmp_path}/image", UUID)}


@needs("addpart", "delpart")
@in_own_namespaces
def test_partition_is_identified_by_its_entry_and_its_disk(tmp_path: Path) -> None:
    first_sector = 2048
    sectors = 16384
    with (tmp_path / "image").open("wb") as image:  # a table of DOS with one partition of Linux
        image.write(struct.pack("<440xI6xB3xII48xH", 0x0B1C2D3E, 0x83, first_sector, sectors, 0xAA55))
        image.truncate((first_sector + sectors) * 512)
    with attach_loop(tmp_path / "image") as disk:
        partition = f"{disk}p1"
        key = f"PARTUUID=0b1c2d3e-01 IMAGE={tmp_path}/image"
        run_shell(f"cd {tmp_path}; mkdir dev; mount -t tmpfs tmpfs dev; cp -a /dev/null /dev/urandom {disk} dev")
        run_shell(f"mount --bind {tmp_path}/dev /dev; addpart {disk} 1 {first_sector} {sectors}")
        try:
            number = Path("/sys/class/block", Path(partition).name, "dev").read_text().strip()
            run_shell(f"mknod {partition} b {number.replace(':', ' ')}; mkfs.ext4 -q -U {UUID} {partition}")
            assert identify(MountHold(partition, "/srv"), tmp_path) == {Identity(key, UUID)}
            assert identify(Lun(partition), tmp_path) == {Identity(key)}
            # The table is the content of the whole disk.
            assert identify(Lun(disk), tmp_path) == {Identity(f"IMAGE={tmp_path}/image")}
            run_shell(f"printf '\\1CD001\\1' | dd of={partition} bs=1 seek=32768 conv=fsync status=none")  # ISO 9660
            assert identify(Lun(partition), tmp_path) == {Identity(key)}
        finally:
            run_command("delpart", disk, "1")
