"""Reads from the documents whether a request is done, has failed, or is in progress.

The master removes a command from the queue in the same transaction that writes its effect. So a command that is no
longer queued has either changed the documents or is listed among the refusals. Why a request is not done yet
is taken from the conditions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeAlias

from hacore.admin.explain.cluster_view import ClusterView, is_reported_running
from hacore.admin.explain.conditions import Condition, Subject, WarningCode, find_obstacles
from hacore.core.documents.checks import STARTING, UNHEALTHY
from hacore.core.documents.node_reports import (
    find_last_reason,
    reports_on_new_service,
)
from hacore.core.documents.schema import (
    UNREADABLE,
    Resource,
    ServiceRecord,
    lrm_key,
)
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, TimingChange
from hacore.core.protocol.locks import MANAGER_LOCK_KEY, Lock, heartbeat_key


class Progress(NamedTuple):
    """The progress of a request. ``done`` is True after success, False after failure, and None until then."""

    text: str
    done: bool | None = None


Goal: TypeAlias = Callable[[ClusterView], Progress]
"""Returns the progress of a request, given the documents. Bind the other arguments of a function with ``partial``.

The view decodes each document once, even if the request has a goal for each service."""


def command_progress(command: int, goal: Goal, view: ClusterView) -> Progress:
    """Done when the master has processed the queued command, and the goal is reached."""
    if any(queued.id == command for queued in view.commands):
        master = Lock.from_document(view.snapshot[MANAGER_LOCK_KEY]).owner
        return Progress(f"queued for the master, {master}" if master else "queued: no master is elected")
    for refusal in view.manager.refusals:
        if refusal.id == command:
            return Progress(f"refused: {refusal.reason}", done=False)
    return goal(view)


def _list_obstacles(view: ClusterView, sid: str = "") -> list[Condition]:
    """Return what a service or the cluster waits for, except for the states of services, which each goal names."""
    obstacles = find_obstacles(view, sid)
    return [obstacle for obstacle in obstacles if obstacle.code is not WarningCode.IN_TRANSITION]


def _is_running(view: ClusterView, sid: str, record: ServiceRecord) -> bool:
    return is_reported_running(view.snapshot, view.manager, sid, view.lrms[record.node])


def _describe_obstacles(view: ClusterView, sid: str) -> str:
    """Return what the service waits for, as the continuation of a text; "" if nothing."""
    return "".join(f"; {obstacle.problem}" for obstacle in _list_obstacles(view, sid))


def move_progress(sid: str, node: str) -> Goal:
    """Done when the service is on the node, running or stopped."""
    is_recovered = False

    def check_progress(view: ClusterView) -> Progress:
        nonlocal is_recovered
        record = view.manager.services.get(sid)
        if record is None:
            return Progress(f"{sid} is not managed", done=False)
        target = f" to {record.target}" if record.target else ""
        text = f"{sid}: {record.state} on {record.node}{target}"
        if record.state in {"fence", "recovery"}:
            is_recovered = True
            return Progress(f"{text} ({record.node} is lost, so the service is recovered instead)")
        if node not in {record.node, record.target} or record.state == "error":
            why = (
                f"recovered; repeat the command to move it to {node}"
                if is_recovered
                else _explain_failed_move(view, sid, record, node)
            )
            return Progress(f"{text} ({why})", done=False)
        is_running = _is_running(view, sid, record)
        arrived = record.node == node and (record.state == "stopped" or is_running)
        if is_running:
            text += ", running"
        return Progress(text, done=True) if arrived else Progress(text + _describe_obstacles(view, sid))

    return check_progress


def cancellation_progress(sid: str, source: str, view: ClusterView) -> Progress:
    """Done when the cancelled move has ended, and the service is still on ``source``."""
    record = view.manager.services.get(sid)
    if record is None:
        return Progress(f"{sid} is not managed", done=False)
    text = f"{sid}: {record.state} on {record.node}"
    if record.node != source:
        return Progress(f"{text} (it has left {source} before the move could be aborted)", done=False)
    if record.target:
        return Progress(text + _describe_obstacles(view, sid))
    return Progress(text, done=True)


def _explain_failed_move(view: ClusterView, sid: str, record: ServiceRecord, target: str) -> str:
    if record.failed_target == target and record.move_problem:
        return f"the move to {target} failed on {record.node}: {record.move_problem}"
    for node in (record.node, target):
        if reason := find_last_reason(view.snapshot, sid, node):
            return f"the move to {target} failed on {node}: {reason}"
    return f"the move to {target} failed or was undone; see `hacore why moved {sid}`"


def first_start_progress(sid: str, view: ClusterView) -> Progress:
    """Done unless the first start of a new unit is about to end. Only that start shows whether it has a process."""
    resource, record = view.resources.get(sid), view.manager.services.get(sid)
    if not resource or not record or resource.state != "started" or view.snapshot[lrm_key(resource.node)].value is None:
        return Progress("", done=True)
    lrm = view.lrms[resource.node]
    has_unit = any(name.startswith("unit:") for name in (sid, *resource.part_ids()))
    is_starting = sid not in lrm.problems and record.request_id not in lrm.results
    return Progress("", done=None if has_unit and is_starting else True)


def presence_progress(sid: str, view: ClusterView) -> Progress:
    """Done when a new service runs on no other node, or hacore does not run; failed if another node has the service."""
    status = view.manager
    record = status.services.get(sid)
    if "running" in reports_on_new_service(view.snapshot, status, sid).values():
        return Progress("", done=False)
    is_operating = any(key.startswith(heartbeat_key("")) for key in view.snapshot.documents) and status.disarm is None
    return Progress("", done=not is_operating or (record is not None and record.state != "new") or None)


def timing_progress(view: ClusterView) -> Progress:
    """Done when all nodes that are online use the configured timing, and have resumed their services."""
    change = TimingChange(view.snapshot)
    if text := change.describe():
        return Progress(text)
    if change.unrecorded:
        return Progress(f"{change.unrecorded[0]} has not recorded its timing; update hacore there", done=False)
    if frozen := [record.node for record in view.manager.services.values() if record.state == "freeze"]:
        return Progress(f"{frozen[0]} has not resumed its services yet")
    return Progress("the timing is in use", done=True)


def report_replaced_definition(sid: str) -> Progress:
    """Return the failure of a change whose definition another command has replaced or undone."""
    text = f"another command has changed {sid} meanwhile; see `hacore config {sid}`, and run this one again"
    return Progress(text, done=False)


def admitted_progress(sid: str, written: Resource, view: ClusterView) -> Progress:
    """Like :func:`request_progress`, but done only when the master has admitted the written definition."""
    status, resource, entry = view.manager, view.resources.get(sid), view.admitted.get(sid)
    if resource and resource.config != written.config:
        return report_replaced_definition(sid)
    if resource is None or resource.state == "ignored":
        return request_progress(sid, view)
    if sid in status.held_back or (entry and entry.config != resource.config):
        return Progress(f"{sid} is not admitted yet{_describe_obstacles(view, sid)}")
    if "running" in reports_on_new_service(view.snapshot, status, sid).values():
        return Progress("; ".join(obstacle.text for obstacle in _list_obstacles(view, sid)), done=False)
    return request_progress(sid, view)


def combined_progress(goals: Sequence[Goal], view: ClusterView) -> Progress:
    """Done when all goals are reached; until then, the progress of the first one that is not."""
    unfinished = (progress for goal in goals if not (progress := goal(view)).done)
    return next(unfinished, Progress("", done=True))


def request_progress(sid: str, view: ClusterView) -> Progress:
    """Done when the service is in its requested state, after a restart if one is requested."""
    record, resource = view.manager.services.get(sid), view.resources.get(sid)
    if resource is None:
        return Progress(f"{sid} was removed", done=False)
    if resource.state == "ignored":
        return Progress(f"{sid} is ignored", done=record is None or None)
    if record is None:
        return Progress(f"{sid} is not managed yet")
    if resource.state != "started":
        return (stop_progress if resource.state == "stopped" else removal_progress)(sid, view)
    return _start_progress(view, sid, record, resource.restart_version)


def _start_progress(view: ClusterView, sid: str, record: ServiceRecord, version: int) -> Progress:
    text = f"{sid}: {record.state} on {record.node}"
    if not _is_running(view, sid, record):
        text += _describe_obstacles(view, sid)
        return Progress(text, done=False if record.state == "error" else None)
    if view.get_started_version(sid) < version:
        return Progress(f"{text}, not restarted yet{_describe_obstacles(view, sid)}")
    return Progress(f"{text}, running", done=True)


def stop_progress(sid: str, view: ClusterView) -> Progress:
    """Done when the service is stopped."""
    record, resource = view.manager.services.get(sid), view.resources.get(sid)
    if record is None or resource is None:
        return Progress(f"{sid} is not managed", done=False)
    text = f"{sid}: {record.state} on {record.node}"
    if resource.state == "started":
        return Progress(f"{text} (refused)", done=False)
    if record.state == "error":
        return Progress(f"{text} (it may still run){_describe_obstacles(view, sid)}", done=False)
    if record.state != "stopped":
        return Progress(text + _describe_obstacles(view, sid))
    return Progress(text, done=True)


def restart_progress(sid: str, version: int, view: ClusterView) -> Progress:
    """Done when the service runs, and was started with this version of its configuration or a later one."""
    record, resource = view.manager.services.get(sid), view.resources.get(sid)
    if record is None or resource is None:
        return Progress(f"{sid} is not managed", done=False)
    text = f"{sid}: {record.state} on {record.node}"
    if record.state == "error" or resource.state != "started":
        return Progress(f"{text}, requested state {resource.state}", done=False)
    if view.get_started_version(sid) < version:
        return Progress(f"{text}, not restarted yet{_describe_obstacles(view, sid)}")
    if not _is_running(view, sid, record):
        return Progress(text + _describe_obstacles(view, sid))
    return Progress(f"{text}, restarted", done=True)


def member_progress(sid: str, name: str, wanted: str, view: ClusterView) -> Progress:
    """Done when the member is ``started`` or ``stopped``, as are the later members that its request concerns."""
    service = view.services.get(sid)
    members = service.members if service else []
    member = next((it for it in members if it.name == name), None)
    if service is None or member is None:
        return Progress(f"{sid} no longer has the member {name}", done=False)
    text = f"{member.id} of {sid}: {member.state} on {service.node}"
    is_stop_requested = member.requested == "stopped" or service.requested != "started"
    if is_stop_requested != (wanted == "stopped"):
        return Progress(f"{text}; another command has changed the request", done=False)
    if wanted == "stopped":
        is_done = member.state == "stopped"
    else:
        later = [] if member.optional else members[members.index(member) :]
        awaited = [member, *(it for it in later if not it.optional and it.requested != "stopped")]
        states = {(it.requested, it.state, it.health in {STARTING, UNHEALTHY}) for it in awaited}
        is_done = service.running and states == {("started", "running", False)}
    if is_done:
        return Progress(text, done=True)
    return Progress(text + _describe_obstacles(view, sid), done=False if service.state == "error" else None)


def removal_progress(sid: str, view: ClusterView) -> Progress:
    """Done when the service, whose requested state is disabled, does not run."""
    record = view.manager.services.get(sid)
    if record is None:
        return Progress(f"{sid} is not managed yet", done=True)
    text = f"{sid}: {record.state} on {record.node}"
    if record.stop_tried:
        return Progress(
            f"{text}, because it could not be stopped; fix the cause, then run `hacore set {sid} --state stopped`",
            done=False,
        )
    if record.state not in {"stopped", "error"}:  # the request leads out of the state error
        return Progress(text + _describe_obstacles(view, sid))
    return Progress(text, done=record.state == "stopped" or None)


def evacuation_progress(node: str, view: ClusterView) -> Progress:
    """Done when the node is in maintenance or offline, and none of its services may run there."""
    status = view.manager
    if node not in status.maintenance:
        return Progress(f"{node}: maintenance is not requested (refused)", done=False)
    left = {
        sid: f"{sid} ({record.state})"
        for sid, record in sorted(status.services.items())
        if node in {record.node, record.target} and _may_run(view, record)
    }
    state = status.nodes.get(node, "unknown")
    if left:
        reasons = [
            obstacle.problem
            for obstacle in _list_obstacles(view)
            if obstacle.code.subject is Subject.SERVICE and obstacle.subject in left
            if obstacle.code is not WarningCode.BLOCKS_MAINTENANCE
        ]
        return Progress("; ".join([f"{node}: {state}, still active: {', '.join(left.values())}", *reasons]))
    return Progress(f"{node}: {state}, no active services", done=state not in {"online", "fence"} or None)


def _may_run(view: ClusterView, record: ServiceRecord) -> bool:
    is_stopped = (record.state, view.lrms[record.node].results.get(record.request_id)) == ("freeze", "success")
    return not (is_stopped or record.state in {"stopped", "request_start"})


def return_progress(node: str, view: ClusterView) -> Progress:
    """Done when the node is online again."""
    state = view.manager.nodes.get(node, "unknown")
    return Progress(f"{node}: {state}", done=state == "online" or None)


def fencing_progress(node: str, view: ClusterView) -> Progress:
    """Done when no service waits for the node to be fenced."""
    records = view.manager.services
    waiting = [sid for sid, record in sorted(records.items()) if (record.state, record.node) == ("fence", node)]
    text = f"waits for {node} to be fenced: {', '.join(waiting)}" if waiting else f"{node} is fenced"
    return Progress(text, done=not waiting or None)


def disarm_progress(view: ClusterView) -> Progress:
    """Done when no watchdog is armed on any node."""
    status = view.manager
    if (disarm := status.disarm) is None:
        return Progress("disarm is not requested (refused)", done=False)
    text = f"the cluster is {disarm.state} ({disarm.mode})"
    if disarm.state == "disarmed":
        return Progress(text, done=True)
    if failed := [sid for sid, record in sorted(status.services.items()) if record.state == "error"]:
        text += f"; it waits for the services in state error, which stay guarded: {', '.join(failed)}"
    return Progress(text)


def arm_progress(view: ClusterView) -> Progress:
    """Done when the cluster is no longer disarmed."""
    disarm = view.manager.disarm
    if disarm is None:
        return Progress("the cluster is armed", done=True)
    return Progress(f"the cluster is {disarm.state} ({disarm.mode})")


def shutdown_progress(view: ClusterView) -> Progress:
    """Done when all services are stopped; failed when only those are left that hacore cannot stop."""
    status = view.manager
    if not status.shutdown:
        return Progress("the shutdown was cancelled, or hacore has started on a node", done=False)

    def is_beyond_reach(record: ServiceRecord) -> bool:
        is_away = status.nodes.get(record.node) not in HEALTHY_NODE_STATES
        is_left_alone = record.state == UNREADABLE or (record.state == "new" and record.blocked_reported)
        return record.stop_tried or is_left_alone or (is_away and record.state in {"new", "freeze"})

    left = {sid: record for sid, record in sorted(status.services.items()) if record.state != "stopped"}
    if not left:
        return Progress("all services are stopped", done=True)
    text = ", ".join(f"{sid} ({record.state} on {record.node})" for sid, record in left.items())
    if all(map(is_beyond_reach, left.values())):
        return Progress(f"cannot stop {text}; see `hacore status`", done=False)
    return Progress(f"waiting for {text}")


def recovery_progress(node: str, view: ClusterView) -> Progress:
    """Done when no service is frozen on the node, or waits for its fencing."""
    records = view.manager.services
    frozen = [sid for sid, record in sorted(records.items()) if record.needs_power_off and record.node == node]
    if not frozen and any((record.state, record.node) == ("fence", node) for record in records.values()):
        return Progress(f"{node} is not yet fenced", done=None)
    names = ", ".join(frozen) or "nothing"
    return Progress(f"frozen on {node}: {names}", done=not frozen or None)
