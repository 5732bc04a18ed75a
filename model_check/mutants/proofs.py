"""Proofs about mutants: that one changes nothing, or that the invariant still holds."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache

import z3

from hacore.protocol.table import Table
from model_check.language.model import Action, Model
from model_check.models.configs import SHUTDOWN_POLICIES
from model_check.models.fields import Dimensions
from model_check.models.properties import SAFETY_PROPERTIES, Property
from model_check.mutants.houdini import InductiveSubset
from model_check.mutants.operators import Mutant
from model_check.mutants.schemata import MutantDelta, MutantModels
from model_check.proof.induction import Prover
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.auxiliary import AUXILIARY_INVARIANTS
from model_check.proof.lint import guard_to_z3
from model_check.proof.theorem import PROOF_CONFIG


def fires_same_rows(table: Table, mutant: Mutant) -> bool:
    """Return whether the same row fires as before, with the same effect, in each case that the table allows."""
    before, after = table.by_id[mutant.row], mutant.table.by_id[mutant.row]
    if replace(after, guard=before.guard) != before:
        return False
    solver = z3.Solver()
    solver.add(*map(guard_to_z3, table.assumptions))
    pairs = zip(table.by_state[before.state], mutant.table.by_state[before.state], strict=True)
    for old, new in pairs:
        differs, others = (
            guard_to_z3(old.guard) != guard_to_z3(new.guard),
            z3.Or(guard_to_z3(old.guard), guard_to_z3(new.guard)),
        )
        if solver.check(differs) == z3.sat:
            return False
        solver.add(z3.Not(others))
    return True


class MutantProver:
    """Proves mutants safe for any number of nodes and services and for all shutdown policies."""

    def __init__(self, tables: Mapping[str, Table]) -> None:
        self._models = MutantModels(PROOF_CONFIG, tables)
        self._default_policy_models = MutantModels(replace(PROOF_CONFIG, policy=SHUTDOWN_POLICIES[0]), tables)
        self._subset = InductiveSubset(prop.name for prop in SAFETY_PROPERTIES)

    def delta(self, mutant: Mutant) -> MutantDelta:
        """Return how a mutant differs, with all events possible. The shutdown policy matters to LRMs only."""
        return (self._models if mutant.table.name == "lrm" else self._default_policy_models).delta(mutant)

    def find_unproved(self, deltas: Iterable[MutantDelta]) -> list[str]:
        """Return for each delta the first invariant that a new action is not proved to preserve, or "" if it is
        safe."""
        deltas = list(deltas)
        actions = {action.identity: action for delta in deltas for action in delta.new}
        prover = self._build_prover(actions.values(), (*SAFETY_PROPERTIES, *INVARIANTS))
        number = {key: at for at, key in enumerate(actions, 1)}

        @cache
        def breaks(key: tuple[object, ...]) -> str:
            at = number[key]
            return next(
                (name for name in prover.affected_invariants(at) if prover.sufficient_invariants(at, name) is None), ""
            )

        return [next(filter(None, (breaks(action.identity) for action in delta.new)), "") for delta in deltas]

    def check_subsets(self, deltas: Iterable[MutantDelta]) -> Iterator[bool]:
        """Return for each delta whether an inductive subset of the invariant, with auxiliary conjuncts, proves it
        safe."""
        deltas = list(deltas)
        original = {action.identity: action for action in self._models.original.actions}
        actions = original | {action.identity: action for delta in deltas for action in delta.new}
        prover = self._build_prover(actions.values(), (*AUXILIARY_INVARIANTS, *SAFETY_PROPERTIES, *INVARIANTS))
        number = {key: at for at, key in enumerate(actions, 1)}
        for delta in deltas:
            steps = (*(action.identity for action in delta.new), *(key for key in original if key not in delta.removed))
            yield bool(self._subset.preserved_by(prover, [number[key] for key in steps]))

    def _build_prover(self, actions: Iterable[Action], properties: Iterable[Property]) -> Prover:
        original = self._models.original
        model, dims = Model(original.name, original.fields.values()), Dimensions.of(PROOF_CONFIG)
        model.actions, model.premises = list(actions), original.premises
        return Prover(model, {prop.name: prop.formula(model.state(), dims) for prop in properties})
