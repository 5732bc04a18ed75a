"""The last and the next run of each timer, and the warnings about them."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.timer_records import SKIPPED, SUCCESS, UNKNOWN, TimerRun, read_timer_record
from hacore.core.findings.codes import Findings, WarningCode
from hacore.core.findings.phrases import format_age


class TimerStatus(Struct, frozen=True):
    """A timer that has been started at least once. ``id`` is that of ``service``, or of one of its members."""

    id: str
    service: str
    job: str
    state: str
    """``waiting`` for the next run, ``running``, ``elapsed`` without a next run, ``stopped``, or ``unknown``."""
    last_run: TimerRun | None
    """The last run that has ended, on any node."""
    running_since_s: int | None
    """The time of day, in the state ``running``."""
    next_run_at_s: int | None
    """The time of day, in the state ``waiting``."""


def list_timers(view: ClusterView) -> Iterator[TimerStatus]:
    for sid, resource in sorted(view.resources.items()):
        service = view.services[sid]
        for part_id in resource.part_ids() or [sid]:
            if not (record := read_timer_record(view.snapshot, part_id)):
                continue
            is_up = service.running or any(
                member.id == part_id and member.state == "running" for member in service.members
            )
            states = {
                "stopped": record.holder is None,
                "unknown": record.holder != service.node or not is_up,
                "running": record.running_since_s is not None,
                "elapsed": record.next_run_at_s is None,
            }
            state = next((state for state, applies in states.items() if applies), "waiting")
            running_since_s = record.running_since_s if state == "running" else None
            next_run_at_s = record.next_run_at_s if state == "waiting" else None
            yield TimerStatus(part_id, sid, record.job, state, record.last_run, running_since_s, next_run_at_s)


def check_timers(view: ClusterView) -> Findings:
    """Yield the timers that should run, and whose last run has not succeeded, or that have no next run."""
    for timer in list_timers(view):
        sid = timer.service
        run = timer.last_run
        service = view.services[timer.service]
        if timer.state == "elapsed":
            yield WarningCode.TIMER_FAILING(
                sid,
                f"{timer.id} has no next run",
                f"check its OnCalendar=, and that {timer.job} has no RemainAfterExit=yes",
                item=f"{timer.id} schedule",
            )
        if run is None or run.result in {SUCCESS, SKIPPED} or service.requested != "started":
            continue
        age = format_age(view.time_of_day_s - run.began_at_s)
        outcome = "may have been cut off or missed" if run.result == UNKNOWN else f"has failed ({run.result})"
        repeat = f"to repeat the run, use `systemctl start {shlex.quote(timer.job)}` on {service.node}"
        yield WarningCode.TIMER_FAILING(
            sid,
            f"the last run of {timer.id}, {age} ago on {run.node}, {outcome}",
            f"see `journalctl -u {shlex.quote(timer.job)}` there; {repeat}",
            outlook="that run is not repeated",
            item=timer.id,
            event=str(run.began_at_s),
        )
