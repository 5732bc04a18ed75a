"""Commands show outdated replicas, name them as obstacles, and let an operator accept a loss."""

import pytest

from hacore.admin.cli.results import Change
from hacore.core.documents.node_reports import REPLICAS_REPORT
from hacore.core.documents.replica_records import record_key
from hacore.core.protocol.requests import JSON
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    ONLINE,
    RESOURCES,
    STATUS,
    FakeCluster,
    make_record,
    make_report,
    make_success,
)
from tests.unit.admin.cli.transcript import compare_with_golden

SID, NAME = "mirror:db", "mirror:r0"
KEY = record_key(NAME)
OUTDATED = f"node2 has no current replica of {NAME}, which is on node1"
ACCEPT = f"node accept-loss {NAME}"


def place(cluster: FakeCluster, state: str, node1: str = "online") -> None:
    """The service's driver is missing here, so previews keep the names that the master has published."""
    record = make_record(state, running=state == "started")
    cluster.put_record(SID, record, nodes=ONLINE | {"node1": node1}, replicas={SID: [NAME]})


def report(cluster: FakeCluster, node: str, **changes: JSON) -> None:
    healthy = {"is_primary": False, "link": "connected", "is_current": True, "is_peer_current": True}
    cluster.put(REPLICAS_REPORT.key(node), {NAME: {"name": NAME, "nodes": NODES[:2], **healthy, **changes}})


def list_warnings(cluster: FakeCluster) -> dict[str, str]:
    return {it["code"]: it["text"] for it in cluster.run_json("status")["warnings"] if it["subject"] == SID}


@pytest.fixture
def degraded(cluster: FakeCluster) -> FakeCluster:
    """The service runs on node1, and the replica on node2 is outdated."""
    cluster.write(**{RESOURCES: {SID: {"node": "node1"}}, KEY: {"current": ["node1"]}})
    place(cluster, "started")
    cluster.write(**make_report("node1", {SID: make_success()}))
    report(cluster, "node1", is_primary=True)
    return cluster


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (f"move {SID} node2", f"cannot move to node2: {OUTDATED}"),
        (f"move {SID} node2 --dry-run", OUTDATED),
        ("plan node-down node1", f"would have no node: {OUTDATED}"),
        ("node drain node1 --dry-run", f"cannot leave node1: {OUTDATED}"),
        (f"status {SID}", f"node1: current, primary, connected Replica: {NAME} on node2: outdated, not reported"),
        ("cluster metrics", f'hacore_replica_current{{node="node2",replica="{NAME}"}} 0'),
    ],
)
def test_outdated_replica_is_named(degraded: FakeCluster, command: str, text: str) -> None:
    assert text in degraded.run_flat(command)


@pytest.mark.parametrize(
    ("changes", "code", "text"),
    [
        ({"link": "resyncing", "is_current": False, "synced_percent": 40}, "replica_outdated", "40 % done"),
        ({"link": "split_brain"}, "replica_split_brain", "on node2 has a split brain"),
        ({"link": "standalone"}, "replica_disconnected", "on node2 is standalone"),
        ({"risk": "run `adjust`"}, "replica_unsafe", "on node2 is unsafe: run `adjust`"),
        ({"is_suspended": True}, "replica_suspended", "on node2 wait"),
    ],
)
def test_status_warns_of_each_state(degraded: FakeCluster, changes: dict[str, JSON], code: str, text: str) -> None:
    report(degraded, "node2", **changes)
    warnings = list_warnings(degraded)
    assert ({*warnings}, text in warnings[code]) == ({code, "replica_outdated"}, True)


def test_current_replicas_cause_no_warning(degraded: FakeCluster) -> None:
    degraded.put(KEY, {"current": NODES[:2]})
    assert list_warnings(degraded) == {}
    degraded.put(REPLICAS_REPORT.key("node2"), {NAME: "no module"})
    assert "cannot be inspected: no module" in list_warnings(degraded)["replica_disconnected"]


def test_waiting_recovery_names_the_way_out(degraded: FakeCluster) -> None:
    place(degraded, "recovery", node1="unknown")
    advice = f"hacore node accept-loss {NAME} NODE"
    assert list_warnings(degraded).keys() == {"replica_outdated", "no_suitable_node"}
    assert advice in list_warnings(degraded)["no_suitable_node"]
    assert advice in degraded.run_flat(f"why {SID}")
    degraded.run_ok(f"{ACCEPT} node2 --yes")
    assert degraded.value(KEY) == {"current": ["node2"]}
    assert f"ran `hacore node accept-loss {NAME} node2`" in degraded.run_flat("history")


def test_damaged_record_is_repaired_by_naming_a_node(degraded: FakeCluster) -> None:
    degraded.put(KEY, {"current": 1})
    status = degraded.run_json("status")
    assert [part["repair"] for part in status["invalid"]] == [f"hacore node accept-loss {NAME} NODE"]
    assert not any(replica["is_current"] for replica in status["replicas"])
    assert decode_answer(degraded.run(f"{ACCEPT} node1 --yes --json"), Change).changed
    assert degraded.value(KEY) == {"current": ["node1"]}


def test_accept_loss_and_claim(degraded: FakeCluster) -> None:
    with compare_with_golden("node accept-loss", degraded.directory) as shell:
        for state in ("started", "fence"):
            place(degraded, state)
            shell.run(f"{ACCEPT} node2 --yes")
        shell.note(f"{SID} is stopped.")
        place(degraded, "stopped")
        for node in ("node2", "node1", "node3", "node9"):
            shell.run(f"{ACCEPT} {node} --yes")
        shell.run("node accept-loss mirror:r node2 --yes")
        shell.note("node1 is lost.")
        place(degraded, "recovery", node1="unknown")
        shell.run(f"{ACCEPT} node2", stdin="n\n")
        assert degraded.value(KEY) == {"current": ["node1"]}
        shell.run(f"{ACCEPT} node2", stdin="y\n")
        shell.note("The service was removed.")
        degraded.write(**{RESOURCES: {}, STATUS: {}})
        shell.run(f"{ACCEPT} node1 --yes")
    with compare_with_golden("node claim", degraded.directory) as shell:
        shell.run_each(f"node claim {NAME} --node", "node1", "node2")


def test_repeated_claim_changes_nothing(degraded: FakeCluster) -> None:
    degraded.put(KEY, {"current": NODES[:2]})
    answers = [decode_answer(degraded.run(f"node claim {NAME} --node node1 --json"), Change) for _ in range(2)]
    assert [answer.changed for answer in answers] == [True, False]
