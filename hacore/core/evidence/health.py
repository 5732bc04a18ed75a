"""The health of a node's services: how the results of their checks change what a probe observes.

The LRM's host runs the checks, each at its own interval, and no worker waits for one. The tables need no rows for them:

1. A check begins, with its start period, when a probe finds its service or part running. It ends with the next stop,
   when the record leaves the state ``started``, and when a probe finds the service locked, as for a backup.
2. A probe observes an unhealthy service as broken, so the worker stops it like one that has crashed.
3. The start of a group ends after a part that has a check. Until that part is healthy, a probe observes the group
   as running; then as repairable, so the worker starts the next parts.
4. The LRM publishes the health together with the outcome. The master takes a start as answered only when the service is
   ready. So a service that never becomes healthy keeps its failed nodes, like one that cannot be started.

An optional part has only the first of these steps: see :mod:`hacore.core.evidence.detached_parts`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from hacore.core.documents.checks import (
    HEALTHY,
    STARTING,
    UNHEALTHY,
    UNKNOWN,
    UNMONITORED,
    Check,
    CheckCounter,
    CheckResult,
    parse_check,
)
from hacore.core.errors import InvalidInputError
from hacore.core.evidence.detached_parts import DetachedParts
from hacore.core.protocol.requests import WHOLE, Health, Job, Observation


class Monitor:
    """The check of a service, or of one part of a group."""

    def __init__(self, sid: str, part: str, counter: CheckCounter) -> None:
        self.sid, self.part, self.counter = sid, part, counter
        self.health = Health(STARTING)
        self.cancel: Callable[[], None] = lambda: None

    def record(self, result: CheckResult, now_s: float) -> bool:
        """Count a result, and return whether the health has changed. It keeps its first reason, to save writes."""
        self.counter.record(result, now_s)
        old = self.health
        state = UNKNOWN if result.outcome == UNKNOWN else self.counter.state
        if state != old.state or not old.reason:
            self.health = Health(state, "" if state == HEALTHY else result.reason)
        return self.health != old


def find_check(job: Job, part: str) -> Check | None:
    """Return the job's check for a part or WHOLE, if it has a valid one."""
    with suppress(InvalidInputError, KeyError):
        return parse_check(job.checks[_name(part)], part)
    return None


def find_last_to_start(job: Job, parts: Sequence[str]) -> str:
    """Return the first of these parts for whose health the others must wait; "" if there is none."""
    return next((part for part in parts if find_check(job, part)), "")


def _name(part: str) -> str:
    return part.partition(":")[2]


class HealthTracker:
    """The checks of one LRM. ``run`` begins to repeat a check in the background, and sets its ``cancel``.

    Several threads may call the methods, but only one worker per service.
    """

    def __init__(self, run: Callable[[Monitor], None]) -> None:
        self._run = run
        self.monitors: dict[str, dict[str, Monitor]] = {}
        """By service and part."""
        self._found: dict[str, dict[str, Health]] = {}
        """By service and part: the states as of the last probe. Parts that run without a check are left out."""
        self.detached: dict[str, DetachedParts] = {}
        """By group that has had such parts since its start."""

    def track_detached(self, sid: str, parts: Sequence[str], optional: Collection[str]) -> DetachedParts:
        """Return the state of the group's detached parts, which are the ``optional`` ones from now on."""
        tracked = self.detached.get(sid) or DetachedParts()
        tracked.assign(parts, optional)
        if tracked.parts:
            self.detached[sid] = tracked
        return tracked

    def list_refused(self, sid: str) -> list[str]:
        """Return the detached parts whose last start was refused."""
        return [part for part, entry in self._get_detached(sid).parts.items() if entry.is_refused]

    def _get_detached(self, sid: str) -> DetachedParts:
        return self.detached.get(sid) or DetachedParts()

    def assess(
        self, job: Job, parts: Sequence[str], found: Observation, now_s: float, processless: Collection[str] = ()
    ) -> Observation:
        """Return what a driver has found as the checks judge it, and begin the checks of the parts that run.

        ``processless``: the parts whose failure only a check can notice.
        """
        if found.state == "stopped":
            self.forget(job.sid)
            return found
        if found.busy:
            self._forget_checks(job.sid)
            return found
        detached = self._get_detached(job.sid).parts
        running = [part for part in (*parts, WHOLE) if part not in detached or detached[part].health is None]
        if found.state == "broken":
            running = [part for part in parts if part in found.running_members]
        checked = []
        if job.state in {"started", "watch"}:
            checked = [part for part in running if _name(part) in job.checks]
        not_running = Health("waiting" if found.next_member else "stopped")
        states = {part: not_running for part in parts if part not in running and part not in detached}
        if WHOLE not in checked:
            states |= {part: Health(UNMONITORED) for part in processless if part in running}
        invalid = Health(UNKNOWN, "its settings are invalid")
        states |= {part: Health(STARTING) if find_check(job, part) else invalid for part in checked}
        self._found[job.sid] = states
        self._cancel_changed(job)
        # Before new checks begin: if one passed at once, the start of a group would seem to have failed.
        judged = _judge(found, [part for part in parts if part not in detached], self.report(job.sid))
        for part in checked:
            if part not in self.monitors.get(job.sid, ()) and (check := find_check(job, part)):
                monitor = Monitor(job.sid, part, CheckCounter(check, now_s))
                self._run(monitor)
                self.monitors.setdefault(job.sid, {})[part] = monitor
        return judged

    def record_new_parts(self, sid: str, parts: Collection[str]) -> None:
        """Add to the last assessment the parts that wait for the group's restart, which would else seem to run."""
        if parts and sid in self._found:
            self._found[sid] = self._found[sid] | dict.fromkeys(parts, Health("waiting", is_detached=True))

    def report(self, sid: str) -> dict[str, Health]:
        """Return the state of each part, except those that run without a check."""
        monitors = self.monitors.get(sid, {}).copy()
        states = self._found.get(sid, {}) | {part: monitor.health for part, monitor in monitors.items()}
        for part, entry in self._get_detached(sid).parts.items():
            if health := entry.health or states.get(part):
                states[part] = replace(health, is_detached=True)
        return states

    def find_failed_check(self, sid: str, part: str) -> Health | None:
        """Return the result of the part's check if that is unhealthy."""
        monitor = self.monitors.get(sid, {}).get(part)
        return monitor.health if monitor and monitor.health.state == UNHEALTHY else None

    def has_waited(self, job: Job, parts: Sequence[str], position: int) -> bool:
        """Whether a part that was not started has waited for the one before it."""
        # The check of the part before it may have been removed.
        was_waiting = self.report(job.sid).get(parts[position]) == Health("waiting")
        return position > 0 and (was_waiting or find_check(job, parts[position - 1]) is not None)

    def is_unhealthy(self, job: Job) -> bool:
        self._cancel_changed(job)
        return any(health.state == UNHEALTHY and not health.is_detached for health in self.report(job.sid).values())

    def prepare_stop(self, sid: str, parts: Collection[str] | None = None) -> None:
        """End the checks of these parts, or of all. An unhealthy part stays so, in case its stop fails."""
        self._cancel(sid, lambda it: (parts is None or it.part in parts) and it.health.state != UNHEALTHY)

    def forget(self, sid: str, parts: Collection[str] | None = None) -> None:
        """End the checks of these parts, or of all, because they have been stopped."""
        if parts is None:
            self._forget_checks(sid)
            self.detached.pop(sid, None)
        else:
            self._cancel(sid, lambda monitor: monitor.part in parts)

    def _forget_checks(self, sid: str) -> None:
        self._cancel(sid, lambda _: True)
        self._found.pop(sid, None)

    def retain(self, sids: Collection[str]) -> None:
        """End the checks of all other services."""
        for sid in self.monitors.copy().keys() - sids:
            self._cancel(sid, lambda _: True)

    def _cancel_changed(self, job: Job) -> None:
        self._cancel(job.sid, lambda monitor: monitor.counter.check != find_check(job, monitor.part))

    def _cancel(self, sid: str, is_selected: Callable[[Monitor], bool]) -> None:
        monitors = self.monitors.get(sid, {})
        for monitor in filter(is_selected, monitors.copy().values()):
            monitors.pop(monitor.part, None)
            monitor.cancel()


def _judge(found: Observation, parts: Sequence[str], health: Mapping[str, Health]) -> Observation:
    states = {part: it.state for part, it in health.items()}
    for position, part in enumerate(parts):
        if part == found.next_member:
            return Observation("running") if states.get(parts[position - 1]) == STARTING else found
        if part == found.failed_member:
            return found
        if states.get(part) == UNHEALTHY:  # a group that has failed as a whole may have lost its first part
            is_repairable = position > 0 and (found.state == "running" or parts[0] in found.running_members)
            return replace(found, state="broken", failed_member=part, next_member="", is_repairable=is_repairable)
    return Observation("broken") if states.get(WHOLE) == UNHEALTHY else found


def find_detection_s(job: Job) -> float:
    """Return how long the job's checks may need, from a start, to find the service unhealthy."""
    checks = filter(None, (find_check(job, f":{name}") for name in job.checks))
    return sum(check.start_period_s + check.retries * (check.interval_s + check.timeout_s) for check in checks)
