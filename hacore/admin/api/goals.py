"""What a request waits for: its goal is reached, or it has a first obstacle.

A goal yields its obstacles, and only the first one is computed. It raises OperationFailedError once it cannot be
reached any more. A goal only selects the services that are not ready; why they are not is taken from the findings.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from math import inf
from typing import TypeAlias

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView, describe_failure
from hacore.admin.explain.findings import find_obstacles
from hacore.admin.explain.stop_findings import check_stop_waits, check_stops
from hacore.admin.explain.vocabulary import REQUEST_WORDS, find_node_state
from hacore.core.documents.checks import STARTING, UNHEALTHY, UNKNOWN
from hacore.core.documents.document_keys import RULES, lrm_key
from hacore.core.documents.instructions import ArmCluster, list_instructions
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import collect_reports, find_last_reason, reports_on_new_service
from hacore.core.documents.resources import Resource
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import Finding, WarningCode, join_texts
from hacore.core.manager.node_checks import NO_REPORT
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES, TimingChange
from hacore.core.manager.start_order import find_ordered_starts, start_orders_of
from hacore.core.protocol.locks import heartbeat_key
from hacore.core.protocol.reasons import Cause, Reason
from hacore.linux.clock import time_of_day_s

STILL_REQUESTED = "The request remains in effect."
BLOCKING_CODES = frozenset(
    {
        WarningCode.DECISIONS_BLOCKED,
        WarningCode.HOLD_MISSING,
        WarningCode.NO_ROOM,
        WarningCode.NO_SUITABLE_NODE,
        WarningCode.NODE_UNSUITABLE,
        WarningCode.SERVICE_CONFLICT,
        WarningCode.SERVICE_ERROR,
        WarningCode.SERVICE_LOCKED,
        WarningCode.SERVICE_UNREADABLE,
        WarningCode.SIDE_EFFECT,
        WarningCode.WAITS_FOR_NODE,
    }
)
"""The findings that end within seconds, or else not without an operator."""
OLD_ATTEMPT_S = 5.0
"""For how long after a change a failure is put down to the former configuration. Reports do not name their version."""
MAX_NAMED = 5
"""The outcome of a change counts the services in a state, if there are more than this."""
JOB_STATES = frozenset({"started", "request_stop", "request_start_balance", "migrate", "relocate"})
"""The states in which a node starts, stops or moves the service."""


class Work(str):
    """An obstacle on which a node is working. The service's own timeouts limit how long that takes."""

    __slots__ = ()


class Blockage(str):
    """An obstacle with one of BLOCKING_CODES."""

    __slots__ = ()


_NO_REPORT = LrmStatus()


class Progress(Struct, frozen=True):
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
    """Return the state of a service that is not as requested, and the reasons; as Work or a Blockage if it is one."""
    obstacles, service = find_obstacles(view, sid), view.services[sid]
    text = "; ".join(obstacle.reason for obstacle in obstacles) or f"waiting for {sid}"
    is_unfinished = service.outcome is None or service.health == STARTING or service.restart == "requested"
    is_working = is_unfinished and service.state in JOB_STATES and view.can_work(service.node)
    if service.target and is_working:  # a move that has begun needs no further node
        return Work(text)
    # Of the findings with one cause, only the one with a remedy is stated.
    advised = {it.cause: it for it in obstacles if it.cause and it.remedy}
    if blocking := dict.fromkeys(advised.get(it.cause, it) for it in obstacles if it.code in BLOCKING_CODES):
        return Blockage(explain_findings(blocking))
    if "unknown" in service.found.values():
        return Blockage(_explain_obstacles(view, sid))
    is_awaiting_work = sid in view.manager.services and any(check_stop_waits(view, sid))
    return Work(text) if is_working or is_awaiting_work else text


def _explain_obstacles(view: ClusterView, sid: str) -> str:
    obstacles = find_obstacles(view, sid)
    causes = [it for it in obstacles if it.code is not WarningCode.IN_TRANSITION] or obstacles
    return explain_findings(causes)


def explain_findings(findings: Iterable[Finding]) -> str:
    """Return the reasons and remedies in one line, without the countdowns."""
    return "; ".join(text for it in findings for text in (it.reason, it.remedy) if text)


def _make_failure(view: ClusterView, sid: str) -> OperationFailedError:
    """Return the error for a service that waits for an operator, as in the state error, with the remedies."""
    text = _explain_obstacles(view, sid)
    return OperationFailedError(text if view.services[sid].state == "error" else f"{text}. {STILL_REQUESTED}")


def _make_conflict(sid: str) -> OperationFailedError:
    return OperationFailedError(f"another command has changed or removed {sid} meanwhile; see `hacore history {sid}`")


def process_command(command: int, view: ClusterView) -> Obstacles:
    """Wait until the master has taken a command. It leaves the queue in the transaction that writes its effect."""
    if any(queued.id == command for queued in view.commands):
        yield "the cluster has not taken up the request yet"
    for refusal in view.manager.refusals:
        if refusal.id == command:
            raise OperationFailedError(f"the cluster has refused the request: {refusal.reason}")


# -------------------------------------------------------------------------------------------------------- services


def _get_record(view: ClusterView, sid: str) -> ServiceRecord:
    if sid not in view.manager.services:
        raise _make_conflict(sid)
    return view.manager.services[sid]


def reach_states(before: ClusterView, states: Mapping[str, str], view: ClusterView) -> Obstacles:
    """Wait until the services are in their requested states. Fails as soon as one has failed since ``before``."""
    pending = [late for sid, state in states.items() for late in _list_pending(before, sid, state, view)]
    return (describe_wait(view, sid) for sid in pending)


def recover_states(before: ClusterView, states: Mapping[str, str]) -> Goal:
    """Return a goal like :func:`reach_states`, for failing services whose configuration was just corrected."""
    until_s = time_of_day_s() + OLD_ATTEMPT_S

    def check(view: ClusterView) -> Obstacles:
        nonlocal before
        if view.time_of_day_s < until_s:
            before = view
        return reach_states(before, states, view)

    return check


def _list_pending(before: ClusterView, sid: str, state: str, view: ClusterView) -> Iterator[str]:
    """Yield the service unless it is in the state, after those for which it waits. Raises OperationFailedError."""
    record, resource = view.manager.services.get(sid), view.resources.get(sid)
    if resource is None or resource.state != state:
        raise _make_conflict(sid)
    if record is None or state == "ignored":
        is_reached = record is None and state == "ignored"
    elif record.state == "error" and (state != "disabled" or record.stop_tried):  # only disabled leads out of it
        raise _make_failure(view, sid)
    elif state == "started":
        _check_start(before, sid, view)
        is_reached = is_serving(view, sid)
    else:
        is_reached = record.state == "stopped"
    if is_reached:
        return
    earlier = before.manager.services.get(sid)
    has_stop_failed = record and record.failed_stops > (earlier.failed_stops if earlier else 0)
    if has_stop_failed or "running" in view.services[sid].found.values():
        raise _make_failure(view, sid)
    if view.manager.disarm and ArmCluster() not in list_instructions(view.commands):
        raise OperationFailedError(
            f"the cluster is paused, so {sid} is left alone until `hacore cluster resume`. {STILL_REQUESTED}"
        )
    yield from _list_required(before, sid, view)
    yield sid


def is_serving(view: ClusterView, sid: str) -> bool:
    """Whether the service runs, after a restart if one is requested, and no health check objects or is awaited."""
    service = view.services[sid]
    return service.running and service.restart != "requested" and service.health not in {STARTING, UNHEALTHY}


def _check_start(before: ClusterView, sid: str, view: ClusterView) -> None:
    """Raise OperationFailedError if the service has failed since ``before``, even if a later attempt has succeeded."""
    service, loop = view.services[sid], view.manager.crash_loops.get(sid)
    was_serving = sid in before.services and is_serving(before, sid)
    was_unhealthy = sid in before.services and before.services[sid].health == UNHEALTHY
    failures = [
        describe_failure(sid, f"{sid} has failed on {node}", problem.reason)
        for node, lrm in view.lrms.items()
        if (problem := lrm.problems.get(sid)) and problem != before.lrms.get(node, _NO_REPORT).problems.get(sid)
    ]
    if service.running:  # the problem may be that of an earlier move
        failures = []
    if service.restart != "requested":  # until then, the reports are about the former run
        if service.health == UNHEALTHY and not (was_unhealthy or _has_old_results(sid, view)):
            reason = Reason(Cause.UNHEALTHY, sid, service.health_reason or "")
            failures.append(describe_failure(sid, f"{sid} fails its health check on {service.node}", reason))
        exits = view.lrms[service.node].exits.get(sid, 0), before.lrms.get(service.node, _NO_REPORT).exits.get(sid, 0)
        if exits[0] > exits[1]:
            when = "" if was_serving else " just after its start"
            cause = loop.first_cause if loop else None
            failures.append(describe_failure(sid, f"{sid} has failed on {service.node}{when}", cause))
    if failures:
        failure = failures[0]
        raise OperationFailedError(
            f"{failure.reason}. The request remains in effect, so hacore tries again; {failure.remedy}."
        )
    if view.manager.shutdown:
        raise _make_failure(view, sid)


def pass_checks(sids: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until the results of the services' health checks are those of the present checks, and these could be run.

    :func:`reach_states` judges the results. Without this goal, it once took the old check's for a wrong new one's.
    """
    for sid in sids:
        resource = view.resources[sid]
        if resource.state != "started" or not (resource.health or resource.member_health):
            continue
        service = view.services[sid]
        if _has_old_results(sid, view):
            yield f"waiting for {service.node} to run the new health check of {sid}"
        if service.health == UNKNOWN:
            yield Blockage(_explain_obstacles(view, sid))


def _has_old_results(sid: str, view: ClusterView) -> bool:
    """Whether the node's report is about earlier health checks of the service."""
    return view.lrms[view.services[sid].node].check_versions.get(sid, 0) != view.resources[sid].check_version


def pass_node_checks(names: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until these entries of every_node work on some node, in their present form. Fails if they work on none."""
    if view.manager.disarm:
        return
    online = view.manager.online_nodes()
    revision = view.snapshot[RULES].revision
    for name in sorted(view.rules.checks.keys() & {*names}):
        by_node = view.state.placement.checks.by_check[name]
        expected = [node for node in online if view.rules.checks[name].is_expected_on(node)]
        reports = [by_node.get(node, NO_REPORT) for node in expected]
        states = {report.state if report.rules_revision >= revision else "pending" for report in reports}
        if not expected or "passing" in states:
            continue
        if "pending" not in states:
            failure = reports[0].describe(name, expected[0])
            raise OperationFailedError(f"{name} works on no node: {failure}. {STILL_REQUESTED}")
        yield f"waiting until {name} works on a node"


def begin_moves(before: ClusterView, sids: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until the master has begun these expected moves. One that it has not begun in time is not going to come."""
    if view.time_of_day_s >= before.time_of_day_s + view.timing.overdue_s:
        return
    for sid in sids:
        if _get_record(view, sid).request_id == before.manager.services[sid].request_id:
            yield f"the cluster has not begun the move of {sid} yet"


def _list_required(before: ClusterView, sid: str, view: ClusterView) -> Iterator[str]:
    """Yield the pending services without which this one never starts. Fails if one of them is not going to run."""
    if not view.services[sid].start_order:
        return
    waits_s = find_ordered_starts(view.snapshot, view.manager, start_orders_of(view.snapshot)).waits_s[sid]
    for required in (other for other, wait_s in waits_s.items() if wait_s == inf):
        resource = view.resources.get(required)
        if resource is None or resource.state != "started":
            state, verb = (REQUEST_WORDS[resource.state], "start") if resource else ("not configured", "add")
            raise OperationFailedError(
                f"{sid} cannot start before {required}, which is {state}; run `hacore {verb} {required}`. "
                f"{STILL_REQUESTED}"
            )
        yield from _list_pending(before, required, "started", view)


def _has_failed_since(before: ClusterView, sid: str, node: str, view: ClusterView) -> bool:
    """Whether the master has counted a further failure of the service on the node, or of its move there."""
    return view.manager.failures.get(node, {}).get(sid, 0) > before.manager.failures.get(node, {}).get(sid, 0)


def run_after_moves(before: ClusterView, view: ClusterView) -> Obstacles:
    """Wait until the services run again that ran ``before``, and have changed their node since.

    A service that has left its node because it has failed there does not count, because no command has moved it.
    """
    moved = [
        sid
        for sid, earlier in sorted(before.manager.services.items())
        if earlier.running and sid in view.manager.services and sid in view.resources
        if view.manager.services[sid].node != earlier.node and view.resources[sid].state == "started"
        if not _has_failed_since(before, sid, earlier.node, view)
    ]
    return reach_states(before, dict.fromkeys(moved, "started"), view)


def describe_services(sids: Iterable[str], view: ClusterView) -> str:
    """Return the sentence for services that are in their requested states."""
    words = {**REQUEST_WORDS, "started": "running"}
    states = {sid: words[view.resources[sid].state] for sid in sids}
    for sid, state in states.items():
        if state == "running" and view.services[sid].unmonitored == "no process":
            states[sid] = "unmonitored"
    if len(states) == 1:
        ((sid, state),) = states.items()
        required_by = view.resources.keys() & view.dependents.get(sid, ())
        dependents = sorted(it for it in required_by if view.resources[it].state == "started")
        if state == "stopped" and dependents:
            return f"{sid} is stopped. That also stops {join_names(dependents)}, until `hacore start {sid}`."
        if state == "unmonitored":
            return _describe_unmonitored(sid, view.services[sid].node)
        return f"{sid} is running on {view.services[sid].node}." if state == "running" else f"{sid} is {state}."
    clauses = []
    for state in sorted({*states.values()}):
        names = sorted(sid for sid in states if states[sid] == state)
        subject = join_names(names) if len(names) <= MAX_NAMED else f"{len(names)} services of the file"
        verb = "is" if len(names) == 1 else "are"
        clauses.append(f"{subject} {verb} {state}")
    return f"{', and '.join(clauses)}." if clauses else ""


def _describe_unmonitored(sid: str, node: str) -> str:
    return f"{sid} was started on {node}, but nothing shows whether it works."


def clear_failed_stop(sid: str, view: ClusterView) -> Obstacles:
    """Wait until the master has forgotten that the service could not be stopped."""
    if _get_record(view, sid).stop_tried:
        yield f"the cluster has not taken up the new stop of {sid} yet"


def search_other_nodes(sid: str, view: ClusterView) -> Obstacles:
    """Wait until the other nodes have reported that a new service does not run there, unless hacore does not run."""
    status, record = view.manager, view.manager.services.get(sid)
    if "running" in reports_on_new_service(view.snapshot, status, sid).values():
        raise _make_failure(view, sid)
    if _is_operating(view) and (record is None or record.state == "new"):
        yield describe_wait(view, sid)


def answer_first_probes(sids: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until the nodes of these new services have probed them, unless hacore does not run."""
    for sid in sids:
        record = view.manager.services.get(sid)
        if _is_operating(view) and (record is None or record.state == "new"):
            yield ""


def finish_removals(sids: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until the master has forgotten removed services with these names, unless hacore does not run."""
    for sid in sids:
        if sid in view.manager.services and sid not in view.resources and _is_operating(view):
            yield f"the cluster has not taken up the removal of {sid} yet"


def _is_operating(view: ClusterView) -> bool:
    has_heartbeat = any(key.startswith(heartbeat_key("")) for key in view.snapshot.documents)
    return has_heartbeat and view.manager.disarm is None


def admit_definition(sid: str, written: Resource, view: ClusterView) -> Obstacles:
    """Wait until the master has admitted the definition. Fails if another node runs it, or cannot search for it."""
    status, entry, current = view.manager, view.state.admitted.get(sid), view.resources.get(sid)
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
    yield view.services[sid].conflict or f"the cluster has not accepted the new configuration of {sid} yet"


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
        state = "FAILED on" if record.state == "error" else "assigned to"
        raise OperationFailedError(f"the move of {sid} to {node} {reason}. {sid} is {state} {record.node}.")
    if record.node != node or not (record.state == "stopped" or view.is_running(sid)):
        yield describe_wait(view, sid)


def complete_move(before: ClusterView, sid: str, node: str, final_node: str, view: ClusterView) -> Obstacles:
    """Wait like :func:`arrive`, but fail with the first start that fails.

    ``final_node`` is where the service is expected to stay. It may move on to there before it has started on ``node``.
    """
    record = _get_record(view, sid)
    has_moved_on = node not in {record.node, record.target} and not _has_failed_since(before, sid, node, view)
    pending = [*arrive(sid, final_node if has_moved_on else node, view)]
    return iter([*run_after_moves(before, view), *pending])


def describe_move(sid: str, view: ClusterView) -> str:
    """Return the sentence for a service whose move has ended."""
    service = view.services[sid]
    if service.state == "stopped":
        return f"{sid} is stopped, and is assigned to {service.node}."
    if service.unmonitored == "no process":
        return _describe_unmonitored(sid, service.node)
    return f"{sid} is running on {service.node}." if service.running else f"{sid} stays on {service.node}."


def _explain_failed_move(view: ClusterView, sid: str, record: ServiceRecord, target: str) -> str:
    if record.failed_target == target and record.move_problem:
        return join_texts("; ", f"failed on {record.node}: {record.move_problem}", record.move_advice)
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
        raise OperationFailedError(f"another command has resumed {node} meanwhile")
    for sid, record in sorted(view.manager.services.items()):
        if record.is_move_held and record.node == node:
            raise _make_failure(view, sid)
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


def describe_node(node: str, view: ClusterView) -> str:
    """Return the sentences for a node that is online."""
    sids = [sid for sid, service in view.services.items() if service.node == node and service.running]
    text = f"{node} is online, and runs {', '.join(sids)}." if sids else f"{node} is online."
    if late := [sid for sid, service in view.services.items() if service.returns_to == node]:
        text += f" Because of a recent failure there, {', '.join(late)} will return later; see `hacore status`."
    return text


def fence_node(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be fenced."""
    return _wait_for_services(view, lambda record: (record.state, record.node) == ("fence", node))


def release_services(node: str, view: ClusterView) -> Obstacles:
    """Wait until no service waits for the node to be switched off, or to be fenced."""
    yield from _wait_for_services(view, lambda record: record.state in {"new", "freeze"} and record.node == node)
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
        yield Work(f"waiting for {text}") if any(check_stops(view)) else f"waiting for {text}"
