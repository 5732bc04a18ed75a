"""Turn a model into small numbers: fill in indices, unroll quantifiers, encode values compactly.

A *slot* is one variable: a field at one index. An *instance* is one action with its parameters filled in. A ground
expression contains only ``const var equal less plus and or not ite``, over small numbers, so engines that enumerate
states need no more.

Values are encoded by :mod:`model_check.language.state_encoding`: a packed state holds them in as few bits as they need.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property

from model_check.language.expr import Expr, LangError, number_of
from model_check.language.model import Model
from model_check.language.state_encoding import Instance, Slot, StateEncoder, ValueSets
from model_check.language.unroll import UnrolledModel


class GroundModel:
    """A grounded model. Raises :class:`LangError` if an action may write one place twice."""

    def __init__(self, model: Model) -> None:
        self.model = model
        raw = UnrolledModel(model)
        coder, alive = StateEncoder(raw, ValueSets(raw)), len(raw.instances) + 1
        while len(raw.instances) < alive:  # instances that can never fire write nothing
            alive = len(raw.instances)
            raw.instances = coder.possible_instances()
            coder = StateEncoder(raw, ValueSets(raw))
        self.slots = coder.slots
        self.word_count = max((slot.word for slot in self.slots if slot.bits), default=0) + 1
        self.instances = tuple(coder.instances())
        self.invariants = {name: coder.encode(raw.ground(expr, {})) for name, expr in model.invariants.items()}
        self.initial = tuple(slot.values.index(raw.initial[slot.number]) for slot in self.slots)
        self._raw, self._coder = raw, coder

    @cached_property
    def variable_slots(self) -> tuple[Slot, ...]:
        """The slots that can change; the others are constants."""
        return tuple(slot for slot in self.slots if slot.bits)

    def encode_expr(self, expr: Expr) -> Expr:
        """Convert a formula over the state to a ground expression over codes."""
        return self._coder.encode(self._raw.ground(expr, {}))

    def initial_state(self, **chosen: object) -> tuple[int, ...]:
        """Return the initial state, with values for the fields that are chosen per run."""
        unknown = chosen.keys() - {name for name, field_ in self.model.fields.items() if field_.chosen}
        if unknown:
            raise LangError(f"fields that cannot be chosen for a run: {', '.join(sorted(unknown))}")
        state = list(self.initial)
        for slot in self.slots:
            if slot.field.name in chosen:
                state[slot.number] = slot.values.index(number_of(slot.field.type, chosen[slot.field.name]))
        return tuple(state)

    def pack(self, state: tuple[int, ...]) -> tuple[int, ...]:
        words = [0] * self.word_count
        for slot, code in zip(self.slots, state, strict=True):
            words[slot.word] |= code << slot.shift
        return tuple(words)

    def unpack(self, words: tuple[int, ...]) -> tuple[int, ...]:
        return tuple(words[slot.word] >> slot.shift & ((1 << slot.bits) - 1) for slot in self.slots)

    def decode(self, state: tuple[int, ...]) -> dict[str, object]:
        """Return the values of a state by slot name, without constants."""
        return {slot.name: slot.decode(state[slot.number]) for slot in self.variable_slots}

    def successors(self, state: tuple[int, ...]) -> Iterator[tuple[Instance, tuple[int, ...]]]:
        """Yield the steps from one state. Slow and simple: for counterexamples, and to test the engines against."""
        for instance in self.instances:
            if evaluate(instance.guard, state):
                after = list(state)
                for slot, expr in instance.updates.items():
                    after[slot] = evaluate(expr, state)
                yield instance, tuple(after)


def evaluate(expr: Expr, state: tuple[int, ...]) -> int:
    """Evaluate a ground expression in a state."""
    args = expr.args
    match expr.op:
        case "const":
            value: int = args[0]
        case "var":
            value = state[args[0]]
        case "plus":
            value = evaluate(args[0], state) + args[1]
        case "not":
            value = 1 - evaluate(args[0], state)
        case "and":
            value = evaluate(args[0], state) and evaluate(args[1], state)
        case "or":
            value = evaluate(args[0], state) or evaluate(args[1], state)
        case "ite":
            value = evaluate(args[1] if evaluate(args[0], state) else args[2], state)
        case "equal":
            value = int(evaluate(args[0], state) == evaluate(args[1], state))
        case "less":
            value = int(evaluate(args[0], state) < evaluate(args[1], state))
        case other:
            raise LangError(f"{other} is not ground")
    return value


def conjuncts(expr: Expr) -> Iterator[Expr]:
    if expr.op == "and":
        yield from conjuncts(expr.args[0])
        yield from conjuncts(expr.args[1])
    else:
        yield expr
