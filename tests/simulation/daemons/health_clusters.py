"""Simulated clusters for tests of health checks, and of the members of a group."""

import pytest

from hacore.core.documents.resources import Resource
from hacore_lab.sim.cluster_state import GROUP_PARTS
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.memory_traces import record_in_memory

SID, GROUP = "ct:1", "group:1"


class Cluster(SimulatedCluster):
    def wait_for_health(self, sid: str, health: str | None, within_s: float = 20) -> None:
        for _ in range(int(within_s * 5)):
            self.run(0.2)
            if self.show(sid).health == health:
                return
        pytest.fail(f"{sid} is not {health}\n{self.sim.format_log()}")


class TracedCluster(Cluster):
    def start(self) -> None:
        self.traces = record_in_memory(self.sim)
        super().start()


ADDRESS, DISK, SERVER = GROUP_PARTS


class GroupCluster(TracedCluster):
    def __init__(self) -> None:
        super().__init__(SID)
        self.configure(GROUP, Resource("n2", config={"members": [*GROUP_PARTS]}))
        self.wait_for_states("running running running")
        self.services.driver_calls.clear()

    def count(self, verb: str) -> list[int]:
        """Return how often each member was started or stopped since the group's first start."""
        calls = self.services.driver_calls
        return [sum(calls[verb, node, GROUP, part] for node in self.nodes) for part in GROUP_PARTS]

    def wait_for_states(self, states: str) -> None:
        for _ in range(100):
            self.run(1)
            group = self.show(GROUP)
            if group.running and [it.state for it in group.members] == states.split():
                return
        pytest.fail(f"{group}\n{self.sim.format_log()}")
