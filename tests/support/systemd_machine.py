"""A test machine: systemd as the first process of its own namespaces, up in a second.

Nothing outside is at its mercy: it sees the file system read-only, but for empty ones of its own on /run, /tmp and
/var; it has no network; and it knows no units but those that a test writes into UNITS.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from hacore.core.operations.driver import Config
from tests.support.needs import check_needs, needs, report_missing
from tests.support.service_handle import DriverProcess, ServiceHandle
from tests.support.waiting import wait_for

ROOT = Path(__file__).parents[2]
SYSTEMD = "/lib/systemd/systemd"
UNITS = "/run/units"
PYTHON_PATH = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))
PYTHON = ("env", f"PYTHONPATH={PYTHON_PATH}", sys.executable, "-B")
MAX_WAIT_S = 20.0
MAX_BOOT_S = 120.0
MAX_END_S = 600.0
"""A process that waits for a frozen disk ends only when the test thaws that."""

needs_systemd = needs("unshare", "nsenter", "systemctl", SYSTEMD, namespaces=True)

BOOT_SCRIPT = f"""
set -e
mount -o remount,bind,ro /
mount -t tmpfs tmpfs /run
mkdir /run/checkout
mount --bind "{ROOT}" /run/checkout
for directory in /tmp /var; do mount -t tmpfs tmpfs $directory; done
[ -e "{ROOT}" ] || {{ mkdir -p "{ROOT}"; mount --bind /run/checkout "{ROOT}"; }}
mount -o bind,ro /proc/sys /proc/sys
umount -R -l /sys/fs/cgroup
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir -p {UNITS} /run/none
for target in basic multi-user shutdown sysinit test
do printf '[Unit]\\nDefaultDependencies=no\\n' > {UNITS}/$target.target; done
exec env -i PATH="$PATH" container=test SYSTEMD_UNIT_PATH={UNITS} SYSTEMD_GENERATOR_PATH=/run/none \\
    {SYSTEMD} --unit=test.target --log-target=null
"""
ENTER_GROUP = 'echo $$ > "$1/cgroup.procs" && shift && exec "$@"'
NAMESPACES = ("--mount", "--uts", "--ipc", "--pid", "--net", "--cgroup")


def _find_cgroup_root() -> Path:
    """Return where the unified hierarchy of control groups is mounted."""
    mounts = map(str.split, Path("/proc/mounts").read_text().splitlines())
    points = [Path(point) for _, point, kind, *_ in mounts if kind == "cgroup2"]
    return points[0] if points else report_missing("control groups v2")


class SystemdMachine:
    """The machine, and a process in it that manages its services on request.

    ``boot`` is the shell script that becomes systemd, ``target`` what is then up. ``within`` is put before the command
    that makes the namespaces, and gives it a network.
    """

    def __init__(
        self, boot: str = BOOT_SCRIPT, target: str = "test.target", command_prefix: Sequence[str] = ()
    ) -> None:
        check_needs(needs_systemd.mark)
        self.target = target
        self.cgroup = _find_cgroup_root() / f"hacore-test-{os.getpid()}-{time.monotonic_ns()}"
        self.cgroup.mkdir()
        spaces = [option for option in NAMESPACES if not command_prefix or option != "--net"]
        unshare = ("unshare", *spaces, "--fork", "--kill-child", "--mount-proc", "--propagation", "private")
        # It enters its control group before it has namespaces: that group is the root of what it sees.
        enter = ("sh", "-c", ENTER_GROUP, "sh", str(self.cgroup))
        command = [*enter, *command_prefix, *unshare, "sh", "-c", boot]
        self.unshare_process = subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True)
        """Start the machine in its own process group; killing that kills the machine."""
        self._driver: DriverProcess | None = None

    def wait_until_up(self) -> None:
        """Wait until the machine is up."""
        ask = ("systemctl", "is-active", self.target)  # its exit code may be 0 while the machine changes its root
        wait_for(
            "systemd",
            lambda: self.init_pids() and self.run(*ask, check=False).stdout == "active\n",
            MAX_BOOT_S,
            interval_s=0.02,
        )

    def close(self) -> None:
        """Kill the machine and all of its processes."""
        if self._driver:
            self._driver.close()
        with suppress(IndexError, FileNotFoundError):  # the machine is down already
            os.kill(int(self.init_pids()[0]), 9)
        self.unshare_process.kill()
        self.unshare_process.wait()
        wait_for(f"the end of all processes in {self.cgroup}", self._try_remove_cgroup, MAX_END_S, interval_s=0.02)

    def _try_remove_cgroup(self) -> bool:
        with suppress(OSError):
            for path, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(path)  # noqa: PTH106 - os.walk gives text
            return True
        return False

    def run(
        self, *words: str, check: bool = True, text: str | None = None, within_s: float = MAX_WAIT_S
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in the machine."""
        return subprocess.run(
            self._enter_command(*words), input=text, capture_output=True, text=True, check=check, timeout=within_s
        )

    def write_unit(self, name: str, service: str, more: str = "") -> None:
        """Write a unit's file: the lines of its section [Service], and whole sections."""
        self.write_file(f"{UNITS}/{name}", f"[Service]\n{service}\n{more}\n")

    def write_file(self, path: str, content: str) -> None:
        """Write a file of systemd, and reload systemd."""
        self.run("sh", "-c", 'cat > "$1"; systemctl daemon-reload', "sh", path, text=content)

    def call_resource(self, *request: object, python: Sequence[str] = PYTHON) -> Any:
        """See :meth:`DriverProcess.call`."""
        self._driver = self._driver or DriverProcess(self._enter_command(*python))
        return self._driver.call(*request)

    def open(self, sid: str, config: Config | None = None) -> ServiceHandle:
        return ServiceHandle(self.call_resource, sid, config or {})

    def run_shell(self, script: str) -> str:
        """Run a script, whose last command must succeed, and return its output."""
        return self.run("sh", "-c", script).stdout

    def init_pids(self) -> list[str]:
        return Path(f"/proc/{self.unshare_process.pid}/task/{self.unshare_process.pid}/children").read_text().split()

    def _enter_command(self, *words: str) -> list[str]:
        return ["nsenter", "--target", self.init_pids()[0], *NAMESPACES, "--", *words]
