"""The commands that show the present state: ``status``, ``doctor``, ``metrics`` and ``web``."""

from __future__ import annotations

import sys
import textwrap
import time
from contextlib import closing, suppress
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import click
from msgspec.structs import asdict

from hacore.admin.api.status_reader import StatusReader, build_status, connect_reader
from hacore.admin.cli.completion import OptionalService
from hacore.admin.cli.json_output import is_json, set_answer, without_json
from hacore.admin.cli.options import EXISTING_FILE, Directory, as_type, needs_extra, open_listener
from hacore.admin.cli.output import format_finding, get_width, print_answer, wrap
from hacore.admin.cli.parameters import command, option
from hacore.admin.cli.status_text import (
    PLUGIN_LEVELS,
    format_outage,
    format_service,
    format_status,
    judge_for_plugin,
    select_problems,
)
from hacore.admin.cli.terminal import clear_screen
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.errors import HacoreError, NotFoundError
from hacore.core.findings.codes import Finding
from hacore.core.findings.traits import Severity, Subject
from hacore.node.history.cluster_history import ClusterHistory
from hacore.node.history.history_store import read_history
from hacore.node.stores import StoreError

if TYPE_CHECKING:
    from hacore.admin.api.store_outage import StoreOutage

REFRESH_INTERVAL_S = 1.0


@command
def status(
    directory: Directory,
    sid: OptionalService,
    *,
    watch: bool = option("Refresh every second, until Ctrl-C."),
    check: bool = option("Print one line, and exit as a monitoring plug-in."),
    verbose: bool = option("Add the protocol's states, locks and tokens.", "-v", "--verbose"),
) -> None:
    """Show which services run where, whether the cluster can lose a node, and what is wrong. With SERVICE, show that
    service in detail.

    \b
    Examples:
      hacore status
      hacore status unit:nginx
      hacore status --json | jq '.services[] | select(.state == "failed")'

    \b
    A service is:
      running    seen running lately, and not unhealthy
      starting   being started, or before its first successful health check
      stopping   being stopped
      stopped    not running, as requested
      moving     on its way to another node
      waiting    unable to start yet: it needs another service, or a node
      FAILED     crashed, unhealthy, or impossible to start or to stop
      unknown    without recent evidence, so it may or may not run
      unmanaged  left alone, on request or while the cluster is paused

    Each problem has one cause, and the worst is first. It is CRITICAL if a service cannot work, and else a WARNING.

    SINCE comes from the history, and is "-" if the history does not show it. A node that has just failed is online
    until its timeout has passed; see `hacore cluster timing`. If the store does not answer, the nodes are asked
    directly, and the exit code is 1.

    \b
    Exit codes of --check, as for monitoring plug-ins:
      0  all is well
      1  there is a warning, or a failover is not assured
      2  a service is down or may be, runs twice, or nothing would be recovered
      3  the status cannot be read
    """
    if [watch, check, is_json()].count(True) > 1:
        raise click.UsageError("--watch, --check and --json exclude each other")
    if check:
        sys.exit(_check(directory, sid))
    with connect_reader(directory) as store:
        reader = StatusReader(directory, store)
        if watch:
            _watch(directory, reader, sid, verbose)
            return
        try:
            if is_json():
                set_answer({"directory": str(directory), **_build_report(reader, sid)})
            else:
                click.echo(_build_text(reader, sid, verbose))
        except StoreError:
            _print_outage(directory)
            raise


def _read_view(reader: StatusReader, sid: str | None) -> ClusterView:
    """Return the view. Raises StoreError, and NotFoundError if it lacks the service."""
    view = reader.read_view()
    if sid and sid not in view.services:
        from hacore.admin.explain.why import advise_name

        raise NotFoundError(f"{sid} is a node; run `hacore why {sid}`" if sid in view.nodes else advise_name(view, sid))
    return view


def _build_report(reader: StatusReader, sid: str | None) -> dict[str, object]:
    current = build_status(_read_view(reader, sid))
    report = current.to_json()
    if sid:
        warnings = [it for it in current.warnings if it.code.subject is not Subject.SERVICE or it.subject == sid]
        problems = select_problems(current, sid)
        report |= {"services": {sid: report["services"][sid]}, "warnings": warnings, "problems": problems}
    return report


def _build_text(reader: StatusReader, sid: str | None, verbose: bool) -> str:
    view, history = _read_view(reader, sid), ClusterHistory()
    with suppress(StoreError):  # the history only adds the times
        history = read_history(reader.store)
    return format_service(view, history, sid, verbose) if sid else format_status(view, history, verbose)


def _check(directory: Path, sid: str | None) -> int:
    """Print the line of a monitoring plug-in, and return its exit code."""
    try:
        with connect_reader(directory) as store:
            level, reason = judge_for_plugin(build_status(_read_view(StatusReader(directory, store), sid)), sid)
    except (HacoreError, OSError) as problem:
        level, reason = "UNKNOWN", str(problem)
    click.echo(textwrap.shorten(f"HACORE {level} - {reason}", get_width(), placeholder=" ..."))
    return PLUGIN_LEVELS.index(level)


def _diagnose_outage(directory: Path) -> StoreOutage:
    from hacore.admin.api.store_outage import diagnose_outage

    return diagnose_outage(directory)


def _print_outage(directory: Path) -> None:
    outage = _diagnose_outage(directory)
    if not (outage.peers or outage.warnings):
        return
    if is_json():
        findings = {"peers": outage.peers, "warnings": outage.warnings, "problems": [outage.problem]}
        set_answer({"directory": str(directory), "revision": None, **findings})
    else:
        click.echo(format_outage(outage) + "\n")


def _watch(directory: Path, reader: StatusReader, sid: str | None, verbose: bool) -> None:
    with suppress(KeyboardInterrupt):
        while True:
            try:
                text = _build_text(reader, sid, verbose)
            except StoreError as problem:  # the next attempt may succeed
                text = f"{format_outage(_diagnose_outage(directory))}\n\n{wrap(str(problem))}"
            clear_screen()
            click.echo(text)
            time.sleep(REFRESH_INTERVAL_S)


class DoctorFinding(Finding, frozen=True, kw_only=True):
    """An entry of ``hacore doctor --json``."""

    level: Literal["fail", "warn"]


def _find_level(finding: Finding) -> Literal["fail", "warn"]:
    return "fail" if finding.code.severity is Severity.FAILURE else "warn"


@command
def doctor(directory: Directory) -> None:
    """Check whether this machine is ready to be a node, and how to fix it if not.

    \b
    Example:
      hacore doctor

    Shows the warnings of `hacore status`, and the problems of this machine: its configuration and permissions, the
    store's encryption and write latency, etcd's quota and compaction, corosync's timeouts, the watchdog, the clock,
    control groups, the systemd unit, services and shared volumes that something else would start, the fence devices,
    and whether the other nodes answer. Nothing is started, stopped or changed, except for a temporary document that
    measures the store's latency.

    Run this as root on every node, before its first start and after every change. docs/reference/codes.md explains the
    codes.

    Exit codes: 0 no check failed (there may be warnings); 1 at least one failed; 2 usage error.
    """
    from hacore.admin.api.doctor import run_checks

    levels = [(_find_level(finding), finding) for finding in run_checks(directory)]
    answer = [DoctorFinding(level=level, **asdict(finding)) for level, finding in levels]
    failures = [level for level, _ in levels].count("fail")
    lines = [f"Failures: {failures}. Warnings: {len(levels) - failures}." if levels else "No problems found."]
    for level, finding in sorted(levels, key=lambda it: it[0]):
        lines += "", *format_finding(finding, f"{level.upper()} [{finding.code}] ")
    print_answer(answer, lines)
    sys.exit(1 if failures else 0)


@without_json
@command
def metrics(
    directory: Directory,
    *,
    listen: str | None = option(
        "Serve metrics until Ctrl-C; 0.0.0.0:PORT: on all addresses.", metavar="[ADDRESS:]PORT"
    ),
) -> None:
    """Print metrics of the cluster and of this machine for Prometheus. Needs the extra `metrics`.

    \b
    Examples:
      hacore cluster metrics
      hacore cluster metrics --listen 10.0.0.1:9650

    --listen serves them at http://ADDRESS:PORT/metrics, at most a few seconds old. Every client can read them, and they
    name all nodes and services. Without ADDRESS, only this machine can connect.

    If the store does not answer, hacore_store_up is 0 and the metrics of the cluster are missing. Each metric is
    explained in docs/reference/metrics.md, and hacore ships alert rules for them: see docs/operate.md#monitoring.
    """
    with needs_extra("metrics"):
        from prometheus_client import generate_latest

    from hacore.admin.api.metrics import ClusterCollector
    from hacore.admin.api.status_reader import ClusterMonitor

    with closing(ClusterMonitor(directory)) as monitor:
        collector = ClusterCollector(monitor, _report)
        if listen is None:
            click.echo(generate_latest(collector), nl=False)
            return
        with needs_extra("metrics"):
            from hacore.admin.web.http_server import create_http_server
            from hacore.admin.web.metrics_page import create_metrics_app
        server = create_http_server(create_metrics_app(collector, _report))
        with open_listener(listen) as listener:
            host, port, *_ = listener.getsockname()
            click.echo(f"serving metrics on {host} port {port}", err=True)
            server.run([listener])


def _report(problem: str) -> None:
    click.echo(f"hacore: {problem}", err=True)


@without_json
@command
def web(
    directory: Directory,
    *,
    listen: str = option("Where to serve.", default="127.0.0.1:9652", metavar="[ADDRESS:]PORT"),
    cert: Path | None = option("Use TLS, with this certificate chain (PEM).", type=EXISTING_FILE),
    key: Path | None = option("The private key, unless --cert contains it.", type=EXISTING_FILE),
    password_file: Path | None = option("Ask for the password in FILE; any user name is accepted.", type=EXISTING_FILE),
    proxies: tuple[IPv4Network | IPv6Network, ...] = option(
        "Answer only this proxy, which provides TLS and authentication; may be repeated.",
        "--proxy",
        type=as_type(ip_network),
        metavar="ADDRESS",
    ),
    hosts: tuple[str, ...] = option("Also accept this host name; may be repeated.", "--host", metavar="NAME"),
) -> None:
    """Serve a read-only status page, until Ctrl-C. Needs the extra `web`.

    \b
    Examples:
      hacore web                                    http://127.0.0.1:9652/
      hacore web --listen 10.0.0.1:9652 --cert web.crt --key web.key \\
          --password-file web-password
      hacore web --listen 10.0.0.1:9652 --proxy 10.0.0.9 --host ha.example.org

    The page shows nodes and services, what they wait for, and the recent history.

    By default only this machine can connect. Any other address needs --cert and --password-file, or --proxy. See
    docs/operate.md#the-status-page.
    """
    from hacore.admin.web import Access, read_password

    with needs_extra("web"):
        from hacore.admin.web.http_server import create_http_server
        from hacore.admin.web.status_page import create_status_app
    if key and not cert:
        raise click.UsageError("--key needs --cert")
    access = Access(read_password(password_file) if password_file else "", bool(cert), proxies, hosts)
    server = create_http_server(create_status_app(directory, access), cert, key)
    with open_listener(listen) as listener, suppress(KeyboardInterrupt):
        host, port, *_ = listener.getsockname()
        if not ip_address(host).is_loopback and not access.can_leave_loopback:
            raise click.UsageError(f"other machines can reach {listen}; add --cert and --password-file, or --proxy")
        scheme = "https" if cert else "http"
        url_host = f"[{host}]" if ":" in host else host
        click.echo(f"serving {scheme}://{url_host}:{port}/")
        server.run([listener])
