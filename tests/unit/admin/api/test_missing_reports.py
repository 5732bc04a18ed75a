"""A refusal that protects data does not pass because a node fails to report."""

from pathlib import Path

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES, machine_key
from hacore.core.documents.findings_report import DISK_NAMES, POOLS, REPORTER_PURPOSE
from hacore.core.documents.registration import MachineBoot
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import FakeCluster

ADD_POOL = "add disk:a --disk zfs:tank --node node1 --dry-run"
SID = "ocf:disk"
OTHER_DISK = "/dev/disk/by-id/OTHER"


def register_node2(cluster: FakeCluster) -> None:
    cluster.put(machine_key("node2"), dump(MachineBoot("boot", "node2", "", [], "/etc/hacore")))


@pytest.mark.parametrize(
    "fault",
    [
        {"findings/node2": None},
        {"findings/node2": {POOLS.name: {"fact": {"host_id": 7}, "error": "TimeoutError"}}},
        {"tasks/lrm/node2": {REPORTER_PURPOSE: "TimeoutError"}},
    ],
)
def test_pool_needs_the_host_id_of_each_node_that_has_run(cluster: FakeCluster, fault: dict[str, object]) -> None:
    cluster.mark_updated()
    register_node2(cluster)
    cluster.write(**report_fact("node2", POOLS, {"host_id": 7}))
    assert "has not reported" not in cluster.run(*ADD_POOL.split()).output
    cluster.write(**fault)
    refusal = cluster.run_refused(ADD_POOL)
    assert "node2 has not reported its host id" in refusal
    assert "try again in some seconds" in refusal
    assert "`hacore node remove node2`" in refusal


@pytest.mark.parametrize("report", [{}, report_fact("node2", DISK_NAMES, {})], ids=["none", "from before the start"])
def test_unstable_name_is_not_replaced_without_the_report_of_its_node(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, report: dict[str, object]
) -> None:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    parameters = {"device": "/dev/sdx", "directory": "/srv/db", "fstype": "ext4"}
    config = {"agent": "heartbeat:Filesystem", "parameters": parameters}
    register_node2(cluster)
    cluster.put(RESOURCES, {SID: {"node": "node2", "config": config}})
    cluster.settle(rounds=8)
    changed = cluster.run_ok("export").replace("/dev/sdx", OTHER_DISK)
    assert "--allow-disk-removal" in cluster.apply_refused(changed, "--restart now")
    cluster.write(**report)
    assert "--allow-disk-removal" in cluster.apply_refused(changed, "--restart now")
    refusal = cluster.apply_refused(changed)
    assert f"node2 has not reported {DISK_NAMES.description}" in refusal
    assert "try again in some seconds" in refusal
    assert "--restart now" in refusal
