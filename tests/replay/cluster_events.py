"""The events of the model's environment, as faults and commands in a simulated cluster.

Each function returns whether the event has happened. A service that does not run cannot crash, for example.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from math import inf

from msgspec.structs import replace

from hacore.core.documents.document_keys import COMMANDS
from hacore.core.protocol.job_requests import Facility
from hacore_lab.sim.node_state import Node
from tests.replay.model_steps import ModelStep
from tests.replay.replayed_cluster import TICK_S, ReplayedCluster
from tests.replay.stepped_simulator import TURN_S, Turn


def pass_time(cluster: ReplayedCluster, _: ModelStep) -> bool:
    sim = cluster.sim
    cluster.let_masters_read()
    held = {*sim.free}
    if cluster.config.fault_episodes:  # the LRM of a connected node is prompt
        sim.free |= {f"{name}/lrm" for name in cluster.hosts}
        sim.release_waiting()
    sim.run(TICK_S)
    sim.free = held
    return True


def await_reset(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    return node.armed and cluster.sim.run(cluster.sim.timing.lock_ttl_s, lambda: not node.powered)


def await_power_off(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    cluster.sim.run(TURN_S)
    was_off = not node.powered
    cluster.sim.boot(node.name)
    return was_off


def crash_node(cluster: ReplayedCluster, step: ModelStep) -> bool:
    name = cluster.find_node(step).name
    cluster.sim.power_off(name)
    cluster.sim.boot(name)
    return True


def confirm_off(cluster: ReplayedCluster, step: ModelStep) -> bool:
    name = cluster.find_node(step).name
    cluster.sim.power_off(name)
    cluster.silence(name)
    cluster.confirm_off(name)
    cluster.sim.boot(name)
    return True


def begin_episode(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    cluster.sim.disturb(node, inf)
    if cluster.config.defects:
        node.hanging.add(Facility.STATE_DISK)
    else:
        cluster.sim.cut(node.name)
    return True


def end_episode(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    node.repair()
    cluster.sim.heal(node.name)
    return True


def kill_daemon(kind: str, cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.sim.nodes[cluster.masters[step.parameters["m"]]] if kind == "crm" else cluster.find_node(step)
    daemon = node.daemons.get(kind)
    if daemon:
        cluster.sim.kill(daemon)
    return daemon is not None


def _end_round_early(cluster: ReplayedCluster, node: Node) -> bool:
    """Let the reads of the LRM's round fail, because a real LRM sees a signal only in its next round."""
    lrm = node.daemons.get("lrm")
    if lrm:
        cluster.sim.unread.add(lrm)
    return lrm is not None


def request_restart(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    node.disabled_daemons.add("lrm")  # until the model starts it again
    cluster.sim.send_signal(node, "lrm", "restart")
    return _end_round_early(cluster, node)


def start_lrm(cluster: ReplayedCluster, step: ModelStep) -> bool:
    cluster.sim.enable_daemon(cluster.find_node(step).name, "lrm")
    return True


def request_shutdown(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    cluster.sim.shut_down(node.name, "shutdown")
    return _end_round_early(cluster, node)


def toggle_maintenance(cluster: ReplayedCluster, step: ModelStep) -> bool:
    name = cluster.find_node(step).name
    verb = "disable" if name in cluster.status.get("maintenance", []) else "enable"
    cluster.give_command(f"{verb}-node-maintenance {name}")
    revision = cluster.sim.store.revision
    master = f"{cluster.find_master()}/crm"
    before = cluster.status.get("maintenance")
    # The model has the request in the status at once. A real master must write it there.
    cluster.sim.take_turn(Turn(master, lambda *_: cluster.status.get("maintenance") != before))
    return cluster.sim.store.revision > revision


def request_state(state: str, cluster: ReplayedCluster, step: ModelStep) -> bool:
    cluster.request(cluster.get_sid(step), state)
    return True


def deliver_late_write(cluster: ReplayedCluster, step: ModelStep) -> bool:
    late = cluster.sim.late_writes[cluster.find_node(step).name]
    if not late:
        return False
    late.pop(0)()
    return True


def crash_service(cluster: ReplayedCluster, step: ModelStep) -> bool:
    node = cluster.find_node(step)
    sid = cluster.get_sid(step)
    if sid not in node.running:
        return False
    cluster.sim.services.crash(node.name, sid, sid)
    if cluster.config.has("cached_writes"):
        cluster.sim.services.cached_writes[node.name].add(sid)
    cluster.sim.notify_exit(node, sid)
    return True


def start_outside(cluster: ReplayedCluster, step: ModelStep) -> bool:
    """Run the service on the step's node without hacore, and nowhere else."""
    node = cluster.find_node(step)
    sid = cluster.get_sid(step)
    for name in cluster.find_nodes(sid):
        cluster.sim.services.move(name, sid)
    record = cluster.records[sid]
    if record["node"] != node.name and not record.get("handed_over"):
        cluster.checker.unmanaged.add((node.name, sid))
    if sid in cluster.sim.services.owners:
        cluster.sim.services.owners[sid] = node.name
    node.running.add(sid)
    cluster.checker.on_service_running(node, sid)
    return True


def start_if_new(cluster: ReplayedCluster, step: ModelStep) -> bool:
    return cluster.service_state(cluster.get_sid(step)) == "new" and start_outside(cluster, step)


def move_outside(cluster: ReplayedCluster, step: ModelStep) -> bool:
    """Move a guest, as far as the assumption *Outside moves* allows."""
    record = cluster.records[cluster.get_sid(step)]
    is_allowed = record["node"] != cluster.find_node(step).name or record["state"] == "new"
    if cluster.config.has("suspect"):  # otherwise a driver could ask the holder, and would refuse a second start
        cluster.make_unreachable(cluster.find_node(step).name)
    return is_allowed and start_outside(cluster, step)


def move_by_hand(cluster: ReplayedCluster, step: ModelStep) -> bool:
    """Move a service that was handed over, as far as the assumption *Moves by hand* allows: before the command to arm.

    The model allows the move until the master has written that command. But a real master takes the service back in
    the same write, to the node that it has read before.
    """
    sid = cluster.get_sid(step)
    is_arming = bool(cluster.sim.store.get(COMMANDS).get("queue"))
    if is_arming or not cluster.records[sid].get("handed_over"):
        return False
    cluster.configure(sid, replace(cluster.resources[sid], node=cluster.find_node(step).name))
    return start_outside(cluster, step)


def report_holder(cluster: ReplayedCluster, step: ModelStep) -> bool:
    """Let the LRM check the service, and publish the holder that it finds."""
    node = cluster.find_node(step)
    sim = cluster.sim
    sim.notify_exit(node, cluster.get_sid(step))
    return sim.take_turn(Turn(f"{node.name}/lrm", lambda _, fired: fired.row.endswith(".publish"), TICK_S))


CLUSTER_EVENTS: Mapping[str, Callable[[ReplayedCluster, ModelStep], bool]] = {
    "time_passes": pass_time,
    "watchdog_resets": await_reset,
    "node_is_verified_off": await_power_off,
    "node_crashes": crash_node,
    "operator_confirms_node_off": confirm_off,
    "node_is_cut_off": begin_episode,
    "node_is_back": end_episode,
    "lrm_dies": partial(kill_daemon, "lrm"),
    "crm_dies": partial(kill_daemon, "crm"),
    "restart_requested": request_restart,
    "lrm_starts": start_lrm,
    "shutdown_requested": request_shutdown,
    "maintenance_toggled": toggle_maintenance,
    **{f"state_requested_{state}": partial(request_state, state) for state in ("started", "stopped", "disabled")},
    **{f"late_{kind}_arrives": deliver_late_write for kind in ("release", "publication", "renewal")},
    "service_ends": crash_service,
    "service_runs_already": start_if_new,
    "service_runs_elsewhere": start_if_new,
    "service_is_moved_outside": move_outside,
    "service_is_moved_by_hand": move_by_hand,
    "holder_is_published": report_holder,
}
"""Other events happen by themselves, such as the arrival of a message, or have no counterpart in the simulator."""
