"""Keeps the records of a node's timers in the store: see :mod:`hacore.core.documents.timer_records`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial

from msgspec import Struct

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.timer_records import (
    TimerObservation,
    TimerRecord,
    note_delay,
    read_timer_record,
    take_record,
    timer_key,
    update_record,
)
from hacore.core.evidence.units import is_timer
from hacore.core.operations.driver import Config, Part, ServiceError, StartRefusedError, as_service_error
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import Store, StoreError
from hacore.services.execution import pause
from hacore.services.registry import list_parts
from hacore.services.unit import SystemdDriver
from hacore.services.unit.timer_runs import observe_timer, write_stamp

STORE_TRIES = 3
MAX_CLOCK_WAIT_S = 20.0
"""How long a start waits for this node's clock to pass the time of the last run."""

_Rule = Callable[[TimerRecord | None, str, TimerObservation, float], TimerRecord | None]


class _Timer(Struct, frozen=True):
    part_id: str
    name: str
    job: str


class TimerKeeper:
    """Takes, updates and releases the records. It connects to the store only if the node has a timer."""

    def __init__(self, node: str, interval_s: float, connect: Callable[[], Store]) -> None:
        self._node, self._interval_s, self._connect = node, interval_s, connect
        self._task = BackgroundTask(self._update_all, timer_key(""))
        self.safety_tasks = {"record the runs of timers": self._task}
        self._duties: NodeDuties | None = None
        self._held: set[_Timer] = set()
        """The timers whose records named this node when the store last answered."""

    @cached_property
    def _store(self) -> Store:
        return self._connect()

    def observe(self, duties: NodeDuties) -> None:
        """Begin the regular update if it is due. Does not wait."""
        self._duties = duties
        self._task.start_if_due(self._interval_s)

    def _update_all(self) -> None:
        duties = self._duties
        assert duties is not None
        configs = {sid: duties.resource_or_default(sid).config for sid in duties.monitored_services}
        timers = {timer: sid for sid, config in configs.items() for timer in _list_timers_of(sid, config)}
        self._held.intersection_update(timers)  # a service that was killed here has released nothing
        for timer, sid in timers.items():
            with suppress(ServiceError, StoreError):  # the service's monitor and the LRM's own calls report these
                self._change_record(timer, partial(_update_unless_stopped, sid))

    def finish_job(self, job: Job) -> None:
        """Update the records of a service that was started or stopped, before the master can move it."""
        for timer in _list_timers_of(job.sid, job.config):
            with suppress(ServiceError, StoreError):  # the next node then takes the record as after a failover
                self._change_record(timer, partial(_update, job.sid))

    def require_current(self, parts: Iterable[Part]) -> None:
        """Give the timers among the parts the stamps of their last runs. Raises :class:`ServiceError`."""
        for timer in _select_timers(parts):
            try:
                record = self._change_record(timer, take_record)
            except StoreError as problem:
                if timer in self._held:  # a restart on the same node must work during an outage, too
                    continue
                raise StartRefusedError(f"its last run is unknown, because {problem}", timer.part_id) from None
            assert record is not None
            with as_service_error(timer.part_id):
                # With only its own stamp, a node repeated a daily job that another node had run just before the move.
                write_stamp(timer.name, record.stamp_s)
            self._await_clock(timer, record.stamp_s)

    def _await_clock(self, timer: _Timer, stamp_s: float) -> None:
        """Wait until the stamp is in the past. With any earlier stamp, this node would repeat the last run."""
        # systemd 252 and 257 ignore a stamp from the future, even if it is only 3 s ahead.
        lag_s = stamp_s - time_of_day_s()
        if lag_s > MAX_CLOCK_WAIT_S:
            problem = f"its last run is {lag_s:.0f} s ahead of the clock of {self._node}, and would be repeated"
            raise StartRefusedError(str(problem), timer.part_id, advice="run `timedatectl` on all nodes")
        pause(max(0.0, lag_s))

    def _change_record(self, timer: _Timer, rule: _Rule) -> TimerRecord | None:
        """Apply the rule to the record, write it if it has changed, and return it. Raises ServiceError, StoreError."""
        key = timer_key(timer.part_id)
        for _ in range(STORE_TRIES):
            # The record is read first, so that an old observation cannot replace a newer one.
            snapshot = self._store.read((key,))
            if not isinstance(snapshot, Snapshot):
                continue
            with as_service_error(timer.part_id):
                seen = observe_timer(timer.part_id, timer.name, timer.job)
            old = read_timer_record(snapshot, timer.part_id)
            new = rule(old, self._node, seen, time_of_day_s())
            if new != old:
                answer = self._store.transact({key: snapshot[key].revision}, {key: dump(new)})
                if not isinstance(answer, Committed):
                    continue
            if new and new.holder == self._node:
                self._held.add(timer)
            else:
                self._held.discard(timer)
            return new
        raise StoreError("the store does not answer")


def _update(
    sid: str, record: TimerRecord | None, node: str, seen: TimerObservation, now_s: float
) -> TimerRecord | None:
    """Like :func:`update_record`, and delay the moves of the service ``sid`` while the job runs."""
    new = update_record(record, node, seen, now_s)
    return note_delay(record, new, sid, now_s) if new and seen.is_active else new


def _update_unless_stopped(
    sid: str, record: TimerRecord | None, node: str, seen: TimerObservation, now_s: float
) -> TimerRecord | None:
    """Like :func:`_update`, but release nothing: a worker may be about to start the timer."""
    return _update(sid, record, node, seen, now_s) if seen.is_active else record


def _list_timers_of(sid: str, config: Config) -> list[_Timer]:
    with suppress(ServiceError):  # an invalid service is not started
        return list(_select_timers(list_parts(sid, config)))
    return []


def _select_timers(parts: Iterable[Part]) -> Iterator[_Timer]:
    for part in parts:
        units = SystemdDriver.describe_uses(part.sid, part.config).exclusive if part.sid.startswith("unit:") else ()
        if any(map(is_timer, units)):
            yield _Timer(part.sid, *units)
