"""While the store is unavailable, peers extend the leases, and services keep running."""

from __future__ import annotations

import pytest

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.protocol.durations import Timing
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.outage_scenarios import OutageCluster, fence_through_a_report, isolate_from_the_store
from tests.simulation.daemons.simulated_cluster import SIDS
from tests.simulation.daemons.weakened_variants import MISSING_PRECAUTIONS, MissingPrecaution
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_reported

pytestmark = traced_in_long_tests


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ["store_fails", "store_refuses", "store_is_full", "loses_answers"])
@pytest.mark.parametrize("duration_s", [30, pytest.param(600, marks=pytest.mark.slow)])
def test_outage_changes_nothing(timing: Timing, fault: str, duration_s: float) -> None:
    cluster = OutageCluster(timing=timing)
    services = cluster.status["services"]
    for node in cluster.nodes.values():
        setattr(node, fault, True)
    cluster.assert_uninterrupted(duration_s)
    for node in cluster.nodes.values():
        setattr(node, fault, False)
    cluster.assert_uninterrupted(timing.failover_s)
    assert cluster.status["services"] == services
    assert not cluster.status.get("failures")


@pytest.mark.thorough
@pytest.mark.parametrize(("order", "interval_s"), [("n1 n2 n3", 0.7), ("n3 n2 n1", 7.0)])
def test_outage_that_ends_node_by_node_counts_no_failure(timing: Timing, order: str, interval_s: float) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.lose_store()
    cluster.assert_uninterrupted(timing.isolation_s)
    for name in order.split():
        cluster.regain_store(name)
        cluster.assert_uninterrupted(interval_s)
    cluster.assert_uninterrupted(timing.lock_ttl_s)
    assert not cluster.status.get("failures")


def test_node_that_never_reaches_the_store_again_counts_as_failed(timing: Timing) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.lose_store()
    cluster.assert_uninterrupted(10)
    cluster.regain_store("n1", "n3")
    cluster.wait_for_failover("ct:2", "n2")
    assert cluster.status["failures"] == {"n2": {"": 1}}


def test_node_that_loses_the_store_alone_is_not_online(timing: Timing) -> None:
    """Otherwise the master would assign services to a node that cannot start them."""
    cluster = OutageCluster(timing=timing)
    cluster.lose_store("n2")
    cluster.assert_uninterrupted(2 * timing.offline_s)
    assert cluster.status["nodes"]["n2"] == "unknown"


def test_crashed_service_is_restarted_in_place(timing: Timing) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.lose_store()
    for _ in range(2):
        cluster.assert_uninterrupted(timing.watchdog_s)
        cluster.nodes["n2"].running.clear()
        cluster.wait_for_node("ct:2", "n2", 2 * timing.monitor_s)
    cluster.regain_store()
    cluster.assert_uninterrupted(timing.lock_ttl_s)
    assert list_reported(lrm_of(cluster.snapshot, "n2"), "exits") == {"ct:2": 2}


@pytest.mark.thorough
@pytest.mark.parametrize("in_maintenance", [False, True])
def test_node_that_was_off_before_prevents_no_extension(timing: Timing, in_maintenance: bool) -> None:
    """The store returns briefly in between, for one node first."""
    cluster = OutageCluster(timing=timing)
    if in_maintenance:
        cluster.give_command("enable-node-maintenance n3")
        cluster.wait_for_failover("ct:3", "n3")
    cluster.power_off("n3")
    cluster.run(timing.failover_s)
    assert cluster.is_running(*SIDS)
    cluster.lose_store()
    cluster.assert_uninterrupted(timing.lock_ttl_s)
    cluster.regain_store("n1")
    cluster.assert_uninterrupted(2 * timing.round_s)
    cluster.lose_store()
    cluster.assert_uninterrupted(timing.lock_ttl_s)


def test_last_node_lists_all_others_so_that_any_of_them_can_fence_it(timing: Timing) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.power_off("n3")
    cluster.wait_until(2 * timing.offline_s, lambda: cluster.listed_peers("n1") == ["n1", "n2"])
    cluster.power_off("n2")
    cluster.wait_until(2 * timing.isolation_s, lambda: cluster.listed_peers("n1") == ["n1", "n2", "n3"])


def test_node_that_fails_during_an_outage_ends_all_leases(timing: Timing) -> None:
    """For the others, that node may be a master that reaches the store."""
    cluster = OutageCluster(timing=timing)
    cluster.lose_store()
    cluster.assert_uninterrupted(timing.watchdog_s)
    cluster.power_off("n3")
    cluster.run(timing.lock_ttl_s)
    assert not any(node.running for node in cluster.nodes.values())
    cluster.regain_store()
    cluster.wait_for_all()
    assert cluster.boot_numbers() == [2, 2, 1]


@pytest.mark.parametrize("kind", ["crm", "mux"])
def test_daemon_killed_during_an_outage_interrupts_nothing(timing: Timing, kind: str) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.lose_store()
    cluster.assert_uninterrupted(timing.watchdog_s)
    cluster.kill("n2", kind)
    cluster.assert_uninterrupted(timing.lock_ttl_s)


def test_peers_need_not_reach_each_other_while_the_store_works(timing: Timing) -> None:
    cluster = OutageCluster(timing=timing)
    for node in cluster.nodes.values():
        node.unreachable_peers.update(cluster.nodes)
    cluster.assert_uninterrupted(timing.failover_s)


def test_isolation_from_the_store_ends_in_a_failover(timing: Timing) -> None:
    isolate_from_the_store(timing=timing)


def test_unlisted_master_fences_through_the_report_of_a_peer(timing: Timing) -> None:
    fence_through_a_report(timing=timing)


@pytest.mark.thorough
@pytest.mark.parametrize("variant", MISSING_PRECAUTIONS, ids=lambda variant: variant.name.replace(" ", "-"))
def test_precaution_is_needed(timing: Timing, variant: MissingPrecaution) -> None:
    variant.scenario(timing=timing)
    with without_interlock(), pytest.raises(ViolationError) as violation:
        variant.scenario(timing=timing, **variant.options)
    assert violation.value.name == variant.violated
    if not variant.is_trusted_part:
        with protected_by_interlock():
            variant.scenario(timing=timing, **variant.options)
