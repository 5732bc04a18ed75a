"""All engines agree with a few lines of plain Python, and counterexamples can be replayed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import pairwise
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings

from hacore.core.protocol.catalog import TABLES
from model_check.checks.safety import build_checked_model
from model_check.explore import c_engine, explore, numpy_engine, state_set
from model_check.explore.commutation import list_commuting_steps
from model_check.explore.result import Exploration, Progress
from model_check.language.expr import BOOL, Count, Domain, Expr
from model_check.language.ground import GroundModel, State, evaluate
from model_check.language.model import Context, Field, Model
from model_check.models.configs import one_node_config
from tests.model_check.random_models import model_strategy
from tests.support.processes import python_words, run_captured


@pytest.fixture(scope="module", autouse=True)
def _own_cache(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(params=["c", "numpy"])
def engine(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param == "numpy":
        monkeypatch.setenv("CC", "no-such-compiler")
    return str(request.param)


# ------------------------------------------------------------------------------------------------- against plain Python


def explore_naively(ground: GroundModel, sometimes: list[Expr], deadlock: bool) -> dict[str, object]:
    """Explore state by state, with the ground model's own successors."""
    levels: list[set[State]] = []
    fired: Counter[int] = Counter()
    level, known, stuck, violated = {ground.initial}, set[State](), set[State](), None
    while level:
        levels.append(level)
        known |= level
        violated = min(
            (
                (number, ground.pack(state))
                for state in level
                for number, truth in enumerate(ground.invariants.values())
                if not evaluate(truth, state)
            ),
            default=None,
        )
        if violated or (stuck and deadlock):
            break
        steps = [(state, list(ground.successors(state))) for state in level]
        stuck = {ground.pack(state) for state, after in steps if not after}
        fired.update(instance.number for _, after in steps for instance, _ in after)
        level = {state for _, after in steps for _, state in after} - known
    return {
        "levels": [{ground.pack(state) for state in level} for level in levels],
        "fired": [fired[instance.number] for instance in ground.instances],
        "violated": violated and (list(ground.invariants)[violated[0]], violated[1]),
        "deadlocked": min(stuck) if stuck and deadlock else None,
        "seen": [any(evaluate(truth, state) for state in known) for truth in sometimes],
        "complete": not (violated or (stuck and deadlock)),
    }


def summarize(exploration: Exploration) -> dict[str, object]:
    levels = [set(map(tuple, level.tolist())) for level in exploration.levels]
    assert exploration.distinct == sum(map(len, levels))
    return {"levels": levels} | {
        name: getattr(exploration, name) for name in ("fired", "violated", "deadlocked", "seen", "complete")
    }


def check(model: Model, compiler: str, word: int, deadlock: bool) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("model_check.language.state_encoding.WORD_BITS", word)
        patch.setenv("CC", compiler)
        ground = GroundModel(model)
        sometimes = [~truth for truth in ground.invariants.values()]
        exploration = explore(ground, deadlock=deadlock, sometimes=sometimes)
    assert summarize(exploration) == explore_naively(ground, sometimes, deadlock)
    if exploration.violated:
        steps = exploration.shortest_run(exploration.violated[1])
        assert len(steps) == exploration.depth - 1


@pytest.mark.thorough
@pytest.mark.parametrize("word", [3, 64])
@pytest.mark.parametrize("deadlock", [False, True])
@settings(max_examples=40)
@given(model=model_strategy())
def test_numpy_agrees_with_plain_python(model: Model, word: int, deadlock: bool) -> None:
    check(model, "", word, deadlock)


@pytest.mark.thorough
@pytest.mark.parametrize(("word", "deadlock"), [(3, True), (64, False)])
@settings(max_examples=40, suppress_health_check=[HealthCheck.too_slow])
@given(model=model_strategy())
def test_c_agrees_with_plain_python(model: Model, word: int, deadlock: bool) -> None:
    check(model, "cc", word, deadlock)


@pytest.mark.search
@pytest.mark.parametrize("word", [3, 64])
@settings(max_examples=500, suppress_health_check=[HealthCheck.too_slow])
@given(model=model_strategy())
def test_c_agrees_with_plain_python_at_length(model: Model, word: int) -> None:
    check(model, "cc", word, deadlock=False)


# ------------------------------------------------------------------------------------------------------------- counters


def build_counters(nodes: int = 5) -> GroundModel:
    """Each node counts from 0 to 9 on its own. So there are 10**nodes states, and the last one has no successor."""
    model = Model("counters", [Field("count", Count(9), (Domain("Node", nodes),))])

    @model.action
    def grow(c: Context, n: Expr) -> None:
        c.when(c.count[n] < 9)
        c.count[n] = c.count[n].next()

    c = model.state()
    model.invariants = {"small": c.some(lambda n: c.count[n] < 2), "bounded": c.count[0] < c.count[0].next()}
    return GroundModel(model)


COUNTERS = build_counters()
explore_counters = partial(explore, COUNTERS, invariants=["bounded"])


@pytest.mark.thorough
@pytest.mark.parametrize(("nodes", "threads"), [(5, 1), (5, 3), pytest.param(6, 2, marks=pytest.mark.search)])
def test_numbers_of_states_and_steps(engine: str, nodes: int, threads: int) -> None:
    ground, fired = build_counters(nodes), 9 * 10 ** (nodes - 1)
    found = explore(ground, threads=threads, sometimes=[~it for it in ground.invariants.values()], invariants=())
    assert (found.engine.name, found.counts) == (engine, (10**nodes, 1 + nodes * fired, 1 + 9 * nodes))
    assert (found.complete, found.violated, found.seen, found.fired) == (True, None, [True, False], [fired] * nodes)


@pytest.mark.usefixtures("engine")
class TestEachEngine:
    def test_counterexample_is_the_least_of_the_shortest_runs(self) -> None:
        found = explore(COUNTERS)
        last = (2,) * 5
        assert (found.violated, found.complete, found.depth) == (("small", COUNTERS.pack(last)), False, 11)
        steps = found.shortest_run(COUNTERS.pack(last))
        assert [step.instance.binding["n"] for step in steps] == [0, 0, 1, 1, 2, 2, 3, 3, 4, 4]
        assert [*(step.before for step in steps), last] == [COUNTERS.initial, *(step.after for step in steps)]
        assert all((step.instance, step.after) in COUNTERS.successors(step.before) for step in steps)

    def test_limit_stops_the_search_after_a_level(self) -> None:
        found = explore_counters(limit=7)
        assert (found.distinct, found.depth, found.complete) == (1 + 5 + 15, 3, False)

    def test_search_begins_at_the_given_states(self) -> None:
        starts = [COUNTERS.pack((9, 9, 9, *rest)) for rest in ((9, 7), (9, 7), (8, 9))]
        assert explore_counters(start=starts).counts == (4, 5, 2)

    def test_deadlock_is_found_on_request(self) -> None:
        found, last = explore_counters(deadlock=True), COUNTERS.pack((9,) * 5)
        assert (found.deadlocked, found.complete, len(found.shortest_run(last))) == (last, False, 45)

    def test_model_without_steps_can_be_explored(self) -> None:
        assert explore(GroundModel(Model("still", [Field("up", BOOL)]))).counts == (1, 1, 1)

    @pytest.fixture
    def frequent_reports(self, monkeypatch: pytest.MonkeyPatch) -> None:
        for module in (c_engine, numpy_engine):
            monkeypatch.setattr(module, "PROGRESS_INTERVAL_S", 0.0001)

    @pytest.mark.thorough
    @pytest.mark.usefixtures("frequent_reports")
    def test_progress_is_reported(self) -> None:
        reports: list[Progress] = []
        found = explore_counters(progress=reports.append)
        assert reports
        assert all(before.states <= after.states for before, after in pairwise(reports))
        assert all(0 <= each.queue <= each.states <= found.distinct for each in reports)
        assert all(each.depth <= found.depth for each in reports)

    @pytest.mark.usefixtures("frequent_reports")
    def test_interrupt_stops_the_search(self) -> None:
        with pytest.raises(KeyboardInterrupt):
            explore_counters(progress=Mock(side_effect=KeyboardInterrupt))


def test_unknown_invariant_is_refused() -> None:
    with pytest.raises(KeyError, match="no invariant nonsense"):
        explore(COUNTERS, invariants=["nonsense"])


# ------------------------------------------------------------------------------------------------------------- engines


def test_hash_collisions_are_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_set, "hash_states", lambda states: states[:, 0] & 1)
    for known, new in (([[0], [2]], [[1]]), ([[0]], [[2]])):
        with pytest.raises(RuntimeError, match="the same hash"):
            state_set.StateSet(np.array(known)).find(np.array(new))


def test_compiler_errors_are_reported() -> None:
    with pytest.raises(c_engine.CompilerError, match="error"):
        c_engine.compile_library("this is not C")


def test_library_is_compiled_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    text = "int answer(void) { return 42; }"
    with ThreadPoolExecutor(4) as pool:
        (made,) = set(pool.map(c_engine.compile_library, [text] * 4))
    monkeypatch.setattr("subprocess.run", None)
    assert c_engine.compile_library(text) == made
    assert [path.name for path in (tmp_path / "hacore").iterdir()] == [made.name]


def test_library_is_recompiled_without_a_writable_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "file"))
    assert c_engine.compile_library("int answer(void) { return 43; }").exists()


def test_lack_of_memory_is_reported() -> None:
    script = """
import resource
from model_check.language.expr import BOOL
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import Field, Model
resource.setrlimit(resource.RLIMIT_AS, (2 << 30, 2 << 30))
try:
    explore(GroundModel(Model("still", [Field("up", BOOL)])))
except MemoryError as error:
    print(error)
"""
    done = run_captured(python_words(script), check=True)
    assert done.stdout.startswith("no memory for more than 0 states")


def test_next_word_does_not_undo_a_change_of_the_highest_bit_in_the_hash() -> None:
    states = np.array([[0, 0], [1 << 63, 1 << 63 | 1 << 31]], np.uint64)
    assert len(state_set.StateSet(states).states) == 2


def test_steps_commute_unless_one_changes_what_the_other_uses() -> None:
    model = Model("copies", [Field(name, BOOL) for name in "abc"])
    model.add_action("set a", lambda c: c.write("a", (), True))
    model.add_action("set b", lambda c: c.write("b", (), True))
    model.add_action("copy a to c", lambda c: c.write("c", (), c.a))
    model.add_action("clear b", lambda c: c.write("b", (), False))
    model.add_action("wait for c", lambda c: c.when(c.c))
    assert list_commuting_steps(GroundModel(model)) == [0b11010, 0b10100, 0b01000, 0b10000, 0]


@pytest.mark.thorough
def test_engines_agree_on_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the engine in C leaves out steps that commute, and most steps of two daemons do."""
    ground = GroundModel(build_checked_model(one_node_config("small", "", "suspect time_passes"), TABLES))
    in_c = explore(ground, deadlock=True)
    monkeypatch.setenv("CC", "no-such-compiler")
    assert summarize(in_c) == summarize(explore(ground, deadlock=True))
    assert (in_c.engine.name, in_c.complete) == ("c", True)
