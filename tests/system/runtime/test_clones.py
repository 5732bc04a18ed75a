"""A clone of a node of real processes: a copy of the node's state, with access to the same store."""

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.machine.processes import lock_holder_pid
from hacore.core.findings.codes import WarningCode
from hacore_lab.local.demo import TIMING
from hacore_lab.local.sqlite import store_path
from tests.support.cluster_operator import expect_error, quote
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import ProcessCluster, hacore_command, kill_processes, operate
from tests.support.repository import ROOT
from tests.system.runtime.running_clusters import (
    count_events,
    run_cluster,
)

IS_RUNNING = quote("another machine is running as ") + "node1"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with run_cluster(
        tmp_path, timing={**TIMING, "call_timeout_s": 1.0, "hardware_s": 2.0, "offline_s": 6.0}
    ) as cluster:
        yield cluster


@pytest.fixture
def clone(cluster: ProcessCluster, tmp_path: Path) -> Iterator[Path]:
    directory = tmp_path / "clone"
    kernel_objects = shutil.ignore_patterns("*.sock", "*.group")
    shutil.copytree(cluster.home("node1"), directory / "nodes/node1", ignore=kernel_objects)
    store_path(directory).symlink_to(store_path(cluster.directory))
    (directory / "hacore.toml").write_text('node = "node1"')
    yield directory
    kill_processes(directory)


def check_refused(cluster: ProcessCluster, clone: Path) -> None:
    trace = clone / "nodes/node1/trace/crm.jsonl"
    copied = trace.stat().st_size
    with subprocess.Popen(hacore_command(clone, "daemon", "node"), stderr=subprocess.PIPE, text=True, cwd=ROOT) as node:
        try:
            cluster.wait_for("the clone", lambda: node.poll() is not None or trace.stat().st_size > copied)
        finally:
            node.kill()
        assert trace.stat().st_size == copied, "the daemons of the clone have started"
        assert IS_RUNNING in node.communicate()[1]
        assert node.returncode == 1


def silence_while_frozen(cluster: ProcessCluster) -> list[int]:
    """Leave node1 as in the middle of a reload: its services run, without lock or heartbeats."""
    cluster.operator.pause(timeout=60)
    daemons = [cluster.daemon_pid("node1", kind) for kind in ("crm", "lrm")]
    for pid in daemons:
        cluster.pause(pid)
    return daemons


def test_clone_is_refused_and_reported(cluster: ProcessCluster, clone: Path) -> None:
    check_refused(cluster, clone)
    silence_while_frozen(cluster)
    check_refused(cluster, clone)
    cluster.set_power("node1", "off")
    check_refused(cluster, clone)
    cluster.set_power("node1", "on")
    cluster.operator.resume(no_wait=True)
    cluster.settle()
    assert list(cluster.operator.warnings(WarningCode.MACHINE_REFUSED)) == ["node1"]
    assert cluster.operator.metrics()['hacore_refused_machines{node="node1"}'] == 1
    findings = operate(clone).doctor()
    assert [finding.level for finding in findings if finding.code is WarningCode.NODE_NOT_REGISTERED] == ["fail"]


def test_repeated_requests_for_a_restart_do_not_kill_the_lrm(cluster: ProcessCluster) -> None:
    """The daemons of a replaced machine repeat this request in every round."""
    main, crm = lock_holder_pid(cluster.home("node1") / "node.lock"), cluster.daemon_pid("node1", "crm")
    assert main
    until_s = time.monotonic() + MAX_WAIT_S
    while lock_holder_pid(cluster.home("node1") / "crm.lock") == crm:
        assert time.monotonic() < until_s, cluster.format_timeline()
        os.kill(main, signal.SIGUSR2)
        time.sleep(0.001)
    cluster.settle()


@pytest.mark.slow
def test_machine_that_was_wrongly_replaced_writes_nothing_and_ends(cluster: ProcessCluster, clone: Path) -> None:
    with expect_error(ErrorKind.REFUSED, IS_RUNNING):
        operate(clone).add_node("node1", replace=True)
    daemons = silence_while_frozen(cluster)
    assert operate(clone).add_node("node1", replace=True).changed
    heartbeat = cluster.read()["heartbeat/node1"]
    for pid in daemons:
        cluster.resume(pid)
    cluster.wait_for("the refusal", lambda: cluster.read()["refused/node1"].value)
    assert cluster.read()["heartbeat/node1"] == heartbeat


@pytest.mark.slow
def test_replaced_machine_cannot_extend_its_lease(cluster: ProcessCluster) -> None:
    registered = cluster.read()["machine/node1"].value
    cluster.store.transact({}, {"machine/node1": {**registered, "instance": "other", "directory": "other"}})
    cluster.wait_for("the refusal", lambda: cluster.read()["refused/node1"].value)
    assert count_events(cluster, "node1", "reset_needed")
