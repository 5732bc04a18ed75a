"""Choose a node for a service, and a move for rebalancing.

A service that may stay on its node moves only to a better one; any other service needs a node. Candidates are the
online nodes that the rules allow, that have room (:class:`Room`), and that no service occupies
from which this one must be kept apart. They are narrowed down in this order, and a step that would leave no candidate
is skipped, so a preference never costs a failover:

1. With ``next``, nodes on which the service has failed are excluded, even if no candidate is left.
2. With ``stay``, nodes that have failed recently are avoided: see :meth:`Placement.avoided_nodes`.
3. Of the remaining nodes, those that no rule avoids are kept, and of these the ones of the highest priority.
4. If the service or a companion left one of them because of maintenance, the service returns there.
5. If companions are on some of them, only the node with most companions is kept (then the first by name).
6. With ``stay``, the service stays on its node if that is a candidate.
7. Otherwise the best candidate by (score, name) is chosen; with ``next`` the one after the current node in this order.

A service that has failed to start or to move tries other nodes alone. Its companions follow when it runs there, unless
it starts after them. If it has failed on all nodes recently, it returns to its companions, and is retried there.

Without ``failback``, a service that may stay moves only to join its companions.

Only nodes that pass the service's checks, and have a current replica of its data, are candidates. A service stays on a
node that fails a check until there is evidence that the others are better: see :mod:`hacore.manager.node_checks`.

If two services on one node must be kept apart, only one of them leaves: see :meth:`Placement.must_leave`.

Automatic rebalancing: find the move that best evens out the load of the nodes.

Services move in bundles: a service with its companions, if all of them are started on one node. The move is commanded
for the first member; the others follow because they are companions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from functools import reduce
from math import sqrt, trunc
from typing import Literal, NamedTuple, TypeAlias

from hacore.documents.rules import CompiledRules
from hacore.documents.schema import UNREADABLE, NodeFailure, ServiceRecord, Settings
from hacore.manager.node_checks import NO_CHECKS, CheckReports, failure_of_check
from hacore.manager.placement.capacity import NO_BUDGET, Budget, Load, Loads, Room, topsis_scores

Strategy: TypeAlias = Literal["stay", "next", "best"]

_STATES_USING_NODE = frozenset(
    {"started", "request_stop", "fence", "freeze", "error", "recovery", "migrate", "relocate", UNREADABLE}
)
_STATES_USING_TARGET = frozenset({"migrate", "relocate", "request_start_balance"})


class Occupancy(NamedTuple):
    """The nodes that a service occupies."""

    nodes: tuple[str, ...] = ()
    """First its node, then the target of its move, as far as they are online."""
    runs_on: str = ""
    """The one of them on which it already runs."""
    state: str = ""
    """The state of its record, if a rule names the service: other services then depend on it."""
    is_trying: bool = False
    """Whether it tries to start or to move after a failure."""


_NOWHERE = Occupancy()


class Placement:
    """The nodes that all services occupy, as a working copy: :meth:`set_record` follows every change of a record."""

    def __init__(
        self,
        rules: CompiledRules,
        load: Load,
        records: Mapping[str, ServiceRecord],
        recent_failures: frozenset[NodeFailure] = frozenset(),
        *,
        budget: Budget = NO_BUDGET,
        checks: CheckReports = NO_CHECKS,
        version: int = 0,
    ) -> None:
        self.rules = rules
        self.load = load
        self.checks = checks
        self.recent_failures = recent_failures
        self.version = self._first_version = version
        """Changes whenever any service occupies other nodes than before."""
        self._change_counts: Counter[str] = Counter()
        """By service, and by the leader of a group: how often the nodes that it occupies have changed."""
        self._records: dict[str, ServiceRecord] = {}
        self.online = frozenset(load.nodes)
        self.room = Room(budget, rules, self.online, self.available_nodes)
        self._occupied: dict[str, Occupancy] = {}
        self._group_nodes: dict[str, Counter[str]] = {leader: Counter() for leader in rules.members}
        """By group: how many members occupy each node, including those that are moving to or from it."""
        self._group_destinations: dict[str, Counter[str]] = {leader: Counter() for leader in rules.members}
        """By group: how many members are on each node, or are moving there, except those that are trying."""
        self.update(records)

    def update(self, records: Mapping[str, ServiceRecord]) -> None:
        """Replace all records. The records must not be changed in place."""
        for sid in self._records.keys() - records.keys():
            self.set_record(sid, None)
        for sid, record in records.items():
            if self._records.get(sid) is not record:
                self.set_record(sid, record)

    def set_record(self, sid: str, record: ServiceRecord | None) -> None:
        """Replace the record of a service, or remove it (None)."""
        occupied = self._find_occupancy(sid, record) if record else None
        if record:
            self._records[sid] = record
        else:
            self._records.pop(sid, None)
        self.version += self.room.set_record(sid, record)
        if occupied == self._occupied.get(sid):
            return
        self.version += 1
        if sid in self._occupied:
            self._add_to_loads(sid, -1)
            del self._occupied[sid]
        if occupied:
            self._occupied[sid] = occupied
            self._add_to_loads(sid, 1)

    def _find_occupancy(self, sid: str, record: ServiceRecord) -> Occupancy | None:
        state = record.state.partition(".")[0]  # a phase counts as its parent state
        node = record.node if state in _STATES_USING_NODE and record.node in self.online else ""
        target = record.target if state in _STATES_USING_TARGET and record.target in self.online else ""
        if not (node or target):
            return None
        runs_on = node if record.running or state != "started" else ""
        nodes = (node, target) if node and target else (node or target,)
        is_trying = bool(record.failed_nodes or record.failed_cycles or (record.failed_target and record.target))
        return Occupancy(nodes, runs_on, state if sid in self.rules.affected_services else "", is_trying)

    def _add_to_loads(self, sid: str, times: int) -> None:
        nodes, runs_on, _, is_trying = self._occupied[sid]
        for node in nodes:
            self.load.add(sid, node, running=node == runs_on, times=times)
        if sid in self.rules.affected_services:
            self._change_counts[sid] += 1
        if sid in self.rules.leader:
            group = self.rules.leader[sid]
            self._change_counts[group] += 1
            self._group_destinations[group][nodes[-1]] += 0 if is_trying else times
            for node in nodes:
                self._group_nodes[group][node] += times

    def overall_version(self, sid: str) -> tuple[int, ...]:
        """A version that changes whenever any service occupies other nodes than before."""
        return (self.version,)

    def related_version(self, sid: str) -> tuple[int, ...]:
        """A version that changes with the nodes of all services that must be together with, or apart from, this one."""
        group = self.rules.group(sid)
        related = (sid, group, *self.rules.separate_services.get(group, ()), *self.rules.separate_groups.get(sid, ()))
        return self._first_version, sum(self._change_counts[name] for name in related)

    def nodes_of(self, sid: str) -> tuple[str, ...]:
        """The online nodes that the service occupies: first its node, then the target of its move."""
        return self._occupied.get(sid, _NOWHERE).nodes

    def allowed_nodes(self, sid: str) -> frozenset[str]:
        """The online nodes that no strict rule forbids, and that pass the service's checks and have its data."""
        if sid not in self.rules.affected_services and sid not in self.checks.replicas:
            return self.online
        return frozenset(
            node for node in self.online if self.rules.allows(sid, node) and not self.checks.explain_obstacle(sid, node)
        )

    def available_nodes(self, sid: str) -> frozenset[str]:
        """The allowed nodes without services that this one must be kept apart from."""
        return self.allowed_nodes(sid) - self.excluded_nodes(sid)

    def keep_preferred(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that have the highest priority. Nodes that a rule does not name have the lowest."""
        nodes = nodes.difference(self.rules.unwanted_nodes.get(self.rules.group(sid), ())) or nodes
        rule = self.rules.node_rules.get(self.rules.group(sid))
        if rule is None:
            return nodes
        highest = max((rule.nodes.get(node, -1) for node in nodes), default=-1)
        return frozenset(node for node in nodes if rule.nodes.get(node, -1) == highest)

    def avoided_nodes(self, sid: str) -> frozenset[str]:
        """The nodes that have failed recently, or on which the service or a companion could not be started."""
        if not self.recent_failures:
            return frozenset()
        sids = ("", *self.rules.companions(sid), *map(failure_of_check, self.rules.checks_of(sid)))
        return frozenset(failure.node for failure in self.recent_failures if failure.sid in sids)

    def excluded_nodes(self, sid: str) -> set[str]:
        """The nodes occupied by services that this one must be kept apart from."""
        services = self.rules.separate_services.get(self.rules.group(sid), ())
        groups = self.rules.separate_groups.get(sid, ())
        nodes = {node for other in services for node in self.nodes_of(other)}
        return nodes.union(node for group in groups for node, used in self._group_nodes[group].items() if used)

    def blockers(self, sid: str, node: str) -> list[str]:
        """The services on this node that this one must be kept apart from, and which therefore block a move there."""
        others = set(self.rules.separate_services.get(self.rules.group(sid), ()))
        others.update(*(self.rules.members[group] for group in self.rules.separate_groups.get(sid, ())))
        return sorted(other for other in others if node in self.nodes_of(other))

    def can_stay(self, sid: str, node: str) -> bool:
        """Whether the rules let the service stay on its node."""
        is_allowed = node in self.online and self.rules.allows(sid, node) and not self.checks.find_failed(sid, node)
        return is_allowed and not self.must_leave(sid, node)

    def must_leave(self, sid: str, node: str) -> bool:
        """Whether the service must leave its node, because another one stays from which it must be kept apart.

        Of two such services only one leaves, and neither leaves because of a service that is being moved or stopped.
        """
        rivals = self._staying_rivals(sid, node)
        return bool(rivals) and self._leaving_rank(sid, node) > min(self._leaving_rank(rival, node) for rival in rivals)

    def _staying_rivals(self, sid: str, node: str) -> list[str]:
        """The services that this one must be kept apart from, and which neither leave the node nor are stopped."""
        return [
            other
            for other in self.blockers(sid, node)
            if self.nodes_of(other)[-1] == node and self._occupied[other].state != "request_stop"
        ]

    def _leaving_rank(self, sid: str, node: str) -> tuple[bool, bool, int, bool, int, bool, str]:
        """Of services that must not share a node, the one with the highest rank leaves it. Companions share a rank.

        The criteria: it can move; it prefers another node anyway; more services must be kept apart from it; it does not
        run yet; it has fewer companions there; it does not prefer this node. Otherwise the last by name leaves.
        """
        companions = self.rules.companions(sid)
        here = [self._occupied[companion] for companion in companions if self.nodes_of(companion)[-1:] == (node,)]
        elsewhere = reduce(frozenset.intersection, map(self.available_nodes, companions)) - {node}
        preferred = self.keep_preferred(sid, elsewhere | {node})
        return (
            bool(elsewhere) and all(occupant.state == "started" for occupant in here),
            node not in preferred,
            len({rival for companion in companions for rival in self._staying_rivals(companion, node)}),
            not any(occupant.runs_on for occupant in here),
            -len(here),
            preferred != {node},
            companions[0],
        )

    def home_counts(self, sid: str, record: ServiceRecord) -> Counter[str]:
        """By node: how many of the service and its companions left it because of maintenance."""
        others = (self._records.get(companion) for companion in self.rules.companions(sid) if companion != sid)
        return Counter(member.maintenance_node for member in (record, *others) if member and member.maintenance_node)

    def companion_counts(self, sid: str) -> dict[str, int]:
        """By node: how many companions of the service are there, or are moving there."""
        if sid not in self.rules.leader:
            return {}
        counts = Counter(self._group_destinations[self.rules.leader[sid]])
        if not self._is_trying(sid):
            counts.subtract(self.nodes_of(sid)[-1:])  # the service itself does not count
        counts.update(self.nodes_of(later)[-1] for later in self.rules.needed_by.get(sid, ()) if self._is_trying(later))
        return {node: count for node, count in counts.items() if count}

    def _is_trying(self, sid: str) -> bool:
        return self._occupied.get(sid, _NOWHERE).is_trying

    def would_move_companions(self, sid: str, record: ServiceRecord) -> bool:
        """Whether companions would follow a failing service: because it runs for a while, or starts after them."""
        is_later = any(sid in self.rules.needed_by.get(other, ()) for other in self.rules.companions(sid))
        return bool(self.companion_counts(sid)) and (record.running or is_later)

    def choose_best(self, strategy: Strategy, sid: str, current: str, nodes: Collection[str]) -> str:
        """Return the best node to start the service; with ``next`` the one after its current node, if there is one."""
        if len(nodes) <= 1:
            return next(iter(nodes), "")
        score = self.load.scores(sid)
        best_first = sorted(nodes, key=lambda node: (score[node], node))
        if strategy == "next" and current in best_first[:-1]:
            return best_first[best_first.index(current) + 1]
        return best_first[0]


def choose_node(
    strategy: Strategy, sid: str, record: ServiceRecord, placement: Placement, *, failback: bool = True
) -> str:
    """Return the node for a service, or "" if there is none. The steps are explained at the top of this file.

    With ``next``, the record's ``failed_nodes`` must include the node on which the service has just failed.
    """
    current = record.node
    companions = placement.companion_counts(sid)
    candidates = placement.room.keep_fitting(sid, placement.available_nodes(sid))
    if strategy == "next":
        untried = candidates.difference(record.failed_nodes)
        if companions:
            untried = frozenset(node for node in untried if NodeFailure(node, sid) not in placement.recent_failures)
            if not untried and current not in companions:
                return most_frequent(companions, candidates)
        candidates = untried
    if strategy == "stay":
        avoided = placement.avoided_nodes(sid)
        if placement.can_stay(sid, current):
            candidates |= {current}
            if not companions.keys() - {current}:
                avoided -= {current}
            if not failback:
                return most_frequent(companions, candidates - avoided or candidates) or current
        candidates = candidates - avoided or candidates
    candidates = placement.keep_preferred(sid, candidates)
    if strategy == "stay" and current in placement.online and placement.checks.lacks_evidence(sid, current, candidates):
        candidates = frozenset({current})
    if home := most_frequent(placement.home_counts(sid, record), candidates):
        return home
    if together := most_frequent(companions, candidates):
        return together
    if strategy == "stay" and current in candidates:
        return current
    return placement.choose_best(strategy, sid, current, candidates)


def most_frequent(counts: Mapping[str, int], nodes: Collection[str]) -> str:
    """Return the node with the highest count, of equals the first by name; "" if none of the nodes has a count."""
    counted = [node for node in nodes if counts.get(node)]
    return min(counted, key=lambda node: (-counts[node], node), default="")


_ROUNDING_FACTOR = 1e15
"""Imbalances are compared to 15 decimal places; differences beyond that are rounding errors."""

Bundles: TypeAlias = Iterator[tuple[str, Sequence[str], str]]
"""Each bundle: its first member, all members, and their node."""


class RebalanceMove(NamedTuple):
    """A move to command, and the imbalance before and after it."""

    sid: str
    target: str
    before: float
    after: float


class Move(NamedTuple):
    """The move of a bundle, named by its first member. ``source`` and ``target`` are indices of nodes."""

    sid: str
    source: int
    target: int
    source_decrease: tuple[int, int]
    """How much the processor load and the memory load of the source decrease."""
    target_increase: tuple[int, int]
    """How much those of the target increase."""


def rebalance(
    settings: Settings,
    records: Mapping[str, ServiceRecord],
    placement: Placement,
    imbalanced_rounds: int,
    *,
    move_pending: bool,
    pinned: Container[str] = (),
) -> tuple[int, RebalanceMove | None]:
    """Check the balance in one round.

    Returns for how many rounds an imbalance has now lasted without a move, and the move to command, if any.
    ``imbalanced_rounds`` is the number returned by the previous round, 0 at first. ``move_pending``: a command to move
    a service is pending. ``pinned``: the services that must not be moved.
    """
    if not settings.rebalance or placement.load.scheduler == "basic":
        return 0, None
    if move_pending or any(record.state in {"migrate", "relocate"} for record in records.values()):
        return imbalanced_rounds, None
    before = imbalance(_node_loads(*placement.load.loads_to_balance()))
    if before < settings.rebalance_threshold or not before:
        return 0, None
    if imbalanced_rounds + 1 < settings.rebalance_hold_rounds:
        return imbalanced_rounds + 1, None
    return 0, _find_worthwhile_move(settings, _bundles(records, placement, pinned), placement, before)


def _find_worthwhile_move(
    settings: Settings, bundles: Bundles, placement: Placement, before: float
) -> RebalanceMove | None:
    """The best move, if it reduces the imbalance by at least the margin."""
    cpu, mem = placement.load.loads_to_balance()
    moves = list(_possible_moves(bundles, placement, cpu, mem))
    if not moves:
        return None
    loads = _node_loads(cpu, mem)
    move = (
        _choose_most_even(moves, loads)
        if settings.rebalance_method == "bruteforce"
        else _choose_by_topsis(moves, cpu, mem)
    )
    after = imbalance_after(move, loads)
    if (before - after) / before < settings.rebalance_margin:
        return None
    return RebalanceMove(move.sid, placement.load.nodes[move.target], before, after)


def _node_loads(cpu: Loads, mem: Loads) -> Loads:
    """The load of each node: the sum of processor and memory load. Only the proportions between nodes matter."""
    return Loads(map(int.__add__, cpu.loads, mem.loads))


def imbalance(loads: Loads) -> float:
    """The standard deviation of the loads divided by their mean; 0 if there is no load."""
    return _relative_deviation(len(loads.loads), loads.total, loads.squares)


def imbalance_after(move: Move, loads: Loads) -> float:
    """The imbalance after a move, without digits that are rounding errors."""
    source, target = loads.loads[move.source], loads.loads[move.target]
    decrease, increase = sum(move.source_decrease), sum(move.target_increase)
    squares = loads.squares - decrease * (2 * source - decrease) + increase * (2 * target + increase)
    deviation = _relative_deviation(len(loads.loads), loads.total - decrease + increase, squares)
    return trunc(_ROUNDING_FACTOR * deviation) / _ROUNDING_FACTOR


def _relative_deviation(count: int, total: int, squares: int) -> float:
    return sqrt((count * squares - total * total) / (total * total)) if total else 0.0


def _possible_moves(bundles: Bundles, placement: Placement, cpu: Loads, mem: Loads) -> Iterator[Move]:
    """All moves of a bundle to a preferred node with room, and without services that it must be kept apart from."""
    indices = {node: index for index, node in enumerate(placement.load.nodes)}
    for sid, bundle, source in bundles:
        preferred = placement.keep_preferred(sid, placement.allowed_nodes(sid) | {source})
        preferred = placement.room.keep_fitting(sid, preferred)
        shares = placement.load.shares(placement.load.demand(bundle))
        source_index = indices[source]
        cpu_share, mem_share = shares[source_index]
        # The node's load cannot decrease by more than was measured on it.
        decrease = min(cpu_share, cpu.loads[source_index]), min(mem_share, mem.loads[source_index])
        for target in sorted(preferred - placement.excluded_nodes(sid) - placement.avoided_nodes(sid) - {source}):
            yield Move(sid, source_index, indices[target], decrease, shares[indices[target]])


def _bundles(records: Mapping[str, ServiceRecord], placement: Placement, pinned: Container[str]) -> Bundles:
    for leader in sorted({placement.rules.group(sid) for sid, record in records.items() if record.state == "started"}):
        bundle = [sid for sid in placement.rules.companions(leader) if sid in records]
        source = records[bundle[0]].node
        places = {(records[sid].state, records[sid].node) for sid in bundle}
        if source in placement.online and places == {("started", source)} and not any(sid in pinned for sid in bundle):
            yield bundle[0], bundle, source


def _choose_most_even(moves: Sequence[Move], loads: Loads) -> Move:
    """The move that results in the smallest imbalance."""
    return min((imbalance_after(move, loads), move) for move in moves)[1]


def _choose_by_topsis(moves: Sequence[Move], cpu: Loads, mem: Loads) -> Move:
    """The move after which the nodes' loads have the best TOPSIS score."""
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
    return min(zip((-score for score in scores), moves, strict=True))[1]
