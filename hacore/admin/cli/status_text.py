"""The text of ``hacore status``: for the cluster, for one service, for a monitoring plug-in, and without the store."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hacore.admin.api.status_reader import ClusterStatus, build_status
from hacore.admin.cli.output import format_fields, format_paragraph, format_problems, format_table, wrap
from hacore.admin.cli.terminal import style
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.node_findings import describe_extension
from hacore.admin.explain.problems import ClusterProblem, ProblemLevel
from hacore.admin.explain.status_rows import NOWHERE, ServiceRow, build_service_row, list_requests
from hacore.admin.explain.status_types import MonitoringGap, NodeStatus, PartStatus, ReplicaStatus, ServiceStatus
from hacore.admin.explain.time_text import format_time
from hacore.admin.explain.timer_status import TimerStatus
from hacore.admin.explain.vocabulary import REQUEST_WORDS, ServiceState
from hacore.core.documents.attachments import ATTACHED_TYPES, list_attached
from hacore.core.documents.checks import KINDS
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.redaction import mask_document
from hacore.core.documents.rule_edits import list_named_services
from hacore.core.documents.rule_text import describe_effect
from hacore.core.documents.rules import NodeCheck, rules_of
from hacore.core.documents.timer_records import SKIPPED, SUCCESS, UNKNOWN
from hacore.core.findings.phrases import format_age, join_texts
from hacore.core.findings.traits import Subject
from hacore.node.history.cluster_history import ClusterHistory

if TYPE_CHECKING:
    from hacore.admin.api.store_outage import StoreOutage

PLUGIN_LEVELS = ("OK", "WARNING", "CRITICAL", "UNKNOWN")
"""By exit code."""
_COLORS = {
    **dict.fromkeys(("running", "online"), "green"),
    **dict.fromkeys(("FAILED", "offline", "being fenced", "faulty"), "red"),
    **dict.fromkeys(("stopped", "unmanaged", "removed"), None),
}
_UNMONITORED = {
    MonitoringGap.IGNORED: "it is unmanaged",
    MonitoringGap.DISARMED: "the cluster is paused",
    MonitoringGap.FROZEN: "hacore restarts on its node",
    MonitoringGap.ERROR: "it needs an operator",
    MonitoringGap.MONITOR_FAILS: "its node cannot determine whether it runs",
    MonitoringGap.NO_PROCESS: "it has no process, health check or active hold",
    MonitoringGap.MEMBER_WITHOUT_PROCESS: "a member has no process, health check or active hold",
}


def format_status(view: ClusterView, history: ClusterHistory, verbose: bool) -> str:
    """Return the answer, the tables and the problems."""
    status, services = build_status(view), []
    for sid, state in status.service_states.items():
        row = build_service_row(view, history, sid, state)
        services.append((sid, _paint(row.state), row.node, _format_since(view, row) or "-", row.note))
    nodes = [(name, _paint(status.node_states[name]), _remark_on_node(status, name)) for name in status.nodes]
    return _join(
        [style(wrap(status.summary.text), bold=True)],
        format_table(("SERVICE", "STATE", "NODE", "SINCE", "NOTE"), services),
        format_table(("ON EVERY NODE", "WORKS ON", "FAILS ON", "UNKNOWN ON", "NEEDED BY"), _list_every_node(status)),
        format_table(("NODE", "STATE", "NOTE"), nodes),
        *(_list_protocol_tables(status) if verbose else ()),
        format_problems(status.problems),
        [format_paragraph(text, f"{label}: ") for label, text in list_requests(view)],
    )


def _list_every_node(status: ClusterStatus) -> list[tuple[str, ...]]:
    rows = []
    for name, entry in status.every_node.items():
        nodes = [entry.works_on, entry.fails_on, entry.unknown_on]
        if status.outdated:
            nodes = [[], [], sorted(entry.works_on + entry.fails_on + entry.unknown_on)]
        rows.append((name, *(", ".join(names) or "-" for names in (*nodes, entry.needed_by))))
    return rows


def _join(*paragraphs: list[str]) -> str:
    return "\n\n".join("\n".join(lines) for lines in paragraphs if lines)


def _paint(word: str) -> str:
    return style(word, fg=_COLORS.get(word, "yellow"), bold=word == "FAILED" or None)


def _format_since(view: ClusterView, row: ServiceRow) -> str:
    return "" if row.since_s is None else format_age(view.time_of_day_s - row.since_s)


def _remark_on_node(status: ClusterStatus, name: str) -> str:
    is_off = status.local_cluster and status.local_cluster.power.get(name) == "off"
    return "powered off" if is_off else ""


# ---------------------------------------------------------------------------------------------------------- --verbose


def _list_protocol_tables(status: ClusterStatus) -> Iterator[list[str]]:
    master, disarm = status.master, status.disarm
    activity = "active" if master.active else "does not renew its lock"
    yield format_fields(
        [
            ("Store", f"revision {status.revision}"),
            ("Master", f"{master.node}, token {master.token}, {activity}" if master.node else "none"),
            ("Disarm", f"{disarm.state}, mode {disarm.mode}" if disarm else ""),
        ],
        indent="",
    )
    nodes = [(name, *_list_node_facts(node)) for name, node in status.nodes.items()]
    yield format_table(("NODE", "STORED", "LRM", "LOCK", "TOKEN", "HEARTBEAT"), nodes)
    services = [(sid, *_list_service_facts(service)) for sid, service in status.services.items()]
    yield format_table(("SERVICE", "STORED", "REQUESTED", "REQUEST", "OUTCOME"), services)


def _list_node_facts(node: NodeStatus) -> tuple[str, ...]:
    age = "" if node.last_seen_s is None else f", {format_age(node.last_seen_s)} ago"
    mode = (node.lrm and node.lrm.mode) or "-"
    return node.state or "-", mode, node.lock.owner or "free", str(node.lock.token), f"{node.heartbeat}{age}"


def _list_service_facts(service: ServiceStatus) -> tuple[str, ...]:
    return tuple(it or "-" for it in (service.state, service.requested, service.request_id, service.outcome))


# -------------------------------------------------------------------------------------------------------- one service


def format_service(view: ClusterView, history: ClusterHistory, sid: str, verbose: bool) -> str:
    """Return the details of one service, and what is wrong with it."""
    status = build_status(view)
    service, state = status.services[sid], status.service_states[sid]
    row = build_service_row(view, history, sid, state)
    since = _format_since(view, row)
    answer = [f"{sid}: {state.label}", "" if row.node == NOWHERE else f" on {row.node}", since and f", for {since}"]
    facts = "state {}, requested {}, request {}, outcome {}".format(*_list_service_facts(service))
    rules = [(id_, rule) for id_, rule in rules_of(view.snapshot).items() if sid in list_named_services(rule)]
    needs = [id_ for id_, rule in rules if isinstance(rule, NodeCheck) and not rule.disable]
    rules = [(id_, rule) for id_, rule in rules if not isinstance(rule, NodeCheck)]
    fields = [
        ("Note", row.note),
        ("Requested", REQUEST_WORDS.get(service.requested or "", "")),
        ("Comment", service.comment),
        *_list_configuration(view, sid),
        ("Health", "" if status.outdated else _format_monitoring(service)),
        ("Crashes", str(service.exits or "")),
        ("Needs", ", ".join(needs)),
        *(("Rule", f"{describe_effect(sid, rule)} ({id_})") for id_, rule in rules if not rule.disable),
        *(("Replica", _describe_replica(it)) for it in status.replicas if it.service == sid),
        *(("Timer", _describe_timer(it)) for it in status.timers if it.service == sid),
        ("Stored", facts if verbose else ""),
    ]
    members = [
        (it.id, _paint("unknown"), str(it.exits), "") if status.outdated else _list_member(it) for it in service.members
    ]
    return _join(
        [wrap("".join(answer)).replace(f" {state.label}", f" {_paint(state.label)}", 1), *format_fields(fields)],
        format_table(("MEMBER", "STATE", "CRASHES", "HEALTH"), members),
        format_problems(select_problems(status, sid)),
    )


def select_problems(status: ClusterStatus, sid: str | None) -> list[ClusterProblem]:
    """Return the problems of a service, and those of the whole cluster that hold it up; without a service, all."""
    if not sid:
        return status.problems
    is_running = status.service_states[sid] is ServiceState.RUNNING
    return [
        problem
        for problem in status.problems
        if problem.concerns(sid)
        or (problem.code.subject is Subject.CLUSTER and problem.code.is_waited_for and not is_running)
    ]


_LABELS = {"ip": "Address", "disk": "Disk"}


def _list_configuration(view: ClusterView, sid: str) -> Iterator[tuple[str, str]]:
    if resource := view.resources.get(sid):
        masked = mask_document(RESOURCES, {sid: dump(resource)})[sid]
        config = masked.get("config", {})
        for name, value in config.items():
            if name != "members" and isinstance(value, str):
                yield _LABELS.get(name, name.replace("_", " ").capitalize()), value
        for kind in ATTACHED_TYPES:
            yield from ((_LABELS[kind], str(value)) for value in list_attached(config, kind))
        written = [str(value).partition("/")[0] for value in (config.get("ip"), *list_attached(config, "ip"))]
        yield from (("Address", address) for address in view.services[sid].addresses if address not in written)
        yield "Memory", resource.memory
        yield from (("Check", f"{kind} {test}") for kind, test in masked.get("health", {}).items() if kind in KINDS)


def _format_monitoring(service: ServiceStatus) -> str:
    if service.unmonitored:
        return f"not monitored, because {_UNMONITORED[service.unmonitored]}"
    absent = "not reported" if service.has_health_check else "no health check"
    return _format_health(service) or (absent if service.running else "")


def _format_health(checked: ServiceStatus | PartStatus) -> str:
    return join_texts(": ", checked.health, checked.health_reason)


def _list_member(member: PartStatus) -> tuple[str, ...]:
    state = "FAILED" if member.state in {"failed", "stuck"} else member.state
    health = "cannot be stopped, may still run" if member.state == "stuck" else _format_health(member)
    return member.id, _paint(state), str(member.exits), health


def _describe_replica(replica: ReplicaStatus) -> str:
    state = "current" if replica.is_current else "outdated"
    text, device = f"{replica.name} on {replica.node}: {state}", replica.device
    if not device:
        return f"{text}, not reported"
    role = "primary" if device.is_primary else "secondary"
    progress = "" if device.synced_percent is None else f"{device.synced_percent} %"
    suspension = "I/O suspended" if device.is_suspended else ""
    return join_texts(", ", text, role, device.link.replace("_", " "), progress, suspension)


def _describe_timer(timer: TimerStatus) -> str:
    last, outlook = "no run has ended yet", f"no next run: {timer.state}"
    if run := timer.last_run:
        result = run.result if run.result in {SUCCESS, SKIPPED, UNKNOWN} else f"failed ({run.result})"
        last = f"last run {format_time(run.began_at_s)} on {run.node}: {result}"
    if timer.running_since_s:
        outlook = f"running since {format_time(timer.running_since_s)}"
    elif timer.next_run_at_s:
        outlook = f"next run {format_time(timer.next_run_at_s)}"
    elif timer.state == "unknown":
        outlook = "next run unknown"
    return f"{timer.id}: {last}; {outlook}"


# ------------------------------------------------------------------------------------------------------------ --check


def judge_for_plugin(status: ClusterStatus, sid: str | None) -> tuple[str, str]:
    """Return one of PLUGIN_LEVELS and its reason, for one service or else the cluster."""
    if status.outdated:
        return "CRITICAL", status.outdated[0].problem
    summary = status.summary
    head = f"{summary.running} of {summary.wanted} services running"
    if sid:
        head = f"{sid} is {status.service_states[sid].label}"
    if problems := select_problems(status, sid):
        level = problems[0].level
        if sid and sid not in problems[0].services and problems[0].subject != sid:  # it is critical for others
            level = ProblemLevel.WARNING
        return level.upper(), join_texts("; ", head, *(problem.headline for problem in problems))
    # These are no problems, but no evidence for an OK either.
    doubts = [
        "" if sid else f"{name} {state.label}"
        for name, state in status.service_states.items()
        if sid in {None, name} and status.services[name].requested == "started" and state is not ServiceState.RUNNING
    ]
    if summary.wanted and not (sid or summary.can_lose_node):
        doubts.append("a failover is not assured")
    return "WARNING" if doubts else "OK", join_texts("; ", head, *doubts)


# -------------------------------------------------------------------------------------------------- without the store


def format_outage(outage: StoreOutage) -> str:
    """Return what is known while the store does not answer."""
    rows = []
    for node, peer in outage.peers.items():
        # A node that reaches the store needs no extension of its lease.
        services = describe_extension(node, peer.extended_by) if peer.extended_by else "may be running"
        rows.append((node, "yes" if peer.addresses else "no", services))
    return _join(
        [style(wrap("It is unknown which services run, so start none by hand."), bold=True)],
        format_table(("NODE", "ANSWERS", "SERVICES"), rows),
        format_problems([outage.problem]),
    )
