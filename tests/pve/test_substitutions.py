"""The tables of Proxmox VE HA are hacore's tables with all substitutions; each substitution also works alone."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from msgspec import structs

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Row, Table, TableError
from model_check.pve_rows.pve_tables import SUBSTITUTIONS, SUBSTITUTIONS_BY_NAME
from model_check.pve_rows.substitution import Substitution, apply_substitutions, replace_facts
from tests.pve.pve_variant import PVE_TABLES


def ordered_rows(table: Table) -> list[Row]:
    """The rows in the order in which they are tried."""
    return [row for its in table.by_state.values() for row in its]


def test_names_are_unique() -> None:
    assert len(SUBSTITUTIONS_BY_NAME) == len(SUBSTITUTIONS)


@pytest.mark.parametrize("one", SUBSTITUTIONS, ids=lambda substitution: substitution.name)
def test_each_substitution_has_an_effect_alone_and_among_all(one: Substitution) -> None:
    alone, without = (
        apply_substitutions(TABLES, one),
        apply_substitutions(TABLES, *(other for other in SUBSTITUTIONS if other is not one)),
    )
    assert any(ordered_rows(alone[name]) != ordered_rows(table) for name, table in TABLES.items())
    assert any(ordered_rows(without[name]) != ordered_rows(table) for name, table in PVE_TABLES.items())


def test_every_difference_comes_from_a_substitution() -> None:
    """Each row is hacore's own, or comes from a substitution, after the transforms that some apply to every row."""
    for name, table in PVE_TABLES.items():
        known = {*TABLES[name].rows, *(row for substitution in SUBSTITUTIONS for row in substituted_rows(substitution))}
        for substitution in SUBSTITUTIONS:
            known = {substitution.transforms[name](row) for row in known} if name in substitution.transforms else known
        known |= {row for substitution in SUBSTITUTIONS for row in substitution.first_rows}
        for substitution in SUBSTITUTIONS:
            known = {structs.replace(row, guard=replace_facts(row.guard, substitution.facts)) for row in known}
        assert {*table.rows} <= known


def substituted_rows(substitution: Substitution) -> Iterator[Row]:
    for rows in substitution.rows.values():
        yield from rows if isinstance(rows, tuple) else (rows,)


def test_two_substitutions_cannot_replace_the_same_row() -> None:
    first, other = (
        SUBSTITUTIONS_BY_NAME["lock before watchdog"],
        replace(SUBSTITUTIONS_BY_NAME["lock before watchdog"], name="another"),
    )
    with pytest.raises(TableError, match=r"more than one substitution: lrm\.wait\.arm"):
        apply_substitutions(TABLES, first, other)
