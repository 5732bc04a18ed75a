"""Sizes, priorities and avoided nodes, as operators set them and see their effects."""

from functools import partial

import pytest

from hacore.admin.api.cluster_goals import drain_node
from hacore.admin.api.goals import check_goal
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.node_reports import LOAD_REPORT
from tests.unit.admin.cli.fake_cluster import NODES, RESOURCES, FakeCluster, resource

SHORTAGE = "it needs 48G of memory, but only 16G is free on node2"


@pytest.fixture
def full(cluster: FakeCluster) -> FakeCluster:
    """Three nodes of 64 GiB, each with a service of 48 GiB."""
    for node in NODES:
        cluster.put(LOAD_REPORT.key(node), {"size": {"maxcpu": 16, "maxmem": 64 << 30}})
    cluster.put(RESOURCES, {f"proc:{node}": resource(node, memory="48G") for node in NODES})
    return cluster


def test_sizes_are_checked_and_reach_the_plan_of_an_export(full: FakeCluster) -> None:
    for bad in ("--memory 4096", "--cpus inf", "--cpus nan"):
        assert full.run(f"set proc:node1 {bad}").exit_code in {1, 2}
    assert full.resources["proc:node1"] == resource("node1", memory="48G")
    full.run_ok("set proc:node1 --memory 20G --cpus 1.5 --priority -1")
    lost = full.read_json("plan failures", full.write_file(full.run_ok("export")))["losses"]
    assert sorted((loss["services"], loss["reason"]) for loss in lost) == [
        ([f"proc:{node}"], "too little memory is free") for node in NODES
    ]


def test_commands_name_the_service_that_does_not_fit(full: FakeCluster) -> None:
    with full.run_master():
        assert SHORTAGE in full.read_json("plan node-down node1")["reasons"]["proc:node1"]
        assert SHORTAGE in full.read_json("node drain node1 --dry-run")["plan"]["stranded"]["proc:node1"]
        assert SHORTAGE in full.run_refused("move proc:node1 node2")
        assert SHORTAGE in full.run("node drain node1").output
        full.settle()
    assert SHORTAGE in check_goal(partial(drain_node, "node1"), ClusterView(full.snapshot(), 0.0)).text
    with full.renew_manager_lock():
        assert SHORTAGE in full.list_warnings("no_room")["proc:node1"]


def test_overcommitted_node_is_only_reported(full: FakeCluster) -> None:
    with full.run_master():
        full.run_ok("set proc:node1 --memory 65G")
        full.run_round()
    with full.renew_manager_lock():
        assert list(full.list_warnings("node_overcommitted")) == ["node1"]
        assert 'hacore_node_memory_limit_bytes{node="node1"} 6.8719476736e+10' in full.run_ok("cluster metrics")
