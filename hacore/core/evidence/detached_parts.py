"""The parts of a group that may be down while the group runs: the optional ones.

These parts are *detached*, and the others are the *core*. Only the core decides whether the group works, but the group
has ended only if all its parts have. So a detached part that cannot be stopped keeps the group on its node.

The tables need no rows for detached parts. If one must be stopped or started, the first probe of a job observes the
group as repairable. The probe after that repair observes it as running, whatever has become of the part.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from math import inf
from typing import NamedTuple

from hacore.core.documents.checks import FAILED, STUCK, UNOBSERVED, WAITING
from hacore.core.documents.node_reports import shorten_reason
from hacore.core.evidence.verdicts import Judgement
from hacore.core.protocol.durations import start_pause_s
from hacore.core.protocol.requests import Health, Job


def select_optional(parts: Sequence[str], names: Collection[str]) -> frozenset[str]:
    """Return the ids of the optional parts. One part stays required, even if the names are meant for other parts."""
    optional = frozenset(part for part in parts if part.partition(":")[2] in names)
    return optional.difference(parts[:1]) if optional.issuperset(parts) else optional


class Repair(NamedTuple):
    """The detached parts to stop, and then those to start; all in start order."""

    stops: tuple[str, ...] = ()
    starts: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    """The optional parts whose failure was found just now."""


@dataclass
class DetachedPart:
    """What an LRM has found of a detached part, and when it tries the next start or stop."""

    health: Health | None = None
    """None while the part works."""
    needs_stop: bool = False
    can_start: bool = False
    is_refused: bool = False
    """Whether its last start was refused. Its agent may then reject the monitor and the stop, too."""
    failures: int = 0
    retry_s: float = -inf
    started_s: float = inf

    @property
    def is_stuck(self) -> bool:
        return self.health is not None and self.health.state == STUCK

    def observe(self, found: Judgement, failed_check: Health | None, *, was_started: bool) -> None:
        """Take the state from a probe. ``was_started``: whether the part has a start record."""
        may_run = was_started or found.is_present
        is_in_doubt = found.state == "unknown" and not (found.is_silent or self.is_stuck)
        has_failed = failed_check is not None or not (found.state == "running" or is_in_doubt)
        self.needs_stop = may_run and has_failed
        self.can_start = not may_run
        reason = found.explain().removeprefix(f"{found.sid}: ")
        if self.needs_stop and self.is_stuck:
            return
        if self.needs_stop:
            self.health = _describe(FAILED, f"health check failed: {failed_check.reason}" if failed_check else reason)
        elif found.state == "running":
            self.health, self.is_refused = None, False
        elif may_run:
            self.health = _describe(UNOBSERVED, reason)
        elif self.health is None or self.health.state != FAILED:
            self.health = Health(WAITING)

    def record_start(self, now_s: float) -> None:
        self.health, self.is_refused, self.started_s = None, False, now_s

    def record_failure(self, state: str, reason: str, job: Job, now_s: float) -> None:
        """Note a start that has FAILED, or a stop that is STUCK."""
        self.health = _describe(state, reason)
        self.begin_pause(job, now_s)

    def begin_pause(self, job: Job, now_s: float) -> None:
        """Count a failure. The first one needs no pause, and neither does one after a run of the longest pause."""
        if now_s - self.started_s >= job.max_start_pause_s:
            self.failures = 0
        self.retry_s, self.started_s = now_s + start_pause_s(job, self.failures), inf
        self.failures += 1


def _describe(state: str, reason: str) -> Health:
    return Health(state, shorten_reason(reason))


class DetachedParts:
    """The detached parts of one group, from its start on a node until its stop."""

    def __init__(self) -> None:
        self.parts: dict[str, DetachedPart] = {}
        """By id, in start order. It is replaced as a whole, because other threads read it."""

    def assign(self, parts: Sequence[str], optional: Collection[str]) -> None:
        """Follow the operator's settings."""
        self.parts = {part: self.parts.get(part) or DetachedPart(Health(WAITING)) for part in parts if part in optional}

    def plan_repair(self, job: Job, startable: Collection[str], now_s: float) -> Repair:
        """Count the new failures, and return what is due. ``startable``: the parts that wait for no earlier one."""
        stops = {sid: part for sid, part in self.parts.items() if part.needs_stop}
        failed = tuple(sid for sid, part in stops.items() if not part.is_stuck)
        for sid in failed:
            stops[sid].begin_pause(job, now_s)
        due = {sid: part for sid, part in self.parts.items() if now_s >= part.retry_s}
        starts = tuple(sid for sid, part in due.items() if sid in startable and (part.can_start or sid in failed))
        is_stop_due = any(sid in due or not part.is_stuck for sid, part in stops.items())
        return Repair(tuple(stops) if is_stop_due else (), starts, failed)
