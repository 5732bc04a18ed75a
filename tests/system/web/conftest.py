"""A history for the tests of the status page."""

from pathlib import Path

import pytest

from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history


@pytest.fixture(scope="session")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The store of a simulated cluster. First n2 loses its power; after its return, its network."""
    directory, sim = tmp_path_factory.mktemp("recorded"), Simulator(1)
    with record_history(sim, directory):
        sim.start_cluster({"vm:1": "n1", "vm:2": "n2", "ct:3": "n3"})
        sim.run(8.0)
        sim.power_off("n2", "power")
        sim.run(16.0)
        sim.boot("n2")
        sim.run(4.0)
        Operator(sim).give_command("relocate vm:2 n2")
        sim.run(8.0)
        sim.cut("n2")
        sim.run(20.0)
    return directory
