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

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from typing import TypeAlias

import z3

from hacore.core.protocol.table import ALWAYS, Action, And, Fact, Guard, Not, Or, Row, Table

FactOrAction: TypeAlias = Fact | Action


class FindingKind(StrEnum):
    SHADOWED = "shadowed"
    REDUNDANT_FACT = "redundant fact"
    UNREACHABLE = "unreachable"
    NEVER_ENTERED = "never entered"
    NEVER_LEFT = "never left"
    UNUSED = "unused"
    TWO_MEANINGS = "two meanings"
    CONTRADICTION = "contradiction"


@dataclass(frozen=True, slots=True)
class LintFinding:
    """One mistake. ``where`` is the id of a row, or the name of a state, a fact or an action."""

    table: str
    where: str
    kind: FindingKind
    sentence: str

    def __str__(self) -> str:
        return f"{self.table or 'tables'}: {self.where}: {self.kind}: {self.sentence}"


def lint(tables: Iterable[Table], declared: Iterable[FactOrAction] = ()) -> list[LintFinding]:
    """Return all findings: table by table in the order of the rows, then those about the ``declared`` facts and
    actions."""
    tables, declared = tuple(tables), tuple(declared)
    findings = [finding for table in tables for finding in _lint_table(table)]
    used = [name for table in tables for row in table.rows for name in _names_in(row)]
    return [*findings, *_find_unused(used, declared), *_find_two_meanings((*used, *declared))]


# ------------------------------------------------------------------------------------------------------ the rows


def shadowed_rows(table: Table) -> Iterator[tuple[Row, tuple[str, ...]]]:
    """Return the rows that never fire, each with the ids of rows above that together cover all its cases."""
    for state in table.by_state:
        solver = _make_solver(table)
        for row in table.by_state[state]:
            solver.push()
            solver.add(guard_to_z3(row.guard))
            if solver.check() == z3.unsat:
                yield row, tuple(sorted((str(each) for each in solver.unsat_core()), key=list(table.by_id).index))
            solver.pop()
            solver.assert_and_track(z3.Not(guard_to_z3(row.guard)), row.id)


def redundant_facts(table: Table) -> Iterator[tuple[Row, Fact, bool]]:
    """Return facts in guards that could be replaced by a constant: the row would fire in exactly the same cases.

    If one constant would do, this is no mistake: a named guard reads better complete than without the parts that the
    rows above have already decided. But a mutant with that constant is equivalent to the row. If both constants would
    do, the fact is redundant.
    """
    for state in table.by_state:
        solver = _make_solver(table)
        for row in table.by_state[state]:
            guard = guard_to_z3(row.guard)
            for fact in dict.fromkeys(row.guard.facts()):
                for value in (True, False):
                    replaced = z3.substitute(guard, (guard_to_z3(fact), z3.BoolVal(value)))
                    if solver.check(guard != replaced) == z3.unsat:
                        yield row, fact, value
            solver.add(z3.Not(guard))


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
        case Fact(name=name):
            return z3.Bool(name)
        case Not(inner=inner):
            return z3.Not(guard_to_z3(inner))
        case And(left=left, right=right):
            return z3.And(guard_to_z3(left), guard_to_z3(right))
        case Or(left=left, right=right):
            return z3.Or(guard_to_z3(left), guard_to_z3(right))
    if guard is ALWAYS:
        return z3.BoolVal(True)
    raise TypeError(f"unknown guard {guard!r}")


def _make_solver(table: Table) -> z3.Solver:
    solver = z3.Solver()
    solver.set("core.minimize", True)
    solver.add(*(guard_to_z3(guard) for guard in table.assumptions))
    return solver


# -------------------------------------------------------------------------------------------------- the sentences


def _lint_table(table: Table) -> Iterator[LintFinding]:
    if _make_solver(table).check() == z3.unsat:
        sentence = f"these cannot hold together: {', '.join(map(str, table.assumptions))}"
        yield LintFinding(table.name, table.name, FindingKind.CONTRADICTION, sentence)
        return
    dead = list(shadowed_rows(table))
    for row, above in dead:
        yield LintFinding(table.name, row.id, FindingKind.SHADOWED, _explain_shadowed(row, above))
    dead_rows = [row for row, _ in dead]
    redundant = [(row, fact) for row, fact, _ in redundant_facts(table) if row not in dead_rows]
    for row, fact in dict.fromkeys(redundant):
        if redundant.count((row, fact)) > 1:
            sentence = (
                f"the value of {fact} makes no difference to '{row.guard}' in the cases that the rows above leave"
            )
            yield LintFinding(table.name, row.id, FindingKind.REDUNDANT_FACT, sentence)
    yield from _lint_states(table, reachable_states(table, dead_rows))


def _explain_shadowed(row: Row, above: tuple[str, ...]) -> str:
    if not above:
        return f"its guard '{row.guard}' can never hold"
    return f"whenever '{row.guard}' holds, a row above fires: {', '.join(above)}"


def _lint_states(table: Table, reached: set[str]) -> Iterator[LintFinding]:
    for state in table.states:
        entered = any(row.target == state.name != row.state for row in table.rows)
        rows = table.by_state[state.name]
        if state.name not in reached:
            lost = f", so these never fire: {', '.join(row.id for row in rows)}" if rows else ""
            if entered:
                sentence = f"no rows that can fire lead here from {table.initial}{lost}"
                yield LintFinding(table.name, state.name, FindingKind.UNREACHABLE, sentence)
            else:
                yield LintFinding(
                    table.name, state.name, FindingKind.NEVER_ENTERED, f"no row of another state leads here{lost}"
                )
        if not state.final and all(row.target == state.name for row in rows):
            sentence = "no row leads out: declare the state final, or add a row"
            yield LintFinding(table.name, state.name, FindingKind.NEVER_LEFT, sentence)


def _names_in(row: Row) -> Iterator[FactOrAction]:
    yield from row.guard.facts()
    yield from row.given
    yield from row.do


def _find_unused(used: Iterable[FactOrAction], declared: Iterable[FactOrAction]) -> Iterator[LintFinding]:
    known = set(used)
    for name in dict.fromkeys(declared):
        if name not in known:
            kind = "fact" if isinstance(name, Fact) else "action"
            yield LintFinding("", name.name, FindingKind.UNUSED, f"no row of any table uses this {kind}")


def _find_two_meanings(names: Iterable[FactOrAction]) -> Iterator[LintFinding]:
    meanings: dict[FactOrAction, dict[str, None]] = {}
    for name in names:
        origin = name.source if isinstance(name, Fact) else name.scope
        meanings.setdefault(name, {})[f"{name.sentence} ({origin})"] = None
    for name, several in meanings.items():
        if len(several) > 1:
            yield LintFinding("", name.name, FindingKind.TWO_MEANINGS, " / ".join(several))
