"""The methods of ``Cluster`` that start, stop and move services."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from hacore.api import goals
from hacore.api.arguments import get_managed, require_member
from hacore.api.operation import Operation, queue_command
from hacore.api.planner import Planner
from hacore.api.service_config import count_change
from hacore.api.services import RESTARTABLE_STATES, change, edit_service
from hacore.api.store_access import StoreConnection, read
from hacore.documents.schema import Resource, status_of
from hacore.errors import ArgumentError, RefusedError
from hacore.explain.cluster_view import ClusterView
from hacore.explain.conditions import Condition, WarningCode, find_conditions, find_request_warnings
from hacore.linux.clock import time_of_day_s
from hacore.manager.dry_run import Plan, find_move_rejection
from hacore.protocol.requests import Snapshot

START_REFUSALS = frozenset(
    {WarningCode.SERVICE_ERROR, WarningCode.STOP_FAILED, WarningCode.STOP_QUEUED, WarningCode.SHUT_DOWN}
)
"""The conditions under which the requested state started would not start a service."""


def start(cluster: StoreConnection, sid: str) -> Operation:
    """Request the state started; done when the service runs. Raises RefusedError if nothing would start it."""
    for condition in find_conditions(ClusterView(read(cluster.store), time_of_day_s())):
        if condition.code in START_REFUSALS and condition.subject in {"", sid}:
            raise RefusedError(condition.text)
    return change(cluster, sid, state="started")


def restart(cluster: StoreConnection, sid: str) -> Operation:
    """Stop a service and start it on its node, with its current configuration. Raises RefusedError unless it runs."""

    def request_restart(snapshot: Snapshot, resource: Resource) -> Resource:
        if get_managed(snapshot, sid).state != "started":
            raise RefusedError(
                f"{sid} is not running: its requested state is {resource.state}; start it with `hacore start {sid}`"
            )
        record = status_of(snapshot).services.get(sid)
        if record is None or record.state not in RESTARTABLE_STATES:
            state = record.state if record else "not managed yet"
            raise RefusedError(f"{sid} cannot be restarted now ({state}); see `hacore status`")
        return count_change(resource, restart=True)

    _, resource = edit_service(cluster, sid, request_restart)
    warnings = find_request_warnings(ClusterView(read(cluster.store), time_of_day_s()), {sid: ()})
    goal = partial(goals.restart_progress, sid, resource.restart_version)
    return Operation(cluster, goal, "the restart is still requested", warnings)


def stop(cluster: StoreConnection, sid: str, *, kill_after_s: float | None = None) -> Operation:
    """Request the state stopped. The service is killed after ``kill_after_s``, by default after its stop timeout.

    Raises RefusedError unless the requested state is started.
    """
    from hacore.drivers.services import stop_timeout_s

    if kill_after_s == math.inf:
        raise ArgumentError("kill_after_s must be finite")

    def make_command(snapshot: Snapshot) -> str:
        resource = get_managed(snapshot, sid)
        if resource.state != "started":
            raise RefusedError(f"nothing to stop: the requested state of {sid} is already {resource.state}")
        return f"stop {sid} {math.ceil(stop_timeout_s(sid, resource.config) if kill_after_s is None else kill_after_s)}"

    return queue_command(cluster, make_command, partial(goals.stop_progress, sid))


def migrate(cluster: StoreConnection, sid: str, node: str) -> Operation:
    """Move a service to ``node``: live if its type supports that, otherwise like ``relocate``."""
    return _move(cluster, "migrate", sid, node)


def relocate(cluster: StoreConnection, sid: str, node: str) -> Operation:
    """Stop a service and start it on ``node``. A stopped service is assigned to ``node``, and stays stopped.

    Raises RefusedError if the service is ignored or already there, or if the node is forbidden or has no room.
    """
    return _move(cluster, "relocate", sid, node)


def _move(cluster: StoreConnection, verb: str, sid: str, node: str) -> Operation:
    def make_command(snapshot: Snapshot) -> str:
        resource = get_managed(snapshot, sid)
        require_member(snapshot, node)
        record = status_of(snapshot).services.get(sid)
        if node == (record.node if record else resource.node):
            raise RefusedError(f"{sid} is already on {node}; to restart it there, run `hacore restart {sid}`")
        if rejection := find_move_rejection(snapshot, sid, node):
            raise RefusedError(f"{sid} cannot move to {node}: {rejection.reason}; {rejection.filter.advice}")
        return f"{verb} {sid} {node}"

    seen = read(cluster.store)
    expected = Planner(seen).command(make_command(seen))
    warnings = (*_warn_of_other_node(expected, sid, node), *warn_of_doubtful_starts(expected))
    return replace(queue_command(cluster, make_command, goals.move_progress(sid, node)), warnings=warnings)


def warn_of_doubtful_starts(plan: Plan) -> tuple[Condition, ...]:
    """Return a warning for each service whose new node has reported to lack something, such as its image."""
    return tuple(Condition(WarningCode.START_MAY_FAIL, *entry) for entry in plan.doubtful_starts.items())


def _warn_of_other_node(plan: Plan, sid: str, node: str) -> Iterator[Condition]:
    """Yield a warning if the service would move to the node, but not stay there."""
    events = [event for event in plan.events if event.fields.get("sid") == sid]
    if plan.nodes.get(sid) == node or not any(event.fields.get("target") == node for event in events):
        return
    if any(event.kind == "service_recovered" for event in events):
        text = f"the node of {sid} is not online, so {sid} is recovered on {plan.nodes[sid]} instead"
        yield Condition(WarningCode.RECOVERED_INSTEAD, sid, text)
    else:
        text = (
            f"{sid} will not stay on {node}, but move to {plan.nodes[sid]}, which is preferred; to change "
            f"that, see `hacore rules`, or run `hacore set {sid} --no-failback`"
        )
        yield Condition(WarningCode.WILL_NOT_STAY, sid, text)
