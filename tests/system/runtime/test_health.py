"""Real services that hang: paused processes, and agents whose monitor does not return."""

import json
import os
import signal
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hacore.core.daemons.assignments import MAX_PROBES
from hacore.core.protocol.requests import EXIT_NOTICE, CollectOutcomes, Health, Job, Outcome, Spawn
from hacore.linux import procfs
from tests.support.clusters.process_cluster import SECRET, ProcessCluster
from tests.support.store_locations import becomes_true
from tests.system.runtime.test_groups import CONFIG, SID, Node, make_group, node

__all__ = ["node"]

HANGS = make_group("ip", "disk", "db", monitor_timeout_s=0.3)


def run(node: Node, state: str, config: Any = CONFIG, sid: str = SID, **more: Any) -> Outcome:
    """Run a job, and return its outcome without the notices."""
    node.write("calls", "")
    node.workers.spawn(Spawn(Job("1", sid, state, config, **more)))
    assert becomes_true(lambda: any(outcome.request_id for outcome in node.workers.peek_outcomes()))
    return next(outcome for outcome in node.workers.collect_outcomes(CollectOutcomes()) if outcome.request_id)


def await_health(node: Node, part: str, state: str) -> None:
    assert becomes_true(lambda: node.workers.supervision.report(SID)[part].state == state)


def make_check(command: str, **more: Any) -> dict[str, Any]:
    return {"command": command, "interval_s": 0.02, "retries": 2, "start_period_s": 1000, **more}


@pytest.fixture(autouse=True)
def end_checks(request: pytest.FixtureRequest) -> Iterator[None]:
    used = [request.getfixturevalue("node")] if "node" in request.fixturenames else []
    yield
    for each in used:
        each.workers.cancel()


def test_group_waits_for_a_member_and_restarts_from_it_when_it_is_unhealthy(node: Node) -> None:
    checks = {"disk": make_check(f"cat {node.home}/ready")}
    outcome = run(node, "started", checks=checks)
    assert (outcome.code, node.calls(), outcome.health["ocf:db"]) == (
        "success",
        "start ip, start disk",
        Health("waiting"),
    )
    assert (run(node, "watch", checks=checks).code, node.calls()) == ("success", "")

    node.write("ready", "")
    healthy = Health("healthy")
    assert becomes_true(
        lambda: any((it.code, it.health["ocf:disk"]) == (EXIT_NOTICE, healthy) for it in node.workers.peek_outcomes())
    )
    outcome = run(node, "watch", checks=checks)
    assert (node.calls(), outcome.failed_member, outcome.health) == ("start db", "", {"ocf:disk": healthy})

    (node.home / "ready").unlink()
    await_health(node, "ocf:disk", "unhealthy")
    outcome = run(node, "watch", checks=checks)
    assert (node.calls(), outcome.failed_member) == ("stop db, stop disk, start disk", "ocf:disk")
    assert outcome.problem
    assert outcome.problem.reason.startswith("ocf:disk: health check failed: cat: ")
    assert (run(node, "request_stop").code, node.calls()) == ("success", "stop disk, stop ip")


@pytest.mark.slow
def test_check_that_cannot_be_run_leaves_the_group_alone(node: Node) -> None:
    checks = {"ip": make_check("/no/such/program", start_period_s=0), "disk": {"written": "by hand"}}
    run(node, "started", checks=checks)
    await_health(node, "ocf:ip", "unknown")
    assert (run(node, "watch", checks=checks).code, node.calls()) == ("success", "start disk, start db")
    assert run(node, "watch", checks=checks).health["ocf:disk"].state == "unknown"


@pytest.mark.slow
def test_unhealthy_service_stays_broken_until_its_stop_succeeds(node: Node) -> None:
    checks = {"": make_check("false", start_period_s=0)}
    run(node, "started", checks=checks)
    await_health(node, "", "unhealthy")
    node.write("stop-db", 1)
    assert [run(node, "watch", checks=checks).code for _ in range(2)] == ["unknown", "unknown"]
    (node.home / "stop-db").unlink()
    assert (run(node, "watch", checks=checks).code, node.running()) == ("down", set())


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_hanging_check_delays_nothing_and_is_ended(node: Node, end: str) -> None:
    pid_file = node.home / "pid"
    run(node, "started", checks={"": make_check(f"echo $$ > {pid_file}; exec sleep 1000", timeout_s=1000)})
    assert becomes_true(lambda: pid_file.exists() and pid_file.read_text() != "")
    check = procfs.read_process(int(pid_file.read_text()))
    assert check
    assert node.kill() if end == "kill" else run(node, "request_stop").code == "success"
    assert becomes_true(lambda: not procfs.is_alive(check))


@pytest.mark.slow
def test_slow_stops_of_broken_services_do_not_delay_other_checks(node: Node) -> None:
    for number in range(MAX_PROBES):
        node.write(f"monitor-s{number}", 1)
        node.write(f"hang-stop-s{number}", "")
        node.workers.spawn(Spawn(Job("1", f"ocf:s{number}", "watch", CONFIG["db"])))
    assert becomes_true(lambda: (node.home / "calls").exists() and node.calls().count("stop") == MAX_PROBES)
    node.set_running("db")
    assert run(node, "watch", CONFIG["db"], "ocf:db").sid == "ocf:db"


@pytest.mark.slow
def test_service_whose_monitor_keeps_timing_out_is_stopped_and_can_leave(node: Node) -> None:
    config = HANGS["db"]
    node.write("hang-monitor-db", "")
    # A start that no monitor confirms is undone, so that the master can try another node.
    assert (run(node, "started", config, "ocf:db").code, node.calls()) == ("failed", "stop db, start db, stop db")
    (node.home / "calls").write_text("")
    node.workers.started.write("ocf:db", config)
    node.set_running("db")
    assert (run(node, "watch", config, "ocf:db").code, node.calls()) == ("down", "stop db")
    assert run(node, "relocate", config, "ocf:db", target="node2").code == "success"


@pytest.mark.slow
def test_member_whose_monitor_keeps_timing_out_is_stopped(node: Node) -> None:
    assert run(node, "started", HANGS).code == "success"
    node.write("hang-monitor-db", "")
    outcome = run(node, "watch", HANGS)
    assert (outcome.code, outcome.failed_member, node.running()) == ("down", "ocf:db", set())
    assert node.calls().startswith("stop db, start db")


def test_paused_web_server_is_restarted(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    cluster, pid_file = ProcessCluster(tmp_path), tmp_path / "pid"

    def show() -> Any:
        return json.loads(cluster.run_hacore("status", "--json").stdout)["services"]["proc:site"]

    try:
        cluster.bring_up()
        cluster.run_ok(
            *(
                "add",
                "proc:site",
                "--no-wait",
                "--node",
                "node1",
                "--health-http",
                f"http://127.0.0.1:{port}/?{SECRET}",
            ),
            *("--health-interval", "0.1", "--health-timeout", "1", "--health-retries", "2"),
            *("--command", f"echo $$ > {pid_file}; exec {sys.executable} -m http.server {port} --bind 127.0.0.1"),
        )
        cluster.wait_for("the first check", lambda: cluster.is_running("proc:site"))
        paused = procfs.read_process(int(pid_file.read_text()))
        assert paused
        os.kill(paused.pid, signal.SIGSTOP)
        cluster.wait_for("the stop", lambda: not procfs.is_alive(paused))
        cluster.wait_for("the restart", lambda: (it := show())["exits"] and it["health"] == "healthy")
        assert "health check failed: timed out after 1 s" in cluster.run_hacore("history", "proc:site").stdout
    finally:
        cluster.close()  # replays the traces, and searches them for SECRET
