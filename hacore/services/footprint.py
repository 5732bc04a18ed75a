"""Observe and record the side effects of a service, which :mod:`hacore.core.evidence.side_effects` judges.

The file ``SID.footprint`` exists from before a start until a stop succeeds, and is void after a reboot.
"""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path

import msgspec

from hacore.core.evidence import side_effects as evidence
from hacore.core.evidence.observations import Leftover
from hacore.core.evidence.side_effects import (
    Record,
    Scene,
    SideEffect,
    StopBeginning,
    Survey,
    Suspicion,
    Words,
    split_words,
)
from hacore.core.operations.driver import Containment, ServiceError
from hacore.linux import netlink, process_search, procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.control_group import ControlGroup, find_cgroup, find_root
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.linux.netlink import UnixServer
from hacore.linux.tasks import share_calls
from hacore.services import held_resources, systemctl
from hacore.services.execution import pause
from hacore.services.service_processes import service_file

MAX_SETTLE_S = 3.0
"""For how long a start is observed while the service computes, or is connected to a daemon of root."""
SETTLE_INTERVAL_S = 0.02
POLL_INTERVAL_S = 0.2


class Footprint:
    """The side effects of the service ``sid``, whose commands or parameters are ``commands``.

    An instance serves one operation. All methods raise OSError and :class:`ServiceError`.
    """

    def __init__(self, home: Path, sid: str, commands: str) -> None:
        self.sid, self.path = sid, service_file(home, sid, ".footprint")
        self._record = _read(self.path)
        self._words = split_words(commands) | (self._record.requests if self._record else set())
        self._stop = StopBeginning()

    # ------------------------------------------------------------------------------------------------------- start

    def claim(self, name: str) -> None:
        """Record that this mount point or address is the service's only side effect."""
        self._save(self._reconstruct(now_s(), name))

    @contextmanager
    def watch_start(self, *managed: str, hands_over: bool = False, requests: str = "") -> Iterator[None]:
        """Record the side effects that appear during the block, even if the start fails."""
        record = self._record if self._record and self._find_remains() else _take_snapshot(now_s())
        record = Record(record.boot, record.began_s, record.before, record.interfaces, [*managed], None, hands_over)
        record.requests = split_words(requests)
        self._words |= record.requests
        self._save(record)
        try:
            yield
        finally:
            record.appeared = list(evidence.find_suspects(self._observe_scene(record)).items())
            self._save(record)

    @property
    def has_start_ended(self) -> bool:
        """Whether the block of :meth:`watch_start` has ended, and no stop has succeeded since."""
        return self._record is not None and self._record.appeared is not None

    def exclude_period(self, began_s: float, ended_s: float) -> None:
        """Disregard the workloads of a period in which the start has only waited, unless an earlier run has remains."""
        if (record := self._record) and began_s <= record.began_s < ended_s:
            record.began_s = ended_s

    def observe(self, pids: Collection[int]) -> bool:
        """Note the daemons of root to which the processes are connected; return whether there are any."""
        try:
            servers = [server for server in find_servers(pids) if server.uid == 0]
        except OSError:  # a kernel without unix_diag must still start and stop services
            return False
        if servers and (record := self._record):
            record.hands_over = True
            record.engine = record.engine or next((found.path for found in filter(is_engine, servers)), "")
        return bool(servers)

    def settle(self, list_pids: Callable[[], Collection[int]], at_least_s: float) -> None:
        """Wait until the service has ended, or has stayed idle after ``at_least_s``: its start is complete then."""
        began_s, was_idle = now_s(), False
        while (pids := list_pids()) and now_s() < began_s + max(at_least_s, MAX_SETTLE_S):
            is_idle = not self.observe(pids) and all(map(procfs.is_idle, pids))
            if is_idle and was_idle and now_s() >= began_s + at_least_s:
                return
            was_idle = is_idle
            pause(SETTLE_INTERVAL_S)

    def include_period(self, began_s: float, ended_s: float) -> None:
        """Count the workloads that appeared during a start that hacore has not observed to its end."""
        record = self._record = self._record or self._reconstruct(began_s)
        workloads = [found for found, at_s in list_workloads().items() if began_s < at_s <= ended_s]
        if record.appeared is not None:
            record.appeared = list((dict.fromkeys(workloads, Suspicion.DURING_REQUEST) | dict(record.appeared)).items())

    # ------------------------------------------------------------------------------------------------- containment

    def check_containment(self, pids: Collection[int], *managed: str) -> Containment:
        """Return whether the end of these processes, and of the units ``managed``, is the end of the service."""
        record = self._record or self._reconstruct_from(pids, *managed)
        if record is None:
            return Containment(True, "nothing of it is on this node; its side effects show only while it runs")
        if path := record.engine or next((server.path for server in find_servers(pids)), ""):
            return Containment(False, f"it is a client of {path}, whose server may work on for it")
        if new := self._observe_scene(record, record.requests).new:
            return Containment(False, f"{_describe(new)} appeared since its start, and may belong to it")
        return Containment(True, "it consists of processes that hacore can kill, and has no visible side effects")

    # -------------------------------------------------------------------------------------------------------- stop

    def begin_stop(self, pids: Collection[int], *managed: str) -> None:
        """Record what can be seen only while the service's processes exist."""
        record = self._record = self._record or self._reconstruct_from(pids)
        if record is None:
            return
        record.managed = record.managed or [*managed]
        record.is_stopping = True
        is_attached = self.observe(pids) and bool(record.engine)
        self._stop = evidence.begin_stop(self._observe_scene(record), has_processes=bool(pids), is_attached=is_attached)
        with suppress(OSError):  # a full disk must not prevent a stop
            self._save(record)

    def finish_stop(self, until_s: float, *, was_orderly: bool) -> list[Leftover]:
        """Wait for the end of the side effects, and return those that remain. ``was_orderly``: nothing was killed."""
        if not was_orderly and self._record:
            record, self._stop = evidence.discount_stop(self._record, self._stop)
            if record != self._record:
                self._save(record)
        while leftovers := self.list_leftovers():
            if now_s() >= until_s:
                return leftovers
            pause(POLL_INTERVAL_S)
        self.forget()
        return []

    def list_leftovers(self) -> list[Leftover]:
        """Return the side effects that keep the service on this node once its processes have ended."""
        if not (remains := self._find_remains()):
            return []
        return [Leftover(f"it has left {_describe(remains)}; end that, or if it is unrelated, delete {self.path}")]

    def forget(self) -> None:
        """Remove the record."""
        with suppress(OSError):
            self.path.unlink()

    # --------------------------------------------------------------------------------------------------- ownership

    def list_own_workloads(self) -> list[str]:
        """Return the short names of the workloads that the start has requested, and that fit no other service."""
        if (record := self._record) is None:
            return []
        requested = {found for found, level in record.appeared or () if level >= Suspicion.DURING_REQUEST}
        rivals = evidence.find_rivals(self._observe_scene(record)) if requested else {}
        return sorted(found.short_name for found in requested if found.is_workload and rivals.get(found) == set())

    def _observe_scene(self, record: Record, requested: Words = frozenset()) -> Scene:
        """Survey the machine. No dependency explains a unit that the words ``requested`` name."""
        if not self._find_newer(record):  # the usual case, which needs no records of other services
            return Scene(record, self._words, set(), {})
        earlier = _read_all(self.path.parent)  # before and after the survey: other services start and stop meanwhile
        new, records, root = self._find_newer(record), _read_all(self.path.parent), str(find_root())
        managed = {name for each in (record, *earlier.values(), *records.values()) for name in each.managed}
        new = evidence.drop_explained(new, managed, root)
        units = [found for found in new if found.is_workload and found.name.endswith(".service")]
        automatic = systemctl.find_automatic(self.sid, [unit.short_name for unit in units if not unit.is_nested(root)])
        new = evidence.drop_explained(new, automatic, root) | {found for found in new if found.is_named_in(requested)}
        return Scene(record, self._words, new, {name: each for name, each in records.items() if name != self.path.name})

    def _find_newer(self, record: Record) -> set[SideEffect]:
        return evidence.find_newer(record, self._words, _survey_machine(tuple(record.interfaces)))

    def _find_remains(self) -> set[SideEffect]:
        return evidence.find_remains(self._observe_scene(self._record), self._stop) if self._record else set()

    # ----------------------------------------------------------------------------------------------------- records

    def _reconstruct_from(self, pids: Collection[int], *managed: str) -> Record | None:
        """Return a record that begins with the oldest of these processes; None if none exists."""
        started_s = find_start_s(pids)
        return None if started_s is None else self._reconstruct(started_s, *managed)

    def _reconstruct(self, began_s: float, *managed: str) -> Record:
        """Return a record for an adopted service. Mounts and addresses have no age, so only named ones count."""
        record = _take_snapshot(began_s)
        if {"mount", "ip"} & evidence.list_programs(self._words):
            record.before = {found for found in record.before if not found.is_named_in(self._words)}
        record.managed, record.appeared = [*managed], []
        return record

    def _save(self, record: Record) -> None:
        self._record = record
        make_private_directory(self.path.parent)
        replace_private(self.path, msgspec.json.encode(record))


@share_calls
def _read_all(directory: Path) -> dict[str, Record]:
    records = {}
    for path in directory.glob("*.footprint"):
        with suppress(ServiceError):  # an unreadable record clears no suspect
            if record := _read(path):
                records[path.name] = record
    return records


@share_calls
def _survey_machine(interfaces: tuple[int, ...]) -> Survey:
    return Survey(list_mounts() | list_addresses(interfaces), list_workloads())


def _take_snapshot(began_s: float) -> Record:
    before = {*list_mounts(), *list_addresses(())}
    return Record(boot_id(), began_s, before, [index for index, _ in socket.if_nameindex()])


def _read(path: Path) -> Record | None:
    try:
        record = msgspec.json.decode(procfs.read_bytes(path), type=Record)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, msgspec.DecodeError) as problem:
        raise ServiceError(f"cannot read {path}: {problem}; delete it if its service has left nothing") from problem
    return record if record.boot == boot_id() else None


def _describe(found: Collection[SideEffect]) -> str:
    return f"{min(found)} and {len(found) - 1} more" if len(found) > 1 else str(min(found))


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
    return dict(_classify_mounts(tuple(procfs.read_mounts("self"))))


@lru_cache(1)  # its time is quadratic, and each start and stop needs it several times
def _classify_mounts(mounts: tuple[procfs.Mount, ...]) -> dict[SideEffect, bool]:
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
    for cgroup in _find_workload_cgroups():
        pids = ControlGroup(cgroup).pids()
        started_s = find_start_s(pids)
        if started_s is not None and any(procfs.read_file(f"/proc/{pid}/comm") != _SHARED_HELPER for pid in pids):
            workloads[SideEffect("control group", _printable(str(cgroup)))] = started_s
    return workloads


def find_start_s(pids: Collection[int]) -> float | None:
    """Return when the oldest of these processes started, rounded up; None if none exists."""
    return min(((found.start_ticks + 1) * TICK_S for found in map(procfs.read_process, pids) if found), default=None)


def find_servers(pids: Collection[int]) -> list[UnixServer]:
    """Return the other daemons to which these processes are connected, unless they are known to start nothing."""
    sockets = process_search.list_sockets(pids)
    servers = netlink.list_unix_servers() if sockets else {}
    connected = [servers[inode] for inode in sorted(sockets & servers.keys())]
    return [server for server in connected if server.inode not in sockets and not _PASSIVE_SERVER.match(server.path)]


def is_engine(server: UnixServer) -> bool:
    """Whether the server is a unit that manages control groups (``Delegate=yes``), as container engines do."""
    for cgroup in _find_workload_cgroups():
        with suppress(OSError):  # it has no such attribute, or has just ended
            if cgroup.suffix == ".service" and os.getxattr(cgroup, "trusted.delegate"):
                pids = [int(pid) for pid in (cgroup / "cgroup.procs").read_text().split()]
                if server.inode in process_search.list_sockets(pids):
                    return True
    return False


def _find_workload_cgroups() -> Iterator[Path]:
    root, own = find_root(), find_cgroup("self")
    if root is None:
        return
    for directory, below, _ in os.walk(root):
        cgroup = Path(directory)
        below[:] = [name for name in below if not _NO_WORKLOAD.fullmatch(name) or (own and name in own.parts)]
        if cgroup == root or (own and own.is_relative_to(cgroup)) or _USER_MANAGER.fullmatch(cgroup.name):
            continue
        if _NO_WORKLOAD.fullmatch(cgroup.name) or _LOGIN.fullmatch(cgroup.name):
            below.clear()
        elif cgroup.suffix in {".service", ".scope"} or ControlGroup(cgroup).has_own_processes():
            below.clear()
            yield cgroup


def _printable(path: str) -> str:
    return os.fsencode(path).decode(errors="backslashreplace")
