"""Convert the explorer's runs into the steps that reports show."""

from collections.abc import Iterable

from model_check.explore.result import RunStep
from model_check.language.ground import GroundModel
from model_check.models.rolling_upgrade import acting_version
from model_check.report.outcome import Step


def format_steps(ground: GroundModel, run: Iterable[RunStep], first: int = 1) -> tuple[Step, ...]:
    """Number the steps of a run. In a rolling upgrade, a step's name ends with the version of its daemon."""
    steps = []
    for number, (instance, *states) in enumerate(run, first):
        before, after = map(ground.decode, states)
        version = acting_version(instance.action, instance.binding, before)
        changes = {name: (str(old), str(after[name])) for name, old in before.items() if old != after[name]}
        steps.append(
            Step(number, f"{instance.name}, {version}" if version else instance.name, instance.action.row, changes)
        )
    return tuple(steps)
