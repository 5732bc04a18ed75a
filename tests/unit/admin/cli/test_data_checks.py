"""Commands that would leave data behind, or mount a disk on two nodes."""

import pytest

from hacore.core.documents.node_reports import LATE_MOUNTS_REPORT, LOCAL_DATA_REPORT, SEEN_DISKS_REPORT
from tests.unit.admin.cli.fake_cluster import FakeCluster

DB, APP, DATA, MOUNT = "proc:db", "proc:app", "/var/lib/db", "mount:/srv/db"
MOVES = [f"move {DB} node2", f"move {DB}", f"move {APP} node2", "node drain node1"]


@pytest.fixture
def running(cluster: FakeCluster) -> FakeCluster:
    """DB and its companion APP run on node1."""
    cluster.configure(DB, APP)
    cluster.mark_updated()
    cluster.run_ok(f"cluster rule pair {DB} {APP} --together")
    cluster.settle()
    return cluster


def report_mount(cluster: FakeCluster, **answers: bool) -> None:
    cluster.put(LATE_MOUNTS_REPORT.key("node1"), {MOUNT: {"sids": [DB], "uuids": ["0b1c", "of-the-volume-group"]}})
    for node, is_seen in answers.items():
        cluster.put(SEEN_DISKS_REPORT.key(node), {"0b1c": False, "of-the-volume-group": is_seen})


@pytest.mark.parametrize("command", MOVES)
def test_move_of_local_data_needs_an_override(running: FakeCluster, command: str) -> None:
    running.put(LOCAL_DATA_REPORT.key("node1"), {DB: [DATA]})
    assert DATA in running.run_refused(command)
    assert DATA in running.run(f"{command} --dry-run").output
    assert DATA not in running.run(f"{command} --dry-run --leave-data").output
    running.run_ok(f"{command} --leave-data --no-wait")
    assert running.queued_commands()


def test_key_ends_the_problem_and_the_refusals(running: FakeCluster) -> None:
    running.put(LOCAL_DATA_REPORT.key("node1"), {DB: [DATA]})
    assert DATA in running.list_warnings("local_data")[DB]
    assert DATA in running.run(f"drill {APP} --yes").output
    assert not running.queued_commands()
    running.run_ok(f"set {DB} --local-data --no-wait")
    assert not running.list_warnings("local_data")
    running.run_ok("node drain node1 --no-wait")


def test_drain_of_another_node_needs_no_override(running: FakeCluster) -> None:
    running.put(LOCAL_DATA_REPORT.key("node2"), {DB: [DATA]})
    running.run_ok("node drain node2 --no-wait")


@pytest.mark.parametrize("answers", [{}, {"node2": True, "node3": True}])
@pytest.mark.parametrize("command", MOVES)
def test_late_mount_refuses_a_move_until_it_is_dismissed(
    running: FakeCluster, command: str, answers: dict[str, bool]
) -> None:
    report_mount(running, **answers)
    assert MOUNT in running.run_refused(f"{command} --leave-data")
    assert MOUNT in running.list_warnings("late_mount")[DB]
    running.run_ok(f"node dismiss {MOUNT}")
    assert not running.list_warnings("late_mount")
    running.run_ok(f"{command} --no-wait")


def test_late_mount_closes_only_the_nodes_that_see_its_disk(running: FakeCluster) -> None:
    report_mount(running, node2=True, node3=False)
    assert MOUNT in running.run_refused(f"move {DB} node2")
    assert running.read_json(f"move {DB} --no-wait")["node"] == "node3"


def test_disk_that_no_other_node_sees_is_no_problem(running: FakeCluster) -> None:
    report_mount(running, node2=False, node3=False)
    assert not running.list_warnings("late_mount")
    running.run_ok("node drain node1 --no-wait")
