"""Simulated nodes never run more than their memory allows, and use room as soon as it appears."""

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.why import explain
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATIC_STATS
from hacore.core.documents.load_figures import Capacity, StaticStats
from hacore.core.documents.resources import Resource
from hacore.core.manager.queries import find_shortages
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim.scenario_runner import ScenarioRun
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.simulator.make_scenario import make_scenario

GIB = 1 << 30
SHORTAGE = "it needs 48G of memory, but only 16G is free on n2"


class FullCluster(SimulatedCluster):
    """Three nodes of 64 GiB, each with a guest of 48 GiB."""

    def __init__(self) -> None:
        super().__init__("vm:1", "vm:2", "vm:3")

    def start(self) -> None:
        super().start()
        guests = {f"vm:{number}": Capacity(4, 48 * GIB) for number in (1, 2, 3)}
        self.sim.write(STATIC_STATS, dump(StaticStats(dict.fromkeys(self.nodes, Capacity(16, 64 * GIB)), guests)))

    def shortages(self) -> dict[str, str]:
        return find_shortages(self.snapshot)


def test_drain_leaves_the_guest_running_until_room_appears() -> None:
    cluster = FullCluster()
    cluster.give_command("enable-node-maintenance n1")
    cluster.assert_runs_on(30, "vm:1", "n1")
    assert cluster.shortages() == {"vm:1": SHORTAGE}
    cluster.request("vm:3", "stopped")
    cluster.wait_for_node("vm:1", "n3")
    assert cluster.find_nodes("vm:3") == []


def test_shutdown_with_the_policy_migrate_ends_although_the_guest_does_not_fit() -> None:
    cluster = FullCluster()
    cluster.set_settings(shutdown_policy="migrate")
    cluster.shut_down("n1")
    cluster.wait_for_state("vm:1", "recovery", 120)
    cluster.wait_for_power_off("n1", 120)
    assert cluster.shortages() == {"vm:1": SHORTAGE}


def test_cluster_shutdown_does_not_wait_for_a_guest_that_fits_nowhere() -> None:
    cluster = FullCluster()
    cluster.configure("vm:4", Resource("n1", memory="128G"))
    cluster.wait_for_state("vm:4", "request_start")
    cluster.give_command("shutdown-cluster")
    cluster.wait_until(30, lambda: {*map(cluster.service_state, cluster.resources)} == {"stopped"})


def test_failover_waits_until_the_node_returns_and_the_wait_is_explained() -> None:
    cluster = FullCluster()
    cluster.power_off("n1")
    cluster.wait_for_state("vm:1", "recovery", 60)
    cluster.assert_runs_on(3, "vm:1")
    assert SHORTAGE in explain(ClusterView(cluster.snapshot, 0), ClusterHistory(), "vm:1").text
    cluster.boot("n1")
    cluster.wait_for_node("vm:1", "n1", 60)


def test_new_service_waits_for_room_unless_it_runs_already() -> None:
    cluster = FullCluster()
    cluster.start_by_hand("ct:5", "n2")
    cluster.configure("ct:4", Resource("n1", memory="32G"))
    cluster.configure("ct:5", Resource("n2", memory="32G"))
    cluster.assert_never(20, lambda: [cluster.find_nodes(sid) for sid in ("ct:4", "ct:5")] != [[], ["n2"]])
    assert (cluster.is_running("ct:5"), list(cluster.shortages())) == (True, ["ct:4"])
    cluster.request("vm:3", "stopped")
    cluster.wait_for_node("ct:4", "n3")


def test_node_starts_services_of_higher_priority_first() -> None:
    cluster = SimulatedCluster()
    cluster.add(*(f"ct:{number}" for number in range(10, 20)))
    cluster.change("ct:19", priority=1)
    cluster.give("enable-node-maintenance n3", 10)
    known = len(cluster.sim.events.entries)
    cluster.power_off("n1")
    cluster.wait_for_node("ct:19", "n2", 60)
    starts = [event["sid"] for event in cluster.sim.events.entries[known:] if event["event"] == "service_starting"]
    assert "ct:19" in starts[:4]


@pytest.mark.slow
def test_scenario_in_which_only_the_guest_of_higher_priority_fits() -> None:
    guests = {"vm:1": ("node1", 0), "vm:2": ("node1", 1), "vm:3": ("node2", 0), "vm:4": ("node3", 0)}
    scenario = make_scenario(
        ("power node1 off",),
        nodes={f"node{number}": {"maxmem": size * GIB} for number, size in ((1, 64), (2, 64), (3, 48))},
        settings={"crs": {"ha": "static"}},
        services={sid: {"node": node, "state": "started", "priority": rank} for sid, (node, rank) in guests.items()},
        static_stats={sid: {"maxmem": 32 * GIB} for sid in guests},
    )
    run = ScenarioRun(scenario)
    run.run()
    assert [run.operator.find_nodes(sid) for sid in guests] == [[], ["node2"], ["node2"], ["node3"]]
