"""A fact or an action that is declared irrelevant does no harm in the simulator, whatever its value or its place.

The proof cannot show that, because the model may lack the danger against which a name guards.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import cache

import pytest
from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS, Action, And, Fact, Guard, Not, Or, Row, Table, TableError
from hacore_lab.sim.state_checker import ConvergenceError
from model_check.declarations import Irrelevant, list_declared
from model_check.mutants.operators import NEVER, Mutant
from tools.table_edits.edit_simulation import (
    Effect,
    Recording,
    SimulatedEdit,
    StepLimitError,
    needs_interlock,
    record_run,
    simulate_edit,
)
from tools.table_edits.hazards import list_hazard_runs

pytestmark = pytest.mark.slow
RUNS = 3
STALLS = (ConvergenceError.__name__, StepLimitError.__name__)
"""A name that is irrelevant to safety may still be needed for progress."""
IRRELEVANT = [(table, name) for table in TABLES for name in sorted(list_declared(table, Irrelevant))]


def substitute(guard: Guard, fact: Fact, value: Guard) -> Guard:
    match guard:
        case Not():
            return Not(substitute(guard.inner, fact, value))
        case And() | Or():
            return type(guard)(substitute(guard.left, fact, value), substitute(guard.right, fact, value))
    return value if guard == fact else guard


def force_fact(table: Table, fact: Fact) -> dict[str, Sequence[Row]]:
    """Return the rows for each value. The guards keep the fact, so that a daemon reads the same documents."""
    values = {"true": fact | ALWAYS, "false": fact & NEVER}
    return {
        f"is {word}": [replace(row, guard=substitute(row.guard, fact, value)) for row in table.rows]
        for word, value in values.items()
    }


def force_action(table: Table, action: Action) -> dict[str, Sequence[Row]]:
    without = []
    for row in table.rows:
        given = () if row.effect == action else row.given
        without.append(replace(row, do=tuple(other for other in row.do if other != action), given=given))
    return {"is left out": without, "is added": [add_action(table, row, action) for row in table.rows]}


def add_action(table: Table, row: Row, action: Action) -> Row:
    """Return the row with the action, if it leaves its state, and the rules of a table allow that."""
    with suppress(TableError):
        # In a row that waits, the action would keep a daemon so busy that the run ends before its faults.
        if action not in row.do and row.target != row.state:
            return table.replace_rows({row.id: replace(row, do=(*row.do, action))}).by_id[row.id]
    return row


@cache
def record_runs(*, has_interlock: bool) -> list[Recording]:
    return [record_run(run._replace(has_interlock=has_interlock)) for run in list_hazard_runs()]


def simulate_forced(table: Table, name: str) -> list[SimulatedEdit]:
    [named] = [it for it in (*table.facts, *table.actions) if it.name == name]
    variants = force_fact(table, named) if isinstance(named, Fact) else force_action(table, named)
    edits = [Mutant(name, table.name, how, replace(table, rows=tuple(rows))) for how, rows in variants.items()]
    recordings = record_runs(has_interlock=needs_interlock(edits[0]))
    return [simulate_edit(edit, recordings, RUNS, converge=False) for edit in edits]


def check_irrelevance(table: str, name: str) -> None:
    results = simulate_forced(TABLES[table], name)
    for result in results:
        assert not result.effect.is_harmful, f"{name} is relevant: {result}"
    # If one variant makes no difference, then the recorded runs are its runs, too.
    is_tested = any(result.effect is Effect.HARMLESS or result.cause in STALLS for result in results)
    assert is_tested, f"no run reaches {name} without an exception; add one to tools/table_edits/hazards.py: {results}"


@pytest.mark.parametrize(("table", "name"), IRRELEVANT)
def test_irrelevant_name_does_no_harm(table: str, name: str) -> None:
    check_irrelevance(table, name)


@pytest.mark.parametrize(
    ("table", "name"),
    [("service", "FENCED"), ("service", "RUNS_NOWHERE_ELSE"), ("copy", "BLOCK_WORKERS"), ("power", "OPERATOR_FENCES")],
)
def test_relevant_name_fails_the_same_check(table: str, name: str) -> None:
    with pytest.raises(AssertionError, match=f"{name} is relevant"):
        check_irrelevance(table, name)


def test_name_that_no_run_reaches_fails_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    without_pairs = [it for it in record_runs(has_interlock=False) if it.run.hazard == "isolation"]
    monkeypatch.setitem(globals(), "record_runs", lambda **_: without_pairs)
    with pytest.raises(AssertionError, match="no run reaches MOVE_LEADER"):
        check_irrelevance("takeover", "MOVE_LEADER")
