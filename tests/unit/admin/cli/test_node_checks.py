"""Commands name the node check that is in their way."""

import pytest

from hacore.core.documents.document_keys import RULES
from hacore.core.documents.node_reports import CHECKS_REPORT
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    ONLINE,
    FakeCluster,
    make_record,
    make_stored_rule,
)

FAILURE = "the check gateway fails on node2: exit code 1"


@pytest.fixture
def failing(cluster: FakeCluster) -> FakeCluster:
    """A service that runs on node1, and whose check fails on all nodes."""
    cluster.configure("proc:web")
    cluster.put_record("proc:web", make_record("started", running=True), nodes=ONLINE)
    cluster.put(RULES, {"gateway": make_stored_rule("node-check", "proc:web", check={"command": "false"})})
    for node in NODES:
        cluster.put(CHECKS_REPORT.key(node), {"gateway": {"state": "failing", "reason": "exit code 1"}})
    return cluster


def test_move_is_refused_at_once(failing: FakeCluster) -> None:
    assert FAILURE in failing.run_refused("move proc:web node2")


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("status proc:web", "gateway"),
        ("plan node-down node1", f"would have no node: {FAILURE}"),
        ("node drain node1 --dry-run", f"cannot leave node1: {FAILURE}"),
        ("node drain node1", f"warning: proc:web cannot leave node1: {FAILURE}"),
        ("restart proc:web", "suitable node: proc:web is restarted when node1 passes its checks"),
    ],
)
def test_check_is_named(failing: FakeCluster, command: str, text: str) -> None:
    assert text in failing.run(command).output


def test_why_names_the_check_that_delays_a_restart(failing: FakeCluster) -> None:
    failing.run_ok("restart proc:web")
    assert "is restarted when node1 passes" in failing.run_flat("why proc:web")
