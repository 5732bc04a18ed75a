"""Reuse the proofs of steps that have not changed, so that a changed row costs only the proofs of its own steps.

An obligation depends on its step, the fields, the invariants and the premises, but not on other steps. These are hashed
as formulas, so it does not matter which table or module has produced them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import fields, is_dataclass
from functools import cache
from pathlib import Path

from model_check import language
from model_check.cache import ResultCache, digest, digest_program
from model_check.language.expr import Expr
from model_check.proof import induction, smt
from model_check.proof.induction import Obligation, ProofVerdict, Prover

Proofs = dict[str, dict[str, tuple[str, ...]]]
"""By the hash of a step, and by invariant: the invariants from which the obligation follows."""


class ProvedSteps:
    """The steps of a prover that are known to preserve all invariants."""

    def __init__(self, prover: Prover, results: ResultCache) -> None:
        self._prover, self._results, model = prover, results, prover.model
        program = digest_program([Path(language.__file__).parent, Path(smt.__file__), Path(induction.__file__)])
        theory = (*model.fields.values(), *prover.invariants.items(), *model.premises)
        self._key = digest(program, _digest_value(theory))
        self._digests = [
            _digest_value(step and (step.params, step.guards, step.updates, step.passes_time)) for step in prover.steps
        ]
        self._proofs = results.load(self._key, Proofs) or {}
        self.missing = [number for number in range(len(prover.steps)) if not self._is_proved(number)]
        """The steps that must still be proved."""

    def complete(self, proof: Iterable[Obligation]) -> Iterator[Obligation]:
        """Yield the obligations that are known, and then those of ``proof``, which covers the missing steps."""
        for number in sorted(set(range(len(self._digests))) - set(self.missing)):
            step = self._prover.steps[number]
            name, row = (step.name, step.row) if step else ("", "")
            for invariant in self._prover.affected_invariants(number):
                used = self._proofs[self._digests[number]][invariant]
                yield Obligation(number, name, row, invariant, ProofVerdict.PROVED, 0.0, used, is_cached=True)
        try:
            for obligation in proof if self.missing else ():
                if obligation.verdict is ProofVerdict.PROVED:
                    self._proofs.setdefault(self._digests[obligation.step], {})[obligation.invariant] = obligation.used
                yield obligation
        finally:  # also after an interruption
            if self.missing:
                self._results.store(self._key, self._proofs)

    def _is_proved(self, number: int) -> bool:
        return self._proofs.get(self._digests[number], {}).keys() >= set(self._prover.affected_invariants(number))


def _digest_value(value: object) -> str:
    if isinstance(value, Expr):
        return _digest_expr(value)
    if isinstance(value, tuple):
        return digest(*map(_digest_value, value))
    if is_dataclass(value):
        return digest(type(value).__name__, *(_digest_value(getattr(value, field.name)) for field in fields(value)))
    return repr(value)


@cache
def _digest_expr(expr: Expr) -> str:
    parts = (_digest_expr(arg) if isinstance(arg, Expr) else arg for arg in expr.args)
    return digest(expr.op, expr.type, *parts)
