"""Services of type ``unit``: systemd units, managed with ``systemctl``.

    {"unit": "nginx.service", "stop_timeout_s": 90}

Both are optional: ``unit:nginx`` is ``nginx.service``.

Theory of operation. A unit is down when systemd reports it as inactive or failed, no job for it is queued, and no
process is left in its control group. A unit that systemd is stopping, is about to restart, or has just restarted
(``Restart=``), has failed: hacore stops it and decides itself where it starts again. The group is looked up in /proc,
because systemd forgets the group of an inactive unit, though processes that ``KillMode=process`` has spared may still
run in it.

A unit that is down has stopped only if its stop commands have succeeded, and its side effects have ended
(:mod:`hacore.drivers.services.effects.footprint`).

Only hacore may start the unit. If systemd starts it too (because it is enabled, another unit wants it, or a socket or
timer triggers it), it would come up when its node boots, even if the service runs on another node by then. So
:meth:`SystemdDriver.start` refuses such a unit, and names what would start it.
"""

from __future__ import annotations

import re
import shlex
import signal
import time
from pathlib import Path
from typing import ClassVar

from hacore.drivers.services.effects import starters
from hacore.drivers.services.effects.footprint import Footprint
from hacore.drivers.services.effects.side_effects import TICK_S
from hacore.drivers.services.execution import systemctl, unit_hold
from hacore.drivers.services.execution.operation import pause
from hacore.drivers.services.execution.systemctl import STARTER_PROPERTIES, UnitProperties
from hacore.drivers.services.settings import validate_durations, validate_keys
from hacore.evidence.observations import (
    MainProcess,
    Observations,
    PendingStart,
    Report,
)
from hacore.linux import process_search, procfs
from hacore.linux.clock import now_s
from hacore.linux.control_group import ControlGroup, find_root
from hacore.linux.procfs import Process
from hacore.operations.config import Config, get_duration_s
from hacore.operations.driver import (
    Adoptable,
    Containment,
    Inspectable,
    Starters,
)
from hacore.operations.errors import ServiceError, as_service_error
from hacore.protocol.requests import EmitEvent

START_WAIT_S = 10.0
"""How long a start waits for the unit to be up; after that the start continues in the background."""
MIN_UPTIME_S = 0.3
"""A unit that ends sooner than this after its start counts as failed to start."""
KILL_WAIT_S = 10.0
"""How long to wait for the unit to be down after SIGKILL: processes may be in an uninterruptible sleep."""
POLL_INTERVAL_S = 0.1
RECENT_RESTART_S = 60.0
"""For how long a restart by systemd counts as a failure. Older ones do not, so that adding a unit leaves it running."""

_UNIT = re.compile(r"[A-Za-z0-9:_.\\@-]{1,247}\.service\Z")
_STOPPED_STATES = {"inactive", "failed"}
_OTHER_UNIT = re.compile(r".*\.(mount|automount|swap|socket|timer|path|target|slice|scope|device)\Z")
_FAILED_COMMAND = re.compile(r"path=(\S+) .* ignore_errors=no ;.* code=(exited|killed|dumped) ; status=([1-9]\S*) }")
_START_COMMANDS = ("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost")
_STOP_COMMANDS = ("ExecStop", "ExecStopPost")
_DEPENDENCIES = ("Requires", "Wants", "BindsTo", "Upholds")
_MACHINE_TARGET = re.compile(
    r"(sysinit|basic|multi-user|network(-online|-pre)?|(local|remote)-fs|nss(-user)?-lookup|time-(sync|set))\.target"
)
_PROPERTIES = (
    "Id",
    "LoadState",
    "ActiveState",
    "SubState",
    "Job",
    "MainPID",
    "Slice",
    "Result",
    "NRestarts",
    "ExecMainStartTimestampMonotonic",
    "UnitFileState",
    "Type",
    "RemainAfterExit",
    "Delegate",
    "SourcePath",
    "User",
    "WorkingDirectory",
    "Environment",
    "EnvironmentFiles",
    "InactiveExitTimestampMonotonic",
    "ActiveEnterTimestampMonotonic",
    *_START_COMMANDS,
    *_STOP_COMMANDS,
    *_DEPENDENCIES,
    *STARTER_PROPERTIES,
)


class SystemdDriver(Adoptable, Inspectable):
    """Manages the ``unit`` services of one node."""

    usage = (
        "unit:NAME   the systemd unit NAME.service; disable it, so that only hacore starts it",
        "              unit",
    )
    is_identified_by_config = True
    stop_timeout_s: ClassVar[float] = 90.0

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for an invalid unit name, an unknown key or an invalid timeout."""
        validate_keys(sid, config, "unit", "stop_timeout_s")
        validate_durations(sid, config, "stop_timeout_s")
        if other := _OTHER_UNIT.match(str(config.get("unit", sid))):
            advice = "use an ocf service with heartbeat:Filesystem" if "mount" in other[1] else "add a .service unit"
            raise ServiceError(f"{sid}: 'unit' must be the name of a systemd service, not a .{other[1]}; {advice}")
        unit_name(sid, config)

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        """Return the unit's name."""
        return [unit_name(sid, config)]

    @staticmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        """Return False: :meth:`kill` cancels the job that systemd has queued."""
        return False

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`ServiceDriver.check_containment`."""
        with as_service_error(sid):
            properties = _read_properties(sid, unit_name(sid, config))
            footprint = self._footprint(sid, properties)
            if _outlives_processes(properties):
                return Containment(False, "its unit is oneshot or has RemainAfterExit=yes: it outlives its processes")
            if failure := _find_failed_stop(properties, footprint):
                return Containment(False, failure)
            if pulled_in := _find_pulled_in(sid, properties):
                return Containment(False, f"its unit pulls in {', '.join(pulled_in)}, which a kill would not end")
            return footprint.check_containment(_list_pids(properties), properties["Id"])

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search systemd, the containers and guests that the unit's commands name, and those that it has started."""
        with as_service_error(sid):
            properties = _read_properties(sid, unit_name(sid, config))
            _require_loaded(sid, properties)
            named = starters.check_commands(*_describe_start(properties))
            started = starters.check_workloads(self._footprint(sid, properties).list_own_workloads())
        return Starters.join([_check_systemd_starters(properties), named, started])

    def observe(self, sid: str, config: Config) -> Observations:
        """Return systemd's report, and for a unit that is down, its side effects."""
        unit = unit_name(sid, config)
        properties = _read_properties(sid, unit)
        if properties["ActiveState"] == "deactivating" or properties["SubState"].startswith("auto-restart"):
            return [Report("failed", f"{unit} has ended, and is {properties['SubState']}")]
        if _has_just_restarted(properties):
            return [Report("failed", f"{unit} has ended, and systemd restarted it; see journalctl -u {unit}")]
        if _has_pending_job(properties):
            return [PendingStart()]
        if not _is_down(properties):
            return [MainProcess(is_alive=True, pid=int(properties["MainPID"] or 0))]
        footprint = self._footprint(sid, properties)
        if failure := _find_failed_stop(properties, footprint):
            return [Report("failed", failure)]
        return [Report("stopped"), *footprint.list_leftovers()]

    def find_control_group(self, sid: str, config: Config) -> Path | None:
        root, paths = find_root(), _cgroup_paths(_read_properties(sid, unit_name(sid, config)))
        return root and next(filter(Path.exists, (root / path.removeprefix("/") for path in paths)), None)

    def start(self, sid: str, config: Config) -> None:
        """Start the unit; returns once it has been up for MIN_UPTIME_S, or after START_WAIT_S."""
        unit = unit_name(sid, config)
        with as_service_error(sid):
            properties = _read_properties(sid, unit)
            if not _is_down(properties):
                return
            if properties["ActiveState"] == "failed" or _has_restarts(properties):
                systemctl.call(sid, "reset-failed", unit)  # hacore counts failures, not systemd
            self._start_unit(sid, properties)
            properties = _read_properties(sid, unit)
            if _is_down(properties):
                raise ServiceError(
                    f"{sid}: {unit} exited right after its start ({properties['Result']}); see journalctl -u {unit}"
                )
            self._hold(sid, properties)  # only now, because systemd forgets the order of a unit that is down

    def adopt(self, sid: str, config: Config) -> None:
        """Leave the unit's stop at a shutdown to hacore."""
        self._hold(sid, _read_properties(sid, unit_name(sid, config)))

    def _hold(self, sid: str, properties: UnitProperties) -> None:
        try:
            unit_hold.hold(sid, properties["Id"])
        except ServiceError as problem:  # the unit runs as well without it
            self.emit(EmitEvent("operation_failed", {"sid": sid, "problem": str(problem)}))

    def _start_unit(self, sid: str, properties: UnitProperties) -> None:
        unit, footprint, began_s = properties["Id"], self._footprint(sid, properties), now_s()
        requests = starters.find_requests(*_describe_start(properties))
        with footprint.watch_start(unit, hands_over=_outlives_processes(properties), requests=requests):
            systemctl.call(sid, "start", "--no-block", unit)
            while _has_pending_job(properties := _read_properties(sid, unit)) and now_s() < began_s + START_WAIT_S:
                if properties["Delegate"] != "yes":  # a Quadlet calls systemd, but keeps its container in the unit
                    footprint.observe(_list_pids(properties))
                pause(POLL_INTERVAL_S)
            waited_until_s = _find_end_of_wait_s(properties)
            if not _find_pulled_in(sid, properties):  # at boot it waits for dockerd, which starts other containers
                footprint.exclude_period(began_s, waited_until_s)
            footprint.settle(lambda: _list_pids(properties), MIN_UPTIME_S)

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> Observations:
        """Stop the unit with systemd, kill its remaining processes after the timeout, and await its side effects."""
        unit = unit_name(sid, config)
        if timeout_s is None:
            timeout_s = get_duration_s(config, "stop_timeout_s", self.stop_timeout_s)
        with as_service_error(sid):
            properties = _read_properties(sid, unit)
            footprint = self._begin_stop(sid, properties)
            if not _is_down(properties):
                systemctl.call(sid, "stop", "--no-block", unit)
            unit_hold.release(sid, properties["Id"])
            kill_s, force_s = now_s() + timeout_s, now_s() + timeout_s / 2
            while not _is_down(properties := _read_properties(sid, unit)):
                if now_s() >= force_s and properties["ActiveState"] == "active":  # its job may wait for hacore's stop
                    unit_hold.stop_at_once(sid, unit)
                if now_s() >= kill_s + KILL_WAIT_S:
                    pids = ", ".join(str(process.pid) for process in _remaining_processes(properties)) or "none"
                    raise ServiceError(
                        f"{sid}: {unit} is still {properties['ActiveState']} after SIGKILL; remaining processes: {pids}"
                    )
                # Once the unit has stopped, systemd no longer kills processes that survived it.
                if now_s() >= kill_s or properties["ActiveState"] in _STOPPED_STATES:
                    _kill_remaining(properties)
                pause(POLL_INTERVAL_S)
            return _finish_stop(properties, footprint, kill_s)

    def kill(self, sid: str, config: Config) -> Observations:
        """Stop the unit, and kill its processes as soon as systemd has sent them SIGTERM.

        Not earlier, because systemd may then skip ``ExecStop=``. Stop commands must finish: they may end something
        outside the control group, such as an address.
        """
        unit, give_up_s = unit_name(sid, config), now_s() + self.stop_timeout_s
        with as_service_error(sid):
            properties = _read_properties(sid, unit)
            remaining = _remaining_processes(properties)
            footprint = self._begin_stop(sid, properties)
            if properties["LoadState"] == "loaded" or not _is_down(properties):  # also cancels a queued start
                systemctl.call(sid, "stop", "--no-block", unit)
            while not _is_down(properties := _read_properties(sid, unit)):
                if properties["ActiveState"] == "active":  # its job waits, as for its hold
                    unit_hold.stop_at_once(sid, unit)
                if now_s() >= give_up_s:
                    raise ServiceError(f"{sid}: {unit} is still {properties['SubState']}; see journalctl -u {unit}")
                if properties["SubState"].endswith("-sigterm") or properties["ActiveState"] in _STOPPED_STATES:
                    for process in remaining:  # found before that state was read, so none is a later stop command
                        procfs.send_signal(process, signal.SIGKILL)
                pause(POLL_INTERVAL_S / 10)
                remaining = _remaining_processes(properties)
            return _finish_stop(properties, footprint, now_s())

    def find_output(self, sid: str, config: Config) -> str:
        """Return the unit's name."""
        return unit_name(sid, config)

    def _footprint(self, sid: str, properties: UnitProperties) -> Footprint:
        return Footprint(self.home, sid, _join_start_commands(properties))

    def _begin_stop(self, sid: str, properties: UnitProperties) -> Footprint:
        footprint = self._footprint(sid, properties)
        if properties["ActiveState"] in {"active", "reloading"}:
            began_s, ended_s = _read_time_s(properties, "InactiveExit"), _read_time_s(properties, "ActiveEnter")
            footprint.include_period(began_s, ended_s + TICK_S)
            footprint.begin_stop(_list_pids(properties), properties["Id"])
        return footprint


def unit_name(sid: str, config: Config) -> str:
    """Return the unit's name. Raises :class:`ServiceError` if it is not the name of a service unit."""
    unit = config.get("unit", f"{sid.partition(':')[2].removesuffix('.service')}.service")
    if not isinstance(unit, str) or not _UNIT.match(unit):
        raise ServiceError(f"{sid}: 'unit' must be the name of a systemd service, such as nginx.service")
    return unit


def _read_properties(sid: str, unit: str) -> UnitProperties:
    (properties,) = systemctl.show(sid, [unit], _PROPERTIES)
    if not properties["Id"] or not properties["ActiveState"]:
        raise ServiceError(f"{sid}: systemctl does not report whether {unit} is active")
    return properties


def _find_end_of_wait_s(properties: UnitProperties) -> float:
    """Return when systemd began to run the unit's commands; now if the unit still waits for its dependencies."""
    if properties["ActiveState"] == "inactive" and _has_pending_job(properties):
        return now_s() - POLL_INTERVAL_S
    return _read_time_s(properties, "InactiveExit")


def _read_time_s(properties: UnitProperties, event: str) -> float:
    """Return the time of the unit's event, converted from systemd's clock."""
    return now_s() - time.monotonic() + int(properties[f"{event}TimestampMonotonic"] or 0) / 1e6


def _outlives_processes(properties: UnitProperties) -> bool:
    return properties["Type"] == "oneshot" or properties["RemainAfterExit"] == "yes"


def _find_pulled_in(sid: str, properties: UnitProperties) -> list[str]:
    """Return the units that this one starts, and that the machine would not run without it."""
    names = sorted({name for kind in _DEPENDENCIES for name in shlex.split(properties[kind])})
    names = [name for name in names if not name.endswith((".slice", ".socket")) and not _MACHINE_TARGET.match(name)]
    return [
        unit["Id"]
        for unit in systemctl.show(sid, names, ("Id", "FragmentPath", "UnitFileState", "WantedBy", "RequiredBy"))
        if unit["FragmentPath"]  # without a file, as for devices and the mounts of others, systemd starts nothing
        and unit["UnitFileState"] not in {"enabled", "masked"}
        and not any(map(_MACHINE_TARGET.match, f"{unit['WantedBy']} {unit['RequiredBy']}".split()))
    ]


def _find_failed_stop(properties: UnitProperties, footprint: Footprint) -> str:
    """Return which stop command has failed, and what to do; "" if none has, or if the operator has reset the unit.

    ``Result`` is of no use, because a killed main process sets it, too. For a unit that consists of processes, the
    kernel decides in two cases: after a crash, when commands such as ``kill $MAINPID`` must fail, and after a timeout.
    """
    if properties["ActiveState"] != "failed":
        return ""
    for name in _STOP_COMMANDS:
        for program, code, status in _FAILED_COMMAND.findall(properties[name]):
            if _outlives_processes(properties) or (footprint.is_stopping and code != "killed"):
                return (
                    f"{name}={program} has failed with status {status}; end what it should have ended, then run "
                    f"`systemctl reset-failed {properties['Id']}`"
                )
    return footprint.stop_failure


def _finish_stop(properties: UnitProperties, footprint: Footprint, until_s: float) -> Observations:
    """Return the observations after the stop of a unit that is down."""
    if failure := _find_failed_stop(properties, footprint):
        footprint.record_stop_failure(failure)  # systemd may drop the status of commands when it reloads
        return [Report("failed", failure)]
    was_orderly = now_s() < until_s and properties["Result"] != "timeout"
    return [Report("stopped"), *footprint.finish_stop(until_s, was_orderly=was_orderly)]


def _list_pids(properties: UnitProperties) -> list[int]:
    return [process.pid for process in _remaining_processes(properties)]


def _has_pending_job(properties: UnitProperties) -> bool:
    """Whether systemd is changing the unit's state, or has a job queued to do so."""
    return properties["Job"] not in {"", "0"} or properties["ActiveState"] in {
        "activating",
        "deactivating",
        "reloading",
    }


def _has_restarts(properties: UnitProperties) -> bool:
    return properties["NRestarts"] not in {"", "0"}


def _has_just_restarted(properties: UnitProperties) -> bool:
    """Whether the unit runs because of a recent ``Restart=``. Probes miss ``auto-restart``: it usually lasts 0.1 s."""
    started_us = properties["ExecMainStartTimestampMonotonic"]
    if properties["ActiveState"] in _STOPPED_STATES or not _has_restarts(properties) or not started_us.isdecimal():
        return False
    return time.monotonic() - int(started_us) / 1e6 < RECENT_RESTART_S  # systemd's clock


def _is_down(properties: UnitProperties) -> bool:
    return (
        properties["ActiveState"] in _STOPPED_STATES
        and not _has_pending_job(properties)
        and not _remaining_processes(properties)
    )


def _remaining_processes(properties: UnitProperties) -> list[Process]:
    """Return the processes in the unit's control group, even those that systemd no longer tracks."""
    processes = process_search.running_processes()
    return [
        processes[pid]
        for group in _cgroup_paths(properties)
        for pid in process_search.in_cgroup(processes.values(), group)
    ]


def _kill_remaining(properties: UnitProperties) -> None:
    """Kill the unit's control group, and one by one what is left if there are no cgroups v2."""
    if root := find_root():
        for path in _cgroup_paths(properties):
            ControlGroup(root / path.removeprefix("/")).kill()
    for process in _remaining_processes(properties):
        procfs.send_signal(process, signal.SIGKILL)


def _cgroup_paths(properties: UnitProperties) -> tuple[str, str]:
    """Return the possible paths of the unit's control group: systemd prefixes names that the kernel uses
    (memory.service) with _."""
    slice_name = properties["Slice"] or "system.slice"
    parts = [] if slice_name == "-.slice" else slice_name.removesuffix(".slice").split("-")
    slices = "".join(f"/{'-'.join(parts[: depth + 1])}.slice" for depth in range(len(parts)))
    return f"{slices}/{properties['Id']}", f"{slices}/_{properties['Id']}"


def _require_loaded(sid: str, properties: UnitProperties) -> None:
    if (state := properties["LoadState"]) != "loaded":
        raise ServiceError(f"{sid}: {properties['Id']} cannot be started: it is {state or 'unknown to systemd'}")


def _join_start_commands(properties: UnitProperties) -> str:
    """Return a line per command. systemd shows arguments without their quotes."""
    commands = "\n".join(properties[name] for name in _START_COMMANDS)
    return "\n".join(re.findall(r"argv\[\]=(.*) ; ignore_errors=", commands))


def _describe_start(properties: UnitProperties) -> tuple[str, str, dict[str, str]]:
    """Return the start commands, their directory and their variables."""
    directory = properties["WorkingDirectory"].removeprefix("!") or "/"
    return _join_start_commands(properties), directory, _read_variables(properties)


def _read_variables(properties: UnitProperties) -> dict[str, str]:
    """Return the variables of a unit of root. Those of other users must not reach the programs that hacore runs."""
    if properties["User"] not in {"", "root", "0"}:
        return {}
    lines = [word.strip('"') for word in re.findall(r'"(?:\\.|[^"\\])*"|\S+', properties["Environment"])]
    for path in re.findall(r"(.*) \(ignore_errors=", properties["EnvironmentFiles"]):
        lines += starters.read_head(Path(path)).splitlines()
    return {match[1]: match[2].strip("\"'") for line in lines if (match := re.match(r"(\w+)=(.*)", line.strip()))}


def _check_systemd_starters(properties: UnitProperties) -> Starters:
    units = " ".join(properties[name] for name in STARTER_PROPERTIES if properties[name])
    advice = "use systemctl disable or mask"
    # Quadlet regenerates the links of its units at each reload, so `systemctl disable` has no effect on them.
    if "[Install]" in starters.read_head(Path(properties["SourcePath"])).splitlines():
        advice = f"remove [Install] from {properties['SourcePath']}, and run systemctl daemon-reload"
    starter = f"systemd starts {properties['Id']} automatically, with {units or 'the machine'}; {advice}"
    is_automatic = units or properties["UnitFileState"] in {"enabled", "enabled-runtime"}
    return Starters(("systemd's dependencies and triggers",), (starter,) if is_automatic else ())
