"""Real services that hang: paused processes, and agents whose monitor does not return."""

import os
import signal
import socket
import sys
from pathlib import Path
from typing import Any

import pytest

from hacore.core.documents.checks import HEALTHY
from hacore.core.protocol.job_requests import MAX_PROBES, ExitNotice
from hacore.core.protocol.service_results import Health
from hacore.linux import procfs
from tests.support.cluster_operator import quote
from tests.support.clusters.nodes import SECRET
from tests.support.waiting import wait_until
from tests.system.runtime.agent_group import CONFIG, SID, make_group, node
from tests.system.runtime.running_clusters import (
    run_cluster,
)
from tests.system.runtime.worker_node import WorkerNode

__all__ = ["node"]

HANGS = make_group("ip", "disk", "db", monitor_timeout_s=0.3)


def await_health(node: WorkerNode, part: str, state: str) -> None:
    wait_until(lambda: node.workers.supervision.report(SID)[part].state == state)


def make_check(command: str, **more: Any) -> dict[str, Any]:
    return {"command": command, "interval_s": 0.02, "retries": 2, "start_period_s": 1000, **more}


def test_group_waits_for_a_member_and_restarts_from_it_when_it_is_unhealthy(node: WorkerNode) -> None:
    checks = {"disk": make_check(f"cat {node.home}/ready")}
    outcome = node.run("started", checks=checks)
    assert (outcome.code, node.calls()) == ("success", "start ip, start disk")
    assert outcome.health["ocf:db"] == Health("waiting")
    assert node.run_and_list_calls("watch", checks=checks) == ("success", "")

    node.write("ready")
    healthy = Health("healthy")
    wait_until(
        lambda: any(
            isinstance(news, ExitNotice) and news.health["ocf:disk"] == healthy for news in node.workers.peek_outcomes()
        )
    )
    outcome = node.run("watch", checks=checks)
    assert (node.calls(), outcome.failed_member, outcome.health) == ("start db", "", {"ocf:disk": healthy})

    node.remove("ready")
    await_health(node, "ocf:disk", "unhealthy")
    outcome = node.run("watch", checks=checks)
    assert (node.calls(), outcome.failed_member) == ("stop db, stop disk, start disk", "ocf:disk")
    assert outcome.problem
    assert str(outcome.problem.reason).startswith("ocf:disk: health check failed: cat: ")
    assert node.run_and_list_calls("request_stop") == ("success", "stop disk, stop ip")


@pytest.mark.slow
def test_check_that_cannot_be_run_leaves_the_group_alone(node: WorkerNode) -> None:
    checks = {"ip": make_check("/no/such/program", start_period_s=0), "disk": {"written": "by hand"}}
    node.run("started", checks=checks)
    await_health(node, "ocf:ip", "unknown")
    assert (node.run("watch", checks=checks).code, node.calls()) == ("success", "start disk, start db")
    assert node.run("watch", checks=checks).health["ocf:disk"].state == "unknown"


@pytest.mark.slow
def test_unhealthy_service_stays_broken_until_its_stop_succeeds(node: WorkerNode) -> None:
    checks = {"": make_check("false", start_period_s=0)}
    node.run("started", checks=checks)
    await_health(node, "", "unhealthy")
    node.write("stop-db", 1)
    assert [node.run("watch", checks=checks).code for _ in range(2)] == ["unknown", "unknown"]
    node.remove("stop-db")
    assert (node.run("watch", checks=checks).code, node.running()) == ("down", set())


@pytest.mark.slow
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_hanging_check_delays_nothing_and_is_ended(node: WorkerNode, end: str) -> None:
    pid_file = node.home / "pid"
    node.run("started", checks={"": make_check(f"echo $$ > {pid_file}; exec sleep 1000", timeout_s=1000)})
    wait_until(lambda: pid_file.exists() and pid_file.read_text() != "")
    check = procfs.read_process(int(pid_file.read_text()))
    assert check
    assert node.kill() if end == "kill" else node.run("request_stop").code == "success"
    wait_until(lambda: not procfs.is_alive(check))


@pytest.mark.slow
def test_slow_stops_of_broken_services_do_not_delay_other_checks(node: WorkerNode) -> None:
    for number in range(MAX_PROBES):
        node.write(f"monitor-s{number}", 1)
        node.write(f"hang-stop-s{number}")
        node.spawn("watch", CONFIG["db"], f"ocf:s{number}")
    wait_until(lambda: (node.home / "calls").exists() and node.calls().count("stop") == MAX_PROBES)
    node.set_running("db")
    assert node.run("watch", CONFIG["db"], "ocf:db").sid == "ocf:db"


@pytest.mark.slow
def test_service_whose_monitor_keeps_timing_out_is_stopped_and_can_leave(node: WorkerNode) -> None:
    config = HANGS["db"]
    node.write("hang-monitor-db")
    # A start that no monitor confirms is undone, so that the master can try another node.
    assert (node.run("started", config, "ocf:db").code, node.calls()) == ("failed", "stop db, start db, stop db")
    node.workers.started.write("ocf:db", config)
    node.set_running("db")
    assert (node.run("watch", config, "ocf:db").code, node.calls()) == ("down", "stop db")
    assert node.run("relocate", config, "ocf:db", target="node2").code == "success"


@pytest.mark.slow
def test_member_whose_monitor_keeps_timing_out_is_stopped(node: WorkerNode) -> None:
    assert node.run("started", HANGS).code == "success"
    node.write("hang-monitor-db")
    outcome = node.run("watch", HANGS)
    assert (outcome.code, outcome.failed_member, node.running()) == ("down", "ocf:db", set())
    assert node.calls().startswith("stop db, start db")


def test_paused_web_server_is_restarted(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    pid_file = tmp_path / "pid"
    command = f"echo $$ > {pid_file}; exec {sys.executable} -m http.server {port} --bind 127.0.0.1"
    url = f"http://127.0.0.1:{port}/?{SECRET}"
    with run_cluster(tmp_path) as cluster:  # it searches the traces for SECRET
        cluster.operator.add(
            "proc:site",
            node="node1",
            command=command,
            no_wait=True,
            health_http=url,
            health_interval=0.1,
            health_timeout=1,
            health_retries=2,
        )
        cluster.wait_for_start("proc:site")
        paused = procfs.read_process(int(pid_file.read_text()))
        assert paused
        os.kill(paused.pid, signal.SIGSTOP)
        cluster.wait_for("the stop", lambda: not procfs.is_alive(paused))

        def has_recovered() -> bool:
            service = cluster.operator.status().services["proc:site"]
            return service.exits > 0 and service.health == HEALTHY

        cluster.wait_for("the restart", has_recovered)
        reason = quote("health check failed: ") + quote("timed out after ") + "1 s"
        assert any(reason in entry.text for entry in cluster.operator.history("proc:site"))
