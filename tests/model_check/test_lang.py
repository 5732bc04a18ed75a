"""Every operator of the language has its documented meaning; misuse raises an error that suggests what to write."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from model_check.language.expr import (
    ADVICE,
    BOOL,
    FALSE,
    TIMER_OFF,
    TRUE,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Timer,
    all_of,
    any_of,
    every,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    now_plus,
    number_of,
    outlasts,
    postpone,
    some,
)
from model_check.language.ground import GroundModel, evaluate
from model_check.language.model import Context, Field, Model

NODE = Domain("Node", 3, "m")
PHASE = Enum("Phase", ("off", "on", "lost"))
SHORT, LONG = Duration("SHORT", 1), Duration("LONG", 3)

FIELDS = (
    Field("up", BOOL, (NODE,)),
    Field("idle", BOOL),
    Field("phase", PHASE),
    Field("other", PHASE),
    Field("who", Ref(NODE, none=True)),
    Field("at", Ref(NODE)),
    Field("count", Count(3)),
    Field("most", Count(3)),
    Field("timer", Timer(4)),
    Field("lease", Timer(4)),
)
CHOSEN = Model("chosen", [replace(field, chosen=True) for field in FIELDS])
GROUND = GroundModel(CHOSEN)
C = CHOSEN.state()


def state_of(ground: GroundModel, **values: Any) -> tuple[int, ...]:
    """Make a state; for a field over a domain, give the elements for which it is true."""
    state = list(ground.initial_state(**{name: value for name, value in values.items() if not isinstance(value, set)}))
    for slot in ground.slots:
        if isinstance(given := values.get(slot.field.name), set):
            state[slot.number] = int(slot.index[0] in given)
    return tuple(state)


IDLE, IDLE_AND_UP = {"idle": True}, {"idle": True, "up": {0}}
TRUTHS: list[tuple[Expr, list[dict[str, Any]], list[dict[str, Any]]]] = [
    (C.idle, [IDLE], [{"idle": False}]),
    (~C.idle, [{"idle": False}], [IDLE]),
    (C.up[1], [{"up": {1}}], [{"up": {0, 2}}]),
    (C.up[C.at], [{"up": {2}, "at": 2}], [{"up": {0, 1}, "at": 2}]),
    (C.idle & C.up[0], [IDLE_AND_UP], [IDLE, {"up": {0}}]),
    (C.idle | C.up[0], [IDLE, {"up": {0}}], [{}]),
    (C.idle == C.up[0], [{}, IDLE_AND_UP], [IDLE]),
    (C.idle != True, [{}], [IDLE]),  # noqa: E712
    (C.phase == "on", [{"phase": "on"}], [{"phase": "off"}]),
    (C.phase != "on", [{"phase": "lost"}], [{"phase": "on"}]),
    (C.phase == C.other, [{"phase": "on", "other": "on"}], [{"phase": "on"}]),
    (C.phase.isin("on", "lost"), [{"phase": "on"}, {"phase": "lost"}], [{"phase": "off"}]),
    (C.who == None, [{"who": None}], [{"who": 0}]),  # noqa: E711
    (C.who == 2, [{"who": 2}], [{"who": None}]),
    (C.who == C.at, [{"who": 1, "at": 1}], [{"at": 1}, {"who": 2, "at": 1}]),
    (some(NODE, lambda n: C.up[n]), [{"up": {2}}], [{}]),
    (every(NODE, lambda n: C.up[n]), [{"up": {0, 1, 2}}], [{"up": {0, 2}}]),
    (some(NODE, lambda n: every(NODE, lambda m: (m == n) | C.up[m])), [{"up": {0, 2}}], [{"up": {1}}]),
    (implies(C.idle, C.up[0]), [{}, IDLE_AND_UP], [IDLE]),
    (all_of((C.idle, C.up[0], C.up[1])), [{"idle": True, "up": {0, 1}}], [{"up": {0, 1}}]),
    (any_of((C.idle, C.up[0], C.up[1])), [{"up": {1}}], [{"up": {2}}]),
    (ite(C.idle, C.up[0], C.up[1]), [IDLE_AND_UP, {"up": {1}}], [{"up": {0}}]),
    (ite(C.idle, C.phase, "lost") == "lost", [{}, {"idle": True, "phase": "lost"}], [IDLE]),
    (ite(C.idle, C.who, C.at) == 1, [{"at": 1}, {"idle": True, "who": 1}], [{"idle": True, "at": 1}]),
    (ite(C.idle, C.count, 2) == C.most, [{"most": 2}, IDLE], [{}, {"idle": True, "most": 2}]),
    (C.count < C.most, [{"count": 1, "most": 2}], [{"count": 2, "most": 2}]),
    (C.count > C.most, [{"count": 2, "most": 1}], [{"count": 2, "most": 2}]),
    (C.count < 2, [{"count": 1}], [{"count": 2}]),
    (C.count == 3, [{"count": 3}], [{"count": 2}]),
    (C.count.next() == C.most, [{"count": 1, "most": 2}], [{"count": 2, "most": 2}]),
    (is_ahead(C.timer), [{"timer": 1}], [{"timer": 0}]),
    (is_ahead(C.timer, LONG), [{"timer": 4}], [{"timer": 3}]),
    (has_passed(C.timer), [{"timer": 0}], [{"timer": 1}]),
    (outlasts(C.timer), [{"timer": 2}], [{"timer": 1}]),
    (is_no_later(C.timer, C.lease), [{"timer": 2, "lease": 2}], [{"timer": 3, "lease": 2}]),
    (is_no_later(postpone(C.timer, SHORT), C.lease), [{"timer": 2, "lease": 3}], [{"timer": 2, "lease": 2}]),
    (is_no_later(now_plus(LONG), C.lease), [{"lease": 3}], [{"lease": 2}]),
    (C.timer == TIMER_OFF, [{"timer": 0}], [{"timer": 2}]),
]


@pytest.mark.parametrize("number", range(len(TRUTHS)))
def test_meaning_of_operators(number: int) -> None:
    declared, where, where_not = TRUTHS[number]
    truth = GROUND.encode_expr(declared)
    assert all(evaluate(truth, state_of(GROUND, **values)) for values in where)
    assert not any(evaluate(truth, state_of(GROUND, **values)) for values in where_not)


def test_constants_fold() -> None:
    assert (C.idle & TRUE) is C.idle
    assert (C.idle & FALSE) is FALSE
    assert (C.idle | TRUE) is TRUE
    assert (C.idle | FALSE) is C.idle
    assert ~~C.idle is C.idle
    assert (C.idle == C.idle) is TRUE
    assert ite(TRUE, C.phase, "on") is C.phase
    assert (C.phase == "on") is (C.phase == "on")


# --------------------------------------------------------------------------------------------------------------- steps


def fired_changes(body: Callable[..., None], *, ticks: bool = False, **initial: Any) -> Any:
    """Return the changes of each instance of an action that may fire in a state with these values."""
    model = Model("steps", [replace(field, initial=initial.get(field.name)) for field in FIELDS])
    model.add_action("step", body, passes_time=ticks)
    ground = GroundModel(model)
    return [
        {
            slot.name: slot.decode(after[slot.number])
            for slot in ground.slots
            if after[slot.number] != ground.initial[slot.number]
        }
        for _, after in ground.successors(ground.initial)
    ]


def test_guard_restricts_an_action() -> None:
    def step(c: Context, n: Expr) -> None:
        c.when(c.idle, n != 1)
        c.when(c.phase == "off")
        c.up[n] = True

    assert fired_changes(step, idle=True) == [{"up[0]": True}, {"up[2]": True}]
    assert fired_changes(step, idle=False) == []
    assert fired_changes(step, idle=True, phase="on") == []


def test_reads_see_the_state_before() -> None:
    def swap(c: Context) -> None:
        c.phase, c.other = c.other, c.phase
        c.idle = c.phase == "on"

    assert fired_changes(swap, phase="on", other="lost") == [{"phase": "lost", "other": "on", "idle": True}]


def test_write_through_a_reference() -> None:
    def step(c: Context) -> None:
        c.up[c.at] = True
        c.at = 1
        c.who = c.at

    assert fired_changes(step, at=2) == [{"up[2]": True, "at": 1, "who": 2}]


def test_write_through_none_has_no_effect() -> None:
    def step(c: Context) -> None:
        c.up[c.who] = True

    assert fired_changes(step) == [{}]
    assert fired_changes(step, who=1) == [{"up[1]": True}]


def test_slice_writes_all_elements() -> None:
    def step(c: Context) -> None:
        c.up[:] = lambda n: n != c.at

    assert fired_changes(step, at=1) == [{"up[0]": True, "up[2]": True}]

    def all_at_once(c: Context) -> None:
        c.up[:] = True

    assert fired_changes(all_at_once) == [{"up[0]": True, "up[1]": True, "up[2]": True}]


def test_conditional_value_is_written() -> None:
    def step(c: Context) -> None:
        c.phase = ite(c.idle, "on", c.other)
        c.who = ite(c.idle, None, c.at)

    assert fired_changes(step, idle=True, who=2) == [{"phase": "on", "who": None}]
    assert fired_changes(step, other="lost", at=1) == [{"phase": "lost", "who": 1}]


def test_counters_grow() -> None:
    def step(c: Context) -> None:
        c.count = c.count.next()
        c.most = c.count

    assert fired_changes(step, count=1) == [{"count": 2, "most": 1}]
    assert fired_changes(step, count=3) == [{"most": 3}]


def test_timers_count_down() -> None:
    def put(c: Context) -> None:
        c.timer, c.lease = now_plus(LONG), ite(outlasts(c.timer), c.timer, postpone(c.timer, SHORT))

    assert fired_changes(put, timer=1) == [{"timer": 3, "lease": 2}]
    assert fired_changes(put, timer=2) == [{"timer": 3, "lease": 2}]

    def off(c: Context) -> None:
        c.timer, c.lease = TIMER_OFF, c.timer

    assert fired_changes(off, timer=2) == [{"timer": 0, "lease": 2}]

    def pass_time(c: Context) -> None:
        c.idle = outlasts(c.timer)

    assert fired_changes(pass_time, ticks=True, timer=2, lease=1) == [{"timer": 1, "lease": 0, "idle": True}]
    assert fired_changes(pass_time, ticks=True, timer=1) == [{"timer": 0}]
    assert fired_changes(pass_time, ticks=True) == [{}]


def test_two_places_of_a_field_can_be_written() -> None:
    def step(c: Context, n: Expr, m: Expr) -> None:
        c.when(n != m)
        c.up[n], c.up[m] = True, False

    assert fired_changes(step)[0] == {"up[0]": True}


def test_action_is_named_after_its_function() -> None:
    model = Model("named", CHOSEN.fields.values())

    @model.action
    def rise(c: Context, n: Expr) -> None:
        c.up[n] = True

    @model.action
    def never(c: Context) -> None:
        c.when(FALSE)

    assert [action.name for action in model.actions] == ["rise"]
    assert [instance.name for instance in GroundModel(model).instances] == ["rise(n=0)", "rise(n=1)", "rise(n=2)"]


# --------------------------------------------------------------------------------------------------------- wrong uses

NO_TRUTH = "a symbolic value has no truth value: write & | ~ ite()"


def write(name: str, *values: object, at: tuple[int, ...] = ()) -> None:
    c = CHOSEN.state()
    for value in values:
        c.write(name, at, value)


WRONG_USES: dict[str, tuple[Callable[[], object], str]] = {
    "and": (lambda: C.idle and C.up[0], NO_TRUTH),
    "or": (lambda: C.idle or C.up[0], NO_TRUTH),
    "not": (lambda: not C.idle, NO_TRUTH),
    "if": (lambda: 1 if C.idle else 2, NO_TRUTH),
    "a chain": (lambda: C.count < C.most < 3, r"write \(a < b\) & \(b < c\) instead of a < b < c"),
    "in": (lambda: "on" in C.phase, "write x.isin"),
    "any": (lambda: any(C.up[n] for n in range(3)), NO_TRUTH),
    "no parentheses": (lambda: C.at == 0 & C.up[0], r"put comparisons in parentheses, \(a == b\) & c"),
    "no parentheses around a name": (lambda: C.phase == "on" & C.idle, "is not a value of Bool"),
    "a truth that is none": (lambda: ~C.phase, r"& \| ~ need truth values"),
    "a condition that is none": (lambda: ite(C.phase, C.idle, C.idle), "need truth values"),
    "a field that is none": (lambda: C.colour, "the model has no field colour"),
    "a value that is none": (lambda: C.phase == "asleep", "'asleep' is not a value of Enum"),
    "None where there is none": (lambda: number_of(Ref(NODE), None), "None is not a value of Ref"),
    "an element that is none": (lambda: C.up[3], "3 is not a value of Ref"),
    "unlike things": (lambda: C.phase == C.count, "cannot be equal"),
    "two indices": (lambda: C.up[0, 1], r"up is indexed by 1 element\(s\), not 2"),
    "an order of names": (lambda: C.phase < "on", "only counters are compared with < and >"),
    "an order of timers": (lambda: C.timer < C.lease, "timers with is_ahead"),
    "the next name": (C.phase.next, "only a Count has a next value"),
    "a timer that is none": (lambda: is_ahead(C.count), "is not a timer"),
    "a place written twice": (
        lambda: write("up", True, False, at=(1,)),
        "up is written twice at the same place in one action",
    ),
    "a field written twice": (lambda: write("phase", "on", "off"), "phase is written twice"),
    "a field that cannot be written": (lambda: write("colour", "red"), "the model has no field colour"),
    "a value that cannot be written": (lambda: write("phase", "asleep"), "'asleep' is not a value of Enum"),
    "a type that cannot be written": (lambda: write("phase", C.idle), "is written to phase"),
    "None that cannot be written": (lambda: write("at", None), "at is never None"),
    "a moment too far ahead": (lambda: write("lease", now_plus(Duration("FAR", 9))), "lease reaches 4 ticks ahead"),
    "a guard that is none": (lambda: C.when(C.phase), "need truth values"),
}


@pytest.mark.parametrize("use", WRONG_USES)
def test_misuse_is_refused_with_advice(use: str) -> None:
    wrong, advice = WRONG_USES[use]
    with pytest.raises(LangError, match=advice):
        wrong()


def test_advice_covers_python_operators() -> None:
    for word in ("and", "or", "not", "if", "any", "all"):
        assert word in ADVICE
