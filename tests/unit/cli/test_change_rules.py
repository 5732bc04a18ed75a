"""`hacore document` follows the rules of the other commands, and `status` and `doctor` explain conflicts."""

import json

import pytest

from tests.unit.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster

SERVICES = {"unit:web": {"node": "node1"}, "unit:db": {"node": "node2"}}
GROUP = {"node": "node3", "config": {"members": ["unit:a"], "a": {"unit": "web.service"}}}


def settle(cluster: FakeCluster) -> None:
    for _ in range(6):
        cluster.run_round({}, frozenset(NODES))


@pytest.fixture(autouse=True)
def running_services(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, SERVICES)
    settle(cluster)


@pytest.mark.parametrize(
    ("command", "problem"),
    [
        ('set resources unit:db config {"unit":"web.service"}', "unit:web manages web.service already"),
        ('set resources group:a {"node":"node1","config":{"members":["unit:db"]}}', "unit:db manages unit:db"),
        ("set resources unit:db node node3", "unit:db may be running on node2"),
        ("delete members 0", "node1 still has services"),
        ("delete members 2", "node3 is online"),
    ],
)
def test_unsafe_change_of_a_document_is_refused(cluster: FakeCluster, command: str, problem: str) -> None:
    assert problem in cluster.run_refused("document", *command.split())


def test_service_is_not_deleted_during_fencing(cluster: FakeCluster) -> None:
    status = cluster.value(STATUS)
    status["services"]["unit:db"]["state"] = "fence"
    cluster.put(STATUS, status)
    assert "in state fence" in cluster.run_refused("document", "delete", "resources", "unit:db")


def test_old_unit_is_refused_until_its_service_has_stopped(cluster: FakeCluster) -> None:
    add = ("add", "unit:other", "--node", "node1", "--set", "unit=web.service")
    cluster.run_ok("set", "unit:web", "--set", "unit=new.service", "--no-check")
    settle(cluster)
    assert "run `hacore restart unit:web`" in cluster.run_refused(*add)
    cluster.run_ok("set", "unit:web", "--state", "stopped")
    settle(cluster)
    cluster.run_ok(*add)


def test_conflict_is_explained_and_blocks_only_the_newcomer(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {**SERVICES, "group:a": GROUP})
    settle(cluster)
    problem = "group:a is held back: unit:web manages web.service already"
    assert problem in cluster.run("status").stdout
    (cluster.directory / "events.jsonl").touch()
    findings = json.loads(cluster.run("doctor", "--json").stdout)
    assert [problem in finding["text"] for finding in findings if finding["code"] == "conflict_not_admitted"] == [True]
    cluster.run_ok("set", "unit:web", "--stop-timeout", "5")
    cluster.run_ok("set", "group:a", "--set", "a.unit=free.service")
    settle(cluster)
    assert cluster.value(STATUS)["services"]["group:a"]["state"] == "started"
