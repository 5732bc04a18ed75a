"""Run recorded scenarios of Proxmox VE HA, if they are available, with its protocol and with hacore's."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.pve.lockstep.simulator import LockstepSimulator
from hacore.sim.events import first_difference
from hacore.sim.scenario_reader import read_scenario
from hacore.sim.scenario_runner import ScenarioRun

SHARED_DIRECTORY = Path(__file__).parents[2].parent / "shared" / "scenarios"
SAMPLE_NAMES = [
    *("basic3", "cfs-unavailable1", "crs-dynamic-auto-rebalance2", "crs-static1", "recovery3", "reboot1"),
    *("resource-affinity-strict-mixed1", "resource-failure6", "restart-lrm", "service-command9", "service-ignore3"),
    "shutdown-policy4",
]
"""One quick scenario per feature."""
ALL_PATHS = sorted(SHARED_DIRECTORY.glob("*/*.json"))

each_sample = pytest.mark.parametrize("name", SAMPLE_NAMES)
each_path = pytest.mark.parametrize("path", ALL_PATHS, ids=lambda path: path.stem)


def check_events(path: Path) -> None:
    """Check that the tables that follow Proxmox VE HA give the expected events."""
    scenario = read_scenario(path)
    events = LockstepSimulator(scenario).run()
    assert first_difference(scenario.expect, events.entries) == ""


def find_scenario(name: str) -> Path:
    path = SHARED_DIRECTORY / "reference" / f"{name}.json"
    if not path.exists():
        pytest.skip("the recorded scenarios are not available")
    return path


@each_sample
def test_pve_tables_reproduce_the_events(name: str) -> None:
    check_events(find_scenario(name))


@each_sample
def test_hacore_is_safe_and_converges(name: str) -> None:
    ScenarioRun(read_scenario(find_scenario(name))).run()


@pytest.mark.slow
@each_path
def test_pve_tables_reproduce_all_events(path: Path) -> None:
    check_events(path)


@pytest.mark.slow
@pytest.mark.timeout(600)
@each_path
def test_hacore_is_safe_and_converges_in_all_scenarios(path: Path) -> None:
    ScenarioRun(read_scenario(path)).run()
