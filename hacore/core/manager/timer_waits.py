"""Automatic moves wait for a timer's running job, because the move would end it, and the run is not repeated.

The master waits before it begins the move. A wait on the node, as for a guest's backup, would come too late: by then
the dependents are being stopped, and the companions are leaving. The timer's node limits the wait: see
:mod:`hacore.core.documents.timer_records`.

A failback, a rule, the rebalancing and a drain wait. An operator's move, a shutdown and every recovery do not.
"""

from __future__ import annotations

from hacore.core.documents.manager_status import NOT_RUNNING_STATES
from hacore.core.manager.round_state import RoundState


def find_awaited_job(state: RoundState, sid: str) -> str:
    """Return a job that the service's move would end, and for which an automatic move waits; "" if there is none."""
    if not state.timer_jobs:
        return ""
    node = state.records[sid].node
    companions = [other for other in state.rules.companions(sid) if other in state.records]
    active = [other for other in companions if state.records[other].state not in NOT_RUNNING_STATES]
    # A companion that has failed, or has left already, is of no use until the others follow it.
    if not (sid in active and _can_stay(state, node) and all(_works_on(state, other, node) for other in active)):
        return ""
    for stopped in state.placement.add_dependents(sorted(active)):
        if job := state.timer_jobs.get(stopped):
            record = state.records[stopped]
            if record.running and state.get_answer(record) == "success":  # otherwise the timer's record may be old
                return job
    return ""


def _can_stay(state: RoundState, node: str) -> bool:
    """Whether the node is in operation, and neither shuts down nor is about to be fenced."""
    condition = state.node_condition(node)
    is_drained = condition.in_maintenance and condition.is_maintenance_requested
    return (condition.online or is_drained) and not (condition.is_evacuated or condition.lrm.is_leaving)


def _works_on(state: RoundState, sid: str, node: str) -> bool:
    record = state.records[sid]
    is_running = (record.state, record.node, state.get_answer(record)) == ("started", node, "success")
    return is_running and not state.placement.checks.find_failed(sid, node)
