"""Explain what a service, or the whole cluster, waits for at the end of a trace, with the trace lines as evidence."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from math import inf
from typing import Any

from hacore.documents.node_reports import describe_obstacle, explain_health, find_lock, reports_on_new_service
from hacore.documents.schema import RESOURCES, RULES, STATUS, DocumentError, lrm_key, lrm_of, status_of
from hacore.documents.validation import DocumentFilter
from hacore.explain.failures import find_failed_assumptions, has_exited_cleanly, silence_limit_s
from hacore.explain.timeline import Timeline
from hacore.explain.trace_evidence import (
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
from hacore.explain.why import Answer
from hacore.explain.wording import Evidence, describe_decisions, evidence, explain_row, join_names, lower_first
from hacore.manager.dry_run import describe_delayed_starts, describe_held_starts
from hacore.manager.round_state import NodeObservations, RoundState
from hacore.protocol.catalog import TABLES
from hacore.protocol.locks import MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.protocol.requests import Document, Snapshot
from hacore.trace.reader import TimedLine


@dataclass(frozen=True, slots=True)
class PendingService:
    """A service that is not yet as requested: its node, what is missing, and the reasons."""

    sid: str
    node: str
    text: str
    reasons: tuple[Evidence, ...] = ()


def explain_pending(history: Timeline, sid: str = "") -> Answer:
    """Explain what one service, or the cluster, waits for at the end of the trace. Raises NotInTraceError."""
    if invalid := list(_explain_invalid_documents(history)):
        return _make_answer(history, f"{sid or 'the cluster'} waits", [evidence.text for evidence in invalid], invalid)
    services, resources = history.document(STATUS).get("services", {}), history.document(RESOURCES)
    names = sorted({*services, *resources})
    if sid and sid not in names:
        refuse_traced_part(history, sid)
        raise NotInTraceError(f"{sid} is not managed at the end of the trace, only {', '.join(names) or 'nothing'}")
    away = {node: absence for node in history.nodes if (absence := _explain_absence(history, node))}
    if away and away.keys() == {*history.nodes} and not history.missing_nodes:
        return _make_answer(
            history, "the cluster is down", [evidence.text for evidence in away.values()], away.values()
        )
    pending = [service for name in ([sid] if sid else names) if (service := _find_pending(history, name, away))]
    nodes = {service.node for service in pending} if sid else {*history.nodes}
    general = [evidence for node, evidence in away.items() if node in nodes]
    if pending or not sid:
        general += [
            *_store_outages(history, nodes - away.keys()),
            *_explain_no_master(history, away.keys()),
            *_explain_disarm(history),
            *_explain_shutdown(history),
        ]
    homes = {record["node"] for name, record in services.items() if sid in {"", name}}
    general += (evidence for node in sorted(homes) for evidence in _explain_lease(history, node, away.keys()))
    reasons = [*(evidence.text for evidence in general), *_group_services(pending)]
    if reasons:
        return _make_answer(
            history,
            f"{sid or 'the cluster'} waits",
            reasons,
            [*general, *(evidence for service in pending for evidence in service.reasons)],
        )
    settled = [_describe_settled(history, sid)] if sid else []
    return _make_answer(
        history, f"{sid or 'the cluster'} waits for nothing", settled, last_member_failure(history, sid)
    )


def _make_answer(history: Timeline, short: str, why: Iterable[str], then: Iterable[Evidence]) -> Answer:
    text = f"{short}: {'; '.join(why)}." if why else f"{short}."
    return Answer(text, history.end, None, tuple(sorted(dict.fromkeys(then), key=lambda evidence: evidence.at)))


def _group_services(pending: Iterable[PendingService]) -> Iterator[str]:
    """Yield one sentence for all services that wait for the same reason."""
    for text, same in groupby(sorted(pending, key=lambda service: service.text), key=lambda service: service.text):
        yield f"{join_names([f'{service.sid} on {service.node}' for service in same])}: {text}"


# --------------------------------------------------------------------------------------------------- the whole cluster


def _explain_invalid_documents(history: Timeline) -> Iterator[Evidence]:
    """Yield the invalid documents without which nothing is decided."""
    documents = DocumentFilter()
    documents.apply(_latest_documents(history))
    for part in documents.invalid_parts:
        if part.blocks:
            text = f"the document {part.key} is invalid ({part.reason}); `hacore status` shows how to repair it"
            yield evidence(history.documents[part.key][1], text)


def _explain_absence(history: Timeline, node: str) -> Evidence | None:
    """Return why a node is absent: it is off, or its LRM ended or stopped responding. None if it is present."""
    moments = history.by_daemon.get((node, "lrm"), [])
    if not moments:
        return None
    last = moments[-1]
    resets = [
        moment
        for moment in history.node_ends(node)
        if moment.at >= last.at and moment.line.fields["event"] == "watchdog_reset"
    ]
    found = find_failed_assumptions(history, node, last.at - JUST_BEFORE_S, history.end)
    failures = [failure for failure in found if failure.kind in {"power", "shutdown"}] or [
        failure for failure in found if failure.kind == "silent"
    ]
    if resets:
        return evidence(
            resets[-1], f"the watchdog reset {node} {history.end - resets[-1].at:.1f} s ago, and it is not back"
        )
    if failures:
        first = failures[0]
        return Evidence(first.at, f"{first.text}, {history.end - first.at:.1f} s ago", first.lines)
    if has_exited_cleanly(history, last.line):
        return evidence(last, f"the LRM of {node} was stopped {history.end - last.at:.1f} s ago")
    return None


def _store_outages(history: Timeline, nodes: Iterable[str]) -> Iterator[Evidence]:
    """Yield the nodes that the store does not answer at present; only one if it answers none of them."""
    for node in sorted(nodes):
        moments = [moment for daemon in ("lrm", "crm") for moment in history.by_daemon.get((node, daemon), [])]
        last = {moment.line.request: moment.line for moment in sorted(moments, key=lambda moment: moment.at)}
        if any(last[ask].answer("Unavailable") is not None for ask in ("Read", "Transact") if ask in last):
            found = find_failed_assumptions(history, node, history.end - LOOKBACK_S, history.end)
            failed = [failure for failure in found if failure.kind in {"store", "latency", "quorum"}][-1]
            yield Evidence(failed.at, failed.text, failed.lines)
            if failed.kind == "quorum":
                return


def _explain_lease(history: Timeline, node: str, away: Collection[str]) -> Iterator[Evidence]:
    """Yield what became of a lease that the node does not renew, and what keeps a master from taking its lock."""
    key, status = agent_lock_key(node), history.document(STATUS)
    lock = Lock.from_document(_latest_documents(history)[key])
    if lock.owner != node:
        return
    renewed_at = _last_change(history, key)
    events = outage_events(history, node, renewed_at, inf)
    kill = find_kill(events)
    if kill:
        yield describe_event(history, kill)
    agreements = (
        moment for peer in lock.peers for moment in lease_answers(history, peer, node) if is_agreement(moment)
    )
    agreed = history.last_before(
        (moment for moment in agreements if moment.line.node != node and moment.at > renewed_at), inf
    )
    if "lease_extended" in events and not kill and node not in away:
        text = f"{node} keeps its services without the store, and none fails over, while its peers extend its lease"
        yield evidence(events["lease_extended"], text)
    elif agreed and (left_s := agreed.at + lock.lifetime_s - history.end) > 0:
        text = (
            f"{agreed.line.node} has extended the lease of {node}, so it allows no failover for another {left_s:.1f} s"
        )
        yield evidence(agreed, text)
    states = status.get("nodes", {})
    is_timed = not lock.peers or any(states.get(peer) in {"online", "maintenance"} for peer in lock.peers)
    if states.get(node) == "fence" and not is_timed:
        when = f"expires {lock.grace_s:g} s later than usual" if lock.grace_s else "cannot expire"
        yield evidence(
            history.documents[key][1],
            f"the lock of {node} {when}, because it lists no running node, only {join_names(lock.peers)}: "
            f"start one of them, or switch {node} off and run `hacore fencing confirm {node}`",
        )


def _last_change(history: Timeline, key: str) -> float:
    """Return when the document's last confirmed write happened; without the writer's trace, when it was first read."""
    value, _ = history.documents[key]
    if (commits := history.commits(key)) and (
        commits[-1].line.fields["writes"][key] == value or not history.missing_nodes
    ):
        return commits[-1].at
    reads = (moment for moment in history.moments if moment.line.read_revision >= 0)
    return next(
        moment.at for moment in reads if moment.line.answer("Snapshot")["documents"].get(key, {}).get("value") == value
    )


def _explain_no_master(history: Timeline, away: Collection[str]) -> Iterator[Evidence]:
    """Yield why there is no working master, and what the CRMs do instead."""
    owner = Lock.from_document(_latest_documents(history)[MANAGER_LOCK_KEY]).owner
    written = max(history.commits(MANAGER_LOCK_KEY), key=lambda moment: moment.at, default=None)
    if owner in history.missing_nodes:
        read = history.documents[MANAGER_LOCK_KEY][1]
        late_s = read.at - _last_change(history, MANAGER_LOCK_KEY)
        if late_s and late_s > silence_limit_s(history, read):
            yield evidence(read, f"{owner} is master, but has not renewed its lock for {late_s:.1f} s")
        return
    if written and owner:
        late_s = history.end - written.at
        if late_s > silence_limit_s(history, written):
            yield evidence(written, f"{owner} is master, but has not renewed its lock for {late_s:.1f} s")
        return
    crms = [moment for node in history.nodes if node not in away and (moment := _last_row(history, node, "crm"))]
    have_exited = all(moment.line.fields["to"] == "exited" for moment in crms)
    if have_exited and history.nodes and history.missing_nodes:
        return  # another node may have become master since these traces ended
    if have_exited and not history.missing_nodes:
        yield Evidence(
            history.end, "there is no master: all CRMs were stopped", tuple(moment.line.place for moment in crms)
        )
    else:
        yield Evidence(history.end, "there is no master, so no decisions are made")
        yield from (_describe_daemon(moment) for moment in crms)


def _explain_disarm(history: Timeline) -> Iterator[Evidence]:
    disarm = history.document(STATUS).get("disarm")
    if disarm:
        state = TABLES["disarm"].states_by_name[disarm["state"]]
        text = f"the cluster is {state.name} until it is armed with `hacore arm` ({lower_first(state.sentence)})"
        written = [step.moment for step in history.changes if step.rows[0][0].id.startswith("disarm.")]
        yield evidence(written[-1], text) if written else Evidence(history.end, text)


def _explain_shutdown(history: Timeline) -> Iterator[Evidence]:
    if history.document(STATUS).get("shutdown"):
        yield Evidence(history.end, "the cluster is shut down until the next boot, or until `hacore shutdown --cancel`")


def _last_row(history: Timeline, node: str, daemon: str) -> TimedLine | None:
    """Return the last row of a daemon that explains its state."""
    rows = TABLES[daemon].by_id
    moments = [moment for moment in history.by_daemon.get((node, daemon), []) if moment.line.row in rows]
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


# -------------------------------------------------------------------------------------------------------- one service


def _find_pending(history: Timeline, sid: str, away: Collection[str]) -> PendingService | None:
    """Return what is not as requested with a service, with the texts of its table; None if nothing."""
    record: Mapping[str, Any] | None = history.document(STATUS).get("services", {}).get(sid)
    resource = history.document(RESOURCES).get(sid, {})
    requested = resource.get("state", "started")
    if reason := history.document(STATUS).get("held_back", {}).get(sid):
        text = f"{'its change is ' if record else ''}held back, because {reason}; see `hacore status`"
        return PendingService(sid, (record or resource).get("node", ""), text)
    if record is None:
        text = f"requested {requested}, but no master has a record of it yet"
        return PendingService(sid, resource["node"], text) if requested != "ignored" else None
    state, node = TABLES["service"].states_by_name[record["state"]], record["node"]
    with suppress(DocumentError):
        snapshot, text = _latest_documents(history), ""
        if state.name not in {"fence", "recovery", "freeze"} and (lock := find_lock(snapshot, sid, node)):
            text = f"requested {requested}, now in state {state.name}; {lock}"
        elif state.name == requested == "started" and node not in away:
            text = _explain_monitoring(snapshot, sid)
        if text:
            return PendingService(sid, node, text)
    found = _last_probe(history, sid, node)
    is_running = found is not None and found.line.observed_state == "running"
    if state.name == requested == "started" and _has_succeeded(history, record) and found and is_running:
        return _find_pending_after_start(history, sid, found, away)
    if node in history.missing_nodes and state.name == requested == "started" and record.get("running"):
        return _find_pending_unseen(history, sid, node)
    is_settled = state.name == "stopped" and requested in {"stopped", "disabled"}
    return None if is_settled else _describe_pending(history, sid, record, requested)


def _explain_monitoring(snapshot: Snapshot, sid: str) -> str:
    """Return why a started service is not known to be well; "" if there is no such report. Raises DocumentError."""
    record = status_of(snapshot).services[sid]
    lrm = lrm_of(snapshot, record.node)
    if lrm.results.get(record.request_id) == "unknown" and (problem := lrm.problems.get(sid)):
        return f"it cannot be {'stopped' if problem.is_cleanup else 'monitored'}: {problem.reason}"
    held_restart = describe_held_starts(snapshot).get(sid) if record.running else ""
    return held_restart or explain_health(snapshot, record)


def _describe_pending(history: Timeline, sid: str, record: Mapping[str, Any], requested: str) -> PendingService:
    state, node = TABLES["service"].states_by_name[record["state"]], record["node"]
    found = _last_probe(history, sid, node)
    is_running = found is not None and found.line.observed_state == "running"
    text = f"requested {requested}, now in state {state.name} ({lower_first(state.sentence)})"
    if state.name == "started" and not is_running and (record.get("failed_nodes") or record.get("failed_cycles")):
        text = f"its start has failed, and is retried; see `hacore logs {sid}`"
    status = history.document(STATUS)
    if status.get("disarm"):  # this explains enough
        return PendingService(sid, node, text)
    is_start_due = (state.name, requested) == ("stopped", "started") and not status.get("shutdown")
    if is_start_due and status.get("nodes", {}).get(node) == "unknown":
        text = f"stopped for a reboot of {node}, and started elsewhere if {node} does not return in time"
    with suppress(DocumentError):
        text = describe_delayed_starts(_latest_documents(history)).get(sid, text)
    why = [*describe_decisions(history.service_changes(sid)[-1:]), *_explain_delay(history, sid, record)]
    if state.name == "started" and found and _has_succeeded(history, record):
        why.append(evidence(found, f"{sid} was found down on {node}"))
    return PendingService(sid, node, text, tuple(why))


def _has_succeeded(history: Timeline, record: Mapping[str, Any]) -> bool:
    return bool(history.document(lrm_key(record["node"])).get("results", {}).get(record["request_id"]) == "success")


def _find_pending_after_start(
    history: Timeline, sid: str, probe: TimedLine, away: Collection[str]
) -> PendingService | None:
    """Return what is pending for a service whose last check, ``probe``, found it running; None if nothing."""
    node = probe.line.node
    last_seen = (evidence(probe, f"{sid} was last found running on {node}"),)
    has_rebooted = history.by_daemon[node, "lrm"][-1].line.boot != probe.line.boot
    if has_rebooted or any(moment.at >= probe.at for moment in history.node_ends(node)):
        return PendingService(sid, node, "ended with its node, and not started again yet", last_seen)
    if node in away:
        return PendingService(sid, node, "no longer monitored, and not recovered yet", last_seen)
    return _find_pending_move(history, sid, node)


def _find_pending_unseen(history: Timeline, sid: str, node: str) -> PendingService | None:
    """Return what is pending for a service that runs by its record, on a node without a trace; None if nothing."""
    if history.document(STATUS).get("nodes", {}).get(node) not in {"online", "maintenance"}:
        return PendingService(sid, node, "its node has stopped responding, and it is not recovered yet")
    return _find_pending_move(history, sid, node)


def _find_pending_move(history: Timeline, sid: str, node: str) -> PendingService | None:
    if node in history.document(STATUS).get("maintenance", ()):
        reasons = tuple(_explain_no_place(history, sid))
        return PendingService(sid, node, "must move, because its node is in maintenance", reasons)
    return None


def _describe_settled(history: Timeline, sid: str) -> str:
    record = history.document(STATUS).get("services", {}).get(sid)
    if record is None:
        return "it is ignored, as requested"
    requested = history.document(RESOURCES).get(sid, {}).get("state", "started")
    if requested != "started":
        return f"it is stopped, as requested; to start it, run `hacore start {sid}`"
    nodes = (*history.nodes, *history.missing_nodes)
    exits = sum(history.document(lrm_key(node)).get("exits", {}).get(sid, 0) for node in nodes)
    return f"it runs on {record['node']}" + (
        f"; unexpected exits so far: {exits}; see `hacore logs {sid}`" if exits else ""
    )


def _last_probe(history: Timeline, sid: str, node: str) -> TimedLine | None:
    """Return the last check whether the service runs on the node."""
    moments = history.by_daemon.get((node, "lrm"), [])
    return next(
        (moment for moment in reversed(moments) if moment.line.request == "Probe" and moment.line.fields["sid"] == sid),
        None,
    )


def _explain_delay(history: Timeline, sid: str, record: Mapping[str, Any]) -> Iterator[Evidence]:
    """Yield why a service is late: no node for it, a busy worker, a failed action, or an LRM that cannot act."""
    node = record["node"]
    if record["state"] in {"recovery", "request_start"}:
        yield from _explain_no_place(history, sid)
    if record["state"] == "new":
        yield from _explain_presence(history, sid, node)
    if record["state"] == "freeze" and history.document(STATUS)["nodes"].get(node) != "online":
        if _has_succeeded(history, record):
            text = f"{sid} was stopped for a reboot of {node}, and starts elsewhere if {node} does not return in time"
        else:
            text = f"{sid} may still run on {node}, until {node} is back or off: hacore fencing confirm {node}"
        yield Evidence(history.end, text)
    moments = history.by_daemon.get((node, "lrm"), [])
    if history.nodes and not moments:
        yield Evidence(history.end, f"there is no trace of the LRM of {node}")
    rows = [moment for moment in moments if moment.line.row and moment.line.worker == (sid, record["request_id"])]
    if rows and not TABLES["worker"].states_by_name[rows[-1].line.fields["to"]].final:
        state = lower_first(TABLES["worker"].states_by_name[rows[-1].line.fields["to"]].sentence)
        busy_s = history.end - rows[-1].at
        yield evidence(rows[-1], f"the LRM of {node} has been busy with {sid} for {busy_s:.1f} s: {state}")
        yield from member_events(history, sid, rows[-1].at, history.end)
    for tried in dict.fromkeys((*record.get("failed_nodes", ()), node)):
        yield from last_service_failure(history, sid, tried, history.end)
    if record["state"] == "error":
        first = f"`hacore set {sid} --state stopped` and " if record.get("stop_tried") else ""
        yield Evidence(history.end, f"fix the cause, then run {first}`hacore set {sid} --state disabled`")
    last = _last_row(history, node, "lrm")
    if last and TABLES["lrm"].states_by_name[last.line.fields["to"]].public_name not in {"active", "maintenance"}:
        yield _describe_daemon(last)


def _explain_presence(history: Timeline, sid: str, home: str) -> Iterator[Evidence]:
    """Yield where a new service runs already, or may run, and the problems of nodes that could not check that."""
    snapshot = _latest_documents(history)
    reports = reports_on_new_service(snapshot, status_of(snapshot), sid)
    if obstacle := describe_obstacle(sid, home, reports):
        yield Evidence(history.end, obstacle)
    for node in (node for node, report in reports.items() if report == "unknown"):
        yield from last_service_failure(history, sid, node, history.end)


def _latest_documents(history: Timeline) -> Snapshot:
    return Snapshot({key: Document(value, 1) for key, (value, _) in history.documents.items()}, 1)


def _explain_no_place(history: Timeline, sid: str) -> Iterator[Evidence]:
    """Yield for each node why the service cannot run there."""
    _, status = history.documents[STATUS]
    _, rules = history.documents.get(RULES, (None, status))
    try:
        round_state = RoundState.from_snapshot("", _latest_documents(history), NodeObservations())
    except DocumentError as problem:
        yield Evidence(history.end, str(problem))
        return
    for node in sorted(round_state.members):
        if round_state.node_state(node) != "online":
            yield evidence(status, f"{sid} cannot run on {node}, which is in state {round_state.node_state(node)}")
            continue
        for rejection in round_state.placement.find_rejections(sid, [node]):
            source = status if rejection.filter.depends_on_all_services else rules
            yield evidence(source, f"{sid} cannot run on {node}: {rejection.reason}")
