"""Compiled tables evaluate each fact once, and find the same row as the table: for all tables and for random ones."""

from collections import Counter
from collections.abc import Callable, Mapping
from unittest.mock import patch

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import astuple

from hacore.core.protocol import table as module
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, CompiledTable, Fact, Guard, Match, Row, Table
from tests.pve.pve_variant import PVE_TABLES
from tests.unit.core.protocol.example_guards import OFF, A, B, C, guards

ALL_TABLES = [*TABLES.values(), *(table for name, table in PVE_TABLES.items() if table is not TABLES[name])]


def find_asking_once(table: Table, state: str, facts: Mapping[Fact, bool]) -> Match:
    """Find the row with a compiled table whose subject is the facts themselves; checks that each is evaluated once."""
    asked: Counter[Fact] = Counter()

    def meaning(fact: Fact) -> Callable[[Mapping[Fact, bool]], bool]:
        def ask(facts: Mapping[Fact, bool]) -> bool:
            asked[fact] += 1
            return facts[fact]

        return ask

    found = CompiledTable(table, {fact: meaning(fact) for fact in facts}).find(state, facts)
    assert max(asked.values(), default=1) == 1, asked
    return found


def random_table(row_guards: list[Guard]) -> Table:
    rows = [Row(f"t.off.{number}", "off", guard, "off") for number, guard in enumerate((*row_guards, ALWAYS))]
    return Table("t", "A theory.", (OFF,), tuple(rows))


@given(st.lists(guards, max_size=6), st.tuples(*[st.booleans()] * 3))
def test_compiled_random_table_finds_the_same_row(of: list[Guard], values: tuple[bool, ...]) -> None:
    table, facts = random_table(of), dict(zip((A, B, C), values, strict=True))
    assert find_asking_once(table, "off", facts).row == table.find_row("off", facts.__getitem__)


@given(st.data())
def test_compiled_protocol_table_finds_the_same_row(data: st.DataObject) -> None:
    table = data.draw(st.sampled_from(ALL_TABLES))
    state = data.draw(st.sampled_from([state.name for state in table.states if not state.final]))
    facts = {fact: data.draw(st.booleans(), label=fact.name) for fact in table.facts_of(state)}
    row, grounds = astuple(find_asking_once(table, state, facts))
    assert row is table.find_row(state, facts.__getitem__)
    assert row is table.find_row(state, lambda fact: fact.name in grounds)


@pytest.mark.parametrize("table", ALL_TABLES, ids=lambda table: table.name)
def test_decision_trees_stay_small(table: Table) -> None:
    """Each path through the tree becomes a part of the compiled function, so there must not be thousands."""

    def ways(found: module.Branch) -> int:
        return ways(found.if_true) + ways(found.if_false) if isinstance(found, module.DecisionNode) else 1

    assert all(ways(module.build_tree(rows)) < 200 for rows in table.by_state.values())


def test_wrong_simplification_is_detected() -> None:
    known = module._simplify

    def swapped(guard: Guard | bool, fact: Fact | None = None, value: bool = False) -> Guard | bool:
        return known(guard, fact, value if fact != B else not value)

    table, facts = random_table([A & B]), {A: True, B: True, C: True}
    with patch.object(module, "_simplify", swapped):
        assert find_asking_once(table, "off", facts).row != table.find_row("off", facts.__getitem__)
