"""A cluster of real processes with its documents in a fake pmxcfs."""

import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.node.config.directory import read_settings, timing_of
from hacore_lab.local.emulated_cluster import NODE_VARIABLE
from hacore_lab.trace_check.checker import check
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import (
    ProcessCluster,
    find_processes,
    hacore_command,
    kill_processes,
    operate,
)
from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import pmxcfs_cluster
from tests.support.repository import ROOT
from tests.support.waiting import wait_for


@pytest.mark.slow
@needs_fuse
def test_service_is_started_relocated_and_recovered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directory = tmp_path / "cluster"
    operator = operate(directory)

    def until(what: str, condition: Callable[[ClusterStatus], bool]) -> None:
        def is_shown() -> bool:
            status = operator.try_status()
            return status is not None and condition(status)

        wait_for(what, is_shown, 2 * MAX_WAIT_S, interval_s=0.5, describe=lambda: str(operator.try_status()))

    def until_running(node: str) -> None:
        def is_running(status: ClusterStatus) -> bool:
            return (status.service_states["proc:a"], status.services["proc:a"].node) == (ServiceState.RUNNING, node)

        until(f"the start on {node}", is_running)

    with pmxcfs_cluster(tmp_path) as pmxcfs:
        pmxcfs.set_environment(monkeypatch.setenv)
        pmxcfs.configure_store(directory)
        up = ("local", "up", "--boot", "600", "--set", "round_s=2", "--set", "hardware_s=1", "--set", "offline_s=8")
        site = subprocess.Popen(hacore_command(directory, *up, "--set", "election_s=0"), cwd=ROOT)
        try:
            until("all nodes", lambda status: list(status.node_states.values()) == [NodeState.ONLINE] * 3)
            operator.add("proc:a", node="node2", command="exec sleep 1000")
            until_running("node2")
            operator.move("proc:a", "node3", timeout=60)
            operator.set_power("node3", "off")
            until_running("node1")
            site.terminate()
            assert site.wait(MAX_WAIT_S) == 0
            assert find_processes(directory) == []
            assert [str(problem) for problem in check([directory]).problems] == []
        finally:
            site.kill()
            site.wait()
            kill_processes(directory)


OWN_MOUNT_SCRIPT = f"""
import os
from hacore.proxmox import pmxcfs
spawn, node = pmxcfs._spawn, "/pve" + os.environ.get("{NODE_VARIABLE}", "1")[-1]
pmxcfs._spawn = lambda mode, path, *pipes: spawn(mode, str(path).replace("/pve1", node), *pipes)
"""
"""Gives each node of a local cluster its own pmxcfs, although they share one hacore.toml."""


@pytest.mark.slow
@pytest.mark.timeout(400)
@needs_fuse
@pytest.mark.parametrize("end", ["stop", "cut"])
def test_no_service_runs_twice_after_pmxcfs_ran_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str
) -> None:
    (tmp_path / "sitecustomize.py").write_text(OWN_MOUNT_SCRIPT)
    with pmxcfs_cluster(tmp_path) as pmxcfs:
        pmxcfs.set_environment(monkeypatch.setenv)
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
        pmxcfs.configure_store(tmp_path / "cluster")
        timing = {"round_s": 2, "hardware_s": 1, "offline_s": 8, "election_s": 0, "isolation_s": 10}
        with closing(ProcessCluster(tmp_path, timing=timing)) as cluster:
            cluster.settle()
            before = cluster.running_services()
            failover_s = timing_of(read_settings(cluster.directory)).failover_with_master_s
            pmxcfs.stop("pve1", "pve2")
            time.sleep(1.5 * failover_s)
            meanwhile = cluster.running_services()
            if end == "cut":
                pmxcfs.control(cut="pve3")
            else:
                pmxcfs.stop("pve3")
            pmxcfs.start("pve1", "pve2")

            def has_left_node3() -> bool:
                return sum(node != "node3" for node, _ in cluster.running_services().values()) == len(before)

            cluster.wait_for("the failover", lambda: has_left_node3() or cluster.detector_events("overlap"), 200)
            assert cluster.detector_events("overlap") == []
            assert meanwhile == before
