"""What a request waits for: its goal is reached, or it has a first obstacle.

A goal yields its obstacles, and only the first one is computed. It raises OperationFailedError once it cannot be
reached any more. A goal only selects the services that are not ready; why they are not is taken from the conditions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.conditions import find_obstacles
from hacore.core.documents.node_reports import collect_reports, find_last_reason, reports_on_new_service
from hacore.core.documents.schema import UNREADABLE, Resource, ServiceRecord, lrm_key
from hacore.core.errors import OperationFailedError
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, TimingChange
from hacore.core.protocol.locks import heartbeat_key


class Progress(NamedTuple):
    """The progress of a request. ``done`` is True after success, False after failure, and None until then."""

    text: str
    done: bool | None = None


Obstacles: TypeAlias = Iterator[str]
Goal: TypeAlias = Callable[[ClusterView], Obstacles]
"""Bind the other arguments of a function with ``partial``. An obstacle "" is awaited, but not reported."""


def check_goal(goal: Goal, view: ClusterView) -> Progress:
    """Return whether the goal is reached, or else its first obstacle or its failure."""
    try:
        obstacle = next(goal(view), None)
    except OperationFailedError as problem:
        return Progress(str(problem), done=False)
    return Progress("", done=True) if obstacle is None else Progress(obstacle)


def reach_all(goals: Sequence[Goal], view: ClusterView) -> Obstacles:
    """Wait for one goal after the other."""
    for goal in goals:
        yield from goal(view)


def describe_wait(view: ClusterView, sid: str) -> str:
    """Return the state of a service that is not as requested, and the reasons."""
    return "; ".join(obstacle.reason for obstacle in find_obstacles(view, sid)) or f"waiting for {sid}"


def _make_failure(view: ClusterView, sid: str) -> OperationFailedError:
    """Return the error for a service that waits for an operator, as in the state error, with the remedies."""
    return OperationFailedError("; ".join(obstacle.text for obstacle in find_obstacles(view, sid)))


def _make_conflict(sid: str) -> OperationFailedError:
    return OperationFailedError(f"another command has changed or removed {sid} meanwhile; see `hacore export`")


def process_command(command: int, view: ClusterView) -> Obstacles:
    """Wait until the master has taken a command. It leaves the queue in the transaction that writes its effect."""
    if any(queued.id == command for queued in view.commands):
        master = view.master.node
        yield f"queued for the master, {master}" if master else "queued: no master is elected"
    for refusal in view.manager.refusals:
        if refusal.id == command:
            raise OperationFailedError(f"refused: {refusal.reason}")


# -------------------------------------------------------------------------------------------------------- services


def _get_record(view: ClusterView, sid: str) -> ServiceRecord:
    if sid not in view.manager.services:
        raise _make_conflict(sid)
    return view.manager.services[sid]


def reach_state(sid: str, state: str, view: ClusterView) -> Obstacles:
    """Wait until the service is in the requested state, after a restart if one is requested."""
    record, resource = view.manager.services.get(sid), view.resources.get(sid)
    if resource is None or resource.state != state:
        raise _make_conflict(sid)
    if record is None or state == "ignored":
        is_reached = record is None and state == "ignored"
    elif record.state == "error" and (state != "disabled" or record.stop_tried):  # only disabled leads out of it
        raise _make_failure(view, sid)
    elif state == "started":
        is_reached = view.is_running(sid) and view.get_started_version(sid) >= resource.restart_version
    else:
        is_reached = record.state == "stopped"
    if not is_reached:
        yield describe_wait(view, sid)


def search_other_nodes(sid: str, view: ClusterView) -> Obstacles:
    """Wait until the other nodes have reported that a new service does not run there, unless hacore does not run."""
    status, record = view.manager, view.manager.services.get(sid)
    if "running" in reports_on_new_service(view.snapshot, status, sid).values():
        raise _make_failure(view, sid)
    is_operating = any(key.startswith(heartbeat_key("")) for key in view.snapshot.documents) and status.disarm is None
    if is_operating and (record is None or record.state == "new"):
        yield describe_wait(view, sid)


def admit_definition(sid: str, written: Resource, view: ClusterView) -> Obstacles:
    """Wait until the master has admitted the definition. Fails if another node runs it, or cannot search for it."""
    status, entry, current = view.manager, view.admitted.get(sid), view.resources.get(sid)
    if current is None or current.config != written.config:
        raise _make_conflict(sid)
    is_new = sid not in status.services  # then the nodes search for it as for a new service
    if is_new or (entry.config == written.config if entry else sid not in status.held_back):
        return
    if entry and entry.proposal_id and entry.proposed_config == written.config:
        reports = collect_reports(view.snapshot, status, entry.proposal_id, current.node)
        # The failure names all nodes that have a copy, so it waits for the last report.
        for answer, problem in (("running", "already runs on"), ("unknown", "could not be checked on")):
            nodes = ", ".join(node for node, report in reports.items() if report == answer)
            if nodes and "" not in reports.values():
                raise OperationFailedError(f"the new configuration of {sid} {problem} {nodes}")
    yield view.services[sid].conflict or f"no master has admitted the new configuration of {sid} yet"


def finish_first_start(sid: str, view: ClusterView) -> Obstacles:
    """Wait for the first start of a new unit, because only that start shows whether the unit has a process."""
    resource, record = view.resources.get(sid), view.manager.services.get(sid)
    if resource and record and resource.state == "started" and view.snapshot[lrm_key(resource.node)].value is not None:
        lrm = view.lrms[resource.node]
        has_unit = any(name.startswith("unit:") for name in (sid, *resource.part_ids()))
        if has_unit and sid not in lrm.problems and record.request_id not in lrm.results:
            yield ""


def arrive(sid: str, node: str, view: ClusterView) -> Obstacles:
    """Wait until the service is on the node, running or stopped. A recovery may take it there, too."""
    record = _get_record(view, sid)
    is_recovered = record.state in {"fence", "recovery"}
    if not is_recovered and (node not in {record.node, record.target} or record.state == "error"):
        reason = _explain_failed_move(view, sid, record, node)
        raise OperationFailedError(f"{sid} is in state {record.state} on {record.node}; the move to {node} {reason}")
    if record.node != node or not (record.state == "stopped" or view.is_running(sid)):
        yield describe_wait(view, sid)


def _explain_failed_move(view: ClusterView, sid: str, record: ServiceRecord, target: str) -> str:
    if record.failed_target == target and record.move_problem:
        return f"failed on {record.node}: {record.move_problem}"
    for node in (record.node, target):
        if reason := find_last_reason(view.snapshot, sid, node):
            return f"failed on {node}: {reason}"
    return f"failed, was undone, or gave way to a recovery; see `hacore why {sid}`"


def abort_move(sid: str, source: str, view: ClusterView) -> Obstacles:
    """Wait until the cancelled move has ended. Fails unless the service is still on ``source``."""
    record = _get_record(view, sid)
    if record.node != source:
        raise OperationFailedError(f"{sid} has reached {record.node} before the move could be aborted")
    if record.target:
        yield describe_wait(view, sid)


# ------------------------------------------------------------------------------------------- nodes and the cluster


def _wait_for_services(view: ClusterView, is_pending: Callable[[ServiceRecord], object]) -> Obstacles:
    return (describe_wait(view, sid) for sid, record in sorted(view.manager.services.items()) if is_pending(record))


def drain_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until the node is in maintenance or offline, and none of its services may run there."""

    def may_run_there(record: ServiceRecord) -> bool:
        is_stopped = (record.state, view.lrms[record.node].results.get(record.request_id)) == ("freeze", "success")
        is_idle = is_stopped or record.state in {"stopped", "request_start"}
        return node in {record.node, record.target} and not is_idle

    if node not in view.manager.maintenance:
        raise OperationFailedError(f"another command has ended the maintenance of {node}")
    for sid, record in sorted(view.manager.services.items()):
        if record.is_move_held and record.node == node:
            raise _make_failure(view, sid)
    yield from _wait_for_services(view, may_run_there)
    if view.manager.nodes.get(node) in {"online", "fence"}:
        yield f"{node} is not in maintenance yet"


def return_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until the node is online again."""
    if view.manager.nodes.get(node) != "online":
        yield f"{node} is not online yet"


def fence_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be fenced."""
    return _wait_for_services(view, lambda record: (record.state, record.node) == ("fence", node))


def release_services(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be switched off, or to be fenced."""
    yield from _wait_for_services(view, lambda record: record.needs_power_off and record.node == node)
    yield from fence_node(node, view)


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
        raise OperationFailedError("another command has armed the cluster")
    if view.manager.disarm.state != "disarmed":
        yield from _wait_for_services(view, lambda record: record.state == "error")
        yield "the cluster is not disarmed yet"


def arm_cluster(view: ClusterView) -> Obstacles:
    """Wait until the cluster is no longer disarmed."""
    if view.manager.disarm:
        yield "the cluster is not armed yet"


def stop_all_services(view: ClusterView) -> Obstacles:
    """Wait until all services are stopped. Fails when only those are left that hacore cannot stop."""
    status = view.manager
    if not status.shutdown:
        raise OperationFailedError("the shutdown was cancelled, or hacore has started on a node")

    def is_beyond_reach(record: ServiceRecord) -> bool:
        is_away = status.nodes.get(record.node) not in HEALTHY_NODE_STATES
        is_left_alone = record.state == UNREADABLE or (record.state == "new" and record.blocked_reported)
        return record.stop_tried or is_left_alone or (is_away and record.state in {"new", "freeze"})

    # The conditions compare a service with its requested state, which a shutdown does not change.
    left = {sid: record for sid, record in sorted(status.services.items()) if record.state != "stopped"}
    if text := ", ".join(f"{sid} ({record.state} on {record.node})" for sid, record in left.items()):
        if all(map(is_beyond_reach, left.values())):
            raise OperationFailedError(f"cannot stop {text}; see `hacore status`")
        yield f"waiting for {text}"
