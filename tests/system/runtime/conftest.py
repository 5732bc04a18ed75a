"""One node's workers, or a whole cluster of real processes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.core.supervision import part_machine, parts
from hacore_lab.local.process_kills import remove_empty_cgroups
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.worker_node import WorkerNode


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[WorkerNode]:
    monkeypatch.setenv("OCF_ROOT", str(tmp_path))
    for module in (part_machine, parts):
        monkeypatch.setattr(module, "RETRY_S", 0.01)
    yield (node := WorkerNode(tmp_path))
    for thread in node.workers.cancel():  # or else it would call the agent of the next test
        thread.join()
    node.trace.close()
    remove_empty_cgroups(tmp_path / "services")


@pytest.fixture
def cluster(shared_cluster: ProcessCluster) -> Iterator[ProcessCluster]:
    """The module's cluster, when it is healthy; after the test, no node was reset, and no service has run twice."""
    shared_cluster.settle()
    yield shared_cluster
    assert shared_cluster.list_resets() == []
    assert shared_cluster.detector_events("overlap") == []
