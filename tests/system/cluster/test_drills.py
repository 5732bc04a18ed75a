"""``hacore drill`` on a local cluster, with two services that stay together and prefer node1."""

import hashlib
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing

import pytest

from hacore.admin.api.cluster import Cluster
from hacore.core.documents.node_reports import DRILL_REPORT
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.documents.schema import RESOURCES, RULES, Resource, dump, resources_of
from tests.support.clusters.process_cluster import MAX_WAIT_S, ROOT, ProcessCluster, hacore_command

WEB, DB, PASSWORD = "proc:web", "proc:db", b"password-in-a-file"


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    path = tmp_path_factory.mktemp("drill")
    (path / "password").write_bytes(PASSWORD)
    with closing(ProcessCluster(path, boot_s=0)) as cluster:
        web, db = (cluster.make_service(sid, "node1") for sid in (WEB, DB))
        db.config["command"] = f"test ! -e {path}/fault-start-$HACORE_NODE_NAME && {db.config['command']}"
        db.config["environment"]["PASSWORD"] = {"file": str(path / "password")}
        web.health = {
            "command": f"test ! -e {path}/fault-health-$HACORE_NODE_NAME",
            "interval_s": 0.2,
            "start_period_s": 2,
        }
        rules = {"pair": ResourceAffinity([WEB, DB], "positive"), "home": NodeAffinity([WEB], {"node1": 0})}
        cluster.store.transact({}, {RESOURCES: dump({WEB: web, DB: db}), RULES: dump(rules)})
        cluster.settle()
        cluster.wait_for("the health check", lambda: cluster.is_running(WEB) and cluster.is_running(DB))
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


def test_check_disturbs_nothing_and_stores_no_secret(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    answer = cluster.run_hacore("drill", WEB, "--json")
    assert answer.returncode == 0, answer
    report = json.loads(answer.stdout)
    assert report["standbys"] == {node: {"verdict": "ready", "remarks": []} for node in ("node2", "node3")}
    assert str(cluster.directory.parent / "password") in report["compared"]
    cluster.wait_for("the cleanup", lambda: not any(DRILL_REPORT.read(cluster.read(), it) for it in cluster.nodes))
    # Another process reads the files, because closing SQLite's file would release the locks of this one.
    digest = hashlib.sha256(PASSWORD).hexdigest()[:16]
    search = ["grep", "-rl", "-e", PASSWORD.decode(), "-e", digest, str(cluster.directory)]
    assert subprocess.run(search, capture_output=True, check=False).stdout == b""
    assert cluster.running_services() == before


@pytest.mark.slow
def test_file_that_hangs_blocks_neither_the_nodes_nor_the_next_drill(cluster: ProcessCluster) -> None:
    before, password = cluster.running_services(), cluster.directory.parent / "password"
    saved = password.rename(password.with_suffix(".saved"))
    os.mkfifo(password)
    with Cluster.open(cluster.directory) as api:
        hanging = api.drill(WEB, move=True, timeout_s=5)
        password.unlink()
        missing = api.drill(WEB, move=True)
    saved.rename(password)
    assert [report.standbys["node2"].verdict for report in (hanging, missing)] == ["no_answer", "not_ready"]
    assert (hanging.passed, missing.passed, cluster.running_services()) == (False, False, before)


@pytest.mark.slow
def test_move_visits_each_node_despite_failback(cluster: ProcessCluster) -> None:
    earlier = len(list_starts(cluster, DB))
    answer = cluster.run_hacore("drill", WEB, "--move")
    assert (answer.returncode, answer.stdout.count("healthy after a downtime of")) == (0, 3), answer
    assert list_starts(cluster, DB)[earlier:] == ["node2", "node3", "node1"]


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_interrupted_drill_returns_the_services(cluster: ProcessCluster, number: int) -> None:
    earlier = len(list_starts(cluster, WEB))
    command = ["env", "--default-signal", *hacore_command(cluster.directory, "drill", WEB, "--move")]
    with subprocess.Popen(command, stderr=subprocess.PIPE, cwd=ROOT) as drill:
        cluster.wait_for("the first move", lambda: list_starts(cluster, WEB)[earlier:])
        assert drill.stderr
        drill.stderr.close()  # as with a lost terminal
        drill.send_signal(number)
        assert drill.wait(MAX_WAIT_S) != 0


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "problem"), [("start", "exited"), ("health", "health")])
def test_failure_ends_the_drill_and_returns_the_services(cluster: ProcessCluster, fault: str, problem: str) -> None:
    (cluster.directory.parent / f"fault-{fault}-node2").touch()
    with Cluster.open(cluster.directory) as api:
        report = api.drill(WEB, move=True)
    failed, back = report.moves
    assert (report.passed, failed.node, failed.downtime_s) == (False, "node2", None)
    assert problem in failed.problem
    assert (back.node, back.problem) == ("node1", "")


@pytest.mark.slow
def test_optional_member_must_work_where_it_did_and_a_neighbor_stays(cluster: ProcessCluster) -> None:
    commands = {"main": "true", "broken": "false", "helper": "test $HACORE_NODE_NAME != node3"}
    config = {name: {"command": f"{command} && exec sleep 1000"} for name, command in commands.items()}
    members, before = [f"proc:{name}" for name in commands], cluster.running_services()
    group = Resource("node2", config={"members": members, **config}, optional_members=["broken", "helper"])
    with Cluster.open(cluster.directory) as api:
        cluster.configure({"group:app": group})
        api.start("group:app").wait(MAX_WAIT_S)
        cluster.wait_for("the helper", lambda: api.status().services["group:app"].members[2].state == "running")
        api.add_rule("apart", ResourceAffinity([WEB, "group:app"], "negative", strict=False))
        moves = api.drill("group:app", move=True).moves
        api.remove_rule("apart")
    assert [(it.node, it.problem[:11]) for it in moves] == [("node1", ""), ("node3", "proc:helper"), ("node2", "")]
    assert cluster.running_services() == before
