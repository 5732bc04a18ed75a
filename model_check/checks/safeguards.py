"""Refuse to prove tables that drop, weaken or bypass a safeguard: a fact or action that upholds an assumption.

The proof would pass such tables, because the model lacks the hazard (:mod:`model_check.declarations`). So they are
compared with the reviewed rows instead. Only *deviations* matter: cases in which a row of the tables does something
else than the reviewed row that fires for the same facts. A stricter guard or a step through a new state therefore
passes, however it is written, whereas a new row in front of an unchanged one may not.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import combinations, groupby
from operator import attrgetter
from typing import NamedTuple

import z3

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Row, Scope, Table
from model_check.checks.reviewed_rows import load_reviewed_rows
from model_check.declarations import DECLARATIONS, PATIENT_STATES, Irrelevant, Modelled, Safeguard, list_declared
from model_check.proof.lint import guard_to_z3, list_firing_cases
from model_check.report.outcome import Check, Verdict
from model_check.variant import Variant, as_variant, list_new_names

ADVICE = (
    "The proof takes these assumptions for granted, so it would pass whatever the rows do "
    "(docs/reference/assumptions.md)."
)
VARIANT_ADVICE = "To make a row wait for something of your own, add a new fact to its guard, and leave the rest."
OWN_ADVICE = "Test the change with `hacore sim faults`; accept it with `python -m model_check.checks.reviewed_rows`."
FALLBACK_ASSUMPTION = "Facts and actions"
STORE_REASON = "The model merges some conditions of the store, whereas the daemon checks other documents for each."
ORDER_REASON = (
    "In the model, the actions of a row happen at once, and facts are current. A daemon performs them in turn, and "
    "renews some facts only between its rounds."
)


class Gap(NamedTuple):
    """A change that the proof does not cover."""

    assumption: str
    change: str
    reason: str


class Deviation(NamedTuple):
    """A row of the tables that can fire instead of a reviewed row, and does something else."""

    row: Row
    reviewed: Row
    case: z3.BoolRef
    """The values of the facts for which that happens."""
    added: set[str]
    """The states that it leads to and the actions that it does, but the reviewed row does not."""
    dropped: set[str]
    """The converse, and the store's conditions that it lacks."""
    delayed: set[str]
    """The states and actions of both rows that this one reaches only later, when its facts may have changed."""

    def describe(self, change: str) -> str:
        if self.row.id == self.reviewed.id:
            return f"{self.row.id} {change}"
        return f"{self.row.id} {change}, because it can fire instead of {self.reviewed.id}"


def check_safeguards(tables: Mapping[str, Table]) -> Check:
    """Check that each fact and action is declared, and that the tables keep all safeguards."""
    gaps = list(_find_undeclared(as_variant(tables)))
    for table in tables.values():
        reviewed = list(load_reviewed_rows(table.name))
        if list(map(_get_behaviour, table.rows)) != list(map(_get_behaviour, reviewed)):
            gaps += Comparison(table, reviewed).find_gaps()
    check = Check("prove", "safeguards", "No row drops, weakens or bypasses what upholds an assumption.")
    check.figures["safeguards"] = sum(len(list_declared(name, Safeguard)) for name in tables)
    if new_names := list_new_names(tables):
        check.figures["not in the model:"] = " ".join(new_names)
    if not gaps:
        return check
    check.figures["not upheld:"] = ", ".join(dict.fromkeys(gap.assumption for gap in gaps))
    lines = []
    for (assumption, reason), group in groupby(dict.fromkeys(gaps), attrgetter("assumption", "reason")):
        lines += [f"The assumption '{assumption}' is not upheld: {gap.change}." for gap in group]
        lines.append(f"  {reason}")
    lines += [ADVICE, OWN_ADVICE if tables == TABLES else VARIANT_ADVICE]
    return check.judge(Verdict.NOT_PROVED, "\n".join(lines))


def _find_undeclared(variant: Variant) -> Iterator[Gap]:
    """Yield the names whose meaning is unknown. A variant's new facts and local actions have one by default."""
    for name, table in variant.items():
        declared = list_declared(name, Modelled, Safeguard, Irrelevant)
        own = {*TABLES[name].facts, *TABLES[name].actions}
        for row in table.rows:
            for used in (*row.guard.facts(), *row.given, *row.do):
                if used in own and str(used) not in declared:
                    reason = "Declare it in model_check/declarations.py."
                    yield Gap(FALLBACK_ASSUMPTION, f"{row.id} uses {used}, which is not declared", reason)
            for action in row.do:
                is_covered = action in own or variant.has_meaning(action) or variant.irrelevant.get(action)
                if action.scope is not Scope.LOCAL and not is_covered:
                    reason = (
                        "Give it a meaning (model_check/README.md#meanings). If it cannot affect safety, state why: "
                        f"Variant(..., irrelevant={{{action}: REASON}})."
                    )
                    yield Gap(FALLBACK_ASSUMPTION, f"{row.id} does {action}, whose effect the model lacks", reason)


class Comparison:
    """One table, and its reviewed rows."""

    def __init__(self, table: Table, reviewed: Sequence[Row]) -> None:
        self._table = table
        self._reviewed = reviewed
        self._relevant = list_declared(table.name, Modelled, Safeguard)
        self._old_states = {state for row in reviewed for state in (row.state, row.target)}
        self._solver = z3.Solver()
        self._solver.add(*map(guard_to_z3, TABLES[table.name].assumptions))
        self._fires = list_firing_cases(reviewed)
        self._deviations = list(self._find_deviations())

    def find_gaps(self) -> Iterator[Gap]:
        """Yield each way in which the table drops, weakens or bypasses a safeguard."""
        for change in self._find_changes_of_order():
            yield Gap(FALLBACK_ASSUMPTION, change, ORDER_REASON)
        for change in self._find_unchecked_writes():
            yield Gap("Store", change, STORE_REASON)
        for safeguard in DECLARATIONS[self._table.name]:
            if isinstance(safeguard, Safeguard):
                for change in self._find_changes(safeguard):
                    yield Gap(safeguard.assumption, change, safeguard.reason)

    def _find_changes(self, safeguard: Safeguard) -> Iterator[str]:
        for name in safeguard.actions.split():
            yield from self._find_action_changes(name)
        for name in safeguard.risks.split():
            yield from self._find_added_risks(name)
        for name in safeguard.hazards.split():
            yield from self._find_lost_reactions(name)
            yield from self._find_fact_changes(name, holds_back_if=True)
        for name in safeguard.permissions.split():
            yield from self._find_fact_changes(name, holds_back_if=False)
        for name in safeguard.sequels.split():
            yield from self._find_misplaced_sequels(name)
        for name in safeguard.selectors.split():
            yield from self._find_unread_facts(name)

    def _is_possible(self, *conditions: z3.BoolRef) -> bool:
        return bool(self._solver.check(*conditions) != z3.unsat)

    # ---------------------------------------------------------------------------------------------- deviations

    def _list_actions(self, row: Row) -> set[str]:
        return {str(action) for action in row.do} & self._relevant

    def _list_outcome(self, row: Row) -> set[str]:
        """Return the row's target and its relevant actions. States are in lower case, so the names differ."""
        return {row.target, *self._list_actions(row)}

    def _find_replacements(self) -> Iterator[tuple[Row, Row, z3.BoolRef]]:
        """Yield each reviewed row with each row that can fire in its place, and the case in which that happens."""
        fires = list_firing_cases(self._table.rows)
        for reviewed in self._reviewed:
            for row in self._table.by_state.get(reviewed.state, ()):
                case = z3.And(self._fires[reviewed.id], fires[row.id])
                if self._is_possible(case):
                    yield reviewed, row, case

    def _find_deviations(self) -> Iterator[Deviation]:
        for reviewed, row, case in self._find_replacements():
            before = self._list_outcome(reviewed)
            targets, later = self._follow_new_states(row)
            at_once = targets | self._list_actions(row)
            dropped = before - at_once
            if row.effect:
                dropped |= set(map(str, reviewed.given)) - set(map(str, row.given))
            deviation = Deviation(row, reviewed, case, (at_once | later) - before, dropped, later & before)
            if deviation.added or deviation.dropped or deviation.delayed:
                yield deviation

    def _follow_new_states(self, row: Row) -> tuple[set[str], set[str]]:
        """Return the reviewed states that the row leads to, and what happens only later.

        That is each action of a new state on the way, and each target if such a state can wait. A step that cannot wait
        is no different from a pause of the daemon, which the reviewed rows allow, too.
        """
        new_rows = [other for other in self._table.rows if other.state not in self._old_states]
        passed = _list_reachable_rows(new_rows, {row.target})
        targets = {other.target for other in (row, *passed)} & self._old_states
        later = {action for other in passed for action in self._list_actions(other)}
        if any(other in _list_reachable_rows(passed, {other.target}) for other in passed):
            later |= targets - PATIENT_STATES.get(self._table.name, set()) - {row.state}
        return targets, later

    # ---------------------------------------------------------------------------------------------- safeguards

    def _find_changes_of_order(self) -> Iterator[str]:
        ordered = {pair for row in self._reviewed for pair in combinations(map(str, row.do), 2)}
        for row in self._table.rows:
            for first, second in combinations(map(str, row.do), 2):
                if {first, second} <= self._relevant and (first, second) not in ordered:
                    yield f"{row.id} does {first} before {second}"
        after_rounds = {row.target for row in self._reviewed if row.ends_round}
        for row in self._table.rows:
            if row.ends_round and row.target not in after_rounds:
                yield f"{row.id} ends the round in a state in which no round begins"

    def _find_unchecked_writes(self) -> Iterator[str]:
        for row in self._table.rows:
            models = [other for other in self._reviewed if row.effect in other.do]
            if models and not any(set(other.given) <= set(row.given) for other in models):
                lacking = ", ".join(sorted(map(str, set(models[0].given) - set(row.given))))
                yield f"{row.id} does {row.effect} without the store's check of {lacking}"

    def _find_action_changes(self, name: str) -> Iterator[str]:
        performers = [row for row in self._reviewed if name in self._list_actions(row)]
        for deviation in self._deviations:
            if name in deviation.dropped:
                yield deviation.describe(f"drops {name}")
            elif name in deviation.added:
                yield deviation.describe(f"adds {name}")
            elif self._is_bypass(deviation, performers):
                yield deviation.describe(f"bypasses {name}")

    def _find_added_risks(self, name: str) -> Iterator[str]:
        for deviation in self._deviations:
            if name in deviation.added | deviation.delayed:
                yield deviation.describe(f"adds {name}")

    def _find_unread_facts(self, selector: str) -> Iterator[str]:
        own = set(TABLES[self._table.name].facts)
        for state, rows in self._table.by_state.items():
            reviewed = {fact for row in self._reviewed if row.state == state for fact in row.guard.facts()}
            if any(_uses(selector, row) for row in rows):
                for row in rows:
                    for fact in sorted(map(str, set(row.guard.facts()) & own - reviewed)):
                        yield f"{row.id} adds {fact} to a state that tests {selector}"

    def _find_lost_reactions(self, name: str) -> Iterator[str]:
        for deviation in self._deviations:
            without = _assume(guard_to_z3(deviation.reviewed.guard), name, value=False)
            if self._is_possible(deviation.case, z3.Not(without)):
                yield deviation.describe(f"drops or weakens {name}")

    def _find_fact_changes(self, name: str, *, holds_back_if: bool) -> Iterator[str]:
        """Yield the deviations that go ahead while the fact should hold them back."""
        holds_back = z3.Bool(name) == holds_back_if
        if_allowed = {row.id: _assume(self._fires[row.id], name, value=not holds_back_if) for row in self._reviewed}
        held_back = [
            row
            for row in self._reviewed
            if name in map(str, row.given)
            or self._is_possible(holds_back, if_allowed[row.id], z3.Not(self._fires[row.id]))
        ]
        for deviation in self._deviations:
            if deviation.delayed and deviation.reviewed in held_back:
                postponed = ", ".join(sorted(deviation.delayed))
                yield deviation.describe(f"puts a new state before {postponed}, during which {name} may change")
            elif name in deviation.dropped or any(
                self._is_possible(deviation.case, holds_back, if_allowed[row.id])
                for row in held_back
                if row.state == deviation.row.state and deviation.added & (self._list_outcome(row) - {row.state})
            ):
                yield deviation.describe(f"drops or weakens {name}")
            elif (
                name not in map(str, deviation.row.given)
                and self._is_possible(deviation.case, holds_back)
                and self._is_bypass(deviation, held_back)
            ):
                yield deviation.describe(f"bypasses {name}")

    def _is_bypass(self, deviation: Deviation, safe_rows: Collection[Row]) -> bool:
        """Whether the deviation reaches something behind ``safe_rows`` that its state reaches only through them."""
        behind = [*safe_rows, *_list_reachable_rows(self._reviewed, {row.target for row in safe_rows})]
        passed_state = deviation.row.state if deviation.reviewed in safe_rows else None
        other_rows = [row for row in self._reviewed if row not in safe_rows or row.state == passed_state]
        open_rows = _list_reachable_rows(other_rows, {deviation.row.state})
        protected = set[str]().union(*map(self._list_outcome, behind))
        unprotected = {deviation.row.state}.union(*map(self._list_outcome, open_rows))
        return bool(deviation.added & (protected - unprotected))

    def _find_misplaced_sequels(self, name: str) -> Iterator[str]:
        for row in self._table.rows:
            if _uses(name, row):
                was_used = any(_uses(name, other) for other in self._reviewed if other.state == row.state)
                allowed = self._list_last_actions(self._reviewed, row.state) if was_used else set()
                for last in sorted(self._list_last_actions(self._table.rows, row.state) - allowed):
                    yield f"{row.id} can use {name} after {last}, to which it does not refer"

    def _list_last_actions(self, rows: Sequence[Row], state: str) -> set[str]:
        """Return the relevant actions that can be the last ones before a state is entered."""
        silent_rows = [row for row in rows if not self._list_actions(row)]
        sources = _close({state}, [(row.target, row.state) for row in silent_rows])
        last = {", ".join(sorted(self._list_actions(row))) for row in rows if row.target in sources} - {""}
        return last | {"its start"} if self._table.initial in sources else last


def _get_behaviour(row: Row) -> tuple[object, ...]:
    return row.state, str(row.guard), row.target, row.do, row.given, row.ends_round


def _uses(name: str, row: Row) -> bool:
    return name in map(str, (*row.guard.facts(), *row.do))


def _assume(formula: z3.BoolRef, fact: str, *, value: bool) -> z3.BoolRef:
    return z3.substitute(formula, (z3.Bool(fact), z3.BoolVal(value)))


def _list_reachable_rows(rows: Sequence[Row], states: set[str]) -> list[Row]:
    """Return those of the rows that can follow each other from these states on, whatever their guards."""
    reached = _close(states, [(row.state, row.target) for row in rows])
    return [row for row in rows if row.state in reached]


def _close(states: set[str], edges: Sequence[tuple[str, str]]) -> set[str]:
    """Return the states, and all to which the edges lead from them."""
    reached = set(states)
    while new := {end for start, end in edges if start in reached} - reached:
        reached |= new
    return reached
