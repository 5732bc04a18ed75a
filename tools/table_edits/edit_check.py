"""Find out whether `hacore protocol check --quick` refuses an edit, and why. Each other level includes these checks."""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path

from msgspec import Struct

from model_check.cache import ResultCache
from model_check.checks.proof import check_proof
from model_check.checks.runner import PROOF, CheckRun, Job, Level, TableSource
from model_check.checks.table_loader import TableFileError
from model_check.proof.known_proofs import KnownProofs
from model_check.proof.theorem import make_prover
from model_check.report.outcome import Check, Verdict

COMPARISON = "prove", "safeguards"


class Refusal(StrEnum):
    """Why the check refuses an edit, the best reason first."""

    RUN = "a run"
    """The explorer has a counterexample to a property of safety or liveness."""
    PROOF = "the proof"
    """A proof fails. The command would go on to search larger configurations, and might find a run there."""
    COMPARISON = "the comparison of rows"
    OTHER = "another check"
    """A row or a state is unused, or a model cannot take the table. An engineer might tidy up, and then pass."""


class CheckedEdit(Struct, frozen=True):
    name: str
    refusal: Refusal | None = None
    """None if the edit has passed."""
    check: str = ""
    """The check that has given this reason."""


def check_edit(name: str, path: Path) -> CheckedEdit:
    """Check the tables in the file, until no remaining check could give a better reason for a refusal."""
    try:
        run = CheckRun(Level.QUICK, TableSource(path), None, ResultCache())
    except TableFileError:
        return CheckedEdit(name, Refusal.OTHER, "loading")
    refused = []
    for job in sorted(run.list_jobs(), key=_rank_job):
        check = _run_job(run, job)
        if check.verdict is Verdict.PASSED:
            continue
        result = CheckedEdit(name, _classify(job, check), f"{job.group} {job.name}")
        if result.refusal is not Refusal.OTHER:
            return result
        refused.append(result)
    return refused[0] if refused else CheckedEdit(name)


def _rank_job(job: Job) -> int:
    """Return the job's turn: that of its reason, and among the searches for a run, the cheapest first."""
    if job.group == "explore":
        return 0 if job.config is None else 1
    if job.group == "liveness":
        return 2
    if job.group == "prove":
        return 4 if (job.group, job.name) == COMPARISON else 3
    return 5


def _classify(job: Job, check: Check) -> Refusal:
    if (job.group, job.name) == COMPARISON:
        return Refusal.COMPARISON
    if check.violations and check.verdict in {Verdict.SAFETY, Verdict.LIVENESS}:
        return Refusal.RUN
    return Refusal.PROOF if job.group == "prove" else Refusal.OTHER


def _run_job(run: CheckRun, job: Job) -> Check:
    if (job.group, job.name) == PROOF:  # the command would go on to search for a counterexample, for minutes
        return check_proof(run.tables, proved=KnownProofs(make_prover(tables=run.tables), run.results))
    [check] = run.run([job])
    return check
