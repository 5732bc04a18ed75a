"""``hacore drill`` with a real master."""

import json
from typing import Any

import msgspec
import pytest

from hacore.admin.api.drill import DrillReport
from hacore.core.documents.document_keys import STATIC_STATS
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.resources import resources_of
from tests.unit.admin.cli.fake_cluster import NODES, RESOURCES, FakeCluster, resource

WEB = "proc:web"


def run_failing_drill(cluster: FakeCluster) -> Any:
    """Return the report of a drill that must move nothing."""
    [report] = json.loads(cluster.run_expecting(1, f"drill {WEB} --yes --json").stdout)
    assert (report["passed"], report["moves"]) == (False, [])
    return report


def test_all_started_services_are_drilled_once_and_keep_their_settings(cluster: FakeCluster) -> None:
    services = {WEB: resource("node1"), "proc:db": resource("node1"), "proc:mail": resource("node2")}
    cluster.put(RESOURCES, {**services, "proc:off": resource("node3", "stopped")})
    cluster.run_ok(f"cluster rule pair {WEB} proc:db --together")
    cluster.run_ok("cluster rule home proc:mail --prefer node2")
    with cluster.run_master():
        cluster.run_ok(f"start {WEB} --timeout 9")
        reports = cluster.run_json("drill --yes")
    assert [(report["services"], [move["node"] for move in report["moves"]]) for report in reports] == [
        (["proc:db", WEB], ["node2", "node3", "node1"]),
        (["proc:mail"], ["node1", "node3", "node2"]),
    ]
    assert all(service.failback for service in resources_of(cluster.snapshot()).values())


def test_offline_standby_fails_the_drill(cluster: FakeCluster) -> None:
    cluster.configure(WEB)
    with cluster.run_master():
        cluster.run_ok(f"start {WEB} --timeout 9")
    with cluster.run_master(online=NODES[:2]):
        result = cluster.run_expecting(1, f"drill {WEB} --yes --json")
    (report,) = msgspec.json.decode(result.stdout, type=list[DrillReport])
    assert list(report.unavailable) == ["node3"]
    assert [(move.node, move.problem) for move in report.moves] == [("node2", ""), ("node1", "")]


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (f"cluster rule only {WEB} --prefer node1,node3 --strict", f"the rule only does not allow {WEB} on node2"),
        (f"cluster rule apart {WEB} proc:db --apart", f"{WEB} is kept apart from proc:db on node2"),
        ("node drain node2 --timeout 9", "node2 is drained"),
    ],
)
def test_excluded_nodes_are_named_with_the_reason(cluster: FakeCluster, command: str, reason: str) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", memory="2G"), "proc:db": resource("node2")})
    cluster.put(STATIC_STATS, {"nodes": {"node3": {"maxcpu": 1, "maxmem": 2**30}}})
    with cluster.run_master():
        cluster.run_ok(f"start {WEB} --timeout 9")
        cluster.run_ok(command)
        report = run_failing_drill(cluster)
    assert report["excluded"]["node2"] == reason
    assert "2G" in report["excluded"]["node3"]
    assert report["obstacles"][0].startswith(f"if node1 fails, {WEB} has no node")


def test_stopped_service_is_refused(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1", "stopped")})
    with cluster.run_master():
        assert f"needs {WEB} running" in run_failing_drill(cluster)["obstacles"][0]


def drill_with_dependents(cluster: FakeCluster, sid: str, health: str) -> Any:
    """Drill the first service of a chain. While that is on node2, ``sid`` has this health once the last one runs."""

    def run_round() -> None:
        cluster.run_round()
        records = status_of(cluster.snapshot()).services
        if records[WEB].node == "node2" and records["proc:proxy"].running:
            answer = {"result": "success", "health": {"": {"state": health}}}
            cluster.update_report(records[sid].node, sid, answers={records[sid].request_id: answer})

    chain = {WEB: resource("node1"), "proc:app": resource("node2"), "proc:proxy": resource("node3")}
    cluster.put(RESOURCES, chain | {"proc:off": resource("node3", "stopped")})
    for name, required in (("app", WEB), ("proxy", "proc:app"), ("off", WEB)):
        cluster.run_ok("cluster rule", name, f"proc:{name}", "--requires", required)
    with cluster.run_master(), cluster.replace_sleep(run_round):
        cluster.run_ok("start proc:proxy --timeout 9")
        return cluster.read_json(f"drill {WEB} --yes --timeout 5")[0]


def test_drill_ends_when_the_dependents_run_again(cluster: FakeCluster) -> None:
    report = drill_with_dependents(cluster, "proc:proxy", "healthy")
    assert report["passed"]
    assert [move["node"] for move in report["moves"]] == ["node2", "node3", "node1"]
    status = status_of(cluster.snapshot())
    assert status.services["proc:proxy"].running
    assert not status.dependent_stops


@pytest.mark.parametrize(
    ("sid", "health", "problem"),
    [
        ("proc:app", "unhealthy", "the dependent proc:app is not ready (proc:app on node2: unhealthy)"),
        ("proc:proxy", "unhealthy", "the dependent proc:proxy is not ready (proc:proxy on node3: unhealthy)"),
        (
            "proc:proxy",
            "starting",
            "not done after 5 s: the dependent proc:proxy is not ready (proc:proxy on node3: starting)",
        ),
    ],
)
def test_failing_dependent_fails_the_drill(cluster: FakeCluster, sid: str, health: str, problem: str) -> None:
    report = drill_with_dependents(cluster, sid, health)
    assert [(move["node"], move["problem"]) for move in report["moves"]] == [("node2", problem), ("node1", "")]
    assert not report["passed"]
