"""What ``status`` shows of timers."""

from typing import Any

import pytest

from hacore.core.documents.document_keys import RESOURCES
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

TIMER = "unit:backup.timer"
WAITING = {"job": "backup.service", "holder": "node1", "stamp_s": 1e9, "next_run_at_s": 2_000_000_000}


def with_result(result: str) -> dict[str, Any]:
    return {"last_run": {"began_at_s": 1_000_000_000, "node": "node2", "result": result}}


@pytest.mark.parametrize(
    ("changes", "shown", "warning"),
    [
        ({}, "no run has ended yet; next run 2033-05-18 03:33:20 UTC", ""),
        (with_result("success"), "last run 2001-09-09 01:46:40 UTC on node2: success; next run 2033-05-18", ""),
        (with_result("skipped"), "on node2: skipped", ""),
        (with_result("unknown"), "on node2: unknown", "use `systemctl start backup.service` on node1"),
        ({**with_result("timeout"), "running_since_s": 1_500_000_000}, "running since 2017", "has failed (timeout)"),
        ({"next_run_at_s": None}, "no next run: elapsed", f"{TIMER} has no next run"),
        ({"holder": None}, "no next run: stopped", ""),
        ({"holder": "node2"}, "next run unknown", ""),
    ],
)
@pytest.mark.usefixtures("active_master")
def test_status_shows_the_last_and_the_next_run(
    cluster: FakeCluster, changes: dict[str, Any], shown: str, warning: str
) -> None:
    cluster.put(RESOURCES, {TIMER: resource("node1", config={})})
    cluster.put(f"timer/{TIMER}", WAITING | changes)
    cluster.settle(rounds=6)
    assert shown in cluster.run_flat("status", TIMER)
    problems = cluster.list_warnings("timer_failing").values()
    assert [warning in text for text in problems] == ([True] if warning else [])
