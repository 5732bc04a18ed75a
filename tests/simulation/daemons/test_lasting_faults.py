"""Lasting faults in the simulator: a service that is down has a warning, and none is stopped without a reason."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar

import pytest

from hacore.admin.explain.findings import list_findings
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.defects import PROBATION_S
from hacore.core.daemons.lrm import Lrm
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource, admitted_of
from hacore.core.documents.rules import CheckOfNode, NodeCheck, ResourceAffinity, StartOrder
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.state_machine import Evaluators
from hacore.core.protocol.tables.lrm_table import POLICY_MIGRATE, STOPS_FAILED
from hacore.core.protocol.tables.part_table import HAS_FAILED, PART, SEEN_RUNNING
from hacore.core.protocol.tables.service_table import IN_MAINTENANCE, SERVICE, WANT_STARTED
from hacore_lab.sim.faults.fault_injection import TIMING
from hacore_lab.sim.faults.operation_checker import OperationChecker
from tests.simulation.daemons.checked_cluster import APP, DB, GIB, LIMIT_S, OTHER, CheckedCluster
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, pin, prefer, together, violates
from tests.simulation.daemons.weakened_variants import change_row, with_table
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def boot_without_watchdog(cluster: CheckedCluster) -> None:
    cluster.power_off("n1")
    cluster.nodes["n1"].has_watchdog = False
    cluster.boot("n1")


def cut_all_power_and_lose_watchdog(cluster: CheckedCluster) -> None:
    cluster.power_off(*cluster.nodes)
    cluster.nodes["n1"].has_watchdog = False
    cluster.boot(*cluster.nodes)


def reboot_without_watchdog(cluster: CheckedCluster) -> None:
    cluster.nodes["n1"].has_watchdog = False
    cluster.shut_down("n1", "reboot")


@pytest.mark.thorough
@pytest.mark.parametrize("fault", [cut_all_power_and_lose_watchdog, reboot_without_watchdog])
def test_node_without_a_watchdog_loses_its_services(fault: Callable[[CheckedCluster], None]) -> None:
    cluster = CheckedCluster()
    fault(cluster)
    cluster.settle()
    assert cluster.is_running_elsewhere(APP, "n1")
    assert cluster.list_warnings("n1") == [WarningCode.NODE_DEFECTIVE]


def test_node_without_a_watchdog_gets_no_services_until_it_is_repaired() -> None:
    cluster = CheckedCluster()
    cluster.set_rules(home=prefer(APP, "n1"))
    boot_without_watchdog(cluster)
    cluster.wait_for_recovery(APP, "n1", LIMIT_S)
    boot_without_watchdog(cluster)
    cluster.give_command(f"relocate {DB} n1")
    cluster.assert_running(20, APP, DB)
    cluster.nodes["n1"].has_watchdog = True
    cluster.wait_for_node(APP, "n1", LIMIT_S)
    assert cluster.list_warnings("n1") == []


@pytest.mark.thorough
@pytest.mark.parametrize("is_drained", [False, True])
def test_service_does_not_return_to_a_node_that_has_rebooted_without_a_watchdog(is_drained: bool) -> None:
    cluster = CheckedCluster()
    cluster.set_settings(shutdown_policy="migrate")
    if is_drained:
        cluster.give_command("enable-node-maintenance n1")
        cluster.settle()
    cluster.shut_down("n1", "reboot")
    cluster.wait_until(LIMIT_S, lambda: not cluster.nodes["n1"].powered)
    cluster.nodes["n1"].has_watchdog = False
    cluster.wait_for_recovery(APP, "n1", LIMIT_S)
    if is_drained:
        cluster.give_command("disable-node-maintenance n1")
    cluster.assert_running(LIMIT_S, APP)
    assert cluster.list_warnings("n1") == [WarningCode.NODE_DEFECTIVE]
    cluster.nodes["n1"].has_watchdog = True
    cluster.wait_for_node(APP, "n1", LIMIT_S)


@pytest.mark.thorough
@pytest.mark.parametrize("how", ["power", "reboot"])
def test_node_whose_lrm_does_not_start_loses_its_services_until_it_is_repaired(how: str) -> None:
    cluster = CheckedCluster()
    cluster.set_rules(home=prefer(APP, "n1"))
    cluster.nodes["n1"].can_start_lrm = False
    if how == "reboot":
        cluster.shut_down("n1", how)
    else:
        cluster.reset("n1")
    cluster.settle()
    assert cluster.is_running_elsewhere(APP, "n1")
    assert cluster.list_warnings("n1") == [WarningCode.NODE_DEFECTIVE]
    cluster.nodes["n1"].can_start_lrm = True
    cluster.wait_for_node(APP, "n1", LIMIT_S)


def hang(subject: str, *nodes: str, limit_s: float = 10.0) -> CheckedCluster:
    cluster = CheckedCluster()
    cluster.set_settings(hang_limit_s=limit_s)
    for name in nodes:
        cluster.hang(name, subject)
    cluster.wait_until(10, lambda: cluster.list_warnings("n1") == [WarningCode.NODE_HANGING])
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize(("subject", "warnings"), [(Facility.STATE_DISK, [WarningCode.NODE_DEFECTIVE]), (APP, [])])
def test_hanging_node_is_fenced_once_and_is_defective_while_it_hangs(subject: str, warnings: list[WarningCode]) -> None:
    cluster = hang(subject, "n1")
    assert cluster.show(APP).observed == "unknown"
    cluster.settle()
    assert cluster.is_running_elsewhere(APP, "n1")
    assert (cluster.count_resets(), cluster.list_warnings("n1")) == (1, warnings)


@pytest.mark.thorough
@pytest.mark.parametrize(("nodes", "limit_s"), [(["n1", "n2", "n3"], 10.0), (["n1"], 0.0)])
def test_hang_is_only_a_warning_without_a_better_node_or_without_a_limit(nodes: list[str], limit_s: float) -> None:
    cluster = hang(Facility.STATE_DISK, *nodes, limit_s=limit_s)
    cluster.assert_running(30, *SIDS)
    for name in reversed(nodes):
        cluster.nodes[name].hanging.clear()
        cluster.assert_running(3, *SIDS)
    cluster.assert_running(PROBATION_S, *SIDS)
    assert cluster.list_warnings("n1") == []


@pytest.mark.thorough
def test_hanging_job_of_a_service_with_fence_if_stuck_is_fenced_too() -> None:
    cluster = hang(APP, "n1")
    cluster.change(APP, fence_if_stuck=True)
    cluster.settle()
    assert (cluster.is_running_elsewhere(APP, "n1"), cluster.count_resets()) == (True, 1)


@pytest.mark.thorough
def test_hang_does_not_count_while_the_store_hangs_too() -> None:
    cluster = hang(Facility.STATE_DISK, "n1")
    cluster.lose_store()
    cluster.run(30)
    cluster.regain_store()
    cluster.run(3)
    cluster.nodes["n1"].hanging.clear()
    cluster.assert_running(20, *SIDS)


@pytest.mark.thorough
def test_service_that_hangs_everywhere_has_only_one_node_reset() -> None:
    cluster = hang(APP, "n1", "n2", "n3")
    cluster.settle()
    assert cluster.count_resets() == 1
    assert cluster.list_warnings(cluster.resources[APP].node) == [WarningCode.NODE_HANGING]


@pytest.mark.thorough
@pytest.mark.parametrize(("mode", "is_stuck"), [("freeze", False), ("freeze", True), ("ignore", False)])
def test_service_that_a_disarmed_node_has_stopped_needs_no_confirmation(mode: str, is_stuck: bool) -> None:
    cluster = CheckedCluster()
    cluster.give(f"disarm-ha {mode}")
    if is_stuck:
        cluster.block_stops(OTHER)
    cluster.shut_down("n3")
    cluster.assert_never(20, lambda: cluster.nodes["n3"].armed)
    cluster.give("arm-ha")
    cluster.run(TIMING.reboot_s)
    assert cluster.is_running_elsewhere(OTHER, "n3") == (mode == "freeze" and not is_stuck)


@pytest.mark.thorough
def test_service_that_was_moved_by_hand_is_not_thawed_on_an_old_mode() -> None:
    """The LRM of n2 was active before its node crashed. After the boot only its CRM runs, until it is cut off."""
    cluster = CheckedCluster()
    cluster.on_row("n2/lrm", "lrm.active.set_mode_disarm", lambda _: cluster.power_off("n2"))
    cluster.disarm("ignore", 38)
    cluster.boot("n2")
    cluster.wait_until(30, lambda: "lrm" in cluster.nodes["n2"].daemons)
    cluster.pause("n2", "lrm", 300)
    cluster.change_service(OTHER, "manual-migrate", "n2")
    cluster.start_by_hand(OTHER, "n2")
    cluster.run(2)
    cluster.give("arm-ha")
    cluster.cut("n2")
    cluster.run(40)
    assert cluster.find_nodes(OTHER) == ["n2"]


@pytest.mark.thorough
def test_service_whose_node_was_changed_without_a_stop_is_not_started_there() -> None:
    cluster = CheckedCluster()
    cluster.give("disarm-ha ignore")
    cluster.change(OTHER, node="n2")
    cluster.give("arm-ha")
    assert (cluster.service_state(OTHER), cluster.find_nodes(OTHER)) == ("new", ["n3"])


def test_service_that_was_moved_by_hand_in_a_freeze_is_not_recovered() -> None:
    cluster = CheckedCluster()
    cluster.give("disarm-ha freeze")
    cluster.change_service(OTHER, "manual-migrate", "n2")
    cluster.shut_down("n3")
    cluster.run(20)
    cluster.give("arm-ha")
    assert (cluster.find_nodes(OTHER), cluster.list_warnings(OTHER)) == ([], [WarningCode.SERVICE_FROZEN])


@pytest.mark.thorough
def test_jobs_that_hang_on_several_nodes_reset_none() -> None:
    cluster = hang(APP, "n1")
    cluster.hang("n2", DB)
    cluster.assert_never(30, cluster.count_resets)


@pytest.mark.thorough
def test_hang_of_a_service_that_should_not_run_resets_no_node() -> None:
    cluster = hang(APP, "n1")
    cluster.request(APP, "disabled")
    cluster.assert_never(30, cluster.count_resets)


@pytest.mark.thorough
def test_unchanged_result_is_reported_again_after_a_registration() -> None:
    cluster = CheckedCluster()
    cluster.run(3)
    cluster.sim.clones.boot_clone(cluster.nodes["n1"], 1)
    assert not cluster.show(APP).running
    cluster.wait_until(10, lambda: cluster.show(APP).running)


def shut_down_with_stuck_service(cluster: CheckedCluster, how: str = "shutdown", sid: str = APP) -> None:
    cluster.add("ct:stuck")
    cluster.block_stops("ct:stuck")
    cluster.nodes["n1"].is_defective = True  # so that no service returns after the reset
    cluster.shut_down("n1", how)
    cluster.wait_for_end(sid, 10)


@pytest.mark.thorough
@pytest.mark.parametrize(("how", "sid"), [("shutdown", APP), ("reboot", "vm:1")])
def test_failing_stop_in_a_shutdown_keeps_no_other_service_down(how: str, sid: str) -> None:
    cluster = CheckedCluster(sid)
    shut_down_with_stuck_service(cluster, how, sid)
    cluster.assert_never(60, lambda: cluster.find_nodes(sid) == ["n1"])
    cluster.checker.check_truth()
    assert cluster.is_running_elsewhere(sid, "n1")
    assert not cluster.nodes["n1"].powered


@pytest.mark.thorough
@pytest.mark.parametrize(("how", "has_moved"), [("shutdown", True), ("reboot", False)])
def test_slow_stop_delays_no_failover_and_causes_none(how: str, has_moved: bool) -> None:
    cluster = CheckedCluster()
    cluster.give(f"relocate {DB} n1")
    cluster.hang("n1", DB)
    cluster.shut_down("n1", how)
    cluster.run(30)
    assert (cluster.is_running_elsewhere(APP, "n1"), cluster.find_nodes(DB)) == (has_moved, ["n1"])
    cluster.nodes["n1"].hanging.clear()
    cluster.wait_for_power_off("n1")
    cluster.wait_for_all()


def test_services_leave_a_stuck_shutdown_when_another_node_returns() -> None:
    cluster = CheckedCluster()
    cluster.power_off("n2", "n3")
    cluster.wait_for_node(OTHER, "n1", LIMIT_S)
    shut_down_with_stuck_service(cluster)
    cluster.run(30)
    cluster.boot("n2")
    cluster.wait_for_node(APP, "n2", LIMIT_S)


def strand_a_service(how: str) -> CheckedCluster:
    """Return a cluster in which APP has left the stuck shutdown of n1, but ct:pinned cannot."""
    cluster = CheckedCluster()
    cluster.configure("ct:pinned", Resource("n1"))
    cluster.set_rules(pin=pin("ct:pinned", "n1"))
    shut_down_with_stuck_service(cluster, how)
    cluster.wait_for_recovery(APP, "n1")
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize("how", ["shutdown", "reboot"])
def test_service_that_cannot_leave_is_shown_as_down_and_recalls_no_other(how: str) -> None:
    cluster = strand_a_service(how)
    assert not cluster.show("ct:pinned").running
    cluster.assert_running(60, APP)


@pytest.mark.thorough
def test_frozen_service_follows_the_others_out_of_a_stuck_reboot_once_it_can() -> None:
    cluster = strand_a_service("reboot")
    cluster.wait_for_state("ct:pinned", "freeze", 60)
    cluster.set_rules()
    cluster.assert_running(LIMIT_S, APP)
    assert cluster.is_running_elsewhere("ct:pinned", "n1")


@pytest.mark.thorough
def test_node_gets_services_again_after_a_reset_in_a_stuck_reboot() -> None:
    cluster = CheckedCluster()
    shut_down_with_stuck_service(cluster, "reboot")
    cluster.wait_until(30, lambda: lrm_of(cluster.snapshot, "n1").is_leaving)
    cluster.nodes["n1"].is_defective = False
    cluster.reset("n1")
    cluster.wait_for_all(LIMIT_S)
    cluster.give(f"relocate {OTHER} n1")
    cluster.wait_for_node(OTHER, "n1")


@pytest.mark.parametrize("marked", [["n1"], ["n1", "n2"]])
def test_last_nodes_complete_their_own_fencing(marked: list[str]) -> None:
    cluster = CheckedCluster()
    cluster.power_off(*cluster.nodes.keys() - marked)
    cluster.wait_for_all(LIMIT_S)
    for name in marked:
        cluster.give_command(f"fence {name}")
    cluster.wait_for_reboot("n1", LIMIT_S)
    cluster.wait_for_all(LIMIT_S)


def test_service_that_was_stopped_for_a_shutdown_is_not_shown_as_running() -> None:
    cluster = CheckedCluster()
    shut_down_with_stuck_service(cluster)
    assert not cluster.show(APP).running
    assert cluster.list_warnings("n1") == [WarningCode.NODE_SHUTTING_DOWN]


@pytest.mark.thorough
def test_node_that_is_off_in_maintenance_is_offline_and_keeps_its_stopped_services() -> None:
    cluster = CheckedCluster()
    cluster.give(f"stop {OTHER} 5")
    cluster.give("enable-node-maintenance n3")
    cluster.power_off("n3")
    cluster.settle()
    assert cluster.list_warnings("n3") == [WarningCode.NODE_OFFLINE, WarningCode.NODE_MAINTENANCE]
    assert cluster.read_record(OTHER)["node"] == "n3"
    cluster.give("enable-node-maintenance n3")
    cluster.give("disable-node-maintenance n3")
    assert cluster.list_warnings("n3") == [WarningCode.NODE_OFFLINE]
    assert "refusals" not in cluster.status


def test_node_that_is_off_in_maintenance_delays_no_change_of_a_service_or_of_the_timing() -> None:
    cluster = CheckedCluster("disk:1")
    cluster.give("enable-node-maintenance n3")
    cluster.power_off("n3")
    config = {"device": "other"}
    cluster.configure("disk:1", Resource("n1", config=config, version=1))
    cluster.sim.change_timing(Timing(round_s=2.5))
    cluster.wait_until(2 * LIMIT_S, lambda: cluster.sim.list_outdated_timings() == ["n3"])
    assert admitted_of(cluster.snapshot)["disk:1"].config == config


def test_boot_ends_no_maintenance() -> None:
    cluster = CheckedCluster()
    cluster.configure("ct:pinned", Resource("n3"))
    cluster.set_rules(pin=pin("ct:pinned", "n3"))
    cluster.give("enable-node-maintenance n3")
    cluster.power_off("n3")
    cluster.run(30)
    before = cluster.read_record(OTHER)
    cluster.boot("n3")
    cluster.run(15)
    assert cluster.read_record(OTHER) == before


@pytest.mark.thorough
@pytest.mark.parametrize(("mode", "state"), [("freeze", "started"), ("ignore", "new")])
def test_stopped_service_of_a_lost_node_is_frozen_only_if_it_may_be_started_by_hand(mode: str, state: str) -> None:
    cluster = CheckedCluster()
    cluster.request(OTHER, "disabled")
    cluster.run(5)
    cluster.power_off("n3")
    cluster.run(25)
    cluster.give(f"disarm-ha {mode}")
    cluster.request(OTHER, "started")
    cluster.give("arm-ha")
    assert (cluster.service_state(OTHER), cluster.is_running(OTHER)) == (state, state == "started")


def test_stop_during_a_disarm_takes_effect_afterwards() -> None:
    cluster = CheckedCluster()
    cluster.give("disarm-ha freeze")
    cluster.give(f"stop {APP} 5")
    assert (cluster.resources[APP].state, cluster.find_nodes(APP)) == ("stopped", ["n1"])
    cluster.give("arm-ha")
    assert (cluster.service_state(APP), cluster.find_nodes(APP)) == ("stopped", [])


def test_start_does_not_wait_for_a_node_that_was_powered_off_alone() -> None:
    cluster = CheckedCluster()
    cluster.request(OTHER, "disabled")
    cluster.run(5)
    cluster.shut_down("n3")
    cluster.wait_for_power_off("n3")
    cluster.request(OTHER, "started")
    cluster.wait_until(1, lambda: cluster.service_state(OTHER) != "stopped")


def test_service_returns_only_when_it_could_start_again() -> None:
    cluster = CheckedCluster()
    order = StartOrder([APP], [DB], strict=True)
    cluster.give(f"stop {DB} 5")
    cluster.set_rules(home=prefer(APP, "n3"), order=order)
    cluster.assert_running(20, APP)
    cluster.request(DB, "started")
    cluster.wait_for_node(APP, "n3")


@pytest.mark.parametrize("priority", [0, 5])
def test_last_room_goes_to_the_service_that_must_start_first(priority: int) -> None:
    cluster = CheckedCluster()
    cluster.give(f"relocate {DB} n1")
    cluster.set_memory(n1=24 * GIB, n2=14 * GIB, n3=GIB)
    cluster.configure(APP, Resource("n1", memory="12G", priority=priority))
    cluster.configure(DB, Resource("n1", memory="8G"))
    cluster.set_rules(order=StartOrder([APP], [DB], strict=True))
    cluster.power_off("n1")
    cluster.wait_for_node(DB, "n2", LIMIT_S)


@pytest.mark.thorough
def test_move_that_has_interrupted_a_group_is_not_repeated_soon() -> None:
    cluster = SimulatedCluster("group:1")
    cluster.block_stops("group:1")
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(20, lambda: not cluster.is_running("group:1"))
    cluster.wait_for_running("group:1", within_s=20)
    cluster.assert_running(0.9 * cluster.timing.failback_delay_s, "group:1")
    view = OperationChecker(cluster.sim, LIMIT_S).read_view()
    assert WarningCode.MOVE_FAILED in {condition.code for condition in list_findings(view)}


def test_services_that_are_kept_apart_do_not_block_each_others_recovery() -> None:
    cluster = CheckedCluster()
    for name in ("n2", "n3"):
        cluster.give(f"enable-node-maintenance {name}")
    cluster.set_rules(apart=ResourceAffinity([APP, DB], "negative"))
    cluster.power_off("n1")
    cluster.wait_for_state(APP, "recovery", LIMIT_S)
    cluster.boot("n1")
    cluster.checker.check_availability()
    assert (cluster.is_running(APP), cluster.service_state(DB)) == (True, "recovery")


def test_no_service_goes_to_a_node_whose_maintenance_was_just_requested() -> None:
    cluster = CheckedCluster()
    cluster.set_rules(pin=pin(APP, "n1"))
    cluster.power_off("n1")
    cluster.wait_for_state(APP, "recovery", LIMIT_S)
    cluster.set_rules(home=prefer(APP, "n2"))
    cluster.give_command("enable-node-maintenance n2")
    cluster.wait_until(LIMIT_S, lambda: cluster.service_state(APP) != "recovery")
    assert cluster.resources[APP].node == "n3"


def test_history_names_the_rule_of_a_companion() -> None:
    cluster = CheckedCluster()
    cluster.give(f"relocate {DB} n1")
    cluster.set_rules(pair=together(APP, DB), home=prefer(DB, "n1"))
    cluster.give(f"stop {DB} 5")
    cluster.set_rules(pair=together(APP, DB), home=prefer(DB, "n3"))
    cluster.wait_for_node(APP, "n3", LIMIT_S)


def test_history_blames_no_refused_command_for_a_rebalancing() -> None:
    cluster = CheckedCluster()
    cluster.give(f"relocate {DB} n1")
    cluster.set_memory(n1=GIB, n2=GIB, n3=GIB)
    cluster.set_settings(scheduler="static", rebalance=True, rebalance_hold_rounds=0)
    cluster.give("relocate ct:none n2")
    assert cluster.nodes["n2"].running


@pytest.mark.parametrize("how", ["shutdown", "reboot"])
def test_guest_is_recovered_from_a_target_that_shuts_down_as_it_arrives(how: str) -> None:
    cluster = CheckedCluster("vm:1")
    cluster.run(2)
    cluster.move("vm:1", "n2", 10, "migrate")
    cluster.nodes["n2"].is_defective = True
    cluster.shut_down("n2", how)
    cluster.wait_for_recovery("vm:1", "n2", LIMIT_S)


def test_guest_whose_target_loses_its_power_as_it_arrives_has_a_way_out() -> None:
    """The target has not confirmed that it guards the guest, so the expiry of its lock proves nothing."""
    cluster = CheckedCluster("vm:1")
    cluster.run(2)
    cluster.move("vm:1", "n2", 10, "migrate")
    cluster.power_off("n2")
    cluster.settle()
    assert cluster.list_warnings("vm:1") == [WarningCode.WAITS_FOR_NODE]
    cluster.checker.check_availability()
    assert cluster.is_running_elsewhere("vm:1", "n2")


def test_service_that_waits_for_a_node_keeps_no_lrm_from_restarting() -> None:
    cluster = CheckedCluster()
    cluster.give("enable-node-maintenance n3")
    cluster.set_rules(pin=pin(DB, "n3"), home=prefer(APP, "n2"))
    cluster.give("fence n2")
    cluster.settle()
    cluster.sim.reload(cluster.nodes["n2"])
    cluster.wait_for_state(APP, "freeze", 10)
    cluster.crash(APP)
    cluster.wait_for_running(APP)
    assert cluster.service_state(DB) == "recovery"


def test_new_service_does_not_delay_a_reboot() -> None:
    cluster = CheckedCluster()
    cluster.shut_down("n1", "reboot")
    cluster.configure("ct:new", Resource("n1"))
    cluster.wait_for_reboot("n1")
    cluster.wait_for_running(APP, "ct:new")


@pytest.mark.thorough
def test_missing_lrm_is_noticed_while_a_disarm_is_deferred() -> None:
    cluster = CheckedCluster()
    cluster.set_rules(pin=pin(OTHER, "n3"))
    cluster.power_off("n3")
    cluster.wait_for_state(OTHER, "recovery", LIMIT_S)
    cluster.give("disarm-ha freeze")
    cluster.nodes["n1"].can_start_lrm = False
    cluster.reset("n1")
    cluster.settle()
    assert cluster.is_running_elsewhere(APP, "n1")


def test_no_service_goes_to_a_node_whose_fencing_was_just_requested() -> None:
    cluster = CheckedCluster()
    cluster.set_rules(home=prefer(APP, "n2"))
    cluster.give_command("fence n2")
    cluster.assert_running(5, APP)


@pytest.mark.thorough
@pytest.mark.parametrize("how", ["shutdown", "reboot"])
@pytest.mark.parametrize("fence_if_stuck", [True, False])
def test_failing_stop_in_a_shutdown_has_the_node_fenced_if_requested(how: str, fence_if_stuck: bool) -> None:
    cluster = CheckedCluster()
    cluster.change(APP, fence_if_stuck=fence_if_stuck)
    cluster.block_stops(APP)
    cluster.shut_down("n1", how)
    cluster.wait_for_reboot("n1", 60)
    assert ("n1" in cluster.list_event_nodes("fence_started")) == fence_if_stuck


def test_warning_names_the_error_that_keeps_a_restarting_lrm_from_thawing() -> None:
    cluster = CheckedCluster()
    cluster.give(f"relocate {DB} n1")
    cluster.block_stops(DB)
    cluster.give(f"stop {DB} 5")
    cluster.sim.reload(cluster.nodes["n1"])
    cluster.wait_for_state(APP, "freeze", 10)
    cluster.crash(APP)
    cluster.checker.check_availability()
    assert cluster.is_running(APP)


def test_old_checks_of_a_node_without_an_lrm_are_not_shown() -> None:
    cluster = CheckedCluster()
    cluster.set_rules(gateway=NodeCheck([APP], CheckOfNode("true")), pin=prefer(APP, "n1"))
    cluster.run(5)
    cluster.nodes["n1"].can_start_lrm = False
    cluster.reset("n1")
    cluster.services.check_outcomes["n1", "gateway"] = "failed"
    cluster.settle()
    assert cluster.list_warnings("n1") == [WarningCode.NODE_DEFECTIVE]


def test_operator_follows_the_warning_about_a_frozen_service() -> None:
    cluster = CheckedCluster()
    cluster.give("disarm-ha freeze")
    cluster.power_off("n3")
    cluster.checker.check_availability()
    assert cluster.is_running_elsewhere(OTHER, "n3")


# --------------------------------------------------------------------------- each property has a variant that fails


class MuteLrm(Lrm):
    """Does not report that its watchdog cannot be opened."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.deadline.can_open = lambda: None  # type: ignore[method-assign] # the weakening

    def list_unconfirmed(self) -> list[str]:
        return []


class MuteCrm(Crm):
    """Does not report that the LRM of its node takes no lock."""

    def _is_lrm_missing(self) -> bool:
        return False


class WaitingLrm(Lrm):
    """Moves no service away when a stop for its shutdown fails."""

    evaluators: ClassVar[Evaluators[Any]] = {
        **Lrm.evaluators,
        POLICY_MIGRATE: lambda _: False,
        STOPS_FAILED: lambda _: False,
    }


def test_unreported_defect_violates_truth() -> None:
    cluster = CheckedCluster(lrm=MuteLrm, crm=MuteCrm)
    cut_all_power_and_lose_watchdog(cluster)
    with violates(f"Truth: {APP} is shown as running on n1"):
        cluster.settle()


def test_boot_is_blamed_only_until_the_service_has_run_again() -> None:
    """A report from before a boot is a violation at once, while a crash may go unnoticed for some seconds."""
    cluster = CheckedCluster()
    cluster.sim.clones.registering.add("n1")
    untruths = partial(cluster.checker.find_untruths, cluster.checker.read_view())
    cluster.power_off("n1")
    cluster.configure(APP, None)
    cluster.boot("n1")
    cluster.settle()
    assert f"{APP} is shown as running on n1, which has booted since" in untruths()
    cluster.run_command(f"service {APP} add n1 started 1")
    cluster.settle()
    cluster.crash(APP)
    assert f"{APP} is shown as running on n1, but {[APP]} does not run there" in untruths()


def test_endless_reboot_violates_availability() -> None:
    cluster = CheckedCluster(lrm=WaitingLrm)
    cluster.set_settings(shutdown_policy="freeze")
    shut_down_with_stuck_service(cluster)
    with violates(f"Availability: {APP} could run"):
        cluster.checker.check_availability()


def test_stop_instead_of_a_drain_violates_calm() -> None:
    table = change_row(SERVICE, "service.started.stop", guard=~WANT_STARTED | IN_MAINTENANCE)
    cluster = CheckedCluster(tables=with_table(table))
    cluster.run(2)
    with violates(f"Calm: {OTHER} ran on n3, .* without a reason"):
        cluster.give("enable-node-maintenance n3")


def test_stop_of_a_member_that_works_violates_calm() -> None:
    table = change_row(PART, "part.running.failed", guard=HAS_FAILED | SEEN_RUNNING)
    with violates(r"Calm: n1 has no reason to stop .* of group:shop"):
        CheckedCluster("group:shop", tables=with_table(table)).settle()


def test_wrong_reason_in_the_history_violates_calm(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "hacore.node.history.observer._explain_move",
        lambda *_: [Reason(Cause.REQUESTED, "", "an operator requested it")],
    )
    cluster = CheckedCluster()
    cluster.run(2)
    with violates(r"Calm: .*node_drained.*n3.* but the history has"):
        cluster.give("enable-node-maintenance n3")


def test_wrong_answer_of_why_violates_truth(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.explain.why.find_obstacles", lambda *_: [])
    cluster = CheckedCluster()
    cluster.give("shutdown-cluster")
    with violates(f"Truth: `why` answers '{APP} is stopped"):
        cluster.checker.check_truth()


def test_outdated_metrics_violate_truth(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = CheckedCluster()
    view = cluster.checker.read_view()
    samples = list(list_state_samples(view))
    monkeypatch.setattr("hacore_lab.sim.faults.truth_checker.list_state_samples", lambda *_: samples)
    cluster.give(f"relocate {APP} n2")
    with violates("Truth: the metric hacore_service_state"):
        cluster.checker.check_truth()


def test_overlooked_room_violates_availability(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.core.manager.placement.capacity.Room._free", lambda *_: 0)
    cluster = CheckedCluster()
    cluster.set_memory(n1=GIB, n2=GIB, n3=GIB)
    cluster.configure(APP, Resource("n1", memory="2G"))
    cluster.power_off("n1")
    cluster.checker.check_availability()
    cluster.configure(APP, Resource("n1", memory="1G"))
    with violates(f"Availability: {APP} could run"):
        cluster.checker.check_availability()


def test_service_whose_restart_waits_for_the_disk_is_not_shown_as_running() -> None:
    cluster = hang(Facility.STATE_DISK, "n1", limit_s=0)
    cluster.crash(APP)
    cluster.settle()
    assert not cluster.show(APP).running
