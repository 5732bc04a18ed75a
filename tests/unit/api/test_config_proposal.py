"""A service is changed only if its new configuration runs on no other node."""

from typing import Any

import pytest

from hacore import Cluster
from hacore.api import config_proposal
from hacore.documents.node_reports import PRESENCE_REPORT
from hacore.documents.redaction import hide_document
from hacore.errors import RefusedError
from tests.unit.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster

SID = "unit:web"
OTHER = {"unit": "other.service"}
OLD = {SID: {"node": "node1"}}
NEW = {SID: {"node": "node1", "config": OTHER, "version": 1, "searched_version": 1}}


@pytest.fixture
def reports(populated_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """By node: the report that its LRM writes while the caller waits."""
    cluster, answers = populated_cluster, {"node2": "absent"}

    def report(*_: Any) -> None:
        for node, answer in answers.items():
            cluster.put(PRESENCE_REPORT.key(node), {cluster.value(RESOURCES)[SID]["proposal_id"]: answer})

    cluster.put(RESOURCES, OLD)
    for _ in range(5):
        cluster.run_round({}, frozenset(NODES))
    monkeypatch.setattr(config_proposal, "follow", report)
    return answers


@pytest.mark.parametrize(
    ("answer", "problem"), [("running", "already runs"), ("unknown", "could not be checked"), ("", "checked in time")]
)
def test_change_needs_the_report_of_each_node(
    api: Cluster, cluster: FakeCluster, reports: dict[str, str], answer: str, problem: str
) -> None:
    reports["node3"] = answer
    with pytest.raises(RefusedError, match=f"{problem} on node3"):
        api.change(SID, settings=OTHER)
    assert cluster.run("set", SID, "--set", "unit=other.service").exit_code == 1
    assert cluster.value(RESOURCES) == OLD
    cluster.run_ok("set", SID, "--set", "unit=other.service", "--no-check")
    assert cluster.value(RESOURCES) == NEW


def test_reports_on_an_earlier_change_do_not_count(api: Cluster, cluster: FakeCluster, reports: dict[str, str]) -> None:
    reports["node3"] = "absent"
    assert api.change(SID, settings=OTHER).warnings == ()
    reports.clear()
    with pytest.raises(RefusedError, match="in time on node2, node3"):
        api.change(SID, settings={"unit": "third.service"})
    assert cluster.value(RESOURCES) == NEW


@pytest.mark.usefixtures("reports")
def test_offline_node_is_named(api: Cluster, cluster: FakeCluster) -> None:
    status = cluster.value(STATUS)
    cluster.put(STATUS, {**status, "nodes": {**status["nodes"], "node3": "unknown"}})
    (warning,) = api.change(SID, settings=OTHER).warnings
    assert (warning.code, "not checked: node3" in warning.text) == ("nodes_unchecked", True)
    assert cluster.value(RESOURCES) == NEW


@pytest.mark.usefixtures("reports")
def test_proposal_of_another_caller_does_not_count(
    api: Cluster, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = {SID: {"node": "node1", "proposal_id": "other", "proposed_config": {"unit": "third.service"}}}
    monkeypatch.setattr(config_proposal, "follow", lambda *_: cluster.put(RESOURCES, other))
    with pytest.raises(RefusedError, match="changed by another command"):
        api.change(SID, settings=OTHER)
    assert cluster.value(RESOURCES) == other


def test_change_that_keeps_the_unit_needs_no_reports(api: Cluster, reports: dict[str, str]) -> None:
    reports.clear()
    assert api.change(SID, settings={"unit": "web.service"}).start_settings == ("unit",)


def test_proposal_is_hidden_in_traces() -> None:
    assert "s3cret" not in str(hide_document(RESOURCES, {SID: {"proposed_config": {"parameters": {"a": "s3cret"}}}}))
