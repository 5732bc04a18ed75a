"""Services that are kept apart if possible, and companions with ranked nodes, in the real master's plans."""

from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import Rule
from hacore.core.manager.dry_run import Plan
from tests.support.placement_rules import keep_apart, keep_on, keep_together, name_rules
from tests.unit.core.manager.cluster_state import NODES, ClusterState, plan, with_rules

SPREAD = keep_apart("ab", strict=False)


def plan_rules(places: str, rules: Mapping[str, Rule], failed: str = "") -> Plan:
    """Add the rules while nodes fail. ``places`` has the nodes of vm:a, vm:b and so on."""
    cluster = ClusterState()
    for number, node in enumerate(places.split()):
        cluster.add_running(f"vm:{'abcd'[number]}", node, str(number + 1))
    return plan(cluster.snapshot(), with_rules(**rules), failed.split())


@pytest.mark.parametrize(
    ("before", "rules", "failed", "after"),
    [
        ("n1 n1", [SPREAD], "", "n1 n2"),
        ("n1 n1", [SPREAD, keep_on("b", "n1")], "", "n2 n1"),
        ("n1 n1", [SPREAD, keep_on("ab", "n1=2 n3=1")], "", "n1 n3"),
        ("n1 n1", [SPREAD, keep_on("ab", "n1", strict=True)], "", "n1 n1"),
        ("n1 n1 n1", [SPREAD, keep_together("bc")], "", "n2 n1 n1"),
        ("n1 n2 n3 n3", [SPREAD], "n1", "n3 n2 n3 n3"),
        ("n1 n2", [SPREAD], "n1 n3", "n2 n2"),
        ("n1 n1", [keep_together("ab"), keep_on("b", "n2=2 n3=1")], "", "n2 n2"),
        ("n2 n2", [keep_together("ab"), keep_on("b", "n2=2 n3=1")], "n2", "n3 n3"),
    ],
)
def test_placement(before: str, rules: list[Rule], failed: str, after: str) -> None:
    result = plan_rules(before, name_rules(*rules), failed)
    assert " ".join(result.nodes.values()) == after
    assert bool(result.not_apart) == (SPREAD in rules and result.nodes["vm:a"] == result.nodes["vm:b"])


letters = st.lists(st.sampled_from("abcd"), min_size=2, max_size=3, unique=True).map("".join)
ranks = st.permutations(NODES).map(lambda nodes: f"{nodes[0]}=2 {nodes[1]}=1")
other_rules = st.one_of(
    st.builds(keep_on, st.sampled_from("abcd"), ranks),
    st.builds(keep_together, letters),
    st.builds(keep_apart, letters, strict=st.just(False)),
)


@pytest.mark.thorough
@given(st.lists(st.sampled_from(NODES), min_size=4, max_size=4), st.lists(other_rules, max_size=4), st.booleans())
def test_placement_settles_and_leaves_no_better_node(places: list[str], others: list[Rule], fails: bool) -> None:
    rules = name_rules(SPREAD, *others)
    failed = "n1" if fails else ""
    result, compiled = plan_rules(" ".join(places), rules, failed), compile_rules(rules, NODES)
    assert result.converged
    assert result.is_possible
    for sid, node in result.nodes.items():
        assert node == result.nodes[compiled.leader_of(sid)]
        taken = [result.nodes[other] for other in compiled.unwanted_neighbors.get(sid, ())]
        assert taken.count(node) == min(taken.count(other) for other in NODES if other != failed)
