"""`why` and the history date a takeover to the power-off, although the master decides only when the store is back."""

import pytest
from msgspec.structs import replace

from hacore.admin.explain.incidents import explain_fencing, explain_service_past
from hacore.admin.explain.wording import describe_entry
from hacore.core.membership.machine_requests import RecordTakeover, TakeoverCause
from hacore.core.protocol.heartbeats import DEPARTED, heartbeat_key
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.history.history_store import read_history, record_takeover
from tests.unit.admin.cli.conftest import cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster

__all__ = ["cluster"]

BY_DEVICE = TakeoverCause(130.0, "fell silent", "fence_ipmilan (level 1) switched it off", 1)
HEARTBEAT = "(last answer at 00:01:40)"


def take_over(cluster: FakeCluster, cause: TakeoverCause) -> ClusterHistory:
    cluster.put(heartbeat_key("node2"), {"at_s": 100.0})
    record_takeover(cluster.store, RecordTakeover("node1", cause, cluster.snapshot(), "", 0))
    return read_history(cluster.store)


def add_failover(history: ClusterHistory, at_s: int) -> ClusterHistory:
    """Add the master's decisions, the start of the service, and the return of the node."""
    mark = {"from": "unknown", "to": "fence", "cause": "after it stopped answering"}
    move = {"from": "started", "via": "fence recovery", "to": "started", "moved_to": "node1"}
    entries = [
        Entry(at_s, "node1", "node_state", at_s, node="node2", about={"from": "online", "to": "unknown"}),
        Entry(at_s, "node1", "node_state", at_s + 1, node="node2", about=mark),
        Entry(at_s, "node1", "service_state", at_s + 2, ["proc:web"], "node2", move),
        Entry(at_s + 1, "node1", "service_started", at_s + 3, ["proc:web"], "node1"),
        Entry(at_s + 90, "node2", "node_started", at_s + 4, node="node2"),
    ]
    return replace(history, entries=[*history.entries, *entries])


@pytest.mark.parametrize("has_services", [True, False])
@pytest.mark.parametrize(
    ("cause", "text"),
    [
        (BY_DEVICE, f"node2 fell silent {HEARTBEAT}; fence_ipmilan (level 1) switched it off, and node1 took over"),
        (TakeoverCause(130.0), f"confirmed with `hacore cluster recover` that node2 was off {HEARTBEAT}"),
    ],
)
def test_takeover_is_told_as_it_happened(
    cluster: FakeCluster, cause: TakeoverCause, text: str, has_services: bool
) -> None:
    history = take_over(cluster, cause)
    assert text in describe_entry(history, history.find("node2", "takeover")[0])
    answer = explain_fencing(add_failover(history, 140) if has_services else history, "node2", False, 999.0)
    assert answer
    assert text.replace("node2", "it") in answer.text
    assert (answer.at_s, sorted(step.at_s for step in answer.steps)[:2], [*answer.missing]) == (130, [100, 130], [])


def test_downtime_counts_from_the_last_heartbeat(cluster: FakeCluster) -> None:
    answer = explain_service_past(add_failover(take_over(cluster, BY_DEVICE), 140), "proc:web", "node1", 999.0)
    assert answer
    assert answer.text.endswith(
        "switched it off, and node1 took over. It ran again 41.0 s after the last answer of node2."
    )


def test_later_fencing_is_not_blamed_on_an_old_takeover(cluster: FakeCluster) -> None:
    history = take_over(cluster, BY_DEVICE)
    answer = explain_fencing(add_failover(add_failover(history, 140), 500), "node2", False, 999.0)
    assert answer
    assert answer.text == "It was fenced at 00:08:20 UTC, after it stopped answering."


def test_takeover_that_is_repeated_after_a_crash_keeps_its_first_entry(cluster: FakeCluster) -> None:
    first = take_over(cluster, BY_DEVICE)
    cluster.put(heartbeat_key("node2"), {DEPARTED: True})
    record_takeover(cluster.store, RecordTakeover("node1", BY_DEVICE, cluster.snapshot(), "", 0))
    assert read_history(cluster.store).entries == first.entries
