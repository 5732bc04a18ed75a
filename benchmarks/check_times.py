"""Compare the CPU time of `hacore protocol check --quick` with that of an earlier build.

Each build first checks its own tables with an empty cache. Then both check the same edits of one row, each with a copy
of that cache. Half of the edits add a new fact to a guard, and the others are mutants. A seed chooses them.

Times include all child processes. The targets are a quarter of the earlier build's time for each edit, and no more
than its time with an empty cache. Run it from the repository: ``python -m benchmarks.check_times``.
"""

from __future__ import annotations

import compileall
import json
import os
import resource
import shutil
import subprocess
import sys
import tempfile
from argparse import Namespace
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import cycle, islice
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from msgspec import Struct

from benchmarks.builds import LAST_RELEASE, export_build
from benchmarks.command_line import make_parser, run_benchmark
from hacore.admin.cli.json_output import JsonOutput
from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.notation import local_fact
from hacore.core.protocol.table import ALWAYS, Table
from model_check.cache import RESULTS_VARIABLE
from model_check.mutants.operators import mutate_table
from tests.support.repository import ROOT

EDIT_TARGET = 0.25
EMPTY_CACHE_TARGET = 1.0
NEW_FACT = local_fact("ALLOWED_NOW", "The step is allowed at this time of day.")


class CheckTime(Struct, frozen=True):
    """One run of the check."""

    cpu_s: float
    exit_code: int


class ComparedCheck(Struct, frozen=True):
    """The runs of both builds for one case. ``target`` is the highest ratio of their times that is good enough."""

    case: str
    earlier: CheckTime
    current: CheckTime
    ratio: float
    target: float


class CheckTimesReport(Struct, frozen=True):
    """The answer of --json."""

    baseline: str
    rows: list[ComparedCheck]


class RowEdit(NamedTuple):
    """A table of this build, with one changed row."""

    name: str
    row: str
    table: Table


@dataclass
class CheckerBuild:
    """The sources of a build, and a directory for its caches and files."""

    sources: Path
    scratch: Path

    @cached_property
    def tables(self) -> dict[str, Any]:
        """The export of the build's tables."""
        printed = json.loads(self._run(self.scratch, "tables", "--json").stdout)
        return {name: printed[name] for name in TABLES if name in printed}

    def has_row(self, edit: RowEdit) -> bool:
        """Return whether the build has the row as it is before the edit."""
        name = edit.table.name
        return name in self.tables and _find_row(export(TABLES[name]), edit.row) in self.tables[name]["rows"]

    def check_own_tables(self) -> CheckTime:
        return self._time_check(self.scratch / "warm")

    def check_edit(self, edit: RowEdit) -> CheckTime:
        own, edited = self.tables[edit.table.name], export(edit.table)
        rows = [_find_row(edited, edit.row) if row["id"] == edit.row else row for row in own["rows"]]
        new_fact = {"name": NEW_FACT.name, "source": NEW_FACT.source, "sentence": NEW_FACT.sentence}
        with tempfile.TemporaryDirectory(dir=self.scratch) as directory:
            file = Path(directory, "edit.json")
            file.write_text(json.dumps({own["name"]: own | {"rows": rows, "facts": [*own["facts"], new_fact]}}))
            cache = shutil.copytree(self.scratch / "warm", Path(directory, "cache"))
            return self._time_check(cache, "--tables", str(file))

    def _time_check(self, cache: Path, *options: str) -> CheckTime:
        before_s = _read_children_cpu_s()
        done = self._run(cache, "check", "--quick", "--quiet", *options)
        return CheckTime(round(_read_children_cpu_s() - before_s, 2), done.returncode)

    def _run(self, cache: Path, *words: str) -> subprocess.CompletedProcess[bytes]:
        environment = os.environ | {"XDG_CACHE_HOME": str(cache), RESULTS_VARIABLE: "", "PYTHONPATH": str(self.sources)}
        command = [sys.executable, "-m", "hacore", "protocol", *words]
        return subprocess.run(command, cwd=self.sources, env=environment, capture_output=True, check=False)


def _find_row(exported: dict[str, Any], row_id: str) -> object:
    return next(row for row in exported["rows"] if row["id"] == row_id)


def _read_children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def draw_edits(seed: int) -> Iterator[RowEdit]:
    """Yield edits for ever, of both kinds in turn."""
    narrowed, mutated = [], []
    for table in TABLES.values():
        mutated += [RowEdit(mutant.name, mutant.row, mutant.table) for mutant in mutate_table(table)]
        for row in table.rows:
            if row.guard is not ALWAYS:
                edited = table.replace_rows({row.id: table.copy_row(row.id, guard=row.guard & NEW_FACT)})
                narrowed.append(RowEdit(f"{row.id}: only if {NEW_FACT}", row.id, edited))
    return map(Random(seed).choice, cycle((narrowed, mutated)))  # noqa: S311 - a sample, not a secret


def measure_all(options: Namespace, output: JsonOutput) -> int:
    report = output.answer = CheckTimesReport(options.baseline, [])

    def compare(case: str, before: CheckTime, after: CheckTime, target: float) -> None:
        ratio = round(after.cpu_s / before.cpu_s, 2)
        report.rows.append(ComparedCheck(case, before, after, ratio, target))
        times = "".join(f"{run.cpu_s:8.1f} s, exit {run.exit_code:<2}" for run in (before, after))
        missed = "MISSED" if ratio > target else ""
        print(f"{times}{ratio:7.2f} {missed:6}  {case}", flush=True)

    for package in ("hacore", "hacore_lab", "model_check"):  # as export_build does for the other build
        compileall.compile_dir(ROOT / package, quiet=2)
    with tempfile.TemporaryDirectory() as sources, tempfile.TemporaryDirectory() as scratch:
        earlier = CheckerBuild(export_build(options.baseline, Path(sources)), Path(scratch, "earlier"))
        current = CheckerBuild(ROOT, Path(scratch, "current"))
        print(f"{options.baseline:>19}{'this build':>19}  ratio")
        compare("empty cache", earlier.check_own_tables(), current.check_own_tables(), EMPTY_CACHE_TARGET)
        for edit in islice(filter(earlier.has_row, draw_edits(options.seed)), options.edits):
            compare(edit.name, earlier.check_edit(edit), current.check_edit(edit), EDIT_TARGET)
    return 1 if any(row.ratio > row.target for row in report.rows) else 0


def main() -> int:
    parser = make_parser(__doc__)
    parser.add_argument("--baseline", default=LAST_RELEASE, help="the commit of the earlier build")
    parser.add_argument("--edits", type=int, default=20, help="the number of edits")
    parser.add_argument("--seed", type=int, default=1)
    return run_benchmark(parser, measure_all)


if __name__ == "__main__":
    sys.exit(main())
