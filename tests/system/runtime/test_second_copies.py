"""Second copies in a cluster of real processes, with an agent whose services are files."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.schema import RESOURCES, Resource
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import (
    QUICK_TIMING,
)
from tests.system.runtime.worker_node import install_agent

AGENT = """
name=$OCF_RESOURCE_INSTANCE.${OCF_RESKEY_place:-$OCF_RESKEY_CRM_meta_on_node}
[ $1 = stop ] && echo $name >> stops
[ -e $1-$name ] && exit $(cat $1-$name)
case $1 in
monitor) [ -e $name ] || exit 7;;
start) : > $name;;
stop) rm -f $name;;
esac
"""
"""An action exits with the code in the file ACTION-NAME.NODE if that exists. With `place`, all nodes see one file."""
MEMBER = {"agent": "test:file"}
SERVICES = {
    "group:shop": Resource("node1", config={"members": ["ocf:disk", "ocf:db"], "disk": MEMBER, "db": MEMBER}),
    "ocf:shared": Resource("node1", config={**MEMBER, "parameters": {"place": "machine"}}),
}


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessCluster]:
    install_agent(tmp_path, "file", AGENT)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    cluster = ProcessCluster(tmp_path, timing=QUICK_TIMING)
    update(cluster.store, RESOURCES, lambda _: SERVICES)
    (cluster.directory / "hacore.toml").write_text(f'notify = "cat >> {tmp_path}/notified"\n')
    cluster.bring_up()
    yield cluster
    cluster.close()


def test_member_that_starts_at_boot_is_stopped_and_reported(cluster: ProcessCluster, tmp_path: Path) -> None:
    def wait_for_report(state: str) -> None:
        cluster.wait_for(state, lambda: f"'{state}'" in str(cluster.read()["copies/node3"].value))

    cluster.wait_for_start(*SERVICES)
    cluster.set_power("node3", "off")
    for name in ("disk.node3", "stop-disk.node3", "monitor-db.node2", "monitor-db.node3"):
        (tmp_path / name).write_text("1")
    cluster.set_power("node3", "on")
    cluster.wait_for("an attempt to stop the copy", (tmp_path / "stops").exists)
    wait_for_report("stuck")
    assert "group:shop runs on node3 and CANNOT BE STOPPED: ocf:disk" in cluster.ask("status", "--json")
    metrics = cluster.ask("cluster", "metrics")
    assert 'hacore_second_copy_running{node="node3",service="group:shop"} 1' in metrics
    assert 'hacore_second_copies_total{service="group:shop"} 1' in metrics

    (tmp_path / "stop-disk.node3").unlink()
    wait_for_report("stopped")
    report = cluster.read_status()
    assert [(copy["node"], copy["may_run"], copy["count"]) for copy in report["second_copies"]] == [("node3", False, 1)]
    assert "a second copy of ocf:disk in group:shop was stopped on node3" in report["warnings"][0]["text"]
    assert not (tmp_path / "disk.node3").exists()
    assert set((tmp_path / "stops").read_text().split()) == {"disk.node3"}
    cluster.wait_for("notifications", lambda: (tmp_path / "notified").read_text().count('"second_copy"') == 3)


def test_member_of_a_stopped_group_is_stopped_and_reported(cluster: ProcessCluster, tmp_path: Path) -> None:
    cluster.wait_for_start(*SERVICES)
    cluster.ask("stop", "group:shop")
    assert cluster.read_status()["second_copies"] == []
    (tmp_path / "disk.node1").touch()
    cluster.wait_for("the warning", lambda: "second_copy_ended" in cluster.ask("status", "--json"))
    assert not (tmp_path / "disk.node1").exists()
    (copy,) = cluster.read_status()["second_copies"]
    assert (copy["node"], copy["state"], copy["members"], copy["is_on_own_node"]) == (
        "node1",
        "stopped",
        ["ocf:disk"],
        True,
    )
    cluster.wait_for("the history", lambda: "hacore stopped group:shop on node1" in cluster.ask("history"))
