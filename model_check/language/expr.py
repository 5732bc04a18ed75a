"""Expressions of the modelling language: types, symbolic values, quantifiers, and time.

See :mod:`model_check.language.model` for the purpose of the language. This module holds its expression graph: equal
expressions are the same object, constants are folded as expressions are built, and misuse of Python's own operators
raises an error that suggests what to write instead. Models repeat the same few formulas, so the builders are cached.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache, reduce
from itertools import count as _numbers
from typing import Any, NoReturn, TypeAlias

ADVICE = (
    "a symbolic value has no truth value: write & | ~ ite() some() every() instead of and, or, not, if, any, all; "
    "put comparisons in parentheses, (a == b) & c, and write (a < b) & (b < c) instead of a < b < c"
)


class LangError(TypeError):
    """The language was used incorrectly; the message suggests what to write instead."""


# -------------------------------------------------------------------------------------------------------- types


@dataclass(frozen=True)
class Domain:
    """An index set for fields: ``size`` elements when enumerated, any number when proved."""

    name: str
    size: int
    letters: str = field(default="", compare=False)
    """The first letters of parameters that stand for its elements, besides the first letter of its name."""


@dataclass(frozen=True)
class Bool:
    size = 2


@dataclass(frozen=True)
class Enum:
    """One of some names."""

    name: str
    values: tuple[str, ...]

    def __hash__(self) -> int:
        return hash(self.name)

    @property
    def size(self) -> int:
        return len(self.values)


@dataclass(frozen=True)
class Ref:
    """An element of a domain, or None."""

    domain: Domain
    none: bool = False

    @property
    def size(self) -> int:
        return self.domain.size + self.none


@dataclass(frozen=True)
class Count:
    """A number that only grows: from 0 to ``max_value`` when enumerated, any integer when proved."""

    max_value: int

    @property
    def size(self) -> int:
        return self.max_value + 1


@dataclass(frozen=True)
class Timer:
    """A point in time, at most ``max_ticks`` ticks ahead; 0 when enumerated means that it has passed or is not used."""

    max_ticks: int

    @property
    def size(self) -> int:
        return self.max_ticks + 1


Type: TypeAlias = Bool | Enum | Ref | Count | Timer
BOOL = Bool()


@dataclass(frozen=True)
class Duration:
    """A named duration: ``ticks`` when enumerated, an unknown real number when proved."""

    name: str
    ticks: int


# -------------------------------------------------------------------------------------------------- expressions


class Expr:
    """A node of the expression graph. Equal expressions are the same object, so comparing identities suffices."""

    __slots__ = ("args", "id", "op", "type")
    _interned: dict[tuple[Any, ...], Expr] = {}  # noqa: RUF012 - shared by all expressions on purpose

    op: str
    args: tuple[Any, ...]
    type: Type
    id: int

    def __new__(cls, op: str, args: tuple[Any, ...], type_: Type) -> Expr:
        key = op, type_, args
        known = cls._interned.get(key)
        if known is None:
            known = object.__new__(cls)
            known.op, known.args, known.type, known.id = op, args, type_, len(cls._interned)
            cls._interned[key] = known
        return known

    __hash__ = object.__hash__

    def __bool__(self) -> NoReturn:
        raise LangError(ADVICE)

    def __contains__(self, value: object) -> NoReturn:
        raise LangError(f"a symbolic value cannot be searched: write x.isin(...) instead of 'x in ...'; {ADVICE}")

    def __eq__(self, other: object) -> Expr:  # type: ignore[override]
        return _equal_name(self, other) if isinstance(other, str) else equal(self, lift(other, self.type))

    def __ne__(self, other: object) -> Expr:  # type: ignore[override]
        return ~(self == other)

    def __lt__(self, other: object) -> Expr:
        return less(_require_counter(self), lift(other, self.type))

    def __gt__(self, other: object) -> Expr:
        return less(lift(other, self.type), _require_counter(self))

    def __and__(self, other: object) -> Expr:
        return conjunction(self, lift(other, BOOL))

    def __or__(self, other: object) -> Expr:
        return disjunction(self, lift(other, BOOL))

    __rand__, __ror__ = __and__, __or__

    def __invert__(self) -> Expr:
        return negation(self)

    def isin(self, *values: object) -> Expr:
        """Return whether the value is one of several constants."""
        return any_of(self == value for value in values)

    def is_none(self) -> Expr:
        """Return whether a reference is None."""
        return equal(self, lift(None, self.type))

    def next(self) -> Expr:
        """Return a counter's next value."""
        if not isinstance(self.type, Count):
            raise LangError(f"only a Count has a next value, not {self.type}")
        return constant(self.args[0] + 1, self.type) if self.op == "const" else Expr("next", (self,), self.type)

    @property
    def parts(self) -> list[Expr]:
        """The arguments that are expressions."""
        return [arg for arg in self.args if isinstance(arg, Expr)]

    @property
    def domain(self) -> Domain:
        """The domain of a reference."""
        assert isinstance(self.type, Ref)
        return self.type.domain

    def map_parts(self, convert: Callable[[Expr], Any]) -> tuple[Any, ...]:
        """Return the arguments, after converting those that are expressions."""
        return tuple([convert(arg) if isinstance(arg, Expr) else arg for arg in self.args])

    def flatten(self, op: str) -> list[Expr]:
        """Return the parts of a chain such as ``a & b & c``; the expression itself if it has another operator."""
        return [leaf for part in self.args for leaf in part.flatten(op)] if self.op == op else [self]

    def __repr__(self) -> str:
        return f"{self.op}({', '.join(map(repr, self.args))})" if self.op != "const" else str(self.args[0])


def constant(number: int, type_: Type) -> Expr:
    return Expr("const", (number,), type_)


TRUE, FALSE = constant(1, BOOL), constant(0, BOOL)


def value_of(type_: Type, number: int) -> object:
    """Convert a constant's number to its Python value."""
    match type_:
        case Bool():
            return bool(number)
        case Enum(values=values):
            return values[number]
        case Ref(domain=domain):
            return None if number == domain.size else number
    return number


def number_of(type_: Type, value: object) -> int:
    """Return the number of a value. Raises :class:`LangError` for a value that the type does not have."""
    match type_:
        case Enum(values=values) if value in values:
            return values.index(value)
        case Bool() if value in (0, 1):
            return int(bool(value))
        case Ref(domain=domain, none=True) if value is None:
            return domain.size
        case Ref(domain=domain) if isinstance(value, int) and 0 <= value < domain.size:
            return value
        case Count() | Timer() if isinstance(value, int) and 0 <= value < type_.size:
            return value
    raise LangError(f"{value!r} is not a value of {type_}")


def lift(value: object, type_: Type) -> Expr:
    """Convert a Python value to an expression of the type."""
    if isinstance(value, Expr):
        return value
    if value is None and isinstance(type_, Ref):
        return Expr("none", (), Ref(type_.domain, none=True))
    return constant(number_of(type_, value), type_)


def require_truths(*parts: Expr) -> None:
    for part in parts:
        if not isinstance(part.type, Bool):
            raise LangError(f"& | ~ need truth values, not {part!r}; {ADVICE}")


def type_family(type_: Type) -> object:
    return type_.domain if isinstance(type_, Ref) else type(type_) if isinstance(type_, Count | Timer) else type_


@cache
def equal(left: Expr, right: Expr) -> Expr:
    if type_family(left.type) != type_family(right.type):
        raise LangError(f"{left!r} ({left.type}) and {right!r} ({right.type}) cannot be equal; {ADVICE}")
    if left is right:
        return TRUE
    if {left.op, right.op} <= {"const", "none"}:
        return TRUE if left.op == right.op and left.args == right.args else FALSE
    if isinstance(left.type, Bool):
        for one, other in ((left, right), (right, left)):
            if one.op == "const":
                return other if one is TRUE else negation(other)
    if _sort_key(left) > _sort_key(right):
        left, right = right, left
    return Expr("equal", (left, right), BOOL)


@cache
def _equal_name(left: Expr, name: str) -> Expr:
    return equal(left, lift(name, left.type))


def _sort_key(expr: Expr) -> tuple[bool, str, str, int]:
    """Sort operands independently of what was built before, as far as that is cheap; constants come last."""
    name = getattr(expr.args[0], "name", "") if expr.args else ""
    return expr.op in {"const", "none"}, expr.op, name, expr.id


def _require_counter(value: Expr) -> Expr:
    if not isinstance(value.type, Count):
        raise LangError("only counters are compared with < and >; timers with is_ahead(), has_passed(), is_no_later()")
    return value


def less(left: Expr, right: Expr) -> Expr:
    if left.op == right.op == "const":
        return lift(left.args[0] < right.args[0], BOOL)
    return FALSE if left is right else Expr("less", (left, right), BOOL)


def _is_negation(left: Expr, right: Expr) -> bool:
    return (left.op == "not" and left.args[0] is right) or (right.op == "not" and right.args[0] is left)


@cache
def conjunction(left: Expr, right: Expr) -> Expr:
    require_truths(left, right)
    if left is FALSE or right is FALSE or _is_negation(left, right):
        return FALSE
    if left is TRUE or left is right:
        return right
    return left if right is TRUE else Expr("and", (left, right), BOOL)


@cache
def disjunction(left: Expr, right: Expr) -> Expr:
    require_truths(left, right)
    if left is TRUE or right is TRUE or _is_negation(left, right):
        return TRUE
    if left is FALSE or left is right:
        return right
    return left if right is FALSE else Expr("or", (left, right), BOOL)


@cache
def negation(part: Expr) -> Expr:
    require_truths(part)
    if part.op == "const":
        return FALSE if part is TRUE else TRUE
    return part.args[0] if part.op == "not" else Expr("not", (part,), BOOL)


def all_of(parts: Iterable[Expr]) -> Expr:
    return reduce(conjunction, parts, TRUE)


def any_of(parts: Iterable[Expr]) -> Expr:
    return reduce(disjunction, parts, FALSE)


def implies(one: Expr, other: Expr) -> Expr:
    return ~one | other


def ite(condition: Expr, then: object, otherwise: object) -> Expr:
    """Return ``then`` if the condition holds, else ``otherwise``. At least one of them is symbolic, or both are
    bools."""
    require_truths(condition)
    type_ = next((part.type for part in (then, otherwise) if isinstance(part, Expr)), BOOL)
    one, other = lift(then, type_), lift(otherwise, type_)
    if condition.op == "const":
        return one if condition is TRUE else other
    if one is other:
        return one
    if isinstance(type_, Bool):
        return (condition & one) | (~condition & other)
    wider = Ref(type_.domain, none=True) if isinstance(type_, Ref) else type_
    return Expr("ite", (condition, one, other), wider)


BUILDERS: Mapping[str, Callable[..., Expr]] = {
    "and": conjunction,
    "or": disjunction,
    "not": negation,
    "ite": ite,
    "equal": equal,
    "less": less,
}
"""By operator: the function that builds and simplifies such an expression."""


def quantify(kind: str, name: str, domain: Domain, body: Callable[[Expr], Expr]) -> Expr:
    """Build a quantified expression. The bound variable is named after the nesting depth of quantifiers in the body, so
    that equal bodies are the same object, and inner variables never capture outer ones.
    """
    symbol = Expr("param", (f"{name}{next(_fresh_numbers)}?",), Ref(domain))
    inside = body(symbol)
    if not isinstance(getattr(inside, "type", None), Bool):
        raise LangError(f"a quantifier needs a formula that is true or false, not {inside!r}")
    parameter = Expr("param", (f"{name}{_nesting_depth(inside) + 1}",), Ref(domain))
    return Expr(kind, (parameter, _rename(inside, symbol, parameter)), BOOL)


_fresh_numbers = _numbers()


@cache
def _nesting_depth(expr: Expr) -> int:
    deepest = max(map(_nesting_depth, expr.parts), default=0)
    return deepest + (expr.op in {"some", "every"})


@cache
def _rename(expr: Expr, old: Expr, new: Expr) -> Expr:
    if old not in free_params(expr):
        return expr
    return new if expr is old else Expr(expr.op, expr.map_parts(lambda part: _rename(part, old, new)), expr.type)


@cache
def free_params(expr: Expr) -> Mapping[Expr, None]:
    """Return the free parameters of an expression, in order."""
    if expr.op == "param":
        return {expr: None}
    found = {param: None for part in expr.parts for param in free_params(part)}
    if expr.op in {"some", "every"}:
        found.pop(expr.args[0], None)
    return found


NOW = "now"
"""A pseudo-field for the clock: read by comparisons of points in time, written by the passing of time."""


@cache
def fields_read(expr: Expr) -> frozenset[str]:
    """Return the fields on which a formula depends, and ``NOW``."""
    own = {expr.args[0].name} if expr.op == "get" else {NOW} if expr.op in ("after", "ahead", "passed") else set()
    return frozenset(own.union(*map(fields_read, expr.parts)))


def some(domain: Domain, body: Callable[[Expr], Expr]) -> Expr:
    """Return whether ``body`` holds for some element."""
    return quantify("some", body.__code__.co_varnames[0][0], domain, body)


def every(domain: Domain, body: Callable[[Expr], Expr]) -> Expr:
    """Return whether ``body`` holds for all elements."""
    return quantify("every", body.__code__.co_varnames[0][0], domain, body)


# --------------------------------------------------------------------------------------------------------- time


def now_plus(duration: Duration) -> Expr:
    """Return the point in time ``duration`` from now."""
    return Expr("after", (duration,), Timer(duration.ticks))


def postpone(timer: Expr, duration: Duration) -> Expr:
    """Return the point in time ``duration`` after another one."""
    return Expr("later", (_require_timer(timer), duration), Timer(timer.type.size - 1 + duration.ticks))


def is_ahead(timer: Expr, by: Duration | None = None) -> Expr:
    """Return whether a point in time is still ahead, or with ``by`` more than that duration ahead."""
    return Expr("ahead", (_require_timer(timer), by), BOOL)


def has_passed(timer: Expr) -> Expr:
    """Return whether a point in time has passed."""
    return Expr("passed", (_require_timer(timer),), BOOL)


def outlasts(timer: Expr) -> Expr:
    """Return whether a point in time will not have passed after this tick: only for the guard of the tick action."""
    return Expr("outlasts", (_require_timer(timer),), BOOL)


def is_no_later(one: Expr, other: Expr) -> Expr:
    """Return whether the first of two points in time, both still ahead, comes no later than the second."""
    return Expr("no_later", (_require_timer(one), _require_timer(other)), BOOL)


TIMER_OFF = Expr("off", (), Timer(0))
"""The value of a timer that is not in use."""


def _require_timer(value: Expr) -> Expr:
    if not isinstance(value.type, Timer):
        raise LangError(f"{value!r} is not a timer")
    return value
