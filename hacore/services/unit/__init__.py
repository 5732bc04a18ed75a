"""Services of type ``unit``: systemd units, which systemd starts, stops and supervises.

    {"unit": "nginx.service", "start_timeout_s": 3600, "stop_timeout_s": 90}

All are optional: ``unit:nginx`` is ``nginx.service``. ``unit:backup.timer`` is that timer with its job,
``backup.service``. Any other job must be named in the setting ``job``, because the master reads no unit files, and must
keep two services from sharing a job.

The service is the unit with its parts, such as the instances behind a wrapper. :mod:`hacore.core.evidence.units`
decides which units these are, whether they work, and whether they have ended. A start requests only the named unit,
which pulls in the others. A stop ends all of them.

Only hacore may start these units. Otherwise they would come up when their node boots, even if the service runs on
another node by then. A :mod:`start condition <hacore.services.unit.start_condition>` ensures that: a start grants
its permission, and a stop or a kill revokes it. Where the condition is not in force,
:mod:`hacore.core.operations.unit_starters` decides what else would start them.
"""

from __future__ import annotations

import re
import shlex
import signal
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from hacore.core.documents.hold_names import UnitName
from hacore.core.evidence.observations import Observations, Software, Unit, Units
from hacore.core.evidence.units import (
    MACHINE_TARGET,
    STOPPED_STATES,
    explain_failed_start,
    explain_failed_stop,
    follow,
    has_ended_stop_command,
    is_down,
    is_service,
    is_starting,
    is_timer,
    is_trigger,
    lacks_stop_request,
    list_needed,
    list_unbound,
    outlives_processes,
    record_lost_disk,
    record_lost_hold,
    record_stop_failure,
    record_stop_request,
    update_memory,
)
from hacore.core.operations.driver import (
    CheckFailedError,
    Claiming,
    Config,
    Containment,
    DataSources,
    Details,
    Inspectable,
    Killable,
    NoSuchServiceError,
    NotProvisionedError,
    Packaged,
    ServiceError,
    ServiceLoss,
    Starters,
    Uses,
    observe_error,
)
from hacore.core.operations.unit_starters import StartLinks, find_starters
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux import procfs
from hacore.linux.clock import now_s
from hacore.linux.control_group import find_root
from hacore.services import daemon_clients, quadlets, systemd
from hacore.services.execution import is_start_aborted, pause, wait_until
from hacore.services.settings import Seconds, TypeSettings
from hacore.services.systemd import UnitProperties, merge_names
from hacore.services.unit import start_condition, timer_unit, unit_containers, unit_data, unit_hold
from hacore.services.unit.unit_reader import (
    ENABLED_LINKS,
    UnitReader,
    list_cgroups,
    list_pids,
    read_start_links,
)
from hacore.services.unit.unit_stop import UnitStop

START_WAIT_S = 10.0
"""How long a start waits for the unit to be up; after that the start continues in the background."""
MIN_UPTIME_S = 0.3
"""A unit that ends sooner than this after its start counts as failed to start."""
POLL_INTERVAL_S = 0.1

_STEM_PATTERN = r"\A[A-Za-z0-9:_.\\@-]{1,247}"
_UNIT_PATTERN, _JOB_PATTERN = rf"{_STEM_PATTERN}\.(service|timer)\Z", rf"{_STEM_PATTERN}\.service\Z"
_OTHER_UNIT = re.compile(r".*\.(mount|automount|swap|socket|path|target|slice|scope|device)\Z")


class UnitSettings(TypeSettings, frozen=True):
    """The settings of a ``unit`` service."""

    unit: Annotated[
        str, Meta(pattern=_UNIT_PATTERN, description="the name of a systemd service or timer, such as nginx.service")
    ] = ""
    """By default, it follows from the service's id: see :func:`unit_name`."""
    job: Annotated[
        str, Meta(pattern=_JOB_PATTERN, description="the service that the timer activates, such as backup.service")
    ] = ""
    """By default, it has the name of the timer."""
    start_timeout_s: Seconds = 3600.0
    """The default is long, because the start of a database includes its recovery. ``TimeoutStartSec=`` applies, too."""


class SystemdDriver(Claiming, Inspectable, Killable, Packaged):
    """Manages the ``unit`` services of one node."""

    usage = (
        "unit:NAME       the systemd unit NAME.service, or as unit:NAME.timer a",
        "                timer with its job. Disable it before you add it.",
        "  unit, start_timeout; job, if the timer's Unit= is not NAME.service",
    )
    settings = (UnitSettings,)
    is_identified_by_config = True
    stop_timeout_s = 90.0
    can_continue_elsewhere = False  # a kill cancels the job that systemd has queued
    runs_commands = True

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` for an invalid unit name, an unknown key or an invalid timeout."""
        if other := _OTHER_UNIT.match(str(config.get("unit", sid))):
            advice = "use an ocf service with heartbeat:Filesystem" if "mount" in other[1] else "add a .service unit"
            problem = f"'unit' must be the name of a systemd service or timer, not a .{other[1]}"
            raise ServiceError(str(problem), sid, advice=advice)
        UnitSettings.parse(sid, config)
        if "job" in config and not is_timer(unit_name(sid, config)):
            raise ServiceError("only a timer has a 'job'", sid, advice="remove that setting, or add unit:NAME.timer")
        for name in SystemdDriver.describe_uses(sid, config).exclusive:
            if name.endswith(("@.service", "@.timer")):
                raise ServiceError(
                    f"{name} is a template", sid, advice="add one of its instances, with a name after the @"
                )
            if name == unit_hold.HACORE_UNIT:
                raise ServiceError("hacore runs on every node, and cannot be one of its own services", sid)

    @staticmethod
    def describe_uses(sid: str, config: Config) -> Uses:
        """Return the unit's name, and for a timer also that of its job."""
        names = [name for name in (unit_name(sid, config), _name_job(sid, config)) if name]
        return Uses(names, holds=[str(UnitName(name)) for name in names])

    def observe(self, sid: str, config: Config) -> Observations:
        """Return the unit and its parts; once these are down, also the containers that a Quadlet has left."""
        return self._observe(sid, config, unit_containers.observe)

    def glance(self, sid: str, config: Config) -> Observations:
        """Return the same as :meth:`observe`, but only those containers that the kernel shows."""
        return self._observe(sid, config, unit_containers.glance)

    def _observe(self, sid: str, config: Config, find_containers: Callable[[list[str]], Observations]) -> Observations:
        reader = self._open(sid, config)
        units = reader.remember(reader.read_with_restarts(), update_memory)
        containers = find_containers(unit_containers.list_holds(self.home, reader)) if all(map(is_down, units)) else []
        return [Units(units, UnitSettings.get_timeout_s(config, "start_timeout_s")), *containers]

    def check_containment(self, sid: str, config: Config) -> Containment:
        """See :meth:`Killable.check_containment`."""
        reader = self._open(sid, config)
        units = reader.read()
        relevant = _select_relevant(units)
        if reader.job:  # a oneshot job is meant to end with its processes
            relevant = [unit for unit in relevant if unit.remains_after_exit]
        if any(map(outlives_processes, relevant)):
            return Containment(False, "its unit is oneshot or has RemainAfterExit=yes: it outlives its processes")
        if failure := next(filter(None, map(explain_failed_stop, units)), ""):
            return Containment(False, failure)
        if holds := unit_containers.list_holds(self.home, reader):
            return Containment(False, f"it holds {holds[0]}, which a kill of its processes does not end")
        if pulled_in := _find_pulled_in(sid, units):
            return Containment(False, f"its unit pulls in {', '.join(pulled_in)}, which a kill would not end")
        return daemon_clients.check_clients({pid for unit in units for pid in unit.pids})

    def observe_software(self, sid: str, config: Config) -> Software:
        """Return the units, their files or init scripts, and the programs of their start commands.

        Coupled with the service are all names of the units, the units of which they are part, and those they pull in.
        """
        reader = self._open(sid, config)
        units = reader.read()
        shown = [reader.properties[unit.name] for unit in units]
        programs = (command.program for properties in shown for command in properties.exec_start)
        files = (properties.source_path or properties.fragment_path for properties in shown)
        coupled = {name for properties in shown for name in (*properties.names, *properties.part_of)}
        return Software(tuple(programs), tuple(files), units, coupled.union(*(unit.links.pulls_in for unit in units)))

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Search systemd's dependencies and triggers.

        Raises :class:`NoSuchServiceError` if the unit does not exist, is masked, or is an unsuitable timer.
        """
        reader = self._open(sid, config)
        parts, links = _read_startable(reader)
        starters = find_starters(parts, links)
        advice = starters.advice
        if starters.found and (ENABLED_LINKS / reader.name).is_symlink() and reader.name != parts[0]:
            real_id = f"unit:{parts[0].removesuffix('.service')}"
            advice += (f"`systemctl disable` removes the alias {reader.name}, so use {real_id}",)
        managed = (*(str(UnitName(name)) for name in reader.properties), *unit_containers.list_lasting_holds(reader))
        # systemd extends a stop to the units that require the stopped one, or are part of it.
        bound = {name: (*it.required_by, *it.consists_of) for name, it in links.items()}
        stopped = follow(reader.properties, lambda name: bound.get(name, ()))
        outlasts_stop = bool(_find_remaining_starters(parts, links, stopped).found)
        of_systemd = replace(starters, advice=advice, managed=managed, outlasts_stop=outlasts_stop)
        return Starters.join([of_systemd, unit_containers.check_starters(reader.properties.values())])

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check that the unit is installed, is not masked, and is not enabled without a start condition."""
        reader = self._open(sid, config)
        try:
            parts, links = _read_startable(reader)
        except NoSuchServiceError as problem:
            raise NotProvisionedError(problem.reason) from None
        except ServiceError as problem:  # a failure of systemd shows no lack
            raise CheckFailedError(problem.reason) from None
        # A unit that is merely active does not count, because hacore may just be starting it as another service.
        of_systemd = _find_remaining_starters(parts, links, stopped=links)
        starters = Starters.join([of_systemd, unit_containers.check_starters(reader.properties.values())])
        if refusal := starters.explain(sid, [self.node]):
            raise NotProvisionedError(refusal)

    def list_prerequisite_files(self, sid: str, config: Config) -> Sequence[str]:
        """Return the directories of units, and the one in which a reload of systemd replaces the generated units."""
        return "/run/systemd", "/run/systemd/system", "/etc/systemd/system", "/usr/lib/systemd/system"

    def read_data_sources(self, sid: str, config: Config) -> DataSources:
        reader = self._open(sid, config)
        names = [unit.name for unit in reader.read()]
        return unit_data.describe_data(sid, [reader.properties[name] for name in names])

    def read_details(self, sid: str, config: Config) -> Details:
        """Return the names of the unit and its parts, and the first cgroup: for a wrapper, its instance's."""
        reader, root = self._open(sid, config), find_root()
        try:
            units = reader.read()
        except (ServiceError, OSError):  # the journal has its output all the same
            return Details(reader.name)
        cgroups = (
            it for unit in units if unit.pids and root for it in list_cgroups(reader.properties[unit.name], root)
        )
        return Details(" ".join(unit.name for unit in units), next((it.path for it in cgroups if it.exists()), None))

    def start(self, sid: str, config: Config) -> None:
        """Start the unit; returns once it has been up for MIN_UPTIME_S, or after START_WAIT_S."""
        reader = self._open(sid, config)
        units = reader.read()
        _grant_permissions(reader, units)
        if not is_down(units[0]):
            return
        restarted = {name for name, properties in reader.properties.items() if properties.restart_count}
        if failed := [it.name for it in units if is_down(it) and (it.state == "failed" or it.name in restarted)]:
            systemd.run_systemctl(sid, "reset-failed", "--", *failed)  # hacore counts failures, not systemd
        systemd.run_systemctl(sid, "start", "--no-block", "--", units[0].name)

        def is_wait_over() -> bool:
            return is_start_aborted() or not any(map(is_starting, list_needed(reader.read())))

        wait_until(is_wait_over, START_WAIT_S, POLL_INTERVAL_S)  # the stop after an abort replaces systemd's job
        root, shown = find_root(), reader.properties.values()
        daemon_clients.settle(
            lambda: [pid for properties in shown for pid in list_pids(properties, root)], MIN_UPTIME_S
        )
        units = reader.remember(reader.read(), update_memory)
        if failure := explain_failed_start(sid, units):
            # The service may be on another node by the time that an operator reads the advice.
            raise ServiceError(replace(failure, advice=f"{failure.advice} on {self.node}"))
        self.claim(sid, config, ())  # only now, because systemd forgets the order of a unit that is down

    def claim(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Leave the stop of the running units at a shutdown to hacore."""
        try:
            unit_hold.hold(sid, _list_holdable(self._open(sid, config).read()))
        except (ServiceError, OSError) as problem:  # the unit runs as well without it
            self.emit(EmitEvent("operation_failed", {"sid": sid, "problem": observe_error(sid, problem).text}))

    def record_loss(self, sid: str, config: Config, loss: ServiceLoss) -> None:
        reader = self._open(sid, config)
        reader.remember(reader.read(), record_lost_hold if loss is ServiceLoss.HOLD else record_lost_disk)

    def set_permission(self, sid: str, config: Config, *, is_granted: bool) -> None:
        """Grant or revoke the permission of the unit and its parts."""
        with suppress(ServiceError):  # an invalid name must not prevent the stop of another member
            name = unit_name(sid, config)
            if not is_granted:
                start_condition.revoke(name)
            elif start_condition.PERMISSIONS.is_dir():
                start_condition.grant(name)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        """Stop the units with systemd, and kill their remaining processes after the timeout, unless they work."""
        reader = self._open(sid, config)
        units = reader.remember(reader.read_with_shared(), record_stop_request)
        _request_stop(reader, units)
        _revoke_permissions(reader, units)
        unit_hold.release(sid, [unit.name for unit in units])
        units = UnitStop(reader, units, timeout_s, unit_containers.list_holds(self.home, reader)).await_end()
        units = reader.remember(units, record_stop_failure)
        return [Units(units), *unit_containers.stop(unit_containers.list_holds(self.home, reader))]

    def kill(self, sid: str, config: Config) -> Observations:
        """Stop the units, and kill the processes of each as soon as systemd has sent them SIGTERM.

        Not earlier, because systemd may then skip ``ExecStop=``. Stop commands must finish: they may end something
        outside the control group, such as an address.
        """
        reader, give_up_s = self._open(sid, config), now_s() + self.stop_timeout_s
        units = reader.remember(reader.read_with_shared(), record_stop_request)
        earlier = _read_processes(units)
        _request_stop(reader, units)
        _revoke_permissions(reader, units)
        while not all(map(is_down, units := reader.read_with_shared())) and now_s() < give_up_s:
            unstopped = [unit.name for unit in units if unit.state == "active" or lacks_stop_request(unit)]
            unit_hold.stop_at_once(sid, unstopped)
            for unit in filter(has_ended_stop_command, units):
                # These were found before that state, so none is a later stop command.
                procfs.signal_all(earlier.get(unit.name, ()), signal.SIGKILL)
            earlier = _read_processes(units)
            pause(POLL_INTERVAL_S / 10)
        units = reader.remember(units, record_stop_failure)
        return [Units(units), *unit_containers.observe(unit_containers.list_holds(self.home, reader))]

    def _open(self, sid: str, config: Config) -> UnitReader:
        return open_reader(self.home, sid, config)


def open_reader(home: Path, sid: str, config: Config) -> UnitReader:
    """Return a reader of the service's units. Raises :class:`ServiceError`."""
    return UnitReader(home, sid, unit_name(sid, config), _name_job(sid, config))


def unit_name(sid: str, config: Config) -> str:
    """Return the unit's name. Raises :class:`ServiceError` if it is not the name of a service unit or a timer."""
    name = sid.partition(":")[2]
    default = name if is_service(name) or is_timer(name) else f"{name}.service"
    unit: str = UnitSettings.get(sid, {"unit": default, **config}, "unit")
    return unit


def _name_job(sid: str, config: Config) -> str:
    """Return the configured job of a timer; "" for a service unit. Raises :class:`ServiceError`."""
    if not is_timer(unit := unit_name(sid, config)):
        return ""
    job: str = UnitSettings.get(sid, {"job": f"{unit.removesuffix('.timer')}.service", **config}, "job")
    return job


def _require_startable(reader: UnitReader) -> None:
    """Raise :class:`NoSuchServiceError` unless the unit is loaded, and a timer can keep activating its job."""
    _require_loaded(reader.sid, reader.name, reader.named)
    if not reader.job:
        return
    job = " ".join(merge_names(reader.named.triggers))
    if not is_service(job):
        raise NoSuchServiceError(
            f"{reader.name} activates {job}, whose end hacore cannot verify",
            reader.sid,
            advice="name a service in Unit=",
        )
    if job != reader.job:
        raise NoSuchServiceError(
            f"{reader.name} activates {job}, not {reader.job}", reader.sid, advice=f"give it the setting job={job}"
        )
    if not reader.named.remain_after_elapse:
        raise NoSuchServiceError(
            f"{reader.name} would be restarted after its last run", reader.sid, advice="remove RemainAfterElapse=no"
        )
    _require_loaded(reader.sid, job, reader.properties.get(job, reader.named))
    timer_unit.require_movable(reader.sid, reader.name)


def _require_loaded(sid: str, name: str, properties: UnitProperties) -> None:
    state = properties.load_state
    if state == "not-found":
        advice = "install it, or find its name with `systemctl list-unit-files`"
        if generated := quadlets.find_unit(name.removesuffix(".service")):
            advice = f"Quadlet names its unit {generated}, so use the id unit:{generated.removesuffix('.service')}"
        raise NoSuchServiceError(f"{name} does not exist on this node", sid, advice=advice)
    if state == "masked":
        raise NoSuchServiceError(
            f"{name} is masked", sid, advice=f"on every node, run `systemctl unmask {shlex.quote(name)}`"
        )
    if state != "loaded":
        raise NoSuchServiceError(
            f"{name} cannot be loaded ({state})", sid, advice=f"see `systemctl status {shlex.quote(name)}`"
        )


def _read_startable(reader: UnitReader) -> tuple[list[str], dict[str, StartLinks]]:
    """Return the names of the parts, and the links of all that may start them. Raises :class:`NoSuchServiceError`."""
    parts = [unit.name for unit in reader.read()]
    _require_startable(reader)
    return parts, read_start_links(reader.sid, parts)


def _find_remaining_starters(
    parts: Sequence[str], links: Mapping[str, StartLinks], stopped: Collection[str]
) -> Starters:
    """Return the starters that a search would find once the ``stopped`` units are inactive."""
    # The links end at an active target of the machine. Its own starters were not read, so it stays a starter.
    complete = {name: it for name, it in links.items() if links.keys() >= {*it.started_by}}
    inactive = {name: replace(it, is_active=False) for name, it in complete.items() if name in stopped}
    return find_starters(parts, {**links, **inactive})


def _select_relevant(units: Sequence[Unit]) -> list[Unit]:
    """Return the named unit, the parts that are not down, and a job, which its timer may start at any time."""
    return [units[0], *(unit for unit in units[1:] if not is_down(unit) or unit.name in units[0].links.jobs)]


def _list_holdable(units: Sequence[Unit]) -> list[str]:
    """Return the units that get a hold. That of a running job would keep a restart of hacore waiting."""
    active = [unit for unit in units if unit.state == "active" and is_service(unit.name)]
    return [unit.name for unit in (*list_needed(units), *active) if not is_down(unit)]


def _find_pulled_in(sid: str, units: Sequence[Unit]) -> list[str]:
    """Return the other units that these start, and that the machine would not run without them."""
    others = {name for unit in _select_relevant(units) for name in unit.links.pulls_in} - {unit.name for unit in units}
    names = [
        name for name in sorted(others) if not name.endswith((".slice", ".socket")) and not MACHINE_TARGET.match(name)
    ]
    return [
        unit.id
        for unit in systemd.read_units(sid, names)
        if unit.fragment_path  # without a file, as for devices and the mounts of others, systemd starts nothing
        and unit.unit_file_state not in {"enabled", "masked"}
        and not any(map(MACHINE_TARGET.match, (*unit.wanted_by, *unit.required_by)))
    ]


def _list_owners(units: Iterable[Unit]) -> set[str]:
    """Return the owners that the units' drop-ins name. After a change of the service, that may be its old unit."""
    return {start_condition.read_owner(unit.name) for unit in units} - {""}


def _grant_permissions(reader: UnitReader, units: Sequence[Unit]) -> None:
    """Let the units start. Raises OSError."""
    owners = _list_owners(units)
    if start_condition.PERMISSIONS.is_dir():  # the LRM writes drop-ins, and may be about to write these
        owners.add(reader.name)
    for owner in owners:
        start_condition.grant(owner)


def _revoke_permissions(reader: UnitReader, units: Sequence[Unit]) -> None:
    """End the permissions of units whose triggers are being stopped. Earlier, a timer could skip a run."""
    for owner in {reader.name, *_list_owners(units)}:
        start_condition.revoke(owner)


def _request_stop(reader: UnitReader, units: Sequence[Unit]) -> None:
    """Queue the stops of the triggers, of the jobs and other starters, and of the named unit, in that order.

    systemd extends the last stop to the other parts. The named unit is included even if it is down, because a start may
    just be reaching systemd.
    """
    if triggers := [unit.name for unit in units if is_trigger(unit.name) and not is_down(unit)]:
        systemd.queue_stops(reader.sid, triggers)
        units = reader.read_with_shared()  # a trigger may have started its job since the last reading
    names = list_unbound(units)
    for name in (units[0].name, *units[0].links.jobs):
        properties = reader.properties[name]
        if properties.load_state == "loaded" or properties.active_state not in STOPPED_STATES:
            names.append(name)
    systemd.queue_stops(reader.sid, names)


def _read_processes(units: Iterable[Unit]) -> dict[str, list[procfs.Process]]:
    return {unit.name: procfs.read_processes(unit.pids) for unit in units}
