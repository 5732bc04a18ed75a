"""Liveness under fairness: results on small readable graphs, and on random ones compared with brute force."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain, combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model_check.explore import explore
from model_check.explore.fair_cycles import Fairness, Lasso, find_lasso
from model_check.language.expr import Enum
from model_check.language.ground import GroundModel
from model_check.language.model import Context, Field, Model

Edge = tuple[str, str, str]
"""Source, label, target."""


@pytest.fixture(autouse=True)
def _without_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CC", "")


def graph(*edges: str) -> GroundModel:
    """Make a model whose states are digits, beginning at 0. Each edge, "SOURCE LABEL TARGET", is an action."""
    model = Model("graph", [Field("at", Enum("Place", tuple("0123456789")))])

    def move(source: str, target: str, c: Context) -> None:
        c.when(c.at == source)
        c.at = target

    for source, label, target in map(str.split, edges):
        model.add_action(label, partial(move, source, target))
    return GroundModel(model)


def weak(label: str, strong: bool = False) -> Fairness:
    return Fairness(lambda instance: instance.action.name == label, strong)


strong = partial(weak, strong=True)


def find_counterexample(ground: GroundModel, given: str, goal: str, *fairness: Fairness) -> Lasso | None:
    at = ground.model.state().at
    return find_lasso(
        explore(ground), ground.encode_expr(at.isin(*given)), ground.encode_expr(at.isin(*goal)), fairness
    )


def find_places(ground: GroundModel, given: str, goal: str, *fairness: Fairness) -> list[str] | None:
    """Return the states that the prefix and the cycle of a counterexample visit."""
    lasso = find_counterexample(ground, given, goal, *fairness)
    return lasso and ["".join(place(ground, step.after) for step in steps) for steps in lasso]


# ---------------------------------------------------------------------------------------------------- readable graphs


def test_without_fairness_nothing_has_to_happen() -> None:
    ground = graph("0 go 1")
    assert find_places(ground, "0", "1") == ["", ""]
    assert find_places(ground, "0", "1", weak("go")) is None


def test_run_may_end_in_a_deadlock() -> None:
    assert find_places(graph("0 go 1", "0 astray 2"), "0", "1", weak("go"), weak("astray")) == ["2", ""]


def test_repeatedly_enabled_action_must_happen_only_with_strong_fairness() -> None:
    ground = graph("0 turn 1", "1 turn 0", "0 leave 2")
    assert find_places(ground, "0", "2", weak("leave"), weak("turn")) == ["", "10"]
    assert find_places(ground, "0", "2", strong("leave"), weak("turn")) is None


def test_continuously_enabled_action_must_happen_with_weak_fairness() -> None:
    ground = graph("0 turn 1", "1 turn 0", "0 leave 2", "1 leave 2")
    assert find_places(ground, "0", "2", weak("turn")) == ["", "10"]
    assert find_places(ground, "0", "2", weak("leave")) is None


def test_cycle_is_fair_to_every_group() -> None:
    ground = graph(*(f"{at} turn {(at + 1) % 6}" for at in range(6)), "2 left 0", "4 right 0", "0 out 9")
    lasso = find_counterexample(ground, "0", "9", *map(strong, ("left", "right", "turn")))
    assert lasso
    assert {"left", "right", "turn"} <= {step.instance.name for step in lasso.cycle}
    assert lasso.cycle[-1].after == ground.initial


def test_strong_fairness_excludes_states_repeatedly() -> None:
    """Fairness excludes staying in 0 and 1; then the action enabled only in 1 excludes staying in 1 and 2."""
    ground = graph("0 turn 1", "1 turn 0", "1 spin 2", "2 spin 1", "0 out 9")
    assert find_places(ground, "0", "9", strong("out"), weak("turn")) == ["1", "21"]
    assert find_places(ground, "0", "9", strong("out"), strong("turn")) == ["12", ""]
    assert find_places(ground, "0", "9", strong("out"), strong("turn"), weak("spin")) is None


def test_self_loops_are_ignored() -> None:
    assert find_places(graph("0 stay 0", "0 go 1"), "0", "1", strong("stay")) == ["", ""]


@pytest.mark.parametrize(("given", "goal"), [("2", "2"), ("", "1"), ("0", "012")])
def test_property_holds_if_its_precondition_never_does(given: str, goal: str) -> None:
    assert find_places(graph("0 go 1", "1 go 2"), given, goal) is None


def test_prefix_is_a_shortest_one() -> None:
    ground = graph("0 a 1", "1 a 2", "2 a 3", "0 b 3", "3 c 4", "4 d 3")
    assert find_places(ground, "3", "", *map(weak, "cdab")) == ["3", "43"]


# ----------------------------------------------------------------------------------------------------- random graphs

PLACES = "01234"
LABELS = "abc"


def edges() -> st.SearchStrategy[list[Edge]]:
    edge = st.tuples(st.sampled_from(PLACES), st.sampled_from(LABELS), st.sampled_from(PLACES))
    return st.lists(edge, min_size=1, max_size=10, unique=True)


def fairnesses() -> st.SearchStrategy[list[tuple[str, bool]]]:
    return st.lists(st.tuples(st.sampled_from(LABELS), st.booleans()), max_size=3, unique=True)


def is_fair(states: set[str], taken: set[Edge], moves: set[Edge], fairness: Iterable[tuple[str, bool]]) -> bool:
    """Return whether a fair run may visit exactly these states and edges infinitely often."""
    for label, is_strong in fairness:
        able = {source for source, by, _ in moves if by == label} & states
        if any(by == label for _, by, _ in taken):
            continue
        if able if is_strong else able == states:
            return False
    return True


def is_connected(states: set[str], within: set[Edge]) -> bool:
    return all(reachable({state}, within) >= states for state in states)


def reachable(states: set[str], moves: set[Edge]) -> set[str]:
    while more := {target for source, _, target in moves if source in states} - states:
        states = states | more
    return states


def nearest_fair_run(moves: set[Edge], goal: str, given: str, fairness: list[tuple[str, bool]]) -> int | None:
    """Return the least number of steps to a fair cycle that avoids the goal from the precondition on."""
    free = {(a, by, b) for a, by, b in moves if a not in goal and b not in goal}
    places = [place for place in PLACES if place not in goal]
    homes = set[str]()
    for some in map(set, chain.from_iterable(combinations(places, size) for size in range(1, len(places) + 1))):
        within = {(a, by, b) for a, by, b in free if a in some and b in some}
        if is_connected(some, within) and is_fair(some, within, moves, fairness):
            homes |= some
    before, since, steps = {"0"}, set[str](), 0
    known: set[tuple[frozenset[str], frozenset[str]]] = set()
    while True:
        since |= {place for place in before if place in given and place not in goal}
        if since & homes:
            return steps
        if (frozenset(before), frozenset(since)) in known:
            return None
        known.add((frozenset(before), frozenset(since)))
        before = {b for a, _, b in moves if a in before}
        since = {b for a, _, b in free if a in since}
        steps += 1


@pytest.mark.thorough
@settings(max_examples=400)
@given(edges(), fairnesses(), st.sets(st.sampled_from(PLACES)), st.sets(st.sampled_from(PLACES)))
def test_result_agrees_with_brute_force(
    drawn: list[Edge], fairness: list[tuple[str, bool]], given: set[str], goal: set[str]
) -> None:
    ground = graph(*map(" ".join, drawn))
    assumptions = [weak(label, is_strong) for label, is_strong in fairness]
    lasso = find_counterexample(ground, "".join(given), "".join(goal), *assumptions)
    moves = {(a, by, b) for a, by, b in drawn if a != b}
    least = nearest_fair_run(moves, "".join(goal), "".join(given), fairness)
    assert (lasso is None) == (least is None)
    if lasso is not None:
        assert len(lasso.prefix) == least
        entry = check_lasso(ground, lasso, given, goal)
        taken = {(place(ground, old), instance.name, place(ground, new)) for instance, old, new in lasso.cycle}
        states = {entry, *(target for _, _, target in taken)}
        assert is_fair(states, taken, moves, fairness)


def place(ground: GroundModel, state: tuple[int, ...]) -> str:
    return str(ground.slots[0].decode(state[0]))


def check_lasso(ground: GroundModel, lasso: Lasso, given: set[str], goal: set[str]) -> str:
    """Return the state in which the cycle begins."""
    states = [ground.initial]
    for step in (*lasso.prefix, *lasso.cycle):
        assert step.before == states[-1]
        assert (step.instance, step.after) in ground.successors(step.before)
        states.append(step.after)
    at, entry = [place(ground, state) for state in states], len(lasso.prefix)
    assert at[entry] == at[-1]
    assert any(at[step] in given and goal.isdisjoint(at[step:]) for step in range(entry + 1))
    return at[entry]
