"""``hacore node update`` on a cluster of real processes: its effects, refusals, and interrupted updates."""

import os
import shutil
import signal
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.api.store_access import update
from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.machine.processes import lock_holder_pid
from hacore.core.documents.document_keys import UPDATE
from hacore.core.documents.operator_documents import Update, update_of
from hacore.linux.own_process import own_command
from hacore.node.config.machine import CONFIG_NAME
from tests.support.cluster_operator import Operator, expect_error, quote
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import PATIENT_TIMING, ProcessCluster, hacore_command
from tests.support.plugins import write_metadata
from tests.support.processes import python_words, run_captured, run_process
from tests.support.repository import ROOT
from tests.system.runtime.running_clusters import (
    run_cluster,
    share_cluster,
)

TIMING = {**PATIENT_TIMING, "call_timeout_s": 1.0, "hardware_s": 4.0}
"""One test waits for the lifetime of a lock."""


shared_cluster = share_cluster(timing=TIMING)


def check_refusal(cluster: ProcessCluster, node: str, reason: str) -> None:
    with expect_error(ErrorKind.REFUSED, reason):
        cluster.operator.update_node(node, "false")


def operate_with(cluster: ProcessCluster, **options: Any) -> Operator:
    """Return an operator whose commands get these options of ``subprocess.run``."""
    return Operator(lambda words: run_captured(own_command(cluster.directory, *words), timeout=MAX_WAIT_S, **options))


def list_threads(pid: int) -> set[str]:
    return {thread.name for thread in Path(f"/proc/{pid}/task").iterdir()}


def test_command_runs_while_the_lrm_is_down_and_no_service_is_touched(cluster: ProcessCluster, tmp_path: Path) -> None:
    node = cluster.master().owner  # the master's node can be updated, too
    running, daemons, init = cluster.running_services(), cluster.daemon_pids(node), cluster.host_status()[node]["pid"]
    looked, threads = tmp_path / "looked", list_threads(init)
    look = f"sleep 1; for each in lrm crm; do flock -n {cluster.home(node)}/$each.lock echo $each is down || true; done"
    cluster.operator.update_node(node, "sh", "-c", f"{{ {look}; }} > {looked}")
    assert looked.read_text() == "lrm is down\n"
    assert cluster.running_services() == running
    assert cluster.is_settled()
    assert not set(cluster.daemon_pids(node)) & set(daemons), "all three daemons are new"
    assert cluster.host_status()[node]["pid"] == init
    assert list_threads(init) != threads, "their parent is the same process, and a new program: exec ends other threads"
    assert update_of(cluster.read()).node == ""


@pytest.mark.slow
def test_all_nodes_one_after_the_other(cluster: ProcessCluster, tmp_path: Path) -> None:
    running = cluster.running_services()
    listed = tmp_path / "listed"
    assert cluster.operator.update_all_nodes("sh", "-c", f"echo x >> {listed}").nodes == cluster.nodes
    assert listed.read_text() == "x\n" * 3
    assert cluster.running_services() == running


def test_rolling_update_stops_at_the_first_failure(cluster: ProcessCluster, tmp_path: Path) -> None:
    there = f"sh -c 'echo {{node}} >> {tmp_path}/asked; test {{node}} != node2'"
    with expect_error(ErrorKind.INCOMPLETE, quote("stopped at ") + "node2"):
        cluster.operator.update_all_nodes("true", via=there)
    assert (tmp_path / "asked").read_text() == "node1\nnode2\n"


@pytest.mark.slow
def test_failed_command_is_reported_after_the_node_is_restored(cluster: ProcessCluster) -> None:
    running = cluster.running_services()
    with expect_error(ErrorKind.INCOMPLETE, quote("back to its previous state, but the command exited with ") + "7"):
        cluster.operator.update_node("node2", "sh", "-c", "exit 7")
    assert cluster.running_services() == running


@pytest.mark.slow
def test_node_whose_drain_cannot_end_is_updated(cluster: ProcessCluster) -> None:
    cluster.operator.add("proc:pinned", command="exec sleep 600", only_on="node1")
    with expect_error(ErrorKind.FAILED, "proc:pinned"):
        cluster.operator.drain("node1")
    cluster.operator.update_node("node1", "true")
    cluster.operator.resume_node("node1")
    cluster.operator.remove("proc:pinned", stop=True)


def test_broken_version_never_replaces_a_running_one(cluster: ProcessCluster, tmp_path: Path) -> None:
    """Not even if the working directory has another version, which works, as a newer checkout does."""
    (tmp_path / "hacore").mkdir()
    for module in ("__init__.py", "__main__.py"):
        (tmp_path / "hacore" / module).touch()
    running, kept = cluster.running_services(), [cluster.daemon_pid("node3", daemon) for daemon in ("watchdog", "crm")]
    broken = cluster.directory / CONFIG_NAME
    operator = operate_with(cluster, cwd=tmp_path)
    try:
        with expect_error(ErrorKind.INCOMPLETE, quote("does not run (") + "hacore: ", quote("unknown key ") + "nod"):
            operator.update_node("node3", "sh", "-c", f"echo 'nod = 1' > {broken}")
    finally:
        broken.unlink(missing_ok=True)
    cluster.wait_for("the LRM to come back once it can", cluster.is_settled)
    assert [cluster.daemon_pid("node3", daemon) for daemon in ("watchdog", "crm")] == kept
    assert cluster.running_services() == running


@pytest.mark.slow
def test_update_that_breaks_a_plug_in_is_incomplete(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_metadata(tmp_path / "site", "disk", '[project.entry-points."hacore.services"]\ndisk = "hacore_disk:Plugin"')
    module = tmp_path / "site/hacore_disk.py"
    module.write_text("from hacore.services.proc import ProcessDriver as Plugin")
    monkeypatch.setenv("PYTHONPATH", str(module.parent))
    with run_cluster(tmp_path, timing=TIMING) as cluster:
        running = cluster.running_services()
        with expect_error(ErrorKind.INCOMPLETE, quote("the daemons have restarted, but "), "'disk'"):
            cluster.operator.update_node("node3", "rm", str(module))
        assert cluster.running_services() == running


def test_installed_version_is_checked_even_if_another_one_updates_the_node(
    cluster: ProcessCluster, tmp_path: Path
) -> None:
    """As when the virtual environment of a checkout is active. That version does not run after the update."""
    shutil.copytree(ROOT / "hacore", tmp_path / "hacore")
    operator = operate_with(cluster, env={**os.environ, "PYTHONPATH": str(tmp_path)})
    operator.update_node("node3", "rm", str(tmp_path / "hacore" / "__main__.py"))
    assert cluster.is_settled()


def test_lrm_restarts_after_a_killed_update(cluster: ProcessCluster, tmp_path: Path) -> None:
    running, lrm = cluster.running_services(), cluster.daemon_pid("node1", "lrm")
    here = tmp_path / "here"
    command = hacore_command(
        cluster.directory, "node", "update", "node1", "--", "sh", "-c", f"touch {here}; exec sleep 300"
    )
    updating = subprocess.Popen(command, cwd=ROOT)
    try:
        cluster.wait_for("the command to run", here.exists)
        cluster.wait_for("the LRM to be gone", lambda: not cluster.daemon_pids("node1", "lrm"))
        time.sleep(1.0)  # long enough for the node to have started another
        assert cluster.daemon_pids("node1", "lrm") == []
        check_refusal(cluster, "node2", "node1" + quote(" is being updated"))
        (child,) = (int(pid) for pid in Path(f"/proc/{updating.pid}/task/{updating.pid}/children").read_text().split())
    finally:
        updating.kill()
        updating.wait(MAX_WAIT_S)
    cluster.wait_for("the LRM to come back", cluster.is_settled)
    os.kill(child, signal.SIGKILL)  # the command has outlived the update
    assert cluster.daemon_pid("node1", "lrm") != lrm
    assert cluster.running_services() == running
    check_refusal(cluster, "node1", "`hacore node update node1 --clear`")
    cluster.operator.clear_update("node1")
    with expect_error(ErrorKind.NOT_FOUND):
        cluster.operator.clear_update("node1")
    cluster.operator.update_node("node1", "true")


def test_refusal_names_the_reason(cluster: ProcessCluster) -> None:
    before = {node: cluster.daemon_pids(node) for node in cluster.nodes}
    check_refusal(cluster, "node9", "`systemctl status hacore`")
    update(cluster.store, UPDATE, lambda _: Update("node3"))
    check_refusal(cluster, "node1", "`hacore node update node3 --clear`")
    cluster.operator.clear_update("node3")
    assert {node: cluster.daemon_pids(node) for node in cluster.nodes} == before


def test_update_without_a_live_master_is_refused(cluster: ProcessCluster) -> None:
    running = cluster.running_services()
    crms = [cluster.daemon_pid(node, "crm") for node in cluster.nodes]
    for pid in crms:
        cluster.pause(pid)
    try:
        check_refusal(cluster, "node1", quote("was in charge, and has stopped responding"))
    finally:
        for pid in crms:
            cluster.resume(pid)
    assert cluster.running_services() == running


def test_lock_holder_pid(tmp_path: Path) -> None:
    path = tmp_path / "a.lock"
    assert lock_holder_pid(path) is None
    imports = "import sys, pathlib, time; from hacore.linux.file_locks import ProcessLock"
    hold = f"{imports}; lock = ProcessLock(pathlib.Path(sys.argv[1]));"
    with run_process(*python_words(f"{hold} print(flush=True); time.sleep(99)", path), cwd=ROOT) as process:
        assert lock_holder_pid(path) == process.pid
    assert lock_holder_pid(path) is None
