"""Services of type ``proc`` for tests, and their processes, found independently of the tested code."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from hacore.core.operations.driver import ServiceError
from hacore_lab.testing import ServiceBrokenError, ServiceCalls

SID = "proc:web"
TOKEN = f"300.{os.getpid():09d}"  # seconds, unique to this process, to identify its sleep processes
CONFIG = {"command": ["sleep", TOKEN]}


def python_service(source: str) -> dict[str, Any]:
    """Return the configuration of a service that runs Python code."""
    return {"command": [sys.executable, "-I", "-S", "-c", source]}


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


def service_pids(resource: ServiceCalls) -> set[int]:
    return find_pids(f"HACORE_SERVICE={resource.home}/{SID}/", "environ")


def leave_daemon(resource: ServiceCalls, config: dict[str, Any]) -> None:
    """Start a command whose main process exits at once, and leaves another one."""
    with pytest.raises(ServiceError, match="its command must stay in the foreground"):
        resource.start(SID, config)


def assert_broken(resource: ServiceCalls) -> None:
    with pytest.raises(ServiceBrokenError, match=r"its main process has ended.*, but its processes run"):
        resource.probe(SID, {})


def read_log(resource: ServiceCalls) -> str:
    return (resource.home / "services" / "proc%3Aweb.log").read_text()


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


DAEMON = python_service(
    """
import os, time
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
print("ready", os.getpid(), flush=True)
time.sleep(300)
"""
)
