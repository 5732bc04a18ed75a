"""The recovery of a failed service that cannot be stopped: move the healthy services off its node, then fence the node.

Each decision checks again whether that remedy applies, so it ends as soon as a stop succeeds or an obstacle appears. It
begins only if it can be completed: the rule for remedies permits the fencing, each healthy service has a node to go to,
and a ready standby is then left for a failed one. ``Status.stuck`` has the verdict, for operators and the next master.

During the *evacuation*, placement treats the node as drained, so the usual rows move its services. When these run
elsewhere, the node counts as lost, as for a defect. The tables allow any move and any fencing, so no safety property
depends on this module.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, NodeFailure, StuckNode
from hacore.core.documents.names import join_names
from hacore.core.manager import remedies
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.filters import MOVE_FILTERS, describe_rejections
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.services import ServiceStep
from hacore.core.manager.standbys import Readiness
from hacore.core.protocol.reasons import Cause


def judge_stuck_nodes(state: RoundState) -> None:
    """Begin, continue or end the evacuation of each node with a stuck service, or publish the obstacle."""
    earlier = state.status.stuck
    found = remedies.find_stuck(state.status, state.resources, state.lrms, state.settings)
    if not (found or earlier):
        return
    state.status.stuck = {}
    for node, sids in found.items():
        if _can_be_judged(state, node):
            _judge(state, node, sids, earlier.get(node))
    state.invalidate_nodes()


def _can_be_judged(state: RoundState, node: str) -> bool:
    """Whether the node's report is current, and the node is not about to be fenced anyway."""
    is_doomed = node in state.faulty or node in state.fence_commands or node in state.status.find_nodes_with("fence")
    is_current = state.node_state(node) in HEALTHY_NODE_STATES and is_from_this_boot(
        state.snapshot, lrm_key(node), node
    )
    return is_current and not is_doomed


def _judge(state: RoundState, node: str, sids: list[str], earlier: StuckNode | None) -> None:
    local = [sid for sid, record in state.records.items() if node in {record.node, record.target}]
    unstoppable = {sid for sid in local if sid in sids or _is_unstoppable(state, sid)}
    if state.observations.is_counting_votes:  # as after a change of the master, which must not end an evacuation
        state.unstoppable |= unstoppable
        if earlier:
            state.status.stuck[node] = earlier
        return
    has_begun = earlier is not None and not earlier.obstacle
    # A dependent cannot start elsewhere before the recovery, and would have to stop for that in any case.
    dependents = _find_dependents(state, sids)
    leaving = {sid for sid in {*local} - unstoppable - dependents if _may_serve(state, sid)}
    if earlier:
        leaving.update(sid for sid in earlier.leaving if sid in state.records and sid not in unstoppable)
    obstacle = _explain_policy(state, node, has_begun=has_begun)
    if not obstacle:
        state.status.stuck[node] = StuckNode(sids, leaving=sorted(leaving))
        obstacle = _try_placement(state, node, [sid for sid in local if sid not in unstoppable])
    if obstacle:
        state.status.stuck[node] = StuckNode(sids, obstacle)
        if not earlier or earlier.obstacle != obstacle:
            state.add_event("node_spared", sid=sids[0], node=node, reason=obstacle)
        return
    if not has_begun:
        # Already now, because the moves hurt, too: they must not be repeated soon, nor begin on a second node.
        state.add_failure(node, remedies.FAILED_STOP)
        state.add_event("evacuation_started", sid=sids[0], node=node)
    if any(_is_awaited(state, sid, node) for sid in leaving | dependents.intersection(local)):
        state.unstoppable |= unstoppable
    else:
        state.faulty.add(node)


def _find_dependents(state: RoundState, sids: Collection[str]) -> set[str]:
    """Return the services that require one of these, also indirectly."""
    found: set[str] = set()
    required = [*sids]
    for sid in required:
        further = {*state.rules.required_by.get(sid, ())} - found
        found |= further
        required += further
    return found


def _is_unstoppable(state: RoundState, sid: str) -> bool:
    """Whether the service must stop, and its last attempt has failed. A move would only be another such attempt."""
    record = state.records[sid]
    return record.failed_stops > 0 or remedies.has_failed_cleanup(sid, record, state.lrm(record.node))


def _may_serve(state: RoundState, sid: str) -> bool:
    """Whether the service may be healthy, or about to be. Then a fencing must not end it."""
    record = state.records[sid]
    if record.state != "started":
        return record.state not in NOT_RUNNING_STATES
    if sid in state.status.list_crashing():
        return False
    wait = state.lrm(record.node).get_answer(record.request_id).wait
    is_held = wait is not None and wait.reason.code is not Cause.AWAITS_SEARCH
    return record.running or not (is_held or record.has_failed_starts)


def _is_awaited(state: RoundState, sid: str, node: str) -> bool:
    """Whether the service has yet to leave the node, or to show that it runs elsewhere."""
    record = state.records[sid]
    if _is_unstoppable(state, sid):
        return False
    if record.node == node:
        return _may_serve(state, sid)
    if record.running or record.state in NOT_RUNNING_STATES:
        return False
    wait = state.lrm(record.node).get_answer(record.request_id).wait
    return wait is None or wait.reason.code is not Cause.AWAITS_START  # its start may wait for the recovery


# ----------------------------------------------------------------------------------------------------------- obstacles


def _explain_policy(state: RoundState, node: str, *, has_begun: bool) -> str:
    """Return why the node's own steps, or the rule for remedies, forbid the fencing; "" if nothing does."""
    lrm = state.lrm(node)
    if lrm.is_leaving or lrm.mode == "shutdown":
        return "it is shutting down, and lets its watchdog reset it if the stop keeps failing"
    if lrm.mode not in {"active", "maintenance"}:
        return "it is being updated"
    if other := _find_other_stuck_node(state, node):
        return f"a failed service cannot be stopped on {other} either, so the cause may be one that the nodes share"
    observations = state.observations
    if observations.votes is None:
        return remedies.UNKNOWN_VOTES
    overcome = {*observations.overcome_failures}
    if has_begun:
        overcome.add(NodeFailure(node, remedies.FAILED_STOP))
    return remedies.explain_sparing_for_stop(
        state.snapshot, state.status_for_placement(), observations.votes, node, overcome
    )


def _find_other_stuck_node(state: RoundState, node: str) -> str:
    """Return another node on which the stop of a failed service has just failed; "" if there is none."""
    for other in sorted({*state.status.online_nodes()} - {node}):
        lrm = state.lrm(other)
        for sid in lrm.problems.keys() & state.records.keys():
            if remedies.has_failed_cleanup(sid, state.records[sid], lrm):
                return other
    return ""


def _try_placement(state: RoundState, node: str, others: Collection[str]) -> str:
    """Place the node's services elsewhere, on trial; return the first obstacle, or "".

    The order is that of the real steps, because each service takes room. ``others`` are those that can be stopped.
    """
    stuck = state.status.stuck[node]
    state.invalidate_nodes()
    try:
        if obstacle := next(_find_immovable(state, node), ""):
            return obstacle
        for sid in sorted(sorted(others), key=state.budget.rank):
            obstacle = _try_move(state, sid)
            if obstacle and sid in stuck.leaving:
                return f"{sid} cannot leave it: {obstacle}"
        obstacles = [_try_recovery(state, sid) for sid in stuck.services]
        return obstacles[0] if all(obstacles) else ""
    finally:
        state.invalidate_nodes()  # the next placement has the real records again


def _find_immovable(state: RoundState, node: str) -> Iterator[str]:
    """Yield why services that may be healthy would stay on the node, or have found no other one that runs them."""
    for sid in state.status.left_running.get(node, ()):
        if sid in state.resources and not state.is_managed(sid):
            yield f"{sid} may run there, and is not managed"
    stuck = state.status.stuck[node]
    # The stop for a move differs from that for a restart by its flush, which waits for the mounts of all services.
    is_flush_failing = any(state.records[sid].state == "relocate" for sid in stuck.services)
    for sid in stuck.leaving:
        record = state.records[sid]
        needs_flush = sid in state.resources and state.resources[sid].shared_storage
        awaited = sorted({*stuck.services}.intersection(state.rules.prerequisites.get(sid, ())))
        if record.node == node and awaited and not state.can_move_live(sid):
            yield f"{sid} cannot leave it: it starts only after {join_names(awaited)}"
        if record.node == node and needs_flush and is_flush_failing:
            yield f"{sid} cannot leave it either, if the writes to its shared storage cannot be flushed"
        if record.node == node and record.state in {"error", UNREADABLE}:
            yield f"{sid} may run there, and cannot leave in the state {record.state}"
        elif record.node != node and record.failed_cycles:
            yield f"{sid} has left it, but could not be started on any other node"


def _try_move(state: RoundState, sid: str) -> str:
    """Move a started service on trial; return why it would stay, or "" if it would not."""
    record = state.records[sid]
    if record.state != "started" or sid not in state.resources:
        return ""
    placement = state.placement
    if state.is_move_held(sid) or NodeFailure(record.failed_target, sid) in placement.recent_failures:
        return record.move_problem or "its last move has failed"
    if busy := placement.busy.get(sid):
        return f"it is locked ({busy.operation})"
    target = ServiceStep(state, sid).find_node()
    if target in {"", record.node}:
        return describe_rejections(placement.find_rejections(sid, placement.online, also=MOVE_FILTERS))
    standby = placement.judge_standby(sid, target)
    if standby.readiness is Readiness.NOT_READY:
        return standby.describe(target)
    placement.set_record(sid, replace(record, state="relocate", target=target))
    return ""


def _try_recovery(state: RoundState, sid: str) -> str:
    """Return why the service would have no ready standby after the fencing; "" if it would have one."""
    placement = state.placement
    placement.set_record(sid, replace(state.records[sid], state="recovery", running=False, target=""))
    if reason := placement.explain_blocked_start(sid):
        return reason
    standbys = {node: placement.standbys.judge(sid, node) for node in sorted(placement.candidates(sid))}
    if any(standby.readiness is Readiness.READY for standby in standbys.values()):
        return ""
    reasons = "; ".join(standby.describe(node) for node, standby in standbys.items())
    reasons = reasons or describe_rejections(placement.find_rejections(sid, placement.online))
    return f"{sid} has no ready standby: {reasons}"
