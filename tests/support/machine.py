"""Machines for tests: systemd, a disk of their own over a root file system, a network, and a watchdog."""

from __future__ import annotations

import compileall
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup
from tests.support.cluster_operator import Operator
from tests.support.daemon_deaths import DaemonDeaths
from tests.support.leftovers import OUTSIDE_OF_RUN
from tests.support.needs import needs, needs_fuse
from tests.support.processes import mount, run_command
from tests.support.systemd_machine import ROOT, SystemdMachine, needs_systemd
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import watchdog_machine

MAX_WAIT_S = 600.0

BOOT_SCRIPT = Path(__file__).with_name("boot_machine.sh").read_text()
READ_JOURNAL = ("journalctl", "--quiet", "--output=cat", "--directory")

RESET_NETWORK = """
nft flush ruleset
ip -4 address flush dev eth0 secondary
for link in $(ls /sys/class/net | grep -vxE 'lo|eth0'); do ip link delete $link || true; done
"""

needs_machines = (needs_systemd, needs_fuse, needs("/sys/class/watchdog"))


class Machine:
    """A test machine that boots ``root``, and keeps its own files in ``path``/NAME.

    It has ``checkout`` in /srv/hacore. Its /srv/shared is ``shared``, by default ``path``/shared.
    The script ``prepare`` runs before each boot, in the directory that becomes the root, and gets ``variables``.
    """

    def __init__(
        self,
        name: str,
        path: Path,
        command_prefix: Sequence[str],
        root: Path,
        prepare: str,
        *,
        checkout: Path = ROOT,
        shared: Path | None = None,
        **variables: Path | str,
    ) -> None:
        self.name, self._command_prefix, self._cleanup = name, command_prefix, ExitStack()
        self.shared = shared or path / "shared"
        self.shared.mkdir(parents=True, exist_ok=True)
        disk = self.disk = path / name / "disk"
        disk.mkdir(parents=True)
        self._mount_disk(disk)
        for part in ("upper", "work", "root"):
            (disk / part).mkdir()
        run_logs = self._run_logs = path / name / "run_logs"
        run_logs.mkdir()
        self._cleanup.enter_context(mount(run_logs, "-t", "tmpfs", "tmpfs"))
        self.deaths = DaemonDeaths()
        self._cleanup.callback(lambda: self.deaths.check(self.read_journal()))
        self.watchdog = self._cleanup.enter_context(watchdog_machine(path / name / "hardware"))
        variables |= {"name": name, "disk": disk, "run_logs": run_logs, "root": root, "prepare": prepare}
        variables |= {"checkout": checkout, "shared": self.shared}
        variables |= {"watchdog": self.watchdog.device, "watchdog_sysfs": self.watchdog.root / "sys/class/watchdog"}
        self._boot_script = (
            "".join(f"{key}={shlex.quote(str(value))}\n" for key, value in variables.items()) + BOOT_SCRIPT
        )
        self._start("multi-user.target")
        try:
            self._systemd.wait_until_up()
        except BaseException:  # such as the test's timeout; the caller has no machine to close yet
            Machine.close(self)
            raise

    def read_journal(self) -> str:
        """Return the messages of all boots, also while the machine is off: those in /run/log, and those on the disk."""
        in_memory = sorted(self._run_logs.glob("*/journal"), key=lambda journal: journal.stat().st_mtime)
        journals = [*in_memory, *self.disk.glob("upper/var/log/journal")]
        logs = [subprocess.check_output([*READ_JOURNAL, journal], text=True, errors="replace") for journal in journals]
        return "".join(logs)

    def _mount_disk(self, disk: Path) -> None:
        self._cleanup.enter_context(mount(disk, "-t", "tmpfs", "tmpfs"))

    def boot(self, target: str = "multi-user.target") -> None:
        """Power the machine on again, and wait for the target. The default one waits for a quorum of etcd."""
        self._systemd.close()
        wait_until(lambda: self.watchdog.state() == "inactive")
        self._start(target)
        self._systemd.wait_until_up()

    def _start(self, target: str) -> None:
        self._systemd = SystemdMachine(self._boot_script, target, self._command_prefix)
        self.watchdog.set_victim(self._systemd.unshare_process.pid)

    def power_off(self) -> None:
        """Cut the power."""
        self._systemd.close()
        self.watchdog.set_victim(0)

    def freeze(self) -> None:
        """Let no process of the machine run any more. Only the loss of its power ends that."""
        (self._systemd.cgroup / "cgroup.freeze").write_text("1")

    def is_on(self) -> bool:
        if self._systemd.unshare_process.poll() is None:
            return True
        self.watchdog.set_victim(0)  # the fake driver restarts when its device is closed by the end of all processes
        return False

    def find_parent_pid(self) -> int | None:
        """Return the process from which all of the machine descend, and which is in its network; None if it is down."""
        process = self._systemd.unshare_process
        return process.pid if process.poll() is None else None

    def init_pid(self) -> int:
        """Return this computer's number for the machine's systemd. Raises OSError or IndexError if it is down."""
        return int(self._systemd.init_pids()[0])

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

    @property
    def operator(self) -> Operator:
        """An operator who is logged in on this machine as root."""
        return Operator(lambda arguments: self.run(shlex.join(["hacore", *arguments])))

    def write(self, path: str, text: str) -> None:
        self.run_ok(f"mkdir -p {Path(path).parent}; cat > {path} <<'END_OF_FILE'\n{text}\nEND_OF_FILE")

    def write_unit(self, name: str, *lines: str) -> None:
        """Write NAME.service; ``lines`` begin in the section [Service]."""
        self.write(f"/etc/systemd/system/{name}.service", "\n".join(("[Service]", *lines)))

    @contextmanager
    def change(self, script: str, undo: str) -> Iterator[None]:
        """Run a script, and after the block another one, also if the block fails."""
        self.run_ok(script)
        try:
            yield
        finally:
            self.run_ok(undo)

    def has(self, test: str) -> bool:
        """Whether the machine is on, and the shell command succeeds there."""
        return self.is_on() and self.run(test).returncode == 0

    def close(self) -> None:
        self._systemd.close()
        self._cleanup.close()


class NetworkResettingMachine(Machine):
    """A machine that boots with a clean network. Its namespace outlives its power, with all that was added to it."""

    def boot(self, target: str = "multi-user.target") -> None:
        if self._command_prefix:
            run_command(*self._command_prefix, "sh", "-ec", RESET_NETWORK)
        super().boot(target)


class StallingMachine(Machine):
    """A machine whose disk can stall. For that, it has ext4 on a loop device."""

    def _mount_disk(self, disk: Path) -> None:
        super()._mount_disk(disk)
        self._stall = ExitStack()
        run_command("sh", "-ec", "truncate -s 2G $0/image; mkfs.ext4 -q -O ^has_journal $0/image", disk)
        self._cleanup.enter_context(mount(disk, "-o", "loop,noatime", disk / "image"))

    def stall_disk(self) -> None:
        """Let all writes hang, until the machine loses its power or boots."""
        self._stall.enter_context(freeze_file_system(self.disk))

    def boot(self, target: str = "multi-user.target") -> None:
        self._stall.close()
        super().boot(target)

    def power_off(self) -> None:
        self._stall.close()  # a process that waits for the disk cannot be killed
        super().power_off()

    def close(self) -> None:
        self._stall.close()
        super().close()


@contextmanager
def freeze_file_system(point: Path) -> Iterator[None]:
    """Let all writes hang. Another process thaws the disk when its input ends, so also if this one is killed."""
    script = 'fsfreeze --freeze "$0" && echo frozen && read -r _; fsfreeze --unfreeze "$0"'
    command = [*OUTSIDE_OF_RUN, "sh", "-c", f"trap '' PIPE TERM; {script}", str(point)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as guard:
        try:
            assert guard.stdout
            assert guard.stdout.readline()
            yield
        finally:
            guard.communicate()


def format_file(path: str, text: str) -> str:
    """Return the lines of a script ``prepare`` that write a file of the machine."""
    return f"mkdir -p .{Path(path).parent}\nprintf %s {shlex.quote(text)} > .{path}\n"


class HostMachine(Machine):
    """A machine with this computer's programs, and the hacore that runs the test. It needs no Debian root."""

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str], prepare: str = "") -> None:
        compileall.compile_dir(ROOT / "hacore", quiet=2)  # the machine cannot write there, so each start would compile
        python = [folder for folder in (ROOT, sys.prefix, sys.base_prefix) if not Path(folder).is_relative_to("/usr")]
        install = [
            *(f'mount --mkdir -o bind,ro "{folder}" ".{folder}"' for folder in python),
            f'ln -sf "{sys.prefix}/bin/hacore" usr/local/bin/',
            "cp srv/hacore/packaging/systemd/hacore.service opt/units",
        ]
        super().__init__(name, path, command_prefix, Path("/"), "\n".join([*install, prepare]))
