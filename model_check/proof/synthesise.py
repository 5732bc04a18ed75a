"""Compute the shortest safe timeouts with Z3, in exact fractions, and show what goes wrong below them.

The requirements are the formulas of :mod:`hacore.core.protocol.durations`, applied to Z3 terms. A model of two clocks
confirms that they are sufficient and necessary. Both clocks may be wrong by at most ``drift``: one determines when the
lock's owner ends its services, the other when another node may take the lock. :func:`find_early_takeover` returns
a run in which the lock is taken too early. Such a run exists exactly when the safety inequality does not hold.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction
from types import SimpleNamespace
from typing import Any

import z3
from z3 import RealVal

from hacore.core.protocol import durations
from hacore.core.protocol.durations import REQUIREMENTS, TimingError

INPUT_SETTINGS = (
    *("outage_s", "round_s", "heartbeat_s", "call_timeout_s", "missed_rounds"),
    *("hardware_s", "long_lead_s", "margin_s", "drift"),
)
"""Settings that are given."""
MINIMISED_SETTINGS = ("watchdog_s", "lock_ttl_s", "offline_s", "offline_delay_s")
"""Settings to minimise."""
FAILOVER_BOUNDS = ("failover_s", "failover_with_master_s")
"""Worst-case failover times that result, also minimised."""
SHORTENING_FACTOR = Fraction(999, 1000)
"""The factor by which the minimum lock lifetime is shortened to show a failure."""


def to_fraction(number: object) -> Fraction:
    """Convert a number, also one of Z3, exactly as written: 0.3 becomes 3/10."""
    return Fraction(str(number))


# ------------------------------------------------------------------------------------------------------ minimum values


@dataclass(frozen=True)
class Synthesis:
    """The minimum timeouts for given settings. One timing reaches all of these minima at once."""

    settings: Mapping[str, Fraction]
    minimum: Mapping[str, Fraction]
    """Values of :data:`MINIMISED_SETTINGS`, including fixed ones, and of :data:`FAILOVER_BOUNDS`."""
    early_takeover: EarlyTakeover
    """A failure that is possible if the lock's lifetime is a thousandth shorter than this watchdog needs."""

    @property
    def reset_s(self) -> Fraction:
        return Fraction(durations.reset_s(SimpleNamespace(**self.settings)))

    @property
    def pause_s(self) -> Fraction:
        """How long an LRM, or its connection to the store, may stall without a watchdog reset."""
        return self.minimum["watchdog_s"] - Fraction(durations.guarded_round_s(SimpleNamespace(**self.settings)))


def synthesise(settings: Mapping[str, object]) -> Synthesis:
    """Return the minimum timeouts for the given settings.

    ``settings`` needs all of :data:`INPUT_SETTINGS`. Those of :data:`MINIMISED_SETTINGS` that it contains, and that are
    not 0, stay fixed. Raises :class:`TimingError` if the fixed values contradict each other.
    """
    given = {name: to_fraction(settings[name]) for name in INPUT_SETTINGS}
    fixed = {name: to_fraction(settings[name]) for name in MINIMISED_SETTINGS if settings.get(name)}
    system = _Requirements(given, fixed)
    system.refuse_contradiction()
    minimum = {name: system.minimise(name) for name in (*MINIMISED_SETTINGS, *FAILOVER_BOUNDS)}
    at_minima = (system.terms[name] == RealVal(value) for name, value in minimum.items())
    assert system.solve(*at_minima) == z3.sat, "the minima cannot be reached together"
    needed = _Requirements(given, {"watchdog_s": minimum["watchdog_s"]}).minimise("lock_ttl_s")
    clocks = minimum["watchdog_s"], Fraction(system.settings.reset_s)
    assert find_early_takeover(*clocks, needed, given["drift"]) is None, "the safety inequality is not sufficient"
    early_takeover = find_early_takeover(*clocks, needed * SHORTENING_FACTOR, given["drift"])
    assert early_takeover is not None, "the safety inequality is not necessary"
    return Synthesis(given, minimum, early_takeover)


class _Requirements:
    """The timing requirements, with numbers for given settings and terms for those to minimise."""

    def __init__(self, given: Mapping[str, Fraction], fixed: Mapping[str, Fraction]) -> None:
        self.terms = {name: z3.Real(name) for name in (*MINIMISED_SETTINGS, *FAILOVER_BOUNDS, "wait_s")}
        settings = self.settings = SimpleNamespace(**given, **{name: self.terms[name] for name in MINIMISED_SETTINGS})
        # Fractions and terms do not mix, so numbers become terms after reset_s has been computed from them.
        settings.reset_s = durations.reset_s(settings)
        terms = SimpleNamespace(
            **{name: value if z3.is_expr(value) else RealVal(value) for name, value in vars(settings).items()}
        )
        wait = self.terms["wait_s"]
        self.required = {text: holds(terms) for text, holds in REQUIREMENTS.items()}
        self.fixed = {f"{name} = {float(value):g}": self.terms[name] == RealVal(value) for name, value in fixed.items()}
        self.constraints = [
            *self.required.values(),
            *self.fixed.values(),
            *(wait >= each for each in durations.failover_waits_s(terms)),
            self.terms["failover_s"] >= durations.failover_s(terms, wait),
            self.terms["failover_with_master_s"] >= durations.failover_with_master_s(terms, wait),
        ]

    def refuse_contradiction(self) -> None:
        solver, named = z3.Solver(), self.required | self.fixed
        for text, formula in named.items():
            solver.assert_and_track(formula, text)
        if solver.check() == z3.unsat:
            texts = [str(text) for text in solver.unsat_core()]
            raise TimingError(f"no timing fulfils all of these: {'; '.join(text for text in named if text in texts)}")

    def minimise(self, name: str) -> Fraction:
        """Return the minimum of a setting, after checking that no smaller value fulfils the requirements."""
        optimize = z3.Optimize()
        optimize.add(*self.constraints)
        optimize.minimize(self.terms[name])
        assert optimize.check() == z3.sat
        found = to_fraction(optimize.model().eval(self.terms[name]))
        assert self.solve(self.terms[name] < RealVal(found)) == z3.unsat, f"there is a smaller {name}"
        return found

    def solve(self, *conditions: Any) -> Any:
        """Return ``sat`` if the requirements allow all these conditions together, ``unsat`` if not, or ``unknown``."""
        return z3.Solver().check(*self.constraints, *conditions)


# ------------------------------------------------------------------------------------------- failures below the minimum


@dataclass(frozen=True)
class EarlyTakeover:
    """A run in which a lock is taken before its owner's services have ended. Times are real time in seconds."""

    lock_ttl_s: Fraction
    sent_s: Fraction
    seen_s: Fraction
    deadline_s: Fraction
    taken_s: Fraction
    ended_s: Fraction

    def moments(self) -> list[tuple[Fraction, str]]:
        """Return the events of the run in order, each with its time."""
        return sorted(
            [
                (self.sent_s, "the owner reads its clock and sends its last renewal"),
                (self.seen_s, "another node sees that renewal and starts to wait"),
                (
                    self.deadline_s,
                    "the watchdog's deadline passes on the owner's clock, which is as slow as drift allows",
                ),
                (
                    self.taken_s,
                    "the lock expires on the other clock, which is as fast as drift allows, and is taken",
                ),
                (self.ended_s, "everything on the owner's node has ended, after its lock was taken"),
            ],
            key=lambda moment: moment[0],
        )


def find_early_takeover(
    watchdog_s: Fraction, reset_s: Fraction, lock_ttl_s: Fraction, drift: Fraction
) -> EarlyTakeover | None:
    """Return the run in which the lock is taken earliest before the services' end, or None if that is impossible."""
    sent, seen, deadline, taken, ended = z3.Reals("sent seen deadline taken ended")
    owner_ends, watched = z3.Reals("owner_ends watched")
    """Elapsed time on the owner's clock, from renewal to the end of its services, and on the other, from seeing the
    renewal to taking the lock."""

    def runs(clock: Any, real: Any) -> list[Any]:
        return [clock >= (1 - RealVal(drift)) * real, clock <= (1 + RealVal(drift)) * real]

    optimize = z3.Optimize()
    optimize.add(
        *(sent == 0, seen >= sent, taken >= seen, deadline >= sent, ended >= deadline),
        *runs(RealVal(watchdog_s), deadline - sent),
        *runs(owner_ends, ended - sent),
        *runs(owner_ends - RealVal(watchdog_s), ended - deadline),
        *runs(watched, taken - seen),
        owner_ends <= RealVal(watchdog_s + reset_s),
        watched >= RealVal(lock_ttl_s),
        taken < ended,
    )
    optimize.maximize(ended - taken)
    if optimize.check() != z3.sat:
        return None
    model = optimize.model()
    return EarlyTakeover(
        lock_ttl_s, *(to_fraction(model.eval(time, True)) for time in (sent, seen, deadline, taken, ended))
    )
