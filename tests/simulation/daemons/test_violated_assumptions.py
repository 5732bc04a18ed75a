"""Assumptions of the proof, violated on purpose in simulation: a service then runs twice, which is detected.

No daemon can prevent this. docs/reference/assumptions.md says how hacore keeps each assumption from being violated.
"""

from __future__ import annotations

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.protocol.properties import FENCE_BEFORE_RECOVER, RUNS_WHERE_RECORDED, SERVICES_GUARDED
from hacore_lab.sim.node_state import Node
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def check_runs_twice(cluster: SimulatedCluster, sid: str) -> None:
    """Run until the service runs on two nodes; earlier signs of the violation are ignored."""
    cluster.sim.checker.disabled_properties = frozenset({FENCE_BEFORE_RECOVER, RUNS_WHERE_RECORDED, SERVICES_GUARDED})
    with violates(f"SingleOwner: {sid} runs on"):
        cluster.run(120)


def stop_watchdog(node: Node) -> None:
    """Make the timer that is running forget to reset the node."""
    node.fed_s = -1.0


def test_paused_virtual_machine_runs_its_service_twice() -> None:
    """The clock, the watchdog and all processes of the node stop, and continue later where they were."""
    cluster, pause_s = SimulatedCluster(), 60.0
    node = cluster.nodes["n2"]
    for daemon in node.daemons.values():
        cluster.sim.pause(daemon, pause_s)
    stop_watchdog(node)
    node.clock_offset_s -= node.clock_rate * pause_s
    check_runs_twice(cluster, "ct:2")


def test_slow_clock_runs_a_service_twice() -> None:
    """The node's deadline passes when its lock has long expired for the others."""
    cluster = SimulatedCluster()
    node = cluster.nodes["n2"]
    node.clock_offset_s += (node.clock_rate - 0.4) * cluster.sim.now
    node.clock_rate = 0.4
    cluster.cut("n2")
    check_runs_twice(cluster, "ct:2")


def test_watchdog_that_never_resets_runs_a_service_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster()
    monkeypatch.setattr(cluster.sim, "reset", lambda _: None)
    cluster.block_stops("ct:2")
    cluster.cut("n2")
    check_runs_twice(cluster, "ct:2")


def test_false_confirmation_runs_a_service_twice() -> None:
    """The node is cut off while its services are frozen, and an operator confirms that it is off."""
    cluster = SimulatedCluster()
    cluster.interrupt_update("n1")
    cluster.cut("n1")
    cluster.run(30)
    cluster.confirm_off("n1")
    check_runs_twice(cluster, "ct:1")


def test_unknown_service_of_a_node_that_is_cut_off_runs_twice() -> None:
    """hacore has never managed the service on n3, which cannot report it, and which no watchdog resets."""
    cluster = SimulatedCluster("ct:1", "ct:2")
    cluster.start_by_hand("ct:3", "n3")
    cluster.cut("n3")
    cluster.run(30)
    cluster.configure("ct:3", Resource("n1"))
    check_runs_twice(cluster, "ct:3")


def test_service_started_by_hand_runs_twice() -> None:
    cluster = SimulatedCluster()
    cluster.start_by_hand("ct:2", "n3")
    cluster.give_command("relocate ct:2 n1")
    check_runs_twice(cluster, "ct:2")
