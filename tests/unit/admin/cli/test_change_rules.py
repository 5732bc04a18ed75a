"""`hacore cluster document` follows the rules of the other commands, and `status` and `doctor` explain conflicts."""

import json
from pathlib import Path

import pytest

from hacore.core.documents.document_keys import MEMBERS, PAIR_KEY, SETTINGS
from tests.support.guest_definitions import NBD, RBD, write_guest
from tests.unit.admin.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster

SERVICES = {"unit:web": {"node": "node1"}, "unit:db": {"node": "node2"}}
GROUP = {"node": "node3", "config": {"members": ["unit:a"], "a": {"unit": "web.service"}}}


@pytest.fixture(autouse=True)
def running_services(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, SERVICES)
    cluster.settle()


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ('resources unit:db config --set {"unit":"web.service"}', "unit:web manages web.service already"),
        ('resources group:a --set {"node":"node1","config":{"members":["unit:db"]}}', "unit:db manages unit:db"),
        ("resources unit:db node --set node3", "unit:db may be running on node2"),
        ("members 0 --delete", "node1 still has services"),
        ("members 2 --delete", "node3 is online"),
        ('members --set ["node1","node2","node3","node3"]', "nodes given twice: node3"),
        ('members --set ["node1","node2","node3","Node4"]', "bad node name"),
        ('resources unit:new --set {"node":"node9"}', "node9 is not a node of this cluster"),
        ('resources unit:db config --set {"unknown":1}', "unknown"),
        ('resources unit:db health --set {"tcp":"no-port"}', "the health check of unit:db"),
        ('settings timing --set {"lock_ttl_s":1}', "unsafe"),
        ('settings fencing --set {"node1":[[{"agent":"fence_absent"}]]}', "fence_absent"),
    ],
)
def test_unsafe_change_of_a_document_is_refused(cluster: FakeCluster, command: str, problem: str) -> None:
    assert problem in cluster.run_refused("cluster document", *command.split())


def test_node_can_change_only_once_the_service_is_handed_over(cluster: FakeCluster) -> None:
    """A disarm that is still deferred can be withdrawn without any record following its configuration."""
    change = "cluster document resources unit:db node --set node3"
    cluster.update(STATUS, disarm={"mode": "ignore", "state": "deferred"})
    assert "unit:db may be running on node2" in cluster.run_refused(change)
    cluster.settle()
    cluster.run_ok(change)


@pytest.mark.parametrize("is_readable", [True, False])
def test_guest_cannot_get_the_disk_of_another(cluster: FakeCluster, tmp_path: Path, is_readable: bool) -> None:
    """A service that is unreadable is not managed, so the repair that ends this is checked instead."""
    disks = {"a": RBD, "b": NBD.format("one", "")}
    guests = {
        f"libvirt:{name}": {"node": "node1", "config": {"file": write_guest(tmp_path, name, disk)}}
        for name, disk in disks.items()
    }
    guests["libvirt:b"]["state"] = "started" if is_readable else "on"
    cluster.put(RESOURCES, SERVICES | guests)
    (other := tmp_path / "other").mkdir()
    change = f"config file --set {write_guest(other, 'b', RBD)}"
    if not is_readable:
        cluster.run_ok(f"cluster document resources libvirt:b {change}")
        change = "state --set started"
    assert "would destroy its data" in cluster.run_refused(f"cluster document resources libvirt:b {change}")


def test_pair_gets_no_third_node_without_a_vote(cluster: FakeCluster) -> None:
    cluster.write(**{MEMBERS: NODES[:2], PAIR_KEY: True})
    assert "needs a vote" in cluster.run_refused("cluster document members --set", json.dumps(NODES))
    assert "cannot be changed" in cluster.run_refused("cluster document --delete", PAIR_KEY)


def test_documents_are_repaired_one_after_the_other(cluster: FakeCluster) -> None:
    cluster.write(**{RESOURCES: "damaged", MEMBERS: 7, SETTINGS: {"timing": {"lock_ttl_s": 1}}})
    cluster.run_ok("cluster document resources --set", json.dumps(SERVICES))
    cluster.run_ok("cluster document members --set", json.dumps(NODES))
    cluster.run_ok("cluster document --delete settings timing")
    assert cluster.run_json("status")["invalid"] == []


def test_service_is_not_deleted_during_fencing(cluster: FakeCluster) -> None:
    status = cluster.value(STATUS)
    status["services"]["unit:db"]["state"] = "fence"
    cluster.put(STATUS, status)
    assert "is between two states" in cluster.run_refused("cluster document --delete resources unit:db")


def test_old_unit_is_refused_until_its_service_has_stopped(cluster: FakeCluster) -> None:
    add = "add unit:other --node node1 --set unit=web.service"
    cluster.run_ok("set unit:web --set unit=new.service --no-check")
    cluster.settle()
    assert "run `hacore restart unit:web`" in cluster.run_refused(add)
    cluster.run_ok("set unit:web --state stopped")
    cluster.settle()
    cluster.run_ok(add)


def test_conflict_is_explained_and_blocks_only_the_newcomer(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {**SERVICES, "group:a": GROUP})
    cluster.settle()
    problem = "group:a is held back: unit:web manages web.service already"
    assert problem in cluster.run("status").stdout
    (cluster.directory / "events.jsonl").touch()
    findings = cluster.read_json("doctor")
    assert [problem in finding["text"] for finding in findings if finding["code"] == "service_conflict"] == [True]
    cluster.run_ok("set unit:web --stop-timeout 5")
    cluster.run_ok("set group:a --set a.unit=free.service")
    cluster.settle()
    assert cluster.records["group:a"]["state"] == "started"
