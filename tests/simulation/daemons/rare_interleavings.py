"""Interleavings that random faults have not produced. Each reveals mutants that the simulation does not find otherwise.

The invariants of the proof are checked, too.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any
from unittest.mock import patch

from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.properties import SINGLE_OWNER
from hacore.core.protocol.store_requests import Transact
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.node_state import Deferral, SimProcess
from hacore_lab.sim.state_checker import SafetyChecker
from tests.simulation.daemons.invariant_checker import InvariantChecker
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES, SIDS, SimulatedCluster


class CheckedCluster(SimulatedCluster):
    checker_type = InvariantChecker

    def hold_write(self, key: str, condition: Callable[[Any], bool]) -> list[Callable[[], None]]:
        """Hold back the next such write of a document: it is added to the returned list, and happens when called."""
        held: list[Callable[[], None]] = []

        def defer_write(_: SimProcess, request: Transact) -> Deferral | None:
            if key not in request.writes or not condition(request.writes[key]):
                return None
            self.sim.defer_write = lambda _, __: None
            return held.append

        self.sim.defer_write = defer_write
        return held

    def hold_release(self) -> list[Callable[[], None]]:
        """The same for the next release of the lock of n1."""
        return self.hold_write(agent_lock_key("n1"), lambda it: not it["owner"])

    def kill_with_an_orphan(self, lrm: SimProcess) -> None:
        """Kill an LRM that leaves a command which cannot be killed, so that the next LRM does not resume."""
        self.services.hanging.add("ct:removed")
        lrm.node.operations.add(self.sim.next_number())
        self.sim.kill(lrm)


class RunningGuestCluster(CheckedCluster):
    """A cluster whose guest vm:1 runs on n1 before it is configured."""

    def start(self) -> None:
        super().start()
        self.start_by_hand("vm:1", "n1")


def arm_again_after_an_lrm_was_killed(**options: Any) -> None:
    """An LRM is killed before it requests its release for a disarm. The next LRM finds its lock, and HA is armed."""
    cluster = CheckedCluster(**options)
    killed = cluster.get_daemon("n1", "lrm")
    cluster.on_row("n1/lrm", "lrm.active.set_mode_disarm", cluster.kill_with_an_orphan)
    cluster.give_command("disarm-ha freeze")
    cluster.wait_until(5, lambda: not killed.alive)
    cluster.wait_until(5, lambda: cluster.nodes["n1"].daemons.get("lrm") not in {None, killed})
    cluster.run(0.5)
    cluster.give("arm-ha", 30)
    assert cluster.is_running(*SIDS)


def disarm_with_a_service_in_error(**options: Any) -> None:
    """The service cannot be stopped, and keeps running. Its LRM is killed while the cluster is being disarmed."""
    cluster = CheckedCluster(**options)
    cluster.put_into_error("ct:1")
    cluster.give_command("disarm-ha freeze")
    cluster.wait_for_state("ct:2", "freeze")
    cluster.kill_with_an_orphan(cluster.get_daemon("n1", "lrm"))
    cluster.run(30)


def shut_down_while_a_removed_service_starts(**options: Any) -> None:
    """The LRM has stopped all its services, but a worker still runs: for a shutdown, and for a reboot."""
    for request in ("shutdown", "reboot"):
        cluster = CheckedCluster(**options)
        cluster.services.hanging.add("ct:4")
        cluster.configure("ct:4", Resource("n1"))
        cluster.wait_for_state("ct:4", "started")
        cluster.run(1)
        cluster.request("ct:4", "ignored")
        cluster.shut_down("n1", request)
        cluster.run(30)


def release_late(**options: Any) -> None:
    """A node enters maintenance. The release of its lock is delayed until the LRM has taken the lock again."""
    cluster = CheckedCluster(**options)
    released = cluster.hold_release()
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(60, lambda: released)
    cluster.give_command("disable-node-maintenance n1")
    cluster.add("ct:4", within_s=60)
    released.pop()()
    cluster.run(30)


def release_late_after_a_disarm(**options: Any) -> None:
    """The first release of a lock is lost. The second one is delayed until HA is armed again."""
    cluster = CheckedCluster(**options)
    lost = cluster.hold_release()
    cluster.give_command("disarm-ha freeze")
    cluster.wait_until(20, lambda: lost)
    released = cluster.hold_release()
    cluster.run(5)
    cluster.give_command("arm-ha")
    cluster.wait_for_state("ct:1", "started")
    released.pop()()


def publish_late_after_an_update(**options: Any) -> None:
    """A status with the mode active is delayed until the LRM has exited for an update."""
    cluster = CheckedCluster(**options)
    held = cluster.hold_write("lrm/n1", lambda status: status["mode"] == "active")
    cluster.add("ct:4")
    cluster.interrupt_update("n1")
    held.pop()()
    cluster.run(5)


def add_services_that_run_already(**options: Any) -> None:
    """The services run on a node with an idle LRM. With rebalancing on start, one of them belongs on another node.

    Their LRM answers last: the other nodes have already reported that the services do not run there.
    """
    cluster = CheckedCluster("ct:1", **options)
    cluster.set_settings(rebalance_on_start=True)
    cluster.nodes["n3"].running.update({"ct:4", "ct:5"})
    cluster.pause("n3", "lrm", 3)
    for sid in ("ct:4", "ct:5"):
        cluster.configure(sid, Resource("n3"))
    cluster.wait_for_running("ct:4", "ct:5")


def lose_the_source_of_a_live_move(**options: Any) -> None:
    """The source loses its power when the guest has arrived, before it can report that."""
    cluster = CheckedCluster("vm:1", "vm:2", "vm:3", **options)
    cluster.on_row("n1/worker", "worker.moving.done", lambda _: cluster.power_off("n1"))
    cluster.give_command("migrate vm:1 n3")
    cluster.wait_for_start("vm:1", "n3", 40)


def disarm_as_maintenance_ends(**options: Any) -> None:
    """All nodes were in maintenance, so the services could not move."""
    cluster = CheckedCluster(seed=7, **options)
    for node in cluster.nodes:
        cluster.give_command(f"enable-node-maintenance {node}")
    cluster.run(20)
    for node in cluster.nodes:
        cluster.give_command(f"disable-node-maintenance {node}")
    cluster.give("disarm-ha freeze", 5)
    cluster.give("arm-ha", 30)
    assert cluster.is_running(*SIDS)


def leave_while_a_publish_is_delayed(**options: Any) -> None:
    """After an update, an LRM's write of the mode active is delayed. Then a renewal is lost, and the LRM must exit."""
    cluster = CheckedCluster(**options)
    n1 = cluster.nodes["n1"]

    def disconnect_and_restart(_: SimProcess) -> None:
        cluster.cut("n1")
        cluster.sim.schedule(cluster.timing.call_timeout_s + 0.05, cluster.heal, "n1")
        cluster.update_lrm("n1")

    cluster.update_lrm("n1")
    cluster.wait_for_lrm_exit("n1")
    held = cluster.hold_write("lrm/n1", lambda status: status["mode"] == "active")
    cluster.wait_until(30, lambda: held)
    cluster.on_row("n1/lrm", "lrm.active.renew_lock", disconnect_and_restart)
    cluster.sim.run(6, lambda: "lrm" not in n1.daemons)
    held.pop()()
    cluster.run(20)
    assert cluster.is_running(*SIDS)


def start_on_a_node_in_maintenance(**options: Any) -> None:
    """With rebalancing on start, the service moves to another node first. Frozen services must not move."""
    cluster = CheckedCluster(**options)
    cluster.stop("ct:2")
    cluster.give_command("enable-node-maintenance n2")
    cluster.wait_until(20, lambda: cluster.read("lrm/n2")["mode"] == "maintenance")
    cluster.set_settings(rebalance_on_start=True)
    cluster.request("ct:2", "started")
    cluster.run(10)
    assert cluster.has_left("ct:2", "n2")


def stop_a_frozen_service(**options: Any) -> None:
    """An update restarts the LRM of the node with most services. Afterwards it must stop one of them."""
    cluster = CheckedCluster(**options)
    cluster.add("ct:4", "ct:5")
    cluster.update_lrm("n1")
    cluster.wait_for_state("ct:1", "freeze")
    cluster.stop("ct:1")


def update_while_a_service_stops(**options: Any) -> None:
    """The stop takes a long time, because the service hangs."""
    cluster = CheckedCluster(**options)
    cluster.services.hanging.add("ct:1")
    cluster.request("ct:1", "disabled")
    cluster.wait_for_state("ct:1", "request_stop")
    cluster.update_lrm("n1")
    cluster.wait_for_state("ct:1", "freeze")
    cluster.wait_for_state("ct:1", "stopped")


def fail_to_stop_where_that_fences_the_node(**options: Any) -> None:
    """No random run configures a service like this."""
    cluster = CheckedCluster(**options)
    cluster.configure("ct:1", Resource("n1", fence_if_stuck=True))
    cluster.block_stops("ct:1")
    cluster.request("ct:1", "stopped")
    cluster.wait_for_state("ct:1", "fence")
    cluster.wait_for_state("ct:1", "stopped")


def isolate_with_a_service_that_survives_its_kill(**options: Any) -> None:
    """The service is declared safe to kill. The network returns with the kill, so the lock could be released."""
    cluster = CheckedCluster(if_isolated="kill", **options)
    cluster.block_stops("ct:1")
    cluster.on_row("n1/lrm", "lrm.lost.kill", lambda _: cluster.heal("n1"))
    cluster.cut("n1")
    cluster.wait_for_move("ct:1", "n1", 60)


def add_a_service_that_runs_elsewhere(**options: Any) -> None:
    """Random runs add a running service only on its own node."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.start_by_hand("ct:4", "n3")
    cluster.configure("ct:4", Resource("n1"))
    cluster.run(5)
    assert cluster.service_state("ct:4") == "new"


def cut_off_during_an_update(**options: Any) -> None:
    """The frozen service keeps running without a watchdog, for longer than a reboot may take."""
    cluster = CheckedCluster(timing=Timing(reboot_s=12), **options)
    cluster.interrupt_update("n1")
    cluster.cut("n1")
    cluster.run(25)


def cut_off_the_source_of_a_live_move(**options: Any) -> None:
    """The guest has not left yet and cannot be killed, so it runs on the source until the reset."""
    cluster = CheckedCluster("vm:1", "vm:2", "vm:3", **options)
    source = "n2" if cluster.find_master() == "n1" else "n1"
    sid = f"vm:{source[1]}"
    cluster.block_stops(sid)
    cluster.on_row(f"{source}/worker", "worker.begin.move", lambda _: cluster.cut(source))
    cluster.give_command(f"migrate {sid} n3")
    cluster.wait_for_state(sid, "fence")
    cluster.wait_for_running(sid, within_s=40)


def relocate_a_guest_to_an_idle_node(**options: Any) -> None:
    """The guest could move live, but the target has no watchdog yet, and its LRM is slow to arm it."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.pause("n2", "lrm", 4)
    cluster.move("vm:1", "n2", 20)
    cluster.wait_for_running("vm:1", within_s=5)


def _kill_the_lrm_after_a_live_move(cluster: CheckedCluster) -> None:
    """The guest has arrived, but the outcome is lost, so the next LRM executes the request again."""
    lrm = cluster.get_daemon("n1", "lrm")
    cluster.on_row("n1/worker", "worker.moving.done", lambda _: cluster.sim.kill(lrm))
    cluster.give_command("migrate vm:1 n2")
    cluster.wait_until(20, lambda: not lrm.alive)


def repeat_a_live_move_with_a_crash_limit_of_one(**options: Any) -> None:
    """A new LRM has counted no exits, so only with this limit does CRASH_LOOPING hold for the repeated move."""
    cluster = RunningGuestCluster("vm:1", timing=Timing(crash_limit=1), **options)
    _kill_the_lrm_after_a_live_move(cluster)
    cluster.wait_for_running("vm:1", within_s=20)


def repeat_a_live_move_that_left_its_start_record(**options: Any) -> None:
    """The worker was killed before it removed the record of the start, so the guest is broken on the source."""
    cluster = CheckedCluster("vm:1", **options)
    _kill_the_lrm_after_a_live_move(cluster)
    cluster.nodes["n1"].started["vm:1"] = {}
    cluster.wait_for_running("vm:1", within_s=20)


def repeat_a_live_move_where_stops_fail(**options: Any) -> None:
    """The guest has left, so the repeated move needs no stop, whose failure would be reported as a failed move."""
    cluster = CheckedCluster("vm:1", **options)
    _kill_the_lrm_after_a_live_move(cluster)
    cluster.nodes["n1"].has_hanging_mount = True  # a stuck service fails only while it runs
    cluster.wait_for_running("vm:1", within_s=20)


def _report_pinned(cluster: CheckedCluster) -> AbstractContextManager[object]:
    return patch.object(cluster.services, "pinned", {"vm:1", "ct:1"})


def repeat_a_live_move_with_local_data(**options: Any) -> None:
    """The guest has left with its data. That must not be reported as a failed move, whatever the probe adds."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.services.with_local_data.add("vm:1")
    _kill_the_lrm_after_a_live_move(cluster)
    with _report_pinned(cluster):
        cluster.wait_for_running("vm:1", within_s=20)
    assert cluster.find_nodes("vm:1") == ["n2"]


def repeat_a_live_move_whose_target_is_overdue(**options: Any) -> None:
    """The guest has left, so it must not be started on its source."""
    cluster = CheckedCluster("vm:1", timing=Timing(isolation_s=60), **options)
    _kill_the_lrm_after_a_live_move(cluster)
    cluster.nodes["n2"].store_is_full = True
    cluster.sim.write("lrm/n2", {**cluster.read("lrm/n2"), "mode": "idle"})
    cluster.wait_until(30, lambda: cluster.service_state("vm:1") != "migrate")
    assert cluster.service_state("vm:1") == "new"


def move_a_guest_to_a_target_that_never_guards(**options: Any) -> None:
    cluster = CheckedCluster("vm:1", **options)
    cluster.pause("n2", "lrm", 30)
    cluster.begin_move("vm:1", "n2")
    cluster.wait_for_state("vm:1", "started", 20)


def relocate_a_pinned_service(**options: Any) -> None:
    cluster = CheckedCluster("ct:1", **options)
    with _report_pinned(cluster):
        cluster.give_command("relocate ct:1 n2")
        cluster.assert_runs_on(10, "ct:1", "n1")


def stop_a_locked_service(**options: Any) -> None:
    cluster = CheckedCluster("ct:1", **options)
    cluster.change_service("ct:1", "lock")
    cluster.request("ct:1", "stopped")
    cluster.assert_never(10, lambda: cluster.service_state("ct:1") == "stopped")


def stop_a_repairable_group(**options: Any) -> None:
    """Its last member fails just before the stop."""
    cluster = CheckedCluster("group:1", **options)
    cluster.request("group:1", "stopped")
    cluster.wait_for_state("group:1", "request_stop")
    cluster.crash("group:1", GROUP_PARTS[-1])
    cluster.wait_for_state("group:1", "stopped")


def add_a_service_on_a_node_that_was_off(**options: Any) -> None:
    """The node has booted since the confirmation and runs the service, but cannot write its lock."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.power_off("n3")
    cluster.run(15)
    cluster.confirm_off("n3")
    cluster.run(2)
    cluster.cut("n3")
    cluster.boot("n3")
    cluster.start_by_hand("ct:4", "n3")
    cluster.configure("ct:4", Resource("n3"))
    cluster.run(3)
    assert cluster.service_state("ct:4") == "new"


def confirm_off_before_all_have_searched(**options: Any) -> None:
    """A new service is configured on a node that is off, and runs on another one, which has not yet reported."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.power_off("n3")
    cluster.run(15)
    cluster.start_by_hand("ct:4", "n2")
    cluster.pause("n2", "lrm", 4)
    cluster.configure("ct:4", Resource("n3"))
    cluster.run(1)
    cluster.confirm_off("n3")
    cluster.run(2)
    assert cluster.service_state("ct:4") == "new"


def release_late_after_a_kill(**options: Any) -> None:
    """A node kills its service in a network outage. The release of its lock is delayed until the service runs again."""
    cluster = CheckedCluster("ct:1", if_isolated="kill", **options)
    released = cluster.hold_release()
    for name in cluster.nodes:  # so that no master marks n1
        cluster.cut(name)
    cluster.wait_until(20, lambda: released)
    cluster.heal(*cluster.nodes)
    cluster.wait_for_node("ct:1", "n1", 20)
    released.pop()()


def return_from_an_update_without_a_multiplexer(**options: Any) -> None:
    """The node is cut off for a moment. A kill of its frozen service would leave a write that no reset discards."""
    cluster = CheckedCluster("ct:1", **options)
    n1 = cluster.nodes["n1"]
    cluster.services.on_shared_storage.add("ct:1")
    n1.disabled_daemons.update({"lrm", "mux"})
    cluster.update_lrm("n1")
    cluster.wait_for_lrm_exit("n1")
    cluster.kill("n1", "mux")
    cluster.sim.enable_daemon("n1", "lrm")
    cluster.run(2)
    cluster.cut("n1")
    cluster.run(2)
    cluster.heal("n1")
    cluster.sim.enable_daemon("n1", "mux")
    cluster.kill("n1", "lrm")
    cluster.wait_for_state("ct:1", "started")
    cluster.move("ct:1", "n2", 20)


def fence_a_node_with_a_pending_write(**options: Any) -> None:
    """Unlike an isolated node, this one could release its lock before its reset."""
    cluster = CheckedCluster(**options)
    sid, name = cluster.find_service_off_master()
    cluster.services.on_shared_storage.add(sid)
    cluster.give_command(f"fence {name}")
    cluster.wait_for_move(sid, name)


def _check_only_for_double_runs(sid: str, **options: Any) -> CheckedCluster:
    """Return a cluster with this service on n1. The LRM of n3 is idle, so its watchdog is not armed."""
    cluster = CheckedCluster(sid, "ct:2", **options)
    cluster.sim.checker = SafetyChecker(cluster.sim)
    cluster.sim.checker.disabled_properties = ALL_PROPERTIES - {SINGLE_OWNER}
    cluster.run(5)
    return cluster


def _run_the_guest_on_n3(cluster: SimulatedCluster) -> None:
    """Move and start it without hacore."""
    cluster.stop_by_hand("guest:1", "n1")
    cluster.services.owners["guest:1"] = "n3"
    cluster.start_by_hand("guest:1", "n3")


def move_a_guest_by_hand_to_a_lost_node(**options: Any) -> None:
    """The node has never guarded the guest."""
    cluster = _check_only_for_double_runs("guest:1", **options)
    _run_the_guest_on_n3(cluster)
    cluster.cut("n3")
    cluster.run(40)


def recover_a_guest_to_its_unknown_holder(**options: Any) -> None:
    """Its old node fails before it reports the move. The holder is cut off before its LRM guards the guest."""
    cluster = _check_only_for_double_runs("guest:1", **options)
    _run_the_guest_on_n3(cluster)
    cluster.power_off("n1")
    cluster.on_row("n3/lrm", "lrm.wait.needed", lambda _: cluster.cut("n3"))
    cluster.wait_until(60, lambda: cluster.nodes["n3"].cut_off)
    cluster.boot("n1")
    cluster.run(60)


def start_a_relocated_guest_by_hand(**options: Any) -> None:
    """The target has the registration, and is cut off before its LRM guards the guest."""
    cluster = _check_only_for_double_runs("guest:1", **options)
    cluster.give_command("relocate guest:1 n3")
    cluster.wait_until(10, lambda: cluster.services.owners["guest:1"] == "n3")
    _run_the_guest_on_n3(cluster)
    cluster.cut("n3")
    cluster.run(60)


def configure_a_stopped_guest_on_its_unknown_holder(**options: Any) -> None:
    """The holder is cut off before its LRM guards the guest."""
    cluster = _check_only_for_double_runs("guest:1", **options)
    cluster.stop("guest:1")
    _run_the_guest_on_n3(cluster)
    cluster.on_row("n3/lrm", "lrm.wait.needed", lambda _: cluster.cut("n3"))
    cluster.configure("guest:1", Resource("n3"))
    cluster.wait_until(10, lambda: cluster.nodes["n3"].cut_off)
    cluster.run(60)


def cut_off_the_target_of_a_live_move(**options: Any) -> None:
    """The service runs there until the reset, and has no registration that would stop another node."""
    cluster = _check_only_for_double_runs("vm:1", **options)
    target = "n2" if cluster.find_master() == "n3" else "n3"
    cluster.on_row("n1/worker", "worker.moving.done", lambda _: cluster.cut(target))
    cluster.give_command(f"migrate vm:1 {target}")
    cluster.wait_for_state("vm:1", "new")
    cluster.block_stops("vm:1")  # otherwise the kill could come just before a start elsewhere
    cluster.run(40)


def remove_a_service_during_a_repeated_live_move(**options: Any) -> None:
    """The next LRM refuses the move, although the service has left. It is added again at once."""
    cluster = _check_only_for_double_runs("vm:1", **options)
    _kill_the_lrm_after_a_live_move(cluster)
    cluster.configure("vm:1", None)
    add_again = partial(cluster.configure, "vm:1", Resource("n1"))
    cluster.on_row("n1/worker", "worker.begin.wrong_node", lambda _: add_again())
    cluster.wait_for_running("vm:1")


def move_a_service_by_hand_during_a_disarm(**options: Any) -> None:
    """The operator configures the new node, as the mode ``ignore`` requires."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.disarm("ignore")
    cluster.change_service("ct:1", "manual-migrate", "n3")
    cluster.start_by_hand("ct:1", "n3")
    cluster.run(2)
    cluster.give_command("arm-ha")
    cluster.wait_until(30, lambda: not cluster.status.get("disarm") and cluster.is_running("ct:1"))
    assert cluster.find_nodes("ct:1") == ["n3"]


def edit_the_node_during_a_relocation(**options: Any) -> None:
    """The worker refuses the move, so the service keeps running on its source, in state error."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.pause("n1", "lrm", 1.5)
    cluster.begin_move("ct:1", "n2", "relocate")
    cluster.configure("ct:1", Resource("n3"))
    cluster.wait_for_state("ct:1", "error")
    cluster.run(5)
    assert cluster.find_nodes("ct:1") == ["n1"]


def let_a_service_in_error_become_stoppable(**options: Any) -> None:
    cluster = CheckedCluster("ct:1", **options)
    cluster.put_into_error("ct:1")
    cluster.services.stuck.clear()
    cluster.run(5)
    assert cluster.find_nodes("ct:1") == ["n1"]
