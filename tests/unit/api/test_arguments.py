"""Arguments that a command line could not express are refused before anything is written."""

from math import inf, nan

import pytest

from hacore import Cluster
from hacore.core.documents.schema import MEMBERS, RESOURCES, STATUS
from hacore.core.errors import ArgumentError
from tests.unit.cli.fake_cluster import FakeCluster


@pytest.mark.parametrize(
    "call",
    [
        "api.open(None)",
        "api.open(api.directory, on_progress=None)",
        "api.add(None, 'node1')",
        "api.add('proc:new', 'node1', command='true', check_timeout_s=None)",
        "api.add('proc:new', 'node1', command='true', settings=None)",
        "api.add('proc:new', 'node1', command='true', secrets={'environment.KEY': 3})",
        "api.change('proc:web', command='true', restart='later')",
        "api.change('proc:web', command='true', check=None)",
        "api.remove('proc:web', if_running='Stop')",
        "api.remove('proc:web', if_running='stop', timeout_s='1')",
        "api.change_settings({}).wait(nan)",
        "api.change_settings(None)",
        "api.add_rule('home', None)",
        "api.confirm_off(1)",
        "api.plan().node_down(None)",
        "api.why().fenced(None)",
        "api.documents().delete('settings', '')",
        "api.documents().replace('resources', ('proc:web', 'ports'), {80})",
        "api.documents().replace('resources', ('proc:web', 'weight'), nan)",
    ],
)
def test_bad_argument_changes_nothing(api: Cluster, populated_cluster: FakeCluster, call: str) -> None:
    before = populated_cluster.snapshot()
    with pytest.raises(ArgumentError):
        eval(call, {"api": api, "inf": inf, "nan": nan})
    assert populated_cluster.snapshot() == before


@pytest.mark.parametrize("key", [RESOURCES, STATUS, MEMBERS])
def test_null_deletes_no_essential_document(populated_cluster: FakeCluster, key: str) -> None:
    assert "cannot be deleted as a whole" in populated_cluster.run_refused("document", "set", key, "null")
