"""Find the largest inductive subset of the invariant (the Houdini algorithm).

A mutant may break a conjunct and still be safe, if the remaining conjuncts suffice for the proof. So every conjunct
that some step breaks is removed, then those that can no longer be proved without it, and so on, until every step
preserves the rest. The result is the largest inductive subset. If it contains the safety properties, they hold, for any
number of nodes and services.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import TypeAlias

from model_check.proof.induction import Prover

InvariantNames: TypeAlias = frozenset[str]
ProofStep: TypeAlias = tuple[int, object]
"""A step's number in a prover, and its identity, which is the same in all provers."""
ProofCache: TypeAlias = dict[tuple[object, str], list[InvariantNames]]


class InductiveSubset:
    """Finds inductive subsets for a series of mutants. Most obligations are common to all, and proved once."""

    def __init__(self, needed: Iterable[str]) -> None:
        self.needed = frozenset(needed)
        """Conjuncts that the subset must contain to be of use."""
        self._sufficient: ProofCache = defaultdict(list)
        self._insufficient: ProofCache = defaultdict(list)

    def preserved_by(self, prover: Prover, steps: Sequence[int]) -> InvariantNames:
        """Return the conjuncts that the initial state and these steps preserve; empty if a needed one is missing."""
        obliged: dict[str, list[ProofStep]] = defaultdict(list)
        for number in (0, *steps):
            action = prover.steps[number]
            step = number, action.identity if action else None
            for name in prover.affected_invariants(number):
                obliged[name].append(step)
        subset, before = frozenset(prover.invariants), None
        while subset != before:
            before = subset
            for name, relevant in obliged.items():
                typing = name in prover.type_invariants
                if (typing or name in subset) and not all(
                    self._is_preserved(prover, step, name, subset) for step in relevant
                ):
                    if typing or name in self.needed:
                        return frozenset()
                    subset -= {name}
        return subset

    def _is_preserved(self, prover: Prover, step: ProofStep, name: str, assumed: InvariantNames) -> bool:
        """Return whether a step preserves a conjunct. Proofs from fewer assumptions, and failures with more, are
        reused."""
        number, identity = step
        key = identity, name
        if any(enough <= assumed for enough in self._sufficient[key]):
            return True
        if any(assumed <= too_few for too_few in self._insufficient[key]):
            return False
        used = prover.sufficient_invariants(number, name, assumed)
        if used is None:
            self._insufficient[key].append(assumed)
        else:
            self._sufficient[key].append(frozenset(used))
        return used is not None
