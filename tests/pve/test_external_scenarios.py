"""Scenarios recorded from Proxmox VE HA, with its tables and with hacore's.

They are not part of this repository. HACORE_TEST_SCENARIOS names the directory below which they are.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hacore_lab.sim.scenario_format import read_scenario
from tests.pve.compare_events import first_difference
from tests.pve.lockstep_simulator import LockstepSimulator
from tests.simulation.simulator.scenarios import each_scenario, run_with_hacore

DIRECTORY = Path(os.environ.get("HACORE_TEST_SCENARIOS") or Path(__file__).parents[3] / "shared" / "scenarios")
PATHS = sorted(DIRECTORY.rglob("*.json"))
QUICK_SCENARIOS = {
    *("basic3", "cfs-unavailable1", "crs-dynamic-auto-rebalance2", "crs-static1", "recovery3", "reboot1"),
    *("resource-affinity-strict-mixed1", "resource-failure6", "restart-lrm", "service-command9", "service-ignore3"),
    "shutdown-policy4",
}
"""One scenario per feature."""

if not PATHS:  # no package provides them, so this is no failure with HACORE_TEST_STRICT=1
    pytest.skip(f"no scenarios of Proxmox VE HA in {DIRECTORY}; set HACORE_TEST_SCENARIOS", allow_module_level=True)


@each_scenario(PATHS, QUICK_SCENARIOS)
def test_pve_tables_reproduce_the_events(path: Path) -> None:
    scenario = read_scenario(path)
    assert first_difference(scenario.expect, LockstepSimulator(scenario).run().entries) == ""


@pytest.mark.thorough
@each_scenario(PATHS, {"disarm-maintenance3"})
def test_hacore_is_safe_and_converges(path: Path) -> None:
    run_with_hacore(read_scenario(path))
