"""The table of the comparison with Pacemaker: ratios, verdicts, and the best system."""

from typing import Any

import pytest

from benchmarks.pacemaker.table import OLD, PACEMAKER, ROWS, THIS, Result, Results, evaluate, format_markdown

NAMES = {THIS: "new", OLD: "abc", PACEMAKER: "Pacemaker"}
GOOD = {"interrupted": 0.0, "time_s": 20.0}


def evaluate_first_row(trial: str, results: Results) -> dict[str, Any]:
    return evaluate(next(row for row in ROWS if row.trial == trial), results, NAMES)


def make_times(*times_s: float) -> Result:
    return Result([{"time_s": time_s} for time_s in times_s])


@pytest.mark.parametrize(("median_s", "is_met"), [(17.0, True), (17.1, False)])
def test_ratio_is_that_of_the_medians(median_s: float, is_met: bool) -> None:
    results = {("failover", THIS): make_times(1, 99, median_s), ("failover", PACEMAKER): make_times(19, 21)}
    row = evaluate_first_row("failover", results)
    assert (row["ratio"], row["is_met"], row["best"]) == (median_s / 20, is_met, ["new"])


def test_fast_preset_is_compared_with_the_defaults_of_the_others() -> None:
    results = {
        ("fast", THIS): make_times(7),
        ("failover", THIS): make_times(16),
        ("failover", PACEMAKER): make_times(20),
    }
    row = evaluate_first_row("fast", results)
    assert (row["ratio"], row["cells"][PACEMAKER]["text"]) == (0.35, "20 s")


def test_traffic_of_many_nodes_is_compared_with_that_of_three() -> None:
    row = evaluate_first_row("scale", {("scale", THIS): Result([{"store": 9}]), ("idle", THIS): Result([{"store": 3}])})
    assert (row["ratio"], row["is_met"]) == (3, False)


def test_target_is_open_without_its_baseline() -> None:
    row = evaluate_first_row("failover", {("failover", THIS): make_times(1)})
    assert (row["ratio"], row["is_met"], row["best"]) == (None, None, [])


@pytest.mark.parametrize("trial", ["failover", "loss"])
@pytest.mark.parametrize(
    ("result", "is_met", "text"),
    [
        (Result([GOOD, GOOD]), True, "20 s"),
        (Result([GOOD, {"interrupted": 0}]), False, " in 1"),
        (Result([GOOD], "timed out"), False, "20 s; timed out"),
        (Result([], "timed out"), False, "timed out"),
    ],
)
def test_incomplete_result_misses_the_target(trial: str, result: Result, is_met: bool, text: str) -> None:
    row = evaluate_first_row(trial, {(trial, THIS): result, ("failover", PACEMAKER): make_times(100)})
    assert row["is_met"] is is_met
    assert text in row["cells"][THIS]["text"]


def test_table_shows_the_rows_that_pacemaker_wins() -> None:
    results = {
        ("loss", THIS): Result([GOOD, {"interrupted": 2, "time_s": 22}]),
        ("loss", PACEMAKER): Result([GOOD]),
        ("idle", THIS): Result([{"disk": 123.4}]),
        ("idle", OLD): Result([{"disk": 1234}]),
        ("idle", PACEMAKER): Result([{"disk": 0.25}]),
    }
    assert format_markdown([evaluate_first_row(trial, results) for trial in ("loss", "idle")], NAMES).splitlines() == [
        "|  | new | abc | Pacemaker | best | ratio | target, at most | result |",
        "| --- | --- | --- | --- | --- | --- | --- | --- |",
        "| power loss of the leader, 5 % packet loss | 1 of 2; failover 21 s | - | 0 of 1; failover 20 s | Pacemaker |"
        "  | 0 | **missed** |",
        "| idle disk writes, with etcd | 123 kB/s | 1230 kB/s | 0.25 kB/s | Pacemaker | 0.1 | 0.2 × abc | met |",
    ]
