"""Create small scenarios for tests."""

from __future__ import annotations

import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hacore_lab.sim.scenario_format import Scenario, read_scenario

POWER_ON_ALL = "power node1 on", "power node2 on", "power node3 on"


def write_scenario(directory: Path, *commands: tuple[str, ...], **overrides: Any) -> Path:
    """Write a scenario that first powers on three nodes; ``vm:1`` and ``ct:2`` run on node1 and node2."""
    services = {"vm:1": {"node": "node1", "state": "started"}, "ct:2": {"node": "node2", "state": "started"}}
    start = {"nodes": {f"node{i}": {} for i in (1, 2, 3)}, "services": services, "commands": [POWER_ON_ALL, *commands]}
    path = directory / "small.json"
    path.write_text(json.dumps({**start, **overrides}))
    return path


def make_scenario(*commands: tuple[str, ...], **overrides: Any) -> Scenario:
    """Return such a scenario, which has passed the checks of a file."""
    with TemporaryDirectory() as directory:
        return read_scenario(write_scenario(Path(directory), *commands, **overrides))
