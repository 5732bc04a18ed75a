"""The important events of a local cluster's timeline, as sentences."""

from __future__ import annotations

from typing import Any

_SENTENCES = {
    ("hardware", "watchdog_reset"): "The watchdog resets {node}, which ends everything on it.",
    ("overlap_detector", "up"): "{sid} runs on {node}.",
    ("overlap_detector", "overlap"): "{sid} RUNS TWICE: a second copy has started on {node}.",
    ("crm", "daemon_state", "master"): "{actor} becomes master.",
    ("crm", "fence_started"): "{node} is silent, so the master marks it for fencing.",
    ("crm", "fence_done"): "The lock of {node} has expired, and the master has taken it: nothing runs there any more.",
    ("crm", "service_state", "freeze"): "The master freezes {sid}: it runs on, but is left alone.",
    ("watchdog", "watchdog_state", "expired"): "The deadline of {actor} has passed, so its watchdog is no longer fed.",
    ("watchdog", "watchdog_state", "closed"): "The LRM of {actor} closes its watchdog.",
}
"""By the kind of actor, the event, and for a change of state the new state."""
_THAW = "The new LRM of {node} guards {sid} again."


def narrate(event: dict[str, Any]) -> str:
    """Return a sentence for an event of :class:`hacore.lab.local.timeline.Timeline`; "" if the event is a detail."""
    node, _, kind = event["actor"].rpartition("/")
    about = event["about"]
    key = (kind, event["event"], about["to"]) if "to" in about else (kind, event["event"])
    return (_THAW if about.get("from") == "freeze" else _SENTENCES.get(key, "")).format_map({"actor": node, **about})
