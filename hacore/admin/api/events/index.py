"""Follows trace files as they grow, and keeps only their events and the daemons' latest states.

A node's complete traces would take hundreds of megabytes in memory. So an explanation loads only the minutes around its
event. Times of day come from the clock readings that the daemons record for their heartbeats.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from hashlib import sha256
from io import BufferedIOBase
from pathlib import Path
from typing import Any

from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import NotInTraceError
from hacore.admin.explain.wording import describe_entry
from hacore.core.documents.schema import STATUS
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Machine
from hacore.core.protocol.tables.copy_table import COPY
from hacore.linux.clock import boot_id, now_s, time_of_day_s
from hacore.node.history.cluster_history import FENCING_STATES, ClusterHistory, Entry
from hacore.node.history.event_types import ERROR, EVENTS, INFO, NOTICE, WARNING, severity
from hacore.node.trace.format import recorded_timing
from hacore.node.trace.reader import (
    HARDWARE_EVENTS_FILE,
    decode_line,
    decode_lines,
    find_files,
    line_problem,
    merge_traces,
    open_file,
    read_traces,
)


def machine_after(line: Mapping[str, Any]) -> Machine | None:
    """Return the daemon or worker of a trace line, in its state without the phase; None if the line shows no state."""
    table, node = TABLES["worker" if "worker" in line else line["daemon"]], line["node"]
    state = table.states_by_name.get(table.initial if "begin" in line and not line.get("again") else line.get("to", ""))
    name = f"{line['worker']} on {node}" if "worker" in line else node
    return Machine(table.name, name, state.public_name, node) if state else None


def list_copy_machines(line: Mapping[str, Any]) -> Iterator[Machine]:
    """Yield the searches for second copies that a trace line shows. Only services that were found have their own."""
    node = line["node"]
    if line["daemon"] == "lrm" and "begin" in line:
        yield Machine(COPY.name, node, COPY.initial, node)
    for decision in line.get("decided", ()):
        if row := COPY.by_id.get(decision["row"]):
            yield Machine(COPY.name, f"{decision['subject']} on {node}", row.target, node)


class StatusTracker:
    """Follows the master's status document through the reads of daemons, which every node has in its traces."""

    def __init__(self) -> None:
        self.revision = 0
        self.status: Mapping[str, Any] = {}

    def observe(self, line: Mapping[str, Any]) -> list[tuple[Machine | None, Machine]]:
        """Return the nodes and services that a trace line shows to have changed: before, if known, and after."""
        snapshot = line["answer"].get("Snapshot") if line.get("request") == "Read" else None
        document = snapshot["documents"].get(STATUS) if snapshot else None
        if not document or document["revision"] <= self.revision:
            return []
        before = {machine.key: machine for machine in self._machines()}
        self.revision, self.status = document["revision"], valid_value(STATUS, document["value"]) or {}
        return [
            (before.get(machine.key), machine) for machine in self._machines() if before.get(machine.key) != machine
        ]

    def _machines(self) -> Iterator[Machine]:
        yield from (Machine("node", node, state, node) for node, state in self.status.get("nodes", {}).items())
        for sid, record in self.status.get("services", {}).items():
            yield Machine("service", sid, record["state"], record["node"])


MAX_EVENTS = 500
SEVERITY_NAMES = {ERROR: "error", WARNING: "warning", NOTICE: "notice", INFO: "info"}
HARDWARE_EVENTS = {
    "watchdog_reset": "The watchdog reset the node.",
    "node_died": "The node's main process ended.",
    "node_off": "The node went off.",
    "power_off": "The node lost its power.",
    "power_reset": "The node was reset.",
}
"""The meanings of the events of emulated hardware that are shown."""


@dataclass(frozen=True, slots=True)
class RecentEvent:
    """An event, with the node, daemon and time of its trace line; or an entry of the history, whose time is of day."""

    name: str
    about: Mapping[str, Any]
    node: str
    daemon: str
    boot: str
    t: float
    entry: Entry | None = None
    text: str = field(default="", repr=False)
    """The entry as a sentence."""

    @classmethod
    def of(cls, history: ClusterHistory, entry: Entry) -> RecentEvent:
        subject = {"sid": entry.services[0]} if entry.services else {}
        about = {**entry.about, **subject, **({"node": entry.node} if entry.node else {})}
        return cls(entry.event, about, entry.host, "history", "", entry.at_s, entry, describe_entry(history, entry))

    @property
    def id(self) -> str:
        """A name for links, which outlasts the rotation of a file and a restart of the server."""
        return sha256(repr(self).encode()).hexdigest()[:12]

    @property
    def subject_node(self) -> str:
        """The node that the event is about, which need not be the one that recorded it."""
        return str(self.about.get("node", self.node))

    @property
    def meaning(self) -> str:
        known = EVENTS.get(self.name)
        return known.meaning if known else HARDWARE_EVENTS.get(self.name, self.name)

    @property
    def severity(self) -> str:
        """One of error, warning, notice and info."""
        if self.entry and "moved_to" in self.about:
            return SEVERITY_NAMES[NOTICE]
        return SEVERITY_NAMES[ERROR if self.daemon == "hardware" else severity(self.name, self.about)]


def list_recorded_events(history: ClusterHistory) -> list[RecentEvent]:
    """Return the latest entries of the history as events, and those of all failovers."""
    older = [entry for entry in history.entries[:-MAX_EVENTS] if not FENCING_STATES.isdisjoint(entry.states)]
    return [RecentEvent.of(history, entry) for entry in (*older, *history.entries[-MAX_EVENTS:])]


class _FileIndex:
    """The extract of one trace file, as far as the file has been read."""

    def __init__(self) -> None:
        self.events = deque[RecentEvent](maxlen=MAX_EVENTS)
        self.machines: dict[tuple[str, str], Machine] = {}
        self.boot_times_s: dict[str, float] = {}
        self.node = self.daemon = self.boot = ""
        self.last_t, self.timing = 0.0, Timing()
        self._offset = 0

    def read_new_lines(self, file: BufferedIOBase, *, is_hardware: bool) -> None:
        file.seek(self._offset)
        for text in file:
            if not text.endswith(b"\n"):
                return
            self._offset += len(text)
            line = decode_line(text) or {}
            if is_hardware:
                self._add_hardware_line(line)
            elif not line_problem(line):  # this also skips deltas, which have no events and no states
                self._add_line(line)

    def _add_hardware_line(self, line: dict[str, Any]) -> None:
        if line.get("event") == "cluster_up":  # earlier lines may be from another boot, and so cannot be dated
            self.events.clear()
        elif line.get("event") in HARDWARE_EVENTS:
            node = line["node"]
            self.events.append(
                RecentEvent(line["event"], {"node": node}, node, "hardware", line.get("boot", ""), line["t"])
            )

    def _add_line(self, line: dict[str, Any]) -> None:
        self.node, self.daemon, self.last_t = line["node"], line["daemon"], line["t"]
        if "begin" in line:
            self.boot = line["begin"]["boot"]
            with suppress(TypeError):  # settings of another version
                self.timing = recorded_timing(line["begin"])
        self.machines |= {search.key: search for search in list_copy_machines(line)}
        if machine := machine_after(line):
            self.machines[machine.key] = machine
        elif "event" in line:
            self.events.append(
                RecentEvent(line["event"], line["about"], self.node, self.daemon, self.boot, self.last_t)
            )
        elif line.get("request") == "WallClock":
            self.boot_times_s[self.boot] = line["answer"] - line["t"]


@dataclass(frozen=True, slots=True)
class TraceSummary:
    """The index at one moment. It does not change, so other threads may use it."""

    places: Sequence[Path]
    boots: Mapping[str, str]
    """The last boot of each node that has traces."""
    boot_times_s: Mapping[str, float]
    """The time of day at which each boot began."""
    timing: Timing
    events: Sequence[RecentEvent] = ()
    """The newest first."""
    machines: Sequence[tuple[Machine, float]] = ()
    """Daemons and workers, each with the time of day of its process's last line."""
    history: ClusterHistory = field(default_factory=ClusterHistory)

    @property
    def end_s(self) -> float:
        """The time of day of the last line."""
        return max((seen_s for _, seen_s in self.machines), default=0.0)

    def date_s(self, node: str, boot: str, t: float) -> float:
        """Return the time of day of a trace line. Lines of a local cluster's hardware name no boot."""
        return t + self.boot_times_s.get(boot or self.boots.get(node, ""), 0.0)

    def event_date_s(self, event: RecentEvent) -> float:
        return event.t if event.entry else self.date_s(event.node, event.boot, event.t)

    def with_history(self, history: ClusterHistory, recorded: Sequence[RecentEvent]) -> TraceSummary:
        """Return the summary with the history, whose events, ``recorded``, replace the same events of the traces."""
        known = {
            (event.node, event.name, subject, round(event.t) + shift)
            for event in recorded
            if event.entry
            for subject in event.entry.services or [event.entry.node]
            for shift in (-1, 0, 1)
        }
        others = [
            event
            for event in self.events
            if (event.node, event.name, event.about.get("sid", event.subject_node), round(self.event_date_s(event)))
            not in known
        ]
        return replace(self, history=history, events=sorted([*recorded, *others], key=self.event_date_s)[::-1])

    def find_event(self, event_id: str) -> RecentEvent:
        """Return the event with this id. Raises NotInTraceError."""
        for event in self.events:
            if event.id == event_id:
                return event
        raise NotInTraceError("this event is no longer among the recent ones; see `hacore history`")

    def is_current(self, seen_s: float) -> bool:
        """Return whether a process whose last line has this time of day still writes its trace."""
        return seen_s > time_of_day_s() - 2 * self.timing.offline_s

    def load_timeline(self, begin_s: float, end_s: float) -> Timeline:
        """Load the lines between two times of day. Raises TraceError if there are none."""

        def decode_span(content: bytes) -> Iterator[tuple[int, dict[str, Any]]]:
            boot, header = "", None
            for number, line in decode_lines(content):
                if not line or not {"t", "node"} <= line.keys():
                    continue
                if "begin" in line:
                    boot, header = line["begin"]["boot"], (number, line)
                if begin_s <= self.date_s(line["node"], line.get("boot", boot), line["t"]) <= end_s:
                    if header and "begin" not in line:  # as at the head of a rotated file
                        yield header[0], {**header[1], "t": line["t"], "again": True}
                    header = None
                    yield number, line

        traces = read_traces(self.places, decode_span)
        return Timeline.of(traces, merge_traces(traces))


class TraceIndex:
    """The index of all traces below some directories."""

    def __init__(self, places: Sequence[Path]) -> None:
        self._places = places
        self._files: dict[bytes, _FileIndex] = {}
        """By their first two lines: rotation changes names, reuses inodes, and repeats the first line."""

    def refresh(self) -> TraceSummary:
        """Read the lines that were written since the last call, if this user may. Raises OSError."""
        files, paths = {}, list[Path]()
        for place in self._places:
            with suppress(PermissionError):
                paths += find_files(place)
        for path in paths:
            with suppress(FileNotFoundError, PermissionError), open_file(path) as file:
                head = file.readline() + file.readline()
                files[head] = self._files.get(head) or _FileIndex()
                files[head].read_new_lines(file, is_hardware=path.name == HARDWARE_EVENTS_FILE)
        self._files = files
        return self._summarise(list(files.values()))

    def _summarise(self, files: Sequence[_FileIndex]) -> TraceSummary:
        daemons = [file for file in files if file.node]
        boots = {file.node: file.boot for file in daemons}
        boot_times_s = {boot: at_s for file in daemons for boot, at_s in file.boot_times_s.items()}
        boot_times_s[boot_id()] = time_of_day_s() - now_s()  # also if no heartbeat has been written yet
        summary = TraceSummary(self._places, boots, boot_times_s, daemons[-1].timing if daemons else Timing())
        seen_s = {(file.node, file.daemon): summary.date_s(file.node, file.boot, file.last_t) for file in daemons}
        machines = {  # an idle multiplexer writes no lines, so those of its LRM count
            key: (machine, seen_s.get((file.node, "crm" if file.daemon == "crm" else "lrm"), 0.0))
            for file in daemons
            for key, machine in file.machines.items()
        }
        events = [event for file in files for event in file.events]
        newest = sorted(events, key=summary.event_date_s)[::-1][:MAX_EVENTS]
        return replace(summary, events=newest, machines=list(machines.values()))
