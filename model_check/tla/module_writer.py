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

from model_check.language.constant_folding import ConstantFolder
from model_check.language.expr import (
    TRUE,
    Bool,
    Domain,
    Duration,
    Enum,
    LangError,
    Ref,
    Timer,
    number_of,
)
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Field, Model, Update
from model_check.tla.formulas import (
    COMPOUND_OPERATORS,
    WIDTH,
    Block,
    FormulaScope,
    FormulaWriter,
    add_prefix,
    displayed_form,
    domain_of,
    parts_of,
)


def module_text(model: Model, name: str, ground: GroundModel | None = None) -> str:
    """Return the text of the module ``name``."""
    head = f"---- MODULE {name} ----\n\\* Made from the model {model.name} by model_check.tla, not written by hand.\n"
    return f"{head}EXTENDS Naturals, TLC\n{_ModuleWriter(model, ground).text}\n\n====\n"


def config_text(
    model: Model, ground: GroundModel | None, invariants: Iterable[str], *, chosen: Mapping[str, object] | None = None
) -> str:
    """Return TLC's configuration for the module with the same arguments.

    ``invariants``: names of the model's, or TypeOK. ``chosen`` gives the values of fields that are chosen per run.
    """
    if unknown := set(chosen or {}) - {field.name for field in model.fields.values() if field.chosen}:
        raise LangError(f"{', '.join(sorted(unknown))} cannot be chosen: declare the field with chosen=True")
    writer = _ModuleWriter(model, ground)
    sections = {
        "CONSTANTS": [f"{name} = {value}" for name, value in writer.constant_values(chosen or {})],
        "SPECIFICATION": ["Spec"],
        "INVARIANTS": [name if name == "TypeOK" else writer.names.by_thing["invariant", name] for name in invariants],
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

    def __init__(self, model: Model, ground: GroundModel | None) -> None:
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
        self._assign_names()
        steps = [row for action in self.actions for row in self._define_action(action)]
        body = [
            *self._define_constants(),
            *self._define_states(),
            *steps,
            *self._define_behaviour(),
            *self._define_invariants(),
        ]
        self.constants = {thing: name for thing, name in self.names.by_thing.items() if _constant_comment(thing)}
        helpers = ["", *self.helpers.values()] if self.helpers else []
        self.text = "\n".join([*self._head(), *helpers, *body])

    def _assign_names(self) -> None:
        """Assign names that readers know from elsewhere first; all others give way to them."""
        for kind, names in (("field", self.model.fields), ("invariant", self.model.invariants)):
            for name in names:
                self.names.assign((kind, name), name)
        for action in self.actions:
            self.names.assign(id(action), action.name)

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
        scope, block, changed = self._bind_params(action), [], set()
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

    def _bind_params(self, action: Action) -> FormulaScope:
        scope = FormulaScope({})
        for param in action.params:
            _, scope = self.bind(param.args[0], param.args[0], scope)
        return scope

    def _call(self, action: Action) -> str:
        """Return the formula that the action is taken with some parameters."""
        scope = self._bind_params(action)
        names = {param: scope.params[param.args[0]] for param in action.params}
        ranges = ", ".join(f"{name} \\in {self.domain(domain_of(param))}" for param, name in names.items())
        call = self.names.by_thing[id(action)] + _format_arguments(names.values())
        return f"\\E {ranges} : {call}" if ranges else call

    # -------------------------------------------------------------------------------------- behaviour and invariants

    def _define_behaviour(self) -> Block:
        steps = _format_list("\\/", [self._call(action) for action in self.actions] or ["FALSE"])
        return [*_define("Next", steps), *_define("Spec", _format_list("/\\", ["Init", "[][Next]_vars"]))]

    def _define_invariants(self) -> Iterator[str]:
        for name, invariant in self.model.invariants.items():
            yield from _define(
                self.names.by_thing["invariant", name], self.block(self.fold(invariant), FormulaScope({}))
            )
