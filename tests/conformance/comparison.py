"""Compare one fact or step of the code with the model, and count what was compared."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from math import isclose
from typing import Any

from model_check.language.expr import Expr
from model_check.language.model import Action
from tests.conformance.formulas import Binding, State, Values, list_fields, load_formulas

ROUNDING_S = 1e-6
LOG_LINES = 30


class DisagreementError(AssertionError):
    """The code has done something that the model does not allow."""


@dataclass
class Disagreement:
    """``claim`` mostly reads "FACT is VALUE", "ACTION needs FIELDS" or "ACTION: FIELD is REAL, not MODELLED"."""

    claim: str
    state: State
    binding: Binding
    monitor: Any
    formula: Expr | None = None

    def get(self, name: str) -> Any:
        """Return a field's value before the step, for the node, service or manager concerned."""
        domains = load_formulas().fields[name].domains
        return self.state.get(name, *(self.binding[domain.name[0].lower()] for domain in domains))

    def __str__(self) -> str:
        lines = [f"{self.claim}, for {dict(self.binding)}"]
        if self.formula is not None:
            lines.append(f"The model's formula disagrees, with the clock at {self.state.now_s} and")
            lines += self.state.describe(self.formula, self.binding)
        return "\n    ".join(lines)


@dataclass(frozen=True)
class Difference:
    """A known kind of disagreement: its claim matches ``pattern``, and ``applies`` holds."""

    pattern: str
    reason: str
    applies: Callable[[Disagreement], object] = lambda _: True


@dataclass
class Comparison:
    """Raises DisagreementError at the first disagreement that is none of the known differences."""

    known: Sequence[Difference]
    facts: set[tuple[str, bool]] = field(default_factory=set)
    """The facts that were compared, with their values."""
    rows: set[str] = field(default_factory=set)
    fields: set[str] = field(default_factory=set)
    """The fields for which a write of the model was compared with the real value."""
    differences: set[Difference] = field(default_factory=set)

    def compare_fact(self, monitor: object, name: str, value: bool, state: State, binding: Binding) -> bool:
        """Return whether the model allows this value of the fact."""
        self.facts.add((name, value))
        truth = load_formulas().facts[name]
        bound = truth.may if value else truth.must
        if state.evaluate(bound, binding) == value:
            return True
        self.report([Disagreement(f"{name} is {value}", state, binding, monitor, bound)])
        return False

    def compare_step(
        self, monitor: object, actions: Sequence[Action], state: State, binding: Binding, real: Values
    ) -> Values:
        """Return the changes of an action that is enabled, and after which the fields have their ``real`` values."""
        failures = []
        for action in actions:
            changes = state.find_changes(action, binding)
            found = [
                Disagreement(f"{action.name} needs {_name_fields(guard)}", state, binding, monitor, guard)
                for guard in action.guards
                if not state.evaluate(guard, binding)
            ]
            for claim, subject in _compare_values(state, changes, real):
                found.append(Disagreement(f"{action.name}: {claim}", state, {**binding, **subject}, monitor))
            if not found:
                break
            failures.append((found, changes))
        else:
            found, changes = min(failures, key=lambda failure: self._rank(failure[0]))
            self.report(found)
        self.fields |= changes.keys() & real.keys()
        return changes

    def report(self, found: Sequence[Disagreement]) -> None:
        for disagreement in found:
            if (difference := self._find_difference(disagreement)) is None:
                error = DisagreementError(f"{disagreement.monitor}: {disagreement}")
                error.add_note(disagreement.monitor.run.sim.format_log(LOG_LINES))
                raise error
            self.differences.add(difference)

    def _rank(self, found: Sequence[Disagreement]) -> tuple[int, int]:
        return len([each for each in found if not self._find_difference(each)]), len(found)

    def _find_difference(self, found: Disagreement) -> Difference | None:
        return next((it for it in self.known if re.fullmatch(it.pattern, found.claim) and it.applies(found)), None)


def _name_fields(guard: Expr) -> str:
    return ", ".join(each.name for each in list_fields(guard))


def _compare_values(state: State, changes: Values, real: Values) -> Iterator[tuple[str, Binding]]:
    """Yield each real value that differs from the model's, with its index. Unwritten fields must be unchanged."""
    for name, values in real.items():
        written = changes.get(name, {})
        if not written and values == state.values.get(name):
            continue
        for index, value in values.items():
            expected = written[index] if index in written else state.get(name, *index)
            if value != expected and not (isinstance(value, float) and isclose(value, expected, abs_tol=ROUNDING_S)):
                params = [domain.name[0].lower() for domain in load_formulas().fields[name].domains]
                yield f"{name} is {value}, not {expected}", dict(zip(params, index, strict=True))
