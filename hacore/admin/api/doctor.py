"""``hacore doctor``: the warnings of ``hacore status``, and the findings that only this machine can find."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from hacore.admin.api import change_checks, machine_checks, store_checks
from hacore.admin.api.check_advice import advise_health_checks
from hacore.admin.api.machine_checks import list_secret_files
from hacore.admin.api.node_queries import ask_peers, query_devices
from hacore.admin.api.status_reader import StatusReader, build_status
from hacore.admin.api.store_access import connect_store, is_keyless_witness
from hacore.admin.api.store_outage import diagnose_outage
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.admin.explain.node_findings import check_crash_coverage
from hacore.core.documents.document_codec import dump
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import BOOT_STARTERS_REPORT, DEVICES_REPORT, PREREQUISITES_REPORT
from hacore.core.documents.registration import Registration, advise_refused_machine
from hacore.core.documents.resources import resources_of
from hacore.core.documents.settings_document import Settings, settings_of
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.phrases import join_texts
from hacore.core.manager.dry_run import with_documents
from hacore.core.operations.driver import ServiceError
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Snapshot, Unavailable
from hacore.linux.clock import now_s
from hacore.node.config.machine import CONFIG_NAME, ConfigError, find_exposure, has_authority, load_config, state_path
from hacore.node.config.store_backends import EtcdBackend
from hacore.node.reports.boot_starters import find_boot_starters
from hacore.node.reports.prerequisites import check_all
from hacore.node.runtime.joining import identify_machine
from hacore.node.stores import Store, StoreError
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from hacore.services.holds.autostarts import list_autostarts
from hacore.services.local_host import open_service

WRITE_PROBES = 5
FENCE_STATUS_TIMEOUT_S = 10.0


def run_checks(directory: Path) -> Iterator[Finding]:
    """Yield what is wrong with the cluster, and with this machine as its node or witness.

    Nothing is changed, except for a temporary document that measures the store's latency.
    """
    try:
        yield from _run_checks(directory)
    except PermissionError as problem:
        text = f"{problem.filename}: {problem.strerror}, so not everything was checked"
        yield WarningCode.CONFIG_INVALID("", text, "run this as root")


def _run_checks(directory: Path) -> Iterator[Finding]:
    if exposure := find_exposure(directory):
        yield WarningCode.FILE_EXPOSED("", *exposure)
        return
    try:
        node = load_config(directory).node
    except ConfigError as problem:
        yield WarningCode.CONFIG_INVALID("", str(problem), "fix it, or delete it and run `hacore node join`")
        return
    if is_keyless_witness(directory):
        yield from store_checks.check_own_etcd_member(directory)
        return
    is_witness = store_checks.is_witness(directory)
    if is_witness and has_authority(directory):
        fix = 'once nodes have joined, remove them as "On a witness" in docs/disasters.md shows'
        yield WarningCode.FILE_EXPOSED(str(directory), "this witness has the keys of a node", fix)
    is_local_cluster = (directory / HARDWARE_EVENTS_FILE).exists()
    if not (node or is_local_cluster or is_witness):
        text = f"{directory / CONFIG_NAME} does not exist, or names no node"
        fix = "run `hacore cluster create` or `hacore node join`; if it is elsewhere, run `hacore -C DIR doctor`"
        yield WarningCode.CONFIG_INVALID("", text, fix)
        return
    yield from machine_checks.check_service_types()
    yield from store_checks.check_encryption(directory)
    yield from check_store(directory, node)
    yield from store_checks.check_etcd_space(directory)
    if node:
        yield from machine_checks.check_node(directory, node)


def check_store(directory: Path, node: str) -> Iterator[Finding]:
    """Yield the findings that need the store. ``node`` is "" on a witness, and for a local cluster."""
    try:
        with connect_store(directory) as store:
            took_s = max(_measure_write_s(store, node) for _ in range(WRITE_PROBES))
            view = StatusReader(directory, store).read_view(with_power=not node)
    except StoreError as problem:
        fix = "check that a majority of its members runs, and the network; see docs/install.md#etcd or docs/proxmox.md"
        yield WarningCode.STORE_UNAVAILABLE("", str(problem), fix)
        yield from diagnose_outage(directory).warnings
        yield from _check_peers(directory, None)
        return
    refreshed = _refresh_own_reports(directory, node, view) if node else view
    for warning in select_warnings(refreshed):
        if warning.code is not WarningCode.WATCHDOG_UNTESTED:  # each doctor checks the watchdog of its own machine
            yield warning
    yield from advise_health_checks(view, view.resources)
    yield from check_crash_coverage(view.snapshot)
    yield from store_checks.check_endpoints(directory, view.etcd)
    yield from store_checks.check_document_sizes(directory, view.unchecked)
    if not view.invalid_timing:
        yield from _check_latency(directory, took_s, view.timing)
        yield from store_checks.check_corosync(directory)
        yield from store_checks.check_pmxcfs_group(directory)
    if node:
        yield from check_registration(directory, node, view.snapshot)
        yield from _check_peers(directory, view.snapshot)
        secrets = list_secret_files(view.snapshot, only_certain=True)
        yield from machine_checks.check_secret_modes(load_config(directory), secrets)
        yield from _check_services(directory, node, view.snapshot)
        yield from machine_checks.check_watched_units(node, view.rules.checks)
        yield from _check_fencing(directory, settings_of(view.snapshot))


def select_warnings(view: ClusterView) -> list[Finding]:
    """Return the warnings of ``hacore status``, and what the nodes lack for the start of services."""
    lacks = [finding for finding in list_findings(view) if finding.code is WarningCode.START_MAY_FAIL]
    return build_status(view).warnings + lacks


def _refresh_own_reports(directory: Path, node: str, view: ClusterView) -> ClusterView:
    """Return the view with what this node lacks now, instead of what it has published last.

    Its report of fence devices is left out, because the doctor queries them: so a repair counts at once.
    """
    missing = check_all(state_path(directory, node), node, view.resources)
    reports = {PREREQUISITES_REPORT.key(node): dump(missing), DEVICES_REPORT.key(node): {}}
    starters = find_boot_starters(state_path(directory, node), node, view.resources)
    reports[BOOT_STARTERS_REPORT.key(node)] = dump(starters)
    return replace(view, unchecked=with_documents(view.unchecked, reports))


def check_registration(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    """Check that the cluster has the node, and that the node does not belong to another machine."""
    if node not in node_names_of(snapshot):
        problem = f"the store has no cluster with the node {node}"
        fix = "correct `node` in hacore.toml, or run `hacore cluster create` or `hacore node join`"
        yield WarningCode.NODE_NOT_REGISTERED(node, problem, fix)
    elif reason := Registration(node, identify_machine(directory, node)).explain_refusal(snapshot):
        yield WarningCode.NODE_NOT_REGISTERED(node, reason, advise_refused_machine(node))


def _measure_write_s(store: Store, node: str) -> float:
    """Measure the latency of a write, such as the renewal of a lock. Raises StoreError."""
    key, begin_s = f"doctor/{node}", now_s()
    for value in ("latency probe", None):
        if isinstance(answer := store.transact({}, {key: value}), Unavailable):
            raise StoreError(f"the store did not confirm a write: {answer.reason}")
    return (now_s() - begin_s) / 2


def _check_latency(directory: Path, took_s: float, timing: Timing) -> Iterator[Finding]:
    is_adaptive = isinstance(load_config(directory).store, EtcdBackend)
    limit_s = max(timing.call_timeout_s, timing.max_call_s / 2 if is_adaptive else 0.0)  # a read tries two members
    if took_s >= limit_s:
        text = f"the slowest of {WRITE_PROBES} writes took {took_s * 1000:.0f} ms; the limit is {limit_s * 1000:.0f} ms"
        fix = f"use a faster network or disk, or run `hacore cluster set timing.store_timeout={2 * took_s:.2f}s`"
        yield WarningCode.STORE_TOO_SLOW("", text, fix)


def _check_peers(directory: Path, snapshot: Snapshot | None) -> Iterator[Finding]:
    """Check that this machine reaches every CRM: without one that is online, its lease cannot be extended."""
    config = load_config(directory)
    for node, peer in ask_peers(directory, snapshot).items():
        if node == config.node and not config.is_local and peer.port != config.peers.port:
            problem = (
                f"{node} listens on UDP port {peer.port} instead of {config.peers.port}, which a firewall may block"
            )
            fix = "end the program that has the port, which `ss -ulpn` shows; then run `systemctl reload hacore`"
            yield WarningCode.PEER_UNREACHABLE(node, problem, fix)
        if not peer.addresses:
            effect = "while it is online, an outage of the store stops the services here"
            if config.is_pair:
                effect = "if it runs, an outage of the store may have it switched off"
            problem = f"{node} does not answer on UDP port {peer.port}; {effect}"
            fix = f"on {node}: systemctl status hacore; allow UDP port {peer.port} and its replies between all nodes"
            yield WarningCode.PEER_UNREACHABLE(node, problem, fix)


def _check_services(directory: Path, node: str, snapshot: Snapshot) -> Iterator[Finding]:
    """Search for anything else that would start a service here, so that it could run twice, and for local data."""
    resources = resources_of(snapshot)
    for sid, resource in resources.items():
        try:
            service = open_service(sid, resource.config, state_path(directory, node), node, resource.holds)
            search, risk = service.check_starters(), change_checks.check_recovery(service)
        except ServiceError as problem:
            yield WarningCode.SERVICE_UNCHECKED(sid, str(problem), f"fix that on this node, or run `hacore set {sid}`")
            continue
        if risk:
            fix = 'use shared storage as in docs/install.md#storage; for Proxmox, see "Disks" in docs/proxmox.md'
            yield WarningCode.LOCAL_DATA(sid, risk, fix)
        if refusal := search.explain(sid, [node]):  # the advice may stop a unit, which another node may be running
            remedy = join_texts("; ", refusal.advice, "run `hacore doctor` on the other nodes, too")
            yield WarningCode.SERVICE_OTHER_STARTER(sid, refusal.describe(), remedy)
    for conflict in change_checks.find_disk_conflicts(resources, resources):
        yield WarningCode.SERVICE_DISK_CONFLICT("", conflict, change_checks.DISK_ADVICE)
    for autostart in list_autostarts(is_boot_only=False):
        fix = f"if it belongs to a service of hacore, which could run twice, {autostart.advice}"
        yield WarningCode.AUTOSTART_FOUND("", autostart.cause, fix)


def _check_fencing(directory: Path, settings: Settings) -> Iterator[Finding]:
    """Check all fence devices: each node can become master, and must then reach them."""
    for node in sorted(settings.fencing):
        with connect_store(directory) as store:
            seen = query_devices(store, node, FENCE_STATUS_TIMEOUT_S)
        for device in seen:
            if device.problem:
                fix = f"run `hacore node device {node}`"
                yield WarningCode.FENCE_DEVICE_FAILED(node, f"{node}: {device.problem}", fix)
