"""The golden files of the commands that request something, and report its outcome."""

import pytest

from hacore.core.documents.schema import RULES, STATUS, CrashLoop
from hacore.core.protocol.requests import Problem
from tests.unit.cli.fake_cluster import NODES, RESOURCES, FakeCluster, resource
from tests.unit.cli.transcript import compare_with_golden

WEB, DB = "proc:web", "proc:db"
PINNED = {"home": {"type": "node-affinity", "resources": [WEB], "nodes": {"node1": 0}, "strict": True}}
REQUIRES = {"needs": {"type": "start-order", "resources": [WEB], "after": [DB], "strict": True, "restart": True}}
DOWNTIME = r"[\d.]+ s\b", "N s"


@pytest.fixture(autouse=True)
def services(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {WEB: resource("node1"), DB: resource("node2")})
    for _ in range(8):
        cluster.run_round({}, frozenset(NODES))


def make_problem(sid: str, reason: str, at_s: float = 1.0) -> dict[str, Problem]:
    return {sid: Problem(f"{sid}: {reason}", at_s)}


def test_add(cluster: FakeCluster) -> None:
    with compare_with_golden("add", cluster.directory) as shell:
        with cluster.run_master():
            shell.run("add proc:app --command 'exec ./app' --dry-run")
            shell.run("add proc:app --command 'exec ./app'")
            shell.run("add proc:job --command 'exec ./job' --no-wait")
            for words in ("nginx.service", "nginx", "prco:x --command x", "proc:x --command x --node nod2"):
                shell.run(f"add {words}")
        with cluster.run_master({"started": "failed"}, problems=make_problem("proc:bad", "./ngnix: not found")):
            shell.run("add proc:bad --command 'exec ./ngnix'")
        with cluster.replace_sleep(lambda: None):
            shell.run("add proc:early --command 'exec ./early'")


def test_start(cluster: FakeCluster) -> None:
    cluster.put(RULES, REQUIRES)
    with compare_with_golden("start", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok("stop", WEB, "--timeout", "9")
        cluster.run_ok("stop", DB, "--timeout", "9")
        shell.run(f"start {WEB}")
        cluster.put(RULES, {})
        shell.run(f"start {DB}")
        shell.note("It is unmanaged.")
        cluster.put(RESOURCES, {**cluster.value(RESOURCES), DB: resource("node2", "ignored")})
        shell.run(f"stop {DB}")
        shell.run(f"start {DB}")
        shell.note("It crashes a moment after its start.")
        cluster.run_ok("stop", DB, "--timeout", "9")

        def crash_when_running() -> None:
            record = cluster.value(STATUS)["services"][DB]
            crash = {"exits": {DB: 1}, "crash_loops": {record["request_id"]: CrashLoop(1, "exit code 3")}}
            for _ in range(2 if record.get("running") else 1):
                cluster.run_round({}, frozenset(NODES), **(crash if record.get("running") else {}))

        with cluster.replace_sleep(crash_when_running):
            shell.run(f"start {DB}")


def test_stop(cluster: FakeCluster) -> None:
    with compare_with_golden("stop", cluster.directory) as shell:
        with cluster.run_master():
            shell.run("stop web")
            shell.run(f"stop {DB} --timeout 0")
            shell.run(f"stop {DB}")
        shell.note("Each stop fails, until the cause is fixed.")
        with cluster.run_master({"request_stop": "stuck"}, problems=make_problem(WEB, "/srv is busy")):
            for verb in ("stop", "start", "stop"):
                shell.run(f"{verb} {WEB}")
            assert cluster.value(STATUS)["services"][WEB]["stop_tried"]
        with cluster.run_master():
            shell.run(f"stop {WEB}")
            shell.run(f"start {WEB}")


def test_restart(cluster: FakeCluster) -> None:
    with compare_with_golden("restart", cluster.directory) as shell, cluster.run_master(versions={WEB: 1}):
        shell.run(f"restart {WEB} --dry-run")
        shell.run(f"restart {WEB}")
        shell.run("restart proc:wbe")
        cluster.run_ok("stop", DB)
        shell.run(f"restart {DB}")


def test_move(cluster: FakeCluster) -> None:
    with compare_with_golden("move", cluster.directory) as shell:
        with cluster.run_master():
            for words in ("node3 --dry-run", "node3", "node3", "nod2"):
                shell.run(f"move {WEB} {words}")
            cluster.run_ok("stop", DB, "--timeout", "9")
            shell.run(f"move {DB} node1")
        with cluster.run_master({"relocate": "failed"}, problems=make_problem(WEB, "/srv is busy")):
            shell.run(f"move {WEB} node1")
        with cluster.run_master(online=frozenset({"node1", "node3"})):
            shell.run(f"move {WEB} node2")


def test_remove(cluster: FakeCluster) -> None:
    cluster.put(RULES, PINNED)
    with compare_with_golden("remove", cluster.directory) as shell, cluster.run_master():
        for words in (WEB, f"{WEB} --stop", f"{DB} --leave-running"):
            shell.run(f"remove {words}")


def test_node_drain(cluster: FakeCluster) -> None:
    with compare_with_golden("node drain", cluster.directory) as shell, cluster.run_master():
        for words in ("node2 --dry-run", "node2", "node11"):
            shell.run(f"node drain {words}")
        shell.note(f"{WEB} may run only on node1.")
        cluster.put(RULES, PINNED)
        shell.run("node drain node1 --dry-run")
        shell.run("node drain node1")


def test_node_resume(cluster: FakeCluster) -> None:
    with compare_with_golden("node resume", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok("node", "drain", "node1", "--timeout", "9")
        shell.run("node resume node1")


def test_cluster_pause(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster pause", cluster.directory) as shell, cluster.run_master():
        for line in ("cluster pause", f"stop {WEB}", f"move {DB} node3", "node drain node1"):
            shell.run(line)


def test_cluster_resume(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster resume", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok("cluster", "pause", "--timeout", "9")
        shell.run("cluster resume")
        shell.run("cluster resume")


def test_plan_node_down(cluster: FakeCluster) -> None:
    with compare_with_golden("plan node-down", cluster.directory) as shell:
        for node in ("node1", "node3", "nod1"):
            shell.run(f"plan node-down {node}")
        shell.note(f"{WEB} requires {DB}, and may run only on node1.")
        cluster.put(RULES, {**PINNED, **REQUIRES})
        for node in ("node1", "node2"):
            shell.run(f"plan node-down {node}")


def test_drill(cluster: FakeCluster) -> None:
    with compare_with_golden("drill", cluster.directory) as shell, cluster.run_master():
        shell.run("drill proc:wbe")
        shell.run(f"drill {WEB}", DOWNTIME, stdin="y\n")
        cluster.put(RULES, PINNED)
        shell.run(f"drill {WEB} --yes")


def test_cluster_shutdown(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster shutdown", cluster.directory) as shell:
        shell.note("No node manages the cluster.")
        shell.run("cluster shutdown --timeout 0")
        assert cluster.queued_commands() == ["shutdown-cluster"]
        with cluster.run_master():
            shell.run("cluster shutdown")
            shell.run("cluster shutdown --cancel")
        shell.note("Each stop fails.")
        with cluster.run_master({"request_stop": "stuck"}, problems=make_problem(WEB, "/srv is busy")):
            shell.run("cluster shutdown")
