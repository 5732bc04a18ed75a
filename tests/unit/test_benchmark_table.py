"""The table of the comparison with Pacemaker: ratios, verdicts, and the rows that Pacemaker wins."""

from typing import Any

import pytest

from benchmarks.pacemaker.table import (
    OLD,
    PACEMAKER,
    ROWS,
    SPEED_ROWS,
    THIS,
    Result,
    Results,
    evaluate,
    format_markdown,
)

NAMES = {THIS: "new", OLD: "abc", PACEMAKER: "Pacemaker"}
GOOD = {"interrupted": 0.0, "time_s": 20.0}


def evaluate_first_row(trial: str, results: Results) -> dict[str, Any]:
    return evaluate(next(row for row in (*ROWS, *SPEED_ROWS) if row.trial == trial), results, NAMES)


def make_times(*times_s: float) -> Result:
    return Result([{"time_s": time_s} for time_s in times_s])


@pytest.mark.parametrize(("median_s", "is_met"), [(17.0, True), (17.1, False)])
def test_ratio_is_that_of_the_medians(median_s: float, is_met: bool) -> None:
    results = {("failover", THIS): make_times(1, 99, median_s), ("failover", PACEMAKER): make_times(19, 21)}
    row = evaluate_first_row("failover", results)
    assert (row["ratio"], row["is_met"], row["pacemaker_wins"]) == (median_s / 20, is_met, False)


@pytest.mark.parametrize(("multiple", "is_met"), [(1.25, True), (1.26, False)])
def test_absolute_target_ignores_the_old_build(multiple: float, is_met: bool) -> None:
    results = {("growth", THIS): Result([{"multiple": multiple}]), ("growth", OLD): Result([{"multiple": 3}])}
    assert evaluate_first_row("growth", results)["is_met"] is is_met


def test_target_is_open_without_its_baseline() -> None:
    row = evaluate_first_row("failover", {("failover", THIS): make_times(1)})
    assert (row["ratio"], row["is_met"], row["pacemaker_wins"]) == (None, None, None)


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
        ("memory", THIS): Result([{"pss": 123.4}]),
        ("memory", OLD): Result([{"pss": 1234}]),
        ("memory", PACEMAKER): Result([{"pss": 226}]),
    }
    assert format_markdown(
        [evaluate_first_row(trial, results) for trial in ("loss", "memory")], NAMES
    ).splitlines() == [
        "|  | new | abc | Pacemaker | ratio | target, at most | result |",
        "| --- | --- | --- | --- | --- | --- | --- |",
        "| power loss of the leader, 5 % packet loss | 1 of 2; failover 21 s | - | 0 of 1; failover 20 s |"
        "  | 0 | **missed** |",
        "| memory of an idle node without etcd, PSS | 123 MiB | 1230 MiB | 226 MiB | 0.1 | 0.65 × abc | met |",
        "",
        "Rows that Pacemaker wins: power loss of the leader, 5 % packet loss.",
    ]
