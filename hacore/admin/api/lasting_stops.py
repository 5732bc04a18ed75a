"""Refuses a change that would stop a service which cannot start again. For moves, placement does that."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from hacore.admin.api.configuration import Draft
from hacore.admin.api.starter_advice import explain_starters
from hacore.admin.api.stuck_stops import StuckStops, refuse_stuck
from hacore.core.documents.node_reports import Lack
from hacore.core.errors import RefusedError
from hacore.core.findings.codes import Finding
from hacore.core.manager.placement.filters import CERTAIN_LACK, START_ORDER
from hacore.core.manager.queries import list_managed
from hacore.core.manager.standbys import Prospect
from hacore.core.operations.driver import NoSuchServiceError, ServiceError
from hacore.node.config.machine import load_config, state_path
from hacore.services.local_host import open_service


def refuse_lasting_stops(directory: Path, draft: Draft) -> None:
    """Raise RefusedError if a service would stay down after a restart, a move by a rule, or a new dependency."""
    for problem in (*_check_restarts(directory, draft), *_check_dependencies(draft)):
        raise RefusedError(problem)
    _refuse_stuck_stops(draft)


def warn_of_stuck_stops(draft: Draft) -> tuple[Finding, ...]:
    """Return why a requested stop will fail. It is not refused, because it may be the way to end a harmful service."""
    started = [sid for sid, resource in draft.old.services.items() if resource.state == "started"]
    stopped = [sid for sid in started if sid in draft.services and draft.services[sid].state in {"stopped", "disabled"}]
    if not stopped:
        return ()
    return tuple(dict.fromkeys(StuckStops(draft.before).list_causes(stopped).values()))


def _refuse_stuck_stops(draft: Draft) -> None:
    restarted = draft.list_restart_requests()
    if not (restarted or _may_cause_moves(draft)):
        return
    stops = StuckStops(draft.before)
    if stops.is_empty:
        return
    refuse_stuck(stops.find_in_restarts(restarted), "nothing is restarted")
    refuse_stuck(stops.find_in_plan(draft.plan), "the change would move services, and is refused")


def _may_cause_moves(draft: Draft) -> bool:
    """Whether the rules change, or a service gets its failback. Other changes skip the search for findings."""
    if draft.rules != draft.old.rules:
        return True
    kept = draft.services.keys() & draft.old.services.keys()
    return any(draft.services[sid].failback and not draft.old.services[sid].failback for sid in kept)


def _check_restarts(directory: Path, draft: Draft) -> Iterator[str]:
    new = draft.services
    for sid in draft.list_restart_requests():
        placement, record = draft.after.state.placement, draft.before.manager.services.get(sid)
        refusal = f"{sid} is not restarted, because"
        if record and record.state == "freeze":  # the earlier services may be frozen, too, and run again by the thaw
            for earlier in sorted(placement.rules.prerequisites.get(sid, ())):
                if earlier not in new or new[earlier].state != "started":
                    yield f"{refusal} {sid} starts only after {earlier}, which does not run; {START_ORDER.advice}"
        if not (record and placement.is_running(sid)):
            continue
        for reason in filter(None, map(placement.explain_blocked_start, placement.add_dependents([sid]))):
            yield f"{refusal} {reason}; {START_ORDER.advice}"
        if obstacle := _find_own_obstacle(directory, draft, sid, record.node):
            yield f"{refusal} the start on {record.node} would fail: {obstacle}"
        if sid in draft.redefined:  # the node's report is about the old configuration
            continue
        own = draft.before.state.placement.standbys.judge(sid, record.node)
        # During a package upgrade, the restart waits instead.
        if own.prospect is Prospect.CERTAIN_LACK and sid not in placement.busy:
            yield f"{refusal} {own.describe(record.node)}; {CERTAIN_LACK.advice}"


def _find_own_obstacle(directory: Path, draft: Draft, sid: str, node: str) -> str:
    """Return why this machine could not start the service, with the remedy; "" unless it is the service's node."""
    from hacore.node.reports.prerequisites import find_lack

    config = load_config(directory)
    if not (config.node == node or config.store.is_local):
        return ""
    home, resource = state_path(directory, node), draft.services[sid]
    if sid in draft.redefined:
        lack = find_lack(home, node, sid, resource.config)
        if isinstance(lack, Lack) and not lack.has_earlier_parts:
            return f"{lack}; fix that first"
    try:  # no report shows that a unit was enabled or masked since its start
        starters = open_service(sid, resource.config, home, node).check_starters()
    except NoSuchServiceError as problem:
        return str(problem)
    except ServiceError:  # the search may work for the node, which runs as root
        return ""
    return str(explain_starters(starters, sid, draft.nodes, node) or "") if starters.outlasts_stop else ""


def _check_dependencies(draft: Draft) -> Iterator[str]:
    """Yield the running services that a new rule would stop, because what they then require is down already."""
    if draft.rules == draft.old.rules:
        return
    before, after = draft.before.state.placement, draft.after.state.placement
    records, managed = draft.before.manager.services, list_managed(draft.services)
    for required, dependents in after.rules.required_by.items():
        is_frozen = required in records and records[required].state == "freeze"
        if required not in managed or is_frozen or before.is_running(required):
            continue
        for sid in sorted(dependents.keys() - before.rules.required_by.get(required, {}).keys()):
            if after.is_running(sid) and (reason := after.explain_blocked_start(sid)):
                yield f"the new rule would stop {sid} for good, because {reason}; start that first, or stop {sid}"
