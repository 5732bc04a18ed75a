"""The scores of nodes as places to start a service."""

from itertools import pairwise
from math import sqrt

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.load_figures import Capacity, DynamicStats, StaticStats, Usage
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.manager.placement.capacity import FULL_LOAD, Load, Loads, topsis_scores
from hacore.core.manager.placement.selection import choose_node
from tests.unit.core.manager.placement.placement_case import (
    GB,
    GIB,
    NODES,
    PlacementCase,
    record,
    running_record,
    size_nodes,
)


def naive_scores(cpu: list[float], mem: list[float], extra: list[tuple[float, float]]) -> list[float]:
    """The TOPSIS scores in plain floats, from the current loads and the load that would be added to each node."""
    rows = []
    for index, (more_cpu, more_mem) in enumerate(extra):
        row: list[float] = []
        for loads, added in ((cpu, more_cpu), (mem, more_mem)):
            then = [load + added * (number == index) for number, load in enumerate(loads)]
            row += [1 + sqrt(sum(load * load for load in then) / len(then)), 1 + max(then)]
        rows.append(row)
    norms = [sqrt(sum(value * value for value in column)) for column in zip(*rows, strict=True)]
    scaled = [[value / norm for value, norm in zip(row, norms, strict=True)] for row in rows]
    best, worst = ([pick(column) for column in zip(*scaled, strict=True)] for pick in (min, max))
    scores = []
    for row in scaled:
        far, near = (
            sqrt(sum((w / 18 * (a - b)) ** 2 for w, a, b in zip((1, 2, 5, 10), row, ideal, strict=True)))
            for ideal in (worst, best)
        )
        scores.append(-far / (far + near) if far + near else 0.0)
    return scores


sizes = st.builds(Capacity, st.sampled_from([0, 0.5, 1, 2, 4]), st.integers(0, 16).map(lambda gib: gib * GIB))
node_sizes = st.builds(Capacity, st.sampled_from([8, 16, 24]), st.sampled_from([64, 128]).map(lambda gib: gib * GIB))
homes = st.lists(st.tuples(st.sampled_from(NODES), sizes), max_size=12)


@given(st.tuples(*[node_sizes] * 3), homes, sizes)
def test_scores_are_those_of_the_formula(
    nodes: tuple[Capacity, ...], services: list[tuple[str, Capacity]], new: Capacity
) -> None:
    has = dict(zip(NODES, nodes, strict=True))
    static = StaticStats(has, {f"vm:{number}": size for number, (_, size) in enumerate(services)} | {"vm:new": new})
    load = Load("static", NODES, static, DynamicStats())
    for number, (node, _) in enumerate(services):
        load.add(f"vm:{number}", node, running=True)
    here = {node: [size for home, size in services if home == node] for node in NODES}
    cpu = [sum(size.maxcpu or has[node].maxcpu for size in here[node]) / has[node].maxcpu for node in NODES]
    mem = [sum(size.maxmem for size in here[node]) / has[node].maxmem for node in NODES]
    more = [((new.maxcpu or has[node].maxcpu) / has[node].maxcpu, new.maxmem / has[node].maxmem) for node in NODES]
    scores, wanted = load.scores("vm:new"), naive_scores(cpu, mem, more)
    if len({round(score, 6) for score in wanted}) > 1:
        assert [scores[node] for node in NODES] == pytest.approx(wanted, abs=1e-6)


@given(st.permutations(NODES), homes, sizes)
def test_equal_nodes_have_exactly_equal_scores(
    turned: list[str], services: list[tuple[str, Capacity]], new: Capacity
) -> None:
    """The order of nodes, services and earlier changes does not matter."""
    static = StaticStats({node: Capacity(24, 128 * GIB) for node in NODES}, {"vm:new": new})
    static.services.update({f"vm:{number}": size for number, (_, size) in enumerate(services)})
    one, other = (Load("static", NODES, static, DynamicStats()) for _ in range(2))
    renamed = dict(zip(NODES, turned, strict=True))
    for number, (node, _) in enumerate(services):
        one.add(f"vm:{number}", node, running=True)
        other.add(f"vm:{number}", NODES[0], running=True)
    for number, (node, _) in reversed(list(enumerate(services))):
        other.add(f"vm:{number}", NODES[0], running=True, times=-1)
        other.add(f"vm:{number}", renamed[node], running=True)
    assert {renamed[node]: score for node, score in one.scores("vm:new").items()} == other.scores("vm:new")


def test_rounding_errors_decide_nothing() -> None:
    """0.1 + 0.2 processors are 0.3 processors, though not as floats."""
    sizes = {
        "vm:1": Capacity(0.1, GIB),
        "vm:2": Capacity(0.2, GIB),
        "vm:3": Capacity(0.3, 2 * GIB),
        "vm:new": Capacity(1, GIB),
    }
    cluster = PlacementCase(["n1", "n2"], scheduler="static")
    cluster.static.services.update(sizes)
    cluster.records.update({"vm:1": record("n1"), "vm:2": record("n1"), "vm:3": record("n2")})
    assert set(cluster.placement().load.scores("vm:new").values()) == {0}
    cluster.static.services["vm:3"] = Capacity(0.3 + 1e-9, 2 * GIB)
    assert cluster.placement().load.scores("vm:new") == {"n1": -1, "n2": 0}


@given(st.lists(st.integers(0, 3 * FULL_LOAD), min_size=1, max_size=6), st.data())
def test_criteria_after_a_change_equal_those_of_changed_loads(loads: list[int], data: st.DataObject) -> None:
    more = [data.draw(st.integers(0, FULL_LOAD)) for _ in loads]

    compared = Loads(loads)
    for index, judged in enumerate(compared.criteria_after_adding(more)):
        then = [load + added * (number == index) for number, (load, added) in enumerate(zip(loads, more, strict=True))]
        assert judged == Loads(then).criteria_after_adding([0] * len(loads))[0]
    for source, target in pairwise(range(len(loads))):
        less = data.draw(st.integers(0, loads[source]))
        then = [
            load - less * (number == source) + more[target] * (number == target) for number, load in enumerate(loads)
        ]
        assert compared.criteria_after_move(source, less, target, more[target]) == Loads(then).criteria_after_move(
            source, 0, target, 0
        )


def test_equal_placements_score_zero() -> None:
    assert topsis_scores([(1.5, 1.5)] * 2, [(1.0, 1.0)] * 2) == [0.0, 0.0]
    assert topsis_scores([], []) == []


# ------------------------------------------------------------------------------------------- what counts for a load


def scores_of(cluster: PlacementCase, sid: str = "vm:new") -> list[float]:
    return [round(cluster.placement().load.scores(sid)[node], 3) for node in NODES]


def test_dynamic_scheduler_counts_running_services_by_measured_usage() -> None:
    dynamic = DynamicStats({node: Usage(4, 8 * GIB) for node in NODES})
    static = StaticStats(PlacementCase().static.nodes, {"vm:1": Capacity(8, 32 * GIB), "vm:new": Capacity(1, GIB)})
    cluster = PlacementCase(scheduler="dynamic", static=static, dynamic=dynamic)
    cluster.records["vm:1"] = running_record("n1")
    assert scores_of(cluster) == [0, 0, 0]
    for about_to_run in (record("n1"), record("n3", state="request_start_balance", to="n1")):
        cluster.records["vm:1"] = about_to_run
        assert scores_of(cluster) == [0, -1, -1]
    cluster.records["vm:1"] = record("n1", state="migrate", to="n2")
    assert scores_of(cluster) == [-1, 0, -1], "it runs on n1, and not yet on n2"


@pytest.mark.parametrize("scheduler", ["static", "dynamic"])
def test_nodes_without_figures_are_compared_by_number(scheduler: str) -> None:
    cluster = PlacementCase(scheduler=scheduler, records={"vm:1": record("n1")})
    assert cluster.placement().load.scheduler == scheduler
    del (cluster.static if scheduler == "static" else cluster.dynamic).nodes["n2"]
    assert cluster.placement().load.scheduler == "basic"
    assert scores_of(cluster) == [1, 0, 0]
    cluster.online.remove("n2")
    assert cluster.placement().load.scheduler == scheduler


def test_service_without_figures_counts_as_a_small_load() -> None:
    cluster = PlacementCase(scheduler="static", records={"vm:1": record("n1")})
    cluster.static.services["vm:new"] = Capacity(1, GIB)
    assert scores_of(cluster) == [0, -1, -1]
    cluster.records["vm:2"], cluster.static.services["vm:2"] = record("n2"), Capacity(1, GIB)
    on_n1, on_n2, on_n3 = scores_of(cluster)
    assert on_n3 < on_n1 < on_n2


# ------------------------------------------------------------------------------------------------- reference cases


def place_services(
    scheduler: str, nodes: dict[str, Capacity], services: dict[str, tuple[str, Capacity]]
) -> dict[str, str]:
    """Where services are started, one after the other; those whose home ends in ``!`` are about to stop there."""
    static = StaticStats(nodes, {sid: size for sid, (_, size) in services.items()})
    places = PlacementCase([*nodes], {}, {}, scheduler, static, DynamicStats(dict.fromkeys(nodes, Usage()))).placement()
    chosen = {}
    for sid, (home, _) in services.items():
        if home.endswith("!"):
            places.set_record(sid, record(home.strip("!"), state="request_stop"))
            continue
        chosen[sid] = choose_node("best", sid, record(home, state="request_start"), places)
        to = "" if chosen[sid] == home else chosen[sid]
        places.set_record(sid, ServiceRecord("request_start_balance" if to else "started", home, "2", to))
    return chosen


def test_services_start_on_the_same_nodes_as_in_proxmox() -> None:
    """These are the random cases 242 and 117. The second shows that weights apply before distances are squared."""
    nodes = size_nodes((16, 300), (32, 300), (16, 200), (16, 100))
    services = {
        "ct:105": ("n2!", Capacity(8, 8 * GB)),
        "vm:101": ("n2!", Capacity(1, 16 * GB)),
        "fa:530010": ("n3", Capacity(4, 8 * GB)),
        "vm:103": ("n1", Capacity(1, 8 * GB)),
    }
    assert place_services("static", nodes, services) == {"fa:530010": "n1", "vm:103": "n3"}
    nodes = size_nodes((16, 200), (16, 100), (24, 100))
    services = {"fa:201010": ("n3", Capacity(4, 4 * GIB)), "vm:101": ("n2", Capacity(4, 4 * GIB))}
    assert place_services("dynamic", nodes, services) == {"fa:201010": "n1", "vm:101": "n3"}
