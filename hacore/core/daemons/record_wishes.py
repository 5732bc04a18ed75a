"""What an LRM asks of the owner records. The interlock is safe for any wish, but a wrong one keeps a service down."""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from math import inf

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.daemons.local_service import LocalServices
from hacore.core.protocol.job_requests import MAX_PROBES, Job
from hacore.core.protocol.requests import RequestGenerator
from hacore.interlock.node_interlock import NodeInterlock
from hacore.interlock.records import Wishes


def make_wishes(
    duties: NodeDuties, services: LocalServices, stopped: AbstractSet[str] = frozenset(), *, is_closing: bool
) -> Wishes:
    """Return the wishes that follow from the master's requests. ``stopped``: what the shutdown has stopped for good."""
    if is_closing:
        return Wishes(is_closing=True)
    moves = {
        sid: record.target
        for sid, record in duties.live_moves
        if not services[sid].report.get_answer(record.request_id).result
    }
    return Wishes(duties.wanted_services - stopped, moves)


class EndSearches:
    """Has the interlock search for the services that this node owns, although no job for them is to be expected.

    Such records are left by a boot, by an update from a release without them, and by operators who move a service.
    """

    def __init__(self, interlock: NodeInterlock, monitor_s: float) -> None:
        self._interlock = interlock
        self._monitor_s = monitor_s
        self._began_s: dict[str, float] = {}
        self._pending: set[str] = set()
        self._searched: set[str] = set()
        self._retried_s = -inf

    @property
    def is_searching(self) -> bool:
        """Whether the first search for some service has not ended yet."""
        return not self._searched.issuperset(self._began_s)

    def run(
        self, duties: NodeDuties, services: LocalServices, now_s: float, stopped: AbstractSet[str] = frozenset()
    ) -> RequestGenerator[None]:
        """Begin the searches that are due, and collect those that have ended."""
        # The LRM's table tries to end the commands of an earlier process only until it has opened the watchdog.
        is_retry_due = not self._interlock.has_predecessor_ended and now_s - self._retried_s >= self._monitor_s
        if is_retry_due and self._interlock.is_guarding:
            self._retried_s = now_s
            yield from self._interlock.end_orphans()
        jobs = self._select(duties, services, now_s, stopped)
        if jobs or self._pending:
            self._pending.update(job.sid for job in jobs)
            ended = yield from self._interlock.check_ends(jobs)
            self._pending.difference_update(ended)
            self._searched.update(ended)

    def _select(
        self, duties: NodeDuties, services: LocalServices, now_s: float, stopped: AbstractSet[str]
    ) -> list[Job]:
        ownership = self._interlock.ownership
        unwanted = ownership.find_unverified() - (duties.active_services - stopped)
        # After a move with an unknown result, a restart must wait until the record has been to the target and back.
        unwanted |= ownership.find_offered() & duties.monitored_services
        known = (sid for sid in unwanted if sid in duties.resources and sid in duties.status.services)
        self._began_s = {sid: self._began_s.get(sid, -inf) for sid in known}
        self._searched.intersection_update(self._began_s)
        due = [
            sid
            for began_s, sid in sorted((began_s, sid) for sid, began_s in self._began_s.items())
            if now_s - began_s >= self._monitor_s
            if sid not in self._pending and not (sid in services and services[sid].job)
        ]
        del due[max(0, MAX_PROBES - len(self._pending)) :]
        self._began_s.update(dict.fromkeys(due, now_s))
        return [duties.make_copy_job(sid) for sid in due]
