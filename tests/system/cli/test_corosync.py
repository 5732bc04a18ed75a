"""Commands derive and check the timing of a cluster on pmxcfs with the timeouts of a real corosync."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hacore.node.config.directory import read_members, read_settings
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.runtime.supervisor import NodeSupervisor
from hacore.proxmox.backend import THREE_NODE_TIMEOUTS, PmxcfsBackend, read_timeouts
from tests.support.needs import SEARCH_PATH, needs, needs_fuse
from tests.support.pmxcfs.corosync_config import format_corosync_config
from tests.support.pmxcfs.pmxcfs_cluster import PmxcfsCluster, pmxcfs_cluster
from tests.support.processes import try_command
from tests.support.waiting import wait_until
from tests.unit.admin.cli.fake_cluster import run_hacore

pytestmark = [needs("corosync", "ip"), needs_fuse]

START_SCRIPT = """
for directory in /run /dev/shm; do mount -t tmpfs tmpfs $directory; done
ip link set lo up
ip address add 192.0.2.1/32 dev lo
exec corosync -f -c "$0"
"""


@pytest.fixture
def pmxcfs(tmp_path: Path) -> Iterator[PmxcfsCluster]:
    with pmxcfs_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pmxcfs: PmxcfsCluster) -> Path:
    """The directory of the node pve1, which is also in PATH."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{SEARCH_PATH}")
    pmxcfs.set_environment(monkeypatch.setenv)
    store = f'[store]\nengine = "pmxcfs"\npath = "{pmxcfs.path("pve1")}"\n'
    (tmp_path / CONFIG_NAME).write_text(f'node = "pve1"\n{store}')
    return tmp_path


@contextmanager
def run_corosync(directory: Path, nodes: int) -> Iterator[None]:
    """Run one corosync of a cluster in namespaces, and let corosync-cmapctl enter them."""
    config, tool = directory / "corosync.conf", directory / "corosync-cmapctl"
    config.write_text(format_corosync_config([f"192.0.2.{number + 1}" for number in range(nodes)]))
    with subprocess.Popen(["unshare", "--net", "--mount", "sh", "-ec", START_SCRIPT, config]) as corosync:
        try:
            real = shutil.which(tool.name, path=SEARCH_PATH)
            enter = f"env -u LD_LIBRARY_PATH nsenter --target {corosync.pid} --net --mount"
            tool.write_text(f'#!/bin/sh\nexec {enter} {real} "$@"\n')
            tool.chmod(0o755)
            wait_until(lambda: try_command(tool).returncode == 0)
            yield
        finally:
            corosync.kill()


def test_timing_is_derived_or_refused(directory: Path) -> None:
    with run_corosync(directory, nodes=20):
        refused = run_hacore(directory, "cluster create --node pve1 --set watchdog_s=34")
        assert refused.exit_code == 1
        assert "(token 14.7 s, consensus 17.64 s), the loss of one node may kill" in refused.stderr
        assert "without setting election_s or watchdog_s" in refused.stderr
        made = run_hacore(directory, "cluster create --node pve1")
    assert (made.exit_code, made.stderr) == (0, "")
    assert read_settings(directory).timing["election_s"] == 80


def test_timing_is_checked_when_the_cluster_has_grown(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with run_corosync(directory, nodes=3):
        assert read_timeouts() == THREE_NODE_TIMEOUTS
        made = run_hacore(directory, "cluster create --node pve1 --set watchdog_s=34")
    assert made.exit_code == 0
    assert "a network outage of only 4 s" in made.stderr
    unchecked = run_hacore(directory, "node add pve2")
    assert unchecked.stderr.startswith("warning: the timing is unchecked: cannot read corosync's timeouts")
    monkeypatch.setattr(NodeSupervisor, "run", lambda *_: None)
    timing = json.dumps({**PmxcfsBackend.timing, "election_s": 80}, sort_keys=True)
    fix = f"cluster document settings timing --set '{timing}'"
    with run_corosync(directory, nodes=20):
        for command, code in (("node add pve3", 1), ("doctor", 1), ("daemon node", 0)):
            answer = run_hacore(directory, command)
            assert answer.exit_code == code
            assert f"run `hacore {fix}`" in answer.output
        run_hacore(directory, fix)
        assert run_hacore(directory, "node add pve3").stderr == ""
    assert read_members(directory) == ["pve1", "pve2", "pve3"]


def test_doctor_reports_missing_pmxcfs_processes(directory: Path, pmxcfs: PmxcfsCluster) -> None:
    run_hacore(directory, "cluster create --node pve1")
    assert "store_fragile" not in run_hacore(directory, "doctor").output
    pmxcfs.stop("pve3")
    assert "the loss of pve1 or pve2 would stop the store" in run_hacore(directory, "doctor").output
    (directory / "nodelist.node.2.nodeid").unlink()
    assert "a QDevice and two_node do not count" in run_hacore(directory, "doctor").output
    pmxcfs.stop("pve2")
    assert "no majority of pmxcfs processes" in run_hacore(directory, "doctor").output
