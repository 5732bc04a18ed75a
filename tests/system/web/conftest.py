"""A history for the tests of the status page."""

from pathlib import Path

import pytest

from tests.support.simulated_incidents import BRING_BACK, boot, combine, cut_off, lose_power, simulate


@pytest.fixture(scope="session")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The store of a simulated cluster. First n2 loses its power; after its return, its network."""
    directory = tmp_path_factory.mktemp("recorded")
    simulate(directory, combine(lose_power, 16, boot, 4, BRING_BACK, 8, cut_off), 20.0)
    return directory
