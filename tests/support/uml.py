"""Debian with systemd on User-mode Linux, for tests that need a kernel of their own.

That needs no KVM, and is several times faster than an emulated processor. The kernel is a process, so a kill loses all
that it has not written to its disks.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path

from tests.support.daemon_deaths import DaemonDeaths
from tests.support.processes import run_command

BOOT_SCRIPT = Path(__file__).with_name("boot_uml.sh").read_text()
KERNEL = "usr/bin/linux.uml"
START_KERNEL = 'mount -o bind,ro "$0/usr" /usr; exec "$@"'
"""Runs the kernel with the libraries of its own Debian, which may be newer than this computer's."""
SOFTDOG_EXPIRY = "softdog: Initiating system reboot"
END_OF_SHUTDOWN = re.compile("reboot: (Power down|System halted|Restarting system)")

_kernel_numbers = count()


class Kernel:
    """A kernel that boots the Debian in ``root``, and keeps its system disk in ``path``.

    boot_uml.sh explains the ``variables``. ``options`` go to the kernel, and ``report`` gets each line of its console.
    It cannot reboot when softdog expires, so that switches it off, as does the end of any shutdown.
    """

    def __init__(
        self,
        root: Path,
        path: Path,
        command_prefix: Sequence[str],
        *,
        options: Sequence[str],
        variables: Mapping[str, Path | str],
        report: Callable[[str], object],
    ) -> None:
        self.is_running = False
        self.was_reset = False
        """Whether softdog has expired since the last boot."""
        self.has_shut_down = False
        self.addresses: set[str] = set()
        """Its IPv4 addresses, as the console has shown them since the last boot."""
        self.deaths = DaemonDeaths()
        self._console: list[str] = []
        self._report = report
        self._running = ExitStack()
        self._lock = threading.Lock()

        init = path / "init"
        variables = {**variables, "root": root}
        assignments = "".join(f"{key}={shlex.quote(str(value))}\n" for key, value in variables.items())
        init.write_text(f"#!/bin/sh\n{assignments}{BOOT_SCRIPT}")
        init.chmod(0o755)
        run_command("mkfs.ext4", "-q", path / "system", "1G", stdout=subprocess.DEVNULL)

        # Each system call switches between two processes of the host, which takes half as long on one CPU.
        cpus = sorted(os.sched_getaffinity(0))
        cpu = cpus[next(_kernel_numbers) % len(cpus)]
        self._command = [*command_prefix, "taskset", "--cpu-list", str(cpu)]
        self._command += ["unshare", "--mount", "sh", "-ec", START_KERNEL, str(root), f"/{KERNEL}"]
        self._command += ["mem=768M", "con=null", "ssl=null", "con0=null,fd:1", "con1=fd:0,null"]
        self._command += [f"uml_dir={path}", f"ubda={path / 'system'}", "rootfstype=hostfs", "ro", f"init={init}"]
        self._command += ["loglevel=7", "printk.devkmsg=on", *options]

    def power_on(self) -> None:
        self.power_off()
        self.addresses.clear()
        self._process = subprocess.Popen(
            self._command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        self.is_running = True
        self._is_killed = False
        self.was_reset = False
        self.has_shut_down = False
        reader = threading.Thread(target=self._read_console)
        reader.start()
        self._running.enter_context(self._process)
        self._running.callback(reader.join)
        self._running.callback(self._kill)

    def power_off(self) -> None:
        with self._lock:
            self._running.close()

    def close(self) -> None:
        """Power it off, and fail if it or a daemon has died of a signal that the test has not sent, in any boot."""
        self.power_off()
        self.deaths.check("\n".join(self._console))

    def type_line(self, line: str) -> None:
        """Type a line on /dev/tty1, unless the kernel is off."""
        assert self._process.stdin
        with self._lock, suppress(BrokenPipeError):
            if self.is_running:
                os.write(self._process.stdin.fileno(), f"{line}\n".encode())

    def _kill(self) -> None:
        self._is_killed = True
        os.killpg(self._process.pid, signal.SIGKILL)
        self.is_running = False

    def _read_console(self) -> None:
        assert self._process.stdout
        for raw_line in self._process.stdout:
            line = raw_line.decode(errors="replace").strip()
            if SOFTDOG_EXPIRY in line:
                self._kill()
                self.was_reset = True
            elif END_OF_SHUTDOWN.search(line):
                self._kill()
                self.has_shut_down = True
            elif address := re.search(r" inet ([\d.]+)/", line):
                if "Deleted" in line:
                    self.addresses.discard(address[1])
                else:
                    self.addresses.add(address[1])
            self._console.append(line)
            self._report(line)
        if not self._is_killed:
            end = os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOWAIT)  # its group is killed below
            if end and end.si_code != os.CLD_EXITED:
                self._console.append(f"daemon linux.uml was killed by signal {end.si_status}")
        self._kill()  # after a panic
