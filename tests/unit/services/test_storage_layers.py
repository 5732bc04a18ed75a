"""LVM, LUKS, RAID and LIO, with files for the kernel's and a script for lvm. tests/system/vm has the real ones."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hacore.linux import shared_storage
from hacore.services.disk import layer
from hacore.services.disk.logical_volume import LogicalVolume
from hacore.services.holds import check_starters, find_held, luks_mapping, lun, make_hold, raid_array
from hacore.services.holds.hold import Identity
from hacore.services.holds.lun import Lun
from hacore.services.holds.volume_group import VolumeGroup
from tests.support.service_handle import ServiceHandle, fails, open_local

SID = "disk:shop"
DEVICE = "dm-9999"
"""No machine has it, so that the test opens no real disk."""
VOLUME = "uuid|{owner}|{missing}||{automatic}|shop||1|0"
LVM = f"""#!/bin/sh
cd "$(dirname "$0")"
echo "$*" >> calls
case "$*" in
    lvs*) cat volumes ;;
    vgs*) cat uuids ;;
    systemid) echo "system ID: node1" ;;
    "lvchange --nohints --activate y"*) cp -r inactive/{DEVICE} block ;;
    "lvchange --nohints --activate n"*) [ ! -e lost ] && {{ [ -e stuck ] || rm -r block/{DEVICE}; }} ;;
    "remove files-shop") rm -r block/{DEVICE} ;;
esac
"""


class Machine:
    """A directory that is sysfs and /etc, and has the programs. The files ``lost`` and ``stuck`` are faults of lvm."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.service: ServiceHandle = open_local(path, SID, {"disk": "/dev/files/shop"})
        (path / "block").mkdir()
        self.add_device("files-shop", "LVM-1", f"inactive/{DEVICE}")
        self.set_volume()

    def add_device(self, name: str, uuid: str, directory: str = f"block/{DEVICE}") -> None:
        self.write(f"{directory}/dm/name", name)
        self.write(f"{directory}/dm/uuid", uuid)

    def set_volume(self, owner: str = "", missing: int = 0, automatic: int = 0) -> None:
        self.write("volumes", VOLUME.format(owner=owner, missing=missing, automatic=automatic))

    def write(self, name: str, line: str = "") -> None:
        (self.path / name).parent.mkdir(parents=True, exist_ok=True)
        (self.path / name).write_text(f"{line}\n")

    def activate(self) -> None:
        LogicalVolume(SID, self.path, "files", "shop").start(60)

    @property
    def is_active(self) -> bool:
        return (self.path / "block" / DEVICE).exists()


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Machine:
    for program in ("lvm", "dmsetup", "mdadm"):
        (tmp_path / program).write_text(LVM)
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path)
    monkeypatch.setattr(luks_mapping, "CRYPTTAB", tmp_path / "crypttab")
    monkeypatch.setattr(raid_array, "MDADM_FILES", (tmp_path / "mdadm.conf",))
    monkeypatch.setattr(lun, "BACKSTORES", tmp_path / "backstores")
    monkeypatch.setattr(lun, "SAVED_CONFIGURATIONS", (tmp_path / "saveconfig.json",))
    monkeypatch.setattr(layer, "KILL_WAIT_S", 0.0)
    return Machine(tmp_path)


def test_volume_is_a_copy_until_it_is_stopped(machine: Machine) -> None:
    assert not machine.service("probe_copy")
    machine.activate()
    assert machine.service("probe_copy")
    assert list(find_held(["vg:files", "vg:other"])) == ["vg:files"]
    with fails("the volume files/shop has failed"):  # its device cannot be opened
        machine.service.probe()
    machine.service.stop(0)
    assert not machine.is_active


def test_active_volume_is_a_copy_although_it_is_not_mounted(machine: Machine) -> None:
    service = machine.service.with_settings(disk=f"/dev/files/shop:{machine.path}/data")
    assert not service("probe_copy")
    machine.activate()
    assert service("probe_copy")


def test_start_takes_the_group_from_its_owner_and_needs_all_disks(machine: Machine) -> None:
    machine.set_volume(owner="node2")
    machine.activate()
    takeover, activation = (machine.path / "calls").read_text().splitlines()[-2:]
    assert takeover.endswith("--systemid node1 files")
    assert "--activationmode complete" in activation


def test_group_that_lacks_a_disk_is_not_activated(machine: Machine) -> None:
    machine.set_volume(missing=1)
    with fails("lacks disks"):
        machine.activate()
    assert not machine.is_active


def test_volume_that_stays_active_fails_the_stop(machine: Machine) -> None:
    machine.activate()
    machine.write("stuck")
    with fails("files-shop is active"):
        machine.service("stop", 0)


def test_hidden_device_of_a_volume_has_not_ended(machine: Machine) -> None:
    machine.add_device("files-pool_tmeta", "LVM-1")
    assert sorted(find_held(["vg:files", "thinpool:files"])) == ["thinpool:files", "vg:files"]
    with fails("files-pool_tmeta is active"):
        machine.service.probe()


def test_volume_of_a_lost_disk_is_removed_unless_it_is_exported(machine: Machine) -> None:
    machine.activate()
    machine.write("lost")
    machine.write("backstores/iblock_0/shop/udev_path", f"/dev/{DEVICE}")
    with fails("is the backstore shop of LIO"):
        machine.service("stop", 0)
    machine.write("backstores/iblock_0/shop/udev_path", "/dev/other")
    machine.service.stop(0)
    assert not machine.is_active


@pytest.mark.parametrize("name", ["vg:files", "thinpool:files"])
@pytest.mark.parametrize("uuids", [[], ["a-1"], ["a-1", "b-2"]])
def test_each_group_with_the_name_is_identified(machine: Machine, name: str, uuids: list[str]) -> None:
    machine.write("uuids", "\n".join(f"  {uuid}" for uuid in uuids))
    assert make_hold(name).identify(SID, machine.path) == {Identity(f"VG_UUID={uuid}", uuid) for uuid in uuids}


@pytest.mark.parametrize("automatic", [0, 1])
def test_autoactivation_is_a_starter(machine: Machine, automatic: int) -> None:
    machine.set_volume(automatic=automatic)
    assert len(VolumeGroup("files").check_starters(SID).found) == automatic


@pytest.mark.parametrize(("uuid", "held"), [("CRYPT-1", ["luks:vault"]), ("mpath-1", [])])
def test_open_luks_device_is_held(machine: Machine, uuid: str, held: list[str]) -> None:
    machine.add_device("vault", uuid)
    assert list(find_held(["luks:vault", "luks:other"])) == held


@pytest.mark.parametrize(
    ("line", "is_starter"),
    [
        ("vault /dev/absent", True),
        ("vault /dev/absent none luks,nofail", True),
        ("vault /dev/absent none luks,noauto", False),
        ("#vault /dev/absent", False),
        ("other /dev/absent", False),
    ],
)
def test_line_of_crypttab_is_a_starter(machine: Machine, line: str, is_starter: bool) -> None:
    machine.write("crypttab", line)
    assert bool(check_starters(["luks:vault"]).found) == is_starter


def test_saved_export_is_a_starter(machine: Machine) -> None:
    machine.write("saveconfig.json", '{"storage_objects": [{"dev": "/srv/image"}]}')
    assert Lun("/srv/image").check_starters(SID).found
    assert not Lun("/srv/other").check_starters(SID).found


@pytest.mark.parametrize(
    ("settings", "is_starter"),
    [
        ("", True),
        ("AUTO -all", False),
        ("AUTO +1.x -all", True),
        ("AUTO -all\nARRAY /dev/md0\n  UUID=0b1c:2d3e", True),
        ("AUTO -all\nARRAY /dev/md1 UUID=ffff:ffff", False),
        ("ARRAY <ignore> UUID=0b1c:2d3e", False),
    ],
)
def test_array_that_udev_assembles_is_a_starter(machine: Machine, settings: str, is_starter: bool) -> None:
    machine.write("mdadm.conf", settings)
    machine.write("agent.conf", "ARRAY /dev/md0 UUID=0b1c:2d3e")
    machine.write("block/md0/md/uuid", "0b1c-2d3e")
    assert bool(raid_array.check_arrays_below("/dev/md0").found) == is_starter
    assert bool(raid_array.check_arrays_in_file("auto", str(machine.path / "agent.conf")).found) == is_starter


def test_other_volume_of_the_group_is_left_alone_and_fails_the_stop(machine: Machine) -> None:
    machine.activate()
    machine.add_device("files-mail", "LVM-2", "block/dm-9998")
    with fails("files-mail is active"):
        machine.service.stop(0)
    assert (machine.path / "calls").read_text().splitlines()[-1].endswith("--activate n files/shop")
