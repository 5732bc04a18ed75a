"""Compare the explorer with TLC with two workers: distinct states per second, on the same generated model, in one run.

The model is a bounded configuration of the protocol's tables and their environment. Both programs read the same ground
model, and are timed from there on, so code generation and compilation, or the start of Java and parsing, are included.
Their numbers of states must be equal. On a shared machine, CPU seconds are more meaningful than wall-clock time.

Run it from the repository: ``python -m benchmarks.explorer``. TLC takes minutes. With ``--large`` the explorer alone
visits 10^8 states, and the peak of its memory is printed.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from hacore.core.protocol.catalog import TABLES
from model_check.checks.safety import build_checked_model
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models.configs import BENCHMARK_CONFIG, LONG_CONFIGS
from model_check.tla import module_writer, tlc

EVERYWHERE_CONFIG = next(config for config in LONG_CONFIGS if config.name == "everywhere")
LARGE_CONFIG = replace(EVERYWHERE_CONFIG, events=EVERYWHERE_CONFIG.events | {"unanswered", "service_dies"})
LARGE_STATES = 10**8


@dataclass(frozen=True)
class Measurement:
    """The result of one program. ``cpu_s`` covers all its threads and processes."""

    name: str
    distinct: int
    wall_s: float
    cpu_s: float


def measure(name: str, run: Callable[[], int]) -> Measurement:
    begin_s, used_s = time.perf_counter(), used_cpu_s()
    distinct = run()
    return Measurement(name, distinct, time.perf_counter() - begin_s, used_cpu_s() - used_s)


def used_cpu_s() -> float:
    used = [resource.getrusage(target) for target in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
    return sum(usage.ru_utime + usage.ru_stime for usage in used)


def run_tlc(model: Model, ground: GroundModel) -> int:
    with TemporaryDirectory() as folder:
        spec = Path(folder) / "Model.tla"
        spec.write_text(module_writer.module_text(model, "Model", ground))
        settings = module_writer.config_text(model, ground, model.invariants)
        return tlc.run_tlc(spec, settings, workers=2, deadlock=False, heap="2g").distinct


def run_explorer(ground: GroundModel, engine: str) -> int:
    """Run the explorer without code compiled by an earlier run."""
    with TemporaryDirectory() as empty:
        os.environ["XDG_CACHE_HOME"] = empty
        return explore(ground, engine=engine, keep=False).distinct


def compare(rounds: int) -> list[Measurement]:
    model = build_checked_model(BENCHMARK_CONFIG, TABLES)
    ground = GroundModel(model)
    results = []
    for _ in range(rounds):
        results += [measure(engine, partial(run_explorer, ground, engine)) for engine in ("c", "numpy")]
    results.append(measure("tlc", lambda: run_tlc(model, ground)))
    if len({result.distinct for result in results}) > 1:
        raise SystemExit(f"the numbers of states differ: {results}")
    best = {
        name: min((result for result in results if result.name == name), key=lambda result: result.cpu_s)
        for name in ("c", "numpy")
    }
    return [best["c"], best["numpy"], results[-1]]


def run_large() -> None:
    ground = GroundModel(build_checked_model(LARGE_CONFIG, TABLES))
    begin_s = time.perf_counter()
    result = explore(ground, engine="c", limit=LARGE_STATES, keep=False, progress=lambda now: print(now, flush=True))
    seconds, peak = time.perf_counter() - begin_s, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2**20
    print(
        f"{result.distinct:,} distinct states, {result.generated:,} steps, depth {result.depth}: {seconds:.0f} s, "
        f"{result.distinct / seconds:,.0f} states/s, peak memory {peak:.2f} GiB"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "--rounds", type=int, default=3, help="runs of the explorer, of which the best counts (default: %(default)s)"
    )
    parser.add_argument("--large", action="store_true", help="run only the explorer, with 10^8 states")
    parser.add_argument("--json", action="store_true", help="print JSON")
    options = parser.parse_args()
    if options.large:
        run_large()
        return
    results = compare(options.rounds)
    if options.json:
        print(json.dumps([asdict(result) for result in results], indent=2))
        return
    print(f"{'':8}{'states':>12}{'wall s':>9}{'CPU s':>9}{'states/s':>12}{'ratio wall':>12}{'ratio CPU':>11}")
    base = results[-1]
    for result in results:
        print(
            f"{result.name:8}{result.distinct:12,}{result.wall_s:9.1f}{result.cpu_s:9.1f}"
            f"{result.distinct / result.wall_s:12,.0f}"
            f"{base.wall_s / result.wall_s:12.1f}{base.cpu_s / result.cpu_s:11.1f}"
        )


if __name__ == "__main__":
    main()
