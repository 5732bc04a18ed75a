"""Write expressions and updates of the modelling language as TLA+ formulas, for :mod:`model_check.tla.module_writer`.

Elements and None are strings, and durations are ticks. The names of bound variables end with an underscore, because in
a module no name may have two meanings.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from model_check.language.expr import Bool, Count, Enum, Expr, Ref, Timer, Type
from model_check.language.model import Action, Field

HELPERS = r"""
None == "None"
Index(i_, last_) == IF i_ = None THEN last_ ELSE i_  \* None selects the last element
Nearer(t_) == IF t_ = 0 THEN 0 ELSE t_ - 1  \* a timer, when time has passed
Least(last_, i_) == IF i_ < last_ THEN i_ ELSE last_  \* a counter or timer stays at its end
"""
JUNCTIONS = {"and": r" /\ ", "or": r" \/ "}
FORMATS = {
    "param": "{}_",
    "none": "None",
    "off": "0",
    "after": "{.ticks}",
    "later": "({} + {.ticks})",
    "next": "({} + 1)",
    "passed": "({} = 0)",
    "outlasts": "({} > 1)",
    "no_later": "({} <= {})",
    "less": "({} < {})",
    "equal": "({} = {})",
    "not": "(~{})",
    "ite": "(IF {} THEN {} ELSE {})",
}


def format_constant(type_: Type, number: int) -> str:
    match type_:
        case Bool():
            return "TRUE" if number else "FALSE"
        case Enum():
            return f'"{type_.values[number]}"'
        case Ref(domain=domain):
            return "None" if number == domain.size else f'"{domain.name.lower()}{number}"'
    return str(number)


def format_set(type_: Type, numbers: Iterable[int]) -> str:
    return f"{{{', '.join(format_constant(type_, number) for number in numbers)}}}"


def format_formula(expr: Expr) -> str:
    term: tuple[Any, ...] = (expr.op, *expr.args)
    match term:
        case "const", number:
            return format_constant(expr.type, number)
        case "get", field, *index:
            return f"{field.name}{''.join(map(_format_index, index))}"
        case "ahead", moment, by:
            return f"({format_formula(moment)} > {by.ticks if by else 0})"
        case "some" | "every" as kind, param, body:
            return f"({format_quantifier('E' if kind == 'some' else 'A', param)}{format_formula(body)})"
        case "and" | "or" as op, _, _:
            return f"({JUNCTIONS[op].join(map(format_formula, expr.flatten(op)))})"
    return FORMATS[expr.op].format(*expr.map_parts(format_formula))


def format_quantifier(letter: str, param: Expr) -> str:
    return rf"\{letter} {format_formula(param)} \in {param.domain.name} : "


def _format_index(index: Expr) -> str:
    text, domain = format_formula(index), index.domain
    if index.type == Ref(domain):
        return f"[{text}]"
    return f"[Index({text}, {format_constant(index.type, domain.size - 1)})]"


def list_variables(field: Field) -> list[str]:
    """Return the bound variables of a function on the field's domains: those of a slice that is written."""
    return [f"{field.name}_{at}_" for at in range(len(field.domains))]


def format_function(field: Field, value: str) -> str:
    """Write the function on the field's domains that has this value."""
    for name, domain in reversed([*zip(list_variables(field), field.domains, strict=True)]):
        value = rf"[{name} \in {domain.name} |-> {value}]"
    return value


def format_new_value(field: Field, action: Action, fold: Callable[[Expr], Expr], last: int) -> str:
    """Write the value of a field after an action; "" if it is not written. ``last``: its greatest number."""
    variables, value = list_variables(field), field.name
    at = "".join(f"[{name}]" for name in variables)
    if action.passes_time and isinstance(field.type, Timer):
        return format_function(field, f"Nearer({value}{at})")
    for update in action.updates:
        if update.field.name != field.name:
            continue
        new, *index = (format_formula(fold(part)) for part in (update.value, *update.index))
        if isinstance(field.type, Count | Timer):
            new = f"Least({last}, {new})"
        if update.free or any(part.type != Ref(part.domain) for part in update.index):  # a slice, or perhaps None
            is_hit = JUNCTIONS["and"].join(map("{} = {}".format, variables, index))
            value = format_function(field, f"IF {is_hit} THEN {new} ELSE {value}{at}")
        else:
            value = f"[{value} EXCEPT ![{']['.join(index)}] = {new}]" if index else new
    return "" if value == field.name else value
