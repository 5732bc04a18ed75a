"""``hacore drill`` with a real master, and with nodes that never answer, like those of version 0.1.0."""

import json
from typing import Any

import pytest

from hacore.documents.node_reports import DRILL_REPORT, drill_request_key
from hacore.documents.schema import STATIC_STATS
from tests.unit.cli.fake_cluster import RESOURCES, FakeCluster, resource

WEB = "proc:web"


def run_failing_drill(cluster: FakeCluster) -> Any:
    result = cluster.run("drill", WEB, "--move", "--timeout", "0.1", "--json")
    assert result.stdout, result.output
    report = json.loads(result.stdout)
    assert (result.exit_code, report["passed"], report["moves"]) == (1, False, [])
    assert cluster.value(drill_request_key(WEB)) is None
    return report


def test_silent_and_offline_nodes_are_not_ready(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1")})
    cluster.put(DRILL_REPORT.key("node2"), {"earlier": "an old answer"})
    with cluster.run_master():
        cluster.run_ok("start", WEB, "--wait", "9")
    with cluster.run_master(online=frozenset({"node1", "node2"})):
        silent, offline = run_failing_drill(cluster)["standbys"].values()
    assert silent["verdict"] == offline["verdict"] == "no_answer"
    assert "node2 has not answered" in silent["remarks"][0]["text"]
    assert "node3 is not online" in offline["remarks"][0]["text"]


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (f"rules add only {WEB} --on node1 --on node3 --strict", f"a strict rule does not allow {WEB} on node2"),
        (f"rules add apart {WEB} proc:db --apart", f"{WEB} is kept apart from proc:db on node2"),
        ("node-maintenance enable node2 --wait 9", "node2 is in maintenance"),
    ],
)
def test_excluded_nodes_are_named_with_the_reason(cluster: FakeCluster, command: str, reason: str) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", memory="2G"), "proc:db": resource("node2")})
    cluster.put(STATIC_STATS, {"nodes": {"node3": {"maxcpu": 1, "maxmem": 2**30}}})
    with cluster.run_master():
        cluster.run_ok("start", WEB, "--wait", "9")
        cluster.run_ok(*command.split())
        report = run_failing_drill(cluster)
    assert report["standbys"]["node2"]["remarks"] == [{"verdict": "excluded", "text": reason}]
    assert report["standbys"]["node3"]["verdict"] == "excluded"
    assert "2G" in report["standbys"]["node3"]["remarks"][0]["text"]
    assert report["obstacles"][0].startswith(f"if node1 fails, {WEB} has no node")


def test_stopped_service_is_refused(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", "stopped")})
    with cluster.run_master():
        assert f"needs {WEB} running" in cluster.run_refused("drill", WEB)


def test_group_without_a_required_member_is_refused(cluster: FakeCluster) -> None:
    with cluster.run_master():
        cluster.run_ok("add", "group:shop", "--members", "unit:a,unit:b", "--wait", "0")
        cluster.run_ok("start", "group:shop", "--wait", "9")
        cluster.run_ok("stop", "group:shop", "--member", "b")
        assert "needs group:shop running" in cluster.run_refused("drill", "group:shop", "--timeout", "0")
