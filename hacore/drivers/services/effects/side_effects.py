"""List the mounts, addresses and workloads of this machine, which may be side effects of a service.

Everything counts unless it is known to be harmless, so no engine must be known by name.
:mod:`hacore.evidence.side_effects` decides to which service a side effect belongs.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from hacore.drivers.services.effects import held_resources
from hacore.evidence.side_effects import SideEffect
from hacore.linux import netlink, process_search, procfs
from hacore.linux.control_group import ControlGroup, find_group, find_root
from hacore.linux.netlink import Server

TICK_S = 1 / os.sysconf("SC_CLK_TCK")
"""The resolution of the start times of processes."""

_NO_WORKLOAD = re.compile(r"hacore-hold-.*|hacore-.*(?<!\.service)|init\.scope|.*\.(mount|socket|swap)")
"""The control groups of hacore's services, of the holds of units, and of systemd."""
_LOGIN = re.compile(r"session\.slice|dbus(-broker)?\.service|(session-\d+|(podman-pause|rootless-netns)-\w+)\.scope")
"""The control groups of logins, and of the helpers that all programs of a user share."""
_USER_MANAGER = re.compile(r"user@\d+\.service")
_SHARED_HELPER = b"aardvark-dns\n"
"""Podman's name server starts with the first container of a network, and serves all of them."""
_DISKLESS = re.compile(r"ramfs|nsfs|autofs|proc|binfmt_misc|tracefs|rpc_pipefs|nfsd|cgroup2?|fuse(\..*)?")
"""File systems that the kernel connects to no storage of their own."""
_PASSIVE_SERVER = re.compile(r"/dev/log|(/var)?/run/(systemd/(journal|userdb|resolve)|nscd/).*|/var/lib/sss/pipes/.*")
"""The sockets of daemons that only log, or look up names."""


def list_mounts() -> dict[SideEffect, bool]:
    """Return all mounts, each with whether it is routine: engines, logins and automounters make such mounts."""
    mounts = procfs.read_mounts("self")
    automatic = [mount.point for mount in mounts if mount.filesystem == "autofs"]

    def is_routine(mount: procfs.Mount) -> bool:
        if mount.point == "/" or any(map(Path(mount.point).is_relative_to, automatic)):
            return True
        if _DISKLESS.fullmatch(mount.filesystem) or (mount.root == "/" and mount.filesystem in {"tmpfs", "overlay"}):
            return True
        others = [other for other in mounts if other.point != mount.point]
        return held_resources.locate(mount.point, others) == (mount.device, mount.root)  # bound onto itself

    return {SideEffect("mount", _printable(mount.point)): is_routine(mount) for mount in mounts}


def list_addresses(interfaces: Collection[int]) -> dict[SideEffect, bool]:
    """Return all addresses, each with whether it is routine: on none of ``interfaces``, as on an engine's new
    bridge."""
    return {SideEffect("address", name): index not in interfaces for name, index in netlink.list_addresses().items()}


def list_workloads() -> dict[SideEffect, float]:
    """Return the workloads that have processes, each with the start time of its oldest one."""
    workloads = {}
    for group in _find_workload_groups():
        pids = ControlGroup(group).pids()
        started_s = find_start_s(pids)
        if started_s is not None and any(procfs.read_file(f"/proc/{pid}/comm") != _SHARED_HELPER for pid in pids):
            workloads[SideEffect("control group", _printable(str(group)))] = started_s
    return workloads


def find_start_s(pids: Collection[int]) -> float | None:
    """Return when the oldest of these processes started, rounded up; None if none exists."""
    return min(((found.start_ticks + 1) * TICK_S for found in map(procfs.read_process, pids) if found), default=None)


def find_servers(pids: Collection[int]) -> list[Server]:
    """Return the other daemons to which these processes are connected, unless they are known to start nothing."""
    sockets = process_search.list_sockets(pids)
    servers = netlink.list_unix_servers() if sockets else {}
    connected = [servers[inode] for inode in sorted(sockets & servers.keys())]
    return [server for server in connected if server.inode not in sockets and not _PASSIVE_SERVER.match(server.path)]


def is_engine(server: Server) -> bool:
    """Whether the server is a unit that manages control groups (``Delegate=yes``), as container engines do."""
    for group in _find_workload_groups():
        with suppress(OSError):  # it has no such attribute, or has just ended
            if group.suffix == ".service" and os.getxattr(group, "trusted.delegate"):
                pids = [int(pid) for pid in (group / "cgroup.procs").read_text().split()]
                if server.inode in process_search.list_sockets(pids):
                    return True
    return False


def _find_workload_groups() -> Iterator[Path]:
    root, own = find_root(), find_group("self")
    if root is None:
        return
    for directory, below, _ in os.walk(root):
        group = Path(directory)
        below[:] = [name for name in below if not _NO_WORKLOAD.fullmatch(name) or (own and name in own.parts)]
        if group == root or (own and own.is_relative_to(group)) or _USER_MANAGER.fullmatch(group.name):
            continue
        if _NO_WORKLOAD.fullmatch(group.name) or _LOGIN.fullmatch(group.name):
            below.clear()
        elif group.suffix in {".service", ".scope"} or ControlGroup(group).has_own_processes():
            below.clear()
            yield group


def _printable(path: str) -> str:
    return os.fsencode(path).decode(errors="backslashreplace")
