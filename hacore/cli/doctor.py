"""``hacore doctor``: check whether this machine is ready to be a node."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from hacore.api.store_access import describe_service
from hacore.cli.document import repair_command
from hacore.cli.output import format_columns, print_json
from hacore.documents.reset_forecast import containment_of, describe_reset, explain_reset, forecast_reset
from hacore.documents.schema import Settings, members_of, resources_of, settings_of
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store, StoreError
from hacore.manager.change_rules import explain_admissions
from hacore.protocol.requests import Snapshot, Unavailable
from hacore.protocol.timing import Timing, TimingError

if TYPE_CHECKING:
    from hacore.config.machine import Config, Risk
    from hacore.drivers.stores.etcd_space import MemberSpace

HELP = """Check whether this machine is ready to be a node, and how to fix it if not.

Checks the configuration and its permissions, the store, its encryption and its write latency, etcd's quota and
compaction, the timing, corosync's timeouts, the watchdog, the clock, free disk space, the control groups of services,
the systemd unit, services that would also be started by something else, the fence devices, and whether the other nodes
answer. Nothing is started, stopped or changed, except for a temporary document that measures the store's latency.

Also reports whether the node is reset if it is isolated, and because of which services.

Run this as root on every node, before its first start and after every change.

For a cluster of `hacore local up`, it checks the nodes, the master, the store, its documents and the timing.

\b
Exit codes: 0 no check failed (there may be warnings); 1 at least one failed; 2 usage error.
"""

WRITE_PROBES = 5
LATENCY_HEADROOM = 3.0
"""An idle store that takes a third of call_timeout_s may exceed it under load."""
FENCE_STATUS_TIMEOUT_S = 10.0
EXPIRY_WARNING_DAYS = 60
MIN_FREE_MIB = 200
COARSE_CLOCKS = frozenset({"jiffies", "refined-jiffies", "pit"})
CLOCKSOURCE_FILE = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
MOUNT_COMMAND = "mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 cgroup2 /sys/fs/cgroup/unified"
MAKE_ROOM_ADVICE = 'compact and defragment etcd, or raise its quota: see "Quota and compaction" in docs/etcd.md'
DELEGATE_FILE = Path("/etc/systemd/system/hacore.service.d/delegate.conf")
SYSTEMD_DIR = Path("/run/systemd/system")
CHRONY_FILES = (Path("/etc/chrony/chrony.conf"), Path("/etc/chrony.conf"))
CHRONY_RATE_PPM = 83333.333
"""By how much chronyd may change the rate of CLOCK_BOOTTIME by default (man 5 chrony.conf, maxslewrate)."""
NEEDRESTART_DIR = Path("/etc/needrestart/conf.d")


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check: ``ok``, ``warn`` or ``fail``, its subject, what was found, and how to fix it."""

    level: str
    subject: str
    text: str
    fix: str = ""


def ok(subject: str, text: str) -> Finding:
    return Finding("ok", subject, text)


def warn(subject: str, text: str, fix: str) -> Finding:
    return Finding("warn", subject, text, fix)


def fail(subject: str, text: str, fix: str) -> Finding:
    return Finding("fail", subject, text, fix)


def enforce(findings: Iterable[Finding], *, may_fail: bool = True) -> None:
    """Print warnings, and raise ClickException at the first failure. Without ``may_fail``, failures are warnings."""
    for it in findings:
        if it.level == "fail" and may_fail:
            raise click.ClickException(f"{it.text}; {it.fix}")
        if it.level != "ok":
            click.echo(f"warning: {it.text}; {it.fix}", err=True)


@click.command(help=HELP, short_help="Check whether this machine is ready to be a node.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_context
def doctor(ctx: click.Context, as_json: bool) -> None:
    findings = list(run_checks(ctx.obj))
    if as_json:
        print_json([asdict(it) for it in findings])
    else:
        rows = [(it.level, it.subject, it.text) for it in findings]
        for it, line in zip(findings, format_columns(rows), strict=True):
            click.echo(line + (f"\n      -> {it.fix}" if it.fix else ""))
    ctx.exit(1 if any(it.level == "fail" for it in findings) else 0)


def run_checks(directory: Path) -> Iterator[Finding]:
    """Run all checks that this user's permissions allow."""
    try:
        yield from _run_checks(directory)
    except PermissionError as problem:
        yield fail(
            "access", f"{problem.filename}: {problem.strerror}, so not everything was checked", "run this as root"
        )


def _run_checks(directory: Path) -> Iterator[Finding]:
    from hacore.config.machine import CONFIG_NAME, ConfigError, find_exposure, load_config
    from hacore.trace.reader import HARDWARE_EVENTS_FILE

    if exposure := find_exposure(directory):
        yield fail("config", *exposure)
        return
    try:
        node = load_config(directory).node
    except ConfigError as problem:
        yield fail("config", str(problem), "fix it, or write a new one: hacore init --print")
        return
    if not node and (directory / HARDWARE_EVENTS_FILE).exists():
        yield from _check_local_cluster(directory)
        return
    if not node:
        text = (
            f"{directory / CONFIG_NAME} {'names no node' if (directory / CONFIG_NAME).exists() else 'does not exist'}"
        )
        fix = "if it is in another directory: hacore -C DIR doctor; otherwise create it: hacore -C /etc/hacore init"
        yield fail("config", text, fix)
        return
    yield ok("config", f"{directory / CONFIG_NAME}: this is {node}")
    yield from _check_files(directory, node)
    yield from _check_free_space(directory, node)
    yield from check_encryption(directory)
    yield from _check_store(directory, node)
    yield from _check_etcd_space(directory)
    yield from _check_watchdog(directory)
    yield from _check_clock()
    yield _check_control_groups(directory, node)
    yield from _check_unit(directory, node)


def _check_local_cluster(directory: Path) -> Iterator[Finding]:
    from hacore.api.store_access import connect_store
    from hacore.cli.master_watch import MasterWatch, timing_or_default
    from hacore.cli.status import cluster_report

    yield ok("config", f"{directory} is a local cluster, with emulated watchdogs")
    try:
        with connect_store(directory) as store:
            unchecked, has_master = MasterWatch(store).read()
            report = cluster_report(unchecked, {}, has_master=has_master)
            took_s = max(_measure_write_s(store, "local") for _ in range(WRITE_PROBES))
    except StoreError as problem:
        yield fail("store", str(problem), f"check the disk and the permissions of {directory}")
        return
    yield ok("store", "the store answers")
    yield from _check_documents(directory, unchecked, took_s)
    seen = DocumentFilter().apply(unchecked)
    offline_s = timing_or_default(seen).offline_s
    yield from _check_local_nodes(directory, report, offline_s)
    for node in members_of(seen):
        yield from _check_isolation(seen, node)


def _check_isolation(snapshot: Snapshot, node: str) -> Iterator[Finding]:
    """Report whether the node is reset if it is isolated, as its LRM has found."""
    forecast, report = forecast_reset(snapshot, node), containment_of(snapshot, node)
    if report and report.storage:
        yield ok("isolation", f"{node} has storage that is not known to be local: {', '.join(report.storage)}")
    for sid, reason in forecast.reasons.items():
        fix = 'nothing, if that is acceptable; see "When a node is reset" in docs/outages.md'
        if report and reason == explain_reset(sid, "", report.storage):
            fix = f"nothing, unless it uses no shared storage: hacore set {sid} --no-shared-storage"
        yield warn("isolation", f"{node} {describe_reset(reason)}", fix)
    if not forecast.reasons:
        yield ok("isolation", f"{node} {forecast.describe()[0]}")


def _check_local_nodes(directory: Path, report: Mapping[str, Any], offline_s: float) -> Iterator[Finding]:
    """Check the nodes and the master. ``report``: that of `hacore status`."""
    from hacore.config.machine import state_path
    from hacore.local.cluster import ClusterNotRunningError, LocalClusterError, call_cluster

    try:
        machines = call_cluster(directory, {"do": "status"})["nodes"]
    except (ClusterNotRunningError, LocalClusterError):
        yield fail("cluster", "the local cluster is not running, or does not answer", f"hacore -C {directory} local up")
        return
    for node, machine in machines.items():
        age_s = report["nodes"].get(node, {}).get("last_seen_s")
        if machine["power"] == "off":
            yield warn("node", f"{node} is off", f"hacore local power {node} on")
        elif age_s is None or age_s > offline_s:
            fix = (
                f"unless it is booting: tail {state_path(directory, node)}/console.log; hacore local power {node} reset"
            )
            yield fail("node", f"{node} is on, but writes no heartbeat", fix)
        else:
            yield ok("node", f"{node} is on, and writes its heartbeat")
        yield from _check_free_space(directory, node)
    if report["outdated"]:
        yield fail("master", "no master is active", "wait for the election, or find the cause: hacore why waiting")
    else:
        yield ok("master", f"{report['master']['node']} is master" if report["master"]["active"] else "none is needed")


# ------------------------------------------------------------------------------------------------- files and clock


def _check_files(directory: Path, node: str) -> Iterator[Finding]:
    from hacore.cli.notify import URLS_FILE
    from hacore.config.machine import load_config, state_path
    from hacore.config.store_backends import EtcdBackend

    config = load_config(directory)
    secrets = [directory / URLS_FILE] if (directory / URLS_FILE).exists() else []
    if isinstance(config.store, EtcdBackend):
        names = (config.store.password_file, config.store.metrics_password_file, config.store.key)
        secrets += [directory / name for name in names if name]
    for path in secrets:
        yield _check_secret(path, config)
    state = state_path(directory, node)
    if not state.exists():
        yield ok("state", f"{state} is created at the first start of the node")
    elif (mode := state.stat().st_mode) & 0o022:
        text = f"{state} is writable by other users ({mode & 0o777:o})"
        yield fail("state", f"{text}, who could impersonate the daemons", f"chmod 700 {state}")
    elif mode & 0o055:
        text = f"{state} is accessible to other users ({mode & 0o777:o})"
        yield _unless_accepted("readable-files", config, fail("state", text, f"chmod 700 {state}"))
    else:
        yield ok("state", f"{state} is accessible to its owner only")


def _check_free_space(directory: Path, node: str) -> Iterator[Finding]:
    from hacore.config.machine import state_path

    state = state_path(directory, node)
    for path in filter(Path.exists, (state, state / "trace")):
        if (free_mib := shutil.disk_usage(path).free // 2**20) < MIN_FREE_MIB:
            text = f"{path} has {free_mib} MiB free; on a full disk, traces are dropped and starts of services may fail"
            yield warn("disk", text, f"free at least {MIN_FREE_MIB} MiB: df -h {path}")
            return


def _check_secret(path: Path, config: Config) -> Finding:
    try:
        mode = path.stat().st_mode
    except OSError as problem:
        return fail("secret", f"{path}: {problem.strerror}", "create the file, or correct its name in hacore.toml")
    if mode & 0o007:
        text = f"{path} is accessible to all users ({mode & 0o777:o})"
        return _unless_accepted("readable-files", config, fail("secret", text, f"chmod o= {path}"))
    return ok("secret", f"{path} is not accessible to all users")


def _unless_accepted(risk: Risk, config: Config, failure: Finding) -> Finding:
    """Return the failure, or that its risk is accepted in hacore.toml."""
    if risk in config.accepted_risks:
        return ok(failure.subject, f"{failure.text}; accepted in hacore.toml")
    return failure


def check_encryption(directory: Path) -> Iterator[Finding]:
    """Check how hacore connects to etcd, where every writer is root on all nodes."""
    from hacore.config.machine import load_config
    from hacore.config.store_backends import EtcdBackend
    from hacore.drivers.stores.tls_files import read_expiry_s

    config = load_config(directory)
    store = config.store
    if not isinstance(store, EtcdBackend):
        return
    advice = "docs/deploy.md shows how; or accept the risk at the top of hacore.toml: accepted_risks"
    if not store.ca:
        text = "etcd is used without TLS, so passwords and commands cross the network in plain text"
        found = fail("etcd", text, f'set up TLS: {advice} = ["plain-http"]')
        yield _unless_accepted("plain-http", config, found)
    if not store.user:
        text = "etcd is used without a user, so every program that reaches it can run commands as root on all nodes"
        found = fail("etcd", text, f'set up users: {advice} = ["no-authentication"]')
        yield _unless_accepted("no-authentication", config, found)
    if store.cert:
        renew = "on the machine that made it: hacore init --tls --rotate certificates"
        try:
            expiry_s = read_expiry_s(*(directory / name for name in (store.ca, store.cert, store.key)))
        except StoreError as problem:
            yield fail("certificate", str(problem), f"renew it, {renew}")
            return
        left_days = (expiry_s - time.time()) / 86400
        text = f"{directory / store.cert} expires in {left_days:.0f} days"
        few = left_days < EXPIRY_WARNING_DAYS
        yield warn("certificate", text, f"renew it, {renew}") if few else ok("certificate", text)


def _check_clock() -> Iterator[Finding]:
    from hacore.linux.clock import now_s

    source = CLOCKSOURCE_FILE.read_text().strip() if CLOCKSOURCE_FILE.exists() else "unknown"
    if source in COARSE_CLOCKS:
        text = f"the kernel uses the clock source {source}, which stops while interrupts are disabled"
        yield fail("clock", text, "find out why no better clock source is used: dmesg | grep -i clocksource")
    else:
        yield ok("clock", f"CLOCK_BOOTTIME is {now_s():.0f} s, clock source {source}")


def _check_clock_rate(timing: Timing) -> Iterator[Finding]:
    """Check that chronyd corrects the clock slowly enough. Other time daemons change its rate by at most 500 ppm."""
    for path in filter(Path.exists, CHRONY_FILES):
        texts = [it.read_text() for it in (path, *sorted(path.parent.glob("conf.d/*.conf")))]
        limits = re.findall(r"^\s*maxslewrate\s+([\d.]+)", "\n".join(texts), re.MULTILINE | re.IGNORECASE)
        rate_ppm = float(limits[-1]) if limits else CHRONY_RATE_PPM
        if rate_ppm > timing.drift * 1e6:
            text = f"chronyd may change the clock's rate by {rate_ppm / 1e4:.2g} %, so locks may expire too early"
            yield warn("clock", text, f"echo 'maxslewrate 400' >> {path} && systemctl restart chronyd")


# ------------------------------------------------------------------------------------------------------- the store


def _check_store(directory: Path, node: str) -> Iterator[Finding]:
    from hacore.api.store_access import connect_store, read_unchecked

    try:
        with connect_store(directory) as store:
            unchecked = read_unchecked(store)
            took_s = max(_measure_write_s(store, node) for _ in range(WRITE_PROBES))
    except StoreError as problem:
        fix = (
            "make sure that a majority of its members is running; docs/etcd.md and docs/proxmox.md explain the message"
        )
        yield fail("store", str(problem), fix)
        yield from _check_peers(directory, None)
        return
    yield from _check_endpoints(directory)
    seen = DocumentFilter().apply(unchecked)
    if not seen["members"].value:
        yield fail("store", "the store answers, but has no cluster", "run once, on one node: hacore create --node ...")
        return
    if node in seen["members"].value:
        yield ok("store", f"the store answers, and {node} is a node of its cluster")
    else:
        yield fail("store", f"{node} is not a node of the cluster in the store", "correct `node` in hacore.toml")
    yield from _check_machine(directory, node, seen)
    yield from _check_documents(directory, unchecked, took_s)
    yield from _check_isolation(seen, node)
    yield from _check_peers(directory, seen)
    yield from _check_starters(directory, node, seen)
    yield from _check_fencing(directory, settings_of(seen))


def _check_machine(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    from hacore.manager.registration import Registration, advise_refused_machine
    from hacore.runtime.registration import identify_machine

    if reason := Registration(node, identify_machine(directory, node)).explain_refusal(snapshot):
        yield fail("machine", reason, advise_refused_machine(node))


def _check_documents(directory: Path, unchecked: Snapshot, took_s: float) -> Iterator[Finding]:
    """Check the documents, and the timing in them. ``took_s``: the latency of a write."""
    documents = DocumentFilter()
    valid = documents.apply(unchecked)
    for part in documents.invalid_parts:
        yield fail("document", str(part), repair_command(unchecked, part))
    for sid, problem in sorted(explain_admissions(valid, describe_service).items()):
        yield fail("conflict", problem, f"check its configuration: hacore config {sid}")
    timing = _timing_of(settings_of(valid))
    if isinstance(timing, str):
        yield fail("timing", timing, "restore the default: hacore settings set timing.NAME=")
    else:
        yield ok("timing", f"safe; a failover takes at most {timing.failover_with_master_s:.1f} s")
        yield _check_latency(took_s, timing)
        yield from check_corosync(directory)
        yield from _check_pmxcfs_group(directory)
        yield from _check_clock_rate(timing)


def _check_peers(directory: Path, snapshot: Snapshot | None) -> Iterator[Finding]:
    """Check that this machine reaches every CRM: without one that is online, its lease cannot be extended."""
    from hacore.cli.peers import report_peers

    peers = report_peers(directory, snapshot)
    effect = "while it is online, an outage of the store stops the services here"
    for node, it in peers.items():
        if it["addresses"]:
            yield ok("peers", f"{node} answers on UDP port {it['port']} of {', '.join(it['addresses'])}")
        else:
            fix = f"on {node}: systemctl status hacore; allow UDP port {it['port']} and its replies between all nodes"
            yield warn("peers", f"{node} does not answer on UDP port {it['port']}; {effect}", fix)
    for node in members_of(snapshot) if snapshot and peers else ():
        if node not in peers:
            yield warn("peers", f"{node} has published no address; {effect}", f"start or upgrade hacore on {node}")


def _check_endpoints(directory: Path) -> Iterator[Finding]:
    """Check each etcd member separately: the store answers as long as a majority does."""
    from hacore.config.directory import OPERATOR_TIMEOUT_S
    from hacore.config.machine import load_config
    from hacore.config.store_backends import EtcdBackend
    from hacore.drivers.stores.etcd import EtcdStore, find_version_risk

    engine = load_config(directory).store
    for url in engine.endpoints if isinstance(engine, EtcdBackend) else ():
        with closing(replace(engine, endpoints=(url,)).open(directory, OPERATOR_TIMEOUT_S)) as store:
            if isinstance(answer := store.read(("members",)), Unavailable):
                fix = "fix this etcd member: losing one more may cost you the quorum (systemctl status etcd)"
                yield warn("etcd", answer.reason, fix)
            elif isinstance(store, EtcdStore) and (risk := find_version_risk(store.version())):
                yield fail("etcd", f"{url}: {risk}", "upgrade this member: docs/etcd.md has the versions")


def _check_etcd_space(directory: Path) -> Iterator[Finding]:
    """Check etcd's quota and compaction, also if the store has failed its check: the quota may be the reason."""
    from hacore.api.store_access import connect_store
    from hacore.drivers.stores.etcd import EtcdStore

    try:
        with connect_store(directory) as store:
            if not isinstance(store, EtcdStore):
                return
            space = store.read_space()
    except StoreError:  # reported by the check of the store
        return
    if space.has_alarm:
        text = "etcd has raised the alarm NOSPACE, and rejects writes"
        yield fail("quota", text, f"{MAKE_ROOM_ADVICE}; then run: etcdctl --user root alarm disarm")
    for problem in space.problems.values():
        yield warn("quota", f"not checked: {problem}", "compare size and quota yourself: etcdctl endpoint status")
    for url, member in space.members.items():
        quota = f"its quota of {member.quota_bytes / 2**20:.0f} MiB" if member.quota_bytes else "unlimited space"
        text = f"{url} uses {member.size_bytes / 2**20:.1f} MiB of {quota}"
        yield warn("quota", text, MAKE_ROOM_ADVICE) if member.is_near_quota() else ok("quota", text)
    if space.members:
        yield _check_compaction(max(space.members.values(), key=lambda it: it.history_revisions))


def _check_compaction(member: MemberSpace) -> Finding:
    text = f"etcd keeps {member.history_revisions} revisions"
    if member.is_compaction_overdue():
        fix = "set ETCD_AUTO_COMPACTION_MODE=periodic and ETCD_AUTO_COMPACTION_RETENTION=10m on all members"
        return warn("compaction", f"{text}, so compaction seems to be off", f"{fix}; restart one member at a time")
    return ok("compaction", text if member.compacted_revision else f"{text}, too few to show whether compaction is on")


def _measure_write_s(store: Store, node: str) -> float:
    """Measure the latency of a write, such as the renewal of a lock. Raises StoreError."""
    from hacore.linux.clock import now_s

    key, begin_s = f"doctor/{node}", now_s()
    for value in ("latency probe", None):
        if isinstance(answer := store.transact({}, {key: value}), Unavailable):
            raise StoreError(f"the store refused a write: {answer.reason}")
    return (now_s() - begin_s) / 2


def _timing_of(settings: Settings) -> Timing | str:
    """Return the cluster's timing, or why it is invalid."""
    from hacore.config.directory import timing_of

    try:
        return timing_of(settings)
    except TimingError as problem:
        return str(problem)


def check_corosync(directory: Path, planned: Settings | None = None, *, is_new: bool = False) -> Iterator[Finding]:
    """On pmxcfs, check the timing against corosync's timeouts: that in the store, or that of ``planned`` settings."""
    from hacore.config.corosync import NETWORK_OUTAGE_S, CorosyncError, read_timeouts
    from hacore.config.directory import read_settings, timing_of
    from hacore.config.machine import load_config
    from hacore.config.store_backends import PmxcfsBackend

    if not isinstance(load_config(directory).store, PmxcfsBackend):
        return
    try:
        timeouts, settings = read_timeouts(), planned or read_settings(directory)
        timing = timing_of(settings)
    except (CorosyncError, StoreError, TimingError) as problem:
        yield warn("corosync", f"the timing is unchecked: {problem}", "run `pvecm status`, then `hacore doctor`")
        return
    overrides = [name for name in ("watchdog_s", "lock_ttl_s") if settings.timing.get(name)]
    if is_new:
        fix = f"run `hacore create` without setting {' or '.join(['election_s', *overrides])}"
    else:
        defaults = "".join(f" timing.{name}=" for name in overrides)
        fix = f"run `hacore settings set timing.election_s={timeouts.election_s(timing.round_s):g}{defaults}`"
    text = f"with corosync's timeouts (token {timeouts.token_s:g} s, consensus {timeouts.consensus_s:g} s)"
    outage_s = round(timeouts.tolerated_outage_s(timing), 1)  # watchdog_s is rounded, too
    if outage_s < 0:
        yield fail("corosync", f"{text}, the loss of one node may kill the services of all others", fix)
    elif outage_s < NETWORK_OUTAGE_S:
        yield warn("corosync", f"{text}, services survive a network outage of only {int(outage_s)} s", fix)
    else:
        yield ok("corosync", f"{text}, services survive a network outage of {int(outage_s)} s")


def _check_pmxcfs_group(directory: Path) -> Iterator[Finding]:
    """On pmxcfs, check that the store keeps its majority if any one node is lost."""
    from hacore.config.machine import load_config
    from hacore.config.store_backends import MAKE_TIMEOUT_S, PmxcfsBackend
    from hacore.drivers.stores.pmxcfs import PmxcfsStore

    backend = load_config(directory).store
    if not isinstance(backend, PmxcfsBackend):
        return
    try:
        group = PmxcfsStore.read_group(Path(backend.path), MAKE_TIMEOUT_S)
    except StoreError as problem:
        yield fail("pmxcfs", str(problem), "run `hacore doctor` again")
        return
    text = f"pmxcfs runs on {len(group.pids)} of {len(group.votes)} nodes"
    if needed := [node for node in group.pids if not group.is_majority(group.pids.keys() - {node})]:
        text += f"; the loss of {' or '.join(needed)} would stop the store and all services"
    if group.absent:
        yield warn("pmxcfs", text, f"run `systemctl status pve-cluster corosync` on {', '.join(group.absent)}")
    elif needed:
        yield warn("pmxcfs", text, "add a node with `pvecm add`, or use etcd; a QDevice and two_node do not count")
    else:
        yield ok("pmxcfs", f"{text}, and keeps its majority without any one of them")


def _check_latency(took_s: float, timing: Timing) -> Finding:
    text = (
        f"the slowest of {WRITE_PROBES} writes took {took_s * 1000:.0f} ms; call_timeout_s is {timing.call_timeout_s:g}"
    )
    if took_s >= timing.call_timeout_s:
        return fail(
            "latency",
            text,
            "use a faster network or disk, or raise the limit: hacore settings set timing.call_timeout_s=...",
        )
    if took_s * LATENCY_HEADROOM >= timing.call_timeout_s:
        return warn("latency", text, "too little headroom under load; see hacore timing --set call_timeout_s=...")
    return ok("latency", text)


# ----------------------------------------------------------------------------------------- watchdog, unit, services


def _check_watchdog(directory: Path) -> Iterator[Finding]:
    from hacore.cli.watchdog import NEVER_TESTED, RESET_TEST_COMMAND, watchdog_report

    report = watchdog_report(directory)
    if report["problem"]:
        yield fail("watchdog", report["problem"], "see hacore watchdog status, and docs/watchdog.md")
        return
    if report["uses"] is None:
        yield fail("watchdog", report["why"], 'real nodes need `device = "auto"` in section [watchdog] of hacore.toml')
        return
    if report["warning"]:
        others = [it for it in report["modules"] if it != "softdog"]
        first = f"modprobe {' or '.join(others)}, and restart the node; or else, " if others else ""
        fix = f"{first}make the kernel reboot after a panic: sysctl kernel.panic=5 kernel.panic_on_oops=1"
        yield warn("watchdog", f"{report['uses']}, {report['why']}: {report['warning']}", fix)
    else:
        yield ok("watchdog", f"{report['uses']}, {report['why']}; it supports the timeout hardware_s")
    if report["tested"]:
        yield ok("watchdog", f"{report['uses']}: {report['tested']}")
    else:
        yield warn("watchdog", f"{report['uses']}: {NEVER_TESTED}", f"{RESET_TEST_COMMAND}, while hacore is stopped")


def _check_control_groups(directory: Path, node: str) -> Finding:
    """Check whether the node, or this process if the node is not running, can put services into control groups."""
    from hacore.config.machine import state_path
    from hacore.linux.control_group import find_group, unavailable_reason
    from hacore.linux.process_lock import lock_holder_pid

    pid = lock_holder_pid(state_path(directory, node) / "node.lock") or "self"
    if reason := unavailable_reason(pid):
        text = f"{reason}, so a service may leave processes that hacore does not find"
        as_root = "run `hacore node` as root; in a container, make /sys/fs/cgroup writable"
        return warn("groups", text, as_root if find_group(pid) else MOUNT_COMMAND)
    return ok("groups", "each service has a control group of its own")


def _check_unit(directory: Path, node: str) -> Iterator[Finding]:
    from hacore import __version__
    from hacore.config.machine import state_path
    from hacore.linux.process_lock import lock_holder_pid

    if lock_holder_pid(state_path(directory, node) / "node.lock") is None:
        yield warn("node", f"`hacore node {node}` is not running", "systemctl start hacore")
    else:
        yield ok("node", f"`hacore node {node}` is running")
    if not SYSTEMD_DIR.exists():
        yield warn("unit", "systemd is not running", "start `hacore node` at every boot by other means")
        return
    ask = ["systemctl", "show", "hacore", "--property", "UnitFileState,NeedDaemonReload,StatusText,Delegate"]
    asked = subprocess.run(ask, capture_output=True, text=True, check=False)
    properties = dict(line.split("=", 1) for line in asked.stdout.splitlines())
    if (state := properties.get("UnitFileState")) == "enabled":
        yield ok("unit", "hacore.service is enabled")
    else:
        unit = "hacore" if state else Path(sys.prefix) / "lib/systemd/system/hacore.service"
        yield warn("unit", f"hacore.service is {state or 'missing'}", f"systemctl enable {unit}")
    if properties.get("NeedDaemonReload") == "yes":
        yield warn("unit", "the unit file has changed since systemd read it", "systemctl daemon-reload")
    if properties.get("Delegate") == "no":
        text = "hacore.service has no Delegate=yes, so systemd may interfere with the control groups of services"
        write = f"printf '[Service]\\nDelegate=yes\\n' > {DELEGATE_FILE}"
        yield warn("unit", text, f"mkdir -p {DELEGATE_FILE.parent} && {write} && systemctl daemon-reload")
    if NEEDRESTART_DIR.exists() and not (NEEDRESTART_DIR / "hacore.conf").exists():
        text = "needrestart may restart hacore after library upgrades, which stops or moves services"
        yield warn("unit", text, f"echo '$nrconf{{override_rc}}{{qr(^hacore)}} = 0;' > {NEEDRESTART_DIR}/hacore.conf")
    if (runs := properties.get("StatusText", "")).startswith("hacore ") and runs.split()[1] != __version__:
        text = f"{' '.join(runs.split()[:2])} is running, but {__version__} is installed"
        yield warn("version", text, "systemctl reload hacore (services keep running)")


def _check_starters(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    """Search for anything else that would start a service here, so that it could run twice."""
    from hacore.config.machine import state_path
    from hacore.drivers.services import ServiceError, create_driver
    from hacore.drivers.services.effects.starters import check_machine

    refusals: list[str] = []
    for sid, resource in resources_of(snapshot).items():
        try:
            search = create_driver(sid, state_path(directory, node), node).check_starters(sid, resource.config)
        except ServiceError as problem:
            yield fail("service", str(problem), f"fix that on this node, or run `hacore set {sid}`")
            continue
        if search.found:
            refusals += search.found
            yield fail("service", search.explain(sid), "do that on every node")
        elif search.checked:
            yield ok("service", f"{sid}: no other starter in {', '.join(search.checked)}; nothing else was checked")
    for starter in check_machine().found:
        if not any(starter in refusal for refusal in refusals):
            yield warn("autostart", starter, "do that if it belongs to a service of hacore, which could run twice")


def _check_fencing(directory: Path, settings: Settings) -> Iterator[Finding]:
    """Check all fence devices: each node can become master, and must then reach them."""
    from hacore.api.store_access import connect_store
    from hacore.cli.fencing import query_devices

    for node in sorted(settings.fencing):
        with connect_store(directory) as store:
            seen = query_devices(store, node, FENCE_STATUS_TIMEOUT_S)
        for it in seen:
            if it["problem"]:
                yield fail("fencing", f"{node}: {it['problem']}", f"hacore fencing test {node}")
            else:
                yield ok("fencing", f"{node}: {it['agent']} reports {it['state']}")
