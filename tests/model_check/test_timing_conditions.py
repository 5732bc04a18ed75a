"""Scripts run as in the explorer, timing conditions are exact, and each weakened protocol fails."""

from __future__ import annotations

import operator
import re
from collections.abc import Mapping
from dataclasses import replace
from fractions import Fraction

import pytest
import z3
from hypothesis import given, settings
from hypothesis import strategies as st

from hacore.core.protocol.table import Fact
from hacore.core.protocol.tables import crm_table, lrm_table
from model_check.explore import explore
from model_check.language import script
from model_check.language.expr import (
    BOOL,
    Domain,
    Duration,
    Expr,
    LangError,
    Timer,
    every,
    has_passed,
    is_ahead,
    now_plus,
    postpone,
)
from model_check.language.ground import GroundModel
from model_check.language.model import Context, Field, Model, Premise, format_place
from model_check.models.configs import DEFAULT_CONFIGS
from model_check.models.weakened_protocols import IMPOSSIBLE_RUNS, WEAKENED_PROTOCOLS, WeakenedProtocol, change_tables
from model_check.proof.symbolic_run import SymbolicRun
from model_check.proof.timing_conditions import PREFERRED_DURATIONS, explain, find_example, render, timing_condition
from model_check.pve_rows.substitution import without_store_checks

WEAKENED_BY_NAME = {protocol.name: protocol for protocol in (*WEAKENED_PROTOCOLS, *IMPOSSIBLE_RUNS)}
NODE = Domain("Node", 2)
SHORT, LONG = Duration("watchdog_s", 1), Duration("lock_ttl_s", 2)


# ------------------------------------------------------------------------------------------------------ symbolic runs


def race_model(bars: bool) -> Model:
    """A node that has begun may win after LONG and before twice SHORT, with ``bars`` before SHORT."""
    fields = [Field("short", Timer(2), (NODE,)), Field("long", Timer(2), (NODE,)), Field("won", BOOL, (NODE,))]
    model = Model("race", fields)

    @model.action
    def begin(c: Context, n: Expr) -> None:
        c.when(every(NODE, lambda k: ~c.won[k]))
        c.short[n], c.long[n] = postpone(now_plus(SHORT), SHORT), now_plus(LONG)

    @model.action
    def win(c: Context, n: Expr) -> None:
        c.when(has_passed(c.long[n]), is_ahead(c.long[n]) | is_ahead(c.short[n], SHORT if bars else None))
        c.won[:] = lambda k: c.won[k] | (k == n)

    @model.action
    def note(c: Context, n: Expr) -> None:
        c.won[n] = has_passed(c.long[n])

    model.add_action("tick", lambda c: c.when(every(NODE, lambda k: ~c.won[k])), passes_time=True)
    return model


def run_race(*lines: str) -> SymbolicRun:
    return SymbolicRun(race_model(bars=False), lines)


def test_time_between_steps_is_constrained_by_durations() -> None:
    run = run_race("begin n=0", "win n=0")
    assert timing_condition(run) == "lock_ttl_s < 2 * watchdog_s"
    assert timing_condition(run, [Premise((LONG,), (SHORT,))]) == "lock_ttl_s < 2 * watchdog_s"
    assert timing_condition(run, [Premise((LONG,), (SHORT, SHORT))]) == "impossible"
    assert timing_condition(run, [Premise((SHORT,), (LONG,))]) == "always"
    assert timing_condition(SymbolicRun(race_model(bars=True), ["begin n=0", "win n=0"])) == "lock_ttl_s < watchdog_s"
    assert [step.at_s for step in find_example(run).steps] == [0, PREFERRED_DURATIONS["lock_ttl_s"] + Fraction(1, 100)]


def test_no_time_passes_where_deadlines_forbid_it() -> None:
    both = ["begin n=0", "begin n=1", "win n=0", "win n=1"]
    assert timing_condition(run_race(*both)) == "lock_ttl_s < 2 * watchdog_s"
    assert {step.at_s for step in find_example(run_race(*both)).steps[2:]} == {Fraction("9.12")}
    still = race_model(bars=False)
    still.actions = [action for action in still.actions if not action.passes_time]
    assert timing_condition(SymbolicRun(still, both)) == "impossible"


def test_unknown_and_impossible_steps_are_reported() -> None:
    for line in ("win", "win m=0", "lose n=0"):
        with pytest.raises(LookupError, match=f"no action '{line}'"):
            run_race(line)
    late = run_race("begin n=0", "win n=0", "begin n=0", "win n=1")
    assert (late.impossible_step, len(late.steps)) == ("step 3, begin n=0", 2)
    assert not run_race("note n=0").impossible_step
    with pytest.raises(LangError, match="depends on time"):
        run_race("begin n=0", "note n=0")


def test_script_lines_are_parsed() -> None:
    assert script.parse_line("lrm.active.exit (late) n=0") == ("lrm.active.exit (late)", {"n": 0})
    assert script.parse_line("crm.master.choose_changes a.b m=0 s=1 d=10") == (
        "crm.master.choose_changes a.b",
        {"m": 0, "s": 1, "d": 10},
    )
    assert script.parse_line("world.time_passes") == ("world.time_passes", {})


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["early_active", "mark_in_memory", "master.no_token"])
def test_symbolic_run_reaches_the_explorers_state(name: str) -> None:
    protocol = WEAKENED_BY_NAME[name]
    model, lines = protocol.model(), protocol.script
    ground, run = GroundModel(model), SymbolicRun(model, lines)
    state = ground.decode(ground.unpack(script.run_script(ground, lines)))
    places = {format_place(field, index): (field, index) for field, index in run.values}
    discrete = {
        place: at for place, at in places.items() if place in state and not isinstance(model.fields[at[0]].type, Timer)
    }
    assert {place: run.format_value(at[0], run.values[at]) for place, at in discrete.items()} == {
        place: state[place] for place in discrete
    }
    with pytest.raises(LookupError, match="is impossible there"):
        script.run_script(ground, [*lines, lines[0]])


# -------------------------------------------------------------------------------------------------------- conditions


@pytest.mark.thorough
@pytest.mark.parametrize("protocol", WEAKENED_BY_NAME.values(), ids=WEAKENED_BY_NAME)
def test_weakened_protocol_fails_exactly_under_its_condition(protocol: WeakenedProtocol) -> None:
    found = explain(protocol, with_example=False)
    assert found.condition == protocol.possible_if
    assert found.condition_if_safe == ("impossible" if protocol.name == "short_lock" else protocol.possible_if)
    assert (
        found.on_own_tables == "impossible"
        or "is impossible" in found.on_own_tables
        or "no action" in found.on_own_tables
    )


def is_fulfilled(text: str, lengths: Mapping[str, Fraction]) -> bool:
    """Evaluate a condition for concrete durations."""

    def total(side: str) -> Fraction:
        terms = re.findall(r"(?:(\d+) \* )?(\w+_s)", side)
        return sum((Fraction(factor or 1) * lengths[name] for factor, name in terms), Fraction())

    compare = operator.lt if " < " in text else operator.le
    left, right = re.split(" <=? ", text)
    return bool(compare(total(left), total(right)))


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["start.bounded_pause", "master.watchdog", "deadline_from_keepalive", "short_lock"])
def test_conditions_are_exact(name: str) -> None:
    """For concrete durations, at and around the limit, a solver agrees with the condition."""
    protocol = WEAKENED_BY_NAME[name]
    run = SymbolicRun(protocol.with_time().model(), protocol.script)
    solver, longer = z3.Solver(), protocol.possible_if.split(" < ")[0]
    solver.add(*run.constraints)

    @settings(max_examples=15)
    @given(st.lists(st.integers(1, 30), min_size=6, max_size=6), st.sampled_from([-3, -1, 0, 1]))
    def check(numbers: list[int], more: int) -> None:
        lengths = {
            duration.name: Fraction(number) for duration, number in zip(run.durations, numbers, strict=False)
        } | {longer: Fraction(1)}
        while is_fulfilled(protocol.possible_if, lengths):
            lengths[longer] += 1
        lengths[longer] = max(lengths[longer] + more, Fraction(1))
        found = solver.check(*(length == str(lengths[duration.name]) for duration, length in run.durations.items()))
        assert (found == z3.sat) == is_fulfilled(protocol.possible_if, lengths)

    check()


# ------------------------------------------------------------------------------------------------------------ example


@pytest.mark.thorough
def test_example_uses_default_durations_and_earliest_steps() -> None:
    found = explain(WEAKENED_BY_NAME["deadline_from_keepalive"])
    assert found.example is not None
    assert found.example.durations == {
        name: PREFERRED_DURATIONS[name] for name in ("watchdog_s", "reset_s", "lock_ttl_s")
    }
    moments = [step.at_s for step in found.example.steps]
    assert moments == sorted(moments)
    assert moments[-1] == PREFERRED_DURATIONS["lock_ttl_s"] + Fraction(1, 100)
    assert [step.line for step in found.example.steps] == list(found.protocol.script)
    assert "lock_ttl_s = 9.11:" in render(found)


@pytest.mark.thorough
def test_impossible_run_has_no_example() -> None:
    found = explain(WEAKENED_BY_NAME["master.token"])
    assert found.example is None
    assert found.on_own_tables == "step 40, crm.master.write service.recovery.start m=0, is impossible"
    assert "example with" not in render(found)


def test_script_without_violation_is_rejected() -> None:
    with pytest.raises(LookupError, match="does not break SingleOwner"):
        explain(replace(WEAKENED_BY_NAME["short_lock"], script=WEAKENED_BY_NAME["short_lock"].script[:-1]))


# ---------------------------------------------------------------------------------------------------------- catalogue


def test_names_are_unique_and_sentences_end_with_a_full_stop() -> None:
    assert len(WEAKENED_BY_NAME) == len(WEAKENED_PROTOCOLS) + len(IMPOSSIBLE_RUNS)
    assert [
        protocol.name
        for protocol in WEAKENED_BY_NAME.values()
        if not protocol.sentence.endswith(".") or protocol.safeguard.endswith(".")
    ] == []


def find_violation(protocol: WeakenedProtocol, properties: list[str]) -> str | None:
    ground = GroundModel(protocol.model())
    begin = script.run_script(ground, protocol.script[: protocol.prefix_length])
    found = explore(ground, start=[begin], invariants=properties, limit=60_000_000)
    assert found.violated or found.complete
    return found.violated[0] if found.violated else None


@pytest.mark.thorough
def test_checked_configuration_notices_a_fault_that_needs_a_batch() -> None:
    config = next(config for config in DEFAULT_CONFIGS if config.name == "batch")
    protocol = replace(WEAKENED_BY_NAME["start.rest_of_batch"], config=config, prefix_length=0)
    assert find_violation(protocol, ["FenceBeforeRecover"])
    without_batches = replace(config, events=config.events.replace("batches", ""))
    assert not find_violation(replace(protocol, config=without_batches), ["FenceBeforeRecover"])


@pytest.mark.slow
@pytest.mark.parametrize(
    "kept",
    [(lrm_table.LOCK_AVAILABLE,), (lrm_table.NO_FENCE_MARK,), (crm_table.BASIS_CURRENT,), ()],
    ids=["lock", "mark", "basis", "none"],
)
def test_each_of_three_safeguards_protects_the_evidence(kept: tuple[Fact, ...]) -> None:
    """The safeguards that ``mark_in_memory`` lacks, restored one by one: an LRM cannot take a lock held for fencing,
    sees the fence mark, and the store checks that lock when recovery is written."""
    takes = tuple(fact for fact in (lrm_table.LOCK_AVAILABLE, lrm_table.NO_FENCE_MARK) if fact not in kept)
    writes = tuple(fact for fact in (crm_table.BASIS_CURRENT,) if fact not in kept)
    tables = change_tables(
        without_store_checks("lrm.wait.take_lock", *takes)
        | without_store_checks("lrm.lost.take_lock", *takes)
        | without_store_checks("crm.master.write", *writes)
    )
    protocol = replace(WEAKENED_BY_NAME["mark_in_memory"], tables=tables, change_model=None, prefix_length=0)
    assert (find_violation(protocol, ["SingleOwner", "FenceBeforeRecover"]) is None) == bool(kept)
