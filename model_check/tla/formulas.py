"""Write expressions and updates of the modelling language as TLA+ formulas, for :mod:`model_check.tla.module_writer`.

A formula that is too long for a line becomes a list of its parts, in TLA+'s own notation, in which columns matter. TLA+
has no element None. An expression that is evaluated only where something is not None may use it as an index; elsewhere,
a helper operator defines the meaning of such an index.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from model_check.language.expr import Bool, Count, Domain, Duration, Enum, Expr, LangError, Ref, Timer, Type, negation
from model_check.language.model import Field, Update
from model_check.tla.names import NameRegistry

WIDTH = 90
OPERATOR_SYMBOLS = {"and": "/\\", "or": "\\/", "some": "\\E", "every": "\\A"}
RELATIONS = {
    "equal": ("=", "#"),
    "in": ("\\in", "\\notin"),
    "less": ("<", ">="),
    "no_later": ("<=", ">"),
    "ahead": (">", "<="),
    "outlasts": (">", "<="),
    "passed": ("=", ">"),
}
"""Each relation with its negation."""
COMPOUND_OPERATORS = {*OPERATOR_SYMBOLS, "implies", "ite"}
HELPER_DEFINITIONS = {
    "Holds": "Holds(p_) == p_ = TRUE  \\* or TLC would take a step for each way in which it holds",
    "Nearer": "Nearer(t_) == IF t_ = 0 THEN 0 ELSE t_ - 1  \\* a timer, when time has passed",
    "Least": "Least(last_, n_) == IF n_ < last_ THEN n_ ELSE last_  \\* a counter or timer stays at its end",
}

Block = list[str]
"""The lines of a formula."""


def add_prefix(prefix: str, block: Block, suffix: str = "") -> Block:
    """Add a prefix to the first line, and indent the others to match."""
    lines = [prefix + block[0], *(" " * len(prefix) + line for line in block[1:])]
    return [*lines[:-1], lines[-1] + suffix]


def parts_of(expr: Expr, op: str) -> Iterator[Expr]:
    """Return the parts of a conjunction or disjunction as displayed: see :func:`displayed_form`."""
    if expr.op == op and not _match_idiom(expr):
        yield from parts_of(expr.args[0], op)
        yield from parts_of(expr.args[1], op)
    else:
        yield expr


def displayed_form(expr: Expr) -> tuple[str, tuple[Any, ...]]:
    """Return the operator and parts to display: some disjunctions are written as ``ite``, ``implies`` or ``in``, one
    value compared with several constants.
    """
    if expr.op not in {"and", "or"}:
        return expr.op, expr.args
    first, *rest = parts_of(expr, expr.op)
    if expr.op == "or" and first.op == "not" and len(rest) == 1:
        return "implies", (first.args[0], *rest)
    return _match_idiom(expr) or (expr.op, (first, *rest))


def _match_idiom(expr: Expr) -> tuple[str, tuple[Expr, ...]] | None:
    if expr.op == "or":
        one, other = expr.args
        if one.op == other.op == "and" and other.args[0] is negation(one.args[0]):
            return "ite", (*one.args, other.args[1])
        if compared := _match_membership(expr):
            return "in", compared
    return None


def _match_membership(expr: Expr) -> tuple[Expr, ...]:
    """Return a value and the constants that it is compared with, if the expression is nothing else."""
    if expr.op == "or":
        one, other = map(_match_membership, expr.args)
        return (*one, *other[1:]) if one and other and one[0] is other[0] else ()
    if expr.op == "equal":
        constants = [arg for arg in expr.args if arg.op == "const"]
        return (*(arg for arg in expr.args if arg.op != "const"), *constants) if constants else ()
    return ()


def domain_of(parameter: Expr) -> Domain:
    assert isinstance(parameter.type, Ref)
    return parameter.type.domain


@dataclass(frozen=True)
class FormulaScope:
    """The context of a formula: names of parameters, expressions known not to be None, and the line width."""

    params: Mapping[str, str]
    not_none: frozenset[Expr] = frozenset()
    width: int = WIDTH


class FormulaWriter:
    """Writes expressions as text. ``max_values``: the greatest number that represents a value of each field."""

    def __init__(self, max_values: Mapping[str, int]) -> None:
        self.names, self.max_values = NameRegistry(), max_values
        self.helpers: dict[str, str] = {}

    def use_helper(self, name: str) -> str:
        self.helpers[name] = HELPER_DEFINITIONS[name]
        return name

    def name(self, field: Field) -> str:
        return self.names.by_thing["field", field.name]

    def constant(self, type_: Type, number: int) -> str:
        match type_:
            case Bool():
                return "TRUE" if number else "FALSE"
            case Enum(values=values):
                return f'"{values[number]}"'
            case Ref(domain=domain):
                return self.none() if number == domain.size else self.element(domain, number)
        return str(number)

    def none(self) -> str:
        return self.names.assign(None, "None")

    def domain(self, domain: Domain) -> str:
        return self.names.assign(domain, domain.name)

    def element(self, domain: Domain, number: int) -> str:
        return self.names.assign((domain, number), f"{domain.name.lower()}{number}")

    def bind(self, wish: str, param: str, scope: FormulaScope) -> tuple[str, FormulaScope]:
        name = self.names.bind(wish, scope.params.values())
        return name, replace(scope, params={**scope.params, param: name})

    def term(self, expr: Expr, scope: FormulaScope) -> str:
        """Write an expression on one line, in parentheses if needed."""
        return self.parenthesize(expr, replace(scope, width=1 << 30))[0]

    def parenthesize(self, expr: Expr, scope: FormulaScope) -> Block:
        """Write an expression in parentheses, unless it is simple or a list."""
        block, (seen, _) = self.block(expr, scope), displayed_form(expr)
        is_list = len(block) > 1 and all(row.startswith((OPERATOR_SYMBOLS.get(seen, "?"), "  ")) for row in block)
        return add_prefix("(", block, ")") if seen in COMPOUND_OPERATORS and not is_list else block

    def block(self, expr: Expr, scope: FormulaScope) -> Block:
        seen, parts = displayed_form(expr)
        match seen:
            case "and" | "or":
                return self._junction(seen, parts, scope)
            case "some" | "every":
                name, inner = self.bind(parts[0].args[0].rstrip("0123456789"), parts[0].args[0], scope)
                head = f"{OPERATOR_SYMBOLS[seen]} {name} \\in {self.domain(domain_of(parts[0]))} :"
                return self.join_blocks(scope, [head], add_prefix("  ", self.block(parts[1], inner)))
            case "implies":
                implied = self.parenthesize(parts[1], self.assume(parts[0], True, scope))
                return self.join_blocks(scope, self.parenthesize(parts[0], scope), add_prefix("=> ", implied))
            case "ite":
                yes, no = (self.assume(parts[0], truth, scope) for truth in (True, False))
                then, other = add_prefix("THEN ", self.block(parts[1], yes)), self.block(parts[2], no)
                chained = len(other) > 1 and other[1].startswith("THEN")
                other = [f"ELSE {other[0]}", *other[1:]] if chained else add_prefix("ELSE ", other)
                return self.join_blocks(scope, add_prefix("IF ", self.block(parts[0], scope)), then, other)
            case "not":
                opposite = self._relation(parts[0], scope, opposite=True)
                return [opposite] if opposite else add_prefix("~", self.parenthesize(parts[0], scope))
        return [self._relation(expr, scope) or self._atom(expr, scope)]

    @staticmethod
    def join_blocks(scope: FormulaScope, *blocks: Block, bullet: str = "") -> Block:
        """Join blocks on one line if there is room; otherwise write them below each other, each after a bullet."""
        line = f" {bullet} ".replace("  ", " ").join(block[0].strip() for block in blocks)
        if len(line) <= scope.width and all(len(block) == 1 for block in blocks):
            return [line]
        return [row for block in blocks for row in add_prefix(f"{bullet} " if bullet else "", block)]

    def _junction(self, op: str, parts: tuple[Expr, ...], scope: FormulaScope) -> Block:
        blocks = []
        for part in parts:
            blocks.append(self.parenthesize(part, scope))
            scope = self.assume(part, op == "and", scope)
        return self.join_blocks(scope, *blocks, bullet=OPERATOR_SYMBOLS[op])

    def _relation(self, expr: Expr, scope: FormulaScope, *, opposite: bool = False) -> str:
        """Write a comparison; return "" if the expression is none."""
        seen, (left, *rest) = displayed_form(expr) if expr.args else ("", (expr,))
        if seen == "equal" and left.op in {"const", "none", "off", "param"} and rest[0].op not in {"const", "none"}:
            left, rest = rest[0], [left]
        match seen, rest:
            case "in", _:
                right = f"{{{', '.join(self.term(arg, scope) for arg in rest)}}}"
            case (("equal" | "less" | "no_later"), _):
                right = self.term(rest[0], scope)
            case "ahead", [Duration() as by]:
                right = self.names.assign(by, by.name)
            case (("ahead" | "passed" | "outlasts"), _):
                right = "1" if seen == "outlasts" else "0"
            case _:
                return ""
        return f"{self.term(left, scope)} {RELATIONS[seen][opposite]} {right}"

    def _atom(self, expr: Expr, scope: FormulaScope) -> str:  # noqa: PLR0911 - one case per operator
        args = expr.args
        match expr.op:
            case "const":
                return self.constant(expr.type, args[0])
            case "param":
                return scope.params[args[0]]
            case "none":
                return self.none()
            case "off":
                return "0"
            case "after":
                return self.names.assign(args[0], args[0].name)
            case "later":
                return f"{self.term(args[0], scope)} + {self.names.assign(args[1], args[1].name)}"
            case "next":
                return f"{self.term(args[0], scope)} + 1"
            case "get":
                pairs = zip(args[1:], args[0].domains, strict=True)
                return self.name(args[0]) + _format_index(self._index(*pair, scope) for pair in pairs)
        raise LangError(f"unknown operator {expr.op}")

    def _index(self, expr: Expr, domain: Domain, scope: FormulaScope) -> str:
        if self.is_not_none(expr, scope):
            return self.term(expr, scope)
        name, last = self.names.assign(("some", domain), f"Some{domain.name}"), self.element(domain, domain.size - 1)
        self.helpers[name] = f"{name}(i_) == IF i_ = {self.none()} THEN {last} ELSE i_  \\* where None is an index"
        return f"{name}({self.term(expr, scope)})"

    def is_not_none(self, expr: Expr, scope: FormulaScope) -> bool:
        """Return whether an expression is known not to be None."""
        match expr.op:
            case "ite":
                return all(self.is_not_none(part, scope) for part in expr.args[1:])
            case "get":
                field = expr.args[0]
                return expr in scope.not_none or self.max_values[field.name] < field.type.domain.size
        return expr.op != "none"

    def assume(self, expr: Expr, truth: bool, scope: FormulaScope) -> FormulaScope:
        """Return the scope of expressions that are evaluated only where ``expr`` is true, or false."""
        match expr.op:
            case "not":
                return self.assume(expr.args[0], not truth, scope)
            case "and" | "or" if (expr.op == "and") is truth:
                return self.assume(expr.args[1], truth, self.assume(expr.args[0], truth, scope))
            case "equal" if isinstance(expr.args[0].type, Ref):
                known = any(self.is_not_none(arg, scope) for arg in expr.args)
                if known if truth else any(arg.op == "none" for arg in expr.args):
                    return replace(scope, not_none=scope.not_none.union(expr.args))
        return scope

    # ------------------------------------------------------------------------------------------------------ writes

    def function_head(self, field: Field, scope: FormulaScope, since: int = 0) -> tuple[str, list[str], FormulaScope]:
        """Return the head of a function on the field's domains, its variables, and the scope inside."""
        head, bound = "", []
        for at, domain in [*enumerate(field.domains)][since:]:
            name, scope = self.bind(domain.name[0].lower(), f"{field.name}_{at}", scope)
            head += f"[{name} \\in {self.domain(domain)} |-> "
            bound.append(name)
        return head, bound, scope

    def constant_function(self, field: Field, value: str) -> str:
        return self.function_head(field, FormulaScope({}))[0] + value + "]" * len(field.domains)

    def advance_timer(self, field: Field) -> str:
        """Write the value of a timer after time has passed."""
        head, bound, _ = self.function_head(field, FormulaScope({}))
        return f"{head}{self.use_helper('Nearer')}({self.name(field)}{_format_index(bound)}){']' * len(bound)}"

    def format_update(self, field: Field, updates: Sequence[Update], scope: FormulaScope) -> Block:
        """Write the new value of a field."""
        if not field.domains:
            value = self._value(field, updates[0].value, scope)
            truth = isinstance(field.type, Bool) and displayed_form(updates[0].value)[0] in {
                *COMPOUND_OPERATORS,
                *RELATIONS,
            }
            return add_prefix("(", value, ")") if truth else value  # or only its first part would be the new value
        changes = [self._except_clause(field, update, scope) for update in updates]
        if all(changes):
            ended = [add_prefix("", change, ",") for change in changes[:-1]] + changes[-1:]
            return add_prefix(f"[{self.name(field)} EXCEPT ", [row for change in ended for row in change], "]")
        head, bound, inner = self.function_head(field, scope)
        block = [self.name(field) + _format_index(bound)]
        for update in updates:
            fixed = [(name, at) for name, at in zip(bound, update.index, strict=True) if at not in set(update.free)]
            where = " /\\ ".join(f"{name} = {self.term(at, scope)}" for name, at in fixed)
            value = self._value(field, update.value, inner)
            block = (
                self.join_blocks(scope, [f"IF {where}"], add_prefix("THEN ", value), add_prefix("ELSE ", block))
                if where
                else value
            )
        return add_prefix(head, block, "]" * len(bound))

    def _except_clause(self, field: Field, update: Update, scope: FormulaScope) -> Block:
        """Write the update of one element or slice for EXCEPT; return nothing if it has another form."""
        free = set(update.free)
        fixed = [at for at in update.index if at not in free]
        if not fixed or free & {*update.index[: len(fixed)]} or not all(self.is_not_none(at, scope) for at in fixed):
            return []
        head, bound, inner = self.function_head(field, scope, len(fixed))
        place = _format_index(self.term(at, scope) for at in fixed)
        return add_prefix(f"!{place} = {head}", self._value(field, update.value, inner), "]" * len(bound))

    def _value(self, field: Field, expr: Expr, scope: FormulaScope) -> Block:
        block, most = self.block(expr, scope), self.max_values[field.name]
        clipped = isinstance(field.type, Count | Timer) and self._max_value(expr) > most
        return add_prefix(f"{self.use_helper('Least')}({most}, ", block, ")") if clipped else block

    def _max_value(self, expr: Expr) -> int:
        """Return an upper bound of a counter or timer."""
        args = expr.args
        match expr.op:
            case "ite":
                return max(map(self._max_value, args[1:]))
            case "get":
                return self.max_values[args[0].name]
            case "next":
                return self._max_value(args[0]) + 1
            case "later":
                return self._max_value(args[0]) + int(args[1].ticks)
            case "after":
                return int(args[0].ticks)
        return int(args[0]) if args else 0


def _format_index(indices: Iterable[str]) -> str:
    return "".join(f"[{index}]" for index in indices)
