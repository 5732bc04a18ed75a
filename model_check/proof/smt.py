"""Translate the modelling language to Z3 terms: any number of elements in every domain, and dense time.

- A domain is an uninterpreted sort. Its element ``none`` represents None: quantifiers and parameters exclude it, and an
  axiom states that a field whose references may not be None never has it.
- A field is a function. The state after an action is made by substitution: every term over the fields becomes a term
over their updates. So no second copy of the fields is needed, and no statement about what stays the same.
- A timer is the point in time itself, a real number, and ``now`` is the clock. Time passes by any amount above 0. A
timer that is off has passed, as in the enumerated model, so whether a timer is in use is not proved.

An :class:`SmtEncoder` with ``sizes`` gives each domain exactly that many elements, and expands quantifiers. Z3 can then
decide every question, and its models are small enough to read.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, reduce
from itertools import product
from typing import Any, TypeAlias

import z3

from model_check.language.expr import (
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
    every,
    free_params,
)
from model_check.language.model import Action, Field, Model, Update

Term: TypeAlias = Any
"""Z3 has no type annotations."""
Change: TypeAlias = list[tuple[Any, Term]]
"""The new value of each changed function: a term over its arguments, which are Z3's numbered variables."""
OPERATORS: Mapping[str, Callable[..., Term]] = {
    "no_later": operator.le,
    "next": lambda number: number + 1,
    "less": operator.lt,
    "equal": operator.eq,
    "and": z3.And,
    "or": z3.Or,
    "not": z3.Not,
    "ite": z3.If,
}


class SmtEncoder:
    """Translates one model, in a Z3 context of its own.

    With ``has_unique_names``, no two enumerations have a value of the same name, which SMT-LIB would not distinguish.
    """

    def __init__(
        self, model: Model, sizes: Mapping[Domain, int] | None = None, *, has_unique_names: bool = False
    ) -> None:
        self.model, self.sizes, self._has_unique_names = model, sizes, has_unique_names
        self.context = z3.Context()
        # Only fields keep their names; all other symbols begin with "?".
        self.now, self.delta, self.expired = (z3.Real(f"?{name}", self.context) for name in ("now", "delta", "over"))
        self.term = cache(self._term)
        self._is_set = cache(lambda param: self.term(param) != self.none(param.domain))
        self._get_updated = cache(self._apply_updates)  # most actions share some updates
        self.durations: dict[Duration, Term] = {}
        self.domains: dict[Domain, dict[int, Term]] = {}
        """The domains that occur, each with the elements that the model refers to by number."""
        self._sorts: dict[Domain | Enum, tuple[Any, list[Term]]] = {}
        self.functions = {
            field.name: z3.Function(field.name, *map(self._domain, field.domains), self._sort(field.type))
            for field in model.fields.values()
        }

    # ------------------------------------------------------------------------------------------------------ sorts

    def _domain(self, domain: Domain) -> Any:
        if domain not in self._sorts:
            name, letter = f"?{domain.name}", domain.name[0].lower()
            if self.sizes is None:
                sort = z3.DeclareSort(name, self.context)
                self._sorts[domain] = sort, [z3.Const(f"{name} none", sort)]
            else:
                known = any(other.name[0].lower() == letter for other in self.domains)
                short = domain.name.lower() if known else letter
                names = [f"{short}{number}" for number in range(self.sizes[domain])]
                self._sorts[domain] = z3.EnumSort(name, [*names, "none"], self.context)
            self.domains[domain] = {}
        return self._sorts[domain][0]

    def _sort(self, type_: Type) -> Any:
        match type_:
            case Bool():
                return z3.BoolSort(self.context)
            case Count():
                return z3.IntSort(self.context)
            case Timer():
                return z3.RealSort(self.context)
            case Ref(domain=domain):
                return self._domain(domain)
            case Enum(values=values):
                if type_ not in self._sorts:
                    name = f"?enum {len(self._sorts)}"
                    prefix = f"{name} " if self._has_unique_names else ""
                    self._sorts[type_] = z3.EnumSort(name, [prefix + value for value in values], self.context)
                return self._sorts[type_][0]

    def none(self, domain: Domain) -> Term:
        self._domain(domain)
        return self._sorts[domain][1][-1]

    def elements(self, domain: Domain) -> list[Term]:
        """Return all elements of a domain; only available with ``sizes``."""
        return self._sorts[domain][1][:-1]

    def _element(self, domain: Domain, number: int) -> Term:
        sort, named = self._domain(domain), self.domains[domain]
        if number not in named:
            constant = z3.Const(f"?{domain.name} {number}", sort)
            named[number] = constant if self.sizes is None else self.elements(domain)[number]
        return named[number]

    def value(self, type_: Type, number: int) -> Term:
        """Return the constant for a number of a type."""
        match type_:
            case Bool():
                return z3.BoolVal(bool(number), self.context)
            case Count():
                return z3.IntVal(number, self.context)
            case Ref(domain=domain):
                return self.none(domain) if number == domain.size else self._element(domain, number)
            case Enum():
                self._sort(type_)
                return self._sorts[type_][1][number]
        raise LangError("a timer has no number when time is dense: write now_plus(), postpone() or TIMER_OFF")

    def duration(self, duration: Duration) -> Term:
        return self.durations.setdefault(duration, z3.Real(f"?{duration.name}", self.context))

    # ------------------------------------------------------------------------------------------------------ terms

    def _term(self, expr: Expr) -> Term:  # noqa: PLR0911 - one case per operator
        if expr.op in ("some", "every"):
            return self._quantify(expr)
        args = expr.map_parts(self.term)
        term: tuple[Any, ...] = (expr.op, *args)
        match term:
            case "const", number:
                return self.value(expr.type, number)
            case "get", field, *index:
                return self.functions[field.name](*index)
            case "param", name:
                return z3.Const(f"?{name}", self._sort(expr.type))
            case ("none",):
                return self.none(expr.domain)
            case ("off",):
                return self.expired
            case "after", duration:
                return self.now + self.duration(duration)
            case "later", moment, duration:
                return moment + self.duration(duration)
            case "ahead", moment, None:
                return self.now < moment
            case "ahead", moment, duration:
                return self.now + self.duration(duration) < moment
            case "passed", moment:
                return self.now > moment
            case "outlasts", moment:
                return self.now + self.delta <= moment
        return OPERATORS[expr.op](*args)

    def _quantify(self, expr: Expr) -> Term:
        """Translate a quantifier. Nested ones of the same kind become one, without unused variables, over one
        disjunction: this helps Z3 find the terms with which to instantiate it.
        """
        kind, params = expr.op, []
        while expr.op == kind:
            params.append(expr.args[0])
            expr = expr.args[1]
        params = [param for param in params if param in free_params(expr)]
        symbols = [self.term(param) for param in params]
        if self.sizes is not None or not params:
            ranges = (self.elements(param.domain) for param in params)
            chosen = (list(zip(symbols, elements, strict=True)) for elements in product(*ranges))
            join = z3.And if kind == "every" else z3.Or
            return join([z3.substitute(self.term(expr), *pairs) for pairs in chosen])
        if kind == "every":
            return z3.ForAll(symbols, z3.Or(*(z3.Not(part) for part in self.not_none(params)), *self._clause(expr)))
        return z3.Exists(symbols, z3.And(*self.not_none(params), self.term(expr)))

    def _clause(self, expr: Expr, sign: bool = True) -> Iterator[Term]:
        """Return the parts of a disjunction."""
        if expr.op == "not":
            yield from self._clause(expr.args[0], not sign)
        elif expr.op == ("or" if sign else "and"):
            for arg in expr.args:
                yield from self._clause(arg, sign)
        else:
            yield self.term(expr) if sign else z3.Not(self.term(expr))

    def not_none(self, params: Iterable[Expr]) -> Iterator[Term]:
        return map(self._is_set, params)

    # ------------------------------------------------------------------------------------------------------ steps

    def change(self, action: Action | None) -> Change:
        """Return the effect of an action on the functions; for None, the initial state."""
        if action is None:
            return list(self._initial_changes())
        written: dict[str, list[Update]] = {}
        for update in action.updates:
            written.setdefault(update.field.name, []).append(update)
        changes = [(self.functions[name], self._get_updated(*updates)) for name, updates in written.items()]
        return [*changes, (self.now.decl(), self.now + self.delta)] if action.passes_time else changes

    def initial_value(self, field: Field) -> Term:
        """Return the initial value of a field; timers have passed."""
        if isinstance(field.type, Timer):
            return self.expired
        return self.value(field.type, field.initial_number)

    def _initial_changes(self) -> Iterator[tuple[Any, Term]]:
        for field in self.model.fields.values():
            if not field.chosen and not (isinstance(field.type, Timer) and field.initial):
                yield self.functions[field.name], self.initial_value(field)  # other fields may have any value

    def _apply_updates(self, *updates: Update) -> Term:
        """Return a field's value after its updates in one action."""
        field = updates[0].field
        variables = [z3.Var(number, self._domain(domain)) for number, domain in enumerate(field.domains)]

        def written(before: Term, update: Update) -> Term:
            value, hit = self.term(update.value), []
            for at, variable in zip(update.index, variables, strict=True):
                if any(at is param for param in update.free):
                    value = z3.substitute(value, (self.term(at), variable))
                else:
                    hit.append(variable == self.term(at))
            return z3.If(z3.And(hit), value, before) if hit else value

        return reduce(written, updates, self.functions[field.name](*variables))

    @staticmethod
    def apply_change(term: Term, change: Change) -> Term:
        """Return the value of the term after a change."""
        return z3.substitute_funs(term, *change)

    # ----------------------------------------------------------------------------------------------------- axioms

    def axioms(self) -> Iterator[Term]:
        """Return the axioms. Call this after everything has been translated, because they cover the symbols that
        occur."""
        yield self.expired < self.now
        yield self.delta > 0
        yield from map(self.term, type_invariants(self.model).values())
        for premise in self.model.premises:
            yield self._sum(premise.longer) >= self._sum(premise.shorter)
        yield from (length > 0 for length in self.durations.values())
        for domain, named in self.domains.items() if self.sizes is None else ():
            yield z3.Distinct(
                self._element(domain, 0), self.none(domain), *(named[number] for number in named if number)
            )

    def _sum(self, durations: Iterable[Duration]) -> Term:
        return sum(map(self.duration, durations), z3.RealVal(0, self.context))


def type_invariants(model: Model) -> dict[str, Expr]:
    """Return for each field whose references may not be None the invariant that none of them is. They are proved,
    too."""

    def never_none(field: Field, *index: Expr) -> Expr:
        if len(index) < len(field.domains):
            return every(field.domains[len(index)], lambda x: never_none(field, *index, x))
        return ~model.state().read(field.name, index).is_none()

    return {
        f"{field.name} is set": never_none(field)
        for field in model.fields.values()
        if isinstance(field.type, Ref) and not field.type.none
    }
