"""Answers ``hacore why waiting``: the obstacles among the conditions, and what only traces show.

The conditions are computed in the same way from the store and from the documents at the end of traces. Traces add
what no document records: that a node has lost its power, that the store does not answer, or what a worker does.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from math import inf
from typing import NamedTuple

from hacore.admin.explain.cluster_view import ClusterView, ServiceStatus
from hacore.admin.explain.conditions import Condition, Subject, WarningCode, find_conditions, find_obstacles
from hacore.admin.explain.failures import find_failed_assumptions, has_exited_cleanly, silence_limit_s
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import (
    JUST_BEFORE_S,
    LOOKBACK_S,
    NotInTraceError,
    describe_event,
    find_kill,
    is_agreement,
    last_member_failure,
    last_service_failure,
    lease_answers,
    member_events,
    outage_events,
    refuse_traced_part,
)
from hacore.admin.explain.why import (
    Answer,
    describe_course,
    describe_missing_traces,
    list_last_changes,
    require_service,
)
from hacore.admin.explain.wording import (
    Evidence,
    describe_decisions,
    evidence,
    explain_row,
    format_time,
    join_names,
    lower_first,
)
from hacore.core.documents.schema import RESOURCES, members_of
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.core.protocol.requests import Document, Snapshot
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.trace.reader import TimedLine

MAX_SUBJECTS_PER_CODE = 3
"""The answer for the whole cluster only names further subjects with the same condition."""


class TracedWait(NamedTuple):
    """What traces show of a wait: the ``causes`` belong into the summary, the ``steps`` have led to it."""

    causes: list[Evidence]
    steps: list[Evidence]


def explain_waiting(view: ClusterView, history: ClusterHistory, sid: str, timeline: Timeline | None) -> Answer:
    """Explain from the store what a service, or with "" the cluster, waits for. Raises NotFoundError.

    The traces may be old, so they only add details.
    """
    if sid and not _may_hide_services(view):
        require_service(view.snapshot, sid)
    now_s, steps, detail, offset_s = view.time_of_day_s, [], "", 0.0
    if timeline:
        traced = _read_traces(timeline, _build_view(timeline), sid)
        offset_s = timeline.to_time_of_day_s(timeline.end) - timeline.end
        steps = [replace(step, at=step.at + offset_s) for step in (*traced.causes, *traced.steps)]
        detail = "; ".join(cause.text for cause in traced.causes)
    if sid:
        steps += describe_course(history, list_last_changes(history, sid), sid, timeline, offset_s)
    answer = _build_answer(view, sid, now_s, TracedWait([], steps))
    untraced = {*members_of(view.snapshot)}.difference(timeline.nodes if timeline else ())
    return replace(answer, date=format_time(now_s), detail=detail, missing=describe_missing_traces(sorted(untraced)))


def explain_pending(timeline: Timeline, sid: str = "") -> Answer:
    """Explain what a service, or with "" the cluster, waits for at the end of the traces. Raises NotInTraceError."""
    view = _build_view(timeline)
    if sid and sid not in view.services and not _may_hide_services(view):
        refuse_traced_part(timeline, sid)
        names = ", ".join(view.services) or "nothing"
        raise NotInTraceError(f"{sid} is not managed at the end of the trace, only {names}")
    absences = _find_absences(timeline)
    if absences and absences.keys() == {*timeline.nodes} and not timeline.missing_nodes:
        short = f"the cluster is down: {'; '.join(absence.text for absence in absences.values())}."
        return Answer(short, timeline.end, None, _order(absences.values()))
    return _build_answer(view, sid, timeline.end, _read_traces(timeline, view, sid))


def _may_hide_services(view: ClusterView) -> bool:
    """Whether a service may exist although no valid document names it."""
    return any(part.blocks or part.document == RESOURCES for part in view.invalid)


def _build_answer(view: ClusterView, sid: str, at: float, traced: TracedWait) -> Answer:
    """Return the causes and the obstacles as the summary. Warnings that nothing waits for follow the steps."""
    subject, obstacles = sid or "the cluster", find_obstacles(view, sid)
    texts = [obstacle.describe() for obstacle in obstacles] if sid else _abbreviate(obstacles)
    if reasons := [*(cause.text for cause in traced.causes), *texts]:
        short = f"{subject} waits: {'; '.join(reasons)}."
    elif sid:
        short = f"{sid} waits for nothing: {_describe_settled(sid, view.services.get(sid))}."
    else:
        short = "the cluster waits for nothing."
    warnings = [
        Evidence(at, f"warning: {condition.text}")
        for condition in find_conditions(view)
        if condition.code.is_warning and not condition.code.is_waited_for
        if not sid or condition.is_about(Subject.SERVICE, sid)
    ]
    return Answer(short, at, None, _order([*traced.causes, *traced.steps, *warnings]))


def _abbreviate(obstacles: Sequence[Condition]) -> list[str]:
    """Return the texts; beyond MAX_SUBJECTS_PER_CODE subjects with the same code, only their names."""
    subjects: dict[WarningCode, dict[str, None]] = {}
    for obstacle in obstacles:
        subjects.setdefault(obstacle.code, {})[obstacle.subject] = None
    first = {code: list(names)[:MAX_SUBJECTS_PER_CODE] for code, names in subjects.items()}
    texts = [obstacle.text for obstacle in obstacles if obstacle.subject in first[obstacle.code]]
    if others := {obstacle.subject for obstacle in obstacles if obstacle.subject not in first[obstacle.code]}:
        texts.append(f"there are such reasons for {join_names(sorted(others))}, too")
    return texts


def _describe_settled(sid: str, service: ServiceStatus | None) -> str:
    if service is None:
        return "no valid document names it; see `hacore status`"
    if service.state is None:
        return "it is ignored, as requested"
    if service.requested != "started":
        return f"it is stopped, as requested; to start it, run `hacore start {sid}`"
    if service.exits:
        return f"it runs on {service.node}; unexpected exits so far: {service.exits}; see `hacore logs {sid}`"
    return f"it runs on {service.node}"


def _order(steps: Iterable[Evidence]) -> tuple[Evidence, ...]:
    return tuple(sorted(dict.fromkeys(steps), key=lambda step: step.at))


# ------------------------------------------------------------------------------------- traces: nodes, store and master


def _build_view(timeline: Timeline) -> ClusterView:
    """Return the cluster at the end of the traces."""
    has_master = not any(_explain_no_master(timeline, _find_absences(timeline)))
    return ClusterView(_latest_documents(timeline), timeline.to_time_of_day_s(timeline.end), has_master)


def _read_traces(timeline: Timeline, view: ClusterView, sid: str) -> TracedWait:
    """Return what the traces show of the wait of a service, or with "" of the cluster."""
    absences, causes, steps = _find_absences(timeline), list[Evidence](), list[Evidence]()
    services = {name: service for name, service in view.services.items() if sid in {"", name} and service.state}
    waiting = {obstacle.subject for obstacle in find_obstacles(view) if obstacle.code.subject is Subject.SERVICE}
    for name, service in services.items():
        if end := _find_unrecorded_end(timeline, name, service, absences):
            causes.append(end)
            waiting.add(name)
        if name in waiting:
            steps += _explain_delay(timeline, name, service)
        elif sid:
            steps += last_member_failure(timeline, sid)
    homes = {service.node for service in services.values()}
    nodes = {services[name].node for name in waiting & services.keys()} if sid else {*timeline.nodes}
    general = [absence for node, absence in absences.items() if node in nodes]
    general += _find_store_outages(timeline, nodes - absences.keys())
    for node in sorted(homes):
        general += _explain_lease(timeline, node, absences)
    if view.needs_master:
        general += _explain_no_master(timeline, absences)
    return TracedWait(general + causes, steps)


def _find_absences(timeline: Timeline) -> dict[str, Evidence]:
    return {node: absence for node in timeline.nodes if (absence := _explain_absence(timeline, node))}


def _explain_absence(timeline: Timeline, node: str) -> Evidence | None:
    """Return why a node is absent: it is off, or its LRM ended or stopped responding. None if it is present."""
    moments = timeline.by_daemon.get((node, "lrm"), [])
    if not moments:
        return None
    last = moments[-1]
    resets = [
        moment
        for moment in timeline.node_ends(node)
        if moment.at >= last.at and moment.line.fields["event"] == "watchdog_reset"
    ]
    found = find_failed_assumptions(timeline, node, last.at - JUST_BEFORE_S, timeline.end)
    failures = [failure for failure in found if failure.kind in {"power", "shutdown"}] or [
        failure for failure in found if failure.kind == "silent"
    ]
    if resets:
        return evidence(
            resets[-1], f"the watchdog reset {node} {timeline.end - resets[-1].at:.1f} s ago, and it is not back"
        )
    if failures:
        first = failures[0]
        return Evidence(first.at, f"{first.text}, {timeline.end - first.at:.1f} s ago", first.lines)
    if has_exited_cleanly(timeline, last.line):
        return evidence(last, f"the LRM of {node} was stopped {timeline.end - last.at:.1f} s ago")
    return None


def _find_store_outages(timeline: Timeline, nodes: Iterable[str]) -> Iterator[Evidence]:
    """Yield the nodes that the store does not answer at present; only one if it answers none of them."""
    for node in sorted(nodes):
        moments = [moment for daemon in ("lrm", "crm") for moment in timeline.by_daemon.get((node, daemon), [])]
        last = {moment.line.request: moment.line for moment in sorted(moments, key=lambda moment: moment.at)}
        if any(last[ask].answer("Unavailable") is not None for ask in ("Read", "Transact") if ask in last):
            found = find_failed_assumptions(timeline, node, timeline.end - LOOKBACK_S, timeline.end)
            failed = [failure for failure in found if failure.kind in {"store", "latency", "quorum"}][-1]
            yield Evidence(failed.at, failed.text, failed.lines)
            if failed.kind == "quorum":
                return


def _explain_lease(timeline: Timeline, node: str, away: Collection[str]) -> Iterator[Evidence]:
    """Yield what became of a lease that the node does not renew."""
    key = agent_lock_key(node)
    lock = Lock.from_document(_latest_documents(timeline)[key])
    if lock.owner != node:
        return
    renewed_at = _find_last_change(timeline, key)
    events = outage_events(timeline, node, renewed_at, inf)
    kill = find_kill(events)
    if kill:
        yield describe_event(timeline, kill)
    agreements = (
        moment for peer in lock.peers for moment in lease_answers(timeline, peer, node) if is_agreement(moment)
    )
    agreed = timeline.last_before(
        (moment for moment in agreements if moment.line.node != node and moment.at > renewed_at), inf
    )
    if "lease_extended" in events and not kill and node not in away:
        text = f"{node} keeps its services without the store, and none fails over, while its peers extend its lease"
        yield evidence(events["lease_extended"], text)
    elif agreed and (left_s := agreed.at + lock.lifetime_s - timeline.end) > 0:
        text = (
            f"{agreed.line.node} has extended the lease of {node}, so it allows no failover for another {left_s:.1f} s"
        )
        yield evidence(agreed, text)


def _find_last_change(timeline: Timeline, key: str) -> float:
    """Return when the document's last confirmed write happened; without the writer's trace, when it was first read."""
    value, _ = timeline.documents[key]
    if (commits := timeline.commits(key)) and (
        commits[-1].line.fields["writes"][key] == value or not timeline.missing_nodes
    ):
        return commits[-1].at
    reads = (moment for moment in timeline.moments if moment.line.read_revision >= 0)
    return next(
        moment.at for moment in reads if moment.line.answer("Snapshot")["documents"].get(key, {}).get("value") == value
    )


def _explain_no_master(timeline: Timeline, away: Collection[str]) -> Iterator[Evidence]:
    """Yield why there is no working master, and what the CRMs do instead."""
    owner = Lock.from_document(_latest_documents(timeline)[MANAGER_LOCK_KEY]).owner
    written = max(timeline.commits(MANAGER_LOCK_KEY), key=lambda moment: moment.at, default=None)
    if owner in timeline.missing_nodes:
        read = timeline.documents[MANAGER_LOCK_KEY][1]
        late_s = read.at - _find_last_change(timeline, MANAGER_LOCK_KEY)
        if late_s and late_s > silence_limit_s(timeline, read):
            yield evidence(read, f"{owner} is master, but has not renewed its lock for {late_s:.1f} s")
        return
    if written and owner:
        late_s = timeline.end - written.at
        if late_s > silence_limit_s(timeline, written):
            yield evidence(written, f"{owner} is master, but has not renewed its lock for {late_s:.1f} s")
        return
    crms = [moment for node in timeline.nodes if node not in away and (moment := _find_last_row(timeline, node, "crm"))]
    have_exited = all(moment.line.fields["to"] == "exited" for moment in crms)
    if have_exited and timeline.nodes and timeline.missing_nodes:
        return  # another node may have become master since these traces ended
    if have_exited and not timeline.missing_nodes:
        yield Evidence(
            timeline.end, "there is no master: all CRMs were stopped", tuple(moment.line.place for moment in crms)
        )
    else:
        yield Evidence(timeline.end, "there is no master")
        yield from (_describe_daemon(moment) for moment in crms)


def _find_last_row(timeline: Timeline, node: str, daemon: str) -> TimedLine | None:
    """Return the last row of a daemon that explains its state."""
    rows = TABLES[daemon].by_id
    moments = [moment for moment in timeline.by_daemon.get((node, daemon), []) if moment.line.row in rows]
    explanatory = (moment for moment in reversed(moments) if rows[moment.line.row].why or moment.line.fields["facts"])
    return next(explanatory, moments[-1] if moments else None)


def _describe_daemon(moment: TimedLine) -> Evidence:
    """Describe a daemon's state with the texts of its table."""
    daemon = moment.line.daemon
    row = TABLES[daemon].by_id[moment.line.row]
    state = TABLES[daemon].states_by_name[TABLES[daemon].states_by_name[row.target].public_name]
    why = explain_row(row, moment.line.fields["facts"])
    return evidence(
        moment, f"the {daemon.upper()} of {moment.line.node} is in {state.name} ({state.sentence[:-1]}): {why}"
    )


# ------------------------------------------------------------------------------------------------- traces: one service


def _find_unrecorded_end(
    timeline: Timeline, sid: str, service: ServiceStatus, away: Collection[str]
) -> Evidence | None:
    """Return why a service that runs by its record has ended, or is no longer monitored; None if neither."""
    node = service.node
    probe = _find_last_probe(timeline, sid, node)
    if probe is None or (service.state, service.outcome) != ("started", "success"):
        return None
    if probe.line.observed_state != "running":
        return evidence(probe, f"{sid} was not found running on {node}")
    has_rebooted = timeline.by_daemon[node, "lrm"][-1].line.boot != probe.line.boot
    if has_rebooted or any(moment.at >= probe.at for moment in timeline.node_ends(node)):
        return evidence(probe, f"{sid} on {node}: ended with its node, and not started again yet")
    if node in away:
        return evidence(probe, f"{sid} on {node}: no longer monitored, and not recovered yet")
    return None


def _explain_delay(timeline: Timeline, sid: str, service: ServiceStatus) -> Iterator[Evidence]:
    """Yield the last decision about a service, a busy worker, failed actions, and an LRM that cannot act."""
    node = service.node
    yield from describe_decisions(timeline.service_changes(sid)[-1:])
    moments = timeline.by_daemon.get((node, "lrm"), [])
    if not moments:
        yield Evidence(timeline.end, f"there is no trace of the LRM of {node}")
    rows = [moment for moment in moments if moment.line.row and moment.line.worker == (sid, service.request_id)]
    if rows and not TABLES["worker"].states_by_name[rows[-1].line.fields["to"]].final:
        state = lower_first(TABLES["worker"].states_by_name[rows[-1].line.fields["to"]].sentence)
        busy_s = timeline.end - rows[-1].at
        yield evidence(rows[-1], f"the LRM of {node} has been busy with {sid} for {busy_s:.1f} s: {state}")
        yield from member_events(timeline, sid, rows[-1].at, timeline.end)
    unchecked = [other for other, report in service.found.items() if report == "unknown"]
    for tried in dict.fromkeys((*unchecked, *service.failed_nodes, node)):
        yield from last_service_failure(timeline, sid, tried, timeline.end)
    last = _find_last_row(timeline, node, "lrm")
    if last and TABLES["lrm"].states_by_name[last.line.fields["to"]].public_name not in {"active", "maintenance"}:
        yield _describe_daemon(last)


def _find_last_probe(timeline: Timeline, sid: str, node: str) -> TimedLine | None:
    """Return the last check whether the service runs on the node."""
    moments = timeline.by_daemon.get((node, "lrm"), [])
    return next(
        (moment for moment in reversed(moments) if moment.line.request == "Probe" and moment.line.fields["sid"] == sid),
        None,
    )


def _latest_documents(timeline: Timeline) -> Snapshot:
    """Return the last known value of each document."""
    return Snapshot({key: Document(value, 1) for key, (value, _) in timeline.documents.items()}, 1)
