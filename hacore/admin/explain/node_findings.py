"""The findings of nodes, and of their leases."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from shlex import quote

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.document_view import OFFLINE_STATES
from hacore.admin.explain.status_types import NodeLock, NodeStatus
from hacore.admin.explain.vocabulary import NodeState, find_node_state
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.memory_sizes import format_memory
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import (
    DEVICES_REPORT,
    describe_defects,
    describe_hang,
    hangs_of,
)
from hacore.core.documents.operator_documents import update_of
from hacore.core.documents.power_cuts import power_cut_key, power_cut_of
from hacore.core.documents.progress import describe_stall
from hacore.core.documents.registration import advise_refused_machine
from hacore.core.documents.settings_document import settings_of
from hacore.core.evidence.reset import explain_uncovered_crash
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, join_remedies
from hacore.core.findings.traits import Source
from hacore.core.protocol.heartbeats import has_departed, is_switched_off
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.tables.service_table import SERVICE

_GUARDED_STATES = frozenset(row.state for row in SERVICE.rows if row.target == "fence") - {"fence", "stopped"}
"""The states in which a service may run, and is recovered when its node is fenced."""
_EFFECTS_OF_STALLS = {"lrm": "monitor services or take any over", "crm": "manage the cluster"}


def check_node(view: ClusterView, name: str, node: NodeStatus) -> Findings:
    for machine in node.refused_machines:
        yield WarningCode.MACHINE_REFUSED(
            name,
            f"another machine has tried to run as {name}, and was refused",
            advise_refused_machine(name),
            cause=machine,
            item=machine,
        )
    if node.state == "fence":
        yield _describe_fencing(view, name, node.lock)
    elif node.state in OFFLINE_STATES and node.member:
        cause = "it does not answer"
        remedy = "switch it on; if it is on, run `hacore doctor` there"
        if has_departed(view.snapshot, name) and not is_switched_off(view.snapshot, name):
            cause = "it has shut down in order"
            remedy = "wait for its reboot, switch it on, or run `systemctl start hacore` there"
        if name == view.own_node:
            cause = "hacore does not run on this machine, or does not write to the store"
            remedy = "run `systemctl status hacore` and `hacore doctor`"
        yield _describe_power_cut(view, name) or WarningCode.NODE_OFFLINE(name, f"{name} is offline", remedy, cause)
    elif node.lrm and node.lrm.mode == "shutdown" and node.lock.owner == name:
        advice = join_remedies("fix any stop that fails", view.advise_fencing(name, "if the shutdown does not end"))
        yield WarningCode.NODE_SHUTTING_DOWN(
            name, f"{name} is stopping its services for a shutdown, so they may be down", advice
        )
    yield from _check_maintenance(view, name, node)
    if node.member:
        yield from _check_defects(view, name)
        yield from _check_fencing(view, name)
    yield from _check_devices(view, name)
    if node.memory_limit_bytes is not None and node.memory_declared_bytes > node.memory_limit_bytes:
        declared = format_memory(node.memory_declared_bytes)
        limit = format_memory(node.memory_limit_bytes)
        yield WarningCode.NODE_OVERCOMMITTED(
            name,
            f"the services on {name} have declared {declared} of memory, above its limit of {limit}",
            "move one with `hacore move`",
        )
    for check_name, check in node.checks.items():
        if check.problem and check.is_failing:
            remedy = _advise_on_check(view, name, check_name)
            yield WarningCode.NODE_CHECK_FAILING(name, check.problem, remedy, about=check_name, item=check_name)


def _advise_on_check(view: ClusterView, node: str, name: str) -> str:
    unit = view.rules.checks[name].check.unit
    if unit and view.state.placement.checks.by_check[name][node].is_local:
        return (
            f"hacore does not start {unit}; on each such node, fix the cause, and run `systemctl start {quote(unit)}`"
        )
    return "fix what the check tests; `hacore export` shows it"


def _describe_power_cut(view: ClusterView, name: str) -> Finding | None:
    """Return the finding of an offline node whose power hacore has cut; None if it is offline for another reason."""
    record = view.manager.power.get(name)
    if not record or record.state not in {"off", "kept_off", "switched_on"}:
        return None
    problem = f"{name} is offline"
    cut = power_cut_of(view.snapshot, name)
    if not cut or not is_from_this_boot(view.snapshot, power_cut_key(name), name):
        return None
    cause = f"hacore on {cut.by} has cut its power"
    if record.state == "switched_on":
        cause += f", and hacore on {record.switched_on_by} has asked its fence devices to switch it on again"
        remedy = "if it does not return, check its power and its network"
        return WarningCode.NODE_OFFLINE(name, problem, remedy, cause)
    if not record.reason:
        return WarningCode.NODE_OFFLINE(name, problem, cause=cause, outlook="it is switched on after the failover")
    cause += f", and does not switch it on, because {record.reason}"
    return WarningCode.NODE_OFFLINE(name, problem, "find out what is wrong with it, and then switch it on", cause)


def _check_maintenance(view: ClusterView, name: str, node: NodeStatus) -> Findings:
    if update_of(view.snapshot).node == name:
        yield WarningCode.NODE_MAINTENANCE(
            name,
            f"{name} is being updated",
            f"if that update was interrupted, check {name}, then run `hacore node update {name} --clear`",
        )
    elif node.maintenance_requested:
        state = find_node_state(view, name)
        problem = f"{name} gets no services until it is resumed"
        if state in {NodeState.DRAINING, NodeState.DRAINED}:
            problem = f"{name} is {state}, and gets no services"
        yield WarningCode.NODE_MAINTENANCE(name, problem, f"when done, run `hacore node resume {name}`")
    elif node.state == "maintenance" and view.can_work(name) and not view.lrms[name].is_leaving:
        yield WarningCode.NODE_MAINTENANCE(name, f"{name} is returning to service")


def _check_defects(view: ClusterView, name: str) -> Findings:
    """Yield what keeps a node from working, although it may be online."""
    reason = view.manager.spared.get(name)
    fencing = Remedy()
    outlook = f"{name} is not fenced, because {reason}" if reason else ""
    has_services = any(
        record.node == name and record.state in _GUARDED_STATES for record in view.manager.services.values()
    )
    hangs = hangs_of(view.snapshot, name)
    if has_services and (hangs or reason):
        fencing = view.advise_fencing(name, "to recover its services elsewhere now")
    if defect := describe_defects(view.snapshot, name):
        remedy = join_remedies("run `hacore doctor` there", fencing)
        yield WarningCode.NODE_DEFECTIVE(name, f"{name} cannot run services", remedy, defect, outlook)
    if not view.is_online(name):
        return
    if hangs and not defect:
        cause = " and ".join(map(describe_hang, hangs))
        remedy = join_remedies("check its storage and its journal", fencing)
        yield WarningCode.NODE_HANGING(name, f"services on {name} may be down", remedy, cause, outlook)
    for daemon, effect in _EFFECTS_OF_STALLS.items():
        if not defect and view.is_stalled(name, daemon):
            yield WarningCode.NODE_DEFECTIVE(
                name,
                f"{name} cannot {effect}",
                "run `journalctl -u hacore` there",
                cause=describe_stall(daemon),
                item=daemon,
            )


def _describe_fencing(view: ClusterView, name: str, lock: NodeLock) -> Finding:
    problem = f"{name} is being fenced"
    if not lock.peers or any(map(view.is_online, lock.peers)):
        return WarningCode.NODE_FENCING(
            name, problem, outlook="its services start elsewhere once they cannot be running there"
        )
    cause = f"only {join_names(lock.peers)} can determine whether its services have ended, and none is online"
    outlook = "its services are not recovered until you act"
    if lock.grace_s:
        outlook = f"its services are recovered {lock.grace_s:g} s later than usual"
    if view.is_pair:
        cause = "it is a node of a pair, and may only be cut off"
        outlook = "its services are recovered only when it is verified to be off"
    elif lock.peers == (name,):
        cause = "it was the last node that ran, so it may still run its services"
    peers = " or ".join(lock.peers)
    return WarningCode.NODE_FENCING(
        name,
        problem,
        advise_command(f"switch {peers} on, or check that {name} is off and run", f"node fence {name} --already-off"),
        cause,
        outlook,
    )


def _check_fencing(view: ClusterView, name: str) -> Findings:
    if view.is_pair and not view.state.settings.fencing.get(name):
        yield WarningCode.PAIR_WITHOUT_FENCE_DEVICE(
            name,
            f"{name} has no fence device, so the other node of the pair cannot take over by itself",
            "see `hacore node device --help`",
        )


def check_crash_coverage(snapshot: Snapshot) -> Findings:
    """Check the devices of a pair. This is not part of the status, because many hypervisors have no better agent."""
    fencing = settings_of(snapshot).fencing if snapshot[PAIR_KEY].value else {}
    for name, levels in sorted(fencing.items()):
        if problem := explain_uncovered_crash(name, dump(levels)):
            yield WarningCode.PAIR_WITHOUT_FENCE_DEVICE(
                name, problem, "add a witness, or use an agent that covers a crash; see docs/fencing.md"
            )


def _check_devices(view: ClusterView, name: str) -> Findings:
    errors_by_level = defaultdict[int, dict[str, str]](dict)
    for observer in filter(view.is_online, view.nodes):
        for level, error in enumerate(DEVICES_REPORT.read(view.snapshot, observer).get(name, ()), 1):
            if error:
                errors_by_level[level][observer] = error
    caused_by = Source.MACHINE.identify(name) if view.is_absent(name) else ""  # a BMC loses its power with its machine
    for level, errors in sorted(errors_by_level.items()):
        cause = "; ".join(dict.fromkeys(errors.values()))
        failure = describe_failing_device(name, ", ".join(errors), cause, is_pair=view.is_pair)
        yield replace(failure, item=f"level {level}", caused_by=caused_by)


def describe_failing_device(node: str, observers: str, error: str, *, is_pair: bool) -> Finding:
    """Return the finding for a fence device of ``node`` that has failed the queries of ``observers``."""
    effect = "there is no takeover" if is_pair else "a failover waits for the watchdog"
    return WarningCode.FENCE_DEVICE_FAILED(
        node,
        f"a fence device of {node} fails on {observers}",
        f"fix the device or its settings, and run `hacore node device {node}` there",
        cause=error,
        outlook=f"without a working one, {effect}",
    )


def describe_extension(node: str, extenders: Sequence[str]) -> str:
    """Return how the services of a node without the store go on. Its own consent goes without saying."""
    others = [extender for extender in extenders if extender != node]
    return f"kept running with the consent of {', '.join(others)}" if others else "kept running"


def check_leases(view: ClusterView) -> Findings:
    if not any(view.extenders.values()):
        return
    for node, extenders in view.extenders.items():
        if extenders:
            # In a pair, each node extends its own lease.
            remedy = "run `hacore doctor`" if view.is_pair else "do not stop any node; run `hacore doctor`"
            outlook = f"its services are {describe_extension(node, extenders)}"
            yield WarningCode.LEASE_EXTENDED(
                node, f"{node} cannot reach the store", remedy, outlook=outlook, about="the store"
            )
        elif node in view.silent_lock_holders:
            yield WarningCode.LEASE_NOT_EXTENDED(
                node,
                f"the services of {node} may be down",
                "run `journalctl -u hacore` there",
                cause=f"{node} has neither the store's consent to run them, nor that of the other nodes",
            )
