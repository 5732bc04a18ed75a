"""The record of a timer's runs, which moves with the timer: the document ``timer/ID``, for a service or a member.

systemd keeps the time of a timer's last run in a *stamp* on the node's disk. When the timer starts, systemd catches up
on a run that has fallen due since then. With a stamp per node, a job ran again on the node to which it had returned.
So a node *takes* the record before it starts the timer, and copies the stamp from it. The node updates the record when
a run begins or ends, and *releases* it before it reports the timer's stop.

A node that fails releases nothing, and may have begun a run that it could no longer record. That run is not repeated,
because an operator can make up for a run, but cannot undo one. Its result is UNKNOWN, which causes a warning.

While the job runs, the record also asks the master to delay automatic moves. The timer's node ends that request after
MAX_MOVE_DELAY_S, because the master's decisions do not depend on the time of day.
"""

from __future__ import annotations

from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.protocol.store_requests import Snapshot

SUCCESS = "success"
SKIPPED = "skipped"
UNKNOWN = "unknown"
MAX_CLOCK_LAG_S = 86400.0
"""A record from further in the future is discarded. Otherwise one wrong clock could stop a timer for years."""
MAX_MOVE_DELAY_S = 7200.0
"""For how long a job delays moves. Runs that follow each other without a pause count as one."""
RUN_NOTICE_S = 30.0
"""How long before its run a rare job delays moves already, because its node reports a new run only after a while."""
RARE_JOB_S = 600.0
"""The least time between the runs of such a job. A more frequent one would leave no time for the move."""


class TimerRun(Struct, frozen=True):
    """A run that has ended."""

    began_at_s: int
    node: str
    result: str
    """``success``; ``skipped`` by a condition of the job; ``unknown`` if the run may have been cut off or missed; or
    systemd's name of a failure, such as ``exit-code``."""


class TimerRecord(Struct, frozen=True):
    """All times are times of day."""

    job: str
    holder: str | None
    """The node that may have begun runs that the record lacks; None if that node has released the record."""
    stamp_s: float
    """No run that was due until then may begin any more."""
    next_run_at_s: int | None
    """None if the timer will never begin another run."""
    running_since_s: int | None = None
    last_run: TimerRun | None = None
    busy_since_s: int | None = None
    """Since when the job has always been found running, or about to run."""
    delayed_service: str = ""
    """The service of the timer, while its automatic moves must wait for the job."""


class TimerObservation(Struct, frozen=True):
    """What one node's systemd shows of a timer and its job. Times are times of day, and 0 if there is none."""

    job: str
    is_active: bool
    is_elapsed: bool
    stamp_s: float
    next_run_at_s: int
    is_running: bool
    began_at_s: int
    """When the job was last started, by the timer or by an operator."""
    result: str
    booted_at_s: int


def timer_key(part_id: str) -> str:
    return f"timer/{part_id}"


def read_timer_record(snapshot: Snapshot, part_id: str) -> TimerRecord | None:
    """Return the record; None if it is missing or damaged."""
    return read_if_valid(snapshot, timer_key(part_id), TimerRecord)


def list_delaying_jobs(snapshot: Snapshot) -> dict[str, str]:
    """Return, by service, a job for which its automatic moves must wait."""
    keys = sorted(key for key in snapshot.documents if key.startswith(timer_key("")))
    records = (read_if_valid(snapshot, key, TimerRecord) for key in keys)
    return {record.delayed_service: record.job for record in records if record and record.delayed_service}


def note_delay(old: TimerRecord | None, new: TimerRecord, sid: str, now_s: float) -> TimerRecord:
    """Return the new record of a running timer of the service ``sid``, with whether its job delays moves."""
    next_run_at_s = new.next_run_at_s or inf
    is_near = next_run_at_s - now_s <= RUN_NOTICE_S and next_run_at_s - new.stamp_s >= RARE_JOB_S
    if new.running_since_s is None and not is_near:
        return new
    since_s = (old and old.busy_since_s) or new.running_since_s or int(now_s)
    return replace(new, busy_since_s=since_s, delayed_service=sid if now_s - since_s < MAX_MOVE_DELAY_S else "")


def take_record(record: TimerRecord | None, node: str, seen: TimerObservation, now_s: float) -> TimerRecord:
    """Return the record with which the node may start the timer."""
    if record and record.holder == node:  # its own stamp is the newest
        record = _add_observation(record, node, seen)
    if record is None or record.stamp_s > now_s + MAX_CLOCK_LAG_S:
        # An old stamp on this node proves no missed run: the job may have run on another node until now.
        return TimerRecord(seen.job, node, now_s, int(now_s))
    if record.holder and record.holder != node:
        record = _close_unrecorded_runs(record, record.holder, now_s)
    return replace(record, job=seen.job, holder=node)


def _close_unrecorded_runs(record: TimerRecord, failed_node: str, now_s: float) -> TimerRecord:
    """Return the record in which no run is due that the failed node may have begun."""
    began_at_s = record.running_since_s or record.next_run_at_s
    if began_at_s is None or began_at_s > now_s:
        return record
    lost = TimerRun(began_at_s, failed_node, UNKNOWN)
    return TimerRecord(record.job, None, max(record.stamp_s, now_s), int(now_s), last_run=lost)


def update_record(record: TimerRecord | None, node: str, seen: TimerObservation, now_s: float) -> TimerRecord | None:
    """Return the record with what the node has observed. It is released if the timer has stopped there."""
    if seen.is_active and not (record and record.holder == node):  # hacore has found the timer running
        last_run = record.last_run if record else None
        record = TimerRecord(seen.job, node, seen.stamp_s or now_s, int(now_s), last_run=last_run)
    return _add_observation(record, node, seen) if record and record.holder == node else record


def _add_observation(record: TimerRecord, node: str, seen: TimerObservation) -> TimerRecord:
    fired_at_s = int(seen.stamp_s) if seen.stamp_s > record.stamp_s else 0
    began_at_s = max(fired_at_s, seen.began_at_s, record.running_since_s or 0)
    last_run = record.last_run
    is_new = began_at_s > (last_run.began_at_s if last_run else 0)
    if is_new and not seen.is_running:
        # systemd forgets a job when its timer stops, unless the job has failed. A boot erases failures, too.
        is_forgotten = not seen.is_active and began_at_s >= seen.booted_at_s
        has_result = seen.began_at_s == began_at_s or is_forgotten
        last_run = TimerRun(began_at_s, node, seen.result if has_result else UNKNOWN)
    # systemd computes no next run while the job runs, or the timer is stopped. The earlier time is a lower bound.
    next_run_at_s = seen.next_run_at_s or record.next_run_at_s
    return TimerRecord(
        job=seen.job,
        holder=node if seen.is_active or seen.is_running else None,
        stamp_s=max(record.stamp_s, seen.stamp_s),
        next_run_at_s=None if seen.is_elapsed else next_run_at_s,
        running_since_s=began_at_s if is_new and seen.is_running else None,
        last_run=last_run,
    )
