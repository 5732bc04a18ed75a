"""What the requests for services wait for: see :mod:`hacore.admin.api.goals`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from math import inf

from msgspec.structs import replace

from hacore.admin.api.goals import STILL_REQUESTED, Goal, Obstacles, describe_blockage, describe_wait, make_failure
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.new_failures import explain_failed_move, has_old_results, is_serving, list_new_failures
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.core.documents.checks import UNKNOWN
from hacore.core.documents.document_keys import RULES, lrm_key
from hacore.core.documents.instructions import ArmCluster, list_instructions
from hacore.core.documents.lrm_status import reason_entry
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.node_reports import collect_reports, reports_on_new_service
from hacore.core.documents.resources import Resource
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import Finding
from hacore.core.findings.phrases import join_texts
from hacore.core.manager.node_checks import NO_REPORT
from hacore.core.manager.start_order import find_ordered_starts, start_orders_of
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.linux.clock import time_of_day_s

OLD_ATTEMPT_S = 5.0
"""For how long after a change a failure is put down to the former configuration. Reports do not name their version."""


MOVE_NOT_REPEATED = "The move is not repeated."


class _StartFailedError(OperationFailedError):
    """A service has failed while a command waited for it to run."""

    def __init__(self, failure: Finding) -> None:
        super().__init__(f"{failure.reason}. The request remains in effect, so hacore tries again; {failure.remedy}.")
        self.failure = failure


def _make_conflict(sid: str) -> OperationFailedError:
    return OperationFailedError(f"another command has changed or removed {sid} meanwhile; see `hacore history {sid}`")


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
        raise make_failure(view, sid)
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
        raise make_failure(view, sid)
    if view.manager.disarm and ArmCluster() not in list_instructions(view.commands):
        raise OperationFailedError(
            f"the cluster is paused, so {sid} is left alone until `hacore cluster resume`. {STILL_REQUESTED}"
        )
    yield from _list_required(before, sid, view)
    yield sid


def _check_start(before: ClusterView, sid: str, view: ClusterView) -> None:
    """Raise OperationFailedError if the service has failed since ``before``, or is not going to be started."""
    if failure := next(list_new_failures(before, view, sid), None):
        raise _StartFailedError(failure)
    if view.manager.shutdown:
        raise make_failure(view, sid)


def pass_checks(sids: Iterable[str], view: ClusterView) -> Obstacles:
    """Wait until the results of the services' health checks are those of the present checks, and these could be run.

    :func:`reach_states` judges the results. Without this goal, it once took the old check's for a wrong new one's.
    """
    for sid in sids:
        resource = view.resources[sid]
        if resource.state != "started" or not (resource.health or resource.member_health):
            continue
        service = view.services[sid]
        if has_old_results(sid, view):
            yield f"waiting for {service.node} to run the new health check of {sid}"
        if service.health == UNKNOWN:
            yield describe_blockage(view, sid)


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
    try:
        return reach_states(before, dict.fromkeys(moved, "started"), view)
    except _StartFailedError as error:  # the next attempt may be on any node, also on the former one
        failure = error.failure
        raise OperationFailedError(
            f"{failure.reason}. hacore keeps trying to start it, but does not repeat the move; {failure.remedy}."
        ) from error


def clear_failed_stop(sid: str, view: ClusterView) -> Obstacles:
    """Wait until the master has forgotten that the service could not be stopped."""
    if _get_record(view, sid).stop_tried:
        yield f"the cluster has not taken up the new stop of {sid} yet"


def search_other_nodes(sid: str, view: ClusterView) -> Obstacles:
    """Wait until the other nodes have reported that a new service does not run there, unless hacore does not run."""
    status, record = view.manager, view.manager.services.get(sid)
    if "running" in reports_on_new_service(view.snapshot, status, sid).values():
        raise make_failure(view, sid)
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
        if "" not in reports.values():
            reasons = collect_reports(view.snapshot, status, reason_entry(entry.proposal_id), current.node)
            _refuse_other_copies(sid, reports, reasons)
    yield view.services[sid].conflict or f"the cluster has not accepted the new configuration of {sid} yet"


def _refuse_other_copies(sid: str, reports: Mapping[str, str], reasons: Mapping[str, str]) -> None:
    """Raise OperationFailedError if a node has found the new configuration running, or could not search for it."""
    subject = f"the new configuration of {sid}"
    if running := [node for node, report in reports.items() if report == "running"]:
        raise OperationFailedError(f"{subject} already runs on {', '.join(running)}; stop it there, and try again")
    if unchecked := [node for node, report in reports.items() if report == "unknown"]:
        problem = join_texts(": ", f"{subject} could not be checked on {', '.join(unchecked)}", reasons[unchecked[0]])
        raise OperationFailedError(f"{problem}; fix that, and try again")


def finish_first_start(sid: str, view: ClusterView) -> Obstacles:
    """Wait for the first start of a new unit, because only that start shows whether the unit has a process."""
    resource, record = view.resources.get(sid), view.manager.services.get(sid)
    if resource and record and resource.state == "started" and view.snapshot[lrm_key(resource.node)].value is not None:
        lrm = view.lrms[resource.node]
        has_unit = any(name.startswith("unit:") for name in (sid, *resource.part_ids()))
        if has_unit and sid not in lrm.problems and not lrm.get_answer(record.request_id).result:
            yield ""


def arrive(sid: str, node: str, view: ClusterView) -> Obstacles:
    """Wait until the service is on the node, running or stopped. A recovery may take it there, too."""
    record = _get_record(view, sid)
    is_recovered = record.state in {"fence", "recovery"}
    if not is_recovered and (node not in {record.node, record.target} or record.state == "error"):
        reason = explain_failed_move(view, sid, node)
        state = "FAILED on" if record.state == "error" else "assigned to"
        raise OperationFailedError(f"the move of {sid} to {node} {reason}. {sid} is {state} {record.node}.")
    if is_recovered:
        yield replace(describe_wait(view, sid), sequel=MOVE_NOT_REPEATED)
    elif record.node != node or not (record.state == "stopped" or view.is_running(sid)):
        yield describe_wait(view, sid)


def complete_move(before: ClusterView, sid: str, node: str, final_node: str, view: ClusterView) -> Obstacles:
    """Wait like :func:`arrive`, but fail with the first start that fails.

    ``final_node`` is where the service is expected to stay. It may move on to there before it has started on ``node``.
    """
    record = _get_record(view, sid)
    has_moved_on = node not in {record.node, record.target} and not _has_failed_since(before, sid, node, view)
    pending = [*arrive(sid, final_node if has_moved_on else node, view)]
    return iter([*run_after_moves(before, view), *pending])


def abort_move(sid: str, source: str, view: ClusterView) -> Obstacles:
    """Wait until the cancelled move has ended. Fails unless the service is still on ``source``."""
    record = _get_record(view, sid)
    if record.node != source:
        raise OperationFailedError(
            f"{sid} has reached {record.node} before the move could be aborted; "
            f"to return it, run `hacore move {sid} {source}`"
        )
    if record.target:
        yield describe_wait(view, sid)
