"""The words in which operators read what a service or a node is, for all commands, the status page and the metrics.

A stored state says what the master demands: ``started`` means "must run", even for a service that has never run. The
states here say what is so, and are ``unknown`` without recent evidence.
"""

from __future__ import annotations

from enum import StrEnum, auto

from msgspec.structs import asdict

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import describe_failing_stop
from hacore.admin.explain.status_types import MonitoringGap, ServiceStatus
from hacore.core.documents.checks import STARTING, UNHEALTHY
from hacore.core.documents.instructions import (
    ArmCluster,
    BeginShutdown,
    CancelMove,
    ConfirmOff,
    DisarmCluster,
    DrainNode,
    EndShutdown,
    FenceNode,
    Instruction,
    MigrateService,
    RelocateService,
    ResumeNode,
    StopService,
    find_instruction,
)
from hacore.core.documents.manager_status import UNREADABLE
from hacore.core.documents.node_reports import HANGS_REPORT


class ServiceState(StrEnum):
    """What a service is."""

    RUNNING = auto()
    """Its node has seen it run lately, and its health check does not object."""
    UNMONITORED = auto()
    """It was started, but shows no life: it has no process, health check or active hold."""
    STARTING = auto()
    """It is being started, or has not passed its first health check yet."""
    STOPPING = auto()
    """It is being stopped."""
    STOPPED = auto()
    """It does not run, as requested."""
    MOVING = auto()
    """It is on its way to another node."""
    WAITING = auto()
    """It cannot start yet, because it needs another service, a suitable node or an operator."""
    FAILED = auto()
    """It cannot be started, has crashed, or is unhealthy. Or it cannot be stopped, and may still run."""
    UNKNOWN = auto()
    """There is no recent evidence, so it may or may not run."""
    UNMANAGED = auto()
    """hacore leaves it alone, on request or because the cluster is paused. It may or may not run."""

    @property
    def label(self) -> str:
        """The word in text. JSON and metrics have the value."""
        return self.upper() if self is ServiceState.FAILED else self.value


class NodeState(StrEnum):
    """What a node is."""

    ONLINE = auto()
    """It can run services."""
    DRAINING = auto()
    """Its services are moving away, after `hacore node drain`."""
    DRAINED = auto()
    """It runs no services, and gets none until `hacore node resume`."""
    FAULTY = auto()
    """It answers, but something on it hangs or is broken."""
    STOPPING = auto()
    """It stops its services for a shutdown."""
    OFFLINE = auto()
    """It does not answer."""
    BEING_FENCED = "being fenced"
    """Its services start elsewhere as soon as it is certain that they have ended."""
    REMOVED = auto()
    """It is no longer a member."""
    UNKNOWN = auto()
    """There is no recent evidence."""


REQUEST_WORDS = {"started": "started", "stopped": "stopped", "disabled": "stopped", "ignored": "unmanaged"}
"""What an operator has requested, by the stored request."""
STORED_SERVICE_WORDS = {
    "new": "being checked",
    "request_start": "starting",
    "request_start_balance": "starting",
    "started": "starting",
    "request_stop": "stopping",
    "stopped": "stopped",
    "migrate": "moving",
    "relocate": "moving",
    "freeze": "temporarily not monitored",
    "fence": "waiting for its node to be fenced",
    "recovery": "waiting for a node",
    "error": "FAILED",
    UNREADABLE: "unknown",
}
"""What a service is when it enters a stored state. This is for the history, which has no other evidence."""
STORED_NODE_WORDS = {
    "unknown": NodeState.OFFLINE,
    "online": NodeState.ONLINE,
    "maintenance": NodeState.DRAINING,
    "fence": NodeState.BEING_FENCED,
    "gone": NodeState.REMOVED,
    "removed": NodeState.REMOVED,
}
"""The same for a node."""
COMMANDS: dict[type[Instruction], str] = {
    MigrateService: "move {sid} {node}",
    RelocateService: "move {sid} {node} --restart",
    CancelMove: "move {sid} --cancel",
    StopService: "stop {sid}",
    DrainNode: "node drain {node}",
    ResumeNode: "node resume {node}",
    FenceNode: "node fence {node}",
    ConfirmOff: "node fence {node} --already-off",
    DisarmCluster: "cluster pause --mode {mode}",
    ArmCluster: "cluster resume",
    BeginShutdown: "cluster shutdown",
    EndShutdown: "cluster shutdown --cancel",
}
"""What an operator types for each instruction to the master."""


def format_command(text: str) -> str:
    """Return a command of the master's queue as the words after ``hacore``. Other texts stay as they are."""
    instruction = find_instruction(text)
    if instruction is None:
        return text
    if instruction == DisarmCluster("freeze"):  # the default mode
        return "cluster pause"
    return COMMANDS[type(instruction)].format_map(asdict(instruction))


def is_outdated(view: ClusterView) -> bool:
    """Whether the documents have only the last known states, because nothing keeps them up to date."""
    return bool(view.outdated_machine or view.local_cluster is None or (view.needs_master and not view.has_master))


def find_node_state(view: ClusterView, name: str) -> NodeState:
    """Return what one of ``view.nodes`` is now."""
    node = view.nodes[name]
    if is_outdated(view) or node.state is None:
        return NodeState.UNKNOWN
    if not view.is_online(name):
        return STORED_NODE_WORDS[node.state]
    if node.lrm and node.lrm.mode == "shutdown" and node.lock.owner == name:
        return NodeState.STOPPING
    if not view.can_work(name) or HANGS_REPORT.read(view.snapshot, name):
        return NodeState.FAULTY
    if node.state == "online" and not node.maintenance_requested:
        return NodeState.ONLINE
    is_used = any(
        name in {record.node, record.target} and record.state != "stopped" for record in view.manager.services.values()
    )
    return NodeState.DRAINING if is_used or node.state == "online" else NodeState.DRAINED


def find_service_state(view: ClusterView, sid: str) -> ServiceState:
    """Return what one of ``view.services`` is now."""
    service = view.services[sid]
    if service.state in {UNREADABLE, "fence"} or (service.state and is_outdated(view)):
        return ServiceState.UNKNOWN
    if service.unmonitored is MonitoringGap.DISARMED or (service.state, service.requested) == (None, "ignored"):
        return ServiceState.UNMANAGED
    if may_run_after_failure(view, sid):
        return ServiceState.FAILED
    if service.state in {None, "new", "stopped", "request_start", "recovery"}:
        return _judge_unstarted(view, sid, service)
    if service.state == "freeze":
        return ServiceState.WAITING if is_stopped_for_reboot(view, sid) else ServiceState.UNKNOWN
    return _judge_active(view, sid, service)


def may_run_after_failure(view: ClusterView, sid: str) -> bool:
    """Whether the service has failed and could not be stopped. FAILED must then not be taken for "does not run"."""
    if (record := view.manager.services.get(sid)) is None:
        return False
    lrm = view.lrms[record.node]
    has_failed_cleanup = sid in lrm.problems and lrm.problems[sid].is_cleanup
    is_stuck = has_failed_cleanup and lrm.get_answer(record.request_id).result == "unknown"
    return record.state == "error" or bool(record.failed_stops or is_stuck or describe_failing_stop(view, sid, record))


def is_stopped_for_reboot(view: ClusterView, sid: str) -> bool:
    """Whether the service's node has stopped it, and is expected to start it again."""
    service = view.services[sid]
    is_moved_by_hand = sid in view.resources and view.resources[sid].node != service.node
    return (service.state, service.outcome) == ("freeze", "success") and not is_moved_by_hand


def _judge_unstarted(view: ClusterView, sid: str, service: ServiceStatus) -> ServiceState:
    """Return the state of a service that no node is asked to run."""
    is_wanted = service.requested == "started" and not view.manager.shutdown
    if service.observed == "unknown":
        return ServiceState.UNKNOWN
    if service.state in {None, "new"}:  # it may have been started without hacore
        is_held = service.conflict or service.problem or {"running", "unknown"} & {*service.found.values()}
        is_unreachable = is_outdated(view) or (service.state and not view.can_work(service.node))
        if is_held or is_unreachable:
            return ServiceState.WAITING
        return ServiceState.STARTING if is_wanted else ServiceState.STOPPING
    if not is_wanted:
        return ServiceState.STOPPED
    is_blocked = service.state == "recovery" or sid in view.rejections or service.node in view.manager.awaited_nodes
    is_delayed = is_blocked or view.manager.disarm or not view.is_online(service.node)
    return ServiceState.WAITING if is_delayed or _has_reason_to_wait(view, sid) else ServiceState.STARTING


def _judge_active(view: ClusterView, sid: str, service: ServiceStatus) -> ServiceState:
    """Return the state of a service that its node is asked to run, to stop or to move."""
    if service.observed == "unknown" or not view.can_work(service.node):
        return ServiceState.UNKNOWN
    if service.state == "request_stop":
        return ServiceState.STOPPING
    if view.lrms[service.node].get_report(sid).is_paused:
        return ServiceState.WAITING
    if service.state == "started":
        return _judge_started(view, sid, service)
    if service.failed_cycles:
        return ServiceState.FAILED
    is_start = service.state == "request_start_balance" or service.failed_nodes
    return ServiceState.STARTING if is_start else ServiceState.MOVING


def _judge_started(view: ClusterView, sid: str, service: ServiceStatus) -> ServiceState:
    """Return the state of a service that must run on its node."""
    if service.health == UNHEALTHY or service.observed == "down":
        return ServiceState.FAILED
    if service.running and service.health == STARTING:
        return ServiceState.STARTING
    if service.running:
        return ServiceState.UNMONITORED if service.unmonitored is MonitoringGap.NO_PROCESS else ServiceState.RUNNING
    if service.outcome == "unknown" or view.explain_unobserved_start(sid):
        return ServiceState.UNKNOWN
    has_failed_here = sid in view.lrms[service.node].problems and service.outcome != "success"
    if service.failed_cycles or has_failed_here or view.is_crashing(sid):
        return ServiceState.FAILED
    return ServiceState.WAITING if _has_reason_to_wait(view, sid) else ServiceState.STARTING


def _has_reason_to_wait(view: ClusterView, sid: str) -> bool:
    service = view.services[sid]
    reasons = service.start_order, service.shortage, service.node_check, service.replica_wait, service.busy
    return any(reasons) or bool(view.find_other_owner(sid)) or sid in view.manager.dependent_stops
