"""The stops that outlast their timeout or end with a kill, and the moves that wait for a timer's job."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from math import ceil

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.time_units import format_duration
from hacore.core.documents.timer_records import MAX_MOVE_DELAY_S
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import advise_command, join_texts
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.timer_waits import find_awaited_job
from hacore.core.protocol.service_results import WHOLE, RunningAction


def check_stops(view: ClusterView) -> Findings:
    for sid in view.manager.services:
        yield from check_stop_waits(view, sid)


def check_stop_waits(view: ClusterView, sid: str) -> Findings:
    """Yield the work for which the service's stop or move waits. Such a wait ends by itself."""
    record = view.manager.services[sid]
    for part, health in view.lrms[record.node].get_answer(record.request_id).health.items():
        action = health.action
        if action and action.exceeded_timeout_s is not None and view.has_current_report(record.node):
            yield _describe_extension(sid, record.node, part, action, action.exceeded_timeout_s)
    if sid in view.resources and (job := find_awaited_job(view.state, sid)):
        target = choose_node("stay", sid, record, view.state.placement, failback=view.resources[sid].failback)
        if target not in {"", record.node}:
            yield WarningCode.WAITS_FOR_OPERATION(
                sid,
                f"{sid} stays on {record.node} until {job} has ended",
                advise_command("to end that job, and move now, run", f"move {sid} {target}"),
                outlook=f"it moves after the job, or when that has run for {format_duration(MAX_MOVE_DELAY_S)}",
                item=job,
            )


def _describe_extension(sid: str, node: str, part: str, action: RunningAction, timeout_s: float) -> Finding:
    timeout = format_duration(ceil(timeout_s))
    subject = sid
    option = f"--stop-timeout {timeout}"
    if part not in {WHOLE, sid}:
        subject = f"{part} of {sid}"
        option = "--set " + shlex.quote(f"{part.partition(':')[2]}.stop_timeout={timeout}")
    limit = "" if action.limit_s is None else format_duration(action.limit_s)
    return WarningCode.WAITS_FOR_OPERATION(
        sid,
        f"the stop of {subject} on {node} takes longer than {timeout}",
        advise_command(
            "to kill it, which may lose data, run", f"set {sid} {option}", "; later stops keep that timeout, too"
        ),
        cause="it is still using CPU or I/O, so it may be saving its data",
        outlook=join_texts(", up to ", "hacore waits for as long as it works", limit or "its own limit, if it has one"),
        item=part,
    )


def describe_kills(before: ClusterView, view: ClusterView) -> Iterator[str]:
    """Yield a warning for each kill that a node has reported since ``before``.

    That includes other services than the command's own, because it may stop their dependents and companions, too.
    """
    for node, lrm in sorted(view.lrms.items()):
        for sid, report in sorted(lrm.services.items()):
            known = before.lrms[node].get_report(sid).kills if node in before.lrms else []
            for kill in report.kills:
                if kill not in known:
                    subject = sid if kill.part == sid else f"{kill.part} of {sid}"
                    yield f"warning: {subject} was killed on {node}, because {kill.cause}; unsaved data may be lost"
