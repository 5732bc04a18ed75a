"""The heartbeats of the nodes. They show only whom to suspect: the evidence for a recovery is a node's lock."""

from __future__ import annotations

from hacore.core.protocol.store_requests import Snapshot

DEPARTED = "departed"
"""The field of a heartbeat which announces that the node has shut down in order."""
SWITCHED_OFF = "switched_off"
"""The field by which a takeover adds that the node is off, so that the master need not wait for its heartbeats."""


def heartbeat_key(node: str) -> str:
    """The key of a node's heartbeat."""
    return f"heartbeat/{node}"


def has_departed(snapshot: Snapshot, node: str) -> bool:
    """Whether the node has shut down in order, and has written no heartbeat since it started again."""
    heartbeat = snapshot[heartbeat_key(node)].value
    return isinstance(heartbeat, dict) and heartbeat.get(DEPARTED) is True


def is_switched_off(snapshot: Snapshot, node: str) -> bool:
    """Whether a takeover has marked the node as lost. That is no evidence for the recovery of its services."""
    heartbeat = snapshot[heartbeat_key(node)].value
    return isinstance(heartbeat, dict) and heartbeat.get(SWITCHED_OFF) is True
