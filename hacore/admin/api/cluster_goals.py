"""What the requests for a node, or for the whole cluster, wait for: see :mod:`hacore.admin.api.goals`."""

from __future__ import annotations

from collections.abc import Callable

from hacore.admin.api.goals import Obstacle, ObstacleKind, Obstacles, describe_wait, make_failure
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.stop_findings import check_stops
from hacore.admin.explain.vocabulary import find_node_state
from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord
from hacore.core.documents.names import join_names
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import WarningCode
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, TimingChange
from hacore.interlock.owners import read_owners


def _wait_for_services(view: ClusterView, is_pending: Callable[[ServiceRecord], object]) -> Obstacles:
    return (describe_wait(view, sid) for sid, record in sorted(view.manager.services.items()) if is_pending(record))


def drain_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until the node is in maintenance or offline, and none of its services may run there."""

    def may_run_there(record: ServiceRecord) -> bool:
        result = view.lrms[record.node].get_answer(record.request_id).result
        is_stopped = record.state == "freeze" and result == "success"
        is_idle = is_stopped or record.state in {"stopped", "request_start"}
        return node in {record.node, record.target} and not is_idle

    if node not in view.manager.maintenance:
        raise OperationFailedError(f"another command has resumed {node} meanwhile")
    for sid, record in sorted(view.manager.services.items()):
        if record.is_move_held and record.node == node:
            raise make_failure(view, sid)
    yield from _wait_for_services(view, may_run_there)
    if view.manager.nodes.get(node) in {"online", "fence"}:
        yield f"{node} is not drained yet"


def return_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until the node is online again, and no service is on its way there."""
    if not view.is_online(node):
        yield f"{node} is {find_node_state(view, node)}; it gets services when hacore runs there"
    if view.manager.nodes.get(node) != "online":
        yield f"{node} is not online yet"
    yield from _wait_for_services(view, lambda record: record.target == node)


def fence_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be fenced."""
    return _wait_for_services(view, lambda record: (record.state, record.node) == ("fence", node))


def release_services(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be switched off, or to be fenced."""
    yield from _wait_for_services(view, lambda record: record.state in {"new", "freeze"} and record.node == node)
    yield from fence_node(node, view)
    if owned := read_owners(view.snapshot).select(node):
        yield f"{node} still owns {join_names(owned)}"


def use_timing(view: ClusterView) -> Obstacles:
    """Wait until all nodes that are online use the configured timing, and have resumed their services."""
    change = TimingChange(view.snapshot)
    if text := change.describe():
        yield text
    if change.unrecorded:
        raise OperationFailedError(f"{change.unrecorded[0]} has not recorded its timing; update hacore there")
    yield from _wait_for_services(view, lambda record: record.state == "freeze")


def release_watchdogs(view: ClusterView) -> Obstacles:
    """Wait until no watchdog is armed on any node. A service in the state error stays guarded, and so prevents that."""
    if view.manager.disarm is None:
        raise OperationFailedError("another command has resumed the cluster meanwhile")
    if view.manager.disarm.state != "disarmed":
        yield from _wait_for_services(view, lambda record: record.state == "error")
        yield "the cluster is not paused yet"


def arm_cluster(view: ClusterView) -> Obstacles:
    """Wait until the cluster is no longer disarmed, and the nodes that work have resumed their services."""
    if view.manager.disarm:
        yield "the cluster is still paused"
    yield from _wait_for_services(view, lambda record: record.state == "freeze" and view.can_work(record.node))


def stop_all_services(view: ClusterView) -> Obstacles:
    """Wait until all services are stopped. Fails when only those are left that hacore cannot stop."""
    status = view.manager
    if not status.shutdown:
        raise OperationFailedError("the shutdown was cancelled, or hacore has started on a node")

    def is_beyond_reach(record: ServiceRecord) -> bool:
        is_away = status.nodes.get(record.node) not in HEALTHY_NODE_STATES
        is_left_alone = record.state == UNREADABLE or (record.state == "new" and record.blocked_reported)
        return record.stop_tried or is_left_alone or (is_away and record.state in {"new", "freeze"})

    # The findings compare a service with its requested state, which a shutdown does not change.
    left = {sid: record for sid, record in sorted(status.services.items()) if record.state != "stopped"}
    if text := ", ".join(f"{sid} on {record.node}" for sid, record in left.items()):
        if all(map(is_beyond_reach, left.values())):
            raise OperationFailedError(f"cannot stop {text}; see `hacore status`")
        kind = ObstacleKind.WORK if any(check_stops(view)) else ObstacleKind.STEP
        yield Obstacle(kind, [WarningCode.SHUT_DOWN("", f"waiting for {text}")])
