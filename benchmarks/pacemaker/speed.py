"""Compare this build with the last release: failovers, commands, and what an idle node costs.

Both builds are exported from git and compiled alike, so only committed changes count. They have the default timing and
fencing, and the TLS and users of `hacore cluster create`. docs/measurements.md#speed-and-idle-cost has the results.
table.py has the rows and their targets. A target above 1 means "no worse", with an allowance for noise.

Exit code: 1 if a target is missed or a trial fails. Run it as root on an idle machine: ``make benchmark-speed``.
"""

from __future__ import annotations

import compileall
import json
import os
import signal
import subprocess
import sys
import sysconfig
import tempfile
from argparse import Namespace
from collections import defaultdict
from itertools import product
from pathlib import Path

from benchmarks.builds import LAST_RELEASE, export_build
from benchmarks.command_line import make_parser, run_benchmark
from benchmarks.pacemaker import idle_units, operations
from benchmarks.pacemaker.clusters import build_pacemaker_root
from benchmarks.pacemaker.table import (
    OLD,
    PACEMAKER,
    SPEED_ROWS,
    THIS,
    Cell,
    Result,
    compare,
    format_figures,
    format_table,
)
from hacore.admin.cli.json_output import JsonOutput
from tests.support.processes import read_output
from tests.support.repository import ROOT

TRIALS = (*operations.OPERATIONS, "units")
UNSET_VARIABLES = {"PYTHONDONTWRITEBYTECODE", "HACORE_RESULTS_DIR", "MAKEFLAGS", "MAKELEVEL"}


def _run(command: list[str], directory: Path, **variables: str) -> bytes:
    """Return the output of a command, or raise CalledProcessError. After an interrupt, the command can clean up."""
    environment = {name: value for name, value in os.environ.items() if name not in UNSET_VARIABLES} | variables
    child = subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.PIPE, process_group=0)
    try:
        output, _ = child.communicate()
    finally:
        child.terminate()
        child.wait()
    if child.returncode:
        raise subprocess.CalledProcessError(child.returncode, command)
    return output


def measure(cell: Cell, revision: str) -> dict[str, float]:
    """Return the figures of one run, with the clusters of a revision. Raises CalledProcessError."""
    with tempfile.TemporaryDirectory() as path:
        build = export_build(revision, Path(path))
        if cell[0] == "units":  # only the package is that of the revision
            output = _run([sys.executable, "-m", idle_units.__name__, str(build)], ROOT)
            return dict(json.loads(output.splitlines()[-1]))
        return dict(json.loads(_run([sys.executable, "-P", operations.__file__, *cell], build, PYTHONPATH=path)))


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("--old", metavar="REVISION", default=LAST_RELEASE, help="default: %(default)s")
    parser.add_argument(
        "--systems", nargs="+", choices=(THIS, OLD, PACEMAKER), default=(THIS, OLD), help="default: this old"
    )
    parser.add_argument("--rows", nargs="+", choices=TRIALS, default=TRIALS, help="default: all")
    parser.add_argument("--runs", type=int, default=1, help="of each row and system, for a median; default: 1")
    return run_benchmark(parser, measure_all)


def measure_all(options: Namespace, output: JsonOutput) -> int:
    results = defaultdict[Cell, Result](Result)
    names = {THIS: "this build", OLD: options.old}
    if PACEMAKER in options.systems:
        names[PACEMAKER] = "Pacemaker"
    cells = [
        (trial, system)
        for trial, system in product(options.rows, options.systems)
        if system != PACEMAKER or trial in operations.WITH_PACEMAKER
    ]
    if any(system == PACEMAKER for _, system in cells):
        build_pacemaker_root()
    compileall.compile_dir(sysconfig.get_path("purelib"), quiet=2)  # otherwise the first build would pay for that
    head = read_output("git", "-C", ROOT, "rev-parse", "HEAD")
    revisions = dict.fromkeys(names, head) | {OLD: options.old}
    try:
        for cell in cells * options.runs:
            try:
                figures = measure(cell, revisions[cell[1]])
            except subprocess.CalledProcessError:
                results[cell].problem = "failed"
            else:
                results[cell].runs.append(figures)
                print(f"{', '.join(cell)}: {format_figures(figures)}", file=sys.stderr)
    finally:  # an interrupted run shows what it has measured
        rows = [row for row in SPEED_ROWS if row.trial in options.rows]
        comparison = output.answer = compare(rows, results, names)
        print(format_table(comparison))
    return int(comparison.has_missed_target or any(result.problem for result in results.values()))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is removed
    sys.exit(main())
