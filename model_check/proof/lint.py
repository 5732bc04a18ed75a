"""Find mistakes in tables with a solver.

:class:`hacore.core.protocol.table.Table` checks everything that one row shows. The lint checks rows together:

- *shadowed*: the rows above cover every case in which the row's guard holds, so it never fires;
- *redundant fact*: a fact in a guard makes no difference, whether it is true or false;
- *unreachable*, *never entered*, *never left*: states, given the rows that can fire;
- *unused*: a fact or action that is declared but used by no table;
- *two meanings*: one name with two sentences, sources or scopes. Facts with the same name are equal, so readers would
  confuse them;
- *contradiction*: the table's assumptions exclude each other, so its rows cannot be checked.

Facts may be related: a lock that is mine is not free. A table declares such relations as ``assumptions``, guards that
always hold. Each question about a row is one satisfiability check over the facts of one state.
:mod:`tests.model_check.truth_tables` answers the same questions without a solver, and a test compares the two.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from itertools import filterfalse
from typing import TypeAlias

import z3

from hacore.core.protocol.table import Action, And, Fact, Guard, Not, Or, Row, Table
from model_check.cache import digest

FactOrAction: TypeAlias = Fact | Action


def lint(
    tables: Collection[Table], declared: Collection[FactOrAction] = (), clean: set[str] | None = None
) -> list[str]:
    """Return a line for each finding: table by table in the order of the rows, then those about the ``declared`` facts
    and actions. It names the table, the row, state, fact or action, the kind of the finding, and the reason.

    ``clean`` has the hashes of states whose rows are known to have no finding, and gets those of further ones.
    """
    clean = set() if clean is None else clean
    findings = [f"{table.name}: {finding}" for table in tables for finding in _lint_table(table, clean)]
    rows = [row for table in tables for row in table.rows]
    used: list[FactOrAction] = [fact for row in rows for fact in (*row.guard.facts(), *row.given)]
    used += (action for row in rows for action in row.do)
    unused = filterfalse(set(used).__contains__, dict.fromkeys(declared))
    findings += (
        f"tables: {name}: unused: no row of any table uses this {type(name).__name__.lower()}" for name in unused
    )
    return [*findings, *_find_two_meanings((*used, *declared))]


# ------------------------------------------------------------------------------------------------------ the rows


def shadowed_rows(table: Table, without: Collection[str] = ()) -> Iterator[tuple[Row, tuple[str, ...]]]:
    """Return the rows that never fire, each with the ids of rows above that together cover all its cases.

    The states in ``without`` are left out.
    """
    for rows in _list_rows_by_state(table, without):
        solver = _make_solver(table)
        for row in rows:
            solver.push()
            solver.add(guard_to_z3(row.guard))
            if solver.check() == z3.unsat:
                yield row, tuple(sorted(map(str, solver.unsat_core()), key=list(table.by_id).index))
            solver.pop()
            solver.assert_and_track(z3.Not(guard_to_z3(row.guard)), row.id)


def redundant_facts(table: Table, without: Collection[str] = ()) -> Iterator[tuple[Row, Fact, bool]]:
    """Return facts in guards that could be replaced by a constant: the row would fire in exactly the same cases.

    If one constant would do, this is no mistake: a named guard reads better complete than without the parts that the
    rows above have already decided. But a mutant with that constant is equivalent to the row. If both constants would
    do, the fact is redundant.
    """
    for rows in _list_rows_by_state(table, without):
        solver = _make_solver(table)
        for row in rows:
            guard = guard_to_z3(row.guard)
            for fact in dict.fromkeys(row.guard.facts()):
                for value in (True, False):
                    replaced = z3.substitute(guard, (guard_to_z3(fact), z3.BoolVal(value)))
                    if solver.check(guard != replaced) == z3.unsat:
                        yield row, fact, value
            solver.add(z3.Not(guard))


def _list_rows_by_state(table: Table, without: Collection[str]) -> list[tuple[Row, ...]]:
    return [rows for state, rows in table.by_state.items() if state not in without]


def reachable_states(table: Table, dead: Iterable[Row]) -> set[str]:
    """Return the states that can be reached from the initial state without the ``dead`` rows."""
    dead_ids = {row.id for row in dead}
    reached, pending = {table.initial}, [table.initial]
    while pending:
        for row in table.by_state[pending.pop()]:
            if row.id not in dead_ids and row.target not in reached:
                reached.add(row.target)
                pending.append(row.target)
    return reached


@cache
def guard_to_z3(guard: Guard) -> z3.BoolRef:
    """Convert a guard to a Z3 term; a fact becomes the Boolean constant of its name."""
    match guard:
        case Fact():
            return z3.Bool(guard.name)
        case Not():
            return z3.Not(guard_to_z3(guard.inner))
        case And() | Or():
            join = z3.And if isinstance(guard, And) else z3.Or
            return join(guard_to_z3(guard.left), guard_to_z3(guard.right))
    return z3.BoolVal(True)


def list_firing_cases(rows: Iterable[Row]) -> dict[str, z3.BoolRef]:
    """Return by id when each row fires: its guard holds, and none of an earlier row of its state."""
    cases = {}
    left: dict[str, z3.BoolRef] = {}
    for row in rows:
        before = left.get(row.state, z3.BoolVal(True))
        cases[row.id] = z3.And(before, guard_to_z3(row.guard))
        left[row.state] = z3.And(before, z3.Not(guard_to_z3(row.guard)))
    return cases


def _make_solver(table: Table) -> z3.Solver:
    solver = z3.Solver()
    solver.set("core.minimize", True)
    solver.add(*map(guard_to_z3, table.assumptions))
    return solver


# -------------------------------------------------------------------------------------------------- the sentences


def _lint_table(table: Table, clean: set[str]) -> Iterator[str]:
    assumptions = [*map(str, table.assumptions)]
    keys = {state: digest(assumptions, [str(row.guard) for row in rows]) for state, rows in table.by_state.items()}
    known = {state for state, key in keys.items() if key in clean}
    if known != keys.keys() and _make_solver(table).check() == z3.unsat:
        yield f"{table.name}: contradiction: these cannot hold together: {', '.join(map(str, table.assumptions))}"
        return
    dead = []
    for row, above in shadowed_rows(table, known):
        dead.append(row)
        if above:
            yield f"{row.id}: shadowed: whenever '{row.guard}' holds, a row above fires: {', '.join(above)}"
        else:
            yield f"{row.id}: shadowed: its guard '{row.guard}' can never hold"
    faulty = {row.state for row in dead}
    for (row, fact), constants in Counter((row, fact) for row, fact, _ in redundant_facts(table, known)).items():
        if constants > 1 and row not in dead:
            faulty.add(row.state)
            reason = f"the value of {fact} makes no difference to '{row.guard}' in the cases that the rows above leave"
            yield f"{row.id}: redundant fact: {reason}"
    clean.update(key for state, key in keys.items() if state not in faulty)
    yield from _lint_states(table, reachable_states(table, dead))


def _lint_states(table: Table, reached: set[str]) -> Iterator[str]:
    for state in table.states:
        name, rows = state.name, table.by_state[state.name]
        if name not in reached:
            lost = f", so these never fire: {', '.join(row.id for row in rows)}" if rows else ""
            if any(row.target == name != row.state for row in table.rows):
                yield f"{name}: unreachable: no rows that can fire lead here from {table.initial}{lost}"
            else:
                yield f"{name}: never entered: no row of another state leads here{lost}"
        if not state.final and all(row.target == name for row in rows):
            yield f"{name}: never left: no row leads out: declare the state final, or add a row"


def _find_two_meanings(names: Iterable[FactOrAction]) -> Iterator[str]:
    meanings: dict[FactOrAction, dict[str, None]] = {}
    for name in names:
        origin = name.source if isinstance(name, Fact) else name.scope
        meanings.setdefault(name, {})[f"{name.sentence} ({origin})"] = None
    for name, several in meanings.items():
        if len(several) > 1:
            yield f"tables: {name}: two meanings: {' / '.join(several)}"
