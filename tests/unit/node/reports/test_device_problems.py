"""A fence device that fails its query: from the agent's error to the report, the warning and the metric."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.settings_document import FenceDevice, Secret, Settings
from hacore.linux.clock import now_s
from hacore.node.config.machine import CONFIG_NAME, state_path
from hacore.node.reports.collectors import DeviceCollector
from hacore.node.reports.device_problems import read_problems
from hacore.node.runtime.fencing_workers import DeviceMonitor
from hacore.node.runtime.lease_messages import PeerDirectory
from tests.support.etcd.stand_in import write_store_config
from tests.support.fence_agent import write_fence_agent
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster

__all__ = ["cluster"]

AGENT = 'test "$kg" = right && echo Status: ON && exit; echo "ERROR: no login with $kg at 0x$$f"; exit 1'
ERROR = "fence_x status exited with 1: no login with ***"


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FenceDevice:
    """A device whose secret, in the file ``key``, is outdated. Its agent repeats the secret in the error."""
    write_fence_agent(tmp_path / "fence_x", AGENT, ["kg"])
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (tmp_path / "key").write_text("outdated\n")
    return FenceDevice("fence_x", {"kg": Secret(file=str(tmp_path / "key"))})


def test_report_changes_only_if_a_device_begins_or_ceases_to_fail(tmp_path: Path, device: FenceDevice) -> None:
    PeerDirectory().save(tmp_path)
    monitor, collector = DeviceMonitor("node2", dump(device), tmp_path), DeviceCollector(tmp_path)
    settings = Settings(fencing={"node2": [[FenceDevice("fence_y")], [device]]})
    without_devices = NodeDuties.of_started("node1", ())
    duties = replace(without_devices, settings=settings)

    def query() -> dict[str, list[str]]:
        monitor.query()
        return collector.collect(duties)

    first, second = query(), query()
    assert [error.partition(" at ")[0] for error in first["node2"]] == ["", ERROR]
    assert (first != second, collector.is_worth_writing(second, first)) == (True, False)
    assert collector.collect(without_devices) == {}
    assert not collector.is_needed(without_devices, {})
    (tmp_path / "key").write_text("right\n")
    assert (query(), collector.is_worth_writing({}, first)) == ({}, True)


def test_device_that_keeps_reporting_off_while_its_node_runs_has_failed(tmp_path: Path, device: FenceDevice) -> None:
    PeerDirectory().save(tmp_path)
    write_fence_agent(tmp_path / "fence_x", "echo Status: OFF; exit 2", ["kg"])
    monitor = DeviceMonitor("node2", dump(device), tmp_path)
    monitor.note_alive(now_s())
    assert (monitor.query(), monitor.query(), read_problems(tmp_path)) == ("off", "off", {})
    monitor.note_alive(now_s())
    monitor.query()
    assert [*read_problems(tmp_path).values()] == ["fence_x has reported off while node2 was running"]


@pytest.mark.parametrize("command", ["status", "doctor", "why", "cluster metrics"])
def test_outdated_password_is_reported_without_the_store(
    cluster: FakeCluster, tmp_path: Path, device: FenceDevice, command: str
) -> None:
    write_store_config(cluster.directory, ["http://127.0.0.1:9"], "pair = true")
    config = cluster.directory / CONFIG_NAME
    config.write_text(f'node = "node1"\nstate = "{tmp_path / "state"}"\n{config.read_text()}')
    home = state_path(cluster.directory, "node1")
    home.mkdir(mode=0o700)
    PeerDirectory().save(home)
    DeviceMonitor("node2", dump(device), home).query()
    output = " ".join(cluster.run(*command.split()).output.split()).replace(". Cause:", ":")
    metric = 'hacore_warning{code="fence_device_failed",subject="node2"} 1.0'
    assert (metric if command == "cluster metrics" else f"fence device of node2 fails on node1: {ERROR}") in output
    assert "outdated at" not in output
