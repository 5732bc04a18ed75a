"""What `hacore doctor` predicts of shared LVM volumes and RAID arrays, and what the real udev, lvm2 and mdadm do.

User-mode Linux runs this file as its guest, on this machine's files and Debian's three packages, without systemd.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.machine.shared_volumes import find_autoactivation
from hacore.core.operations.driver import Part
from tests.support.etcd.releases import BUILD_DIR
from tests.support.needs import needs
from tests.support.own_namespaces import run_shell
from tests.support.processes import run_captured
from tests.support.repository import ROOT

DEBIAN = BUILD_DIR.with_name("drbd")
KERNEL = DEBIAN / "usr/bin/linux.uml"
PACKAGES = BUILD_DIR.with_name("volumes")

pytestmark = [pytest.mark.vm, pytest.mark.timeout(1800), needs(str(KERNEL), str(PACKAGES), "dpkg", "insmod")]

INIT = """#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin SYSTEMD_IGNORE_CHROOT=1
mount -t proc proc /proc
for module in fs/overlayfs/overlay drivers/md/dm-mod drivers/md/md-mod drivers/md/raid1
do insmod {debian}/usr/lib/uml/modules/*/kernel/$module.ko; done
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
for package in {path}/*.deb; do dpkg --fsys-tarfile $package | tar -x --keep-directory-symlink -C /mnt/root; done
for mount in proc:proc sysfs:sys devtmpfs:dev tmpfs:run; do mount -t ${{mount%:*}} none /mnt/root/${{mount#*:}}; done
chroot /mnt/root sh -c 'cd {project} && {python} -m tests.system.vm.test_autoactivation'
sleep 1
"""
SETUP = """
/lib/systemd/systemd-udevd --daemon
vgcreate shared /dev/ubda; lvcreate -y -L 4M -n data shared
mkfs.ext4 -q -L data /dev/shared/data; udevadm trigger -w -s block
mdadm --create /dev/md0 --run --level 1 --raid-devices 2 --metadata 1.2 --assume-clean /dev/ubdb /dev/ubdc
mdadm --detail --scan > /etc/shared.conf
mkdir -p /etc/mdadm/mdadm.conf.d
"""
LVM = {"agent": "heartbeat:LVM-activate", "parameters": {"vgname": "shared", "vg_access_mode": "system_id"}}
LVM_RESET = """
: > /etc/lvm/lvmlocal.conf
vgchange --setautoactivation y shared || true  # each of these fails if it changes nothing
lvchange --setautoactivation y shared/data || true
lvchange --setactivationskip n shared/data || true
"""
LVM_EVENT = "vgchange -an shared || true; udevadm settle; rm -rf /run/lvm/*_online; udevadm trigger -w -c add /dev/ubda"
RAID = {"agent": "heartbeat:mdraid", "parameters": {"md_dev": "/dev/md0", "mdadm_conf": "/etc/shared.conf"}}
RAID_RESET = "rm -f /etc/mdadm/mdadm.conf.d/*; : > /etc/mdadm/mdadm.conf"
RAID_EVENT = "udevadm settle; mdadm --stop --scan || true; udevadm trigger -w -c add /dev/ubdb /dev/ubdc"


def set_lvm(section: str, setting: str) -> str:
    return f"printf '{section} {{\\n{setting}\\n}}\\n' > /etc/lvm/lvmlocal.conf"


def set_mdadm(text: str, name: str = "mdadm.conf") -> str:
    return f'printf "{text}\\n" > /etc/mdadm/{name}'


LVM_CASES = {
    "true": True,
    "vgchange --setautoactivation n shared": False,
    "lvchange --setautoactivation n shared/data": False,
    "lvchange --setactivationskip y shared/data": False,
    set_lvm("activation", "auto_activation_volume_list = []"): False,
    set_lvm("activation", 'auto_activation_volume_list = ["shared/data"]'): True,
    set_lvm("activation", 'volume_list = ["system", "shared2"]'): False,
    set_lvm("activation", 'volume_list = ["system", "@t"]') + "; vgchange --addtag t shared": True,
    set_lvm("global", "event_activation = 0"): False,
    "vgchange -an shared; vgchange -y --systemid other shared": False,
}
RAID_CASES = {
    "true": True,
    set_mdadm("AUTO -all"): False,
    set_mdadm("#AUTO -all"): True,
    set_mdadm("AUTO +imsm +1.x -all"): True,
    set_mdadm("AUTO +imsm\\n  -all"): False,
    set_mdadm("AUTO homehost -all"): True,
    set_mdadm("AUTO +all\\nAUTO -all"): True,
    set_mdadm("AUTO -all", "mdadm.conf.d/hacore.conf"): False,
    set_mdadm("AUTO -all\\n$(sed s,md0,md/0, /etc/shared.conf)"): True,
    set_mdadm("ARRAY <ignore> $(grep -o 'UUID=.*' /etc/shared.conf)"): False,
}
"""By a change of Debian's defaults: whether the volume or the array is activated when its disks appear."""


def list_warnings(*configs: dict[str, Any]) -> list[str]:
    """Return the volumes of which the doctor warns, for one service per configuration."""
    services = {f"ocf:{number}": [Part(f"ocf:{number}", config)] for number, config in enumerate(configs)}
    return [volume for _, volume, _ in find_autoactivation(services)]


def mount(device: str) -> dict[str, Any]:
    return {"agent": "heartbeat:Filesystem", "parameters": {"device": device, "directory": "/srv", "fstype": "ext4"}}


def run_guest() -> None:
    """Print for each case whether the doctor warns, and whether udev then activates the device."""
    run_shell(SETUP)
    for device in ("/dev/shared/data", "/dev/mapper/shared-data", "LABEL=data", "/dev/ubda", "/dev/md0"):
        print("@", json.dumps([device, list_warnings(mount(device))]))
    print("@", json.dumps(list_warnings(LVM, mount("/dev/shared/data"))))
    run_shell("vgcreate stacked /dev/md0; lvcreate -y -L 4M -n data stacked; vgchange --setautoactivation n stacked")
    print("@", json.dumps(list_warnings(mount("/dev/stacked/data"))))
    run_shell("vgremove -y stacked")
    for config, cases, reset, event, active in (
        (LVM, LVM_CASES, LVM_RESET, LVM_EVENT, "dm-*"),
        (RAID, RAID_CASES, RAID_RESET, RAID_EVENT, "md*/md/dev-*"),
    ):
        for change in cases:
            run_shell(f"{reset}\n{change}")
            warns = bool(list_warnings(config))
            run_shell(f"{event}; udevadm settle")
            print("@", json.dumps([change, warns, any(Path("/sys/block").glob(active))]), flush=True)


def test_doctor_warns_exactly_if_udev_activates_a_shared_volume(tmp_path: Path) -> None:
    init = tmp_path / "init"
    init.write_text(INIT.format(debian=DEBIAN, path=PACKAGES, project=ROOT, python=sys.executable))
    init.chmod(0o755)
    command = [str(KERNEL), "mem=512M", "con=null", "ssl=null", "con0=null,fd:1", f"uml_dir={tmp_path}"]
    command += ["rootfstype=hostfs", "ro", "quiet", f"init={init}"]
    for disk in ("ubda", "ubdb", "ubdc"):
        (tmp_path / disk).write_bytes(bytes(16 * 2**20))
        command.append(f"{disk}={tmp_path / disk}")
    console = run_captured(command, stdin=subprocess.DEVNULL, start_new_session=True).stdout
    results = [json.loads(line[2:]) for line in console.splitlines() if line.startswith("@ ")]
    assert results == [
        ["/dev/shared/data", ["/dev/shared/data"]],
        ["/dev/mapper/shared-data", ["/dev/shared/data"]],
        ["LABEL=data", ["/dev/disk/by-label/data"]],
        ["/dev/ubda", []],
        ["/dev/md0", ["the array /dev/md0"]],
        ["the volume group shared"],
        ["the array /dev/md0"],
        *([change, it, it] for change, it in (*LVM_CASES.items(), *RAID_CASES.items())),
    ], console


if __name__ == "__main__":
    run_guest()
