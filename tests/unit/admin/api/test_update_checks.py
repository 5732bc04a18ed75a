"""New keys, types and kinds of hold are refused until all nodes are updated. Old ones stand in for them here."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.progress import progress_key
from hacore.core.documents.resources import SERVICE_SETTINGS
from hacore.core.documents.schema_levels import HOLD_LEVELS, SCHEMA_LEVEL, TYPE_KEY_LEVELS, TYPE_LEVELS
from hacore.core.documents.settings_document import CLUSTER_SETTINGS
from hacore.core.protocol.requests import JSON
from hacore.services.registry import BUILT_IN_TYPES
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

NEXT_LEVEL = SCHEMA_LEVEL + 1


@pytest.fixture
def updated(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    """Return a cluster whose nodes all run a version with one new feature of each kind."""
    for fields, name in ((SERVICE_SETTINGS, "priority"), (CLUSTER_SETTINGS, "max_workers")):
        setting = replace(fields[name].setting, level=NEXT_LEVEL)
        monkeypatch.setitem(fields, name, replace(fields[name], setting=setting))
    monkeypatch.setitem(HOLD_LEVELS, "mount", NEXT_LEVEL)
    monkeypatch.setitem(TYPE_LEVELS, "unit", NEXT_LEVEL)
    monkeypatch.setitem(TYPE_KEY_LEVELS, ("proc", "environment"), NEXT_LEVEL)
    cluster.configure("proc:a")
    cluster.mark_updated(NEXT_LEVEL)
    return cluster


@pytest.mark.parametrize(
    "command",
    [
        "set proc:a --priority 1",
        "add proc:b --command 'exec sleep 9' --priority 1",
        "set proc:a --holds mount:/srv",
        "set proc:a --set environment.A=b",
        "add unit:b",
        "cluster set max_workers=9",
    ],
)
def test_new_feature_waits_for_the_last_node(updated: FakeCluster, command: str) -> None:
    updated.put(progress_key("node3", "lrm"), {"at_s": 1})
    assert "hacore on node3 has not" in updated.run_refused(command)
    updated.mark_updated(NEXT_LEVEL)
    updated.run_ok(command)


@pytest.mark.parametrize("daemon", ["crm", "lrm"])
@pytest.mark.parametrize("progress", [None, "damaged", {"at_s": 1}, {"at_s": 1, "schema_level": SCHEMA_LEVEL}])
def test_file_needs_the_report_of_each_daemon(updated: FakeCluster, daemon: str, progress: JSON) -> None:
    updated.put(progress_key("node2", daemon), progress)
    assert "priority is new" in updated.apply_refused('[services."proc:b"]\ncommand = "exec sleep 9"\npriority = 1')


def test_other_changes_and_the_way_back_stay_possible_after_a_rollback(updated: FakeCluster) -> None:
    updated.run_ok("set proc:a --priority 1")
    updated.put(progress_key("node3", "lrm"), {"at_s": 1})
    updated.run_ok("set proc:a --max-restart 5")
    updated.run_ok("set proc:a --priority 0")


def test_instance_of_an_agent_waits_for_the_last_node(cluster: FakeCluster) -> None:
    command = "add ocf:a_1 --set agent=test:Dummy --set instance=a.1"
    cluster.mark_updated(1)
    assert "the key instance of ocf:a_1 is new" in cluster.run_refused(command)
    cluster.mark_updated()
    cluster.run_ok(command)


def test_each_addition_has_a_level() -> None:
    """These are the numbers of hacore 0.3.0, so never raise them: declare the ``level`` of what you have added."""
    assert [field.setting.level for field in SERVICE_SETTINGS.values()].count(0) == 12
    assert [field.setting.level for field in CLUSTER_SETTINGS.values()].count(0) == 15
    assert len(BUILT_IN_TYPES.keys() - TYPE_LEVELS.keys()) == 6
