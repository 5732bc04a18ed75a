"""Clusters of real processes, for one test or for all tests of a module."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from hacore_lab.local.demo import TIMING
from hacore_lab.local.sqlite import store_path
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import PATIENT_TIMING, ProcessCluster

QUICK_TIMING = {**PATIENT_TIMING, "round_s": 0.3, "monitor_s": 0.5}
OUTAGE_TIMING = {**TIMING, "watchdog_s": 7.0, "offline_s": 5.0}
"""Leaves a busy machine the time to start daemons."""
WAIT_S = MAX_WAIT_S / 2


@contextmanager
def run_cluster(path: Path, kind: type[ProcessCluster] = ProcessCluster, **options: Any) -> Iterator[ProcessCluster]:
    """Yield a healthy cluster. Afterwards, no service has run twice."""
    with closing(kind(path, **options)) as cluster:
        cluster.settle()
        yield cluster
        assert cluster.detector_events("overlap") == []


def share_cluster(**options: Any) -> object:
    """Return a module's fixture ``shared_cluster``."""

    @pytest.fixture(scope="module")
    def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
        with run_cluster(tmp_path_factory.mktemp("shared"), **options) as cluster:
            yield cluster

    return shared_cluster


@contextmanager
def block_writes(cluster: ProcessCluster) -> Iterator[None]:
    with closing(sqlite3.connect(store_path(cluster.directory), timeout=MAX_WAIT_S)) as connection:
        connection.execute("BEGIN IMMEDIATE")
        yield


def count_events(cluster: ProcessCluster, node: str, event: str, daemon: str = "lrm") -> int:
    return sum(line.get("event") == event for line in cluster.trace(node, daemon))
