"""The formulas of the proved model, and their values in a state with the names and times of a real cluster."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from itertools import product
from math import inf
from typing import Any, TypeAlias

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables import QUORATE
from model_check.language.expr import Expr, Timer, all_of, any_of, value_of
from model_check.language.model import Action, Field, Model
from model_check.models import build_cluster_model, build_semantics, declare_cluster, parts
from model_check.models.configs import PROOF_CONFIG, SHUTDOWN_POLICIES
from model_check.models.rows import UNKNOWN, ThreeValued

Index: TypeAlias = tuple[Any, ...]
Values: TypeAlias = dict[str, dict[Index, Any]]
"""By field and index. A manager has the name of its node, and a part is a number. The inner dictionaries are shared,
so they never change."""
Binding: TypeAlias = Mapping[str, Any]
"""The values of a formula's parameters."""
NO_TIME = -inf


def place(index: Index, /, **values: object) -> Values:
    """Return the values of several fields at one index."""
    return {name: {index: value} for name, value in values.items()}


def merge(values: Values, changes: Values) -> Values:
    return values | {name: values.get(name, {}) | changed for name, changed in changes.items()}


@dataclass(frozen=True)
class State:
    """A state of the model. Times are real numbers, as in the proof. A missing value is the field's initial one."""

    values: Values
    domains: Mapping[str, Collection[Any]]
    now_s: float
    durations_s: Mapping[str, float]

    def get(self, name: str, *index: object) -> Any:
        try:
            return self.values[name][index]
        except KeyError:
            field = load_formulas().fields[name]
            return NO_TIME if isinstance(field.type, Timer) else value_of(field.type, field.initial_number)

    def change(self, changes: Values) -> State:
        return State(merge(self.values, changes), self.domains, self.now_s, self.durations_s)

    def evaluate(self, formula: Expr, binding: Binding) -> Any:
        return _compile(formula)(self, binding)

    def bind_each(self, param: Expr, binding: Binding) -> Iterator[Binding]:
        """Yield the binding with each value of a further parameter."""
        for element in self.domains[param.domain.name]:
            yield {**binding, param.args[0]: element}

    def find_changes(self, action: Action, binding: Binding) -> Values:
        """Return what the action writes, whether or not its guard holds."""
        changes: Values = {}
        for update in action.updates:
            bindings = [binding]
            for param in update.free:
                bindings = [inner for outer in bindings for inner in self.bind_each(param, outer)]
            written = changes.setdefault(update.field.name, {})
            for each in bindings:
                written[tuple([self.evaluate(at, each) for at in update.index])] = self.evaluate(update.value, each)
        return changes

    def describe(self, formula: Expr, binding: Binding) -> Iterator[str]:
        """Yield a line with the values of each field that the formula reads."""
        own = {"Node": binding.get("n"), "Service": binding.get("s"), "Manager": binding.get("m")}
        domains = {**self.domains, **{name: [element] for name, element in own.items() if element}}
        for field in list_fields(formula):
            indices = product(*(domains[domain.name] for domain in field.domains))
            yield ", ".join(f"{field.name}[{', '.join(map(str, at))}] = {self.get(field.name, *at)}" for at in indices)


@cache
def list_fields(formula: Expr) -> tuple[Field, ...]:
    """Return the fields that a formula reads, sorted by name."""
    fields = {field for part in formula.parts for field in list_fields(part)}
    if formula.op == "get":
        fields.add(formula.args[0])
    return tuple(sorted(fields, key=lambda field: field.name))


_Function: TypeAlias = Callable[[State, Binding], Any]


@cache
def _compile(formula: Expr) -> _Function:
    args = formula.args
    parts = [*map(_compile, formula.parts)]
    constant = value_of(formula.type, args[0]) if formula.op == "const" else None

    def get_duration_s(state: State) -> float:
        return state.durations_s[args[-1].name] if args[-1] else 0.0

    functions: dict[str, _Function] = {
        "const": lambda *_: constant,
        "none": lambda *_: None,
        "param": lambda _, at: at[args[0]],
        "get": lambda state, at: state.get(args[0].name, *[part(state, at) for part in parts]),
        "not": lambda state, at: not parts[0](state, at),
        "and": lambda state, at: parts[0](state, at) and parts[1](state, at),
        "or": lambda state, at: parts[0](state, at) or parts[1](state, at),
        "ite": lambda state, at: parts[1](state, at) if parts[0](state, at) else parts[2](state, at),
        "equal": lambda state, at: parts[0](state, at) == parts[1](state, at),
        "less": lambda state, at: parts[0](state, at) < parts[1](state, at),
        "no_later": lambda state, at: parts[0](state, at) <= parts[1](state, at),
        "next": lambda state, at: parts[0](state, at) + 1,
        "some": lambda state, at: any(parts[1](state, each) for each in state.bind_each(args[0], at)),
        "every": lambda state, at: all(parts[1](state, each) for each in state.bind_each(args[0], at)),
        "off": lambda *_: NO_TIME,
        "after": lambda state, _: state.now_s + get_duration_s(state),
        "later": lambda state, at: parts[0](state, at) + get_duration_s(state),
        "ahead": lambda state, at: state.now_s + get_duration_s(state) < parts[0](state, at),
        "passed": lambda state, at: state.now_s > parts[0](state, at),
    }
    return functions[formula.op]


class Formulas:
    """The facts and actions of the proved model and of the parts' model. Facts are named like ``lrm.GRANTED``."""

    def __init__(self) -> None:
        model = build_cluster_model(PROOF_CONFIG)
        part_model = parts.build_part_model()
        assert model.fields.keys().isdisjoint(part_model.fields)
        self.fields = model.fields | part_model.fields
        self.context = model.state()
        configs = (replace(PROOF_CONFIG, policy=policy) for policy in SHUTDOWN_POLICIES)
        by_policy = [build_semantics(declare_cluster(config).state()) for config in configs]
        for semantics in by_policy:
            semantics["part"] = parts.build_semantics(part_model.state())
        self.semantics = by_policy[0]
        self.facts: dict[str, ThreeValued] = {}
        for table in self.semantics:
            for fact in TABLES[table].facts:
                truths = [UNKNOWN if fact == QUORATE else semantics[table].truth_of(fact) for semantics in by_policy]
                may, must = any_of(it.may for it in truths), all_of(it.must for it in truths)
                self.facts[f"{table}.{fact}"] = ThreeValued(may, must)
        self._add_worker_ends(model)
        self.actions = {action.name: action for action in (*model.actions, *part_model.actions)}
        self.by_row: dict[str, list[Action]] = defaultdict(list)
        for action in self.actions.values():
            self.by_row[action.row].append(action)

    def _add_worker_ends(self, model: Model) -> None:
        """Add the part of a worker's last step that its LRM carries out later, when it collects the outcome."""
        semantics = self.semantics["worker"]
        for code in [state.name for state in TABLES["worker"].states if state.final]:

            def collect(c: Any, n: Expr, s: Expr, code: str = code) -> None:
                c.worker[n, s] = semantics.on_enter(c, code, n, s)

            model.add_action(f"collect {code}", collect)


load_formulas = cache(Formulas)
