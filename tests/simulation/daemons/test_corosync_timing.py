"""With the timing that is derived from corosync's timeouts, simulated services survive the pauses of pmxcfs."""

import math
from pathlib import Path

import pytest

from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.durations import Timing
from hacore.node.config.directory import timing_of
from hacore.proxmox.backend import NETWORK_OUTAGE_S, CorosyncTimeouts, PmxcfsBackend
from tests.simulation.daemons.outage_scenarios import OutageCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
PAGE = (Path(__file__).parents[3] / "docs/proxmox.md").read_text()


def default_timeouts(nodes: int) -> CorosyncTimeouts:
    token_s = 3 + (nodes - 2) * 0.65
    return CorosyncTimeouts(token_s, 1.2 * token_s)


def derive_timing(nodes: int, **changes: float) -> Timing:
    election_s = default_timeouts(nodes).election_s(PmxcfsBackend.timing["round_s"])
    return timing_of(Settings(timing={**PmxcfsBackend.timing, "election_s": election_s, **changes}))


def is_outage_survived(timing: Timing, duration_s: float, offset_s: float) -> bool:
    """Whether services and machines keep running when no node reaches the store or a peer for this long."""
    cluster = OutageCluster(timing=timing)
    cluster.run(offset_s)
    cluster.cut_briefly(duration_s, *cluster.nodes)
    return not cluster.is_disturbed(duration_s + timing.failover_s) and not cluster.status.get("failures")


@pytest.mark.thorough
@pytest.mark.parametrize("nodes", [3, 32])
@pytest.mark.parametrize("offset_s", [0, 2, 4])
def test_switch_outage_is_survived(nodes: int, offset_s: float) -> None:
    duration_s = NETWORK_OUTAGE_S + default_timeouts(nodes).pause_s
    assert is_outage_survived(derive_timing(nodes), duration_s, offset_s)
    assert not is_outage_survived(derive_timing(nodes, election_s=0), duration_s, offset_s)


@pytest.mark.parametrize(("sid", "lost"), [("ct:1", "n1"), ("ct:2", "n2")])
def test_loss_of_a_node_of_a_large_cluster_affects_no_other(sid: str, lost: str) -> None:
    cluster = OutageCluster(timing=derive_timing(32))
    cluster.power_off(lost)
    cluster.lose_store()
    cluster.assert_uninterrupted(default_timeouts(32).pause_s)
    cluster.regain_store()
    cluster.wait_until(cluster.timing.failover_with_master_s, lambda: cluster.find_nodes(sid))
    assert list(cluster.status["failures"]) == [lost]


@pytest.mark.parametrize("nodes", [3, 8, 16, 32])
def test_page_has_the_failover_times(nodes: int) -> None:
    timeouts, timing = default_timeouts(nodes), derive_timing(nodes)
    failover = f"{math.ceil(timing.failover_s)} s | {math.ceil(timing.failover_with_master_s)} s"
    assert f"| {nodes} | {timeouts.token_s + timeouts.consensus_s:.0f} s | {timing.election_s} | {failover} |" in PAGE
