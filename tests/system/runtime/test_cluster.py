"""A cluster of real processes under operator commands and failures of services."""

import os
import re
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import resources_of
from hacore.core.findings.codes import WarningCode
from hacore_lab.local.demo import SERVICES
from tests.support.cluster_operator import ServiceOptions, expect_error, quote
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import PATIENT_TIMING, ProcessCluster, hacore_command
from tests.support.needs import needs, needs_priority
from tests.support.processes import python_words, run_captured
from tests.support.repository import ROOT
from tests.system.runtime.running_clusters import (
    WAIT_S,
    run_cluster,
    share_cluster,
)

WEB = "proc:web"
DUMMY, AGENT = "ocf:dummy", Path("/usr/lib/ocf/resource.d/heartbeat/Dummy")


shared_cluster = share_cluster()


# ------------------------------------------------------------------------------------------------------- failures


def check_restart_in_place(cluster: ProcessCluster, before: dict[str, tuple[str, int]]) -> None:
    """Check that WEB, and no other service, has a new process, on the same node."""
    after = cluster.running_services()
    assert after[WEB][0] == before[WEB][0]
    assert {sid for sid in before | after if before.get(sid) != after.get(sid)} == {WEB}


def add_dummy(cluster: ProcessCluster, sid: str, state: Path) -> None:
    cluster.operator.add(sid, node="node2", set={"agent": "heartbeat:Dummy", "parameters.state": state})


def wait_for_removal(cluster: ProcessCluster, sid: str) -> None:
    cluster.wait_for("its record to be removed", lambda: sid not in cluster.status().services)


def test_killed_service_is_restarted_on_its_node(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    cluster.kill_until_restart(WEB)
    cluster.settle()
    check_restart_in_place(cluster, before)


def test_killed_service_is_restarted_without_polling(tmp_path: Path) -> None:
    with closing(ProcessCluster(tmp_path, timing={**PATIENT_TIMING, "monitor_s": 1e5})) as cluster:
        for _ in range(2):  # the new process is watched, too
            cluster.settle()
            cluster.kill_until_restart(WEB)


@needs_priority
def test_daemons_have_priority_over_services(cluster: ProcessCluster) -> None:
    node, service = cluster.running_services()[WEB]
    pids = cluster.daemon_pid(node, "crm"), cluster.daemon_pid(node, "lrm"), service
    assert [os.getpriority(os.PRIO_PROCESS, pid) for pid in pids] == [-20, -20, 0]


def test_service_inherits_no_ignored_or_blocked_signal(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    before = signal.signal(signal.SIGQUIT, signal.SIG_IGN)  # as after `&` in a script
    request.addfinalizer(lambda: signal.signal(signal.SIGQUIT, before))
    with run_cluster(tmp_path) as cluster:
        cluster.operator.add("proc:plain", command=f"echo $$ > {tmp_path}/pid; exec sleep 300")
        status = Path(f"/proc/{int((tmp_path / 'pid').read_text())}/status").read_text()
    masks = re.findall(r"Sig(?:Blk|Ign):\s(\w+)", status)
    assert [int(mask, 16) & 0x7FFFFFFF for mask in masks] == [0, 0]  # above are the signals of the C library


def test_service_is_restarted_by_command(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    cluster.operator.restart(WEB, timeout=WAIT_S)
    check_restart_in_place(cluster, before)
    cluster.wait_for("everything to settle", cluster.is_settled)


def test_change_waits_for_a_restart(cluster: ProcessCluster) -> None:
    def environment() -> bytes:
        return Path(f"/proc/{cluster.running_services()[WEB][1]}/environ").read_bytes()

    cluster.operator.set(WEB, set={"environment.COLOUR": "green"})
    node = cluster.running_services()[WEB][0]
    cluster.restart_lrm(node)
    cluster.wait_for("its services to be unfrozen", cluster.is_settled)
    cluster.wait_for("the status to show it", lambda: shows_pending_restart(cluster))
    assert b"COLOUR=green" not in environment()
    cluster.operator.set(WEB, set={"environment.COLOUR": "blue"}, restart="now")
    cluster.wait_for("the restart", lambda: not shows_pending_restart(cluster) and cluster.is_settled())
    assert b"COLOUR=blue" in environment()
    cluster.operator.set(WEB, set={"environment.COLOUR": ""}, restart="now")
    cluster.wait_for("the restart", lambda: not shows_pending_restart(cluster) and cluster.is_settled())


def test_change_waits_for_a_restart_after_a_service_was_left_running(cluster: ProcessCluster) -> None:
    sid = "proc:left"
    cluster.operator.add(sid, node="node1", command="exec sleep 600")
    cluster.operator.remove(sid, leave_running=True)
    wait_for_removal(cluster, sid)
    cluster.operator.add(sid, node="node1", command="exec sleep 601", timeout=WAIT_S)
    cluster.wait_for("the status to show it", lambda: shows_pending_restart(cluster))
    cluster.operator.restart(sid, timeout=WAIT_S)
    assert not shows_pending_restart(cluster)
    cluster.operator.remove(sid, stop=True)


@pytest.mark.slow
def test_companion_of_a_group_is_stopped_and_started_on_its_own(cluster: ProcessCluster, tmp_path: Path) -> None:
    """The advice in docs/service-types.md#groups, for a part that an operator must be able to stop."""

    def count_starts() -> list[int]:
        return [len((tmp_path / name).read_text().split()) for name in ("sql", "extra")]

    command = "echo $$ >> {}; exec sleep 600".format
    operator = cluster.operator
    settings = {"sql.command": command(tmp_path / "sql")}
    operator.add("group:shop", node="node1", members="proc:sql", set=settings, timeout=WAIT_S)
    operator.add("proc:extra", node="node1", command=command(tmp_path / "extra"), timeout=WAIT_S)
    operator.add_rule("with-shop", "proc:extra", "group:shop", together=True)
    operator.add_rule("needs-shop", "proc:extra", requires="group:shop")
    operator.start("group:shop", timeout=WAIT_S)
    operator.start("proc:extra", timeout=WAIT_S)
    [database_starts, extra_starts] = count_starts()

    operator.restart("proc:extra", timeout=WAIT_S)
    operator.stop("proc:extra", timeout=WAIT_S)
    assert count_starts() == [database_starts, extra_starts + 1]
    operator.move("group:shop", "node2", timeout=WAIT_S)
    assert count_starts() == [database_starts + 1, extra_starts + 1]
    operator.start("proc:extra", timeout=WAIT_S)
    assert count_starts() == [database_starts + 1, extra_starts + 2]
    for sid in ("proc:extra", "group:shop"):
        assert cluster.status().services[sid].node == "node2"
        operator.remove(sid, stop=True)


def test_start_order_and_failed_member_are_explained(cluster: ProcessCluster, tmp_path: Path) -> None:
    settings = {f"{name}.command": f"echo I am {name}; echo $$ > {tmp_path / name}; exec sleep 600" for name in "abc"}
    cluster.operator.add("proc:absent", command="true", state="stopped", no_wait=True)
    cluster.operator.add(
        "group:g", node="node1", members="proc:a,proc:b,proc:c", set=settings, state="stopped", no_wait=True
    )
    cluster.operator.add_rule("late", "group:g", after="proc:absent", strict=True)
    cluster.operator.start("group:g", no_wait=True)
    cluster.wait_for_warning(WarningCode.WAITS_FOR_SERVICE, "group:g", "proc:absent")
    assert WarningCode.WAITS_FOR_SERVICE in cluster.operator.why("group:g").obstacles
    with expect_error(ErrorKind.FAILED, "`hacore start proc:absent`"):
        cluster.operator.start("group:g")
    cluster.operator.remove_rule("late")
    cluster.operator.start("group:g", timeout=WAIT_S)

    os.kill(int((tmp_path / "b").read_text()), signal.SIGKILL)
    cluster.wait_for("the exit", lambda: cluster.operator.status().services["group:g"].exits == 1)
    cluster.wait_for("the repair", lambda: cluster.operator.why("group:g").state == ServiceState.RUNNING)
    cluster.wait_for("the entry", lambda: cluster.operator.history("group:g", event="member_failed"))
    (failure,) = cluster.operator.history("group:g", event="member_failed")
    assert (failure.nodes, "proc:b" in failure.text) == (["node1"], True)
    with expect_error(ErrorKind.NOT_FOUND, "`hacore why group:g`"):
        cluster.operator.why("proc:b")
    output = cluster.operator.logs("group:g")
    assert [output.count(f"I am {name}") for name in "abc"] == [1, 2, 2]
    cluster.operator.remove("group:g", stop=True)
    cluster.operator.remove("proc:absent")


@pytest.mark.slow
def test_dependent_on_another_node_stops_first_and_restarts(cluster: ProcessCluster, tmp_path: Path) -> None:
    log = tmp_path / "log"

    def await_starts(count: int) -> None:
        cluster.wait_for("the dependent's start", lambda: log.read_text().count("+client") == count)

    for name, node in {"server": "node1", "client": "node2"}.items():
        command = f"trap 'echo -{name} >> {log}; exit' TERM; echo $$ > {tmp_path / name}; echo +{name} >> {log}"
        rule: ServiceOptions = {"requires": "proc:server"} if name == "client" else {}
        options: ServiceOptions = {"command": f"{command}; sleep 600 & wait", "timeout": WAIT_S, **rule}
        cluster.operator.add(f"proc:{name}", node=node, **options)
    await_starts(1)
    cluster.operator.restart("proc:server", timeout=WAIT_S)
    await_starts(2)
    assert log.read_text().split()[2:] == ["-client", "-server", "+server", "+client"]
    os.kill(int((tmp_path / "server").read_text()), signal.SIGKILL)
    await_starts(3)
    reason = quote("restarts with ") + "proc:server"
    cluster.wait_for(
        "the reason", lambda: any(reason in entry.text for entry in cluster.operator.history("proc:client"))
    )
    for sid in ("proc:client", "proc:server"):
        cluster.operator.remove(sid, stop=True)


def shows_pending_restart(cluster: ProcessCluster) -> bool:
    return any(service.restart for service in cluster.operator.status().services.values())


def test_service_left_running_is_not_added_elsewhere(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, pids = "proc:left", tmp_path / "pids"
    command = f"echo $$ >> {pids}; exec sleep 600"
    cluster.operator.add(sid, node="node1", command=command)
    cluster.wait_for_start(sid)
    cluster.operator.remove(sid, leave_running=True)
    wait_for_removal(cluster, sid)
    with expect_error(ErrorKind.REFUSED, "--node node1"):
        cluster.operator.add(sid, node="node2", command=command)
    assert sid not in resources_of(cluster.read())
    (pid,) = map(int, pids.read_text().split())
    os.kill(pid, signal.SIGTERM)
    wait_for_removal(cluster, sid)
    cluster.operator.add(sid, node="node2", command=command)
    cluster.wait_for_start(sid)
    cluster.operator.remove(sid, stop=True)


@needs(str(AGENT))
def test_status_shows_why_a_service_stays_new(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, secret = "ocf:unchecked", tmp_path / "secret"
    settings = {"agent": "heartbeat:Dummy", "parameters.state": tmp_path / "state", "parameters.fake.file": secret}
    cluster.operator.add(sid, node="node2", set=settings, no_wait=True)
    # The error of its own node comes first, once that has reported.
    cluster.wait_for_warning(
        WarningCode.MAY_RUN_ELSEWHERE, sid, "node1, node3", quote("fails on ") + "node2", str(secret)
    )
    cluster.operator.remove(sid, leave_running=True)


@needs(str(AGENT))
def test_service_is_not_changed_to_one_that_runs_elsewhere(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, old, taken = "ocf:changed", tmp_path / "old", tmp_path / "taken"
    add_dummy(cluster, sid, old)
    cluster.wait_for_start(sid)
    before = resources_of(cluster.read())[sid]
    taken.touch()  # the nodes share their files, so the agent finds this instance on each of them
    with expect_error(ErrorKind.REFUSED, quote("already runs on") + " node1, node3"):
        cluster.operator.set(sid, set={"parameters.state": taken}, restart="now")
    assert resources_of(cluster.read())[sid] == before
    cluster.operator.remove(sid, stop=True)
    assert taken.exists()


@needs(str(AGENT))
def test_changed_parameter_leaves_no_old_instance(cluster: ProcessCluster, tmp_path: Path) -> None:
    old, new, newest = (tmp_path / name for name in ("old", "new", "newest"))
    add_dummy(cluster, DUMMY, old)
    cluster.wait_for("the agent's service to be started", lambda: old.exists() and cluster.is_running(DUMMY))
    cluster.operator.set(DUMMY, set={"parameters.state": new}, restart="now", no_wait=True)
    cluster.wait_for("the restart", new.exists)
    assert not old.exists()
    cluster.wait_for_start(DUMMY)
    cluster.operator.set(DUMMY, set={"parameters.state": newest})
    cluster.operator.remove(DUMMY, stop=True)
    assert not new.exists()
    assert not newest.exists()


@needs(str(AGENT))
def test_ocf_service_is_restarted_after_it_was_killed(cluster: ProcessCluster, tmp_path: Path) -> None:
    state = tmp_path / "state"
    add_dummy(cluster, DUMMY, state)
    try:
        cluster.wait_for("the agent's service to be started", state.exists)
        for _ in range(2):
            state.unlink()
            cluster.wait_for("its loss to be noticed within seconds", state.exists, PATIENT_TIMING["monitor_s"] + 10)
    finally:
        cluster.operator.remove(DUMMY, stop=True)
        assert not state.exists()
    cluster.wait_for("it all to be as before", cluster.is_settled)


# ------------------------------------------------------------------------------------------------------ operators


def test_all_services_start_where_they_are_configured(cluster: ProcessCluster) -> None:
    first = {event["sid"]: event["node"] for event in reversed(cluster.detector_events("up"))}
    assert first == SERVICES
    assert cluster.running_services().keys() == SERVICES.keys()


def test_lrm_is_restarted_and_its_services_run_on(cluster: ProcessCluster) -> None:
    node = cluster.running_services()[WEB][0]
    before, lrm = cluster.running_services(), cluster.daemon_pid(node, "lrm")
    generation = lrm_of(cluster.read(), node).generation
    cluster.restart_lrm(node)
    cluster.wait_for("a restart of the LRM", lambda: lrm_of(cluster.read(), node).generation > generation)
    cluster.wait_for("its services to be unfrozen", cluster.is_settled)
    assert cluster.running_services() == before
    assert lrm_of(cluster.read(), node).generation == generation + 1
    assert cluster.daemon_pid(node, "lrm") != lrm


@pytest.mark.parametrize("restart", [False, True])
def test_service_moves_by_command(cluster: ProcessCluster, restart: bool) -> None:
    node, pid = cluster.running_services()[WEB]
    target = next(other for other in cluster.nodes if other != node)
    cluster.operator.move(WEB, target, restart=restart, timeout=WAIT_S)
    assert cluster.running_services()[WEB][0] == target
    assert cluster.running_services()[WEB][1] != pid
    assert resources_of(cluster.read())[WEB].node == target


def test_python_example_of_the_readme_moves_a_service(cluster: ProcessCluster, tmp_path: Path) -> None:
    example = (ROOT / "README.md").read_text().partition("```python\n")[2].partition("```")[0]
    (tmp_path / "hacore-cluster").symlink_to(cluster.directory)
    environment = {**os.environ, "HOME": str(tmp_path)}
    assert subprocess.check_output(python_words(example), env=environment, cwd=ROOT, text=True) == "node3\n"
    assert cluster.status().services["proc:job"].running
    cluster.operator.remove("proc:job", stop=True)


def test_service_stops_by_command_and_starts_by_its_state(cluster: ProcessCluster) -> None:
    cluster.operator.stop(WEB, timeout=WAIT_S)
    assert WEB not in cluster.running_services()
    assert resources_of(cluster.read())[WEB].state == "stopped"
    cluster.wait_for("that to be settled", cluster.is_settled)
    cluster.operator.set(WEB, state="started")
    cluster.wait_for("it to run again", cluster.is_settled)
    assert WEB in cluster.running_services()


def test_service_that_cannot_start_is_retried_until_it_can(cluster: ProcessCluster) -> None:
    sid = "proc:broken"
    with expect_error(ErrorKind.FAILED, "/does/not/exist"):
        cluster.operator.add(sid, node="node2", command="/does/not/exist", max_restart=1)
    cluster.wait_for("a start on each node", lambda: bool(cluster.status().services[sid].failed_cycles))
    tried = [
        node
        for node in cluster.nodes
        for line in cluster.trace(node, "lrm")
        if line.get("event") == "service_starting" and line["about"]["sid"] == sid
    ]
    assert all(tried.count(node) >= 2 for node in cluster.nodes), "max_restart 1: two starts on each node"
    cluster.wait_for_warning(WarningCode.SERVICE_PROBLEM, sid, "/does/not/exist")
    assert cluster.operator.status().services[sid].failed_cycles
    fixed = cluster.make_service(sid, cluster.status().services[sid].node)
    cluster.configure({sid: fixed})
    cluster.wait_for("it to run", cluster.is_settled)
    cluster.operator.stop(sid)
    cluster.wait_for("it to be stopped", lambda: cluster.status().services[sid].state == "stopped")
    cluster.operator.remove(sid)
    cluster.wait_for("it to be forgotten", cluster.is_settled)


IMPATIENT_CHECK = ServiceOptions(health_start_period=1, health_retries=1)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (ServiceOptions(command="sleep 1; exit 3"), "exit code 3"),
        (ServiceOptions(command="exec sleep 600", health_command="echo ill; false") | IMPATIENT_CHECK, "ill"),
    ],
)
def test_add_fails_with_the_cause(cluster: ProcessCluster, options: ServiceOptions, cause: str) -> None:
    try:
        with expect_error(ErrorKind.FAILED, cause):
            cluster.operator.add("proc:bad", **options)
    finally:
        cluster.operator.remove("proc:bad", stop=True)


def test_maintenance_drains_a_node_and_returns_its_services(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    node = before[WEB][0]
    there = {sid for sid in before if before[sid][0] == node}
    cluster.operator.drain(node, timeout=WAIT_S)
    cluster.wait_for_failover(node)
    during = cluster.running_services()
    assert {sid for sid in before if before[sid] != during[sid]} == there
    cluster.wait_for("the node's watchdog to be closed", lambda: cluster.host_status()[node]["watchdog_s"] is None)
    assert lrm_of(cluster.read(), node).mode == "maintenance"
    cluster.operator.resume_node(node, timeout=WAIT_S)
    cluster.wait_for("the services to come back", cluster.is_settled)
    after = cluster.running_services()
    assert {sid for sid in after if after[sid][0] == node} == there


def test_disarmed_cluster_has_no_watchdog_and_its_services_run_on(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    busy = {node for node, _ in before.values()}
    assert all(cluster.host_status()[node]["watchdog_s"] for node in busy)
    cluster.operator.pause(timeout=WAIT_S)
    assert {machine["watchdog_s"] for machine in cluster.host_status().values()} == {None}
    assert {record.state for record in cluster.status().services.values()} == {"freeze"}
    assert cluster.running_services() == before
    cluster.operator.resume(timeout=WAIT_S)
    cluster.wait_for("the services to thaw", cluster.is_settled)
    assert cluster.running_services() == before
    assert all(cluster.host_status()[node]["watchdog_s"] for node in busy)


# ---------------------------------------------------------------------------------------------------- the local cluster


def test_stopped_cluster_leaves_no_process_and_can_be_started_again(cluster: ProcessCluster) -> None:
    downs = len(cluster.detector_events("down"))
    assert cluster.stop() == 0
    assert cluster.find_processes() == []
    assert cluster.running_services() == {}
    assert len(cluster.detector_events("down")) == downs + len(SERVICES), "they were stopped, not killed"
    assert len(cluster.hardware_events("node_off")) == len(cluster.nodes)
    cluster.settle()
    assert cluster.running_services().keys() == SERVICES.keys()


def test_second_cluster_in_a_directory_is_refused(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    second = run_captured(hacore_command(cluster.directory, "local", "up"), timeout=MAX_WAIT_S, cwd=ROOT)
    assert (second.returncode, second.stdout) == (1, "")
    (error,) = second.stderr.splitlines()
    assert f"{cluster.directory} (pid {cluster.up_processes[-1].pid})" in error
    assert cluster.running_services() == before
