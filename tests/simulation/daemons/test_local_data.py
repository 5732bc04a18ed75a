"""The master does not move a service away from its data only because another node is better."""

from collections.abc import Callable

import pytest

from hacore.core.documents.document_keys import STATIC_STATS
from hacore.core.documents.node_reports import LOCAL_DATA_REPORT
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin, prefer, together

DB, OTHER = "ocf:db", "ocf:other"
PATIENCE_S = 90
Request = Callable[[SimulatedCluster], object]


def start_with_data() -> SimulatedCluster:
    cluster = SimulatedCluster(DB)
    cluster.configure(OTHER, Resource("n1", rebalance=False))
    cluster.wait_for_running(DB, OTHER)
    cluster.sim.write(LOCAL_DATA_REPORT.key("n1"), {DB: ["/var/lib/db"]})
    nodes = {node: {"maxcpu": 4, "maxmem": 4} for node in cluster.nodes}
    services = {sid: {"maxcpu": 1, "maxmem": 1} for sid in (DB, OTHER)}
    cluster.sim.write(STATIC_STATS, {"nodes": nodes, "services": services})
    return cluster


def rebalance_on_start(cluster: SimulatedCluster) -> None:
    cluster.set_settings(scheduler="static", rebalance_on_start=True)
    cluster.stop(DB)
    cluster.change(DB, state="started")
    cluster.wait_for_running(DB)


DESIRABLE: dict[str, Request] = {
    "failback": lambda cluster: cluster.set_rules(rule=prefer(DB, "n2")),
    "failback of a companion": lambda cluster: cluster.set_rules(rule=prefer(OTHER, "n2"), pair=together(DB, OTHER)),
    "rebalancing": lambda cluster: cluster.set_settings(scheduler="static", rebalance=True),
    "rebalancing at a start": rebalance_on_start,
}
OTHERS: dict[str, Request] = {
    "power loss": lambda cluster: cluster.power_off("n1"),
    "strict rule": lambda cluster: cluster.set_rules(rule=pin(DB, "n2")),
    "command with an override": lambda cluster: cluster.give_command(f"relocate {DB} n2"),
    "drain with an override": lambda cluster: cluster.give_command("enable-node-maintenance n1"),
}


@pytest.mark.parametrize("move", DESIRABLE)
def test_service_stays_with_its_data(move: str) -> None:
    cluster = start_with_data()
    DESIRABLE[move](cluster)
    cluster.assert_runs_on(PATIENCE_S, DB, "n1")
    assert cluster.find_nodes(OTHER) == ["n1"]


@pytest.mark.parametrize("move", DESIRABLE)
def test_service_moves_if_its_data_may_stay_behind(move: str) -> None:
    cluster = start_with_data()
    cluster.change(DB, local_data=True)
    DESIRABLE[move](cluster)
    cluster.wait_for_recovery(DB, "n1", PATIENCE_S)


@pytest.mark.parametrize("move", OTHERS)
def test_other_moves_go_on(move: str) -> None:
    cluster = start_with_data()
    OTHERS[move](cluster)
    cluster.wait_for_recovery(DB, "n1", PATIENCE_S)


def test_service_does_not_return_to_its_old_data_after_a_drain() -> None:
    cluster = start_with_data()
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_recovery(DB, "n1")
    (node,) = cluster.find_nodes(DB)
    cluster.give_command("disable-node-maintenance n1")
    cluster.wait_for_start(OTHER, "n1", PATIENCE_S)
    cluster.assert_runs_on(PATIENCE_S, DB, node)
