"""Time the model checks of this build and of an older one, as a user runs them.

Each build is cloned, so only committed changes count. *Nothing cached* means that no model is compiled either; the
packages that ``make run`` installs may come from pip's cache. All rows take about 20 minutes on two idle cores.

Run it from the repository: ``python -m benchmarks.checks --old 86c897d``.
"""

from __future__ import annotations

import argparse
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from model_check.report.outcome import Verdict

ROOT = Path(__file__).parents[1]
HACORE = ".venv/bin/hacore protocol"
TABLE_FILES = ("hacore/core/protocol/tables/lrm_table.py", "hacore/protocol/tables/lrm_table.py")
"""The LRM's table, and its place in the last release."""
GUARD = "RESTART_REQUESTED & RELEASABLE & ~WORKER_RUNNING"
"""The guard of the row ``lrm.active.exit_frozen``."""
UNSAFE_GUARD = "RESTART_REQUESTED & ~WORKER_RUNNING"


class Case(NamedTuple):
    """A command, which must exit with ``exit_code``. It runs with ``guard`` in place of :data:`GUARD`."""

    title: str
    command: str
    is_cached: bool = False
    guard: str = GUARD
    exit_code: int = 0


CASES = {
    "run": Case("`make run` in a fresh clone", "make run"),
    "quick": Case("`check --quick`, nothing cached", f"{HACORE} check --quick"),
    "unchanged": Case("`check --quick`, nothing changed", f"{HACORE} check --quick", is_cached=True),
    "proved": Case("`prove` after a changed row, proved", f"{HACORE} prove", True, f"{GUARD} & ~ACTIVE_SERVICES"),
    "refuted": Case("`prove` after a changed row, refuted", f"{HACORE} prove", True, UNSAFE_GUARD, Verdict.SAFETY),
    "full": Case("`check`, nothing cached", f"{HACORE} check"),
}


class Duration(NamedTuple):
    wall_s: float
    cpu_s: float


class Clone:
    """A fresh clone of a revision, with a cache of its own."""

    def __init__(self, revision: str, directory: Path) -> None:
        self.path, self.cache = directory / "clone", directory / "cache"
        commit = subprocess.check_output(["git", "rev-parse", revision], cwd=ROOT, text=True).strip()
        subprocess.run(["git", "clone", "-q", "--no-checkout", ROOT, self.path], check=True)
        subprocess.run(["git", "checkout", "-q", "--detach", commit], cwd=self.path, check=True)
        pip_cache = subprocess.check_output([sys.executable, "-m", "pip", "cache", "dir"], text=True).strip()
        self._environment = {**os.environ, "XDG_CACHE_HOME": str(self.cache), "PIP_CACHE_DIR": pip_cache}
        for name in ("PYTHONDONTWRITEBYTECODE", "HACORE_RESULTS_DIR"):
            self._environment.pop(name, None)

    def measure(self, case: Case) -> Duration:
        """Time a case. Raises RuntimeError if its command has another result than expected."""
        if case is not CASES["run"]:
            self._run(Case("", "make setup"))
        if not case.is_cached:
            shutil.rmtree(self.cache, ignore_errors=True)
        elif not self.cache.exists():
            self._run(CASES["quick"])
        table = next(filter(Path.exists, map(self.path.joinpath, TABLE_FILES)))
        original = table.read_text()
        if original.count(GUARD) != 1:
            raise RuntimeError(f"{table} has no single row with the guard {GUARD}; update benchmarks/checks.py")
        table.write_text(original.replace(GUARD, case.guard))
        try:
            return self._run(case)
        finally:
            table.write_text(original)

    def _run(self, case: Case) -> Duration:
        before = _read_clocks()
        done = subprocess.run(
            case.command.split(), cwd=self.path, env=self._environment, capture_output=True, text=True, check=False
        )
        if done.returncode != case.exit_code:
            raise RuntimeError(f"`{case.command}` exited with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr}")
        return Duration(*(end - begin for begin, end in zip(before, _read_clocks(), strict=True)))


def _read_clocks() -> Duration:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return Duration(time.perf_counter(), usage.ru_utime + usage.ru_stime)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", metavar="REVISION", required=True, help="the git revision to compare with")
    parser.add_argument("--rows", nargs="+", choices=CASES, default=CASES, help="default: all")
    options = parser.parse_args()
    print(f"| | {options.old} | this build | times faster | in CPU time |\n|---|--:|--:|--:|--:|", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        clones = Clone(options.old, Path(directory, "old")), Clone("HEAD", Path(directory, "this"))
        for case in (case for name, case in CASES.items() if name in options.rows):
            old, new = (clone.measure(case) for clone in clones)
            ratios = f"{old.wall_s / new.wall_s:.1f} | {old.cpu_s / new.cpu_s:.1f}"
            print(f"| {case.title} | {old.wall_s:.1f} s | {new.wall_s:.1f} s | {ratios} |", flush=True)


if __name__ == "__main__":
    main()
