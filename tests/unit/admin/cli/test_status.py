"""hacore status."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from hacore.admin.api import status_reader
from hacore.core.documents.document_keys import SETTINGS
from hacore.core.findings.phrases import format_age
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.store_requests import Unavailable
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key
from hacore.linux.clock import time_of_day_s
from hacore_lab.local.sqlite import SqliteStore
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    RESOURCES,
    STATUS,
    FakeCluster,
    make_record,
    make_report,
    make_success,
    pretend_local_cluster,
    resource,
)

RECORDS: dict[str, dict[str, Any]] = {
    "proc:a": make_record("started", running=True),
    "proc:b": make_record("migrate", "node1", "2", target="node2"),
    "proc:c": make_record("error", "node2", "3", failed_nodes=["node1", "node2"]),
    "proc:d": make_record("recovery", "node3", "4"),
    "proc:e": make_record("fence", "node3", "5"),
    "proc:f": make_record("freeze", "node2", "6", generation=2),
    "proc:g": make_record("started", "node2", "7", failed_nodes=["node1"]),
    "proc:h": make_record("error", "node2", "8", stop_tried=True),
}


@pytest.fixture
def busy_cluster(cluster: FakeCluster) -> FakeCluster:
    """A cluster with services and nodes in many different states."""
    configured = {sid: resource(record["node"]) for sid, record in RECORDS.items() if sid != "proc:g"}
    configured["proc:h"]["state"] = "disabled"
    cluster.write(
        **{
            MANAGER_LOCK_KEY: Lock("node2", 7, 30, 7.51).to_document(),
            STATUS: {
                "master": "node2",
                "nodes": {"node1": "maintenance", "node2": "online", "node3": "fence", "node4": "unknown"},
                "services": RECORDS,
                "maintenance": ["node1"],
            },
            "resources": {**configured, "proc:new": resource("node1"), "proc:own": resource("node1", "ignored")},
            "commands": {"last_id": 9, "queue": [{"id": 9, "text": "stop proc:a 10"}]},
            **make_report("node1", {"proc:a": make_success()}, mode="maintenance"),
            "lrm/node2": {"mode": "restart", "generation": 2, "services": {"proc:a": make_success()}},
            agent_lock_key("node2"): Lock("node2", 3, 1, 7.51).to_document(),
            agent_lock_key("node3"): Lock(FENCING_OWNER, 5, 0, 7.51).to_document(),
        }
    )
    cluster.put(heartbeat_key("node2"), {"by": "lrm"})
    return cluster


@pytest.fixture
def active_cluster(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """The same, with an active master."""
    pretend_local_cluster(monkeypatch)
    with busy_cluster.renew_manager_lock():
        yield busy_cluster


def read_warnings(cluster: FakeCluster) -> list[tuple[str, str]]:
    """Return the code and the subject of each warning."""
    return [(it["code"], it["subject"]) for it in cluster.run_json("status")["warnings"]]


def test_fresh_cluster(cluster: FakeCluster) -> None:
    report = cluster.run_json("status")
    assert report["master"] == {"node": None, "active": False, "token": 0, "renewals": 0, "last_seen_s": None}
    assert (report["services"], report["commands"], list(report["nodes"])) == ({}, [], NODES)
    assert report["nodes"]["node1"] == {
        "memory_limit_bytes": None,
        "memory_declared_bytes": 0,
        "refused_machines": [],
        "checks": {},
        "state": "unknown",
        "protocol_state": None,
        "member": True,
        "maintenance_requested": False,
        "lrm": None,
        "lock": {"owner": None, "token": 0, "peers": [], "grace_s": 0.0},
        "heartbeat": 0,
        "last_seen_s": None,
    }
    assert report["outdated"] == ["the local cluster is not running; run `hacore local up`"]
    cluster.write(members=None, settings=None)
    assert cluster.run_json("status")["nodes"] == {}
    assert "There are no services yet." in cluster.run_ok("status")


def test_json_report(busy_cluster: FakeCluster) -> None:
    report = busy_cluster.run_json("status")
    assert report["directory"] == str(busy_cluster.directory)
    assert report["master"] == {"node": "node2", "active": False, "token": 7, "renewals": 30, "last_seen_s": None}
    assert report["nodes"]["node2"]["lrm"] == {"mode": "restart", "generation": 2}
    assert report["nodes"]["node2"]["lock"] == {"owner": "node2", "token": 3, "peers": [], "grace_s": 0.0}
    assert report["nodes"]["node2"]["heartbeat"] == report["revision"]
    assert not report["nodes"]["node4"]["member"]
    assert report["nodes"]["node1"]["maintenance_requested"]
    assert report["commands"] == [{"id": 9, "text": "stop proc:a 10"}]
    assert report["services"]["proc:b"] == {
        "shortage": None,
        "wait": None,
        "observed": None,
        "followed": False,
        "members": [],
        "start_order": None,
        "node_check": None,
        "replica_wait": None,
        "action": None,
        "last_failure": None,
        "state": "unknown",
        "protocol_state": "migrate",
        "node": "node1",
        "target": "node2",
        "requested": "started",
        "running": False,
        "has_health_check": False,
        "addresses": [],
        "health": None,
        "health_reason": None,
        "unmonitored": None,
        "restart": None,
        "failed_nodes": [],
        "failed_cycles": 0,
        "problem": None,
        "exits": 0,
        "maintenance_node": None,
        "request_id": "2",
        "outcome": None,
        "comment": "",
        "returns_to": None,
        "failed_move": None,
        "busy": None,
        "conflict": None,
        "found": {},
    }
    assert report["services"]["proc:g"]["requested"] is None
    assert report["services"]["proc:new"]["state"] == "waiting"


def test_shutdown_is_no_reboot_of_one_node(active_cluster: FakeCluster) -> None:
    active_cluster.put_record("proc:a", make_record("stopped"), nodes={"node1": "unknown"}, shutdown=True)
    assert ("stopped_for_reboot", "proc:a") not in read_warnings(active_cluster)
    assert "the cluster is shut down" in active_cluster.run("start proc:a").output


def test_warnings(active_cluster: FakeCluster) -> None:
    """node4 is offline, but no member. The master is active, so no state is outdated."""
    assert read_warnings(active_cluster) == [
        ("node_maintenance", "node1"),
        ("node_fencing", "node3"),
        ("blocks_maintenance", "proc:a"),
        ("blocks_maintenance", "proc:b"),
        ("service_error", "proc:c"),
        ("no_suitable_node", "proc:d"),
        ("waits_for_fencing", "proc:e"),
        ("service_frozen", "proc:f"),
        ("service_problem", "proc:g"),
        ("service_error", "proc:h"),
        ("service_unprocessed", "proc:new"),
    ]


@pytest.mark.usefixtures("fast_master_watch")
def test_dead_master_is_not_shown_as_active(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_local_cluster(monkeypatch)
    busy_cluster.put(heartbeat_key("node2"), {"by": "crm", "at_s": time.time() - 3 * 3600})
    report = busy_cluster.run_json("status")
    service = report["services"]["proc:a"]
    assert (report["master"]["active"], service["state"], service["running"]) == (False, "unknown", False)


@pytest.mark.usefixtures("fast_master_watch")
def test_old_renewal_does_not_show_an_active_master(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    reader = status_reader.StatusReader(busy_cluster.directory, busy_cluster.store)
    assert not reader.read(with_power=False).master.active
    busy_cluster.put_manager_lock("node2", 7, 31, 7.51)
    assert reader.read(with_power=False).master.active
    busy_cluster.put_manager_lock("node2", 7, 32, 7.51)
    monkeypatch.setattr(status_reader, "MAX_WATCH_GAP_S", 1.0)
    assert not reader.read(with_power=False).master.active


@pytest.mark.usefixtures("fast_master_watch")
@pytest.mark.parametrize(("max_gap_s", "is_active"), [(3.0, True), (1.0, False)], ids=["quick", "slow"])
def test_renewal_during_the_health_check(
    busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, max_gap_s: float, is_active: bool
) -> None:
    """The master may have ended since a renewal at the beginning of a slow check."""
    monkeypatch.setattr(status_reader, "read_health", lambda _: busy_cluster.put_manager_lock("node2", 7, 31, 7.51))
    monkeypatch.setattr(status_reader, "MAX_WATCH_GAP_S", max_gap_s)
    reader = status_reader.StatusReader(busy_cluster.directory, busy_cluster.store)
    assert reader.read(with_power=False).master.active is is_active


@pytest.mark.usefixtures("fast_master_watch")
@pytest.mark.parametrize("master", ["node1", "node2"], ids=["new", "same"])
def test_master_must_decide_before_it_counts(
    busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, master: str
) -> None:
    """After an outage of the store, a master takes its lock before it records what has failed meanwhile."""

    def decide_and_renew() -> None:
        busy_cluster.update(STATUS, nodes=dict.fromkeys(busy_cluster.nodes, "unknown"))
        busy_cluster.put_manager_lock(master, 8, 1, 7.51)

    steps = iter([lambda: busy_cluster.put_manager_lock(master, 8, 0, 7.51), decide_and_renew])
    monkeypatch.setattr(status_reader, "wake_crm", lambda *_: next(steps)())
    status = status_reader.StatusReader(busy_cluster.directory, busy_cluster.store).read(with_power=False)
    assert status.master.active
    assert not status.services["proc:a"].running


@pytest.mark.usefixtures("fast_master_watch")
def test_master_that_never_renews_is_not_active(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    tokens = iter(range(8, 100))
    monkeypatch.setattr(status_reader, "wake_crm", lambda *_: busy_cluster.put_manager_lock("node2", next(tokens)))
    reader = status_reader.StatusReader(busy_cluster.directory, busy_cluster.store)
    assert not reader.read(with_power=False).master.active


@pytest.mark.parametrize(("age_s", "text"), [(0.4, "0 s"), (119, "119 s"), (7100, "118 min"), (1e6, "12 days")])
def test_format_age(age_s: float, text: str) -> None:
    assert format_age(age_s) == text


def test_disarmed_cluster(busy_cluster: FakeCluster) -> None:
    disarm = {"mode": "ignore", "state": "disarming"}
    busy_cluster.update(STATUS, disarm=disarm)
    assert busy_cluster.run_json("status")["disarm"] == disarm
    assert ("service_frozen", "proc:f") not in read_warnings(busy_cluster)


@pytest.mark.usefixtures("fast_master_watch")
def test_local_cluster_power_states(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    pretend_local_cluster(monkeypatch, node1={"power": "on"}, node2={"power": "off"}, node3={"power": "off"})
    report = busy_cluster.run_json("status")
    assert report["local_cluster"] == {"power": {"node1": "on", "node2": "off", "node3": "off"}}
    assert ("local_cluster_stopped", "") not in read_warnings(busy_cluster)
    assert busy_cluster.run_ok("status").count("powered off") == 2


@pytest.mark.parametrize(
    ("key", "value"),
    [
        (STATUS, {"services": {"proc:a": {"node": "node1"}}}),
        ("resources", {"proc:a": {"node": "node1", "state": "running"}}),
        ("members", "node1"),
        ("commands", {"queue": 1}),
        ("lrm/node1", {"mode": 1}),
    ],
)
def test_invalid_document_is_reported_with_the_rest(cluster: FakeCluster, key: str, value: object) -> None:
    cluster.put(key, value)
    (invalid,) = cluster.run_json("status")["invalid"]
    assert invalid["document"] == key


def test_watch_refreshes_until_ctrl_c(cluster: FakeCluster) -> None:
    words = [sys.executable, "-m", "hacore", "-C", str(cluster.directory), "status", "--watch", "--verbose"]
    restore_ctrl_c = ["env", "--default-signal=INT"]  # a shell's background jobs ignore it
    with subprocess.Popen([*restore_ctrl_c, *words], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        revisions = []
        for line in process.stdout:
            if line.startswith("Store"):
                revisions.append(line)
                cluster.put("settings", {"rebalance_threshold": len(revisions)})
            if len(revisions) == 2:
                break
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
    assert revisions[0] != revisions[1]
    cluster.run_usage_error("status --watch --json")


def test_timing_with_which_no_node_can_start(cluster: FakeCluster) -> None:
    cluster.configure("proc:a")
    cluster.put(SETTINGS, {"timing": {"lock_ttl_s": 1}})
    (invalid,) = cluster.run_json("status")["invalid"]
    assert (invalid["document"], invalid["path"]) == (SETTINGS, ["timing"])
    assert "unsafe: lock_ttl_s" in invalid["reason"]
    cluster.run_ok(f"cluster document --delete {SETTINGS} timing lock_ttl_s")
    assert cluster.run_json("status")["invalid"] == []


def test_active_master_and_unreadable_services(active_cluster: FakeCluster) -> None:
    active_cluster.put(RESOURCES, "hello")
    text = active_cluster.run_ok("status")
    assert "being removed" not in text
    assert "run `hacore cluster document resources --set VALUE`" in text


def test_refusal_shows_its_age(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.control.time_of_day_s", lambda: 1000.0)
    monkeypatch.setattr("hacore.admin.api.status_reader.time_of_day_s", lambda: 1300.0)
    cluster.run_ok("node fence node2 --yes")
    cluster.run_round({}, ["node1"])
    assert "Refused 5 min ago: hacore node fence node2" in cluster.run_ok("status")


def test_nodes_of_an_empty_cluster_are_online_by_their_heartbeats(cluster: FakeCluster) -> None:
    cluster.put("heartbeat/node1", {"by": "crm", "at_s": time_of_day_s() + 1000})  # fresh, however slow the test is
    cluster.put("heartbeat/node2", {"by": "crm", "at_s": time_of_day_s() - 1000})
    assert [node["protocol_state"] for node in cluster.run_json("status")["nodes"].values()] == [
        "online",
        "unknown",
        None,
    ]
    cluster.configure("proc:web")
    assert cluster.run_json("status")["nodes"]["node1"]["state"] == "unknown"


def test_why_gives_no_old_answer_without_the_store(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """It used to answer from a trace that the service runs on a machine which had lost its power."""
    pretend_local_cluster(monkeypatch)
    cluster.configure("proc:db")
    with cluster.run_master(), cluster.renew_manager_lock():
        assert "proc:db is running on node1" in cluster.run_ok("why proc:db")
    monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("timed out"))
    assert cluster.run_expecting(1, "why proc:db").stdout == ""
