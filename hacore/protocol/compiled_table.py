"""Compile a table into decision trees that evaluate each fact at most once per step.

The rows of a state use the same facts again and again, which is slow where thousands of records take a step at a time.
Once the value of a fact is known, the guards simplify to a shorter list of rows; so a state's rows become a tree, each
node of which tests the first fact that still matters, and each leaf of which is a row. The tree is derived from the
guards alone, so it finds the same row as :meth:`hacore.protocol.table.Table.find_row`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeAlias, TypeVar

from hacore.protocol.table import Action, And, Fact, Guard, Not, Or, Row, Table, TableError

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class DecisionNode:
    """Evaluate the fact, and continue with the branch of its value."""

    fact: Fact
    if_true: Branch
    if_false: Branch


Branch: TypeAlias = "DecisionNode | Row | None"
"""The next fact to evaluate; or the row that fires; or None if the guard of no row holds."""


class Match(NamedTuple):
    """The row that fires, and why."""

    row: Row
    true_facts: tuple[str, ...]
    """The facts that held, of those that were evaluated: these alone lead to the same row."""


class CompiledTable(Generic[T]):
    """A table whose facts and actions are functions of a subject, such as one service in one round."""

    def __init__(
        self,
        table: Table,
        evaluators: Mapping[Fact, Callable[[T], bool]],
        actions: Mapping[Action, Callable[[T], None]] = {},
    ) -> None:
        self.table, self.actions = table, actions
        self._evaluators = evaluators
        self._functions: dict[str, Callable[[T], Match | None]] = {}
        """By state, compiled when a subject is first in it."""

    def find(self, state: str, subject: T) -> Match:
        """The row that fires in this state. Raises TableError if there is none."""
        if state not in self._functions:
            self._functions[state] = compile_to_function(build_tree(self.table.by_state[state]), self._evaluators)
        found = self._functions[state](subject)
        if found is None:
            raise TableError(f"table {self.table.name}: state {state} is final or has no row that holds")
        return found


def build_tree(rows: Iterable[Row]) -> Branch:
    """Build the decision tree that finds the first row whose guard holds."""
    nodes: dict[tuple[tuple[Guard | bool, str], ...], DecisionNode] = {}

    def first(guards: Iterable[tuple[Guard | bool, Row]]) -> Branch:
        possible = tuple((guard, row) for guard, row in guards if guard is not False)
        if not possible or isinstance(possible[0][0], bool):
            return possible[0][1] if possible else None
        case = tuple((guard, row.id) for guard, row in possible)
        if case not in nodes:  # different values often leave the same rows
            fact = next(possible[0][0].facts())
            yes, no = (
                first((_simplify(guard, fact, value), row) for guard, row in possible) for value in (True, False)
            )
            nodes[case] = DecisionNode(fact, yes, no)
        return nodes[case]

    return first((_simplify(row.guard), row) for row in rows)


def compile_to_function(tree: Branch, evaluators: Mapping[Fact, Callable[[T], bool]]) -> Callable[[T], Match | None]:
    """Compile the tree into one Python function: ``found1 if FACT1(subject) else found2 if ...``."""
    names: dict[str, object] = {}

    def expression(branch: Branch, *true_facts: str) -> str:
        if isinstance(branch, DecisionNode):
            fact = branch.fact.name
            names[fact] = evaluators[branch.fact]
            if_true, if_false = expression(branch.if_true, fact, *true_facts), expression(branch.if_false, *true_facts)
            return f"({if_true} if {fact}(subject) else {if_false})"
        name = f"found{len(names)}"
        names[name] = Match(branch, tuple(sorted(true_facts))) if branch else None
        return name

    function: Callable[[T], Match | None] = eval(f"lambda subject: {expression(tree)}", names)  # noqa: S307 - compiles hacore's own tables
    return function


def _simplify(guard: Guard | bool, fact: Fact | None = None, value: bool = False) -> Guard | bool:
    """Simplify the guard, given the value of a fact: a guard without that fact, or the guard's own value."""
    match guard:
        case Fact():
            return value if guard == fact else guard
        case Not():
            inner = _simplify(guard.inner, fact, value)
            return not inner if isinstance(inner, bool) else Not(inner)
        case And() | Or():
            left, right = _simplify(guard.left, fact, value), _simplify(guard.right, fact, value)
            decisive = isinstance(guard, Or)
            if left is decisive or right is decisive:
                return decisive
            return right if isinstance(left, bool) else left if isinstance(right, bool) else type(guard)(left, right)
    return guard if isinstance(guard, bool) else True
