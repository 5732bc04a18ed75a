"""Observe the side effects on this machine, and store the footprints of its services in ``SID.footprint``.

:mod:`hacore.core.evidence.side_effects` has the rules. A *workload* is a control group in which another daemon runs
something, such as a container, a guest or a unit.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.core.evidence.side_effects import Baseline, Footprint
from hacore.core.operations.driver import Containment, Part, Starters, as_service_error
from hacore.core.operations.footprints import SideEffectHost
from hacore.linux import netlink, process_search, procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.control_group import ControlGroup, find_cgroup, find_root
from hacore.linux.shared_storage import is_shared
from hacore.linux.tasks import share_calls
from hacore.services import engines, systemctl
from hacore.services.execution import pause
from hacore.services.service_processes import read_record, service_file, write_service_file

MAX_SETTLE_S = 3.0
"""For how long a start lasts while the service computes, or is connected to a daemon of root."""
SETTLE_INTERVAL_S = 0.02
MAX_DEPTH = 10
"""A control group at this depth counts as one workload, because users can nest theirs without a limit."""
TICK_S = 1 / os.sysconf("SC_CLK_TCK")
"""The resolution of the start times of processes."""

_SUBJECT = "the search for side effects"
_NO_WORKLOAD = re.compile(r"hacore-hold-.*|hacore-.*(?<!\.service)|init\.scope|.*\.(mount|socket|swap)")
"""The control groups of hacore's services, of the holds of units, and of systemd."""
_LOGIN = re.compile(r"session\.slice|dbus(-broker)?\.service|(session-\d+|(podman-pause|rootless-netns)-\w+)\.scope")
"""The control groups of logins, and of the helpers that all programs of a user share."""
_USER_MANAGER = re.compile(r"user@\d+\.service")
_SHARED_HELPER = b"aardvark-dns\n"
"""Podman's name server starts with the first container of a network, and serves all of them."""
_CONTAINER = re.compile(r"\b(?:docker[-/]|libpod-(?:conmon-)?)([0-9a-f]{64})")
_LXC_OR_PROXMOX_GUEST = re.compile(r"(?:qemu\.slice/|lxc(?:\.monitor)?/|lxc\.\w+\.|.*/pve-container@)([\w-]+)")
_SYSTEM_UNIT = re.compile(r"(?:[^/]+\.slice/)*_?([^/]+\.(?:service|scope))")
"""systemd prefixes the names that the kernel uses, such as memory.service, with _."""
_OTHER_WORKLOAD = "the control group "
_PASSIVE_SERVER = re.compile(r"/dev/log|(/var)?/run/(systemd/(journal|userdb|resolve)|nscd/).*|/var/lib/sss/pipes/.*")
"""The sockets of daemons that only log, or look up names."""


class LocalSideEffects(SideEffectHost):
    """The side effects of the node whose files are below ``home``."""

    def __init__(self, home: Path) -> None:
        self._home = home

    def read(self, part: Part) -> Footprint:
        with as_service_error(part.sid):
            return _read(service_file(self._home, part.sid, ".footprint"))

    def read_all(self) -> list[Footprint]:
        return _read_all(self._home / "services")

    def write(self, part: Part, footprint: Footprint) -> None:
        path = service_file(self._home, part.sid, ".footprint")
        with as_service_error(part.sid):
            if footprint == Footprint():
                path.unlink(missing_ok=True)
            else:
                write_service_file(path, msgspec.json.encode((boot_id(), footprint)))

    def take_baseline(self, pids: Collection[int] = ()) -> Baseline:
        with as_service_error(_SUBJECT):
            names = {*_list_shared_mounts(), *_list_addresses()}
            return Baseline(_find_start_s(pids) or now_s(), names, [index for index, _ in socket.if_nameindex()])

    def list_newer(self, baseline: Baseline) -> dict[str, bool]:
        with as_service_error(_SUBJECT):
            addresses = {name: True for name, index in _list_addresses().items() if index in baseline.interfaces}
            held = {name: it for name, it in (_list_shared_mounts() | addresses).items() if name not in baseline.names}
            names = _name_workloads([group for group, at_s in _list_workloads().items() if at_s > baseline.at_s])
        units = [name.removeprefix("unit:") for name in names if re.fullmatch(r"unit:.*\.service", name)]
        names -= {f"unit:{unit}" for unit in systemctl.find_automatic(_SUBJECT, units)}
        return held | {name: not name.startswith(_OTHER_WORKLOAD) for name in names}

    def find_held(self, names: Collection[str]) -> dict[str, Leftover | Unknown]:
        with as_service_error(_SUBJECT):
            return find_held(names)

    def check_starters(self, names: Collection[str]) -> Starters:
        with as_service_error(_SUBJECT):
            return engines.check_starters(names)


@share_calls
def _read_all(directory: Path) -> list[Footprint]:
    footprints = []
    for path in directory.glob("*.footprint"):
        with suppress(OSError):  # a damaged footprint explains no side effect
            footprints.append(_read(path))
    return footprints


def _read(path: Path) -> Footprint:
    record = read_record(path, tuple[str, Footprint], "; the next start of its service replaces it")
    return record[1] if record and record[0] == boot_id() else Footprint()


def find_held(names: Collection[str]) -> dict[str, Leftover | Unknown]:
    """See :meth:`SideEffectHost.find_held`. Raises OSError."""
    kinds, present = {name.partition(":")[0] for name in names}, set[str]()
    held: dict[str, Leftover | Unknown] = {}
    if "address" in kinds:
        present.update(_list_addresses())
    if "mount" in kinds:
        present |= _list_mounts()
    if kinds & {"guest", "unit"}:
        present |= {*engines.list_guests().values(), *_name_workloads(_list_workloads())}
    if "container" in kinds:
        # The containers in a guest belong to an engine in that guest. Docker inside an LXC guest once looked like
        # containers whose engine is down, which failed the stop of each service that declares a container.
        groups = (group for group in _list_workloads() if _is_of_root(group) and not _LXC_OR_PROXMOX_GUEST.match(group))
        ids = {found[1] for found in map(_CONTAINER.search, groups) if found}
        containers = engines.list_containers()
        present |= {name for it in containers if it.is_running or it.id in ids for name in it.names}
        # Only its engine has the name of a container, so one that runs without its engine may be any.
        if ids - {container.id for container in containers}:
            doubt = Unknown("containers run, but their engine does not answer", "start it")
            held = {name: doubt for name in names if name.startswith("container:")}
    return held | {name: _describe_held(name) for name in names if name in present}


def _describe_held(name: str) -> Leftover:
    kind, _, point = name.partition(":")
    if kind == "mount" and (users := process_search.describe_mount_users(point)):
        return Leftover(f"it still holds {name}, which is in use by {users}")
    return Leftover(f"it still holds {name}")


# ------------------------------------------------------------------------------------------ mounts and addresses


def _list_shared_mounts() -> dict[str, bool]:
    """Return the writable disks and file servers that are mounted, each with whether it is root's.

    A bind mount of a directory reaches no further storage, and an automounter's mount comes and goes with any access.
    """
    mounts = procfs.read_own_mounts()
    automatic = [mount.point for mount in mounts if mount.filesystem == "autofs"]
    return {
        f"mount:{_printable(mount.point)}": not mount.is_of_user
        for mount in filter(_may_be_shared, mounts)
        if not any(map(Path(mount.point).is_relative_to, automatic))
        if not any(other.device == mount.device and len(other.root) < len(mount.root) for other in mounts)
    }


def _may_be_shared(mount: procfs.Mount) -> bool:
    is_on_disk = mount.source.startswith("/dev/") or mount.filesystem == "zfs"
    return is_shared(mount) or (is_on_disk and not mount.is_read_only)


def _list_mounts() -> set[str]:
    """Return all mounts, and the shared ones that only another namespace still has, as that of a container."""
    own = procfs.read_own_mounts()
    devices = {mount.device for mount in own}
    tables = procfs.read_genuine_mount_tables()
    others = (mount for _, table in tables for mount in table if mount.device not in devices)
    mounts = (*own, *filter(_may_be_shared, others))
    return {f"mount:{_printable(mount.point)}" for mount in mounts if mount.filesystem != "autofs"}


def _list_addresses() -> dict[str, int]:
    """Return the static addresses that other networks can reach, each with the index of its interface."""
    return {f"address:{it.ip}": it.interface for it in netlink.list_all_addresses() if it.is_static}


# ----------------------------------------------------------------------------------------------------- workloads


@share_calls
def _list_workloads() -> dict[str, float]:
    """Return the workloads that have processes, by their paths below the root, each with its start time."""
    if not (root := find_root()):
        return {}
    workloads = {}
    for cgroup in _find_workload_cgroups(root):
        group = str(cgroup).removeprefix(f"{root}/")
        try:
            pids = ControlGroup(cgroup).pids()
        except (OSError, RecursionError):
            if _is_of_root(group):
                raise
            workloads[group] = now_s()  # a user arranges the groups below it, and must not make each start fail
            continue
        names = (procfs.read_file(f"/proc/{pid}/comm") for pid in pids)
        is_helper = cgroup.match("run-*.scope") and all(name == _SHARED_HELPER for name in names)
        if not is_helper and (started_s := _find_start_s(pids)) is not None:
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


def _name_workloads(groups: Collection[str]) -> set[str]:
    """Return the names under which an operator would declare the workloads. Those of users have no such name."""
    containers = {it.id: it.names[0] for it in engines.list_containers()} if any(map(_CONTAINER.search, groups)) else {}
    guests = {f"{find_cgroup(pid)}/": name for pid, name in engines.list_guests().items()} if groups else {}

    def name_workload(group: str) -> str:
        if not _is_of_root(group):
            return _OTHER_WORKLOAD + group
        if guest := _LXC_OR_PROXMOX_GUEST.match(group):
            return f"guest:{guest[1]}"
        if container := _CONTAINER.search(group):
            return containers.get(container[1], f"container:{container[1][:12]}")
        unit = _SYSTEM_UNIT.fullmatch(group)
        name = f"unit:{unit[1]}" if unit else _OTHER_WORKLOAD + group
        return next((guest for path, guest in guests.items() if f"/{group}/" in path), name)

    return {_printable(name_workload(group)) for group in groups}


def _is_of_root(group: str) -> bool:
    return not group.startswith("user.slice/")


def _find_start_s(pids: Collection[int]) -> float | None:
    """Return when the oldest of these processes started, rounded up; None if none exists."""
    return min(((found.start_ticks + 1) * TICK_S for found in procfs.read_processes(pids)), default=None)


def _printable(path: str) -> str:
    return os.fsencode(path).decode(errors="backslashreplace")


# ---------------------------------------------------------------------------------------- clients of other daemons


def settle(list_pids: Callable[[], Collection[int]], at_least_s: float) -> None:
    """Wait for ``at_least_s``, and then until the service has ended or stays idle: its start is complete then."""
    began_s, was_idle = now_s(), False
    pause(at_least_s)
    while (pids := list_pids()) and now_s() < began_s + MAX_SETTLE_S:
        is_idle = all(map(procfs.is_idle, pids))
        with suppress(OSError):  # a kernel without unix_diag must still start services
            is_idle = is_idle and all(server.uid != 0 for server in _find_servers(pids))
        if is_idle and was_idle:
            return
        was_idle = is_idle
        pause(SETTLE_INTERVAL_S)


def check_clients(pids: Collection[int]) -> Containment:
    """Return whether no other daemon may work on for these processes after their kill. Raises OSError."""
    for server in _find_servers(pids):
        return Containment(False, f"it is a client of {server.path}, whose server may work on for it")
    return Containment(True, "it consists of processes that hacore can kill")


def _find_servers(pids: Collection[int]) -> list[netlink.UnixServer]:
    """Return the other daemons to which these processes are connected, unless they are known to start nothing."""
    sockets = process_search.list_sockets(pids)
    servers = netlink.list_unix_servers() if sockets else {}
    connected = [servers[inode] for inode in sorted(sockets & servers.keys())]
    return [server for server in connected if server.inode not in sockets and not _PASSIVE_SERVER.match(server.path)]
