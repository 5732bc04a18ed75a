"""hacore status."""

import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from hacore.admin.api import status_reader
from hacore.admin.api.cluster import Cluster
from hacore.admin.explain.codes import format_age
from hacore.core.documents.schema import RULES, SETTINGS, UPDATE, LrmStatus, dump, lrm_key
from hacore.core.evidence.observations import EtcdHealth, EtcdMemberHealth
from hacore.core.protocol.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key, heartbeat_key
from hacore.core.protocol.requests import Problem, Unavailable
from hacore.linux.clock import time_of_day_s
from hacore_lab.local.sqlite import SqliteStore
from tests.unit.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster, make_report, resource

RECORDS: dict[str, dict[str, Any]] = {
    "proc:a": {"state": "started", "node": "node1", "request_id": "1", "running": True},
    "proc:b": {"state": "migrate", "node": "node1", "request_id": "2", "target": "node2"},
    "proc:c": {"state": "error", "node": "node2", "request_id": "3", "failed_nodes": ["node1", "node2"]},
    "proc:d": {"state": "recovery", "node": "node3", "request_id": "4"},
    "proc:e": {"state": "fence", "node": "node3", "request_id": "5"},
    "proc:f": {"state": "freeze", "node": "node2", "request_id": "6", "generation": 2},
    "proc:g": {"state": "started", "node": "node2", "request_id": "7", "failed_nodes": ["node1"]},
    "proc:h": {"state": "error", "node": "node2", "request_id": "8", "stop_tried": True},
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
            **make_report("node1", "1", mode="maintenance"),
            "lrm/node2": {"mode": "restart", "generation": 2, "results": {"1": "success"}},
            agent_lock_key("node2"): Lock("node2", 3, 1, 7.51).to_document(),
            agent_lock_key("node3"): Lock(FENCING_OWNER, 5, 0, 7.51).to_document(),
        }
    )
    cluster.put(heartbeat_key("node2"), {"by": "lrm"})
    return cluster


@pytest.fixture
def active_cluster(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    """The same, with an active master."""
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_, **__: {"nodes": {}})
    with busy_cluster.renew_manager_lock():
        yield busy_cluster


def read_warnings(cluster: FakeCluster) -> list[tuple[str, str]]:
    """Return the code and the subject of each warning."""
    with Cluster.open(cluster.directory) as connection:
        return [
            (warning.code, warning.subject)
            for warning in status_reader.StatusReader(cluster.directory, connection.store).read().warnings
        ]


def test_fresh_cluster(cluster: FakeCluster) -> None:
    report = cluster.run_json("status")
    assert report["master"] == {"node": None, "active": False, "token": 0, "renewals": 0, "last_seen_s": None}
    assert report["services"] == {}
    assert report["commands"] == []
    assert list(report["nodes"]) == ["node1", "node2", "node3"]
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
    assert [warning["code"] for warning in report["warnings"]] == ["local_cluster_stopped"]


def test_empty_store(cluster: FakeCluster) -> None:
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
        "observed": None,
        "followed": False,
        "members": [],
        "start_order": None,
        "node_check": None,
        "replica_wait": None,
        "last_failure": None,
        "state": "unknown",
        "protocol_state": "migrate",
        "node": "node1",
        "target": "node2",
        "requested": "started",
        "running": False,
        "has_health_check": False,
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


@pytest.mark.parametrize("is_shut_down", [False, True])
def test_service_waits_for_its_node_after_a_shutdown(active_cluster: FakeCluster, is_shut_down: bool) -> None:
    record = {"state": "stopped", "node": "node1", "request_id": "1"}
    phase = {"shutdown": True} if is_shut_down else {"awaited_nodes": ["node1"]}
    active_cluster.put(STATUS, {"nodes": {"node1": "unknown"}, "services": {"proc:a": record}, **phase})
    active_cluster.put("commands", {})
    assert (("stopped_for_reboot", "proc:a") in read_warnings(active_cluster)) is not is_shut_down
    answer = " ".join(active_cluster.run("why", "proc:a").output.split())
    assert ("stopped for a reboot of node1" in answer) is not is_shut_down
    assert ("the cluster is shut down" in active_cluster.run("start", "proc:a").output) is is_shut_down


@pytest.mark.parametrize(
    ("record", "lrm", "text"),
    [
        (
            {"failed_nodes": ["node1"]},
            {},
            "proc:a could not be started on node1 and node2: on node2, no space left; another attempt now",
        ),
        ({}, {}, "proc:a has failed on node2: no space left; it is started again"),
        (
            {},
            {"tries": 9},
            "proc:a could not be started on node2: no space left; another attempt in ",
        ),
        (
            {"failed_cycles": 9},
            {},
            "proc:a could not be started on any node: on node2, no space left; another attempt in ",
        ),
        (
            {"running": True},
            {"outcome": "unknown"},
            "proc:a cannot be monitored on node2: no space left; it is left alone",
        ),
        ({"running": True}, {"outcome": "success"}, ""),
    ],
)
def test_problem_of_a_service(
    active_cluster: FakeCluster, record: dict[str, Any], lrm: dict[str, Any], text: str
) -> None:
    problem = Problem("no space left", time_of_day_s(), lrm.get("tries", 0))
    results = {"1": lrm["outcome"]} if "outcome" in lrm else {}
    status = {
        "nodes": {"node2": "online"},
        "services": {"proc:a": {**RECORDS["proc:a"], "running": False, "node": "node2", **record}},
    }
    active_cluster.write(
        **{STATUS: status, lrm_key("node2"): dump(LrmStatus("active", 0, results, problems={"proc:a": problem}))}
    )
    report = active_cluster.run_json("status")
    assert (report["services"]["proc:a"]["problem"] or "").startswith(text)
    assert bool(report["services"]["proc:a"]["problem"]) == bool(text)


@pytest.mark.parametrize(
    ("versions", "restart_version", "shown"),
    [
        ({}, 0, "changes wait for a restart"),
        ({"proc:a": 1}, 1, "changes wait for a restart"),
        ({"proc:a": 1}, 2, "restart requested"),
        ({"proc:a": 2}, 2, ""),
    ],
)
@pytest.mark.usefixtures("active_master")
def test_pending_restarts(cluster: FakeCluster, versions: dict[str, int], restart_version: int, shown: str) -> None:
    cluster.write(
        **{
            RESOURCES: {"proc:a": resource("node1", version=2, restart_version=restart_version)},
            STATUS: {"nodes": {"node1": "online"}, "services": {"proc:a": RECORDS["proc:a"]}},
            **make_report("node1", "1", versions=versions),
        }
    )
    (line,) = [line for line in cluster.run_ok("status").splitlines() if " running  node1 " in line]
    assert line.partition(" - ")[2].strip() == shown
    assert bool(cluster.run_json("status")["services"]["proc:a"]["restart"]) == bool(shown)


def test_warnings(active_cluster: FakeCluster) -> None:
    report = active_cluster.run_json("status")
    assert [(warning["code"], warning["subject"]) for warning in report["warnings"]] == [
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


def test_node_that_is_not_online_is_a_warning_only_while_it_is_a_member(active_cluster: FakeCluster) -> None:
    assert "node4 is offline" not in active_cluster.run_ok("status")
    active_cluster.write(members=["node1", "node2", "node3", "node4"])
    assert "node4 is offline" in active_cluster.run_ok("status")


def test_active_master(active_cluster: FakeCluster) -> None:
    report = active_cluster.run_json("status")
    assert report["master"]["active"]
    assert report["outdated"] == []


@pytest.mark.usefixtures("fast_master_watch")
def test_dead_master_is_not_shown_as_active(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_, **__: {"nodes": {}})
    busy_cluster.put(heartbeat_key("node2"), {"by": "crm", "at_s": time.time() - 3 * 3600})
    assert not busy_cluster.run_json("status")["master"]["active"]
    service = busy_cluster.run_json("status")["services"]["proc:a"]
    assert (service["state"], service["running"]) == ("unknown", False)


@pytest.mark.usefixtures("fast_master_watch")
def test_old_renewal_does_not_show_an_active_master(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    reader = status_reader.StatusReader(busy_cluster.directory, busy_cluster.store)
    assert not reader.read(with_power=False).master.active
    busy_cluster.put(MANAGER_LOCK_KEY, Lock("node2", 7, 31, 7.51).to_document())
    assert reader.read(with_power=False).master.active
    busy_cluster.put(MANAGER_LOCK_KEY, Lock("node2", 7, 32, 7.51).to_document())
    monkeypatch.setattr(status_reader, "MAX_WATCH_GAP_S", 1.0)
    assert not reader.read(with_power=False).master.active


def test_service_that_was_stopped_for_a_reboot(active_cluster: FakeCluster) -> None:
    active_cluster.put("lrm/node2", {"mode": "restart", "generation": 2, "results": {"6": "success"}})
    assert ("stopped_for_reboot", "proc:f") in read_warnings(active_cluster)


@pytest.mark.parametrize(("age_s", "text"), [(0.4, "0 s"), (119, "119 s"), (7100, "118 min"), (1e6, "12 days")])
def test_format_age(age_s: float, text: str) -> None:
    assert format_age(age_s) == text


def test_stopped_local_cluster(busy_cluster: FakeCluster) -> None:
    (warning,) = busy_cluster.run_json("status")["outdated"]
    assert warning == "the local cluster is not running; run `hacore local up`"


def test_last_node_that_ran_needs_a_confirmation(cluster: FakeCluster) -> None:
    cluster.put(STATUS, {"nodes": {"node1": "fence"}})
    cluster.put("lock/agent/node1", {"owner": "node1", "token": 1, "peers": ["node1"]})
    assert "hacore node fence node1 --already-off" in cluster.run_ok("status")


def test_disarmed_cluster(busy_cluster: FakeCluster) -> None:
    status = busy_cluster.value(STATUS)
    busy_cluster.put(STATUS, {**status, "disarm": {"mode": "ignore", "state": "disarming"}})
    report = busy_cluster.run_json("status")
    assert report["disarm"] == {"mode": "ignore", "state": "disarming"}
    assert ("disarmed", "") in read_warnings(busy_cluster)
    assert ("service_frozen", "proc:f") not in read_warnings(busy_cluster)


@pytest.mark.usefixtures("fast_master_watch")
def test_local_cluster_power_states(busy_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    machines = {"node1": {"power": "on"}, "node2": {"power": "off"}, "node3": {"power": "off"}}
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_, **__: {"nodes": machines})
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
    assert cluster.run("status", "--watch", "--json").exit_code == 2


def test_status_explains_rules_that_are_not_followed_and_delayed_returns(cluster: FakeCluster) -> None:
    home = {"type": "node-affinity", "resources": ["proc:a"], "nodes": {"node1": 0}}
    alone = {"type": "resource-affinity", "resources": ["proc:a"], "affinity": "positive"}
    cluster.put(RESOURCES, {"proc:a": resource("node2")})
    cluster.put(RULES, {"home": home, "alone": alone})
    record = {"state": "started", "node": "node2", "request_id": "1", "running": True}
    status = {"nodes": dict.fromkeys(NODES, "online"), "services": {"proc:a": record}}
    later = ("return_delayed", "proc:a")
    cluster.put(STATUS, {**status, "failures": {"node1": {"": 1}}})
    warnings = read_warnings(cluster)
    assert later in warnings
    assert ("rule_infeasible", "alone") in warnings
    cluster.put(STATUS, {**status, "failures": {"node3": {"": 1}}})
    assert later not in read_warnings(cluster)
    for rule, failed in ((home, "proc:other"), ({**home, "strict": True}, "")):  # neither failure delays the move
        cluster.put(RULES, {"home": rule})
        cluster.put(STATUS, {**status, "failures": {"node1": {failed: 1}}})
        assert later not in read_warnings(cluster)


def test_status_shows_an_update_that_may_have_been_interrupted(cluster: FakeCluster) -> None:
    cluster.put(UPDATE, {"node": "node2"})
    assert ("node_maintenance", "node2") in read_warnings(cluster)


def test_timing_with_which_no_node_can_start(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:a": resource("node1")})
    cluster.put(SETTINGS, {"timing": {"lock_ttl_s": 1}})
    (invalid,) = cluster.run_json("status")["invalid"]
    assert (invalid["document"], invalid["path"]) == (SETTINGS, ["timing"])
    assert "unsafe: lock_ttl_s" in invalid["reason"]
    cluster.run_ok("cluster", "document", "--delete", SETTINGS, "timing", "lock_ttl_s")
    assert cluster.run_json("status")["invalid"] == []


def test_active_master_and_unreadable_services(active_cluster: FakeCluster) -> None:
    active_cluster.put(RESOURCES, "hello")
    text = active_cluster.run_ok("status")
    assert "being removed" not in text
    assert "run `hacore cluster document resources --set VALUE`" in text


@pytest.mark.parametrize(
    ("record", "warning"),
    [
        ({"state": "relocate", "target": "node2", "failed_nodes": ["node1"]}, "Cause:  disk is locked"),
        ({"node": "node2", "failed_nodes": ["node1"]}, "Cause:  disk is locked"),
        ({"state": "error"}, "Cause:  disk is locked"),
        ({"state": "error", "target": "node2"}, "may still run on node1 or node2"),
        ({"node": "node3", "running": True}, "proc:a has not left node3"),
    ],
)
def test_obstacles_are_explained(cluster: FakeCluster, record: dict[str, object], warning: str) -> None:
    nodes = {"node1": "online", "node2": "online", "node3": "maintenance"}
    record = {"state": "started", "node": "node1", "request_id": "1", **record}
    cluster.put(RESOURCES, {"proc:a": resource(str(record["node"]))})
    cluster.put(STATUS, {"nodes": nodes, "services": {"proc:a": record}})
    cluster.put("lrm/node1", {"problems": {"proc:a": {"reason": "disk is locked", "at_s": 1.0}}})
    assert warning in cluster.run_ok("status")


def test_refusal_shows_its_age(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.control.time_of_day_s", lambda: 1000.0)
    monkeypatch.setattr("hacore.admin.api.status_reader.time_of_day_s", lambda: 1300.0)
    cluster.run_ok("node", "fence", "node2", "--yes")
    cluster.run_round({}, frozenset({"node1"}))
    assert "Refused 5 min ago: hacore node fence node2" in cluster.run_ok("status")


def test_nodes_of_an_empty_cluster_are_online_by_their_heartbeats(cluster: FakeCluster) -> None:
    cluster.put("heartbeat/node1", {"by": "crm", "at_s": time_of_day_s() + 1000})  # fresh, however slow the test is
    cluster.put("heartbeat/node2", {"by": "crm", "at_s": time_of_day_s() - 1000})
    assert [node["protocol_state"] for node in cluster.run_json("status")["nodes"].values()] == [
        "online",
        "unknown",
        None,
    ]
    cluster.put(RESOURCES, {"proc:web": resource("node1")})
    assert cluster.run_json("status")["nodes"]["node1"]["state"] == "unknown"


def test_why_gives_no_old_answer_without_the_store(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """It used to answer from a trace that the service runs on a machine which had lost its power."""
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_, **__: {"nodes": {}})
    cluster.put(RESOURCES, {"proc:db": resource("node1")})
    with cluster.run_master(), cluster.renew_manager_lock():
        assert "proc:db is running on node1" in cluster.run_ok("why", "proc:db")
    monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("timed out"))
    result = cluster.run("why", "proc:db")
    assert (result.exit_code, result.stdout) == (1, "")


@pytest.mark.parametrize(
    ("problems", "effect"),
    [
        (("", "", "timed out"), "if it is down, the quorum needs all of m0, m1"),
        (("", "timed out", "timed out"), "journalctl -u etcd"),
    ],
)
def test_etcd_member_that_does_not_answer_may_be_working(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, problems: tuple[str, ...], effect: str
) -> None:
    members = [EtcdMemberHealth(f"m{number}", "", problem) for number, problem in enumerate(problems)]
    monkeypatch.setattr(status_reader, "read_health", lambda _: EtcdHealth(members, {}))
    output = cluster.run_ok("status")
    assert "etcd's member m2 fails its check from this machine" in output
    assert effect in output
    assert "needs all of m0, so" not in output
