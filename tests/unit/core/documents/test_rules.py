"""Infeasible rules are dropped with their reasons, and the others are compiled."""

import time
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.compiled_rules import NO_RULES, CompiledRules
from hacore.core.documents.document_codec import DocumentError
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_conflicts import CHECKS
from hacore.core.documents.rules import (
    NodeAffinity,
    NodeAvoidance,
    ResourceAffinity,
    Rule,
    StartOrder,
    parse_rules,
    rules_of,
)
from hacore.core.protocol.store_requests import Snapshot
from tests.support.placement_rules import keep_apart, keep_on, keep_together, name_rules, sids_of
from tests.unit.core.manager.cluster_state import make_snapshot

NODES = ["n1", "n2", "n3"]
SIDS = [f"vm:{number}" for number in range(1, 8)]


def compile_named(**rules: Rule) -> CompiledRules:
    return compile_rules(rules, NODES)


def compile_listed(*rules: Rule) -> CompiledRules:
    return compile_rules(name_rules(*rules), NODES)


def test_without_rules_a_service_is_a_group_by_itself() -> None:
    assert compile_rules({}, NODES) == NO_RULES
    assert (NO_RULES.leader_of("vm:1"), NO_RULES.companions("vm:1")) == ("vm:1", ("vm:1",))


def test_rules_that_forbid_a_node_are_found_also_through_companions() -> None:
    never = NodeAvoidance(sids_of("2"), ["n2"], strict=True)
    only, other = keep_on("1", "n1 n2", strict=True), keep_on("3", "n1", strict=True)
    rules = compile_named(only=only, never=never, other=other, both=keep_together("12"))
    assert [rules.find_forbidding("vm:1", [node]) for node in NODES] == [[], ["never"], ["only"]]
    assert rules.find_forbidding("vm:2", NODES) == ["never", "only"]


# --------------------------------------------------------------------------------------------------------- checks


@pytest.mark.parametrize(
    ("rules", "dropped"),
    [
        ([keep_on("x", "n1"), keep_on("xy", "n2"), keep_on("z", "n1")], "a b"),
        ([keep_together("x"), keep_apart("y"), keep_together("yz")], "a b"),
        ([keep_apart("wxyz"), keep_apart("xyz")], "a"),
        ([keep_together("xy"), keep_apart("xyz"), keep_together("vw")], "a b"),
        ([keep_together("xy"), keep_together("yz"), keep_apart("xz")], "a b c"),
        ([keep_together("xy"), keep_apart("xz")], ""),
        ([keep_apart("wxyz", strict=False), keep_on("xy", "n1")], ""),
        ([keep_together("xy"), keep_apart("xy", strict=False), keep_apart("z", strict=False)], "a b c"),
        ([keep_on("x", "n1=1 n2=1"), keep_apart("xy")], ""),
        ([keep_on("x", "n1=1 n2=2"), keep_apart("yz")], ""),
        ([keep_on("x", "n1"), keep_on("y", "n1"), keep_together("xyz")], "a b c"),
        (
            [keep_on("x", "n1"), keep_on("z", "n1"), keep_together("xy"), keep_together("yz")],
            "a b c d",
        ),
        ([keep_on("xy", "n1"), keep_together("xyz")], ""),
        ([keep_on("xy", "n1"), keep_apart("xyz")], "a b"),
        ([keep_on("x", "n1"), keep_on("y", "n1"), keep_apart("xyz")], "a b c"),
        ([keep_on("x", "n1"), keep_on("y", "n2"), keep_apart("xyz")], ""),
        # What one check drops, the others have seen all the same.
        ([keep_on("xy", "n1"), keep_apart("xy"), keep_together("xy")], "a b c"),
        # Disabled rules are seen by none.
        ([keep_on("x", "n1"), keep_on("xy", "n2", disable=True)], ""),
        ([keep_together("xy", disable=True), keep_apart("xyz")], ""),
    ],
)
def test_rules_that_cannot_be_followed_are_dropped(rules: list[Rule], dropped: str) -> None:
    assert sorted(compile_listed(*rules).infeasible) == dropped.split()


def test_only_pve_drops_ranked_nodes_of_services_that_are_together_or_apart() -> None:
    rules = name_rules(keep_on("x", "n1=1 n2=2"), keep_apart("xy"), keep_together("xz"), keep_on("y", "n1"))
    assert compile_rules(rules, NODES).infeasible == {}
    assert compile_rules(rules, NODES, like_pve=True).infeasible.keys() == {"a", "b", "c"}


def test_reasons_name_the_conflicting_rules() -> None:
    home, other = keep_on("wx", "n1"), keep_on("x", "n1=1 n2=2")
    rules = compile_named(
        home=home, other=other, pair=keep_together("xy"), single=keep_apart("z"), split=keep_apart("wxyz")
    )
    twice = "vm:x is in more than one rule that prefers nodes: home, other"
    several = "services of pair are in several rules that prefer nodes: home, other"
    contradiction = "vm:x and vm:y would be together and apart: pair, split"
    assert rules.infeasible == {
        "home": [twice, several],
        "other": [twice, several],
        "pair": [contradiction, several],
        "single": ["it names only one service"],
        "split": ["it keeps 4 services apart, but there are 3 nodes", contradiction],
    }


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__.strip("_"))
def test_each_check_is_needed(check: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """For each check there is a set of rules that only this check rejects."""
    needed: dict[str, list[Rule]] = {
        "_find_multiple_node_rules": [keep_on("x", "n1"), keep_on("x", "n2")],
        "_find_single_resource": [keep_apart("x")],
        "_find_more_than_nodes": [keep_apart("wxyz")],
        "_find_contradictions": [keep_together("xy"), keep_apart("xy")],
        "_find_split_companions": [keep_on("x", "n1"), keep_on("y", "n2"), keep_together("xy")],
        "_find_too_few_nodes": [keep_on("xy", "n1"), keep_apart("xy")],
        "_find_all_nodes_avoided": [keep_on("x", "n1", strict=True), NodeAvoidance(["vm:x"], ["n1"], True)],
        "_find_cyclic_orders": [StartOrder(["vm:x"], ["vm:y"]), StartOrder(["vm:y"], ["vm:x"])],
    }
    rules = needed[check.__name__]
    assert compile_listed(*rules).infeasible
    monkeypatch.setattr("hacore.core.documents.rule_compiler.CHECKS", [each for each in CHECKS if each is not check])
    assert not compile_listed(*rules).infeasible


# ------------------------------------------------------------------------------------------------ transformations


def test_connected_positive_rules_are_one_group() -> None:
    rules = compile_listed(keep_together("xy"), keep_together("vw"), keep_together("yz"))
    assert rules.companions("vm:z") == ("vm:x", "vm:y", "vm:z")
    assert rules.companions("vm:v") == ("vm:v", "vm:w")
    assert {rules.leader_of(sid) for sid in sids_of("xyz")} == {"vm:x"}


def test_node_affinity_of_one_member_holds_for_all() -> None:
    rules = compile_listed(keep_on("y", "n2", strict=True), keep_together("xyz"))
    assert {rules.node_rules[rules.leader_of(sid)].nodes["n2"] for sid in sids_of("xyz")} == {0}


@pytest.mark.parametrize(
    ("sid", "others"),
    [
        ("vm:a", "bcxyz"),
        ("vm:x", "abc"),
        ("vm:y", "ab"),
        ("vm:z", "ab"),
        ("vm:b", "axyz"),
        ("vm:c", "ax"),
        ("vm:d", ""),
    ],
)
def test_negative_rule_about_one_member_holds_for_all_but_not_between_two_that_it_does_not_name(
    sid: str, others: str
) -> None:
    rules = compile_named(apart=keep_apart("abx"), left=keep_together("xyz"), right=keep_together("bc"))
    assert rules.rivals.get(sid, set()) == set(sids_of(others))


def test_dropped_rule_has_no_effect() -> None:
    rules = compile_listed(keep_together("xy"), keep_together("yz"), keep_apart("xz"), keep_on("x", "n1"))
    assert not any((rules.leader, rules.companions_by_leader, rules.rivals))
    assert rules.node_rules == {"vm:x": keep_on("x", "n1")}


# ------------------------------------------------------------------------------------------------------ properties


sids = st.lists(st.sampled_from(SIDS), min_size=1, max_size=4, unique=True)
any_rule = st.one_of(
    st.builds(NodeAffinity, sids, st.dictionaries(st.sampled_from(NODES), st.integers(0, 2), min_size=1)),
    st.builds(ResourceAffinity, sids, st.sampled_from(["positive", "negative"]), disable=st.booleans()),
)
any_rules = st.lists(any_rule, max_size=5).map(lambda rules: name_rules(*rules))


@given(any_rules)
def test_kept_rules_are_followed_and_feasible_together(rules: dict[str, Rule]) -> None:
    compiled = compile_rules(rules, NODES)
    for id_, rule in rules.items():
        if rule.disable or id_ in compiled.infeasible:
            continue
        assert isinstance(rule, NodeAffinity | ResourceAffinity)
        for sid in rule.resources:
            if isinstance(rule, NodeAffinity):
                assert compiled.node_rules[compiled.leader_of(sid)] is rule
            elif rule.affinity == "positive":
                assert set(rule.resources) <= set(compiled.companions(sid))
            else:
                assert set(rule.resources) - {sid} <= compiled.rivals.get(sid, set())
    assert (
        compile_rules({id_: rule for id_, rule in rules.items() if id_ not in compiled.infeasible}, NODES).infeasible
        == {}
    )


@given(any_rules)
def test_separation_is_mutual_and_excludes_companions(rules: dict[str, Rule]) -> None:
    compiled = compile_rules(rules, NODES)
    for sid in SIDS:
        others = compiled.rivals.get(sid, set())
        assert not others & set(compiled.companions(sid))
        assert all(sid in compiled.rivals.get(other, set()) for other in others)


@given(any_rules)
def test_neither_the_order_of_rules_nor_of_resources_matters(rules: dict[str, Rule]) -> None:
    turned = {id_: rules[id_] for id_ in reversed(rules)}
    assert compile_rules(turned, NODES) == compile_rules(rules, NODES)


def test_compiling_rules_takes_linear_time() -> None:
    def cpu_s(services: int) -> float:
        rules: dict[str, Rule] = {"all": ResourceAffinity([f"vm:{number}" for number in range(services)], "positive")}
        for number in range(services // 2):
            rules[f"apart{number}"] = ResourceAffinity([f"ct:{2 * number}", f"ct:{2 * number + 1}"], "negative")
            rules[f"home{number}"] = NodeAffinity([f"fa:{number}"], {"n1": 0})
        rules["link"] = ResourceAffinity(["vm:7", "ct:7"], "negative")
        start = time.process_time()
        assert not compile_rules(rules, NODES).infeasible
        return time.process_time() - start

    cpu_s(10)
    assert min(cpu_s(10_000) for _ in range(2)) < 40 * min(cpu_s(1_000) for _ in range(2))


# ------------------------------------------------------------------------------------------------------- documents


def test_rules_round_trip() -> None:
    rules = name_rules(keep_on("xy", "n1=2 n2=1", strict=True), keep_apart("xy", comment="see ticket 17"))
    assert rules_of(make_snapshot({RULES: rules})) == rules
    assert rules_of(Snapshot({}, 0)) == {}


def test_rules_may_be_listed() -> None:
    items: list[Any] = [
        {"type": "node-affinity", "id": "a", "resources": ["vm:x"], "nodes": {"n1": 0}, "strict": 1},
        {
            "type": "resource-affinity",
            "id": "b",
            "resources": ["vm:x", "vm:y"],
            "affinity": "negative",
            "disable": True,
        },
    ]
    assert parse_rules(items) == {"a": keep_on("x", "n1", strict=True), "b": keep_apart("xy", disable=True)}
    assert items[0]["id"] == "a"


NODE_RULE = {"type": "node-affinity", "resources": ["vm:x"], "nodes": {"n1": 0}}
PAIR = {"type": "resource-affinity", "resources": ["vm:x", "vm:y"], "affinity": "positive"}


@pytest.mark.parametrize(
    ("rule", "words"),
    [
        ({**NODE_RULE, "node": "n1"}, "rule it has an unknown field `node`"),
        ({**NODE_RULE, "affinity": "positive"}, "unknown field `affinity`"),
        ({**NODE_RULE, "nodes": {}}, "a node-affinity rule needs nodes"),
        ({**NODE_RULE, "nodes": {"N1": 0}}, "bad node name 'N1'"),
        ({**NODE_RULE, "nodes": {"n1": -1}}, "the priority of n1 must be at least 0"),
        ({**NODE_RULE, "nodes": {"n1": "high"}}, "Expected `int`, got `str`"),
        ({**NODE_RULE, "resources": []}, "a rule needs services"),
        ({**PAIR, "resources": ["vm:x", "vm:x"]}, "vm:x is named twice"),
        ({**PAIR, "resources": ["x"]}, "bad service id 'x'"),
        ({**PAIR, "strict": False}, "a positive rule is always strict"),
        ({**PAIR, "affinity": "neutral"}, "Invalid enum value 'neutral'"),
        ({**PAIR, "type": "affinity"}, "Invalid value 'affinity'"),
        ({"resources": ["vm:x"]}, "missing required field `type`"),
    ],
)
def test_rule_that_does_not_fit_is_refused_with_document_and_field(rule: Any, words: str) -> None:
    with pytest.raises(DocumentError) as refused:
        parse_rules([{"id": "it", **rule}])
    assert str(refused.value).startswith("document 'rules': ")
    assert words in str(refused.value)


@pytest.mark.parametrize("items", [[PAIR], [{**PAIR, "id": "a"}, {**NODE_RULE, "id": "a"}], [{**PAIR, "id": 3}]])
def test_each_listed_rule_needs_a_unique_id(items: Any) -> None:
    with pytest.raises(DocumentError, match="document 'rules': each rule needs a unique id"):
        parse_rules(items)
