"""Second copies in a cluster of real processes, with an agent whose services are files."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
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
    (copy,) = cluster.operator.status().second_copies
    assert (copy.service, copy.node, copy.state, copy.may_run) == ("group:shop", "node3", "stuck", True)
    assert cluster.operator.warnings(WarningCode.SECOND_COPY_RUNNING)["group:shop"].cause.startswith("ocf:disk")
    metrics = cluster.operator.metrics()
    assert metrics['hacore_second_copy_running{node="node3",service="group:shop"}'] == 1
    assert metrics['hacore_second_copies_total{service="group:shop"}'] == 1

    (tmp_path / "stop-disk.node3").unlink()
    wait_for_report("stopped")
    status = cluster.operator.status()
    (copy,) = status.second_copies
    assert (copy.node, copy.state, copy.may_run, copy.count) == ("node3", "stopped", False, 1)
    assert copy.members == ["ocf:disk"]
    assert (status.warnings[0].code, status.warnings[0].subject) == (WarningCode.SECOND_COPY_ENDED, "group:shop")
    assert not (tmp_path / "disk.node3").exists()
    assert set((tmp_path / "stops").read_text().split()) == {"disk.node3"}
    cluster.wait_for("notifications", lambda: (tmp_path / "notified").read_text().count('"second_copy"') == 3)


def test_member_of_a_stopped_group_is_stopped_and_reported(cluster: ProcessCluster, tmp_path: Path) -> None:
    cluster.wait_for_start(*SERVICES)
    cluster.operator.stop("group:shop")
    assert cluster.operator.status().second_copies == []
    (tmp_path / "disk.node1").touch()
    cluster.wait_for_warning(WarningCode.SECOND_COPY_ENDED, "group:shop")
    assert not (tmp_path / "disk.node1").exists()
    (copy,) = cluster.operator.status().second_copies
    assert (copy.node, copy.state, copy.members, copy.is_on_own_node) == ("node1", "stopped", ["ocf:disk"], True)
    stop = quote("hacore stopped ") + "group:shop on node1"
    cluster.wait_for("the history", lambda: any(stop in entry.text for entry in cluster.operator.history("group:shop")))
