"""``hacore node add`` and ``hacore node remove``."""

from itertools import count
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hacore.admin.cli.results import Change
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, SETTINGS, STATUS, lrm_key, machine_key
from hacore.core.documents.generation import GENERATION_KEY
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT
from hacore.core.protocol.heartbeats import SWITCHED_OFF, heartbeat_key
from hacore.core.protocol.store_requests import Unavailable
from hacore.interlock.locks import Lock, agent_lock_key
from hacore.node.runtime.joining import identify_machine
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_record, make_stored_rule, resource

REMAINING = ["node1", "node2"]
DEVICES = {node: [[{"agent": "fence_ipmilan", "parameters": {"ip": f"{node}.example"}}]] for node in ("node2", "node3")}
EVERYTHING = {"device", "drain", "defect", "hang"}
REMOVAL_OBSTACLES = {
    "configured": (RESOURCES, {"proc:web": resource("node1", "stopped")}),
    "move target": (
        STATUS,
        {"services": {"proc:web": make_record("relocate", "node2", target="node1")}},
    ),
    "lock held": (agent_lock_key("node1"), Lock("node1", 1, 0, 9.0).to_document()),
    "online": (STATUS, {"nodes": {"node1": "online"}}),
}


@pytest.mark.parametrize("obstacle", REMOVAL_OBSTACLES)
def test_node_in_use_cannot_be_removed(cluster: FakeCluster, obstacle: str) -> None:
    cluster.put(*REMOVAL_OBSTACLES[obstacle])
    assert cluster.run_refused("node remove node1")


def test_removal_that_would_switch_off_a_rule_is_refused(cluster: FakeCluster) -> None:
    spread = make_stored_rule("resource-affinity", "proc:a", "proc:b", "proc:c", affinity="negative")
    cluster.put("rules", {"spread": spread})
    assert "would switch off rule spread" in cluster.run_refused("node remove node3")
    assert cluster.value(MEMBERS) == NODES
    cluster.run_ok("node add node4")
    cluster.run_ok("node remove node3")


def retire_node3(cluster: FakeCluster) -> None:
    """Give node3 a fence device, a defect and a hang; then drain and stop it."""
    cluster.run_ok("add proc:web --node node1 --command 'exec sleep 9'")
    cluster.put(SETTINGS, {"fencing": DEVICES})
    cluster.settle()
    cluster.run_ok("node drain node3")
    cluster.settle()
    cluster.put(DEFECTS_REPORT.key("node3"), {"watchdog": "its watchdog cannot be opened"})
    cluster.put(HANGS_REPORT.key("node3"), {"disk": True})
    cluster.put(heartbeat_key("node3"), {})
    cluster.settle(REMAINING)
    assert list_remains(cluster) == EVERYTHING


def list_remains(cluster: FakeCluster) -> set[str]:
    """Return what the cluster has of node3 after the master's next rounds."""
    cluster.settle(REMAINING)
    assert cluster.value(SETTINGS)["fencing"]["node2"] == DEVICES["node2"]
    found = {
        "device": "node3" in cluster.value(SETTINGS)["fencing"],
        "drain": "node3" in cluster.value(STATUS).get("maintenance", ()),
        "defect": cluster.value(DEFECTS_REPORT.key("node3")),
        "hang": cluster.value(HANGS_REPORT.key("node3")),
    }
    return {name for name, is_found in found.items() if is_found}


def check_export_is_applicable(cluster: FakeCluster) -> None:
    exported = cluster.run_ok("export")
    assert "node3" not in exported
    with cluster.assert_unchanged():
        cluster.apply(exported, "--prune")
    assert "protected" in cluster.read_json("plan failures", cluster.write_file(exported))


def test_removal_drops_drain_defect_and_device_but_keeps_what_safety_needs(cluster: FakeCluster) -> None:
    retire_node3(cluster)
    cluster.put(machine_key("node3"), dump(identify_machine(cluster.directory, "node3")))
    keys = [key("node3") for key in (agent_lock_key, heartbeat_key, lrm_key, machine_key)]
    before = cluster.snapshot()
    cluster.run_ok("node remove node3")
    assert list_remains(cluster) == set()
    assert [cluster.snapshot()[key] for key in keys] == [before[key] for key in keys]
    check_export_is_applicable(cluster)


def test_new_node_inherits_nothing_from_a_removal_by_an_older_release(cluster: FakeCluster) -> None:
    retire_node3(cluster)
    cluster.put(MEMBERS, REMAINING)
    cluster.settle(REMAINING)
    check_export_is_applicable(cluster)
    assert "hacore node device node3" in cluster.run_expecting(0, "node add node3").output
    assert list_remains(cluster) == set()


def test_new_node_does_not_inherit_a_drain_that_was_still_queued(cluster: FakeCluster) -> None:
    cluster.run_ok("node drain node3")
    cluster.run_ok("node remove node3")
    cluster.run_ok("node add node3")
    cluster.settle()
    assert cluster.value(STATUS)["nodes"]["node3"] == "online"


def test_device_of_a_lost_machine_is_watched_until_its_name_is_used_again(cluster: FakeCluster) -> None:
    retire_node3(cluster)
    cluster.put(GENERATION_KEY, {"number": 5})
    cluster.put(heartbeat_key("node3"), {SWITCHED_OFF: True})
    cluster.run_ok("node remove node3")
    assert list_remains(cluster) == {"device"}
    check_export_is_applicable(cluster)
    cluster.run_ok("node add node3")
    assert list_remains(cluster) == set()


def test_device_of_a_node_that_has_rejoined_after_a_recovery_is_dropped(cluster: FakeCluster) -> None:
    retire_node3(cluster)
    cluster.put(GENERATION_KEY, {"number": 5})
    cluster.run_ok("node remove node3")
    assert list_remains(cluster) == set()


def pretend_replacement(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, old_firmware: str) -> None:
    """Let this machine have the firmware "own", and the silent machine of node3 the given one."""
    own = replace(identify_machine(cluster.directory, "node3"), firmware_id="own")
    monkeypatch.setattr("hacore.admin.api.members.identify_machine", lambda *_: own)
    monkeypatch.setattr("hacore.admin.api.members.POLL_INTERVAL_S", 0)
    monkeypatch.setattr("hacore.node.runtime.joining.now_s", count(0, 100).__next__)
    cluster.put(machine_key("node3"), dump(replace(own, instance="earlier", firmware_id=old_firmware)))


@pytest.mark.parametrize(("old_firmware", "remains"), [("other", set()), ("own", EVERYTHING)])
def test_replacement_inherits_only_from_its_own_hardware(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, old_firmware: str, remains: set[str]
) -> None:
    retire_node3(cluster)
    pretend_replacement(cluster, monkeypatch, old_firmware)
    answers = [decode_answer(cluster.run("node add node3 --replace --yes --json"), Change) for _ in range(2)]
    assert [answer.changed for answer in answers] == [True, False]
    assert list_remains(cluster) == remains


def test_repeated_replacement_inherits_nothing_after_an_outage(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    retire_node3(cluster)
    pretend_replacement(cluster, monkeypatch, "other")
    with patch("hacore.admin.api.store_access.commit_change", return_value=Unavailable("no leader")):
        cluster.run_expecting(1, "node add node3 --replace --yes")
    cluster.run_ok("node add node3 --replace --yes")
    assert list_remains(cluster) == set()


def test_machine_of_another_node_replaces_nothing(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    retire_node3(cluster)
    pretend_replacement(cluster, monkeypatch, "other")
    registered = cluster.value(machine_key("node3"))
    (cluster.directory / "hacore.toml").write_text('node = "node1"')
    assert "this machine is the node node1" in cluster.run_refused("node add node3 --replace --yes")
    assert cluster.value(machine_key("node3")) == registered
    assert list_remains(cluster) == EVERYTHING
    (cluster.directory / "hacore.toml").write_text('node = "node3"')
    cluster.run_ok("node add node3 --replace --yes")


def test_refused_replacement_drops_nothing(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    retire_node3(cluster)
    pretend_replacement(cluster, monkeypatch, "other")
    beats = count()
    with patch("time.sleep", lambda _: cluster.put(heartbeat_key("node3"), {"beat": next(beats)})):
        assert "another machine" in cluster.run_expecting(1, "node add node3 --replace --yes").stderr
    assert list_remains(cluster) == EVERYTHING
