"""The findings that each node publishes for the forecast of resets. No decision depends on them."""

from __future__ import annotations

import msgspec

from hacore.documents.schema import parse
from hacore.protocol.requests import Snapshot


class ServiceFinding(msgspec.Struct, frozen=True):
    """The result of examining one service on its node."""

    survivor: str
    """Why a part of it may survive a kill unnoticed; "" if it is contained."""
    was_running: bool


class ContainmentReport(msgspec.Struct, frozen=True):
    """The findings of one node."""

    storage: list[str]
    """The storage that it has had since it booted, and that is not known to be local."""
    services: dict[str, ServiceFinding]


def containment_key(node: str) -> str:
    """The key of a node's :class:`ContainmentReport`."""
    return f"containment/{node}"


def containment_of(snapshot: Snapshot, node: str) -> ContainmentReport | None:
    """Return the node's report; None if it has published none. Raises DocumentError."""
    return parse(snapshot[containment_key(node)], ContainmentReport, containment_key(node), None)
