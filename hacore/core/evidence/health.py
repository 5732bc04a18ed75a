"""The health checks of a node's services.

The LRM's host runs the checks, each at its own interval, and no worker waits for one.

1. A check begins, with its start period, when its part is found running; that of a whole group, when all its
   parts are. It ends with the next stop, when the record leaves the state ``started``, and when a probe finds the
   service locked, as for a backup.
2. An unhealthy part has failed, like one that has crashed. The parts after it start only when its check has passed.
3. The LRM publishes the health together with the outcome. The master takes a start as answered only when the service is
   ready. So a service that never becomes healthy keeps its failed nodes, like one that cannot be started.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from hacore.core.documents.checks import HEALTHY, STARTING, UNKNOWN, Check, CheckCounter, CheckResult, parse_check
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON, do_nothing
from hacore.core.protocol.service_results import Health


class Monitor:
    """The check of a service, or of one part of a group."""

    def __init__(self, sid: str, part: str, counter: CheckCounter) -> None:
        self.sid = sid
        self.part = part
        self.counter = counter
        self.health = Health(STARTING)
        self.cancel: Callable[[], None] = do_nothing

    def record(self, result: CheckResult, now_s: float) -> bool:
        """Count a result, and return whether the health has changed. It keeps its first reason, to save writes."""
        self.counter.record(result, now_s)
        old = self.health
        state = UNKNOWN if result.outcome == UNKNOWN else self.counter.state
        if state != old.state or not old.reason:
            self.health = Health(state, "" if state == HEALTHY else result.reason)
        return self.health != old


def _parse_valid(settings: JSON) -> Check | None:
    with suppress(InvalidInputError):
        return parse_check(settings, "")
    return None


class HealthTracker:
    """The checks of one LRM. ``run`` begins to repeat a check in the background, and sets its ``cancel``.

    Several threads may call the methods, but only one worker per service.
    """

    def __init__(self, run: Callable[[Monitor], None]) -> None:
        self._run = run
        self.monitors: dict[str, dict[str, Monitor | None]] = {}
        """By service, and by part or WHOLE; None for a check whose settings are invalid."""

    def follow(self, sid: str, wanted: Mapping[str, JSON], now_s: float) -> None:
        """Run exactly these checks of the service. ``wanted`` has their settings, by part or WHOLE."""
        checks = {part: _parse_valid(settings) for part, settings in wanted.items()}
        monitors: dict[str, Monitor | None] = dict.fromkeys(checks)
        for part, monitor in self.monitors.get(sid, {}).items():
            if monitor and monitor.counter.check == checks.get(part):
                monitors[part] = monitor
            elif monitor:
                monitor.cancel()
        self.monitors[sid] = monitors
        for part, check in checks.items():
            if check and not monitors[part]:
                monitor = Monitor(sid, part, CheckCounter(check, now_s))
                self._run(monitor)
                monitors[part] = monitor
        if not monitors:
            self.monitors.pop(sid, None)

    def report(self, sid: str) -> dict[str, Health]:
        """Return the result of each check that runs, by part or WHOLE."""
        invalid = Health(UNKNOWN, "its settings are invalid")
        return {part: monitor.health if monitor else invalid for part, monitor in self.monitors.get(sid, {}).items()}


def find_detection_s(checks: Iterable[JSON]) -> float:
    """Return how long the checks with these settings may need, from a start, to find their service unhealthy."""
    valid = filter(None, map(_parse_valid, checks))
    return sum(check.start_period_s + check.retries * (check.interval_s + check.timeout_s) for check in valid)
