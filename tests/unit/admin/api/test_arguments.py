"""Values that cannot be stored are refused before anything is written."""

from math import nan

import pytest

from hacore import Cluster
from hacore.core.documents.rules import NodeAffinity
from hacore.core.errors import ArgumentError
from tests.unit.admin.cli.fake_cluster import FakeCluster


@pytest.mark.parametrize(
    "call",
    [
        "api.add('proc:new', 'node1', command='true', settings=None)",
        "api.add('proc:new', 'node1', command='true', secrets={'environment.KEY': 3})",
        "api.add_rule('home', NodeAffinity(['proc:web'], {'node1': 1}, strict='yes'))",
        "api.add_rule('home', NodeAffinity(['proc:web'], {'node1': 1.5}))",
        "api.documents().replace('resources', ('proc:web', 'ports'), {80})",
        "api.documents().replace('resources', ('proc:web', 'weight'), nan)",
    ],
)
def test_bad_argument_changes_nothing(api: Cluster, populated_cluster: FakeCluster, call: str) -> None:
    with populated_cluster.assert_unchanged(), pytest.raises(ArgumentError):
        eval(call, {"api": api, "nan": nan, "NodeAffinity": NodeAffinity})
