"""Services with health checks, in the simulator."""

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.why import explain
from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.protocol.durations import Timing
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.trace_check.checker import find_problems
from tests.simulation.daemons.health_clusters import GROUP, SID, Cluster, TracedCluster
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_reported

pytestmark = traced_in_long_tests
PATIENT_CHECK = {**QUICK_CHECK, "start_period_s": 1000}


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(SID, timing=Timing(crash_window_s=1))
    cluster.change(SID, health=QUICK_CHECK)
    cluster.wait_for_health(SID, "healthy")
    return cluster


def test_hung_service_is_restarted_on_its_node(cluster: Cluster) -> None:
    cluster.services.hung.add(("n1", SID))
    cluster.wait_for_running(SID, within_s=20)
    cluster.wait_for_health(SID, "healthy")
    assert (cluster.show(SID).node, cluster.show(SID).exits) == ("n1", 1)


def test_version_of_a_new_check_is_not_published_with_the_old_result(cluster: Cluster) -> None:
    cluster.change(SID, health={**QUICK_CHECK, "interval_s": 1000})  # it passes once, and is not run again
    cluster.run(10)
    cluster.services.never_healthy.add(("n1", SID))
    cluster.change(SID, health=PATIENT_CHECK, check_version=1)
    for _ in range(100):
        cluster.run(0.1)
        is_new = list_reported(lrm_of(cluster.snapshot, "n1"), "check_version") == {SID: 1}
        assert cluster.show(SID).health == ("starting" if is_new else "healthy")
    assert is_new


def test_service_moves_although_its_check_needs_longer_than_the_crash_window(cluster: Cluster) -> None:
    cluster.services.never_healthy.add(("n1", SID))
    cluster.wait_for_running(SID, within_s=40)
    assert cluster.list_events("service_exited", "service_crash_looping") == [
        "service_exited",
        "service_exited",
        "service_crash_looping",
    ]


@pytest.mark.slow
def test_service_that_is_healthy_nowhere_tries_all_nodes_and_backs_off(cluster: Cluster) -> None:
    cluster.services.never_healthy |= {(node, SID) for node in cluster.nodes}
    # These are 18 crashes, and a crash loop slows down to one start per minute.
    cluster.wait_until(18 * 60, lambda: cluster.read_record(SID).get("failed_cycles") == 2)
    assert len(cluster.list_events("service_crash_looping")) == 6
    cluster.services.never_healthy.clear()
    cluster.wait_for_running(SID, within_s=70)
    cluster.wait_for_health(SID, "healthy")
    cluster.wait_until(5, lambda: "failed_cycles" not in cluster.read_record(SID))


def test_hung_service_is_restarted_without_the_store(cluster: Cluster) -> None:
    cluster.lose_store()
    cluster.services.hung.add(("n1", SID))
    cluster.wait_for_running(SID, within_s=20)
    assert cluster.list_events("services_killed") == []


def test_failures_while_disarmed_do_not_count(cluster: Cluster) -> None:
    cluster.give_command("disarm-ha freeze")
    cluster.wait_for_state(SID, "freeze", 20)
    cluster.services.hung.add(("n1", SID))
    cluster.run(8)
    assert (cluster.show(SID).health, cluster.show(SID).unmonitored) == (None, "disarmed")
    cluster.give_command("arm-ha")
    cluster.wait_for_health(SID, "starting")
    cluster.services.hung.clear()
    cluster.wait_for_health(SID, "healthy")
    assert cluster.list_events("service_starting") == ["service_starting"]


def test_failures_during_a_backup_do_not_count(cluster: Cluster) -> None:
    cluster.set_lock(SID, "backup")
    cluster.services.hung.add(("n1", SID))
    cluster.run(15)
    assert cluster.show(SID).health is None
    cluster.services.hung.clear()
    cluster.set_lock(SID, "")
    cluster.wait_for_health(SID, "healthy")
    assert cluster.list_events("service_starting") == ["service_starting"]


def test_healthy_service_causes_no_writes_and_a_removed_check_has_no_effect(cluster: Cluster) -> None:
    revision = cluster.sim.store[lrm_key("n1")].revision
    cluster.assert_never(8, lambda: cluster.sim.store[lrm_key("n1")].revision != revision)
    cluster.change(SID, health={})
    cluster.wait_for_health(SID, None)
    cluster.services.hung.add(("n1", SID))
    cluster.assert_never(10, lambda: cluster.is_running(SID))


def test_start_order_waits_for_health_and_a_stop_does_not() -> None:
    cluster = Cluster(SID)
    cluster.set_rules(order=StartOrder(["ct:3"], ["ct:2"], strict=True))
    cluster.services.never_healthy.add(("n2", "ct:2"))
    cluster.configure("ct:2", Resource("n2", health=PATIENT_CHECK))
    cluster.configure("ct:3", Resource("n3"))
    cluster.assert_runs_on(15, "ct:3")
    assert (cluster.show("ct:2").health, cluster.show("ct:2").running) == ("starting", False)
    answer = explain(ClusterView(cluster.snapshot, 0), ClusterHistory(), "ct:2")
    assert "has not passed its health check yet: timed out" in answer.text
    cluster.stop("ct:2", 5)
    cluster.services.never_healthy.clear()
    cluster.request("ct:2", "started")
    cluster.wait_for_running("ct:2", "ct:3", within_s=10)


def test_later_members_wait_for_the_health_of_a_restarted_member_also_across_a_killed_lrm() -> None:
    cluster = TracedCluster(GROUP, timing=Timing(crash_limit=2))
    cluster.change(GROUP, config={"members": [*GROUP_PARTS]}, member_health={"disk": PATIENT_CHECK})
    cluster.wait_for_health(GROUP, "healthy")
    cluster.nodes["n1"].started[GROUP] = {"members": [*GROUP_PARTS]}  # a changed group restarts as a whole
    cluster.services.never_healthy.add(("n1", f"{GROUP}/ocf:disk"))
    cluster.wait_for_health(GROUP, "starting")
    states = [(member.state, member.health) for member in cluster.show(GROUP).members]
    assert states == [("running", None), ("running", "starting"), ("waiting", None)]
    cluster.kill("n1", "lrm")
    cluster.assert_never(6, lambda: "unit:server" in cluster.services.running_parts("n1", GROUP))
    cluster.services.never_healthy.clear()
    cluster.wait_for_running(GROUP, within_s=10)
    assert cluster.list_events("member_failed", "service_exited", "service_crash_looping") == ["member_failed"]
    assert [*find_problems(cluster.traces)] == []


def test_start_of_a_group_continues_although_one_more_exit_would_move_it() -> None:
    cluster = Cluster(GROUP, timing=Timing(crash_limit=2))
    cluster.change(GROUP, member_health={"disk": QUICK_CHECK})
    cluster.wait_for_health(GROUP, "healthy")
    cluster.services.hung.add(("n1", f"{GROUP}/ocf:disk"))
    cluster.wait_for_running(GROUP, within_s=20)
    assert cluster.list_events("member_failed", "service_exited", "service_crash_looping") == ["member_failed"]


def test_start_of_a_group_continues_when_a_wrong_check_is_removed() -> None:
    cluster = Cluster(SID)
    cluster.services.never_healthy.add(("n2", f"{GROUP}/ocf:disk"))
    cluster.configure(GROUP, Resource("n2", member_health={"disk": PATIENT_CHECK}))
    cluster.wait_for_health(GROUP, "starting")
    cluster.change(GROUP, member_health={})
    cluster.wait_until(10, lambda: "unit:server" in cluster.services.running_parts("n2", GROUP))
    assert cluster.list_events("member_failed") == []
