"""Find a clock that drifts by more than the protocol allows.

Take two operations of the store, and two others that enclose them. A node's clock cannot measure much more time between
the inner two than another node's clock measures between the outer two. If it does, one of the two clocks is wrong: the
one that disagrees with most others.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from hacore.explain.trace_history import History
from hacore.explain.wording import Evidence, join_names
from hacore.trace.merge import RevisionKey, revision_key

MIN_EVIDENCE_S = 0.01
"""Smaller differences may come from rounding."""


@dataclass(frozen=True, slots=True)
class ClockBound:
    """An operation of the store for a node, and the times on that node's clock between which it took place."""

    key: RevisionKey
    begin_s: float
    end_s: float
    at: float
    place: str


@dataclass(frozen=True, slots=True)
class ClockDrift:
    """The time that two clocks measured between the same two operations: the longer and the shorter one."""

    first: ClockBound
    last: ClockBound
    longer_s: float
    shorter_s: float


def find_clock_drift(history: History, node: str, begin: float, end: float) -> Evidence | None:
    """Return how far the node's clock drifted from the others between two times; None if it did not."""
    own, drift = list(_clock_bounds(history, node, begin, end)), _allowed_drift(history)
    bounds_of_others = {
        other: list(_clock_bounds(history, other, begin, end)) for other in history.nodes if other != node
    }
    for fast in (True, False):
        found = {
            other: found_drift
            for other, bounds in bounds_of_others.items()
            if (found_drift := _largest_drift(own, bounds, drift) if fast else _largest_drift(bounds, own, drift))
        }
        if 2 * len(found) > len([bounds for bounds in bounds_of_others.values() if bounds]):
            earliest = min(found.values(), key=lambda each: each.first.at)
            ours, theirs = (earliest.longer_s, earliest.shorter_s) if fast else (earliest.shorter_s, earliest.longer_s)
            than = "at most" if fast else "at least"
            measured = (
                f"it measured {ours:.2f} s, but {than} {theirs:.2f} s passed on the clock of {join_names(list(found))}"
            )
            text = f"the clock of {node} ran too {'fast' if fast else 'slow'}: {measured}"
            return Evidence(earliest.first.at, text, (earliest.first.place, earliest.last.place))
    return None


def _allowed_drift(history: History) -> float:
    return max((run.timing.drift for run in history.traces.process_runs if run.timing), default=0.0)


def _clock_bounds(history: History, node: str, begin: float, end: float) -> Iterator[ClockBound]:
    """Yield the bounds of the node's last boot between two times, in the store's order."""
    found = []
    for daemon in ("lrm", "crm"):
        moments = history.between(node, daemon, begin, end)
        for one, other in pairwise(moment for moment in moments if moment.line.worker is None):
            key = revision_key(other.line)
            if key and one.line.boot == other.line.boot:
                found.append((ClockBound(key, one.line.t, other.line.t, other.at, other.line.place), other.line.boot))
    found.sort(key=lambda entry: entry[0].key)
    yield from (bound for bound, boot in found if boot == found[-1][1])


def _largest_drift(ones: list[ClockBound], others: list[ClockBound], drift: float) -> ClockDrift | None:
    """Return where the first clock exceeds what the second one allows by the most; None if it nowhere does.

    The order of two reads that show the same revision is not known.
    """
    keys = [bound.key for bound in others]
    ones = [bound for bound in ones if keys and keys[0] < bound.key < keys[-1]]
    found: list[tuple[float, ClockDrift]] = []
    for first in ones:
        since, until = others[bisect_left(keys, first.key) - 1], others[bisect_right(keys, ones[-1].key)]
        longer_s, shorter_s = ones[-1].begin_s - first.end_s, until.end_s - since.begin_s
        excess_s = longer_s * (1 - drift) - shorter_s * (1 + drift)
        found.append((excess_s, ClockDrift(first, ones[-1], longer_s, shorter_s)))
    excess_s, largest = max(found, key=lambda entry: entry[0], default=(0.0, None))
    return largest if excess_s > MIN_EVIDENCE_S else None
