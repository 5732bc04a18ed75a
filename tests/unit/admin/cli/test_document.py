"""Invalid parts of documents are shown with the command that repairs them, and disturb no other command."""

from __future__ import annotations

import json

import pytest

from hacore.core.documents.document_keys import COMMANDS, MEMBERS, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.protocol.requests import JSON
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_record, make_stored_rule, resource

RULE = make_stored_rule("resource-affinity", "proc:a", "proc:b", affinity="negative")
RECORD = make_record("started")


@pytest.mark.parametrize(
    ("key", "value", "repair"),
    [
        (RESOURCES, {"proc:a": resource("node1", max_restart="x")}, "delete resources proc:a max_restart"),
        (RESOURCES, {"proc:a": resource("node1", max_restart=-1)}, "delete resources proc:a max_restart"),
        (RESOURCES, {"proc:a": resource("node1", "running")}, "set resources proc:a state started"),
        (RESOURCES, {"proc:a": {"node": 7}}, "set resources proc:a node node1"),
        (RESOURCES, {"proc:a": {}}, "set resources proc:a node node1"),
        (RESOURCES, {"proc:a": "x"}, "delete resources proc:a"),
        (RESOURCES, "hello", "set resources {}"),
        (SETTINGS, {"scheduler": "fair"}, "delete settings scheduler"),
        (SETTINGS, {"fencing": {"node1": []}}, "delete settings fencing node1"),
        (RULES, {"r": {**RULE, "type": "new"}}, "set rules r type resource-affinity"),
        (RULES, 7, "delete rules"),
        (MEMBERS, 7, 'set members ["node1"]'),
        (COMMANDS, {"last_id": 1, "queue": [{"id": 1, "text": "arm-ha"}, 7]}, "delete commands queue 1"),
        (
            STATUS,
            {"services": {"proc:a": {**RECORD, "state": "x"}}},
            "set manager/status services proc:a state started",
        ),
        (
            STATUS,
            {"services": {"proc:a": {**RECORD, "timeout_s": "x"}}},
            "delete manager/status services proc:a timeout_s",
        ),
        (STATUS, {"disarm": {"mode": "freeze", "state": "x"}}, "set manager/status disarm state armed"),
        ("lrm/node1", {"generation": "x"}, "delete lrm/node1 generation"),
    ],
    ids=str,
)
def test_status_shows_the_command_that_repairs_a_document(
    cluster: FakeCluster, key: str, value: JSON, repair: str
) -> None:
    """Where the command has VALUE, the operator must know the value."""
    if key == RULES:
        cluster.configure("proc:a", "proc:b")
    cluster.put(key, value)
    (invalid,) = cluster.run_json("status")["invalid"]
    verb, *place = repair.split()
    words = [*place, "--delete"] if verb == "delete" else [*place[:-1], "--set", place[-1]]
    shown = words if verb == "delete" else [*words[:-1], "VALUE"]
    assert invalid["repair"] == " ".join(["hacore cluster document", *shown])
    assert invalid["repair"] in cluster.run_ok("status")
    cluster.run_ok("cluster document", *words)
    assert cluster.run_json("status")["invalid"] == []


def test_invalid_entry_does_not_prevent_other_changes(cluster: FakeCluster) -> None:
    broken = {"node": "node1", "max_restart": "x", "config": {"command": "true"}}
    cluster.put(RESOURCES, {"proc:a": broken, "proc:b": resource("node2", from_a_newer_version=1)})
    cluster.run_ok("set proc:b --state stopped")
    cluster.run_ok("add proc:c --node node3 --command true")
    after = cluster.resources
    assert after["proc:a"] == broken
    assert after["proc:b"] == resource("node2", "stopped", from_a_newer_version=1)
    assert "proc:c" in after


def test_unknown_settings_are_kept(cluster: FakeCluster) -> None:
    cluster.put(SETTINGS, {"from_a_newer_version": 1, "timing": {"new_s": 1}, "scheduler": 7})
    cluster.run_ok("cluster set shutdown_policy=freeze")
    assert cluster.value(SETTINGS) == {
        "from_a_newer_version": 1,
        "timing": {"new_s": 1},
        "scheduler": 7,
        "shutdown_policy": "freeze",
    }
    cluster.run_ok("cluster timing")


def test_nothing_is_changed_while_the_services_are_unknown(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, "hello")
    refused = cluster.run_refused("add proc:c --node node3 --command true")
    assert refused == "resources: Expected `object`, got `str`; `hacore status` shows how to repair it"


def test_rule_cannot_be_edited_so_that_it_switches_off_another(cluster: FakeCluster) -> None:
    cluster.configure("proc:a", "proc:b")
    cluster.put(RULES, {"first": RULE, "second": RULE})
    refused = cluster.run_refused("cluster document rules second affinity --set positive")
    assert refused.startswith("rule second would switch off rule first")


@pytest.mark.parametrize(
    "command",
    [
        "add proc:x --node node1 --command M\udcfcller",
        "add proc:x --node node1 --command x --comment M\udcfcller",
        "add proc:x --node node1 --command x --set environment.A=M\udcfcller",
        "cluster rule M\udcfcller proc:a proc:b --apart",
    ],
)
def test_text_that_cannot_be_stored_is_refused(cluster: FakeCluster, command: str) -> None:
    cluster.configure("proc:a", "proc:b")
    assert "is not UTF-8 text" in cluster.run_usage_error(command)


def test_no_command_shows_secrets_unless_asked(cluster: FakeCluster) -> None:
    config = {"command": "x", "environment": {"COLOUR": "s3cret"}, "parameters": {"password": "s3cret", "port": 1}}
    device = {"agent": "fence_pdu", "parameters": {"passwd": "s3cret", "ip": "10.0.0.1"}}
    cluster.put(RESOURCES, {"proc:a": {**resource("node1"), "config": config}})
    cluster.put(SETTINGS, {"fencing": {"node1": [[device]]}})
    documents = ("resources", "settings fencing", "resources proc:a config environment")
    commands = ("export", "export --json", "node device", "node device --json", "status --json")
    for command in (*commands, *(f"cluster document {words}" for words in documents)):
        assert "s3cret" not in cluster.run_ok(command), command
    assert cluster.run_json("export")["services"]["proc:a"]["parameters"] == {"password": "***", "port": 1}
    assert json.loads(cluster.run_ok("cluster document resources proc:a config --secrets")) == config


def test_errors_show_no_values(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:a": {"node": "node1", "config": {"environment": {"TOKEN": "s3cret"}}}})
    delete = "cluster document --delete resources proc:a config environment"
    assert cluster.run_refused(f"{delete} X") == "there is no X, only TOKEN"
    assert cluster.run_refused(f"{delete} TOKEN X") == "there is no X"


@pytest.mark.parametrize("key", [RESOURCES, MEMBERS, STATUS])
def test_services_and_nodes_cannot_be_deleted_all_at_once(cluster: FakeCluster, key: str) -> None:
    cluster.write(**{RESOURCES: {"proc:a": resource("node1")}, STATUS: {"services": {"proc:a": RECORD}}})
    for option in ("--delete", "--set null"):
        assert f"`hacore cluster document {key} --set VALUE`" in cluster.run_refused(f"cluster document {key} {option}")


@pytest.mark.parametrize(("key", "field"), [("stats/static", "maxmem"), ("stats/dynamic", "mem")])
def test_statistics_can_be_created(cluster: FakeCluster, key: str, field: str) -> None:
    assert "invalid" in cluster.run_refused(f"cluster document {key} --set '[]'")
    assert "there is no document" in cluster.run_refused(f"cluster document {key} --delete")
    value = {"nodes": {"node1": {field: 1024, field.replace("mem", "cpu"): 2}}}
    cluster.run_ok(f"cluster document {key} --set", json.dumps(value))
    assert cluster.value(key) == value


@pytest.mark.parametrize(
    ("place", "text", "value"),
    [
        ("proc:a comment", "1.10", "1.10"),
        ("proc:a max_restart", "3", 3),
        ("proc:a config environment PORT", "8080", "8080"),
        ("proc:a config stop_timeout_s", "30", 30),
        ("group:g config db environment PORT", "8080", "8080"),
    ],
)
def test_value_is_parsed_by_the_type_of_its_key(cluster: FakeCluster, place: str, text: str, value: JSON) -> None:
    config = {"command": "sleep 9", "environment": {}}
    group = {"members": ["proc:db"], "db": config}
    cluster.put(
        RESOURCES, {"proc:a": {"node": "node1", "config": config}, "group:g": {"node": "node1", "config": group}}
    )
    cluster.run_ok(f"cluster document resources {place} --set", text)
    assert json.loads(cluster.run_ok(f"cluster document resources {place} --secrets")) == value
