"""What keeps the master from placing, starting or moving services now. The answers need none of its rounds.

Most queries take the result of :func:`read_state`, so that several of them decode the documents only once.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord
from hacore.core.documents.resources import Resource
from hacore.core.documents.service_facts import Describer, collect_named_facts
from hacore.core.manager.admission import UseHolders
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.node_lifecycle import HEALTHY_NODE_STATES
from hacore.core.manager.placement.capacity import find_occupied
from hacore.core.manager.placement.filters import (
    APART,
    LATE_MOUNT_OF_COMMAND,
    LIKELY_LACK,
    MOVE_FILTERS,
    NODE_CHECK,
    ROOM,
    STRICT_RULE,
    UPGRADE,
    Placement,
    Rejection,
    describe_rejections,
    get_reason,
)
from hacore.core.manager.placement.selection import choose_node
from hacore.core.manager.round_state import NodeObservations, RoundState
from hacore.core.manager.standbys import Readiness
from hacore.core.protocol.store_requests import Snapshot

MAX_PASSES = 10
"""For how many moves in a row, each of which the one before has made possible, a forecast looks ahead."""


def read_state(snapshot: Snapshot, cache: DecisionCache | None = None) -> RoundState:
    """Return the documents as a master would begin a round with them. Raises DocumentError."""
    state = RoundState.from_snapshot("", snapshot, NodeObservations(), cache)
    state.observations = NodeObservations(overcome_failures=frozenset(state.status.overcome_failures))
    return state


def read_memory(view: RoundState) -> dict[str, tuple[int | None, int]]:
    """Return the limit of each node, and the memory of the started services on it."""
    budget = view.budget
    used = Counter[str]()
    for sid in budget.wanted & view.records.keys():
        if (record := view.records[sid]).state != "request_stop":
            used.update(dict.fromkeys(find_occupied(record), budget.memory[sid]))
    return {node: (budget.limits.get(node), used[node]) for node in view.lrms}


def find_blocked_services(view: RoundState) -> dict[str, list[Rejection]]:
    """Return the services that need a node and have no candidate, each with the filters' reasons.

    Such a service waits for its start or its recovery, or should leave its node.
    """
    placement = view.placement
    blocked = {}
    for sid, record in sorted(view.records.items()):
        is_reachable = view.node_state(record.node) in HEALTHY_NODE_STATES
        must_leave = record.state == "started" and is_reachable and not placement.can_stay(sid, record.node)
        if not (must_leave or record.state in {"recovery", "request_start"}):
            continue
        rejections = placement.find_rejections(sid, placement.online, also=MOVE_FILTERS if must_leave else ())
        if placement.online.difference(*(rejection.nodes for rejection in rejections)):
            continue
        blocked[sid] = rejections
        starts_in_place = record.state == "request_start" and not placement.available_nodes(sid)
        if starts_in_place and (shortage := ROOM.explain(placement, sid, record.node)):
            blocked[sid].append(Rejection(ROOM, frozenset({record.node}), shortage))
    return blocked


def describe_shortages(blocked: Mapping[str, list[Rejection]]) -> dict[str, str]:
    """Return those of the blocked services that cannot start or leave their node for lack of room, and why."""
    selected = {
        sid: [rejection for rejection in rejections if rejection.filter is ROOM] for sid, rejections in blocked.items()
    }
    return {sid: describe_rejections(rejections) for sid, rejections in selected.items() if rejections}


def find_shortages(snapshot: Snapshot) -> dict[str, str]:
    """Return the result of :func:`describe_shortages` for these documents. Raises DocumentError."""
    return describe_shortages(find_blocked_services(read_state(snapshot)))


def find_move_rejection(placement: Placement, sid: str, node: str, *, is_live: bool = False) -> Rejection | None:
    """Return why the master would refuse to move the service to the node; None if only the master can decide that."""
    # Queued commands may change which services are there, and the reports of an offline node are outdated.
    undecided = (APART,) if node in placement.online else (APART, NODE_CHECK)
    rejections = placement.find_rejections(sid, [node], without=undecided)
    return rejections[0] if rejections else placement.find_certain_outage(sid, node, is_live=is_live)


def choose_move_target(placement: Placement, sid: str, record: ServiceRecord) -> tuple[str, list[str]]:
    """Return the best other node for an operator's move, or "" if none is ready; and the reasons against the rest."""
    others = placement.online - {record.node}
    rejections = placement.find_rejections(sid, others, also=(LATE_MOUNT_OF_COMMAND, LIKELY_LACK, UPGRADE))
    reasons = [rejection.reason for rejection in rejections]
    usable = set()
    for node in sorted(others.difference(*(rejection.nodes for rejection in rejections))):
        standby = placement.judge_standby(sid, node)
        if standby.readiness is Readiness.NOT_READY:
            reasons.append(standby.describe(node))
        else:
            usable.add(node)
    if not usable:
        return "", reasons
    excluded = placement.online - (usable - placement.avoided_nodes(sid) or usable)
    return choose_node("next", sid, replace(record, failed_nodes=sorted(excluded)), placement) or min(usable), reasons


def describe_held_starts(view: RoundState) -> dict[str, str]:
    """Return for each service that a check or its data keeps from starting or restarting why."""
    explain_wait = view.placement.checks.explain_replica_wait
    texts = {
        sid: explain_wait(sid, view.status) or _describe_absent_need(view, sid) or _describe_held_start(view, sid)
        for sid in view.records
    }
    return {sid: text for sid, text in texts.items() if text}


def _describe_absent_need(view: RoundState, sid: str) -> str:
    record = view.records[sid]
    absent = [name for name in view.rules.checks_of(sid) if not view.rules.checks[name].is_expected_on(record.node)]
    if not absent or record.state != "started" or record.running:
        return ""
    nodes = " or ".join(view.rules.checks[absent[0]].nodes)
    return f"{sid} needs {absent[0]}, so it starts when {nodes} can take it; see `hacore status {sid}`"


def _describe_held_start(view: RoundState, sid: str) -> str:
    if not view.rules.checks_of(sid):
        return ""
    placement = view.placement
    record = view.records[sid]
    if record.state == "recovery":
        failure = get_reason(placement.find_rejections(sid, placement.online), NODE_CHECK)
    else:
        failure = get_reason(placement.find_rejections(sid, [record.node], without=(STRICT_RULE,)), NODE_CHECK)
    if not failure:
        return ""
    is_held = any(sid in report.held for report in placement.checks.of_service(sid, record.node).values())
    if record.state == "recovery" or (record.state == "started" and is_held):
        return f"{sid} starts when a node passes its checks: {failure}; {NODE_CHECK.advice}"
    if record.running and view.lrm(record.node).get_report(sid).version < placement.resource(sid).restart_version:
        return f"{sid} is restarted when {record.node} passes its checks: {failure}; {NODE_CHECK.advice}"
    return ""


def find_shared_nodes(view: RoundState) -> dict[str, str]:
    """Return the running services that have an unwanted neighbor, and which."""
    shared = {}
    for sid in filter(view.placement.is_running, view.rules.affected_services):
        node = view.records[sid].node
        leaders = view.placement.find_unwanted_neighbors(sid, node)
        if others := [
            companion
            for leader in leaders
            for companion in view.rules.companions(leader)
            if view.placement.is_running(companion)
        ]:
            shared[sid] = f"shares {node} with {', '.join(others)}, although they are kept apart if possible"
    return shared


def find_delayed_returns(view: RoundState) -> dict[str, str]:
    """Return the services that the master is going to move once its delays have ended, and the node of each.

    The delays are a recent failure of a node, of a start or of a move; a crash loop; and a start that takes long. They
    also hold back the services that follow a delayed one, or need its place. So the node may have had no failure.
    """
    status = view.status
    starting = {sid for sid, record in view.records.items() if record.state == "started" and view.has_slow_start(sid)}
    if not (status.failures or status.list_crashing() or starting):
        return {}
    undelayed = read_state(view.snapshot)
    undelayed.status.failures = {}
    undelayed.status.crash_loops = {}
    for sid in starting:
        undelayed.set_record(sid, replace(undelayed.records[sid], running=True))
    later = _foresee_moves(undelayed, ())
    now = _foresee_moves(read_state(view.snapshot), starting) if later else {}
    return {
        sid: node
        for sid, node in later.items()
        if node != now.get(sid) or status.services[sid].failed_target  # a failed move is repeated only after a pause
    }


def _foresee_moves(view: RoundState, starting: Collection[str]) -> dict[str, str]:
    """Perform the master's own moves in the view, and return the last node of each service that has left its own.

    ``starting``: the services that do not fail back, because their start is under way.
    """
    placement = view.placement
    first_nodes = {sid: view.records[sid].node for sid in sorted(view.records) if _may_be_moved(view, sid)}
    in_order = sorted(first_nodes, key=view.budget.rank)
    for _ in range(MAX_PASSES):
        has_changed = False
        for sid in in_order:
            record = view.records[sid]
            is_delayed = sid in placement.crashing or sid in starting
            failback = placement.wants_failback(sid) and placement.can_start_again(sid) and not is_delayed
            node = choose_node("stay", sid, record, placement, failback=failback)
            if node not in {"", record.node}:
                home = "" if node == record.maintenance_node else record.maintenance_node
                view.set_record(sid, replace(record, node=node, maintenance_node=home))
                has_changed = True
        if not has_changed:
            break
    return {sid: view.records[sid].node for sid, node in first_nodes.items() if view.records[sid].node != node}


def _may_be_moved(view: RoundState, sid: str) -> bool:
    """Whether the service is started on a working node, and a drain or a rule may give it a reason to leave."""
    record = view.records[sid]
    if (
        record.state != "started"
        or sid not in view.resources
        or view.node_state(record.node) not in HEALTHY_NODE_STATES
    ):
        return False
    is_bound = record.maintenance_node != "" or sid in view.rules.affected_services
    return (is_bound or record.node not in view.placement.online) and not view.is_move_held(sid)


def find_conflicts(view: RoundState, describe: Describer) -> dict[str, str]:
    """Return the services that are configured to use what another one holds, and what to do about each.

    A configuration that no master has examined yet counts as admitted.
    """
    facts, names = collect_named_facts(view.snapshot, describe)
    managed = list_managed(view.resources)
    status = view.status
    holders = (sid for sid, record in status.services.items() if sid in managed or record.state == UNREADABLE)
    use_holders = UseHolders(facts, holders)
    for sid in managed.keys() - status.held_back.keys():
        use_holders.add(sid, facts[sid].wanted_uses)

    def explain(holder: str, use: int) -> str:
        if holder in managed and names[use] in managed[holder].holds:
            return f"{holder} holds {names[use]} already, which could then be on two nodes; make both one group"
        if use in facts[holder].wanted_uses or holder in status.held_back:
            advice = "if both need it, let systemd run it, and name it in every_node"
            return f"{holder} manages {names[use]} already; change or remove one of the two; {advice}"
        return f"{holder} manages {names[use]} until its next stop; run `hacore restart {holder}` first"

    return {sid: explain(*conflict) for sid in managed if (conflict := use_holders.find_conflict(sid))}


def list_managed(resources: Mapping[str, Resource]) -> dict[str, Resource]:
    return {sid: resource for sid, resource in resources.items() if resource.state != "ignored"}
