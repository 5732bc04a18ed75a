"""A service on one node, as a list of parts. A service that is no group is its own only part.

The setting ``members`` lists the parts of a group, so events, traces and messages call them members. A service with
an address or a disk has several parts, too, and counts as a group here. One of these parts has the service's own id.

This module has the operations on single parts, the searches and the kill. The part table
(:mod:`hacore.core.supervision.parts`) puts the starts and stops in order.

The agent of a part often cannot work without the parts before it, for example because its configuration is on their
disk. Its errors must not make a stopped group count as failed, and must not be ignored while the part may run. So
each part has a record from before its start, or from when it is found, until a stop of that part succeeds.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from typing import TypeVar, cast

from msgspec.structs import replace

from hacore.core.documents.hold_names import STORAGE_KINDS, AddressName, select_holds
from hacore.core.evidence.observations import Observations, PendingStart, Report, Unknown
from hacore.core.evidence.verdicts import (
    NO,
    YES,
    Context,
    Judgement,
    is_being_upgraded,
    judge,
    judge_end,
)
from hacore.core.operations.acquisition import acquire_names
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Containment,
    Inspectable,
    Killable,
    NotInstalledError,
    Packaged,
    Part,
    Registered,
    Replicated,
    ServiceDriver,
    ServiceError,
    ServiceLoss,
    Starters,
    StartRefusedError,
    as_service_error,
    find_stop_timeout_s,
    observe_error,
    possible_configs,
    split_config,
)
from hacore.core.operations.footprints import Footprints
from hacore.core.operations.host import ServiceHost
from hacore.core.operations.part_stop import PartStop
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.service_results import StopKill
from hacore.core.protocol.worker_requests import Migrate, Start
from hacore.interlock.permits import Permits, PermitUse

D = TypeVar("D", bound=ServiceDriver)

NOT_KILLABLE = Containment(False, "hacore cannot kill services of its type")
HOLD_POLL_INTERVAL_S = 0.2


def collect(part: Part, observe: Callable[[str, Config], Observations]) -> Observations:
    """Return a driver's observations. An error is an observation, too."""
    try:
        return observe(part.sid, part.config)
    except (ServiceError, OSError) as problem:
        unknown = observe_error(part.sid, problem)
        return [Report("missing", unknown.text, unknown.advice) if isinstance(problem, NotInstalledError) else unknown]


def list_probed_names(driver: ServiceDriver, part: Part) -> Sequence[str]:
    """Return the names by which a probe recognizes the part."""
    uses = driver.describe_uses(part.sid, part.config)
    return uses.probed_names or [part.sid, *uses.exclusive]


def list_joint_holds(host: ServiceHost, parts: Sequence[Part]) -> list[str]:
    """Return the :attr:`Uses.joint_holds` of the parts, without duplicates."""
    names: set[str] = set()
    for part in parts:
        # Neither an invalid configuration nor a bug in a plug-in may prevent a stop. The master reports both.
        with suppress(Exception):
            names.update(host.get_driver(part.sid).describe_uses(part.sid, part.config).joint_holds)
    return sorted(names)


def require_end(sid: str, observations: Observations) -> None:
    """Raise :class:`ServiceError` unless the observations show that all of the service has ended."""
    if (judgement := judge(sid, observations)).ended.answer is not YES:
        raise ServiceError(judgement.explain())


class Service:
    """The service ``sid`` with one configuration. The constructor and all methods may raise :class:`ServiceError`.

    ``holds`` and ``unrelated`` are those of a :class:`Job`.
    """

    def __init__(
        self, host: ServiceHost, sid: str, config: Config, holds: Collection[str] = (), unrelated: Collection[str] = ()
    ) -> None:
        self.host = host
        self.sid = sid
        self.config = config
        self.footprints = Footprints(host.side_effects, holds, unrelated)
        self.parts = host.list_parts(sid, config)
        self.is_group = len(self.parts) > 1 or self.parts[0].sid != sid
        self._drivers = {part.sid: host.get_driver(part.sid) for part in self.parts}
        self.kills: list[StopKill] = []
        """Each stop adds its own."""
        self.permit = PermitUse(Permits(), Permit(sid, 0))
        """That of the job. This default allows nothing."""
        self.is_stop_verified = False

    @property
    def works_while_alive(self) -> bool:
        """Whether the probe of each part depends only on its main process."""
        return all(driver.works_while_alive for driver in self._drivers.values())

    def is_restorable(self, part: Part) -> bool:
        """See :attr:`ServiceDriver.is_restorable`."""
        return self._drivers[part.sid].is_restorable

    def is_passive(self, part: Part) -> bool:
        """Whether the part is an address or storage, which stays active after the end of the program that uses it."""
        driver = self._drivers[part.sid]
        holds: Sequence[str] = ()
        with suppress(ServiceError):  # with an invalid configuration, the part does not run
            holds = driver.describe_uses(part.sid, part.config).holds
        return isinstance(driver, Replicated) or bool(select_holds(holds, AddressName, *STORAGE_KINDS))

    def select(self, capability: Callable[..., D]) -> Iterator[tuple[D, Part]]:
        """Yield the parts whose drivers are instances of the class ``capability``."""
        assert isinstance(capability, type)  # mypy accepts no abstract class for an argument of type[D]
        for part in self.parts:
            if isinstance(driver := self._drivers[part.sid], capability):
                yield cast("D", driver), part

    # --------------------------------------------------------------------------------------------------- observing

    def has_left(self, released_by: Collection[str]) -> bool:
        """Whether the service is known to be registered with another node. Only for reports."""
        with suppress(ServiceError):
            parts = self.select(Registered)
            return any(driver.read_registration(part.sid, part.config, released_by).holder for driver, part in parts)
        return False

    def observe(self, context: Context = Context()) -> list[Judgement]:  # noqa: B008 - immutable
        """Return the verdicts about all parts. In a group, the record of each part shows whether it was started."""
        found: list[Judgement] = []
        for part in self.parts:
            if self.is_group:
                context = Context(self.is_recorded(part), any(seen.state == "stopped" for seen in found))
            found.append(judge(part.sid, self._observe_part(part), context))
        if all(seen.state == "stopped" for seen in found) and (held := self.observe_declared()):
            return [judge(part.sid, held) for part in self.parts]
        return found

    def observe_declared(self) -> Observations:
        """Return what is left of the things that the service has declared."""
        return collect(self.parts[0], lambda *_: self.footprints.observe_declared())

    def monitor(self, part: Part) -> tuple[Observations, Config]:
        """Return the observations of one part, and the health check that it has brought along; {} if it has none."""
        driver = self._drivers[part.sid]
        observations = self._observe_part(part)
        if isinstance(driver, Inspectable) and driver.brings_health_check:
            with suppress(ServiceError):
                return observations, dict(driver.read_details(part.sid, part.config).health_check)
        return observations, {}

    def _observe_part(self, part: Part) -> Observations:
        driver = self._drivers[part.sid]
        # Agents take much for "not running" in a probe, so a part that may have been started never gets one.
        return collect(part, driver.observe if self.is_recorded(part) else driver.observe_unstarted)

    def is_recorded(self, part: Part) -> bool:
        """Whether the part has a start record. That of a plain service is the service's own."""
        return self.host.started.is_part_started(part) if self.is_group else self.host.started.has(self.sid)

    def record_found(self, part: Part) -> None:
        """Write the start record of a part that was found here, unless it has one. Raises nothing."""
        self.permit.stopped_parts.discard(part.sid)
        if self.is_recorded(part):
            return
        with suppress(ServiceError):  # a full disk must not prevent a stop, and each probe tries again
            if self.is_group:
                self.host.started.write_part(part)
            else:
                self.host.started.write(self.sid, split_config(self.config)[0])

    def update_side_effects(self, found: Sequence[Judgement]) -> tuple[str, ...] | None:
        """Return what has appeared during the starts of the parts; None if that is unknown.

        ``found`` has the verdicts about the parts, which show whether a start is still pending.
        """
        appeared: set[str] = set()
        with suppress(ServiceError):
            for part, seen in zip(self.parts, found, strict=True):
                is_pending = PendingStart() in seen.observations
                is_watched = seen.state == "running" and self._drivers[part.sid].runs_commands
                appeared.update(self.footprints.update(part, is_start_pending=is_pending, is_watched=is_watched))
            return tuple(sorted(appeared))
        return None

    def adopt(self, part: Part) -> None:
        """Treat a part that runs already as started, so that errors of its agent count from now on."""
        driver = self._drivers[part.sid]
        self.permit.stopped_parts.discard(part.sid)
        if self.is_group:
            self.host.started.write_part(part)
        if isinstance(driver, Claiming):
            driver.claim(part.sid, part.config, ())
        with suppress(ServiceError, OSError):  # at worst, its side effects cause a warning about other services
            self.footprints.record_adoption(part, driver.check_starters(part.sid, part.config).managed)

    # ---------------------------------------------------------------------------------------------------- starting

    def start_part(self, part: Part, released_by: Collection[str] = ()) -> None:
        """Record and start one part. After :class:`StartRefusedError` it has neither started nor a record.

        ``released_by`` is that of a :class:`Job`.
        """
        with self.permit.permits.changing(self.sid):
            if not self.permit.permits.may_start(self.sid):
                raise StartRefusedError("this node has no permit to start it", part.sid)
            try:
                acquire_names(self.host, self.permit.permits, self.sid, self.config)
            except ServiceError as problem:
                raise StartRefusedError(problem.reason) from problem
            self.permit.stopped_parts.discard(part.sid)
            self.permit.is_stop_finished = False
            self.is_stop_verified = False
            self._start_recorded(part, released_by)

    def _start_recorded(self, part: Part, released_by: Collection[str]) -> None:
        driver = self._drivers[part.sid]
        started = self.host.started
        self._emit("member_starting", part)
        has_begun = False
        try:
            self.host.require_current([part])
            if isinstance(driver, Claiming):
                driver.claim(part.sid, part.config, released_by)
            # The records come first, because a kill may follow.
            started.write(self.sid, split_config(self.config)[0])
            if self.is_group:
                started.write_part(part)
            has_begun = True
            self.start_alone(part)
        except ServiceError as problem:
            if has_begun and not isinstance(problem, NotInstalledError | StartRefusedError):
                raise
            # Neither a stop nor a kill follows for this part, so the permissions must end here.
            with suppress(OSError):
                self._set_later_permissions(part, is_granted=False)
            # An agent that rejects its configuration would also fail to stop, which would keep the service here.
            if self.is_group:
                started.remove_part(part)
            else:
                started.remove(self.sid)
            raise StartRefusedError(problem.reason) from problem
        self._emit("member_started", part)

    def start_alone(self, part: Part) -> None:
        """Start one part without a record, unless anything else would start it, too."""
        driver = self._drivers[part.sid]
        try:
            starters = self.check_starters_of(part)
            if not (refusal := starters.explain(part.sid)):
                self.host.require_storage(self.sid, self.config, self.footprints.declared, part, is_started=False)
                self.footprints.record_start(part, starters.managed, is_watched=driver.runs_commands)
        except ServiceError as problem:
            refusal = problem.reason
        if refusal:
            raise StartRefusedError(refusal)
        with as_service_error(part.sid):
            self._set_later_permissions(part, is_granted=True)
            driver.start(part.sid, part.config)
        self.host.require_storage(self.sid, self.config, self.footprints.declared, part, is_started=True)
        # A starter may show only now, such as the restart policy of a container that a program has created.
        with suppress(ServiceError):  # the start has succeeded, even if the second search fails
            refusal = self.check_starters_of(part).explain(part.sid)
        if refusal:
            try:
                self.stop_alone(part, None)
            except ServiceError as problem:
                refusal = replace(refusal, text=f"{refusal.text}; {problem}")
            raise ServiceError(refusal)

    def _set_later_permissions(self, part: Part, *, is_granted: bool) -> None:
        """Let a part start mount units and later parts, as ``Requires=`` does, or end that. Raises OSError."""
        self.host.set_mount_permission(self.sid, self.config, self.footprints.declared, is_granted=is_granted)
        if self._drivers[part.sid].runs_commands:
            for later in self.parts[self.parts.index(part) + 1 :]:
                self._drivers[later.sid].set_permission(later.sid, later.config, is_granted=is_granted)

    def check_starters_of(self, part: Part) -> Starters:
        """Search for what else would start the part, or the containers and guests that the service has declared."""
        driver = self._drivers[part.sid]
        with as_service_error(part.sid):
            starters = driver.check_starters(part.sid, part.config)
        if driver.runs_commands and self.footprints.holds:
            return Starters.join([starters, self.footprints.check_starters()])
        return starters

    # ---------------------------------------------------------------------------------------------------- stopping

    def share_stop_timeout_s(self, timeout_s: float | None) -> dict[str, float]:
        """Return the stop timeout of each part: its own, or else a share of ``timeout_s`` in proportion to that."""
        own_s = {part.sid: find_stop_timeout_s(self._drivers[part.sid], part.config) for part in self.parts}
        if timeout_s is None:
            return own_s
        total_s = sum(own_s.values())
        return {part: timeout_s * (part_s / total_s if total_s else 1 / len(own_s)) for part, part_s in own_s.items()}

    def record_loss(self, part: Part, loss: ServiceLoss) -> None:
        """See :meth:`ServiceDriver.record_loss`."""
        with suppress(ServiceError, OSError):  # at worst, the stop fails and waits for an operator
            self._drivers[part.sid].record_loss(part.sid, part.config, loss)

    def await_release(self, until_s: float) -> Observations:
        """Wait for the end of what the service has declared, and return what is left."""
        # The number of pauses is limited, too, because they take no time in the simulator.
        pauses_left = (until_s - self.host.read_clock_s()) / HOLD_POLL_INTERVAL_S
        while (held := self.footprints.observe_declared()) and pauses_left > 0 and self.host.read_clock_s() < until_s:
            pauses_left -= 1
            self.host.pause(HOLD_POLL_INTERVAL_S)
        return held

    def kill(self) -> None:
        """Kill the parts in reverse order. After an error the watchdog ends the rest."""
        for part in self._list_unstopped():
            driver = self._drivers[part.sid]
            try:
                with as_service_error(part.sid):
                    # A part that cannot be killed is not contained, so a reset follows its stop in any case.
                    remains = (
                        driver.kill(part.sid, part.config)
                        if isinstance(driver, Killable)
                        else driver.stop(part.sid, part.config, 0)
                    )
                    self._set_later_permissions(part, is_granted=False)
                require_end(part.sid, remains)
            except NotInstalledError as problem:
                if self.is_group:  # callers would take it for "no part can run here"
                    raise ServiceError(problem.reason) from problem
                raise
            self.footprints.record_end(part)
            if self.is_group:
                self.host.started.remove_part(part)
        self.require_end_of_joint_holds()

    def require_end_of_joint_holds(self) -> None:
        """Raise :class:`ServiceError` if one of :attr:`Uses.joint_holds` is left. All parts must have ended."""
        names = list_joint_holds(self.host, self.parts)
        if names and (held := self.host.side_effects.find_held(names)):
            require_end(self.sid, [*held.values()])

    def stop_alone(self, part: Part, stop: PartStop | None) -> None:
        """Stop one part and verify its end, without regard to records or to the other parts.

        Without ``stop``, the part gets its stop timeout, and no extension.
        """
        driver = self._drivers[part.sid]
        stop = stop or PartStop(find_stop_timeout_s(driver, part.config))
        try:
            with self.host.enter_stop(stop), as_service_error(part.sid):
                remains = driver.stop(part.sid, part.config, stop.timeout_s)
                self._set_later_permissions(part, is_granted=False)
        finally:
            self._report_kills(part, stop.kills)
        require_end(part.sid, remains)
        self.footprints.record_end(part)

    def _report_kills(self, part: Part, causes: Sequence[str]) -> None:
        member = {} if part.sid == self.sid else {"member": part.sid}
        for cause in causes:
            self.kills.append(StopKill(part.sid, cause, self.host.read_time_of_day_s()))
            self.host.emit(EmitEvent("stop_forced", {"sid": self.sid, **member, "reason": cause}))

    def stop_part(self, part: Part, stop: PartStop | None = None, until_s: float | None = None) -> None:
        """Stop one part, verify its end, and in a group remove its record.

        The disk of a group first waits for the end of what the group has declared: up to ``until_s``, by default for as
        long as the whole group may take to stop.
        """
        # A guest may still be shutting down, and the agent of its disk would kill it.
        if self.is_group and self.footprints.is_disk(part):
            if until_s is None:
                until_s = self.host.read_clock_s() + sum(self.share_stop_timeout_s(None).values())
            self.await_release(until_s)
        self._emit("member_stopping", part)
        self.stop_alone(part, stop)
        self.require_absence(part)
        self.permit.stopped_parts.add(part.sid)
        if self.is_group:
            self.host.started.remove_part(part)
        self._emit("member_stopped", part)

    def verify_stop(self, until_s: float) -> None:
        """Raise :class:`ServiceError` unless each started part was stopped, and the holds end by ``until_s``."""
        for part in self.parts:
            if part.sid not in self.permit.stopped_parts and self.is_recorded(part):
                raise ServiceError("it was not stopped", part.sid)
        for later in self.parts[1:]:  # an earlier part, which still ran, may have started it again
            self.require_absence(later)
        if held := self.await_release(until_s):
            require_end(self.sid, held)
        self.require_end_of_joint_holds()
        self.is_stop_verified = True

    def require_absence(self, part: Part) -> None:
        """Record a part that was stopped, and raise :class:`ServiceError`, if the monitor finds anything of it."""
        # An agent may report a stop that it has not done. But a monitor that merely fails or hangs must not keep a
        # service on its node, so only a sign of the part itself, or the kernel's evidence, outweighs the stop's result.
        found = judge(part.sid, collect(part, self._drivers[part.sid].observe_unstarted))
        kernel = [observation for observation in found.observations if not isinstance(observation, Report)]
        if not (found.is_present or judge_end(kernel).answer is NO):
            return
        self.record_found(part)
        if found.state == "running":
            raise ServiceError("it still runs after its stop", part.sid)
        raise ServiceError(found.explain())

    def _list_unstopped(self) -> list[Part]:
        """Return the parts that may run, in stop order."""
        if not self.is_group or all(map(self.is_recorded, self.parts)):
            return self.parts[::-1]
        ended = {found.sid for found in self.observe() if found.state == "stopped"}
        return [part for part in reversed(self.parts) if part.sid not in ended or self.is_recorded(part)]

    def add_running_parts(self, current: Config) -> None:
        """Include the parts that the configuration has gained since the start, and that run all the same."""
        with suppress(ServiceError):  # an invalid change must not prevent a stop
            changed = Service(self.host, self.sid, current)
            if changed._drivers.keys() <= self._drivers.keys():
                return
            position = 0
            for part, found in zip(changed.parts, changed.observe(), strict=True):
                if part.sid in self._drivers:
                    position = max(position, [other.sid for other in self.parts].index(part.sid) + 1)
                elif found.state == "running" or changed.is_recorded(part):  # the record is that of a failed stop
                    self._become_group()
                    self.parts.insert(position, part)  # after the parts that precede it now, because it may use them
                    self._drivers[part.sid] = changed._drivers[part.sid]
                    position += 1

    def _become_group(self) -> None:
        """Give the only part of a plain service a record of its own, before the service gets another part."""
        if not self.is_group and self.is_recorded(self.parts[0]):
            with suppress(ServiceError):  # a full disk must not prevent a stop
                self.host.started.write_part(self.parts[0])
        self.is_group = True

    def _emit(self, event: str, part: Part) -> None:
        if self.is_group:
            self.host.emit(EmitEvent(event, {"sid": self.sid, "member": part.sid}))

    # ----------------------------------------------------------------------- questions that are put to all parts

    def check_containment(self) -> Containment:
        """Return the first part that is not contained, if there is one."""
        for part in self.parts:
            driver = self._drivers[part.sid]
            containment = (
                driver.check_containment(part.sid, part.config) if isinstance(driver, Killable) else NOT_KILLABLE
            )
            if containment.is_contained and (survivor := self._find_side_effect(part)):
                containment = Containment(False, survivor)
            if not self.is_group:
                return containment
            if not containment.is_contained:
                return Containment(False, f"{part.sid}: {containment.reason}")
        return Containment(True, "all its members are contained")

    def _find_side_effect(self, part: Part) -> str:
        driver = self._drivers[part.sid]
        machine = self.host.side_effects
        baseline = machine.read(part).baseline
        if baseline is None and driver.runs_commands:  # it is stopped, or was adopted
            pids = judge(part.sid, driver.glance(part.sid, part.config)).list_main_pids()
            baseline = machine.take_baseline(pids) if pids else None
        return self.footprints.explain_survivor(part, baseline)

    def check_starters(self) -> Starters:
        """Return the searches of all parts."""
        searches = {part.sid: self.check_starters_of(part) for part in self.parts}
        if not self.is_group:
            return searches[self.sid]
        found = tuple(f"{part}: {starter}" for part, search in searches.items() for starter in search.found)
        return replace(Starters.join(searches.values()), found=found)

    def check_boot_starters(self) -> Starters:
        """Search for what would activate the storage of the parts, or what the service has declared, at a boot."""
        with as_service_error(self.sid):
            searches = [driver.check_boot_starters(part.sid, part.config) for driver, part in self.select(Inspectable)]
        return Starters.join([*searches, self.footprints.check_boot_starters()])

    def list_coupled_uses(self) -> set[str]:
        """Return what starts or stops with the parts on this node."""
        with as_service_error(self.sid):
            return {
                use
                for driver, part in self.select(Packaged)
                for use in driver.observe_software(part.sid, part.config).coupled_uses
            }

    def list_probed_names(self) -> set[str]:
        """Return the names by which probes recognize the parts."""
        return {name for part in self.parts for name in list_probed_names(self._drivers[part.sid], part)}


def is_upgrading(host: ServiceHost, job: Job) -> bool:
    """Whether a package upgrade is found to affect any part of the service, as it was started or is configured now."""
    if (activity := host.observe_packages(job.sid)) is None:
        return False
    with suppress(ServiceError, OSError):  # an invalid configuration must not prevent a stop
        for config in possible_configs(job.config, host.started.read(job.sid)):
            service = Service(host, job.sid, config)
            for driver, part in service.select(Packaged):
                software = driver.observe_software(part.sid, part.config)
                if is_being_upgraded(activity, software, host.find_packages, was_started=service.is_recorded(part)):
                    return True
    return False


def find_survivor(host: ServiceHost, job: Job) -> str | Unknown:
    """Return why a part of the service may survive a kill unnoticed; "" if it is contained."""
    recorded = None
    try:
        if is_upgrading(host, job):
            return "a package upgrade may start it again"
        recorded = host.started.read(job.sid)
        for config in possible_configs(job.config, recorded):
            containment = Service(host, job.sid, config, job.holds, job.unrelated).check_containment()
            if not containment.is_contained:
                return containment.reason or "its driver gives no reason"
    except Exception as problem:
        if recorded is not None or not isinstance(problem, NotInstalledError):  # otherwise it cannot run here
            text = str(problem) if isinstance(problem, ServiceError | OSError) else repr(problem)
            return Unknown(host.make_public(Reason(Cause.OTHER, job.sid, f"its check failed: {text}")).text)
    return ""


def kill_service(host: ServiceHost, sid: str, config: Config, interrupted: Start | Migrate | None = None) -> None:
    """Kill the service, whose worker must have ended, and remove its record.

    ``interrupted`` is the request that the worker has not completed. Raises :class:`ServiceError` unless all of the
    service has ended.
    """
    kill_instances(host, sid, config)
    if interrupted and _can_continue_elsewhere(host, sid, interrupted.config):
        operation = "migration" if isinstance(interrupted, Migrate) else "start"
        raise ServiceError(f"cannot verify that its interrupted {operation} has ended", sid)
    host.started.remove(sid)


def _can_continue_elsewhere(host: ServiceHost, sid: str, config: Config) -> bool:
    """Whether another daemon or node may complete an interrupted start or migration of any part."""
    for part in host.list_parts(sid, config):
        driver = host.get_driver(part.sid)
        if not isinstance(driver, Killable) or driver.can_continue_elsewhere:
            return True
        with as_service_error(part.sid):  # its type has answered only for contained services
            if not driver.check_containment(part.sid, part.config).is_contained:
                return True
    return False


def kill_instances(host: ServiceHost, sid: str, config: Config) -> None:
    """Kill the service as it was started, and as it is configured now. Raises :class:`ServiceError`."""
    try:
        recorded = host.started.read(sid)
    except ServiceError:  # it may run with any configuration
        Service(host, sid, config).kill()
        raise
    as_started, *changes = possible_configs(config, recorded)
    try:
        Service(host, sid, as_started).kill()
    except NotInstalledError:
        if recorded is not None:  # otherwise hacore has not started it here since the node booted
            raise
    for changed in changes:  # such as a new part of a group, which may run already
        with suppress(NotInstalledError):
            Service(host, sid, changed).kill()


def is_kill_complete(host: ServiceHost, jobs: Sequence[Job], killed: Collection[str], operations: Observations) -> bool:
    """Whether nothing of a node's services is left, after :func:`kill_service` has succeeded for those in ``killed``.

    ``operations`` are the observations of the commands and requests of its workers, which could still start a service.
    """
    if any(is_upgrading(host, job) for job in jobs):  # it has begun after the choice between kill and reset
        return False
    if writer := next((job.sid for job in jobs if job.shared_storage), None):
        try:
            require_end(writer, host.observe_storage(writer, is_urgent=True))
        except ServiceError as problem:
            host.report_problem(writer, problem)
            return False
    return all(job.sid in killed for job in jobs) and judge_end(operations).answer is YES
