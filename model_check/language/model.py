"""A small language for state machines: fields, actions, invariants.

A model is declared by plain Python functions that run once, over symbolic values. What they do is recorded as an
expression graph, from which the explorer generates native code, the prover Z3 terms, and
:mod:`model_check.tla.module_writer` a module for TLC. So there is one declaration, and no second model::

    NODE = Domain("Node", 2)
    model = Model("example", [Field("lock", Ref(NODE, none=True), (), None), Field("runs", BOOL, (NODE,))])

    @model.action(n=NODE)
    def take(c, n):
        c.when(c.lock.is_none(), ~some(NODE, lambda m: c.runs[m]))
        c.lock = n
        c.runs[n] = True

Reads see the state before the step, writes make the state after it, and an action writes a place at most once.

Time has two interpretations. A :class:`Timer` is a point in time, set with :func:`now_plus`. The explorer and TLC count
it down in whole ticks; Z3 treats it as a real number, the deadline, and compares it with the clock. Models observe time
only through :func:`is_ahead`, :func:`has_passed`, :func:`outlasts` and :func:`is_no_later`, so both interpretations
agree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from operator import is_
from typing import Any, TypeAlias

from model_check.language.expr import (
    BOOL,
    FALSE,
    TIMER_OFF,
    TRUE,
    Bool,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Timer,
    Type,
    all_of,
    any_of,
    every,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    lift,
    now_plus,
    outlasts,
    postpone,
    require_truths,
    some,
    type_family,
)

__all__ = [
    "BOOL",
    "FALSE",
    "TIMER_OFF",
    "TRUE",
    "Action",
    "Bool",
    "Context",
    "Count",
    "Domain",
    "Duration",
    "Enum",
    "Expr",
    "Field",
    "LangError",
    "Model",
    "Premise",
    "Ref",
    "Timer",
    "Type",
    "Update",
    "all_of",
    "any_of",
    "every",
    "has_passed",
    "implies",
    "is_ahead",
    "is_no_later",
    "ite",
    "lift",
    "now_plus",
    "outlasts",
    "postpone",
    "some",
]


@dataclass(frozen=True)
class Field:
    """A variable of the model, or one per element of its domains. ``initial`` is written as in actions."""

    name: str
    type: Type
    domains: tuple[Domain, ...] = ()
    initial: Any = field(default=0, compare=False)
    sentence: str = field(default="", compare=False)
    chosen: bool = field(default=False, compare=False)
    """Never written by an action, and may have any value: each run chooses one (see
    :meth:`GroundModel.initial_state`)."""

    def __hash__(self) -> int:
        return hash(self.name)


@dataclass(frozen=True)
class Update:
    """One write. ``free`` are the parameters over which it ranges, if it writes a slice of a field."""

    field: Field
    index: tuple[Expr, ...]
    free: tuple[Expr, ...]
    value: Expr

    @property
    def identity(self) -> tuple[object, ...]:
        """Equal for two writes of the same value to the same place."""
        return self.field.name, tuple(at.id for at in self.index), tuple(at.id for at in self.free), self.value.id


@dataclass(frozen=True)
class Action:
    """A step. ``row`` is the id of the table's row, or "" for a step of the environment."""

    name: str
    params: tuple[Expr, ...]
    guards: tuple[Expr, ...]
    updates: tuple[Update, ...]
    row: str = ""
    passes_time: bool = False
    """Whether time passes in this step, so that all timers advance."""
    tags: frozenset[str] = frozenset()

    @property
    def guard(self) -> Expr:
        return all_of(self.guards)

    @cached_property
    def identity(self) -> tuple[object, ...]:
        """Equal for two actions with the same name and effect: equal expressions are the same object."""
        writes = tuple(update.identity for update in self.updates)
        return self.name, tuple(param.id for param in self.params), tuple(guard.id for guard in self.guards), writes


@dataclass(frozen=True)
class Premise:
    """An assumption about durations that proofs may use: the first sum is at least the second."""

    longer: tuple[Duration, ...]
    shorter: tuple[Duration, ...]

    def holds(self) -> bool:
        """Return whether it holds for the ticks with which the model is enumerated."""
        return sum(duration.ticks for duration in self.longer) >= sum(duration.ticks for duration in self.shorter)


class _Place:
    def __init__(self, context: Context, field_: Field) -> None:
        self._context, self._field = context, field_

    def __getitem__(self, index: Any) -> Expr:
        return self._context.read(self._field, index if isinstance(index, tuple) else (index,))

    def __setitem__(self, index: Any, value: object) -> None:
        self._context.write(self._field, index if isinstance(index, tuple) else (index,), value)


class Context:
    """The context of a declaring function: fields as attributes, ``when`` for guards. A slice writes all elements at
    once."""

    def __init__(self, fields: Mapping[str, Field]) -> None:
        self.__dict__.update(_fields=fields, guards=[], updates=[])

    def __getattr__(self, name: str) -> Any:
        field_ = self._find_field(name)
        return _Place(self, field_) if field_.domains else self.read(field_, ())

    def __setattr__(self, name: str, value: object) -> None:
        self.write(self._find_field(name), (), value)

    def _find_field(self, name: str) -> Field:
        if name not in self.__dict__["_fields"]:
            raise LangError(f"the model has no field {name}")
        found: Field = self.__dict__["_fields"][name]
        return found

    def when(self, *guards: Expr) -> None:
        require_truths(*guards)
        self.__dict__["guards"].extend(guards)

    def read(self, field_: Field, index: tuple[Any, ...]) -> Expr:
        return Expr("get", (field_, *self._lift_index(field_, index)), field_.type)

    def write(self, field_: Field, index: tuple[Any, ...], value: Any) -> None:
        free = {
            at: Expr("param", (f"{field_.name}_{at}",), Ref(domain))
            for at, (given, domain) in enumerate(zip(index, field_.domains, strict=True))
            if isinstance(given, slice)
        }
        place = self._lift_index(field_, tuple(free.get(at, given) for at, given in enumerate(index)))
        if callable(value) and not isinstance(value, Expr):
            value = value(*free.values())
        lifted = lift(value, field_.type)
        if type_family(lifted.type) != type_family(field_.type):
            raise LangError(f"{lifted!r} ({lifted.type}) is written to {field_.name} ({field_.type})")
        _refuse_impossible(field_, lifted)
        written = [update.index for update in self.__dict__["updates"] if update.field is field_]
        if any(all(map(is_, index, place)) for index in written):
            raise LangError(f"{field_.name} is written twice at the same place in one action")
        self.__dict__["updates"].append(Update(field_, place, tuple(free.values()), lifted))

    @staticmethod
    def _lift_index(field_: Field, index: tuple[Any, ...]) -> tuple[Expr, ...]:
        if len(index) != len(field_.domains):
            raise LangError(f"{field_.name} is indexed by {len(field_.domains)} element(s), not {len(index)}")
        return tuple(lift(given, Ref(domain)) for given, domain in zip(index, field_.domains, strict=True))


def _refuse_impossible(field_: Field, value: Expr) -> None:
    """Reject values that the field cannot hold: None, or a point in time further ahead than the timer reaches."""
    if value.op == "none" and isinstance(field_.type, Ref) and not field_.type.none:
        raise LangError(f"{field_.name} is never None: declare it as Ref(..., none=True)")
    if value.op == "after" and isinstance(field_.type, Timer) and value.type.size > field_.type.size:
        raise LangError(
            f"{field_.name} reaches {field_.type.max_ticks} ticks ahead, and {value!r} may be further ahead"
        )


def symbols(params: Mapping[str, Domain]) -> dict[str, Expr]:
    """Return the symbols of an action's parameters."""
    return {name: Expr("param", (name,), Ref(domain)) for name, domain in params.items()}


ActionBody: TypeAlias = Callable[..., None]


class Model:
    """Fields, the actions that change them, and their invariants."""

    def __init__(self, name: str, fields: Iterable[Field]) -> None:
        self.name = name
        self.fields = {field_.name: field_ for field_ in fields}
        self.actions: list[Action] = []
        self.invariants: dict[str, Expr] = {}
        self.premises: list[Premise] = []

    @property
    def domains(self) -> tuple[Domain, ...]:
        return tuple(dict.fromkeys(domain for field_ in self.fields.values() for domain in field_.domains))

    def state(self) -> Context:
        """Return a context for expressions over the state, outside any action."""
        return Context(self.fields)

    def add_action(
        self,
        name: str,
        body: ActionBody,
        params: Mapping[str, Domain],
        *,
        row: str = "",
        passes_time: bool = False,
        tags: Iterable[str] = (),
    ) -> None:
        """Run ``body`` once, with a context and a symbol for each parameter, and record it as an action."""
        context, given = self.state(), symbols(params)
        body(context, **given)
        guards, updates = context.__dict__["guards"], context.__dict__["updates"]
        action = Action(name, tuple(given.values()), tuple(guards), tuple(updates), row, passes_time, frozenset(tags))
        if action.guard is not FALSE:
            self.actions.append(action)

    def action(self, **params: Domain) -> Callable[[ActionBody], ActionBody]:
        """Declare the decorated function as an action with the function's name."""

        def declare(body: ActionBody) -> ActionBody:
            self.add_action(body.__name__, body, params)
            return body

        return declare
