"""Observe a guest of libvirt through the kernel and libvirt's files, which works while its daemon is down or hangs."""

from __future__ import annotations

import re
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

from hacore.drivers.services.effects.starters import QEMU_PID_DIR
from hacore.linux import process_search
from hacore.linux.control_group import ControlGroup, find_root
from hacore.linux.procfs import Process

LOG_DIR = Path("/var/log/libvirt/qemu")
MAX_HOST_NAME = 64


class GuestStatus(NamedTuple):
    """What libvirt has saved about an active guest, in its own words. All fields are empty if it has saved nothing."""

    state: str = ""
    reason: str = ""
    job: str = ""
    """The operation in progress, such as ``migration out`` or ``backup``."""
    domain: ElementTree.Element | None = None


def find_processes(name: str) -> list[Process]:
    """Return the guest's QEMU. Any user can imitate its command line, so that alone is not enough. Raises OSError."""
    pids = {int(pid) for pid in re.findall(r"\d+", _read(QEMU_PID_DIR / f"{name}.pid"))}
    if root := find_root():  # libvirt removes the file even if the process has not ended
        scopes = root.glob("machine.slice/machine-qemu*.scope")
        pids.update(*(ControlGroup(scope).pids() for scope in scopes if _is_named_after(scope.stem, name)))
    return [
        process for process in map(process_search.find_process, sorted(pids)) if process and _is_qemu(name, process)
    ]


def _is_named_after(scope: str, name: str) -> bool:
    """libvirt makes a host name of ``qemu-ID-NAME``: it drops some punctuation, and cuts off the end."""
    machine = scope.removeprefix("machine-").replace(r"\x2d", "-")
    found, wanted = (re.sub("[^a-zA-Z0-9]", "", text) for text in (machine.split("-", 2)[-1], name))
    return found == wanted or (len(machine) >= MAX_HOST_NAME - 1 and wanted.startswith(found))


def _is_qemu(name: str, process: Process) -> bool:
    """A process that is exiting has no command line any more, but may still write."""
    words = process_search.command_line(process)
    return words == [""] or any(word.startswith(f"guest={name},") for word in words)


def read_status(name: str) -> GuestStatus:
    """Read the file from which libvirt's daemon resumes after a restart. Raises OSError."""
    try:
        status = ElementTree.fromstring(_read(QEMU_PID_DIR / f"{name}.xml"))  # noqa: S314 - a file of root
    except ElementTree.ParseError:
        return GuestStatus()
    job = next((job.get("async", "none") for job in status.findall("job")), "none")
    return GuestStatus(
        status.get("state", ""), status.get("reason", ""), job.removeprefix("none"), status.find("domain")
    )


def has_migrated(name: str) -> bool:
    """Whether libvirt has ended the guest's last run here because a migration had succeeded. Raises OSError."""
    events = re.findall(r"^\S+ \S+ (starting up|shutting down.*)", _read(LOG_DIR / f"{name}.log"), re.MULTILINE)
    return events[-1:] == ["shutting down, reason=migrated"]


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except FileNotFoundError:
        return ""
