"""What `make check-long` adds to `make check`, one check at a time, and the proof's confirmation by another solver."""

import pytest

from model_check.cache import ResultCache
from model_check.checks.runner import CheckRun, Job, Level, TableSource
from model_check.report.outcome import Verdict
from tests.support.processes import run_command
from tests.support.repository import ROOT

pytestmark = pytest.mark.search


def list_jobs(level: Level) -> dict[str, Job]:
    """Leave out the check that all events can happen. It holds if it does in the smaller configurations."""
    jobs = CheckRun(level, TableSource(), None, ResultCache(is_enabled=False)).list_jobs()
    return {f"{job.group}: {job.name}": job for job in jobs if job.group != "reachability"}


LONG_JOBS, DEFAULT_JOBS = list_jobs(Level.LONG), list_jobs(Level.DEFAULT)


@pytest.mark.parametrize("name", [name for name in LONG_JOBS if name not in DEFAULT_JOBS])
def test_long_check_passes(name: str) -> None:
    check = LONG_JOBS[name].run()
    assert check.verdict is Verdict.PASSED, check


def test_another_solver_confirms_the_proof() -> None:
    run_command("make", "confirm-proof", cwd=ROOT)
