"""Runs the checks of ``hacore doctor``, and checks the cluster as this machine sees it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TypeAlias

from hacore.admin.api import configuration, machine_checks, store_checks
from hacore.admin.api.machine_checks import check_clock_rate, check_free_space
from hacore.admin.api.node_queries import (
    ClusterNotRunningError,
    LocalClusterError,
    ask_peers,
    query_fence_devices,
    read_power,
)
from hacore.admin.api.status_reader import StatusReader, diagnose_outage
from hacore.admin.api.store_access import StoreConnection, connect_store
from hacore.admin.api.store_checks import check_corosync, check_document_sizes, check_endpoints, check_pmxcfs_group
from hacore.admin.explain.cluster_view import ClusterView, LocalPower
from hacore.admin.explain.conditions import WarningCode, describe_invalid_document, find_conditions
from hacore.admin.explain.findings import Finding, fail, ok, warn
from hacore.admin.explain.findings import FindingCode as Code
from hacore.core.documents.node_reports import PREREQUISITES_REPORT
from hacore.core.documents.schema import PAIR_KEY, Settings, dump, members_of, resources_of, settings_of
from hacore.core.errors import OUTAGE_ADVICE
from hacore.core.manager.dry_run import with_documents
from hacore.core.manager.node_lifecycle import Registration, advise_refused_machine
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.config.machine import CONFIG_NAME, ConfigError, find_exposure, load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reports.collectors import find_missing
from hacore.node.runtime.joining import identify_machine
from hacore.node.stores import Store, StoreError
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from hacore.services import ServiceError
from hacore.services.local_host import open_service
from hacore.services.starters import check_machine


def run_checks(directory: Path) -> Iterator[Finding]:
    """Check whether this machine is ready to be a node, or whether the local cluster in ``directory`` is healthy.

    Problems are findings, not exceptions. Nothing is changed, except for a temporary document that measures latency.
    """
    try:
        yield from _run_checks(directory)
    except PermissionError as problem:
        text = f"{problem.filename}: {problem.strerror}, so not everything was checked"
        yield fail(Code.ACCESS_DENIED, text, "run this as root")


def _run_checks(directory: Path) -> Iterator[Finding]:
    if exposure := find_exposure(directory):
        yield fail(Code.CONFIG_EXPOSED, *exposure)
        return
    try:
        node = load_config(directory).node
    except ConfigError as problem:
        yield fail(Code.CONFIG_INVALID, str(problem), "fix it, or write a new one: hacore init --print")
        return
    yield from machine_checks.check_service_types()
    if not node and (directory / HARDWARE_EVENTS_FILE).exists():
        yield from check_local_cluster(directory)
        return
    path = directory / CONFIG_NAME
    if not node and store_checks.is_witness(directory):
        yield ok("config", f"{path}: this is a witness")
        yield from store_checks.check_encryption(directory)
        yield from store_checks.check_endpoints(directory)
        yield from store_checks.check_etcd_space(directory)
        return
    if not node:
        text = f"{path} names no node" if path.exists() else f"{path} does not exist"
        fix = "if it is in another directory: hacore -C DIR doctor; otherwise run `hacore create` or `hacore join`"
        yield fail(Code.CONFIG_NO_NODE, text, fix)
        return
    yield ok("config", f"{path}: this is {node}")
    yield from machine_checks.check_files(directory, node)
    yield from machine_checks.check_free_space(directory, node)
    yield from store_checks.check_encryption(directory)
    yield from check_store(directory, node)
    yield from store_checks.check_etcd_space(directory)
    yield from machine_checks.check_watchdog(directory)
    yield from machine_checks.check_clock()
    yield machine_checks.check_control_groups(directory, node)
    yield from machine_checks.check_connection_aborts()
    yield from machine_checks.check_unit(directory, node)
    yield from machine_checks.check_takeover_unit(directory)
    yield from machine_checks.check_pacemaker()


WRITE_PROBES = 5
LATENCY_HEADROOM = 3.0
"""An idle store that takes a third of the limit may exceed it under load."""
FENCE_STATUS_TIMEOUT_S = 10.0
FindingCodes: TypeAlias = Mapping[WarningCode, tuple[Callable[[Code, str, str], Finding], Code]]
OWN_FINDINGS: FindingCodes = {
    WarningCode.INVALID_DOCUMENT: (fail, Code.DOCUMENT_INVALID),
    WarningCode.SERVICE_CONFLICT: (fail, Code.CONFLICT_NOT_ADMITTED),
    WarningCode.AUTHORITY_SINGLE_COPY: (warn, Code.AUTHORITY_SINGLE_COPY),
    WarningCode.START_MAY_FAIL: (warn, Code.SERVICE_NOT_STARTABLE),
}
"""The conditions whose findings have a stable code of their own. Any other warning becomes ``cluster_warning``."""
LOCAL_FINDINGS: FindingCodes = {
    **OWN_FINDINGS,
    WarningCode.LOCAL_CLUSTER_STOPPED: (fail, Code.CLUSTER_STOPPED),
    WarningCode.NO_ACTIVE_MASTER: (fail, Code.MASTER_INACTIVE),
}
"""The same for a local cluster. A real machine may be ready to be a node although no other one runs."""


def check_store(directory: Path, node: str) -> Iterator[Finding]:
    try:
        with connect_store(directory) as store:
            view = StatusReader(directory, store).read_documents(LocalPower({}))
            took_s = max(_measure_write_s(store, node) for _ in range(WRITE_PROBES))
    except StoreError as problem:
        yield from _explain_store_failure(directory, problem)
        yield from _check_peers(directory, None)
        return
    yield from check_endpoints(directory, members_of(view.snapshot))
    yield from check_document_sizes(directory, view.unchecked)
    seen = view.snapshot
    if not seen["members"].value:
        yield fail(
            Code.STORE_NO_CLUSTER,
            "the store answers, but has no cluster",
            "run once, on one node: hacore create --node ...",
        )
        return
    if node in seen["members"].value:
        yield ok("store", f"the store answers, and {node} is a node of its cluster")
    else:
        yield fail(
            Code.STORE_NOT_MEMBER,
            f"{node} is not a node of the cluster in the store",
            "correct `node` in hacore.toml, or run `hacore join`",
        )
    yield from check_registration(directory, node, seen)
    yield from _report_conditions(_add_own_prerequisites(directory, node, view), OWN_FINDINGS)
    yield from _check_timing(directory, view, took_s)
    yield from _check_peers(directory, seen)
    yield from _check_services(directory, node, seen)
    yield from _check_fencing(directory, settings_of(seen))


def _explain_store_failure(directory: Path, problem: StoreError) -> Iterator[Finding]:
    fix = (
        "make sure that a majority of its members is running; if so, check the network between the machines, "
        "including its MTU; docs/etcd.md and docs/proxmox.md explain the message"
    )
    if conditions := diagnose_outage(directory):
        fix = "see the warnings of `hacore doctor` about etcd; docs/etcd.md explains the message"
    text = str(problem).removesuffix(f"; {OUTAGE_ADVICE}")
    yield fail(Code.STORE_UNAVAILABLE, text, fix)
    yield from store_checks.report_etcd_conditions(conditions)


def check_local_cluster(directory: Path) -> Iterator[Finding]:
    yield ok("config", f"{directory} is a local cluster, with emulated watchdogs")
    try:
        local = LocalPower(read_power(directory))
    except ClusterNotRunningError:
        local = None
    except LocalClusterError as problem:
        yield fail(Code.CLUSTER_STOPPED, str(problem), f"hacore -C {directory} local up")
        return
    try:
        with connect_store(directory) as store:
            view = StatusReader(directory, store).read_documents(local)
            took_s = max(_measure_write_s(store, "local") for _ in range(WRITE_PROBES))
    except StoreError as problem:
        yield fail(Code.STORE_UNAVAILABLE, str(problem), f"check the disk and the permissions of {directory}")
        return
    yield ok("store", "the store answers")
    yield from _report_conditions(view, LOCAL_FINDINGS)
    yield from _check_timing(directory, view, took_s)
    if local:
        yield from _check_local_nodes(directory, view, local)


def _check_local_nodes(directory: Path, view: ClusterView, local: LocalPower) -> Iterator[Finding]:
    """Compare the power of each node with its heartbeat, and name the master."""
    for node, power in local.power.items():
        age_s = view.nodes[node].last_seen_s if node in view.nodes else None
        if power == "off":
            yield warn(Code.NODE_OFF, f"{node} is off", f"hacore local power {node} on")
        elif age_s is None or age_s > view.timing.offline_s:
            log = f"{state_path(directory, node)}/console.log"
            fix = f"unless it is booting: tail {log}; hacore local power {node} reset"
            yield fail(Code.NODE_SILENT, f"{node} is on, but writes no heartbeat", fix)
        else:
            yield ok("node", f"{node} is on, and writes its heartbeat")
        yield from check_free_space(directory, node)
    if view.has_master:
        yield ok("master", f"{view.master.node} is master")
    elif not view.needs_master:
        yield ok("master", "none is needed")


def _report_conditions(view: ClusterView, own_findings: FindingCodes) -> Iterator[Finding]:
    """Yield a finding for each warning, and for the advice that ``own_findings`` names."""
    invalid_timing = describe_invalid_document(view.invalid_timing) if view.invalid_timing else None
    for condition in find_conditions(view):
        fix = condition.remedy or "see `hacore status`"
        if condition == invalid_timing:
            yield fail(Code.TIMING_INVALID, condition.problem, fix)
        elif condition.code in own_findings:
            report, code = own_findings[condition.code]
            yield report(code, condition.problem, fix)
        elif condition.code.is_warning:
            yield warn(Code.CLUSTER_WARNING, condition.problem, fix)


def _add_own_prerequisites(directory: Path, node: str, view: ClusterView) -> ClusterView:
    """Return the view with what this node lacks now, instead of what it has published last."""
    configs = {sid: resource.config for sid, resource in view.resources.items()}
    missing = find_missing(state_path(directory, node), node, configs)
    return replace(view, unchecked=with_documents(view.unchecked, {PREREQUISITES_REPORT.key(node): dump(missing)}))


def _check_timing(directory: Path, view: ClusterView, took_s: float) -> Iterator[Finding]:
    """Compare a valid timing with the store and the clock. ``took_s``: the latency of a write."""
    if view.invalid_timing:
        return
    text = f"safe; a failover takes at most {view.timing.failover_with_master_s:.1f} s"
    yield ok("timing", f"{text} after the takeover" if view.snapshot[PAIR_KEY].value else text)
    yield _check_latency(directory, took_s, view.timing)
    yield from check_corosync(directory)
    yield from check_pmxcfs_group(directory)
    yield from check_clock_rate(view.timing)


def check_registration(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    """Check that the node does not belong to another machine."""
    if reason := Registration(node, identify_machine(directory, node)).explain_refusal(snapshot):
        yield fail(Code.MACHINE_REFUSED, reason, advise_refused_machine(node))


def _measure_write_s(store: Store, node: str) -> float:
    """Measure the latency of a write, such as the renewal of a lock. Raises StoreError."""
    key, begin_s = f"doctor/{node}", now_s()
    for value in ("latency probe", None):
        if isinstance(answer := store.transact({}, {key: value}), Unavailable):
            raise StoreError(f"the store refused a write: {answer.reason}")
    return (now_s() - begin_s) / 2


def _check_latency(directory: Path, took_s: float, timing: Timing) -> Finding:
    is_adaptive = isinstance(load_config(directory).store, EtcdBackend)
    limit_s = max(timing.call_timeout_s, timing.max_call_s / 2 if is_adaptive else 0.0)  # a read tries two members
    text = f"the slowest of {WRITE_PROBES} writes took {took_s * 1000:.0f} ms; the limit is {limit_s * 1000:.0f} ms"
    if took_s >= limit_s:
        fix = "use a faster network or disk, or raise the limit: hacore settings set timing.call_timeout_s=..."
        return fail(Code.LATENCY_TOO_HIGH, text, fix)
    if took_s * LATENCY_HEADROOM >= limit_s:
        fix = "too little headroom under load; see hacore timing --set call_timeout_s=..."
        return warn(Code.LATENCY_LITTLE_HEADROOM, text, fix)
    return ok("latency", text)


def _check_peers(directory: Path, snapshot: Snapshot | None) -> Iterator[Finding]:
    """Check that this machine reaches every CRM: without one that is online, its lease cannot be extended."""
    peers = ask_peers(directory, snapshot)
    effect = "while it is online, an outage of the store stops the services here"
    for node, peer in peers.items():
        if peer.addresses:
            yield ok("peers", f"{node} answers on UDP port {peer.port} of {', '.join(peer.addresses)}")
        else:
            fix = f"on {node}: systemctl status hacore; allow UDP port {peer.port} and its replies between all nodes"
            yield warn(Code.PEERS_UNREACHABLE, f"{node} does not answer on UDP port {peer.port}; {effect}", fix)
    if not snapshot or not peers:
        return
    for node in members_of(snapshot):
        if node not in peers:
            yield warn(
                Code.PEERS_NO_ADDRESS,
                f"{node} has published no address; {effect}",
                f"start or upgrade hacore on {node}",
            )


def _check_services(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    """Search for anything else that would start a service here, so that it could run twice, and for local data."""
    refusals: list[str] = []
    for sid, resource in resources_of(snapshot).items():
        try:
            service = open_service(sid, resource.config, state_path(directory, node), node)
            search, risk = service.check_starters(), configuration.check_recovery(service)
        except ServiceError as problem:
            yield fail(Code.SERVICE_UNCHECKED, str(problem), f"fix that on this node, or run `hacore set {sid}`")
            continue
        if risk:
            fix = 'use shared storage as in docs/production.md; for Proxmox, see "Disks" in docs/proxmox.md'
            yield warn(Code.SERVICE_LOCAL_DATA, risk, fix)
        if search.found:
            refusals += search.found
            yield fail(Code.SERVICE_OTHER_STARTER, search.explain(sid, members_of(snapshot)), "do that on every node")
        elif search.checked:
            yield ok("service", f"{sid}: no other starter in {', '.join(search.checked)}; nothing else was checked")
    for conflict in configuration.find_disk_conflicts(resources_of(snapshot), resources_of(snapshot)):
        yield fail(Code.SERVICE_DISK_CONFLICT, conflict, configuration.DISK_ADVICE)
    for starter in check_machine().found:
        if not any(starter in refusal for refusal in refusals):
            yield warn(
                Code.AUTOSTART_FOUND, starter, "do that if it belongs to a service of hacore, which could run twice"
            )


def _check_fencing(directory: Path, settings: Settings) -> Iterator[Finding]:
    """Check all fence devices: each node can become master, and must then reach them."""
    for node in sorted(settings.fencing):
        with connect_store(directory) as store:
            seen = query_fence_devices(StoreConnection(directory, store), node, FENCE_STATUS_TIMEOUT_S)
        for device in seen:
            if device.problem:
                yield fail(Code.FENCING_DEVICE_FAILED, f"{node}: {device.problem}", f"hacore fencing test {node}")
            else:
                yield ok("fencing", f"{node}: {device.agent} reports {device.state}")
