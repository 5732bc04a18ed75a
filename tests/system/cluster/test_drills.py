"""``hacore drill`` on a local cluster, with two services that stay together and prefer node1."""

import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest

from hacore.admin.api.cluster import Cluster
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES, RULES
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.findings.codes import WarningCode
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import ProcessCluster, hacore_command
from tests.support.repository import ROOT

WEB, DB = "proc:web", "proc:db"


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    path = tmp_path_factory.mktemp("drill")
    with closing(ProcessCluster(path, boot_s=0)) as cluster:
        web, db = (cluster.make_service(sid, "node1") for sid in (WEB, DB))
        db.config["command"] = f"test ! -e {path}/fault-start-$HACORE_NODE_NAME && {db.config['command']}"
        web.health = {
            "command": f"test ! -e {path}/fault-health-$HACORE_NODE_NAME",
            "interval_s": 0.2,
            "start_period_s": 2,
        }
        rules = {"pair": ResourceAffinity([WEB, DB], "positive"), "home": NodeAffinity([WEB], {"node1": 0})}
        cluster.store.transact({}, {RESOURCES: dump({WEB: web, DB: db}), RULES: dump(rules)})
        cluster.settle()
        cluster.wait_for_start(WEB, DB)
        yield cluster


@pytest.fixture
def cluster(shared_cluster: ProcessCluster) -> Iterator[ProcessCluster]:
    """Each drill must leave the services on their node, with their settings."""
    yield shared_cluster
    for fault in shared_cluster.directory.parent.glob("fault-*"):
        fault.unlink()
    assert [node for node, _ in shared_cluster.running_services().values()] == ["node1", "node1"]
    assert all(resource.failback for resource in resources_of(shared_cluster.read()).values())


def list_starts(cluster: ProcessCluster, sid: str) -> list[str]:
    return [event["node"] for event in cluster.detector_events("up") if event["sid"] == sid]


def test_drill_visits_each_node_despite_failback(cluster: ProcessCluster) -> None:
    earlier = len(list_starts(cluster, DB))
    [report] = cluster.operator.drill(WEB)
    assert report.passed, report
    assert [move.node for move in report.moves if move.downtime_s is not None] == ["node2", "node3", "node1"]
    assert list_starts(cluster, DB)[earlier:] == ["node2", "node3", "node1"]


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
@pytest.mark.once
def test_interrupted_drill_returns_the_services(cluster: ProcessCluster, number: int) -> None:
    earlier = len(list_starts(cluster, WEB))
    command = ["env", "--default-signal", *hacore_command(cluster.directory, "drill", WEB, "--yes")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, cwd=ROOT) as drill:
        cluster.wait_for("the first move", lambda: list_starts(cluster, WEB)[earlier:])
        assert drill.stderr
        drill.stderr.close()  # as with a lost terminal
        drill.send_signal(number)
        assert drill.wait(MAX_WAIT_S) != 0


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "problem"), [("start", "exited"), ("health", "health")])
@pytest.mark.once
def test_failure_ends_the_drill_and_returns_the_services(cluster: ProcessCluster, fault: str, problem: str) -> None:
    (cluster.directory.parent / f"fault-{fault}-node2").touch()
    with Cluster.open(cluster.directory) as api:
        [report] = api.drill(WEB)
    failed, back = report.moves
    assert (report.passed, failed.node, failed.downtime_s) == (False, "node2", None)
    assert problem in failed.problem
    assert (back.node, back.problem) == ("node1", "")


def test_failed_drill_is_a_warning_until_a_drill_passes(cluster: ProcessCluster) -> None:
    fault = cluster.directory.parent / "fault-start-node2"
    fault.touch()
    assert not cluster.operator.drill(DB)[0].passed
    assert "node2" in cluster.operator.warnings(WarningCode.STANDBY_NOT_READY)[DB].cause
    assert cluster.operator.plan_node_down("node1").nodes[DB] == "node3"
    fault.unlink()
    assert cluster.operator.drill(DB)[0].passed
    assert not cluster.operator.warnings(WarningCode.STANDBY_NOT_READY)
    assert cluster.operator.status().summary.can_lose_node


@pytest.mark.slow
def test_each_member_must_work_and_a_neighbor_stays(cluster: ProcessCluster) -> None:
    commands = {"main": "true", "helper": "test $HACORE_NODE_NAME != node3"}
    config = {name: {"command": f"{command} && exec sleep 1000"} for name, command in commands.items()}
    members, before = [f"proc:{name}" for name in commands], cluster.running_services()
    group = Resource("node2", config={"members": members, **config})
    with Cluster.open(cluster.directory) as api:
        cluster.configure({"group:app": group})
        api.start("group:app").wait(MAX_WAIT_S)
        api.add_rule("apart", ResourceAffinity([WEB, "group:app"], "negative", strict=False))
        moves = api.drill("group:app")[0].moves
        api.remove_rule("apart")
    assert [(it.node, bool(it.problem)) for it in moves] == [("node1", False), ("node3", True), ("node2", False)]
    assert "proc:helper" in moves[1].problem
    assert cluster.running_services() == before
