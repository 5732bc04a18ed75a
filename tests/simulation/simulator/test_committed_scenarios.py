"""With hacore's tables, the project's own scenarios are safe, converge, and end as recorded in final_states.json."""

import json
from pathlib import Path

import pytest

from hacore_lab.sim.scenario_format import read_scenario
from hacore_lab.sim.scenario_runner import ScenarioRun
from tests.simulation.simulator.scenarios import MUST_REGENERATE, PATHS, each_scenario, run_with_hacore

FINAL_STATES = Path(__file__).with_name("final_states.json")
QUICK_SCENARIOS = {"disarm-ignore", "policy-migrate-reboot", "takeover-during-move"}
REPAIRS = {
    "inconsistent-records": [
        [f"service {sid} {state}" for sid in ("vm:1", "vm:2", "ct:4", "vm:5")] for state in ("disabled", "started")
    ],
    "stopped-in-maintenance": [["service vm:2 stopped"], ["service vm:2 disabled"]],
}
"""Further commands for the scenarios that leave services in error, which only an operator can end."""


def describe_end(run: ScenarioRun) -> dict[str, str]:
    """Return the state of each service and where it runs, the nodes that are not online, and those that were reset."""
    status = run.operator.status
    services = {
        sid: " on ".join((run.operator.service_state(sid) or "unmanaged", *run.operator.find_nodes(sid)))
        for sid in sorted(set(status.get("services", ())).union(*run.sim.services.running.values()))
    }
    nodes = {node: state for node, state in sorted(status.get("nodes", {}).items()) if state != "online"}
    resets = sorted(event["node"] for event in run.sim.events.entries if event["event"] == "watchdog_reset")
    return services | nodes | ({"resets": " ".join(resets)} if resets else {})


@pytest.mark.thorough
@each_scenario(PATHS, QUICK_SCENARIOS)
def test_scenario_ends_as_recorded(path: Path) -> None:
    scenario = read_scenario(path)
    scenario.commands += REPAIRS.get(path.stem, [])
    end, recorded = describe_end(run_with_hacore(scenario)), json.loads(FINAL_STATES.read_text())
    if MUST_REGENERATE:
        recorded[path.stem] = end
        lines = (f' "{name}": {json.dumps(states)}' for name, states in sorted(recorded.items()))
        FINAL_STATES.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    assert end == recorded[path.stem]


def test_each_scenario_has_a_final_state() -> None:
    assert json.loads(FINAL_STATES.read_text()).keys() == {path.stem for path in PATHS} >= QUICK_SCENARIOS
