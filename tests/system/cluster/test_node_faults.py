"""Whole nodes, each with its own etcd member, under faults: services fail over in time, and never run twice."""

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from tests.support.bmc import attach_bmcs, needs_ipmi
from tests.support.clusters.fake_clocks import needs_compiler
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.outages import expect_impact, maintain_etcd, pause_etcd, unplug_until_failover
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.processes import run_command
from tests.support.protocol_command import run_protocol
from tests.support.repository import ROOT

pytestmark = [needs_etcd, needs_namespaces, needs_compiler, pytest.mark.timed, pytest.mark.timeout(300)]

SLACK_S = 10.0
"""How much a busy machine may exceed the bound, which assumes that processes are scheduled in time."""
PAST_WATCHDOG_S = 15.0
"""Longer than any watchdog deadline."""
LONG = [pytest.mark.slow, pytest.mark.timeout(1500)]
HOUR_S = 3600


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceCluster]:
    """The shared cluster; at the end TLC checks its traces."""
    with NamespaceCluster(tmp_path_factory.mktemp("nodes"), has_fake_clocks=True).run() as cluster:
        yield cluster
    check_with_tlc(cluster)


@pytest.fixture
def cluster(shared_cluster: NamespaceCluster) -> Iterator[NamespaceCluster]:
    """A healthy cluster; after the test, no service has run twice."""
    shared_cluster.restore_placement()
    yield shared_cluster
    assert shared_cluster.detector_events("overlap") == []


@pytest.fixture
def declared_cluster(tmp_path: Path) -> Iterator[NamespaceCluster]:
    """A healthy cluster whose services are declared safe to kill; at the end TLC checks its traces."""
    with NamespaceCluster(tmp_path, if_isolated="kill").run() as cluster:
        cluster.restore_placement()
        yield cluster
    check_with_tlc(cluster)


def check_with_tlc(cluster: NamespaceCluster) -> None:
    answer = run_protocol("trace", "--tla", cluster.directory)
    assert answer.exit_code == 0, answer.output


def check_failover(cluster: NamespaceCluster, node: str, fault: Callable[[str], None]) -> None:
    """Check that the node's services fail over in time, and that no other node is reset."""
    resets = len(cluster.list_resets())
    took_s = cluster.fail_over(node, fault)
    assert took_s < cluster.timing().failover_with_master_s + SLACK_S
    assert set(cluster.list_resets()[resets:]) <= {node}


def find_standby_node(cluster: NamespaceCluster) -> str:
    return next(node for node in cluster.nodes if node != cluster.master().owner)


def test_failover_of_a_frozen_node_with_the_etcd_leader(cluster: NamespaceCluster) -> None:
    node, _ = cluster.etcd_leader()
    check_failover(cluster, node, cluster.suspend)


def test_failover_after_the_nodes_main_process_was_killed(cluster: NamespaceCluster) -> None:
    node, resets = find_standby_node(cluster), len(cluster.list_resets())
    check_failover(cluster, node, cluster.kill_node)
    assert len(cluster.list_resets()) == resets + 1


def test_unplugged_node_is_reset_and_rejoins(cluster: NamespaceCluster) -> None:
    node = find_standby_node(cluster)
    with expect_impact(cluster, reset=[node], interrupted=[node]):
        unplug_until_failover(cluster, node, 0, all_cables=True)


def test_wall_clocks_do_not_affect_a_failover(cluster: NamespaceCluster) -> None:
    """On the node's wall clock the deadline is far away; on those of the others the lock expired long ago."""

    def fault(node: str) -> None:
        cluster.unplug(node)
        for each in cluster.nodes:
            cluster.set_clocks(each, wall_s=-HOUR_S if each == node else HOUR_S)

    check_failover(cluster, find_standby_node(cluster), fault)


@pytest.mark.slow
@pytest.mark.search
def test_clock_jump_would_reset_a_healthy_node(tmp_path: Path) -> None:
    """If daemons used a clock that can be set, it would reset healthy nodes, and the trace check would fail."""
    cluster = NamespaceCluster(tmp_path, has_fake_clocks=True)
    try:
        cluster.start()
        cluster.set_clocks("node1", boottime_s=HOUR_S)
        cluster.wait_for("node1 to be reset", cluster.list_resets)
    finally:
        with pytest.raises(AssertionError, match="ResetInTime: node1"):
            cluster.close()


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["unplug", "kill_node", "suspend", "power_off"])
@pytest.mark.once("power_off")
def test_failover_of_the_masters_node(cluster: NamespaceCluster, fault: str) -> None:
    node = cluster.master().owner
    check_failover(cluster, node, getattr(cluster, fault))
    if fault == "power_off":
        cluster.set_power(node, "on")


@pytest.mark.slow
@pytest.mark.search
def test_node_that_receives_nothing_kills_its_services(declared_cluster: NamespaceCluster) -> None:
    cluster = declared_cluster
    node = find_standby_node(cluster)
    number = cluster.nodes.index(node)
    others = [other for other in range(len(cluster.nodes)) if other != number]
    resets = cluster.list_resets()
    cluster.net.unplug_second(number)
    check_failover(cluster, node, lambda _: cluster.net.drop(number, others))
    assert cluster.list_resets() == resets


@pytest.mark.slow
@pytest.mark.search
def test_changes_start_the_next_round_at_once(tmp_path: Path) -> None:
    """A migration takes four rounds: of the master, the source LRM, the master again, and the target LRM."""
    with NamespaceCluster(tmp_path, {**PRESETS["fast"], "round_s": 30.0}).run() as cluster:
        began_s = now_s()
        cluster.operator.move("proc:service1", "node2", timeout=60)
        assert now_s() - began_s < 15


@pytest.mark.slow
@needs_ipmi
@pytest.mark.search
def test_partitioned_node_is_fenced_over_another_network(tmp_path: Path) -> None:
    """It is powered off long before its watchdog would expire."""
    with NamespaceCluster(tmp_path, {**PRESETS["fast"], "watchdog_s": 40.0}).run() as cluster:
        node = find_standby_node(cluster)
        with attach_bmcs(cluster, cluster.net.outside) as switches:
            took_s = cluster.fail_over(node, cluster.unplug)
        assert took_s < cluster.timing().watchdog_s
        assert {name: switch.commands for name, switch in switches.items() if switch.commands} == {node: ["off"]}
        assert cluster.list_resets() == []


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.search
def test_twenty_failovers_stay_within_the_bound() -> None:
    run_command(sys.executable, "-m", "benchmarks.failover", cwd=ROOT)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
@pytest.mark.search
def test_loss_of_the_etcd_leader_resets_no_node(cluster: NamespaceCluster, number: signal.Signals) -> None:
    resets, running = cluster.list_resets(), cluster.running_services()
    _, leader = cluster.etcd_leader()
    cluster.send_signal(leader, number)
    time.sleep(PAST_WATCHDOG_S)
    if number == signal.SIGSTOP:
        os.kill(leader, signal.SIGCONT)
    cluster.settle()
    assert cluster.list_resets() == resets
    assert cluster.running_services() == running


# ------------------------------------------------------------------------------------- faults that reset no machine


@pytest.mark.parametrize("duration_s", [8, pytest.param(600, marks=LONG)])
@pytest.mark.search
def test_services_run_on_while_all_etcd_members_are_paused(cluster: NamespaceCluster, duration_s: float) -> None:
    with expect_impact(cluster):
        pause_etcd(cluster, duration_s)


def test_services_run_on_while_peers_are_reachable_on_another_path(cluster: NamespaceCluster) -> None:
    with expect_impact(cluster):
        cluster.unplug(find_standby_node(cluster), all_cables=False)
        time.sleep(5)
        cluster.heal()


@pytest.mark.parametrize(
    ("duration_s", "all_cables"), [(0, True), pytest.param(0, False, marks=LONG), pytest.param(300, True, marks=LONG)]
)
@pytest.mark.once("0-False")
def test_unplugged_node_kills_its_services_and_rejoins(
    declared_cluster: NamespaceCluster, duration_s: float, all_cables: bool
) -> None:
    cluster = declared_cluster
    node = find_standby_node(cluster)
    with expect_impact(cluster, interrupted=[node]):
        unplug_until_failover(cluster, node, duration_s, all_cables=all_cables)


@pytest.mark.slow
@pytest.mark.parametrize("daemon", ["lrm", "crm", "watchdog"])
@pytest.mark.once
def test_services_run_on_after_a_daemon_was_killed(cluster: NamespaceCluster, daemon: str) -> None:
    with expect_impact(cluster):
        cluster.send_signal(cluster.daemon_pid(cluster.master().owner, daemon), signal.SIGKILL)


@pytest.mark.slow
def test_services_run_on_during_maintenance_of_etcd(cluster: NamespaceCluster) -> None:
    with expect_impact(cluster):
        maintain_etcd(cluster)
