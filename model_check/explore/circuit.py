"""Translate a ground model to Boolean circuits over the bits of a packed state, which ``search.c.in`` evaluates.

A gate takes a few instructions for 128 states at once. That is about as fast as compiled code, so no model is compiled.

All gates are conjunctions. A *wire* is twice the number of a value, plus one if that value is negated. Value 0 is
false, the next ones are the bits of the state, and the gates follow.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Sequence
from functools import cache, reduce
from typing import NamedTuple

from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance, Slot

NEVER, EVER = 0, 1
"""The wires that are always false, and always true."""
BITS_PER_WORD = 64


class CircuitStep(NamedTuple):
    """An instance. Bits of the state are numbered through all of its words."""

    guard: int
    bits: dict[int, int]
    """The wire with the new value of each bit that may change."""


class Circuit:
    """The gates for some expressions of a model. Equal gates are shared."""

    def __init__(self, ground: GroundModel) -> None:
        self._slots = ground.slots
        self._first_gate = 1 + BITS_PER_WORD * ground.word_count
        self.gates: dict[tuple[int, int], int] = {}
        """By its two inputs, the output of each gate. Inputs come from earlier gates."""
        self.add_formula = cache(self._add_formula)
        self._list_cases = cache(self._build_cases)
        self._has_code = cache(self._build_code_test)

    def add_step(self, instance: Instance) -> CircuitStep:
        """Add the gates for an instance's guard and updates."""
        bits = {}
        for number, value in instance.updates.items():
            slot, cases = self._slots[number], self._list_cases(value)
            for bit in range(slot.bits):
                wires = [wire for code, wire in cases.items() if code >> bit & 1]
                bits[_locate(slot) + bit] = self._join(wires)
        return CircuitStep(self.add_formula(instance.guard), bits)

    def _add_formula(self, expr: Expr) -> int:
        """Return the wire that is true in the states in which a formula holds."""
        match expr.op:
            case "not":
                return self.add_formula(expr.args[0]) ^ 1
            case "and":
                return self._meet(*map(self.add_formula, expr.args))
            case "or":
                return self._join(map(self.add_formula, expr.args))
            case "equal" if expr.args[0].op == "var" and expr.args[1].op == "const":
                return self._has_code(expr.args[0].args[0], expr.args[1].args[0])
            case "equal" | "less":
                return self._compare(operator.eq if expr.op == "equal" else operator.lt, expr.args)
        return self._list_cases(expr).get(1, NEVER)

    def _compare(self, holds: Callable[[int, int], bool], sides: Sequence[Expr]) -> int:
        left, right = map(self._list_cases, sides)
        return self._join(self._meet(left[one], right[other]) for one in left for other in right if holds(one, other))

    def _build_cases(self, expr: Expr) -> dict[int, int]:
        """Return for each value of an expression the wire that is true when it has that value."""
        match expr.op:
            case "const":
                return {expr.args[0]: EVER}
            case "var":
                codes = range(len(self._slots[expr.args[0]].values))
                return {code: self._has_code(expr.args[0], code) for code in codes}
            case "plus":
                return {value + expr.args[1]: wire for value, wire in self._list_cases(expr.args[0]).items()}
            case "ite":
                condition = self.add_formula(expr.args[0])
                cases: dict[int, int] = {}
                for is_taken, branch in ((condition, expr.args[1]), (condition ^ 1, expr.args[2])):
                    for value, wire in self._list_cases(branch).items():
                        cases[value] = self._join((cases.get(value, NEVER), self._meet(is_taken, wire)))
                return cases
        holds = self.add_formula(expr)
        return {0: holds ^ 1, 1: holds}

    def _build_code_test(self, number: int, code: int) -> int:
        slot = self._slots[number]
        if not 0 <= code < len(slot.values):
            return NEVER
        wire = EVER
        for bit in reversed(range(slot.bits)):
            is_set = 2 * (1 + _locate(slot) + bit)
            wire = self._meet(wire, is_set if code >> bit & 1 else is_set ^ 1)
        return wire

    def _meet(self, one: int, other: int) -> int:
        """Return the conjunction of two wires."""
        low, high = (one, other) if one < other else (other, one)
        if low in {NEVER, high ^ 1}:
            return NEVER
        if low in {EVER, high}:
            return high
        return self.gates.setdefault((low, high), 2 * (self._first_gate + len(self.gates)))

    def _join(self, wires: Iterable[int]) -> int:
        """Return the disjunction of some wires."""
        return reduce(self._meet, (wire ^ 1 for wire in wires), EVER) ^ 1


def _locate(slot: Slot) -> int:
    """Return the number of a slot's lowest bit."""
    return BITS_PER_WORD * slot.word + slot.shift
