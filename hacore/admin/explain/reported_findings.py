"""The findings from the reports that nodes write only for operators."""

from __future__ import annotations

import shlex
from collections import defaultdict
from shlex import quote

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.etcd_findings import IF_OWN_ETCD
from hacore.admin.explain.status_types import ServiceStatus
from hacore.admin.explain.storage_findings import check_pools
from hacore.core.documents.disk_names import list_unstable_names
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import (
    AUTHORITY_REPORT,
    DISK_REPORT,
    LOST_MACHINES_REPORT,
    MOUNTS_REPORT,
    NETWORKS_REPORT,
    PINS_REPORT,
    SOFTDOG_REPORT,
    SPACE_REPORT,
    TASK_REPORTS,
    UNTESTED_WATCHDOG_REPORT,
    Autostart,
    read_stable_names,
)
from hacore.core.documents.operator_documents import dismissed_of
from hacore.core.documents.settings_document import settings_of
from hacore.core.documents.unowned import list_unowned_autostarts
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, join_remedies
from hacore.core.manager.node_lifecycle import machine_of
from hacore.core.protocol.store_requests import Snapshot

STABLE_NAMES = "a name in /dev/disk/by-id or /dev/disk/by-uuid, or that of the DRBD, LVM or multipath device"


def check_reports(view: ClusterView) -> Findings:
    for name, node in view.nodes.items():
        if node.member:
            yield from _check_node(view, name)
    for sid, service in view.services.items():
        yield from _check_disk_names(view, sid)
        yield from _check_boot_starters(view, sid)
        yield from check_pools(view, sid, service.node)
        yield from _check_space(view, sid, service)
        yield from _check_pins(view, sid, service)
    yield from check_networks(view)
    yield from check_watchdog_tests(view)
    yield from _check_authority(view)
    yield from _check_lost_machines(view)


def _check_node(view: ClusterView, name: str) -> Findings:
    if view.is_online(name):
        yield from _check_safety_tasks(view.snapshot, name)
        yield from check_mounts(view.snapshot, name)
        if shortage := DISK_REPORT.read(view.snapshot, name):
            yield WarningCode.DISK_FULL(
                name, f"starts on {name} may fail", "run `df -h` and `hacore doctor` there", cause=shortage
            )
    if SOFTDOG_REPORT.read(view.snapshot, name):
        yield WarningCode.WATCHDOG_FALLBACK(
            name,
            f"{name} lacks its hardware watchdog, and uses softdog, which cannot reset a kernel that hangs",
            "see `hacore node watchdog` there; load the driver or name a device, then `systemctl reload hacore`",
        )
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
        yield WarningCode.UNSTABLE_DISK_NAME(sid, problem, remedy, cause=found.describe())


def _check_boot_starters(view: ClusterView, sid: str) -> Findings:
    """Yield the nodes that activate the service's storage by themselves; also one that is off, because it will boot."""
    for node, starters in view.boot_starters.items():
        if starter := starters.get(sid):
            problem = f"{node} may activate the disk or server of {sid} while another node uses it"
            yield WarningCode.BOOT_STARTER(sid, problem, starter.advice, cause=starter.text)


def _check_space(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the file systems of the service that are nearly full, as its node has measured them."""
    if service.state != "started" or not view.is_online(service.node):
        return
    for full in SPACE_REPORT.read(view.snapshot, service.node).get(sid, ()):
        yield WarningCode.DISK_NEARLY_FULL(
            sid,
            f"a disk of {sid} is nearly full",
            f"on {service.node}, delete files in {full.point}, or enlarge that file system",
            cause=f"{full.point} has used {full.percent} % of its {full.resource}",
        )


def _check_pins(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the disks of a running service that its stop could not release."""
    if not (service.running and view.is_online(service.node)):
        return
    for pinned in PINS_REPORT.read(view.snapshot, service.node).get(sid, ()):
        yield WarningCode.DISK_PINNED(
            sid,
            f"{sid} could not leave {service.node} without a reset, because its disk would stay mounted",
            f"on {service.node}, stop that container, or give it its directories with the option rslave",
            cause=f"{pinned.point} is also mounted in the mount namespace of process {pinned.process}",
        )


def check_mounts(snapshot: Snapshot, name: str) -> Findings:
    """Yield a warning if the node has reported a hanging mount since its boot, and that mount is not exempt by now."""
    reported = MOUNTS_REPORT.read(snapshot, name)
    if not reported:
        return
    exempt = settings_of(snapshot).list_exempt_mounts()
    if hanging := [point for point in reported if point not in exempt]:
        points = quote(",".join([*exempt, *hanging]))
        yield WarningCode.MOUNT_HANGING(
            name,
            f"stops and moves on {name} will fail",
            f"reconnect it, or if no service writes there, run `hacore cluster set exempt_mounts={points}`",
            cause=f"the server of {', '.join(hanging)} does not answer",
        )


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
        )


def _check_safety_tasks(snapshot: Snapshot, name: str) -> Findings:
    for report in TASK_REPORTS.values():
        for purpose, error in report.read(snapshot, name).items():
            yield WarningCode.SAFETY_TASK_FAILED(
                name,
                f"{name} fails to {purpose}",
                "run `journalctl -u hacore -p warning` there",
                cause=f"that task has failed with {error}",
            )


def check_networks(view: ClusterView) -> Findings:
    """Yield each network in which online nodes have reached each other, and no longer do."""
    online = [*filter(view.is_online, view.nodes)]
    losses = defaultdict[str, dict[frozenset[str], float]](dict)
    for node in online:
        for path in NETWORKS_REPORT.read(view.snapshot, node) or ():
            if path.peer in online:
                losses[path.network][frozenset({node, path.peer})] = path.lost_at_s
    for network, lost_at_s in sorted(losses.items()):
        ends = sorted(frozenset[str]().union(*lost_at_s))
        judged = [node for node in ends if network in view.manager.lost_networks.get(node, ())]
        common = judged or sorted(frozenset.intersection(*lost_at_s))
        cause = f"{join_names(ends)} reach each other only in another network"
        remedy = "check its switch and its cables"
        if len(common) == 1:
            cause = f"{common[0]} and the other nodes reach each other only in another network"
            remedy = f"check the cable and the interface of {common[0]}"
        advice = join_remedies(remedy, advise_command("if that network is retired, run", f"node dismiss {network}"))
        event = f"{min(lost_at_s.values()):.0f}"
        yield WarningCode.NETWORK_LOST(network, f"the network {network} is lost", advice, cause, event=event)


def check_watchdog_tests(view: ClusterView) -> Findings:
    """Yield a warning per node, with one remedy for all of them. A node of an earlier version reports nothing."""
    # Nodes that are off count, too, because a dismissal is forgotten once its warning has ended.
    untested = [node for node in node_names_of(view.snapshot) if UNTESTED_WATCHDOG_REPORT.read(view.snapshot, node)]
    dismissed = dismissed_of(view.snapshot)
    shown = [node for node in untested if _warn_of_watchdog(view, node, Remedy()).occurrence not in dismissed]
    remedy = join_remedies(
        "one node at a time, drain it, stop hacore there, and run `hacore node watchdog --reset`, which resets it",
        advise_command("to accept the risk instead, run", f"node dismiss {' '.join(shown)}"),
    )
    for node in untested:
        yield _warn_of_watchdog(view, node, remedy)


def _warn_of_watchdog(view: ClusterView, node: str, remedy: Remedy) -> Finding:
    identity = UNTESTED_WATCHDOG_REPORT.read(view.snapshot, node)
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
    holders = [node for node in node_names_of(view.snapshot) if AUTHORITY_REPORT.read(view.snapshot, node)]
    if len(holders) == 1:
        (node,) = holders
        yield WarningCode.AUTHORITY_SINGLE_COPY(
            node,
            f"{node} is the only node with the certificate authority, which joins and renewals need",
            f"{IF_OWN_ETCD}, run `hacore node join root@{node}` on another node, even one that has joined; "
            "otherwise copy the directory `authority`, which is next to hacore.toml, to another node",
        )
