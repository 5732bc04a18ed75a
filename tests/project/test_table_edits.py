"""The job in which the simulator judges the checker finds unsafe edits, and fails if the check passes one."""

from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.checks.runner import CheckRun, Job
from model_check.report.outcome import Check, Verdict
from tools.table_edits.__main__ import main
from tools.table_edits.edit_simulation import Effect, choose_runs, observe_steps, record_run, simulate_edit
from tools.table_edits.hazards import HAZARDS, HazardRun
from tools.table_edits.judge import check_edits, list_edits

pytestmark = pytest.mark.thorough
UNSAFE_EDIT = "copy.found.stop: does not BLOCK_WORKERS"


def test_simulator_runs_a_variant_of_each_table() -> None:
    variants = {name: replace(table) for name, table in TABLES.items()}
    used: set[Table] = set()
    with observe_steps(lambda table, *_: used.add(table)):
        for hazard in ("moves to copies", "replicas", "disarming", "pair"):
            HazardRun(hazard, 1, has_interlock=True).run(variants)
    assert used == {*variants.values()}


@pytest.mark.parametrize("hazard", ["groups", "guests"])
def test_recording_does_not_change_a_run(hazard: str) -> None:
    plain = HAZARDS[hazard](1).run(converge=False)
    with observe_steps(lambda _table, _state, list_facts: list_facts()):
        recorded = HAZARDS[hazard](1).run(converge=False)
    assert recorded.events == plain.events


@pytest.mark.parametrize(
    ("name", "effect", "cause"),
    [
        ("worker.begin.hand_over: left out", Effect.UNSAFE, "SingleOwner"),
        ("watchdog.closed.wait: leads to armed", Effect.EXCEPTION, "TypeError"),
        ("gate.due.ready: leads to working", Effect.NO_FINDING, ""),  # an endless loop
        ("takeover.held.continue: does not SWITCH_PEER_OFF", Effect.NOT_REACHED, ""),
    ],
)
def test_effects_are_told_apart(name: str, effect: Effect, cause: str) -> None:
    [edit] = list_edits([name])
    result = simulate_edit(edit, [record_run(HazardRun("moves to copies", seed)) for seed in range(2)], 2)
    assert (result.effect, result.cause) == (effect, cause)


def test_edit_of_the_interlock_is_simulated_with_it() -> None:
    [edit] = list_edits(["owner.free.take: does not TAKE_RECORD"])
    recordings = [record_run(HazardRun("moves to copies", 0, has_interlock)) for has_interlock in (False, True)]
    assert choose_runs(edit, recordings) == recordings[1:]


def run_job(directory: Path, check: str, *options: str) -> int:
    """Run the job for one unsafe edit, with a checker that consists of one check."""
    list_jobs = CheckRun.list_jobs
    with patch.object(CheckRun, "list_jobs", lambda run: [job for job in list_jobs(run) if job.name == check]):
        return main([UNSAFE_EDIT, "--hazard", "moves to copies", "--directory", str(directory), *options])


def test_job_fails_if_the_check_passes_an_unsafe_edit(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_job(tmp_path, "second copy") == 0
    assert "| copy | 1 | 1 | 0 | 0 | 1 | 0 | explore 1 |" in capsys.readouterr().out
    assert run_job(tmp_path, "gate", "--recheck") == 1
    output = capsys.readouterr().out
    assert f"The check passes an unsafe edit: {UNSAFE_EDIT}" in output
    assert "recording" not in output


def test_job_fails_if_the_check_rejects_everything(tmp_path: Path) -> None:
    job = Job("prove", "anything", lambda: Check("prove", "anything", "", Verdict.NOT_PROVED))
    with patch.object(CheckRun, "list_jobs", lambda _: [job]), pytest.raises(SystemExit, match="own tables"):
        check_edits(list_edits([UNSAFE_EDIT]), tmp_path)
