"""Fixtures for tests of operators' commands."""

from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from hacore.admin.api.service_edits import ServiceEditor
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster, pretend_local_cluster, resource
from tests.unit.admin.cli.healthy_host import HealthyHost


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


@pytest.fixture
def active_master(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Let a master renew its lock. Otherwise the status shows no service as running."""
    pretend_local_cluster(monkeypatch)
    cluster.put_manager_lock("node1", 1, 1, 7.51)
    with cluster.renew_manager_lock():
        yield


@pytest.fixture
def fast_master_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let two seconds pass per read of the status, so that the wait for a dead master ends soon."""
    monkeypatch.setattr("hacore.admin.api.status_reader.now_s", count(step=2.0).__next__)
    monkeypatch.setattr("hacore.admin.api.status_reader.POLL_INTERVAL_S", 0.0)


@pytest.fixture
def no_wait_for_searches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let `add` return at once. After ``mark_updated`` it would wait for the reports of nodes that do not run."""
    defaults = ServiceEditor.add.__kwdefaults__ or {}
    monkeypatch.setattr(ServiceEditor.add, "__kwdefaults__", {**defaults, "check_timeout_s": 0.0})


@pytest.fixture
def host(
    cluster: FakeCluster, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> HealthyHost:
    return HealthyHost(cluster, tmp_path_factory.mktemp("machine"), monkeypatch)


@pytest.fixture
def directory(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty directory on the host alpha. Its path is relative, so that lines always break at the same words."""
    monkeypatch.chdir(tmp_path_factory.mktemp("machine"))
    monkeypatch.setattr("socket.gethostname", lambda: "alpha")
    return Path("DIR")
