"""The search for RAID arrays below a volume group, with the real lvm. Nothing is activated."""

from pathlib import Path

import pytest

from hacore.core.operations.driver import Starters
from hacore.services.holds import raid_array
from hacore.services.holds.volume_group import VolumeGroup
from tests.support.needs import needs
from tests.support.processes import attach_loop, run_command

LINEAR = 'type = "striped"\nstripe_count = 1\nstripes = ["pv0", {}]'
SEGMENTS = {
    "pool": 'type = "thin-pool"\nmetadata = "pool_tmeta"\npool = "pool_tdata"\ntransaction_id = 1\nchunk_size = 128',
    "data": 'type = "thin"\nthin_pool = "pool"\ntransaction_id = 0\ndevice_id = 1',
    "pool_tmeta": LINEAR.format(0),
    "pool_tdata": LINEAR.format(2),
}


def describe_volumes() -> str:
    """Return a thin volume in the format of LVM's backups. lvcreate would need the device mapper."""
    lines = ["logical_volumes {"]
    for number, (name, segment) in enumerate(SEGMENTS.items()):
        status = '["READ", "WRITE"]' if "_" in name else '["READ", "WRITE", "VISIBLE"]'
        lines += [f"{name} {{", f'id = "{str(number) * 32}"', f"status = {status}", "segment_count = 1"]
        lines += ["segment1 {", "start_extent = 0", "extent_count = 2", segment, "}", "}"]
    return "\n".join([*lines, "}"])


@pytest.mark.thorough
@needs("lvm", "losetup", "/dev/loop-control")
def test_disk_below_a_thin_volume_is_searched(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    run_command("truncate", "--size", "64M", tmp_path / "disk")
    monkeypatch.setenv("LVM_SYSTEM_DIR", str(tmp_path))
    monkeypatch.setattr(raid_array, "check_arrays_below", lambda path: Starters((path,)))
    with attach_loop(tmp_path / "disk") as disk:
        devices = f'devices {{ global_filter = ["a|^{disk}$|", "r|.*|"] use_devicesfile = 0 }}'
        (tmp_path / "lvm.conf").write_text(f"global {{ activation = 0 }}\n{devices}\n")
        backup = tmp_path / "backup.txt"
        run_command("lvm", "vgcreate", "--setautoactivation", "n", "shared", disk)
        run_command("lvm", "vgcfgbackup", "--file", backup, "shared")
        backup.write_text(
            backup.read_text().replace("physical_volumes {", f"{describe_volumes()}\nphysical_volumes {{")
        )
        run_command("lvm", "vgcfgrestore", "--force", "--yes", "--file", backup, "shared")
        assert VolumeGroup("shared", "data").check_starters("disk:data").found == (disk,)
