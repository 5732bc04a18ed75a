"""The daemons of the profile ``pve``, outside the lockstep simulator."""

from collections import Counter
from pathlib import Path

import pytest

from hacore.core.protocol.requests import Document, Snapshot
from hacore_lab.pve.pve_daemons import SIMULATOR_OPTIONS, RestartableTracker
from hacore_lab.sim.faults.campaign import find_failure
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin

PAGE = Path(__file__).parents[2] / "docs" / "simulation.md"


def test_restarted_timers_count_from_now_until_a_change_is_seen() -> None:
    tracker = RestartableTracker()
    for revision, now_s in ((3, 100.0), (4, 103.0)):
        tracker.observe(Snapshot({"key": Document({}, revision)}, revision), ["key"], now_s)
    tracker.restart_stale(["key"], 5.0, 104.0)
    assert tracker.has_changed_within("key", 5.0, 104.0)  # it changed recently, so its timer is not restarted
    tracker.restart_stale(["key"], 5.0, 120.0)
    assert tracker.unchanged_s("key", 121.0) == 1.0
    assert not tracker.has_changed_within("key", 5.0, 121.0)


@pytest.mark.slow
def test_pve_tables_fail_as_documented() -> None:
    runs = [find_failure(FaultRun(seed, assign_round_robin(4, 3), 60.0, **SIMULATOR_OPTIONS)) for seed in range(40)]
    found = Counter(failure.name for failure in runs if failure)
    assert set(found) == {"ServicesGuarded", "OneMaster", "Converges"}
    counts = ", ".join(f"{number} by `{name}`" for name, number in sorted(found.items()))
    assert f"of the seeds 0 to 39, {found.total()} fail: {counts}." in " ".join(PAGE.read_text().split())
