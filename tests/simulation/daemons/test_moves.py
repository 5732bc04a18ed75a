"""Moves that hang, that fail, or that could not end in a running service."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from hacore.admin.api.cluster_goals import drain_node
from hacore.admin.api.control import plan_command
from hacore.admin.api.goals import check_goal
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES, STATIC_STATS
from hacore.core.documents.instructions import parse_instruction
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.settings_document import Settings
from hacore.core.manager.dry_run import plan
from hacore_lab.sim.request_handlers import STALL_S
from hacore_lab.sim.simulated_host import describe_service
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer, together
from tests.simulation.tracing import traced_in_long_tests
from tests.support.reasons import make_reason

pytestmark = traced_in_long_tests
VM, APP, DB, GROUP = "vm:101", "ct:102", "ct:103", "group:1"
DRAIN = "enable-node-maintenance n1"
SOON_S = STALL_S / 2
NO_IMAGE = Lack(make_reason("no image"), is_per_node=True)


class MovingCluster(SimulatedCluster):
    """The first service runs on n1."""

    def stall(self, command: str = f"migrate {VM} n2", *others: str) -> None:
        self.services.stalling.update((VM, *others))
        self.give_command(command)
        self.wait_until(10, lambda: not self.services.stalling)

    def report(self, sid: str, lack: Lack | str, *nodes: str) -> None:
        for node in nodes:
            self.services.lacks[node, sid] = lack
        self.wait_until(5, lambda: all(sid in PREREQUISITES_REPORT.read(self.snapshot, node) for node in nodes))

    def begin_upgrade(self, sid: str, node: str) -> None:
        self.services.upgrades.add((node, sid))
        self.wait_until(30, lambda: self.read_view().services[sid].busy is not None)

    def read_view(self) -> ClusterView:
        return ClusterView(self.snapshot, self.sim.now, has_master=True)

    def describe_waits(self) -> str:
        return "; ".join(it.reason for it in list_findings(self.read_view()) if it.code.is_waited_for)


# ---------------------------------------------------------------------------------------------------- cancellation


def test_cancelled_drain_continues_only_after_a_long_pause() -> None:
    cluster = MovingCluster(VM)
    cluster.stall(DRAIN)
    cluster.give_command(f"cancel-move {VM}")
    cluster.wait_for_start(VM, "n1", SOON_S)
    cluster.give_command(f"cancel-move {VM}")
    cluster.assert_running(50, VM)
    assert "cancelled, because an operator" in cluster.describe_waits()
    assert "refusals" not in cluster.status
    cluster.wait_for_start(VM, "n2", 30)


@pytest.mark.parametrize(
    "stop",
    [
        lambda cluster: cluster.give_command(f"stop {VM} 5"),
        lambda cluster: cluster.give_command("shutdown-cluster"),
        lambda cluster: cluster.request(VM, "disabled"),
    ],
)
def test_stop_does_not_wait_for_a_move(stop: Callable[[MovingCluster], None]) -> None:
    cluster = MovingCluster(VM)
    cluster.stall()
    stop(cluster)
    cluster.wait_for_state(VM, "stopped", SOON_S)


def test_stop_does_not_wait_for_the_moves_of_other_services() -> None:
    cluster, others = MovingCluster(VM), [f"vm:{number}" for number in range(1, Settings().max_workers)]
    cluster.add(*others, "vm:last")
    cluster.stall(DRAIN, *others)
    cluster.give_command("stop vm:last 5")
    cluster.wait_for_state("vm:last", "stopped", SOON_S)


def test_drain_tries_another_node_when_its_target_fails() -> None:
    cluster = MovingCluster(VM)
    cluster.stall(DRAIN)
    cluster.power_off("n2")
    cluster.wait_for_start(VM, "n3", STALL_S - 1)


def test_move_that_waits_for_its_target_is_cancelled_with_its_companion() -> None:
    cluster = MovingCluster(VM)
    cluster.add("vm:2")
    cluster.set_rules(pair=together(VM, "vm:2"))
    cluster.pause("n2", "lrm", 60)
    cluster.give_command(f"migrate {VM} n2")
    cluster.wait_for_state("vm:2", "migrate", 5)
    cluster.give_command(f"cancel-move {VM}")
    cluster.wait_for_running(VM, "vm:2", within_s=3)


def test_refusal_of_another_move_names_the_cancellation() -> None:
    cluster = MovingCluster(VM)
    cluster.stall()
    cluster.give(f"relocate {VM} n3", 6)
    assert f"`hacore move {VM} --cancel`" in cluster.read_refusals()[0]


def test_queued_move_is_cancelled() -> None:
    cluster = MovingCluster(VM)
    cluster.give_command(f"migrate {VM} n2")
    cluster.give_command(f"cancel-move {VM}")
    cluster.assert_running(15, VM)


# ---------------------------------------------------------------------------------------------------- failed moves


@pytest.mark.parametrize("sid", [APP, GROUP])
def test_failed_stop_is_not_repeated_soon_and_is_no_exit(sid: str) -> None:
    cluster = MovingCluster(sid)
    cluster.block_stops(sid)
    cluster.give(DRAIN, 6)
    cluster.wait_for_start(sid, "n1", SOON_S)
    cluster.assert_running(45, sid)
    assert cluster.read_view().services[sid].exits == 0


def fail_stop(cause: Callable[[MovingCluster], None], *companions: str) -> MovingCluster:
    """Return a cluster in which the stop for a move of APP has failed once. The next stop would succeed."""
    cluster = MovingCluster(APP)
    cluster.add(*companions)
    cluster.block_stops(APP)
    cause(cluster)
    cluster.wait_until(60, lambda: "failed_target" in cluster.read_record(APP))
    cluster.services.stuck.clear()
    cluster.wait_for_start(APP, "n1", SOON_S)
    return cluster


def drain(cluster: MovingCluster) -> None:
    cluster.give_command(DRAIN)


def prefer_n2(cluster: MovingCluster) -> None:
    cluster.set_rules(home=prefer(APP, "n2"))


def prefer_n2_together(cluster: MovingCluster) -> None:
    cluster.set_rules(home=prefer(APP, "n2"), pair=together(APP, DB))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("cause", "command"), [(drain, DRAIN), (drain, f"relocate {APP} n2"), (prefer_n2, f"relocate {APP} n2")]
)
def test_move_whose_stop_has_failed_waits_for_the_operator(
    cause: Callable[[MovingCluster], None], command: str
) -> None:
    cluster = fail_stop(cause)
    cluster.assert_running(2 * cluster.timing.failback_delay_s, APP)
    assert f"{APP} could not be stopped for its move to n2" in cluster.describe_waits()
    cluster.give_command(command)
    cluster.wait_until(SOON_S, lambda: cluster.find_nodes(APP) == ["n2"] and not cluster.describe_waits())


@pytest.mark.thorough
def test_freeze_does_not_repeat_a_drain_whose_stop_has_failed() -> None:
    cluster = fail_stop(prefer_n2)
    cluster.give("disarm-ha freeze", 6)
    cluster.give("arm-ha", 6)
    cluster.wait_for_start(APP, "n1", SOON_S)
    cluster.assert_running(2 * cluster.timing.failback_delay_s, APP)


@pytest.mark.thorough
def test_companion_stays_with_a_service_whose_stop_has_failed() -> None:
    cluster = fail_stop(prefer_n2_together, DB)
    cluster.wait_for_start(DB, "n1", SOON_S)
    cluster.assert_running(2 * cluster.timing.failback_delay_s, DB)


def test_end_of_the_maintenance_ends_the_wait_for_the_operator() -> None:
    cluster = fail_stop(drain)
    assert check_goal(partial(drain_node, "n1"), cluster.read_view()).done is False
    cluster.give("disable-node-maintenance n1", 6)
    assert not cluster.describe_waits()


def test_live_move_that_the_service_has_not_survived_is_not_repeated_soon() -> None:
    cluster = MovingCluster(VM)
    cluster.stall(DRAIN)
    cluster.crash(VM)
    cluster.wait_for_start(VM, "n1", 2 * STALL_S)
    cluster.assert_running(45, VM)


# ------------------------------------------------------------------------------------------ what an LRM would refuse


def rebalance(cluster: MovingCluster) -> None:
    cluster.configure(DB, Resource("n1", rebalance=False))
    nodes = {node: {"maxcpu": 4, "maxmem": 4} for node in cluster.nodes}
    cluster.sim.write(STATIC_STATS, {"nodes": nodes, "services": {it: {"maxcpu": 1, "maxmem": 1} for it in (APP, DB)}})
    cluster.set_settings(scheduler="static", rebalance=True)


@pytest.mark.thorough
def test_rebalancing_does_not_repeat_a_failed_stop() -> None:
    fail_stop(rebalance).assert_running(120, APP)


@pytest.mark.parametrize("cause", [prefer_n2, rebalance, drain])
def test_optional_move_waits_for_the_image(cause: Callable[[MovingCluster], None]) -> None:
    cluster = MovingCluster(APP)
    cluster.report(APP, NO_IMAGE, "n2", "n3")
    cause(cluster)
    cluster.assert_running(15, APP)
    del cluster.services.lacks["n2", APP]
    cluster.wait_for_start(APP, "n2", SOON_S)


def test_companions_do_not_return_from_maintenance_if_one_lacks_its_image() -> None:
    cluster = MovingCluster(APP)
    cluster.add(DB)
    cluster.set_rules(pair=together(APP, DB))
    cluster.give(DRAIN, 6)
    cluster.report(DB, NO_IMAGE, "n1")
    cluster.give_command("disable-node-maintenance n1")
    cluster.assert_running(15, APP)


@pytest.mark.parametrize(
    ("lack", "is_drained", "is_obeyed"),
    [
        (NO_IMAGE, False, False),
        (Lack(make_reason("no file")), False, False),
        (Lack(make_reason("no image"), is_per_node=True, has_earlier_parts=True), False, True),
        (Lack(make_reason("no file"), has_earlier_parts=True), True, True),
        ("timed out", True, True),
    ],
)
def test_effect_of_a_lack_depends_on_its_certainty(lack: Lack | str, is_drained: bool, is_obeyed: bool) -> None:
    cluster = MovingCluster(APP)
    cluster.report(APP, lack, "n2", "n3")
    assert plan_command(cluster.snapshot, parse_instruction(DRAIN)).is_possible == is_drained
    cluster.give(DRAIN, 6)
    assert (cluster.find_nodes(APP) != ["n1"]) == (str(lack) not in cluster.describe_waits()) == is_drained
    cluster.give(f"relocate {APP} n3", 6)
    assert (cluster.find_nodes(APP) == ["n3"]) == is_obeyed


@pytest.mark.parametrize(("lacking", "node"), [(["n2"], "n3"), (["n2", "n3"], "n2")])
def test_recovery_prefers_a_node_with_the_image_but_waits_for_none(lacking: list[str], node: str) -> None:
    cluster = MovingCluster(APP)
    cluster.report(APP, NO_IMAGE, *lacking)
    prefer_n2(cluster)
    cluster.power_off("n1")
    cluster.wait_for_start(APP, node, 60)


def test_report_does_not_hold_a_service_that_a_stuck_shutdown_has_stopped() -> None:
    cluster = MovingCluster(APP)
    cluster.add(DB)
    cluster.report(APP, NO_IMAGE, "n2", "n3")
    cluster.block_stops(DB)
    cluster.sim.ends_slow_shutdowns = False
    cluster.shut_down("n1")
    cluster.wait_for_start(APP, "n2", 60)


def test_only_live_moves_are_made_while_an_earlier_service_is_stopped() -> None:
    cluster, reason = MovingCluster(APP, DB), f"{APP} starts only after {DB}, which does not run"
    cluster.add(VM)
    cluster.give(f"stop {DB} 5", 6)
    cluster.set_rules(order=StartOrder([APP, VM], [DB], strict=True))
    snapshot = cluster.snapshot
    assert plan_command(snapshot, parse_instruction(DRAIN)).stranded == {APP: f"cannot leave n1: {reason}"}
    assert reason in plan(snapshot, lambda it: it, ["n1"], describe=describe_service).stranded[APP]
    cluster.give_command(f"migrate {APP} n3")
    cluster.give_command(DRAIN)
    cluster.assert_running(15, APP)
    assert cluster.read_refusals()[0] == f"{reason}; start that first, or see `hacore export`"
    assert reason in cluster.describe_waits()
    assert cluster.nodes["n1"].running == {APP}
    cluster.request(DB, "started")
    cluster.wait_for_start(APP, "n3", SOON_S)


@pytest.mark.thorough
@pytest.mark.parametrize("cause", [prefer_n2, drain])
def test_move_waits_while_an_upgrade_keeps_an_earlier_service_down(cause: Callable[[MovingCluster], None]) -> None:
    cluster = MovingCluster(APP, DB)
    cluster.run(5)
    cluster.services.stop("n2", DB, DB)
    cluster.begin_upgrade(DB, "n2")
    cause(cluster)
    order = dump({"order": StartOrder([APP], [DB], strict=True)})
    cluster.sim.write(RULES, order | (cluster.read(RULES) or {}))
    cluster.assert_running(15, APP)
    cluster.services.upgrades.clear()
    cluster.wait_for_move(APP, "n1", 60)


def test_drain_does_not_separate_companions_during_an_upgrade() -> None:
    cluster = MovingCluster(APP)
    cluster.add(DB)
    cluster.set_rules(pair=together(APP, DB))
    cluster.begin_upgrade(DB, "n1")
    cluster.give_command(DRAIN)
    cluster.assert_running(15, APP)
    assert f"{DB} and its companions wait for the end of its package upgrade" in cluster.describe_waits()
    cluster.services.upgrades.clear()
    cluster.wait_until(60, lambda: cluster.nodes["n2"].running == {APP, DB})


def test_cancelled_move_does_not_keep_a_guest_from_leaving_for_a_shutdown() -> None:
    cluster = MovingCluster(VM)
    cluster.set_settings(shutdown_policy="migrate")
    cluster.stall()
    cluster.give(f"cancel-move {VM}", 6)
    cluster.shut_down("n1")
    cluster.assert_never(50, lambda: not cluster.find_nodes(VM))
    assert not cluster.nodes["n1"].powered
