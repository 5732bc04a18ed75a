"""The findings of what keeps a service from starting: its state, its node, the rules, or other services."""

from __future__ import annotations

from itertools import filterfalse
from math import inf

from msgspec.structs import replace

from hacore.admin.explain.cluster_findings import describe_invalid_document
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.document_view import OFFLINE_STATES
from hacore.admin.explain.failure_findings import (
    describe_stuck,
    find_last_failure,
)
from hacore.admin.explain.move_findings import describe_delayed_return, describe_held_move, explain_rejections
from hacore.admin.explain.service_outages import find_wait_cause
from hacore.admin.explain.status_types import ServiceStatus
from hacore.admin.explain.stuck_findings import describe_error
from hacore.admin.explain.vocabulary import (
    REQUEST_WORDS,
    is_stopped_for_reboot,
)
from hacore.core.documents.lrm_status import JobWait
from hacore.core.documents.manager_status import UNREADABLE
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import (
    HANGS_REPORT,
    describe_defects,
    sizes_of,
)
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, join_remedies, join_texts
from hacore.core.findings.traits import Source
from hacore.core.manager.start_order import STOPPING_STATES, describe_requirement, find_awaited_stops


def check_placement(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield why no node takes the service, or starts it."""
    for wait in filter(None, (service.node_check, service.replica_wait)):
        yield WarningCode.NO_SUITABLE_NODE(
            sid, f"{sid} waits for a suitable node", cause=wait, caused_by=_find_failing_check(view, sid)
        )
    if service.shortage:
        step = f"leave {service.node}" if service.state == "started" else "start"
        remedy = "to make room, run `hacore stop` or `hacore move` for another service"
        size = sizes_of(view.snapshot, view.resources).services.get(sid)
        if size and all(size.maxmem > (candidate.memory_limit_bytes or inf) for candidate in view.nodes.values()):
            remedy = "no node has that much; lower its memory with `hacore edit`, or add a larger node"
        yield WarningCode.NO_ROOM(sid, f"{sid} cannot {step}", remedy, cause=service.shortage)
    running = filter(view.is_running, view.rules.companions(sid))
    if service.running and (apart := [other for other in running if view.services[other].node != service.node]):
        yield WarningCode.RULE_UNMET(
            sid,
            f"{sid} runs on {service.node} without {', '.join(apart)}, although they must stay together",
            f"to see what prevents the move, run `hacore move {apart[0]} {service.node} --dry-run`",
            item="together",
        )
    if rejections := explain_rejections(view, sid):
        unsuitable = WarningCode.NODE_UNSUITABLE(sid, f"no other node can take {sid}", cause=rejections.text)
        yield replace(unsuitable, failure=rejections)


def _find_failing_check(view: ClusterView, sid: str) -> str:
    """Return the id of the problem of a node check that the service needs; "" if none of these fails."""
    for name in view.rules.checks_of(sid):
        if name in view.failing_checks:
            return Source.CHECK.identify(name)
    return ""


def check_relations(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the stops that dependencies cause or delay, and the unwanted neighbors."""
    advice = f"to see its rules, run `hacore status {sid}`"
    if required := view.manager.dependent_stops.get(sid):
        problem = f"{sid} must stop"
        cause = f"it requires {required}, which has ended or is about to"
        about = ""
        if service.state == "stopped":
            problem = describe_requirement(sid, required)
            cause = ""
            about = required
        yield WarningCode.WAITS_FOR_SERVICE(
            sid,
            problem,
            cause=cause,
            outlook=f"{sid} starts when {required} runs again",
            about=about,
            caused_by=find_wait_cause(view, sid, about),
        )
    is_stopping = (service.state in STOPPING_STATES or service.restart == "requested") and not service.busy
    if is_stopping and (waits_s := find_awaited_stops(view.manager, sid, view.rules.required_by)):
        yield WarningCode.WAITS_FOR_DEPENDENTS(
            sid, f"{sid} stops after {join_names(waits_s)}, or after a wait of {max(waits_s.values()):g} s", advice
        )
    if sid in view.shared_nodes:
        yield WarningCode.RULE_UNMET(sid, f"{sid} {view.shared_nodes[sid]}", advice, item="apart")


def check_state(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield why the service's state keeps it from being started or moved."""
    node = service.node
    state = service.state
    manager = view.manager
    machine = Source.MACHINE.identify(node)
    is_start_due = (state, service.requested) == ("stopped", "started") and not (manager.shutdown or manager.disarm)
    if state == "error":
        yield describe_error(view, sid)
    elif state == UNREADABLE:
        yield _describe_unreadable(view, sid)
    elif state == "fence":
        yield WarningCode.WAITS_FOR_FENCING(
            sid,
            f"{sid} waits for {node} to be fenced, because it may still run there",
            outlook="it is recovered after that",
            about=node,
            caused_by=machine,
        )
    elif state == "recovery" and not (service.shortage or service.node_check or service.replica_wait):
        yield _describe_stranded(view, sid, node)
    elif is_stopped_for_reboot(view, sid) or (is_start_due and node in manager.awaited_nodes):
        yield WarningCode.STOPPED_FOR_REBOOT(
            sid,
            f"{sid} was stopped for a reboot of {node}",
            outlook=f"the services of {node} start elsewhere if it does not return in time",
            about=node,
            caused_by=machine,
        )
    elif state == "freeze" and not manager.disarm:
        yield WarningCode.SERVICE_FROZEN(
            sid,
            f"{sid} is neither monitored nor recovered",
            _advise_thaw(view, node),
            cause=f"hacore has not finished its restart on {node}",
            about=node,
            caused_by=machine,
        )
    elif state is None and service.requested != "ignored" and not service.conflict:
        yield WarningCode.SERVICE_UNPROCESSED(sid, f"{sid} has not been taken up by the cluster yet")
    elif state == "new" and _is_unavailable(view, node):
        yield _describe_absent_node(view, sid, service)
        # The advised confirmation releases it only when the other nodes have searched for it.
        if any(_is_unavailable(view, other) for other, report in service.found.items() if not report):
            yield from _check_other_nodes(sid, service, None)


def _describe_unreadable(view: ClusterView, sid: str) -> Finding:
    invalid = (describe_invalid_document(part).id for part in view.invalid if sid in part.path)
    cause = "its configuration or its stored state is invalid"
    return WarningCode.SERVICE_UNREADABLE(sid, f"{sid} is left alone", cause=cause, caused_by=next(invalid, ""))


def _describe_stranded(view: ClusterView, sid: str, node: str) -> Finding:
    """Return the finding of a service that has lost ``node``, and that no other node can take."""
    rejections = explain_rejections(view, sid)
    stranded = WarningCode.NO_SUITABLE_NODE(
        sid,
        f"{sid} cannot be recovered",
        "bring a node back, or change the rules with `hacore edit`",
        cause=rejections.text if rejections else "no allowed node is online",
        outlook=f"{sid} starts as soon as a node can take it",
    )
    if view.rejections.get(sid):
        return replace(stranded, failure=rejections, caused_by=_find_failing_check(view, sid))
    return replace(stranded, failure=rejections, about=node, caused_by=Source.MACHINE.identify(node))


def _is_unavailable(view: ClusterView, node: str) -> bool:
    """Whether the node is unknown, offline or faulty."""
    if node not in view.nodes or view.nodes[node].state in OFFLINE_STATES:
        return True
    return bool(describe_defects(view.snapshot, node) or HANGS_REPORT.read(view.snapshot, node))


def _advise_repair(node: str) -> Remedy:
    return advise_command(f"if that lasts, repair {node}, or power it off and run", f"node fence {node} --already-off")


def _advise_thaw(view: ClusterView, node: str) -> Remedy:
    """Return what ends the freeze of a service whose LRM cannot do that; no advice if it can."""
    if _is_unavailable(view, node) or view.nodes[node].lock.owner != node:
        return _advise_repair(node)
    blocker = view.restart_blockers.get(node)
    if not blocker:
        return Remedy()
    error = describe_error(view, blocker)
    return Remedy(f"that restart waits, because {error.text}", error.commands)


def _describe_absent_node(view: ClusterView, sid: str, service: ServiceStatus) -> Finding:
    """Return why a new service is not started on a node that is offline or unknown."""
    node = service.node
    if node not in view.nodes:
        remedy = advise_command("run", f"remove {sid} --leave-running", " and add it on another node")
        name = node or "its node"
        return WarningCode.NO_SUITABLE_NODE(
            sid, f"{sid} is not started", remedy, cause=f"{name} is not a node of this cluster"
        )
    return WarningCode.WAITS_FOR_NODE(
        sid,
        f"{sid} waits for {node}, where it may already run",
        advise_command(f"if {node} is off, run", f"node fence {node} --already-off"),
        about="" if service.followed else node,
        caused_by=Source.MACHINE.identify(node),
    )


def check_start(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the first reason why the service is not started or moved, and whether it needs a restart."""
    busy = service.busy
    failure = view.problems.get(sid)
    record = view.manager.services.get(sid)
    is_kept_down = service.state == "started" and busy and busy.is_paused
    is_request_open = service.outcome is None or service.restart == "requested" or is_kept_down
    left_alone = f"{sid} is left alone on {service.node}"
    if elsewhere := [*_check_other_nodes(sid, service, failure), *_check_owner(view, sid, service.node)]:
        yield from elsewhere
    elif busy and not busy.is_in_progress:
        yield WarningCode.SERVICE_LOCKED(
            sid, f"{left_alone}, because it has the lock '{busy.operation}'", busy.advice or "unlock it"
        )
    elif busy and is_request_open:
        reset = view.advise_fencing(service.node, "if it hangs")
        remedy = join_remedies("if dpkg asks a question there, answer it", reset) if busy.is_upgrade else ""
        yield WarningCode.WAITS_FOR_OPERATION(sid, f"{left_alone} until its {busy.operation} has ended", remedy)
    elif record and record.failed_stops:
        yield describe_stuck(view, sid, f"{sid} cannot be stopped on {service.node}", find_last_failure(view, sid))
    elif failure:
        yield failure
    elif service.start_order:
        yield _describe_start_order(view, sid, service.start_order)
    elif service.wait and not (service.node_check or service.observed == "down" or view.is_crashing(sid)):
        yield _describe_wait(sid, service.node, service.wait)
    elif service.returns_to and not service.failed_move:
        yield describe_delayed_return(view, sid, service.returns_to)
    if record and record.is_move_held:  # it may have caused a later problem, so both are shown
        yield describe_held_move(view, sid, record)
    elif record and service.failed_move:
        yield WarningCode.MOVE_FAILED(
            sid,
            f"{sid} could not be moved to {record.failed_target}",
            join_texts("; ", record.move_advice, f"to try now, run `hacore move {sid} {service.returns_to}`"),
            cause=service.failed_move,
            outlook="the move is retried after a pause",
        )
    if busy and busy.is_in_progress and not is_request_open:
        yield WarningCode.STEP_PENDING(sid, f"{left_alone} until its {busy.operation} has ended")
    if service.restart == "needed" and not service.conflict:
        yield WarningCode.RESTART_NEEDED(
            sid, f"{sid} still runs with its old configuration", f"run `hacore restart {sid}`"
        )


def _check_owner(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield why the interlock permits no start."""
    if not (owner := view.find_other_owner(sid)):
        return
    problem = f"{sid} is not started on {node}"
    if _is_unavailable(view, owner):
        machine = Source.MACHINE.identify(owner)
        cause = f"it may still run on {owner}"
        yield WarningCode.WAITS_FOR_OWNER(sid, problem, _advise_repair(owner), cause, about=owner, caused_by=machine)
    else:
        remedy = f"if it runs on {owner}, stop it there; otherwise run `hacore doctor` there"
        cause = f"{owner} has not verified that it has ended there"
        yield WarningCode.WAITS_FOR_OWNER(sid, problem, remedy, cause, outlook=f"{sid} starts after that")


def _describe_wait(sid: str, node: str, wait: JobWait) -> Finding:
    outlook = f"it continues after a pause of {wait.pause_s:g} s" if wait.pause_s else ""
    return WarningCode.STEP_PENDING(sid, f"{sid} waits on {node}", cause=wait.reason.describe(sid), outlook=outlook)


def _describe_start_order(view: ClusterView, sid: str, problem: str) -> Finding:
    """Return the finding of a start that waits for other services."""
    earlier = sorted(filterfalse(view.is_running, view.rules.direct_prerequisites.get(sid, ())))
    requires_all = all(sid in view.rules.required_by.get(other, ()) for other in earlier)
    about = " ".join(earlier) if requires_all else ""  # otherwise its wait may have a limit of its own
    remedy = f"if that lasts, run `hacore why {earlier[0]}`" if earlier else ""
    cause = ""
    for other in earlier:
        if other in view.resources and (state := view.resources[other].state) != "started":
            cause = f"{other} is {REQUEST_WORDS[state]}"
            remedy = f"run `hacore start {other}`"
            break
    caused_by = find_wait_cause(view, sid, about)
    return WarningCode.WAITS_FOR_SERVICE(sid, problem, remedy, cause, about=about, caused_by=caused_by)


def _check_other_nodes(sid: str, service: ServiceStatus, failure: Finding | None) -> Findings:
    """Yield which report of another node keeps a new service from starting, and the ``failure`` of a node's check."""
    running, failed, missing = (
        [node for node, report in service.found.items() if report == answer] for answer in ("running", "unknown", "")
    )
    problem = f"{sid} is not started on {service.node}"
    about = ""
    remedy: str | Remedy
    if running:
        cause = f"{sid} already runs on {', '.join(running)}"
        remedy = f"stop it on {', '.join(running)}, or run `hacore remove {sid}` and add it with --node {running[0]}"
    elif failed and failure:
        cause = f"it may run on {', '.join(failed)}, and {failure.cause}"
        yield replace(failure, code=WarningCode.MAY_RUN_ELSEWHERE, problem=problem, cause=cause)
        return
    elif failed:
        cause = f"it may run on {', '.join(failed)}, where the check failed"
        remedy = "run `hacore doctor` there"
    elif missing:
        cause = f"{', '.join(missing)} has not reported yet whether it runs there"
        remedy = _advise_repair(missing[0])
        about = " ".join([service.node, *missing])
    else:
        return
    yield WarningCode.MAY_RUN_ELSEWHERE(sid, problem, remedy, cause, about=about)
    if failure:
        yield failure
