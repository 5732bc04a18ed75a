"""Real nodes never run two services with one volume group, although the document was written without any check."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
from tests.support.clusters.nodes import SECRET
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.worker_node import install_agent

AGENT = """
active="$OCF_ROOT/$OCF_RESKEY_vgname.$OCF_RESOURCE_INSTANCE.$OCF_RESKEY_CRM_meta_on_node"
case $1 in
start) touch "$active"; basename "$active" >> "$OCF_ROOT/starts";;
stop) rm -f "$active";;
monitor) test -e "$active" || exit 7;;
esac
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessCluster]:
    install_agent(tmp_path, "volume", AGENT)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    cluster = ProcessCluster(tmp_path)
    yield cluster
    cluster.close()  # replays the traces, and searches them for SECRET


def volume(node: str, name: str, version: int = 0) -> Resource:
    config = {"agent": "test:volume", "parameters": {"vgname": name, "colour": SECRET}}
    return Resource(node, config=config, version=version, restart_version=version)


def test_volume_group_is_activated_once_after_a_direct_write(cluster: ProcessCluster, tmp_path: Path) -> None:
    first = {"ocf:owner": volume("node1", "data"), "ocf:changed": volume("node2", "other")}
    update(cluster.store, RESOURCES, lambda _: first)
    cluster.bring_up()
    cluster.wait_for_start(*first)
    starts = (tmp_path / "starts").read_text()

    cluster.configure({"ocf:added": volume("node3", "data"), "ocf:changed": volume("node2", "data", 1)})
    cluster.configure({"ocf:later": volume("node3", "third")})
    cluster.wait_for_start("ocf:later")
    assert (tmp_path / "starts").read_text() == f"{starts}third.later.node3\n"
    conflict = cluster.operator.warnings(WarningCode.SERVICE_CONFLICT)["ocf:added"].problem
    assert ("ocf:owner" in conflict, "data" in conflict.split(), "ocf:added" in cluster.status().held_back) == (
        True,
    ) * 3
    assert "ocf:owner" in cluster.operator.why("ocf:changed").text

    cluster.operator.remove("ocf:owner", leave_running=True)
    cluster.wait_for(
        "the search", lambda: quote("already runs on") + " node1" in cluster.status().held_back["ocf:changed"]
    )
    (tmp_path / "data.owner.node1").unlink()
    cluster.wait_for("the change to take effect", (tmp_path / "data.changed.node2").exists)
    assert [path.name for path in tmp_path.glob("data.*")] == ["data.changed.node2"]
