"""``hacore status``: master, nodes, services and warnings."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import click
from msgspec import to_builtins

from hacore.api.cluster import Cluster
from hacore.api.peers import OUTAGE_WARNING, PeerStatus, ask_peers
from hacore.api.status import ClusterStatus, MemberStatus, NodeStatus, ReplicaStatus, ServiceStatus
from hacore.api.status_warnings import format_age
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_json
from hacore.documents.schema import RESOURCES, UNREADABLE, Refusal
from hacore.drivers.stores import StoreError
from hacore.linux.clock import time_of_day_s
from hacore.protocol.locks import FENCING_OWNER

HELP = """Show the state of the cluster: a consistent snapshot of its store.

\b
  store      the revision of the last transaction
  local      a cluster of `hacore local up`: whether it runs, and nodes that are powered off
  master     the owner of the manager lock, and its fencing token, which increases with each new master
  node       its state, the mode of its LRM, the owner and token of its lock, and the revision and age of
             its heartbeat, which is written in each round while the node is alive; the states of its checks
  service    its state, node, target node and requested state, its health or why it is not monitored,
             nodes on which it failed to start, how often it has exited unexpectedly, and whether
             changes of its configuration wait for `hacore restart`
  member     the place of a member in its group, its state and its health
  replica    replicated data on one node: whether it is current or outdated, its role and its link
  command    a queued command that no master has processed yet
  refused    a recent command that the master refused, the reason, and its age
  disarm     whether the watchdogs are released, or about to be
  warning    a condition that may need your attention; --json adds its code, see docs/codes.md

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
PENDING_RESTARTS = {None: "", "needed": "changes wait for a restart", "requested": "restart requested"}


@click.command(help=HELP, short_help="Show master, nodes, services and warnings.")
@click.option("--watch", is_flag=True, help="Refresh every second, until Ctrl-C.")
@json_option
@click.pass_obj
def status(directory: Path, *, watch: bool, as_json: bool) -> None:
    if watch and as_json:
        raise click.UsageError("--watch and --json exclude each other")
    with Cluster.open(directory) as cluster:
        if watch:
            _watch(cluster)
            return
        try:
            current = cluster.status()
        except StoreError:
            peers = ask_peers(directory)
            if peers and as_json:
                print_json({"directory": str(directory), "revision": None, "peers": to_builtins(peers)})
            elif peers:
                click.echo("\n".join(_format_outage(peers)))
            raise
    if as_json:
        print_json({"directory": str(directory), **current.to_json()})
    else:
        click.echo("\n".join(_format_status(current)))


def _watch(cluster: Cluster) -> None:
    with suppress(KeyboardInterrupt):
        while True:
            try:
                lines = _format_status(cluster.status())
            except StoreError as problem:  # the next attempt may succeed
                lines = [*_format_outage(ask_peers(cluster.directory)), str(problem)]
            click.clear()
            click.echo("\n".join(lines))
            time.sleep(REFRESH_INTERVAL_S)


def _format_outage(peers: Mapping[str, PeerStatus]) -> list[str]:
    """Return the lines that are shown while the store does not answer."""
    nodes = (
        (
            *("node", node, "reachable" if peer.addresses else "unreachable"),
            f"lease extended by {', '.join(peer.extended_by)}"
            if peer.extended_by
            else "no lease: no guarded service runs",
        )
        for node, peer in peers.items()
    )
    return [*format_columns([("warning", OUTAGE_WARNING)]), *format_columns(nodes)] if peers else []


def _format_status(status: ClusterStatus) -> list[str]:
    """Format the status as text. Each line begins with the kind of its subject.

    Outdated states are announced first, and shown in the past tense.
    """
    master, local_cluster = status.master, status.local_cluster
    outdated, was = status.outdated, "was " if status.outdated else ""
    head = [("store", f"answered, revision {status.revision}")]
    if local_cluster and local_cluster.power:
        off = sorted(node for node, power in local_cluster.power.items() if power == "off")
        head.append(("local", "running" + f", off: {', '.join(off)}" * bool(off)))
    no_master = "none" if status.needs_master else "none needed without services"
    head.append(("master", f"{was}{master.node}, token {master.token}" if master.node else no_master))
    if status.disarm is not None:
        head.append(("disarm", f"{status.disarm.state}, mode {status.disarm.mode}"))
    unread = any(part.document == RESOURCES and part.blocks for part in status.invalid)
    services = status.services.items()
    commands = [("command", f"{command.id}: {command.text}") for command in status.commands]
    return [
        *format_columns(("warning", warning.text) for warning in outdated),
        *format_columns(head),
        *format_columns(_node_line(name, node, was) for name, node in status.nodes.items()),
        *format_columns(_service_line(sid, service, was, is_read=not unread) for sid, service in services),
        *format_columns(line for sid, service in services for line in _member_lines(sid, service, was)),
        *format_columns(map(_replica_line, status.replicas)),
        *format_columns(commands),
        *format_columns(_refusal_line(refusal) for refusal in status.refusals),
        *format_columns(("warning", warning.text) for warning in status.warnings[len(outdated) :]),
    ]


def _member_lines(sid: str, service: ServiceStatus, was: str) -> Iterator[tuple[str, ...]]:
    for number, member in enumerate(service.members, 1):
        exits = f"unexpected exits: {member.exits}" if member.exits else ""
        place = f"{number} of {len(service.members)} in {sid}"
        yield "member", member.id, place, was + member.state, _format_health(member, was), exits


def _replica_line(replica: ReplicaStatus) -> tuple[str, ...]:
    line = ("replica", replica.name, replica.node, "current" if replica.is_current else "outdated")
    if (device := replica.device) is None:
        return *line, "not reported", "", ""
    link = device.link.replace("_", " ") + ("" if device.synced_percent is None else f", {device.synced_percent} %")
    return *line, "primary" if device.is_primary else "secondary", link, "I/O suspended" * device.is_suspended


def _format_health(checked: ServiceStatus | MemberStatus, was: str) -> str:
    state = "health unknown" if checked.health == "unknown" else checked.health
    return was + ": ".join(filter(None, (state, checked.health_reason))) if state else ""


def _format_monitoring(service: ServiceStatus, was: str) -> str:
    if service.unmonitored:
        return f"not monitored: {service.unmonitored}"
    absent = "health not reported" if service.has_health_check else "no health check"
    return _format_health(service, was) or (absent if service.running else "")


def _refusal_line(refusal: Refusal) -> tuple[str, ...]:
    at_s = refusal.queued_at_s
    age = "" if at_s is None else f"{format_age(max(0.0, time_of_day_s() - at_s))} ago"
    return "refused", f"{refusal.id}: {refusal.text}", refusal.reason, age


def _node_line(name: str, node: NodeStatus, was: str) -> tuple[str, ...]:
    lrm, lock = node.lrm, node.lock
    no_lrm = "lrm idle" if node.state == "online" else "lrm not seen yet"  # it publishes its mode when it gets work
    lrm_was = "was " if node.state in {"unknown", "fence", "gone"} else ""
    held = {None: "free", FENCING_OWNER: "held for fencing"}.get(lock.owner, f"held by {lock.owner}")
    return (
        "node",
        name,
        (was + node.state if node.state else "not seen yet")
        + (", maintenance requested" if node.maintenance_requested else ""),
        f"lrm {lrm_was}{lrm.mode or 'no mode'}" if lrm else no_lrm,
        f"lock {held}, token {lock.token}",
        f"heartbeat {node.heartbeat}" + ("" if node.last_seen_s is None else f", {format_age(node.last_seen_s)} ago"),
        ", ".join(f"check {check} {result.state}" for check, result in node.checks.items()),
    )


def _service_line(sid: str, service: ServiceStatus, was: str, *, is_read: bool) -> tuple[str, ...]:
    """Return the columns for a service. ``is_read``: whether the configurations of services can be read."""
    absent = "nothing: removed" if is_read and service.state != UNREADABLE else "unknown"
    return (
        "service",
        sid,
        (was + service.state if service.state else "ignored" if service.requested == "ignored" else "new")
        + (", running" if service.running else "")
        + (f", busy: {service.busy.operation}" if service.busy else ""),
        service.node + (f" -> {service.target}" if service.target else ""),
        f"requested {service.requested or absent}",
        _format_monitoring(service, was),
        f"failed on {', '.join(service.failed_nodes)}" if service.failed_nodes else "",
        f"unexpected exits: {service.exits}" if service.exits else "",
        PENDING_RESTARTS[service.restart],
    )
