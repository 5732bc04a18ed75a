"""Commands derive and check the timing of a cluster on pmxcfs with the timeouts of a real corosync."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import Finding, WarningCode
from hacore.node.config.directory import read_node_names, read_settings
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.runtime.supervisor import NodeSupervisor
from hacore.proxmox.backend import THREE_NODE_TIMEOUTS, PmxcfsBackend, read_timeouts
from tests.support.cluster_operator import expect_error, quote
from tests.support.needs import SEARCH_PATH, needs, needs_fuse
from tests.support.pmxcfs.corosync_config import format_corosync_config
from tests.support.pmxcfs.pmxcfs_cluster import PmxcfsCluster, pmxcfs_cluster
from tests.support.processes import try_command
from tests.support.waiting import wait_until
from tests.unit.admin.cli.fake_cluster import make_operator, run_hacore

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
    operator = make_operator(directory)
    with run_corosync(directory, nodes=20):
        with expect_error(ErrorKind.REFUSED, "14.7 s", "17.64 s", "election_s or watchdog_s"):
            operator.create_cluster("pve1", timing={"watchdog_s": 34})
        assert not operator.create_cluster("pve1").warnings
    assert read_settings(directory).timing["election_s"] == 80


def test_timing_is_checked_when_the_cluster_has_grown(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    operator = make_operator(directory)
    with run_corosync(directory, nodes=3):
        assert read_timeouts() == THREE_NODE_TIMEOUTS
        (fragile,) = operator.create_cluster("pve1", timing={"watchdog_s": 34}).warnings
    assert (fragile.code, fragile.problem.endswith(" 4 s")) == (WarningCode.STORE_FRAGILE, True)
    unchecked = operator.add_node("pve2").warnings[0]
    assert (unchecked.code, "corosync" in unchecked.problem) == (WarningCode.STORE_UNCHECKED, True)
    monkeypatch.setattr(NodeSupervisor, "run", lambda *_: None)
    timing = {**PmxcfsBackend.timing, "election_s": 80}
    fix = f"`hacore cluster document settings timing --set '{json.dumps(timing, sort_keys=True)}'`"
    with run_corosync(directory, nodes=20):
        with expect_error(ErrorKind.REFUSED, fix):
            operator.add_node("pve3")
        assert [finding.level for finding in operator.doctor() if fix in finding.remedy] == ["fail"]
        daemon = run_hacore(directory, "daemon node")
        assert (daemon.exit_code, fix in daemon.output) == (0, True)
        operator.replace_document("settings", "timing", value=timing)
        assert not operator.add_node("pve3").warnings
    assert read_node_names(directory) == ["pve1", "pve2", "pve3"]


def test_doctor_reports_missing_pmxcfs_processes(directory: Path, pmxcfs: PmxcfsCluster) -> None:
    operator = make_operator(directory)

    def find(code: WarningCode) -> list[Finding]:
        return [finding for finding in operator.doctor() if finding.code is code]

    operator.create_cluster("pve1")
    assert find(WarningCode.STORE_FRAGILE) == []
    pmxcfs.stop("pve3")
    (absent,) = find(WarningCode.STORE_FRAGILE)
    assert ("pve1 or pve2" in absent.problem, "pve3" in absent.remedy) == (True, True)
    (directory / "nodelist.node.2.nodeid").unlink()
    (too_few,) = find(WarningCode.STORE_FRAGILE)
    assert "`pvecm add`" in too_few.remedy
    pmxcfs.stop("pve2")
    (outage,) = find(WarningCode.STORE_UNAVAILABLE)
    assert quote("no majority of pmxcfs processes") in outage.text
