"""A disk that an automounter mounts for a service is a late mount, because the next node would mount it, too."""

from pathlib import Path

import pytest

from hacore.core.operations.driver import Part
from hacore.core.operations.footprints import Footprints
from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.services.footprint import LocalSideEffects

APP = Part("proc:app", {})


@pytest.fixture
def mounts(monkeypatch: pytest.MonkeyPatch) -> list[Mount]:
    table = [Mount("8:1", "/", "/", "ext4", "/dev/sda1", False)]
    monkeypatch.setattr(procfs, "read_own_mounts", lambda: table)
    return table


def automount(point: str, filesystem: str = "ext4", source: str = "/dev/sdb") -> list[Mount]:
    return [
        Mount("0:40", "/", point, "autofs", "systemd-1", False),
        Mount("8:16", "/", point, filesystem, source, False),
    ]


def start(home: Path) -> Footprints:
    footprints = Footprints(LocalSideEffects(home))
    footprints.record_start(APP, (), is_watched=True)
    return footprints


def test_automounted_disk_is_a_late_mount(tmp_path: Path, mounts: list[Mount]) -> None:
    footprints = start(tmp_path)
    mounts += automount("/srv/app")
    assert footprints.list_late_mounts([APP]) == ("mount:/srv/app",)


def test_automount_from_before_the_start_is_none(tmp_path: Path, mounts: list[Mount]) -> None:
    mounts += automount("/srv/app")
    assert not start(tmp_path).list_late_mounts([APP])


@pytest.mark.parametrize(
    "other", [automount("/srv/app", "nfs4", "files:/app"), automount("/efi", "vfat"), automount("/boot")]
)
def test_share_or_boot_partition_is_none(tmp_path: Path, mounts: list[Mount], other: list[Mount]) -> None:
    footprints = start(tmp_path)
    mounts += other
    assert not footprints.list_late_mounts([APP])
