"""A cluster of real processes under operator commands and failures of services."""

import os
import re
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.documents.schema import lrm_of, resources_of
from hacore.node.config.directory import read_members, read_settings
from hacore_lab.local.demo import SERVICES, TIMING
from hacore_lab.local.sqlite import SqliteStore, store_path
from tests.support.clusters.process_cluster import PATIENT_TIMING, ROOT, ProcessCluster, run_hacore
from tests.support.needs import needs, needs_priority
from tests.support.processes import python_words
from tests.system.runtime.running_clusters import (
    WAIT,
    run_cluster,
    share_cluster,
)

WEB = "proc:web"
DUMMY, AGENT = "ocf:dummy", Path("/usr/lib/ocf/resource.d/heartbeat/Dummy")
ON_NODE2 = "--node=node2", "--set=agent=heartbeat:Dummy"


shared_cluster = share_cluster()


# ------------------------------------------------------------------------------------------------------- failures


def check_restart_in_place(cluster: ProcessCluster, before: dict[str, tuple[str, int]]) -> None:
    """Check that WEB, and no other service, has a new process, on the same node."""
    after = cluster.running_services()
    assert after[WEB][0] == before[WEB][0]
    assert {sid for sid in before | after if before.get(sid) != after.get(sid)} == {WEB}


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
        cluster.run_ok("add", "proc:plain", "--command", f"echo $$ > {tmp_path}/pid; exec sleep 300")
        status = Path(f"/proc/{int((tmp_path / 'pid').read_text())}/status").read_text()
    masks = re.findall(r"Sig(?:Blk|Ign):\s(\w+)", status)
    assert [int(mask, 16) & 0x7FFFFFFF for mask in masks] == [0, 0]  # above are the signals of the C library


def test_service_is_restarted_by_command(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    cluster.run_ok("restart", WEB, WAIT)
    check_restart_in_place(cluster, before)
    cluster.wait_for("everything to settle", cluster.is_settled)


def test_change_waits_for_a_restart(cluster: ProcessCluster) -> None:
    def environment() -> bytes:
        return Path(f"/proc/{cluster.running_services()[WEB][1]}/environ").read_bytes()

    cluster.run_ok("set", WEB, "--set", "environment.COLOUR=green")
    node = cluster.running_services()[WEB][0]
    cluster.restart_lrm(node)
    cluster.wait_for("its services to be unfrozen", cluster.is_settled)
    cluster.wait_for("the status to show it", lambda: shows_pending_restart(cluster))
    assert b"COLOUR=green" not in environment()
    cluster.run_ok("set", WEB, "--set", "environment.COLOUR=blue", "--restart", "now")
    cluster.wait_for("the restart", lambda: not shows_pending_restart(cluster) and cluster.is_settled())
    assert b"COLOUR=blue" in environment()
    cluster.run_ok("set", WEB, "--set", "environment.COLOUR=", "--restart", "now")
    cluster.wait_for("the restart", lambda: not shows_pending_restart(cluster) and cluster.is_settled())


def test_change_waits_for_a_restart_after_a_service_was_left_running(cluster: ProcessCluster) -> None:
    sid = "proc:left"
    cluster.run_ok("add", sid, "--node", "node1", "--command", "exec sleep 600")
    cluster.run_ok("remove", sid, "--leave-running")
    wait_for_removal(cluster, sid)
    cluster.run_ok("add", sid, "--node", "node1", "--command", "exec sleep 601", WAIT)
    cluster.wait_for("the status to show it", lambda: shows_pending_restart(cluster))
    cluster.run_ok("restart", sid, WAIT)
    assert not shows_pending_restart(cluster)
    cluster.run_ok("remove", sid, "--stop")


@pytest.mark.slow
def test_companion_of_a_group_is_stopped_and_started_on_its_own(cluster: ProcessCluster, tmp_path: Path) -> None:
    """The advice in docs/reference/service-types.md, for a part that an operator must be able to stop."""

    def run(*command: str) -> None:
        cluster.run_ok(*command, WAIT)

    def count_starts() -> list[int]:
        return [len((tmp_path / name).read_text().split()) for name in ("sql", "extra")]

    command = "echo $$ >> {}; exec sleep 600".format
    run("add", "group:shop", "--node=node1", "--members=proc:sql", f"--set=sql.command={command(tmp_path / 'sql')}")
    run("add", "proc:extra", "--node=node1", "--command", command(tmp_path / "extra"))
    cluster.run_ok("cluster", "rule", "with-shop", "proc:extra", "group:shop", "--together")
    cluster.run_ok("cluster", "rule", "needs-shop", "proc:extra", "--requires", "group:shop")
    run("start", "group:shop")
    run("start", "proc:extra")
    [database_starts, extra_starts] = count_starts()

    run("restart", "proc:extra")
    run("stop", "proc:extra")
    assert count_starts() == [database_starts, extra_starts + 1]
    run("move", "group:shop", "node2")
    assert count_starts() == [database_starts + 1, extra_starts + 1]
    run("start", "proc:extra")
    assert count_starts() == [database_starts + 1, extra_starts + 2]
    for sid in ("proc:extra", "group:shop"):
        assert cluster.status().services[sid].node == "node2"
        cluster.run_ok("remove", sid, "--stop")


def test_start_order_and_failed_member_are_explained(cluster: ProcessCluster, tmp_path: Path) -> None:
    settings = [f"--set={name}.command=echo I am {name}; echo $$ > {tmp_path / name}; exec sleep 600" for name in "abc"]
    cluster.run_ok("add", "proc:absent", "--command", "true", "--state", "stopped", "--no-wait")
    members = ("--members", "proc:a,proc:b,proc:c", *settings)
    cluster.run_ok("add", "group:g", "--node", "node1", *members, "--state", "stopped", "--no-wait")
    cluster.run_ok("cluster", "rule", "late", "group:g", "--after", "proc:absent", "--strict")
    cluster.run_ok("start", "group:g", "--no-wait")
    cluster.wait_for_output("after proc:absent", "why", "group:g")
    assert "cannot start before proc:absent, which is stopped" in cluster.run_hacore("start", "group:g").stderr
    cluster.run_ok("cluster", "rule", "late", "--remove")
    cluster.run_ok("start", "group:g", WAIT)

    os.kill(int((tmp_path / "b").read_text()), signal.SIGKILL)
    cluster.wait_for_output("Unexpected exits so far: 1", "why", "group:g")
    cluster.wait_for_output("proc:b of group:g", "history")
    assert cluster.ask("history").count("proc:b of group:g failed on node1") == 1
    assert "member of group:g" in cluster.run_hacore("why", "proc:b").stderr
    output = cluster.ask("logs", "group:g")
    assert [output.count(f"I am {name}") for name in "abc"] == [1, 2, 2]
    cluster.run_ok("remove", "group:g", "--stop")
    cluster.run_ok("remove", "proc:absent")


@pytest.mark.slow
def test_dependent_on_another_node_stops_first_and_restarts(cluster: ProcessCluster, tmp_path: Path) -> None:
    log = tmp_path / "log"

    def await_starts(count: int) -> None:
        cluster.wait_for("the dependent's start", lambda: log.read_text().count("+client") == count)

    for name, node in {"server": "node1", "client": "node2"}.items():
        command = f"trap 'echo -{name} >> {log}; exit' TERM; echo $$ > {tmp_path / name}; echo +{name} >> {log}"
        rule = ("--requires", "proc:server") if name == "client" else ()
        cluster.run_ok("add", f"proc:{name}", "--node", node, "--command", f"{command}; sleep 600 & wait", WAIT, *rule)
    await_starts(1)
    cluster.run_ok("restart", "proc:server", WAIT)
    await_starts(2)
    assert log.read_text().split()[2:] == ["-client", "-server", "+server", "+client"]
    os.kill(int((tmp_path / "server").read_text()), signal.SIGKILL)
    await_starts(3)
    cluster.wait_for_output("restarts with proc:server", "history")
    for sid in ("proc:client", "proc:server"):
        cluster.run_ok("remove", sid, "--stop")


def shows_pending_restart(cluster: ProcessCluster) -> bool:
    text = cluster.ask("status")
    return "wait for a restart" in text or "restart requested" in text


def test_service_left_running_is_not_added_elsewhere(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, pids = "proc:left", tmp_path / "pids"
    command = f"echo $$ >> {pids}; exec sleep 600"
    cluster.run_ok("add", sid, "--node", "node1", "--command", command)
    cluster.wait_for_start(sid)
    cluster.run_ok("remove", sid, "--leave-running")
    wait_for_removal(cluster, sid)
    refused = cluster.run_hacore("add", sid, "--node", "node2", "--command", command)
    assert refused.returncode == 1
    assert f"{sid} already runs on node1" in refused.stderr
    assert sid not in resources_of(cluster.read())
    (pid,) = map(int, pids.read_text().split())
    os.kill(pid, signal.SIGTERM)
    wait_for_removal(cluster, sid)
    cluster.run_ok("add", sid, "--node", "node2", "--command", command)
    cluster.wait_for_start(sid)
    cluster.run_ok("remove", sid, "--stop")


@needs(str(AGENT))
def test_status_shows_why_a_service_stays_new(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, secret = "ocf:unchecked", tmp_path / "secret"
    settings = f"--set=parameters.state={tmp_path}/state", f"--set=parameters.fake.file={secret}"
    cluster.run_hacore("add", sid, *ON_NODE2, *settings, "--no-wait")
    # The error of its own node comes first, once that has reported.
    reason = re.compile(f"may run on node1, node3.* the check of {sid} fails on node2: cannot read the secret")
    cluster.wait_for("the reason", lambda: reason.search(" ".join(cluster.ask("status").split())))
    cluster.run_ok("remove", sid, "--leave-running")


@needs(str(AGENT))
def test_service_is_not_changed_to_one_that_runs_elsewhere(cluster: ProcessCluster, tmp_path: Path) -> None:
    sid, old, taken = "ocf:changed", tmp_path / "old", tmp_path / "taken"
    cluster.run_ok("add", sid, *ON_NODE2, f"--set=parameters.state={old}")
    cluster.wait_for_start(sid)
    before = resources_of(cluster.read())[sid]
    taken.touch()  # the nodes share their files, so the agent finds this instance on each of them
    refused = cluster.run_hacore("set", sid, "--set", f"parameters.state={taken}", "--restart", "now")
    assert refused.returncode == 1
    assert "already runs on node1, node3" in refused.stderr
    assert resources_of(cluster.read())[sid] == before
    cluster.run_ok("remove", sid, "--stop")
    assert taken.exists()


@needs(str(AGENT))
def test_changed_parameter_leaves_no_old_instance(cluster: ProcessCluster, tmp_path: Path) -> None:
    old, new, newest = (tmp_path / name for name in ("old", "new", "newest"))
    cluster.run_ok("add", DUMMY, *ON_NODE2, f"--set=parameters.state={old}")
    cluster.wait_for("the agent's service to be started", lambda: old.exists() and cluster.is_running(DUMMY))
    cluster.run_ok("set", DUMMY, "--set", f"parameters.state={new}", "--restart", "now", "--no-wait")
    cluster.wait_for("the restart", new.exists)
    assert not old.exists()
    cluster.wait_for_start(DUMMY)
    cluster.run_ok("set", DUMMY, "--set", f"parameters.state={newest}")
    cluster.run_ok("remove", DUMMY, "--stop")
    assert not new.exists()
    assert not newest.exists()


@needs(str(AGENT))
def test_ocf_service_is_restarted_after_it_was_killed(cluster: ProcessCluster, tmp_path: Path) -> None:
    state = tmp_path / "state"
    cluster.run_ok("add", DUMMY, *ON_NODE2, f"--set=parameters.state={state}")
    try:
        cluster.wait_for("the agent's service to be started", state.exists)
        for _ in range(2):
            state.unlink()
            cluster.wait_for("its loss to be noticed within seconds", state.exists, PATIENT_TIMING["monitor_s"] + 10)
    finally:
        cluster.run_ok("remove", DUMMY, "--stop")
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


@pytest.mark.parametrize("options", [(), ("--restart",)])
def test_service_moves_by_command(cluster: ProcessCluster, options: tuple[str, ...]) -> None:
    node, pid = cluster.running_services()[WEB]
    target = next(other for other in cluster.nodes if other != node)
    cluster.run_ok("move", WEB, target, *options, WAIT)
    assert cluster.running_services()[WEB][0] == target
    assert cluster.running_services()[WEB][1] != pid
    assert resources_of(cluster.read())[WEB].node == target


def test_python_example_of_the_readme_moves_a_service(cluster: ProcessCluster, tmp_path: Path) -> None:
    example = (ROOT / "README.md").read_text().partition("```python\n")[2].partition("```")[0]
    (tmp_path / "hacore-cluster").symlink_to(cluster.directory)
    environment = {**os.environ, "HOME": str(tmp_path)}
    assert subprocess.check_output(python_words(example), env=environment, cwd=ROOT, text=True) == "node3\n"
    assert cluster.status().services["proc:job"].running
    cluster.run_ok("remove", "proc:job", "--stop")


def test_service_stops_by_command_and_starts_by_its_state(cluster: ProcessCluster) -> None:
    cluster.run_ok("stop", WEB, WAIT)
    assert WEB not in cluster.running_services()
    assert resources_of(cluster.read())[WEB].state == "stopped"
    cluster.wait_for("that to be settled", cluster.is_settled)
    cluster.run_ok("set", WEB, "--state", "started")
    cluster.wait_for("it to run again", cluster.is_settled)
    assert WEB in cluster.running_services()


def test_service_that_cannot_start_is_retried_until_it_can(cluster: ProcessCluster) -> None:
    sid = "proc:broken"
    added = cluster.run_hacore("add", sid, "--node", "node2", "--command", "/does/not/exist", "--max-restart", "1")
    assert (added.returncode, added.stdout, "/does/not/exist" in added.stderr) == (1, "", True)
    cluster.wait_for("a start on each node", lambda: bool(cluster.status().services[sid].failed_cycles))
    tried = [
        node
        for node in cluster.nodes
        for line in cluster.trace(node, "lrm")
        if line.get("event") == "service_starting" and line["about"]["sid"] == sid
    ]
    assert all(tried.count(node) >= 2 for node in cluster.nodes), "max_restart 1: two starts on each node"
    words = (f"{sid} could not be started on any node", "/does/not/exist")
    cluster.wait_for(
        "the reason, once the next node has tried",
        lambda: all(word in cluster.ask("status") for word in words),
    )
    fixed = cluster.make_service(sid, cluster.status().services[sid].node)
    cluster.configure({sid: fixed})
    cluster.wait_for("it to run", cluster.is_settled)
    cluster.run_ok("stop", sid)
    cluster.wait_for("it to be stopped", lambda: cluster.status().services[sid].state == "stopped")
    cluster.run_ok("remove", sid)
    cluster.wait_for("it to be forgotten", cluster.is_settled)


IMPATIENT_CHECK = "--health-start-period", "1s", "--health-retries", "1"


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (("--command", "sleep 1; exit 3"), "exit code 3"),
        (("--command", "exec sleep 600", "--health-command", "echo ill; false", *IMPATIENT_CHECK), "ill"),
    ],
)
def test_add_fails_with_the_cause(cluster: ProcessCluster, options: tuple[str, ...], cause: str) -> None:
    added = cluster.run_hacore("add", "proc:bad", *options)
    cluster.run_ok("remove", "proc:bad", "--stop")
    assert (added.returncode, added.stdout, cause in added.stderr) == (1, "", True), added.stderr


def test_maintenance_drains_a_node_and_returns_its_services(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    node = before[WEB][0]
    there = {sid for sid in before if before[sid][0] == node}
    cluster.run_ok("node", "drain", node, WAIT)
    cluster.wait_for_failover(node)
    during = cluster.running_services()
    assert {sid for sid in before if before[sid] != during[sid]} == there
    cluster.wait_for("the node's watchdog to be closed", lambda: cluster.host_status()[node]["watchdog_s"] is None)
    assert lrm_of(cluster.read(), node).mode == "maintenance"
    cluster.run_ok("node", "resume", node, WAIT)
    cluster.wait_for("the services to come back", cluster.is_settled)
    after = cluster.running_services()
    assert {sid for sid in after if after[sid][0] == node} == there


def test_disarmed_cluster_has_no_watchdog_and_its_services_run_on(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    busy = {node for node, _ in before.values()}
    assert all(cluster.host_status()[node]["watchdog_s"] for node in busy)
    cluster.run_ok("cluster", "pause", WAIT)
    assert {machine["watchdog_s"] for machine in cluster.host_status().values()} == {None}
    assert {record.state for record in cluster.status().services.values()} == {"freeze"}
    assert cluster.running_services() == before
    cluster.run_ok("cluster", "resume", WAIT)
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
    message = f"hacore: a local cluster already runs in {cluster.directory} (pid {cluster.up_processes[-1].pid})\n"
    check_refusal(cluster.run_hacore("local", "up"), message)
    assert cluster.running_services() == before


# --------------------------------------------------------------------------------------------- what it refuses


def check_refusal(answer: subprocess.CompletedProcess[str], *words: str) -> None:
    """Check that the error is one line that contains all of these words."""
    assert answer.returncode == 1, answer
    assert answer.stdout == ""
    assert answer.stderr.startswith("hacore: ")
    assert answer.stderr.count("\n") == 1
    assert [term for term in words if term not in answer.stderr] == []


def test_node_without_a_store_is_refused(tmp_path: Path) -> None:
    check_refusal(run_hacore(tmp_path / "none", "daemon", "node", "node1"), "no store at", str(tmp_path / "none"))
    assert not (tmp_path / "none").exists()


@pytest.mark.parametrize("words", [("local", "up"), ("daemon", "node", "node1")])
@pytest.mark.parametrize("content", [b"", b"not a database, though long enough to be taken for one" * 100])
def test_invalid_store_is_refused(tmp_path: Path, words: tuple[str, ...], content: bytes) -> None:
    store_path(tmp_path).write_bytes(content)
    check_refusal(run_hacore(tmp_path, *words), str(store_path(tmp_path)), "is not a hacore store")
    assert store_path(tmp_path).read_bytes() == content
    assert not (tmp_path / "nodes").exists()


@pytest.mark.parametrize("words", [("local", "up"), ("daemon", "node", "node1")])
def test_damaged_store_is_refused(tmp_path: Path, words: tuple[str, ...]) -> None:
    path = store_path(tmp_path)
    SqliteStore.create(path)
    store = SqliteStore(path, 1.0)
    for number in range(300):
        store.transact({}, {f"key/{number}": "x" * 500})
    store.close()
    whole = path.read_bytes()
    path.write_bytes(whole[: len(whole) // 2])
    check_refusal(run_hacore(tmp_path, *words), str(path), "is damaged")


def test_directory_that_cannot_be_created_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    check_refusal(run_hacore(tmp_path / "file", "local", "up"), str(tmp_path / "file"))


def test_node_that_is_not_a_member_is_refused(cluster: ProcessCluster) -> None:
    check_refusal(
        cluster.run_hacore("daemon", "node", "node9"), "node9 is not a node of this cluster; its nodes: node1, node2"
    )


def test_incomplete_cluster_is_completed(tmp_path: Path) -> None:
    """``hacore cluster create`` was killed after creating the store, before writing its documents."""
    SqliteStore.create(store_path(tmp_path))
    create(tmp_path, ["node1", "node2"], TIMING)
    create(tmp_path, ["node3"], {})
    assert read_members(tmp_path) == ["node1", "node2"]
    assert read_settings(tmp_path).timing == TIMING


def test_unsafe_timing_is_refused(tmp_path: Path) -> None:
    check_refusal(run_hacore(tmp_path / "new", "local", "up", "--set", "lock_ttl_s=1"), "unsafe", "lock_ttl_s")
    assert not (tmp_path / "new").exists()
