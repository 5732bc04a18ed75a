"""Read a systemd timer and its job, and set the stamp with its last run.

:mod:`hacore.core.documents.timer_records` explains how the stamp moves. All functions raise OSError and ServiceError.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from hacore.core.documents.timer_records import SKIPPED, SUCCESS, UNKNOWN, TimerObservation
from hacore.core.evidence.units import STOPPED_STATES
from hacore.services import systemd
from hacore.services.systemd import UnitProperties

STAMPS = Path("/var/lib/systemd/timers")
_NEVER_US = 2**64 - 1


def observe_timer(sid: str, name: str, job_name: str) -> TimerObservation:
    """Return the state of the timer and its job."""
    stamp_s = _read_stamp_s(name)  # first, so that the job's state includes the run that has set the stamp
    timer, job, init = systemd.read_units(sid, (name, job_name, "init.scope"))
    is_active = timer.active_state not in STOPPED_STATES
    # The timer cannot start a job again that has RemainAfterExit=yes.
    has_remained = job.sub_state == "exited"
    is_job_up = job.active_state not in STOPPED_STATES and not has_remained
    return TimerObservation(
        job=job_name,
        is_active=is_active,
        is_elapsed=timer.sub_state == "elapsed" or (is_active and has_remained),
        stamp_s=stamp_s,
        next_run_at_s=_convert_time_s(timer.next_run_time_of_day_us),
        is_running=is_job_up or job.has_job,
        began_at_s=_convert_time_s(job.condition_time_of_day_us),  # each start sets it, even without conditions
        result=_name_result(job, is_timer_active=is_active),
        booted_at_s=_convert_time_s(init.activation_time_of_day_us),
    )


def _name_result(job: UnitProperties, *, is_timer_active: bool) -> str:
    """Return the result of the last start. ``Result`` ignores one that has ended before its first command."""
    if job.condition_time_of_day_us and not job.condition_result:
        return SKIPPED
    if not is_timer_active and job.result == SUCCESS and job.type != "oneshot":
        return UNKNOWN  # the timer's stop may have ended the job: for other types, SIGTERM counts as a success
    return "assert" if job.assert_time_of_day_us and not job.assert_result else job.result


def _convert_time_s(time_of_day_us: int) -> int:
    """Return the time of day in whole seconds; 0 if there is none."""
    return 0 if time_of_day_us == _NEVER_US else time_of_day_us // 10**6


def _read_stamp_s(name: str) -> float:
    with suppress(FileNotFoundError):
        return (STAMPS / f"stamp-{name}").stat().st_mtime_ns // 10**6 / 1000
    return 0.0


def write_stamp(name: str, stamp_s: float) -> None:
    """Set the time of the timer's last run. systemd reads it when the timer starts, unless it is in the future."""
    STAMPS.mkdir(parents=True, exist_ok=True)
    stamp = STAMPS / f"stamp-{name}"
    stamp.touch()
    os.utime(stamp, (stamp_s, stamp_s))
