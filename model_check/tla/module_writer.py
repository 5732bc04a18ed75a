"""Write a model as a readable TLA+ module, which TLC can check.

The text is symbolic: an operator for each action with the id of its row in a comment, functions over sets of model
values, quantifiers. Its reachable states are exactly those that :mod:`model_check.language.ground` enumerates. Where
the language and TLA+ differ, a helper operator in the module defines what the language means.

Given the ground model, actions that never fire are left out, and fields that never change become definitions.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from textwrap import wrap
from typing import NamedTuple

from model_check.language.constant_folding import ConstantFolder
from model_check.language.expr import (
    TRUE,
    Bool,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Timer,
    free_params,
    number_of,
)
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Field, Model, Update
from model_check.tla.formulas import (
    COMPOUND_OPERATORS,
    OPERATOR_SYMBOLS,
    WIDTH,
    Block,
    FormulaScope,
    FormulaWriter,
    add_prefix,
    displayed_form,
    domain_of,
    parts_of,
)


class TlaFairness(NamedTuple):
    """A fairness assumption: if one of the actions is continuously (strong: repeatedly) enabled, one of them is taken.

    If all of them share a parameter, each of its elements gets its own assumption.
    """

    name: str
    actions: Sequence[str]
    strong: bool = False


class LeadsTo(NamedTuple):
    """Whenever ``cause`` holds, ``effect`` holds then or later. Free parameters range over all elements."""

    name: str
    cause: Expr
    effect: Expr


def module_text(
    model: Model,
    name: str,
    ground: GroundModel | None = None,
    fair: Sequence[TlaFairness] = (),
    leads_to: Sequence[LeadsTo] = (),
) -> str:
    """Return the text of the module ``name``."""
    head = f"---- MODULE {name} ----\n\\* Made from the model {model.name} by model_check.tla, not written by hand.\n"
    return f"{head}EXTENDS Naturals, TLC\n{_ModuleWriter(model, ground, fair, leads_to).text}\n\n====\n"


def config_text(
    model: Model,
    ground: GroundModel | None,
    invariants: Iterable[str],
    *,
    symmetry: bool = False,
    chosen: Mapping[str, object] | None = None,
    fair: Sequence[TlaFairness] = (),
    leads_to: Sequence[LeadsTo] = (),
) -> str:
    """Return TLC's configuration for the module with the same arguments. ``invariants``: names of the model's, or
    TypeOK.

    ``chosen`` gives the values of fields that are chosen per run. With ``symmetry``, states that differ by a
    permutation of elements count as one; domains with an element that the module names are not permuted.
    """
    if symmetry and leads_to:
        raise LangError("with symmetry, TLC may miss liveness violations: use either symmetry or leads_to")
    if unknown := set(chosen or {}) - {field.name for field in model.fields.values() if field.chosen}:
        raise LangError(f"{', '.join(sorted(unknown))} cannot be chosen: declare the field with chosen=True")
    writer = _ModuleWriter(model, ground, fair, leads_to)
    sections = {
        "CONSTANTS": [f"{name} = {value}" for name, value in writer.constant_values(chosen or {})],
        "SPECIFICATION": ["Spec"],
        "INVARIANTS": [name if name == "TypeOK" else writer.names.by_thing["invariant", name] for name in invariants],
        "PROPERTIES": [writer.names.by_thing["property", prop.name] for prop in leads_to],
        "SYMMETRY": ["Symmetry"] if symmetry and writer.symmetric_domains else [],
    }
    return "".join("\n  ".join((title, *lines)) + "\n" for title, lines in sections.items() if lines)


# ----------------------------------------------------------------------------------------------------- the module


def _format_tuple(names: Iterable[str]) -> Block:
    return add_prefix("<<", wrap(", ".join(names), WIDTH), ">>")


def _format_list(bullet: str, items: Iterable[str]) -> Block:
    return [f"{bullet} {item}" for item in items]


def _format_arguments(arguments: Iterable[str]) -> str:
    listed = ", ".join(arguments)
    return f"({listed})" if listed else ""


def _define(head: str, block: Block) -> Block:
    return ["", f"{head} ==", *add_prefix("  ", block)]


def _declare(word: str, names: Sequence[tuple[str, str]]) -> Block:
    """Declare names, each with a comment."""
    commas = [","] * (len(names) - 1) + [""]
    lines = (f"  {name}{comma}  \\* {comment}" for (name, comment), comma in zip(names, commas, strict=True))
    return ["", word, *(line.removesuffix("  \\* ") for line in lines)] if names else []


def _constant_comment(thing: Hashable) -> str:
    """Return the comment for a constant; empty for everything else."""
    match thing:
        case None:
            return "no element"
        case Domain():
            return "a domain"
        case (Domain(name=name), int()):
            return f"an element of {name}"
        case Duration():
            return "a duration, in ticks"
        case Field(sentence=sentence):
            return f"chosen for each run. {sentence}".rstrip()
    return ""


class _ModuleWriter(FormulaWriter):
    """Writes the body of a module, and collects its constants."""

    def __init__(
        self, model: Model, ground: GroundModel | None, fair: Sequence[TlaFairness], leads_to: Sequence[LeadsTo]
    ) -> None:
        fields = [field for field in model.fields.values() if not field.chosen]
        values = {field.name: tuple(range(field.type.size)) for field in model.fields.values()}
        if ground:
            values = {slot.field.name: slot.values for slot in ground.slots}
        super().__init__({name: numbers[-1] for name, numbers in values.items()})
        self.fold = ConstantFolder(values).fold
        self.model = model
        self.variables = [field for field in fields if len(values[field.name]) > 1] or fields
        firing = {id(instance.action) for instance in ground.instances} if ground else set(map(id, model.actions))
        self.actions = [action for action in model.actions if id(action) in firing]
        self._assign_names(leads_to)
        steps = [row for action in self.actions for row in self._define_action(action)]
        body = [
            *self._define_constants(),
            *self._define_states(),
            *steps,
            *self._define_behaviour(fair),
            *self._define_properties(leads_to),
        ]
        self.constants = {thing: name for thing, name in self.names.by_thing.items() if _constant_comment(thing)}
        self.symmetric_domains = list(self._symmetric_domains())
        if self.symmetric_domains:
            body += _define("Symmetry", [" \\cup ".join(f"Permutations({name})" for name in self.symmetric_domains)])
        helpers = ["", *self.helpers.values()] if self.helpers else []
        self.text = "\n".join([*self._head(), *helpers, *body])

    def _assign_names(self, leads_to: Sequence[LeadsTo]) -> None:
        """Assign names that readers know from elsewhere first; all others give way to them."""
        for kind, names in (
            ("field", self.model.fields),
            ("invariant", self.model.invariants),
            ("property", (prop.name for prop in leads_to)),
        ):
            for name in names:
                self.names.assign((kind, name), name)
        for action in self.actions:
            self.names.assign(id(action), action.name)

    def _symmetric_domains(self) -> Iterator[str]:
        """Return the domains without an element that is treated specially."""
        special = {thing[0] for thing in self.constants if isinstance(thing, tuple)}
        special |= {
            field.type.domain for field in self.model.fields.values() if field.chosen and isinstance(field.type, Ref)
        }
        yield from (
            name for thing, name in self.constants.items() if isinstance(thing, Domain) and thing not in special
        )

    def _head(self) -> Block:
        variables = [(self.name(field), " ".join(field.sentence.split())) for field in self.variables]
        constants = [(name, _constant_comment(thing)) for thing, name in self.constants.items()]
        return [
            *_declare("CONSTANTS", constants),
            *_declare("VARIABLES", variables),
            "",
            *add_prefix("vars == ", _format_tuple(name for name, _ in variables)),
        ]

    def constant_values(self, chosen: Mapping[str, object]) -> Iterator[tuple[str, str]]:
        """Return the constants and their values."""
        for thing, name in self.constants.items():
            match thing:
                case Domain(size=size):
                    yield name, f"{{{', '.join(self.element(thing, number) for number in range(size))}}}"
                case Duration(ticks=ticks):
                    yield name, str(ticks)
                case Field():
                    value = chosen.get(thing.name, thing.initial)
                    yield name, self.constant(thing.type, number_of(thing.type, value))
                case _:
                    yield name, name

    # --------------------------------------------------------------------------------------------------- the states

    def _define_constants(self) -> Iterator[str]:
        """Define fields that never change. Fields chosen per run are constants, or made of one."""
        for field in self.model.fields.values():
            if field.chosen and not field.domains:
                self.names.by_thing[field] = self.name(field)
            elif field.chosen:
                value = self.names.assign(field, f"{field.name}_chosen")
                yield from ("", f"{self.name(field)} == {self.constant_function(field, value)}")
            elif field not in self.variables:
                yield from ("", f"{self.name(field)} == {self._initial(field)}  \\* never changes")

    def _initial(self, field: Field) -> str:
        return self.constant_function(field, self.constant(field.type, number_of(field.type, field.initial)))

    def _value_set(self, field: Field) -> str:
        match field.type:
            case Bool():
                values = "BOOLEAN"
            case Enum(name=wish, values=words):
                values = self.names.assign(field.type, "".join(word[:1].upper() + word[1:] for word in wish.split()))
                listed = wrap(", ".join(f'"{word}"' for word in words), WIDTH)
                self.helpers[values] = "\n".join(add_prefix(f"{values} == {{", listed, "}"))
            case Ref(domain=domain, none=none):
                values = self.domain(domain) + (f" \\cup {{{self.none()}}}" if none else "")
            case _:
                values = f"0..{self.max_values[field.name]}"
        for domain in reversed(field.domains):
            values = f"[{self.domain(domain)} -> {values}]"
        return values

    def _define_states(self) -> Block:
        types = [f"{self.name(field)} \\in {self._value_set(field)}" for field in self.variables]
        initial = [f"{self.name(field)} = {self._initial(field)}" for field in self.variables]
        return [*_define("TypeOK", _format_list("/\\", types)), *_define("Init", _format_list("/\\", initial))]

    # ---------------------------------------------------------------------------------------------------- the steps

    def _define_action(self, action: Action) -> Block:
        scope, block, changed = self._bind_params(action.params, FormulaScope({})), [], set()
        name, row = self.names.by_thing[id(action)], action.row or action.name
        if any(update.field.chosen for update in action.updates):
            raise LangError(f"{action.name} writes a field that is chosen for the whole run")
        for guard in parts_of(self.fold(action.guard), "and"):
            compound, condition = displayed_form(guard)[0] in COMPOUND_OPERATORS, self.block(guard, scope)
            if guard is not TRUE:
                block += add_prefix(
                    "/\\ ", add_prefix(f"{self.use_helper('Holds')}(", condition, ")") if compound else condition
                )
            scope = self.assume(guard, True, scope)
        for field in self.variables:
            updates = [self._fold_update(update) for update in action.updates if update.field == field]
            if updates or (action.passes_time and isinstance(field.type, Timer)):
                new = self.format_update(field, updates, scope) if updates else [self.advance_timer(field)]
                block += add_prefix(f"/\\ {self.name(field)}' = ", new)
                changed.add(field)
        unchanged = [self.name(field) for field in self.variables if field not in changed]
        block += add_prefix("/\\ UNCHANGED ", _format_tuple(unchanged) if changed else ["vars"]) if unchanged else []
        comment = f"  \\* {row}" if row != name else ""
        return ["", f"{name}{_format_arguments(scope.params.values())} =={comment}", *add_prefix("  ", block)]

    def _fold_update(self, update: Update) -> Update:
        return replace(update, index=tuple(map(self.fold, update.index)), value=self.fold(update.value))

    def _bind_params(self, params: Iterable[Expr], scope: FormulaScope) -> FormulaScope:
        for param in params:
            _, scope = self.bind(param.args[0], param.args[0], scope)
        return scope

    def _ranges(self, params: Sequence[Expr], scope: FormulaScope, quantifier: str) -> str:
        ranges = ", ".join(f"{scope.params[param.args[0]]} \\in {self.domain(domain_of(param))}" for param in params)
        return f"{OPERATOR_SYMBOLS[quantifier]} {ranges} : " if params else ""

    def _call(self, action: Action, shared: Sequence[Expr], outer: FormulaScope) -> str:
        own = [param for param in action.params if param not in set(shared)]
        scope = self._bind_params(own, outer)
        arguments = _format_arguments(scope.params[param.args[0]] for param in action.params)
        return f"{self._ranges(own, scope, 'some')}{self.names.by_thing[id(action)]}{arguments}"

    # -------------------------------------------------------------------------------------- behaviour and properties

    def _define_behaviour(self, fair: Sequence[TlaFairness]) -> Block:
        steps = [self._call(action, (), FormulaScope({})) for action in self.actions]
        block, assumptions = _define("Next", _format_list("\\/", steps or ["FALSE"])), []
        for group in fair:
            actions = [action for action in self.model.actions if action.name in group.actions]
            if missing := set(group.actions) - {action.name for action in actions}:
                raise LangError(f"{group.name}: the model has no action {', '.join(sorted(missing))}")
            shared = [param for param in actions[0].params if all(param in set(action.params) for action in actions)]
            scope = self._bind_params(shared, FormulaScope({}))
            operator = self.names.assign(("fair", group.name), group.name) + _format_arguments(scope.params.values())
            steps = [self._call(action, shared, scope) for action in actions if id(action) in self.names.by_thing]
            if steps:
                block += _define(operator, _format_list("\\/", steps))
                kind = "SF" if group.strong else "WF"
                assumptions.append(f"{self._ranges(shared, scope, 'every')}{kind}_vars({operator})")
        return [*block, *_define("Spec", _format_list("/\\", ["Init", "[][Next]_vars", *assumptions]))]

    def _define_properties(self, leads_to: Sequence[LeadsTo]) -> Block:
        block: Block = []
        for name, invariant in self.model.invariants.items():
            block += _define(self.names.by_thing["invariant", name], self.block(self.fold(invariant), FormulaScope({})))
        for name, *sides in leads_to:
            cause, effect = map(self.fold, sides)
            params = list({**free_params(cause), **free_params(effect)})
            scope = self._bind_params(params, FormulaScope({}))
            ranges = [[self._ranges(params, scope, "every").rstrip()]] if params else []
            blocks = add_prefix("(", self.block(cause, scope), ")"), add_prefix("~> (", self.block(effect, scope), ")")
            block += _define(self.names.by_thing["property", name], self.join_blocks(scope, *ranges, *blocks))
        return block
