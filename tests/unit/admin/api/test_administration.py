"""Rules, fence devices, members and timing through the Python API."""

import os
from pathlib import Path

import pytest

from hacore import Cluster
from hacore.admin.api.members import Membership, create_cluster
from hacore.admin.api.node_queries import DeviceStatus
from hacore.admin.api.timing import preview_timing
from hacore.core.documents.rules import NodeAffinity
from hacore.core.documents.settings_document import FenceDevice, Secret
from hacore.core.errors import NotFoundError, RefusedError
from hacore.core.protocol.durations import Timing
from hacore.node.config.store_backends import EtcdBackend
from tests.support.fence_agent import write_fence_agent
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_record


def test_rule_is_planned_added_and_removed(api: Cluster) -> None:
    home = NodeAffinity(["proc:web"], {"node3": 1})
    assert api.add_rule("home", home, dry_run=True).plan.nodes["proc:web"] == "node3"
    assert api.rules().rules == {}
    api.add_rule("home", home)
    assert (api.rules().rules, api.rules().status_of("home")) == ({"home": home}, "followed")
    api.remove_rule("home")
    assert api.rules().rules == {}


def test_fence_device_is_added_queried_and_removed(
    api: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_fence_agent(tmp_path / "fence_bmc", "echo Status: ON", ("ip", "password"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (tmp_path / "password").write_text("s3cret")
    device = FenceDevice("fence_bmc", {"ip": "10.0.0.1", "password": Secret(str(tmp_path / "password"))})
    api.add_fence_device("node1", device.agent, device.parameters)
    with pytest.raises(RefusedError, match="node1 already has this device"):
        api.add_fence_device("node2", device.agent, device.parameters)
    with pytest.raises(NotFoundError):  # 0 must not count from the end
        api.add_fence_device("node1", device.agent, {"ip": "10.0.0.2"}, level=0)
    assert api.settings().fencing == {"node1": [[device]]}
    (answer,) = api.query_fence_devices("node1")
    assert answer == DeviceStatus(1, "fence_bmc", "on", answer.duration_s, "")
    api.remove_fence_devices("node1")
    assert api.settings().fencing == {}


def test_check_of_a_fencing_names_the_services(api: Cluster, cluster: FakeCluster) -> None:
    cluster.put_record("proc:web", make_record("started"))
    assert (api.check_fencing("node1"), api.check_fencing("node2")) == (["proc:web"], [])


def test_members_are_added_and_removed(api: Cluster) -> None:
    assert api.add_member("node4").nodes == api.members() == [*NODES, "node4"]
    assert api.remove_member("node4").nodes == api.members() == NODES


def test_cluster_is_created_once(tmp_path: Path) -> None:
    assert preview_timing(tmp_path / "c", {})[0] == Timing.from_settings(EtcdBackend.timing)
    assert create_cluster(tmp_path / "c", ["alpha"], {"round_s": 2.0}) == Membership(["alpha"], [])
    with pytest.raises(RefusedError, match="already has a cluster"):
        create_cluster(tmp_path / "c", ["beta"], {})
    assert preview_timing(tmp_path / "c", {"hardware_s": 10})[0] == Timing(round_s=2.0, hardware_s=10)
