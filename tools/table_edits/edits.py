"""The edits that the job tries: single changes of a row, and added rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import reduce
from itertools import chain, zip_longest
from operator import and_
from random import Random

from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, FactSource, Guard, Row, Table, TableError
from model_check.mutants.operators import NEVER, Mutant, mutate_table

CHANGES = ("does not", "without", "given without", "leads to", "left out")
ADDITION = "after the new row"
ADDITIONS_PER_ROW = 3
"""How many new rows are drawn for the place in front of each row. There are thousands of possible ones."""


def list_edits(prefixes: Sequence[str], seed: int = 0, sample: int | None = None) -> list[Mutant]:
    """Return the edits whose names begin with one of the prefixes. The seed draws the added rows and the sample.

    A ``sample`` has up to that many edits per table: changes and added rows in turn. It includes each smaller one.
    """
    edits: list[Mutant] = []
    for table in TABLES.values():
        changes = [edit for edit in mutate_table(table) if edit.kind in CHANGES]
        kinds = [_select(changes, prefixes), _select([*_draw_additions(table, seed)], prefixes)]
        if sample is None:
            edits += chain(*kinds)
            continue
        for kind in kinds:
            Random(f"{seed} {table.name}").shuffle(kind)
        in_turn = [edit for pair in zip_longest(*kinds) for edit in pair if edit]
        edits += in_turn[:sample]
    return edits


def _select(edits: Sequence[Mutant], prefixes: Sequence[str]) -> list[Mutant]:
    return list({edit.name: edit for edit in edits if edit.name.startswith(tuple(prefixes))}.values())


def add_row(table: Table, before: Row, guard: Guard, step: Row) -> Mutant:
    """Return the table with a new row in front of ``before``, which has the target and the actions of ``step``.

    Raises TableError if that is no valid table.
    """
    row = replace(step, id=f"{before.id}_added", state=before.state, guard=guard, why="")
    text = ", ".join([f"{guard} -> {row.target}", *map(str, row.do)])
    return Mutant(ADDITION, before.id, text, table.replace_rows({before.id: (row, before)}))


def _draw_additions(table: Table, seed: int) -> Iterator[Mutant]:
    for before in table.rows:
        rng = Random(f"{seed} {before.id}")
        drawn = (_draw_addition(table, before, rng) for _ in range(ADDITIONS_PER_ROW))
        yield from filter(None, drawn)


def _draw_addition(table: Table, before: Row, rng: Random) -> Mutant | None:
    """Draw one or two facts, and the step of a row. Each comes from the same state or from the whole table."""
    all_facts = [fact for fact in table.facts if fact.source is not FactSource.STORE]
    pools = (table.facts_of(before.state) or all_facts, all_facts)
    facts = dict.fromkeys(rng.choice(rng.choice(pools)) for _ in range(rng.randint(1, 2)))
    guard: Guard = reduce(and_, [rng.choice([fact, ~fact]) for fact in facts])
    step = rng.choice(rng.choice([table.by_state[before.state], table.rows]))
    with suppress(TableError):
        return add_row(table, before, guard, step)
    return None


def remove_dead_rows(table: Table) -> Table:
    """Remove the rows that an edit has plainly disabled, as an engineer would, so that the lint does not refuse it."""
    dead: list[Row] = []
    for rows in table.by_state.values():
        last = next((index for index, row in enumerate(rows) if row.guard is ALWAYS), 0)
        dead += [row for index, row in enumerate(rows) if index > last or row.guard is NEVER]
    return table.replace_rows({row.id: () for row in dead})
