"""The steps of a counterexample, taken apart into row or event, outcome and parameters."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from model_check.report.outcome import Step

_NAME = re.compile(r"(?P<words>[^(]+?)(?P<outcomes>(?: \([^=()]+\))*)(?:\((?P<parameters>[^()]+=[^()]+)\))?")
_EVENT_PREFIX = "world."


@dataclass(frozen=True)
class ModelStep:
    """One step of a model, such as ``lrm.active.publish (late)(n=0)``."""

    text: str
    row: str
    """The row that fires; "" for an event of the environment."""
    event: str
    """The event, without ``world.``; "" for a row."""
    choice: str
    """What the row chooses or writes: a kind of job, or a row of a master's tables."""
    outcome: str
    """How the row's call goes, such as ``refused``; "" if it succeeds."""
    parameters: Mapping[str, int]
    """By letter: the node, service, CRM or part that the step is about."""
    changes: Mapping[str, tuple[str, str]]
    """By field of the model: its old and its new value."""

    @property
    def table(self) -> str:
        return self.row.partition(".")[0]

    @property
    def decided_row(self) -> str:
        """The row of a master's tables that the step chooses or writes; "" for other steps."""
        return self.choice if self.table == "crm" else ""

    def __str__(self) -> str:
        return self.text


def parse_step(step: Step) -> ModelStep:
    """Return the parts of a step. Raises ValueError if its name has an unknown form."""
    match = _NAME.fullmatch(step.name)
    if match is None:
        raise ValueError(f"the step '{step.name}' has an unknown form")
    action, _, choice = match["words"].partition(" ")
    outcomes = re.findall(r"\((?!policy )([^()]+)\)", match["outcomes"])
    parameters = {name: int(value) for name, value in re.findall(r"(\w+)=(\d+)", match["parameters"] or "")}
    event = "" if step.row else action.removeprefix(_EVENT_PREFIX)
    return ModelStep(step.name, step.row, event, choice, " ".join(outcomes), parameters, step.changes)
