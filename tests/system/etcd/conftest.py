"""Three real members for the tests of a module, or one for a test."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.cluster import EtcdCluster
from tests.support.etcd.member import EtcdMember, one_member


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with closing(EtcdCluster(tmp_path_factory.mktemp("three"))) as three:
        yield three


@pytest.fixture
def cluster(shared_cluster: EtcdCluster) -> EtcdCluster:
    """A cluster without faults."""
    shared_cluster.settle()
    return shared_cluster


@pytest.fixture
def member(tmp_path: Path) -> Iterator[EtcdMember]:
    with one_member(tmp_path) as member:
        yield member


@pytest.fixture
def store(member: EtcdMember) -> Iterator[EtcdStore]:
    with member.connect() as store:
        yield store
