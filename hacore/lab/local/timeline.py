"""The timeline of a local cluster: events from its traces, from its emulated hardware, and from the overlap
detector."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from hacore.lab.local.overlap_detector import LOG_NAME
from hacore.linux.clock import now_s

ROUTINE_EVENTS = frozenset({"cluster_up", "cluster_stopping", "cluster_down", "service_added", "service_starting"})


class Timeline:
    """Calls ``report`` once for each event, in order. Times are in seconds since the timeline was created."""

    def __init__(self, directory: Path, detector_dir: Path, report: Callable[[dict[str, Any]], None]) -> None:
        self.directory, self.detector_dir, self.report = directory, detector_dir, report
        self.began_s = now_s()
        self._offsets: dict[Path, int] = {}

    def show(self) -> None:
        """Report the events since the last call."""
        events = [*self._read_traces(), *self._read_events(self.directory / "events.jsonl", "hardware")]
        events += self._read_events(self.detector_dir / LOG_NAME, "overlap_detector")
        for event in sorted(events, key=lambda event: float(event["t"])):
            event["t"] = round(event["t"] - self.began_s, 3)
            self.report(event)

    def _read_traces(self) -> Iterator[dict[str, Any]]:
        for path in sorted(self.directory.glob("nodes/*/trace/*.jsonl")):
            for line in self._new_lines(path):
                if "event" in line and line["event"] not in ROUTINE_EVENTS:
                    actor = f"{line['node']}/{line['daemon']}"
                    yield {"t": line["t"], "actor": actor, "event": line["event"], "about": line["about"]}

    def _read_events(self, path: Path, actor: str) -> Iterator[dict[str, Any]]:
        for line in self._new_lines(path):
            if line["event"] not in ROUTINE_EVENTS:
                fields = {key: value for key, value in line.items() if key not in {"t", "event", "pid"}}
                yield {"t": line["t"], "actor": actor, "event": line["event"], "about": fields}

    def _new_lines(self, path: Path) -> list[dict[str, Any]]:
        """Return the complete lines written since the last call."""
        if not path.exists():
            return []
        offset = self._offsets.get(path, 0)
        if path.stat().st_size < offset:  # it was rotated
            offset = 0
        with path.open("rb") as file:
            file.seek(offset)
            text = file.read()
        complete = text[: text.rfind(b"\n") + 1]
        self._offsets[path] = offset + len(complete)
        return [line for text in complete.splitlines() if (line := _parse_line(text))]


def _parse_line(line: bytes) -> dict[str, Any]:
    """Parse a line; return an empty one if a killed writer has left it incomplete."""
    try:
        parsed: dict[str, Any] = json.loads(line)
    except ValueError:
        return {}
    return parsed
