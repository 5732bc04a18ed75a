"""The event log of a simulated run, written as JSON lines, and the comparison of two such logs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from hacore.protocol.locks import MANAGER_LOCK_KEY

Event: TypeAlias = dict[str, Any]

COMPARED_EVENTS = frozenset(
    """
    daemon_state lock_acquired lock_released daemon_killed daemon_exit node_state node_removed service_added
    service_removed service_state fence_started fence_done service_recovered recovery_blocked service_unlocked
    start_node_selected rebalance failback disarmed rearmed service_starting service_started start_failed start_retried
    start_given_up service_stopping service_stopped stop_failed move_started move_finished move_failed wrong_node
    watchdog_reset
    """.split()  # noqa: SIM905 - a long list is easier to read like this
)
"""The kinds of events that are compared. All others are informational."""


def lock_name(key: str) -> str:
    """Return a lock's name in events."""
    return "ha_manager_lock" if key == MANAGER_LOCK_KEY else f"ha_agent_{key.rpartition('/')[2]}_lock"


class EventLog:
    """The events of a run so far."""

    def __init__(self) -> None:
        self.entries: list[Event] = []

    def add(self, t: float, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        shown = {key: _int_if_whole(value) for key, value in fields.items()}
        if "lock" in shown and kind.startswith("lock_"):
            shown["lock"] = lock_name(shown["lock"])
        self.entries.append({"t": _int_if_whole(t), "actor": actor, "event": kind, **shown})

    def write(self, path: Path) -> None:
        """Write the events as JSON lines."""
        path.write_bytes(b"".join(msgspec.json.encode(event) + b"\n" for event in self.entries))


def _int_if_whole(value: Any) -> Any:
    return int(value) if isinstance(value, float) and value.is_integer() else value


def first_difference(expected: Iterable[Event], actual: Iterable[Event]) -> str:
    """Describe the first difference between two lists of events, or return "". Additional actual fields are ignored."""
    wanted, found = ([event for event in events if event["event"] in COMPARED_EVENTS] for events in (expected, actual))
    for number, (one, other) in enumerate(zip(wanted, found, strict=False)):
        if any(key not in other or str(other[key]) != str(value) for key, value in one.items()):
            return f"event {number}:\n  expected {format_event(one)}\n  actual   {format_event(other)}"
    if len(wanted) == len(found):
        return ""
    number = min(len(wanted), len(found))
    longer, problem = (wanted, "missing") if len(wanted) > len(found) else (found, "unexpected")
    return f"event {number}: {problem} {format_event(longer[number])} ({len(wanted)} expected, {len(found)} actual)"


def format_event(event: Event) -> str:
    """Return an event as a line of text."""
    fields = " ".join(f"{key}={value}" for key, value in event.items() if key not in {"t", "actor", "event"})
    return f"{event['t']:>8} {event['actor']:<12} {event['event']:<20} {fields}".rstrip()
