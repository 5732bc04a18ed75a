"""A new cluster has other defaults than one that release 0.3.0 has created, and no command exchanges them."""

import tomllib

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_codec import convert
from hacore.core.documents.settings_document import CLUSTER_SETTINGS, NEW_CLUSTER_SETTINGS, Settings
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import MEMBERS, NODES, SETTINGS, FakeCluster

NAMES = [name for name in NEW_CLUSTER_SETTINGS if name in CLUSTER_SETTINGS]


def read_setting(cluster: FakeCluster, name: str) -> JSON:
    """Return the value that the daemons use."""
    return getattr(convert(cluster.value(SETTINGS), Settings, SETTINGS), name)


@pytest.mark.parametrize("is_new", [True, False], ids=["new", "updated"])
@pytest.mark.parametrize("name", NAMES)
def test_cluster_keeps_its_own_default(cluster: FakeCluster, name: str, *, is_new: bool) -> None:
    default = CLUSTER_SETTINGS[name].default
    other = NEW_CLUSTER_SETTINGS[name]
    if is_new:
        default, other = other, default
        cluster.write(**{MEMBERS: None, SETTINGS: None})
        assert create(cluster.directory, NODES, {})
    cluster.mark_updated()
    assert read_setting(cluster, name) == default
    unchanged = cluster.run_ok("export")
    assert name not in unchanged
    change = f"cluster set {name}={str(other).lower()}"

    cluster.run_ok(change)
    changed = cluster.run_ok("export")
    assert tomllib.loads(changed)["settings"][name] == other
    cluster.run_ok(f"cluster set {name}=")
    assert read_setting(cluster, name) == default

    cluster.run_ok("apply --prune", cluster.write_file(changed))
    assert read_setting(cluster, name) == other
    for _ in range(2):
        cluster.run_ok("apply --prune", cluster.write_file(unchanged))
        assert read_setting(cluster, name) == default
