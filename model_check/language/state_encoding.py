"""Encode values in as few bits as possible.

:class:`ValueSets` computes which values each field can have at all: starting from the initial state, it adds whatever
an action that may fire can write, until nothing changes. No reachable state is lost. Actions that can never fire
disappear, fields that never change become constants, and an enumeration of forty states takes only the bits needed for
those that are reached. So a model can be declared with every feature, and costs only what a configuration uses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache

from model_check.language.expr import (
    BOOL,
    BUILDERS,
    FALSE,
    TRUE,
    Bool,
    Count,
    Expr,
    Timer,
    any_of,
    constant,
    equal,
    ite,
    less,
    lift,
    value_of,
)
from model_check.language.model import Action, Field, format_place
from model_check.language.unroll import UnrolledModel, plus

WORD_BITS = 64
BOTH = frozenset({0, 1})
TRUTH_VALUES = {(True, False): frozenset({0}), (False, True): frozenset({1}), (True, True): BOTH}
"""The values of a formula, by whether it can be false, and whether it can be true."""


@dataclass(frozen=True)
class Slot:
    """One variable of the ground model, and its position in a packed state."""

    number: int
    field: Field
    index: tuple[int, ...]
    values: tuple[int, ...]
    """The values it can have; its code in a packed state is the index into this tuple."""
    word: int
    shift: int

    @property
    def bits(self) -> int:
        return (len(self.values) - 1).bit_length()

    @property
    def mask(self) -> int:
        return (1 << self.bits) - 1

    @property
    def name(self) -> str:
        return format_place(self.field.name, self.index)

    def decode(self, code: int) -> object:
        """Return the value for a code."""
        return value_of(self.field.type, self.values[code])


@dataclass(frozen=True)
class Instance:
    """One action with its parameters filled in; ``updates`` holds the new value of each slot that may change."""

    number: int
    action: Action
    binding: Mapping[str, int]
    guard: Expr
    updates: Mapping[int, Expr]

    @property
    def name(self) -> str:
        given = ", ".join(f"{name}={value}" for name, value in self.binding.items())
        return f"{self.action.name}({given})" if given else self.action.name


class ValueSets:
    """An upper bound on each field's values: the smallest sets closed under the actions that may fire.

    They include the ``given`` values, by field.
    """

    def __init__(self, unrolled: UnrolledModel, given: Mapping[str, Iterable[int]]) -> None:
        self.unrolled = unrolled
        self._values: dict[Expr, frozenset[int]] = {}
        self.by_field = {
            name: frozenset(range(field_.type.size) if field_.chosen else [field_.initial_number])
            for name, field_ in unrolled.model.fields.items()
        }
        for name, numbers in given.items():
            self.by_field[name] |= frozenset(numbers)
        self._close()
        for field_ in unrolled.model.fields.values():
            if isinstance(field_.type, Count | Timer):
                self.by_field[field_.name] = frozenset(range(max(self.by_field[field_.name]) + 1))

    def _close(self) -> None:
        """Add written values until none is new. Sets only grow, so a guard that may hold is not evaluated again."""
        disabled = self.unrolled.instances
        writes: set[tuple[int, Expr]] = set()
        grown = True
        while grown:
            still_disabled = []
            for instance in disabled:
                if 1 in self.possible_values(instance.guard):
                    writes.update(instance.updates.items())
                else:
                    still_disabled.append(instance)
            disabled = still_disabled
            grown = False
            for slot, expr in writes:
                field_ = self.unrolled.places[slot][0]
                known = self.by_field[field_.name]
                found = self.possible_values(expr)
                if not found <= known and not self._clip(field_, found) <= known:
                    self.by_field[field_.name] = known | self._clip(field_, found)
                    grown = True
            writes = {write for write in writes if write[1].op != "const"}
            self._forget_values()

    def _forget_values(self) -> None:
        """Forget the results that may have grown. A formula that can be both true and false stays so."""
        self._values = {expr: values for expr, values in self._values.items() if values is BOTH}

    @staticmethod
    def _clip(field_: Field, numbers: Iterable[int]) -> set[int]:
        """Return what a field holds when these are written: counters and timers saturate."""
        last, stays = field_.type.size - 1, isinstance(field_.type, Count | Timer)
        return {min(number, last) for number in numbers if number >= 0 and (stays or number <= last)}

    def possible_values(self, expr: Expr) -> frozenset[int]:
        """Return the values that an expression can have."""
        if (values := self._values.get(expr)) is None:
            values = self._values[expr] = self._compute_values(expr)
        return values

    def _compute_values(self, expr: Expr) -> frozenset[int]:
        if expr.op == "const":
            return frozenset(expr.args)
        if expr.op == "var":
            return self.by_field[self.unrolled.places[expr.args[0]][0].name]
        first = self.possible_values(expr.args[0])
        if expr.op == "plus":
            return frozenset(number + expr.args[1] for number in first)
        if expr.op == "ite":
            return frozenset().union(*(self.possible_values(expr.args[2 - number]) for number in first))
        return TRUTH_VALUES[self._compute_truth(expr, first)]

    def _compute_truth(self, expr: Expr, first: frozenset[int]) -> tuple[bool, bool]:
        """Return whether a formula can be false, and whether it can be true, given the values of its first part."""
        if expr.op == "not":
            return 1 in first, 0 in first
        if (expr.op == "and" and 1 not in first) or (expr.op == "or" and 0 not in first):
            return 0 in first, 1 in first
        second = self.possible_values(expr.args[1])
        if expr.op == "and":
            return 0 in first or 0 in second, 1 in second
        if expr.op == "or":
            return 0 in second, 1 in first or 1 in second
        if expr.op == "less":
            return max(first) >= min(second), min(first) < max(second)
        return len(first) > 1 or first != second, not first.isdisjoint(second)


# ---------------------------------------------------------------------------------------------------------- coding


class StateEncoder:
    """Converts expressions over values to expressions over codes."""

    def __init__(self, unrolled: UnrolledModel, given: Mapping[str, Iterable[int]]) -> None:
        self.unrolled, self.values = unrolled, ValueSets(unrolled, given)
        self.codes = {name: tuple(sorted(numbers)) for name, numbers in self.values.by_field.items()}
        self.slots = tuple(self._layout())
        self.encode = cache(self._encode)

    def _layout(self) -> Iterator[Slot]:
        word = shift = 0
        for number, (field_, index) in enumerate(self.unrolled.places):
            values = self.codes[field_.name]
            bits = (len(values) - 1).bit_length()
            if shift + bits > WORD_BITS:
                word, shift = word + 1, 0
            yield Slot(number, field_, index, values, word, shift if bits else 0)
            shift += bits

    def instances(self) -> Iterator[Instance]:
        for number, (action, binding, guard, updates) in enumerate(self.unrolled.instances):
            new = {slot: self._encode_value(expr, self.slots[slot].field) for slot, expr in updates.items()}
            changes = {
                slot: expr
                for slot, expr in new.items()
                if self.slots[slot].bits and expr is not self.unrolled.variables[slot]
            }
            yield Instance(number, action, binding, self.encode(guard), changes)

    def _encode(self, expr: Expr) -> Expr:
        """Convert a formula."""
        possible = self.values.possible_values(expr)
        if len(possible) == 1:
            return lift(1 in possible, BOOL)
        match expr.op:
            case "var":
                return expr
            case "less":
                return less(*map(self._encode_number, expr.args))
            case "equal":
                return self._encode_equality(*expr.args)
        return BUILDERS[expr.op](*map(self.encode, expr.args))

    def _encode_number(self, expr: Expr) -> Expr:
        """Convert a timer or counter, whose codes are its values."""
        if expr.op == "ite":
            return ite(self.encode(expr.args[0]), self._encode_number(expr.args[1]), self._encode_number(expr.args[2]))
        return plus(self._encode_number(expr.args[0]), expr.args[1]) if expr.op == "plus" else expr

    def _encode_equality(self, left: Expr, right: Expr) -> Expr:
        for one, other in ((left, right), (right, left)):
            if one.op == "ite":
                then, otherwise = (equal(part, other) for part in one.args[1:])
                condition = self.encode(one.args[0])
                return (condition & self.encode(then)) | (~condition & self.encode(otherwise))
        if isinstance(left.type, Count | Timer):
            return equal(self._encode_number(left), self._encode_number(right))
        if isinstance(left.type, Bool):
            one, other = self.encode(left), self.encode(right)
            return (one & other) | (~one & ~other)
        both = sorted(self.values.possible_values(left) & self.values.possible_values(right))
        return any_of(self._equals_number(left, number) & self._equals_number(right, number) for number in both)

    def _equals_number(self, expr: Expr, number: int) -> Expr:
        if expr.op == "const":
            return TRUE if expr.args[0] == number else FALSE
        codes = self.slots[expr.args[0]].values
        if len(codes) == 1:
            return TRUE
        return equal(expr, constant(codes.index(number), expr.type))

    def _encode_value(self, expr: Expr, field_: Field) -> Expr:
        """Convert a value to its code in ``field_``."""
        if isinstance(field_.type, Bool):
            return self.encode(expr)
        if isinstance(field_.type, Count | Timer):
            return self._clip(self._encode_number(expr), field_)
        codes = self.codes[field_.name]
        match expr.op:
            case "const":
                return constant(codes.index(expr.args[0]) if expr.args[0] in codes else 0, field_.type)
            case "ite":
                condition = self.encode(expr.args[0])
                return ite(condition, *(self._encode_value(part, field_) for part in expr.args[1:]))
            case "var" if self.slots[expr.args[0]].values == codes:
                return expr if len(codes) > 1 else constant(0, field_.type)
        return self._recode(expr, field_)

    def _recode(self, var: Expr, field_: Field) -> Expr:
        codes = self.codes[field_.name]
        numbers = [number for number in sorted(self.values.possible_values(var)) if number in codes]
        code = constant(codes.index(numbers[-1]) if numbers else 0, field_.type)
        for number in numbers[:-1]:
            code = ite(self._equals_number(var, number), constant(codes.index(number), field_.type), code)
        return code

    def _clip(self, expr: Expr, field_: Field) -> Expr:
        """Let a counter or timer saturate at its maximum."""
        if expr.op == "ite":
            return ite(expr.args[0], *(self._clip(part, field_) for part in expr.args[1:]))
        last = self.codes[field_.name][-1]
        if max(self.values.possible_values(expr)) <= last:
            return expr
        end = constant(last, field_.type)
        return ite(less(end, expr), end, expr)
