"""Machines for tests: systemd, a disk of its own over this one's files, a network, and a watchdog that resets it."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup
from tests.support.systemd_machine import SYSTEMD, UNITS, SystemdMachine
from tests.support.watchdog_machine import wait_until, watchdog_machine

MAX_WAIT_S = 600.0

DEBIAN_BOOT_SCRIPT = Path(__file__).with_name("boot_debian.sh").read_text()

DEBIAN_UNITS = (
    "systemd-journald.service systemd-journald.socket systemd-journald-dev-log.socket shutdown.target "
    "umount.target final.target reboot.target systemd-reboot.service poweroff.target systemd-poweroff.service"
)
"""The units of Debian that the machine has."""

BOOT_SCRIPT = f"""
set -e
mount -t overlay overlay -o lowerdir=/,upperdir=$disk/upper,workdir=$disk/work $disk/root
cd $disk/root
[ -e $disk/booted ] || rm -rf etc/systemd/system/*
touch $disk/booted
echo $name > etc/hostname
mount -t proc proc proc
mount -o bind,ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for directory in run tmp dev root; do mount -t tmpfs tmpfs $directory; done
mkdir -p dev/shm run/none .{UNITS} srv/hacore
for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
touch dev/watchdog0
mount --bind $watchdog dev/watchdog0
mount --bind $watchdog_sysfs sys/class/watchdog
mount --bind $checkout srv/hacore
eval "$prepare"
for target in basic sysinit network network-online remote-fs nss-lookup multi-user
do printf '[Unit]\\nDefaultDependencies=no\\n' > .{UNITS}/$target.target; done
echo Wants=systemd-journald.service >> .{UNITS}/sysinit.target
echo Wants=sysinit.target >> .{UNITS}/multi-user.target
for unit in {DEBIAN_UNITS}; do cp lib/systemd/system/$unit .{UNITS}; done
pivot_root . mnt
umount -l mnt
exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin container=test \\
    SYSTEMD_UNIT_PATH=/etc/systemd/system:/opt/units:{UNITS} \\
    SYSTEMD_GENERATOR_PATH=/run/none {SYSTEMD} --unit=multi-user.target --log-target=journal
"""


class Machine:
    """A test machine. ``boot_script`` becomes its systemd, and gets ``variables``, the disk and the watchdog."""

    def __init__(
        self, name: str, path: Path, command_prefix: Sequence[str], boot_script: str, **variables: Path | str
    ) -> None:
        self.name, self._command_prefix, self._cleanup = name, command_prefix, ExitStack()
        disk = path / "disk"
        disk.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", disk], check=True)
        self._cleanup.callback(lambda: subprocess.run(["umount", "--lazy", disk], check=True))
        for part in ("upper", "work", "root"):
            (disk / part).mkdir()
        self.watchdog = self._cleanup.enter_context(watchdog_machine(path / "hardware"))
        variables |= {"name": name, "disk": disk}
        variables |= {"watchdog": self.watchdog.device, "watchdog_sysfs": self.watchdog.root / "sys/class/watchdog"}
        self._boot_script = (
            "".join(f"{key}={shlex.quote(str(value))}\n" for key, value in variables.items()) + boot_script
        )
        self._start("multi-user.target")

    def boot(self, target: str = "multi-user.target") -> None:
        """Power the machine on again, and wait for the target. The default one waits for a quorum of etcd."""
        self._systemd.close()
        wait_until(lambda: self.watchdog.state() == "inactive")
        self._start(target)

    def _start(self, target: str) -> None:
        self._systemd = SystemdMachine(self._boot_script, target, self._command_prefix)
        self.watchdog.set_victim(self._systemd.unshare_process.pid)
        self._systemd.wait_until_up()

    def power_off(self) -> None:
        """Cut the power."""
        self._systemd.close()
        self.watchdog.set_victim(0)

    def is_on(self) -> bool:
        if self._systemd.unshare_process.poll() is None:
            return True
        self.watchdog.set_victim(0)  # the fake driver restarts when its device is closed by the end of all processes
        return False

    def has_process(self, pattern: str) -> bool:
        """Whether a command line matches the regular expression. Starts no program, so it can be called often."""
        pids = ControlGroup(self._systemd.cgroup).pids()
        lines = (procfs.read_file(f"/proc/{pid}/cmdline") or b"" for pid in pids)
        return any(re.search(pattern.encode(), line.replace(b"\0", b" ")) for line in lines)

    def has_address(self, address: str) -> bool:
        """Whether the machine is on, and has the IPv4 address. Starts no program."""
        process = self._systemd.unshare_process
        with suppress(OSError):
            routes = Path(f"/proc/{process.pid}/net/fib_trie").read_text()
            # Once the process was reaped, its number may belong to a process of another machine.
            return process.returncode is None and f"-- {address}\n" in routes
        return False

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script like a root login shell in the checkout, up to the first error."""
        shell = ("env", "-i", "HOME=/root", "bash", "--login", "-e")
        return self._systemd.run(*shell, text=f"cd /srv/hacore\n{script}\n", check=False, within_s=MAX_WAIT_S)

    def run_ok(self, script: str) -> str:
        """Run a script, which must succeed, and return its output."""
        done = self.run(script)
        assert done.returncode == 0, f"{self.name}: {script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def close(self) -> None:
        self._systemd.close()
        self._cleanup.close()


class DeployMachine(Machine):
    """A machine with this one's programs. It has ``checkout`` in /srv/hacore.

    The script ``prepare`` runs before each boot, in the directory that becomes the machine's root.
    """

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str], checkout: Path, prepare: str) -> None:
        super().__init__(name, path, command_prefix, BOOT_SCRIPT, checkout=checkout, prepare=prepare)
