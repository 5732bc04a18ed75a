"""The soak distinguishes a leak from a warm-up, a sawtooth, noise, and growth up to a cap."""

from collections.abc import Callable

import pytest

from benchmarks.soak import Figure, format_report, judge, summarise

MEMORY, TRACES = "node1 LRM: MiB", "node1 state/trace/: MiB"


@pytest.mark.parametrize(
    ("name", "value_at", "verdict"),
    [
        (MEMORY, lambda minute: 30 + minute / 50, "grows"),
        (MEMORY, lambda minute: 30 + minute / 50 + minute % 20, "grows"),
        (MEMORY, lambda minute: 30 + minute % 29, ""),
        (MEMORY, lambda minute: 30 + min(minute, 55), ""),
        (MEMORY, lambda minute: 30 if minute < 80 else 40, ""),
        (MEMORY, lambda minute: 30 + minute / 1000, ""),
        ("node1 etcd: MiB", lambda minute: 30 + minute / 50, ""),
        ("node1 etcd: MiB", lambda minute: 30 + minute, "grows"),
        ("node1 LRM: descriptors", lambda minute: 20 + minute // 30, "grows"),
        (TRACES, lambda minute: minute / 2, "below its cap"),
        (TRACES, lambda minute: minute, "grows"),
    ],
)
def test_verdict(name: str, value_at: Callable[[int], float], verdict: str) -> None:
    assert judge(name, [value_at(minute) for minute in range(120)]) == verdict


def test_growth_or_a_problem_fails_the_soak() -> None:
    assert summarise([{TRACES: minute} for minute in range(10)], []).failures == []
    assert summarise([{MEMORY: 1}], ["a move has failed"]).failures == ["a move has failed"]
    report = summarise([{MEMORY: minute} for minute in range(10)], [])
    assert report.figures == {MEMORY: Figure([0, 3, 6, 9], "grows")}
    assert format_report(report).splitlines()[2:] == [
        f"| {MEMORY} | 0 | 3 | 6 | 9 | grows |",
        "",
        f"FAILED: {MEMORY} keeps growing",
    ]
