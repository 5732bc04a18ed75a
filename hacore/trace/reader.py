"""Read trace files into process runs: the lines of one process each, with their places.

A process run extends from one ``begin`` line to the next. If a process was killed while it wrote, its last line may be
truncated. Any other malformed line is a problem.
"""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from io import BufferedIOBase
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from hacore.errors import InvalidInputError
from hacore.protocol.timing import Timing, TimingError
from hacore.trace.format import recorded_timing

HARDWARE_EVENTS_FILE = "events.jsonl"
"""The log of a local cluster's emulated hardware: watchdog resets, and nodes that were switched on or off."""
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
        """The state that a probe has found; "" in other lines. Earlier versions recorded whether the service runs."""
        if self.request != "Probe":
            return ""
        if observation := self.answer("Observation"):
            return str(observation["state"])
        return "running" if self.fields["answer"] else "stopped"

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
    """Return the fields of a line; None if the line is malformed."""
    try:
        fields = msgspec.json.decode(text)
    except msgspec.DecodeError:
        return None
    return fields if isinstance(fields, dict) else None


def decode_lines(content: bytes) -> NumberedLines:
    """Yield the number and the fields of each line of a file."""
    for number, text in enumerate(content.split(b"\n"), 1):
        if text:
            yield number, decode_line(text)


def read_traces(paths: Iterable[Path], decode: Callable[[bytes], NumberedLines] = decode_lines) -> Traces:
    """Read files, and all traces below directories. Raises TraceError if there are none.

    ``decode`` provides the lines of a file, and may select some of them.
    """
    traces = Traces()
    files = list({file.resolve(): file for path in paths for file in find_files(path)}.values())
    if not files:
        raise TraceError("there are no traces: name files, or a directory with NODE/trace/DAEMON.jsonl below it")
    hardware = []
    # Decoding takes seconds. If files were read in between, the daemons of the first ones would seem to have stopped.
    contents = {path: _read_bytes(path) for path in files}
    for path in files:
        if path.name == HARDWARE_EVENTS_FILE:
            hardware += list(_read_events(path, decode(contents.pop(path))))
        else:
            _read_file(path, decode(contents.pop(path)), traces)
    if not traces.by_daemon:
        raise TraceError(f"there are no lines of daemons in {', '.join(map(str, files[:3]))}")
    traces.hardware = [_with_boot(traces, line) for line in hardware]
    return traces


def open_file(path: Path) -> BufferedIOBase:
    """Open a trace file, or its compressed copy."""
    return gzip.open(path) if path.suffix == ".gz" else path.open("rb")


def _read_bytes(path: Path) -> bytes:
    try:
        with open_file(path) as file:
            return file.read()
    except (EOFError, zlib.error, gzip.BadGzipFile) as problem:
        raise TraceError(f"{path} is damaged: {problem}") from None


def find_files(path: Path) -> Sequence[Path]:
    """Return the trace files of a path, each rotated file before its successor.

    The copies of an incident repeat lines of other files, so they count only if their own directory is named.
    """
    if not path.is_dir():
        return [path]
    found = {*path.rglob("trace/*.jsonl"), *path.rglob("trace/*.jsonl.1"), *path.rglob(HARDWARE_EVENTS_FILE)}
    found |= {*path.glob("*.jsonl.gz")}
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
