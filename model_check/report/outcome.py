"""Results of checks: one record per check, whichever tool did the checking."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import TypeAlias

Figure: TypeAlias = int | float | str


class Verdict(IntEnum):
    """How a check ended. The numbers are exit codes: those of TLC, where TLC has one."""

    PASSED = 0
    SAFETY = 12
    LIVENESS = 13
    NOT_PROVED = 4
    """The proof fails or does not cover the tables, but no run is known that violates a property."""
    BROKEN = 3
    """The check itself could not be carried out."""


@dataclass(frozen=True)
class Step:
    """One step of a counterexample. ``row`` is the id of the table's row, or "" for a step of the environment."""

    number: int
    name: str
    row: str
    changes: dict[str, tuple[str, str]]
    """By field, its old and its new value."""
    sentence: str = ""
    """What happens, in plain words."""
    is_routine: bool = False
    """Whether the run can be understood without this step."""
    is_ordinary: bool = False
    """Whether the step belongs to the ordinary start with which the run begins."""
    fired: tuple[str, ...] = ()
    """All rows that fire in this step. A master's step also carries out a row of another table."""
    marks: dict[str, str] = field(default_factory=dict)
    """How the rows that matter for this step differ from the original ones, by id."""
    lane: str = "model"
    """The daemon that takes the step, or the environment. The runs of TLC have only one lane."""
    messages: dict[str, str] = field(default_factory=dict)
    """What the step sends to other lanes, by lane."""


@dataclass(frozen=True)
class Violation:
    """A run that violates a property. For liveness, ``cycle`` holds the steps that then repeat for ever."""

    property: str
    sentence: str
    steps: tuple[Step, ...]
    cycle: tuple[Step, ...] = ()
    legend: dict[str, str] = field(default_factory=dict)
    """The meaning of each field that the steps change."""
    consequence: str = ""
    """What the violation would mean for a real cluster."""
    start: str = ""
    """A summary of the ordinary steps at the beginning, if there are any."""
    folded: int = 0
    """How many steps at the beginning are left out, so that ``start`` stands for them."""


@dataclass(frozen=True)
class Check:
    """One check: a line of the report."""

    group: str
    """explore, tlc, prove, liveness, lint, upgrade ..."""
    name: str
    sentence: str
    """What was checked. For a configuration: what it contains and what it leaves out."""
    verdict: Verdict = Verdict.PASSED
    seconds: float = 0.0
    figures: dict[str, Figure] = field(default_factory=dict)
    """Distinct states, obligations, constants ..., in the order in which they are shown."""
    problem: str = ""
    """What failed; empty if the check passed."""
    violations: tuple[Violation, ...] = ()
    fired: dict[str, int] = field(default_factory=dict)
    """How often each row fired, by row id, if the check counts that."""
    reached: dict[str, bool] = field(default_factory=dict)
    """For each reachability property that the configuration must show: whether some state satisfied it."""
    is_cached: bool = False
    """Whether this is the result of an earlier run with the same inputs. ``seconds`` is the time of that run."""
    model_digest: str = ""
    """A hash of the model that was explored or proved, if the check has one."""

    def judge(self, verdict: Verdict, problem: str, violation: Violation | None = None) -> Check:
        """Return the check with this verdict if there is a problem, and otherwise as it is."""
        violations = (violation,) if violation else ()
        return replace(self, verdict=verdict, problem=problem, violations=violations) if problem else self


def measure(run: Callable[[], Check]) -> Check:
    """Run a check, and add how long it took."""
    begin = time.perf_counter()
    check = run()
    return check if check.is_cached else replace(check, seconds=time.perf_counter() - begin)


def worst_verdict(checks: Iterable[Check]) -> Verdict:
    """Return the most severe verdict: safety, liveness, a failed proof, then checks that could not be carried out."""
    order = (Verdict.SAFETY, Verdict.LIVENESS, Verdict.NOT_PROVED, Verdict.BROKEN)
    verdicts = {check.verdict for check in checks}
    return next((verdict for verdict in order if verdict in verdicts), Verdict.PASSED)
