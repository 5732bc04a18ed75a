"""The findings that the nodes have made, and those that follow from comparing their reports.

A new finding of one node needs no code here: see hacore/README.md#a-new-warning.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from shlex import quote

from hacore.admin.explain.cluster_view import (
    ClusterView,
)
from hacore.admin.explain.storage_findings import check_pools
from hacore.core.documents.disk_names import list_unstable_names
from hacore.core.documents.findings_report import (
    AUTHORITY,
    LOST_PATHS,
    REPORTER_PURPOSE,
    UNTESTED_WATCHDOG,
    LostPath,
    has_inspection_failed,
    has_run,
    read_current_results,
    read_findings,
    read_stable_names,
)
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import LOST_MACHINES_REPORT, TASK_REPORTS, Autostart, hangs_of
from hacore.core.documents.operator_documents import dismissed_of
from hacore.core.documents.registration import machine_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.unowned import list_unowned_autostarts
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import IF_OWN_ETCD, Remedy, advise_command, join_remedies
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.store_requests import Snapshot

STABLE_NAMES = "a name in /dev/disk/by-id or /dev/disk/by-uuid, or that of the DRBD, LVM or multipath device"


def check_reports(view: ClusterView) -> Findings:
    """Yield all findings of this module."""
    for name, node in view.nodes.items():
        if node.member:
            yield from _check_node(view, name)
    for sid, service in view.services.items():
        yield from _check_disk_names(view, sid)
        yield from _check_boot_starters(view, sid)
        yield from check_pools(view, sid, service.node)
    yield from check_networks(view)
    yield from check_watchdog_tests(view)
    yield from _check_authority(view)
    yield from _check_lost_machines(view)


def _check_node(view: ClusterView, name: str) -> Findings:
    if view.is_online(name):
        yield from _check_safety_tasks(view.snapshot, name)
        yield from _check_inspections(view.snapshot, name)
        yield from _list_own_findings(view.snapshot, name, view.manager.services)
    yield from _check_autostarts(view, name)


def _check_disk_names(view: ClusterView, sid: str) -> Findings:
    """Yield the unstable names that an earlier release has stored."""
    resource = view.resources.get(sid)
    record = view.manager.services.get(sid)
    if resource is None:
        return
    for found in list_unstable_names(sid, resource.config):
        remedy = f"replace it with `hacore edit`, by {STABLE_NAMES}"
        if record and (names := read_stable_names(view.snapshot, record, found.name)):
            setting = shlex.quote(f"{found.key}={found.value.replace(found.name, names[0], 1)}")
            command = f"hacore set {sid} --set {setting}"
            remedy = f"to keep the disk that it uses on {record.node}, without a restart, run `{command}`"
        problem = f"{sid} may be unable to start on another node, or after a boot"
        yield WarningCode.UNSTABLE_DISK_NAME(sid, problem, remedy, cause=found.describe(), item=found.name)


def _check_boot_starters(view: ClusterView, sid: str) -> Findings:
    """Yield the nodes that activate the service's storage by themselves; also one that is off, because it will boot."""
    for node, starters in view.boot_starters.items():
        if starter := starters.get(sid):
            problem = f"{node} may activate the disk or server of {sid} while another node uses it"
            yield WarningCode.BOOT_STARTER(sid, problem, starter.advice, cause=starter.text, item=node)


def _list_own_findings(snapshot: Snapshot, node: str, records: Mapping[str, ServiceRecord]) -> Findings:
    """Yield what an online node has found. The exemption of a mount counts at once, before the node has noticed it."""
    for finding in read_findings(snapshot, node, records):
        if finding.code is WarningCode.MOUNT_HANGING and finding.item in settings_of(snapshot).list_exempt_mounts():
            continue
        yield finding


def check_mounts(snapshot: Snapshot, name: str) -> Findings:
    """Yield the hanging mounts of an online node."""
    return (finding for finding in _list_own_findings(snapshot, name, {}) if finding.code is WarningCode.MOUNT_HANGING)


def _check_autostarts(view: ClusterView, name: str) -> Findings:
    """Yield a warning per container, project or guest; also while the node is off, because its boot is the risk."""
    by_name: dict[str, list[Autostart]] = {}
    for autostart in list_unowned_autostarts(view.snapshot, view.resources, name):
        by_name.setdefault(autostart.names[0], []).append(autostart)
    for hold, autostarts in by_name.items():
        fix = "; ".join(autostart.advice for autostart in autostarts)
        yield WarningCode.AUTOSTART_UNOWNED(
            name,
            f"{name} starts {hold} at boot, so a service that has created it would run twice after a failover",
            join_remedies(
                f"if it belongs to a service, then on {name}, {fix}",
                advise_command("otherwise run", f"node dismiss {quote(hold)}"),
            ),
            cause="; ".join(autostart.cause for autostart in autostarts),
            item=hold,
        )


def _check_safety_tasks(snapshot: Snapshot, name: str) -> Findings:
    for report in TASK_REPORTS.values():
        for purpose, error in report.read(snapshot, name).items():
            if purpose == REPORTER_PURPOSE:
                yield _warn_of_silent_reporter(name)
            else:
                yield _warn_of_task(name, purpose, error)


def _check_inspections(snapshot: Snapshot, name: str) -> Findings:
    """Yield the inspections that fail or hang, unless the node's disk does, which has a finding of its own."""
    if Facility.STATE_DISK in hangs_of(snapshot, name):
        return
    for result in read_current_results(snapshot, name).values():
        if result.error:
            yield _warn_of_task(name, result.failed_purpose, result.error)


def _warn_of_task(node: str, purpose: str, error: str) -> Finding:
    return WarningCode.SAFETY_TASK_FAILED(
        node,
        f"{node} fails to {purpose}",
        "run `journalctl -u hacore -p warning` there",
        cause=f"that task has failed with {error}",
        item=purpose,
    )


def _warn_of_silent_reporter(node: str) -> Finding:
    return WarningCode.SAFETY_TASK_FAILED(
        node,
        f"{node} fails to {REPORTER_PURPOSE}",
        "see `journalctl -u hacore` there, and run `systemctl reload hacore`, which interrupts no service",
        cause="its reporter hangs or does not run, so problems there may be missing from this list",
        item=REPORTER_PURPOSE,
    )


def check_networks(view: ClusterView) -> Findings:
    """Yield each network in which online nodes have reached each other, and no longer do."""
    reports = {node: LOST_PATHS.read(view.snapshot, node) or [] for node in node_names_of(view.snapshot)}
    for network in sorted({path.network for paths in reports.values() for path in paths}):
        lost = {node: [path for path in paths if path.network == network] for node, paths in reports.items()}
        yield from _check_network(view, network, lost)


def _check_network(view: ClusterView, network: str, lost: Mapping[str, list[LostPath]]) -> Findings:
    """Yield the loss of the network, given the paths in it that each node has lost."""
    online = [*filter(view.is_online, lost)]
    observers = [node for node in online if not has_inspection_failed(view.snapshot, node, LOST_PATHS.name)]
    pairs = [frozenset({node, path.peer}) for node in observers for path in lost[node] if path.peer in online]
    # A node that is off still counts for the identity of the loss, as long as an online one has not seen a repair.
    involved = {*online, *(path.peer for node in online for path in lost[node])}
    times_s = sorted(path.lost_at_s for node in involved & lost.keys() for path in lost[node])
    candidates = [_warn_of_network(view, network, pairs, f"{at_s:.0f}") for at_s in times_s]
    dismissed = dismissed_of(view.snapshot)
    for finding in candidates:
        if finding.occurrence in dismissed:
            yield finding  # also without a pair, because a dismissal is forgotten once its warning has ended
            return
    if pairs:
        yield candidates[0]


def _warn_of_network(view: ClusterView, network: str, pairs: list[frozenset[str]], event: str) -> Finding:
    ends = sorted(frozenset[str]().union(*pairs))
    judged = [node for node in ends if network in view.manager.lost_networks.get(node, ())]
    common = judged or [node for node in ends if all(node in pair for pair in pairs)]
    cause = f"{join_names(ends)} reach each other only in another network" if ends else ""
    remedy = "check its switch and its cables"
    if len(common) == 1:
        cause = f"{common[0]} and the other nodes reach each other only in another network"
        remedy = f"check the cable and the interface of {common[0]}"
    advice = join_remedies(remedy, advise_command("if that network is retired, run", f"node dismiss {network}"))
    return WarningCode.NETWORK_LOST(network, f"the network {network} is lost", advice, cause, event=event)


def check_watchdog_tests(view: ClusterView) -> Findings:
    """Yield a warning per node, with one remedy for all of them. A node of an earlier version reports nothing."""
    # Nodes that are off count, too, because a dismissal is forgotten once its warning has ended.
    untested = [node for node in node_names_of(view.snapshot) if UNTESTED_WATCHDOG.read(view.snapshot, node)]
    dismissed = dismissed_of(view.snapshot)
    shown = [node for node in untested if _warn_of_watchdog(view, node, Remedy()).occurrence not in dismissed]
    remedy = join_remedies(
        "one node at a time, drain it, stop hacore there, and run `hacore node watchdog --reset`, which resets it",
        advise_command("to accept the risk instead, run", f"node dismiss {' '.join(shown)}"),
    )
    for node in untested:
        yield _warn_of_watchdog(view, node, remedy)


def _warn_of_watchdog(view: ClusterView, node: str, remedy: Remedy) -> Finding:
    identity = UNTESTED_WATCHDOG.read(view.snapshot, node)
    machine = machine_of(view.snapshot, node)
    hardware = ""
    if machine:
        hardware = machine.firmware_id or " ".join(machine.mac_addresses)
    return WarningCode.WATCHDOG_UNTESTED(
        node,
        f"the watchdog of {node} is untested",
        remedy,
        cause="it was never seen to reset its machine; if it cannot, services may run twice",
        about="untested watchdogs",
        event=f"{identity} {hardware}",  # a dismissal covers neither another watchdog nor another machine
    )


def _check_lost_machines(view: ClusterView) -> Findings:
    reports = (LOST_MACHINES_REPORT.read(view.snapshot, node) for node in filter(view.is_online, view.nodes))
    for name, state in dict(sorted(entry for report in reports for entry in report.items())).items():
        risk = "has power, but has not rejoined; if it is cut off,"
        if state == "serving":
            risk = "runs hacore on an outdated store, so"
        yield WarningCode.LOST_MACHINE_RETURNED(
            name,
            f"the lost machine of {name} {risk} services may run twice",
            "switch it off, or connect it and follow the advice of `hacore status` there",
        )


def _check_authority(view: ClusterView) -> Findings:
    has_copy = {node: AUTHORITY.read(view.snapshot, node) for node in node_names_of(view.snapshot)}
    if any(has_copy[node] is None and has_run(view.snapshot, node) for node in has_copy):
        return  # that node has not reported yet, as during an update
    holders = [node for node in has_copy if has_copy[node]]
    if len(holders) == 1:
        (node,) = holders
        yield WarningCode.AUTHORITY_SINGLE_COPY(
            node,
            f"{node} is the only node with the certificate authority, which joins and renewals need",
            f"{IF_OWN_ETCD}, run `hacore node join root@{node}` on another node, even one that has joined; "
            "otherwise copy the directory `authority`, which is next to hacore.toml, to another node",
        )
