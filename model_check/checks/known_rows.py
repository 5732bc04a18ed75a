"""Reuse the exploration of a configuration without building its model, if no changed row changes a ground step.

The cache has the rows with which a configuration has passed, and a summary of that ground model. For other rows, only
the steps that they affect are built (:mod:`model_check.models.some_rows`), and grounded with the values that the fields
had in that model. If no field gets a further value, and each of these steps is as before, then all steps agree on all
states with such values. These include the initial state, and no step leaves them. So both models have the same runs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache

from msgspec import Struct

from hacore.core.protocol.table import Table
from model_check.cache import ResultCache, digest
from model_check.checks.known_explorations import GroundSummary
from model_check.language.expr import value_of
from model_check.language.ground import GroundModel
from model_check.models import MODELLED_TABLES
from model_check.models.configs import ModelConfig
from model_check.models.some_rows import build_rows, describe_frame, list_affected_rows
from model_check.report.outcome import Check, Verdict

MAX_VERSIONS = 8
"""The number of versions of the rows that the cache keeps for a configuration."""
StepMarker = Callable[[GroundModel, Mapping[str, Table]], Mapping[int, object]]
"""Returns the marks of a model's steps: see :meth:`GroundSummary.of`."""


class PassedRows(Struct, frozen=True):
    """A version of the rows, and the result that it has had."""

    states: dict[str, dict[str, tuple[str, list[str]]]]
    """By table and state: a hash of its rows, and their ids."""
    check: Check


def explore_changed_rows(
    run: Callable[[], Check],
    results: ResultCache,
    about: str,
    config: ModelConfig,
    tables: Mapping[str, Table],
    *,
    mark_steps: StepMarker = lambda *_: {},
) -> Check:
    """Return the result of ``run``, or that of an earlier run with the same ground steps.

    ``run`` must explore the configuration with :func:`explore_once`. ``about`` must identify all of its inputs other
    than the rows, so the tables must bring no code of their own.
    """
    key = digest("rows", about, describe_frame(tables))
    states = {name: _digest_states(tables[name]) for name in MODELLED_TABLES}
    versions = results.load(key, list[PassedRows]) or []
    if versions:
        nearest = min(versions, key=lambda passed: len(_list_stale_rows(passed, tables)))
        summary = results.load(nearest.check.model_digest, GroundSummary)
        if summary and _has_same_steps(summary, _list_stale_rows(nearest, tables), config, tables, mark_steps):
            return replace(nearest.check, is_cached=True)
        versions.remove(nearest)
        versions.insert(0, nearest)  # the next edit probably starts from the same rows
    check = run()
    if check.verdict is Verdict.PASSED:
        results.store(key, [PassedRows(states, check), *versions][:MAX_VERSIONS])
    return check


@cache
def _digest_states(table: Table) -> dict[str, tuple[str, list[str]]]:
    states = {}
    for state, rows in table.by_state.items():
        behaviour = []
        for row in rows:
            facts = [(fact.name, fact.source) for fact in (*row.guard.facts(), *row.given)]
            actions = [(action.name, action.scope) for action in row.do]
            behaviour.append((row.id, str(row.guard), facts, row.target, actions, row.ends_round))
        states[state] = digest(behaviour), [row.id for row in rows]
    return states


def _list_stale_rows(passed: PassedRows, tables: Mapping[str, Table]) -> frozenset[str]:
    """Return the rows of either version whose steps may differ."""
    stale = set[str]()
    for name, before in passed.states.items():
        after = _digest_states(tables[name])
        if changed := {state for state in before | after if before.get(state) != after.get(state)}:
            stale |= list_affected_rows(tables[name], changed)
            stale.update(*(before[state][1] for state in changed & before.keys()))
    return frozenset(stale)


def _has_same_steps(
    before: GroundSummary,
    rows: frozenset[str],
    config: ModelConfig,
    tables: Mapping[str, Table],
    mark_steps: StepMarker,
) -> bool:
    if not rows:
        return True
    model = build_rows(config, tables, rows)
    values = {}
    for name, field in model.fields.items():
        numbers = range(field.type.size)
        values[name] = [number for number in numbers if str(value_of(field.type, number)) in before.values[name]]
    ground = GroundModel(model, values)
    after = GroundSummary.of(ground, mark_steps(ground, tables))
    return after.values == before.values and all(after.rows.get(row) == before.rows.get(row) for row in rows)
