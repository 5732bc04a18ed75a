"""Durations with units."""

import pytest

from hacore.core.documents.time_units import format_duration, parse_duration
from hacore.core.errors import InvalidInputError


@pytest.mark.parametrize(
    ("text", "duration_s", "shown"),
    [("90", 90, "90s"), ("0", 0, "0s"), ("250ms", 0.25, "0.25s"), ("1h 30m", 5400, "90min"), ("2d", 172_800, "2d")],
)
def test_duration_is_read_and_written(text: str, duration_s: float, shown: str) -> None:
    assert (parse_duration(text), format_duration(duration_s)) == (duration_s, shown)
    assert parse_duration(shown) == duration_s


@pytest.mark.parametrize("value", ["", "-1", "5 weeks", "s", "nan", "inf", True, [30]])
def test_anything_else_is_refused(value: object) -> None:
    with pytest.raises(InvalidInputError, match="such as 30s"):
        parse_duration(value)


@pytest.mark.parametrize("text", ["1h30", "1h 30", "2min5", "1d12", "1h30min15", "1s500 "])
def test_number_without_a_unit_after_another_is_refused(text: str) -> None:
    with pytest.raises(InvalidInputError, match="is ambiguous; give each number its unit"):
        parse_duration(text)
