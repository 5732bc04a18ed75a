"""Dependencies: a *dependent* stops and restarts with each service that it requires.

The master follows the *run* of a required service, from a confirmed start until the service is known to have ended, or
its stop is planned. A freeze, a live move, a lock or a silent node does not end a run. Some restarts need no request,
as during an outage of the store, so the LRM also publishes each start.

When a run ends, the dependents are noted in ``Status.dependent_stops``. For the service table, each is then requested
to be stopped, until it is known to have ended. Afterwards it is started as usual, and that start waits for the required
service. So a dependent keeps its node and its memory, and follows its companions. Its own stop ends its own run, which
continues a chain.

The LRM delays a planned stop until the dependents have ended: see :mod:`hacore.core.manager.start_order`.
"""

from __future__ import annotations

from hacore.core.documents.checks import is_ready
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, ServiceRecord
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.start_order import STOPPING_STATES


def note_dependent_stops(round_state: RoundState) -> None:
    """Update the runs of required services, and the dependents that must stop. Examines no other services."""
    status = round_state.status
    required_by = round_state.rules.required_by
    stops = {sid: cause for sid, cause in status.dependent_stops.items() if sid in required_by.get(cause, ())}
    old_runs = status.required_runs
    status.required_runs = {}
    for required in sorted(filter(status.services.__contains__, required_by)):
        for sid in _follow_run(round_state, required, old_runs.get(required)):
            stops.setdefault(sid, required)
    records = {sid: status.services[sid] for sid in sorted(stops) if sid in status.services}
    ended = {sid for sid, record in records.items() if _has_ended(round_state, record)}
    round_state.restarting = {sid for sid in ended & {*status.dependent_stops} if records[sid].state == "request_stop"}
    status.dependent_stops = {sid: stops[sid] for sid in records if sid not in ended}


def _follow_run(round_state: RoundState, required: str, known_start_ids: dict[str, str] | None) -> list[str]:
    """Record the run of a required service, and return the dependents that must stop.

    ``known_start_ids`` is its last entry in ``Status.required_runs``.
    """
    status = round_state.status
    record = status.services[required]
    lrm = round_state.lrm(record.node)
    dependents = {
        sid: status.services[sid] for sid in round_state.rules.required_by[required] if sid in status.services
    }
    adopted = [sid for sid, dependent in dependents.items() if dependent.state != "new" or dependent.arrived]
    if _has_ended(round_state, record) or _is_stop_planned(round_state, required):
        if known_start_ids is not None:
            return adopted
        # The rule is new, or the run was too short to be seen. A dependent that only waits for its start needs no stop.
        cleared = lrm.get_report(required).cleared
        return [sid for sid, dependent in dependents.items() if dependent.running or dependent.request_id in cleared]
    reports = {node: other.get_report(required) for node, other in sorted(round_state.lrms.items())}
    start_ids = {node: report.start_id for node, report in reports.items() if report.start_id}
    if known_start_ids is None:
        health = lrm.get_answer(record.request_id).health
        if required in round_state.resources and _has_started(round_state, record) and is_ready(health):
            status.required_runs[required] = start_ids
        return []
    status.required_runs[required] = known_start_ids | start_ids
    has_restarted = status.required_runs[required].get(record.node) != known_start_ids.get(record.node)
    return adopted if has_restarted else []


def _has_started(round_state: RoundState, record: ServiceRecord) -> bool:
    return (record.state, round_state.get_answer(record)) == ("started", "success")


def _has_ended(round_state: RoundState, record: ServiceRecord) -> bool:
    """Whether there is evidence that the service does not run, even if its record has not followed yet."""
    lrm = round_state.lrm(record.node)
    answer = round_state.get_answer(record)
    # It may have been migrated live without hacore; if not, its next start shows.
    if lrm.get_answer(record.request_id).holder:
        return False
    if record.state == "started":
        return answer in {"down", "failed"} or lrm.get_answer(record.request_id).is_not_running
    if record.state == "fence":
        return record.node in round_state.fenced and not record.target
    if record.needs_power_off and record.node in round_state.powered_off:
        return True
    if record.state in {*STOPPING_STATES, "freeze"}:
        return answer == "success"
    return record.state in NOT_RUNNING_STATES


def _is_stop_planned(round_state: RoundState, sid: str) -> bool:
    """Whether the service's LRM is about to stop or restart it, or its node is evacuated to end it."""
    record = round_state.records[sid]
    lrm = round_state.lrm(record.node)
    if record.node in round_state.status.list_evacuated() and sid in round_state.status.stuck[record.node].services:
        return True
    if lrm.get_report(sid).busy:  # a lock delays the stop, perhaps for hours
        return False
    if record.state in STOPPING_STATES:
        return not lrm.get_answer(record.request_id).result
    wanted = round_state.admitted.get(sid) or round_state.resources.get(sid)
    if wanted is None or lrm.get_report(sid).version >= wanted.restart_version or not _has_started(round_state, record):
        return False
    checks = round_state.placement.checks.of_service(sid, record.node)
    return all(check.state == "passing" for check in checks.values())
