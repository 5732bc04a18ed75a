"""The choice of a node for a service."""

from collections.abc import Callable, Mapping
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.core.documents.manager_status import NodeFailure, ServiceRecord
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import NodeAffinity, NodeAvoidance, ResourceAffinity, Rule
from hacore.core.manager.placement.filters import APART, Strategy
from hacore.core.manager.placement.selection import choose_node
from tests.pve.pve_daemons import choose_pve_node
from tests.support.placement_rules import name_rules
from tests.unit.core.manager.placement.placement_case import NODES, PlacementCase, fill_nodes, record, running_record

VM = "vm:1"
ON_N1, ON_N2, ON_N3 = map(record, NODES)
LEAVING_N1 = record("n1", state="migrate", to="n2")


def choose_for_vm(
    strategy: Strategy,
    vm_record: ServiceRecord,
    *rules: Rule,
    others: Mapping[str, ServiceRecord] = {},
    failback: bool = True,
    online: str = "n1 n2 n3",
) -> str:
    """The node for vm:1, which itself occupies no node."""
    cluster = PlacementCase(online.split(), {**others}, name_rules(*rules))
    return choose_node(strategy, VM, vm_record, cluster.placement(), failback=failback)


def place(records: dict[str, ServiceRecord], *rules: Rule, **more: Any) -> PlacementCase:
    return PlacementCase(records=records, rules=name_rules(*rules), **more)


@pytest.mark.parametrize(
    ("state", "counted"),
    [
        ("request_start", ""),
        ("request_start_balance", "n2"),
        ("started", "n1"),
        ("request_stop", "n1"),
        ("stopped", ""),
        ("migrate", "n1 n2"),
        ("relocate", "n1 n2"),
        ("freeze", "n1"),
        ("fence", "n1"),
        ("recovery", "n1"),
        ("error", "n1"),
    ],
)
def test_service_counts_on_its_node_and_its_target(state: str, counted: str) -> None:
    places = place({VM: record("n1", state=state, to="n2")}).placement()
    assert places.load.counts == {node: int(node in counted.split()) for node in NODES}
    places.set_record(VM, None)
    assert places.load.counts == dict.fromkeys(NODES, 0)


def test_service_counts_on_online_nodes_only() -> None:
    places = PlacementCase(["n1"], {"vm:1": record("n2", state="recovery"), "vm:2": ON_N1, "vm:3": ON_N3}).placement()
    assert places.load.counts == {"n1": 1}


@pytest.mark.parametrize(
    ("strategy", "service", "used", "node"),
    [
        ("stay", ON_N1, {"n1": 9}, "n1"),
        ("best", ON_N1, {"n1": 9}, "n2"),
        ("best", ON_N1, {"n1": 1, "n2": 1, "n3": 1}, "n1"),
        ("best", ON_N1, {"n1": 2, "n2": 1, "n3": 1}, "n2"),
        ("best", ON_N1, {"n1": 2, "n2": 2, "n3": 1}, "n3"),
        ("stay", record("n4"), {"n1": 1}, "n2"),
        ("next", record("n1", failed="n1"), {}, "n2"),
        ("next", record("n1", failed="n2 n1"), {}, "n3"),
        ("next", record("n1", failed="n1 n2 n3"), {}, ""),
        ("next", ON_N2, {}, "n3"),
        ("next", ON_N3, {}, "n1"),
        ("next", ON_N2, {"n3": 1}, "n3"),
        ("stay", record("n1", failed="n1 n2"), {}, "n1"),
        ("stay", record("n1", maintenance_node="n3"), {"n3": 9}, "n3"),
        ("best", record("n1", maintenance_node="n3"), {"n3": 9}, "n3"),
        ("stay", record("n1", maintenance_node="n4"), {}, "n1"),
        ("next", record("n1", failed="n1 n3", maintenance_node="n3"), {}, "n2"),
    ],
)
def test_node_chosen(strategy: Strategy, service: ServiceRecord, used: dict[str, int], node: str) -> None:
    assert choose_for_vm(strategy, service, others=fill_nodes(used)) == node


def test_without_failback_a_service_stays_while_it_can() -> None:
    away = record("n1", maintenance_node="n3")
    assert choose_for_vm("stay", away, failback=False) == "n1"
    assert choose_for_vm("stay", away, failback=False, online="n2 n3") == "n3"
    assert choose_for_vm("next", away, failback=False) == "n3"


# ---------------------------------------------------------------------------------------------------------- rules


def keep_on(nodes: dict[str, int], *, strict: bool = False) -> NodeAffinity:
    return NodeAffinity([VM], nodes, strict)


@pytest.mark.parametrize(
    ("rule", "online", "node"),
    [
        (keep_on({"n2": 0, "n3": 0}), "n1 n2 n3", "n2"),
        (keep_on({"n2": 1, "n3": 2}), "n1 n2 n3", "n3"),
        (keep_on({"n2": 1, "n3": 2}), "n1 n2", "n2"),
        (keep_on({"n3": 0}), "n1 n2", "n1"),
        (keep_on({"n3": 0}, strict=True), "n1 n2", ""),
        (keep_on({"n1": 0, "n3": 0}, strict=True), "n1 n2 n3", "n1"),
    ],
)
def test_node_affinity_prefers_its_online_nodes_of_the_highest_priority(
    rule: NodeAffinity, online: str, node: str
) -> None:
    assert choose_for_vm("stay", ON_N1, rule, online=online) == node


def test_without_failback_a_service_stays_on_a_node_that_is_allowed_though_not_preferred() -> None:
    for strict, node in ((False, "n1"), (True, "n3")):
        assert choose_for_vm("stay", ON_N1, keep_on({"n3": 0}, strict=strict), failback=False) == node
    assert choose_for_vm("stay", ON_N1, keep_on({"n1": 1, "n3": 2}, strict=True), failback=False) == "n1"


def test_service_is_tried_on_its_new_node_before_it_returns_to_one_on_which_it_has_failed() -> None:
    rule = keep_on({"n3": 1})
    assert choose_for_vm("stay", record("n1", failed="n3"), rule) == "n1"
    assert choose_for_vm("stay", ON_N1, rule) == "n3"


def keep_apart(*others: str) -> ResourceAffinity:
    return ResourceAffinity([VM, *others], "negative")


def keep_together(*others: str) -> ResourceAffinity:
    return ResourceAffinity([VM, *others], "positive")


def test_negative_affinity_excludes_nodes_that_others_occupy() -> None:
    others = {"vm:2": LEAVING_N1}
    assert choose_for_vm("best", ON_N1, keep_apart("vm:2"), others=others) == "n3"
    assert choose_for_vm("stay", ON_N2, keep_apart("vm:2"), others=others, failback=False) == "n3"
    assert choose_for_vm("best", ON_N1, keep_apart("vm:2"), others={"vm:2": ON_N3}, online="n3") == ""


def test_blockers_are_services_that_must_be_kept_apart() -> None:
    rules = (keep_apart("vm:2", "vm:4"), ResourceAffinity(["vm:2", "vm:3"], "positive"))
    homes = {
        "vm:2": LEAVING_N1,
        "vm:3": ON_N2,
        "vm:4": record("n3", state="stopped"),
    }
    places = place(homes, *rules).placement()
    assert [places.blockers(VM, node) for node in NODES] == [["vm:2"], ["vm:2", "vm:3"], []]


@pytest.mark.parametrize(
    ("others", "node"),
    [
        ({"vm:2": ON_N3}, "n3"),
        ({"vm:2": ON_N3, "vm:3": ON_N2}, "n2"),
        ({"vm:2": ON_N3, "vm:3": ON_N2, "vm:4": ON_N3}, "n3"),
        ({"vm:2": record("n3", state="migrate", to="n2")}, "n2"),
        ({"vm:2": record("n3", state="stopped")}, "n1"),
        ({"vm:2": record("n4", state="recovery")}, "n1"),
    ],
)
def test_positive_affinity_keeps_the_node_with_most_companions(others: dict[str, ServiceRecord], node: str) -> None:
    rule = keep_together("vm:2", "vm:3", "vm:4")
    assert choose_for_vm("stay", ON_N1, rule, others=others) == node
    assert choose_for_vm("best", ON_N1, rule, others=others) == node
    assert choose_for_vm("stay", ON_N1, rule, others=others, failback=False) == node


def test_companions_on_nodes_that_are_not_preferred_do_not_count() -> None:
    node_rule = NodeAffinity([VM, "vm:2"], {"n1": 0, "n2": 0}, strict=True)
    others = {"vm:2": ON_N3}
    assert choose_for_vm("best", ON_N3, node_rule, keep_together("vm:2"), others=fill_nodes({"n1": 1}) | others) == "n2"


def test_without_failback_companions_outweigh_services_to_be_kept_apart_from() -> None:
    rules = keep_together("vm:2"), keep_apart("vm:3")
    neighbors = {"vm:2": ON_N1, "vm:3": ON_N1}
    assert choose_for_vm("stay", ON_N1, *rules, others=neighbors, failback=False) == "n1"
    assert choose_for_vm("stay", ON_N1, *rules, others=neighbors | {"vm:2": ON_N2}, failback=False) == "n2"


def test_two_groups_that_a_rule_keeps_apart_find_a_node_each() -> None:
    """In the first round vm:102 cannot join its companions yet, because vm:201 is still leaving their node.

    In Proxmox VE HA (scenario resource-affinity-strict-mixed3) both groups leave n1.
    """
    first, second = ["vm:101", "vm:102", "vm:103"], ["vm:201", "vm:202", "vm:203"]
    apart = ResourceAffinity(["vm:101", "vm:201"], "negative")
    rules = ResourceAffinity(first, "positive"), ResourceAffinity(second, "positive"), apart
    homes = dict.fromkeys(first + second, ON_N1) | {"vm:102": ON_N2, "vm:202": ON_N2}
    cluster, pve_cluster = place({**homes}, *rules), place({**homes}, *rules)
    assert move_services(cluster) == dict.fromkeys(second, "n3")
    assert move_services(cluster) == {"vm:102": "n1"}
    assert move_services(pve_cluster, choose_pve_node) == dict.fromkeys(first, "n3") | {"vm:203": "n2"}


def move_services(cluster: PlacementCase, choose: Callable[..., str] = choose_node) -> dict[str, str]:
    """Let all started services choose a node in the order of their names, then complete all moves; return the moves."""
    places, moves = cluster.placement(), {}
    for sid, service in sorted(cluster.records.items()):
        node = choose("stay", sid, service, places)
        if service.state == "started" and node not in {"", service.node}:
            moves[sid] = node
            places.set_record(sid, replace(service, state="migrate", target=node))
    for sid, node in moves.items():
        home = cluster.records[sid].maintenance_node
        cluster.records[sid] = record(node, maintenance_node="" if home == node else home)
    return moves


# --------------------------------------------------------------------------------------- preferences and availability


@pytest.mark.parametrize("strict", [True, False])
def test_nodes_of_lower_priority_are_used_when_no_better_node_is_available(strict: bool) -> None:
    """The better node may be offline, occupied by a service to be kept apart from, or the service has failed there."""
    rule = keep_on({"n1": 2, "n2": 1}, strict=strict)
    assert choose_for_vm("best", ON_N1, rule, online="n2 n3") == "n2"
    assert choose_for_vm("next", record("n1", failed="n1"), rule) == "n2"
    others = {"vm:2": ON_N1}
    assert choose_for_vm("best", ON_N3, rule, keep_apart("vm:2"), others=others) == "n2"
    last = choose_for_vm("next", record("n2", failed="n1 n2"), rule)
    assert last == ("" if strict else "n3")


def test_pve_placement_considers_the_highest_priority_only() -> None:
    cluster = place({}, keep_on({"n1": 2, "n2": 1}))
    assert choose_pve_node("next", VM, record("n1", failed="n1"), cluster.placement()) == ""


def test_services_that_are_apart_and_prefer_two_nodes_use_the_third_when_one_dies() -> None:
    rules = NodeAffinity([VM, "vm:2"], {"n1": 0, "n2": 0}), keep_apart("vm:2")
    assert choose_for_vm("best", ON_N1, *rules, others={"vm:2": ON_N2}, online="n2 n3") == "n3"


def test_companions_return_together_after_maintenance() -> None:
    """Also if one of them has already returned, or a move has failed."""
    for nodes in ({VM: "n1", "vm:2": "n1"}, {VM: "n3", "vm:2": "n1"}, {VM: "n1", "vm:2": "n2"}):
        records = {sid: record(node, maintenance_node="" if node == "n3" else "n3") for sid, node in nodes.items()}
        cluster = place(records, keep_together("vm:2"))
        move_services(cluster)
        assert {service.node for service in cluster.records.values()} == {"n3"}
        assert move_services(cluster) == {}


def test_services_do_not_return_to_a_node_that_has_failed_recently() -> None:
    rule, pair = keep_on({"n1": 1}), keep_together("vm:2")
    for failure in (NodeFailure("n1"), NodeFailure("n1", VM)):
        cluster = place({VM: ON_N2}, rule, recent_failures=frozenset({failure}))
        assert move_services(cluster) == {}
        cluster.online.remove("n2")  # now the service needs a node
        cluster.online.remove("n3")
        assert choose_node("best", VM, ON_N2, cluster.placement()) == "n1"
    cluster = place({VM: ON_N2}, rule)
    assert move_services(cluster) == {VM: "n1"}
    failed_there = frozenset({NodeFailure("n1", VM)})
    cluster = place({VM: ON_N1}, recent_failures=failed_there)
    assert move_services(cluster) == {}, "it was started there in the end"
    cluster = place({VM: ON_N2, "vm:2": ON_N1}, pair, recent_failures=failed_there)
    assert move_services(cluster) == {"vm:2": "n2"}, "a companion follows the service that could not be started"


# ------------------------------------------------------------------------------------------------------- minimal moves


@pytest.mark.parametrize(
    ("node", "names", "rules", "moves"),
    [
        ("n2", "ab", [], {"proc:b": "n1"}),
        ("n1", "abc", [], {"proc:b": "n2", "proc:c": "n3"}),
        ("n2", "ab", [NodeAffinity(["proc:a"], {"n3": 0})], {"proc:a": "n3"}),
        ("n2", "ab", [NodeAffinity(["proc:b"], {"n2": 0}, strict=True)], {"proc:a": "n1"}),
        ("n1", "ab", [NodeAffinity(["proc:a", "proc:b"], {"n1": 0, "n2": 0})], {"proc:b": "n2"}),
        ("n2", "abd", [ResourceAffinity(["proc:b", "proc:d"], "positive")], {"proc:a": "n1"}),
    ],
)
def test_of_services_to_be_kept_apart_only_those_move_that_must(
    node: str, names: str, rules: list[Rule], moves: dict[str, str]
) -> None:
    apart = ResourceAffinity([f"proc:{name}" for name in names if name != "d"], "negative")
    cluster = place({f"proc:{name}": running_record(node) for name in names}, apart, *rules)
    assert move_services(cluster) == moves
    assert move_services(cluster) == {}


def test_the_service_that_does_not_run_yet_leaves() -> None:
    cluster = place({VM: ON_N1, "vm:2": running_record("n1")}, keep_apart("vm:2"))
    assert move_services(cluster) == {VM: "n2"}


def test_no_service_leaves_because_of_one_that_is_moved_or_stopped() -> None:
    for passing in (record("n1", state="relocate", to="n2"), record("n1", state="request_stop")):
        cluster = place({VM: running_record("n1"), "vm:2": passing}, keep_apart("vm:2"))
        assert move_services(cluster) == {}


# ------------------------------------------------------------------------------------------------------ properties

SIDS = [f"vm:{number}" for number in range(1, 6)]
strategies: st.SearchStrategy[Strategy] = st.sampled_from(["stay", "next", "best"])
some_nodes = st.lists(st.sampled_from([*NODES, "n4"]), unique=True)
states = st.sampled_from(["request_start", "started", "stopped", "migrate", "request_start_balance", "recovery"])
records = st.builds(
    ServiceRecord,
    state=states,
    node=st.sampled_from([*NODES, "n4"]),
    request_id=st.just("1"),
    target=st.sampled_from(NODES),
    failed_nodes=some_nodes,
    maintenance_node=st.sampled_from(["", *NODES]),
)
populations = st.dictionaries(st.sampled_from(SIDS), records)
sids = st.lists(st.sampled_from(SIDS), min_size=2, max_size=3, unique=True)
node_rules = st.builds(
    NodeAffinity, sids, st.dictionaries(st.sampled_from(NODES), st.integers(0, 2), min_size=1), strict=st.booleans()
)
rule_lists = st.lists(
    st.one_of(node_rules, st.builds(ResourceAffinity, sids, st.sampled_from(["positive", "negative"]))), max_size=4
)
clusters = st.builds(
    PlacementCase,
    online=st.lists(st.sampled_from(NODES), unique=True),
    records=populations,
    rules=rule_lists.map(lambda rules: name_rules(*rules)),
    scheduler=st.sampled_from(["basic", "static"]),
)


@given(strategies, records, clusters, st.booleans())
def test_chosen_node_is_online_and_follows_the_rules(
    strategy: Strategy, service: ServiceRecord, cluster: PlacementCase, failback: bool
) -> None:
    cluster.records[VM] = service
    node = choose_node(strategy, VM, service, cluster.placement(), failback=failback)
    assert node == "" or node in cluster.online
    assert strategy != "next" or node not in service.failed_nodes
    kept = set(cluster.rules) - set(compile_rules(cluster.rules, NODES).infeasible)
    for rule in (cluster.rules[id_] for id_ in sorted(kept) if node and VM in cluster.rules[id_].resources):
        assert isinstance(rule, NodeAffinity | ResourceAffinity)
        if isinstance(rule, NodeAffinity):
            assert node in rule.nodes or not rule.strict
        elif rule.affinity == "negative" and (strategy != "stay" or node != service.node):
            for other in set(rule.resources) & cluster.records.keys() - {VM}:
                assert node not in _nodes_used(cluster.records[other])


@given(st.sampled_from(["best", "next"]), records, clusters)
def test_a_node_is_found_whenever_one_can_take_the_service(
    strategy: Strategy, service: ServiceRecord, cluster: PlacementCase
) -> None:
    """No preference, companion or recent failure prevents that; and the node found has the highest priority of all."""
    cluster.records.pop(VM, None)
    places = cluster.placement()
    possible = {
        node
        for node in places.allowed_nodes(VM)
        if not places.blockers(VM, node) and not (strategy == "next" and node in service.failed_nodes)
    }
    node = choose_node(strategy, VM, service, places)
    assert node in possible if possible else node == ""
    rule = places.rules.node_rules.get(places.rules.leader_of(VM))
    if node and rule:
        assert rule.nodes.get(node, -1) == max(rule.nodes.get(each, -1) for each in possible)


@given(clusters)
def test_services_stop_moving(cluster: PlacementCase) -> None:
    for sid, service in cluster.records.items():
        cluster.records[sid] = record(service.node, maintenance_node=service.maintenance_node)
    rounds = [move_services(cluster) for _ in range(2 * len(SIDS))]
    assert rounds[-1] == {}, rounds


def _nodes_used(record: ServiceRecord) -> set[str]:
    return {
        "started": {record.node},
        "recovery": {record.node},
        "migrate": {record.node, record.target},
        "request_start_balance": {record.target},
    }.get(record.state, set())


@given(strategies, clusters, st.lists(st.tuples(st.sampled_from(SIDS), st.one_of(st.none(), records)), max_size=6))
def test_updated_placement_equals_a_new_one(
    strategy: Strategy, cluster: PlacementCase, changes: list[tuple[str, ServiceRecord | None]]
) -> None:
    updated = cluster.placement()
    for sid, service in changes:
        updated.set_record(sid, service)
        if service is None:
            cluster.records.pop(sid, None)
        else:
            cluster.records[sid] = service
    rebuilt = cluster.placement()
    for sid, service in cluster.records.items():
        assert updated.load.scores(sid) == rebuilt.load.scores(sid)
        assert choose_node(strategy, sid, service, updated) == choose_node(strategy, sid, service, rebuilt)


@given(clusters)
def test_excluded_nodes_are_those_with_blockers(cluster: PlacementCase) -> None:
    places = cluster.placement()
    for sid in SIDS:
        assert places.online - APART.keep(places, sid, places.online) == {
            node for node in cluster.online if places.blockers(sid, node)
        }


@given(records, clusters, st.booleans())
def test_service_without_rules_moves_only_to_its_home_node(
    service: ServiceRecord, cluster: PlacementCase, failback: bool
) -> None:
    node = choose_node("stay", "ct:9", service, cluster.placement(), failback=failback)
    if service.node in cluster.online:
        assert node == service.node or (node == service.maintenance_node and failback)


def test_of_two_services_kept_apart_the_one_on_its_preferred_node_stays() -> None:
    rules = keep_apart("vm:2"), NodeAffinity(["vm:2"], {"n1": 0})
    assert move_services(place({VM: ON_N1, "vm:2": ON_N1}, *rules)) == {VM: "n2"}


@pytest.mark.parametrize(
    ("online", "strict", "expected"),
    [("n1 n2 n3", False, "n3"), ("n1 n2", False, "n2"), ("n1", False, "n1"), ("n1 n2", True, "n2"), ("n1", True, "")],
)
def test_avoided_node_is_the_last_choice_even_if_a_companion_avoids_it(
    online: str, strict: bool, expected: str
) -> None:
    rules = (
        NodeAffinity([VM], {"n1": 1, "n3": 1}),
        keep_together("ct:1"),
        NodeAvoidance(["ct:1"], ["n1"], strict),
        NodeAvoidance(["ct:1"], ["n1"]),
    )
    places = place({}, *rules, online=online.split()).placement()
    assert choose_node("best", VM, record("n1", state="recovery"), places) == expected
    assert choose_node("stay", VM, ON_N1, places) == expected
