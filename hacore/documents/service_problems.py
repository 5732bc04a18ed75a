"""Why a service does not run or cannot be monitored, and when its start is tried again, for operators."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from hacore.documents.checks import HEALTHY, STARTING, UNHEALTHY, UNKNOWN
from hacore.documents.schema import LrmStatus, ServiceRecord, lrm_of
from hacore.protocol.requests import Busy, Health, Snapshot
from hacore.protocol.timing import Timing, start_pause_s


class ServiceProblem(NamedTuple):
    """The last failed operation on a service that should run."""

    node: str
    reason: str
    next_attempt_at_s: float | None
    """The time of day of the next start; None if the service was running and cannot be monitored."""
    is_cleanup: bool = False
    """Whether the service is broken and could not be stopped."""
    has_start_failed: bool = True
    """False if the service has failed while it ran, and no start has failed since."""


def find_problem(
    lrms: Mapping[str, LrmStatus], record: ServiceRecord, sid: str, timing: Timing
) -> ServiceProblem | None:
    """Return the last problem of a service that should run, None if there is none. ``lrms`` is by node."""
    if record.state != "started" and not (record.state == "relocate" and record.node in record.failed_nodes):
        return None
    problems = {node: lrm.problems[sid] for node, lrm in lrms.items() if sid in lrm.problems}
    if record.node in problems and lrms[record.node].results.get(record.request_id) == "unknown":
        return ServiceProblem(record.node, problems[record.node].reason, None, problems[record.node].is_cleanup)
    has_failed = record.failed_nodes or record.failed_cycles or record.node in problems
    if record.running or not (problems and has_failed):
        return None
    node = max(problems, key=lambda name: problems[name].at_s)
    tries = problems[node].tries if node == record.node else 0
    pause_s = start_pause_s(timing, record.failed_cycles + tries)
    has_start_failed = bool(tries or record.failed_nodes or record.failed_cycles)
    return ServiceProblem(node, problems[node].reason, problems[node].at_s + pause_s, has_start_failed=has_start_failed)


def find_last_reason(snapshot: Snapshot, sid: str, node: str) -> str:
    """Return why the last operation on the service failed on this node; "" if none did. Raises DocumentError."""
    problem = lrm_of(snapshot, node).problems.get(sid)
    return problem.reason if problem else ""


def explain_health(snapshot: Snapshot, record: ServiceRecord) -> str:
    """Return what :func:`describe_health` does, for a text that has named the service. Raises DocumentError."""
    parts = lrm_of(snapshot, record.node).health.get(record.request_id, {})
    return describe_health("it", record.node, summarize_health(parts))


def summarize_health(parts: Mapping[str, Health]) -> Health | None:
    """Return the worst result of the checks, with its member in the reason; None if no check has begun."""
    for state in (UNHEALTHY, STARTING, UNKNOWN, HEALTHY):
        for part, health in parts.items():
            if health.state == state:
                return Health(state, f"{part}: {health.reason}" if part and health.reason else health.reason)
    return None


def describe_health(sid: str, node: str, health: Health | None) -> str:
    """Return what is wrong with the health of a service, or what it waits for; "" if nothing."""
    texts = {
        UNHEALTHY: f"{sid} is unhealthy on {node}, so it is restarted",
        STARTING: f"{sid} has been started on {node}, but has not passed its health check yet",
        UNKNOWN: f"{sid} has a health check that cannot be run on {node}, so a hang would not be noticed",
    }
    return ": ".join(filter(None, (texts[health.state], health.reason))) if health and health.state in texts else ""


def describe_failed_move(sid: str, record: ServiceRecord) -> str:
    """Return why the last move has failed, and what hacore does about it."""
    reason = record.move_problem or f"see `hacore why moved {sid}`, and `hacore doctor` on {record.failed_target}"
    return f"{sid} could not be moved to {record.failed_target}, so the move is retried after a pause: {reason}"


def describe_doubtful_start(node: str, lack: str) -> str:
    """Return a warning of a missing prerequisite. It is not certain, because the service's group may provide that."""
    return f"the start on {node} may fail: {lack}"


def describe_busy(sid: str, node: str, busy: Busy) -> str:
    """Return what the requests for a locked service wait for."""
    if busy.is_in_progress:
        return f"{sid} is left alone on {node} until its {busy.operation} has ended"
    return f"{sid} is left alone on {node}, because it has the lock '{busy.operation}'; {busy.advice or 'unlock it'}"


def find_lock(snapshot: Snapshot, sid: str, node: str) -> str:
    """Return what :func:`describe_busy` does; "" if the service is not locked. Raises DocumentError."""
    busy = lrm_of(snapshot, node).busy.get(sid)
    return describe_busy(sid, node, busy) if busy else ""


def describe_problem(sid: str, problem: ServiceProblem, record: ServiceRecord, now_s: float) -> str:
    """Return what is wrong with the service, and what hacore does about it."""
    if problem.is_cleanup:
        return (
            f"{sid} has failed on {problem.node} and cannot be stopped, so the stop is retried: {problem.reason}; "
            f"to recover it elsewhere, run `hacore fencing off {problem.node}`"
        )
    if problem.next_attempt_at_s is None:
        return f"{sid} cannot be monitored on {problem.node}, so it is left running and checked again: {problem.reason}"
    if not problem.has_start_failed:
        return f"{sid} has failed on {problem.node}, so it is started again: {problem.reason.removeprefix(f'{sid}: ')}"
    where = "any node" if record.failed_cycles else " and ".join(record.failed_nodes or [problem.node])
    wait_s = problem.next_attempt_at_s - now_s
    when = f"in {wait_s:.0f} s" if wait_s >= 1 else "now"
    return (
        f"{sid} could not be started on {where}; next attempt {when}; last failure on {problem.node}: {problem.reason}"
    )
