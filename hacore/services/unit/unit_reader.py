"""Read a systemd unit, its parts, and what may start them. :mod:`hacore.core.evidence.units` decides what that
means."""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.evidence.observations import FailedCommand, TopProcess, Unit, UnitLinks, UnitMemory
from hacore.core.evidence.units import (
    STOPPED_STATES,
    link_sockets,
    list_activated_sockets,
    list_linked,
    list_own_parts,
    list_parts,
    may_hide_restart,
)
from hacore.core.operations.unit_starters import StartLinks, list_relevant
from hacore.linux import process_search, procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.control_group import ControlGroup, find_root
from hacore.linux.file_access import read_head
from hacore.services import systemd
from hacore.services.service_processes import read_record, service_file, write_service_file
from hacore.services.systemd import UnitCommand, UnitProperties, merge_names
from hacore.services.unit import start_condition, unit_hold

T = TypeVar("T")

RECENT_RESTART_S = 60.0
"""For how long a restart by systemd counts as a failure. Older ones do not, so that adding a unit leaves it running."""
ENABLED_LINKS = Path("/etc/systemd/system")


@lru_cache(4096)
def _get_last_linked(_name: str) -> list[str]:
    """Return the units that the last reading of a unit needed. They are requested with the unit, which saves calls."""
    return []


class _Record(Struct):
    boot: str
    memories: dict[str, UnitMemory]


class UnitReader:
    """Reads the unit ``name`` and its parts, for one operation on the service ``sid``.

    ``job`` is the configured job of a timer, else "". All methods raise OSError and :class:`ServiceError`.
    """

    def __init__(self, home: Path, sid: str, name: str, job: str) -> None:
        self.sid, self.name, self.job, self._path = sid, name, job, service_file(home, sid, ".units")
        self.properties: dict[str, UnitProperties] = {}
        """By unit, as of the last reading. The named unit is the first."""
        record = read_record(self._path, _Record, "; delete it")
        self._memories = record.memories if record and record.boot == boot_id() else {}
        self._links: dict[str, UnitLinks] = {}

    @property
    def named(self) -> UnitProperties:
        """The properties of the named unit."""
        return next(iter(self.properties.values()))

    def read(self) -> list[Unit]:
        """Return the unit and its own parts."""
        units = {unit.name: unit for unit in self.read_with_shared()}
        return [units[name] for name in list_own_parts(self.named.id, self._links)]

    def read_with_restarts(self) -> list[Unit]:
        """Like :meth:`read`, but tell the first half of a `systemctl restart` from a stop or a crash."""
        units = self._mark_restarts(self.read())
        if any(map(may_hide_restart, units)):
            units = self._mark_restarts(self.read())
        return units

    def _mark_restarts(self, units: list[Unit]) -> list[Unit]:
        stopping = [unit.name for unit in units if unit.state == "deactivating" and unit.has_job]
        if not stopping:
            return units
        restarting = systemd.list_starting(self.sid).intersection(stopping)
        return [replace(unit, is_restarting=unit.name in restarting) for unit in units]

    def read_with_shared(self) -> list[Unit]:
        """Return the unit and all its parts, including those of this reader's earlier readings."""
        earlier = [*self.properties][1:]
        # A timer is read before its job. Otherwise it could start the job and stop in between, and both seem down.
        names = filter(None, (self.name, self.job, *earlier, *_get_last_linked(self.name)))
        shown = self._show(dict.fromkeys(names))
        unit, *others = shown
        # systemd forgets a running job if the timer's file is changed or removed, so the configured one counts, too.
        jobs = {unit: tuple(sorted({others[0], *shown[unit].triggers}))} if self.job else {}

        def list_wanted() -> list[str]:
            self._links = {name: _make_links(shown[name], jobs.get(name, ())) for name in shown}
            sockets = list_activated_sockets(unit, self._links)
            accepting = [name for name in sockets if name in shown and shown[name].accept]
            # Without a connection, such a socket has no instance, so one is made up to read the template.
            instances = {name: re.sub(r"(@.*)?\.socket$", "@hacore.service", name) for name in accepting}
            self._links = link_sockets(instances, self._links)
            return [*dict.fromkeys((*list_linked(unit, self._links), *sockets, *instances.values()))]

        _get_last_linked(self.name)[:] = _complete(shown, self._show, list_wanted)[1:]
        self.properties = {name: shown[name] for name in (*list_parts(unit, self._links), *earlier)}
        root = find_root()
        return [
            _make_unit(properties, self._links[name], root, self._memories.get(name, UnitMemory()))
            for name, properties in self.properties.items()
        ]

    def remember(self, units: Sequence[Unit], update: Callable[[Unit], UnitMemory]) -> list[Unit]:
        """Record the new memory of each unit, and return the units with it."""
        units = [replace(unit, memory=update(unit)) for unit in units]
        changed = {
            unit.name: unit.memory for unit in units if unit.memory != self._memories.get(unit.name, UnitMemory())
        }
        if changed:
            self._memories |= changed
            with suppress(OSError):  # a full disk must not prevent a probe or a stop
                write_service_file(self._path, msgspec.json.encode(_Record(boot_id(), self._memories)))
        return units

    def _show(self, names: Collection[str]) -> dict[str, UnitProperties]:
        return {properties.id: properties for properties in systemd.read_units(self.sid, names)}


def read_start_links(sid: str, parts: Sequence[str]) -> dict[str, StartLinks]:
    """Return the links of these units, and of those that may start them. Raises OSError and ServiceError."""

    def show(names: Collection[str]) -> dict[str, StartLinks]:
        return {unit.id: _make_start_links(unit) for unit in systemd.read_units(sid, names)}

    links: dict[str, StartLinks] = {}
    _complete(links, show, lambda: list_relevant(parts, links))
    return links


def _complete(
    known: dict[str, T], show: Callable[[list[str]], dict[str, T]], list_wanted: Callable[[], list[str]]
) -> list[str]:
    """Add units to ``known`` until it has all that are wanted, and return their names."""
    while missing := [name for name in list_wanted() if name not in known]:
        known |= show(missing)
        if not known.keys() >= {*missing}:
            raise OSError(f"systemd does not report {', '.join(missing)}")
    return list_wanted()


def _list_cgroup_paths(properties: UnitProperties) -> tuple[str, str]:
    """Return the possible paths of the unit's control group, which systemd forgets when the unit is inactive.

    systemd prefixes names that the kernel uses (memory.service) with _.
    """
    slice_name = properties.slice or "system.slice"
    parts = [] if slice_name == "-.slice" else slice_name.removesuffix(".slice").split("-")
    slices = "".join(f"/{'-'.join(parts[: depth + 1])}.slice" for depth in range(len(parts)))
    return f"{slices}/{properties.id}", f"{slices}/_{properties.id}"


def list_cgroups(properties: UnitProperties, root: Path) -> list[ControlGroup]:
    """Return the possible control groups of the unit."""
    return [ControlGroup(root / path.removeprefix("/")) for path in _list_cgroup_paths(properties)]


def list_pids(properties: UnitProperties, root: Path | None) -> set[int]:
    """Return the processes in the unit's control group. ``root`` is None without cgroups v2."""
    if root:
        return {pid for cgroup in list_cgroups(properties, root) for pid in cgroup.pids()}
    processes = [*process_search.processes_newest_first()]
    return {pid for path in _list_cgroup_paths(properties) for pid in process_search.in_cgroup(processes, path)}


def _read_age_s(monotonic_us: int) -> float:
    """Return how long ago a time of systemd's clock was."""
    return time.monotonic() - monotonic_us / 1e6


def _list_starters(properties: UnitProperties) -> tuple[str, ...]:
    # A trigger that started a unit only through OnFailure= or OnSuccess= stayed active on the old node after a move.
    return merge_names(properties.starters, properties.on_failure_of, properties.on_success_of)


def _make_links(properties: UnitProperties, jobs: tuple[str, ...]) -> UnitLinks:
    return UnitLinks(
        consists_of=merge_names(properties.consists_of),
        part_of=merge_names(properties.part_of),
        required_by=merge_names(properties.required_by, properties.bound_by),
        started_by=_list_starters(properties),
        pulls_in=merge_names(properties.dependencies, properties.upholds),
        jobs=jobs,
    )


def _make_unit(properties: UnitProperties, links: UnitLinks, root: Path | None, memory: UnitMemory) -> Unit:
    pids, has_main = list_pids(properties, root), properties.exit_type != "cgroup"
    main_pid = properties.main_pid if has_main else 0
    has_unmet_condition = properties.condition_time_of_day_us != 0 and not properties.condition_result
    has_restarted = properties.restart_count > 0  # probes miss the state auto-restart, which lasts 0.1 s
    return Unit(
        name=properties.id,
        state=properties.active_state,
        sub_state=properties.sub_state,
        result=properties.result,
        has_job=properties.has_job,
        links=links,
        type=properties.type,
        remains_after_exit=properties.remain_after_exit,
        was_skipped=has_unmet_condition or properties.load_state in {"masked", "not-found"},
        has_just_restarted=has_restarted and _read_age_s(properties.main_start_monotonic_us) < RECENT_RESTART_S,
        invocation=properties.invocation_id.hex(),
        reload_pid=max((command.pid for command in properties.exec_reload), default=0),
        pids=frozenset(pids),
        main_pid=main_pid,
        is_main_alive=bool(main_pid and process_search.find_process(main_pid)),
        top_processes=_list_top_processes(pids) if has_main and not main_pid else (),
        command_pids=frozenset(command.pid for command in properties.start_commands),
        read_s=now_s(),
        state_age_s=_read_age_s(properties.state_change_monotonic_us),
        has_stop_command=bool(properties.exec_stop),
        failed_stop_commands=(
            *_list_failed("ExecStop", properties.exec_stop),
            *_list_failed("ExecStopPost", properties.exec_stop_post),
        ),
        memory=memory,
    )


def _list_failed(setting: str, commands: Sequence[UnitCommand]) -> list[FailedCommand]:
    return [
        FailedCommand(setting, command.program, _describe_status(command), was_killed=command.code == os.CLD_KILLED)
        for command in commands
        if command.status and not command.ignores_errors
    ]


def _describe_status(command: UnitCommand) -> str:
    """Return the exit code, or a signal such as 15/TERM."""
    if command.code != os.CLD_EXITED:
        with suppress(ValueError):  # most real-time signals have no name
            return f"{command.status}/{signal.Signals(command.status).name.removeprefix('SIG')}"
    return str(command.status)


def _list_top_processes(pids: Collection[int]) -> tuple[TopProcess, ...]:
    processes = procfs.sort_by_age(procfs.read_processes(pids))
    return tuple(TopProcess(process.pid, process.session) for process in processes if process.parent not in pids)


def _make_start_links(properties: UnitProperties) -> StartLinks:
    name, source = properties.id, properties.source_path
    enabled_for = {directory.stem for directory in ENABLED_LINKS.glob("*.*.*") if (directory / name).is_symlink()}
    if source.startswith("/etc/init.d/"):  # a generator makes these links from those in /etc/rc?.d
        enabled_for |= {unit for unit in properties.wanted_by if unit.endswith(".target")}
    if any(alias.startswith("dbus-") and (ENABLED_LINKS / alias).is_symlink() for alias in properties.names):
        enabled_for.add("dbus.service")  # the bus activates it under that alias
    return StartLinks(
        started_by=_list_starters(properties),
        required_by=merge_names(properties.required_by, properties.bound_by),
        enabled_for=tuple(sorted(enabled_for)),
        consists_of=merge_names(properties.consists_of),
        is_active=properties.active_state not in STOPPED_STATES,
        is_boot_target="default.target" in properties.names,
        is_managed=unit_hold.name_hold(name) in properties.before,
        has_start_condition=start_condition.is_in_force(properties),
        install_source=source if "[Install]" in read_head(Path(source)).splitlines() else "",
    )
