"""Turn a model into small numbers: fill in indices, unroll quantifiers, encode values compactly.

A *slot* is one variable: a field at one index. An *instance* is one action with its parameters filled in. A ground
expression contains only ``const var equal less plus and or not ite``, over small numbers, so engines that enumerate
states need no more.

Values are encoded by :mod:`model_check.language.state_encoding`: a packed state holds them in as few bits as they need.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Any, TypeAlias

from model_check.language.expr import FALSE, Expr
from model_check.language.model import Model
from model_check.language.state_encoding import Instance, Slot, StateEncoder
from model_check.language.unroll import UnrolledModel

State: TypeAlias = tuple[int, ...]
"""A code for each slot, or these codes packed into words."""


class GroundModel:
    """A grounded model. Raises :class:`LangError` if an action may write one place twice.

    If the model is a part of another one, ``values`` has those that each field can have in the whole.
    """

    def __init__(self, model: Model, values: Mapping[str, Collection[int]] = {}) -> None:
        self.model = model
        raw = UnrolledModel(model)
        coder = StateEncoder(raw, values)
        # Instances that can never fire write nothing, so further ones may turn out never to fire.
        while any(coder.encode(instance.guard) is FALSE for instance in raw.instances):
            raw.instances = [instance for instance in raw.instances if coder.encode(instance.guard) is not FALSE]
            coder = StateEncoder(raw, values)
        self._raw, self._coder = raw, coder
        self.slots = coder.slots
        self.word_count = max((slot.word for slot in self.slots if slot.bits), default=0) + 1
        self.instances = tuple(coder.instances())
        self.invariants = {name: self.encode_expr(expr) for name, expr in model.invariants.items()}
        self.initial = self.initial_state()

    @cached_property
    def variable_slots(self) -> tuple[Slot, ...]:
        """The slots that can change; the others are constants."""
        return tuple(slot for slot in self.slots if slot.bits)

    def encode_expr(self, expr: Expr) -> Expr:
        """Convert a formula over the state to a ground expression over codes."""
        return self._coder.encode(self._raw.ground(expr, {}))

    def initial_state(self, **chosen: object) -> State:
        """Return the initial state, with values for the fields that are chosen per run."""
        fields = (replace(slot.field, initial=chosen.get(slot.field.name, slot.field.initial)) for slot in self.slots)
        return tuple(slot.values.index(field_.initial_number) for slot, field_ in zip(self.slots, fields, strict=True))

    def pack(self, state: State) -> State:
        words = [0] * self.word_count
        for slot, code in zip(self.slots, state, strict=True):
            words[slot.word] |= code << slot.shift
        return tuple(words)

    def unpack(self, words: State) -> State:
        return tuple(words[slot.word] >> slot.shift & slot.mask for slot in self.slots)

    def decode(self, state: State) -> dict[str, object]:
        """Return the values of a state by slot name, without constants."""
        return {slot.name: slot.decode(state[slot.number]) for slot in self.variable_slots}

    def successors(self, state: State) -> Iterator[tuple[Instance, State]]:
        """Yield the steps from one state. Slow and simple: for counterexamples, and to test the engines against."""
        for instance in self.instances:
            if evaluate(instance.guard, state):
                after = list(state)
                for slot, expr in instance.updates.items():
                    after[slot] = evaluate(expr, state)
                yield instance, tuple(after)


def evaluate(expr: Expr, state: State) -> int:
    """Evaluate a ground expression in a state."""
    value: int
    term: tuple[Any, ...] = (expr.op, *expr.args)
    match term:
        case "const", value:
            pass
        case "var", slot:
            value = state[slot]
        case "plus", part, by:
            value = evaluate(part, state) + by
        case "not", part:
            value = not evaluate(part, state)
        case "and", left, right:
            value = evaluate(left, state) and evaluate(right, state)
        case "or", left, right:
            value = evaluate(left, state) or evaluate(right, state)
        case "ite", condition, then, otherwise:
            value = evaluate(then if evaluate(condition, state) else otherwise, state)
        case "equal", left, right:
            value = evaluate(left, state) == evaluate(right, state)
        case "less", left, right:
            value = evaluate(left, state) < evaluate(right, state)
    return int(value)
