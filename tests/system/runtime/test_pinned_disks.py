"""The warning of a pinned disk predicts what the kernel does when the disk is unmounted."""

import os
import subprocess

import pytest

from hacore.linux import procfs
from hacore.node.reporter.inspections.pinned_disks import find_pins
from tests.support.own_namespaces import in_own_namespaces, run_shell

NEIGHBORS = {
    "a private copy": ("private", "true", True),
    "a slave, as with PrivateTmp=": ("slave", "true", False),
    "a peer": ("unchanged", "true", False),
    "a private volume of the directory above": ("slave", "mount --rbind --make-rprivate /srv /mnt", True),
    "such a volume with rslave": ("slave", "mount --rbind --make-rslave /srv /mnt", False),
    "a volume of the disk itself": ("slave", "mount --bind /srv/disk /mnt", True),
    "a namespace without the disk": ("private", "umount /srv/disk", False),
}


@pytest.mark.parametrize(("propagation", "script", "is_pinned"), NEIGHBORS.values(), ids=NEIGHBORS)
@in_own_namespaces
def test_pin_is_found_if_the_disk_would_stay_mounted(propagation, script, is_pinned):
    run_shell("mount -t tmpfs srv /srv; mount --make-shared /srv; mkdir /srv/disk; mount -t tmpfs disk /srv/disk")
    command = ["unshare", "--mount", f"--propagation={propagation}", "sh", "-ec", f"{script}; echo; cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as neighbor:
        assert neighbor.stdout.readline()
        tables = dict(procfs.read_mount_tables())
        own = tables.pop(os.getpid())
        disk = procfs.find_mount("/srv/disk", own)
        assert [*find_pins(disk, own, tables)] == [neighbor.pid] * is_pinned
        run_shell("umount /srv/disk")
        assert any(mount.device == disk.device for mount in procfs.read_mounts(neighbor.pid)) == is_pinned
