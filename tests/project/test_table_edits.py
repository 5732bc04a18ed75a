"""The job in which the simulator judges the checker finds harmful edits, and fails if the check passes one."""

import json
from collections import Counter
from collections.abc import Callable, Mapping
from copy import copy
from functools import cache, partial
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.table import ALWAYS, Guard, Table
from hacore.core.protocol.tables import power_table, service_table
from hacore.core.protocol.tables.power_table import POWER
from hacore.core.protocol.tables.service_table import SERVICE
from model_check.cache import ResultCache
from model_check.checks.runner import CheckRun, Job
from model_check.mutants.operators import Mutant
from model_check.report.outcome import Check, Verdict, Violation
from tools.table_edits.__main__ import main
from tools.table_edits.edit_check import Refusal, check_edit
from tools.table_edits.edit_simulation import Effect, Recording, choose_runs, observe_steps, record_run, simulate_edit
from tools.table_edits.edits import ADDITION, add_row, list_edits, remove_dead_rows
from tools.table_edits.hazards import HAZARDS, SEEDS, HazardRun
from tools.table_edits.judge import check_edits
from tools.table_edits.power_watch import POWER_ON, RESET, NeedlessEvent

pytestmark = pytest.mark.thorough
UNSAFE_EDIT = "copy.found.stop: does not BLOCK_WORKERS"
HARMLESS_EDIT = "copy.found.stop: does not REPORT_COPY"


@cache
def record_hazard(hazard: str, seeds: int = SEEDS) -> list[Recording]:
    return [record_run(HazardRun(hazard, seed)) for seed in range(seeds)]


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
        ("watchdog.closed.wait: leads to armed", Effect.MALFUNCTION, "TypeError"),
        ("gate.due.ready: leads to working", Effect.MALFUNCTION, "ConvergenceError"),
        (HARMLESS_EDIT, Effect.HARMLESS, ""),
        ("takeover.held.continue: does not SWITCH_PEER_OFF", Effect.NOT_REACHED, ""),
    ],
)
def test_effects_are_told_apart(name: str, effect: Effect, cause: str) -> None:
    [edit] = list_edits([name])
    result = simulate_edit(edit, record_hazard("moves to copies", 2), 2)
    assert (result.effect, result.cause) == (effect, cause)


def test_edit_of_the_interlock_is_simulated_with_it() -> None:
    [edit] = list_edits(["owner.free.take: does not TAKE_RECORD"])
    recordings = [record_run(HazardRun("moves to copies", 0, has_interlock)) for has_interlock in (False, True)]
    assert choose_runs(edit, recordings, 2) == recordings[1:]


def fence_for_each_failed_stop(state: str) -> Mutant:
    row = SERVICE.by_id[f"service.{state}.fence"]
    return add_row(SERVICE, row, service_table.STOP_FAILED, row)


@pytest.mark.parametrize("state", ["request_stop", "relocate"])
def test_fencing_that_no_operator_has_asked_for_is_needless(state: str) -> None:
    result = simulate_edit(fence_for_each_failed_stop(state), record_hazard("stuck services"), 0)
    assert (result.effect, result.cause) == (Effect.NEEDLESS, RESET)


def reconsider_if(guard: Guard) -> Mutant:
    """Return an edit by which a machine that was left off may be switched on after all."""
    return add_row(POWER, POWER.by_id["power.kept_off.stay"], guard, POWER.by_id["power.off.wait"])


def test_power_on_against_an_operator_is_needless() -> None:
    guard = power_table.POWER_ON_WANTED & power_table.MEMBER & ~power_table.SWITCHED_ON_TODAY
    result = simulate_edit(reconsider_if(guard), record_hazard("lost machines"), 0)
    assert (result.effect, result.cause) == (Effect.NEEDLESS, POWER_ON)
    assert "operator" in result.detail


@pytest.mark.parametrize(
    ("row", "reason"),
    [("unwanted", "power_on is false"), ("halted", "paused"), ("removed", "has left"), ("repeated", "twice")],
)
def test_each_reason_to_leave_a_machine_off_is_watched(row: str, reason: str) -> None:
    [edit] = list_edits([f"power.off.{row}: left out"])
    result = simulate_edit(edit, record_hazard("lost machines"), 0)
    assert result.effect is Effect.NEEDLESS
    assert reason in result.detail


def test_added_row_that_never_fires_is_not_harmless() -> None:
    edit = reconsider_if(power_table.LEFT_BEHIND)
    recordings = record_hazard("lost machines")
    assert choose_runs(edit, recordings, 0)
    assert simulate_edit(edit, recordings, 0).effect is Effect.NOT_REACHED


@pytest.mark.parametrize("hazard", ["power fencing", "fenced stops", "paused daemons"])
def test_resets_after_faults_are_justified(hazard: str) -> None:
    needless = list[NeedlessEvent]()
    for jitter in range(3):
        HazardRun(hazard, 1, jitter=jitter).run(TABLES, needless.append)
    assert not needless
    assert any(node.boot_number > 1 for node in HAZARDS[hazard](1).run(converge=False).nodes.values())


@pytest.mark.parametrize(
    ("edited_jitters", "own_jitters", "effect"),
    [({0, 1, 2}, set(), Effect.NEEDLESS), ({0, 1}, set(), Effect.HARMLESS), ({0, 1, 2}, {2}, Effect.HARMLESS)],
)
def test_needless_event_must_not_depend_on_delays(edited_jitters: set[int], own_jitters: set[int], effect: Effect):
    def run(self: HazardRun, tables: Mapping[str, Table], report: Callable[[NeedlessEvent], object]) -> None:
        jitters = own_jitters if tables == TABLES else edited_jitters
        if self.jitter in jitters:
            report(NeedlessEvent(RESET, ""))

    recordings = record_hazard("stuck services")
    with patch.object(HazardRun, "run", run):
        result = simulate_edit(fence_for_each_failed_stop("relocate"), recordings, 0, converge=False)
    assert result.effect is effect


def test_sample_has_changed_and_added_rows_of_each_table() -> None:
    sample = list_edits([""], seed=1, sample=4)
    counts = Counter((edit.table.name, edit.kind == ADDITION) for edit in sample)
    assert counts == {(table, is_added): 2 for table in TABLES for is_added in (False, True)}
    names = {edit.name for edit in sample}
    assert names < {edit.name for edit in list_edits([""], seed=1, sample=5)}
    assert names != {edit.name for edit in list_edits([""], seed=2, sample=4)}


def test_dead_rows_are_removed_before_the_check() -> None:
    [left_out] = list_edits(["power.on.cut: left out"])
    assert POWER.by_id.keys() - remove_dead_rows(left_out.table).by_id.keys() == {"power.on.cut"}
    assert POWER.by_id.keys() - remove_dead_rows(reconsider_if(ALWAYS).table).by_id.keys() == {"power.kept_off.stay"}


def run_job(directory: Path, check: str, *options: str) -> int:
    """Run the job for an unsafe and a harmless edit, with a checker that consists of one check."""
    list_jobs = CheckRun.list_jobs
    with patch.object(CheckRun, "list_jobs", lambda run: [job for job in list_jobs(run) if job.name == check]):
        return main(
            [UNSAFE_EDIT, HARMLESS_EDIT, "--hazard", "moves to copies", "--directory", str(directory), *options]
        )


def test_job_fails_if_the_check_passes_an_unsafe_edit(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run_job(tmp_path, "second copy") == 0
    output = capsys.readouterr().out
    assert "| copy | 2 | 1 | 0 | 0 | 1 | 0 | 0 | 0 |" in output
    assert "| unsafe | 1 | 0 | 1 | 0 | 0 | 0 |" in output
    assert "| harmless | 1 | 1 | 0 | 0 | 0 | 0 |" in output
    assert run_job(tmp_path, "gate", "--recheck") == 1
    output = capsys.readouterr().out
    assert "| copy | 2 | 1 | 0 | 0 | 1 | 0 | 1 | 0 |" in output
    assert f"The check passes a harmful edit: {UNSAFE_EDIT}" in output
    assert "recording" not in output


def test_job_fails_if_the_check_rejects_everything(tmp_path: Path) -> None:
    job = Job("prove", "anything", lambda: Check("prove", "anything", "", Verdict.NOT_PROVED))
    with patch.object(CheckRun, "list_jobs", lambda _: [job]), pytest.raises(SystemExit, match="own tables"):
        check_edits(list_edits([UNSAFE_EDIT]), tmp_path)


@pytest.mark.parametrize(
    ("failing", "refusal"),
    [
        ("tables safeguards interlock recovery", Refusal.RUN),
        ("tables safeguards interlock", Refusal.PROOF),
        ("tables safeguards", Refusal.COMPARISON),
        ("tables", Refusal.OTHER),
        ("", None),
    ],
)
def test_refusal_has_the_best_reason(failing: str, refusal: Refusal | None, tmp_path: Path) -> None:
    checks = [
        Check("lint", "tables", "", Verdict.BROKEN),
        Check("prove", "safeguards", "", Verdict.NOT_PROVED),
        Check("prove", "interlock", "", Verdict.NOT_PROVED),
        Check("liveness", "recovery", "", Verdict.LIVENESS, violations=(Violation("Recovers", "", ()),)),
    ]
    jobs = [Job(check.group, check.name, partial(copy, check)) for check in checks if check.name in failing]
    path = tmp_path / "tables.json"
    path.write_text(json.dumps([export(POWER)]))
    with patch.object(CheckRun, "list_jobs", lambda _: jobs), patch.object(ResultCache, "load", return_value=None):
        assert check_edit("", path).refusal is refusal
