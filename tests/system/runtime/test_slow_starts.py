"""Real nodes show a start that hangs or is delayed, and end that wait for an operator's command."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.worker_node import install_agent

SID = "group:shop"
AGENT = """
name=$OCF_RESOURCE_INSTANCE.$OCF_RESKEY_CRM_meta_on_node
case $1 in start|stop) echo $1 $name >> calls;; esac
case $1 in
start) if [ -e hang-$name ]; then sleep 5000; fi; : > up-$name;;
stop) rm -f up-$name;;
monitor) [ -e up-$name ] || exit 7;;
esac
"""


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessCluster]:
    install_agent(tmp_path, "slow", AGENT)
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    cluster = ProcessCluster(tmp_path)
    yield cluster
    cluster.close()


def wait_for_slow_start(cluster: ProcessCluster) -> None:
    def is_shown() -> bool:
        action = cluster.operator.status().services[SID].action
        return action is not None and (action.kind, action.member, action.limit_s) == ("start", "ocf:db", 3600)

    cluster.wait_for("the action in the status", is_shown)


def test_move_ends_a_start_and_stop_ends_a_repair(cluster: ProcessCluster, tmp_path: Path) -> None:
    member = {"agent": "test:slow", "start_timeout_s": 3600}
    config = {"members": ["ocf:disk", "ocf:db"], "disk": member, "db": member}
    (tmp_path / "hang-db.node1").touch()
    update(cluster.store, RESOURCES, lambda _: {SID: Resource("node1", config=config)})
    cluster.bring_up()
    wait_for_slow_start(cluster)
    cluster.operator.move(SID, "node2")

    (tmp_path / "hang-db.node2").touch()
    (tmp_path / "up-db.node2").unlink()
    wait_for_slow_start(cluster)
    cluster.operator.stop(SID)

    assert (tmp_path / "calls").read_text().splitlines() == [
        *("start disk.node1", "start db.node1", "stop db.node1", "stop disk.node1"),
        *("start disk.node2", "start db.node2"),
        *("stop db.node2", "start db.node2", "stop db.node2", "stop disk.node2"),
    ]
    assert cluster.operator.status().services[SID].action is None


def test_delayed_repair_stops_the_later_members_at_once(cluster: ProcessCluster, tmp_path: Path) -> None:
    member = {"agent": "test:slow"}
    config = {"members": ["ocf:ip", "ocf:disk", "ocf:db"], "ip": member, "disk": member, "db": member}
    update(cluster.store, RESOURCES, lambda _: {SID: Resource("node1", config=config)})
    cluster.bring_up()
    cluster.wait_for("the start", lambda: cluster.operator.status().services[SID].running)
    cluster.operator.set(SID, restart_delay=3600)

    (tmp_path / "calls").unlink()
    (tmp_path / "up-disk.node1").unlink()
    cluster.wait_for("the pause", lambda: cluster.operator.status().services[SID].wait)
    shown = cluster.operator.status().services[SID]
    assert [part.state for part in shown.members] == ["running", "failed", "waiting"]
    assert (tmp_path / "calls").read_text().splitlines() == ["stop db.node1", "stop disk.node1"]

    cluster.operator.set(SID, restart_delay=0)
    cluster.wait_for("the repair", lambda: cluster.operator.status().services[SID].running)
    assert (tmp_path / "calls").read_text().splitlines()[2:] == ["start disk.node1", "start db.node1"]
