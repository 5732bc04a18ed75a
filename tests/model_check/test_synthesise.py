"""Synthesised timeouts are minimal, agree with those that Timing derives, and follow from a model of clocks."""

from fractions import Fraction
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from msgspec.structs import force_setattr

from hacore.core.protocol.durations import REQUIREMENTS, SAFETY_INEQUALITY, Timing, TimingError
from model_check.proof.synthesise import (
    FAILOVER_BOUNDS,
    INPUT_SETTINGS,
    MINIMISED_SETTINGS,
    find_early_takeover,
    synthesise,
    to_fraction,
)

HUNDREDTH = Fraction(1, 100)
NOISE = 1e-9
"""Maximum relative error of floating-point arithmetic."""

hundredths = st.integers(1, 5000).map(lambda number: number / 100)
basics = st.fixed_dictionaries(
    {
        "outage_s": st.just(0.0) | hundredths,
        "pause_s": st.just(0.0) | hundredths,
        "round_s": hundredths,
        "heartbeat_s": st.just(0.0) | hundredths,
        "call_timeout_s": hundredths,
        "hardware_s": hundredths,
        "margin_s": st.just(0.0) | hundredths,
        "drift": st.sampled_from([0.0, 1e-5, 500e-6, 0.01, 0.05]),
        "missed_rounds": st.integers(1, 4),
    }
).map(lambda given: {name: getattr(Timing.from_settings(given), name) for name in (*given, *INPUT_SETTINGS)})


def is_close(one: float, other: float) -> bool:
    return abs(one - other) <= NOISE * max(abs(one), abs(other))


def default_settings(**changes: object) -> dict[str, object]:
    return {**{name: getattr(Timing(), name) for name in INPUT_SETTINGS}, **changes}


def test_minimum_for_default_settings() -> None:
    found = synthesise(default_settings())
    assert found.minimum == {
        "watchdog_s": Fraction("5.6"),
        "lock_ttl_s": Fraction("9.1") * Fraction("1.0005") / Fraction("0.9995"),
        "offline_s": Fraction("1.3"),
        "offline_delay_s": Fraction("1.3"),
        "failover_s": found.minimum["lock_ttl_s"] + 6,
        "failover_with_master_s": found.minimum["lock_ttl_s"] + Fraction("8.2"),
    }
    assert found.reset_s == Fraction("3.5")
    assert found.pause_s == Fraction("2.8")


@pytest.mark.thorough
@settings(max_examples=25)
@given(basics)
def test_timing_derives_the_minimum_durations(basic: dict[str, Any]) -> None:
    timing, found = Timing.from_settings(basic), synthesise(basic)
    assert tuple(found.minimum) == (*MINIMISED_SETTINGS, *FAILOVER_BOUNDS)
    assert is_close(timing.watchdog_s, float(found.minimum["watchdog_s"]))
    assert is_close(timing.reset_s, float(found.reset_s))
    more = to_fraction(timing.lock_ttl_s) - found.minimum["lock_ttl_s"]
    assert -NOISE < more <= HUNDREDTH + Fraction(NOISE)
    assert timing.offline_s >= float(found.minimum["offline_s"])
    assert all(getattr(timing, bound) >= float(found.minimum[bound]) - NOISE for bound in FAILOVER_BOUNDS)


@pytest.mark.thorough
@settings(max_examples=25)
@given(basics)
def test_failover_bounds_are_minimal_for_fixed_durations(basic: dict[str, Any]) -> None:
    timing = Timing.from_settings(basic)
    kept = {name: getattr(timing, name) for name in ("lock_ttl_s", "offline_s", "offline_delay_s")}
    try:
        found = synthesise({**basic, **kept})
    except TimingError:
        assume(False)  # a duration that floats round down is too short in exact fractions
    assert all(is_close(getattr(timing, bound), float(found.minimum[bound])) for bound in FAILOVER_BOUNDS)


@settings(max_examples=60)
@given(basics, st.integers(-100, 100))
def test_timing_is_safe_exactly_if_no_early_takeover_exists(basic: dict[str, Any], hundredths_more: int) -> None:
    timing = Timing.from_settings(basic)
    lock_ttl_s = round(timing.lock_ttl_s + hundredths_more / 100, 2)
    assume(lock_ttl_s > 0)
    force_setattr(timing, "lock_ttl_s", lock_ttl_s)
    slack = timing.lock_ttl_s * (1 - timing.drift) - (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)
    assume(abs(slack) > NOISE * lock_ttl_s)
    found = find_early_takeover(
        *(to_fraction(getattr(timing, name)) for name in ("watchdog_s", "reset_s", "lock_ttl_s", "drift"))
    )
    assert timing.is_safe() == (found is None)


def test_early_takeover_exists_exactly_below_the_minimum_lifetime() -> None:
    for drift in (Fraction(), Fraction("0.0005"), Fraction("0.05")):
        minimum = Fraction("9.1") * (1 + drift) / (1 - drift)
        given_ = Fraction("5.6"), Fraction("3.5")
        exact = SimpleNamespace(watchdog_s=given_[0], reset_s=given_[1], lock_ttl_s=minimum, drift=drift)
        assert REQUIREMENTS[SAFETY_INEQUALITY](exact)
        assert find_early_takeover(*given_, minimum, drift) is None
        assert find_early_takeover(*given_, minimum - Fraction(1, 10**9), drift) is not None


@settings(max_examples=10)
@given(basics)
def test_early_takeover_is_a_possible_run(basic: dict[str, Any]) -> None:
    found = synthesise(basic)
    run, drift = found.early_takeover, found.settings["drift"]
    assert [moment for moment, _ in run.moments()] == sorted(moment for moment, _ in run.moments())
    assert run.taken_s < run.ended_s
    assert run.lock_ttl_s < found.minimum["lock_ttl_s"]
    assert run.deadline_s <= found.minimum["watchdog_s"] / (1 - drift)
    assert run.ended_s <= (found.minimum["watchdog_s"] + found.reset_s) / (1 - drift)
    assert run.taken_s - run.seen_s >= run.lock_ttl_s / (1 + drift)


def test_fixed_settings_are_kept() -> None:
    found = synthesise(default_settings(watchdog_s=20, lock_ttl_s=0.0))
    assert found.minimum["watchdog_s"] == 20
    assert found.minimum["lock_ttl_s"] == Fraction("23.5") * Fraction("1.0005") / Fraction("0.9995")
    found = synthesise(default_settings(lock_ttl_s=60.0, offline_s=5))
    assert found.minimum["lock_ttl_s"] == 60
    assert found.minimum["watchdog_s"] == to_fraction(5.6)
    assert found.minimum["offline_delay_s"] == 5
    assert found.early_takeover.lock_ttl_s < 10
    assert synthesise(default_settings(offline_delay_s=100)).minimum["failover_s"] == 107


@pytest.mark.parametrize(
    ("fixed", "named"),
    [
        (
            {"lock_ttl_s": 1.0},
            ["lock_ttl_s * (1 - drift) >=", "watchdog_s >= outage_s + heartbeat_s", "lock_ttl_s = 1"],
        ),
        ({"watchdog_s": 5.5}, ["watchdog_s >= outage_s + heartbeat_s", "watchdog_s = 5.5"]),
        (
            {"offline_s": 3, "offline_delay_s": 2},
            ["offline_delay_s >= offline_s", "offline_s = 3", "offline_delay_s = 2"],
        ),
    ],
)
def test_contradicting_requirements_are_named(fixed: dict[str, float], named: list[str]) -> None:
    with pytest.raises(TimingError, match="no timing fulfils all of these: ") as refused:
        synthesise(default_settings(**fixed))
    assert [text for text in named if text not in str(refused.value)] == []
    assert str(refused.value).count(";") == len(named) - 1
