"""A row may fire in the model exactly if it fires for some values of the facts that the model does not know."""

from itertools import product

from hypothesis import example, given
from hypothesis import strategies as st

from hacore.core.protocol.table import ALWAYS, And, Fact, FactSource, Guard, Not, Or, Row
from model_check.language.expr import FALSE, TRUE
from model_check.models.rows import ThreeValued, enabling_conditions

FACTS = A, B, C = [Fact(name, FactSource.READ, "") for name in "ABC"]
UNKNOWN = (False, True)
GUARDS: st.SearchStrategy[Guard] = st.recursive(
    st.sampled_from(FACTS),
    lambda parts: st.builds(Not, parts) | st.builds(And, parts, parts) | st.builds(Or, parts, parts),
    max_leaves=5,
)
POSSIBLE_VALUES = st.sampled_from([UNKNOWN, (False,), (True,)])


@given(st.lists(GUARDS, max_size=4), st.tuples(*[POSSIBLE_VALUES] * len(FACTS)))
@example([A & B, ~A, ~(B | C), B], (UNKNOWN, UNKNOWN, (False,)))
def test_enabled_rows_are_those_of_all_cases(guards: list[Guard], possible: tuple[tuple[bool, ...], ...]) -> None:
    rows = [Row(f"test.state.row{number}", "state", guard, "state") for number, guard in enumerate([*guards, ALWAYS])]
    cases = [dict(zip(FACTS, values, strict=True)) for values in product(*possible)]
    fired = {next(row.id for row in rows if row.guard.holds(case.__getitem__)) for case in cases}

    def truth_of(fact: Fact) -> ThreeValued:
        values = possible[FACTS.index(fact)]
        return ThreeValued(TRUE if any(values) else FALSE, TRUE if all(values) else FALSE)

    assert {row for row, condition in enabling_conditions(rows, truth_of).items() if condition is TRUE} == fired
