"""Compare this build with an older one and Pacemaker: faults, failover, idle cost, and planned operations.

All systems get the same three machines in namespaces, with an emulated watchdog and a service that detects a double
run. docs/comparison.md describes the set-up. Pacemaker is installed into ~/.cache/hacore on first use.

Exit code: 0 if no target is missed, 1 if one is or a trial of this build fails, 3 if a service ran twice, which ends
the run. Run it as root from the repository, with TMPDIR on a disk: ``python -m benchmarks.pacemaker --old 86c897d``.
"""

from __future__ import annotations

import argparse
import compileall
import json
import signal
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from benchmarks.failover import export_build
from benchmarks.pacemaker.clusters import Cluster, HacoreCluster, PacemakerCluster
from benchmarks.pacemaker.table import OLD, PACEMAKER, ROWS, SYSTEMS, THIS, Cell, Result, evaluate, format_markdown
from benchmarks.pacemaker.trials import TRIALS, Run
from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from tests.support.clusters.process_cluster import ROOT

BOOT_S = 2.0
MISSED_EXIT_CODE, DOUBLE_RUN_EXIT_CODE = 1, 3


class Benchmark:
    """Runs trials and collects their results. ``builds`` has the directory of each build of hacore."""

    def __init__(self, builds: dict[str, Path], run_count: int) -> None:
        self.results: dict[Cell, Result] = {}
        self.has_double_run = self._is_stopped = False
        self._builds, self._run_count, self._began_s = builds, run_count, now_s()

    def measure_all(self, cells: Sequence[Cell], job_count: int) -> None:
        """Run the exclusive trials one by one, and then the others on up to ``job_count`` clusters at once."""
        exclusive: dict[tuple[str, str], list[Cell]] = {}
        for trial, system in cells:
            if TRIALS[trial].is_exclusive:
                kind = trial if TRIALS[trial].needs_own_cluster else str(TRIALS[trial].options)
                exclusive.setdefault((system, kind), []).append((trial, system))
        for group in exclusive.values():
            self._measure(group)
        with ThreadPoolExecutor(job_count) as pool:
            try:
                list(pool.map(self._measure, ([cell] for cell in cells if not TRIALS[cell[0]].is_exclusive)))
            finally:
                self._is_stopped = True  # after an interrupt, each cluster ends with its current run

    def _measure(self, cells: Sequence[Cell]) -> None:
        """Run trials on one new cluster. If that fails, the current trial gets a problem, and the others go on."""
        left = list(cells)
        while left and not self._is_stopped:
            cell = left[0]
            try:
                with tempfile.TemporaryDirectory() as path, closing(self._make_cluster(cell, Path(path))) as cluster:
                    try:
                        cluster.start()
                        while left:
                            self._repeat(cell := left.pop(0), cluster)
                    finally:
                        self._check_overlaps(cell, cluster)
            except Exception as error:
                self._report(cell, traceback.format_exc())
                self.results.setdefault(cell, Result()).problem = str(error).partition("\n")[0] or repr(error)
                left = [other for other in left if other != cell]

    def _make_cluster(self, cell: Cell, path: Path) -> Cluster:
        trial, system = cell
        self._report(cell, "starting a cluster")
        if system == PACEMAKER:
            return PacemakerCluster(path, BOOT_S)
        options = {"timing": PRESETS["default"] if system == THIS else {}, **TRIALS[trial].options}
        return HacoreCluster(path, boot_s=BOOT_S, build=self._builds[system], has_second_network=False, **options)

    def _repeat(self, cell: Cell, cluster: Cluster) -> None:
        trial = TRIALS[cell[0]]
        count = self._run_count if trial.is_repeated else 1
        for number in range(count):
            if self._is_stopped:
                return
            cluster.restore_placement()
            figures = trial.measure(Run(cluster, number, count))
            self.results.setdefault(cell, Result()).runs.append(figures)
            text = ", ".join(f"{name} {value:.4g}" for name, value in figures.items())
            self._report(cell, f"run {number + 1} of {count}: {text}")
            self._check_overlaps(cell, cluster)
            if cell[1] == THIS and figures.get("interrupted"):
                self._report(cell, cluster.format_timeline())

    def _check_overlaps(self, cell: Cell, cluster: Cluster) -> None:
        if overlaps := cluster.detector_events("overlap"):
            self.has_double_run = self._is_stopped = True
            raise AssertionError(f"{overlaps[0]['sid']} ran twice{cluster.format_timeline()}")

    def _report(self, cell: Cell, text: str) -> None:
        print(f"{now_s() - self._began_s:5.0f} s  {', '.join(cell)}: {text}", file=sys.stderr)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    usual = [name for name, trial in TRIALS.items() if not trial.needs_own_cluster]
    parser.add_argument("--old", metavar="REVISION", help="also measure this git revision")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, help="default: all; old only with --old")
    parser.add_argument("--rows", nargs="+", choices=TRIALS, default=usual, help="default: all with few services")
    parser.add_argument("--runs", type=int, default=10, help="of each fault, per system; default: 10")
    parser.add_argument("--jobs", type=int, default=2, help="clusters at once, in rows that allow it; default: 2")
    parser.add_argument("--json", action="store_true", help="print one line of JSON per row, with all runs")
    options = parser.parse_args()
    options.systems = options.systems or [system for system in SYSTEMS if system != OLD or options.old]
    if OLD in options.systems and not options.old:
        parser.error("the system old needs --old REVISION")
    if min(options.runs, options.jobs) < 1:
        parser.error("--runs and --jobs must be at least 1")
    return options


def main() -> int:
    options = _parse_options()
    names = {THIS: "this build", OLD: options.old or "the old build", PACEMAKER: "Pacemaker"}
    rows = [row for row in ROWS if row.trial in options.rows]
    needed = {cell for row in rows for cell in row.list_cells().values()}
    cells = [
        (name, system)
        for name, trial in TRIALS.items()
        for system in options.systems
        if (name, system) in needed and not (system == PACEMAKER and trial.options)
    ]
    if PACEMAKER in options.systems:
        subprocess.run([ROOT / "tools/build-debian-root.sh", "pacemaker"], stdout=sys.stderr, check=True)
    with tempfile.TemporaryDirectory() as directory:
        builds = {THIS: ROOT} | ({OLD: export_build(options.old, Path(directory))} if OLD in options.systems else {})
        for build in builds.values():
            compileall.compile_dir(build / "hacore", quiet=1)  # as in an installation
        benchmark = Benchmark(builds, options.runs)
        try:
            benchmark.measure_all(cells, options.jobs)
        finally:  # an interrupted run shows what it has measured
            table = [evaluate(row, benchmark.results, names) for row in rows]
            headings = {system: names[system] for system in SYSTEMS if system in options.systems}
            print("\n".join(map(json.dumps, table)) if options.json else format_markdown(table, headings))
    if benchmark.has_double_run:
        return DOUBLE_RUN_EXIT_CODE
    has_failed = any(result.problem for (_, system), result in benchmark.results.items() if system == THIS)
    return MISSED_EXIT_CODE if has_failed or any(row["is_met"] is False for row in table) else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the clusters are removed
    sys.exit(main())
