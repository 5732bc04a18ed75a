"""Commands that would stop a service whose stop is known to fail."""

import json

import pytest

from hacore.node.reporter.inspections.hanging_mounts import warn_of_hanging_mounts
from hacore.node.reporter.inspections.pinned_disks import warn_of_pin
from tests.support.reported import report_findings
from tests.unit.admin.cli.fake_cluster import FakeCluster

APP, DB = "proc:app", "proc:db"
WAY_OUT = "rslave"


def pin_disk(cluster: FakeCluster, sid: str) -> None:
    record = cluster.records[sid]
    pin = warn_of_pin(sid, record["node"], "/srv/db", "812 (exporter)")
    cluster.write(**report_findings(record["node"], pin, request_id=record["request_id"]))


def let_mount_hang(cluster: FakeCluster, node: str) -> None:
    cluster.write(**report_findings(node, *warn_of_hanging_mounts(node, ["/mnt/backup"], [])))


@pytest.fixture
def running(cluster: FakeCluster) -> FakeCluster:
    """APP runs on node1, and DB on node2."""
    cluster.configure(APP, DB)
    cluster.settle()
    return cluster


@pytest.mark.parametrize(
    "command",
    [
        f"move {DB} node3",
        f"move {DB}",
        "node drain node2",
        f"restart {DB}",
        f"set {DB} --command other --restart now",
        f"set {DB} --prefer node3",
        f"cluster rule away {DB} --avoid node2",
    ],
)
def test_command_is_refused_while_the_disk_is_pinned(running: FakeCluster, command: str) -> None:
    running.run_ok(f"{command} --dry-run")
    pin_disk(running, DB)
    refusal = running.run_refused(command)
    assert f"{DB} would stay down" in refusal
    assert WAY_OUT in refusal
    assert WAY_OUT in running.run_expecting(1, f"{command} --dry-run").output


def test_required_service_stays_while_the_disk_of_its_dependent_is_pinned(running: FakeCluster) -> None:
    running.run_ok(f"set {APP} --requires {DB}")
    running.settle()
    pin_disk(running, APP)
    for command in (f"move {DB} node3", f"restart {DB}"):
        assert f"{APP} would stay down" in running.run_refused(command)


def test_hanging_mount_prevents_a_move_but_no_restart(running: FakeCluster) -> None:
    let_mount_hang(running, "node2")
    assert "exempt_mounts=/mnt/backup" in running.run_refused(f"move {DB} node3")
    running.run_ok(f"restart {DB}")


def test_restart_is_refused_while_a_mount_hangs_on_the_node_of_a_dependent(running: FakeCluster) -> None:
    running.run_ok(f"set {APP} --requires {DB}")
    running.settle()
    let_mount_hang(running, "node1")
    assert f"{APP} would stay down" in running.run_refused(f"restart {DB}")


def test_return_is_refused_until_the_service_has_no_failback(running: FakeCluster) -> None:
    running.run_ok("node drain node2")
    running.settle(rounds=10)
    pin_disk(running, DB)
    assert WAY_OUT in running.run_refused("node resume node2")
    running.run_ok(f"set {DB} --no-failback")
    running.run_ok("node resume node2")


def test_drill_moves_nothing(running: FakeCluster) -> None:
    pin_disk(running, DB)
    with running.run_master():
        [report] = json.loads(running.run_expecting(1, f"drill {DB} --yes --json").stdout)
    assert report["moves"] == []
    assert WAY_OUT in report["obstacles"][0]


def test_stop_is_requested_with_a_warning(running: FakeCluster) -> None:
    pin_disk(running, DB)
    assert [warning["code"] for warning in running.run_json(f"stop {DB}")["warnings"]] == ["disk_pinned"]
    assert running.resources[DB]["state"] == "stopped"


def test_pinned_disk_prevents_no_other_change(running: FakeCluster) -> None:
    pin_disk(running, DB)
    for command in (f"set {DB} --prefer node2", f"restart {APP} --dry-run", f"move {APP} node3", "node drain node1"):
        running.run_ok(command)
