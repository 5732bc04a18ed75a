"""The default timing is safe, unsafe timing is refused with its numbers, and the safety inequality is tight."""

import math
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, reject
from hypothesis import strategies as st

from hacore.admin.machine.first_documents import check_timing_names
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.durations import SLOW_PROBE_S, Timing, TimingError, start_pause_s
from hacore.node.config.directory import timing_of

ROUNDING_ERROR = 1e-9
"""Largest relative error of floating-point arithmetic."""
SETTINGS = list(Timing().settings())
DERIVED = {"heartbeat_s", "watchdog_s", "lock_ttl_s", "offline_s", "offline_delay_s"}
MAY_BE_ZERO = DERIVED | {"outage_s", "pause_s", "election_s", "margin_s", "drift", "failback_delay_s"}
INTEGER_SETTINGS = {"missed_rounds", "idle_rounds"}

seconds = st.floats(0.01, 100.0)
basics: st.SearchStrategy[dict[str, Any]] = st.fixed_dictionaries(
    {
        "outage_s": st.just(0.0) | seconds,
        "pause_s": st.just(0.0) | seconds,
        "round_s": seconds,
        "call_timeout_s": seconds,
        "hardware_s": seconds,
        "margin_s": st.floats(0.0, 10.0),
        "drift": st.floats(0.0, 0.05),
        "missed_rounds": st.integers(1, 5),
    }
)
timings = basics.map(lambda settings: Timing(**settings))
derived_factors = st.fixed_dictionaries({name: st.just(0.0) | st.floats(1.0, 3.0) for name in sorted(DERIVED)})
"""By what factor a derived duration is set longer than it must be; 0: it is left to be derived."""
rates = st.floats(-1.0, 1.0)
"""How a clock runs, from as slow as the drift allows to as fast."""


def slack(timing: Timing) -> float:
    """The margin of the safety inequality; negative if it does not hold."""
    return timing.lock_ttl_s * (1 - timing.drift) - (timing.watchdog_s + timing.reset_s) * (1 + timing.drift)


def rounding_error_s(timing: Timing) -> float:
    return ROUNDING_ERROR * timing.lock_ttl_s


def refusal_message(make: Callable[..., object], *arguments: Any, **settings: Any) -> str:
    """The message with which this is refused."""
    with pytest.raises(TimingError) as refused:
        make(*arguments, **settings)
    return str(refused.value)


# ------------------------------------------------------------------------------------------------ the inequality


def test_defaults_are_safe() -> None:
    timing = Timing()
    assert slack(timing) >= 0
    assert timing.feed_s <= timing.hardware_s / 2
    assert timing.watchdog_s >= 2 * timing.round_s
    assert timing.offline_delay_s >= timing.offline_s > timing.round_s
    assert timing.failover_s < 30


def lengthen(settings: dict[str, Any], factors: dict[str, float]) -> Timing:
    """Return the timing with longer derived durations. Hypothesis draws again if that timing is refused."""
    derived = Timing(**settings)
    longer = {name: getattr(derived, name) * factor for name, factor in factors.items()}
    try:
        return Timing(**{**settings, **longer})
    except TimingError:
        reject()  # one duration was set longer, but not those that depend on it


@given(basics, derived_factors)
def test_accepted_settings_are_safe(settings: dict[str, Any], factors: dict[str, float]) -> None:
    timing = lengthen(settings, factors)
    assert slack(timing) >= -rounding_error_s(timing)


@given(basics, st.floats(0.0, 1e3))
def test_lock_lifetime_is_accepted_from_the_minimum(settings: dict[str, Any], more: float) -> None:
    least = Timing(**settings).min_lock_ttl_s()
    assert Timing(**settings, lock_ttl_s=least).lock_ttl_s == least
    assert Timing(**settings, lock_ttl_s=least + more).lock_ttl_s == least + more
    assert f"{least:g}" in refusal_message(Timing, **settings, lock_ttl_s=least - 0.011)


@given(basics, st.floats(0.01, 0.999))
def test_refusal_has_the_numbers(settings: dict[str, Any], part: float) -> None:
    safe = Timing(**settings)
    message = refusal_message(Timing, **settings, lock_ttl_s=safe.min_lock_ttl_s() * part)
    for number in (safe.lock_ttl_s * part, safe.watchdog_s, safe.reset_s, safe.min_lock_ttl_s()):
        assert f"{number:g}" in message
    assert "\n" not in message


@given(timings)
def test_minimum_lock_lifetime_is_tight(timing: Timing) -> None:
    assert slack(timing) <= 0.01 + rounding_error_s(timing)


def test_lifetime_proposed_by_the_error_is_accepted() -> None:
    message = refusal_message(Timing, watchdog_s=20.0, lock_ttl_s=7.0)
    advised_s = float(message.rsplit(" ", 1)[1])
    assert Timing(watchdog_s=20.0, lock_ttl_s=advised_s).lock_ttl_s == advised_s


# ------------------------------------------------------------------------------------- why it is enough, and needed


def node_end_s(timing: Timing, rate: float) -> float:
    """Real time from sending the last renewal to the end of everything on a node whose clock runs at this rate."""
    return (timing.watchdog_s + timing.reset_s) / (1 + rate * timing.drift)


def takeover_s(timing: Timing, lock_ttl_s: float, rate: float, seen_s: float) -> float:
    """Real time until a watcher takes the lock that it saw renewed ``seen_s`` after the renewal was sent."""
    return seen_s + lock_ttl_s / (1 + rate * timing.drift)


@given(timings, rates, rates, st.floats(0.0, 10.0))
def test_lock_is_taken_after_the_owner_was_reset(timing: Timing, owner: float, watcher: float, seen_s: float) -> None:
    assert takeover_s(timing, timing.lock_ttl_s, watcher, seen_s) >= node_end_s(timing, owner) - rounding_error_s(
        timing
    )


@given(basics)
def test_lock_shorter_by_a_hundredth_allows_a_violation(settings: dict[str, Any]) -> None:
    timing = Timing(**settings)
    needed = (timing.watchdog_s + timing.reset_s) * (1 + timing.drift) / (1 - timing.drift)
    assert takeover_s(timing, needed * 0.99, 1.0, 0.0) < node_end_s(timing, -1.0)
    message = refusal_message(Timing, **settings, lock_ttl_s=needed * 0.99)
    assert message.startswith("unsafe: ")


@given(timings, rates, rates)
def test_only_opposite_clock_errors_use_up_the_lifetime(timing: Timing, owner: float, watcher: float) -> None:
    """The inequality is exact: at the least lifetime, fast watcher and slow owner meet, to a rounded hundredth."""
    worst = takeover_s(timing, timing.lock_ttl_s, 1.0, 0.0) - node_end_s(timing, -1.0)
    here = takeover_s(timing, timing.lock_ttl_s, watcher, 0.0) - node_end_s(timing, owner)
    assert here >= worst - rounding_error_s(timing)
    assert worst <= 0.012 + rounding_error_s(timing)


# --------------------------------------------------------------------------------------------------- bad settings


@pytest.mark.parametrize("name", SETTINGS)
@pytest.mark.parametrize("value", [math.nan, math.inf, -1.0, -1, True, False, "5", None, [1.0]], ids=repr)
def test_bad_value_is_refused_by_name(name: str, value: object) -> None:
    message = refusal_message(timing_of, Settings(timing={name: value}))
    assert message.startswith(f"{name} is ")
    assert "\n" not in message
    assert len(message) < 120


@pytest.mark.parametrize("name", SETTINGS)
def test_zero_is_accepted_where_it_has_a_meaning(name: str) -> None:
    settings = Settings(timing={name: 0})
    if name in MAY_BE_ZERO:
        assert getattr(timing_of(settings), name) == (getattr(Timing(), name) if name in DERIVED else 0)
    else:
        assert refusal_message(timing_of, settings).startswith(f"{name} is 0, but must be ")


@pytest.mark.parametrize("name", sorted(INTEGER_SETTINGS))
def test_rounds_must_be_whole_numbers(name: str) -> None:
    assert (
        refusal_message(timing_of, Settings(timing={name: 1.5}))
        == f"{name} is 1.5, but must be a whole number of at least 1"
    )


@pytest.mark.parametrize("name", ["round", "reset_s", "feed_s", ""])
def test_unknown_setting_is_refused_by_name(name: str) -> None:
    message = refusal_message(check_timing_names, [name])
    assert message.startswith(f"unknown timing setting '{name}'; known settings: outage_s, ")


@given(timings)
def test_pause_fits_between_two_feedings_and_into_the_lease(timing: Timing) -> None:
    assert timing.feed_interval_s(timing.long_hardware_s) + timing.pause_s < timing.long_hardware_s
    assert timing.heartbeat_s + timing.long_lead_s < timing.watchdog_s
    assert timing.heartbeat_s + max(timing.pause_s, timing.outage_s) < timing.watchdog_s - timing.kill_s
    assert Timing.from_settings(timing.settings()) == timing


def test_given_timeouts_keep_the_heartbeat_at_one_round() -> None:
    given = {"outage_s": 8, "pause_s": 3, "round_s": 0.5, "call_timeout_s": 0.2, "hardware_s": 4, "election_s": 2.45}
    derived = {"watchdog_s": 11.93, "lock_ttl_s": 20.46, "offline_s": 2.45, "offline_delay_s": 10.95}
    timing = Timing.from_settings(given | derived)
    assert (timing.heartbeat_s, timing.long_lead_s) == (0.5, 0)
    assert Timing.from_settings(given).heartbeat_s == 2


def test_clock_error_of_a_tenth_is_refused() -> None:
    assert "drift is 0.1" in refusal_message(Timing, drift=0.1)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        (
            {"watchdog_s": 5.5, "lock_ttl_s": 60.0},
            ("watchdog_s is 5.5", "may take 5.6 s", "healthy nodes would be reset"),
        ),
        ({"offline_s": 1.2}, ("offline_s is 1.2", "1.3 s apart")),
        ({"offline_delay_s": 2.0}, ("offline_delay_s is 2", "offline_s + outage_s (2.3)")),
        ({"outage_s": 8.0, "watchdog_s": 10.0}, ("an outage of 8 s", "may take 13.6 s")),
        ({"pause_s": 30.0, "watchdog_s": 60.0}, ("at least 63.3", "a pause of 30 s")),
    ],
    ids=["watchdog", "offline", "delay", "outage", "pause"],
)
def test_settings_that_harm_healthy_nodes_are_refused(settings: dict[str, float], words: tuple[str, ...]) -> None:
    message = refusal_message(Timing, **settings)
    assert [term for term in words if term not in message] == []


# --------------------------------------------------------------------------------------------------- the timeline


@given(basics, derived_factors)
def test_timeline_runs_from_the_failure_to_the_failover(settings: dict[str, Any], factors: dict[str, float]) -> None:
    timing = lengthen(settings, factors)
    moments = [moment for moment, _ in timing.timeline()]
    assert moments == sorted(moments)
    assert moments[0] == 0.0
    assert moments[-1] == timing.failover_s
    assert all(sentence for _, sentence in timing.timeline())
    assert timing.lock_ttl_s <= timing.failover_s <= timing.failover_with_master_s


def test_node_is_reset_before_its_lock_expires() -> None:
    moments = {sentence: at_s for at_s, sentence in Timing().timeline()}
    reset_s = moments["the watchdog has reset the node: none of its services runs any more"]
    assert reset_s <= moments["the node's lock has expired"]


@given(timings, seconds)
def test_power_fencing_shortens_only_failovers_that_wait_for_the_lock(timing: Timing, power_s: float) -> None:
    bound_s = timing.failover_with_power_fencing_s(power_s)
    assert bound_s <= timing.failover_s
    asked_s = timing.offline_delay_s + timing.heartbeat_s + 4 * timing.call_timeout_s
    assert (bound_s < timing.failover_s) == (asked_s + power_s < timing.lock_ttl_s) or math.isclose(
        asked_s + power_s, timing.lock_ttl_s
    )


@pytest.mark.parametrize("round_s", [0.2, 0.5, 3.0])
def test_derived_timeouts_outlast_an_election(round_s: float) -> None:
    timing = Timing(round_s=round_s, call_timeout_s=0.1, election_s=4.0)
    assert round(timing.watchdog_s - timing.kill_s, 2) >= round_s + 4.0
    assert timing.offline_delay_s >= 4.0


# ------------------------------------------------------------------------------------- examples, calculated by hand

EXAMPLE: dict[str, Any] = {"round_s": 1.5, "call_timeout_s": 0.25, "hardware_s": 3, "missed_rounds": 2, "drift": 0.05}


@pytest.mark.parametrize(
    ("settings", "derived"),
    [
        ({}, {"heartbeat_s": 1.5, "watchdog_s": 9, "kill_s": 2.25, "reset_s": 6.5, "lock_ttl_s": 17.14}),
        ({}, {"offline_s": 3.25, "offline_delay_s": 3.25, "feed_s": 0.75, "long_hardware_s": 3, "long_lead_s": 0}),
        ({}, {"max_call_s": 5.25 / 9, "search_s": 30, "failure_memory_s": 7680}),
        ({}, {"failover_s": 24.14, "failover_with_master_s": 26.64}),
        ({"outage_s": 7}, {"heartbeat_s": 1.75, "watchdog_s": 16.25, "kill_s": 2.25, "offline_delay_s": 14}),
        ({"outage_s": 20}, {"heartbeat_s": 2}),
        ({"outage_s": 20, "watchdog_s": 40}, {"heartbeat_s": 1.5, "kill_s": 5}),
        ({"outage_s": 20, "offline_s": 40}, {"heartbeat_s": 1.5, "offline_delay_s": 60}),
        ({"outage_s": 20, "offline_delay_s": 50}, {"heartbeat_s": 1.5, "failover_s": 58.5}),
        ({"heartbeat_s": 4, "offline_s": 4.25}, {"watchdog_s": 11.5}),
        ({"pause_s": 10}, {"outage_s": 10, "long_hardware_s": 11, "long_lead_s": 19, "watchdog_s": 22.5}),
        ({"pause_s": 2.5}, {"feed_s": 0.25}),
        ({"pause_s": 4}, {"feed_s": 0.75}),
        ({"hardware_s": 0.5}, {"long_hardware_s": 0.5}),
        ({"election_s": 14.5, "outage_s": 2}, {"watchdog_s": 23.33, "offline_s": 14.5}),
        ({"round_s": 0.01, "call_timeout_s": 0.01}, {"watchdog_s": 0.21, "offline_delay_s": 0.03}),
        ({"round_s": 600, "drift": 0, "watchdog_s": 2000, "lock_ttl_s": 2006.5}, {"lock_ttl_s": 2006.5}),
    ],
)
def test_derived_values(settings: dict[str, Any], derived: dict[str, float]) -> None:
    timing = Timing.from_settings(EXAMPLE | settings | {"newer": 1, "kill_s": 1})
    assert {name: getattr(timing, name) for name in derived} == pytest.approx(derived)
    complete: dict[str, Any] = timing.settings()
    assert Timing(**complete) == timing


@pytest.mark.parametrize(
    "settings",
    [
        {"lock_ttl_s": 17.13},
        {"watchdog_s": 21.9, "pause_s": 10},
        {"offline_delay_s": 5, "outage_s": 2},
        *({"round_s": 0.009}, {"round_s": 601}, {"monitor_s": 1e6}),
    ],
)
def test_value_just_beyond_its_limit_is_refused(settings: dict[str, Any]) -> None:
    with pytest.raises(TimingError, match=next(iter(settings))):
        Timing(**EXAMPLE | settings)


def test_times_of_a_failover() -> None:
    timing = Timing(**EXAMPLE)
    moments_s = [0, 1.75, 5, 6.5, 6.75, 9, 15.5, 18.89, 20.39, 21.39, 24.14]
    assert [at_s for at_s, _ in timing.timeline()] == pytest.approx(moments_s)
    assert [timing.failover_with_power_fencing_s(power_s) for power_s in (2, 60)] == pytest.approx([14.75, 24.14])


def test_pauses_double_up_to_a_limit() -> None:
    assert [start_pause_s(Timing(), failures) for failures in (0, 1, 4, 5000)] == [0, 1, 8, 60]
    assert [Timing().failback_wait_s(failures) for failures in (1, 4, 5000)] == [60, 480, 3840]


def test_result_is_overdue_only_after_a_slow_probe_and_a_slow_round() -> None:
    timing = Timing()
    assert timing.overdue_s == SLOW_PROBE_S + timing.offline_s


@pytest.mark.parametrize(("offline_s", "fresh_s"), [(4, 0.75), (6.5, 1)])
def test_heartbeat_is_fresh_for_half_of_the_slack_and_at_most_a_round(offline_s: float, fresh_s: float) -> None:
    timing = Timing(round_s=1, heartbeat_s=2, call_timeout_s=0.5, offline_s=offline_s)
    assert (timing.fresh_heartbeat_s, timing.max_online_s) == (fresh_s, offline_s + fresh_s)
