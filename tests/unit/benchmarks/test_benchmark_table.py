"""The table of the comparison with Pacemaker: ratios, verdicts, and the rows that Pacemaker wins."""

import pytest

from benchmarks.pacemaker.table import DEVICES, OLD, PACEMAKER, ROWS, SPEED_ROWS, THIS, Result, compare, format_table

NAMES = {THIS: "new", OLD: "abc", PACEMAKER: "Pacemaker"}
BY_TRIAL = {row.trial: row for row in (*SPEED_ROWS, *ROWS)}
GOOD = {"interrupted": 0.0, "time_s": 20.0}
BAD = {"interrupted": 2.0, "time_s": 22.0}


def measure(figure: str, *values: float) -> Result:
    return Result([{figure: value} for value in values])


RIVAL = {PACEMAKER: measure("time_s", 19, 21)}
OLD_MOVE = {OLD: measure("move_s", 1)}


@pytest.mark.parametrize(
    ("trial", "own", "others", "ratio", "is_met", "pacemaker_wins"),
    [
        ("failover", measure("time_s", 1, 99, 17), RIVAL, 0.85, True, False),
        ("failover", measure("time_s", 1, 99, 17.1), RIVAL, 0.855, False, False),
        ("failover", measure("time_s", 1), {}, None, None, None),
        ("move", measure("move_s", 1.1), OLD_MOVE, 1.1, True, None),
        ("move", measure("move_s", 1.16), OLD_MOVE, 1.16, False, None),
        ("memory", measure("pss", 123.4), {OLD: measure("pss", 1234)}, 0.1, True, None),
        ("loss", Result([GOOD, GOOD]), {}, None, True, None),
        ("loss", Result([GOOD, BAD]), {PACEMAKER: Result([GOOD])}, None, False, True),
    ],
)
def test_row_has_its_ratio_and_verdict(
    *, trial: str, own: Result, others: dict[str, Result], ratio: float, is_met: bool, pacemaker_wins: bool
) -> None:
    results = {(trial, system): result for system, result in {THIS: own, **others}.items()}
    comparison = compare([BY_TRIAL[trial]], results, NAMES)
    (row,) = comparison.rows
    assert row.ratio == pytest.approx(ratio)
    assert (row.is_met, row.pacemaker_wins) == (is_met, pacemaker_wins)
    assert comparison.has_missed_target == (is_met is False)


@pytest.mark.parametrize(("with_devices", "is_met"), [(GOOD, True), (BAD, False)])
def test_fault_must_be_survived_with_devices_too(with_devices: dict[str, float], is_met: bool) -> None:
    results = {("cut", THIS): Result([GOOD]), ("cut", DEVICES): Result([with_devices])}
    (row,) = compare([BY_TRIAL["cut"]], results, NAMES | {DEVICES: "with BMCs"}).rows
    assert row.is_met is is_met


def test_table_has_each_row() -> None:
    results = {
        ("failover", THIS): measure("time_s", 17),
        ("failover", PACEMAKER): measure("time_s", 20),
        ("loss", THIS): Result([GOOD, BAD]),
        ("loss", PACEMAKER): Result([GOOD]),
        ("memory", OLD): measure("pss", 1234),
    }
    rows = [BY_TRIAL[trial] for trial in ("failover", "loss", "memory")]
    assert format_table(compare(rows, results, NAMES)).splitlines() == [
        "|  | new | abc | Pacemaker | ratio | target, at most | result |",
        "| --- | --- | --- | --- | --- | --- | --- |",
        "| median failover | 17 s | - | 20 s | 0.85 | 0.85 × Pacemaker | met |",
        f"| {rows[1].title} | 1 of 2; failover 21 s | - | 0 of 1; failover 20 s |  | 0 | **missed** |",
        f"| {rows[2].title} | - | 1230 MiB | - |  | 1.05 × abc |  |",
        "",
        f"Rows that Pacemaker wins: {rows[1].title}.",
    ]


@pytest.mark.parametrize("trial", ["failover", "loss"])
@pytest.mark.parametrize(
    ("result", "text"),
    [
        (Result([GOOD, {"interrupted": 0}]), " in 1"),
        (Result([GOOD], "timed out"), "20 s; timed out"),
        (Result([], "timed out"), "timed out"),
    ],
)
def test_incomplete_result_misses_the_target(trial: str, result: Result, text: str) -> None:
    results = {(trial, THIS): result, ("failover", PACEMAKER): measure("time_s", 100)}
    (row,) = compare([BY_TRIAL[trial]], results, NAMES).rows
    assert row.is_met is False
    assert text in row.systems[THIS].text
