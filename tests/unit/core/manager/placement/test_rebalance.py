"""The move that evens out the load, and the conditions for it."""

from statistics import mean, pstdev
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.load_figures import Capacity, DynamicStats, StaticStats, Usage
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule
from hacore.core.manager.placement.capacity import Loads
from hacore.core.manager.placement.selection import RebalanceMove, imbalance, rebalance
from tests.unit.core.manager.placement.placement_case import (
    GIB,
    NODES,
    PlacementCase,
    record,
    running_record,
    size_nodes,
)


def crowded_cluster(**rules: Rule) -> PlacementCase:
    """Three services on n1, of 1, 2 and 4 processors, and nothing elsewhere."""
    cluster = PlacementCase(scheduler="static", rules=rules)
    for number in (1, 2, 4):
        cluster.static.services[f"vm:{number}"] = Capacity(number, GIB)
        cluster.records[f"vm:{number}"] = running_record("n1")
    return cluster


def run_rebalance(cluster: PlacementCase, **settings: Any) -> RebalanceMove | None:
    return rebalance(cluster.placement(rebalance_hold_rounds=0, **settings), 0)[1]


def describe_move(cluster: PlacementCase) -> str:
    move = run_rebalance(cluster)
    return f"{move.sid} {move.target}" if move else ""


@given(st.lists(st.integers(0, 10**20), min_size=1, max_size=8))
def test_imbalance_is_the_deviation_as_a_part_of_the_mean(loads: list[int]) -> None:
    wanted = pstdev(loads) / mean(loads) if any(loads) else 0
    assert imbalance(Loads(loads)) == pytest.approx(wanted)


# ------------------------------------------------------------------------------------------------------------ when


def test_node_that_was_fenced_for_a_fault_gets_nothing_while_that_is_remembered() -> None:
    cluster = crowded_cluster()
    placement = cluster.placement(rebalance_hold_rounds=0)
    placement.failures = {"n2": {"fault hang": 1}, "n3": {"": 1}}
    move = rebalance(placement, 0)[1]
    assert (describe_move(cluster)[-2:], move and move.target) == ("n2", "n3")


def test_scheduler_basic_does_not_rebalance() -> None:
    cluster = crowded_cluster()
    cluster.scheduler = "basic"
    assert not run_rebalance(cluster)


def test_imbalance_must_last() -> None:
    cluster, held, after = crowded_cluster(), 0, []
    for _ in range(7):
        held, move = rebalance(cluster.placement(), held)
        after.append((held, move is not None))
    assert after == [(1, False), (2, False), (0, True)] * 2 + [(1, False)]


def test_moves_pause_the_count_and_balance_resets_it() -> None:
    cluster = crowded_cluster()
    assert rebalance(cluster.placement(), 2, move_pending=True) == (2, None)
    for state in ("migrate", "relocate"):
        cluster.records["vm:9"] = record("n1", state=state, to="n2")
        assert rebalance(cluster.placement(), 2) == (2, None)
    assert rebalance(PlacementCase(scheduler="static").placement(), 2) == (0, None)


def test_imbalance_must_reach_the_threshold_and_its_reduction_the_margin() -> None:
    move = run_rebalance(crowded_cluster())
    assert move is not None
    limits = {"rebalance_threshold": move.before, "rebalance_margin": (move.before - move.after) / move.before}
    for name, limit in limits.items():
        assert run_rebalance(crowded_cluster(), **{name: limit - 1e-9})
        assert not run_rebalance(crowded_cluster(), **{name: limit + 1e-9})


# ------------------------------------------------------------------------------------------------------------ what


def test_best_move_is_chosen_and_ties_are_broken_by_name() -> None:
    assert describe_move(crowded_cluster()) == "vm:4 n2"
    cluster = crowded_cluster()
    for number in (1, 2):
        cluster.static.services[f"vm:{number}"] = Capacity(4, GIB)
    assert describe_move(cluster) == "vm:1 n2"


def test_rules_are_kept() -> None:
    everywhere = ["vm:1", "vm:2", "vm:4"]
    assert describe_move(crowded_cluster(home=NodeAffinity(everywhere, {"n1": 0}, strict=True))) == ""
    assert describe_move(crowded_cluster(home=NodeAffinity(everywhere, {"n1": 0}))) == ""
    assert describe_move(crowded_cluster(home=NodeAffinity(everywhere, {"n1": 0, "n3": 0}))) == "vm:4 n3"
    cluster = crowded_cluster(apart=ResourceAffinity(["vm:4", "vm:8"], "negative"))
    cluster.records["vm:8"] = running_record("n2")
    assert describe_move(cluster) == "vm:4 n3"


def test_companions_move_together_or_not_at_all() -> None:
    pair = ResourceAffinity(["vm:1", "vm:2"], "positive")
    cluster = crowded_cluster(pair=pair)
    cluster.static.services["vm:4"] = Capacity(0.5, 0)
    assert describe_move(cluster) == "vm:1 n2"
    cluster.records.update({sid: running_record("n2") for sid in pair.resources})
    assert rebalance(cluster.placement(), 0) == (1, None)
    cluster.records["vm:1"] = running_record("n1")
    assert describe_move(cluster) == "vm:4 n3"
    cluster.records.update({"vm:1": running_record("n1"), "vm:2": record("n1", state="error")})
    assert describe_move(cluster) == "vm:4 n2"


def test_dynamic_scheduler_moves_by_measured_usage() -> None:
    cluster = crowded_cluster()
    cluster.scheduler = "dynamic"
    assert describe_move(cluster) == ""
    cluster.dynamic = DynamicStats(
        {"n1": Usage(8, 8 * GIB), "n2": Usage(), "n3": Usage()}, {"vm:1": Usage(5, 4 * GIB), "vm:2": Usage(3, 4 * GIB)}
    )
    assert describe_move(cluster) == "vm:1 n2"


# ------------------------------------------------------------------------------------------------- reference cases


PVE_NODE = Capacity(24, 48 * GIB)


def format_move(move: RebalanceMove | None) -> tuple[str, ...]:
    assert move is not None
    return move.sid, move.target, f"{move.before:.2f}", f"{move.after:.2f}"


def test_four_consecutive_moves_match_proxmox() -> None:
    """Reference case crs-static-auto-rebalance3."""
    cluster = PlacementCase(scheduler="static", static=StaticStats(dict.fromkeys(NODES, PVE_NODE)))
    for number, node in enumerate(("n1", "n1", "n2", "n2", "n3", "n3", "n3"), 101):
        cluster.records[f"vm:{number}"] = running_record(node)
        cluster.static.services[f"vm:{number}"] = Capacity(2, 2 * GIB) if number < 105 else Capacity(8, 8 * GIB)

    def step() -> tuple[str, ...]:
        move = format_move(run_rebalance(cluster))
        cluster.records[move[0]] = running_record(move[1])
        return move

    assert step() == ("vm:105", "n1", "0.88", "0.47")
    cluster.static.services.update({f"vm:{number}": Capacity(1, GIB) for number in range(101, 106)})
    assert [step(), step(), step()] == [
        ("vm:106", "n2", "0.91", "0.42"),
        ("vm:103", "n1", "0.42", "0.31"),
        ("vm:104", "n1", "0.31", "0.20"),
    ]


def test_two_moves_by_topsis() -> None:
    """Random case 274: nodes of several sizes, services of 4 processors and 4 GiB."""
    nodes = size_nodes((32, 100), (16, 100), (24, 200), (32, 150))
    homes = {"ct:101": "n2", "ct:102": "n1", "fa:200014": "n1", "fa:611011": "n1"}
    records = {sid: running_record(node) for sid, node in homes.items()}
    cluster = PlacementCase(
        [*nodes], records, {}, "static", StaticStats(nodes, dict.fromkeys(homes, Capacity(4, 4 * GIB)))
    )
    assert format_move(run_rebalance(cluster, rebalance_method="topsis")) == ("ct:102", "n4", "1.07", "0.67")
    records["ct:102"] = running_record("n4")
    records["fa:200014"] = record("n1", state="stopped")
    assert format_move(run_rebalance(cluster, rebalance_method="topsis"))[:2] == ("ct:101", "n3")


def test_dynamic_rebalancing_matches_proxmox() -> None:
    """Reference case crs-dynamic-constrained-auto-rebalance1: three of four services may not leave n1."""
    static = StaticStats(dict.fromkeys(NODES, PVE_NODE))
    mib = 2**20
    uses = {"vm:101": (0.9, 2500), "vm:102": (7.9, 8192), "vm:103": (4.7, 5000), "vm:104": (4.0, 4096)}
    dynamic = DynamicStats({"n1": Usage(17.5, 19788 * mib), "n2": Usage(), "n3": Usage()})
    dynamic.services.update({sid: Usage(cpu, mem * mib) for sid, (cpu, mem) in uses.items()})
    rules: dict[str, Rule] = {"home": NodeAffinity(["vm:101", "vm:102", "vm:103"], {"n1": 0}, strict=True)}
    records = {sid: running_record("n1") for sid in uses}
    cluster = PlacementCase(records=records, rules=rules, scheduler="dynamic", static=static, dynamic=dynamic)
    assert format_move(run_rebalance(cluster)) == ("vm:104", "n2", "1.41", "0.98")
