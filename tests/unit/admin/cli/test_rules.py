"""hacore cluster rule, and the rules among the options of a service."""

import json
from typing import Any

import msgspec
import pytest

from hacore.admin.api.file_words import show_rule
from hacore.core.documents.document_keys import RESOURCES, RULES
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_stored_rule, resource
from tests.unit.admin.cli.transcript import compare_with_golden

PAIR = make_stored_rule("resource-affinity", "proc:web", "proc:db", affinity="positive")
HOME = make_stored_rule("node-affinity", "proc:db", nodes={"node1": 2, "node2": 0}, strict=True)
APART = {**PAIR, "affinity": "negative"}


def add_services(cluster: FakeCluster, *names: str) -> None:
    cluster.put(RESOURCES, {f"proc:{name}": resource("node1") for name in names})


def test_output_of_cluster_rule(cluster: FakeCluster) -> None:
    add_services(cluster, "web", "db", "old")
    with compare_with_golden("cluster rule", cluster.directory) as shell:
        shell.run_each(
            "cluster rule",
            "pair proc:web proc:db --together --comment 'see ticket 17'",
            "home proc:old --prefer node1=2,node2 --strict",
            "spread proc:old proc:web --apart --dry-run",
            "pair proc:old --avoid node1",
            "new proc:wep --avoid node1",
            "new proc:web --avoid node9",
            "new proc:web proc:web --together",
            "new proc:web --check-interval 5",
            "new proc:web",
            "new proc:web --prefer node1 --apart",
            "new proc:web proc:db --apart --strict",
            "new proc:web proc:db --together --if-possible",
            "new proc:web --after proc:db --strict --timeout 1min",
            "new proc:web --prefer node1=high",
            "new --apart",
            "new --remove",
            "pair proc:web --remove",
        )
        assert cluster.value(RULES) == {
            "pair": {**PAIR, "comment": "see ticket 17"},
            "home": {**HOME, "resources": ["proc:old"]},
        }
        shell.run("cluster rule pair --remove")
    assert list(cluster.value(RULES)) == ["home"]


def test_output_of_set(cluster: FakeCluster) -> None:
    add_services(cluster, "web", "db")
    with compare_with_golden("set", cluster.directory) as shell:
        shell.run_each(
            "set proc:web",
            "--user www --stop-timeout 2min --health-tcp 127.0.0.1:80 --health-interval 5s --dry-run",
            "--prefer node1,node2 --requires proc:db --set stop_timeout=90 --no-wait",
            "--prefer '' --never-on node1 --dry-run",
            "--state unmanaged --dry-run",
            "--requires proc:bd",
            "--prefer node9",
            "--set stop_timeout_s=5",
            "--set stop_timeout=soon",
            "--set directry=/srv",
        )
        shell.run_refused(
            "set",
            "proc:x --state stopped",
            "x --state stopped",
            "proc:web",
            "proc:web --command ''",
            "proc:web --set command.x=1",
            "proc:web --secret command=/etc/a",
            "proc:web --secret environment.PASSWORD=secret",
            "proc:web --secret environment.PASSWORD",
        )
    assert cluster.resources["proc:web"]["config"]["stop_timeout_s"] == 90
    assert list(cluster.value(RULES)) == ["proc:web/prefer", "proc:web/requires"]


def test_rules_of_a_service_come_and_go_with_it(cluster: FakeCluster) -> None:
    add_services(cluster, "a", "b")
    cluster.run_ok("add proc:c --command c --apart proc:a,proc:b --only-on node3,node2 --no-wait")
    assert cluster.resources["proc:c"]["node"] == "node3"
    cluster.run_ok("remove proc:c")
    assert cluster.value(RULES) == {}


@pytest.mark.parametrize(
    ("existing", "words", "added"),
    [
        (PAIR, "proc:web proc:db --apart", APART),
        (HOME, "proc:db --prefer node1=2 --prefer node2 --strict", HOME),
    ],
)
def test_rule_that_would_switch_off_another_is_refused(
    cluster: FakeCluster, existing: dict[str, Any], words: str, added: dict[str, Any]
) -> None:
    cluster.write(**{RULES: {"old": existing}, RESOURCES: {sid: resource("node1") for sid in PAIR["resources"]}})
    file = cluster.write_file(msgspec.toml.encode({"rules": {"new": show_rule(added)}}).decode())
    for command in (f"cluster rule new {words}", f"apply {file}"):
        for option in ("", "--dry-run"):
            assert "rule new would switch off rule old" in cluster.run_refused(f"{command} {option}")


def test_existing_contradiction_blocks_no_other_change(cluster: FakeCluster) -> None:
    add_services(cluster, "x")
    cluster.put(RULES, {"pair": PAIR, "apart": APART})
    cluster.run_ok("cluster rule other proc:x --prefer node1")
    cluster.run_ok("cluster rule apart --remove")


def test_adding_a_rule_announces_the_moves(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {sid: resource("node2") for sid in ("proc:a", "proc:x")})
    move = "proc:x would move from node2 to node1.\n"
    add = "cluster rule spread proc:a proc:x --apart"
    assert move in cluster.run_ok(f"{add} --dry-run")
    assert cluster.value(RULES) is None
    assert cluster.run_ok(add).startswith(
        f"added spread: proc:a runs apart from proc:x\n{move.replace('would', 'will')}"
    )
    assert list(cluster.value(RULES)) == ["spread"]


# ----------------------------------------------------------------------------------------------------------- check


def test_status_reports_infeasible_rules(cluster: FakeCluster) -> None:
    cluster.put(RULES, {"pair": PAIR, "away": APART})
    reason = "proc:web and proc:db would be together and apart: pair, away"
    assert {rule for rule, text in cluster.list_warnings("rule_infeasible").items() if reason in text} == {
        "away",
        "pair",
    }


@pytest.mark.parametrize(
    "command", ["cluster rule elsewhere --remove", "remove proc:c --leave-running", "remove proc:c --stop"]
)
def test_removal_that_would_switch_off_a_rule_is_refused(cluster: FakeCluster, command: str) -> None:
    """The master follows the rule ``spread`` only while the rules of its services name as many nodes as services."""
    add_services(cluster, "a", "b", "c")
    cluster.run_ok("cluster rule elsewhere proc:c --prefer node2=0,node3=0")
    cluster.run_ok("cluster rule spread proc:a proc:b proc:c --apart")
    for name in "ab":
        cluster.run_ok(f"cluster rule home-{name} proc:{name} --prefer node1 --strict")
    assert "the removal would switch off rule home-a" in cluster.run_refused(command)


def test_repair_of_a_rule_that_fails_is_refused(cluster: FakeCluster) -> None:
    add_services(cluster, "a")
    cluster.put(RULES, {"order": make_stored_rule("resource-affinity", "proc:a", affinity="positive")})
    text = '[rules.order]\nservices = ["proc:a"]\nafter = ["proc:a"]\n'
    assert "rule order would not be followed" in cluster.apply_refused(text)


@pytest.mark.parametrize("id_", ["", " ", "a\nb", "a\x1b"])
def test_unprintable_rule_id_is_refused(cluster: FakeCluster, id_: str) -> None:
    rule = make_stored_rule("node-avoidance", "proc:web", nodes=["node1"])
    add_services(cluster, "web", "db")
    cluster.put("rules", {})
    assert "rule id" in cluster.run_refused("cluster rule", id_, "proc:web", "--avoid", "node1")
    assert "rule id" in cluster.run_refused("cluster document rules --set", json.dumps({id_: rule}))
    cluster.put("rules", {id_: rule})  # as an earlier version has accepted it
    cluster.run_ok("cluster rule other proc:db --avoid node1")
    cluster.run_ok("cluster rule", id_, "--remove")


def test_plans_show_what_dependents_do(cluster: FakeCluster) -> None:
    cluster.configure("proc:app", "proc:db")
    output = cluster.run_ok("cluster rule needs proc:app --requires proc:db --timeout 20")
    assert output == "added needs: proc:app requires proc:db\n"
    assert cluster.value(RULES)["needs"].items() >= {"restart": True, "strict": True, "timeout_s": 20}.items()
    events = cluster.run_json("plan node-down node2")["events"]
    assert [event["sid"] for event in events if event.get("to") == "started"] == ["proc:db", "proc:app"]
    assert [it for it in cluster.run_ok("stop proc:db --dry-run").splitlines() if it.startswith("proc:")] == [
        "proc:db would stop on node2.",
        "proc:app would stop on node1.",
        "proc:app requires proc:db, which does not run.",
    ]


def test_plan_failures_follows_dependencies_and_preferences(cluster: FakeCluster) -> None:
    def find_losses() -> list[tuple[list[str], list[str]]]:
        file = cluster.write_file(cluster.run_ok("export"))
        losses = cluster.read_json("plan failures", file)["losses"]
        return [(loss["nodes"], loss["services"]) for loss in losses]

    add_services(cluster, "a", "b", "c")
    cluster.run_ok("cluster rule spread proc:a proc:b proc:c --apart --if-possible")
    cluster.run_ok("cluster rule needs proc:b --requires proc:a")
    assert find_losses() == []
    cluster.run_ok("cluster rule pin proc:a --prefer node1 --strict")
    assert find_losses() == [(["node1"], ["proc:a"]), (["node1"], ["proc:b"])]
