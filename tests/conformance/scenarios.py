"""Short scripted runs, for the main paths and for what random faults seldom produce. The monitors do the checking."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import patch

from hacore.core.daemons.takeover import confirm_others_off
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import PAIR_KEY, RULES, SETTINGS
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.evidence.observations import Observations, PendingStart
from hacore.core.operations.driver import Config
from hacore.core.protocol.power_requests import PowerOutcome
from hacore.interlock.locks import FENCING_OWNER, agent_lock_key, expiry_key
from hacore_lab.sim.cluster_state import GROUP_PARTS, RESTORABLE_ADDRESS, name_part
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.sim.faults.fault_injection import TIMING
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.simulated_host import SimulatedDriver
from tests.conformance.compared_run import Monitors
from tests.conformance.comparison import Comparison
from tests.conformance.formulas import place
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

SID = "guest:1"
GROUP = "group:2"
LOCK = agent_lock_key("n1")


class ComparedCluster(SimulatedCluster):
    """Three nodes with monitors, and one service, which runs on n1."""

    def __init__(self, comparison: Comparison) -> None:
        self.comparison = comparison
        super().__init__(SID, timing=TIMING)

    def start(self) -> None:
        self.monitors = Monitors(self.sim, self.comparison)
        super().start()

    def await_state(self, state: str) -> None:
        self.wait_until(90, lambda: self.service_state(SID) == state)

    def await_event(self, kind: str) -> None:
        events = self.sim.events.entries
        earlier = len(events)
        self.wait_until(90, lambda: any(event["event"] == kind for event in events[earlier:]))

    def await_parts(self, sid: str, *parts: str) -> None:
        """Run until exactly these parts of the service run on n1, and the supervisor has had the time to see that."""
        self.wait_until(90, lambda: self.sim.services.running_parts("n1", sid) == [*parts])
        self.sim.run(3)

    def add_devices(self, behaviour: str) -> None:
        self.sim.write(SETTINGS, {"fencing": fencing_setting(self.sim.nodes)})
        self.sim.fence_devices.behaviours = [behaviour]

    def migrate_new_guest(self) -> None:
        """Start a guest on n1, and request a slow live move to n2."""
        self.configure("vm:2", Resource("n1"))
        self.sim.run(3)
        self.sim.services.hanging.add("vm:2")
        self.give_command("migrate vm:2 n2")

    def restart_lrm(self) -> None:
        self.sim.send_signal(self.sim.nodes["n1"], "lrm", "restart")
        self.await_state("freeze")

    def hold_write(self, kind: str, key: str) -> Callable[[], None]:
        """Run until a daemon of this kind writes the document, and return a function that delivers the write."""
        held: list[Callable[[], None]] = []
        self.sim.defer_write = lambda by, request: held.append if by.kind == kind and key in request.writes else None
        self.wait_until(90, lambda: bool(held))
        self.sim.defer_write = lambda *_: None
        return held[0]


def cut_off_node(cluster: ComparedCluster) -> None:
    cluster.sim.cut("n1")
    cluster.await_event("service_recovered")


def extend_lease(cluster: ComparedCluster) -> None:
    """The peers extend the lease, until one of them is no longer reached."""
    node = cluster.sim.nodes["n1"]
    node.store_fails = True
    cluster.await_event("lease_extended")
    node.unreachable_peers.add("n3")
    cluster.await_event("service_recovered")


def list_returning_peer(cluster: ComparedCluster) -> None:
    sim = cluster.sim
    sim.power_off("n3", "power")
    cluster.wait_until(30, lambda: sim.store[LOCK].value["peers"] == ["n1", "n2"])
    sim.boot("n3")
    cluster.wait_until(30, lambda: "n3" in sim.store[LOCK].value["peers"])
    sim.run(1)


def update_lrm(cluster: ComparedCluster) -> None:
    cluster.restart_lrm()
    cluster.await_state("started")


def relocate_service(cluster: ComparedCluster) -> None:
    cluster.await_parts(SID, SID)
    cluster.give_command(f"relocate {SID} n2")
    cluster.await_event("service_started")


def move_after_failed_restart(cluster: ComparedCluster) -> None:
    cluster.sim.services.missing_images.add(("n1", SID))
    cluster.sim.services.crash("n1", SID, SID)
    cluster.await_event("service_started")


def balance_start(cluster: ComparedCluster) -> None:
    cluster.sim.write(SETTINGS, {"rebalance_on_start": True})
    cluster.sim.run(3)
    cluster.configure("ct:2", Resource("n1"))
    cluster.await_event("service_started")


def migrate_to_unguarded_node(cluster: ComparedCluster) -> None:
    cluster.migrate_new_guest()
    cluster.sim.pause(cluster.get_daemon("n2", "lrm"), 60)
    cluster.await_event("move_failed")


def shut_down_target(cluster: ComparedCluster) -> None:
    cluster.migrate_new_guest()
    cluster.await_event("move_started")
    cluster.sim.pause(cluster.get_daemon(cluster.find_master(), "crm"), 30)
    cluster.sim.shut_down("n2", "shutdown")
    cluster.await_event("daemon_exit")


def stop_without_multiplexer(cluster: ComparedCluster) -> None:
    """A disarmed node shuts down. In each round, its new LRM looks for orphans, which its own stop is not."""
    sim = cluster.sim
    cluster.give_command("disarm-ha ignore")
    cluster.await_event("disarmed")
    sim.pause(cluster.get_daemon("n1", "mux"), 60)
    sim.kill(cluster.get_daemon("n1", "lrm"))
    sim.services.hanging.add(SID)
    sim.shut_down("n1", "shutdown")
    cluster.await_event("service_stopping")
    sim.services.hanging.clear()
    cluster.await_event("service_stopped")


def move_by_hand(cluster: ComparedCluster) -> None:
    cluster.give_command("disarm-ha ignore")
    cluster.await_event("disarmed")
    cluster.change_service(SID, "manual-migrate", "n2")
    cluster.give_command("arm-ha")
    cluster.await_event("service_started")


def refuse_moves(cluster: ComparedCluster) -> None:
    """The service cannot leave its node. During a second attempt, an operator edits its node."""
    cluster.sim.services.pinned.add(SID)
    cluster.give_command(f"relocate {SID} n2")
    cluster.await_state("relocate")
    cluster.await_state("started")
    cluster.give_command(f"relocate {SID} n2")
    cluster.await_state("relocate")
    cluster.configure(SID, Resource("n3"))
    cluster.await_state("error")
    cluster.request(SID, "disabled")
    cluster.await_state("stopped")


def lose_node_in_maintenance(cluster: ComparedCluster) -> None:
    cluster.request(SID, "stopped")
    cluster.await_state("stopped")
    cluster.give_command("enable-node-maintenance n1")
    cluster.sim.power_off("n1", "power")
    cluster.sim.run(30)


def give_up_drain(cluster: ComparedCluster) -> None:
    """A node shuts down, and its service cannot move away."""
    cluster.sim.write(SETTINGS, {"shutdown_policy": "migrate"})
    cluster.sim.services.pinned.add(SID)
    cluster.sim.run(3)
    cluster.sim.shut_down("n1", "shutdown")
    cluster.await_event("service_stopped")
    cluster.sim.run(3)


def give_up_stops(cluster: ComparedCluster) -> None:
    """A node shuts down, and the stop of its service keeps failing."""
    cluster.sim.write(SETTINGS, {"shutdown_policy": "failover"})
    cluster.sim.services.stuck.add(SID)
    cluster.sim.run(3)
    cluster.sim.shut_down("n1", "shutdown")
    cluster.await_event("watchdog_reset")


def fail_to_disable(cluster: ComparedCluster) -> None:
    cluster.sim.services.stuck.add(SID)
    cluster.request(SID, "disabled")
    cluster.await_state("error")
    cluster.request(SID, "started")
    cluster.sim.run(2)


def add_service_that_runs_elsewhere(cluster: ComparedCluster) -> None:
    cluster.sim.nodes["n2"].running.add("ct:2")
    cluster.configure("ct:2", Resource("n1"))
    cluster.await_event("already_running")


def add_service_while_a_node_pauses(cluster: ComparedCluster) -> None:
    """The search lacks the answer of one node for a while."""
    cluster.sim.pause(cluster.get_daemon("n2", "lrm"), 3)
    cluster.configure("ct:2", Resource("n1"))
    cluster.await_parts("ct:2", "ct:2")


def move_with_unflushed_writes(cluster: ComparedCluster) -> None:
    """A service crashes, and cannot start again. Its flush fails until the mount answers."""
    cluster.sim.nodes["n1"].has_hanging_mount = True
    cluster.sim.services.missing_images.add(("n1", SID))
    cluster.crash(SID)
    cluster.await_event("stop_failed")
    cluster.sim.nodes["n1"].has_hanging_mount = False
    cluster.give_command(f"relocate {SID} n2")
    cluster.await_event("service_started")


def migrate_after_restart(cluster: ComparedCluster) -> None:
    cluster.configure("vm:2", Resource("n1"))
    cluster.await_parts("vm:2", "vm:2")
    cluster.crash("vm:2")
    cluster.await_parts("vm:2", "vm:2")
    cluster.give_command("migrate vm:2 n2")
    cluster.await_event("move_finished")


def repair_group(cluster: ComparedCluster) -> None:
    """The middle member of a group crashes, and the last one fails its health check. Then the group is stopped."""
    config = {"members": [*GROUP_PARTS]}
    cluster.configure(GROUP, Resource("n1", config=config, member_health={"server": QUICK_CHECK}))
    cluster.await_parts(GROUP, *GROUP_PARTS)
    cluster.crash(GROUP, GROUP_PARTS[1])
    cluster.await_parts(GROUP, *GROUP_PARTS)
    cluster.sim.services.hung.add(("n1", name_part(GROUP, GROUP_PARTS[-1])))
    cluster.await_event("member_failed")
    cluster.await_parts(GROUP, *GROUP_PARTS)
    cluster.request(GROUP, "stopped")
    cluster.await_parts(GROUP)


def restore_address(cluster: ComparedCluster) -> None:
    sid = "ct:2-with-ip"
    cluster.configure(sid, Resource("n1", config={"+ip": ["address/24"]}))
    cluster.await_parts(sid, RESTORABLE_ADDRESS, sid)
    cluster.crash(sid, RESTORABLE_ADDRESS)
    cluster.await_parts(sid, RESTORABLE_ADDRESS, sid)


def fail_operations_of_member(cluster: ComparedCluster) -> None:
    """The monitor of a member fails, and times out. Then its stop fails."""
    cluster.configure(GROUP, Resource("n1", config={"members": [*GROUP_PARTS]}))
    cluster.await_parts(GROUP, *GROUP_PARTS)
    cluster.inject("n1", GROUP, "monitor", "fails", GROUP_PARTS[1])
    cluster.sim.run(15)
    cluster.inject("n1", GROUP, "monitor", "times_out", GROUP_PARTS[1])
    cluster.inject("n1", GROUP, "stop", "fails", GROUP_PARTS[1])
    cluster.await_event("member_failed")
    cluster.sim.run(5)


def find_start_in_progress(cluster: ComparedCluster) -> None:
    """For a while, the monitor finds a start in progress, as that of a unit. No simulated driver does so by itself."""
    cluster.await_parts(SID, SID)
    observe = SimulatedDriver.observe

    def observe_pending(driver: SimulatedDriver, sid: str, config: Config) -> Observations:
        return [PendingStart()] if driver.node == "n1" else observe(driver, sid, config)

    with patch.object(SimulatedDriver, "observe", observe_pending):
        cluster.sim.run(2 * TIMING.monitor_s)
    cluster.sim.run(2 * TIMING.monitor_s)


def recover_locked_service(cluster: ComparedCluster) -> None:
    cluster.change_service(SID, "lock")
    cluster.sim.services.abandoned.add(SID)
    cluster.sim.power_off("n1", "power")
    cluster.await_event("service_unlocked")


def start_many_services(cluster: ComparedCluster) -> None:
    """Their checks are spawned in batches, and so are their starts, because the type is light."""
    for number in range(6):
        cluster.configure(f"proc:{number}", Resource("n1"))
    cluster.sim.run(3 * TIMING.monitor_s)


def remove_last_service(cluster: ComparedCluster) -> None:
    cluster.request(SID, "stopped")
    cluster.await_state("stopped")
    cluster.configure(SID, None)
    cluster.await_event("lock_released_idle")


def remove_service_during_its_stop(cluster: ComparedCluster) -> None:
    cluster.inject("n1", SID, "stop", "hangs")
    cluster.request(SID, "stopped")
    cluster.await_event("service_stopping")
    cluster.configure(SID, None)
    cluster.sim.run(5)


def delay_lock_request(cluster: ComparedCluster) -> None:
    """The request of a restarted LRM arrives when its lock is held for fencing."""
    cluster.sim.kill(cluster.get_daemon("n1", "lrm"))
    deliver = cluster.hold_write("lrm", LOCK)
    cluster.sim.power_off("n1", "power")
    cluster.wait_until(90, lambda: cluster.sim.store[LOCK].value["owner"] == FENCING_OWNER)
    deliver()


def renew_during_fencing(cluster: ComparedCluster) -> None:
    """A renewal arrives after the master has decided to take the lock."""
    renew = cluster.hold_write("lrm", LOCK)
    cluster.sim.power_off("n1", "power")
    fence = cluster.hold_write("crm", LOCK)
    renew()
    fence()


def renew_after_power_off(cluster: ComparedCluster) -> None:
    cluster.add_devices("works")
    renew_during_fencing(cluster)


def answer_earlier_power_off(cluster: ComparedCluster) -> None:
    cluster.add_devices("hangs")
    cluster.sim.cut("n1")
    cluster.await_event("power_off_asked")
    master = cluster.get_daemon(cluster.find_master(), "crm")
    earlier = PowerOutcome("n1", cluster.sim.store[LOCK].revision - 1, True, number=-1)  # the open request is 0
    master.power_outcomes.append(earlier)
    cluster.sim.wake(master)
    cluster.await_event("service_recovered")


def repeat_power_off(cluster: ComparedCluster) -> None:
    """A node with a frozen service is lost, and its device works only at the second attempt."""
    cluster.add_devices("fails")
    cluster.restart_lrm()
    cluster.sim.cut("n1")
    cluster.await_event("power_off_failed")
    cluster.add_devices("works")
    cluster.await_event("service_recovered")


def await_expiry_report(cluster: ComparedCluster) -> None:
    """The lock does not list the master. A listed node has reported the expiry of an earlier revision."""
    sim = cluster.sim
    sim.power_off("n3", "power")
    cluster.wait_until(30, lambda: sim.store[LOCK].value["peers"] == ["n1", "n2"])
    sim.power_off("n1", "power")
    sim.power_off("n2", "power")
    sim.write(expiry_key("n2"), {"n1": sim.store[LOCK].revision - 1})
    sim.boot("n3")
    cluster.await_state("fence")
    sim.run(TIMING.lock_ttl_s)
    sim.boot("n2")
    cluster.await_event("service_recovered")


def report_expiry_at_takeover(cluster: ComparedCluster) -> None:
    """The lock lists only its own node, as in a pair. The master has the takeover's report, but no confirmation."""
    sim, report = cluster.sim, expiry_key("n1")
    sim.write(PAIR_KEY, True)
    cluster.wait_until(30, lambda: sim.store[LOCK].value["peers"] == ["n1"])
    sim.power_off("n1", "power")
    cluster.await_state("fence")
    sim.write(report, confirm_others_off(sim.store.read(("",)), "n2")[report])
    master = cluster.monitors.by_process[cluster.get_daemon(cluster.find_master(), "crm")]
    verified = place(("n2", "n1"), power_off="verified", lock_untouched=True)
    real = place(("n1",), expiry_reported=sim.store[report].value == {"n1": sim.store[LOCK].revision})
    action = master.formulas.actions["world.takeover_reports_expiry"]
    master.compare([action], master.make_state(verified, master.read), {"m": "n2", "n": "n1"}, real)
    cluster.await_event("service_recovered")


def pause_multiplexer(cluster: ComparedCluster) -> None:
    """Calls time out and take effect later: an open, a renewed and an extended deadline, and a close."""
    sim, pause_s = cluster.sim, 1.5 * TIMING.call_timeout_s

    def delay_next(node: str, verb: str) -> None:
        mux = cluster.get_daemon(node, "mux")
        cluster.wait_until(90, lambda: any(message.verb == verb for message in mux.messages))
        sim.pause(mux, pause_s)
        sim.run(2 * pause_s)

    cluster.configure("ct:2", Resource("n2"))
    delay_next("n2", "open")
    delay_next("n1", "keepalive")
    sim.nodes["n1"].store_fails = True
    cluster.await_event("lease_extended")
    delay_next("n1", "keepalive")
    sim.nodes["n1"].store_fails = False
    cluster.give_command("disarm-ha freeze")
    delay_next("n2", "close")


def shut_down_others(cluster: ComparedCluster) -> None:
    sim = cluster.sim
    sim.shut_down("n2", "shutdown")
    sim.shut_down("n3", "shutdown")
    cluster.wait_until(60, lambda: not (sim.nodes["n2"].powered or sim.nodes["n3"].powered))


def extend_until_grace_ends(cluster: ComparedCluster) -> None:
    shut_down_others(cluster)
    cluster.wait_until(30, lambda: "grace_s" in cluster.sim.store[LOCK].value)
    cluster.sim.nodes["n1"].store_fails = True
    cluster.wait_until(2 * TIMING.reboot_s, lambda: SID not in cluster.sim.nodes["n1"].running)


def outlast_grace_period(cluster: ComparedCluster) -> None:
    sim = cluster.sim
    shut_down_others(cluster)
    sim.power_off("n1", "power")
    sim.boot("n2")
    cluster.await_event("service_recovered")


def follow_to_lost_node(cluster: ComparedCluster) -> None:
    """The service is moved without hacore, to a node that was confirmed to be off before that."""
    sim = cluster.sim
    sim.power_off("n3", "power")
    sim.run(20)
    cluster.confirm_off("n3")
    sim.run(3)
    sim.nodes["n1"].running.discard(SID)
    sim.services.owners[SID] = "n3"
    cluster.await_state("new")
    sim.run(3)
    cluster.confirm_off("n3")
    cluster.await_event("service_recovered")


def recover_stopped_guest(cluster: ComparedCluster) -> None:
    """The first node that is chosen fails before it guards the guest. Then the fenced node returns."""
    sim = cluster.sim
    cluster.request(SID, "stopped")
    cluster.await_state("stopped")
    sim.power_off("n1", "power")
    cluster.await_state("new")
    sim.power_off(cluster.status["services"][SID]["node"], "power")
    cluster.await_state("stopped")
    sim.boot("n1")
    cluster.wait_until(30, lambda: "released_by" not in cluster.status["services"][SID])
    assert {"service.new.lost", "service.stopped.end_releases"} <= cluster.comparison.rows


def retry_stop_of_dependent(cluster: ComparedCluster) -> None:
    """The service that it requires is stopped, and its own stop fails at first."""
    cluster.configure("ct:2", Resource("n2"))
    cluster.wait_until(30, lambda: cluster.is_running("ct:2"))
    cluster.sim.write(RULES, {"order": dump(StartOrder([SID], ["ct:2"], restart=True))})
    cluster.sim.run(3)
    cluster.sim.services.stuck.add(SID)
    cluster.request("ct:2", "stopped")
    cluster.wait_until(30, lambda: "service.request_stop.retry" in cluster.comparison.rows)
    cluster.sim.services.stuck.clear()
    cluster.wait_until(30, lambda: not cluster.find_nodes(SID))


SCENARIOS = (
    cut_off_node,
    extend_lease,
    list_returning_peer,
    update_lrm,
    relocate_service,
    move_after_failed_restart,
    balance_start,
    migrate_to_unguarded_node,
    shut_down_target,
    stop_without_multiplexer,
    move_by_hand,
    refuse_moves,
    lose_node_in_maintenance,
    give_up_stops,
    give_up_drain,
    fail_to_disable,
    add_service_that_runs_elsewhere,
    add_service_while_a_node_pauses,
    move_with_unflushed_writes,
    migrate_after_restart,
    repair_group,
    restore_address,
    fail_operations_of_member,
    find_start_in_progress,
    recover_locked_service,
    start_many_services,
    remove_last_service,
    remove_service_during_its_stop,
    delay_lock_request,
    renew_during_fencing,
    renew_after_power_off,
    answer_earlier_power_off,
    repeat_power_off,
    await_expiry_report,
    report_expiry_at_takeover,
    pause_multiplexer,
    extend_until_grace_ends,
    outlast_grace_period,
    follow_to_lost_node,
    recover_stopped_guest,
    retry_stop_of_dependent,
)
