"""Each black-box test has a cluster of its own."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support.etcd.member import needs_etcd
from tests.support.needs import check_needs, needs, needs_control_groups
from tests.system.blackbox.lab import NODES, TIMING, Lab


@pytest.fixture
def node_count() -> int:
    return len(NODES)


@pytest.fixture
def timing() -> dict[str, float]:
    """Return the durations that differ from the defaults."""
    return TIMING


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory, node_count: int, timing: dict[str, float]) -> Iterator[Lab]:
    programs = needs("ip", "nft", "nsenter", "flock", python="prometheus_client", namespaces=True)
    check_needs(programs.mark, needs_etcd.mark, needs_control_groups.mark)
    with closing(Lab(tmp_path_factory.mktemp("lab"), node_count, timing)) as lab:
        yield lab
