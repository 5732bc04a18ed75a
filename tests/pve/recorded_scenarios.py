"""Run, format and regenerate the project's own scenarios, with the imitation of Proxmox VE HA."""

import json
from collections import Counter
from pathlib import Path
from typing import Any

from hacore_lab.sim.scenario_format import Scenario
from hacore_lab.sim.simulator_core import Event
from tests.pve.lockstep_simulator import LockstepSimulator
from tests.unit.manager.cluster_state import record_fired_rows

MULTILINE_KEYS = ("nodes", "services", "rules", "static_stats", "dynamic_stats", "commands", "expect")
"""The parts of a scenario that are written with one line per item."""


def run_scenario(scenario: Scenario) -> tuple[list[Event], Counter[str]]:
    """Return the events of the imitation, and how often each row fired."""
    simulator = LockstepSimulator(scenario)
    with record_fired_rows() as master_rows:
        events = simulator.run().entries
    return events, simulator.hardware.row_counts + Counter(master_rows)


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
