"""Checks of services and nodes: their settings, and how their results are counted. The names are Docker's."""

from __future__ import annotations

import re
from collections.abc import Mapping
from math import inf
from typing import Literal

import msgspec
from msgspec import Struct

from hacore.core.documents.resources import Resource
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import MAX_VALUE
from hacore.core.protocol.service_results import WHOLE, Health

STARTING = "starting"
HEALTHY = "healthy"
UNHEALTHY = "unhealthy"
UNKNOWN = "unknown"
UNMONITORED = "unmonitored"
"""The state of a part that runs without a process, a check or active holds. A group has it, too, if no other
part shows that the group works."""
# The states of a part that is not known to work: it waits for its start, has failed, is being stopped, cannot be
# stopped, or its monitor has no answer.
WAITING = "waiting"
FAILED = "failed"
STOPPING = "stopping"
STUCK = "stuck"
UNOBSERVED = "unobserved"
KINDS = ("command", "http", "tcp")
START_INTERVAL_S = 1.0
"""The longest interval in the start period, so that what waits for the first success is not delayed."""
LONG_START_S = 60.0
"""A start that takes this long causes a warning. If it then fails, it is not repeated before another node is tried."""

_HOST = r"(?:[\w.-]+|\[[0-9A-Fa-f:.]+\])"
_TCP_PATTERN = re.compile(rf"{_HOST}:(\d+)", re.ASCII)
_HTTP_PATTERN = re.compile(rf"https?://{_HOST}(?::(\d+))?(?:[/?][!-~]*)?", re.ASCII)
_PORTS = range(1, 65536)


class Check(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A test that is repeated on a node. It has exactly one of ``command``, ``http`` and ``tcp``."""

    command: str = ""
    """A shell command line. It passes with exit code 0."""
    http: str = ""
    """A URL. It passes if GET returns a status from 200 to 399."""
    tcp: str = ""
    """HOST:PORT. It passes if a connection is accepted."""
    interval_s: float = 10.0
    """The time from the end of one run to the start of the next."""
    timeout_s: float = 10.0
    """A run that takes longer has failed."""
    retries: int = 3
    """How many consecutive failures mean unhealthy."""
    start_period_s: float = 60.0
    """For how long after a start failures are not counted. The first success ends this period."""

    def __post_init__(self) -> None:
        self._check_kinds()
        if "\0" in self.command:
            raise InvalidInputError("command contains a zero byte")
        if self.http and not _is_address(_HTTP_PATTERN, self.http):
            raise InvalidInputError("http must be a URL without a password, such as http://127.0.0.1:8080/health")
        if self.tcp and not _is_address(_TCP_PATTERN, self.tcp):
            raise InvalidInputError("tcp must be HOST:PORT, such as 127.0.0.1:5432")
        if not all(0 < value <= MAX_VALUE for value in (self.interval_s, self.timeout_s, self.retries)):
            raise InvalidInputError(f"interval, timeout and retries must be greater than 0, up to {MAX_VALUE:.0f}")
        if not 0 <= self.start_period_s <= MAX_VALUE:
            raise InvalidInputError(f"start_period must be from 0 to {MAX_VALUE:.0f}")

    def _check_kinds(self) -> None:
        if sum(bool(getattr(self, kind).strip()) for kind in KINDS) != 1:
            raise InvalidInputError("a check needs exactly one of command, http and tcp")


def _is_address(pattern: re.Pattern[str], text: str) -> bool:
    match = pattern.fullmatch(text)
    return match is not None and int(match[1] or 80) in _PORTS


def parse_check(value: object, subject: str) -> Check:
    """Return the check with these settings. Raises InvalidInputError, whose message starts with ``subject``."""
    try:
        return msgspec.convert(value, Check)
    except msgspec.ValidationError as problem:
        raise InvalidInputError(f"{subject}: {problem}") from None


def validate_checks(sid: str, resource: Resource) -> None:
    """Raise InvalidInputError if a health check of the service is invalid, or belongs to no member."""
    if resource.health:
        parse_check(resource.health, f"the health check of {sid}")
    members = [part.partition(":")[2] for part in resource.part_ids()]
    for name, settings in resource.member_health.items():
        if name not in members:
            known = ", ".join(members) or "none"
            raise InvalidInputError(f"{sid} has no member {name!r}; its members: {known}")
        parse_check(settings, f"the health check of {name} in {sid}")


def is_ready(health: Mapping[str, Health]) -> bool:
    """Whether all parts run, and have passed their checks. A check that cannot be run delays nothing."""
    return all(part.state in {HEALTHY, UNKNOWN, UNMONITORED} for part in health.values())


def is_unmonitored(health: Mapping[str, Health]) -> bool:
    """Whether a service has no evidence of life at all."""
    return WHOLE in health and health[WHOLE].state == UNMONITORED


def has_unmonitored_part(health: Mapping[str, Health]) -> bool:
    """Whether the failure of some part of a service would not be noticed."""
    return any(part.state == UNMONITORED for part in health.values())


class CheckResult(Struct, frozen=True):
    """The result of one run. ``unknown`` means that the check could not be run, which is no evidence of a failure."""

    outcome: Literal["passed", "failed", "stopped", "unknown"]
    """``stopped`` is the failure of a node check whose unit is not active."""
    reason: str = ""
    """Why it has not passed. It contains neither the command nor the URL, which may be secret."""


class CheckCounter(Struct):
    """Turns the results of a check into ``starting``, ``healthy`` or ``unhealthy``."""

    check: Check
    started_s: float
    """When the start period began."""
    state: str = STARTING
    failures: int = 0
    """Consecutive failures that count."""

    def record(self, result: CheckResult, now_s: float) -> None:
        """Count the result of a run that has ended at ``now_s``."""
        if result.outcome == "passed":
            self.state = HEALTHY
            self.failures = 0
        elif result.outcome != "unknown" and not self._is_in_start_period(now_s):
            self.failures += 1
            if self.failures >= self.check.retries:
                self.state = UNHEALTHY

    def interval_s(self, now_s: float) -> float:
        """Return how long to wait before the next run."""
        return min(self.check.interval_s, START_INTERVAL_S if self._is_in_start_period(now_s) else inf)

    def _is_in_start_period(self, now_s: float) -> bool:
        return self.state == STARTING and now_s < self.started_s + self.check.start_period_s
