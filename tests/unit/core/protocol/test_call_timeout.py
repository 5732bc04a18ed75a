"""The timeout of calls follows a slow store, but not an outage, and stays within the lease."""

from hacore.core.protocol.durations import HEADROOM, MEMORY_ROUNDS, CallTimeout, Timing

TIMING = Timing(outage_s=10, call_timeout_s=0.25)


def test_slow_call_raises_the_timeout_for_some_rounds() -> None:
    timeout = CallTimeout(TIMING)
    timeout.record(0.0, 0.25, is_answered=True)
    timeout.record(1.0, 1.01, is_answered=True)
    assert timeout.choose_s(2.0) == HEADROOM * 0.25
    assert timeout.choose_s(0.25 + MEMORY_ROUNDS * TIMING.round_s) == TIMING.call_timeout_s


def test_calls_without_an_answer_count_only_when_another_gets_one() -> None:
    timeout = CallTimeout(TIMING)
    for second in range(5):
        timeout.record(second, second + 0.25, is_answered=False)
        assert timeout.choose_s(second + 0.5) == TIMING.call_timeout_s
    timeout.record(5.0, 5.01, is_answered=True)
    assert timeout.choose_s(6.0) == HEADROOM * 0.25


def test_timeout_ends_at_the_limit_but_is_never_shorter_than_configured() -> None:
    timeout = CallTimeout(TIMING, lambda: 7.0)
    timeout.record(0.0, 3.0, is_answered=True)
    assert [timeout.choose_s(now_s) for now_s in (3.0, 6.5, 8.0)] == [TIMING.max_call_s, 0.5, TIMING.call_timeout_s]


def test_slowest_recent_call_counts() -> None:
    timeout = CallTimeout(Timing(outage_s=30, call_timeout_s=0.25, round_s=2))
    timeout.record(99.0, 99.5, is_answered=False)
    for began_s in (100.0, 110.0):
        timeout.record(began_s, began_s + 0.25, is_answered=True)
    assert [timeout.choose_s(now_s) for now_s in (120.0, 121.0, 131.0)] == [2, 1, 0.25]


def test_long_timeout_grows_too() -> None:
    timeout = CallTimeout(Timing(outage_s=100, call_timeout_s=3))
    timeout.record(0.0, 2.0, is_answered=True)
    assert timeout.choose_s(3.0) == HEADROOM * 2
