"""Situations that random faults produce often, but not in every seed. The invariants of the proof are checked, too.

A mutant that the random search misses by bad luck must fail in one of them.
"""

from __future__ import annotations

from functools import partial
from itertools import product
from typing import Any

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.resources import Resource
from hacore_lab.sim.node_links import fencing_setting
from tests.simulation.daemons import rare_interleavings
from tests.simulation.daemons.outage_scenarios import OutageCluster, replace_an_lrm_that_awaits_a_reset
from tests.simulation.daemons.rare_interleavings import CheckedCluster


def _request_release(cluster: CheckedCluster, reason: str) -> None:
    """Let the LRM of n1 give up its watchdog for an update, a shutdown, a disarm or maintenance."""
    if reason == "update":
        cluster.update_lrm("n1")
    elif reason == "shutdown":
        cluster.set_settings(shutdown_policy="failover")
        cluster.shut_down("n1")
    else:
        cluster.give_command("disarm-ha freeze" if reason == "disarm" else "enable-node-maintenance n1")


def release_and_guard_again(reason: str, **options: Any) -> None:
    """The master answers late, and the second request must not be taken for the first."""
    cluster = CheckedCluster("ct:1", **options)
    for _ in range(2):
        cluster.pause(cluster.find_master(), "crm", 1.5)
        _request_release(cluster, reason)
        cluster.sim.run(10, lambda: not cluster.nodes["n1"].armed)
        cluster.run(2)
        cluster.give("arm-ha", 5)


def release_with_a_busy_worker(reason: str, *, loses_lease: bool = False, **options: Any) -> None:
    """The worker starts a service that is no longer managed."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.services.hanging.add("ct:4")
    cluster.configure("ct:4", Resource("n1"))
    cluster.wait_until(10, lambda: cluster.nodes["n1"].operations)
    cluster.request("ct:4", "ignored")
    _request_release(cluster, reason)
    if loses_lease:
        cluster.wait_for_state("ct:1", "freeze")
        cluster.nodes["n1"].store_is_full = True
    cluster.run(14)


def release_with_a_stuck_service(reason: str, **options: Any) -> None:
    """Then the node is cut off."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.block_stops("ct:1")
    _request_release(cluster, reason)
    cluster.run(3)
    cluster.cut("n1")
    cluster.run(12)


def release_too_late(reason: str, **options: Any) -> None:
    """The release of the lock is delayed until the node guards its service again."""
    cluster = CheckedCluster("ct:1", **options)
    released = cluster.hold_release()
    _request_release(cluster, reason)
    cluster.wait_until(10, lambda: released)
    cluster.give_command("arm-ha")
    cluster.wait_for_state("ct:1", "started")
    released.pop()()


def refuse_writes(event: str, **options: Any) -> None:
    """The node can read but not write, and reaches no peer. Then it boots, or is updated."""
    cluster = CheckedCluster("ct:1", **options)
    n1 = cluster.nodes["n1"]
    n1.store_is_full = True
    n1.unreachable_peers.update(cluster.nodes)
    cluster.run(2)
    if event == "boot":
        cluster.reset("n1")
    else:
        _request_release(cluster, event)
    cluster.run(12)


def move_a_guest(command: str, state: str, *, is_stuck: bool, **options: Any) -> None:
    """The target is idle, and ``state`` is requested during the move."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.services.stuck.update(["vm:1"] if is_stuck else [])
    cluster.begin_move("vm:1", "n2", command)
    cluster.request("vm:1", state)
    cluster.run(8)
    assert is_stuck or cluster.service_state("vm:1") == state


def balance_a_running_guest(**options: Any) -> None:
    """Rebalancing on start must leave it where it runs."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.set_settings(rebalance_on_start=True)
    cluster.start_by_hand("vm:2", "n1")
    cluster.configure("vm:2", Resource("n1"))
    cluster.run(8)


def shut_down_with_a_removed_service(**options: Any) -> None:
    """The LRM cannot stop a service without its configuration, so it must wait until the master removes the record."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.pause(cluster.find_master(), "crm", 2)
    cluster.configure("ct:1", None)
    _request_release(cluster, "shutdown")
    cluster.run(5)


def disable_a_stuck_service(**options: Any) -> None:
    cluster = CheckedCluster("ct:1", **options)
    cluster.block_stops("ct:1")
    cluster.request("ct:1", "disabled")
    cluster.run(5)


def cut_off_during_a_stop(**options: Any) -> None:
    """The service cannot be killed. The stop is requested when the node no longer reads it."""
    cluster = OutageCluster(**options)
    cluster.block_stops("ct:2")
    cluster.lose_store("n2")
    cluster.request("ct:2", "disabled")
    cluster.run(2)
    cluster.cut("n2")
    cluster.run(12)


def cut_off_after_a_spawn(**options: Any) -> None:
    """The LRM continues its round without new documents."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.on_row("n1/lrm", "lrm.active.spawn", lambda _: cluster.cut("n1"))
    cluster.run(12)


def refuse_reads_after_a_spawn(**options: Any) -> None:
    """The read fails at once, so the round has time left. The LRM must not spawn the same job again."""
    cluster = CheckedCluster("ct:1", **options)
    n1 = cluster.nodes["n1"]
    cluster.services.hanging.add("ct:1")
    cluster.request("ct:1", "stopped")
    cluster.on_row("n1/lrm", "lrm.active.spawn", lambda _: setattr(n1, "store_refuses", True))
    cluster.sim.run(12, lambda: len(n1.workers) > 1)
    assert len(n1.workers) <= 1, "two workers handle one service"


def empty_a_node(**options: Any) -> None:
    cluster = CheckedCluster("ct:1", **options)
    _request_release(cluster, "maintenance")
    cluster.wait_for_release("n1", 20)


def move_a_crashed_guest(*, is_noticed: bool, **options: Any) -> None:
    """Until a check has noticed the crash, the guest counts as broken."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.begin_move("vm:1", "n2")
    cluster.crash("vm:1")
    if is_noticed:
        del cluster.nodes["n1"].started["vm:1"]
    cluster.wait_for_all(20)


def move_a_guest_that_probes_miss(**options: Any) -> None:
    """Probes find the guest again just after its cleanup has failed."""
    cluster = CheckedCluster("vm:1", **options)
    cluster.begin_move("vm:1", "n2")
    cluster.services.hidden.add("vm:1")
    cluster.on_row("n1/worker", "worker.cleaning.stuck", lambda _: cluster.services.hidden.clear())
    cluster.wait_for_running("vm:1", within_s=20)


def add_a_running_service(state: str, **options: Any) -> None:
    """Its node is not guarded yet."""
    cluster = CheckedCluster("ct:1", **options)
    cluster.start_by_hand("ct:2", "n2")
    cluster.pause("n2", "lrm", 2)
    cluster.configure("ct:2", Resource("n2", state))
    cluster.run(6)


def depose_a_master(row: str, **options: Any) -> None:
    """The master is paused before a write. It continues as soon as another CRM has taken its lock."""
    cluster = OutageCluster(**options)
    sim, master = cluster.sim, cluster.get_daemon("n1", "crm")
    sim.write(SETTINGS, {"fencing": fencing_setting(sim.nodes)} if "powered_off" in row else {})
    sim.fence_devices.behaviours = ("works",)
    cluster.on_row("n1/crm", row, lambda crm: sim.pause(crm, 60))
    cluster.power_off("n2")
    cluster.wait_until(20, lambda: master.paused)
    cluster.wait_until(20, lambda: cluster.find_master() == "n3")
    cluster.pause("n3", "crm", 1)
    sim.resume(master)
    sim.run(2)


STATES = ("started", "stopped")
COMMON_SCENARIOS: tuple[partial[None], ...] = (
    *(partial(release_and_guard_again, reason) for reason in ("update", "disarm")),
    *(partial(release_with_a_busy_worker, reason) for reason in ("update", "disarm", "shutdown", "maintenance")),
    partial(release_with_a_busy_worker, "update", loses_lease=True),
    *(partial(release_with_a_stuck_service, reason) for reason in ("shutdown", "maintenance")),
    *(partial(release_too_late, reason) for reason in ("update", "disarm")),
    *(partial(refuse_writes, event) for event in ("boot", "update")),
    *(
        partial(move_a_guest, command, state, is_stuck=is_stuck)
        for command, state, is_stuck in product(("migrate", "relocate"), STATES, (False, True))
    ),
    *(partial(move_a_crashed_guest, is_noticed=is_noticed) for is_noticed in (True, False)),
    *(partial(add_a_running_service, state) for state in STATES),
    *(partial(depose_a_master, f"crm.master.{row}") for row in ("write", "take_agent_lock", "take_powered_off_lock")),
    *map(
        partial,
        (
            balance_a_running_guest,
            shut_down_with_a_removed_service,
            disable_a_stuck_service,
            cut_off_during_a_stop,
            cut_off_after_a_spawn,
            refuse_reads_after_a_spawn,
            empty_a_node,
            move_a_guest_that_probes_miss,
            replace_an_lrm_that_awaits_a_reset,
            rare_interleavings.start_on_a_node_in_maintenance,
            rare_interleavings.cut_off_during_an_update,
            rare_interleavings.cut_off_the_source_of_a_live_move,
            rare_interleavings.lose_the_source_of_a_live_move,
        ),
    ),
)
