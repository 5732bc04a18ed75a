"""A disk that is mounted after a service's start prevents the moves that can wait, and no others."""

from collections.abc import Callable

import pytest

from hacore.core.documents.document_keys import STATIC_STATS
from hacore.core.documents.node_reports import LATE_MOUNTS_REPORT, SEEN_DISKS_REPORT
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin, prefer, together

APP, OTHER, MOUNT, UUID = "ocf:app", "ocf:other", "mount:/srv/app", "0b1c"
PATIENCE_S = 90
Request = Callable[[SimulatedCluster], object]


def start_and_mount() -> SimulatedCluster:
    cluster = SimulatedCluster(APP)
    cluster.nodes["n1"].side_effects.disks.add(MOUNT)
    return cluster


def report(cluster: SimulatedCluster, **answers: bool) -> None:
    """Publish what the collectors of real nodes would."""
    cluster.sim.write(LATE_MOUNTS_REPORT.key("n1"), {MOUNT: {"sids": [APP], "uuids": [UUID]}})
    for node, is_seen in answers.items():
        cluster.sim.write(SEEN_DISKS_REPORT.key(node), {UUID: is_seen})


def rebalance(cluster: SimulatedCluster) -> None:
    cluster.configure(OTHER, Resource("n1", rebalance=False))
    nodes = {node: {"maxcpu": 4, "maxmem": 4} for node in cluster.nodes}
    services = {sid: {"maxcpu": 1, "maxmem": 1} for sid in (APP, OTHER)}
    cluster.sim.write(STATIC_STATS, {"nodes": nodes, "services": services})
    cluster.set_settings(scheduler="static", rebalance=True)


def fail_to_start(cluster: SimulatedCluster) -> None:
    cluster.inject("n1", APP, "start", "fails")
    cluster.crash(APP)


def shut_down(cluster: SimulatedCluster) -> None:
    cluster.set_settings(shutdown_policy="migrate")
    cluster.run(2)
    cluster.shut_down("n1")


AVOIDABLE: dict[str, Request] = {
    "command": lambda cluster: cluster.give_command(f"relocate {APP} n2"),
    "drain": lambda cluster: cluster.give_command("enable-node-maintenance n1"),
    "failback": lambda cluster: cluster.set_rules(rule=prefer(APP, "n2")),
    "rebalancing": rebalance,
}
NECESSARY: dict[str, Request] = {
    "power loss": lambda cluster: cluster.power_off("n1"),
    "failed start": fail_to_start,
    "strict rule": lambda cluster: cluster.set_rules(rule=pin(APP, "n2")),
}


def assert_left_alone(cluster: SimulatedCluster) -> None:
    cluster.assert_runs_on(PATIENCE_S, APP, "n1")
    assert not cluster.services.driver_calls["stop", "n1", APP, APP]


@pytest.mark.parametrize("answers", [None, {}, {"n2": True, "n3": True}], ids=["unreported", "unanswered", "seen"])
@pytest.mark.parametrize("move", AVOIDABLE)
def test_move_that_can_wait_does_not_stop_the_service(move: str, answers: dict[str, bool] | None) -> None:
    cluster = start_and_mount()
    if answers is not None:
        report(cluster, **answers)
    AVOIDABLE[move](cluster)
    assert_left_alone(cluster)


@pytest.mark.parametrize("move", AVOIDABLE)
def test_move_goes_to_a_node_that_does_not_see_the_disk(move: str) -> None:
    cluster = start_and_mount()
    report(cluster, n2=False, n3=True)
    AVOIDABLE[move](cluster)
    cluster.wait_for_start(APP, "n2", PATIENCE_S)


@pytest.mark.parametrize("move", NECESSARY)
def test_service_that_must_leave_does(move: str) -> None:
    cluster = start_and_mount()
    report(cluster, n2=True, n3=True)
    NECESSARY[move](cluster)
    cluster.wait_for_recovery(APP, "n1", PATIENCE_S)


def test_service_waits_for_its_node_at_a_shutdown() -> None:
    """The mount outlasts hacore, as at `systemctl restart hacore`."""
    cluster = start_and_mount()
    report(cluster, n2=True, n3=True)
    shut_down(cluster)
    cluster.run(PATIENCE_S)
    assert not cluster.find_nodes(APP)
    cluster.wait_for_recovery(APP, "n1", cluster.sim.timing.reboot_s + PATIENCE_S)


@pytest.mark.parametrize("is_dismissed", [False, True])
def test_shutdown_moves_the_service_if_the_mount_is_harmless(is_dismissed: bool) -> None:
    cluster = start_and_mount()
    report(cluster, n2=is_dismissed, n3=is_dismissed)
    cluster.change(APP, dismissed=[MOUNT] if is_dismissed else [])
    shut_down(cluster)
    cluster.wait_for_recovery(APP, "n1", PATIENCE_S)


def test_restart_does_not_hide_the_mount() -> None:
    cluster = start_and_mount()
    cluster.stop(APP)
    cluster.change(APP, state="started")
    cluster.wait_for_start(APP, "n1")
    AVOIDABLE["drain"](cluster)
    cluster.assert_runs_on(PATIENCE_S, APP, "n1")


def test_mount_from_before_the_start_is_no_obstacle() -> None:
    cluster = start_and_mount()
    cluster.configure(OTHER, Resource("n1"))
    cluster.wait_for_start(OTHER, "n1")
    cluster.move(OTHER, "n2")


def test_companion_stays_too() -> None:
    cluster = start_and_mount()
    cluster.configure(OTHER, Resource("n1"))
    cluster.set_rules(rule=together(APP, OTHER))
    cluster.wait_for_start(OTHER, "n1")
    report(cluster)
    cluster.give_command(f"relocate {OTHER} n2")
    AVOIDABLE["drain"](cluster)
    cluster.assert_runs_on(PATIENCE_S, OTHER, "n1")


def test_dismissal_lets_the_drain_continue() -> None:
    cluster = start_and_mount()
    report(cluster, n2=True, n3=True)
    AVOIDABLE["drain"](cluster)
    assert_left_alone(cluster)
    cluster.change(APP, dismissed=[MOUNT])
    cluster.wait_for_recovery(APP, "n1")
