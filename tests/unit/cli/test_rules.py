"""hacore rules, rules add and rules remove."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from hacore.core.documents.schema import RESOURCES, RULES
from tests.unit.cli.fake_cluster import FakeCluster, resource

PAIR = {"type": "resource-affinity", "resources": ["proc:web", "proc:db"], "affinity": "positive"}
HOME = {"type": "node-affinity", "resources": ["proc:db"], "nodes": {"node1": 2, "node2": 0}, "strict": True}
APART = {**PAIR, "affinity": "negative"}


def test_rules_are_added_shown_and_removed(cluster: FakeCluster) -> None:
    assert cluster.run_ok("rules") == "no rules\n"
    output = cluster.run_ok(
        "cluster", "rule", "pair", "proc:web", "proc:db", "--together", "--comment", "see ticket 17"
    )
    assert output == "added pair: proc:web proc:db together\n"
    cluster.run_ok("cluster", "rule", "home", "proc:old", "--on", "node1=2", "--on", "node2", "--strict")
    cluster.put(RULES, {**cluster.value(RULES), "later": {**APART, "disable": True}})
    assert cluster.value(RULES) == {
        "pair": {**PAIR, "comment": "see ticket 17"},
        "home": {**HOME, "resources": ["proc:old"]},
        "later": {**APART, "disable": True},
    }
    assert cluster.run_json("rules") == cluster.value(RULES)
    assert [" ".join(line.split()) for line in cluster.run_ok("rules").splitlines()] == [
        "home followed proc:old on node1=2 node2=0 only",
        "later disabled proc:web proc:db apart",
        "pair followed proc:web proc:db together see ticket 17",
    ]
    assert cluster.run_ok("rules", "remove", "pair") == "removed pair\n"
    assert sorted(cluster.value(RULES)) == ["home", "later"]


def test_node_check_is_exported_applied_and_masked(cluster: FakeCluster, tmp_path: Path) -> None:
    cluster.put(RESOURCES, {"proc:web": resource("node2")})
    cluster.run_ok(
        "cluster", "rule", "proxy", "proc:web", "--check-cmd", "curl http://me:s3cret@host", "--check-retries", "2"
    )
    check = {"command": "curl http://me:s3cret@host", "retries": 2}
    assert cluster.value(RULES) == {"proxy": {"type": "node-check", "resources": ["proc:web"], "check": check}}
    for words in ("rules", "rules --json", "export"):
        assert "s3cret" not in cluster.run_ok(*words.split())
    (tmp_path / "cluster.toml").write_text(cluster.run_ok("export", "--secrets"))
    cluster.run_ok("rules", "remove", "proxy")
    cluster.run_ok("apply", str(tmp_path / "cluster.toml"))
    assert cluster.value(RULES)["proxy"]["check"] == check


@pytest.mark.parametrize(
    ("existing", "words", "added"),
    [
        (PAIR, "proc:web proc:db --apart", APART),
        (HOME, "proc:db --on node1=2 --on node2 --strict", HOME),
    ],
)
def test_rule_that_would_switch_off_another_is_refused(
    cluster: FakeCluster, tmp_path: Path, existing: dict[str, Any], words: str, added: dict[str, Any]
) -> None:
    cluster.write(**{RULES: {"old": existing}, RESOURCES: {sid: resource("node1") for sid in PAIR["resources"]}})
    file = tmp_path / "cluster.toml"
    file.write_bytes(msgspec.toml.encode({"rules": {"new": added}}))
    for command in (("cluster", "rule", "new", *words.split()), ("apply", str(file))):
        assert "rule new would switch off rule old" in cluster.run_refused(*command)
        assert "rule new would switch off rule old" in cluster.run_refused(*command, "--dry-run")


def test_existing_contradiction_blocks_no_other_change(cluster: FakeCluster) -> None:
    cluster.put(RULES, {"pair": PAIR, "apart": APART})
    cluster.run_ok("cluster", "rule", "other", "proc:x", "--on", "node1")
    cluster.run_ok("rules", "remove", "apart")


def test_adding_a_rule_announces_the_moves(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {sid: resource("node2") for sid in ("proc:a", "proc:x")})
    move = "service  proc:x  is relocated from node2 to node1\n"
    words = ("cluster", "rule", "spread", "proc:a", "proc:x", "--apart")
    assert move in cluster.run_ok(*words, "--dry-run")
    assert cluster.value(RULES) is None
    assert cluster.run_ok(*words).startswith(f"added spread: proc:a proc:x apart\n{move}")
    assert list(cluster.value(RULES)) == ["spread"]


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("pair proc:x --on node1", "rule pair already exists; remove it with `hacore rules remove pair`"),
        ("new proc:x --on node9", "node9 is not a node of this cluster; its nodes: node1, node2, node3"),
        ("new x --on node1", "bad service id 'x'"),
        ("new proc:x proc:x --together", "proc:x is named twice"),
        ("new proc:x --check-interval 5", "a check needs exactly one of command, http and tcp"),
    ],
)
def test_refused_rule_changes_nothing(cluster: FakeCluster, words: str, reason: str) -> None:
    cluster.put(RULES, {"pair": PAIR})
    assert reason in cluster.run_refused("cluster", "rule", *words.split())


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        ("new proc:x", "give one of --on NODE, --avoid NODE, --together, --apart, --after"),
        ("new proc:x --on node1 --apart", "give one of --on NODE, --avoid NODE, --together, --apart, --after"),
        ("new proc:x proc:y --apart --strict", "--strict requires --on"),
        ("new proc:x proc:y --together --if-possible", "--if-possible requires --apart"),
        ("new proc:x --on node1=high", "write NODE or NODE=PRIORITY"),
        ("new --apart", "Missing argument 'SERVICE...'"),
    ],
)
def test_usage_error_changes_nothing(cluster: FakeCluster, words: str, reason: str) -> None:
    assert reason in cluster.run_usage_error("cluster", "rule", *words.split())


def test_removing_an_unknown_rule_is_refused(cluster: FakeCluster) -> None:
    assert cluster.run_refused("rules", "remove", "pair") == "there is no rule pair; existing rules: none"


# ----------------------------------------------------------------------------------------------------------- check


def test_status_reports_infeasible_rules(cluster: FakeCluster) -> None:
    cluster.put(RULES, {"pair": PAIR, "away": APART})
    reason = "proc:web and proc:db would be together and apart: pair, away"
    warnings = [it for it in cluster.run_json("status")["warnings"] if it["code"] == "rule_infeasible"]
    assert {it["subject"] for it in warnings if reason in it["text"]} == {"away", "pair"}


@pytest.mark.parametrize("command", ["rules remove elsewhere", "remove proc:c --leave-running", "remove proc:c --stop"])
def test_removal_that_would_switch_off_a_rule_is_refused(cluster: FakeCluster, command: str) -> None:
    """The master follows the rule ``spread`` only while the rules of its services name as many nodes as services."""
    cluster.put(RESOURCES, {"proc:c": resource("node2")})
    cluster.run_ok("cluster", "rule", "elsewhere", "proc:c", "--on", "node2", "--on", "node3")
    cluster.run_ok("cluster", "rule", "spread", "proc:a", "proc:b", "proc:c", "--apart")
    for name in "ab":
        cluster.run_ok("cluster", "rule", f"home-{name}", f"proc:{name}", "--on", "node1", "--strict")
    before = cluster.snapshot()
    assert "the removal would switch off rule home-a" in cluster.run_refused(*command.split())
    assert cluster.snapshot() == before


def test_repair_of_a_rule_that_fails_is_refused(cluster: FakeCluster, tmp_path: Path) -> None:
    cluster.put(RESOURCES, {"proc:a": resource("node1")})
    cluster.put(RULES, {"order": {"type": "resource-affinity", "resources": ["proc:a"], "affinity": "positive"}})
    file = tmp_path / "cluster.toml"
    file.write_text('[rules.order]\ntype = "start-order"\nresources = ["proc:a"]\nafter = ["proc:a"]\n')
    assert "rule order would not be followed" in cluster.run_refused("apply", str(file))


@pytest.mark.parametrize("id_", ["", " ", "a\nb", "a\x1b"])
def test_unprintable_rule_id_is_refused(cluster: FakeCluster, id_: str) -> None:
    rule = {"type": "node-avoidance", "resources": ["proc:web"], "nodes": ["node1"]}
    cluster.put("rules", {})
    assert "rule id" in cluster.run_refused("cluster", "rule", id_, "proc:web", "--avoid", "node1")
    assert "rule id" in cluster.run_refused("cluster", "document", "rules", "--set", json.dumps({id_: rule}))
    cluster.put("rules", {id_: rule})  # as an earlier version has accepted it
    cluster.run_ok("cluster", "rule", "other", "proc:db", "--avoid", "node1")
    cluster.run_ok("rules", "remove", id_)


def test_plans_show_what_dependents_do(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"proc:app": resource("node1"), "proc:db": resource("node2")})
    output = cluster.run_ok("cluster", "rule", "needs", "proc:app", "--requires", "proc:db", "--timeout", "20")
    assert output == "added needs: proc:app requires proc:db\n"
    assert cluster.value(RULES)["needs"].items() >= {"restart": True, "strict": True, "timeout_s": 20}.items()
    events = cluster.run_json("plan", "node-down", "node2")["events"]
    assert [event["sid"] for event in events if event.get("to") == "started"] == ["proc:db", "proc:app"]
    assert [
        " ".join(line.split())
        for line in cluster.run_ok("stop", "proc:db", "--dry-run").splitlines()
        if line.startswith(("service ", "waits "))
    ] == [
        "service proc:db is stopped on node2",
        "service proc:app is stopped on node1",
        "waits proc:app requires proc:db, which does not run",
    ]


def test_plan_failures_follows_dependencies_and_preferences(cluster: FakeCluster, tmp_path: Path) -> None:
    def find_losses() -> list[tuple[list[str], list[str]]]:
        (file := tmp_path / "cluster.toml").write_text(cluster.run_ok("export"))
        losses = json.loads(cluster.run("plan", "failures", str(file), "--json").stdout)["losses"]
        return [(loss["nodes"], loss["services"]) for loss in losses]

    cluster.put(RESOURCES, {sid: resource("node1") for sid in ("proc:a", "proc:b", "proc:c")})
    cluster.run_ok("cluster", "rule", "spread", "proc:a", "proc:b", "proc:c", "--apart", "--if-possible")
    cluster.run_ok("cluster", "rule", "needs", "proc:b", "--requires", "proc:a")
    assert find_losses() == []
    cluster.run_ok("cluster", "rule", "pin", "proc:a", "--on", "node1", "--strict")
    assert find_losses() == [(["node1"], ["proc:a"]), (["node1"], ["proc:b"])]
