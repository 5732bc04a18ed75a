"""A command succeeds only if its result holds, and states what comes later, or will not last."""

from collections.abc import Iterator

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RESOURCES, STATUS
from hacore.core.documents.manager_status import CrashLoop
from hacore.node.reporter.inspections.hanging_mounts import warn_of_hanging_mounts
from tests.support.reasons import make_reason
from tests.support.reported import report_findings
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_record, resource

WEB, DB = "proc:web", "proc:db"
WAIT = "--timeout 30"

pytestmark = pytest.mark.usefixtures("no_wait_for_searches")


@pytest.fixture
def running(cluster: FakeCluster) -> Iterator[FakeCluster]:
    """WEB runs on node1, and DB on node2."""
    cluster.configure(WEB, DB)
    with cluster.run_master():
        yield cluster


def list_warnings(cluster: FakeCluster, command: str) -> dict[str, str]:
    return {warning["code"]: warning["text"] for warning in cluster.run_json(command)["warnings"]}


def test_move_that_a_rule_undoes_lasts_with_the_advised_option(running: FakeCluster) -> None:
    running.run_ok(f"set {WEB} --prefer node1")
    assert f"`hacore set {WEB} --no-failback`" in list_warnings(running, f"move {WEB} node3 {WAIT}")["will_not_stay"]
    running.run_ok(f"set {WEB} --no-failback")
    assert list_warnings(running, f"move {WEB} node3 {WAIT}") == {}
    assert running.records[WEB]["node"] == "node3"


@pytest.mark.parametrize(
    "commands",
    [
        [f"node drain node1 {WAIT}"],
        [f"set {WEB} --prefer node1", f"node drain node1 {WAIT}"],
        [f"set {WEB} --prefer node1", f"stop {WEB} {WAIT}"],
    ],
    ids=["drain", "preferred node is drained", "stopped"],
)
def test_move_warns_of_a_later_return(running: FakeCluster, commands: list[str]) -> None:
    for command in commands:
        running.run_ok(command)
    assert "move to node1" in list_warnings(running, f"move {WEB} node2 {WAIT}")["will_not_stay"]
    running.run_ok("node resume node1")
    running.run_ok(f"start {WEB}")
    running.settle(rounds=8)
    assert running.records[WEB]["node"] == "node1"


def test_cancelled_move_of_a_drain_warns_of_the_next_attempt(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"vm:100": resource("node1", config={})})
    cluster.put_record("vm:100", make_record("migrate", target="node2"), maintenance=["node1"])
    assert "`hacore node resume node1`" in list_warnings(cluster, "move vm:100 --cancel")["will_not_stay"]


def test_requests_during_a_pause_warn_of_it(running: FakeCluster) -> None:
    running.run_ok(f"cluster pause {WAIT}")
    commands = f"start {WEB}", f"set {WEB} --prefer node3", f"stop {DB}", "add proc:new --command true"
    for command in (*commands, f"cluster rule spread {WEB} {DB} --apart", "node resume node1"):
        assert "`hacore cluster resume`" in list_warnings(running, command)["disarmed"], command
    assert list_warnings(running, "cluster set scheduler=static") == {}


@pytest.mark.usefixtures("active_master")
def test_return_of_a_service_that_had_crashed_is_shown_before_it_happens(running: FakeCluster) -> None:
    running.run_ok(f"node drain node1 {WAIT}")
    running.update(STATUS, crash_loops={WEB: dump(CrashLoop(2, make_reason("exit code 3"), is_looping=True))})
    assert f"{WEB} will return later" in running.run_flat(f"node resume node1 {WAIT}")
    running.settle()
    assert running.records[WEB]["node"] != "node1"
    for command in ("status", f"why {WEB}"):
        text = running.run_flat(command)
        assert "has not returned to node1 yet" in text
        assert f"it returns when {WEB} has run for" in text
    running.update(STATUS, crash_loops={})
    running.settle()
    assert running.records[WEB]["node"] == "node1"


def test_resumed_node_gets_nothing_back_during_a_pause(running: FakeCluster) -> None:
    running.run_ok(f"cluster pause {WAIT}")
    assert "no service returns until" in running.run_flat(f"node resume node1 {WAIT}")


def test_resume_does_not_end_a_shutdown(running: FakeCluster) -> None:
    running.run_ok("cluster shutdown")
    assert "`hacore cluster shutdown --cancel`" in running.run_flat(f"cluster resume {WAIT}")


def test_drain_names_the_unmanaged_services_that_stay(running: FakeCluster) -> None:
    running.run_ok(f"set {DB} --state unmanaged {WAIT}")
    answer = running.run_flat(f"node drain node2 {WAIT}")
    assert f"{DB} may still run there" in answer
    assert "runs no services" not in answer


def test_fencing_fails_if_a_service_is_not_recovered(cluster: FakeCluster) -> None:
    cluster.configure(WEB)
    cluster.run_ok(f"set {WEB} --only-on node1")
    cluster.settle()

    def lose_node() -> None:
        cluster.put("commands", {"last_id": 1, "queue": []})
        nodes = {"node1": "unknown", "node2": "online", "node3": "online"}
        cluster.put_record(WEB, make_record("recovery"), nodes=nodes)

    with cluster.replace_sleep(lose_node):
        failure = cluster.run_expecting(1, "node fence node1 --yes --timeout 1").stderr
    assert f"{WEB} cannot be recovered" in failure


def test_set_lists_the_move_that_a_new_rule_causes(running: FakeCluster) -> None:
    assert f"{WEB} will move from node1 to node3." in running.run_ok(f"set {WEB} --prefer node3")


@pytest.mark.parametrize(("sid", "is_ending"), [(WEB, True), ("group:shop", True), ("unit:mail", False)])
def test_removal_states_that_processes_end_with_hacore(cluster: FakeCluster, sid: str, is_ending: bool) -> None:
    group = resource("node1", config={"members": ["proc:app"], "app": {"command": "true"}})
    cluster.put(RESOURCES, {WEB: resource("node1"), "group:shop": group, "unit:mail": resource("node1", config={})})
    assert ("end when hacore is stopped" in cluster.run_ok(f"remove {sid} --leave-running")) == is_ending


@pytest.mark.parametrize("relation", ["together", "requires"])
def test_drill_counts_the_health_check_of_a_companion_or_dependent(cluster: FakeCluster, relation: str) -> None:
    cluster.put(RESOURCES, {DB: resource("node1"), WEB: resource("node1", health={"command": "true"})})
    cluster.run_ok(f"set {WEB} --{relation} {DB}")
    cluster.settle(rounds=8)
    # With an obstacle, the report has no moves, and needs no node that runs checks.
    cluster.write(**report_findings("node1", *warn_of_hanging_mounts("node1", ["/mnt/backup"], [])))
    [report] = cluster.read_json(f"drill {DB} --yes")
    assert report["has_health_check"]
