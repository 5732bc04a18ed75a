"""Counterexamples that consist of the rows of one table, for the checks that need no model."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hacore.core.protocol.properties import PropertyDeclaration
from hacore.core.protocol.table import Row, Table
from model_check.report.changed_rows import find_effective_changes, mark_steps
from model_check.report.lanes import assign_lanes
from model_check.report.narration import ACTORS, CONSEQUENCES
from model_check.report.outcome import Step, Violation


def find_path(table: Table, state: str) -> list[Row]:
    """Return the fewest rows that lead from the first state to this one; none if it is unreachable."""
    paths: dict[str, list[Row]] = {table.initial: []}
    queue = [table.initial]
    for reached in queue:
        for row in table.by_state[reached]:
            if row.target not in paths:
                paths[row.target] = [*paths[reached], row]
                queue.append(row.target)
    return paths.get(state, [])


def describe_run(
    prop: PropertyDeclaration, path: Sequence[Row], cycle: Sequence[Row], tables: Mapping[str, Table]
) -> Violation:
    """Return the run of these rows, which violates a property. Those of ``cycle`` then repeat for ever."""
    binding = {"n": 0, "m": 0}
    changes = find_effective_changes(tables)
    steps = []
    for number, row in enumerate((*path, *cycle), 1):
        actor = ACTORS[row.id.partition(".")[0]].format_map(binding)
        sentence = f"{actor} goes from state {row.state} to {row.target}, by the guard {row.guard}."
        if row.id in changes:
            sentence += f" CHANGED: {row.id}: {changes[row.id]}."
        steps.append(assign_lanes(Step(number, row.id, row.id, {}, sentence, fired=(row.id,)), binding, tables))
    marked = tuple(mark_steps(steps, tables, None))
    return Violation(*prop, marked[: len(path)], marked[len(path) :], consequence=CONSEQUENCES[prop.name])
