"""The timeline of a local cluster, as events and as sentences.

Its sources are the traces, the emulated hardware and the overlap detector.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from msgspec import Struct, field

from hacore.linux.clock import now_s
from hacore_lab.local.overlap_detector import LOG_NAME
from hacore_lab.trace_check.reader import decode_line

_SENTENCES = {
    ("hardware", "watchdog_reset"): "The watchdog resets {node}, which ends everything on it.",
    ("overlap_detector", "up"): "{sid} runs on {node}.",
    ("overlap_detector", "overlap"): "{sid} RUNS TWICE: a second copy has started on {node}.",
    ("crm", "daemon_state", "master"): "{actor} now manages the cluster.",
    ("crm", "fence_started"): "{node} has stopped answering, and is being fenced.",
    ("crm", "fence_done"): "The lock of {node} has expired, so nothing runs there any more.",
    ("crm", "service_state", "freeze"): "{sid} keeps running, but is left alone for now.",
    ("watchdog", "watchdog_state", "expired"): "The deadline of {actor} has passed, so its watchdog is no longer fed.",
    ("watchdog", "watchdog_state", "closed"): "{actor} closes its watchdog.",
}
"""By the kind of actor, the event, and for a change of state the new state."""
_THAW = "{node} guards {sid} again."


def narrate(event: dict[str, Any]) -> str:
    """Return a sentence for an event of :class:`hacore_lab.local.event_feed.EventFeed`; "" if the event is a detail."""
    node, _, kind = event["actor"].rpartition("/")
    about = event["about"]
    key = (kind, event["event"], about["to"]) if "to" in about else (kind, event["event"])
    return (_THAW if about.get("from") == "freeze" else _SENTENCES.get(key, "")).format_map({"actor": node, **about})


ROUTINE_EVENTS = {"cluster_up", "cluster_stopping", "cluster_down", "service_added", "service_starting"}


class EventFeed(Struct):
    """Calls ``report`` once for each event, in order. Times are in seconds since the timeline was created."""

    directory: Path
    detector_dir: Path
    report: Callable[[dict[str, Any]], None]
    began_s: float = field(default_factory=now_s)
    _offsets: dict[Path, int] = {}

    def show(self) -> None:
        """Report the events since the last call."""
        lines = []
        for path in sorted(self.directory.glob("nodes/*/trace/*.jsonl")):
            lines += [(f"{line['node']}/{line['daemon']}", line, line["about"]) for line in self._read_events(path)]
        for actor, path in (
            ("hardware", self.directory / "events.jsonl"),
            ("overlap_detector", self.detector_dir / LOG_NAME),
        ):
            for line in self._read_events(path):
                about = {key: line[key] for key in line if key not in {"t", "event", "pid"}}
                lines.append((actor, line, about))
        for actor, line, about in sorted(lines, key=lambda each: each[1]["t"]):
            self.report(
                {"t": round(line["t"] - self.began_s, 3), "actor": actor, "event": line["event"], "about": about}
            )

    def _read_events(self, path: Path) -> list[dict[str, Any]]:
        """Return the events written since the last call, except those that a killed writer has left incomplete."""
        if not path.exists():
            return []
        offset = self._offsets.get(path, 0)
        if path.stat().st_size < offset:  # it was rotated
            offset = 0
        with path.open("rb") as file:
            file.seek(offset)
            *complete, partial = file.read().split(b"\n")
            self._offsets[path] = file.tell() - len(partial)
        lines = filter(None, map(decode_line, complete))
        return [line for line in lines if "event" in line and line["event"] not in ROUTINE_EVENTS]
