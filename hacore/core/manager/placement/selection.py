"""Choose a node for a service, and a move for rebalancing.

A service that may stay on its node moves only to a better one; any other service needs a node. Candidates are the
online nodes that pass all filters: see :mod:`hacore.core.manager.placement.filters`. They are narrowed down in this
order, and a step that would leave no candidate is skipped, so a preference never costs a failover:

1. With ``next``, nodes on which the service has failed in this cycle are excluded, even if no candidate is left.
2. With ``stay``, nodes that have failed recently are avoided: see :meth:`Placement.avoided_nodes`.
3. Of the remaining nodes, those with the fewest services from which this one is kept apart if possible are kept. Of
   these, those that no rule avoids are kept, and of these the ones of the highest priority.
4. If the service or a companion left one of them because of maintenance, the service returns there.
5. If companions are on some of them, only the node with most companions is kept (then the first by name).
6. With ``stay``, the service stays on its node if that is a candidate.
7. Otherwise the best candidate by (score, name) is chosen; with ``next`` the one after the current node in this order.

A service that has failed to start or to move tries other nodes alone. Its companions follow when it runs there, unless
it starts after them. Then each attempt interrupts them, so a node on which it has failed recently gets one only if it
is known to be ready, or if only the present node reports a lack. The other nodes get theirs in turn, after a wait that
doubles each time. After each cycle through the nodes, the service returns to its companions, and pauses there.
A failback to a node on which a service has failed begins with that service alone, too.

Without ``failback``, a service that may stay moves only to join its companions. The same holds while a strict start
order would keep it from starting again, and while a move would leave data behind.

A node that reports to lack something for the start gets no healthy service. For any other service it is the last
choice, because the report may be outdated. A node on which the last start has failed comes just before those, but a
failback tries it again. Among equals, a node that is known to be ready wins: see :mod:`hacore.core.manager.standbys`.

A service stays on a node that fails a check until there is evidence that the others are better: see
:mod:`hacore.core.manager.node_checks`.

Automatic rebalancing finds the move that best evens out the load of the nodes.

Services move in bundles: a service with its companions, if all of them are started on one node. The move is commanded
for the first service; the others follow because they are companions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence, Set
from math import sqrt, trunc
from operator import add

from msgspec import Struct

from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.manager.placement.capacity import Loads, topsis_scores
from hacore.core.manager.placement.filters import APART, LATE_MOUNT, LIKELY_LACK, ROOM, UPGRADE, Placement, Strategy
from hacore.core.manager.remedies import select_faults
from hacore.core.manager.standbys import Prospect


def choose_node(
    strategy: Strategy,
    sid: str,
    record: ServiceRecord,
    placement: Placement,
    *,
    failback: bool = True,
    is_retry_due: bool = False,
) -> str:
    """Return the node for a service, or "" if there is none. The steps are explained at the top of this file.

    With ``next``, the record's ``failed_nodes`` must include the node on which the service has just failed.
    ``is_retry_due``: the service has waited for long enough to interrupt its companions for another attempt.
    """
    current = record.node
    companions = placement.companion_counts(sid)
    candidates = placement.candidates(sid)
    if strategy == "next":
        others = candidates.difference(record.failed_nodes)
        due = _keep_next_in_turn(sid, others, placement) if is_retry_due else frozenset()
        untried = _keep_worth_trying(sid, current, others, placement) or due
        if not untried and current not in companions:
            return most_frequent(companions, candidates)
        candidates = untried
    candidates = _keep_equipped(strategy, sid, current, candidates, placement)
    if strategy == "next" and sid in placement.crashing:
        # Each start in a crash loop clears the failed nodes, so the service would alternate between the two best ones.
        candidates = placement.keep_least_failed(sid, candidates)
    if strategy == "stay":
        # The failback delay may end before the service has had its try on this node.
        avoided = (placement.avoided_nodes(sid) - placement.find_awaiting_nodes(sid)).union(record.failed_nodes)
        if placement.can_stay(sid, current):
            # A database once left the only node with its disk again, to join a job that was waiting for it.
            failed = placement.find_failed_nodes(sid, record)
            candidates = candidates - placement.find_unproven_nodes(sid) - failed | {current}
            if not companions.keys() - {current}:
                avoided -= {current}
            if not failback:
                return _join_companions(sid, record, candidates - avoided or candidates, placement)
        candidates = candidates - avoided or candidates
    least_shared = placement.keep_least_shared(sid, candidates)
    is_crowded = strategy == "stay" and current in candidates - least_shared and companions.keys() <= {current}
    if is_crowded and _awaits_neighbor(sid, current, least_shared, placement):
        least_shared = frozenset({current})
    candidates = placement.keep_preferred(sid, least_shared)
    if strategy == "stay" and current in placement.online and placement.checks.lacks_evidence(sid, current, candidates):
        candidates = frozenset({current})
    if node := most_frequent(placement.home_counts(sid, record), candidates) or most_frequent(companions, candidates):
        return node
    if strategy == "stay" and current in candidates:
        return current
    if record.state not in {"new", "request_start"}:  # otherwise the first node to report would get all new services
        candidates = placement.keep_readiest(sid, candidates, Prospect.CHECKED)
    return placement.choose_best(strategy, sid, current, candidates)


def _join_companions(sid: str, record: ServiceRecord, nodes: frozenset[str], placement: Placement) -> str:
    """Return the node of the companions, or the service's own one if they wait for its start there."""
    others = {*placement.rules.companions(sid)} - {sid}
    has_just_arrived = record.has_moved and not record.has_failed_starts
    if has_just_arrived and any(record.node in placement.find_unproven_nodes(other) for other in others):
        return record.node  # otherwise it would return to them before it runs, and then fail back again
    return most_frequent(placement.companion_counts(sid), nodes) or record.node


def _keep_worth_trying(sid: str, current: str, nodes: frozenset[str], placement: Placement) -> frozenset[str]:
    """Keep the nodes that a failed service tries at once: all, unless each attempt interrupts a healthy companion."""
    if not placement.would_move_companions(sid):
        return nodes
    failed = {failure.node for failure in placement.recent_failures if failure.sid == sid}
    if placement.standbys.has_lack(sid, current):
        # The companion is here, and has not provided what is missing. A node that has it is better, despite a failure.
        return nodes - {node for node in failed if placement.standbys.has_lack(sid, node)}
    # No check shows why a service keeps crashing, so a node that passes its checks promises nothing.
    if sid in placement.crashing:
        return nodes - failed
    return (nodes - failed) | placement.keep_ready(sid, nodes)


def _keep_next_in_turn(sid: str, nodes: frozenset[str], placement: Placement) -> frozenset[str]:
    """Keep the nodes on which the service has failed least often. One with a lack waits until it reports the repair."""
    hopeful = frozenset(node for node in nodes if placement.judge_standby(sid, node).prospect < Prospect.LIKELY_LACK)
    return placement.keep_least_failed(sid, hopeful)


def _awaits_neighbor(sid: str, node: str, targets: frozenset[str], placement: Placement) -> bool:
    """Whether the service stays for now, because an unwanted neighbor is in transit, or should leave instead."""
    own_rank = _rank_for_leaving(sid, node, targets, placement)
    for leader in placement.find_unwanted_neighbors(sid, node):
        if placement.is_in_transit(leader):
            return True
        for other in placement.rules.companions(leader):
            if not (placement.get_occupancy(other).state == "started" and placement.wants_failback(other)):
                continue
            usable = keep_without_outage(other, placement.candidates(other), placement)
            better = placement.keep_least_shared(other, usable - placement.avoided_nodes(other) | {node})
            can_leave = node not in better and placement.can_start_again(other)
            if can_leave and _rank_for_leaving(other, node, better, placement) > own_rank:
                return True
    return False


def _rank_for_leaving(
    sid: str, node: str, targets: frozenset[str], placement: Placement
) -> tuple[bool, bool, bool, int, int, str]:
    """Return the rank among unwanted neighbors, of which the highest leaves the node.

    The criteria: it prefers a target anyway; it does not prefer this node; it does not run yet; it has a lower
    priority; it has fewer companions. Otherwise the last by name leaves.
    """
    companions = placement.rules.companions(sid)
    preferred = placement.keep_preferred(sid, targets | {node})
    return (
        node not in preferred or any(placement.get_home(companion) in preferred for companion in companions),
        preferred != {node},
        not any(map(placement.is_running, companions)),
        -max(placement.resource(companion).priority for companion in companions),
        -len(companions),
        companions[0],
    )


def _keep_equipped(
    strategy: Strategy, sid: str, current: str, nodes: frozenset[str], placement: Placement
) -> frozenset[str]:
    """Keep the nodes on which a start is least likely to fail. Only a healthy service may be left without any."""
    if strategy == "stay" and not placement.checks.find_failed(sid, current):
        nodes = keep_without_outage(sid, nodes, placement)
        if placement.can_stay(sid, current):
            return nodes
    if strategy != "next" and not nodes.isdisjoint(placement.companion_counts(sid)):
        return nodes  # a doubt must not separate companions
    return placement.keep_readiest(sid, nodes, Prospect.UNDECIDED)


def keep_without_outage(sid: str, nodes: frozenset[str], placement: Placement) -> frozenset[str]:
    """Keep the nodes on which a healthy service and its companions are expected to run safely after a move."""
    for node_filter in LATE_MOUNT, LIKELY_LACK, UPGRADE:
        nodes = node_filter.keep(placement, sid, nodes)
    return nodes


def most_frequent(counts: Mapping[str, int], nodes: Collection[str]) -> str:
    """Return the node with the highest count, of equals the first by name; "" if none of the nodes has a count."""
    counted = [node for node in nodes if counts.get(node)]
    return min(counted, key=lambda node: (-counts[node], node), default="")


_ROUNDING_FACTOR = 1e15
"""Imbalances are compared to 15 decimal places; differences beyond that are rounding errors."""


class RebalanceMove(Struct, frozen=True):
    """A move to command, and the imbalance before and after it."""

    sid: str
    target: str
    before: float
    after: float


class Move(Struct, frozen=True, order=True):
    """The move of a bundle, named by its first service. ``source`` and ``target`` are indices of nodes."""

    sid: str
    source: int
    target: int
    source_decrease: tuple[int, int]
    """How much the processor load and the memory load of the source decrease."""
    target_increase: tuple[int, int]
    """How much those of the target increase."""


def rebalance(
    placement: Placement, imbalanced_rounds: int, *, move_pending: bool = False, pinned: Set[str] = frozenset()
) -> tuple[int, RebalanceMove | None]:
    """Check the balance in one round.

    Returns for how many rounds an imbalance has now lasted without a move, and the move to command, if any.
    ``imbalanced_rounds`` is the number returned by the previous round, 0 at first. ``move_pending``: a command to move
    a service is pending. ``pinned``: the services that must not be moved.
    """
    settings = placement.settings
    if placement.load.scheduler == "basic":
        return 0, None
    if move_pending or any(record.state in {"migrate", "relocate"} for record in placement.records.values()):
        return imbalanced_rounds, None
    cpu, mem = placement.load.loads_to_balance()
    loads = Loads(map(add, cpu.loads, mem.loads))  # only the proportions between nodes matter
    before = imbalance(loads)
    if before < settings.rebalance_threshold or not before:
        return 0, None
    if imbalanced_rounds + 1 < settings.rebalance_hold_rounds:
        return imbalanced_rounds + 1, None
    if not (moves := sorted(_list_moves(placement, pinned, cpu, mem))):
        return 0, None
    if settings.rebalance_method == "bruteforce":
        move = min(moves, key=lambda candidate: _find_imbalance_after(candidate, loads))
    else:
        move = _choose_by_topsis(moves, cpu, mem)
    after = _find_imbalance_after(move, loads)
    is_worthwhile = (before - after) / before >= settings.rebalance_margin
    return 0, RebalanceMove(move.sid, placement.load.nodes[move.target], before, after) if is_worthwhile else None


def imbalance(loads: Loads) -> float:
    """The standard deviation of the loads divided by their mean; 0 if there is no load."""
    return _relative_deviation(len(loads.loads), loads.total, loads.squares)


def _find_imbalance_after(move: Move, loads: Loads) -> float:
    """Return the imbalance after a move, without digits that are rounding errors."""
    decrease = sum(move.source_decrease)
    increase = sum(move.target_increase)
    squares = loads.sum_squares(move.source, decrease, move.target, increase)
    deviation = _relative_deviation(len(loads.loads), loads.total - decrease + increase, squares)
    return trunc(_ROUNDING_FACTOR * deviation) / _ROUNDING_FACTOR


def _relative_deviation(count: int, total: int, squares: int) -> float:
    return sqrt((count * squares - total * total) / (total * total)) if total else 0.0


def _list_moves(placement: Placement, pinned: Set[str], cpu: Loads, mem: Loads) -> Iterator[Move]:
    """All moves of a bundle to a preferred node with room, and without services that it must be kept apart from."""
    records = placement.records
    indices = {node: index for index, node in enumerate(placement.load.nodes)}
    # A fault may show only when the node has work again. An even load is not worth finding that out.
    suspects = {fault.node for fault in select_faults(placement.failures)}
    for leader in {*map(placement.rules.leader_of, records)}:
        bundle = [sid for sid in placement.rules.companions(leader) if sid in records]
        sid = bundle[0]
        source = records[bundle[0]].node
        is_settled = all(
            (records[companion].state, records[companion].node) == ("started", source) for companion in bundle
        )
        if not (is_settled and source in indices and placement.can_start_again(sid) and pinned.isdisjoint(bundle)):
            continue
        equipped = keep_without_outage(sid, placement.allowed_nodes(sid), placement)
        preferred = placement.keep_preferred(sid, placement.keep_least_shared(sid, equipped | {source}))
        preferred = APART.keep(placement, sid, ROOM.keep(placement, sid, preferred))
        shares = placement.load.shares(placement.load.demand(bundle))
        index = indices[source]
        cpu_share, mem_share = shares[index]
        # The node's load cannot decrease by more than was measured on it.
        decrease = min(cpu_share, cpu.loads[index]), min(mem_share, mem.loads[index])
        for target in preferred - placement.avoided_nodes(sid) - suspects - {source}:
            if placement.judge_standby(sid, target).prospect < Prospect.START_FAILED:
                yield Move(sid, index, indices[target], decrease, shares[indices[target]])


def _choose_by_topsis(moves: Sequence[Move], cpu: Loads, mem: Loads) -> Move:
    """The first of the moves after which the nodes' loads have the best TOPSIS score."""
    scores = topsis_scores(
        [
            cpu.criteria_after_move(move.source, move.source_decrease[0], move.target, move.target_increase[0])
            for move in moves
        ],
        [
            mem.criteria_after_move(move.source, move.source_decrease[1], move.target, move.target_increase[1])
            for move in moves
        ],
    )
    return moves[scores.index(max(scores))]
