"""A new service is not started while it runs on another node, where it was left running or started by hand."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.documents.resources import Resource
from hacore.core.protocol.table import ALWAYS, And, Guard, Table
from hacore.core.protocol.tables.service_table import RUNS_NOWHERE_ELSE, SERVICE
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import with_table
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "ct:9"
"""Configured on n1, and running on n3."""


def add_service(**options: Any) -> SimulatedCluster:
    """Return a cluster whose n3 has no other service, so its LRM is idle."""
    cluster = SimulatedCluster("ct:1", "ct:2", **options)
    cluster.start_by_hand(SID, "n3")
    cluster.configure(SID, Resource("n1"))
    return cluster


def put_into_maintenance(cluster: SimulatedCluster) -> None:
    cluster.give_command("enable-node-maintenance n3")
    cluster.wait_until(30, lambda: cluster.status["nodes"]["n3"] == "maintenance")


def restart_lrm(cluster: SimulatedCluster) -> None:
    cluster.kill("n3", "lrm")


def do_nothing(_: SimulatedCluster) -> None:
    pass


@pytest.mark.thorough
@pytest.mark.parametrize("disturb", [do_nothing, put_into_maintenance, restart_lrm])
def test_new_service_waits_until_it_has_stopped_elsewhere(disturb: Callable[[SimulatedCluster], None]) -> None:
    cluster = add_service()
    disturb(cluster)
    cluster.assert_runs_on(60, SID, "n3")
    assert cluster.service_state(SID) == "new"
    cluster.stop_by_hand(SID, "n3")
    cluster.wait_for_running(SID, within_s=20)
    assert cluster.find_nodes(SID) == ["n1"]


def test_node_that_is_off_does_not_prevent_the_start() -> None:
    cluster = SimulatedCluster("ct:1", "ct:2")
    cluster.power_off("n3")
    cluster.add(SID, within_s=20)


def test_live_move_does_not_wait_for_a_third_node() -> None:
    cluster = SimulatedCluster("vm:1", "ct:2")
    cluster.pause("n3", "lrm", 60)
    cluster.move("vm:1", "n2", 20, "migrate")
    cluster.wait_for_running("vm:1", within_s=5)


def without_guard(table: Table) -> Table:
    """Return the service table with rows that no longer require RUNS_NOWHERE_ELSE."""

    def strip(guard: Guard) -> Guard:
        if guard == RUNS_NOWHERE_ELSE:
            return ALWAYS
        return And(strip(guard.left), strip(guard.right)) if isinstance(guard, And) else guard

    return replace(table, rows=tuple(replace(row, guard=strip(row.guard)) for row in table.rows))


@without_interlock()
def test_service_runs_twice_without_the_guard() -> None:
    """The guard is what prevents it: without it, the simulation finds two instances."""
    cluster = add_service(tables=with_table(without_guard(SERVICE)))
    with violates(r"ServicesGuarded|SingleOwner"):
        cluster.run(60)
