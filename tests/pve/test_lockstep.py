"""The lockstep simulator records violations of safety properties, and nothing else."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.daemons import assignments
from hacore.core.protocol.job_requests import Job
from hacore_lab.sim.scenario_format import ScenarioError
from tests.pve import lockstep_simulator as module
from tests.pve.lockstep_simulator import LockstepSimulator
from tests.simulation.simulator.make_scenario import make_scenario


def make_simulator(*commands: tuple[str, ...], **overrides: Any) -> LockstepSimulator:
    return LockstepSimulator(make_scenario(*commands, **overrides))


def find_violations(*commands: tuple[str, ...], **overrides: Any) -> dict[str, str]:
    run = make_simulator(*commands, **overrides)
    run.run()
    return run.hardware.violation_log.violations


def test_correct_run_has_no_violations() -> None:
    assert find_violations(("power node1 off",), ("restart-lrm node2",), ("service ct:2 disabled",)) == {}


def test_recovery_of_a_running_service_is_recorded() -> None:
    run = make_simulator(("network node2 off",), ())
    run.hardware.has_watchdog_expired = lambda node: node == ""  # type: ignore[method-assign]
    run.run()
    assert "ct:2 is recovered, but still runs on node2" in run.hardware.violation_log.violations["FenceBeforeRecover"]


def test_job_for_a_service_in_error_is_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    make_job = assignments.NodeDuties.make_job

    def make_wrong_job(duties: assignments.NodeDuties, sid: str, record: Any, **options: Any) -> Any:
        if record.state == "error":
            record.state = "request_stop"
        return make_job(duties, sid, record, **options)

    monkeypatch.setattr(assignments.NodeDuties, "make_job", make_wrong_job)
    services = {"fa:1001": {"node": "node1", "state": "started"}}
    assert "ErrorUntouched" in find_violations(("service fa:1001 stopped",), services=services)


def test_job_for_a_frozen_service_is_recorded() -> None:
    run = make_simulator(("crm node1 disarm-ha freeze",))
    run.run()
    run.hardware.violation_log.on_service_action(Job("shutdown vm:1", "vm:1", "request_stop", {}), "stopped")
    assert run.hardware.violation_log.violations == {}
    run.hardware.violation_log.on_service_action(Job("9", "vm:1", "started", {}), "started")
    assert "vm:1: started, while its state is freeze" in run.hardware.violation_log.violations["FrozenUntouched"]


def test_endless_run_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_DURATION_S", 300)
    with pytest.raises(ScenarioError, match="takes longer than 300 s"):
        make_simulator(("delay 90",), ("delay 90",), ("delay 90",)).run()
