"""Services of type ``proc`` for tests, and their processes, found independently of the tested code."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from hacore.services.proc import ProcessDriver
from hacore.services.service_processes import ServiceProcesses, service_file
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.service_handle import fails
from tests.support.waiting import wait_until

SID = "proc:web"
TOKEN = f"300.{os.getpid():09d}"  # seconds, unique to this process, to identify its sleep processes
SLEEP = ["sleep", TOKEN]


def python_command(source: str) -> list[str]:
    return [sys.executable, "-I", "-S", "-c", source]


def find_pids(text: str, proc_file: str) -> set[int]:
    """Return the pids of the living processes with ``part`` in ``/proc/PID/where``."""
    pids = set()
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdecimal() and text.encode() in (entry / proc_file).read_bytes():
                pids.add(int(entry.name))
        except OSError:
            continue
    return pids - {os.getpid()}


class ProcService:
    """SID on the node whose files are below ``home``. Probes and stops get no configuration, because they need none."""

    def __init__(self, home: Path) -> None:
        self.calls = ServiceCalls(home, "node1")
        self.home = self.calls.home
        self.driver = ProcessDriver(self.home, "node1")
        self.log = service_file(self.home, SID, ".log")

    def start(self, command: str | list[str] = SLEEP, **settings: object) -> None:
        self.calls.start(SID, {"command": command, **settings})

    def probe(self) -> bool:
        return self.calls.probe(SID, {})

    def stop(self, timeout_s: float | None) -> None:
        """Stop the service, and assert that a probe and an independent search agree."""
        self.calls.stop(SID, {}, timeout_s)
        assert not self.probe()
        assert not self.find_pids()

    def find_pids(self) -> set[int]:
        return find_pids(f"HACORE_SERVICE={self.home}/{SID}/", "environ")

    def open_processes(self) -> ServiceProcesses:
        return ServiceProcesses(self.home, SID)

    def leave_daemon(self, command: list[str]) -> None:
        """Start a command whose main process exits at once, and wait until the process that it leaves is ready."""
        with fails("its command must stay in the foreground"):
            self.start(command)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        wait_until(lambda: "ready" in self.log.read_text())

    def assert_broken(self) -> None:
        with pytest.raises(ServiceBrokenError, match=r"its main process has ended.*, but its processes run"):
            self.probe()


def find_sleepers(prefix: str = "") -> set[int]:
    """Return the processes that sleep for TOKEN, with these digits before it."""
    return find_pids(f"sleep\0{prefix}{TOKEN}", "cmdline")


def run_in_child(action: Callable[[], object]) -> int:
    """Run a function in a forked child, like another worker; return its pid."""
    pid = os.fork()
    if pid == 0:
        try:
            action()
            os._exit(0)
        finally:
            os._exit(1)
    return pid


def wait_for_exit(pid: int) -> int:
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


DAEMON = python_command(
    """
import os, time
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
print("ready", os.getpid(), flush=True)
time.sleep(300)
"""
)
