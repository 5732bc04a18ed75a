"""Ground models: packed states, small codes, and every reachable state is kept."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given, settings

from model_check.language.expr import (
    BOOL,
    FALSE,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Timer,
    ite,
    postpone,
)
from model_check.language.ground import GroundModel, evaluate
from model_check.language.model import Context, Field, Model
from model_check.language.unroll import UnrolledModel
from tests.model_check.random_models import model_strategy, reachable_states

NODE = Domain("Node", 3, "m")
PHASE = Enum("Phase", tuple("abcdefgh"))


def reachable_raw_states(raw: UnrolledModel) -> set[tuple[int, ...]]:
    """Return all reachable states as numbered by their types: without value sets and codes."""

    def steps(state: tuple[int, ...]) -> Iterator[tuple[int, ...]]:
        for _, _, guard, updates in raw.instances:
            if evaluate(guard, state):
                new = list(state)
                for slot, expr in updates.items():
                    new[slot] = min(evaluate(expr, state), raw.places[slot][0].type.size - 1)
                yield tuple(new)

    known = ahead = {tuple(raw.initial)}
    while ahead:
        ahead = {after for state in ahead for after in steps(state)} - known
        known = known | ahead
    return known


@pytest.mark.thorough
@settings(max_examples=100)
@given(model_strategy())
def test_codes_leave_nothing_out(model: Model) -> None:
    ground = GroundModel(model)
    values = {
        tuple(slot.values[code] for slot, code in zip(ground.slots, state, strict=True))
        for state in reachable_states(ground)
    }
    assert values == reachable_raw_states(UnrolledModel(model))


@settings(max_examples=30)
@given(model_strategy())
def test_packing_loses_nothing(model: Model) -> None:
    ground = GroundModel(model)
    for state in reachable_states(ground):
        assert ground.unpack(ground.pack(state)) == state


def test_state_uses_as_few_words_as_possible(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("model_check.language.state_encoding.WORD_BITS", 8)
    model = Model("phases", [Field("phase", PHASE, (NODE,), chosen=True), Field("up", BOOL, chosen=True)])
    ground = GroundModel(model)
    assert [(slot.word, slot.shift) for slot in ground.slots] == [(0, 0), (0, 3), (1, 0), (1, 3)]
    state = ground.initial_state(phase="h", up=True)
    assert ground.pack(state) == (0b111111, 0b1111)
    assert ground.unpack(ground.pack(state)) == state


def walk(c: Context, n: Expr) -> None:
    c.when(c.phase[n] == "a")
    c.phase[n] = "c"


def test_codes_are_few() -> None:
    model = Model("walk", [Field("phase", PHASE, (NODE,)), Field("never", PHASE, (), "h")])
    model.add_action("walk", walk)
    model.add_action("never", lambda c: c.when(c.never == "g"))
    ground = GroundModel(model)
    assert [slot.bits for slot in ground.slots] == [1, 1, 1, 0]
    assert [instance.name for instance in ground.instances] == ["walk(n=0)", "walk(n=1)", "walk(n=2)"]
    assert ground.decode(ground.initial) == {"phase[0]": "a", "phase[1]": "a", "phase[2]": "a"}
    assert ground.encode_expr(model.state().never == "g") is FALSE


def test_initial_state_has_the_chosen_values() -> None:
    model = Model("chosen", [Field("who", Ref(NODE, none=True), chosen=True), Field("up", BOOL)])
    ground = GroundModel(model)
    assert ground.decode(ground.initial_state()) == {"who": None}
    assert ground.decode(ground.initial_state(who=2)) == {"who": 2}
    with pytest.raises(LangError, match="3 is not a value"):
        ground.initial_state(who=3)


def test_counters_and_timers_saturate() -> None:
    short = Duration("SHORT", 3)
    model = Model("ends", [Field("first", BOOL), Field("count", Count(2)), Field("timer", Timer(4))])

    def step(c: Context) -> None:
        c.timer = ite(c.first, postpone(c.timer, short), c.timer)
        c.first, c.count = True, c.count.next()

    model.add_action("step", step)
    ground = GroundModel(model)
    (last,) = [
        state for state in reachable_states(ground) if all(after == state for _, after in ground.successors(state))
    ]
    assert ground.decode(last) == {"first": True, "count": 2, "timer": 4}


def test_writing_one_place_twice_is_refused() -> None:
    model = Model("twice", [Field("up", BOOL, (NODE,))])

    def twice(c: Context, n: Expr, m: Expr) -> None:
        c.up[n], c.up[m] = True, False

    model.add_action("twice", twice)
    with pytest.raises(LangError, match=r"twice may write up\[0\] twice"):
        GroundModel(model)
