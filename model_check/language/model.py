"""A small language for state machines: fields, actions, invariants.

A model is declared by plain Python functions that run once, over symbolic values. What they do is recorded as an
expression graph, from which the explorer generates a circuit, the prover Z3 terms, and
:mod:`model_check.tla.module_writer` a module for TLC. So there is one declaration, and no second model::

    NODE = Domain("Node", 2, "k")
    model = Model("example", [Field("lock", Ref(NODE, none=True), (), None), Field("runs", BOOL, (NODE,))])

    @model.action
    def take(c, n):
        c.when(c.lock.is_none(), ~c.some(lambda k: c.runs[k]))
        c.lock = n
        c.runs[n] = True

The first letter of a parameter tells its domain: here ``n`` and ``k`` are nodes (see :class:`Domain`).
Reads see the state before the step, writes make the state after it, and an action writes a place at most once.

Time has two interpretations. A :class:`Timer` is a point in time, set with :func:`now_plus`. The explorer and TLC count
it down in whole ticks; Z3 treats it as a real number, the deadline, and compares it with the clock. Models observe time
only through :func:`is_ahead`, :func:`has_passed`, :func:`outlasts` and :func:`is_no_later`, so both interpretations
agree.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from inspect import CO_VARARGS, signature
from itertools import product
from operator import is_
from types import FunctionType
from typing import Any, NoReturn, TypeAlias

from model_check.language.expr import (
    BOOL,
    FALSE,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Type,
    all_of,
    ite,
    lift,
    number_of,
    quantify,
    require_truths,
    type_family,
)


@dataclass(frozen=True)
class Field:
    """A variable of the model, or one per element of its domains.

    ``initial`` is written as in actions. The default is None if the type has it, and otherwise the first value.
    """

    name: str
    type: Type
    domains: tuple[Domain, ...] = ()
    initial: Any = field(default=None, compare=False)
    sentence: str = field(default="", compare=False)
    chosen: bool = field(default=False, compare=False)
    """Never written by an action, and may have any value: each run chooses one (see
    :meth:`GroundModel.initial_state`)."""

    def __hash__(self) -> int:
        return hash(self.name)

    @property
    def initial_number(self) -> int:
        has_none = isinstance(self.type, Ref) and self.type.none
        return 0 if self.initial is None and not has_none else number_of(self.type, self.initial)

    @property
    def indices(self) -> Iterable[tuple[int, ...]]:
        return product(*(range(domain.size) for domain in self.domains))


def variable(name: str, type_: Type, sentence: str, *domains: Domain, initial: object = None) -> Field:
    """Return a field with the sentence that explains it in counterexamples."""
    return Field(name, type_, domains, initial, sentence)


def flag(name: str, sentence: str, *domains: Domain, initial: bool = False) -> Field:
    """Return such a field for a truth value."""
    return Field(name, BOOL, domains, initial, sentence)


def choice(name: str, values: Iterable[str], sentence: str, *domains: Domain, initial: str | None = None) -> Field:
    """Return such a field for one of some names."""
    return Field(name, Enum(name, tuple(values)), domains, initial, sentence)


def format_place(name: str, index: Sequence[object]) -> str:
    """Return the name of a field at one index."""
    return f"{name}[{','.join(map(str, index))}]" if index else name


def list_bindings(params: Sequence[Expr]) -> list[dict[str, int]]:
    """Return each way to give the parameters elements, by their names."""
    choices = ([(param.args[0], number) for number in range(param.type.size)] for param in params)
    return [*map(dict, product(*choices))]


@dataclass(frozen=True)
class Update:  # noqa: PLW1641 - the decorator adds the hash
    """One write. ``free`` are the parameters over which it ranges, if it writes a slice of a field."""

    field: Field
    index: tuple[Expr, ...]
    free: tuple[Expr, ...]
    value: Expr

    def __eq__(self, other: object) -> bool:
        # Dictionaries try the identity of values first. Since Python 3.13 dataclasses do not, and get a formula.
        return isinstance(other, Update) and vars(self) == vars(other)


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

    @cached_property
    def guard(self) -> Expr:
        return all_of(self.guards)

    def restrict(self, *guards: Expr) -> Action:
        """Return a copy with further guards."""
        return replace(self, guards=(*self.guards, *guards))

    @cached_property
    def identity(self) -> tuple[object, ...]:
        """Equal for two actions with the same name and effect: equal expressions are the same object."""
        return self.name, self.params, self.guards, self.updates


@dataclass(frozen=True)
class Premise:
    """An assumption about durations that proofs may use: the first sum is at least the second."""

    longer: tuple[Duration, ...]
    shorter: tuple[Duration, ...]

    def __str__(self) -> str:
        return " >= ".join(" + ".join(part.name for part in side) for side in (self.longer, self.shorter))


@dataclass(frozen=True, eq=False)
class _Place:
    """A field that still lacks its index. Python would take it as true, and as unequal to each value."""

    context: Context
    name: str

    def __getitem__(self, index: Any) -> Expr:
        return self.context.read(self.name, index if isinstance(index, tuple) else (index,))

    def __setitem__(self, index: Any, value: object) -> None:
        self.context.write(self.name, index if isinstance(index, tuple) else (index,), value)

    def _refuse(self, *_: object) -> NoReturn:
        letters = ", ".join(domain.name[0].lower() for domain in self.context.model.fields[self.name].domains)
        raise LangError(f"c.{self.name} needs its index: write c.{self.name}[{letters}]")

    __eq__ = __ne__ = __bool__ = __invert__ = __and__ = __or__ = isin = is_none = _refuse
    __hash__ = object.__hash__


ActionBody: TypeAlias = Callable[..., None]
"""Is called with a context, and with a symbol for each further parameter that has no default."""


class Context:
    """The context of a declaring function: fields as attributes, ``when`` for guards. A slice writes all elements at
    once."""

    model: Model
    params: dict[str, Expr]
    guards: list[Expr]
    updates: list[Update]
    aliases: Mapping[str, Mapping[str, str]]
    """By field: values that are read as other values."""

    def __init__(self, model: Model, aliases: Mapping[str, Mapping[str, str]] = {}) -> None:
        vars(self).update(model=model, params={}, guards=[], updates=[], aliases=aliases)

    def __getattr__(self, name: str) -> Any:
        return _Place(self, name) if self._find_field(name).domains else self.read(name, ())

    def __setattr__(self, name: str, value: object) -> None:
        self.write(name, (), value)

    def _find_field(self, name: str) -> Field:
        if name not in self.model.fields:
            raise LangError(f"the model has no field {name}")
        return self.model.fields[name]

    def symbol(self, name: str) -> Expr:
        """Return the action's parameter of this name."""
        if name[0] not in self.model.domains:
            raise LangError(f"the parameter {name} must begin with one of {', '.join(self.model.domains)}")
        if name not in self.params:
            self.params[name] = Expr("param", (name,), Ref(self.model.domains[name[0]]))
        return self.params[name]

    def apply(self, body: ActionBody) -> None:
        """Add the parameters, guards and writes of a function to the action."""
        body(self, *map(self.symbol, list_parameters(body)[1:]))

    def some(self, body: Callable[..., Expr]) -> Expr:
        """Return whether ``body`` holds for some elements, one for each of its parameters."""
        return self._quantify("some", body, *list_parameters(body))

    def every(self, body: Callable[..., Expr]) -> Expr:
        """Return whether ``body`` holds for all elements, one for each of its parameters."""
        return self._quantify("every", body, *list_parameters(body))

    def _quantify(self, kind: str, body: Callable[..., Expr], *names: str) -> Expr:
        if not names:
            return body()
        letter, others = names[0][0], names[1:]
        domain = self.model.domains[letter]
        return quantify(kind, letter, domain, lambda element: self._quantify(kind, partial(body, element), *others))

    def when(self, *guards: Expr | bool) -> None:
        lifted = [lift(guard, BOOL) for guard in guards]
        require_truths(*lifted)
        self.guards.extend(lifted)

    def _read_stored(self, name: str, index: Sequence[Any]) -> Expr:
        key = name, *index
        if key not in self.model.reads:
            field_ = self._find_field(name)
            self.model.reads[key] = Expr("get", (field_, *_lift_index(field_, index)), field_.type)
        return self.model.reads[key]

    def read(self, name: str, index: Sequence[Any]) -> Expr:
        stored = self._read_stored(name, index)
        value = stored
        for real, alias in self.aliases.get(name, {}).items():
            value = ite(stored == real, alias, value)
        return value

    def write(self, name: str, index: Sequence[Any], value: Any) -> None:
        field_ = self._find_field(name)
        free = {
            at: Expr("param", (f"{name}_{at}",), Ref(field_.domains[at]))
            for at, given in enumerate(index)
            if isinstance(given, slice)
        }
        place = self._read_stored(name, [free.get(at, given) for at, given in enumerate(index)]).args[1:]
        lifted = lift(value(*free.values()) if callable(value) else value, field_.type)
        _refuse_impossible(field_, lifted)
        for update in self.updates:
            if update.field is field_ and _is_at(update, field_, place):
                raise LangError(f"{name} is written twice at the same place in one action")
        self.updates.append(Update(field_, place, tuple(free.values()), lifted))

    def overwrite(self, name: str, index: Sequence[Any], value: bool | str) -> None:
        """Write a constant, also if an earlier part of the action has written the same place."""
        field_ = self._find_field(name)
        place = _lift_index(field_, index)
        self.updates[:] = [update for update in self.updates if not _is_at(update, field_, place)]
        self.write(name, index, value)


def _is_at(update: Update, field_: Field, place: Sequence[Expr]) -> bool:
    return update.field is field_ and all(map(is_, update.index, place))


def list_parameters(function: Callable[..., object]) -> list[str]:
    """Return the names of the parameters that have no value yet. The first two cases only save time."""
    if isinstance(function, partial):
        return [name for name in list_parameters(function.func)[len(function.args) :] if name not in function.keywords]
    if isinstance(function, FunctionType) and not function.__code__.co_flags & CO_VARARGS:
        count = function.__code__.co_argcount - len(function.__defaults__ or ())
        return [*function.__code__.co_varnames[:count]]
    return [name for name, parameter in signature(function).parameters.items() if parameter.default is parameter.empty]


def _lift_index(field_: Field, index: Sequence[Any]) -> tuple[Expr, ...]:
    if len(index) != len(field_.domains):
        raise LangError(f"{field_.name} is indexed by {len(field_.domains)} element(s), not {len(index)}")
    lifted = tuple(map(lift, index, map(Ref, field_.domains)))
    for element, domain in zip(lifted, field_.domains, strict=True):
        if type_family(element.type) != type_family(Ref(domain)):
            expected = ", ".join(each.name.lower() for each in field_.domains)
            raise LangError(f"{field_.name} is indexed by {expected}, and {element!r} is no {domain.name.lower()}")
    return lifted


def _refuse_impossible(field_: Field, value: Expr) -> None:
    """Reject values that the field cannot hold: another type, None, or a point in time beyond the timer's reach."""
    if type_family(value.type) != type_family(field_.type):
        raise LangError(f"{value!r} ({value.type}) is written to {field_.name} ({field_.type})")
    if value.op == "none" and value.type != field_.type:
        raise LangError(f"{field_.name} is never None: declare it as Ref(..., none=True)")
    if value.op == "after" and value.type.size > field_.type.size:
        raise LangError(f"{field_.name} reaches {field_.type.size - 1} ticks ahead, and {value!r} may be further ahead")


class Model:
    """Fields, the actions that change them, and their invariants."""

    def __init__(self, name: str, fields: Iterable[Field]) -> None:
        self.name = name
        self.fields = {field_.name: field_ for field_ in fields}
        self.actions: list[Action] = []
        self.invariants: dict[str, Expr] = {}
        self.premises: list[Premise] = []
        self.reads: dict[tuple[object, ...], Expr] = {}
        """The expressions that read a field, by its name and index. Most actions read and write the same places."""

    @cached_property
    def domains(self) -> dict[str, Domain]:
        """The domains of the fields and of their references, by the first letters of their parameters."""
        found = [domain for field_ in self.fields.values() for domain in field_.domains]
        found += [field_.type.domain for field_ in self.fields.values() if isinstance(field_.type, Ref)]
        return {letter: domain for domain in found for letter in domain.name[0].lower() + domain.letters}

    def state(self, aliases: Mapping[str, Mapping[str, str]] = {}) -> Context:
        """Return a context for expressions over the state, outside any action."""
        return Context(self, aliases)

    def add_action(
        self, name: str, body: ActionBody, *, row: str = "", passes_time: bool = False, tags: Iterable[str] = ()
    ) -> None:
        """Run ``body`` once, and record it as an action, unless its guard is false."""
        c = self.state()
        c.apply(body)
        params = tuple(c.params.values())
        action = Action(name, params, tuple(c.guards), tuple(c.updates), row, passes_time, frozenset(tags))
        if action.guard is not FALSE:
            self.actions.append(action)

    def action(self, body: ActionBody) -> ActionBody:
        """Declare the decorated function as an action with the function's name."""
        self.add_action(body.__name__, body)
        return body

    def event(self, body: ActionBody) -> None:
        """Declare the decorated function as a step of the environment, in a model whose other steps are rows."""
        self.add_action(f"world.{body.__name__}", body)
