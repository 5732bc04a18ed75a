"""A machine that the master has switched off is switched on again: after the failover, once per day, or not at all."""

from collections.abc import Callable

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.lrm_status import CopyReport
from hacore.core.documents.node_reports import AUTOSTART_REPORT, BOOT_STARTERS_REPORT, COPIES_REPORT, Autostart, Lack
from hacore.core.documents.power_cuts import power_cut_key
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.settings_document import NEW_CLUSTER_SETTINGS
from hacore.core.findings.codes import WarningCode
from hacore.core.manager.power_steps import POWER_ON_INTERVAL_S
from hacore.core.operations.driver import Starters
from hacore.core.protocol.power_requests import PowerOn
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON
from hacore_lab.sim.node_links import MAX_LATE_S, fencing_setting
from hacore_lab.sim.skip_idle import skip_idle_time
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]


class FencedCluster(SimulatedCluster):
    """A new cluster with working devices. ``victim`` is not the master, and runs ``sid``."""

    def __init__(self, seed: int = 1, **settings: JSON) -> None:
        super().__init__(seed=seed)
        self.set_settings(fencing=fencing_setting(self.nodes), **{**NEW_CLUSTER_SETTINGS, **settings})
        self.devices = self.sim.fence_devices
        self.devices.behaviours = ["works"]
        self.sid, self.victim = self.find_service_off_master()

    def lose_victim(self) -> None:
        """Cut the victim off until its device has switched it off."""
        self.cut(self.victim)
        self.wait_for_power_off(self.victim)
        self.heal(self.victim)

    def wait_for_return(self) -> None:
        self.wait_until(90, lambda: self.nodes[self.victim].powered and self.is_online())

    def is_online(self) -> bool:
        return bool(self.status["nodes"][self.victim] == "online" and "state" not in self.status["power"][self.victim])

    def move_back(self) -> None:
        self.wait_until(30, lambda: self.is_running(self.sid))
        self.give_command(f"migrate {self.sid} {self.victim}")
        self.wait_for_node(self.sid, self.victim, 60)

    def assert_stays_off(self, reason: str) -> None:
        asked = self.list_events("power_on_asked")
        self.run(25)
        assert not self.nodes[self.victim].powered
        assert self.list_events("power_on_asked") == asked
        assert reason in self.explain_absence()

    def explain_absence(self) -> str:
        [warning] = [found for found in self.read_status().warnings if found.code is WarningCode.NODE_OFFLINE]
        return warning.reason


@pytest.mark.safety
def test_machine_is_switched_on_once_its_service_runs_elsewhere() -> None:
    cluster = FencedCluster()
    has_moved = list[bool]()
    cluster.on_request(PowerOn, lambda *_: has_moved.append(cluster.is_running_elsewhere(cluster.sid, cluster.victim)))
    cluster.lose_victim()
    cluster.wait_for_return()
    assert has_moved == [True]


def test_machine_is_switched_on_if_its_service_can_run_nowhere_else() -> None:
    cluster = FencedCluster()
    cluster.sim.write(RULES, dump({"pinned": pin(cluster.sid, cluster.victim)}))
    cluster.lose_victim()
    cluster.wait_for_return()
    cluster.wait_for_node(cluster.sid, cluster.victim, 30)


@pytest.mark.parametrize("obstacle", ["failed start", "rule"])
def test_dependents_of_a_service_that_needs_the_machine_do_not_delay_the_power_on(obstacle):
    cluster = FencedCluster()
    second, third = (sid for sid in cluster.sids if sid != cluster.sid)
    for sid in (second, third):
        cluster.give_command(f"migrate {sid} {cluster.victim}")
        cluster.wait_for_node(sid, cluster.victim, 60)
    rules = {"a": StartOrder([second], [cluster.sid], restart=True), "b": StartOrder([third], [second])}
    if obstacle == "rule":
        rules["pinned"] = pin(cluster.sid, cluster.victim)
    else:
        for node in cluster.nodes.keys() - {cluster.victim}:
            cluster.inject(node, cluster.sid, "start", "fails")
    cluster.set_rules(**rules)
    cluster.lose_victim()
    cluster.wait_for_return()
    cluster.wait_for_all(120)


def test_limit_of_one_per_day_outlasts_a_boot_of_all_nodes() -> None:
    cluster = FencedCluster()
    cluster.lose_victim()
    cluster.wait_for_return()
    for name in cluster.nodes:
        cluster.power_off(name)
    for name in cluster.nodes:
        cluster.boot(name)
    cluster.wait_for_all(90)
    cluster.move_back()
    cluster.lose_victim()
    cluster.assert_stays_off("less than a day")

    skip_idle_time(cluster.sim, POWER_ON_INTERVAL_S)
    cluster.assert_stays_off("less than a day")
    cluster.boot(cluster.victim)
    cluster.wait_for_return()
    cluster.move_back()
    cluster.lose_victim()
    cluster.wait_for_return()


def test_next_master_switches_the_machine_on() -> None:
    cluster = FencedCluster()
    cluster.lose_victim()
    master = cluster.find_master()
    cluster.wait_until(10, lambda: cluster.read(power_cut_key(cluster.victim)))
    cluster.sim.pause(cluster.get_daemon(master, "crm"), 40)
    assert not cluster.list_events("power_on_asked")
    cluster.wait_for_return()
    cluster.run(40)
    assert cluster.list_event_nodes("power_on_asked") == [cluster.victim]


@pytest.mark.parametrize("behaviour", ["fails", "hangs"])
def test_failed_power_on_is_reported_and_not_repeated(behaviour: str) -> None:
    cluster = FencedCluster()
    cluster.devices.power_on_behaviours = [behaviour]
    cluster.lose_victim()
    cluster.wait_until(90, lambda: cluster.list_events("power_on_failed"))
    cluster.kill(cluster.find_master(), "crm")
    cluster.assert_stays_off("has asked its fence devices to switch it on")
    assert cluster.is_running(*cluster.sids)


def test_confirmation_counts_after_a_failed_power_on() -> None:
    cluster = FencedCluster()
    cluster.devices.power_on_behaviours = ["fails"]
    cluster.lose_victim()
    cluster.wait_until(90, lambda: cluster.list_events("power_on_failed"))
    cluster.confirm_off(cluster.victim)
    cluster.assert_stays_off("an operator has fenced it")


def test_power_off_that_comes_after_the_failover_is_undone() -> None:
    cluster = FencedCluster(seed=2)
    cluster.devices.behaviours = ["late"]
    cluster.devices.min_late_s = cluster.timing.lock_ttl_s
    cluster.devices.power_on_behaviours = ["works"]
    cluster.cut(cluster.victim)
    cluster.wait_for_move(cluster.sid, cluster.victim, 60)
    cluster.heal(cluster.victim)
    cluster.wait_until(MAX_LATE_S, lambda: cluster.list_events("power_cut"))
    assert not cluster.list_events("powered_off"), "the answer was too late to be evidence"
    cluster.wait_for_return()


def test_machine_that_was_off_already_stays_off() -> None:
    cluster = FencedCluster()
    cluster.power_off(cluster.victim)
    cluster.assert_stays_off("it does not answer")
    assert cluster.list_event_nodes("powered_off") == [cluster.victim]


def test_machine_of_an_updated_cluster_stays_off() -> None:
    cluster = FencedCluster(power_on=False)
    cluster.lose_victim()
    cluster.assert_stays_off("the setting power_on is false")


def fence_first(cluster: FencedCluster) -> None:
    cluster.give_command(f"fence {cluster.victim}")


def fence_during_power_off(cluster: FencedCluster) -> None:
    cluster.cut(cluster.victim)
    cluster.wait_until(30, lambda: cluster.list_events("power_off_asked"))
    cluster.give_command(f"fence {cluster.victim}")


def confirm_after_power_off(cluster: FencedCluster) -> None:
    cluster.lose_victim()
    cluster.wait_until(10, lambda: cluster.list_events("fence_done"))
    cluster.confirm_off(cluster.victim)


@pytest.mark.parametrize("command", [fence_first, fence_during_power_off, confirm_after_power_off])
def test_machine_that_an_operator_has_fenced_stays_off(command: Callable[[FencedCluster], None]) -> None:
    cluster = FencedCluster()
    command(cluster)
    cluster.assert_stays_off("an operator has fenced it")
    assert not cluster.read_refusals()
    cluster.heal(cluster.victim)
    cluster.boot(cluster.victim)
    cluster.wait_for_return()
    cluster.move_back()
    cluster.lose_victim()
    cluster.wait_for_return()


def test_machine_that_an_operator_has_removed_stays_off() -> None:
    cluster = FencedCluster()
    cluster.lose_victim()
    cluster.sim.write("members", [name for name in cluster.nodes if name != cluster.victim])
    cluster.run(30)
    assert cluster.list_event_nodes("power_on_withheld") == [cluster.victim]
    assert not cluster.nodes[cluster.victim].powered


@pytest.mark.parametrize(
    ("prefix", "report"),
    [
        (BOOT_STARTERS_REPORT.prefix, {"proc:job": Reason(Cause.OTHER, "proc:job", "fstab mounts its disk")}),
        (AUTOSTART_REPORT.prefix, [Autostart(("container:web",), "it has a restart policy", "remove that")]),
        (COPIES_REPORT.prefix, {"proc:job": CopyReport("stopped", 0.0, 1)}),
    ],
)
def test_machine_stays_off_while_it_has_another_starter(prefix: str, report: object) -> None:
    cluster = FencedCluster()
    cluster.configure("proc:job", Resource(cluster.find_master()))
    cluster.wait_for_running("proc:job")
    cluster.lose_victim()
    cluster.sim.write(prefix + cluster.victim, dump(report))
    cluster.assert_stays_off("another starter")
    assert cluster.list_event_nodes("power_on_withheld") == [cluster.victim]
    cluster.sim.write(prefix + cluster.victim, None)
    cluster.wait_for_return()


def test_power_on_does_not_end_a_shutdown_of_the_cluster() -> None:
    cluster = FencedCluster()
    cluster.lose_victim()
    cluster.give_command("shutdown-cluster")
    cluster.assert_stays_off("paused or shut down")
    cluster.give_command("resume-cluster")
    cluster.wait_for_return()


def test_machine_stays_off_if_it_is_no_standby_because_of_another_starter() -> None:
    cluster = FencedCluster()
    other = next(sid for sid in cluster.sids if sid != cluster.sid)
    refusal = Starters(("its container has the restart policy always",)).explain(other)
    cluster.services.lacks[cluster.victim, other] = Lack(refusal, is_per_node=True)
    cluster.run(25)
    cluster.lose_victim()
    cluster.assert_stays_off("another starter")


def test_lost_node_is_switched_off_for_a_frozen_service_that_should_stop() -> None:
    cluster = FencedCluster()
    cluster.interrupt_update(cluster.victim)
    cluster.cut(cluster.victim)
    cluster.request(cluster.sid, "stopped")
    cluster.wait_until(cluster.timing.reboot_s + 120, lambda: not cluster.find_nodes(cluster.sid))
