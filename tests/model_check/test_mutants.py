"""Mutation testing: mutants are classified correctly, and the check compares them with the record."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from itertools import cycle
from pathlib import Path

import pytest

from hacore.protocol.table import ALWAYS
from hacore.protocol.tables import TABLES
from model_check.checks.mutation import check_mutants, find_gaps
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.models import MODELLED_TABLES, build_cluster_model
from model_check.models.properties import SAFETY_PROPERTIES
from model_check.mutants.configs import CONFIGS_BY_NAME
from model_check.mutants.lost_behaviour import ObservedBehaviour
from model_check.mutants.operators import builtin_mutants
from model_check.mutants.results import (
    UNTRIED,
    StoredResult,
    digest_model,
    is_record_current,
    load_current_results,
    load_results,
    save_results,
)
from model_check.mutants.runner import MutantResult, MutantStatus, MutationRunner
from model_check.mutants.schemata import MutantModels
from model_check.mutants.selection import SELECTION_SIZE, select_mutants
from model_check.report.outcome import Verdict
from tools.pages.mutants import guards_page, mutants_page

ALL_MUTANTS = builtin_mutants()


UNSAFE_MUTANT = "lrm.active.exit_frozen: without RELEASABLE"
EQUIVALENT_MUTANT = "service.request_start.balance: without BETTER_NODE_FOUND"
LIVENESS_MUTANT = "service.fence.fenced: left out"
HARMLESS_MUTANT = "lrm.wait.take_lock: given without LOCK_AVAILABLE"
REDUNDANT_MUTANT = replace(ALL_MUTANTS["lrm.wait.quit: left out"], kind="repeats its guard", table=TABLES["lrm"])


@pytest.fixture(scope="module")
def results() -> dict[str, MutantResult]:
    """Classify some mutants in two configurations."""
    lrm, row = TABLES["lrm"], TABLES["lrm"].by_id[REDUNDANT_MUTANT.row]
    again = replace(row, guard=row.guard & row.guard)
    twice = replace(
        REDUNDANT_MUTANT, table=replace(lrm, rows=tuple(again if other is row else other for other in lrm.rows))
    )
    chosen = [
        *(ALL_MUTANTS[name] for name in (UNSAFE_MUTANT, EQUIVALENT_MUTANT, LIVENESS_MUTANT, HARMLESS_MUTANT)),
        twice,
    ]
    return {result.mutant.name: result for result in MutationRunner(TABLES, ("suspect", "one restart")).run(chosen)}


@pytest.fixture(scope="module")
def models() -> MutantModels:
    return MutantModels(CONFIGS_BY_NAME["suspect"], TABLES)


def test_table_with_an_endless_loop_makes_a_model() -> None:
    """An LRM that has lost its lock may wait for ever, round after round."""
    lrm = TABLES["lrm"]
    endless = lrm.replace_rows({"lrm.lost.no_quorum": lrm.copy_row("lrm.lost.no_quorum", guard=ALWAYS)})
    rows = {
        action.row for action in build_cluster_model(CONFIGS_BY_NAME["suspect"], {**TABLES, "lrm": endless}).actions
    }
    assert "lrm.active.fenced" in rows


def test_every_table_has_all_kinds_of_mutants() -> None:
    assert len(ALL_MUTANTS) > 1000
    assert all(mutant.table != TABLES[mutant.table.name] for mutant in ALL_MUTANTS.values())
    kinds = {"given without", "does not", "left out", "without", "with the opposite of", "leads to"}
    assert {mutant.kind for mutant in ALL_MUTANTS.values()} == kinds
    assert {mutant.table.name for mutant in ALL_MUTANTS.values()} == set(MODELLED_TABLES)


def test_every_part_of_a_guard_is_dropped_and_negated() -> None:
    kinds = {(mutant.kind, mutant.part) for mutant in ALL_MUTANTS.values() if mutant.row == "lrm.lost.quit"}
    assert {
        ("without", "RELEASABLE"),
        ("with the opposite of", "RELEASABLE"),
        ("without", "~WORKER_RUNNING"),
        ("left out", ""),
    } <= kinds


@pytest.mark.parametrize(
    "name",
    [
        "lrm.wait.arm: does not OPEN_WATCHDOG",
        "lrm.active.no_quorum: left out",
        "crm.master.write: given without TOKEN_CURRENT",
        "crm.master.choose_changes: left out",
        "crm.master.refuse_lease: without LEASE_REQUESTED",
        "lrm.active.confirmed: left out",
        "lrm.lost.fenced: left out",
        "lrm.lost.give_up: without KILL_DUE",
        "service.fence.fenced: without FENCED",
        "service.started.lost: leads to freeze",
        "node.fence.done: does not FREE_LOCK",
        "disarm.deferred.start: left out",
        "worker.begin.start: left out",
    ],
)
def test_delta_matches_that_of_complete_models(name: str, models: MutantModels) -> None:
    ours = {action.identity for action in models.original.actions}
    theirs = {
        action.identity
        for action in build_cluster_model(
            models.config, {**TABLES, ALL_MUTANTS[name].table.name: ALL_MUTANTS[name].table}
        ).actions
    }
    found = models.delta(ALL_MUTANTS[name])
    assert {action.identity for action in found.new} == theirs - ours
    assert found.removed == ours - theirs


# ------------------------------------------------------------------------------------------------------- classification


def test_unsafe_mutant_is_caught(results: dict[str, MutantResult]) -> None:
    result = results[UNSAFE_MUTANT]
    assert (result.status, result.property) == (MutantStatus.KILLED, "NodeGuarded")
    assert [step.number for step in result.steps] == list(range(1, len(result.steps) + 1))
    assert result.steps[-1].row == "lrm.active.close_to_exit"


def test_mutant_with_the_same_model_is_equivalent(results: dict[str, MutantResult]) -> None:
    assert results[EQUIVALENT_MUTANT].status is MutantStatus.EQUIVALENT
    assert results[EQUIVALENT_MUTANT].reason == "the model has the same steps"


def test_mutant_with_the_same_firing_rows_is_equivalent(results: dict[str, MutantResult]) -> None:
    assert results[REDUNDANT_MUTANT.name].status is MutantStatus.EQUIVALENT
    assert results[REDUNDANT_MUTANT.name].reason == "in every case the same row fires (Z3)"


def test_safe_mutant_with_lost_behaviour_is_liveness(results: dict[str, MutantResult]) -> None:
    assert (results[LIVENESS_MUTANT].status, results[LIVENESS_MUTANT].reason) == (
        MutantStatus.LIVENESS,
        "the service is never recovery",
    )


def test_safe_mutant_without_loss_is_defence_in_depth(results: dict[str, MutantResult]) -> None:
    assert results[HARMLESS_MUTANT].status is MutantStatus.DEFENCE


def test_constant_fields_count_as_reached(models: MutantModels) -> None:
    """Otherwise its value would count as lost in comparison with a model in which the field changes."""
    ground = GroundModel(models.original)
    assert not any(slot.field.name == "power_off" for slot in ground.variable_slots)
    assert ("power_off", "none") in ObservedBehaviour.of(ground, explore(ground, engine="numpy", limit=1)).reached


# ---------------------------------------------------------------------------------------------------------- record


def test_selection_covers_tables_kinds_and_results() -> None:
    quick = {
        status: StoredResult(status.value, config="suspect" if status is MutantStatus.LIVENESS else "")
        for status in MutantStatus
    }
    record = {name: quick[status] for name, status in zip(ALL_MUTANTS, cycle(MutantStatus), strict=False)}
    chosen = select_mutants(record)
    assert len(chosen) == SELECTION_SIZE >= 60
    assert chosen == select_mutants(dict(reversed(record.items()))), "and is always the same"
    assert {ALL_MUTANTS[name].table.name for name in chosen} == set(MODELLED_TABLES)
    assert {ALL_MUTANTS[name].kind for name in chosen} == {mutant.kind for mutant in ALL_MUTANTS.values()}
    assert {record[name].status for name in chosen} == set(MutantStatus) - {MutantStatus.NEEDED}, (
        "such mutants take too long"
    )


def test_mutants_that_need_deep_configurations_are_not_selected() -> None:
    name = "lrm.wait.take_lock: given without LOCK_AVAILABLE"
    assert select_mutants({name: StoredResult(MutantStatus.KILLED.value, "OneMaster", "suspect")}) == [name]
    assert select_mutants({name: StoredResult(MutantStatus.KILLED.value, "OneMaster", "two masters")}) == []


@pytest.mark.slow  # after a change of the tables, `hacore protocol mutants --write` takes long
def test_every_mutant_is_decided() -> None:
    assert list(find_gaps(load_results(), is_record_current())) == []


def test_missing_undecided_and_outdated_results_are_gaps() -> None:
    record = dict.fromkeys(ALL_MUTANTS, StoredResult(MutantStatus.DEFENCE.value))
    assert list(find_gaps(record, is_current=True)) == []
    assert "have changed" in next(find_gaps(record, is_current=False))
    record[UNSAFE_MUTANT] = StoredResult(MutantStatus.NEEDED.value)
    assert next(find_gaps(record, is_current=True)).startswith(f"{UNSAFE_MUTANT} is neither killed nor proved safe")
    del record[UNSAFE_MUTANT]
    assert f"no result for 1 of {len(ALL_MUTANTS)} mutants, such as {UNSAFE_MUTANT}" in next(find_gaps(record, True))


def test_changed_row_makes_all_results_outdated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    decided = {HARMLESS_MUTANT: StoredResult(MutantStatus.DEFENCE.value)}
    save_results(decided, path := tmp_path / "results.json")
    assert load_current_results(path) == decided
    monkeypatch.setattr("model_check.mutants.results.digest_model", digest_model.__wrapped__)
    monkeypatch.setattr("model_check.mutants.results.TABLES", {**TABLES, "lrm": ALL_MUTANTS[UNSAFE_MUTANT].table})
    assert not is_record_current(path)
    assert load_current_results(path) == {}


@pytest.mark.slow
def test_digest_of_the_model_does_not_depend_on_what_the_process_has_built() -> None:
    program = """
from model_check.models import build_cluster_model
from model_check.mutants import configs, results
{}
print(results.digest_model())
"""
    steps = "", "build_cluster_model(configs.CONFIGS_BY_NAME['suspect'])"
    assert len({subprocess.check_output([sys.executable, "-c", program.format(step)]) for step in steps}) == 1


def test_record_names_existing_mutants_properties_and_configurations() -> None:
    record = load_results()
    assert set(record) <= set(ALL_MUTANTS)
    names = {prop.name for prop in SAFETY_PROPERTIES}
    assert {result.property for result in record.values() if result.status == MutantStatus.KILLED} <= names
    assert {result.config for result in record.values()} - {""} <= set(CONFIGS_BY_NAME)
    assert all(result.steps for result in record.values() if result.status == MutantStatus.KILLED)


def test_page_lists_mutants_that_were_not_run() -> None:
    name = "lrm.wait.take_lock: given without LOCK_AVAILABLE"
    record = {name: StoredResult(MutantStatus.KILLED.value, "OneMaster", "suspect", steps=7)}
    assert "- given without `LOCK_AVAILABLE`: killed: OneMaster" in mutants_page(record)
    assert f"- given without `NO_FENCE_MARK`: {UNTRIED}" in mutants_page(record)
    assert "given `LOCK_AVAILABLE` | **OneMaster** |" in guards_page(record)


def test_record_is_in_the_order_of_the_tables(tmp_path: Path) -> None:
    record = dict(list(load_results().items())[:5])
    save_results(dict(reversed(record.items())), tmp_path / "results.json")
    assert list(load_results(tmp_path / "results.json").items()) == list(record.items())


# ----------------------------------------------------------------------------------------------------------- check


def test_wrong_record_fails_the_check() -> None:
    check = check_mutants(results={"service.fence.fenced: without FENCED": StoredResult(MutantStatus.DEFENCE.value)})
    assert check.verdict is Verdict.BROKEN
    assert "service.fence.fenced: without FENCED\n  recorded: defence in depth\n  now:      killed: " in check.problem
    assert "FenceBeforeRecover" in check.problem


def test_record_of_an_unknown_mutant_fails_the_check() -> None:
    check = check_mutants(results={"lrm.wait.none: left out": StoredResult(MutantStatus.EQUIVALENT.value)})
    assert check.verdict is Verdict.BROKEN
    assert "is recorded, but does not exist" in check.problem
