"""hacore node drain and resume, cluster pause and resume, and the settings."""

from functools import partial

import pytest

from hacore.admin.api.cluster_goals import drain_node, release_watchdogs
from hacore.admin.api.goals import check_goal
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_codec import dump
from hacore.core.documents.manager_status import Disarm, ServiceRecord, Status
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot, Unavailable
from hacore_lab.local.sqlite import SqliteStore
from tests.unit.admin.cli.fake_cluster import NODES, STATUS, FakeCluster, make_record

DISARMED = {"disarm": {"mode": "freeze", "state": "disarmed"}}


def test_commands_are_queued_but_not_twice_in_a_row(cluster: FakeCluster) -> None:
    for command in ("node drain node2", "node drain node2", "node resume node2", "cluster pause --mode ignore"):
        cluster.run_ok(command)
    assert cluster.queued_commands() == [
        "enable-node-maintenance node2",
        "disable-node-maintenance node2",
        "disarm-ha ignore",
    ]


def test_arm_queues_nothing_in_an_armed_cluster(cluster: FakeCluster) -> None:
    cluster.run_ok("cluster resume --timeout 1")
    cluster.run_ok("cluster pause")
    cluster.run_ok("cluster resume")
    assert cluster.queued_commands() == ["disarm-ha freeze", "arm-ha"]


def test_commands_in_a_disarmed_cluster(cluster: FakeCluster) -> None:
    cluster.put(STATUS, DISARMED)
    cluster.run_ok("cluster pause --timeout 1")
    assert "no service can move; run `hacore cluster resume`" in cluster.run_refused("node drain node1")
    cluster.run_ok("cluster resume")
    cluster.run_ok("node drain node1")
    cluster.run_ok("cluster pause")
    assert cluster.queued_commands() == ["arm-ha", "enable-node-maintenance node1", "disarm-ha freeze"]


def test_maintenance_of_an_offline_node_can_be_requested_repeatedly(cluster: FakeCluster) -> None:
    with cluster.run_master(online=NODES[:2]):
        for _ in range(2):
            cluster.run_ok("node drain node3 --timeout 10")


@pytest.mark.parametrize(("result", "is_done"), [("", None), ("success", True)])
def test_maintenance_waits_for_a_frozen_service_unless_it_was_stopped(
    cluster: FakeCluster, result: str, is_done: bool | None
) -> None:
    cluster.put_record("proc:a", make_record("freeze", "node3"), nodes={"node3": "maintenance"}, maintenance=["node3"])
    cluster.put("lrm/node3", {"services": {"proc:a": {"answers": {"1": {"result": result}}}}})
    assert check_goal(partial(drain_node, "node3"), ClusterView(cluster.snapshot(), 0.0)).done is is_done


def test_disarm_names_the_service_in_error_that_it_waits_for() -> None:
    status = Status(services={"proc:a": ServiceRecord("error", "node1", "1")}, disarm=Disarm("freeze", "disarming"))
    progress = check_goal(release_watchdogs, ClusterView(Snapshot({STATUS: Document(dump(status), 1)}, 1), 0.0))
    assert progress.done is None
    assert "proc:a could not be stopped" in progress.text


# ------------------------------------------------------------------------------------------------------- shutdown


OUTAGE = Unavailable("no leader")


def test_shutdown_outlasts_an_outage_of_the_store(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def end_outage() -> None:
        monkeypatch.undo()
        cluster.run_round({}, ["node1"])

    with cluster.run_master(), cluster.replace_sleep(end_outage):
        monkeypatch.setattr(SqliteStore, "read", lambda *_: OUTAGE)
        cluster.run_ok("cluster shutdown --timeout 60")
    assert cluster.value(STATUS)["shutdown"]


@pytest.mark.parametrize(("option", "text"), [("", "shutdown-cluster"), ("--cancel", "resume-cluster")])
def test_shutdown_is_queued_once_if_the_answer_is_lost(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, option: str, text: str
) -> None:
    transact = SqliteStore.transact

    def lose_answer(store: SqliteStore, checks: dict[str, int], writes: dict[str, JSON]) -> Unavailable:
        transact(store, checks, writes)
        return OUTAGE

    monkeypatch.setattr(SqliteStore, "transact", lose_answer)
    with cluster.replace_sleep(monkeypatch.undo):
        result = cluster.run(f"cluster shutdown --timeout 2 {option}")
    assert "has not taken up the request" in result.stderr
    assert cluster.queued_commands() == [text]


@pytest.mark.parametrize(
    ("call", "code", "text"), [("read", 1, "nothing was changed"), ("transact", 3, "may have been queued")]
)
def test_shutdown_gives_up_at_its_timeout(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, call: str, code: int, text: str
) -> None:
    monkeypatch.setattr(SqliteStore, call, lambda *_: OUTAGE)
    with cluster.replace_sleep(lambda: None):
        assert text in cluster.run_expecting(code, "cluster shutdown --timeout 3").stderr.splitlines()[-1]
