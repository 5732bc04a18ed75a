"""The verdicts and the table of `make sites`."""

import pytest

from tests.system.sites.results import Failure, KnownFailure, Outage, Result, format_table, measure_outage

TWICE = Failure.RAN_TWICE
PERSON = Failure.NEEDED_PERSON
KNOWN = KnownFailure("a cause", always={TWICE})
RACE = KnownFailure("a cause", sometimes={TWICE})


def make_result(failures: list[Failure], known: KnownFailure | None) -> Result:
    outages = {"database": Outage(3.4, has_ended=True), "shop": Outage(90.2, has_ended=False)}
    return Result("pair", "crash", outages, 0, dict.fromkeys(failures, "seen"), ["a title"], known)


@pytest.mark.parametrize(
    ("failures", "known", "verdict"),
    [
        ([], None, "passes"),
        ([TWICE], None, "UNEXPECTED"),
        ([TWICE], KNOWN, "known failure"),
        ([], KNOWN, "UNEXPECTED"),
        ([PERSON], KNOWN, "UNEXPECTED"),
        ([TWICE, PERSON], KNOWN, "UNEXPECTED"),
        ([TWICE], RACE, "race, lost"),
        ([], RACE, "race, won"),
        ([PERSON], RACE, "UNEXPECTED"),
    ],
)
def test_cell_must_fail_exactly_as_listed(failures: list[Failure], known: KnownFailure | None, verdict: str) -> None:
    result = make_result(failures, known)
    assert result.verdict == verdict
    assert bool(result.surprise) == (verdict == "UNEXPECTED")


def test_outage_is_the_sum_of_the_long_gaps() -> None:
    assert measure_outage(0, [0.5, 1, 4, 4.5, 6.5], 7, is_served=True) == Outage(5, has_ended=True)
    assert measure_outage(0, [0.5], 90.5, is_served=False) == Outage(90, has_ended=False)
    assert measure_outage(0, [], 90, is_served=False) == Outage(90, has_ended=False)


def test_table_has_a_row_per_cell() -> None:
    header, _, row = (
        [cell.strip() for cell in line.split("|")] for line in format_table([make_result([TWICE], KNOWN)])
    )
    assert dict(zip(header[1:-1], row[1:-1], strict=True)) == {
        "site": "pair",
        "event": "crash",
        "seconds without service": "database 3, shop >90",
        "lost writes": "0",
        "ran twice": "YES",
        "person needed": "no",
        "status true": "yes",
        "notifications": "1",
        "verdict": "known failure",
    }
