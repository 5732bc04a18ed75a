"""The disk of a service on real nodes. These share their mounts, so the disk comes back on the same node."""

import os
from contextlib import closing
from pathlib import Path

from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.disk_faults import shut_file_system_down
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop

SID = "proc:shop"
LINK = "/dev/shm/disks/by-id/shop"


@needs("mkfs.ext4", "/dev/loop-control", "/etc/fstab")
@in_own_namespaces
def test_failed_disk_is_mounted_again_in_spite_of_a_warning_about_fstab(tmp_path: Path) -> None:
    point = tmp_path / "shop"
    starts = point / "starts"
    run_shell(f"cd {tmp_path}; mkfs.ext4 -q disk 16M; echo {LINK} {point} ext4 defaults > fstab")
    run_shell(f"mount --bind {tmp_path}/fstab /etc/fstab; mount -t tmpfs tmpfs /dev/shm")
    config = {"command": f"echo start >> {starts}; sync -f {starts}; exec sleep 1000", "+disk": [f"{LINK}:{point}"]}

    def count_starts() -> int:
        try:
            return len(starts.read_text().split())
        except OSError:
            return 0

    with attach_loop(tmp_path / "disk") as device, closing(ProcessCluster(tmp_path)) as cluster:
        Path(LINK).parent.mkdir(parents=True)
        Path(LINK).symlink_to(device)
        cluster.configure({SID: Resource("node1", config=config)})
        cluster.bring_up()
        cluster.wait_for_start(SID)
        cluster.wait_for_warning(WarningCode.BOOT_STARTER, SID, "/etc/fstab")
        run_shell(f"sync -f {starts}")
        shut_file_system_down(Path(device), os.getpid())
        cluster.wait_for("the next start", lambda: count_starts() == 2)
        cluster.operator.stop(SID)
        assert not point.is_mount()
