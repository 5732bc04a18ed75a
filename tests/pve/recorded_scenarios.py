"""Format and regenerate the project's own scenarios."""

import json
from pathlib import Path
from typing import Any

from hacore_lab.sim.simulator_core import Event

MULTILINE_KEYS = ("nodes", "services", "rules", "static_stats", "dynamic_stats", "commands", "expect")
"""The parts of a scenario that are written with one line per item."""


def format_scenario(scenario: dict[str, Any]) -> str:
    """Return the scenario as JSON that can be reviewed line by line."""
    parts = [
        f'"{key}": {_format_items(value) if key in MULTILINE_KEYS else json.dumps(value)}'
        for key, value in scenario.items()
    ]
    return "{\n " + ",\n ".join(parts) + "\n}\n"


def _format_items(value: dict[str, Any] | list[Any]) -> str:
    if isinstance(value, dict):
        lines, (begin, end) = [f"{json.dumps(key)}: {json.dumps(item)}" for key, item in value.items()], "{}"
    else:
        lines, (begin, end) = [json.dumps(item) for item in value], "[]"
    return begin + "\n  " + ",\n  ".join(lines) + "\n " + end if lines else begin + end


def regenerate(path: Path, events: list[Event]) -> None:
    """Rewrite the expected events, without those of operators, which are the scenario's commands."""
    scenario = json.loads(path.read_text())
    path.write_text(
        format_scenario({**scenario, "expect": [event for event in events if event["actor"] != "operator"]})
    )
