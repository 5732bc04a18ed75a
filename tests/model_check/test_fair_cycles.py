"""Liveness under fairness: results on small readable graphs, and on random ones compared with brute force."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, combinations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from model_check.explore import RunStep
from model_check.explore.fair_cycles import Fairness, Lasso, find_lasso
from model_check.language.ground import GroundModel
from model_check.language.model import Context, Enum, Field, Model
from model_check.language.state_encoding import Instance

Edge = tuple[str, str, str]
"""Source, label, target."""


def graph(*edges: Edge, begin: str = "0") -> GroundModel:
    """Make a model whose states are single letters, and whose instances are edges, each an action named after its
    label."""
    places = Enum("Place", tuple(sorted({begin, *(place for a, _, b in edges for place in (a, b))})))
    model = Model("graph", [Field("at", places, (), begin)])
    for source, label, target in edges:

        def move(c: Context, source: str = source, target: str = target) -> None:
            c.when(c.at == source)
            c.at = target

        model.add_action(label, move, {})
    return GroundModel(model)


def weak(label: str) -> Fairness:
    return Fairness(label, with_label(label))


def strong(label: str) -> Fairness:
    return Fairness(label, with_label(label), strong=True)


def with_label(label: str):  # type: ignore[no-untyped-def]
    def selected(instance: Instance) -> bool:
        return instance.action.name == label

    return selected


def find_counterexample(ground: GroundModel, given: str, goal: str, *fairness: Fairness) -> Lasso | None:
    c = ground.model.state()
    return find_lasso(
        ground,
        ground.encode_expr(c.at.isin(*given)),
        ground.encode_expr(c.at.isin(*goal)),
        fairness,
        engine="numpy",
    )


def visited_places(steps: list[RunStep]) -> str:
    """Return the states that a run visits."""
    return "".join(str(step.changes["at"][1]) for step in steps)


# ---------------------------------------------------------------------------------------------------- readable graphs


def test_without_fairness_nothing_has_to_happen() -> None:
    ground = graph(("0", "go", "1"))
    lasso = find_counterexample(ground, "0", "1")
    assert lasso is not None
    assert (lasso.prefix, lasso.given_step, lasso.state, lasso.cycle) == ([], 0, ground.initial, [])
    assert str(lasso) == "then nothing happens any more"
    assert find_counterexample(ground, "0", "1", weak("go")) is None


def test_run_may_end_in_a_deadlock() -> None:
    lasso = find_counterexample(graph(("0", "go", "1"), ("0", "astray", "2")), "0", "1", weak("go"), weak("astray"))
    assert lasso is not None
    assert (visited_places(lasso.prefix), lasso.given_step, lasso.cycle) == ("2", 0, [])


def test_repeatedly_enabled_action_must_happen_only_with_strong_fairness() -> None:
    ground = graph(("0", "turn", "1"), ("1", "turn", "0"), ("0", "leave", "2"))
    assert visited_places(require(find_counterexample(ground, "0", "2", weak("leave"), weak("turn"))).cycle) == "10"
    assert find_counterexample(ground, "0", "2", strong("leave"), weak("turn")) is None


def test_continuously_enabled_action_must_happen_with_weak_fairness() -> None:
    ground = graph(("0", "turn", "1"), ("1", "turn", "0"), ("0", "leave", "2"), ("1", "leave", "2"))
    assert visited_places(require(find_counterexample(ground, "0", "2", weak("turn"))).cycle) == "10"
    assert find_counterexample(ground, "0", "2", weak("leave")) is None


def test_cycle_is_fair_to_every_group() -> None:
    ring = [(str(at), "turn", str((at + 1) % 6)) for at in range(6)]
    ground = graph(*ring, ("2", "left", "0"), ("4", "right", "0"), ("0", "out", "9"))
    lasso = require(find_counterexample(ground, "0", "9", *map(strong, ("left", "right", "turn"))))
    names = [step.instance.action.name for step in lasso.cycle]
    assert {"left", "right", "turn"} <= set(names)
    assert visited_places(lasso.cycle).endswith("0")


def test_strong_fairness_excludes_states_repeatedly() -> None:
    """Fairness excludes staying in 0 and 1; then the action enabled only in 1 excludes staying in 1 and 2."""
    ground = graph(("0", "turn", "1"), ("1", "turn", "0"), ("1", "spin", "2"), ("2", "spin", "1"), ("0", "out", "9"))
    fair = [strong("out"), weak("turn")]
    lasso = require(find_counterexample(ground, "0", "9", *fair))
    assert (visited_places(lasso.prefix), visited_places(lasso.cycle)) == ("1", "21")
    assert require(find_counterexample(ground, "0", "9", strong("out"), strong("turn"))).cycle == []
    assert find_counterexample(ground, "0", "9", strong("out"), strong("turn"), weak("spin")) is None


def test_self_loops_are_ignored() -> None:
    ground = graph(("0", "stay", "0"), ("0", "go", "1"))
    assert require(find_counterexample(ground, "0", "1", strong("stay"))).cycle == []


def test_property_holds_if_its_precondition_never_does() -> None:
    ground = graph(("0", "go", "1"), ("1", "go", "2"))
    assert find_counterexample(ground, "2", "2") is None
    assert find_counterexample(ground, "", "1") is None
    assert find_counterexample(ground, "0", "012") is None


def test_prefix_is_a_shortest_one() -> None:
    ground = graph(("0", "a", "1"), ("1", "a", "2"), ("2", "a", "3"), ("0", "b", "3"), ("3", "c", "4"), ("4", "d", "3"))
    lasso = require(find_counterexample(ground, "3", "", weak("c"), weak("d"), weak("a"), weak("b")))
    assert (visited_places(lasso.prefix), lasso.given_step, visited_places(lasso.cycle)) == ("3", 1, "43")
    assert str(lasso).splitlines() == [
        "  1 b  at: 0 -> 3",
        "then for ever:",
        "  2 c  at: 3 -> 4",
        "  3 d  at: 4 -> 3",
    ]


def require(lasso: Lasso | None) -> Lasso:
    assert lasso is not None
    return lasso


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
    ground = graph(*drawn, *((place, "never", place) for place in PLACES))
    assumptions = [Fairness(label, with_label(label), is_strong) for label, is_strong in fairness]
    lasso = find_counterexample(ground, "".join(given), "".join(goal), *assumptions)
    moves = {(a, by, b) for a, by, b in drawn if a != b}
    least = nearest_fair_run(moves, "".join(goal), "".join(given), fairness)
    assert (lasso is None) == (least is None)
    if lasso is not None:
        assert len(lasso.prefix) == least
        check_lasso(ground, lasso, given, goal)
        taken = set(edges_of(lasso.cycle))
        states = {place(ground, lasso.state), *(target for _, _, target in taken)}
        assert is_fair(states, taken, moves, fairness)


def place(ground: GroundModel, state: tuple[int, ...]) -> str:
    return str(ground.slots[0].decode(state[0]))


def edges_of(steps: list[RunStep]) -> Iterator[Edge]:
    for step in steps:
        old, new = step.changes["at"]
        yield str(old), step.instance.action.name, str(new)


def check_lasso(ground: GroundModel, lasso: Lasso, given: set[str], goal: set[str]) -> None:
    states = [ground.initial]
    for number, step in enumerate((*lasso.prefix, *lasso.cycle), 1):
        assert (step.number, step.before) == (number, states[-1])
        assert (step.instance, step.after) in list(ground.successors(states[-1]))
        states.append(step.after)
    at = [place(ground, state) for state in states]
    assert states[len(lasso.prefix)] == states[-1] == lasso.state
    assert at[lasso.given_step] in given
    assert not goal & set(at[lasso.given_step :])
