"""Fixtures for tests of the Python API."""

from collections.abc import Iterator

import pytest

from hacore import Cluster
from tests.unit.admin.cli.conftest import active_master, cluster, no_wait_for_searches, populated_cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster

__all__ = ["active_master", "cluster", "no_wait_for_searches", "populated_cluster"]


@pytest.fixture
def api(populated_cluster: FakeCluster, capsys: pytest.CaptureFixture[str]) -> Iterator[Cluster]:
    """A connection to the populated cluster. The test fails if anything is printed."""
    with Cluster.open(populated_cluster.directory) as connection:
        yield connection
    assert capsys.readouterr() == ("", "")
