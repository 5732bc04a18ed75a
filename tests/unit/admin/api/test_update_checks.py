"""New keys, types and kinds of hold are refused until all nodes are updated. Old ones stand in for them here."""

import pytest

from hacore.core.documents.progress import progress_key
from hacore.core.documents.stored_format import make_format_documents
from hacore.core.protocol import previous_release
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import FakeCluster

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")

OLD_REPORT = {"at_s": 1, "schema_level": previous_release.FORMAT}
NEW_FEATURES = {
    "the setting priority",
    "the setting max_workers",
    "the kind of hold mount",
    "the type unit",
    "the key environment of the type proc",
}


@pytest.fixture
def updated(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    """Return a cluster whose nodes all run a version with one new feature of each kind."""
    monkeypatch.setattr(previous_release, "MISSING_FEATURES", previous_release.MISSING_FEATURES | NEW_FEATURES)
    cluster.configure("proc:a")
    cluster.mark_updated()
    return cluster


@pytest.mark.parametrize(
    "command",
    [
        "set proc:a --local-data",
        "set proc:a --priority 1",
        "add proc:b --command 'exec sleep 9' --priority 1",
        "set proc:a --holds mount:/srv",
        "set proc:a --set environment.A=b",
        "add unit:b",
        "cluster set max_workers=9",
    ],
)
def test_new_feature_waits_for_the_last_node(updated: FakeCluster, command: str) -> None:
    updated.put(progress_key("node3", "lrm"), OLD_REPORT)
    assert "hacore on node3 has not" in updated.run_refused(command)
    updated.mark_updated()
    updated.run_ok(command)


@pytest.mark.parametrize("daemon", ["crm", "lrm"])
@pytest.mark.parametrize("progress", [None, "damaged", OLD_REPORT])
def test_file_needs_the_report_of_each_daemon(updated: FakeCluster, daemon: str, progress: JSON) -> None:
    updated.put(progress_key("node2", daemon), progress)
    assert "priority is new" in updated.apply_refused('[services."proc:b"]\ncommand = "exec sleep 9"\npriority = 1')


def test_store_of_the_present_format_needs_no_report(updated: FakeCluster) -> None:
    updated.put(progress_key("node3", "lrm"), None)
    updated.write(**make_format_documents())
    updated.run_ok("set proc:a --priority 1")


def test_other_changes_and_the_way_back_stay_possible_after_a_rollback(updated: FakeCluster) -> None:
    updated.run_ok("set proc:a --priority 1")
    updated.put(progress_key("node3", "lrm"), OLD_REPORT)
    updated.run_ok("set proc:a --max-restart 5")
    updated.run_ok("set proc:a --priority 0")


def test_node_of_0_3_prevents_each_change_but_its_removal(updated: FakeCluster) -> None:
    updated.put(progress_key("node3", "lrm"), {"at_s": 1})
    assert "update all nodes to 0.4.0 first" in updated.run_refused("set proc:a --max-restart 5")
    updated.run_ok("node remove node3")
    updated.run_ok("set proc:a --max-restart 5")
