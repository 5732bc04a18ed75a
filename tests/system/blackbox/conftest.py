"""Each black-box test has a cluster of its own."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support.etcd.member import needs_etcd
from tests.support.needs import check_needs, needs, needs_control_groups
from tests.system.blackbox.lab import NODES, Lab


@pytest.fixture
def node_count() -> int:
    return len(NODES)


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory, node_count: int) -> Iterator[Lab]:
    programs = needs("ip", "nft", "nsenter", "flock", python="prometheus_client", namespaces=True)
    check_needs(programs.mark, needs_etcd.mark, needs_control_groups.mark)
    with closing(Lab(tmp_path_factory.mktemp("lab"), node_count)) as lab:
        yield lab
