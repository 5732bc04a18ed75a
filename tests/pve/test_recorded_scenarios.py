"""In the imitation of Proxmox VE HA, the project's scenarios give their recorded events, and fire each reachable row.

After an intended change of events, run all these tests with HACORE_TEST_REGENERATE=1, and review the changes in
``tests/scenarios`` before committing them.
"""

import json
from functools import cache
from pathlib import Path

import pytest

from hacore_lab.sim.scenario_format import read_scenario
from hacore_lab.sim.simulator_core import Event
from tests.pve.compare_events import first_difference
from tests.pve.lockstep_simulator import LockstepSimulator
from tests.pve.pve_variant import PVE_TABLES
from tests.pve.recorded_scenarios import format_scenario, regenerate
from tests.simulation.simulator.scenarios import MUST_REGENERATE, PATHS, each_scenario
from tests.unit.core.manager.cluster_state import record_fired_rows

QUICK_SCENARIOS = {
    *("failed-node", "disarm-freeze", "disarm-ignore", "policy-migrate-reboot", "relocate-limit-reached"),
    *("takeover-during-fencing", "positive-affinity", "store-unavailable", "inconsistent-records"),
}
COVERED_TABLES = ("service", "node", "disarm", "crm", "lrm", "worker")

UNREACHABLE_ROWS = {
    "nothing changes within a round, so each request is granted, and what was read is still current": (
        *("lrm.wait.unarmed", "lrm.needed.refused", "lrm.back.refused"),
        "lrm.wait.not_published",
        "lrm.active.not_published",
        "lrm.maintenance.not_published",
        "lrm.empty.not_published",
        *("lrm.active.deadline_passed", "lrm.maintenance.deadline_passed"),
        *("lrm.active.round_late", "lrm.maintenance.round_late", "lrm.active.marked", "lrm.maintenance.marked"),
        "crm.wait.lost_election",
        "crm.standby.lost_election",
        "crm.master.not_written",
        "crm.master.agent_lock_not_taken",
    ),
    "a node is disconnected for at least 100 s, until the next commands, and its watchdog expires earlier": (
        *("lrm.lost.retry", "lrm.lost.take_lock", "lrm.lost.regained", "lrm.lost.not_regained", "lrm.lost.fenced"),
        *("lrm.active.fenced", "lrm.maintenance.fenced", "lrm.empty.fenced"),
    ),
    "an earlier row of the round, or the signal itself, has already set the mode": (
        "lrm.active.set_mode_disarm",
        "lrm.active.set_mode_maintenance",
        "lrm.active.set_mode_active",
        "lrm.active.set_mode_shutdown",
        "lrm.empty.set_mode_maintenance",
    ),
    "a disarm in mode ignore begins when no service is moving, and then none starts to move": (
        *("service.request_start.ignored", "disarm.disarming.defer"),
    ),
    "no scenario has fencing devices": (
        "crm.master.fence_powered_off",
        "crm.master.choose_power_off",
        "crm.master.power_off",
        "crm.master.power_on",
        "crm.master.take_powered_off_lock",
        "service.freeze.node_off",
    ),
    "no scenario has a service whose node is to be fenced if it cannot be stopped": (
        *("service.relocate.fence", "service.request_stop.fence", "service.started.fence"),
    ),
    "as in Proxmox VE HA, memory is no limit": ("service.request_start.no_room",),
    "as in Proxmox VE HA, a live move does not wait for the LRM of its target": ("worker.begin.no_target",),
    "a start has no other outcome": ("service.started.error",),
    "as in Proxmox VE HA, no probe finds a service broken": (
        *("worker.begin.repair", "worker.begin.clean_up", "worker.begin.clean_up_to_move", "worker.starting.undo"),
        *(row.id for row in PVE_TABLES["worker"].rows if row.state in {"repairing", "cleaning", "undoing"}),
    ),
    "as in Proxmox VE HA, no probe finds a lock or local data": (
        "worker.begin.pinned",
        *(row.id for row in PVE_TABLES["worker"].rows if {"sending", "busy"} & {row.state, row.target}),
    ),
    "as in Proxmox VE HA, no restart is paused": ("worker.begin.hold_repair", "worker.begin.hold_start"),
    "as in Proxmox VE HA, a shutdown tries each stop once, and then goes on": ("lrm.active.stops_failed",),
    "no record stays in state new": ("worker.begin.guard",),
    "as in Proxmox VE HA, there are no owner records": ("node.unknown.free_record",),
}
"""Rows that no scenario can fire in the lockstep simulator, by the reason."""


@cache
def run_cached(path: Path) -> tuple[list[Event], set[str]]:
    """Return the events of the imitation, and the rows that have fired."""
    simulator = LockstepSimulator(read_scenario(path))
    with record_fired_rows() as master_rows:
        events = simulator.run().entries
    return events, {*simulator.hardware.fired_rows, *master_rows}


@pytest.mark.thorough
@each_scenario(PATHS, QUICK_SCENARIOS)
def test_events_are_as_recorded(path: Path) -> None:
    events, _ = run_cached(path)
    if MUST_REGENERATE:
        regenerate(path, events)
    scenario = read_scenario(path)
    assert first_difference(scenario.expect, events) == ""
    assert scenario.name == path.stem


@pytest.mark.slow
def test_every_row_is_fired_by_some_scenario() -> None:
    fired = {row for path in PATHS for row in run_cached(path)[1]}
    rows = {row.id for name in COVERED_TABLES for row in PVE_TABLES[name].rows}
    never = {row for rows in UNREACHABLE_ROWS.values() for row in rows}
    assert sorted(rows - fired) == sorted(never)


@pytest.mark.slow
def test_rows_of_missing_scenarios_do_not_fire() -> None:
    """Without the scenarios with a disarm, the rows for a disarm do not fire."""
    fired = {row for path in PATHS if "disarm" not in path.stem for row in run_cached(path)[1]}
    assert {"disarm.armed.request", "lrm.active.disarm", "service.started.disarm"}.isdisjoint(fired)


def test_scenario_files_are_formatted() -> None:
    for path in PATHS:
        assert path.read_text() == format_scenario(json.loads(path.read_text())), path.name


def test_changed_event_is_detected() -> None:
    path = next(path for path in PATHS if path.stem == "failed-node")
    scenario, (events, _) = read_scenario(path), run_cached(path)
    recovered = next(number for number, event in enumerate(events) if event["event"] == "service_recovered")
    changed = [*events]
    changed[recovered] = {**events[recovered], "target": "n9"}
    assert "service_recovered" in first_difference(scenario.expect, changed)
