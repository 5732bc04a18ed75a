"""A service is shown as running, and a node as a standby, only while there is fresh evidence for that."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from hacore.admin.api.cluster import Planner
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.admin.explain.why import explain
from hacore.core.daemons.defects import LRM_START_S
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.node_reports import describe_defects
from hacore.core.documents.rules import StartOrder
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.description_requests import DescribeServices
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.core.protocol.job_requests import CollectOutcomes, Facility, Spawn
from hacore.core.protocol.store_requests import Read, Transact
from hacore.node.history.cluster_history import ClusterHistory
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_injection import TIMING
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.part_faults import ANY
from tests.simulation.daemons.checked_cluster import APP, DB, OTHER, CheckedCluster
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]
EXPIRY_S = 2 * TIMING.monitor_s + TIMING.overdue_s
"""The longest time for which old evidence is shown."""
FIRST_ROUND_S = 2.0
"""By then the master has decided after an outage. Before its first round, `status` waits for it."""


def assert_shown_as_unknown(cluster: CheckedCluster, sid: str) -> None:
    view = cluster.checker.read_view()
    samples = list(list_state_samples(view))
    assert (view.services[sid].observed, view.services[sid].running) == ("unknown", False)
    assert WarningCode.REPORT_OUTDATED in cluster.list_warnings(sid)
    assert f"It is unknown whether {sid} runs" in explain(view, ClusterHistory(), sid).text
    assert ("hacore_service_running", [sid], False) in samples
    assert ("hacore_service_state", [sid, view.services[sid].node, "unknown"], 1) in samples


def fail_requests(kind: type) -> Callable[[CheckedCluster], None]:
    return lambda cluster: cluster.nodes["n1"].failing_requests.add(("lrm", kind))


def slow_down_monitor(cluster: CheckedCluster) -> None:
    cluster.services.unresponsive.add(APP)


def lose_publications(cluster: CheckedCluster) -> None:
    """The LRM renews its lock, but cannot publish that the service is down."""
    cluster.sim.defer_write = lambda _, request: (lambda _: None) if "lrm/n1" in request.writes else None
    cluster.crash(APP)


def freeze_disk(cluster: CheckedCluster) -> None:
    cluster.hang("n1", Facility.STATE_DISK)


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(fail_requests(Spawn), id="no_threads"),
        pytest.param(fail_requests(Read), id="failing_reads"),
        pytest.param(fail_requests(CollectOutcomes), id="failing_outcomes"),
        slow_down_monitor,
        lose_publications,
        freeze_disk,
    ],
)
def test_running_expires_and_harms_no_service(fault: Callable[[CheckedCluster], None]) -> None:
    cluster = CheckedCluster()
    cluster.set_rules(order=StartOrder([DB], [APP], restart=True))
    cluster.run(10)
    assert cluster.show(APP).observed == "running"
    fault(cluster)
    cluster.assert_running(EXPIRY_S, DB, OTHER)
    assert_shown_as_unknown(cluster, APP)
    assert (cluster.show(DB).observed, cluster.list_warnings(DB), cluster.count_resets()) == ("running", [], 0)


@pytest.mark.parametrize("fault", [fail_requests(Spawn), slow_down_monitor])
def test_service_is_shown_as_running_again_without_a_restart(fault: Callable[[CheckedCluster], None]) -> None:
    cluster = CheckedCluster()
    fault(cluster)
    cluster.wait_until(EXPIRY_S, lambda: cluster.show(APP).observed == "unknown")
    cluster.nodes["n1"].failing_requests.clear()
    cluster.services.unresponsive.clear()
    cluster.assert_runs_on(60, APP, "n1")
    assert (cluster.show(APP).observed, cluster.list_warnings(APP), cluster.list_warnings("n1")) == ("running", [], [])


def test_monitor_that_hangs_is_named_also_after_the_expiry() -> None:
    cluster = CheckedCluster()
    cluster.run(5)
    cluster.inject("n1", APP, "monitor", "times_out")
    cluster.run(TIMING.monitor_s + 35)  # the second of three tries
    assert_shown_as_unknown(cluster, APP)
    assert ": its monitor has no result" in explain(cluster.checker.read_view(), ClusterHistory(), APP).text


def test_exit_is_shown_while_the_stop_waits_for_a_mount() -> None:
    cluster = CheckedCluster()
    cluster.run(5)
    cluster.inject("n1", APP, "stop", "times_out")
    cluster.crash(APP)
    cluster.sim.notify_exit(cluster.nodes["n1"], APP)
    cluster.wait_until(2, lambda: cluster.show(APP).observed == "down")
    cluster.assert_never(15, lambda: cluster.show(APP).observed != "down")
    assert cluster.list_warnings(APP) == [WarningCode.SERVICE_PROBLEM]


def test_group_is_not_shown_as_running_while_a_start_hangs() -> None:
    cluster = CheckedCluster("group:1")
    cluster.run(5)
    cluster.inject("n1", "group:1", "start", "times_out")
    cluster.crash("group:1", GROUP_PARTS[-1])
    cluster.wait_until(TIMING.monitor_s + 2, lambda: cluster.show("group:1").observed == "down")
    assert cluster.list_warnings("group:1") == [WarningCode.SERVICE_PROBLEM]


@pytest.mark.parametrize("offset_s", [-3600, 3600])
def test_clock_of_the_reader_does_not_matter(offset_s: float) -> None:
    cluster = CheckedCluster()
    fail_requests(Spawn)(cluster)
    cluster.run(EXPIRY_S)
    view = replace(cluster.checker.read_view(), time_of_day_s=cluster.sim.now + offset_s)
    assert [service.observed for service in view.services.values()] == ["unknown", "running", "running"]


def test_standby_with_a_paused_lrm_cannot_take_over() -> None:
    cluster = CheckedCluster(APP, DB)
    cluster.run(5)
    assert Planner(cluster.snapshot).node_down("n1").is_possible
    cluster.pause("n3", "lrm", EXPIRY_S + 1)
    cluster.run(EXPIRY_S)
    assert cluster.list_warnings("n3") == [WarningCode.NODE_DEFECTIVE]
    plan = Planner(cluster.snapshot).node_down("n1")
    assert plan.stranded == {APP: "cannot start on n3: the part of hacore that runs services is stuck there"}
    cluster.wait_until(5, lambda: not cluster.list_warnings("n3"))


def test_evidence_costs_no_transactions() -> None:
    cluster, keys = CheckedCluster(), list[set[str]]()
    cluster.run(20)

    def record(process: SimProcess, request: Transact) -> None:
        if process.actor == "n1/lrm":
            keys.append({*request.writes})

    cluster.on_request(Transact, record)
    cluster.assert_running(30, APP)
    assert all("lock/agent/n1" in written for written in keys)
    assert 0 < sum("heartbeat/n1/lrm" in written for written in keys) < len(keys) / 2


# ------------------------------------------------------------------------------------------------- stalled daemons

HANG_LIMIT_S = 10.0
REACTION_S = EXPIRY_S + HANG_LIMIT_S + 2 * TIMING.failover_with_master_s


def make_cluster(*sids: str) -> CheckedCluster:
    cluster = CheckedCluster(*sids)
    cluster.sim.needs_majority = True
    cluster.set_settings(hang_limit_s=HANG_LIMIT_S)
    cluster.run(5)
    return cluster


@pytest.mark.parametrize(
    "failing",
    [
        {"lrm": Spawn},
        {"lrm": CollectOutcomes},
        {"lrm": Read},
        {"crm": Read},
        {"lrm": Spawn, "crm": Read},
        {"lrm": Read, "crm": Read},
    ],
    ids=str,
)
def test_node_whose_rounds_keep_failing_loses_its_service(failing: dict[str, type]) -> None:
    cluster = make_cluster()
    cluster.nodes["n1"].failing_requests.update(failing.items())
    cluster.crash(APP)
    cluster.wait_for_recovery(APP, "n1", REACTION_S + TIMING.isolation_s)
    cluster.nodes["n1"].failing_requests.clear()
    cluster.wait_until(REACTION_S, lambda: not cluster.list_warnings("n1"))
    assert cluster.boot_numbers() == [2, 1, 1]


@pytest.mark.parametrize("kind", [Spawn, Read])
def test_rounds_that_fail_on_all_nodes_reset_none(kind: type) -> None:
    cluster = make_cluster()
    for node in cluster.nodes.values():
        node.failing_requests.add(("lrm", kind))
        cluster.run(6)
    cluster.assert_never(REACTION_S, cluster.count_resets)
    assert all(WarningCode.NODE_DEFECTIVE in cluster.list_warnings(name) for name in cluster.nodes)
    for node in cluster.nodes.values():
        node.failing_requests.clear()
        cluster.assert_never(6, cluster.count_resets)
    assert [cluster.show(sid).observed for sid in (APP, DB, OTHER)] == ["running"] * 3


def test_failing_rounds_cost_no_quorum() -> None:
    cluster = make_cluster(APP, DB)
    cluster.power_off("n3")
    fail_requests(Spawn)(cluster)
    cluster.assert_never(REACTION_S, cluster.count_resets)
    assert WarningCode.NODE_DEFECTIVE in cluster.list_warnings("n1")


def test_standby_without_an_lrm_gets_no_service() -> None:
    cluster = make_cluster(APP, DB)
    cluster.pause("n3", "lrm", 1000)
    cluster.wait_until(EXPIRY_S + LRM_START_S + REACTION_S, lambda: describe_defects(cluster.snapshot, "n3"))
    assert WarningCode.NODE_DEFECTIVE in cluster.list_warnings("n3")
    assert Planner(cluster.snapshot).node_down("n1").nodes[APP] == "n2"


def test_master_that_fails_in_each_first_round_is_replaced() -> None:
    cluster = make_cluster()
    master = cluster.find_master()
    cluster.nodes[master].failing_requests.add(("crm", DescribeServices))
    cluster.kill(master, "crm")
    cluster.wait_until(REACTION_S, lambda: cluster.find_master() not in {master, ""})
    cluster.assert_never(REACTION_S, cluster.count_resets)


def test_metrics_show_no_start_that_is_not_confirmed() -> None:
    cluster = CheckedCluster()
    cluster.inject(ANY, APP, "start", "hangs")
    cluster.crash(APP)
    cluster.run(3 * cluster.timing.monitor_s)
    view = cluster.checker.read_view()
    assert ("hacore_service_state", [APP, "n1", "starting"], 1) in list_state_samples(view)


def test_start_that_waits_for_its_monitor_has_a_warning() -> None:
    """The service was down for three timeouts without one (seed 858)."""
    cluster = CheckedCluster()
    cluster.stop(APP)
    cluster.inject("n1", APP, "monitor", "times_out")
    cluster.request(APP, "started")
    cluster.run(30)
    assert cluster.list_warnings(APP) == [WarningCode.REPORT_OUTDATED]


def start_with_idle_master() -> tuple[SimulatedCluster, str, str]:
    """Return a cluster with one running service, and its node. An outage does not reset the other nodes."""
    cluster = SimulatedCluster("ct:1", timing=Timing(**PRESETS["default"]))
    node = min(cluster.nodes.keys() - {cluster.find_master()})
    if node != "n1":
        cluster.move("ct:1", node)
    cluster.run(30)
    assert cluster.show("ct:1").running
    return cluster, "ct:1", node


@pytest.mark.parametrize("outage_s", [35, 600])
def test_report_from_before_an_outage_of_the_store_does_not_count(outage_s: float) -> None:
    """The master gives the nodes time to reach the store again, but one of them has lost its power meanwhile."""
    cluster, sid, node = start_with_idle_master()
    cluster.lose_store()
    cluster.power_off(node)
    cluster.run(outage_s)
    cluster.regain_store()
    cluster.run(FIRST_ROUND_S)

    assert cluster.status["nodes"][node] == "online"
    assert cluster.show(sid).observed == "unknown"
    cluster.assert_never(60, lambda: cluster.show(sid).running and not cluster.is_running_elsewhere(sid, node))
    assert cluster.show(sid).running


def test_outage_counts_if_the_store_returns_between_a_read_and_a_heartbeat():
    cluster, sid, node = start_with_idle_master()
    cluster.lose_store()
    cluster.power_off(node)
    cluster.run(35)

    def regain_store(process, _):
        if process.kind == "crm":
            cluster.regain_store(process.node.name)

    cluster.on_request(Transact, regain_store)
    cluster.wait_until(10, lambda: not any(other.store_fails for other in cluster.nodes.values() if other.powered))
    cluster.run(FIRST_ROUND_S)

    assert cluster.status["nodes"][node] == "online"
    assert cluster.show(sid).observed == "unknown"


def test_report_counts_again_with_the_first_heartbeat_after_an_outage() -> None:
    """That needs no decision of the master, which may be of an older release by then."""
    cluster, sid, node = start_with_idle_master()
    cluster.lose_store()
    cluster.run(35)
    cluster.regain_store(*cluster.nodes.keys() - {node})
    cluster.run(FIRST_ROUND_S)
    assert cluster.show(sid).observed == "unknown"
    status = cluster.snapshot[STATUS]
    cluster.regain_store(node)
    cluster.run(30)

    assert (cluster.count_resets(), cluster.show(sid).running) == (0, True)
    snapshot = replace(cluster.snapshot, documents={**cluster.snapshot.documents, STATUS: status})
    assert ClusterView(snapshot, cluster.sim.now).is_running(sid)
