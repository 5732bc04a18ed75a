"""Reproduce bugs of other HA systems in the simulator, with the given variants of hacore's daemons.

A violated safety property raises ViolationError; a missed time limit raises ConvergenceError. Both name the property.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from hacore.core.daemons.crm import Crm
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.state_checker import ConvergenceError
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, delay_renewal_answer, pause_former_master

SHORT_TIMING = Timing(round_s=0.5, call_timeout_s=0.1, hardware_s=0.6, margin_s=0.1)
"""A faster configuration, safe by itself."""


class ReconfiguredCrm(Crm):
    """Runs with a faster configuration than the LRMs still do."""

    table = Crm.table

    def __init__(self, node: str, _: Timing, *args: Any) -> None:
        super().__init__(node, SHORT_TIMING, *args)


def wait_for(name: str, cluster: SimulatedCluster, timeout_s: float, condition: Callable[[], bool]) -> None:
    if not cluster.sim.run(timeout_s, condition):
        raise ConvergenceError(f"{name}: not within {timeout_s:g} s")


def cut_off_node(*, seed: int = 1, **options: Any) -> None:
    """A node with a service that cannot be killed is cut off from the store."""
    cluster = SimulatedCluster(seed=seed, **options)
    sid, name = cluster.find_service_off_master()
    cluster.services.stuck.add(sid)
    cluster.cut(name)
    wait_for("FailedIsRecovered", cluster, 60, lambda: cluster.has_left(sid, name))


def reconfigure_crms(*, crm: type[Crm] = ReconfiguredCrm, **options: Any) -> None:
    """The CRMs already use shorter durations; a node whose LRM does not is cut off from the store."""
    cut_off_node(crm=crm, **options)


def shut_down_with_a_stuck_service(**options: Any) -> None:
    """A node shuts down, but its service does not stop."""
    cluster = SimulatedCluster(**options)
    cluster.sim.write(SETTINGS, {"shutdown_policy": "failover"})
    cluster.services.stuck.add("ct:2")
    cluster.nodes["n2"].is_defective = True  # so that it does not boot after a reset
    cluster.sim.shut_down("n2", "shutdown")
    wait_for("FailedIsRecovered", cluster, 120, lambda: cluster.has_left("ct:2", "n2"))


def update_without_master(**options: Any) -> None:
    """All CRMs are paused; a package update stops an LRM; later the CRMs continue, and the LRM is started."""
    cluster = SimulatedCluster(**options)
    sim, node = cluster.sim, cluster.nodes["n2"]
    for name in sim.nodes:
        sim.disable_daemon(name, "crm")
    sim.run(5)
    old = cluster.get_daemon("n2", "lrm")
    node.disabled_daemons.add("lrm")
    sim.send_signal(node, "lrm", "restart")
    sim.run(20)
    sim.enable_daemon("n2", "lrm")
    for name in sim.nodes:
        sim.enable_daemon(name, "crm")
    wait_for(
        "UpdateCompletes",
        cluster,
        60,
        lambda: node.daemons.get("lrm") not in {old, None} and cluster.is_running(*SIDS),
    )


def update_during_move(**options: Any) -> None:
    """A service is moving to a node whose LRM must restart."""
    cluster = SimulatedCluster("vm:1", "ct:2", **options)
    node, old = cluster.nodes["n2"], cluster.get_daemon("n2", "lrm")
    for name in cluster.nodes:
        cluster.pause(name, "crm", 2.0)
    cluster.give_command("migrate vm:1 n2")
    cluster.sim.send_signal(node, "lrm", "restart")
    wait_for("UpdateCompletes", cluster, 60, lambda: node.daemons.get("lrm") is not old)


def pause_before_lock_request(**options: Any) -> None:
    """A node returns, and its LRM reads that it must start a service. Then both daemons of the node are paused, and the
    service starts elsewhere."""
    cluster = SimulatedCluster(**options)
    sid, name = cluster.find_service_off_master()
    cluster.request(sid, "stopped")
    wait_for("Converges", cluster, 20, lambda: cluster.service_state(sid) == "stopped")
    cluster.request(sid, "started")  # the node fails before its LRM executes this
    wait_for("Converges", cluster, 20, lambda: cluster.service_state(sid) == "started")
    cluster.power_off(name)

    def pause_daemons(_: SimProcess) -> None:
        for kind in ("lrm", "crm"):
            cluster.pause(name, kind, 30)

    cluster.on_row(f"{name}/lrm", "lrm.wait.arm", pause_daemons)
    cluster.boot(name)
    wait_for("FailedIsRecovered", cluster, 29, lambda: cluster.has_left(sid, name))
    cluster.run(60)


def readd_service_while_fenced(**options: Any) -> None:
    """A node is marked for fencing. An operator deletes its service and adds it again, and the node returns."""
    cluster = SimulatedCluster(**options)
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    wait_for("FailedIsRecovered", cluster, 30, lambda: cluster.status["nodes"][name] == "fence")
    cluster.configure(sid, None)
    cluster.wait_until(5, lambda: not cluster.service_state(sid))
    cluster.configure(sid, Resource(name))
    cluster.boot(name)
    wait_for("FailedIsRecovered", cluster, 60, lambda: cluster.status["nodes"][name] == "online")


def boot_without_watchdog(**options: Any) -> None:
    """A node returns, but its watchdog multiplexer does not answer."""
    cluster = SimulatedCluster(**options)
    cluster.power_off("n2")
    cluster.boot("n2")
    cluster.pause("n2", "mux", 120)
    cluster.run(60)


def fail_start_everywhere(**options: Any) -> None:
    """A service cannot be started on any node."""
    cluster = SimulatedCluster(**options)
    cluster.services.failing.add("ct:2")
    cluster.nodes["n2"].running.discard("ct:2")
    wait_for("MovesPause", cluster, 60, lambda: "failed_cycles" in cluster.status["services"]["ct:2"])


pause_before_keepalive = partial(delay_renewal_answer, 1)
pause_before_write = partial(pause_former_master, "crm.master.write")
