"""Find a minimal set of faults that reproduces a failure, by leaving out halves, quarters and so on.

Each fault has its own random numbers (:mod:`hacore.lab.sim.faults.fault_injection`), so the remaining faults do not
change. Latencies may change; therefore each attempt is a complete run, which must fail in the same way.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from hacore.lab.sim.checks.safety import ConvergenceError, ViolationError
from hacore.lab.sim.faults.fault_injection import Fault, FaultRun

MAX_RUNS = 200


@dataclass(frozen=True)
class Failure:
    """How a run failed."""

    kind: str
    """``safety``, ``liveness`` or ``crash``."""
    name: str
    """The violated property, or the exception's type. Equal names mean the same failure."""
    text: str
    faults: tuple[Fault, ...]
    """The faults injected before the failure."""
    log: str


def find_failure(run: FaultRun) -> Failure | None:
    """Run a simulation, and return its failure, if any."""
    try:
        run.run()
    except ViolationError as problem:
        kind, name, text = "safety", problem.name, str(problem)
    except ConvergenceError as problem:
        kind, name, text = "liveness", problem.name, str(problem)
    except Exception as problem:
        name = type(problem).__name__
        kind, text = "crash", f"{name}: {problem}\n{traceback.format_exc()}"
    else:
        return None
    return Failure(kind, name, text, tuple(run.injector.faults), run.sim.format_log(600))


def shrink(make_run: Callable[[Sequence[str]], FaultRun], original: Failure) -> tuple[Failure, int]:
    """Return the failure with the fewest faults that has the same name, and the number of runs it took to find it.

    ``make_run`` returns a run with only the named faults.
    """
    part, runs = max(1, len(original.faults) // 2), 0
    while original.faults and runs < MAX_RUNS:
        at, smaller = 0, False
        while at < len(original.faults) and runs < MAX_RUNS:
            kept = [fault.name for fault in (*original.faults[:at], *original.faults[at + part :])]
            runs += 1
            less = find_failure(make_run(kept))
            if less is not None and less.name == original.name:
                original, smaller = less, True
            else:
                at += part
        if part == 1 and not smaller:
            break
        part = max(1, part // 2)
    return original, runs


def describe_faults(failure: Failure) -> list[str]:
    """Return one line per fault, with its time."""
    return [f"{fault.at_s:9.2f} s  {fault.text or '(no effect)'}" for fault in failure.faults]
