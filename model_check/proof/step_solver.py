"""Ask Z3 whether a step can end in a state in which a formula does not hold."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from typing import NamedTuple

import z3

from model_check.language.expr import Domain, Duration, Expr
from model_check.language.model import Action, Model
from model_check.proof.counterexample import Counterexample, CounterexampleBuilder
from model_check.proof.smt import Change, SmtEncoder, Term

QUICK_RLIMIT = 1_000_000
"""The limit of a quick proof in Z3's resource units, which do not depend on the machine or its load. Most proofs take
less than ten thousand."""
QUICK_TIMEOUT_MS = 20_000
"""Ends the rare attempt whose work the first limit does not count, before it takes all memory."""
QUESTIONS_PER_RESET = 25
"""Z3 does not free all memory of a question. A solver that is never reset grows by gigabytes, and becomes slower."""
MBQI_ITERATIONS = 3
"""Candidate models per attempt. Several short attempts succeed more often than a long one."""


class Core(NamedTuple):
    """The assumptions that a proof has used: ids of conjuncts of the step's guard, and names of invariants."""

    guards: frozenset[int]
    invariants: frozenset[str]


class Assumption(NamedTuple):
    """A formula that holds if its flag is set, so that a solver can leave it out, and report whether it was used."""

    flag: Term
    implication: Term


def split_guards(action: Action | None) -> tuple[Expr, ...]:
    """Return the conjuncts of a step's guard. The initial state, None, has none."""
    return _split(action.guards) if action else ()


@cache
def _split(guards: tuple[Expr, ...]) -> tuple[Expr, ...]:
    return tuple(part for guard in guards for part in guard.flatten("and"))


class StepFormulas:
    """The steps and invariants of a model as Z3 terms, which several solvers share.

    ``sizes``: the number of elements of each domain, if it is bounded. Then steps are translated when they are needed,
    so the ``durations`` that occur in them must be given.
    """

    def __init__(
        self,
        model: Model,
        invariants: Mapping[str, Expr],
        sizes: Mapping[Domain, int] | None = None,
        durations: Iterable[Duration] = (),
    ) -> None:
        self.encoder = SmtEncoder(model, sizes)
        self._changes: dict[int, Change] = {}
        self._guards: dict[int, Assumption] = {}
        for action in (None, *model.actions) if sizes is None else ():
            self.get_change(action)
            self.get_guards(action)
        for duration in durations:
            self.encoder.duration(duration)
        self.invariants = {name: self._assume(f"invariant {name}", expr) for name, expr in invariants.items()}
        self.axioms = z3.And(*self.encoder.axioms())  # last, because they cover the symbols that occur

    def _assume(self, name: str, formula: Expr) -> Assumption:
        flag = z3.Bool(f"?{name} holds", self.encoder.context)
        return Assumption(flag, z3.Implies(flag, self.encoder.term(formula)))

    def get_change(self, action: Action | None) -> Change:
        if id(action) not in self._changes:
            self._changes[id(action)] = self.encoder.change(action)
        return self._changes[id(action)]

    def translate_after(self, action: Action | None, formula: Expr) -> Term:
        """Return the condition before a step under which the formula holds after it."""
        return self.encoder.apply_change(self.encoder.term(formula), self.get_change(action))

    def simplify_after(self, action: Action | None, formula: Expr) -> Term:
        """Like :meth:`translate_after`, but without the new values that the formula does not distinguish."""
        term = self.translate_after(action, formula)
        return z3.simplify(term, ite_extra_rules=True, pull_cheap_ite=True)

    def get_guards(self, action: Action | None) -> dict[int, Assumption]:
        """Return the conjuncts of a step's guard by their ids."""
        parts = split_guards(action)
        for part in parts:
            if part.id not in self._guards:
                self._guards[part.id] = self._assume(f"guard {len(self._guards)}", part)
        return {part.id: self._guards[part.id] for part in parts}


class StepSolver:
    """A solver that keeps its invariants between questions, which is much faster than a new one for each.

    It instantiates quantifiers by patterns. With an ``mbqi_seed``, it also does so by a few candidate models (MBQI).
    With ``is_eager``, all terms are matched instead of those of the current case. That is faster with few invariants.
    """

    def __init__(self, formulas: StepFormulas, mbqi_seed: int = 0, *, is_eager: bool = False) -> None:
        self.formulas, self.encoder = formulas, formulas.encoder
        self.loaded: set[str] = set()
        """The invariants that the solver holds."""
        self._solver = z3.SimpleSolver(ctx=self.encoder.context)
        if self.encoder.sizes is None:
            self._solver.set("rlimit", QUICK_RLIMIT, "timeout", QUICK_TIMEOUT_MS)
            self._solver.set("mbqi", mbqi_seed > 0, "mbqi.max_iterations", MBQI_ITERATIONS, "random_seed", mbqi_seed)
        if is_eager:
            self._solver.set("relevancy", 0)
        self._solver.add(formulas.axioms)
        self._questions = 0

    def load(self, invariants: Iterable[str]) -> None:
        for name in invariants:
            if name not in self.loaded:
                self.loaded.add(name)
                self._solver.add(self.formulas.invariants[name].implication)

    def find_core(self, action: Action | None, goal: Expr, assumed: Sequence[str]) -> Core | None:
        """Try a quick proof that the goal holds after the step, if the ``assumed`` invariants hold before it."""
        self._questions += 1
        if self._questions % QUESTIONS_PER_RESET == 0:
            known = self._solver.assertions()
            self._solver.reset()
            self._add(known)
        with self._assume_violation(action, goal, assumed) as flags:
            if self._check(flags.values()) != z3.Z3_L_FALSE:
                return None
            keys = {flag.ast.value: key for key, flag in flags.items()}  # equal terms have the same address
            used = [keys[flag.ast.value] for flag in self._solver.unsat_core()]
        guards = frozenset(key for key in used if isinstance(key, int))
        return Core(guards, frozenset(key for key in used if isinstance(key, str)))

    def check_thoroughly(
        self, action: Action | None, goal: Expr, assumed: Sequence[str], timeout_s: float
    ) -> tuple[z3.CheckSatResult, str]:
        """Search for a violation with a new solver, which uses other, slower tactics. Return the answer, and the reason
        if it is unknown."""
        solver = z3.Solver(ctx=self.encoder.context)
        with self._assume_violation(action, goal, assumed) as flags:
            solver.add(self._solver.assertions(), *flags.values())
        solver.set(timeout=round(1000 * timeout_s))
        return solver.check(), solver.reason_unknown()

    def can_fail(self, action: Action | None, goal: Expr, assumed: Sequence[str]) -> bool:
        """Return whether the goal may be false after the step. The domains must be bounded."""
        with self._assume_violation(action, goal, assumed) as flags:
            return bool(self._check(flags.values()) == z3.Z3_L_TRUE)

    def explain(self, action: Action | None, goal: Expr, assumed: Sequence[str]) -> Counterexample:
        """Return the simplest counterexample of a step that :meth:`can_fail`."""
        with self._assume_violation(action, goal, assumed) as flags:
            self._solver.add(*flags.values())
            return CounterexampleBuilder(self.encoder, self._solver, action).build(goal)

    def _add(self, formulas: Iterable[Term]) -> None:
        """Assert formulas, without the slow conversions of ``Solver.add``."""
        for formula in formulas:
            z3.Z3_solver_assert(self.encoder.context.ref(), self._solver.solver, formula.ast)

    def _check(self, flags: Iterable[Term]) -> int:
        """Check with these flags set. ``Solver.check`` would take longer to convert them than Z3 takes to answer."""
        terms = [flag.ast for flag in flags]
        array = (z3.Ast * len(terms))(*terms)
        return int(z3.Z3_solver_check_assumptions(self.encoder.context.ref(), self._solver.solver, len(terms), array))

    @contextmanager
    def _assume_violation(
        self, action: Action | None, goal: Expr, assumed: Sequence[str]
    ) -> Iterator[dict[int | str, Term]]:
        """Assume that the goal does not hold after the step. Yield the flags of its guards, by id, and of the
        invariants, by name."""
        self.load(assumed)
        guards = self.formulas.get_guards(action)
        violation = z3.Not(self.formulas.translate_after(action, goal))
        self._solver.push()
        try:
            self._add((violation, *self.encoder.not_none(action.params if action else ())))
            self._add(guard.implication for guard in guards.values())
            flags: dict[int | str, Term] = {name: self.formulas.invariants[name].flag for name in assumed}
            flags.update({key: guard.flag for key, guard in guards.items()})
            yield flags
        finally:
            self._solver.pop()
