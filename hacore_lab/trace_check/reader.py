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

from bisect import insort
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from itertools import chain, groupby, pairwise, product
from math import inf
from operator import itemgetter
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from hacore.core.errors import InvalidInputError
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.properties import STORE_ORDER, WELL_FORMED, PropertyDeclaration
from hacore.interlock.locks import FENCING_OWNER, agent_lock_key
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from hacore_lab.trace_check.decoding import SeriesExpander

NODE_DOWN_EVENTS = frozenset({"watchdog_reset", "node_died", "node_off", "power_off", "power_reset"})
"""Hardware events after which nothing runs on the node."""
LOCK_PREFIX = agent_lock_key("")


class TraceError(InvalidInputError):
    """There are no traces, or they cannot be read."""


class Line(Struct, eq=False, gc=False):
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
    worker: tuple[str, str] | None = None
    """The worker's service and request id; None if the line is not from a worker."""
    commit_revision: int = 0
    """The revision of a committed transaction; 0 if the line records none."""
    read_revision: int = -1
    """The revision that a successful read showed; -1 if the line records none."""
    at: float = 0.0
    """The time on a common clock, that of the first boot. :func:`merge_traces` sets it."""

    @classmethod
    def of(cls, place: str, daemon: str, fields: Mapping[str, Any], boot: str) -> Line:
        request, row = fields.get("request", ""), fields.get("row", "")
        line = cls(place, fields["t"], fields["node"], daemon, fields, boot, request, row)
        if "worker" in fields:
            line.worker = fields["worker"], fields["request_id"]
        if request == "Transact" and (committed := line.answer("Committed")):
            line.commit_revision = int(committed["revision"])
        elif request == "Read" and (snapshot := line.answer("Snapshot")):
            line.read_revision = int(snapshot["revision"])
        return line

    def __getitem__(self, key: str) -> Any:
        return self.fields[key]

    def answer(self, kind: str) -> Any:
        """Return the content of the answer if it is of this kind, otherwise None."""
        answer = self.fields.get("answer")
        return answer.get(kind) if isinstance(answer, dict) else None

    @property
    def event(self) -> str:
        return str(self.fields.get("event"))

    @property
    def writes(self) -> Any:
        """The values that a transaction writes, by key, even if it has not committed; none in other lines."""
        return self.fields.get("writes", {})

    @property
    def is_accepted(self) -> bool:
        """Whether the multiplexer has accepted the request."""
        return self.answer("Accepted") is not None

    @property
    def is_verified_kill(self) -> bool:
        """Whether the line shows that all workers of an LRM have ended, and the services that it has killed."""
        return self.request == "KillServices" and self["answer"] is True

    def find_fenced_nodes(self) -> Iterator[str]:
        """Yield the nodes whose locks a transaction takes for fencing."""
        for key, lock in self.writes.items():
            if key.startswith(LOCK_PREFIX) and lock["owner"] == FENCING_OWNER:
                yield key.removeprefix(LOCK_PREFIX)


class ProcessRun(Struct, eq=False):
    """One process of a daemon from start to exit, including its workers."""

    node: str
    daemon: str
    boot: str = ""
    timing: Timing | None = None
    """None if the process's first line is missing."""
    tables: str = ""
    """The digest of its tables."""
    lines: list[Line] = []

    @property
    def has_start(self) -> bool:
        """Whether the trace contains the process's start."""
        first = self.lines[0].fields
        return "begin" in first and not first.get("again")


class Traces(Struct):
    """All traces that were read."""

    by_daemon: dict[tuple[str, str], list[ProcessRun]] = {}
    hardware: list[Line] = []
    malformed: list[TraceProblem] = []

    @property
    def process_runs(self) -> list[ProcessRun]:
        return [run for runs in self.by_daemon.values() for run in runs]

    @property
    def nodes(self) -> list[str]:
        return sorted({node for node, _ in self.by_daemon})

    def add_line(self, place: str, fields: dict[str, Any]) -> None:
        """Add a line of a daemon; a ``begin`` line starts a new process run.

        So does one after lost lines: what follows them cannot be compared with what came before.
        """
        node, daemon = fields["node"], fields["daemon"]
        runs = self.by_daemon.setdefault((node, daemon), [])
        if "begin" in fields and (not runs or not fields.get("again") or fields.get("lost")):
            begin = fields["begin"]
            runs.append(run := ProcessRun(node, daemon))
            try:
                run.boot = begin["boot"]
                run.timing, run.tables = Timing(**begin["timing"]), begin["tables"]
            except (TimingError, TypeError, KeyError) as problem:
                self.add_malformed(place, f"an invalid `begin`: {problem}")
        elif not runs:
            runs.append(ProcessRun(node, daemon))
        runs[-1].lines.append(Line.of(place, daemon, fields, runs[-1].boot))

    def add_malformed(self, place: str, text: str) -> None:
        self.malformed.append(TraceProblem(WELL_FORMED.name, "", 0.0, text, (place,)))


def decode_line(text: bytes) -> dict[str, Any] | None:
    """Return the fields of a line as they were written, which may be a delta; None if the line is malformed."""
    try:
        fields = msgspec.json.decode(text)
    except msgspec.DecodeError:
        return None
    return fields if isinstance(fields, dict) else None


def decode_lines(content: bytes) -> Iterator[tuple[int, dict[str, Any] | None]]:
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
    # Decoding takes seconds. If files were read in between, the daemons of the first ones would seem to have stopped.
    contents = {path: path.read_bytes() for path in files}
    for path in files:
        _read_file(path, contents.pop(path), traces)
    if not traces.by_daemon:
        raise TraceError(f"there are no lines of daemons in {', '.join(map(str, files[:3]))}")
    for event in traces.hardware:  # all nodes of a local cluster have the clock of the hardware log
        boots = [run.boot for run in traces.process_runs if run.node == event.node and run.lines[0].t <= event.t]
        if boots and not event.boot:
            event.boot = boots[-1]
    return traces


def find_files(path: Path) -> Sequence[Path]:
    """Return the trace files of a path, each rotated file before its successor."""
    if not path.is_dir():
        return [path]
    found = {*path.rglob("trace/*.jsonl"), *path.rglob("trace/*.jsonl.1"), *path.rglob(HARDWARE_EVENTS_FILE)}
    return sorted(found, key=lambda file: (str(file).removesuffix(".1"), file.suffix != ".1"))


def _read_file(path: Path, content: bytes, traces: Traces) -> None:
    truncated = ""
    for number, fields in decode_lines(content):
        place = f"{path}:{number}"
        if path.name == HARDWARE_EVENTS_FILE:
            if fields and "event" in fields and "node" in fields:
                traces.hardware.append(Line.of(place, "hardware", fields, fields.get("boot", "")))
        elif fields is not None and (problem := line_problem(fields)):
            traces.add_malformed(place, problem)
        else:
            if truncated and not (fields and "begin" in fields):
                traces.add_malformed(truncated, "malformed, although its process continued")
            truncated = "" if fields else place
            if fields:
                traces.add_line(place, fields)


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
    return "" if len(kinds) == 1 else f"a line must have one of begin, row, event, request; it has {sorted(kinds)}"


class TraceProblem(Struct, frozen=True):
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


class LineChecker(Struct, dict=True):
    """Follows lines one by one. A subclass has its state as fields, and reports the problems of the current line."""

    def check(self, line: Line) -> list[TraceProblem]:
        """Return the problems of the next line."""
        self.line = line
        self._problems: list[TraceProblem] = []
        self.follow(line)
        return self._problems

    def follow(self, line: Line) -> None:
        """Check the line, and update the state."""

    def report(self, broken: PropertyDeclaration, text: str, *evidence: Line) -> None:
        self._problems.append(TraceProblem.at(broken, text, self.line, *evidence))


RevisionKey = tuple[int, int]
"""The position of a line by revision: a transaction comes before the reads that show it."""
Streams = list[list[Line]]
"""The lines of each daemon."""
Bounds = dict[tuple[str, str], float]
"""For each pair of boots: by how much the first one's offset to the common clock may exceed the second one's."""


class MergedTrace(Struct):
    """All lines in one order, and the problems found while merging."""

    lines: list[Line]
    clock_error_s: dict[str, float]
    """By boot: the maximum error of its lines' time on the common clock, in seconds."""
    problems: list[TraceProblem]


def merge_traces(traces: Traces) -> MergedTrace:
    """Merge traces. Lines that contradict every order are reported, and keep their place among their daemon's lines."""
    streams = [[line for run in runs for line in run.lines] for runs in traces.by_daemon.values()]
    keys, problems = _find_revision_keys(streams)
    bounds = _find_bounds(streams, keys, {line.boot: line.t for line in traces.hardware})
    offsets, errors_s = _align_clocks(streams, keys, bounds)
    events = {node: deque(line for line in traces.hardware if line.node == node) for node in traces.nodes}
    for lines in streams:
        if lines[0].daemon == "lrm":
            lines[:] = _interleave(lines, events.pop(lines[0].node))
    return MergedTrace(list(_order_lines([*map(deque, streams), *events.values()], keys, offsets)), errors_s, problems)


def _interleave(lines: list[Line], events: deque[Line]) -> Iterator[Line]:
    """Insert hardware events into the lines of the same boot by time, or else between the lines of two boots."""
    boots = {boot: number for number, boot in enumerate(dict.fromkeys(line.boot for line in lines))}
    for line in lines:
        while events and (boots.get(events[0].boot, -1), events[0].t) < (boots[line.boot], line.t):
            yield events.popleft()
        yield line
    yield from events


def _find_revision_keys(streams: Streams) -> tuple[dict[Line, RevisionKey], list[TraceProblem]]:
    """Return the keys of the store's operations, and a problem instead for each that contradicts an earlier one."""
    keys, problems, commits = dict[Line, RevisionKey](), [], dict[int, Line]()
    for lines in streams:
        last_key, last = (0, 0), lines[0]
        for line in lines:
            key = (line.commit_revision, 0) if line.commit_revision else (line.read_revision, 1)
            if key[0] < 0:
                continue
            if key < last_key:
                text = f"revision {key[0]} after {last_key[0]}: revisions never decrease"
                problems.append(TraceProblem.at(STORE_ORDER, text, line, last))
                continue
            if line.commit_revision and (first := commits.setdefault(key[0], line)) is not line:
                problems.append(TraceProblem.at(STORE_ORDER, f"two transactions have revision {key[0]}", line, first))
            else:
                keys[line] = key
            last_key, last = key, line
    return dict(sorted(keys.items(), key=itemgetter(1))), problems


# -------------------------------------------------------------------------------------------------------- clocks


def _find_bounds(streams: Streams, keys: dict[Line, RevisionKey], boot_ends: dict[str, float]) -> Bounds:
    """Return the bounds that the order of boots and of the store's operations sets.

    ``boot_ends``: when boots ended, on their own clocks.
    """
    bounds: Bounds = {}
    requested_s, latest_s = dict[Line, float](), dict[str, float]()

    def limit(one: str, other: str, bound_s: float) -> None:
        if one != other:
            bounds[one, other] = min(bounds.get((one, other), inf), bound_s)

    for lines in streams:
        before = lines[0]
        for line in lines:
            if line in keys:
                requested_s[line] = before.t if before.boot == line.boot else line.t
            if line.worker is None:
                before = line
    for _, group in groupby(keys, keys.get):  # the order of two reads that show the same revision is not known
        alike = list(group)
        for line, (boot, at) in product(alike, latest_s.items()):
            limit(boot, line.boot, line.t - at)
        for line in alike:
            latest_s[line.boot] = max(latest_s.get(line.boot, -inf), requested_s[line])
    for one, other in chain(*map(pairwise, streams)):
        if one.boot != other.boot:  # one boot of a node ends before the next one begins
            limit(one.boot, other.boot, other.t - max(one.t, boot_ends.get(one.boot, one.t)))
    _tighten_bounds(bounds)
    return bounds


def _align_clocks(
    streams: Streams, operations: Iterable[Line], bounds: Bounds
) -> tuple[dict[str, float], dict[str, float]]:
    """Return for each boot the offset of its clock to the common one, and the maximum error of this offset."""
    dates_s = {line.boot: line["answer"] - line.t for line in chain(*streams) if line.request == "WallClock"}
    offsets, errors_s = dict[str, float](), {}
    for boot in dict.fromkeys(line.boot for line in chain(operations, *streams)):
        # Drifting clocks may cross these two limits.
        least = max((offset - bounds.get((one, boot), inf) for one, offset in offsets.items()), default=-inf)
        most = min((offset + bounds.get((boot, one), inf) for one, offset in offsets.items()), default=inf)
        known = [at for at in (least, most) if abs(at) < inf] or [0.0]
        dated = [other for other in offsets if other in dates_s and boot in dates_s]
        offsets[boot] = sum(known) / len(known)
        if dated and most - least == inf:
            offsets[boot] = min(max(offsets[dated[0]] + dates_s[boot] - dates_s[dated[0]], least), most)
        errors_s[boot] = abs(known[-1] - known[0]) / 2
    return offsets, errors_s


def _tighten_bounds(bounds: Bounds) -> None:
    """Derive bounds for a pair of boots from those of two other pairs.

    The bounds of drifting clocks may contradict each other slightly; no bound is derived from a contradiction.
    """
    boots = dict.fromkeys(boot for pair in bounds for boot in pair)
    for middle in boots:
        before = [(one, bounds[one, middle]) for one in boots if (one, middle) in bounds]
        after = [(other, bounds[middle, other]) for other in boots if (middle, other) in bounds]
        for (one, first), (other, second) in product(before, after):
            more = max(first + second, -bounds.get((other, one), inf))
            if one != other and more < bounds.get((one, other), inf):
                bounds[one, other] = more


# --------------------------------------------------------------------------------------------------------- order


def _order_lines(queues: list[deque[Line]], keys: dict[Line, RevisionKey], offsets: dict[str, float]) -> Iterator[Line]:
    outstanding = deque(keys.values())
    ready: list[tuple[float, int]] = []
    waiting: list[tuple[RevisionKey, float, int]] = []

    def enqueue(number: int) -> None:
        """Mark the queue's first line as ready, or as waiting for its revision's turn."""
        if queues[number]:
            line = queues[number][0]
            line.at = line.t + offsets.get(line.boot, 0.0)
            if line in keys:
                insort(waiting, (keys[line], line.at, number))
            else:
                heappush(ready, (line.at, number))

    for number in range(len(queues)):
        enqueue(number)
    while ready or waiting:
        if waiting and waiting[0][0] == outstanding[0] and (not ready or waiting[0][1:] <= ready[0]):
            outstanding.popleft()
            number = waiting.pop(0)[-1]
        else:
            _, number = heappop(ready)
        yield queues[number].popleft()
        enqueue(number)
