"""Examine the holds of a service that runs on this node. :mod:`hacore.core.evidence.hold_rules` has the rules.

The footprint of the last part records which holds were seen, because each restart or repair includes that part.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.hold_names import AddressName, ContainerName, MountName, UnitName, select_holds
from hacore.core.evidence.hold_rules import HoldVerdict, judge_hold
from hacore.core.evidence.observations import Unknown
from hacore.core.evidence.side_effects import Footprint
from hacore.core.evidence.units import is_timer
from hacore.core.operations.driver import Part, ServiceError, ServiceLoss
from hacore.core.operations.service import Service
from hacore.core.protocol.service_results import HoldState


class HoldFindings(Struct, frozen=True):
    """The result of one examination."""

    states: Mapping[str, HoldState] = {}
    """Of the holds that are declared or proposed."""
    is_adopted: bool = False
    """Whether the service was found running, so that no start can still be creating a hold."""
    failed_part: Part | None = None
    """The part that must restart, with those after it."""
    failure: str = ""


class HoldWatch:
    """The holds of a service whose parts all run. The constructor raises :class:`ServiceError`."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._machine = service.footprints.host
        self._footprints = {part.sid: self._machine.read(part) for part in service.parts}
        self._last = service.parts[-1]

    def forget_run(self) -> None:
        """Drop what was seen so far, because an operator may have changed the service while it was not managed."""
        for part in self._service.parts:
            self._write(part, replace(self._footprints[part.sid], is_own_start=False, seen={}))

    def examine(self, proposed: Collection[str] = ()) -> HoldFindings:
        """Observe the holds, and record those that are seen. A ``proposed`` one is only observed."""
        declared = self._service.footprints.declared
        owners = self._list_managed_containers()
        footprint = self._footprints[self._last.sid]
        since_s = self._find_start_s()
        verdicts = {name: self._judge(name, footprint.seen.get(name), since_s) for name in declared}
        verdicts |= {name: self._observe(name, footprint.seen.get(name), since_s) for name in owners}
        seen = {name: verdict.seen for name, verdict in verdicts.items() if verdict.seen is not None}
        self._write(self._last, replace(footprint, seen=seen))
        states = {name: self._judge(name, None, inf).state for name in proposed}
        states |= {name: verdicts[name].state for name in declared}
        is_adopted = not any(footprint.is_own_start for footprint in self._footprints.values())
        findings = HoldFindings(states, is_adopted)
        for name, verdict in verdicts.items():
            if verdict.failure:
                if name in declared:
                    self._excuse_stop_commands(name)
                part = owners.get(name) or self._list_command_parts()[0]
                return replace(findings, failed_part=part, failure=verdict.failure)
        return findings

    def _judge(self, name: str, seen: tuple[str, ...] | None, since_s: float) -> HoldVerdict:
        if jobs := self._list_timer_jobs():
            return self._judge_between_runs(name, seen, jobs)
        return self._observe(name, seen, since_s)

    def _judge_between_runs(self, name: str, seen: tuple[str, ...] | None, jobs: Collection[str]) -> HoldVerdict:
        """Judge a hold of a service with timers, whose ``jobs`` may create holds of their own, and pause the others.

        A hold must last only if it is active at the first probe during which no job runs.
        """
        skipped = HoldVerdict(HoldState.INTERMITTENT, seen)
        if seen == ():
            return skipped
        unchanged = HoldVerdict(HoldState.ACTIVE, seen)
        if seen and self._observe(name, seen, inf) == unchanged:
            return unchanged
        if self._may_any_run(jobs):
            return skipped
        verdict = self._observe(name, seen, inf)
        if self._may_any_run(jobs):
            return skipped
        return HoldVerdict(HoldState.INTERMITTENT, ()) if verdict.state is HoldState.MISSING else verdict

    def _observe(self, name: str, seen: tuple[str, ...] | None, since_s: float) -> HoldVerdict:
        try:
            return judge_hold(name, seen, self._machine.observe_activity(name, seen, since_s))
        except ServiceError as problem:
            return judge_hold(name, seen, Unknown(str(problem)))

    def _list_timer_jobs(self) -> list[str]:
        """Return the jobs of the parts that are timers, as holds."""
        jobs = []
        for part in self._service.parts:
            uses = self._service.host.list_exclusive_uses(part.sid, part.config)
            if any(map(is_timer, uses)):
                jobs += [str(UnitName(use)) for use in uses if use.endswith(".service")]
        return jobs

    def _may_any_run(self, jobs: Collection[str]) -> bool:
        try:
            return bool(self._machine.find_held(jobs))
        except ServiceError:
            return True

    def _list_managed_containers(self) -> dict[str, Part]:
        """Return the containers and projects that the types of the parts manage, each with its part."""
        # The agent docker-compose reported a project as running while only one of its two containers was left.
        owners = {}
        for part in self._service.parts:
            for name in select_holds(self._footprints[part.sid].managed, ContainerName):
                owners[name] = part
        return owners

    def _find_start_s(self) -> float:
        """Return when hacore began to run the commands of the service; inf if it has run none."""
        own = (footprint for footprint in self._footprints.values() if footprint.is_own_start)
        return min((footprint.baseline.at_s for footprint in own if footprint.baseline), default=inf)

    def _list_command_parts(self) -> list[Part]:
        """Return the parts that may have created a declared hold. An agent for an address or a mount has not."""
        parts = []
        for part in self._service.parts:
            is_plain = bool(select_holds(self._footprints[part.sid].managed, AddressName, MountName))
            if self._service.host.get_driver(part.sid).runs_commands and not is_plain:
                parts.append(part)
        return parts or self._service.parts

    def _excuse_stop_commands(self, name: str) -> None:
        """Tell the driver of the part that has created a lost hold, if that part is known."""
        # `virsh shutdown` and `umount` fail for what has ended. The stop awaits all declared holds in any case.
        parts = self._list_command_parts()
        if len(parts) > 1:  # the footprint of a part also has what appeared during the starts of later ones
            parts = [part for part in parts if name in self._footprints[part.sid].appeared]
        if parts:
            self._service.record_loss(parts[-1], ServiceLoss.HOLD)

    def _write(self, part: Part, footprint: Footprint) -> None:
        if footprint != self._footprints[part.sid]:
            self._footprints[part.sid] = footprint
            with suppress(ServiceError):  # with a full disk, the end of a hold is a warning instead of a failure
                self._machine.write(part, footprint)
