"""Compare the events of a run with those that Proxmox VE HA has produced."""

from __future__ import annotations

from collections.abc import Iterable

from hacore_lab.sim.simulator_core import Event, format_event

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
