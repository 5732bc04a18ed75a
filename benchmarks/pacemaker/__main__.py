"""Compare this build with Pacemaker: faults, failover, and idle cost.

Both get the same three machines in namespaces, with an emulated watchdog and a service that detects a double run.
hacore has the default fencing, and the TLS and users of `hacore cluster create`. A further column has hacore with
an emulated BMC for each node. table.py has the rows and their targets.

Exit code: 0 if no target is missed, 1 if one is or a trial of this build fails, 3 if a service ran twice, which ends
the run. Run it as root from the repository, with TMPDIR on a disk: ``make benchmark``.
"""

from __future__ import annotations

import signal
import sys
import tempfile
import traceback
from argparse import Namespace
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path

from benchmarks.command_line import make_parser, parse_count, run_benchmark
from benchmarks.pacemaker.clusters import Cluster, PacemakerCluster, SecureCluster, build_pacemaker_root
from benchmarks.pacemaker.operations import BOOT_S
from benchmarks.pacemaker.table import (
    DEVICES,
    PACEMAKER,
    ROWS,
    THIS,
    Cell,
    Result,
    compare,
    format_figures,
    format_table,
)
from benchmarks.pacemaker.trials import TRIALS, Run
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from tests.support.bmc import attach_bmcs

NAMES = {THIS: "this build", DEVICES: "with BMCs", PACEMAKER: "Pacemaker"}
MISSED_EXIT_CODE, DOUBLE_RUN_EXIT_CODE = 1, 3


def _attach_devices(cell: Cell, cluster: Cluster) -> AbstractContextManager[object]:
    if cell[1] == DEVICES and isinstance(cluster, SecureCluster):
        return attach_bmcs(cluster, cluster.net.outside)
    return nullcontext()


class Benchmark:
    """Runs trials and collects their results."""

    def __init__(self, run_count: int) -> None:
        self.results: dict[Cell, Result] = defaultdict(Result)
        self.has_double_run = self._is_stopped = False
        self._run_count, self._began_s = run_count, now_s()

    def measure_all(self, cells: Sequence[Cell], job_count: int) -> None:
        """Run the exclusive trials one by one, and then the others on up to ``job_count`` clusters at once."""
        for cell in cells:
            if TRIALS[cell[0]].is_exclusive:
                self._measure(cell)
        with ThreadPoolExecutor(job_count) as pool:
            try:
                list(pool.map(self._measure, (cell for cell in cells if not TRIALS[cell[0]].is_exclusive)))
            finally:
                self._is_stopped = True  # after an interrupt, each cluster ends with its current run

    def _measure(self, cell: Cell) -> None:
        """Run a trial. If its cluster fails, the trial gets a problem, and the other clusters go on."""
        trial = TRIALS[cell[0]]
        count = self._run_count if trial.is_repeated else 1
        batches = [[number] for number in range(count)] if trial.needs_own_cluster else [[*range(count)]]
        for numbers in batches:
            if self._is_stopped:
                return
            try:
                with tempfile.TemporaryDirectory() as path, closing(self._make_cluster(cell, Path(path))) as cluster:
                    try:
                        cluster.start()
                        with _attach_devices(cell, cluster):
                            for number in numbers:
                                self._run(cell, Run(cluster, number, count))
                    finally:
                        self._check_overlaps(cell, cluster)
            except Exception as error:
                self._report(cell, traceback.format_exc())
                self.results[cell].problem = str(error).partition("\n")[0] or repr(error)

    def _make_cluster(self, cell: Cell, path: Path) -> Cluster:
        trial, system = cell
        self._report(cell, "starting a cluster")
        if system == PACEMAKER:
            return PacemakerCluster(path, BOOT_S)
        options = {"timing": PRESETS["default"], **TRIALS[trial].options}
        return SecureCluster(path, boot_s=BOOT_S, has_second_network=False, **options)

    def _run(self, cell: Cell, run: Run) -> None:
        if self._is_stopped:
            return
        run.cluster.restore_placement()
        figures = TRIALS[cell[0]].measure(run)
        self.results[cell].runs.append(figures)
        self._report(cell, f"run {run.number + 1} of {run.count}: {format_figures(figures)}")
        self._check_overlaps(cell, run.cluster)
        if cell[1] != PACEMAKER and figures.get("interrupted"):
            self._report(cell, run.cluster.format_timeline())

    def _check_overlaps(self, cell: Cell, cluster: Cluster) -> None:
        if overlaps := cluster.detector_events("overlap"):
            self.has_double_run = self._is_stopped = True
            raise AssertionError(f"{overlaps[0]['sid']} ran twice{cluster.format_timeline()}")

    def _report(self, cell: Cell, text: str) -> None:
        print(f"{now_s() - self._began_s:5.0f} s  {', '.join(cell)}: {text}", file=sys.stderr)


def main() -> int:
    parser = make_parser(__doc__)
    usual = [name for name, trial in TRIALS.items() if not trial.needs_own_cluster]
    parser.add_argument("--systems", nargs="+", choices=NAMES, default=NAMES, help="default: all")
    parser.add_argument("--rows", nargs="+", choices=TRIALS, default=usual, help="default: all but crowd")
    parser.add_argument("--runs", type=parse_count, default=10, help="of each fault, per system; default: 10")
    parser.add_argument(
        "--jobs", type=parse_count, default=2, help="clusters at once, in rows that allow it; default: 2"
    )
    return run_benchmark(parser, measure_all)


def measure_all(options: Namespace, output: JsonOutput) -> int:
    cells = [
        (name, system)
        for name, trial in TRIALS.items()
        for system in options.systems
        if name in options.rows and not (system == PACEMAKER and trial.options)
    ]
    if any(system == PACEMAKER for _, system in cells):
        build_pacemaker_root()
    benchmark = Benchmark(options.runs)
    try:
        benchmark.measure_all(cells, options.jobs)
    finally:  # an interrupted run shows what it has measured
        rows = [row for row in ROWS if row.trial in options.rows]
        comparison = output.answer = compare(rows, benchmark.results, NAMES)
        print(format_table(comparison))
    if benchmark.has_double_run:
        return DOUBLE_RUN_EXIT_CODE
    has_failed = any(result.problem for (_, system), result in benchmark.results.items() if system != PACEMAKER)
    return MISSED_EXIT_CODE if has_failed or comparison.has_missed_target else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are removed
    sys.exit(main())
