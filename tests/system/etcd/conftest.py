"""Three real members for the tests of a module."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support.etcd.cluster import EtcdCluster


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with closing(EtcdCluster(tmp_path_factory.mktemp("three"))) as three:
        yield three


@pytest.fixture
def cluster(shared_cluster: EtcdCluster) -> EtcdCluster:
    """A cluster without faults."""
    shared_cluster.settle()
    return shared_cluster
