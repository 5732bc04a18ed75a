"""Durations as operators write them, in options and in the cluster file."""

from __future__ import annotations

import re

from hacore.core.errors import InvalidInputError

UNITS_S = {"d": 86_400, "h": 3600, "min": 60, "m": 60, "s": 1, "": 1, "ms": 0.001}
_TERM = r"(\d{1,12}(?:\.\d+)?) ?(d|h|min|ms|m|s|$) ?"


def parse_duration(value: object) -> float:
    """Return the seconds of a text such as ``30s``, ``5min`` or ``1h30min``. A number alone is in seconds.

    Raises InvalidInputError.
    """
    if not re.fullmatch(f"(?:{_TERM})+", text := str(value)):
        raise InvalidInputError(f"'{value}' is not a duration; write a number with ms, s, min, h or d, such as 30s")
    terms = re.findall(_TERM, text)
    if len(terms) > 1 and not terms[-1][1]:
        raise InvalidInputError(f"'{value}' is ambiguous; give each number its unit, such as 1h30min or 1min30s")
    return round(sum(float(number) * UNITS_S[unit] for number, unit in terms), 6)


def format_duration(duration_s: float) -> str:
    """Return a duration in the largest unit that keeps it exact, for :func:`parse_duration`."""
    unit = next((unit for unit in ("d", "h", "min") if duration_s and not duration_s % UNITS_S[unit]), "s")
    return f"{duration_s / UNITS_S[unit]:f}".rstrip("0").removesuffix(".") + unit
