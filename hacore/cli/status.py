"""``hacore status``: master, nodes, services and warnings."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from hacore.api.store_access import connect_store, describe_service, read_unchecked
from hacore.cli.document import repair_command
from hacore.cli.master_watch import MasterWatch, timing_or_default
from hacore.cli.output import format_columns, print_json
from hacore.cli.peers import describe_extensions, format_outage, report_peers
from hacore.documents.presence_reports import describe_failed_check, describe_obstacle, reports_on_new_service
from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import (
    RESOURCES,
    SETTINGS,
    UNREADABLE,
    Resource,
    ServiceRecord,
    Status,
    commands_of,
    copies_of,
    dump,
    lrm_of,
    member_key,
    members_of,
    resources_of,
    settings_of,
    started_version,
    status_of,
)
from hacore.documents.service_problems import describe_problem, find_last_reason, find_problem
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store, StoreError
from hacore.linux.clock import time_of_day_s
from hacore.manager.change_rules import explain_admissions
from hacore.manager.dry_run import find_delayed_returns
from hacore.manager.registration import advise_refused_machine, find_refused_machines
from hacore.manager.start_order import describe_waits
from hacore.manager.timing_change import TimingChange
from hacore.protocol.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key, heartbeat_key
from hacore.protocol.requests import Snapshot
from hacore.protocol.timing import TimingError

HELP = """Show the state of the cluster: a consistent snapshot of its store.

\b
  store      the revision of the last transaction
  local      a cluster of `hacore local up`: whether it runs, and nodes that are powered off
  master     the owner of the manager lock, and its fencing token, which increases with each new master
  node       its state, the mode of its LRM, the owner and token of its lock, and the revision and age of
             its heartbeat, which is written every second while the node is alive
  service    its state, node, target node and requested state, nodes on which it failed to start, how
             often it has exited unexpectedly, and whether changes of its configuration wait for
             `hacore restart`
  command    a queued command that no master has processed yet
  refused    a recent command that the master refused, the reason, and its age
  disarm     whether the watchdogs are released, or about to be
  warning    a condition that may need your attention

Only an active master keeps the states of nodes and services up to date. This command therefore waits until the master
renews its lock, usually for less than a second. If no master does, the first line says so, with the age of the states,
and these are shown as "was online" or "was started". A node that has just failed is shown as online until its heartbeat
times out; see `hacore timing`.

If the store does not answer, the nodes are asked directly whose leases they extend, and the exit code is 1.

\b
Examples:
  hacore status
  hacore status --watch
  hacore status --json | jq -r '.services[] | select(.state == "error")'
  hacore status --json | jq -e .master.active       exit code 0 if a master is active
"""

REFRESH_INTERVAL_S = 1.0
COPY_WARNING_S = 86400.0
"""For how long a second copy that has ended is still a warning: its starter remains, and it may have done damage."""
PENDING_RESTARTS = {None: "", "needed": "changes wait for a restart", "requested": "restart requested"}


@click.command(help=HELP, short_help="Show master, nodes, services and warnings.")
@click.option("--watch", is_flag=True, help="Refresh every second, until Ctrl-C.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def status(directory: Path, *, watch: bool, as_json: bool) -> None:
    if watch and as_json:
        raise click.UsageError("--watch and --json exclude each other")
    with connect_store(directory) as store:
        if watch:
            _watch(store, directory)
            return
        try:
            report = read_report(MasterWatch(store), store, directory)
        except StoreError:
            peers = report_peers(directory, None)
            if peers and as_json:
                print_json({"directory": str(directory), "revision": None, "peers": peers})
            elif peers:
                click.echo("\n".join(format_outage(peers)))
            raise
    if as_json:
        print_json({"directory": str(directory), **report})
    else:
        click.echo("\n".join(format_report(report)))


def read_report(master_watch: MasterWatch, store: Store, directory: Path) -> dict[str, Any]:
    """Return the report. Raises StoreError."""
    power = _power_states(directory)
    snapshot, has_master = (read_unchecked(store), False) if power is None else master_watch.read()
    report = cluster_report(snapshot, power, has_master=has_master)
    # Pings may take time, so they are sent only if a node may hold its lock without renewing it.
    holders = {node: it["state"] for node, it in report["nodes"].items() if it["lock"]["owner"] == node}
    silent = [node for node, state in holders.items() if not has_master or state == "unknown"]
    if power is not None and silent:
        report["warnings"] += describe_extensions(report_peers(directory, snapshot), silent)
    return report


def _watch(store: Store, directory: Path) -> None:
    master_watch = MasterWatch(store)
    with suppress(KeyboardInterrupt):
        while True:
            shown = _render_status(master_watch, store, directory)
            click.clear()
            click.echo(shown)
            time.sleep(REFRESH_INTERVAL_S)


def _render_status(master_watch: MasterWatch, store: Store, directory: Path) -> str:
    """Return the status, or the error if the store cannot be read: the next attempt may succeed."""
    try:
        return "\n".join(format_report(read_report(master_watch, store, directory)))
    except StoreError as problem:
        return "\n".join([*format_outage(report_peers(directory, None)), str(problem)])


def _power_states(directory: Path) -> dict[str, str] | None:
    """Return the power states of a local cluster's nodes: None if it is not running, {} for other clusters."""
    from hacore.config.machine import load_config
    from hacore.config.store_backends import SqliteBackend
    from hacore.local.cluster import ClusterNotRunningError, LocalClusterError, call_cluster

    try:
        answer = call_cluster(directory, {"do": "status"}, timeout_s=1.0)
    except ClusterNotRunningError:
        return None if isinstance(load_config(directory).store, SqliteBackend) else {}
    except LocalClusterError:
        return {}
    return {node: machine["power"] for node, machine in answer["nodes"].items()}


# --------------------------------------------------------------------------------------------------- the report


def cluster_report(snapshot: Snapshot, power: Mapping[str, str] | None, *, has_master: bool) -> dict[str, Any]:
    """Build the report.

    ``power``: the power states of a local cluster's nodes, None if it is not running. ``has_master``: whether a master
    is active.
    """
    documents, unchecked = DocumentFilter(), snapshot
    snapshot = documents.apply(unchecked)
    status, lock = status_of(snapshot), Lock.from_document(snapshot[MANAGER_LOCK_KEY])
    resources, members = resources_of(snapshot), members_of(snapshot)
    returns, waits = find_delayed_returns(snapshot), describe_waits(snapshot)
    admissions = explain_admissions(snapshot, describe_service)
    report: dict[str, Any] = {
        "revision": snapshot.revision,
        "local_cluster": None if power is None else {"power": dict(power)},
        "master": {
            "node": lock.owner or None,
            "active": has_master,
            "token": lock.token,
            "renewals": lock.renewals,
            "last_seen_s": _heartbeat_age_s(snapshot, lock.owner or status.master),
        },
        "nodes": {node: _node_report(snapshot, status, node, members) for node in sorted({*members, *status.nodes})},
        "services": {
            sid: {
                **_service_report(snapshot, sid, resources.get(sid), status.services.get(sid)),
                "returns_to": returns.get(sid),
                "start_order": waits.get(sid),
                "conflict": admissions.get(sid),
                "found": reports_on_new_service(snapshot, status, sid),
            }
            for sid in sorted({*resources, *status.services})
        },
        "second_copies": [
            {"service": sid, "node": node, "may_run": copy.may_run, "problem": "", **dump(copy)}
            for node in sorted(members)
            for sid, copy in copies_of(snapshot, node).items()
        ],
        "commands": dump(commands_of(snapshot).queue),
        "refusals": dump(status.refusals),
        "disarm": dump(status.disarm),
        "infeasible_rules": compile_rules(rules_of(snapshot), members).infeasible,
        "invalid": [
            {
                "document": it.key,
                "path": it.path,
                "reason": it.reason,
                "blocks": it.blocks,
                "repair": repair_command(unchecked, it),
            }
            for it in documents.invalid_parts
        ]
        + _find_invalid_timing(snapshot),
    }
    report["outdated"] = list(_reasons_outdated(report))
    return {**report, "warnings": [*report["outdated"], *warnings(report), *_describe_timing_change(snapshot)]}


def _describe_timing_change(snapshot: Snapshot) -> Iterator[str]:
    with suppress(TimingError):  # reported as an invalid document
        if text := TimingChange(snapshot).describe():
            yield text


def _find_invalid_timing(snapshot: Snapshot) -> list[dict[str, Any]]:
    """Return why the timing cannot be used, if so. Daemons read it when they start."""
    from hacore.config.directory import timing_of

    try:
        timing_of(settings_of(snapshot))
    except TimingError as problem:
        reason, repair = f"{problem}; no node can start", "hacore settings set timing.NAME="
        return [{"document": SETTINGS, "path": ("timing",), "reason": reason, "blocks": False, "repair": repair}]
    return []


def _heartbeat_age_s(snapshot: Snapshot, node: str) -> float | None:
    """Return how long ago the node wrote its heartbeat, by its own time of day; None if that is unknown."""
    heartbeat = snapshot[heartbeat_key(node)].value
    at_s = heartbeat.get("at_s") if isinstance(heartbeat, dict) else None
    return round(max(0.0, time_of_day_s() - at_s), 1) if isinstance(at_s, int | float) else None


def _reasons_outdated(report: Mapping[str, Any]) -> Iterator[str]:
    """Yield why the states of nodes and services are not up to date, if they are not."""
    master = report["master"]
    if report["local_cluster"] is None:
        yield "the local cluster is not running, so this is the last known state; run `hacore local up`"
    elif not master["active"] and (report["services"] or report["commands"] or report["disarm"]):
        age = "" if master["last_seen_s"] is None else f", {format_age(master['last_seen_s'])} old"
        yield (
            f"no master is active: this is the last known state{age}; no services are recovered and no commands "
            "processed; run `hacore doctor` on the nodes"
        )


def format_age(age_s: float) -> str:
    """Return a duration in its largest unit: "90 s", "5 min", "3 h" or "4 days"."""
    for unit, unit_s in {"days": 86400, "h": 3600, "min": 60}.items():
        if age_s >= 2 * unit_s:
            return f"{age_s / unit_s:.0f} {unit}"
    return f"{age_s:.0f} s"


def _node_report(snapshot: Snapshot, status: Status, node: str, members: list[str]) -> dict[str, Any]:
    lrm, lock = lrm_of(snapshot, node), Lock.from_document(snapshot[agent_lock_key(node)])
    return {
        "state": status.nodes.get(node),
        "member": node in members,
        "maintenance_requested": node in status.maintenance,
        "lrm": {"mode": lrm.mode or None, "generation": lrm.generation} if snapshot[f"lrm/{node}"].revision else None,
        "lock": {"owner": lock.owner or None, "token": lock.token},
        "heartbeat": snapshot[heartbeat_key(node)].revision,
        "last_seen_s": _heartbeat_age_s(snapshot, node),
        "refused_machines": find_refused_machines(snapshot, node, time_of_day_s()),
    }


def _service_report(
    snapshot: Snapshot, sid: str, resource: Resource | None, record: ServiceRecord | None
) -> dict[str, Any]:
    """Combine the configuration of a service with the master's record of it; either may be missing."""
    it = record or ServiceRecord(state="", node=resource.node if resource else "", request_id="")
    return {
        "state": it.state or None,
        "node": it.node,
        "target": it.target or None,
        "requested": resource.state if resource else None,
        "running": it.running,
        "followed": it.followed,
        "restart": _pending_restart(snapshot, sid, resource, it),
        "failed_nodes": it.failed_nodes,
        "failed_cycles": it.failed_cycles,
        "problem": _describe_problem(snapshot, sid, it),
        "last_failure": find_last_reason(snapshot, sid, it.node) or None,
        "exits": _count_exits(snapshot, sid),
        "members": [
            {"id": member, "exits": _count_exits(snapshot, member_key(sid, member))}
            for member in (resource.member_ids() if resource else ())
        ],
        "maintenance_node": it.maintenance_node or None,
        "request_id": it.request_id or None,
        "outcome": lrm_of(snapshot, it.node).results.get(it.request_id),
        "comment": resource.comment if resource else "",
    }


def _count_exits(snapshot: Snapshot, key: str) -> int:
    return sum(lrm_of(snapshot, node).exits.get(key, 0) for node in status_of(snapshot).nodes)


def _describe_problem(snapshot: Snapshot, sid: str, record: ServiceRecord) -> str | None:
    if record.state == "new":
        return describe_failed_check(snapshot, status_of(snapshot), sid, record) or None
    problem = find_problem(snapshot, status_of(snapshot), record, sid, timing_or_default(snapshot))
    if problem:
        return describe_problem(sid, problem, record, time_of_day_s())
    return f"{sid} could not be started on {', '.join(record.failed_nodes)}" if record.failed_nodes else None


def _pending_restart(snapshot: Snapshot, sid: str, resource: Resource | None, record: ServiceRecord) -> str | None:
    """Return "requested" or "needed" if the service runs with an older version of its configuration."""
    if resource is None or not record.running:
        return None
    started = started_version(snapshot, sid, record.node)
    if started < resource.restart_version:
        return "requested"
    return "needed" if started < resource.version else None


def warnings(report: Mapping[str, Any]) -> Iterator[str]:
    """Yield the conditions that may need an operator's attention."""
    nodes, services = report["nodes"], report["services"]
    for copy in report["second_copies"]:
        yield from _copy_warnings(copy)
    for it in report["invalid"]:
        place = " ".join(map(str, (it["document"], *it["path"])))
        effect = "; until it is repaired, nothing is started, stopped or recovered" if it["blocks"] else ""
        yield f"invalid: {place}: {it['reason']}{effect}; run `{it['repair']}`"
    if report["master"]["node"] is None and not (services or report["commands"] or report["disarm"]):
        yield "no master is elected; none is needed without services"
    if report["disarm"] is not None:
        state = report["disarm"]["state"]
        yield f"the cluster is {state}: no service is started, stopped or recovered until `hacore arm`"
    for node, it in nodes.items():
        yield from (
            f"another machine has tried to run as {node}, and was refused: {machine}; {advise_refused_machine(node)}"
            for machine in it["refused_machines"]
        )
        if it["state"] == "fence":
            yield f"{node} is being fenced: its services are recovered when its lock has expired"
        elif it["state"] in {"unknown", "gone"}:
            yield f"{node} is not online; if it is powered on, run `hacore doctor` there"
        elif it["state"] == "maintenance" or it["maintenance_requested"]:
            yield f"{node} is in maintenance until `hacore node-maintenance disable {node}`"
    for id_, reasons in report["infeasible_rules"].items():
        yield f"rule {id_} is not followed: {reasons[0]}; see `hacore rules check`"
    for sid, it in services.items():
        if it["conflict"]:
            yield it["conflict"]
        yield from _service_warnings(sid, it, report)
        yield from _departure_warnings(sid, it, report)


def _copy_warnings(copy: Mapping[str, Any]) -> Iterator[str]:
    node, age_s = copy["node"], max(0.0, time_of_day_s() - copy["at_s"])
    subject = f"a second copy of {copy['service']}"
    if copy["state"] == "stuck":
        reason = copy["problem"] or "the stop was interrupted"
        yield f"{subject} runs on {node} and CANNOT BE STOPPED: {reason}; stop it there now, or power {node} off"
    elif copy["may_run"]:
        yield f"{subject} runs on {node}, and is being stopped"
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy["state"] == "stopped" else f"ran on {node} until"
        yield f"{subject} {end} {format_age(age_s)} ago; check its data, and run `hacore doctor` there for its starter"


def _service_warnings(sid: str, service: Mapping[str, Any], report: Mapping[str, Any]) -> Iterator[str]:
    node, state = service["node"], service["state"]
    is_away = report["nodes"].get(node, {"state": "gone"})["state"] in {"unknown", "gone"}
    if state == "error":
        yield from _error_warnings(sid, service)
    elif state == UNREADABLE:
        yield f"{sid} is left alone, because its configuration or record is invalid"
    elif state == "fence":
        yield f"{sid} waits for {node} to be fenced"
    elif state == "recovery":
        yield f"{sid} cannot be recovered: no allowed node is online; see `hacore why waiting {sid}`"
    elif state == "freeze" and service["outcome"] == "success":
        yield f"{sid} was stopped for a reboot of {node}, and starts elsewhere if {node} does not return in time"
    elif state == "freeze" and report["disarm"] is None:
        unless = f"; if {node} is powered off, run `hacore fencing confirm {node}`" if is_away else ""
        yield f"{sid} is frozen until the LRM of {node} is active again{unless}"
    elif state is None and service["requested"] != "ignored" and not service["conflict"]:
        yield f"{sid} has not been processed by a master yet"
    elif state == "new" and node not in report["nodes"]:
        yield (
            f"{sid} is not started, because {node or 'its node'} is not a node of this cluster; run `hacore remove "
            f"{sid} --leave-running` and add it on another node"
        )
    elif state == "new" and is_away:
        add_again = f"`hacore remove {sid} --leave-running` and add it on another node"
        advice = f"`hacore fencing confirm {node}`" if service["followed"] else add_again
        yield f"{sid} waits for {node}, where it may already run; if {node} is off, run {advice}"
    else:
        yield from _start_warnings(sid, service)


def _start_warnings(sid: str, service: Mapping[str, Any]) -> Iterator[str]:
    if obstacle := describe_obstacle(sid, service["node"], service["found"]):
        yield from filter(None, (obstacle, service["problem"]))
    elif service["problem"]:
        yield f"{service['problem']}; see `hacore logs {sid}` and `hacore why waiting {sid}`"
    elif service["start_order"]:
        yield service["start_order"]
    elif later := service["returns_to"]:
        yield f"{sid} returns to {later} when {later} has been online for a while, because it has failed recently"
    if service["restart"] == "needed" and not service["conflict"]:
        yield f"{sid} still runs with its old configuration; run `hacore restart {sid}`"


def _error_warnings(sid: str, service: Mapping[str, Any]) -> Iterator[str]:
    advice = f"fix the cause (`hacore why waiting {sid}`), then run"
    if service["requested"] == "disabled":
        yield f"{sid} is in error and could not be stopped; {advice} `hacore set {sid} --state stopped`"
    else:
        yield f"{sid} is in error and not managed; {advice} `hacore set {sid} --state disabled`"
    if target := service["target"]:
        yield (
            f"{sid} may run on {service['node']} or {target}, because its node was changed during a live move; "
            "both nodes guard it until it leaves the state error"
        )


def _departure_warnings(sid: str, service: Mapping[str, Any], report: Mapping[str, Any]) -> Iterator[str]:
    """Yield the maintenance that waits for the service, and why its stop or move has failed."""
    node, state = service["node"], service["state"]
    if state not in {"started", "error", "migrate", "relocate"}:
        return
    if report["nodes"].get(node, {}).get("state") == "maintenance":
        yield f"the maintenance of {node} waits for {sid} to leave; see `hacore why waiting {sid}`"
    if state != "started" and service["last_failure"] and not service["problem"]:
        yield f"last failure of {sid} on {node}: {service['last_failure']}"


# --------------------------------------------------------------------------------------------------------- as text


def format_report(report: Mapping[str, Any]) -> list[str]:
    """Format the report as text. Each line begins with the kind of its subject.

    Outdated states are announced first, and shown in the past tense.
    """
    master, local_cluster = report["master"], report["local_cluster"]
    outdated, was = report["outdated"], "was " if report["outdated"] else ""
    head = [("store", f"answered, revision {report['revision']}")]
    if local_cluster and local_cluster["power"]:
        off = sorted(node for node, power in local_cluster["power"].items() if power == "off")
        head.append(("local", "running" + f", off: {', '.join(off)}" * bool(off)))
    head.append(("master", f"{was}{master['node']}, token {master['token']}" if master["node"] else "none"))
    if report["disarm"] is not None:
        head.append(("disarm", f"{report['disarm']['state']}, mode {report['disarm']['mode']}"))
    unread = any(it["document"] == RESOURCES and it["blocks"] for it in report["invalid"])
    commands = [("command", f"{command['id']}: {command['text']}") for command in report["commands"]]
    return [
        *format_columns(("warning", reason) for reason in outdated),
        *format_columns(head),
        *format_columns(_node_line(node, it, was) for node, it in report["nodes"].items()),
        *format_columns(_service_line(sid, it, was, is_read=not unread) for sid, it in report["services"].items()),
        *format_columns(line for sid, it in report["services"].items() for line in _member_lines(sid, it)),
        *format_columns(commands),
        *format_columns(_refusal_line(it) for it in report["refusals"]),
        *format_columns(("warning", sentence) for sentence in report["warnings"][len(outdated) :]),
    ]


def _member_lines(sid: str, report: Mapping[str, Any]) -> Iterator[tuple[str, ...]]:
    for number, member in enumerate(report["members"], 1):
        exits = f"unexpected exits: {member['exits']}" if member["exits"] else ""
        yield "member", member["id"], f"{number} of {len(report['members'])} in {sid}", exits


def _refusal_line(refusal: Mapping[str, Any]) -> tuple[str, ...]:
    at_s = refusal.get("queued_at_s")
    age = "" if at_s is None else f"{format_age(max(0.0, time_of_day_s() - at_s))} ago"
    return "refused", f"{refusal['id']}: {refusal['text']}", refusal["reason"], age


def _node_line(node: str, report: Mapping[str, Any], was: str) -> tuple[str, ...]:
    lrm, lock = report["lrm"], report["lock"]
    lrm_was = "was " if report["state"] in {"unknown", "fence", "gone"} else ""
    held = {None: "free", FENCING_OWNER: "held for fencing"}.get(lock["owner"], f"held by {lock['owner']}")
    return (
        "node",
        node,
        (was + report["state"] if report["state"] else "not seen yet")
        + (", maintenance requested" if report["maintenance_requested"] else ""),
        f"lrm {lrm_was}{lrm['mode'] or 'no mode'}" if lrm else "lrm not seen yet",
        f"lock {held}, token {lock['token']}",
        f"heartbeat {report['heartbeat']}"
        + ("" if report["last_seen_s"] is None else f", {format_age(report['last_seen_s'])} ago"),
    )


def _service_line(sid: str, report: Mapping[str, Any], was: str, *, is_read: bool) -> tuple[str, ...]:
    """Return the columns for a service. ``is_read``: whether the configurations of services can be read."""
    absent = "nothing: removed" if is_read and report["state"] != UNREADABLE else "unknown"
    return (
        "service",
        sid,
        (was + report["state"] if report["state"] else "ignored" if report["requested"] == "ignored" else "new")
        + (", running" if report["running"] else ""),
        report["node"] + (f" -> {report['target']}" if report["target"] else ""),
        f"requested {report['requested'] or absent}",
        f"failed on {', '.join(report['failed_nodes'])}" if report["failed_nodes"] else "",
        f"unexpected exits: {report['exits']}" if report["exits"] else "",
        PENDING_RESTARTS[report["restart"]],
    )
