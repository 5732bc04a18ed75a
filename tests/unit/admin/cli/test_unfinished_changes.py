"""An update or a removal that has left a step undone reports that, and names a way out."""

import os
from unittest.mock import MagicMock, Mock

import pytest

from hacore.admin.api import update
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.node_reports import CHECKS_REPORT
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.errors import StoreUnavailableError
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_stored_rule

UPDATE = "node update node1 -- true"


@pytest.fixture
def node(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    """A cluster in which this machine is node1, whose daemons restart at once. Its service needs an entry."""
    cluster.configure("proc:web")
    cluster.settle()
    cluster.put(RULES, {"proxy": make_stored_rule("node-check", "proc:web", check={"command": "true"})})
    cluster.put(CHECKS_REPORT.key("node1"), {"proxy": {"state": "passing"}})
    cluster.put_manager_lock("node1", 1)
    monkeypatch.setattr(update, "lock_holder_pid", lambda _: os.getpid())
    monkeypatch.setattr(update, "os", Mock())  # sends no signal
    monkeypatch.setattr(update, "ProcessLock", MagicMock())
    monkeypatch.setattr(update, "wait_until", lambda condition, *_: condition())
    for step in (
        "_require_live_master",
        "_wait_until_down",
        "_restart_daemons",
        "_wait_until_restored",
        "_await_moves",
    ):
        monkeypatch.setattr(update._NodeUpdate, step, Mock(return_value=""))
    return cluster


@pytest.mark.parametrize("outcome", ["proc:web", StoreUnavailableError("no answer", "nothing was changed")])
def test_update_is_incomplete_if_the_return_of_a_service_is_not_seen(
    node: FakeCluster, monkeypatch: pytest.MonkeyPatch, outcome: object
) -> None:
    monkeypatch.setattr(update._NodeUpdate, "_await_moves", Mock(side_effect=["", outcome]))
    error = node.run_expecting(3, UPDATE).stderr.splitlines()[-1]
    assert "nothing was changed" not in error
    assert "`hacore " in error


def test_update_names_the_service_that_has_not_left(node: FakeCluster) -> None:
    assert "warning: proc:web stays on node1" in node.run_expecting(0, UPDATE).stderr


def test_failed_command_names_a_way_out(node: FakeCluster) -> None:
    assert "repeat the update" in node.run_expecting(3, "node update node1 -- false").stderr


def test_rolling_update_names_a_way_out(cluster: FakeCluster) -> None:
    assert "repeat this command" in cluster.run_expecting(1, "node update --rolling --via false -- true").stderr


@pytest.mark.parametrize("name", ["node3", "witness"])
def test_removal_without_the_authority_reports_the_remaining_member(cluster: FakeCluster, name: str) -> None:
    cluster.put(ETCD_KEY, {"node1": "https://192.0.2.1:2379", name: "https://192.0.2.3:2379"})
    assert "on a node that has the certificate authority" in cluster.run_expecting(1, f"node remove {name}").stderr
