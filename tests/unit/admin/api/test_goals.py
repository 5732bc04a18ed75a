"""The progress of a request explains why it has not reached its goal."""

from functools import partial

import pytest

from hacore.admin.api.cluster_goals import stop_all_services
from hacore.admin.api.goals import Progress, check_goal
from hacore.admin.api.service_goals import arrive, reach_states, run_after_moves
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.resources import Resource
from hacore.core.manager.dry_run import with_documents
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE, Health, Problem
from hacore.interlock.locks import Lock, agent_lock_key
from tests.support.reasons import make_reason
from tests.unit.core.manager.cluster_state import WEB, ClusterState


def make_cluster(record: ServiceRecord) -> ClusterState:
    cluster = ClusterState()
    cluster.add_service(WEB, record)
    return cluster


def make_view(cluster: ClusterState) -> ClusterView:
    return ClusterView(cluster.snapshot(), 0.0)


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_failed_move_has_the_reason_of_source_or_target(node: str) -> None:
    cluster = make_cluster(ServiceRecord("started", "n1", "1"))
    cluster.put_report(WEB, node=node, problem=Problem(make_reason("no route"), 1.0))
    text = f"the move of proc:web to n2 failed on {node}: no route. proc:web is assigned to n1."
    assert check_goal(partial(arrive, WEB, "n2"), make_view(cluster)) == Progress(text, done=False)


def test_move_names_the_health_check_that_it_waits_for() -> None:
    cluster = make_cluster(ServiceRecord("started", "n2", "1"))
    cluster.put_report(WEB, "1", node="n2", health={WHOLE: Health("starting", "refused")})
    snapshot = with_documents(cluster.snapshot(), {agent_lock_key("n2"): Lock("n2").to_document()})
    assert check_goal(partial(arrive, WEB, "n2"), ClusterView(snapshot, 0.0)).text.endswith(
        "has not passed its health check yet: refused"
    )


@pytest.mark.parametrize(("failures", "done"), [(1, False), (2, True)])
def test_command_is_not_blamed_for_a_service_that_has_left_after_a_failure(failures: int, done: bool) -> None:
    cluster = make_cluster(ServiceRecord("started", "n1", "1", running=True))
    cluster.status.failures = {"n1": {WEB: 1}}
    goal = partial(run_after_moves, make_view(cluster))
    cluster.add_service(WEB, ServiceRecord("started", "n2", "2"))
    cluster.status.failures = {"n1": {WEB: failures}}
    cluster.put_report(WEB, node="n2", problem=Problem(make_reason("exit code 1"), 1.0))
    assert check_goal(goal, make_view(cluster)).done is done


def test_failed_stop_has_a_reason() -> None:
    cluster = ClusterState()
    cluster.add_service(WEB, ServiceRecord("error", "n1", "1"), Resource("n1", "stopped"))
    cluster.put_report(WEB, problem=Problem(make_reason("no route"), 1.0))
    view = make_view(cluster)
    progress = check_goal(partial(reach_states, view, {WEB: "stopped"}), view)
    assert (progress.done, "no route" in progress.text) == (False, True)


@pytest.mark.parametrize(("node", "done"), [("n2", True), ("n3", False)])
def test_move_from_a_lost_node_waits_for_the_recovery(node: str, done: bool) -> None:
    cluster, goal = ClusterState(), partial(arrive, WEB, "n2")
    cluster.add_service(WEB, ServiceRecord("fence", "n1", "1"))
    assert check_goal(goal, make_view(cluster)).done is None
    cluster.add_service(WEB, ServiceRecord("stopped", node, "2"))
    progress = check_goal(goal, make_view(cluster))
    assert (progress.done, "gave way to a recovery" in progress.text) == (done, not done)


@pytest.mark.parametrize(
    ("record", "done"),
    [
        (ServiceRecord("stopped", "n1", "1"), True),
        (ServiceRecord("request_stop", "n1", "1"), None),
        (ServiceRecord("error", "n1", "1"), None),
        (ServiceRecord("error", "n1", "1", stop_tried=True), False),
        (ServiceRecord("freeze", "n1", "1"), None),
        (ServiceRecord("freeze", "lost", "1"), False),
    ],
)
def test_shutdown_fails_only_if_a_service_cannot_be_stopped(record: ServiceRecord, done: bool | None) -> None:
    cluster = make_cluster(record)
    assert check_goal(stop_all_services, make_view(cluster)).done is False, "it was cancelled"
    cluster.status.shutdown = True
    assert check_goal(stop_all_services, make_view(cluster)).done is done


def test_advice_for_a_failed_move_outlasts_the_report_of_the_node() -> None:
    cluster = make_cluster(ServiceRecord("migrate", "n1", "1", target="n2"))
    reason = Reason(Cause.OTHER, WEB, "no route", advice="open the port")
    cluster.put_report(WEB, problem=Problem(reason, 1.0))
    cluster.answer("error", "1")
    cluster.status = cluster.decide_status()
    cluster.put_report(WEB, problem=None)
    record = cluster.status.services[WEB]
    assert (record.move_problem, record.move_advice) == ("no route", "open the port")
    assert "no route; open the port" in check_goal(partial(arrive, WEB, "n2"), make_view(cluster)).text
