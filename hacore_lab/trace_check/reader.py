"""Read trace files into process runs, and merge those of several daemons and nodes into one possible order of events.

A process run extends from one ``begin`` line to the next. If a process was killed while it wrote, its last line may be
truncated. Any other malformed line is a problem.

In the merged order, causes come first. The lines of one daemon are in order. The transaction of revision r comes after
all transactions of lower revisions and after all reads that show a lower revision; a read that shows r comes after the
transaction r. Lines that this leaves unordered are ordered by time if they are from the same boot, and thus from the
same clock. A boot of a node ends before the next one begins.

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
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from math import inf
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.properties import STORE_ORDER, PropertyDeclaration
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from hacore_lab.trace_check.decoding import SeriesExpander, recorded_timing

NODE_DOWN_EVENTS = frozenset({"watchdog_reset", "node_died", "node_off", "power_off", "power_reset"})
"""Hardware events after which nothing runs on the node."""

NumberedLines = Iterator[tuple[int, dict[str, Any] | None]]


class TraceError(InvalidInputError):
    """There are no traces, or they cannot be read."""


class Line(msgspec.Struct, frozen=True, gc=False):
    """A trace line with its place. Fields that are used often are extracted once."""

    place: str
    """The file and the line number, as FILE:NUMBER."""
    t: float
    node: str
    daemon: str
    fields: Mapping[str, Any]
    boot: str
    """The boot whose clock ``t`` refers to."""
    request: str
    """The kind of request; "" if the line records none."""
    row: str
    worker: tuple[str, str] | None
    """The worker's service and request id; None if the line is not from a worker."""
    commit_revision: int
    """The revision of a committed transaction; 0 if the line records none."""
    read_revision: int
    """The revision that a successful read showed; -1 if the line records none."""

    @classmethod
    def of(cls, place: str, daemon: str, fields: Mapping[str, Any], boot: str) -> Line:
        request = fields.get("request", "")
        committed = request == "Transact" and _get_answer(fields, "Committed")
        snapshot = request == "Read" and _get_answer(fields, "Snapshot")
        return cls(
            place,
            fields["t"],
            fields["node"],
            daemon,
            fields,
            boot,
            request,
            fields.get("row", ""),
            worker=(fields["worker"], fields["request_id"]) if "worker" in fields else None,
            commit_revision=int(committed["revision"]) if committed else 0,
            read_revision=int(snapshot["revision"]) if snapshot else -1,
        )

    @property
    def is_verified_kill(self) -> bool:
        """Whether the line shows that all workers of an LRM have ended, and the services that it has killed."""
        return self.request == "KillServices" and self.fields["answer"] is True

    @property
    def observed_state(self) -> str:
        """The state that a probe has found; "" in other lines."""
        return str(self.answer("Observation")["state"]) if self.request == "Probe" else ""

    def answer(self, kind: str) -> Any:
        """Return the content of the answer if it is of this kind, otherwise None."""
        return _get_answer(self.fields, kind)


def _get_answer(fields: Mapping[str, Any], kind: str) -> Any:
    answer = fields.get("answer")
    return answer.get(kind) if isinstance(answer, dict) else None


@dataclass(eq=False, slots=True)
class ProcessRun:
    """One process of a daemon from start to exit, including its workers."""

    node: str
    daemon: str
    boot: str
    timing: Timing | None
    """None if the process's first line is missing."""
    tables: str
    """The digest of its tables."""
    lines: list[Line] = field(default_factory=list)

    @property
    def has_start(self) -> bool:
        """Whether the trace contains the process's start."""
        return "begin" in self.lines[0].fields and not self.lines[0].fields.get("again")


@dataclass(slots=True)
class Traces:
    """All traces that were read."""

    by_daemon: dict[tuple[str, str], list[ProcessRun]] = field(default_factory=dict)
    hardware: list[Line] = field(default_factory=list)
    malformed: list[tuple[str, str]] = field(default_factory=list)
    """The places of malformed lines, and what is wrong with them."""

    @property
    def process_runs(self) -> Iterator[ProcessRun]:
        for runs in self.by_daemon.values():
            yield from runs

    @property
    def nodes(self) -> list[str]:
        return sorted({node for node, _ in self.by_daemon})

    def add_line(self, place: str, fields: dict[str, Any]) -> None:
        """Add a line of a daemon; a ``begin`` line starts a new process run.

        So does one after lost lines: what follows them cannot be compared with what came before.
        """
        runs = self.by_daemon.setdefault((fields["node"], fields["daemon"]), [])
        if "begin" in fields and (not runs or not fields.get("again") or fields.get("lost")):
            run, problem = _start_run(fields)
            runs.append(run)
            self.malformed += [(place, problem)] if problem else []
        elif not runs:
            runs.append(ProcessRun(fields["node"], fields["daemon"], "", None, ""))
        run = runs[-1]
        run.lines.append(Line.of(place, run.daemon, fields, run.boot))


def decode_line(text: bytes) -> dict[str, Any] | None:
    """Return the fields of a line as they were written, which may be a delta; None if the line is malformed."""
    try:
        fields = msgspec.json.decode(text)
    except msgspec.DecodeError:
        return None
    return fields if isinstance(fields, dict) else None


def decode_lines(content: bytes) -> NumberedLines:
    """Yield the number and the fields of each line of a file, with deltas expanded."""
    series = SeriesExpander()
    for number, text in enumerate(content.split(b"\n"), 1):
        if not text:
            continue
        if fields := decode_line(text):
            fields = series.expand(text, fields)
        yield number, fields


def read_traces(paths: Iterable[Path]) -> Traces:
    """Read files, and all traces below directories. Raises TraceError if there are none."""
    traces = Traces()
    files = list({file.resolve(): file for path in paths for file in find_files(path)}.values())
    if not files:
        raise TraceError("there are no traces: name files, or a directory with NODE/trace/DAEMON.jsonl below it")
    hardware = []
    # Decoding takes seconds. If files were read in between, the daemons of the first ones would seem to have stopped.
    contents = {path: path.read_bytes() for path in files}
    for path in files:
        if path.name == HARDWARE_EVENTS_FILE:
            hardware += list(_read_events(path, decode_lines(contents.pop(path))))
        else:
            _read_file(path, decode_lines(contents.pop(path)), traces)
    if not traces.by_daemon:
        raise TraceError(f"there are no lines of daemons in {', '.join(map(str, files[:3]))}")
    traces.hardware = [_with_boot(traces, line) for line in hardware]
    return traces


def find_files(path: Path) -> Sequence[Path]:
    """Return the trace files of a path, each rotated file before its successor."""
    if not path.is_dir():
        return [path]
    found = {*path.rglob("trace/*.jsonl"), *path.rglob("trace/*.jsonl.1"), *path.rglob(HARDWARE_EVENTS_FILE)}
    return sorted(found, key=lambda file: (str(file).removesuffix(".1"), file.suffix != ".1"))


def _read_events(path: Path, lines: NumberedLines) -> Iterator[Line]:
    for number, fields in lines:
        if fields and "event" in fields and "node" in fields:
            yield Line.of(f"{path}:{number}", "hardware", fields, fields.get("boot", ""))


def _with_boot(traces: Traces, line: Line) -> Line:
    """Return a hardware event with the boot of its node: all nodes of a local cluster have the hardware log's clock."""
    boots = [run.boot for run in traces.process_runs if run.node == line.node and run.lines[0].t <= line.t]
    return line if line.boot or not boots else replace(line, boot=boots[-1])


def _read_file(path: Path, lines: NumberedLines, traces: Traces) -> None:
    truncated = ""
    for number, fields in lines:
        place = f"{path}:{number}"
        if fields is None:
            if truncated:
                traces.malformed.append((truncated, "malformed, although its process continued"))
            truncated = place
            continue
        problem = line_problem(fields)
        if problem:
            traces.malformed.append((place, problem))
            continue
        begins = "begin" in fields
        if truncated and not begins:
            traces.malformed.append((truncated, "malformed, although its process continued"))
        truncated = ""
        traces.add_line(place, fields)


def _start_run(fields: dict[str, Any]) -> tuple[ProcessRun, str]:
    """Return the process run that a ``begin`` line starts, and what is wrong with the line; "" if nothing."""
    begin = fields["begin"]
    try:
        return ProcessRun(fields["node"], fields["daemon"], begin["boot"], recorded_timing(begin), begin["tables"]), ""
    except (TimingError, TypeError, KeyError) as problem:
        run = ProcessRun(fields["node"], fields["daemon"], begin.get("boot", ""), None, "")
        return run, f"an invalid `begin`: {problem}"


COMMON_KEYS: dict[str, tuple[type, ...]] = {"t": (float, int), "node": (str,), "daemon": (str,)}
"""The keys of every line, with their types."""
REQUIRED_KEYS: dict[str, tuple[str, ...]] = {
    "row": ("from", "to", "facts"),
    "event": ("about",),
    "request": ("answer",),
    "worker": ("request_id",),
    "Transact": ("checks", "writes"),
    "Spawn": ("job",),
    "StopCopy": ("job",),
    "RowsDecided": ("decided",),
    "Reply": ("client", "reply"),
    "OpenWatchdog": ("deadline_s",),
    "KeepAlive": ("deadline_s",),
    "AskPeers": ("peers", "number"),
    "SendAgreement": ("peer", "number"),
    "KillServices": ("jobs",),
}
"""The keys that a line must also have, by another key of it or by the kind of its request."""
DAEMONS = frozenset({"crm", "lrm", "watchdog"})


def line_problem(fields: dict[str, Any]) -> str:
    """Return what is wrong with a line's fields; "" if nothing."""
    if "delta" in fields:
        return "a delta that is malformed, or whose base is missing or damaged"
    missing = [name for name, kind in COMMON_KEYS.items() if not isinstance(fields.get(name), kind)]
    names = (*fields, str(fields.get("request")))
    missing += [key for name in names if name in REQUIRED_KEYS for key in REQUIRED_KEYS[name] if key not in fields]
    if missing:
        return f"a line without {', '.join(missing)}"
    if fields["daemon"] not in DAEMONS:
        return f"{fields['daemon']} is not a daemon"
    kinds = fields.keys() & {"begin", "row", "event", "request"}
    return (
        "" if len(kinds) == 1 else f"a line must have one of begin, row, event, request; this one has {sorted(kinds)}"
    )


@dataclass(frozen=True, slots=True)
class TraceProblem:
    """A violated property: its name, the node, the time on its clock, a description, and the lines that show it."""

    name: str
    node: str
    t: float
    text: str
    lines: tuple[str, ...]

    @classmethod
    def at(cls, broken: PropertyDeclaration, text: str, line: Line, *others: Line) -> TraceProblem:
        return cls(broken.name, line.node, line.t, text, (line.place, *(other.place for other in others)))

    def __str__(self) -> str:
        return f"{self.name}: {self.node} at {self.t:.3f}: {self.text} ({', '.join(self.lines)})"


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
    problems: tuple[TraceProblem, ...]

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


def _order_problems(streams: Iterable[list[Line]]) -> Iterator[TraceProblem]:
    """Yield the lines whose revision contradicts the order of their daemon's lines, or another transaction."""
    taken: dict[int, Line] = {}
    for lines in streams:
        last: tuple[RevisionKey, Line] | None = None
        for line in lines:
            key = revision_key(line)
            if key is None:
                continue
            if last and key < last[0]:
                yield TraceProblem.at(
                    STORE_ORDER, f"revision {key[0]} after {last[0][0]}: revisions never decrease", line, last[1]
                )
                continue
            if line.commit_revision and taken.setdefault(line.commit_revision, line) is not line:
                yield TraceProblem.at(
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
