"""An exploration is reused for other rows only if it would have the same result."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from random import Random
from types import FrameType
from typing import Any

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import local_fact, phase_row, state_row
from hacore.core.protocol.table import ALWAYS, Table
from hacore.core.protocol.tables import lrm_table, service_table
from model_check.cache import ResultCache
from model_check.checks.known_rows import StepMarker, explore_changed_rows
from model_check.checks.liveness import check_liveness, mark_fair_steps
from model_check.checks.safety import build_checked_model, explore_config
from model_check.language.expr import LangError
from model_check.models import MODELLED_TABLES
from model_check.models.configs import PROOF_CONFIG, ModelConfig, one_node_config
from model_check.models.liveness import STARTABLE_RUNS
from model_check.models.some_rows import build_rows, describe_frame, list_affected_rows
from model_check.mutants.operators import builtin_mutants
from model_check.report.outcome import Check, Verdict
from tests.model_check.changed_tables import add_waiting_state, change_row, remove_rows, replace_rows

NEW_FACT = local_fact("NEW_FACT", "Something else holds.")
SMALL = one_node_config("small", "One node.", "suspect restart", generations=1)
WITH_ALL_READERS = replace(PROOF_CONFIG, policy="freeze", generations=1, fault_episodes=True)
Tables = Mapping[str, Table]


def draw_edits(seed: int, count: int) -> Iterator[tuple[str, Tables]]:
    """Yield mutants, and rows that wait for a new fact, get a new state, or get a new row in front of them."""
    random = Random(seed)
    rows = [row for name in MODELLED_TABLES for row in TABLES[name].rows if row.guard is not ALWAYS]
    for mutant in random.sample([*builtin_mutants().values()], count):
        yield mutant.name, TABLES | {mutant.table.name: mutant.table}
    for row in random.sample(rows, count // 3):
        yield f"{row.id} waits", change_row(row.id, guard=row.guard & NEW_FACT)
    for row in random.sample(rows, count // 6):
        yield f"{row.id} has a new state", add_waiting_state(row.id)
    for row in random.sample(rows, count // 6):
        before = phase_row(f"{row.id}_early", row.state, NEW_FACT, row.target)
        yield f"{row.id} has a row before it", replace_rows({row.id: (before, row)})


def explore_by_rows(
    check: Callable[..., Check], config: ModelConfig, tables: Tables, mark_steps: StepMarker = lambda *_: {}
) -> tuple[Check, bool]:
    """Return the result with the cache, and whether it was found without building the whole model."""
    results, runs = ResultCache(), []

    def run() -> Check:
        runs.append(check(tables, results=results))
        return runs[0]

    return explore_changed_rows(run, results, "test", config, tables, mark_steps=mark_steps), not runs


explore_small = partial(explore_by_rows, partial(explore_config, SMALL), SMALL)
check_starts = partial(
    explore_by_rows,
    partial(check_liveness, STARTABLE_RUNS),
    STARTABLE_RUNS.config,
    mark_steps=partial(mark_fair_steps, STARTABLE_RUNS),
)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.search) for seed in range(2, 12))])
@pytest.mark.parametrize(
    ("with_cache", "without"),
    [(explore_small, partial(explore_config, SMALL)), (check_starts, partial(check_liveness, STARTABLE_RUNS))],
    ids=["safety", "liveness"],
)
def test_result_from_the_cache_equals_that_without_it(
    with_cache: Callable[[Tables], tuple[Check, bool]], without: Callable[[Tables], Check], seed: int
) -> None:
    with_cache(TABLES)
    cases = set()
    for name, tables in draw_edits(seed, 24):
        try:
            expected = without(tables)
        except LangError:
            continue
        found, is_reused = with_cache(tables)
        assert replace(found, seconds=0.0, is_cached=False, model_digest="") == expected, name
        cases.add(is_reused)
    assert cases == {True, False}


@pytest.mark.thorough
def test_only_a_row_that_can_fire_in_the_configuration_costs_its_model() -> None:
    assert [explore_small(TABLES)[1], explore_small(TABLES)[1]] == [False, True]
    assert explore_small(remove_rows("service.started.move"))[1]
    assert explore_small(add_waiting_state("service.started.move"))[1]
    check, is_reused = explore_small(change_row("service.fence.fenced", guard=ALWAYS))
    assert (check.verdict, is_reused) == (Verdict.SAFETY, False)


@pytest.mark.thorough
def test_row_that_changes_only_the_fairness_is_checked_again() -> None:
    """Rows behind one that tests ROUND_LATE are strongly fair."""
    check_starts(TABLES)
    late = [row for row in lrm_table.LRM.rows if lrm_table.ROUND_LATE in row.guard.facts()]
    assert {row.guard for row in late} == {lrm_table.ROUND_LATE}
    tables = replace_rows({row.id: lrm_table.LRM.copy_row(row.id, guard=NEW_FACT) for row in late})
    check, is_reused = check_starts(tables)
    assert (check.verdict, is_reused) == (Verdict.LIVENESS, False)


def test_frame_has_the_rows_that_other_steps_name() -> None:
    row = service_table.SERVICE.by_id["service.started.move"]
    frames = [
        describe_frame(TABLES),
        describe_frame(change_row(row.id, guard=row.guard & service_table.NODE_OFF)),
        describe_frame(replace_rows({row.id: (state_row("service.started.new", NEW_FACT, "fence"), row)})),
    ]
    assert len(set(map(repr, frames))) == len(frames)


@pytest.mark.thorough
def test_only_known_functions_read_the_tables() -> None:
    """A further one must be covered by describe_frame, unless it builds only the steps of the rows that it reads."""
    readers = set()

    class NotingTables(dict[str, Table]):
        def __getitem__(self, name: str) -> Table:
            frame: FrameType | Any = sys._getframe(1)
            while frame.f_code.co_name.startswith("<"):  # a comprehension
                frame = frame.f_back
            readers.add(frame.f_code.co_qualname)
            return super().__getitem__(name)

    build_checked_model(WITH_ALL_READERS, NotingTables(TABLES))
    assert readers == {
        "build_cluster_model.<locals>.build",
        "add_meanings",
        "list_decisions",
        "_list_write_outcomes",
        "ClusterModel.list_plans",
        "ClusterModel.list_states",
        "ClusterModel.list_rows_with",
        "_marked_or_planned",
    }


@pytest.mark.slow
def test_steps_of_unaffected_rows_stay_and_the_others_are_built_as_in_the_whole_model() -> None:
    before = build_checked_model(WITH_ALL_READERS, TABLES)
    for mutant in Random(1).sample([*builtin_mutants().values()], 30):
        tables = TABLES | {mutant.table.name: mutant.table}
        if describe_frame(tables) == describe_frame(TABLES):
            rows = list_affected_rows(mutant.table, [mutant.table.by_id[mutant.row].state])
            kept = [step for step in before.actions if rows.isdisjoint(step.name.split())]
            parts = [*kept, *build_rows(WITH_ALL_READERS, tables, rows).actions]
            whole = build_checked_model(WITH_ALL_READERS, tables)
            assert {(it.identity, it.tags) for it in parts} == {(it.identity, it.tags) for it in whole.actions}
            assert whole.invariants == before.invariants
