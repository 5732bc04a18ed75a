"""Prove invariants for any number of elements and at any time, by induction over steps.

The invariants hold initially, and no action breaks one of them if all of them held before. Each such question is an
*obligation*, which Z3 checks separately:

- *proved*;
- *refuted*: there is a state in which all invariants hold, and a step from it that breaks one. Perhaps no run reaches
  that state; then an invariant that excludes it is missing, and the :class:`Counterexample` shows which;
- *unknown*: Z3 gave up, and with few elements there is no counterexample. Increase the timeout, or rephrase the
  invariant: quantifiers in front, and ``every`` rather than ``some``.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum
from functools import cache, cached_property
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection, wait
from threading import Thread
from time import perf_counter
from typing import TypeAlias

import z3

from model_check.language.expr import Domain, Expr, Ref
from model_check.language.model import Action, Model
from model_check.proof.counterexample import Counterexample, CounterexampleBuilder, render
from model_check.proof.smt import Change, SmtEncoder, Term, type_invariants

QUICK_TIMEOUT_S = 1.0
"""Most true obligations are proved in milliseconds. After this time, a small counterexample is searched for first."""
QUICK_RLIMIT = 300_000
"""The same limit in Z3's resource units, which do not depend on the machine or its load: most proofs take less than ten
thousand.
"""
SMALL_DOMAIN_SIZE = 3
"""Elements per domain, at most, in the search for counterexamples."""


class ProofVerdict(StrEnum):
    PROVED = "proved"
    REFUTED = "refuted"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Obligation:
    """The claim that a step preserves an invariant, and the result of its proof."""

    step: int
    """Index into :attr:`Prover.steps`. ``action`` is the step's name, or "" for the initial state; ``row`` is its
    row."""
    action: str
    row: str
    invariant: str
    verdict: ProofVerdict
    seconds: float
    used: tuple[str, ...] = ()
    """The invariants from which it follows, if proved."""
    reason: str = ""
    """Why there is no result, if it is neither proved nor refuted."""
    counterexample: Counterexample | None = None
    is_cached: bool = False

    def __str__(self) -> str:
        line = f"{self.action or 'initial state'} preserves {self.invariant}: {self.verdict} ({self.seconds:.2f} s)"
        if self.counterexample:
            return f"{line}\n{render(self.counterexample)}"
        if self.reason:
            return f"{line}: {self.reason}; no counterexample with up to {SMALL_DOMAIN_SIZE} elements per domain"
        return line


SolverAnswer: TypeAlias = tuple[ProofVerdict, tuple[str, ...], str]
"""A verdict, the invariants that were used, and a reason."""


class Prover:
    """The obligations of a model. ``invariants`` are formulas over ``model.state()``; each proof may use all of
    them."""

    def __init__(self, model: Model, invariants: Mapping[str, Expr] | None = None, timeout_s: float = 20) -> None:
        self.model, self.timeout_s = model, timeout_s
        self.invariants = dict(model.invariants if invariants is None else invariants)
        self.type_invariants = type_invariants(model)
        self.steps: tuple[Action | None, ...] = (None, *model.actions)
        """The initial state (None), and all actions."""
        self._useful: dict[str, set[str]] = {}
        self._bounded: dict[tuple[int, ...], _IncrementalSolver] = {}

    @cached_property
    def _unbounded(self) -> _IncrementalSolver:
        return _IncrementalSolver(self)

    def prove(self, actions: Collection[str] = (), invariants: Collection[str] = ()) -> Iterator[Obligation]:
        """Check all obligations, or those of some actions and invariants, yielding each result as soon as it is
        there."""
        for number, action in enumerate(self.steps):
            if not actions or (action.name if action else "") in actions:
                for name in self.affected_invariants(number):
                    if not invariants or name in invariants:
                        yield self.check(number, name)

    def affected_invariants(self, number: int) -> Iterator[str]:
        """Return the invariants that a step could break: those that read something that it writes."""
        action = self.steps[number]
        if action is None:
            yield from self.invariants
            return
        nullable = {update.field.name for update in action.updates if may_be_none(update.value)}
        yield from (name for name, goal in self.invariants.items() if fields_read(goal) & fields_written(action))
        yield from (name for name, goal in self.type_invariants.items() if fields_read(goal) & nullable)

    def check(self, number: int, invariant: str) -> Obligation:
        """Check one obligation. All invariants are assumed to hold before the step."""
        action, goal = self.steps[number], (self.invariants | self.type_invariants)[invariant]
        assumed = list(self.invariants) if action else []
        begin, counterexample = perf_counter(), None
        verdict, used, reason = self._try_quickly(number, invariant, goal, assumed)
        if verdict is not ProofVerdict.PROVED:
            counterexample = self._find_counterexample(number, goal, assumed)
            if counterexample:
                verdict, reason = ProofVerdict.REFUTED, ""
            elif verdict is ProofVerdict.UNKNOWN:
                verdict, used, reason = self._unbounded.ask_fresh_solver(number, goal, assumed, self.timeout_s)
        name, row = (action.name, action.row) if action else ("", "")
        return Obligation(number, name, row, invariant, verdict, perf_counter() - begin, used, reason, counterexample)

    def sufficient_invariants(
        self, number: int, invariant: str, assumed: Collection[str] | None = None
    ) -> Collection[str] | None:
        """Return invariants from which the obligation follows, out of all or of ``assumed``. Return None if it is not
        proved within a limit of work.
        """
        goal = (self.invariants | self.type_invariants)[invariant]
        known = [name for name in self.invariants if number and (assumed is None or name in assumed)]
        verdict, used, _ = self._try_quickly(number, invariant, goal, known, QUICK_RLIMIT)
        return used if verdict is ProofVerdict.PROVED else None

    def step_implies(self, number: int, guard: Expr) -> bool:
        """Return whether it can quickly be proved that the step happens only if ``guard``, over its parameters,
        holds."""
        return self._unbounded.step_implies(number, guard, list(self.invariants), QUICK_RLIMIT // 10)

    def _try_quickly(
        self, number: int, invariant: str, goal: Expr, assumed: list[str], rlimit: int = 0
    ) -> SolverAnswer:
        """Try a proof, first with only those invariants that other steps needed to preserve this one. They often
        suffice, and with fewer assumptions Z3 has less to try.
        """
        timeout_s = self.timeout_s if rlimit else min(QUICK_TIMEOUT_S, self.timeout_s)
        useful = self._useful.setdefault(invariant, {invariant})
        answer = self._unbounded.ask(number, goal, [name for name in assumed if name in useful], timeout_s, rlimit)
        if answer[0] is not ProofVerdict.PROVED:
            answer = self._unbounded.ask(number, goal, assumed, timeout_s, 10 * rlimit)
        useful.update(answer[1])
        return answer

    def _find_counterexample(self, number: int, goal: Expr, assumed: list[str]) -> Counterexample | None:
        """Search for a counterexample with few elements, and with as few of each domain as possible."""
        least = {domain: 1 + max(named, default=0) for domain, named in self._unbounded.encoder.domains.items()}

        def fails(sizes: dict[Domain, int]) -> bool:
            return self._bounded_engine(sizes).fails(number, goal, assumed)

        uniform = (
            {domain: max(size, most) for domain, most in least.items()} for size in range(1, SMALL_DOMAIN_SIZE + 1)
        )
        sizes = next(filter(fails, uniform), None)
        if sizes is None:
            return None
        for domain, size in sizes.items():
            smaller = ({**sizes, domain: fewer} for fewer in range(least[domain], size))
            sizes = next(filter(fails, smaller), sizes)
        return self._bounded_engine(sizes).explain(number, goal, assumed)

    def _bounded_engine(self, sizes: dict[Domain, int]) -> _IncrementalSolver:
        key = tuple(sizes.values())
        if key not in self._bounded:
            self._bounded[key] = _IncrementalSolver(self, sizes, self._unbounded.encoder)
        return self._bounded[key]


class _IncrementalSolver:
    """A solver that keeps its assumptions between questions. Each invariant has a flag, so that it can be left out."""

    def __init__(
        self, prover: Prover, sizes: Mapping[Domain, int] | None = None, template: SmtEncoder | None = None
    ) -> None:
        self.encoder, self.steps = SmtEncoder(prover.model, sizes), prover.steps
        self._translated_steps: dict[int, tuple[list[Term], Change]] = {}
        if template is None:  # the axioms cover all symbols that occur, so translate all steps first
            for number in range(len(self.steps)):
                self._translate_step(number)
        else:
            for duration in template.durations:
                self.encoder.duration(duration)
        invariants = {name: self.encoder.term(expr) for name, expr in prover.invariants.items()}
        self.flags = {name: z3.Bool(f"?{name} holds", self.encoder.context) for name in invariants}
        # One solver for all questions is much faster than new ones, and proves as much.
        self.solver = z3.SimpleSolver(ctx=self.encoder.context)
        self.solver.add(*self.encoder.axioms())
        self.solver.add(*(z3.Implies(self.flags[name], term) for name, term in invariants.items()))

    def ask(self, number: int, goal: Expr, assumed: list[str], timeout_s: float, rlimit: int = 0) -> SolverAnswer:
        """Check whether the goal holds after the step. ``rlimit``: at most this many of Z3's resource units, if not
        0."""
        names = {self.flags[name].get_id(): name for name in assumed}
        with self._assume_violation(number, goal) as solver:
            solver.set("timeout", round(1000 * timeout_s))
            solver.set("rlimit", rlimit)
            answer = solver.check(*(self.flags[name] for name in assumed))
            if answer == z3.unsat:
                return ProofVerdict.PROVED, tuple(names[flag.get_id()] for flag in solver.unsat_core()), ""
            return _unproved_answer(solver, answer)

    def ask_fresh_solver(self, number: int, goal: Expr, assumed: list[str], timeout_s: float) -> SolverAnswer:
        """Check the same with a new solver, which uses other, slower tactics."""
        solver = z3.Solver(ctx=self.encoder.context)
        with self._assume_violation(number, goal) as known:
            solver.add(known.assertions())
        solver.add(*(self.flags[name] for name in assumed))
        solver.set("timeout", round(1000 * timeout_s))
        answer = solver.check()
        return (ProofVerdict.PROVED, tuple(assumed), "") if answer == z3.unsat else _unproved_answer(solver, answer)

    def step_implies(self, number: int, guard: Expr, assumed: list[str], rlimit: int) -> bool:
        self.solver.push()
        try:
            self.solver.add(*self._translate_step(number)[0], z3.Not(self.encoder.term(guard)))
            self.solver.set("rlimit", rlimit)
            return bool(self.solver.check(*(self.flags[name] for name in assumed)) == z3.unsat)
        finally:
            self.solver.pop()

    def fails(self, number: int, goal: Expr, assumed: list[str]) -> bool:
        with self._assume_violation(number, goal) as solver:
            return bool(solver.check(*(self.flags[name] for name in assumed)) == z3.sat)

    def explain(self, number: int, goal: Expr, assumed: list[str]) -> Counterexample:
        with self._assume_violation(number, goal) as solver:
            solver.add(*(self.flags[name] for name in assumed))
            return CounterexampleBuilder(self.encoder, solver, self.steps[number]).build(goal)

    @contextmanager
    def _assume_violation(self, number: int, goal: Expr) -> Iterator[z3.Solver]:
        """Assume that the step is taken and that ``goal`` does not hold afterwards."""
        guards, change = self._translate_step(number)
        self.solver.push()
        try:
            self.solver.add(*guards, z3.Not(self.encoder.apply_change(self.encoder.term(goal), change)))
            yield self.solver
        finally:
            self.solver.pop()

    def _translate_step(self, number: int) -> tuple[list[Term], Change]:
        if number not in self._translated_steps:
            action = self.steps[number]
            self._translated_steps[number] = self.encoder.guards(action) if action else [], self.encoder.change(action)
        return self._translated_steps[number]


def _unproved_answer(solver: z3.Solver, answer: z3.CheckSatResult) -> SolverAnswer:
    if answer == z3.sat:
        return ProofVerdict.REFUTED, (), "Z3 found a counterexample"
    return ProofVerdict.UNKNOWN, (), f"Z3 gave up: {solver.reason_unknown()}"


# --------------------------------------------------------------------------------------------------- dependencies


def may_be_none(expr: Expr) -> bool:
    """Return whether the types alone allow a reference to be None."""
    if expr.op == "ite":
        return any(map(may_be_none, expr.args[1:]))
    return isinstance(expr.type, Ref) and expr.type.none


NOW = "now"
"""A pseudo-field for the clock: read by comparisons of points in time, written by the passing of time."""


@cache
def fields_read(expr: Expr) -> frozenset[str]:
    """Return the fields on which a formula depends, and ``NOW``."""
    own = {expr.args[0].name} if expr.op == "get" else {NOW} if expr.op in ("after", "ahead", "passed") else set()
    return frozenset(own.union(*(fields_read(arg) for arg in expr.args if isinstance(arg, Expr))))


def fields_written(action: Action) -> frozenset[str]:
    return frozenset(update.field.name for update in action.updates) | ({NOW} if action.passes_time else set())


# ------------------------------------------------------------------------------------------------- several processes


def prove_all(
    factory: Callable[[], Prover],
    workers: int = 2,
    *,
    only: Mapping[int, Sequence[str]] | None = None,
    until_refuted: bool = False,
    abort: Connection | None = None,
) -> Iterator[Obligation]:
    """Check all obligations, or ``only`` some invariants by step, in several processes. Results come in any order.

    The factory makes a prover in each process, so it must be a function of a module, or a ``partial`` of one. A script
    must call this under ``if __name__ == "__main__"``. When the other end of the pipe ``abort`` is closed, the
    processes exit at once, and BrokenProcessPool is raised.
    """
    ended, running = Pipe(duplex=False)
    pipes = [ended, abort] if abort else [ended]
    with ended, ProcessPoolExecutor(workers, get_context("spawn"), _init_worker, (factory, pipes)) as pool, running:
        due = pool.submit(_list_obligations).result() if only is None else only
        for future in as_completed([pool.submit(_prove_step, *step, until_refuted) for step in due.items()]):
            for obligation in future.result():
                yield obligation
                if until_refuted and obligation.verdict is ProofVerdict.REFUTED:
                    return
        pool.shutdown()


_prover: Callable[[], Prover]
"""In a worker process: returns the prover made by its factory."""


def _init_worker(factory: Callable[[], Prover], pipes: list[Connection]) -> None:
    global _prover  # noqa: PLW0603 - one per worker process
    _prover = cache(factory)
    Thread(target=_exit_when_closed, args=(pipes,), daemon=True).start()


def _exit_when_closed(pipes: list[Connection]) -> None:
    """End this worker process: a pool cannot cancel running calls, and those for broken tables may take minutes."""
    wait(pipes)
    os._exit(0)


def _list_obligations() -> Mapping[int, Sequence[str]]:
    return {number: list(_prover().affected_invariants(number)) for number in range(len(_prover().steps))}


def _prove_step(number: int, invariants: Sequence[str], until_refuted: bool) -> list[Obligation]:
    prover = _prover()
    obligations = []
    for name in invariants:
        obligations.append(prover.check(number, name))
        if until_refuted and obligations[-1].verdict is ProofVerdict.REFUTED:
            break
    return obligations
