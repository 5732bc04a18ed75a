"""The transition graph of a set of states."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TypeAlias

import numpy as np
import numpy.typing as npt

from model_check.explore.batch_eval import Batch, Mask, Rows, map_chunks
from model_check.explore.result import Words
from model_check.explore.state_set import StateSet
from model_check.language.ground import GroundModel

Numbers: TypeAlias = npt.NDArray[np.int32]
UNREACHED, BEGIN = -2, -1


@dataclass(frozen=True)
class Graph:
    """States by number, and edges sorted by the state that they leave. Steps that change nothing are no edges.

    The number ``size`` represents all other states: edges may lead there, and none leads back.
    """

    states: Words
    source: Numbers
    target: Numbers
    instance: Numbers

    @classmethod
    def of(cls, ground: GroundModel, states: Words) -> Graph:
        among = StateSet(states)

        def list_edges(rows: Rows) -> Numbers:
            source, instance, after = Batch(ground, states[rows]).expand()
            at, there = among.find(after)
            edges = np.array([rows[source], np.where(there, among.origins[at], len(states)), instance], np.int32)
            order = np.argsort(source, kind="stable")
            return edges[:, order[(edges[0] != edges[1])[order]]]

        return cls(states, *np.concatenate(map_chunks(list_edges, np.arange(len(states))), axis=1))

    @property
    def size(self) -> int:
        return len(self.states)

    @cached_property
    def first_edges(self) -> Rows:
        """For each state, the number of its first outgoing edge; the next state's number ends the range."""
        return np.searchsorted(self.source, np.arange(self.size + 2))

    def outgoing_edges(self, states: Rows) -> Rows:
        """Return the edges that leave some states."""
        begins, counts = self.first_edges[states], self.first_edges[states + 1] - self.first_edges[states]
        within = np.arange(counts.sum()) - np.repeat(np.cumsum(counts) - counts, counts)
        edges: Rows = np.repeat(begins, counts) + within
        return edges

    def components(self, live: Mask) -> Numbers:
        """Return for each state the number of its strongly connected component among the ``live`` states."""
        # scipy takes longer to import than a check takes whose models are all in the cache.
        from scipy.sparse import csr_array  # noqa: PLC0415 - see above
        from scipy.sparse.csgraph import connected_components  # noqa: PLC0415 - see above

        kept = np.flatnonzero(live[self.source] & live[self.target])
        first = np.searchsorted(self.source[kept], np.arange(self.size + 2))
        shape = (self.size + 1, self.size + 1)
        within = csr_array((np.ones(len(kept), np.int8), self.target[kept], first), shape)
        labels: Numbers = connected_components(within, connection="strong")[1]
        return labels

    def shortest_distances(self, begin: Numbers, allowed: Mask, until: Mask | None = None) -> tuple[Numbers, Rows]:
        """Return the shortest distance of each state, and the edge by which it was reached.

        ``begin`` holds an initial distance for each state at which a path may begin, and UNREACHED for all others.
        Paths go through ``allowed`` states only. The search ends when a state is reached for which ``until`` holds.
        """
        distance, via = np.full_like(begin, UNREACHED), np.full(len(begin), UNREACHED)
        frontier, now, last = np.zeros(0, np.intp), 0, int(begin.max())
        while len(frontier) or now <= last:
            entering = np.flatnonzero((begin == now) & (via == UNREACHED)) if now <= last else frontier[:0]
            via[entering] = BEGIN
            frontier = np.concatenate((frontier, entering))
            distance[frontier] = now
            if until is not None and until[frontier].any():
                break
            edges = self.outgoing_edges(frontier)
            target = self.target[edges]
            edges = edges[allowed[target] & (via[target] == UNREACHED)]
            via[self.target[edges]] = edges  # of several edges to one state, the last one is kept
            frontier = self.target[edges[via[self.target[edges]] == edges]].astype(np.intp)
            now += 1
        return distance, via

    def path(self, via: Rows, state: int) -> list[int]:
        """Return the edges of the path by which a state was reached."""
        edges: list[int] = []
        while (edge := int(via[state])) != BEGIN:
            edges.append(edge)
            state = int(self.source[edge])
        return edges[::-1]
