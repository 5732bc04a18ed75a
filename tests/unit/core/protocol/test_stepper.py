"""The state machine that daemons run takes the same row as the table, in every case that the table distinguishes."""

from collections.abc import Iterator
from functools import cache
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.state_machine import Stepper, build_machine
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Row, Scope, State, Table, TableError
from hacore_lab.table_stepper import TableStepper
from tests.model_check.truth_tables import fact_columns, satisfying_cases

MAX_EXHAUSTIVE_FACTS = 10
"""States with at most this many facts are tested with every valuation."""

Valuation = dict[Fact, bool]
HOT = Fact("HOT", FactSource.LOCAL, "It is hot.")
NOTE = Action("NOTE", Scope.LOCAL, "Remember.")
OPEN = Action("OPEN", Scope.DEVICE, "Open the window.")
SMALL = Table(
    "room",
    "A room.",
    (State("shut", "The window is shut."), State("open", "It is open.", final=True)),
    (
        Row("room.shut.open", "shut", HOT, "open", do=(NOTE, OPEN, NOTE)),
        Row("room.shut.stay", "shut", ALWAYS, "shut", ends_round=True),
    ),
)


@cache
def valuations(table: Table, state: str) -> tuple[Valuation, ...]:
    """Every valuation of a state's facts; of many facts those that tell any two rows apart, see :func:`_distinct`."""
    facts = table.facts_of(state)
    if len(facts) <= MAX_EXHAUSTIVE_FACTS:
        every = product((False, True), repeat=len(facts))
        return tuple(dict(zip(facts, values, strict=True)) for values in every)
    found = (each for each in _distinct(table.by_state[state], facts) if each)
    witnesses = dict.fromkeys((each & -each).bit_length() - 1 for each in found)
    return tuple({fact: bool(number >> k & 1) for k, fact in enumerate(facts)} for number in witnesses)


def _distinct(rows: tuple[Row, ...], facts: tuple[Fact, ...]) -> Iterator[int]:
    """Sets of valuations: in each one row is the first to hold, and another one below it does so too, or does not."""
    truth, left = fact_columns(facts), (1 << (1 << len(facts))) - 1
    holding = [satisfying_cases(row.guard, truth, left) for row in rows]
    for number, holds in enumerate(holding):
        first = left & holds
        left &= ~holds
        yield first
        for other in holding[number + 1 :]:
            yield from (first & other, first & ~other)


def find_differences(table: Table, stepper: Stepper) -> Iterator[tuple[str, Valuation]]:
    """Each case in which the machine does something else than the table's row."""
    for state, rows in table.by_state.items():
        for facts in valuations(table, state) if rows else ():
            stepper.state = state
            row = stepper.step([fact for fact, holds in facts.items() if holds])
            expected = table.find_row(state, facts.__getitem__)
            if (row, stepper.state) != (expected, expected.target):
                yield state, facts


each_table = pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)


@each_table
def test_machine_takes_the_same_row_as_the_table(table: Table) -> None:
    assert list(find_differences(table, Stepper(table))) == []


@each_table
def test_every_row_fires_in_some_case(table: Table) -> None:
    """The comparison is not vacuous: each row is the expected one in some case."""
    fired = {
        table.find_row(state, facts.__getitem__).id
        for state, rows in table.by_state.items()
        for facts in (valuations(table, state) if rows else ())
    }
    assert fired == set(table.by_id)


@each_table
def test_machine_with_reversed_rows_is_detected(table: Table) -> None:
    copy = table.replace_rows({})  # it has a machine of its own
    for transitions in build_machine(copy).events["step"].transitions.values():
        transitions.reverse()
    assert next(find_differences(table, Stepper(copy)), None)


@given(st.sampled_from(list(TABLES.values())), st.sampled_from([Stepper, TableStepper]), st.data())
def test_steppers_follow_the_table_over_many_steps(table: Table, kind: type[Stepper], data: st.DataObject) -> None:
    stepper, state = kind(table), table.initial
    for _ in range(20):
        if table.states_by_name[state].final:
            break
        facts = table.facts_of(state)
        true = data.draw(st.sets(st.sampled_from(facts))) if facts else set[Fact]()
        row = table.find_row(state, true.__contains__)
        assert stepper.step(sorted(true, key=str)) is row
        state = row.target
        assert stepper.state == state


def test_final_state_has_no_step() -> None:
    stepper = Stepper(SMALL)
    stepper.step([HOT])
    with pytest.raises(TableError, match="state open is final"):
        stepper.step([HOT])
    assert stepper.state == "open"


def test_state_is_kept_if_a_fact_cannot_be_evaluated() -> None:
    class Unknown(set[Fact]):
        def __contains__(self, fact: object) -> bool:
            raise LookupError(fact)

    stepper = Stepper(SMALL)
    with pytest.raises(LookupError, match="HOT"):
        stepper.step(Unknown())
    assert stepper.state == "shut"


def test_steppers_of_one_table_are_independent() -> None:
    one, other = Stepper(SMALL), Stepper(SMALL)
    one.step([HOT])
    assert (one.state, other.state) == ("open", "shut")


@each_table
def test_machine_uses_only_the_facts_of_its_state(table: Table) -> None:
    asked: list[object] = []

    class Noting(set[Fact]):
        def __contains__(self, fact: object) -> bool:
            asked.append(fact)
            return False

    for state in (each for each, rows in table.by_state.items() if rows):
        asked.clear()
        stepper = Stepper(table)
        stepper.state = state
        stepper.step(Noting())
        assert set(asked) <= set(table.facts_of(state))
