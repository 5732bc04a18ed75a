"""The golden files of the commands that request something, and report its outcome."""

import pytest

from hacore.core.documents.document_keys import RULES, STATUS
from hacore.core.documents.lrm_status import RequestAnswer, ServiceReport
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Problem
from tests.support.reasons import make_reason
from tests.unit.admin.cli.fake_cluster import ONLINE, RESOURCES, FakeCluster, make_record, make_stored_rule, resource
from tests.unit.admin.cli.transcript import compare_with_golden

WEB, DB = "proc:web", "proc:db"
PINNED = {"home": make_stored_rule("node-affinity", WEB, nodes={"node1": 0}, strict=True)}
PREFERRED = {"home": {**PINNED["home"], "strict": False}}
REQUIRES = {"needs": make_stored_rule("start-order", WEB, after=[DB], strict=True, restart=True)}
DOWNTIME = r"[\d.]+ s\b", "N s"


@pytest.fixture(autouse=True)
def services(cluster: FakeCluster) -> None:
    cluster.configure(WEB, DB)
    cluster.settle(rounds=8)


def report_failure(sid: str, reason: str) -> dict[str, ServiceReport]:
    return {sid: ServiceReport(problem=Problem(Reason(Cause.OTHER, sid, reason), 1.0))}


def test_add(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OCF_ROOT", "/nonexistent")
    cluster.mark_updated()
    with compare_with_golden("add", cluster.directory) as shell:
        with cluster.run_master():
            shell.run_each("add proc:app --command 'exec ./app'", "--dry-run", "")
            shell.run("add proc:job --command 'exec ./job' --no-wait")
            shell.run_refused(
                "add",
                "nginx.service",
                "nginx",
                "prco:x --command x",
                "--command x",
                "proc:web --command x",
                "proc:x --command x --node nod2",
                "proc:x --command x --node 'Node 1'",
                "proc:x",
                "proc:x --command '  '",
                "vm:100 --command x",
                "vm:web",
                "unit:x --set unti=x",
                "unit:x --set unit=x.socket",
                "ocf:x",
                "ocf:x --set agent=../x:y",
                "ocf:x --set agent=a:b --set parameters=1",
                "ocf:x --set agent=heartbeat:ethmonitor",
                "ocf:x --set agent=ocf:heartbeat:storage-mon",
                "group:a --members ocf:b --set b.agent=pacemaker:ClusterMon",
                "unit:a --set job=b.service",
                "unit:a@.timer",
                "unit:a.timer --set job=hacore.service",
            )
            shell.run_refused(
                "add proc:x --command x",
                "--health-retries 2",
                "--health-command true --health-tcp a:1",
                "--health-tcp a:65536",
                "--health-http localhost/health",
                "--health-command true --health-interval 0",
                "--health-command true --health-member db",
                "--health-member db",
            )
            shell.run_refused(
                "add group:shop",
                "--node node1",
                "--members group:inner",
                "--members unit:a,proc:a",
                "--members unit:a.b",
                "--members proc:a",
                "--members unit:a --set a=1",
                "--members unit:a,unit:b --set b.unit=a.service",
                "--members ocf:a --set a.agent=test:a --set a.check_level=3",
            )
            shell.run_refused(
                "add",
                "unit:a --ip 203.0.113.50",
                "unit:a --ip host/24",
                "unit:a --ip 203.0.113.0/24",
                "unit:a --disk /dev/sdz",
                "unit:a --disk /dev/sdz://",
                "unit:a --ip 203.0.113.50/8 --ip 203.0.113.50/24",
                "unit:a --ip-last",
                "vm:100 --ip 203.0.113.50/8",
            )
        with cluster.run_master({"started": "failed"}, reports=report_failure("proc:bad", "./ngnix: not found")):
            shell.run("add proc:bad --command 'exec ./ngnix'")
        with cluster.replace_sleep(lambda: None):
            shell.run("add proc:early --command 'exec ./early'")


def test_start(cluster: FakeCluster) -> None:
    cluster.put(RULES, REQUIRES)
    with compare_with_golden("start", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok(f"stop {WEB} --timeout 9")
        cluster.run_ok(f"stop {DB} --timeout 9")
        shell.run(f"start {WEB}")
        cluster.put(RULES, {})
        shell.run(f"start {DB}")
        shell.note("It is unmanaged.")
        cluster.put(RESOURCES, {**cluster.resources, DB: resource("node2", "ignored")})
        shell.run(f"stop {DB}")
        shell.run(f"start {DB}")
        shell.note("It crashes a moment after its start.")
        cluster.run_ok(f"stop {DB} --timeout 9")

        def crash_when_running() -> None:
            record = cluster.records[DB]
            if not record.get("running"):
                cluster.run_round()
                return
            answer = RequestAnswer(crash_loop=CrashLoop(1, make_reason("exit code 3")))
            for _ in range(2):
                cluster.run_round(reports={DB: ServiceReport({record["request_id"]: answer}, exits=1)})

        with cluster.replace_sleep(crash_when_running):
            shell.run(f"start {DB}")
        shell.note(f"{WEB} may run only on node1, which is lost.")
        cluster.run_ok(f"set {WEB} --only-on node1 --timeout 9")
        with cluster.run_master(online=["node2", "node3"]):
            lost = make_record("recovery", "node1", "9")
            cluster.update(STATUS, nodes=ONLINE | {"node1": "unknown"}, services={WEB: lost})
            shell.run(f"start {WEB}")


def test_stop(cluster: FakeCluster) -> None:
    with compare_with_golden("stop", cluster.directory) as shell:
        with cluster.run_master():
            shell.run_refused("stop", "web", "proc:x", "proc:web --timeout -1", "proc:web --timeout nan0")
            shell.run_each(f"stop {DB}", "--timeout 0", "")
        shell.note("Each stop fails, until the cause is fixed.")
        with cluster.run_master({"request_stop": "stuck"}, reports=report_failure(WEB, "/srv is busy")):
            for verb in ("stop", "start", "stop"):
                shell.run(f"{verb} {WEB}")
            assert cluster.records[WEB]["stop_tried"]
        with cluster.run_master():
            shell.run(f"stop {WEB}")
            shell.run(f"start {WEB}")
            shell.note(f"{WEB} requires {DB}.")
            cluster.run_ok(f"start {DB}")
            cluster.put(RULES, REQUIRES)
            shell.run(f"stop {DB}")


def test_restart(cluster: FakeCluster) -> None:
    restarted = {WEB: ServiceReport(version=1)}
    with compare_with_golden("restart", cluster.directory) as shell, cluster.run_master(reports=restarted):
        shell.run_each(f"restart {WEB}", "--dry-run", "")
        shell.run_refused("restart", "proc:wbe")
        cluster.run_ok(f"stop {DB}")
        shell.run_refused("restart", DB)
        cluster.put(RESOURCES, {WEB: resource("node1"), DB: resource("node2", "ignored")})
        shell.run_refused("restart", DB)
        for state in ("new", "error", "migrate"):
            cluster.put_record(WEB, make_record(state))
            shell.run_refused("restart", WEB)


def test_move(cluster: FakeCluster) -> None:
    with compare_with_golden("move", cluster.directory) as shell:
        with cluster.run_master():
            shell.run_each(f"move {WEB} node3", "--dry-run", "")
            shell.run_refused("move", "proc:web node3", "proc:web nod2", "proc:web NODE", "proc:x node2", "proc node2")
            cluster.run_ok(f"stop {DB} --timeout 9")
            shell.run(f"move {DB} node1")
            shell.run(f"move {WEB} --dry-run")
        with cluster.run_master({"relocate": "failed"}, reports=report_failure(WEB, "/srv is busy")):
            shell.run(f"move {WEB} node1")
        with cluster.run_master(online=["node1", "node3"]):
            shell.run(f"move {WEB} node2")
        shell.note(f"{WEB} may run only on node1, and {DB} is unmanaged.")
        cluster.write(
            **{RULES: PINNED, RESOURCES: {WEB: resource("node1"), DB: resource("node2", "ignored")}, STATUS: {}}
        )
        shell.run_refused("move", f"{WEB} node2", f"{DB} node3")
        shell.note(f"{WEB} only prefers node1.")
        cluster.put(RULES, PREFERRED)
        shell.run(f"move {WEB} node2 --no-wait")


@pytest.mark.parametrize(("answer", "exit_code"), [("success", 0), ("failed", 1)])
def test_announced_failback_is_no_failure_of_the_move(cluster: FakeCluster, answer: str, exit_code: int) -> None:
    cluster.put(RULES, PREFERRED)
    with cluster.run_master({"relocate": answer}):
        result = cluster.run_expecting(exit_code, f"move {WEB} node2 --timeout 9")
    assert exit_code or result.stdout == f"{WEB} is running on node1.\n"


def test_corrected_command_is_not_blamed_for_the_old_failure(cluster: FakeCluster) -> None:
    for _ in range(5):
        cluster.run_round({"started": "failed"}, reports=report_failure(WEB, "./ngnix: not found"))
    assert "not found" in cluster.run(f"set {WEB} --comment", "web server").output
    assert cluster.change(f"set {WEB} --command ./nginx").warnings == []


def test_help_of_resume_names_the_failed_move(cluster: FakeCluster) -> None:
    assert "move_failed" in cluster.run_ok("node resume --help")


def test_remove(cluster: FakeCluster) -> None:
    cluster.put(RULES, PINNED)
    with compare_with_golden("remove", cluster.directory) as shell, cluster.run_master():
        shell.run_refused("remove", "proc:web", "proc:web --stop --leave-running", "proc:web --timeout 1")
        shell.run(f"remove {WEB} --stop")
        assert cluster.records[WEB]["state"] == "stopped"
        shell.run_refused("remove", WEB)
        shell.run(f"remove {DB} --leave-running")
    assert not cluster.resources


def test_removal_during_a_pause_names_the_pause(cluster: FakeCluster) -> None:
    cluster.put_record(WEB, make_record("freeze"), disarm={"mode": "freeze", "state": "disarmed"})
    assert "hacore cluster resume" in cluster.run_flat(f"remove {WEB} --stop")


def test_node_drain(cluster: FakeCluster) -> None:
    with compare_with_golden("node drain", cluster.directory) as shell, cluster.run_master():
        shell.run_each("node drain node2", "--dry-run", "")
        shell.run_refused("node drain", "node11", "'a b'")
        shell.note(f"{WEB} may run only on node1.")
        cluster.put(RULES, PINNED)
        shell.run_each("node drain node1", "--dry-run", "")


def test_node_resume(cluster: FakeCluster) -> None:
    with compare_with_golden("node resume", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok("node drain node1 --timeout 9")
        shell.run_refused("move", f"{WEB} node1")
        shell.run("node resume node1")
        shell.run_refused("node resume", "node9", "'a b'")
        shell.note(f"{WEB} prefers node3, which has failed while it was drained.")
        cluster.run_ok("node drain node3 --timeout 9")
        cluster.put(RULES, {"home": {**PINNED["home"], "nodes": {"node3": 1}, "strict": False}})
        cluster.update(STATUS, failures={"node3": {"": 2}})
        shell.run("node resume node3")


def test_cluster_pause(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster pause", cluster.directory) as shell, cluster.run_master():
        shell.run_each("", "cluster pause", f"stop {WEB}", f"move {DB} node3", "node drain node1")
        shell.run_refused("cluster pause", "--mode ignore", "--mode maybe")


def test_cluster_resume(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster resume", cluster.directory) as shell, cluster.run_master():
        cluster.run_ok("cluster pause --timeout 9")
        shell.run("cluster resume")
        shell.run("cluster resume")


def test_plan_node_down(cluster: FakeCluster) -> None:
    with compare_with_golden("plan node-down", cluster.directory) as shell:
        shell.run_each("plan node-down", "node1", "node3", "nod1")
        shell.note(f"{WEB} requires {DB}, and may run only on node1.")
        cluster.put(RULES, {**PINNED, **REQUIRES})
        shell.run_each("plan node-down", "node1", "node2")


def test_drill(cluster: FakeCluster) -> None:
    with compare_with_golden("drill", cluster.directory) as shell, cluster.run_master():
        shell.run_refused("drill", "proc:wbe", "proc:web")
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
        with cluster.run_master({"request_stop": "stuck"}, reports=report_failure(WEB, "/srv is busy")):
            shell.run("cluster shutdown")
