"""A service on one node, as a list of members. A service that is no group is its own only member.

Members start in order, and stop in reverse order. To the protocol a group is one service. The proof requires that "not
running" is true, so a group has ended only if all its members have.

The agent of a member often cannot work without the members before it, for example because its configuration is on their
disk. Its errors must not make a stopped group count as failed, and must not be ignored while the member may run. So
each member has a record from before its start, or its adoption, until a stop of that member succeeds.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar, cast

from hacore.evidence.observations import Observations, PendingStart, Report, Unknown
from hacore.evidence.verdicts import YES, Context, GroupJudgement, Judgement, judge, judge_end, judge_group
from hacore.operations.driver import (
    Adoptable,
    Config,
    Containment,
    Coupled,
    Inspectable,
    Lockable,
    Member,
    Migratable,
    NotInstalledError,
    Registered,
    SelfChecking,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
    as_service_error,
    get_duration_s,
    possible_configs,
    with_timeouts_of,
)
from hacore.operations.host import ServiceHost
from hacore.protocol.requests import WHOLE, Busy, EmitEvent, Job, Migrate, Start

D = TypeVar("D", bound=ServiceDriver)

MAX_START_S = 3600.0
"""How long a group waits for a member whose own timeout is longer, such as a unit with TimeoutStartSec=infinity."""
START_POLL_INTERVAL_S = 0.1


def collect(member: Member, observe: Callable[[str, Config], Observations]) -> Observations:
    """Return a driver's observations. An error is an observation, too."""
    try:
        return observe(*member)
    except (ServiceError, OSError) as problem:
        text = str(problem).removeprefix(f"{member.sid}: ")
        return [Report("missing", text) if isinstance(problem, NotInstalledError) else Unknown(text)]


def require_end(sid: str, observations: Observations) -> None:
    """Raise :class:`ServiceError` unless the observations show that all of the service has ended."""
    if (judgement := judge(sid, observations)).ended.answer is not YES:
        raise ServiceError(judgement.explain())


class Service:
    """The service ``sid`` with one configuration. The constructor and all methods may raise :class:`ServiceError`."""

    def __init__(self, host: ServiceHost, sid: str, config: Config) -> None:
        self.host, self.sid = host, sid
        self.members = host.list_members(sid, config)
        self.is_group = self.members[0].sid != sid
        self._drivers = {member.sid: host.get_driver(member.sid) for member in self.members}

    @property
    def member_ids(self) -> list[str]:
        """The members of a group; none for other services."""
        return [member.sid for member in self.members] if self.is_group else []

    def select(self, capability: Callable[..., D]) -> Iterator[tuple[D, Member]]:
        """Yield the members whose drivers are instances of the class ``capability``."""
        assert isinstance(capability, type)  # mypy accepts no abstract class for an argument of type[D]
        for member in self.members:
            if isinstance(driver := self._drivers[member.sid], capability):
                yield cast("D", driver), member

    # --------------------------------------------------------------------------------------------------- observing

    def observe(self, context: Context) -> GroupJudgement:
        """Return the verdicts about all members. In a group, the record of each member shows whether it was started."""
        return judge_group(self._observe_members(self.members, context))

    def _observe_members(self, members: Sequence[Member], context: Context) -> list[Judgement]:
        judgements = []
        for member in members:
            judgements.append(self._observe_member(member, context))
            if judgements[-1].state == "stopped":
                context = context._replace(lacks_prerequisites=True)
        return judgements

    def _observe_member(self, member: Member, context: Context) -> Judgement:
        if self.is_group:
            context = context._replace(was_started=self.host.started.is_member_started(member))
        return judge(member.sid, collect(member, self._drivers[member.sid].observe), context)

    def adopt(self, found: GroupJudgement) -> None:
        """Treat the members that run already as started, so that errors of their agents count from now on."""
        for member in self.members:
            if self.is_group and member.sid not in found.running:
                continue
            if self.is_group:
                self.host.started.write_member(member)
            if isinstance(driver := self._drivers[member.sid], Adoptable):
                driver.adopt(*member)

    # ---------------------------------------------------------------------------------------------------- starting

    def start(self, last: str = "") -> None:
        """Start each member when the one before it runs. If one fails, stop them all again.

        No member is started after ``last``, or after one that has brought a health check along.
        """
        if not self.is_group:
            self._start_alone(self.members[0])
            return
        for position, member in enumerate(self.members):
            try:
                self._start_member(member)
                if self._ends_start(member, last):
                    return
            except ServiceError as problem:
                # An agent that rejects its configuration also fails to stop, which would keep the others running.
                affected = self.members[:position] if isinstance(problem, StartRefusedError) else self.members
                with suppress(ServiceError):  # the worker's cleanup tries again
                    for unstopped in self._list_unstopped(affected):
                        self._stop_member(unstopped, None)
                raise ServiceError(str(problem)) from problem  # never a refusal: earlier members were started

    def restart_members(self, first: str, last: str = "") -> None:
        """Stop the member ``first`` and those after it, and start them again like :meth:`start`."""
        affected = self.members[self.member_ids.index(first) :]
        for member in self._list_unstopped(self.members):
            if member in affected:
                self._stop_member(member, None)
        for member in affected:
            self._start_member(member)
            if self._ends_start(member, last):
                return

    def _ends_start(self, member: Member, last: str) -> bool:
        driver = self._drivers[member.sid]
        return member.sid == last or (isinstance(driver, SelfChecking) and bool(driver.find_health_check(*member)))

    def _start_alone(self, member: Member) -> None:
        """Start a service or a member, unless anything else would start it, too."""
        driver = self._drivers[member.sid]
        try:
            refusal = driver.check_starters(*member).explain(member.sid)
        except ServiceError as problem:
            refusal = str(problem)
        if refusal:
            raise StartRefusedError(refusal)
        with as_service_error(member.sid):
            driver.start(*member)
        # A starter may show only now, such as the restart policy of a container that a program has created.
        with suppress(ServiceError):  # the start has succeeded, even if the second search fails
            refusal = driver.check_starters(*member).explain(member.sid)
        if refusal:
            try:
                self.stop_alone(member, None)
            except ServiceError as problem:
                refusal += f"; {problem}"
            raise ServiceError(refusal)

    def _start_member(self, member: Member) -> None:
        self._emit("member_starting", member)
        self.host.started.write_member(member)
        try:
            self._start_alone(member)
        except NotInstalledError as problem:
            self.host.started.remove_member(member)
            raise ServiceError(str(problem)) from problem
        except StartRefusedError:
            self.host.started.remove_member(member)
            raise
        self._await_start(member)
        self._emit("member_started", member)

    def _await_start(self, member: Member) -> None:
        until_s = self.host.read_clock_s() + MAX_START_S
        while (found := self._observe_member(member, Context())).state == "running":
            if PendingStart() not in found.observations:
                return
            if self.host.read_clock_s() >= until_s:
                raise ServiceError(f"{member.sid}: it is still starting after {MAX_START_S:g} s")
            self.host.pause(START_POLL_INTERVAL_S)
        is_gone = found.state == "stopped"
        raise ServiceError(f"{member.sid}: it is not running after its start" if is_gone else found.explain())

    # ---------------------------------------------------------------------------------------------------- stopping

    def stop(self, timeout_s: float | None) -> None:
        """Stop the members in reverse order; they share ``timeout_s`` in proportion to their own timeouts.

        If a member cannot be stopped, the members before it keep running, because it may still use them.
        """
        if not self.is_group:
            self.stop_alone(self.members[0], timeout_s)
            return
        own_s = {
            member.sid: get_duration_s(member.config, "stop_timeout_s", self._drivers[member.sid].stop_timeout_s)
            for member in self.members
        }
        total_s = sum(own_s.values())
        for member in self._list_unstopped(self.members):
            share = own_s[member.sid] / total_s if total_s else 1 / len(own_s)
            self._stop_member(member, None if timeout_s is None else timeout_s * share)

    def kill(self) -> None:
        """Kill the members in reverse order. After an error the watchdog ends the rest."""
        for member in self._list_unstopped(self.members):
            try:
                with as_service_error(member.sid):
                    require_end(member.sid, self._drivers[member.sid].kill(*member))
            except NotInstalledError as problem:
                if self.is_group:  # callers would take it for "no member can run here"
                    raise ServiceError(str(problem)) from problem
                raise
            if self.is_group:
                self.host.started.remove_member(member)

    def stop_alone(self, member: Member, timeout_s: float | None) -> None:
        """Stop one member and verify its end, without regard to records or to the other members."""
        with as_service_error(member.sid):
            require_end(member.sid, self._drivers[member.sid].stop(*member, timeout_s))

    def _stop_member(self, member: Member, timeout_s: float | None) -> None:
        self._emit("member_stopping", member)
        with suppress(ServiceError):  # so that a failed stop is retried; a full disk must not prevent the stop
            if not self.host.started.is_member_started(member):
                self.host.started.write_member(member)
        self.stop_alone(member, timeout_s)
        # The worker probes only after the whole stop, when the disk of this member would be gone already.
        found = self._observe_member(member, Context(was_just_stopped=True))
        if found.state != "stopped":
            is_running = found.state == "running"
            raise ServiceError(f"{member.sid}: it still runs after its stop" if is_running else found.explain())
        self.host.started.remove_member(member)
        self._emit("member_stopped", member)

    def _list_unstopped(self, members: Sequence[Member]) -> list[Member]:
        """Return the members that may run, in stop order."""
        is_started = self.host.started.is_member_started
        if not self.is_group or all(map(is_started, members)):
            return [*reversed(members)]
        judgements = zip(members, self._observe_members(members, Context()), strict=True)
        unstopped = [member for member, found in judgements if found.state != "stopped" or is_started(member)]
        return unstopped[::-1]

    def add_running_members(self, current: Config) -> None:
        """Include the members that the configuration has gained since the start, and that run all the same."""
        with suppress(ServiceError):  # an invalid change must not prevent a stop
            changed = Service(self.host, self.sid, current)
            if {*changed.member_ids} <= {*self.member_ids}:
                return
            running = changed.observe(Context()).running
            position = 0
            for member in changed.members:
                if member.sid in self.member_ids:
                    position = max(position, self.member_ids.index(member.sid) + 1)
                elif member.sid in running:  # after the members that precede it now, because it may use them
                    self.members.insert(position, member)
                    self._drivers[member.sid] = changed._drivers[member.sid]
                    position += 1

    def _emit(self, event: str, member: Member) -> None:
        self.host.emit(EmitEvent(event, {"sid": self.sid, "member": member.sid}))

    # ----------------------------------------------------------------------- questions that are put to all members

    def can_continue_elsewhere(self) -> bool:
        """Whether another daemon or node may complete an interrupted start or migration of any member."""
        return any(self._drivers[member.sid].can_continue_elsewhere(*member) for member in self.members)

    def check_containment(self) -> Containment:
        """Return the first member that is not contained, if there is one."""
        for member in self.members:
            containment = self._drivers[member.sid].check_containment(*member)
            if not self.is_group:
                return containment
            if not containment.is_contained:
                return Containment(False, f"{member.sid}: {containment.reason}")
        return Containment(True, "all its members are contained")

    def check_starters(self) -> Starters:
        """Return the searches of all members."""
        searches = {member.sid: self._drivers[member.sid].check_starters(*member) for member in self.members}
        if not self.is_group:
            return searches[self.sid]
        return replace(
            Starters.join(searches.values()),
            checked=tuple(f"{place} for {member}" for member, search in searches.items() for place in search.checked),
            found=tuple(f"{member}: {starter}" for member, search in searches.items() for starter in search.found),
        )

    def find_coupling(self, other: Service) -> str:
        """Return something that one of the services manages, and that starts or stops with the other; else ""."""
        for first, second in ((self, other), (other, self)):
            coupled = {use for driver, member in first.select(Coupled) for use in driver.list_coupled_uses(*member)}
            if shared := (coupled - first._list_uses()) & second._list_uses():
                return f"{second.sid} manages {min(shared)}, which this node's configuration ties to {first.sid}"
        return ""

    def _list_uses(self) -> set[str]:
        return {use for member in self.members for use in self._drivers[member.sid].list_exclusive_uses(*member)}

    def list_probed_names(self) -> set[str]:
        """Return the names by which probes recognize the members."""
        return {name for member in self.members for name in self._drivers[member.sid].list_probed_names(*member)}

    def find_lock(self, released_by: Collection[str]) -> Busy | None:
        """Return the first lock of any member."""
        locks = (driver.find_lock(*member, released_by) for driver, member in self.select(Lockable))
        return next(filter(None, locks), None)

    def find_holder(self, released_by: Collection[str]) -> str:
        """Return the holder of the first member that has one."""
        holders = (driver.find_holder(*member, released_by) for driver, member in self.select(Registered))
        return next(filter(None, holders), "")

    def take_over(self, released_by: Collection[str]) -> None:
        """Register all members with this node."""
        for driver, member in self.select(Registered):
            driver.take_over(*member, released_by)

    def has_local_data(self) -> bool:
        """Whether any member has data on this node only."""
        return any(driver.has_local_data(*member) for driver, member in self.select(Migratable))

    def migrate(self, target: str) -> bool:
        """Migrate the service, and return whether it is on the target now. A group cannot be migrated."""
        driver = self._drivers.get(self.sid)
        return isinstance(driver, Migratable) and driver.migrate(*self.members[0], target)

    def find_health_checks(self) -> dict[str, Config]:
        """Return the checks that running parts have brought along, by the name of a member or WHOLE."""
        checks = {member.sid: driver.find_health_check(*member) for driver, member in self.select(SelfChecking)}
        return {WHOLE if sid == self.sid else sid.partition(":")[2]: check for sid, check in checks.items() if check}

    def check_prerequisites(self) -> None:
        """Raise :class:`ServiceError` if this node lacks something for the start of any member."""
        for driver, member in self.select(Inspectable):
            driver.check_prerequisites(*member)

    def check_recovery(self) -> str:
        """Return what prevents a recovery of the members without a loss of data; else ""."""
        return "; ".join(filter(None, (driver.check_recovery(*member) for driver, member in self.select(Inspectable))))


def find_survivor(host: ServiceHost, job: Job) -> str | Unknown:
    """Return why a part of the service may survive a kill unnoticed; "" if it is contained."""
    recorded = None
    try:
        recorded = host.started.read(job.sid)
        for config in possible_configs(job.config, recorded):
            containment = Service(host, job.sid, config).check_containment()
            if not containment.is_contained:
                return containment.reason or "its driver gives no reason"
    except Exception as problem:
        if recorded is not None or not isinstance(problem, NotInstalledError):  # otherwise it cannot run here
            text = str(problem) if isinstance(problem, ServiceError) else repr(problem)
            return Unknown(f"its check failed: {text}")
    return ""


def kill_service(host: ServiceHost, sid: str, config: Config, interrupted: Start | Migrate | None = None) -> None:
    """Kill the service, whose worker must have ended, and remove its record.

    ``interrupted`` is the request that the worker has not completed. Raises :class:`ServiceError` unless all of the
    service has ended.
    """
    kill_instances(host, sid, config)
    if interrupted and Service(host, sid, interrupted.config).can_continue_elsewhere():
        operation = "migration" if isinstance(interrupted, Migrate) else "start"
        raise ServiceError(f"{sid}: cannot verify that its interrupted {operation} has ended")
    host.started.remove(sid)


def kill_instances(host: ServiceHost, sid: str, config: Config) -> None:
    """Kill the service as it was started, and as it is configured now. Raises :class:`ServiceError`."""
    try:
        recorded = host.started.read(sid)
    except ServiceError:  # it may run with any configuration
        Service(host, sid, config).kill()
        raise
    try:
        Service(host, sid, with_timeouts_of(config, recorded)).kill()
    except NotInstalledError:
        if recorded is not None:  # otherwise hacore has not started it here since the node booted
            raise
    for changed in possible_configs(config, recorded)[1:]:  # such as a new member of a group, which may run already
        with suppress(NotInstalledError):
            Service(host, sid, changed).kill()


def is_kill_complete(host: ServiceHost, jobs: Sequence[Job], killed: Collection[str], operations: Observations) -> bool:
    """Whether nothing of a node's services is left, after :func:`kill_service` has succeeded for those in ``killed``.

    ``operations`` are the observations of the commands and requests of its workers, which could still start a service.
    """
    if writer := next((job.sid for job in jobs if job.shared_storage), None):
        try:
            require_end(writer, host.observe_storage(writer, is_urgent=True))
        except ServiceError as problem:
            host.report_problem(writer, problem)
            return False
    return all(job.sid in killed for job in jobs) and judge_end(operations).answer is YES
