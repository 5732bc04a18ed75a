"""Which units get the start condition of a disk, on a node that does not see the disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.services.holds import boot_mounts
from hacore.services.unit import start_condition
from hacore.services.unit.mount_conditions import ManagedMount, list_covered, list_managed_mounts

HOME = Path("/var/lib/hacore")
VOLUME = ManagedMount("/dev/files/data", "/srv/data")


@pytest.fixture(autouse=True)
def fstab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(boot_mounts, "FSTAB", tmp_path / "fstab")
    monkeypatch.setattr(boot_mounts, "UNIT_DIRECTORIES", (tmp_path,))
    monkeypatch.setattr(start_condition, "UNIT_DIRECTORY", tmp_path)
    return tmp_path / "fstab"


def list_mount_units(mount: ManagedMount, *earlier: str) -> list[str]:
    return [unit for unit in list_covered("disk:a", HOME, [mount], earlier) if unit.endswith("mount")]


@pytest.mark.parametrize(
    ("lines", "units"),
    [
        ("", ["srv-data.mount"]),
        ("/dev/mapper/files-data /srv/x\\040y xfs x-systemd.automount", [r"srv-x\x20y.automount", r"srv-x\x20y.mount"]),
        ("UUID=12ab /srv/data/ ext4\nUUID=12AB /srv/again ext4\nUUID=34 /srv/other ext4", ["srv-again.mount"]),
        (
            "UUID=12ab /srv/data ext4\n/srv/data/a /srv/a none bind\n/srv/a /srv/b none bind",
            ["srv-a.mount", "srv-b.mount"],
        ),
    ],
)
def test_other_names_and_directories_are_covered(fstab: Path, lines: str, units: list[str]) -> None:
    fstab.write_text(lines)
    assert set(list_mount_units(VOLUME)) == {"srv-data.mount", *units}


@pytest.mark.parametrize("line", ["nas:/data /srv/data nfs", "/dev/x /srv/data gfs2", "/dev/files/data /var ext4"])
def test_shares_and_the_disks_of_the_system_are_left_alone(fstab: Path, line: str) -> None:
    fstab.write_text(line)
    assert list_mount_units(VOLUME) == []


def test_unit_keeps_its_condition_while_the_disk_is_gone(fstab: Path) -> None:
    fstab.write_text("UUID=12ab /srv/again ext4")
    assert list_mount_units(VOLUME, "srv-again.mount") == ["srv-again.mount", "srv-data.mount"]


def test_unstable_name_shows_no_other_directory(fstab: Path) -> None:
    fstab.write_text("/dev/sdb /home ext4")
    assert list_mount_units(ManagedMount("/dev/sdb", "/srv/data")) == ["srv-data.mount"]


@pytest.mark.parametrize(
    "parameters",
    [{"device": "nas:/a"}, {"device": "/srv/a", "options": "bind"}, {"device": "/dev/a", "fstype": "gfs2"}],
)
def test_agent_has_no_condition_for_what_many_nodes_may_mount(parameters: dict[str, str]) -> None:
    config = {"agent": "heartbeat:Filesystem", "parameters": {"directory": "/srv/data", **parameters}}
    assert list_managed_mounts("ocf:a", config, ()) == []


def test_enabled_unit_with_the_condition_is_no_starter(tmp_path: Path) -> None:
    (tmp_path / "srv-data.mount").write_text("[Mount]\nWhat=/dev/files/data")
    (tmp_path / "multi-user.target.wants").mkdir()
    (tmp_path / "multi-user.target.wants/srv-data.mount").touch()
    assert boot_mounts.list_boot_mounts()
    start_condition.write("srv-data.mount", start_condition.name_mount_owner("disk:a"))
    assert not boot_mounts.list_boot_mounts()
