"""A service that is locked outside hacore is left alone, and one with local data moves only with that data."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.worker_requests import AbortOperation, Migrate, Probe, RemoveLock, Start, Stop
from hacore_lab.sim.cluster_state import list_parts
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


class GuestCluster(SimulatedCluster):
    """One service on n1."""

    def __init__(self, sid: str = "vm:1", **options: Any) -> None:
        super().__init__(sid, **options)
        self.sid = sid
        self.run(5)
        self.record_calls(Probe | Start | Stop | Migrate | AbortOperation | RemoveLock)

    @property
    def effects(self) -> list[type]:
        """The kinds of all requests that have changed the service."""
        return [call.kind for call in self.calls if call.kind is not Probe]

    def run_script(self, *commands: str) -> None:
        for command in commands:
            self.run_command(command.format(self.sid))

    def leave_lock(self, lock: str = "backup") -> None:
        """Lock the service, without an operation that would remove the lock."""
        self.change_service(self.sid, "lock", lock)
        self.services.abandoned.add(self.sid)

    def list_codes(self) -> list[WarningCode]:
        return [warning.code for warning in self.read_status().warnings]

    def assert_left_alone(self, duration_s: float) -> None:
        self.assert_never(duration_s, lambda: self.effects)


def test_guest_that_its_backup_stops_has_not_crashed() -> None:
    """The backup removes its lock before it starts the guest again."""
    cluster = GuestCluster("ct:1")
    cluster.run_script("service {} lock")
    cluster.crash("ct:1")
    cluster.assert_left_alone(60)
    assert cluster.show("ct:1").busy
    cluster.run_script("service {} unlock")
    cluster.wait_for_node(cluster.sid, "n1", 120)
    cluster.run(5)
    service = cluster.show("ct:1")
    assert (service.exits, service.busy, cluster.list_codes()) == (0, None, [])


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("command", "nodes"),
    [("crm n1 enable-node-maintenance", ["n2"]), ("service {} relocate n3", ["n3"]), ("service {} stopped", [])],
)
def test_request_waits_for_the_end_of_the_lock(command: str, nodes: list[str]) -> None:
    cluster = GuestCluster()
    cluster.run_script("service {} lock", command)
    cluster.assert_left_alone(60)
    assert len(cluster.calls) <= 60 / cluster.timing.monitor_s + 2
    assert WarningCode.WAITS_FOR_OPERATION in cluster.list_codes()
    assert cluster.nodes["n1"].armed
    cluster.run_script("service {} unlock")
    cluster.wait_until(120, lambda: cluster.find_nodes("vm:1") == nodes)


def test_lock_without_an_operation_stays_on_a_live_node() -> None:
    cluster = GuestCluster()
    cluster.leave_lock()
    cluster.run_script("service {} relocate n2")
    cluster.assert_left_alone(60)
    assert cluster.list_codes() == [WarningCode.SERVICE_LOCKED]


@pytest.mark.parametrize("state", ["started", "stopped"])
def test_stale_lock_is_removed_after_fencing_but_no_later_one(state: str) -> None:
    cluster = GuestCluster()
    cluster.run_script("service {} lock", f"service {{}} {state}")
    cluster.power_off("n1")
    cluster.wait_until(120, lambda: cluster.service_state("vm:1") == state and cluster.effects)
    cluster.run(10)
    assert cluster.effects == [RemoveLock, Start][: 2 if state == "started" else 1]
    cluster.leave_lock()
    cluster.assert_never(30, lambda: cluster.effects.count(RemoveLock) > 1)


@pytest.mark.thorough
def test_lock_after_a_failed_first_start_is_not_stale() -> None:
    cluster = GuestCluster()
    cluster.services.failing.add("vm:1")
    cluster.power_off("n1")
    cluster.wait_until(120, lambda: cluster.show("vm:1").failed_nodes)
    cluster.leave_lock("mounted")
    cluster.assert_never(60, lambda: RemoveLock in cluster.effects)


def test_stale_lock_is_removed_on_the_same_node_after_its_reset() -> None:
    cluster = GuestCluster()
    cluster.run_script("crm n2 enable-node-maintenance", "crm n3 enable-node-maintenance", "service {} lock")
    cluster.power_off("n1")
    cluster.wait_for_state("vm:1", "recovery", 120)
    cluster.boot("n1")
    cluster.wait_for_node(cluster.sid, "n1", 120)


@pytest.mark.parametrize("policy", ["failover", "freeze", "migrate"])
def test_shutdown_aborts_a_backup(policy: str) -> None:
    cluster = GuestCluster()
    cluster.set_settings(shutdown_policy=policy)
    cluster.run_script("service {} lock")
    cluster.shut_down("n1")
    cluster.wait_for_power_off("n1", 60)
    assert cluster.effects[:2] == [AbortOperation, Migrate if policy == "migrate" else Stop]


def test_shutdown_of_a_disarmed_node_stops_the_service_after_the_abort() -> None:
    cluster = GuestCluster()
    cluster.run_script("crm n1 disarm-ha freeze", "service {} lock")
    cluster.wait_for_release("n1", 60)
    cluster.shut_down("n1")
    cluster.wait_for_power_off("n1", 300)
    assert cluster.effects == [AbortOperation, Stop]


def test_shutdown_of_the_cluster_aborts_a_backup() -> None:
    cluster = GuestCluster()
    cluster.run_script("service {} lock", "crm n1 shutdown-cluster")
    cluster.wait_for_end("vm:1", 120)
    assert cluster.effects == [AbortOperation, Stop]


def test_shutdown_of_the_cluster_aborts_nothing_after_the_stop() -> None:
    cluster = GuestCluster()
    cluster.run_script("crm n1 shutdown-cluster")
    cluster.wait_for_state("vm:1", "stopped")
    cluster.run_script("service {} lock rollback")
    cluster.assert_never(15, lambda: AbortOperation in cluster.effects)


def test_lock_without_an_operation_does_not_block_a_shutdown() -> None:
    cluster = GuestCluster()
    cluster.set_settings(shutdown_policy="migrate")
    cluster.leave_lock()
    cluster.shut_down("n1")
    cluster.wait_for_power_off("n1", 300)
    assert cluster.effects[-1] == Stop


@pytest.mark.parametrize(("moves", "node"), [(True, "n2"), (False, "n1")])
def test_service_runs_where_its_data_is(node: str, *, moves: bool) -> None:
    cluster = GuestCluster("ct:1" if moves else "fa:109")
    cluster.run_script("service {} local-data", "service {} relocate n2")
    cluster.wait_until(60, lambda: Start in cluster.effects and cluster.is_running(cluster.sid))
    assert (cluster.effects, cluster.find_nodes(cluster.sid)) == ([Stop, Migrate, Start], [node])


def begin_upgrade(sid: str) -> GuestCluster:
    cluster = GuestCluster(sid)
    cluster.services.upgrades.add(("n1", sid))
    cluster.services.stop("n1", sid, list_parts(sid)[-1])
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize("sid", ["ct:1", "group:1"])
def test_service_is_shown_as_down_during_its_upgrade_and_then_started_without_a_failure(sid: str) -> None:
    cluster = begin_upgrade(sid)
    cluster.assert_left_alone(30)
    service = cluster.show(sid)
    assert (service.running, cluster.list_codes()) == (False, [WarningCode.WAITS_FOR_OPERATION])
    assert "running" not in [member.state for member in service.members[-1:]]
    cluster.services.upgrades.clear()
    cluster.wait_until(60, lambda: cluster.show(sid).running)
    assert len(cluster.services.running_parts("n1", sid)) == len(list_parts(sid))
    assert (cluster.show(sid).exits, cluster.list_codes()) == (0, [])


@pytest.mark.parametrize("commands", [(), ("service {} relocate n3",), ("crm n1 enable-node-maintenance",)])
def test_warning_names_the_command_that_ends_the_wait_for_an_endless_upgrade(commands: tuple[str, ...]) -> None:
    cluster = begin_upgrade("ct:1")
    cluster.run_script(*commands)
    cluster.run(2 * cluster.timing.monitor_s)
    assert any("`hacore node fence n1`" in warning.text for warning in cluster.read_status().warnings)
    cluster.give_command("fence n1")
    cluster.wait_until(120, lambda: Start in cluster.effects)
    assert not cluster.services.upgrades  # the reset has ended dpkg
    cluster.wait_for_move("ct:1", "n1", 120)


def test_shutdown_waits_for_an_upgrade_without_aborting_it() -> None:
    cluster = begin_upgrade("ct:1")
    cluster.shut_down("n1")
    cluster.assert_left_alone(30)
    assert len(cluster.calls) <= 30 / cluster.timing.monitor_s + 3
    cluster.services.upgrades.clear()
    cluster.wait_for_move("ct:1", "n1", 120)


@pytest.mark.parametrize(("package", "is_reset"), [("ct:1", True), ("unrelated", False)])
def test_isolated_node_is_reset_if_an_upgrade_could_start_its_service_again(package: str, is_reset: bool) -> None:
    cluster = GuestCluster("ct:1", if_isolated="kill")
    node = cluster.nodes["n1"]
    cluster.services.upgrades.add(("n1", package))
    cluster.cut("n1")
    cluster.wait_for_move("ct:1", "n1", 120)
    assert (not node.powered or node.boot_number > 1) == is_reset
