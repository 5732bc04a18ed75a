"""Symmetry reduction: of states that differ only by a permutation of nodes or services, one represents all.

The representative is the least, as a packed state, of all images under the permutations of the chosen domains. This is
sound if the model treats all elements of such a domain alike. The language can distinguish elements in two ways only:
by naming one, which is visible in the expressions, and by reading a field at None, which is tested on a sample of
states. The initial states must include all their images, so that each representative of an initial state is one, too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import permutations, product
from math import factorial, prod

import numpy as np

from model_check.explore.batch_eval import Batch, Columns, Expander, to_columns
from model_check.explore.decision_tree import subexpressions
from model_check.explore.result import State, Words
from model_check.language.expr import Domain, Expr, LangError, Ref, any_of, conjunction, disjunction, negation
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Slot

MAX_IMAGES = 5040
MAX_SAMPLE_STATES = 1000
"""Number of states on which the model's symmetry is tested."""


class SymmetryError(LangError):
    """The model does not treat all elements of a domain alike."""


class StatePermutation:
    """The effect of one permutation on packed states."""

    def __init__(self, ground: GroundModel, permutation: Mapping[Domain, tuple[int, ...]]) -> None:
        self.ground, self.permutation = ground, permutation
        self.moved_count = sum(at != to for order in permutation.values() for at, to in enumerate(order))
        number = {(slot.field.name, slot.index): slot.number for slot in ground.slots}
        self.target = {slot.number: number[slot.field.name, self._index(slot)] for slot in ground.slots}
        """For each slot, the slot to which its value moves."""
        self.codes = dict(self._codes())
        """For each slot that refers to an element, the new code for each code."""
        self.bit_moves: dict[tuple[int, int, int], int] = defaultdict(int)
        """For all other slots: which bits move, by source word, target word and distance to the left."""
        for slot in ground.variable_slots:
            to = ground.slots[self.target[slot.number]]
            if slot.number not in self.codes:
                self.bit_moves[slot.word, to.word, to.shift - slot.shift] |= ((1 << slot.bits) - 1) << slot.shift

    def _index(self, slot: Slot) -> tuple[int, ...]:
        pairs = zip(slot.field.domains, slot.index, strict=True)
        return tuple(self.permutation[domain][at] if domain in self.permutation else at for domain, at in pairs)

    def _codes(self) -> Iterator[tuple[int, list[int]]]:
        for slot in self.ground.slots:
            type_ = slot.field.type
            if isinstance(type_, Ref) and type_.domain in self.permutation:
                order = (*self.permutation[type_.domain], type_.domain.size)
                if {order[value] for value in slot.values} != set(slot.values):
                    raise SymmetryError(f"{slot.field.name} can refer to some elements of {type_.domain.name} only")
                yield slot.number, [slot.values.index(order[value]) for value in slot.values]

    def lookups(self) -> Iterator[tuple[Slot, Slot, list[int]]]:
        for number, codes in self.codes.items():
            if self.ground.slots[number].bits:
                yield self.ground.slots[number], self.ground.slots[self.target[number]], codes

    def apply(self, states: Columns) -> Columns:
        """Return the images of many states."""
        after = [np.zeros_like(column) for column in states]
        for (word, to, left), mask in self.bit_moves.items():
            bits = states[word] & np.uint64(mask)
            after[to] |= bits << np.uint64(left) if left >= 0 else bits >> np.uint64(-left)
        for slot, to_slot, codes in self.lookups():
            code = states[slot.word] >> np.uint64(slot.shift) & np.uint64((1 << slot.bits) - 1)
            after[to_slot.word] |= np.array(codes, np.uint64)[code] << np.uint64(to_slot.shift)
        return tuple(after)

    def to_c(self) -> Iterator[str]:
        """Write the permutation in C: for each word an expression of the words ``w0``, ``w1`` ..."""
        terms: list[list[str]] = [[] for _ in range(self.ground.word_count)]
        for (word, to, left), mask in self.bit_moves.items():
            terms[to].append(f"(w{word} & {mask:#x}u) {'<<' if left >= 0 else '>>'} {abs(left)}")
        for slot, to_slot, codes in self.lookups():
            table, ones = sum(code << at * slot.bits for at, code in enumerate(codes)), (1 << slot.bits) - 1
            code = f"(w{slot.word} >> {slot.shift} & {ones}) * {slot.bits}"
            terms[to_slot.word].append(f"({table:#x}u >> {code} & (u64){ones}) << {to_slot.shift}")
        yield from (" | ".join(parts) or "0" for parts in terms)

    def apply_to_expression(self, expr: Expr) -> Expr:  # noqa: PLR0911 - one case per operator
        """Return a formula that holds in a state if ``expr`` holds in its image under the inverse permutation."""
        args = expr.args
        match expr.op:
            case "const":
                return expr
            case "var":
                return Expr("var", (self.target[args[0]],), expr.type)
            case "not":
                return negation(self.apply_to_expression(args[0]))
            case "and":
                return conjunction(self.apply_to_expression(args[0]), self.apply_to_expression(args[1]))
            case "or":
                return disjunction(self.apply_to_expression(args[0]), self.apply_to_expression(args[1]))
            case "equal" if args[0].op == "var" and args[0].args[0] in self.codes:
                code = Expr("const", (self.codes[args[0].args[0]][args[1].args[0]],), args[1].type)
                return Expr("equal", (self.apply_to_expression(args[0]), code), expr.type)
        return Expr(expr.op, tuple(self.apply_to_expression(a) if isinstance(a, Expr) else a for a in args), expr.type)


class Symmetry:
    """The permutations of a model. Raises :class:`SymmetryError` if the model is not symmetric."""

    def __init__(self, ground: GroundModel, domains: Iterable[Domain], starts: Words) -> None:
        self.ground, self.domains = ground, tuple(domains)
        if prod(factorial(domain.size) for domain in self.domains) > MAX_IMAGES:
            raise SymmetryError(f"more than {MAX_IMAGES} permutations: choose fewer domains, or smaller ones")
        orders = product(*(permutations(range(domain.size)) for domain in self.domains))
        images = (StatePermutation(ground, dict(zip(self.domains, order, strict=True))) for order in orders)
        self.images = [image for image in images if image.moved_count]
        if self.images:
            self._check_names()
            self._check_starts(starts)
            self._check_steps(starts)

    # ------------------------------------------------------------------------------------------------- public methods

    def canonical_columns(self, states: Columns) -> Columns:
        """Return the representative of each state."""
        least = states
        for image in self.images:
            least = _min_states(least, image.apply(states))
        return least

    def canonical(self, state: State) -> State:
        return tuple(
            int(column[0]) for column in self.canonical_columns(tuple(np.array([word], np.uint64) for word in state))
        )

    def to_c(self) -> str:
        """Return the body of the same function in C."""
        words = range(self.ground.word_count)
        lines = [f"  const u64 {', '.join(f'w{word} = s[{word}]' for word in words)};"] if self.images else []
        for image in self.images:
            made = ", ".join(image.to_c())
            lines.append(f"  {{ const u64 image[] = {{{made}}}; if (compare(image, s) < 0) put(s, image); }}")
        return "\n".join(lines)

    def holds_for_any_image(self, truth: Expr) -> Expr:
        """Return a formula that holds in a state if ``truth`` holds in any state that it represents."""
        return any_of(dict.fromkeys((truth, *(image.apply_to_expression(truth) for image in self.images))))

    # ---------------------------------------------------------------------------------------- is it symmetric?

    def _check_names(self) -> None:
        model = self.ground.model
        exprs = [(f"action {action.name}", expr) for action in model.actions for expr in action.guards]
        exprs += [
            (f"action {action.name}", expr)
            for action in model.actions
            for update in action.updates
            for expr in (*update.index, update.value)
        ]
        exprs += [(f"invariant {name}", expr) for name, expr in model.invariants.items()]
        for where, expr in exprs:
            for part in _walk(expr):
                if part.op == "const" and isinstance(part.type, Ref) and part.type.domain in self.domains:
                    raise SymmetryError(f"{where} names element {part.args[0]} of {part.type.domain.name}")

    def _check_starts(self, starts: Words) -> None:
        known = set(map(tuple, starts.tolist()))
        for image in self.images:
            for state in zip(*(column.tolist() for column in image.apply(to_columns(starts))), strict=True):
                if state not in known:
                    shown = self.ground.decode(self.ground.unpack(state))
                    raise SymmetryError(f"the initial states lack an image of one of them: {shown}")

    def _check_steps(self, starts: Words) -> None:
        expander = Expander(self.ground)
        tried, found = starts[:0], np.unique(starts, axis=0)
        while len(found) > len(tried) and len(tried) < MAX_SAMPLE_STATES:
            tried = found[:MAX_SAMPLE_STATES]
            steps = [np.stack(after, axis=1) for _, _, after in expander.steps(to_columns(tried))]
            found = np.unique(np.concatenate([tried, *steps]), axis=0)
        states = to_columns(tried)
        for image in self.images:
            if image.moved_count == 2:  # transpositions generate all others # noqa: PLR2004
                moved = image.apply(states)
                one, other = _successors(expander, moved, None), _successors(expander, states, image)
                here, there = Batch.of(self.ground, states), Batch.of(self.ground, moved)
                truths = self.ground.invariants.values()
                agree = all(np.array_equal(here.truth(truth), there.truth(truth)) for truth in truths)
                if not agree or not np.array_equal(one, other):
                    names = ", ".join(domain.name for domain in self.domains)
                    raise SymmetryError(f"elements of {names} are not treated alike: is a field read at None?")


def _min_states(one: Columns, other: Columns) -> Columns:
    """Return the lesser state of each pair, compared by the first word in which they differ."""
    if len(one) == 1:
        return (np.minimum(one[0], other[0]),)
    less, same = np.zeros(len(one[0]), np.bool_), np.ones(len(one[0]), np.bool_)
    for left, right in zip(one, other, strict=True):
        less |= same & (right < left)
        same &= right == left
    return tuple(np.where(less, right, left) for left, right in zip(one, other, strict=True))


def _successors(expander: Expander, states: Columns, image: StatePermutation | None) -> Words:
    """Return the successors of each state, or their images, in order."""
    found = [
        np.stack([batch.rows.astype(np.uint64), *(image.apply(after) if image else after)], axis=1)
        for _, batch, after in expander.steps(states)
    ]
    steps = np.concatenate(found) if found else np.zeros((0, 1 + len(states)), np.uint64)
    return steps[np.lexsort(steps.T)]


def _walk(expr: Expr) -> Iterator[Expr]:
    yield expr
    for part in subexpressions(expr):
        yield from _walk(part)
