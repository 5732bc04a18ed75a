"""Merge the traces of several daemons and nodes into one possible order of events.

Causes come first. The lines of one daemon are in order. The transaction of revision r comes after all transactions of
lower revisions and after all reads that show a lower revision; a read that shows r comes after the transaction r.
Lines that this leaves unordered are ordered by time if they are from the same boot, and thus from the same clock. A
boot of a node ends before the next one begins.

The clocks of different boots are aligned by means of the store. Each operation of the store took place, on the clock of
the daemon that requested it, between the daemon's previous line and the line with the answer. So two operations in a
known order, requested from different boots, limit the difference of the two clocks. The middle between the limits is
used as the difference, with an error of at most half their distance. This never changes the order given by revisions.
With only one limit, as between two boots in the traces of a single node, the time of day decides.
"""

from __future__ import annotations

import heapq
from bisect import insort
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby, pairwise
from math import inf

import msgspec

from hacore.protocol.properties import STORE_ORDER
from hacore.trace.problem import Problem
from hacore.trace.reader import Line, Traces

RevisionKey = tuple[int, int]


class TimedLine(msgspec.Struct, frozen=True, gc=False):
    """A line with its time on a common clock, that of the first boot."""

    at: float
    line: Line


@dataclass(frozen=True, slots=True)
class MergedTrace:
    """All lines in one order, and the problems found while merging."""

    moments: tuple[TimedLine, ...]
    clock_error_s: dict[str, float]
    """By boot: the maximum error of its lines' time on the common clock, in seconds."""
    problems: tuple[Problem, ...]

    def uncertainty_s(self, one: str, other: str) -> float:
        """Return the maximum error when times of two boots are compared, in seconds."""
        return 0.0 if one == other else self.clock_error_s.get(one, 0.0) + self.clock_error_s.get(other, 0.0)


def merge_traces(traces: Traces) -> MergedTrace:
    """Merge traces. Lines that contradict every order are reported, and keep their place among their daemon's lines."""
    streams = [[line for run in runs for line in run.lines] for runs in traces.by_daemon.values()]
    problems = list(_order_problems(streams))
    wrong = {place for problem in problems for place in problem.lines[:1]}
    keys = {
        line.place: key
        for lines in streams
        for line in lines
        if (key := revision_key(line)) and line.place not in wrong
    }
    offsets, slack = _align_clocks(streams, keys, {line.boot: line.t for line in traces.hardware})
    moments = tuple(_ordered_lines(list(_insert_hardware_events(streams, traces)), keys, offsets))
    return MergedTrace(moments, slack, tuple(problems))


def _insert_hardware_events(streams: list[list[Line]], traces: Traces) -> Iterator[list[Line]]:
    """Insert the events of each node's emulated hardware into the lines of its LRM."""
    ends = {node: deque(line for line in traces.hardware if line.node == node) for node in traces.nodes}
    for lines in streams:
        node, daemon = lines[0].node, lines[0].daemon
        if daemon == "lrm":
            yield list(_interleave(lines, ends.pop(node)))
        else:
            yield lines
    yield from map(list, ends.values())


def _interleave(lines: list[Line], events: deque[Line]) -> Iterator[Line]:
    """Insert events into the lines of the same boot by time, or else between the lines of two boots."""
    boots = {boot: number for number, boot in enumerate(dict.fromkeys(line.boot for line in lines))}
    for line in lines:
        while events and (boots.get(events[0].boot, -1), events[0].t) < (boots[line.boot], line.t):
            yield events.popleft()
        yield line
    yield from events


def revision_key(line: Line) -> RevisionKey | None:
    """Return the line's position by revision, a transaction before the reads that show it; None if it has none."""
    if line.commit_revision:
        return line.commit_revision, 0
    return (line.read_revision, 1) if line.read_revision >= 0 else None


def _order_problems(streams: Iterable[list[Line]]) -> Iterator[Problem]:
    """Yield the lines whose revision contradicts the order of their daemon's lines, or another transaction."""
    taken: dict[int, Line] = {}
    for lines in streams:
        last: tuple[RevisionKey, Line] | None = None
        for line in lines:
            key = revision_key(line)
            if key is None:
                continue
            if last and key < last[0]:
                yield Problem.at(
                    STORE_ORDER, f"revision {key[0]} after {last[0][0]}: revisions never decrease", line, last[1]
                )
                continue
            if line.commit_revision and taken.setdefault(line.commit_revision, line) is not line:
                yield Problem.at(
                    STORE_ORDER, f"two transactions have revision {key[0]}", line, taken[line.commit_revision]
                )
            last = key, line


# -------------------------------------------------------------------------------------------------------- clocks


def _align_clocks(
    streams: Iterable[list[Line]], keys: dict[str, RevisionKey], boot_ends: dict[str, float]
) -> tuple[dict[str, float], dict[str, float]]:
    """Return for each boot the offset of its clock to the common one, and the maximum error of this offset.

    ``boot_ends``: when boots ended, on their own clocks.
    """
    spans = sorted(_commit_spans(streams, keys), key=lambda span: span[0])
    bounds = _offset_bounds(spans)
    for one, other in (pair for lines in streams for pair in pairwise(lines)):
        if one.boot != other.boot:  # one boot of a node ends before the next one begins
            ended_s = max(one.t, boot_ends.get(one.boot, one.t))
            bounds[one.boot, other.boot] = min(bounds.get((one.boot, other.boot), inf), other.t - ended_s)
    _tighten_bounds(bounds)
    readings = (line for lines in streams for line in lines if line.request == "WallClock")
    boot_dates_s = {line.boot: line.fields["answer"] - line.t for line in readings}
    offsets, slack = dict[str, float](), dict[str, float]()
    for boot in dict.fromkeys(
        [*(boot for _, boot, _, _ in spans), *(line.boot for lines in streams for line in lines)]
    ):
        least, most = _offset_range(bounds, offsets, boot)
        known = [at for at in (least, most) if abs(at) < inf] or [0.0]
        offsets[boot] = sum(known) / len(known)
        dated = [other for other in offsets if other != boot and {other, boot} <= boot_dates_s.keys()]
        if dated and most - least == inf:
            by_date = offsets[dated[0]] + boot_dates_s[boot] - boot_dates_s[dated[0]]
            offsets[boot] = min(max(by_date, least), most)
        slack[boot] = abs(most - least) / 2 if most - least < inf else 0.0
    return offsets, slack


def _tighten_bounds(bounds: dict[tuple[str, str], float]) -> None:
    """Derive bounds for a pair of boots from those of two other pairs.

    The bounds of drifting clocks may contradict each other slightly; no bound is derived from a contradiction.
    """
    boots = dict.fromkeys(boot for pair in bounds for boot in pair)
    for middle in boots:
        before = [(one, bounds[one, middle]) for one in boots if (one, middle) in bounds]
        after = [(other, bounds[middle, other]) for other in boots if (middle, other) in bounds]
        for one, first in before:
            for other, second in after:
                more = max(first + second, -bounds.get((other, one), inf))
                if one != other and more < bounds.get((one, other), inf):
                    bounds[one, other] = more


def _offset_range(bounds: dict[tuple[str, str], float], offsets: dict[str, float], boot: str) -> tuple[float, float]:
    """Return the least and the greatest offset of a boot, given those of others. Drifting clocks may cross the two."""
    least = max((offset - bounds.get((one, boot), inf) for one, offset in offsets.items()), default=-inf)
    most = min((offset + bounds.get((boot, one), inf) for one, offset in offsets.items()), default=inf)
    return least, most


def _commit_spans(
    streams: Iterable[list[Line]], keys: dict[str, RevisionKey]
) -> Iterator[tuple[RevisionKey, str, float, float]]:
    """Yield each operation of the store: its key, the boot, and the times on the boot's clock that enclose it."""
    for lines in streams:
        before = lines[0] if lines else None
        for line in lines:
            if before and line.place in keys:
                yield keys[line.place], line.boot, before.t if before.boot == line.boot else line.t, line.t
            if line.worker is None:
                before = line


def _offset_bounds(spans: Iterable[tuple[RevisionKey, str, float, float]]) -> dict[tuple[str, str], float]:
    """Return for each pair of boots by how much the first one's offset may exceed the second one's.

    The order of two reads that show the same revision is not known.
    """
    latest: dict[str, float] = {}
    bounds: dict[tuple[str, str], float] = {}
    for _, alike in groupby(spans, key=lambda span: span[0]):
        same = list(alike)
        for _, boot, _, end in same:
            for other, at in latest.items():
                if other != boot:
                    bounds[other, boot] = min(bounds.get((other, boot), inf), end - at)
        for _, boot, begin, _ in same:
            latest[boot] = max(latest.get(boot, -inf), begin)
    return bounds


# --------------------------------------------------------------------------------------------------------- order


def _ordered_lines(
    streams: list[list[Line]], keys: dict[str, RevisionKey], offsets: dict[str, float]
) -> Iterator[TimedLine]:
    queues = [deque(lines) for lines in streams if lines]
    outstanding = deque(sorted(keys.values()))
    ready: list[tuple[float, int]] = []
    waiting: list[tuple[RevisionKey, float, int]] = []

    def enqueue(number: int) -> None:
        """Mark the queue's first line as ready, or as waiting for its revision's turn."""
        if queues[number]:
            line = queues[number][0]
            at = line.t + offsets.get(line.boot, 0.0)
            if line.place in keys:
                insort(waiting, (keys[line.place], at, number))
            else:
                heapq.heappush(ready, (at, number))

    for number in range(len(queues)):
        enqueue(number)
    while ready or waiting:
        if waiting and waiting[0][0] == outstanding[0] and (not ready or waiting[0][1:] <= ready[0]):
            outstanding.popleft()
            _, at, number = waiting.pop(0)
        else:
            at, number = heapq.heappop(ready)
        yield TimedLine(at, queues[number].popleft())
        enqueue(number)
