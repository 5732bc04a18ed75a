"""Random models with every type and operator, on which different readers of a model must agree."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from hypothesis import strategies as st

from model_check.language.expr import (
    BOOL,
    TIMER_OFF,
    Bool,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    Ref,
    Timer,
    Type,
    every,
    has_passed,
    is_ahead,
    is_no_later,
    ite,
    now_plus,
    outlasts,
    postpone,
    some,
)
from model_check.language.ground import GroundModel, State
from model_check.language.model import Context, Field, Model

THING = Domain("Thing", 2)
COLOUR = Enum("Colour", ("red", "green", "blue"))
DURATIONS = (Duration("SHORT", 1), Duration("LONG", 2))
TYPES: tuple[Type, ...] = (BOOL, COLOUR, Ref(THING), Ref(THING, none=True), Count(2), Timer(2))


class ModelGenerator:
    """Makes one model from a source of random choices."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.fields = [self.field("f0", (THING,))]
        self.fields += (self.field(f"f{number}", (), (THING,)) for number in range(1, random.randint(2, 4)))

    def pick(self, among: Any) -> Any:
        return self.random.choice(among)

    def field(self, name: str, *domains: tuple[Domain, ...]) -> Field:
        return Field(name, self.pick(TYPES), self.pick(domains), chosen=self.random.random() < 0.1)

    def model(self) -> Model:
        model = Model("random", self.fields)
        for number in range(self.random.randint(1, 4)):
            ticks = self.random.random() < 0.2
            model.add_action(f"a{number}", self.body(ticks), passes_time=ticks)
        state = model.state()
        for number in range(2):
            model.invariants[f"i{number}"] = self.truth(state, [], 2) | self.truth(state, [], 1)
        return model

    def body(self, ticks: bool) -> Callable[..., None]:
        def declare(c: Context) -> None:
            symbols = [*map(c.symbol, self.pick(("", "t")))]
            c.when(*(self.truth(c, symbols, 2) for _ in range(self.random.randint(0, 2))))
            for field in self.fields:
                lapses = ticks and isinstance(field.type, Timer)
                if not field.chosen and not lapses and self.random.random() < 0.5:
                    self.write(c, field, symbols)

        return declare

    # -------------------------------------------------------------------------------------------------------- values

    def write(self, c: Context, field: Field, symbols: list[Expr]) -> None:
        index = [slice(None) if self.random.random() < 0.3 else self.index(c, symbols) for _ in field.domains]
        c.write(field.name, index, lambda *each: self.new_value(c, field, [*symbols, *each]))

    def new_value(self, c: Context, field: Field, symbols: list[Expr]) -> Any:
        """Return a value for a field, or a choice of two."""
        value = self.value(c, field, symbols)
        if self.random.random() < 0.3:
            return ite(self.truth(c, symbols, 1), value, self.read(c, field, symbols))
        return value

    def value(self, c: Context, field: Field, symbols: list[Expr]) -> Any:
        other = self.read(c, self.pick([other for other in self.fields if other.type == field.type]), symbols)
        match field.type:
            case Bool():
                return self.truth(c, symbols, 1)
            case Enum(values=values):
                return self.pick((*values, other))
            case Ref(none=none):
                return self.pick((self.element(c, symbols), other, None if none else other))
            case Count():
                return self.pick((0, 1, other, other.next()))
        again = ite(is_ahead(other), other, postpone(other, self.pick(DURATIONS)))
        return self.pick((TIMER_OFF, other, again, now_plus(self.pick(DURATIONS))))

    def read(self, c: Context, field: Field, symbols: list[Expr]) -> Expr:
        return c.read(field.name, [self.index(c, symbols) for _ in field.domains])

    def index(self, c: Context, symbols: list[Expr]) -> Any:
        """Return an element, or a reference that may be None."""
        refers = [c.read(it.name, [1] * len(it.domains)) for it in self.fields if it.type == Ref(THING, none=True)]
        return self.pick((self.element(c, symbols), self.element(c, symbols), *refers))

    def element(self, c: Context, symbols: list[Expr]) -> Any:
        """Return a symbol, a constant, or the element to which a field refers."""
        refers = [getattr(c, field.name) for field in self.fields if field.type == Ref(THING) and not field.domains]
        return self.pick((*symbols, *symbols, *refers, 0, 1))

    # -------------------------------------------------------------------------------------------------------- truths

    def truth(self, c: Context, symbols: list[Expr], depth: int) -> Any:  # noqa: PLR0911 - one case per operator
        def operand(*bound: Expr) -> Any:
            return self.truth(c, [*symbols, *bound], depth - 1)

        if depth == 0 or self.random.random() < 0.3:
            return self.atom(c, symbols)
        match self.random.randrange(6):
            case 0:
                return operand() & operand()
            case 1:
                return operand() | operand()
            case 2:
                return ~operand()
            case 3:
                return some(THING, lambda each: operand(each))  # noqa: PLW0108 - the parameter names the symbol
            case 4:
                return every(THING, lambda each: operand(each))  # noqa: PLW0108 - the parameter names the symbol
        return ite(*(operand() for _ in range(3)))

    def atom(self, c: Context, symbols: list[Expr]) -> Any:
        field = self.pick(self.fields)
        value, other = (self.read(c, field, symbols) for _ in range(2))
        match field.type:
            case Bool():
                return value
            case Enum(values=values):
                return self.pick((value == self.pick(values), value.isin("red", "blue"), value != other))
            case Ref(none=none):
                return self.pick((value == self.element(c, symbols), value == (None if none else other)))
            case Count():
                return self.pick((value == 1, value < other, value > 0, value == other.next()))
        short = DURATIONS[0]
        exact = self.pick(
            (value == TIMER_OFF, value == 0, value == 1, value == now_plus(short), is_no_later(value, other))
        )
        return self.pick((is_ahead(value), is_ahead(value, short), has_passed(value), outlasts(value), exact))


def model_strategy() -> st.SearchStrategy[Model]:
    return st.randoms(use_true_random=False).map(lambda chance: ModelGenerator(chance).model())


def reachable_states(ground: GroundModel) -> set[State]:
    """Return all reachable states as codes, by a simple search."""
    known = ahead = {ground.initial}
    while ahead:
        ahead = {after for state in ahead for _, after in ground.successors(state)} - known
        known = known | ahead
    return known
