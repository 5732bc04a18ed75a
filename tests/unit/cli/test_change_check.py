"""``hacore set`` changes a service only if its new configuration runs on no other node."""

from typing import Any

import pytest

from hacore.api import config_proposal
from hacore.documents.redaction import hide_document
from hacore.documents.schema import presence_key
from tests.unit.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster

SID = "unit:web"
SET = ("set", SID, "--set", "unit=other.service")
OLD = {SID: {"node": "node1"}}
NEW = {SID: {"node": "node1", "config": {"unit": "other.service"}, "version": 1, "searched_version": 1}}


@pytest.fixture
def reports(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """By node: the report that its LRM writes while the command waits."""
    answers = {"node2": "absent"}

    def report(*_: Any) -> None:
        for node, answer in answers.items():
            cluster.put(presence_key(node), {cluster.value(RESOURCES)[SID]["proposal_id"]: answer})

    cluster.put(RESOURCES, OLD)
    for _ in range(5):
        cluster.run_round({}, frozenset(NODES))
    monkeypatch.setattr(config_proposal, "follow", report)
    return answers


@pytest.mark.parametrize(
    ("answer", "problem"), [("running", "already runs"), ("unknown", "could not be checked"), ("", "checked in time")]
)
def test_change_needs_the_report_of_each_node(
    cluster: FakeCluster, reports: dict[str, str], answer: str, problem: str
) -> None:
    reports["node3"] = answer
    result = cluster.run(*SET)
    assert result.exit_code == 1
    assert f"{problem} on node3" in result.stderr
    assert cluster.value(RESOURCES) == OLD
    cluster.run_ok(*SET, "--no-check")
    assert cluster.value(RESOURCES) == NEW


def test_reports_on_an_earlier_change_do_not_count(cluster: FakeCluster, reports: dict[str, str]) -> None:
    reports["node3"] = "absent"
    cluster.run_ok(*SET)
    reports.clear()
    assert "in time on node2, node3" in cluster.run("set", SID, "--set", "unit=third.service").stderr
    assert cluster.value(RESOURCES) == NEW


@pytest.mark.usefixtures("reports")
def test_offline_node_is_named(cluster: FakeCluster) -> None:
    status = cluster.value(STATUS)
    cluster.put(STATUS, {**status, "nodes": {**status["nodes"], "node3": "unknown"}})
    assert "not checked: node3" in cluster.run(*SET).stderr
    assert cluster.value(RESOURCES) == NEW


@pytest.mark.usefixtures("reports")
def test_proposal_of_another_command_does_not_count(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    other = {SID: {"node": "node1", "proposal_id": "other", "proposed_config": {"unit": "third.service"}}}
    monkeypatch.setattr(config_proposal, "follow", lambda *_: cluster.put(RESOURCES, other))
    assert "changed by another command" in cluster.run(*SET).stderr
    assert cluster.value(RESOURCES) == other


def test_change_that_keeps_the_unit_needs_no_reports(cluster: FakeCluster, reports: dict[str, str]) -> None:
    reports.clear()
    cluster.run_ok("set", SID, "--set", "unit=web.service")


def test_proposal_is_hidden_in_traces() -> None:
    assert "s3cret" not in str(hide_document(RESOURCES, {SID: {"proposed_config": {"parameters": {"a": "s3cret"}}}}))
