"""A node that fails again and again: each outage prolongs the delay before services return."""

from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def test_each_outage_counts_once_even_if_the_node_has_no_services_left() -> None:
    cluster = SimulatedCluster()
    for outages in (1, 2, 3):
        cluster.power_off("n1")
        cluster.run(30)
        cluster.boot("n1")
        cluster.run(15)
        assert cluster.status["failures"] == {"n1": {"": outages}}
