"""Plant random slips in the master, the LRM, placement and jobs, and search for a double run in the simulator.

These modules are not trusted: whatever they do, the interlock must keep each service on one node. A mutant counts only
if it changes the events of its run. Exits with 1 if any runs a service twice, or lets a write arrive late.
"""

from __future__ import annotations

import argparse
import gc
import os
import pickle
import signal
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, partial
from pathlib import Path
from random import Random
from types import CodeType, FrameType, FunctionType
from typing import Any, NamedTuple, TypeVar

from hacore.core.daemons.worker import undetermined_outcome
from hacore.core.protocol.properties import NO_LATE_WRITE, SINGLE_OWNER, PropertyDeclaration
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import SafetyChecker, ViolationError
from tools.mutation.mutants import Mutant, list_mutants
from tools.mutation.trials import list_functions

ROOT = Path(__file__).parents[2]
PATTERNS = (
    "hacore/core/daemons/*.py",
    "hacore/core/manager/**/*.py",
    "hacore/core/supervision/*.py",
)
SEEDS = 12
HEALTHY_S = 3.0
"""For how long the cluster runs without the mutant, so that its services have started."""
CPU_LIMIT_S = 10.0
"""A run that takes longer has an endless loop, and does not count."""

A = TypeVar("A")


class DoubleRunChecker(SafetyChecker):
    """Lets a run continue after any other violation."""

    def fail(self, broken: PropertyDeclaration, text: str) -> None:
        if broken in {SINGLE_OWNER, NO_LATE_WRITE}:
            super().fail(broken, text)


class TolerantSimulator(Simulator):
    """Treats an exception in a daemon or a worker as a real node does."""

    def __init__(self, seed: int, **options: Any) -> None:
        super().__init__(seed, **options)
        self.checker = DoubleRunChecker(self)

    def proceed(self, process: SimProcess, step: Callable[..., None], *args: Any) -> None:
        try:
            super().proceed(process, step, *args)
        except ViolationError:
            raise
        except Exception:
            if process.kind == "worker":
                process.node.end_thread(process)
                process.root.outcomes.append(undetermined_outcome(process.machine.job))
            else:
                self._interrupt_round(process.root)


class Trial(NamedTuple):
    """The result of one run."""

    events: object
    violation: str = ""


def simulate(seed: int, plant: Callable[[], None]) -> Trial:
    run = FaultRun(seed, make_simulator=TolerantSimulator, checks_operation=False)
    run.sim.schedule(HEALTHY_S, plant)
    try:
        run.run(converge=False)
    except ViolationError as problem:
        return Trial(None, str(problem))
    return Trial(run.sim.events.entries)


def run_apart(work: Callable[[], A]) -> A | None:
    """Return the result of the work in a process of its own; None if it has failed, or has not ended in time."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        signal.setitimer(signal.ITIMER_PROF, CPU_LIMIT_S)
        with suppress(Exception), os.fdopen(writer, "wb") as pipe:
            pickle.dump(work(), pipe)
        os._exit(0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        answer = pipe.read()
    os.waitpid(pid, 0)
    result: A | None = pickle.loads(answer) if answer else None  # noqa: S301 - from its own child
    return result


def record_calls(seed: int) -> tuple[Trial, set[tuple[str, int]]]:
    """Return the run without a mutant, and the file and first line of each function that it calls."""
    called: set[tuple[str, int]] = set()

    def record(frame: FrameType, *_: object) -> None:
        called.add((frame.f_code.co_filename, frame.f_code.co_firstlineno))

    return simulate(seed, partial(sys.settrace, record)), called


@cache
def compile_functions(path: Path, source: str) -> list[CodeType]:
    return list(list_functions(compile(source, str(path), "exec")))


def find_original(path: Path, mutant: Mutant) -> CodeType:
    return [code for code in compile_functions(path, path.read_text()) if code.co_firstlineno <= mutant.line][-1]


def plant_mutant(path: Path, mutant: Mutant) -> None:
    original = find_original(path, mutant)
    for candidate in gc.get_objects():
        if type(candidate) is FunctionType and candidate.__code__ == original:
            candidate.__code__ = compile_functions(path, mutant.source)[-1]


def draw_mutants(rng: Random) -> Iterator[tuple[Path, Mutant]]:
    """Yield mutants without end, each module as often as its size deserves."""
    paths = sorted(path for pattern in PATTERNS for path in ROOT.glob(pattern))
    sizes = [path.stat().st_size for path in paths]
    remaining: dict[Path, list[Mutant]] = {}
    while True:
        [path] = rng.choices(paths, sizes)
        if path not in remaining:
            remaining[path] = list(list_mutants(path.read_text()))
            rng.shuffle(remaining[path])
        if remaining[path]:
            yield path, remaining[path].pop()


def search(count: int, rng: Random) -> Counter[str]:
    """Try mutants until ``count`` have changed their run, and print those that violate a property."""
    originals = {seed: found for seed in range(SEEDS) if (found := run_apart(partial(record_calls, seed)))}
    results = Counter[str]()
    mutants = draw_mutants(rng)
    while results["safe"] + results["unsafe"] < count:
        path, mutant = next(mutants)
        function = str(path), find_original(path, mutant).co_firstlineno
        if not (seeds := [seed for seed, (_, called) in originals.items() if function in called]):
            continue
        seed = rng.choice(seeds)
        trial = run_apart(partial(simulate, seed, partial(plant_mutant, path, mutant)))
        if trial is None:
            results["unfinished"] += 1
        elif trial.violation:
            results["unsafe"] += 1
            print(f"{path.relative_to(ROOT)}: {mutant.name}\n  {trial.violation}", flush=True)
        else:
            results["unchanged" if trial == originals[seed][0] else "safe"] += 1
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=300, help="how many mutants must change their run")
    parser.add_argument("--seed", type=int, default=0, help="selects the mutants")
    options = parser.parse_args()
    results = search(options.count, Random(options.seed))  # noqa: S311 - it must be repeatable
    print(
        f"{results['unsafe']} of {options.count} mutants that change their run violate SingleOwner or NoLateWrite; "
        f"{results['unchanged']} others changed nothing, and {results['unfinished']} did not finish"
    )
    sys.exit(1 if results["unsafe"] else 0)


if __name__ == "__main__":
    main()
