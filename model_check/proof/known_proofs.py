"""Reuse the proofs of obligations that have not changed, so that a changed row costs only its own proofs.

A proof depends on its step, its goal, the invariants that it has used, and the model's fields and premises. These are
hashed as formulas, so it does not matter which table or module has produced them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from model_check import language
from model_check.cache import ResultCache, digest, digest_program
from model_check.proof import formula_digest, induction, smt, step_solver
from model_check.proof.formula_digest import digest_formulas, digest_step
from model_check.proof.induction import Obligation, ProofVerdict, Prover

Proofs = dict[str, dict[str, tuple[str, ...]]]
"""By step and goal: the invariants from which the obligation follows. All three are hashes."""
MAX_OBLIGATIONS_IN_ONE_PROCESS = 600
"""The size of the largest proof that starts no further processes, which would take longer than they save."""


class KnownProofs:
    """The obligations of a prover that were proved in earlier runs."""

    def __init__(self, prover: Prover, results: ResultCache) -> None:
        modules = (Path(str(module.__file__)) for module in (formula_digest, induction, smt, step_solver))
        program = digest_program([Path(language.__file__).parent, *modules])
        self._key = digest(program, digest_formulas((*prover.model.fields.values(), *prover.model.premises)))
        self._results, self._proofs = results, results.load(self._key, Proofs) or {}
        self._prover = prover
        self._steps = [digest_step(step) for step in prover.steps]
        self._goals = {name: digest_formulas(goal) for name, goal in prover.goals.items()}
        self._known: list[Obligation] = []
        self.missing: dict[str, list[int]] = {}
        """By invariant: the steps whose obligations must still be proved."""
        names = {self._goals[name]: name for name in prover.invariants}
        for number, step in enumerate(prover.steps):
            proofs = self._proofs.setdefault(self._steps[number], {})
            about = (number, step.name, step.row) if step else (number, "", "")
            for name in prover.affected_invariants(number):
                used = proofs.get(self._goals[name])
                if used is None or not all(goal in names for goal in used):
                    self.missing.setdefault(name, []).append(number)
                else:
                    used = tuple(names[goal] for goal in used)
                    self._known.append(Obligation(*about, name, ProofVerdict.PROVED, 0.0, used, is_cached=True))

    @property
    def are_few_missing(self) -> bool:
        return sum(map(len, self.missing.values())) <= MAX_OBLIGATIONS_IN_ONE_PROCESS

    def prove_missing(self) -> Iterator[Obligation]:
        """Check the missing obligations in this process."""
        return (self._prover.check(number, name) for name, steps in self.missing.items() for number in steps)

    def complete(self, proof: Iterable[Obligation]) -> Iterator[Obligation]:
        """Yield the known obligations, and then those of ``proof``, which covers the missing ones."""
        yield from self._known
        if not self.missing:
            return
        try:
            for found in proof:
                if found.verdict is ProofVerdict.PROVED:
                    used = tuple(self._goals[name] for name in found.used)
                    self._proofs[self._steps[found.step]][self._goals[found.invariant]] = used
                yield found
        finally:  # also after an interruption
            self._results.store(self._key, self._proofs)
