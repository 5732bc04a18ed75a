"""hacore plan."""

import json

import pytest

from hacore.core.documents.schema import RESOURCES, RULES, STATUS
from tests.unit.cli.fake_cluster import FakeCluster, resource


def normalise_lines(output: str) -> list[str]:
    return [" ".join(line.split()) for line in output.splitlines()]


@pytest.fixture
def two_service_cluster(cluster: FakeCluster) -> FakeCluster:
    cluster.put(RESOURCES, {"proc:a": resource("node1", "started"), "proc:b": resource("node2", "started")})
    return cluster


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        ("plan node-down node1", ["node node1 is fenced", "service proc:a is recovered from node1 on node3"]),
        (
            "node drain node1 --dry-run",
            ["node node1 is in maintenance", "service proc:a is relocated from node1 to node3"],
        ),
        ("move proc:a node3 --restart --dry-run", ["service proc:a is relocated from node1 to node3"]),
        ("move proc:a node3 --dry-run", ["service proc:a is relocated from node1 to node3"]),
    ],
)
def test_plan_changes_nothing(two_service_cluster: FakeCluster, words: str, answer: list[str]) -> None:
    before = two_service_cluster.snapshot()
    assert (
        answer
        == [line for line in normalise_lines(two_service_cluster.run_ok(*words.split())) if "recovery" not in line][
            : len(answer)
        ]
    )
    assert two_service_cluster.snapshot() == before


def test_plan_names_services_that_stay_behind(two_service_cluster: FakeCluster) -> None:
    home = {"type": "node-affinity", "resources": ["proc:a"], "nodes": {"node1": 0}, "strict": True}
    two_service_cluster.put(RULES, {"home": home})
    result = two_service_cluster.run("node", "drain", "node1", "--dry-run")
    assert result.exit_code == 1
    assert normalise_lines(result.stdout) == [
        "node node1 is in maintenance",
        "stays proc:a cannot leave node1: a strict rule does not allow proc:a on node2, node3",
    ]


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("node-down node9", "node9 is not a node of this cluster"),
    ],
)
def test_impossible_changes_are_refused(two_service_cluster: FakeCluster, words: str, reason: str) -> None:
    result = two_service_cluster.run("plan", *words.split())
    assert result.exit_code == 1
    assert reason in result.output


def test_service_without_an_allowed_node(two_service_cluster: FakeCluster) -> None:
    two_service_cluster.run_ok("cluster", "rule", "here", "proc:a", "--prefer", "node1", "--strict")
    result = two_service_cluster.run("plan", "node-down", "node1")
    assert result.exit_code == 1
    assert "proc:a  was on node1; a strict rule does not allow proc:a on node2" in result.output


def test_both_an_outdated_replica_and_a_failed_check_are_named(cluster: FakeCluster) -> None:
    sid, nodes = "drbd:r0", ("node1", "node2", "node3")
    record = {"state": "started", "node": "node1", "request_id": "1", "running": True}
    cluster.put(RESOURCES, {sid: {"node": "node1", "state": "started"}})
    cluster.put(STATUS, {"nodes": dict.fromkeys(nodes, "online"), "services": {sid: record}, "replicas": {sid: [sid]}})
    cluster.put(RULES, {"uplink": {"type": "node-check", "resources": [sid], "check": {"command": "true"}}})
    cluster.put(f"replica/record/{sid}", {"current": ["node1", "node3"]})
    for node, state in zip(nodes, ("passing", "passing", "failing"), strict=True):
        cluster.put(f"checks/{node}", {"uplink": {"state": state, "reason": "exit code 1"}})
    reasons = json.loads(cluster.run("plan", "node-down", "node1", "--json").stdout)["reasons"][sid]
    assert "replica" in reasons
    assert "uplink" in reasons
