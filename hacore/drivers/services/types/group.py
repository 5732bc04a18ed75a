"""Services of type ``group``: members of other types, which start in order and stop in reverse order.

    {"members": ["ocf:disk", "proc:db"], "disk": {"agent": ...}, "db": {"command": ...}}

To the protocol a group is one service. The proof requires of a driver that "not running" is true, so a group is not
running only if no member is. If only some run, the group is broken, and the worker requests their restart or a stop.

The agent of a member often cannot work without the members before it, for example because its configuration is on their
disk. Its errors must not make a stopped group count as failed, and must not be ignored while the member may run. So the
file ``MEMBER.member`` exists from before a member's start, or its adoption, until a stop of the member succeeds.
Without that file, and after a stopped member, the kernel answers in place of an agent that fails.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import ClassVar

from hacore.drivers.services.base import (
    Config,
    Containment,
    Member,
    MemberFailedError,
    MonitorTimeoutError,
    NotInstalledError,
    ServiceBrokenError,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
    as_service_error,
)
from hacore.drivers.services.execution.service_processes import service_file
from hacore.drivers.services.registry import create_driver, find_driver, list_members, stop_timeout_s
from hacore.linux.clock import boot_id
from hacore.linux.file_access import make_private_directory, replace_private
from hacore.protocol.requests import EmitEvent

MAX_START_S = 3600.0
"""How long a group waits for a member whose own timeout is longer, such as a unit with TimeoutStartSec=infinity."""


def _name(sid: str) -> str:
    return sid.partition(":")[2]


def _cut_after(members: list[Member], last: str) -> list[Member]:
    return members[: [member.sid for member in members].index(last) + 1] if last else members


class GroupDriver(ServiceDriver):
    """Manages the groups of one node. ``emit`` receives an event for each start and stop of a member."""

    usage = (
        "group:NAME  services of the other types, which start in order and move together",
        "              --members TYPE:MEMBER,...; MEMBER.KEY for each setting of a member",
    )
    can_migrate = False
    is_identified_by_config = True
    stop_timeout_s: ClassVar[float] = 0.0
    """Only members have timeouts."""

    @staticmethod
    def list_members(sid: str, config: Config) -> list[Member]:
        """See :meth:`ServiceDriver.list_members`."""
        ids = config.get("members")
        if not isinstance(ids, list) or not ids or not all(isinstance(member_id, str) for member_id in ids):
            raise ServiceError(f"{sid}: a group needs a list of members, such as --members ocf:disk,unit:db")
        members = [Member(member_id, config.get(_name(member_id), {})) for member_id in ids]
        for member in members:
            if issubclass(find_driver(member.sid), GroupDriver):
                raise ServiceError(f"{member.sid}: unknown type 'group' for a member; groups cannot be nested")
            if "." in member.sid or _name(member.sid) == "members":
                raise ServiceError(f"{sid}: rename {member.sid}; a member's name cannot contain a dot or be 'members'")
            if not isinstance(member.config, Mapping):
                raise ServiceError(f"{sid}: write the settings of {member.sid} as --set {_name(member.sid)}.KEY=VALUE")
        return members

    @staticmethod
    def validate(sid: str, config: Config) -> None:
        """Raise :class:`ServiceError` if a member is invalid, or a setting belongs to no member."""
        members = list_members(sid, config)
        names = [_name(member.sid) for member in members]
        if len(set(names)) < len(names):
            raise ServiceError(f"{sid}: its members need different names after the colon")
        if unknown := sorted(config.keys() - {"members", *names}):
            raise ServiceError(
                f"{sid}: {unknown[0]!r} is not a member ({', '.join(names)}); write --set MEMBER.KEY=VALUE, or "
                f"remove the settings of a former member with --set {unknown[0]}="
            )
        for member in members:
            try:
                find_driver(member.sid).validate(*member)
            except StartRefusedError:  # the mistake is not in the member's settings
                raise
            except ServiceError as problem:
                raise ServiceError(
                    f"{problem}; a group defines its own members, with --set {_name(member.sid)}.KEY=VALUE"
                ) from problem

    @staticmethod
    def list_exclusive_uses(sid: str, config: Config) -> list[str]:
        """Return the ids of the members, and what each uses exclusively."""
        uses = []
        for member in list_members(sid, config):
            uses.append(member.sid)
            with suppress(ServiceError):  # the members before an invalid one are started all the same
                uses += find_driver(member.sid).list_exclusive_uses(*member)
        return uses

    @staticmethod
    def can_continue_elsewhere(sid: str, config: Config) -> bool:
        """Whether that is so for any member."""
        members = list_members(sid, config)
        return any(find_driver(member.sid).can_continue_elsewhere(*member) for member in members)

    def check_containment(self, sid: str, config: Config) -> Containment:
        """Return the first member that is not contained, if there is one."""
        for member in list_members(sid, config):
            containment = self._driver(member).check_containment(*member)
            if not containment.is_contained:
                return Containment(False, f"{member.sid}: {containment.reason}")
        return Containment(True, "all its members are contained")

    def check_starters(self, sid: str, config: Config) -> Starters:
        """Return the searches of all members."""
        searches = {member.sid: self._driver(member).check_starters(*member) for member in list_members(sid, config)}
        return Starters(
            tuple(f"{place} for {member}" for member, search in searches.items() for place in search.checked),
            tuple(f"{member}: {starter}" for member, search in searches.items() for starter in search.found),
            Starters.join(searches.values()).stop_commands,
        )

    def check_prerequisites(self, sid: str, config: Config) -> None:
        """Check those of all members."""
        for member in list_members(sid, config):
            self._driver(member).check_prerequisites(*member)

    def probe(self, sid: str, config: Config) -> bool:
        """True if all members run, False if none does. Raises :class:`MemberFailedError` if some do."""
        members = list_members(sid, config)
        states = self._probe_all(members)
        if all(state is True for state in states):
            return True
        if True not in states:
            if problem := next((state for state in states if isinstance(state, ServiceError)), None):
                raise problem
            return False
        position, state = next((number, state) for number, state in enumerate(states) if state is not True)
        if isinstance(state, ServiceError) and not isinstance(state, ServiceBrokenError | MonitorTimeoutError):
            raise state
        failed, running = members[position], (it.sid for it, runs in zip(members, states, strict=True) if runs is True)
        text, was_started = str(state or f"{failed.sid}: it is not running"), self._was_started(failed)
        failure = MemberFailedError(text, failed.sid, position, running, was_started=was_started)
        raise MonitorTimeoutError(failure) if isinstance(state, MonitorTimeoutError) else failure

    def list_main_pids(self, sid: str, config: Config) -> list[int]:
        """Return those of all members."""
        return [pid for member in list_members(sid, config) for pid in self._driver(member).list_main_pids(*member)]

    def find_holder(self, sid: str, config: Config, released_by: Collection[str]) -> str:
        """Return the holder of the first member that has one."""
        holders = (self._driver(member).find_holder(*member, released_by) for member in list_members(sid, config))
        return next(filter(None, holders), "")

    def check_recovery(self, sid: str, config: Config) -> str:
        """Return the answers for all members."""
        answers = (self._driver(member).check_recovery(*member) for member in list_members(sid, config))
        return "; ".join(filter(None, answers))

    def take_over(self, sid: str, config: Config, released_by: Collection[str]) -> None:
        """Take over all members."""
        for member in list_members(sid, config):
            self._driver(member).take_over(*member, released_by)

    def start(self, sid: str, config: Config) -> None:
        """Start each member when the one before it runs. If one fails, stop them all again."""
        self._start_members(sid, list_members(sid, config), until_check=False)

    def start_until(self, sid: str, config: Config, last: str) -> None:
        """See :meth:`ServiceDriver.start_until`."""
        self._start_members(sid, _cut_after(list_members(sid, config), last), until_check=True)

    def _start_members(self, sid: str, members: list[Member], *, until_check: bool) -> None:
        for position, member in enumerate(members):
            try:
                self._start_member(sid, member)
                if until_check and self._driver(member).find_health_check(*member):
                    return
            except ServiceError as problem:
                # An agent that rejects its configuration also fails to stop, which would keep the others running.
                affected = members[:position] if isinstance(problem, StartRefusedError) else members
                with suppress(ServiceError):  # the worker's cleanup tries again
                    for unstopped in self._find_unstopped(affected):
                        self._stop_member(sid, unstopped, None)
                raise ServiceError(str(problem)) from problem  # never a refusal: earlier members were started

    def adopt(self, sid: str, config: Config) -> None:
        """Treat the members that run already as started, so that errors of their agents count from now on."""
        members = list_members(sid, config)
        for member, state in zip(members, self._probe_all(members), strict=True):
            if state is True:
                self._record_start(member)
                self._driver(member).adopt(*member)

    def add_running_members(self, sid: str, started: Config, current: Config) -> Config:
        """Insert each after the members that precede it now, because it may use them."""
        merged, order, position = dict(started), [member.sid for member in list_members(sid, started)], 0
        with suppress(ServiceError):  # an invalid change must not prevent a stop
            members = list_members(sid, current)
            states = self._probe_all(members) if any(member.sid not in order for member in members) else ()
            for member, state in zip(members, states, strict=False):
                if member.sid in order:
                    position = max(position, order.index(member.sid) + 1)
                elif state is True and _name(member.sid) not in map(_name, order):
                    order.insert(position, member.sid)
                    merged[_name(member.sid)], position = member.config, position + 1
        return merged | {"members": order}

    def restart_members(self, sid: str, config: Config, member: str, last: str = "") -> None:
        """See :meth:`ServiceDriver.restart_members`."""
        members = list_members(sid, config)
        affected = members[config["members"].index(member) :]
        for unstopped in self._find_unstopped(members):
            if unstopped in affected:
                self._stop_member(sid, unstopped, None)
        for stopped in _cut_after(affected, last):
            self._start_member(sid, stopped)
            if self._driver(stopped).find_health_check(*stopped):
                return

    def stop(self, sid: str, config: Config, timeout_s: float | None) -> None:
        """Stop the members in reverse order; they share ``timeout_s`` in proportion to their own timeouts.

        If a member cannot be stopped, the members before it keep running, because it may still use them.
        """
        members = list_members(sid, config)
        total_s = stop_timeout_s(sid, config)
        for member in self._find_unstopped(members):
            share = stop_timeout_s(*member) / total_s if total_s else 1 / len(members)
            self._stop_member(sid, member, None if timeout_s is None else timeout_s * share)

    def kill(self, sid: str, config: Config) -> None:
        """Kill the members in reverse order. After an error the watchdog ends the rest."""
        for member in self._find_unstopped(list_members(sid, config)):
            try:
                self._driver(member).kill(*member)
            except NotInstalledError as problem:  # which callers would take for "no member can run here"
                raise ServiceError(str(problem)) from problem
            self._forget_start(member)

    def migrate(self, sid: str, config: Config, target: str) -> bool:
        """Return False: a group cannot be migrated."""
        return False

    # ----------------------------------------------------------------------------------------------------- members

    def _driver(self, member: Member) -> ServiceDriver:
        return create_driver(member.sid, self.home, self.node)

    def _start_member(self, sid: str, member: Member) -> None:
        self.emit(EmitEvent("member_starting", {"sid": sid, "member": member.sid}))
        self._record_start(member)
        driver = self._driver(member)
        try:
            driver.start(*member)
        except NotInstalledError as problem:
            self._forget_start(member)
            raise ServiceError(str(problem)) from problem
        except StartRefusedError:
            self._forget_start(member)
            raise
        if not driver.wait_for_start(*member, MAX_START_S):
            raise ServiceError(f"{member.sid}: it is still starting after {MAX_START_S:g} s")
        if not self._probe_member(member):
            raise ServiceError(f"{member.sid}: it is not running after its start")
        self.emit(EmitEvent("member_started", {"sid": sid, "member": member.sid}))

    def _stop_member(self, sid: str, member: Member, timeout_s: float | None) -> None:
        self.emit(EmitEvent("member_stopping", {"sid": sid, "member": member.sid}))
        with suppress(ServiceError):  # so that a failed stop is retried; a full disk must not prevent the stop
            if not self._was_started(member):
                self._record_start(member)
        self._driver(member).stop(*member, timeout_s)
        with suppress(MonitorTimeoutError):  # the stop has verified its end
            if self._probe_member(member):
                raise ServiceError(f"{member.sid}: it still runs after its stop")
        self._forget_start(member)
        self.emit(EmitEvent("member_stopped", {"sid": sid, "member": member.sid}))

    def _find_unstopped(self, members: Sequence[Member]) -> list[Member]:
        """Return the members that may run, in stop order."""
        if all(map(self._was_started, members)):
            return [*reversed(members)]
        states = zip(members, self._probe_all(members), strict=True)
        return [member for member, state in states if state or self._was_started(member)][::-1]

    def _probe_all(self, members: Sequence[Member]) -> list[bool | ServiceError]:
        """Return for each member whether it runs, or the error of its probe."""
        states: list[bool | ServiceError] = []
        for member in members:
            try:
                states.append(self._probe_member(member, follows_stopped=False in states))
            except ServiceError as problem:
                states.append(problem)
        return states

    def _probe_member(self, member: Member, *, follows_stopped: bool = False) -> bool:
        driver, was_started = self._driver(member), self._was_started(member)
        try:
            if follows_stopped and not was_started:
                return driver.probe_without_prerequisites(*member)
            return driver.probe(*member)
        except NotInstalledError as problem:
            if was_started:
                raise ServiceError(str(problem)) from problem
        return False

    def _start_file(self, member: Member) -> Path:
        return service_file(self.home, member.sid, ".member")

    def _was_started(self, member: Member) -> bool:
        """Whether the member was started in this boot and not stopped since; True in doubt."""
        try:
            return self._start_file(member).read_bytes() == boot_id().encode()
        except OSError as error:
            return not isinstance(error, FileNotFoundError)

    def _record_start(self, member: Member) -> None:
        with as_service_error(member.sid):
            make_private_directory(self._start_file(member).parent)
            replace_private(self._start_file(member), boot_id().encode())

    def _forget_start(self, member: Member) -> None:
        with suppress(OSError):
            self._start_file(member).unlink()
