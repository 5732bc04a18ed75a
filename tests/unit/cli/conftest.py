"""Fixtures for tests of operators' commands."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.unit.cli.fake_cluster import RESOURCES, FakeCluster, resource


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FakeCluster]:
    """A cluster of three nodes without services."""
    cluster = FakeCluster(tmp_path)
    yield cluster
    cluster.store.close()


@pytest.fixture
def populated_cluster(cluster: FakeCluster) -> FakeCluster:
    """A cluster with services in each requested state."""
    states = {"proc:web": "started", "proc:db": "stopped", "proc:old": "disabled", "proc:own": "ignored"}
    cluster.put(RESOURCES, {sid: resource(f"node{i % 3 + 1}", state) for i, (sid, state) in enumerate(states.items())})
    return cluster
