"""A test machine with a kernel of its own, for LVM, DRBD, the kernel's NFS server and its client."""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import jeepney

from tests.support.machine import MAX_WAIT_S, Machine
from tests.support.systemd_machine import MAX_BOOT_S, ROOT
from tests.support.uml import Kernel
from tests.support.waiting import wait_for

READY = "ready for commands"

PREPARE = r"""
mkdir -p srv/hacore srv/shared srv/lab
mount --bind "$checkout" srv/hacore
mount -t hostfs hostfs mnt
mount --bind "mnt$shared" srv/shared
mount --bind "mnt$lab" srv/lab
umount mnt
mkdir -p usr/lib/python3/dist-packages
cp -ru srv/lab/jeepney usr/lib/python3/dist-packages/
if [ ! -e etc/installed ]; then
    printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\n' "$address" > etc/systemd/network/eth0.network
    systemctl --quiet --root=. enable systemd-networkd
fi
"""

SETUP = """
[ -e /sys/class/net/eth0 ] || ip link set vec0 name eth0
udevadm trigger --action=add /sys/class/net/eth0 /sys/class/net/lo

# After a stop, hacore aborts the closed connections to a dead machine, but this kernel lacks CONFIG_INET_DIAG_DESTROY.
# So the kernel gives them up by itself.
sysctl --quiet net.ipv4.tcp_orphan_retries=1

# The shared disk is a map, as with multipath, so that it can be lost. Its offset keeps LVM from finding the disk twice.
if [ -e /dev/ubdb ]; then
    modprobe dm_mod
    sectors=$(($(blockdev --getsz /dev/ubdb) - 2048))
    echo "0 $sectors linear /dev/ubdb 2048" > /run/connected.table
    echo "0 $sectors error" > /run/disconnected.table
    mkdir -p /run/udev/rules.d
    echo 'ENV{DM_NAME}=="SHARED", SYMLINK+="disk/by-id/SHARED"' > /run/udev/rules.d/99-shared.rules
    udevadm control --reload
    dmsetup create SHARED /run/$(cat /srv/lab/disk).table
fi

# Commands arrive on a terminal, because they must also work without a network.
run_job() {
    env -i HOME=/root env --default-signal bash --login -e < $1/script > $1/stdout 2> $1/stderr
    echo $? > $1/code
}
(set +e; echo ready for commands > /dev/kmsg; while read -r job; do run_job /srv/lab/$job & done) < /dev/tty1 &
"""


class UmlMachine(Machine):
    """A machine on the User-mode Linux in ``root``.

    Its eth0 is the tap of :meth:`Network.add_tap`, so it keeps its carrier without the cable. systemd-networkd
    gives it ``address``. Machines with the same file ``shared_disk`` see that as /dev/disk/by-id/SHARED. The console is
    logged in ``path``/NAME.
    """

    def __init__(
        self,
        name: str,
        path: Path,
        command_prefix: Sequence[str],
        root: Path,
        prepare: str,
        *,
        address: str,
        shared: Path,
        checkout: Path = ROOT,
        shared_disk: Path | None = None,
        **variables: Path | str,
    ) -> None:
        self.name = name
        self.shared = shared
        self._cleanup = ExitStack()
        self._messages: list[str] = []
        self._lab = path / name / "disk"
        self._lab.mkdir(parents=True)
        self._mount_disk(self._lab)
        (self._lab / "disk").write_text("connected")
        shutil.copytree(Path(jeepney.__file__).parent, self._lab / "jeepney")  # for guests that run the checkout
        self._console = self._cleanup.enter_context((path / name / "console.log").open("w", buffering=1))

        options = self._list_hardware(int(address.rpartition(".")[2]))
        if shared_disk:
            options.append(f"ubdbc={shared_disk}")  # c: without a lock on the file
        variables |= {"name": name, "checkout": checkout, "shared": shared, "lab": self._lab}
        variables |= {"prepare": PREPARE + prepare, "setup": SETUP, "address": address}
        self._kernel = Kernel(
            root, self._lab, command_prefix, options=options, variables=variables, report=self._record
        )
        self.deaths = self._kernel.deaths
        self._cleanup.callback(self._kernel.close)
        self.boot()

    def _list_hardware(self, host_number: int) -> list[str]:
        """Return the kernel's options. These need a kernel with the seccomp mode."""
        return ["seccomp=on", f"vec0:transport=tap,ifname=tap0,gro=1,mac=02:00:00:00:00:{host_number:02x}"]

    def boot(self, target: str = "multi-user.target") -> None:
        self.power_on()
        self.wait_until_up(target)

    def power_on(self) -> None:
        self.power_off()
        self._messages = []
        self._kernel.power_on()

    def wait_until_up(self, target: str) -> None:
        assert self.has("true"), f"{self.name} did not boot; see {self._console.name}"
        wait_for(target, lambda: self.has(f"systemctl is-active {target}"), MAX_BOOT_S, interval_s=1)

    def power_off(self) -> None:
        self._kernel.power_off()

    def is_on(self) -> bool:
        return self._kernel.is_running

    def has_process(self, pattern: str) -> bool:
        raise NotImplementedError("the processes of another kernel cannot be seen from outside")

    def has_address(self, address: str) -> bool:
        return self.is_on() and address in self._kernel.addresses

    def find_last_message(self, pattern: str) -> str:
        """Return the pattern's group in the running kernel's last message that matches, or "". Starts no program."""
        if self.is_on():
            for message in reversed(self._messages):
                if match := re.search(pattern, message):
                    return match[1]
        return ""

    def disconnect_disk(self) -> None:
        """Let all reads and writes of the shared disk fail, also after a boot."""
        self._set_disk_state("disconnected")

    def connect_disk(self) -> None:
        self._set_disk_state("connected")

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script like a root login shell in the checkout. If the machine goes off, the exit code is 255."""
        with TemporaryDirectory(dir=self._lab) as directory:
            job = Path(directory)
            (job / "script").write_text(f"cd /srv/hacore\n{script}\n")
            for output in ("stdout", "stderr", "code"):
                (job / output).touch()
            wait_for(f"{self.name} to boot", lambda: READY in self._messages or not self.is_on(), MAX_BOOT_S)
            self._kernel.type_line(job.name)

            def read_code() -> str:
                return (job / "code").read_text() if self.is_on() else "255"

            code = wait_for(f"`{script}` on {self.name}", read_code, MAX_WAIT_S, interval_s=0.02)
            stdout = (job / "stdout").read_text(errors="replace")
            stderr = (job / "stderr").read_text(errors="replace")
        return subprocess.CompletedProcess(script, int(code), stdout, stderr)

    def close(self) -> None:
        self._cleanup.close()

    def _set_disk_state(self, state: str) -> None:
        (self._lab / "disk").write_text(state)
        if self.is_on():
            self.run_ok(f"dmsetup load SHARED /run/{state}.table; dmsetup resume --nolockfs --noflush SHARED")

    def _record(self, line: str) -> None:
        print(time.strftime("%T"), line, file=self._console)
        self._messages.append(line)
