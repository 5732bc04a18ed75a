"""Convert the explorer's runs into the steps that reports show."""

from collections.abc import Iterable

from model_check.explore import Exploration, shortest_run
from model_check.explore.result import RunStep
from model_check.language.ground import GroundModel
from model_check.models.rolling_upgrade import acting_version
from model_check.report.outcome import Step


def steps_to(ground: GroundModel, exploration: Exploration, state: tuple[int, ...]) -> tuple[Step, ...]:
    return format_steps(ground, shortest_run(ground, exploration, state))


def format_steps(ground: GroundModel, steps: Iterable[RunStep]) -> tuple[Step, ...]:
    """Convert the explorer's steps for reports."""
    return tuple(
        Step(
            step.number,
            _step_name(ground, step),
            step.instance.action.row,
            {name: (str(old), str(new)) for name, (old, new) in step.changes.items()},
        )
        for step in steps
    )


def _step_name(ground: GroundModel, step: RunStep) -> str:
    """Return a step's name; in a rolling upgrade with the version of the daemon that took it."""
    version = acting_version(step.instance.action, dict(step.instance.binding), ground.decode(step.before))
    return f"{step.instance.name}, {version}" if version else step.instance.name
