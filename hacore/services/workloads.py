"""The *workloads* of this machine: control groups in which another daemon runs a container, a guest or a unit."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from hacore.core.documents.hold_names import ContainerName, GuestName, UnitName
from hacore.linux import procfs
from hacore.linux.clock import boot_time_s
from hacore.linux.control_group import ControlGroup, find_cgroup, find_root
from hacore.linux.tasks import share_calls
from hacore.services import engines

MAX_DEPTH = 10
"""A control group at this depth counts as one workload, because users can nest theirs without a limit."""
TICK_S = 1 / os.sysconf("SC_CLK_TCK")
"""The resolution of the start times of processes."""

_NO_WORKLOAD = re.compile(r"hacore-hold-.*|hacore-.*(?<!\.service)|init\.scope|.*\.(mount|socket|swap)")
"""The control groups of hacore's services, of the holds of units, and of systemd."""
_LOGIN = re.compile(r"session\.slice|dbus(-broker)?\.service|(session-\d+|(podman-pause|rootless-netns)-\w+)\.scope")
"""The control groups of logins, and of the helpers that all programs of a user share."""
_USER_MANAGER = re.compile(r"user@\d+\.service")
_SHARED_HELPER = b"aardvark-dns\n"
"""Podman's name server starts with the first container of a network, and serves all of them."""
CONTAINER = re.compile(r"\b(?:docker[-/]|libpod-(?:conmon-)?)([0-9a-f]{64})")
_CONTAINER_PAYLOAD = re.compile(r"\b(?:docker[-/]|libpod-(?:payload-)?)([0-9a-f]{64})")
LXC_OR_PROXMOX_GUEST = re.compile(r"(?:qemu\.slice/|lxc(?:\.monitor)?/|lxc\.\w+\.|.*/pve-container@)([\w-]+)")
_SYSTEM_UNIT = re.compile(r"(?:[^/]+\.slice/)*_?([^/]+\.(?:service|scope))")
"""systemd prefixes the names that the kernel uses, such as memory.service, with _."""
OTHER_WORKLOAD = "the control group "


@share_calls
def list_workloads() -> dict[str, float]:
    """Return the workloads that have processes, by their paths below the root, each with its start time."""
    if not (root := find_root()):
        return {}
    workloads = {}
    for cgroup in _find_workload_cgroups(root):
        group = str(cgroup).removeprefix(f"{root}/")
        try:
            pids = ControlGroup(cgroup).pids()
        except (OSError, RecursionError):
            if is_of_root(group):
                raise
            # A user arranges the groups below it, and must not make each start fail.
            workloads[group] = boot_time_s()
            continue
        names = (procfs.read_file(f"/proc/{pid}/comm") for pid in pids)
        is_helper = cgroup.match("run-*.scope") and all(name == _SHARED_HELPER for name in names)
        if not is_helper and (started_s := find_start_s(pids)) is not None:
            workloads[group] = started_s
    return workloads


def _find_workload_cgroups(root: Path) -> Iterator[Path]:
    own = find_cgroup("self")
    for directory, below, _ in os.walk(root):
        cgroup = Path(directory)
        below[:] = [name for name in below if not _NO_WORKLOAD.fullmatch(name) or (own and name in own.parts)]
        if cgroup == root or (own and own.is_relative_to(cgroup)) or _USER_MANAGER.fullmatch(cgroup.name):
            continue
        if _NO_WORKLOAD.fullmatch(cgroup.name) or _LOGIN.fullmatch(cgroup.name):
            below.clear()
        elif (
            cgroup.suffix in {".service", ".scope"}
            or len(cgroup.relative_to(root).parts) >= MAX_DEPTH
            or ControlGroup(cgroup).has_own_processes()
        ):
            below.clear()
            yield cgroup


def name_workloads(groups: Collection[str]) -> set[str]:
    """Return the names under which an operator would declare the workloads. Those of users have no such name."""
    containers: dict[str, str] = {}
    if any(map(CONTAINER.search, groups)):
        containers = {container.id: container.names[0] for container in engines.list_containers()}
    return _name_workloads(groups, containers)


def list_units_and_guests() -> set[str]:
    """Return the names of the workloads without asking an engine, so that containers have only their ids."""
    return _name_workloads(list_workloads(), {})


def _name_workloads(groups: Collection[str], containers: Mapping[str, str]) -> set[str]:
    guests = {f"{find_cgroup(pid)}/": name for pid, name in engines.list_guests().items()} if groups else {}

    def name_workload(group: str) -> str:
        if not is_of_root(group):
            return OTHER_WORKLOAD + group
        if guest := LXC_OR_PROXMOX_GUEST.match(group):
            return str(GuestName(guest[1]))
        if container := CONTAINER.search(group):
            return containers.get(container[1], str(ContainerName(container[1][:12])))
        unit = _SYSTEM_UNIT.fullmatch(group)
        name = str(UnitName(unit[1])) if unit else OTHER_WORKLOAD + group
        return next((guest for path, guest in guests.items() if f"/{group}/" in path), name)

    return {printable(name_workload(group)) for group in groups}


@share_calls
def list_running_containers() -> frozenset[str]:
    """Return the ids of root's containers whose own control group has processes, also inside a unit. Is cheap."""
    if not (root := find_root()):
        return frozenset()
    ids = set()
    for directory, below, _ in os.walk(root):
        group = directory.removeprefix(f"{root}/")
        if not is_of_root(group) or LXC_OR_PROXMOX_GUEST.match(group):
            below.clear()
        elif container := _CONTAINER_PAYLOAD.search(group):
            below.clear()
            if ControlGroup(Path(directory)).is_populated():
                ids.add(container[1])
    return frozenset(ids)


def is_of_root(group: str) -> bool:
    """Whether only root can have created the control group."""
    return not group.startswith("user.slice/")


def find_start_s(pids: Collection[int]) -> float | None:
    """Return the CLOCK_BOOTTIME at which the oldest of these processes started, rounded up; None if none exists."""
    return min(((found.start_ticks + 1) * TICK_S for found in procfs.read_processes(pids)), default=None)


def printable(path: str) -> str:
    """Return a name from the kernel as text that every store accepts."""
    return os.fsencode(path).decode(errors="backslashreplace")
