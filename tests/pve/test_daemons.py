"""The daemons that imitate Proxmox VE HA, outside the lockstep simulator."""

from collections import Counter

import pytest

from hacore.core.protocol.store_requests import Document, Snapshot
from hacore_lab.sim.faults.campaign import find_failure
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from tests.pve.pve_daemons import RestartableTracker
from tests.pve.pve_simulator import PveSimulator


def test_restarted_timers_count_from_now_until_a_change_is_seen() -> None:
    tracker = RestartableTracker()
    for revision, now_s in ((3, 100.0), (4, 103.0)):
        tracker.observe(Snapshot({"key": Document({}, revision)}, revision), ["key"], now_s)
    tracker.restart_stale(["key"], 5.0, 104.0)
    assert tracker.has_changed_within("key", 5.0, 104.0)  # it changed recently, so its timer is not restarted
    tracker.restart_stale(["key"], 5.0, 120.0)
    assert tracker.unchanged_s("key", 121.0) == 1.0
    assert not tracker.has_changed_within("key", 5.0, 121.0)


def make_pve_run(seed: int, duration_s: float) -> FaultRun:
    return FaultRun(seed, assign_round_robin(4, 3), duration_s, make_simulator=PveSimulator, checks_operation=False)


def test_proxmox_fails_on_a_seed_that_hacore_survives() -> None:
    failure = find_failure(make_pve_run(17, 12.0))
    assert failure is not None
    assert failure.name == "ServicesGuarded"
    assert find_failure(FaultRun(17, assign_round_robin(4, 3), 12.0)) is None


@pytest.mark.slow
def test_random_faults_break_the_pve_tables() -> None:
    runs = [find_failure(make_pve_run(seed, 60.0)) for seed in range(40)]
    found = Counter(failure.name for failure in runs if failure)
    assert found == {"OneMaster": 4, "ServicesGuarded": 9}
