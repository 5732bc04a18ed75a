"""Queries and commands to systemd on behalf of the service ``sid``. They raise :class:`ServiceError`.

Queries are frequent, and use :mod:`D-Bus <hacore.services.systemd_bus>`. No answer is cached. Commands are rare, and
run ``systemctl``.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct, field

from hacore.core.operations.driver import ServiceError
from hacore.linux.file_access import replace_file
from hacore.services import known_secrets
from hacore.services.execution.helper_process import run

if TYPE_CHECKING:
    from hacore.services.systemd_bus import SystemdBus

CALL_TIMEOUT_S = 10.0
"""How long systemd may take to answer."""
RUNTIME_UNITS = Path("/run/systemd/system")

Names = tuple[str, ...]


class UnitCommand(Struct, frozen=True, array_like=True):
    """A line such as ``ExecStart=``, and its last run. The numbers are 0 until it has begun or ended."""

    program: str
    arguments: tuple[str, ...]
    ignores_errors: bool
    start_time_of_day_us: int
    start_monotonic_us: int
    exit_time_of_day_us: int
    exit_monotonic_us: int
    pid: int
    code: int
    """How it has ended, such as ``os.CLD_EXITED``."""
    status: int
    """Its exit code, or the signal that has ended it."""

    @property
    def line(self) -> str:
        """The program and its arguments, on one line and without quotes."""
        # The first argument is left out, because the prefix @ lets it differ from the program.
        return f"{self.program} {' '.join(self.arguments[1:])}".replace("\n", " ")


class UnitProperties(Struct, frozen=True, kw_only=True, rename="pascal"):
    """A unit at one moment, as `systemctl show` names its properties. Those that its type lacks have their default."""

    id: str
    load_state: str
    active_state: str
    job: tuple[int, str]
    """The id and the path of its job; the id is 0 if it has none."""
    names: Names = ()
    sub_state: str = ""
    result: str = ""
    invocation_id: bytes = field(default=b"", name="InvocationID")
    condition_result: bool = False
    assert_result: bool = False

    # These times are 0 if there was no such event.
    state_change_monotonic_us: int = field(default=0, name="StateChangeTimestampMonotonic")
    main_start_monotonic_us: int = field(default=0, name="ExecMainStartTimestampMonotonic")
    condition_time_of_day_us: int = field(default=0, name="ConditionTimestamp")
    assert_time_of_day_us: int = field(default=0, name="AssertTimestamp")
    activation_time_of_day_us: int = field(default=0, name="ActiveEnterTimestamp")

    fragment_path: str = ""
    source_path: str = ""
    drop_in_paths: tuple[str, ...] = ()
    unit_file_state: str = ""

    requires: Names = ()
    wants: Names = ()
    binds_to: Names = ()
    upholds: Names = ()
    part_of: Names = ()
    triggers: Names = ()
    before: Names = ()
    required_by: Names = ()
    wanted_by: Names = ()
    bound_by: Names = ()
    upheld_by: Names = ()
    consists_of: Names = ()
    triggered_by: Names = ()
    on_failure_of: Names = ()
    on_success_of: Names = ()

    # Of a service:
    type: str = ""
    """For a mount, the type of its file system."""
    remain_after_exit: bool = False
    exit_type: str = ""
    bus_name: str = ""
    slice: str = ""
    main_pid: int = field(default=0, name="MainPID")
    main_code: int = field(default=0, name="ExecMainCode")
    main_status: int = field(default=0, name="ExecMainStatus")
    """With ``main_code``: how the main process has ended, as for a :class:`UnitCommand`."""
    stop_limit_us: int = field(default=0, name="TimeoutStopUSec")
    restart_count: int = field(default=0, name="NRestarts")
    user: str = ""
    dynamic_user: bool = False
    working_directory: str = ""
    state_directory: tuple[str, ...] = ()
    read_write_paths: tuple[str, ...] = ()
    """Each may begin with "-" or "+"."""
    environment: tuple[str, ...] = ()
    environment_files: tuple[tuple[str, bool], ...] = ()
    """Each with whether it may be missing."""
    exec_condition: tuple[UnitCommand, ...] = ()
    exec_start_pre: tuple[UnitCommand, ...] = ()
    exec_start: tuple[UnitCommand, ...] = ()
    exec_start_post: tuple[UnitCommand, ...] = ()
    exec_reload: tuple[UnitCommand, ...] = ()
    exec_stop: tuple[UnitCommand, ...] = ()
    exec_stop_post: tuple[UnitCommand, ...] = ()

    # Of a socket:
    accept: bool = False

    # Of a timer:
    timers_calendar: tuple[tuple[str, str, int], ...] = ()
    """Each with its setting, its value, and its next run."""
    timers_monotonic: tuple[object, ...] = ()
    persistent: bool = False
    remain_after_elapse: bool = True
    next_run_time_of_day_us: int = field(default=0, name="NextElapseUSecRealtime")

    # Of a mount:
    what: str = ""
    where: str = ""
    options: str = ""

    @property
    def has_job(self) -> bool:
        return self.job[0] != 0

    @property
    def starters(self) -> Names:
        """The units that start this one, other than at their end."""
        return merge_names(self.wanted_by, self.required_by, self.bound_by, self.upheld_by, self.triggered_by)

    @property
    def dependencies(self) -> Names:
        """The units that the start of this one pulls in."""
        return merge_names(self.requires, self.wants, self.binds_to)

    @property
    def start_commands(self) -> tuple[UnitCommand, ...]:
        """The commands that may leave processes for the unit: those of a start and of a reload."""
        return *self.exec_start_pre, *self.exec_start, *self.exec_start_post, *self.exec_reload


_PROPERTY_NAMES = frozenset(UnitProperties.__struct_encode_fields__)


def merge_names(*lists: Iterable[str]) -> Names:
    """Return the names in any of the lists, sorted."""
    return tuple(sorted(set[str]().union(*lists)))


def has_systemd() -> bool:
    """Whether systemd has booted this machine."""
    return RUNTIME_UNITS.is_dir()


def name_mount_unit(point: str) -> str:
    """Return the name of the unit for a mount point (man 5 systemd.unit, "String escaping")."""
    escaped = _escape(os.path.normpath(point).strip("/"), rb"\A\.|[^\w:./]")
    stem = escaped.replace("/", "-") or "-"
    return f"{stem}.mount"


def _escape(text: str, pattern: bytes) -> str:
    return re.sub(pattern, lambda found: rb"\x%02x" % ord(found[0]), os.fsencode(text)).decode()


# --------------------------------------------------------------------------------------------------------- queries


def read_units(sid: str, names: Collection[str]) -> list[UnitProperties]:
    """Read the units one after the other. An alias gives its unit, and a missing unit has the state ``not-found``."""
    if not names:
        return []
    with _open_bus(sid) as bus:
        return [_read_unit(bus, sid, name) for name in names]


def _read_unit(bus: SystemdBus, sid: str, name: str) -> UnitProperties:
    valid_name = _escape(name, rb"[^\w:.@\\-]")  # as systemctl does for a start or a stop
    try:
        unit = msgspec.convert(bus.read_unit(valid_name, _PROPERTY_NAMES), UnitProperties)
    except msgspec.ValidationError as error:
        raise ServiceError(f"systemd does not report whether {name} is active: {error}", sid) from None
    _remember_secrets(unit)
    return unit


def _remember_secrets(unit: UnitProperties) -> None:
    """Remember the passwords in the unit's commands and variables, which its programs may print."""
    starts = (*unit.exec_condition, *unit.exec_start_pre, *unit.exec_start, *unit.exec_start_post)
    for command in (*starts, *unit.exec_reload, *unit.exec_stop, *unit.exec_stop_post):
        known_secrets.remember_command(command.arguments)
    for assignment in unit.environment:
        name, _, value = assignment.partition("=")
        known_secrets.remember_variable(name, value)


def list_starting(sid: str) -> set[str]:
    """Return the units whose job is a start or a restart."""
    with _open_bus(sid) as bus:
        return {unit for unit, kind in bus.list_jobs() if kind in {"start", "restart"}}


def is_machine_stopping(sid: str) -> bool:
    with _open_bus(sid) as bus:
        return bus.read_system_state() == "stopping"


def find_automatic(sid: str, units: Collection[str]) -> set[str]:
    """Return those units that systemd starts by itself: for another unit, a timer, a socket or the bus."""
    return {unit.id for unit in read_units(sid, units) if unit.starters or unit.bus_name}


def _open_bus(sid: str) -> AbstractContextManager[SystemdBus]:
    from hacore.services.systemd_bus import open_bus  # noqa: PLC0415 - few commands and nodes need jeepney

    if not has_systemd():
        raise ServiceError("this machine was not booted with systemd", sid)
    return open_bus(sid, CALL_TIMEOUT_S)


# -------------------------------------------------------------------------------------------------------- commands


def run_systemctl(sid: str, *arguments: str) -> None:
    result = run(sid, ("systemctl", "--no-ask-password", *arguments), CALL_TIMEOUT_S, {"LC_ALL": "C.UTF-8"})
    result.require_success(f"systemctl {arguments[0]}", sid)


def queue_stops(sid: str, units: Collection[str], *options: str) -> None:
    """Queue the stops of the units, if there are any."""
    if units:
        run_systemctl(sid, "stop", "--no-block", *options, "--", *units)


def start_slice(sid: str, name: str) -> None:
    """Start a slice that systemd does not stop at a shutdown, which would stop its units before hacore does."""
    if not (file := RUNTIME_UNITS / name).exists():
        replace_file(file, b"[Unit]\nDefaultDependencies=no\n", 0o644)
    run_systemctl(sid, "start", name)
