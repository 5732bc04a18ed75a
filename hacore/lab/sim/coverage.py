"""Counts which parts of the tables occur in simulated runs."""

from collections.abc import Iterable, Iterator

from hacore.lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore.lab.sim.scenarios.runner import ScenarioRun
from hacore.lab.sim.trace_writer import record_in_memory
from hacore.lab.trace_check.coverage import Coverage


def seed_runs(numbers: Iterable[int], minutes: float = 1.0) -> Iterator[FaultRun]:
    """Yield runs like those of `hacore sim faults`."""

    yield from (FaultRun(number, assign_round_robin(4, 3), minutes * 60) for number in numbers)


def simulated_coverage(runs: Iterable[FaultRun | ScenarioRun]) -> Coverage:
    """Run simulations and return their coverage."""

    seen = Coverage()
    for run in runs:
        traces = record_in_memory(run.sim)
        run.run()
        seen.add(traces)
    return seen
