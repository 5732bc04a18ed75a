"""Check "leads to" properties: whenever one formula holds, another will hold eventually.

A counterexample is an infinite run that from some state on never reaches the goal, and that is fair. Each
:class:`Fairness` names actions that must happen if they can; nothing else ever has to happen, so a run may also end
where no fair instance could change the state.

Each strongly connected component of the states without the goal is checked: may a fair run stay in it for ever? A
weakly fair group excludes the component if it can act in every state and never does. A strongly fair group that never
acts there excludes only the states in which it could; the remaining states are then checked again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from model_check.explore.batch_eval import Mask, Rows, evaluate_all
from model_check.explore.graph import UNREACHED, Graph, Numbers
from model_check.explore.result import Exploration, RunStep
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance


@dataclass(frozen=True)
class Fairness:
    """A group of instances, one of which must act infinitely often unless none of them can.

    Weak: it acts infinitely often, or infinitely often cannot change anything. Strong: it acts infinitely often, or
    from some point on can never act.
    """

    instances: Callable[[Instance], bool]
    strong: bool = False


class Lasso(NamedTuple):
    """A fair run that never reaches the goal: a prefix, then a cycle. An empty cycle means that nothing happens any
    more."""

    prefix: list[RunStep]
    cycle: list[RunStep]


def find_lasso(exploration: Exploration, given: Expr, goal: Expr, fairness: Sequence[Fairness]) -> Lasso | None:
    """Search for a fair run that reaches ``given`` and never ``goal``, then or later. Return None if there is none.

    Both are ground formulas: see :meth:`GroundModel.encode_expr`. The exploration must be complete.
    """
    ground = exploration.engine.ground
    states = np.concatenate([part for parts in exploration.level_parts for part in parts])
    depth = np.repeat(np.arange(exploration.depth), [sum(map(len, parts)) for parts in exploration.level_parts])
    without_goal = ~evaluate_all(ground, goal, states)
    states, depth = states[without_goal], depth[without_goal]
    begin = np.append(np.where(evaluate_all(ground, given, states), depth, UNREACHED), UNREACHED).astype(np.int32)
    if begin.max() == UNREACHED:
        return None
    return _Search(exploration, Graph.of(ground, states), fairness).find_lasso(begin)


class FairGroup:
    """The edges of a fair group, and the states in which it can change something."""

    def __init__(self, ground: GroundModel, graph: Graph, fairness: Fairness) -> None:
        self.strong = fairness.strong
        self.member = np.array([fairness.instances(instance) for instance in ground.instances], np.bool_)
        self.edges = np.flatnonzero(self.member[graph.instance])
        self.can_act = np.zeros(graph.size + 1, np.bool_)
        self.can_act[graph.source[self.edges]] = True


class FairnessTarget(NamedTuple):
    """What a cycle must visit to be fair to one group: one of ``states``, and there one of ``instances``, if any."""

    states: Mask
    instances: Mask


class _Search:
    def __init__(self, exploration: Exploration, graph: Graph, fairness: Sequence[Fairness]) -> None:
        self.ground, self.exploration, self.graph = exploration.engine.ground, exploration, graph
        self.groups = [FairGroup(self.ground, graph, each) for each in fairness]

    def find_lasso(self, begin: Numbers) -> Lasso | None:
        """``begin``: the depth of each state in which the precondition holds, and UNREACHED for all others."""
        graph = self.graph
        distance, via = graph.shortest_distances(begin, np.arange(graph.size + 1) < graph.size)
        fair, component = self._fair_components(distance != UNREACHED)
        candidates = np.flatnonzero(fair)
        if not len(candidates):
            return None
        entry = int(candidates[np.argmin(distance[candidates])])
        path = graph.path(via, entry)
        before = self.exploration.shortest_run(tuple(graph.states[graph.source[path[0]] if path else entry].tolist()))
        cycle = self._cycle(entry, fair & (component == component[entry]))
        return Lasso([*before, *map(self._make_step, path)], [*map(self._make_step, cycle)])

    def _fair_components(self, live: Mask) -> tuple[Mask, Numbers]:
        """Return the states of components in which a fair run may stay for ever, and the components."""
        while True:
            component = self.graph.components(live)
            excluded = np.zeros_like(live)
            for group in self.groups:
                acts = np.zeros_like(live)
                acts[component[self.graph.source[self._inner_edges(group, component)]]] = True
                if group.strong:
                    excluded |= group.can_act & ~acts[component]
                else:
                    disabled = np.zeros_like(live)
                    disabled[component[live & ~group.can_act]] = True
                    excluded |= ~(acts | disabled)[component]
            if not (excluded & live).any():
                return live, component
            live = live & ~excluded

    def _inner_edges(self, group: FairGroup, component: Numbers) -> Rows:
        """Return the group's edges that stay within their component.

        If components were computed among live states only, these edges connect live states.
        """
        source, target = self.graph.source[group.edges], self.graph.target[group.edges]
        inside: Rows = group.edges[component[source] == component[target]]
        return inside

    # ---------------------------------------------------------------------------------------------------- the cycle

    def _cycle(self, entry: int, among: Mask) -> list[int]:
        """Return the edges of a cycle that is fair to every group, built by going to the nearest remaining target."""
        if not any(group.can_act[entry] for group in self.groups):
            return []
        graph, cycle = self.graph, list[int]()
        targets = [target for group in self.groups if (target := self._fairness_target(group, among)) is not None]
        while targets := [target for target in targets if not self._is_met(target, entry, cycle)]:
            cycle += self._shortest_path(
                self._last_state(cycle, entry), np.logical_or.reduce([target.states for target in targets]), among
            )
            edges = graph.outgoing_edges(np.array([self._last_state(cycle, entry)]))
            instances = np.logical_or.reduce([target.instances for target in targets])
            cycle += edges[among[graph.target[edges]] & instances[graph.instance[edges]]][:1].tolist()
        back = np.zeros_like(among)
        back[entry] = True
        return cycle + self._shortest_path(self._last_state(cycle, entry), back, among)

    def _fairness_target(self, group: FairGroup, among: Mask) -> FairnessTarget | None:
        disabled = among & ~group.can_act
        if not group.strong and disabled.any():
            return FairnessTarget(disabled, np.zeros_like(group.member))
        if group.strong and not (among & group.can_act).any():
            return None
        source = self.graph.source[group.edges]
        states = np.zeros_like(among)
        states[source[among[source] & among[self.graph.target[group.edges]]]] = True
        return FairnessTarget(states, group.member)

    def _is_met(self, target: FairnessTarget, entry: int, cycle: list[int]) -> bool:
        if target.instances.any():
            return bool(target.instances[self.graph.instance[cycle]].any())
        return bool(target.states[[entry, *self.graph.target[cycle]]].any())

    def _last_state(self, edges: list[int], entry: int) -> int:
        return int(self.graph.target[edges[-1]]) if edges else entry

    def _shortest_path(self, here: int, to: Mask, among: Mask) -> list[int]:
        """Return a shortest path to one of the states ``to``."""
        begin = np.full(len(among), UNREACHED, np.int32)
        begin[here] = 0
        distance, via = self.graph.shortest_distances(begin, among, until=to)
        (reached,) = np.nonzero(to & (distance == distance.max()))
        return self.graph.path(via, int(reached[0]))

    def _make_step(self, edge: int) -> RunStep:
        graph = self.graph
        ends = graph.states[[graph.source[edge], graph.target[edge]]].tolist()
        return RunStep(self.ground.instances[graph.instance[edge]], *map(self.ground.unpack, ends))
