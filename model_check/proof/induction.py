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

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cache, cached_property
from multiprocessing import Pipe, get_context
from multiprocessing.connection import Connection
from time import perf_counter

import z3

from model_check.background import run_in_background
from model_check.language.expr import NOW, Domain, Expr, Ref, fields_read
from model_check.language.model import Action, Model
from model_check.proof.counterexample import Counterexample, render
from model_check.proof.smt import Term, type_invariants
from model_check.proof.step_solver import Core, StepFormulas, StepSolver, split_guards

SMALL_DOMAIN_SIZE = 3
"""Elements per domain, at most, in the search for counterexamples."""
QUICK_DOMAIN_SIZE = 2
"""The same for a search that only saves the attempt of a proof."""
MBQI_SEEDS = range(1, 13)
"""One for each attempt with model-based instantiation, whose success is a matter of chance."""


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
    unused_guards: tuple[int, ...] = field(default=(), compare=False)
    """The positions of those conjuncts of the step's guard that the proof has not needed."""

    @property
    def claim(self) -> str:
        step = self.action or "initial state"
        return f"{step} preserves {self.invariant}"

    def __str__(self) -> str:
        line = f"{self.claim}: {self.verdict} ({self.seconds:.2f} s)"
        if self.counterexample:
            return f"{line}\n{render(self.counterexample)}"
        if self.reason:
            return f"{line}: {self.reason}; no counterexample with up to {SMALL_DOMAIN_SIZE} elements per domain"
        return line


class Prover:
    """The obligations of a model. ``invariants`` are formulas over ``model.state()``; each proof may use all of
    them."""

    def __init__(self, model: Model, invariants: Mapping[str, Expr] | None = None, timeout_s: float = 20) -> None:
        self.model, self.timeout_s = model, timeout_s
        self.invariants = dict(model.invariants if invariants is None else invariants)
        self.type_invariants = type_invariants(model)
        self.goals = self.invariants | self.type_invariants
        self.steps: tuple[Action | None, ...] = (None, *model.actions)
        """The initial state (None), and all actions."""
        self._cores: dict[tuple[object, ...], list[Core]] = defaultdict(list)
        self._claims: dict[tuple[object, ...], Term] = {}
        """The goals after steps. They are kept, because Z3 reuses the id of a term that was freed."""
        self._focused: dict[str, StepSolver] = {}
        self._bounded: dict[tuple[int, ...], StepSolver] = {}

    @cached_property
    def _unbounded(self) -> StepSolver:
        return StepSolver(StepFormulas(self.model, self.invariants))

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
        written = {update.field.name for update in action.updates} | ({NOW} if action.passes_time else set())
        nullable = {update.field.name for update in action.updates if may_be_none(update.value)}
        yield from (name for name, goal in self.invariants.items() if fields_read(goal) & written)
        yield from (name for name, goal in self.type_invariants.items() if fields_read(goal) & nullable)

    def list_obligations(self) -> dict[str, list[int]]:
        """Return for each invariant the steps that could break it."""
        steps = defaultdict(list)
        for number in range(len(self.steps)):
            for name in self.affected_invariants(number):
                steps[name].append(number)
        return dict(steps)

    def check(self, number: int, invariant: str) -> Obligation:
        """Check one obligation. All invariants are assumed to hold before the step."""
        action, goal = self.steps[number], self.goals[invariant]
        assumed = tuple(self.invariants) if action else ()
        begin, verdict, reason, counterexample = perf_counter(), ProofVerdict.PROVED, "", None
        core = self._find_sufficient_core(number, invariant)
        used = core and tuple(sorted(core.invariants))
        unused = tuple(at for at, part in enumerate(split_guards(action)) if core and part.id not in core.guards)
        if used is None and (counterexample := self._find_counterexample(action, goal, assumed)):
            verdict = ProofVerdict.REFUTED
        elif used is None:
            answer, why = self._unbounded.check_thoroughly(action, goal, assumed, self.timeout_s)
            if answer == z3.unsat:
                used = assumed
            elif answer == z3.sat:
                verdict, reason = ProofVerdict.REFUTED, "Z3 found a counterexample"
            else:
                verdict, reason = ProofVerdict.UNKNOWN, f"Z3 gave up: {why}"
        name, row = (action.name, action.row) if action else ("", "")
        seconds = perf_counter() - begin
        return Obligation(
            number, name, row, invariant, verdict, seconds, used or (), reason, counterexample, unused_guards=unused
        )

    def sufficient_invariants(
        self, number: int, invariant: str, assumed: Collection[str] | None = None
    ) -> tuple[str, ...] | None:
        """Return invariants from which the obligation follows, out of all or of ``assumed``. Return None if it is not
        proved within a limit of work.
        """
        core = self._find_sufficient_core(number, invariant, assumed)
        return core and tuple(sorted(core.invariants))

    def _find_sufficient_core(self, number: int, invariant: str, assumed: Collection[str] | None = None) -> Core | None:
        """Return the invariants and guards from which the obligation follows.

        Steps often differ only in guards and updates that do not matter to an invariant. So four fifths of the
        obligations follow from the proof of another one.
        """
        action = self.steps[number]
        known = [name for name in self.invariants if action and (assumed is None or name in assumed)]
        cores = self._cores[invariant, self._identify_claim(action, self.goals[invariant])]
        guards = {guard.id for guard in split_guards(action)}
        core = next((core for core in cores if core.guards <= guards and core.invariants.issubset(known)), None)
        if core is None and (core := self._find_core(action, invariant, known)):
            cores.append(core)
        return core

    def _identify_claim(self, action: Action | None, goal: Expr) -> tuple[object, ...]:
        """Return a value that is equal for steps with the same parameters, after which the goal is the same formula."""
        effect = goal.id, identify_effect(action, goal)
        if effect not in self._claims:
            self._claims[effect] = self._unbounded.formulas.simplify_after(action, goal)
        return *(param.id for param in (action.params if action else ())), self._claims[effect].get_id()

    def _find_core(self, action: Action | None, invariant: str, assumed: Sequence[str]) -> Core | None:
        """Try a proof, first with only those invariants that other steps needed to preserve this one. They almost
        always suffice, and a solver that holds no others is several times faster. A few proofs need model-based
        instantiation, which is slow to fail, so that is tried last and only without a small counterexample.
        """
        if invariant not in self._focused:
            self._focused[invariant] = StepSolver(self._unbounded.formulas, is_eager=True)
        focused, goal = self._focused[invariant], self.goals[invariant]
        useful = [name for name in assumed if name == invariant or name in focused.loaded]
        core = focused.find_core(action, goal, useful) or self._unbounded.find_core(action, goal, assumed)
        if core is None and self._find_failing_sizes(action, goal, assumed, QUICK_DOMAIN_SIZE) is None:
            attempts = (StepSolver(focused.formulas, seed).find_core(action, goal, assumed) for seed in MBQI_SEEDS)
            core = next(filter(None, attempts), None)
        focused.load(sorted(core.invariants) if core else ())
        return core

    def _find_counterexample(self, action: Action | None, goal: Expr, assumed: Sequence[str]) -> Counterexample | None:
        """Search for a counterexample with few elements, and with as few of each domain as possible."""
        sizes = self._find_failing_sizes(action, goal, assumed, SMALL_DOMAIN_SIZE)
        if sizes is None:
            return None
        for domain, least in self._least_sizes.items():
            smaller = ({**sizes, domain: fewer} for fewer in range(least, sizes[domain]))
            failing = (its for its in smaller if self._get_bounded_solver(its).can_fail(action, goal, assumed))
            sizes = next(failing, sizes)
        return self._get_bounded_solver(sizes).explain(action, goal, assumed)

    def _find_failing_sizes(
        self, action: Action | None, goal: Expr, assumed: Sequence[str], max_size: int
    ) -> dict[Domain, int] | None:
        """Return sizes of the domains, all alike as far as possible, with which there is a counterexample."""
        for size in range(1, max_size + 1):
            sizes = {domain: max(size, least) for domain, least in self._least_sizes.items()}
            if self._get_bounded_solver(sizes).can_fail(action, goal, assumed):
                return sizes
        return None

    @cached_property
    def _least_sizes(self) -> dict[Domain, int]:
        """For each domain, enough elements for those that the model refers to by number."""
        return {domain: 1 + max(named, default=0) for domain, named in self._unbounded.encoder.domains.items()}

    def _get_bounded_solver(self, sizes: dict[Domain, int]) -> StepSolver:
        key = tuple(sizes.values())
        if key not in self._bounded:
            durations = self._unbounded.encoder.durations
            self._bounded[key] = StepSolver(StepFormulas(self.model, self.invariants, sizes, durations))
        return self._bounded[key]


# --------------------------------------------------------------------------------------------------- dependencies


def may_be_none(expr: Expr) -> bool:
    """Return whether the types alone allow a reference to be None."""
    if expr.op == "ite":
        return any(map(may_be_none, expr.args[1:]))
    return isinstance(expr.type, Ref) and expr.type.none


def identify_effect(action: Action | None, goal: Expr) -> tuple[object, ...]:
    """Return a value that is equal for steps that change the fields of a goal alike."""
    if action is None:
        return ()
    updates = (update for update in action.updates if update.field.name in fields_read(goal))
    return action.passes_time, *updates


# ------------------------------------------------------------------------------------------------- several processes


def prove_all(
    factory: Callable[[], Prover],
    workers: int = 2,
    *,
    only: Mapping[str, Sequence[int]] | None = None,
    until_refuted: bool = False,
    abort: Connection | None = None,
) -> Iterator[Obligation]:
    """Check all obligations, or ``only`` some steps by invariant, in several processes. Results come in any order.

    The factory makes a prover in each process, so it must be a function of a module, or a ``partial`` of one. A script
    must call this under ``if __name__ == "__main__"``. When the other end of the pipe ``abort`` is closed, the
    processes exit at once, and BrokenProcessPool is raised.
    """
    ended, running = Pipe(duplex=False)
    pipes = [ended, abort] if abort else [ended]
    with ended, ProcessPoolExecutor(workers, get_context("spawn"), _init_worker, (factory, pipes)) as pool, running:
        due = pool.submit(_list_obligations).result() if only is None else only
        for future in as_completed([pool.submit(_prove_invariant, *its, until_refuted) for its in due.items()]):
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
    run_in_background(pipes)


def _list_obligations() -> Mapping[str, Sequence[int]]:
    return _prover().list_obligations()


def _prove_invariant(name: str, steps: Sequence[int], until_refuted: bool) -> list[Obligation]:
    proof = (_prover().check(number, name) for number in steps)
    return list(end_when_refuted(proof) if until_refuted else proof)


def end_when_refuted(proof: Iterator[Obligation]) -> Iterator[Obligation]:
    """Yield the obligations up to and including the first one that is refuted."""
    for obligation in proof:
        yield obligation
        if obligation.verdict is ProofVerdict.REFUTED:
            return
