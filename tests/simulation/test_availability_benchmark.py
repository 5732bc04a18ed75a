"""The availability benchmark: what it measures, and that the docs cover all its faults."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks import availability
from benchmarks.availability import (
    BOOT_S,
    FAULTS,
    OBSERVED_S,
    SAMPLE_INTERVAL_S,
    TIMINGS,
    DowntimeMeter,
    measure_run,
    start_healthy_cluster,
)
from hacore_lab.sim.skip_idle import advance
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
DOCS = Path(__file__).parents[2] / "docs" / "measurements.md"


def test_downtime_counts_each_service_that_runs_nowhere_with_skipped_time() -> None:
    sim = start_healthy_cluster(0, "hacore")
    meter = DowntimeMeter(sim, ["vm:1", "vm:none"])
    advance(sim, OBSERVED_S)
    meter.sample()
    assert sim.skipped_s > 0
    assert meter.gaps_s["vm:1"] == [0.0]
    assert meter.gaps_s["vm:none"] == [pytest.approx(OBSERVED_S)]


def test_crashed_service_is_down_until_its_next_monitor(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(availability, "OBSERVED_S", 30.0)
    result = measure_run("a service crashes", 0, "hacore")
    assert 0 < result.downtime_s == result.longest_gap_s < TIMINGS["hacore"].monitor_s + 2
    assert result.resets == result.never_back == 0
    assert measure_run("a service crashes", 0, "hacore") == result


@pytest.mark.thorough
def test_both_services_of_a_node_without_power_fail_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(availability, "OBSERVED_S", 2 * TIMINGS["pve"].lock_ttl_s)
    hacore, pve = (measure_run("node loses power permanently", 0, profile) for profile in ("hacore", "pve"))
    assert hacore.longest_gap_s < TIMINGS["hacore"].failover_with_master_s
    assert hacore.longest_gap_s < hacore.downtime_s <= 2 * hacore.longest_gap_s
    assert pve.longest_gap_s > TIMINGS["pve"].lock_ttl_s - TIMINGS["pve"].round_s - SAMPLE_INTERVAL_S
    assert hacore.never_back == pve.never_back == 0


@pytest.mark.thorough
def test_reset_machine_needs_its_time_to_boot() -> None:
    """With a store that is away for longer than Proxmox VE HA's watchdog allows, all three nodes are reset."""
    result = measure_run("store unavailable for 60 s", 0, "pve")
    assert result.resets == 3
    assert result.longest_gap_s > BOOT_S


@pytest.mark.slow
def test_fenced_node_of_proxmox_returns_when_its_lock_has_expired() -> None:
    """The services that moved back to the node at once are down until then."""
    result = measure_run("a preferred node crashes three times", 1, "pve")
    assert result.never_back == 0
    assert result.longest_gap_s > measure_run("a preferred node crashes three times", 1, "hacore").longest_gap_s


def test_docs_have_all_faults() -> None:
    docs = DOCS.read_text()
    assert [text for text in FAULTS if f"| {text} |" not in docs] == []
