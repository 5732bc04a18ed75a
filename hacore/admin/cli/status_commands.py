"""The commands that show the present state: ``status``, ``doctor``, ``metrics`` and ``web``."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, suppress
from datetime import UTC, datetime
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path

import click
from msgspec import to_builtins

from hacore.admin.api.node_queries import PeerStatus, ask_peers, get_outage_warning
from hacore.admin.api.status_reader import ClusterStatus, StatusReader, connect_reader, diagnose_outage
from hacore.admin.cli.options import EXISTING_FILE, json_option, needs_extra, open_listener
from hacore.admin.cli.output import format_columns, print_answer, print_json, print_lines
from hacore.admin.explain.cluster_view import NodeStatus, PartStatus, ReplicaStatus, ServiceStatus
from hacore.admin.explain.codes import Condition, Severity, format_age
from hacore.admin.explain.timer_status import TimerStatus
from hacore.core.documents.schema import RESOURCES, UNREADABLE, Refusal
from hacore.core.documents.timer_records import SKIPPED, SUCCESS, UNKNOWN
from hacore.core.protocol.locks import FENCING_OWNER
from hacore.linux.clock import time_of_day_s
from hacore.node.stores import StoreError

STATUS_HELP = """Show the state of the cluster: a consistent snapshot of its store.

\b
  store      the revision of the last transaction
  local      a cluster of `hacore local up`: whether it runs, and nodes that are powered off
  master     the owner of the manager lock, and its fencing token, which increases with each new master
  node       its state, the mode of its LRM, the owner and token of its lock, and the revision and age of
             its heartbeat, which is written in each round while the node is alive; the states of its checks
  service    its state, node, target node and requested state, its health or why it is not monitored,
             nodes on which it failed to start, how often it has exited unexpectedly, and whether
             changes of its configuration wait for `hacore restart`. A started service is running only while
             its node has seen it run lately; otherwise it is down, or unknown
  member     the place of a member in its group, its state and its health; left out if all members run and are healthy
  replica    replicated data on one node: whether it is current or outdated, its role and its link
  timer      the result of its last run, on whichever node, and its next run
  command    a queued command that no master has processed yet
  refused    a recent command that the master refused, the reason, and its age
  disarm     whether the watchdogs are released, or about to be
  warning    a condition that may need your attention; --json adds its code, see docs/codes.md

Only an active master keeps the states of nodes and services up to date. This command therefore asks the master to renew
its lock, and waits for that renewal. If no master does, the first line says so, with the age of the states,
and these are shown as "was online" or "was started". A node that has just failed is shown as online until its heartbeat
times out; see `hacore cluster timing`.

If the store does not answer, the nodes are asked directly whose leases they extend, and the exit code is 1.
Each etcd member is checked, too, to tell a wrong clock, lost large packets and a member that is down apart.

\b
Examples:
  hacore status
  hacore status --watch
  hacore status --json | jq -r '.services[] | select(.state == "error")'
  hacore status --json | jq -e .master.active       exit code 0 if a master is active
"""

REFRESH_INTERVAL_S = 1.0
PENDING_RESTARTS = {None: "", "needed": "changes wait for a restart", "requested": "restart requested"}


@click.command(help=STATUS_HELP)
@click.option("--watch", is_flag=True, help="Refresh every second, until Ctrl-C.")
@json_option
@click.pass_obj
def status(directory: Path, *, watch: bool, as_json: bool) -> None:
    if watch and as_json:
        raise click.UsageError("--watch and --json exclude each other")
    with connect_reader(directory) as store:
        reader = StatusReader(directory, store)
        if watch:
            _watch(directory, reader)
            return
        try:
            current = reader.read()
        except StoreError:
            _print_outage(directory, as_json=as_json)
            raise
    if as_json:
        print_json({"directory": str(directory), **current.to_json()})
    else:
        print_lines(_format_status(current))


def _print_outage(directory: Path, *, as_json: bool) -> None:
    peers, conditions = ask_peers(directory), diagnose_outage(directory)
    if not (peers or conditions):
        return
    if as_json:
        print_json(to_builtins({"directory": str(directory), "revision": None, "peers": peers, "warnings": conditions}))
    else:
        print_lines(_format_outage(directory, peers, conditions))


def _watch(directory: Path, reader: StatusReader) -> None:
    with suppress(KeyboardInterrupt):
        while True:
            try:
                lines = _format_status(reader.read())
            except StoreError as problem:  # the next attempt may succeed
                lines = [*_format_outage(directory, ask_peers(directory), diagnose_outage(directory)), str(problem)]
            click.clear()
            print_lines(lines)
            time.sleep(REFRESH_INTERVAL_S)


def _format_outage(directory: Path, peers: Mapping[str, PeerStatus], conditions: Iterable[Condition]) -> list[str]:
    """Return the lines that are shown while the store does not answer."""
    causes = format_columns(("warning", condition.text) for condition in conditions)
    if not peers:
        return causes
    rows = []
    for node, peer in peers.items():
        reach = "reachable" if peer.addresses else "unreachable"
        extenders = ", ".join(peer.extended_by)
        if extenders:
            lease = f"lease extended by {extenders}"
        else:  # a node that reaches the store needs no extension
            lease = "no extension of its lease seen; its services may be running"
        rows.append(("node", node, reach, lease))
    return [*format_columns([("warning", get_outage_warning(directory))]), *format_columns(rows), *causes]


def _format_status(status: ClusterStatus) -> list[str]:
    """Format the status as text. Each line begins with the kind of its subject.

    Outdated states are announced first, and shown in the past tense.
    """
    master, local_cluster = status.master, status.local_cluster
    outdated = status.outdated
    was = "was " if outdated else ""
    head = [("store", f"answered, revision {status.revision}")]
    if local_cluster and local_cluster.power:
        off = sorted(node for node, power in local_cluster.power.items() if power == "off")
        head.append(("local", f"running, off: {', '.join(off)}" if off else "running"))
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
        *format_columns(map(_timer_line, status.timers)),
        *format_columns(commands),
        *format_columns(_refusal_line(refusal) for refusal in status.refusals),
        *format_columns(("warning", warning.text) for warning in status.warnings[len(outdated) :]),
    ]


def _member_lines(sid: str, service: ServiceStatus, was: str) -> Iterator[tuple[str, ...]]:
    """Yield a line per member, unless the line of the group states the same of all."""
    if service.state == "stopped" or all(map(_is_healthy, service.members)):
        return
    for number, member in enumerate(service.members, 1):
        exits = f"unexpected exits: {member.exits}" if member.exits else ""
        place = f"{number} of {len(service.members)} in {sid}"
        yield "member", member.id, place, was + member.state, _format_health(member, was), exits


def _is_healthy(member: PartStatus) -> bool:
    return member.state == "running" and member.health in {None, "healthy"}


def _format_exits(service: ServiceStatus) -> str:
    """Return the exits of the service, and those of its members."""
    counts = [str(service.exits)] if service.exits else []
    counts += (f"{member.exits} of {member.id}" for member in service.members if member.exits)
    return f"unexpected exits: {', '.join(counts)}" if counts else ""


def _replica_line(replica: ReplicaStatus) -> tuple[str, ...]:
    line = ("replica", replica.name, replica.node, "current" if replica.is_current else "outdated")
    if (device := replica.device) is None:
        return *line, "not reported", "", ""
    role = "primary" if device.is_primary else "secondary"
    link = device.link.replace("_", " ")
    if device.synced_percent is not None:
        link += f", {device.synced_percent} %"
    suspended = "I/O suspended" if device.is_suspended else ""
    return *line, role, link, suspended


def _timer_line(timer: TimerStatus) -> tuple[str, ...]:
    last, outlook = "no run has ended yet", f"no next run: {timer.state}"
    if run := timer.last_run:
        result = run.result if run.result in {SUCCESS, SKIPPED, UNKNOWN} else f"failed ({run.result})"
        last = f"last run {_format_time(run.began_at_s)} on {run.node}: {result}"
    if timer.running_since_s:
        outlook = f"running since {_format_time(timer.running_since_s)}"
    elif timer.next_run_at_s:
        outlook = f"next run {_format_time(timer.next_run_at_s)}"
    elif timer.state == "unknown":
        outlook = "next run unknown"
    return "timer", timer.id, last, outlook


def _format_time(at_s: float) -> str:
    return f"{datetime.fromtimestamp(at_s, UTC).astimezone():%Y-%m-%d %H:%M:%S}"


def _format_health(checked: ServiceStatus | PartStatus, was: str) -> str:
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
    state = was + node.state if node.state else "not seen yet"
    if node.maintenance_requested:
        state += ", maintenance requested"
    lock = node.lock
    held = {None: "free", FENCING_OWNER: "held for fencing"}.get(lock.owner, f"held by {lock.owner}")
    heartbeat = f"heartbeat {node.heartbeat}"
    if node.last_seen_s is not None:
        heartbeat += f", {format_age(node.last_seen_s)} ago"
    checks = ", ".join(f"check {check} {result.state}" for check, result in node.checks.items())
    return "node", name, state, _format_lrm(node), f"lock {held}, token {lock.token}", heartbeat, checks


def _format_lrm(node: NodeStatus) -> str:
    if not node.lrm:  # an LRM publishes its mode when it gets work
        return "lrm idle" if node.state == "online" else "lrm not seen yet"
    was = "was " if node.state in {"unknown", "fence", "gone"} else ""
    mode = node.lrm.mode or "no mode"
    return f"lrm {was}{mode}"


def _format_service_state(service: ServiceStatus, was: str) -> str:
    without_record = "ignored" if service.requested == "ignored" else "new"
    words = [was + service.state if service.state else without_record]
    if service.observed:
        words.append(service.observed)
    if service.busy:
        words.append(f"busy: {service.busy.operation}")
    return ", ".join(words)


def _service_line(sid: str, service: ServiceStatus, was: str, *, is_read: bool) -> tuple[str, ...]:
    """Return the columns for a service. ``is_read``: whether the configurations of services can be read."""
    absent = "nothing: removed" if is_read and service.state != UNREADABLE else "unknown"
    requested = service.requested or absent
    return (
        "service",
        sid,
        _format_service_state(service, was),
        f"{service.node} -> {service.target}" if service.target else service.node,
        f"requested {requested}",
        _format_monitoring(service, was),
        f"failed on {', '.join(service.failed_nodes)}" if service.failed_nodes else "",
        _format_exits(service),
        PENDING_RESTARTS[service.restart],
        f"to abort: hacore move {sid} --cancel" if service.state == "migrate" else "",
    )


DOCTOR_HELP = """Check whether this machine is ready to be a node, and how to fix it if not.

Shows the warnings of `hacore status`, and the problems of this machine: its configuration and permissions, the store's
encryption and write latency, etcd's quota and compaction, corosync's timeouts, the watchdog, the clock, control groups,
the systemd unit, services and shared volumes that something else would start, the fence devices, and whether the other
nodes answer.
Nothing is started, stopped or changed, except for a temporary document that measures the store's latency.

Run this as root on every node, before its first start and after every change. docs/codes.md explains the codes.

\b
Exit codes: 0 no check failed (there may be warnings); 1 at least one failed; 2 usage error.
"""


@click.command(help=DOCTOR_HELP)
@json_option
@click.pass_context
def doctor(ctx: click.Context, as_json: bool) -> None:
    from hacore.admin.api.doctor import run_checks

    levels = [("fail" if it.code.severity is Severity.FAILURE else "warn", it) for it in run_checks(ctx.obj)]
    answer = [{"level": level, **to_builtins(condition)} for level, condition in levels]
    lines = format_columns((level, condition.code, condition.text) for level, condition in levels)
    print_answer(answer, lines or ["no problems found"], as_json)
    ctx.exit(1 if any(level == "fail" for level, _ in levels) else 0)


METRICS_HELP = """Print metrics of the cluster and of this machine for Prometheus. Needs the extra `metrics`.

--listen serves them at http://ADDRESS:PORT/metrics, at most a few seconds old. Every client can read them, and they
name all nodes and services. Without ADDRESS, only this machine can connect.

If the store does not answer, hacore_store_up is 0 and the metrics of the cluster are missing. If no master renews its
lock, hacore_master is 0 for every node, and the states of nodes and services are missing, because only a master keeps
them up to date: alert on max(hacore_master) == 0.

A node is dead if its heartbeat does not change: changes(hacore_heartbeat_revision[5m]) == 0. A lock's token grows
whenever the lock is taken: increase(hacore_lock_token[1h]) counts takeovers, restarts included.
"""


@click.command(help=METRICS_HELP)
@click.option("--listen", metavar="[ADDRESS:]PORT", help="Serve metrics until Ctrl-C; 0.0.0.0:PORT: on all addresses.")
@click.pass_obj
def metrics(directory: Path, listen: str | None) -> None:
    import asyncio

    with needs_extra("metrics"):
        from prometheus_client import generate_latest

    from hacore.admin.api.metrics import ClusterCollector
    from hacore.admin.api.status_reader import ClusterMonitor
    from hacore.admin.web.metrics_server import MetricsServer

    with closing(ClusterMonitor(directory)) as monitor:
        collector = ClusterCollector(monitor, _report)
        if listen is None:
            click.echo(generate_latest(collector), nl=False)
            return
        with open_listener(listen) as listener:
            host, port, *_ = listener.getsockname()
            click.echo(f"serving metrics on {host} port {port}", err=True)
            asyncio.run(MetricsServer(collector, _report).run(listener))


def _report(problem: str) -> None:
    click.echo(f"hacore: {problem}", err=True)


WEB_HELP = """Serve a read-only status page, until Ctrl-C. Needs the extra `web`.

The page shows nodes and services, what they wait for, and the recent history.

By default only this machine can connect. Any other address needs --cert and --password-file, or --proxy. See
docs/web.md.

\b
Examples:
  hacore web                                    http://127.0.0.1:9652/
  hacore web --listen 10.0.0.1:9652 --cert web.crt --key web.key --password-file web-password
  hacore web --listen 10.0.0.1:9652 --proxy 10.0.0.9 --host ha.example.org
"""


@click.command(help=WEB_HELP)
@click.option("--listen", default="127.0.0.1:9652", show_default=True, metavar="[ADDRESS:]PORT", help="Where to serve.")
@click.option("--cert", type=EXISTING_FILE, help="Use TLS, with this certificate chain (PEM).")
@click.option("--key", type=EXISTING_FILE, help="The private key, unless --cert contains it.")
@click.option("--password-file", type=EXISTING_FILE, help="Ask for the password in FILE; any user name is accepted.")
@click.option(
    "--proxy",
    "proxies",
    multiple=True,
    type=ip_network,
    metavar="ADDRESS",
    help="Answer only this proxy, which provides TLS and authentication; may be repeated.",
)
@click.option("--host", "hosts", multiple=True, metavar="NAME", help="Also accept this host name; may be repeated.")
@click.pass_obj
def web(
    directory: Path,
    *,
    listen: str,
    cert: Path | None,
    key: Path | None,
    password_file: Path | None,
    proxies: tuple[IPv4Network | IPv6Network, ...],
    hosts: tuple[str, ...],
) -> None:
    from hacore.admin.web import Access, read_password

    with needs_extra("web"):
        from hacore.admin.web.status_page import PageData, create_server
    if key and not cert:
        raise click.UsageError("--key needs --cert")
    access = Access(read_password(password_file) if password_file else "", bool(cert), proxies, hosts)
    server = create_server(PageData(directory), access, cert, key)
    with open_listener(listen) as listener, suppress(KeyboardInterrupt):
        host, port, *_ = listener.getsockname()
        if not ip_address(host).is_loopback and not access.can_leave_loopback:
            raise click.UsageError(f"other machines can reach {listen}; add --cert and --password-file, or --proxy")
        scheme = "https" if cert else "http"
        url_host = f"[{host}]" if ":" in host else host
        click.echo(f"serving {scheme}://{url_host}:{port}/")
        server.run([listener])
