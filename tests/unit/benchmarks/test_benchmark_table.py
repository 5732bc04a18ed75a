"""The table of the comparison with Pacemaker: ratios, verdicts, and the rows that Pacemaker wins."""

import pytest

from benchmarks.pacemaker.table import OLD, PACEMAKER, ROWS, SPEED_ROWS, THIS, Result, print_table

NAMES = {THIS: "new", OLD: "abc", PACEMAKER: "Pacemaker"}
BY_TRIAL = {row.trial: row for row in (*ROWS, *SPEED_ROWS)}
GOOD = {"interrupted": 0.0, "time_s": 20.0}
WINS_NONE = "\n\nRows that Pacemaker wins: none."


def measure(figure: str, *values: float) -> Result:
    return Result([{figure: value} for value in values])


RIVAL = {PACEMAKER: measure("time_s", 19, 21)}
OLD_GROWTH = {OLD: measure("multiple", 3)}


@pytest.mark.parametrize(
    ("trial", "own", "others", "ending"),
    [
        ("failover", measure("time_s", 1, 99, 17), RIVAL, f"| 20 s | 0.85 | 0.85 × Pacemaker | met |{WINS_NONE}"),
        ("failover", measure("time_s", 1, 99, 17.1), RIVAL, f"| 0.855 | 0.85 × Pacemaker | **missed** |{WINS_NONE}"),
        ("failover", measure("time_s", 1), {}, "| 1 s | - | - |  | 0.85 × Pacemaker |  |"),
        ("growth", measure("multiple", 1.25), OLD_GROWTH, "| 1.25 | 1.25 | met |"),
        ("growth", measure("multiple", 1.26), OLD_GROWTH, "| 1.26 | 1.25 | **missed** |"),
        ("memory", measure("pss", 123.4), {OLD: measure("pss", 1234)}, "| 1230 MiB | - | 0.1 | 0.65 × abc | met |"),
        ("loss", Result([GOOD, GOOD]), {}, "| 0 of 2; failover 20 s | - | - |  | 0 | met |"),
        (
            "loss",
            Result([GOOD, {"interrupted": 2, "time_s": 22}]),
            {PACEMAKER: Result([GOOD])},
            "| 1 of 2; failover 21 s | - | 0 of 1; failover 20 s |  | 0 | **missed** |\n\n"
            "Rows that Pacemaker wins: power loss of the leader, 5 % packet loss.",
        ),
    ],
)
def test_row_has_its_ratio_and_verdict(
    capsys: pytest.CaptureFixture[str], trial: str, own: Result, others: dict[str, Result], ending: str
) -> None:
    results = {(trial, system): result for system, result in {THIS: own, **others}.items()}
    assert print_table([BY_TRIAL[trial]], results, NAMES) == ("missed" in ending)
    output = capsys.readouterr().out
    assert output.startswith("|  | new | abc | Pacemaker | ratio | target, at most | result |\n| --- |")
    assert output.endswith(f"{ending}\n")


@pytest.mark.parametrize("trial", ["failover", "loss"])
@pytest.mark.parametrize(
    ("result", "text"),
    [
        (Result([GOOD, {"interrupted": 0}]), " in 1"),
        (Result([GOOD], "timed out"), "20 s; timed out"),
        (Result([], "timed out"), "timed out"),
    ],
)
def test_incomplete_result_misses_the_target(
    capsys: pytest.CaptureFixture[str], trial: str, result: Result, text: str
) -> None:
    results = {(trial, THIS): result, ("failover", PACEMAKER): measure("time_s", 100)}
    assert print_table([BY_TRIAL[trial]], results, NAMES)
    assert text in capsys.readouterr().out
