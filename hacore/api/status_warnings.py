"""Finds the conditions in a status that may need an operator's attention."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import TypeAlias

from hacore.api.node_queries import PeerStatus
from hacore.documents.checks import UNHEALTHY, UNKNOWN
from hacore.documents.node_reports import describe_busy, describe_health, describe_obstacle
from hacore.documents.schema import UNREADABLE, format_memory
from hacore.explain.cluster_status import (
    ClusterStatus,
    NodeStatus,
    ReplicaStatus,
    SecondCopy,
    ServiceStatus,
    StatusWarning,
)
from hacore.explain.cluster_status import WarningCode as Code
from hacore.linux.clock import time_of_day_s
from hacore.manager.node_lifecycle import advise_refused_machine
from hacore.protocol.requests import Health

COPY_WARNING_S = 86400.0
"""For how long a second copy that has ended is still a warning: its starter remains, and it may have done damage."""
OFFLINE_STATES = frozenset({"unknown", "gone"})

Conditions: TypeAlias = Iterator[tuple[Code, str]]
"""The codes and texts of the warnings about one subject."""


def find_warnings(status: ClusterStatus) -> Iterator[StatusWarning]:
    """Yield the warnings, beginning with the reason why the status is outdated."""
    yield from _about("", _outdated_warnings(status, needs_master=status.needs_master))
    for copy in status.second_copies:
        yield from _about(copy.service, _copy_warnings(copy))
    for replica in status.replicas:
        yield from _about(replica.service, _replica_warnings(replica))
    for part in status.invalid:
        place = " ".join(map(str, (part.document, *part.path)))
        effect = "; until it is repaired, nothing is started, stopped or recovered" if part.blocks else ""
        text = f"invalid: {place}: {part.reason}{effect}; run `{part.repair}`"
        yield StatusWarning(Code.INVALID_DOCUMENT, part.document, text)
    if status.disarm:
        text = f"the cluster is {status.disarm.state}: no service is started, stopped or recovered until `hacore arm`"
        yield StatusWarning(Code.DISARMED, "", text)
    if status.shutdown:
        text = "the cluster is shut down: no service runs until the next boot, or until `hacore shutdown --cancel`"
        yield StatusWarning(Code.SHUT_DOWN, "", text)
    for name, node in status.nodes.items():
        yield from _about(name, _node_warnings(name, node))
    for rule, reasons in status.infeasible_rules.items():
        text = f"rule {rule} is not followed: {reasons[0]}; see `hacore rules check`"
        yield StatusWarning(Code.RULE_INFEASIBLE, rule, text)
    for sid, service in status.services.items():
        if service.node_check:
            yield StatusWarning(Code.WAITS_FOR_NODE_CHECK, sid, service.node_check)
        if service.replica_wait:
            yield StatusWarning(Code.WAITS_FOR_REPLICA, sid, service.replica_wait)
        yield from _about(sid, _service_warnings(sid, service, status))
        yield from _about(sid, _health_warnings(sid, service))
        yield from _about(sid, _departure_warnings(sid, service, status))


def find_lease_warnings(peers: Mapping[str, PeerStatus], silent_nodes: Collection[str]) -> Iterator[StatusWarning]:
    """Yield a warning per node that depends on its peers, or should: ``silent_nodes`` may not renew their locks."""
    if not any(peer.extended_by for peer in peers.values()):
        return
    for node, peer in peers.items():
        if peer.extended_by:
            text = f"{node} cannot renew its lock; {', '.join(peer.extended_by)} extend its lease"
            yield StatusWarning(Code.LEASE_EXTENDED, node, text)
        elif node in silent_nodes:
            text = f"the lease of {node} is not extended, so its services may be down; see `hacore why outage {node}`"
            yield StatusWarning(Code.LEASE_NOT_EXTENDED, node, text)
    text = "an extended lease needs every node that was online, so do not stop any; check the store: `hacore doctor`"
    yield StatusWarning(Code.ALL_NODES_NEEDED, "", text)


def format_age(age_s: float) -> str:
    """Return a duration in its largest unit: "90 s", "5 min", "3 h" or "4 days"."""
    for unit, unit_s in {"days": 86400, "h": 3600, "min": 60}.items():
        if age_s >= 2 * unit_s:
            return f"{age_s / unit_s:.0f} {unit}"
    return f"{age_s:.0f} s"


def _about(subject: str, conditions: Conditions) -> Iterator[StatusWarning]:
    return (StatusWarning(code, subject, text) for code, text in conditions)


def _outdated_warnings(status: ClusterStatus, *, needs_master: bool) -> Conditions:
    if status.local_cluster is None:
        text = "the local cluster is not running, so this is the last known state; run `hacore local up`"
        yield Code.LOCAL_CLUSTER_STOPPED, text
    elif needs_master and not status.master.active:
        age = "" if status.master.last_seen_s is None else f", {format_age(status.master.last_seen_s)} old"
        effect = "no services are recovered and no commands processed; run `hacore doctor` on the nodes"
        yield Code.NO_ACTIVE_MASTER, f"no master is active: this is the last known state{age}; {effect}"


def _node_warnings(name: str, node: NodeStatus) -> Conditions:
    for machine in node.refused_machines:
        text = f"another machine has tried to run as {name}, and was refused: {machine}"
        yield Code.MACHINE_REFUSED, f"{text}; {advise_refused_machine(name)}"
    if node.state == "fence" and node.lock.peers == (name,):
        advice = f"switch {name} on, or check that it is off and run `hacore fencing confirm {name}`"
        when = f"expires {node.lock.grace_s:g} s later than usual" if node.lock.grace_s else "does not expire"
        yield Code.NODE_FENCING, f"{name} was the last node that ran, so its lock {when}; {advice}"
    elif node.state == "fence":
        yield Code.NODE_FENCING, f"{name} is being fenced: its services are recovered when its lock has expired"
    elif node.state in OFFLINE_STATES and node.member:
        yield Code.NODE_OFFLINE, f"{name} is not online; if it is powered on, run `hacore doctor` there"
    elif node.state == "maintenance" or node.maintenance_requested:
        end = f"`hacore node-maintenance disable {name}`" if node.maintenance_requested else "its LRM is active again"
        yield Code.NODE_MAINTENANCE, f"{name} is in maintenance until {end}"
    if node.memory_limit_bytes is not None and node.memory_declared_bytes > node.memory_limit_bytes:
        declared, limit = format_memory(node.memory_declared_bytes), format_memory(node.memory_limit_bytes)
        text = f"the services on {name} have declared {declared} of memory, above its limit of {limit}"
        yield Code.NODE_OVERCOMMITTED, f"{text}; move one with `hacore migrate`"
    for check in node.checks.values():
        if check.state in {"failing", "unknown"}:
            yield Code.NODE_CHECK_FAILING, f"{check.problem}; see `hacore rules`"


def _copy_warnings(copy: SecondCopy) -> Conditions:
    node, age_s = copy.node, max(0.0, time_of_day_s() - copy.at_s)
    subject = f"a second copy of {copy.service}"
    if copy.state == "stuck":
        reason = copy.problem or "the stop was interrupted"
        text = f"{subject} runs on {node} and CANNOT BE STOPPED: {reason}; stop it there now, or power {node} off"
        yield Code.SECOND_COPY_STUCK, text
    elif copy.may_run:
        yield Code.SECOND_COPY_RUNNING, f"{subject} runs on {node}, and is being stopped"
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy.state == "stopped" else f"ran on {node} until"
        text = f"{subject} {end} {format_age(age_s)} ago; check its data, and run `hacore doctor` there for its starter"
        yield Code.SECOND_COPY_ENDED, text


def _replica_warnings(replica: ReplicaStatus) -> Conditions:
    subject, device = f"the replica of {replica.name} on {replica.node}", replica.device
    if device and device.risk:
        yield Code.REPLICA_UNSAFE, f"{subject} is unsafe: {device.risk}"
    if device and device.is_suspended:
        text = f"reads and writes of {subject} wait for its peer, or for the store; check the link, and `hacore doctor`"
        yield Code.REPLICA_SUSPENDED, text
    if device and device.link == "split_brain":
        text = f"{subject} has a split brain, and is not replicated; discard the data of the outdated replica"
        yield Code.REPLICA_SPLIT_BRAIN, text
    elif device and device.link == "resyncing":
        if not device.is_current:
            yield Code.REPLICA_RESYNCING, f"{subject} is being resynchronised: {device.synced_percent or 0} % done"
    elif replica.problem or (device and device.link != "connected"):
        state = f"is {device.link}" if device else f"cannot be inspected: {replica.problem}"
        yield Code.REPLICA_DISCONNECTED, f"{subject} {state}; check the link, and `hacore doctor` on both nodes"
    if not replica.is_current:
        text = f"{subject} is outdated, so {replica.service} cannot start there until it is resynchronised"
        yield Code.REPLICA_OUTDATED, text


def _service_warnings(sid: str, service: ServiceStatus, status: ClusterStatus) -> Conditions:
    node, state = service.node, service.state
    is_away = node not in status.nodes or status.nodes[node].state in OFFLINE_STATES
    is_start_due = (state, service.requested) == ("stopped", "started") and not (status.shutdown or status.disarm)
    if service.conflict:
        yield Code.SERVICE_CONFLICT, service.conflict
    if service.shortage:
        text = f"{sid} cannot {f'leave {node}' if state == 'started' else 'start'}: {service.shortage}"
        yield Code.NO_ROOM, f"{text}; to make room, run `hacore stop` or `hacore migrate` for another service"
    if state == "error":
        yield from _error_warnings(sid, service)
    elif state == UNREADABLE:
        yield Code.SERVICE_UNREADABLE, f"{sid} is left alone, because its configuration or record is invalid"
    elif state == "fence":
        yield Code.WAITS_FOR_FENCING, f"{sid} waits for {node} to be fenced"
    elif state == "recovery" and not (service.shortage or service.node_check or service.replica_wait):
        text = f"{sid} cannot be recovered: no allowed node is online; see `hacore why waiting {sid}`"
        yield Code.NO_RECOVERY_NODE, text
    elif (state, service.outcome) == ("freeze", "success") or (is_start_due and is_away):
        text = f"{sid} was stopped for a reboot of {node}, and starts elsewhere if {node} does not return in time"
        yield Code.STOPPED_FOR_REBOOT, text
    elif state == "freeze" and status.disarm is None:
        unless = f"; if {node} is powered off, run `hacore fencing confirm {node}`" if is_away else ""
        yield Code.SERVICE_FROZEN, f"{sid} is frozen until the LRM of {node} is active again{unless}"
    elif state is None and service.requested != "ignored" and not service.conflict:
        yield Code.SERVICE_UNPROCESSED, f"{sid} has not been processed by a master yet"
    elif state == "new" and node not in status.nodes:
        text = (
            f"{sid} is not started, because {node or 'its node'} is not a node of this cluster; run `hacore remove "
            f"{sid} --leave-running` and add it on another node"
        )
        yield Code.NO_SUCH_NODE, text
    elif state == "new" and is_away:
        add_again = f"`hacore remove {sid} --leave-running` and add it on another node"
        advice = f"`hacore fencing confirm {node}`" if service.followed else add_again
        yield Code.WAITS_FOR_NODE, f"{sid} waits for {node}, where it may already run; if {node} is off, run {advice}"
    else:
        yield from _start_warnings(sid, service)


def _start_warnings(sid: str, service: ServiceStatus) -> Conditions:
    if obstacle := describe_obstacle(sid, service.node, service.found):
        yield Code.MAY_RUN_ELSEWHERE, obstacle
        if service.problem:
            yield Code.SERVICE_PROBLEM, service.problem
    elif service.busy and not service.busy.is_in_progress:
        yield Code.SERVICE_LOCKED, describe_busy(sid, service.node, service.busy)
    elif service.busy and (service.outcome is None or service.restart == "requested"):
        yield Code.WAITS_FOR_OPERATION, describe_busy(sid, service.node, service.busy)
    elif service.problem:
        yield Code.SERVICE_PROBLEM, f"{service.problem}; see `hacore logs {sid}` and `hacore why waiting {sid}`"
    elif service.start_order:
        yield Code.WAITS_FOR_START_ORDER, service.start_order
    elif service.failed_move:
        yield Code.MOVE_FAILED, service.failed_move
    elif later := service.returns_to:
        text = f"{sid} returns to {later} when {later} has been online for a while, because it has failed recently"
        yield Code.RETURN_DELAYED, text
    if service.restart == "needed" and not service.conflict:
        yield Code.RESTART_NEEDED, f"{sid} still runs with its old configuration; run `hacore restart {sid}`"


def _health_warnings(sid: str, service: ServiceStatus) -> Conditions:
    text = describe_health(sid, service.node, Health(service.health or "", service.health_reason or ""))
    if service.health == UNHEALTHY:
        yield Code.SERVICE_UNHEALTHY, f"{text}; see `hacore logs {sid}`"
    elif service.health == UNKNOWN:
        yield Code.HEALTH_UNKNOWN, f"{text}; see `hacore config {sid}`"


def _error_warnings(sid: str, service: ServiceStatus) -> Conditions:
    advice = f"fix the cause (`hacore why waiting {sid}`), then run"
    if service.requested == "disabled":
        text = f"{sid} is in error and could not be stopped; {advice} `hacore set {sid} --state stopped`"
        yield Code.STOP_FAILED, text
    else:
        yield Code.SERVICE_ERROR, f"{sid} is in error and not managed; {advice} `hacore set {sid} --state disabled`"
    if target := service.target:
        text = (
            f"{sid} may run on {service.node} or {target}, because its node was changed during a live move; "
            "both nodes guard it until it leaves the state error"
        )
        yield Code.LOCATION_UNCERTAIN, text


def _departure_warnings(sid: str, service: ServiceStatus, status: ClusterStatus) -> Conditions:
    """Yield the maintenance that waits for the service, and why its stop or move has failed."""
    node, state = service.node, service.state
    if state not in {"started", "error", "migrate", "relocate"}:
        return
    if node in status.nodes and status.nodes[node].state == "maintenance":
        text = f"the maintenance of {node} waits for {sid} to leave; see `hacore why waiting {sid}`"
        yield Code.BLOCKS_MAINTENANCE, text
    if state != "started" and service.last_failure and not service.problem:
        yield Code.LAST_FAILURE, f"last failure of {sid} on {node}: {service.last_failure}"
