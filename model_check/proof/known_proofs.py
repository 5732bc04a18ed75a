"""Reuse each proof whose hypotheses still hold, so that a changed row costs only the proofs that rest on the change.

A proof shows that the effect of a step keeps a goal. It is stored with its *hypotheses*, and holds in each model that
has all of them, whichever other fields, steps and invariants that model has. The hypotheses are:

- the invariants and the conjuncts of the step's guard that the solver has used;
- for the initial state, the initial values of the fields that the goal reads;
- the model's premises, and the elements that it names by number, because these must exist;
- the exact values of each enumeration that the proof may have exhausted.

An enumeration is not exhausted if the proof's formulas compare its terms only with constants, and leave a value
unnamed. That value then stands for any new one: replacing each new value by it changes no comparison, so a
counterexample with new values would give one without them.

All of these are hashed as formulas, so it does not matter which table or module has produced them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

from model_check import language
from model_check.cache import ResultCache, digest, digest_program
from model_check.language.expr import Enum, Expr, Ref, constant, fields_read, value_of
from model_check.language.model import Action, Field
from model_check.proof import formula_digest, induction, smt, step_solver
from model_check.proof.formula_digest import digest_effect, digest_formula, digest_steps
from model_check.proof.induction import Obligation, ProofVerdict, Prover
from model_check.proof.step_solver import split_guards

Proofs = dict[str, dict[str, list[tuple[str, ...]]]]
"""By effect and goal: the hypotheses of each proof. All three are hashes."""
MAX_OBLIGATIONS_IN_ONE_PROCESS = 600
"""The size of the largest proof that starts no further processes, which would take longer than they save."""


class KnownProofs:
    """The obligations of a prover that were proved in earlier runs."""

    def __init__(self, prover: Prover, results: ResultCache) -> None:
        self._prover, self._results = prover, results
        self._key = _make_key(prover.model.name)
        self._proofs = results.load(self._key, Proofs) or {}
        self._effects = [digest_effect(step) for step in prover.steps]
        self._goals = {name: digest_formula(goal) for name, goal in prover.goals.items()}
        fields = prover.model.fields.values()
        self._enums = {field.type: digest(field.type) for field in fields if isinstance(field.type, Enum)}
        self._axioms = [*map(digest, prover.model.premises), *sorted(map(digest_formula, self._list_elements()))]
        self._known: list[Obligation] = []
        self.missing: dict[str, list[int]] = {}
        """By invariant: the steps whose obligations must still be proved."""
        self._look_up()

    def _list_elements(self) -> set[Expr]:
        """Return the elements that the model names by number. Each domain has the first one in any case."""
        prover = self._prover
        formulas = [*prover.goals.values(), *map(_get_initial_value, prover.model.fields.values())]
        for step in prover.model.actions:
            formulas += [step.guard, *_list_written(step)]
        named = frozenset[Expr]().union(*map(_list_constants, formulas))
        return {value for value in named if isinstance(value.type, Ref) and 0 < value.args[0] < value.domain.size}

    def _look_up(self) -> None:
        prover = self._prover
        names = {self._goals[name]: name for name in prover.invariants}
        shared = {*self._axioms, *self._enums.values()}
        for number, step in enumerate(prover.steps):
            if step:
                holding = shared.union(names, map(digest_formula, split_guards(step)))
            else:
                holding = shared.union(map(_digest_initial_value, prover.model.fields.values()))
            proofs = self._proofs.get(self._effects[number], {})
            about = (number, step.name, step.row) if step else (number, "", "")
            for name in prover.affected_invariants(number):
                hypotheses = next(filter(holding.issuperset, proofs.get(self._goals[name], ())), None)
                if hypotheses is None:
                    self.missing.setdefault(name, []).append(number)
                else:
                    used = tuple(filter(None, map(names.get, hypotheses)))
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
        proved = []
        try:
            for found in proof:
                if found.verdict is ProofVerdict.PROVED:
                    proved.append(found)
                yield found
        finally:  # also after an interruption
            self._store(proved)

    def _store(self, proved: list[Obligation]) -> None:
        if not proved or not self._results.is_enabled:
            return
        for found in proved:
            by_goal = self._proofs.setdefault(self._effects[found.step], {})
            proofs = by_goal.setdefault(self._goals[found.invariant], [])
            hypotheses = self._list_hypotheses(found)
            if hypotheses not in proofs:
                proofs.append(hypotheses)
        self._results.store(self._key, self._proofs)

    def _list_hypotheses(self, found: Obligation) -> tuple[str, ...]:
        prover = self._prover
        step, goal = prover.steps[found.step], prover.goals[found.invariant]
        assumed = [prover.invariants[name] for name in found.used]
        assumed += [part for at, part in enumerate(split_guards(step)) if at not in found.unused_guards]
        hypotheses = [*map(digest_formula, assumed), *self._axioms]
        if step:
            written = _list_written(step)
        else:
            read = [prover.model.fields[name] for name in sorted(fields_read(goal) & prover.model.fields.keys())]
            hypotheses += map(_digest_initial_value, read)
            written = [*map(_get_initial_value, read)]
        named = frozenset[Expr]().union(*map(_list_constants, (goal, *assumed, *written)))
        return *hypotheses, *(exact for enum, exact in self._enums.items() if _list_values(enum) <= named)


def has_known_proofs(model_name: str, results: ResultCache) -> bool:
    """Return whether any obligation of a model with this name was proved before."""
    return results.has(_make_key(model_name))


def digest_obligations(prover: Prover) -> str:
    """Return a hash of all that a prover must prove."""
    return digest(digest_steps(prover.model), sorted(map(digest_formula, prover.goals.values())))


def _make_key(model_name: str) -> str:
    modules = (Path(str(module.__file__)) for module in (formula_digest, induction, smt, step_solver))
    return digest(digest_program([Path(language.__file__).parent, Path(__file__), *modules]), model_name)


def _get_initial_value(field: Field) -> Expr:
    return constant(field.initial_number, field.type)


def _digest_initial_value(field: Field) -> str:
    return digest(field.name, value_of(field.type, field.initial_number), field.chosen)


def _list_written(step: Action) -> list[Expr]:
    """Return the values that a step writes, and the indices at which it does."""
    return [part for update in step.updates for part in (update.value, *update.index)]


@cache
def _list_values(enum: Enum) -> frozenset[Expr]:
    return frozenset(constant(number, enum) for number in range(enum.size))


@cache
def _list_constants(expr: Expr) -> frozenset[Expr]:
    """Return the values of enumerations and the elements that an expression tells apart from all others."""
    if expr.op == "const":
        return frozenset([expr] if isinstance(expr.type, Enum | Ref) else [])
    named = frozenset[Expr]().union(*map(_list_constants, expr.parts))
    if expr.op == "equal" and isinstance(expr.args[0].type, Enum) and all(side.op != "const" for side in expr.args):
        return named | _list_values(expr.args[0].type)
    return named
