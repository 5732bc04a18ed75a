"""What a cell has measured, its verdict, and the table of all cells. Nothing here does input or output."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import pairwise

from msgspec import Struct

MIN_OUTAGE_S = 1.0
"""A shorter time between two confirmed writes is no outage."""


class Failure(StrEnum):
    """The ways in which a cell can fail. No time is among them."""

    LOST_WRITES = "lost writes"
    RAN_TWICE = "ran twice"
    NEEDED_PERSON = "needed a person"
    LEFT_OFF = "left off"
    """In a sequence: the clients were served, but hacore did not switch a fenced machine on again."""
    NOT_NOTIFIED = "not notified"
    """A person was needed, and no notification was sent; or no title of a failover has named a service."""
    TOO_MANY_NOTIFICATIONS = "too many notifications"
    FALSE_STATUS = "false status"
    INTERRUPTED = "interrupted"
    """A planned step has restarted a service that could have stayed, or has left one down that could have moved."""


class KnownFailure(Struct, frozen=True):
    """How a cell fails today, and why. A cell with failures that occur only ``sometimes`` is a race."""

    cause: str
    always: set[Failure] = set()
    sometimes: set[Failure] = set()


class Outage(Struct, frozen=True):
    """The seconds for which a client was not served."""

    duration_s: float
    has_ended: bool
    """False if the client was still waiting when the watch ended."""


class Result(Struct, frozen=True):
    """One row of the table."""

    site: str
    event: str
    outages: dict[str, Outage]
    """By client."""
    lost_writes: int
    evidence: dict[Failure, str]
    """What was seen of each failure."""
    notifications: list[str]
    """The titles of those that announce a problem or a change of its level, until the site was repaired."""
    known: KnownFailure | None

    @property
    def surprise(self) -> str:
        """How the cell differs from the list of known failures; "" if it does not."""
        known = self.known or KnownFailure("")
        if new := self.evidence.keys() - known.always - known.sometimes:
            return "; ".join(f"{failure}: {self.evidence[failure]}" for failure in sorted(new))
        if gone := known.always - self.evidence.keys():
            return f"no longer fails with {', '.join(sorted(gone))}; correct known_failures.py"
        return ""

    @property
    def verdict(self) -> str:
        if self.surprise:
            return "UNEXPECTED"
        if not self.known:
            return "passes"
        if self.known.always:
            return "known failure"
        return "race, lost" if self.evidence else "race, won"


def measure_outage(began_s: float, confirmations_s: Sequence[float], ended_s: float, *, is_served: bool) -> Outage:
    """Return the sum of the long gaps between the confirmed writes of a watch."""
    gaps_s = [later - earlier for earlier, later in pairwise([began_s, *confirmations_s, ended_s])]
    return Outage(sum(gap_s for gap_s in gaps_s if gap_s >= MIN_OUTAGE_S), is_served)


HEADER = (
    *("site", "event", "seconds without service", "lost writes", "ran twice"),
    *("person needed", "status true", "notifications", "verdict"),
)


def format_table(results: Sequence[Result]) -> Iterator[str]:
    """Yield the lines of a Markdown table."""
    rows = [HEADER, *map(_format_row, results)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, tuple("-" * width for width in widths))
    for row in rows:
        yield "| " + " | ".join(map(str.ljust, row, widths)) + " |"


def format_failures(results: Sequence[Result]) -> Iterator[str]:
    """Yield a line for each failure that was seen."""
    for result in results:
        for failure, evidence in result.evidence.items():
            yield f"{result.site}-{result.event}: {failure}: {evidence}"


def _format_row(result: Result) -> tuple[str, ...]:
    return (
        result.site,
        result.event,
        ", ".join(_format_outage(client, outage) for client, outage in result.outages.items()),
        str(result.lost_writes),
        "YES" if Failure.RAN_TWICE in result.evidence else "no",
        "YES" if Failure.NEEDED_PERSON in result.evidence else "no",
        "NO" if Failure.FALSE_STATUS in result.evidence else "yes",
        str(len(result.notifications)),
        result.verdict,
    )


def _format_outage(client: str, outage: Outage) -> str:
    bound = "" if outage.has_ended else ">"
    return f"{client} {bound}{outage.duration_s:.0f}"
