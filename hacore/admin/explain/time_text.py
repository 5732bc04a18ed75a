"""Times of day for operators. All are in UTC."""

from __future__ import annotations

from datetime import UTC, datetime


def format_clock(at_s: float) -> str:
    """Format a time in UTC, within a sentence that has its own date."""
    return f"{datetime.fromtimestamp(at_s, UTC):%H:%M:%S}"


def format_moment(at_s: float, now_s: float) -> str:
    """Return "at 03:12:40 UTC"; with the date, unless that is today."""
    day = datetime.fromtimestamp(at_s, UTC).date()
    moment = f"at {format_clock(at_s)} UTC"
    return moment if day == datetime.fromtimestamp(now_s, UTC).date() else f"{moment} on {day}"


def format_time(at_s: float) -> str:
    """Format a time of day in UTC, so that it reads the same on every node."""
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"
