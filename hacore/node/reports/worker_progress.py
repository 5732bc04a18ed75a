"""What an LRM reports about workers that have not ended: how far a group has started, and which workers hang.

Neither is evidence that a service has ended. Only the outcome of a worker is.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from hacore.core.evidence.health import HealthTracker
from hacore.core.operations.driver import ServiceError, is_duration, split_config
from hacore.core.protocol.requests import EXIT_NOTICE, EmitEvent, Health, Job, Outcome
from hacore.linux.clock import now_s
from hacore.services.execution import OperationThread
from hacore.services.registry import find_driver, list_parts

MAX_SILENCE_S = 60.0
"""For how long a worker may neither wait for a command nor pause, in addition to the timeouts of its service."""
SLOW_START_S = 2.0
"""The progress of a group is published only if the start of a member takes this long, because that costs a write."""


def is_hanging(worker: OperationThread, job: Job) -> bool:
    """Whether the worker is past its deadline."""
    # The timeouts are added because a plug-in may wait for its commands without any check for a cancellation.
    late_s = now_s() - MAX_SILENCE_S
    return worker.seen_s < late_s and worker.is_alive() and worker.seen_s + _sum_timeouts_s(job) < late_s


def _sum_timeouts_s(job: Job) -> float:
    total_s = job.timeout_s or 0.0
    with suppress(ServiceError):
        for part in list_parts(job.sid, job.config):
            timeouts = {"stop_timeout_s": find_driver(part.sid).stop_timeout_s, **split_config(part.config)[1]}
            total_s += sum(filter(is_duration, timeouts.values()))
    return total_s


class GroupProgress:
    """Follows the starts and stops of the members of groups."""

    def __init__(self, health: HealthTracker) -> None:
        self._health = health
        self._events: dict[str, tuple[EmitEvent, float]] = {}
        """By group: the last event of a member, and its time, until that is reported or the worker ends."""

    def observe(self, event: EmitEvent) -> None:
        """Record an event of a worker, if it is about a member."""
        if event.event in {"member_starting", "member_stopping"}:
            self._events[event.fields["sid"]] = event, now_s()

    def forget(self, sid: str) -> None:
        self._events.pop(sid, None)

    def report(self, jobs: Iterable[Job]) -> Iterator[Outcome]:
        """Yield the members for which slow starts still wait. While a start is undone, all states are unknown."""
        for job in jobs:
            event, at_s = self._events.get(job.sid, (None, 0.0))
            if event is None or job.state != "started" or now_s() - at_s < SLOW_START_S:
                continue
            self.forget(job.sid)
            detached = {part: it for part, it in self._health.report(job.sid).items() if it.is_detached}
            if event.fields["member"] in detached:  # the later members may run
                continue
            health = {}
            if event.event == "member_starting":
                members = [part.sid for part in list_parts(job.sid, job.config)]
                health = dict.fromkeys(members[members.index(event.fields["member"]) :], Health("waiting"))
            yield Outcome("", job.sid, EXIT_NOTICE, health=health | detached)
