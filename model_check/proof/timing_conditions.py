"""For exactly which durations does a weakened protocol run one service on two nodes?

:mod:`model_check.proof.symbolic_run` collects the constraints of a run. Quantifier elimination reduces them to a
condition on the durations (:func:`timing_condition`). :func:`find_example` chooses one run with numbers, with each step
as early as possible.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import cache
from itertools import chain
from typing import TypeAlias

import z3
from z3 import RealVal
from z3.z3util import get_vars

from hacore.core.protocol.durations import Timing
from model_check.language.model import Premise
from model_check.models import build_cluster_model
from model_check.models.weakened_protocols import WeakenedProtocol
from model_check.proof.symbolic_run import SymbolicRun, SymbolicStep, Value
from model_check.proof.synthesise import to_fraction

ALWAYS, IMPOSSIBLE = "always", "impossible"
DEFAULT_TIMING = Timing()
PREFERRED_DURATIONS = {
    name: to_fraction(getattr(DEFAULT_TIMING, name)) for name in ("watchdog_s", "reset_s", "lock_ttl_s", "reboot_s")
}
PREFERRED_DURATIONS |= {f"manager_{name}": PREFERRED_DURATIONS[name] for name in ("watchdog_s", "lock_ttl_s")}
PREFERRED_DURATIONS |= {
    "pause_s": to_fraction(DEFAULT_TIMING.round_s),
    "write_delay_s": to_fraction(DEFAULT_TIMING.call_timeout_s),
}
"""Examples use hacore's default durations if possible. Sums list durations in this order."""
MIN_DIFFERENCE = Fraction(1, 100)
"""Minimum difference in seconds where an example needs one duration to exceed another."""
DurationSum: TypeAlias = Mapping[str, Fraction]
"""A linear expression: the factor of each duration."""


# --------------------------------------------------------------------------------------------------------- conditions


def timing_condition(run: SymbolicRun, premises: Iterable[Premise] = ()) -> str:
    """Return the exact condition on durations under which the run is possible, without what the premises imply."""
    if run.impossible_step:
        return IMPOSSIBLE
    known = [*(length > 0 for length in run.durations.values()), *(_premise_term(run, premise) for premise in premises)]
    goal = z3.Goal()
    goal.add(z3.Exists([step.time for step in run.steps], z3.And(*run.constraints, *known)))
    reduced = z3.Then("simplify", "qe2", "simplify", "ctx-solver-simplify")(goal).as_expr()
    cases = reduced.children() if z3.is_or(reduced) else [reduced]
    return " or ".join(dict.fromkeys(_format_condition(case, known) for case in cases))


def _premise_term(run: SymbolicRun, premise: Premise) -> Value:
    longer, shorter = (z3.Sum(*map(run.duration_symbol, side)) for side in (premise.longer, premise.shorter))
    return longer >= shorter


def _format_condition(case: Value, known: Sequence[Value]) -> str:
    """Format a conjunction without the parts that follow from its other parts or from what is known."""
    parts = case.children() if z3.is_and(case) else [case]
    if _is_implied(z3.BoolVal(False), [*parts, *known]):
        return IMPOSSIBLE
    for part in tuple(parts):
        others = [other for other in parts if other is not part]
        if _is_implied(part, [*others, *known]):
            parts = others
    return " & ".join(sorted(map(_format_inequality, parts))) or ALWAYS


def _is_implied(part: Value, others: Sequence[Value]) -> bool:
    return _solve([*others, z3.Not(part)]) is None


def _format_inequality(part: Value) -> str:
    """Format an inequality of two sums of durations, the smaller one first."""
    strict = z3.is_not(part)
    left, right = (part.arg(0) if strict else part).children()
    if z3.is_ge(part.arg(0) if strict else part) != strict:
        left, right = right, left  # not (a >= b) is a < b, and a >= b is b <= a; not (a <= b) is b < a
    difference = _parse_sum(right - left)
    sides = (
        {name: -factor for name, factor in difference.items() if factor < 0},
        {name: factor for name, factor in difference.items() if factor > 0},
    )
    return f" {'<' if strict else '<='} ".join(map(_format_sum, sides))


def _parse_sum(term: Value) -> DurationSum:
    """Return the factor of each duration in a linear term. Raises ValueError if the term has a constant part."""
    symbols = get_vars(term)

    def evaluate(one: Value) -> Fraction:
        """Return the term's value if this duration is 1, and all others are 0."""
        values = [(symbol, RealVal(1 if symbol is one else 0)) for symbol in symbols]
        return to_fraction(z3.simplify(z3.substitute(term, *values)))

    if evaluate(None):
        raise ValueError(f"{term} is not a sum of durations")
    return {str(symbol): evaluate(symbol) for symbol in symbols}


def _format_sum(total: DurationSum) -> str:
    order = [*PREFERRED_DURATIONS, *sorted(set(total) - set(PREFERRED_DURATIONS))]
    named = ((name, total[name]) for name in order if name in total)
    return " + ".join(name if factor == 1 else f"{factor} * {name}" for name, factor in named) or "0"


# ------------------------------------------------------------------------------------------------------------ example


@dataclass(frozen=True)
class TimedStep:
    """A step with its time, and the fields that it changed: old and new value."""

    at_s: Fraction
    line: str
    changes: Mapping[str, tuple[str, str]]


@dataclass(frozen=True)
class ExampleRun:
    """A run with concrete durations and times."""

    durations: Mapping[str, Fraction]
    steps: tuple[TimedStep, ...]


def find_example(run: SymbolicRun) -> ExampleRun:
    """Return one example of a possible run, with preferred durations and each step as early as possible."""
    known = [*run.constraints, *(length > 0 for length in run.durations.values())]
    for duration, length in run.durations.items():
        known.append(length == RealVal(_find_nearest(known, length, PREFERRED_DURATIONS[duration.name])))
    for step in run.steps:
        known.append(step.time == RealVal(_find_nearest(known, step.time, Fraction())))
    model = _solve(known)
    assert model is not None
    lengths = {duration.name: to_fraction(model.eval(length)) for duration, length in run.durations.items()}
    return ExampleRun(
        dict(sorted(lengths.items(), key=lambda pair: list(PREFERRED_DURATIONS).index(pair[0]))),
        tuple(_timed_step(model, step) for step in run.steps),
    )


def _find_nearest(known: Sequence[Value], term: Value, preferred: Fraction) -> Fraction:
    """Return the possible value nearest to the preferred one; if there is only a limit, a value close to it."""
    distance, optimize = z3.Real("distance"), z3.Optimize()
    optimize.add(*known, distance >= term - RealVal(preferred), distance >= RealVal(preferred) - term)
    bound = optimize.minimize(distance)
    assert optimize.check() == z3.sat, "the run is not possible"
    _, minimum, epsilon = map(to_fraction, optimize.lower_values(bound))
    away = minimum + MIN_DIFFERENCE if epsilon else minimum
    near = (
        value for value in (preferred + away, preferred - away) if _solve([*known, term == RealVal(value)]) is not None
    )
    return next(near, to_fraction(optimize.model().eval(term)))


def _solve(known: Sequence[Value]) -> Value:
    solver = z3.Solver()
    solver.add(*known)
    return None if solver.check() == z3.unsat else solver.model()


def _timed_step(model: Value, step: SymbolicStep) -> TimedStep:
    def format_value(value: Value) -> str:
        return format_seconds(to_fraction(model.eval(value))) if z3.is_expr(value) else str(value)

    changes = {name: (format_value(old), format_value(new)) for name, (old, new) in step.changes.items()}
    return TimedStep(
        to_fraction(model.eval(step.time)),
        step.line,
        {name: both for name, both in changes.items() if both[0] != both[1]},
    )


def format_seconds(number: Fraction) -> str:
    return f"{float(number):.2f}"


# -------------------------------------------------------------------------------------------------------- explanation


@dataclass(frozen=True)
class Explanation:
    """When a weakened protocol fails, with an example."""

    protocol: WeakenedProtocol
    condition: str
    """The durations for which its script is a possible run."""
    condition_if_safe: str
    """The same condition, given that the safety inequality holds."""
    on_own_tables: str
    """The result of the same script with hacore's own tables: the impossible step, or a condition."""
    example: ExampleRun | None

    @property
    def is_expected(self) -> bool:
        return self.condition == self.protocol.possible_if


def explain(protocol: WeakenedProtocol, with_example: bool = True) -> Explanation:
    """Run the script of a weakened protocol. Raises LookupError if it does not end in the expected violation."""
    model = protocol.with_time().model()
    run, single = SymbolicRun(model, protocol.script), model.invariants["SingleOwner"] & model.invariants["NoLateWrite"]
    if not run.impossible_step and (run.holds(single) or not _breaks_its_property(protocol, run)):
        raise LookupError(f"the script of {protocol.name} does not break {protocol.broken_property} with two writers")
    condition = timing_condition(run)
    example = find_example(run) if with_example and condition != IMPOSSIBLE else None
    return Explanation(protocol, condition, timing_condition(run, model.premises), _on_own_tables(protocol), example)


def _breaks_its_property(protocol: WeakenedProtocol, run: SymbolicRun) -> bool:
    """Whether the property fails after some step. One about recovery holds again once the recovery is over."""
    model, lines = run.model, protocol.script
    shorter = (SymbolicRun(model, lines[:length]) for length in reversed(range(len(lines))))
    return not all(it.holds(model.invariants[protocol.broken_property]) for it in chain([run], shorter))


_build_own_model = cache(build_cluster_model)


def _on_own_tables(protocol: WeakenedProtocol) -> str:
    own = _build_own_model(protocol.with_time().config)
    try:
        run = SymbolicRun(own, protocol.script)
    except LookupError as unknown:
        return str(unknown)
    return f"{run.impossible_step}, is impossible" if run.impossible_step else timing_condition(run, own.premises)


SHOWN_FIELDS = (
    "runs",
    "pending_write",
    "armed",
    "reset_at",
    "lock",
    "lock_expiry",
    "mode",
    "state",
    "node_of",
    "acknowledged",
    "node_state",
    "manager_lock_owner",
    "manager_lock_expiry",
)
"""Fields whose changes are printed with a run."""


def render(explanation: Explanation) -> str:
    """Format an explanation: the weakness, its consequence and condition, hacore's safeguard, and an example."""
    protocol = explanation.protocol
    harm = "a write arrives late" if protocol.broken_property == "NoLateWrite" else "two nodes run the service"
    lines = [
        f"{protocol.name}: {protocol.sentence}",
        f"  {harm}: {explanation.condition}{'' if explanation.is_expected else f', expected: {protocol.possible_if}'}",
        f"  if lock_ttl_s >= watchdog_s + reset_s: {explanation.condition_if_safe}",
        f"  hacore {protocol.safeguard}",
        f"  the same steps with hacore's own tables: {explanation.on_own_tables}",
    ]
    if explanation.example:
        lengths = (f"{name} = {float(length):g}" for name, length in explanation.example.durations.items())
        lines += [f"  example with {', '.join(lengths)}:", *map(_format_step, explanation.example.steps)]
    return "\n".join(lines)


def _format_step(step: TimedStep) -> str:
    changes = (
        f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items() if name.split("[")[0] in SHOWN_FIELDS
    )
    return f"    t={format_seconds(step.at_s):>6}  {step.line:<55} {', '.join(changes)}".rstrip()
