"""Builds the status of each service and of its parts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Literal

from hacore.admin.explain.run_evidence import ABSENT_PART_STATES, EvidenceView, select_absent
from hacore.admin.explain.status_types import ActionStatus, MonitoringGap, PartStatus, ServiceStatus
from hacore.core.documents.checks import (
    UNMONITORED,
    WAITING,
    has_unmonitored_part,
    is_unmonitored,
)
from hacore.core.documents.hold_names import AddressName
from hacore.core.documents.lrm_status import NO_ANSWER
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, ServiceRecord, Status
from hacore.core.documents.node_reports import (
    reports_on_new_service,
    summarize_health,
)
from hacore.core.documents.resources import Resource
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.findings.codes import Finding
from hacore.core.manager.placement.filters import ROOM, get_reason
from hacore.core.manager.queries import (
    describe_held_starts,
    find_conflicts,
    find_delayed_returns,
)
from hacore.core.manager.start_order import describe_waits
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.service_results import WHOLE, Health


def build_services(view: EvidenceView, problems: Mapping[str, Finding]) -> dict[str, ServiceStatus]:
    """Return the status of each service that has a configuration or a record. ``problems`` are their failures."""
    manager = view.manager
    services = {}
    returns = find_delayed_returns(view.state)
    held = describe_held_starts(view.state)
    checks = view.state.placement.checks
    waits = describe_waits(view.snapshot)
    conflicts = _explain_admissions(view)
    exits = _count_exits(view)
    for sid in sorted({*view.resources, *manager.services}):
        resource = view.resources.get(sid)
        record = manager.services.get(sid) or ServiceRecord(state="", node=view.resources[sid].node, request_id="")
        lrm = view.lrms[record.node]
        answer = NO_ANSWER if view.explain_old_report(sid, record) else lrm.get_answer(record.request_id)
        outcome = answer.result or None
        parts = answer.health
        if lrm.get_report(sid).is_paused:
            outcome = None  # it dates from before the lock
        health = summarize_health(parts) if record.state == "started" else None
        replica_wait = checks.explain_replica_wait(sid, manager)
        evidence = view.evidence.get(sid)
        report = (None, {}) if WHOLE in select_absent(parts) else (outcome, parts)
        services[sid] = ServiceStatus(
            state=record.state or None,
            node=record.node,
            target=record.target or None,
            requested=resource.state if resource else None,
            running=view.is_running(sid),
            observed=evidence.state if evidence else None,
            has_health_check=bool(resource and (resource.health or resource.member_health)),
            health=health.state if health else None,
            health_reason=(health and health.reason) or None,
            unmonitored=_explain_unmonitored(manager, resource, record, outcome, parts),
            followed=record.followed,
            restart=_find_pending_restart(resource, record, lrm.get_report(sid).version),
            failed_nodes=record.failed_nodes,
            failed_cycles=record.failed_cycles,
            problem=problems[sid].text if sid in problems else None,
            last_failure=str(lrm.problems[sid].reason) if sid in lrm.problems else None,
            exits=exits[sid, WHOLE],
            members=_list_members(view, sid, record, exits, report),
            maintenance_node=record.maintenance_node or None,
            request_id=record.request_id or None,
            outcome=lrm.get_answer(record.request_id).result or None,
            comment=mask_secrets(resource.comment) if resource else "",
            returns_to=returns.get(sid),
            failed_move=_explain_failed_move(record) if sid in returns else None,
            start_order=waits.get(sid),
            wait=view.get_wait(sid),
            busy=lrm.get_report(sid).busy,
            shortage=get_reason(view.rejections.get(sid, ()), ROOM) or None,
            node_check=None if replica_wait else held.get(sid),
            replica_wait=replica_wait or None,
            conflict=conflicts.get(sid),
            found=reports_on_new_service(view.snapshot, manager, sid),
            action=_find_action(view, record),
            addresses=_list_addresses(view, sid),
        )
    return services


def _count_exits(view: EvidenceView) -> Counter[tuple[str, str]]:
    """Return the unexpected exits on all nodes, by service and by member or WHOLE."""
    exits = Counter[tuple[str, str]]()
    for node in view.manager.nodes:
        for sid, report in view.lrms[node].services.items():
            exits[sid, WHOLE] += report.exits
            for member, count in report.member_exits.items():
                exits[sid, member] += count
    return exits


def _list_addresses(view: EvidenceView, sid: str) -> list[str]:
    resource = view.resources.get(sid)
    if not (resource and view.describe):
        return []
    holds = (*view.describe(sid, resource.config).holds, *resource.holds)
    return AddressName.list_targets(holds)


def _list_members(
    view: EvidenceView,
    sid: str,
    record: ServiceRecord,
    exits: Counter[tuple[str, str]],
    report: tuple[str | None, Mapping[str, Health]],
) -> list[PartStatus]:
    """Return the status of each configured member of a group, or of a service with its addresses and disks."""
    outcome, parts = report
    resource = view.resources.get(sid)
    if resource is None:
        return []
    started_version = view.lrms[record.node].get_report(sid).version
    if not (outcome or parts) and view.get_pause_s(sid, Cause.CRASH_PAUSE):
        parts = dict.fromkeys(resource.list_part_ids(sid), Health(WAITING))  # a group that has ended has no report
    members = []
    for part in dict.fromkeys(resource.list_part_ids(sid)):
        is_new = resource.is_part_new(part, started_version)
        members.append(_build_part(part, exits[sid, part], record, outcome, parts, is_new=is_new))
    return members


def _find_action(view: EvidenceView, record: ServiceRecord) -> ActionStatus | None:
    for part, health in view.lrms[record.node].get_answer(record.request_id).health.items():
        if (action := health.action) and view.has_current_report(record.node):
            age_s = round(max(0.0, view.time_of_day_s - action.began_at_s), 1)
            return ActionStatus(action.kind, part or None, age_s, action.limit_s)
    return None


def _explain_admissions(view: EvidenceView) -> dict[str, str]:
    """Return why services or their changes are held back, and the conflicts between admitted services."""
    conflicts = find_conflicts(view.state, view.describe) if view.describe else {}
    texts = {sid: f"{sid} is in conflict: {reason}" for sid, reason in conflicts.items()}
    for sid, reason in view.manager.held_back.items():
        subject = f"the change of {sid}" if sid in view.manager.services else sid
        texts[sid] = f"{subject} is held back: {conflicts.get(sid, reason)}"
    return texts


def _explain_failed_move(record: ServiceRecord) -> str | None:
    if not record.failed_target:
        return None
    return record.move_problem or f"the start on {record.failed_target} has not succeeded"


def _build_part(
    part: str, exits: int, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health], *, is_new: bool
) -> PartStatus:
    """Return the status of one part of a group. ``is_new``: it was added since the start, so it has no report."""
    # Nodes report only parts that have a check or do not run. The others are in the state of their group.
    health = parts.get(part)
    is_started = record.state == "started"
    if record.state in NOT_RUNNING_STATES:
        return PartStatus(part, exits, "stopped")
    if health and health.state in ABSENT_PART_STATES:
        has_ended = health.state == WAITING and not (is_started or health.action)
        state = "stopped" if has_ended else ABSENT_PART_STATES[health.state]
        return PartStatus(part, exits, state, problem=health.explain().describe_with_advice(part) or None)
    if health and is_started:
        state = UNMONITORED if health.state == UNMONITORED else "running"
        return PartStatus(part, exits, state, health.state, health.reason or None)
    if is_started and (outcome == "success" or select_absent(parts)):
        return PartStatus(part, exits, WAITING if is_new else "running")
    return PartStatus(part, exits, "unknown")


def _explain_unmonitored(
    manager: Status, resource: Resource | None, record: ServiceRecord, outcome: str | None, parts: Mapping[str, Health]
) -> MonitoringGap | None:
    """Return why a failure of the service would not be noticed; None if it would."""
    reasons = {
        MonitoringGap.IGNORED: resource is not None and resource.state == "ignored",
        MonitoringGap.DISARMED: manager.disarm is not None and record.state in {"freeze", ""},
        MonitoringGap.FROZEN: record.state == "freeze",
        MonitoringGap.ERROR: record.state in {"error", UNREADABLE},
        MonitoringGap.MONITOR_FAILS: (record.state, outcome) == ("started", "unknown"),
        MonitoringGap.NO_PROCESS: record.state == "started" and is_unmonitored(parts),
        MonitoringGap.MEMBER_WITHOUT_PROCESS: record.state == "started" and has_unmonitored_part(parts),
    }
    return next((reason for reason, applies in reasons.items() if applies), None)


def _find_pending_restart(
    resource: Resource | None, record: ServiceRecord, started_version: int
) -> Literal["needed", "requested"] | None:
    """Return "requested" or "needed" if the service runs with an older version of its configuration."""
    if resource is None or not record.running:
        return None
    if started_version < resource.restart_version:
        return "requested"
    return "needed" if resource.needs_restart(started_version) else None
