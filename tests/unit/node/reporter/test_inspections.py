"""The real inspections, on this machine."""

from pathlib import Path

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.findings.codes import WarningCode
from hacore.node.config.machine import Config
from hacore.node.reporter.inspection import FactInspection, InspectedNode, load_inspections
from hacore.node.reporter.inspections import disk_space, state_space
from hacore.node.reporter.inspections.lost_paths import update_paths

DB = "proc:db"
NETWORK = "10.0.1.0/24"


@pytest.fixture
def node(tmp_path: Path) -> InspectedNode:
    return InspectedNode("node1", tmp_path, tmp_path, Config())


def make_duties(*holds: str, state: str = "started") -> NodeDuties:
    status = Status(services={DB: ServiceRecord(state, "node1", "1", running=True)})
    resource = Resource("node1", config={"command": "db"}, holds=holds)
    return NodeDuties("node1", status, {DB: resource}, LrmStatus(), Settings())


def test_each_inspection_has_a_name_and_a_purpose_of_its_own(node: InspectedNode) -> None:
    inspections = [kind(node) for kind in load_inspections()]
    assert disk_space.SpaceInspection in map(type, inspections)
    assert len({each.name for each in inspections}) == len({each.purpose for each in inspections}) == len(inspections)


def test_each_fact_of_this_machine_can_be_read(node: InspectedNode) -> None:
    for kind in load_inspections():
        if issubclass(kind, FactInspection) and kind(node).is_needed():
            assert kind(node).read(make_duties()) is not None


def test_state_disk_that_is_nearly_full_or_refuses_writes(node: InspectedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    inspection = state_space.StateSpaceInspection(node)
    monkeypatch.setattr(state_space, "MIN_FREE_MIB", 0)
    assert list(inspection.find(make_duties())) == []
    monkeypatch.setattr(state_space, "MIN_FREE_MIB", 2**40)
    assert [finding.code for finding in inspection.find(make_duties())] == [WarningCode.DISK_FULL]
    (node.home / "space-probe").unlink()
    (node.home / "space-probe").mkdir()
    (finding,) = inspection.find(make_duties())
    assert "cannot be written" in finding.cause


def test_full_disk_outlasts_a_missing_answer_only_for_a_while(
    node: InspectedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    duties = make_duties("mount:/dev/shm")
    inspection = disk_space.SpaceInspection(node)
    monkeypatch.setattr(disk_space, "FULL_PERCENT", 0)
    (finding,) = inspection.find(duties)
    assert (finding.subject, finding.item) == (DB, "/dev/shm")
    (tmp_path / "df").write_text("#!/bin/sh\nexit 1")
    (tmp_path / "df").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    assert list(inspection.find(duties)) == [finding]
    monkeypatch.setattr(disk_space, "MAX_ANSWER_AGE_S", 0.0)
    (failure,) = inspection.find(duties)
    assert (failure.code, failure.subject, failure.item) == (WarningCode.SAFETY_TASK_FAILED, "node1", "/dev/shm")


@pytest.mark.parametrize(("state", "points"), [("freeze", ["/dev/shm"]), ("request_stop", []), ("relocate", [])])
def test_disk_is_measured_during_an_update_but_not_during_a_stop(
    node: InspectedNode, monkeypatch: pytest.MonkeyPatch, state: str, points: list[str]
) -> None:
    monkeypatch.setattr(disk_space, "FULL_PERCENT", 0)
    findings = disk_space.SpaceInspection(node).find(make_duties("mount:/dev/shm", state=state))
    assert [finding.item for finding in findings] == points


def test_loss_of_a_peer_that_is_off_is_kept_until_the_network_is_repaired() -> None:
    known = {"beta": {NETWORK: 5.0}, "gamma": {NETWORK: 6.0}}
    assert update_paths(known, [NETWORK], {"beta": ["10.0.0.2"], "gamma": []}, 9.0) == known
    repaired = update_paths(known, [NETWORK], {"beta": ["10.0.1.2"], "gamma": []}, 9.0)
    assert repaired == {"beta": {NETWORK: 0.0}, "gamma": {NETWORK: 0.0}}
