"""The document ``timing/NODE``, in which each node records the timing that its daemons use."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hacore.core.documents.node_list import node_names_of
from hacore.core.protocol.durations import Timing, TimingError
from hacore.core.protocol.store_requests import Snapshot


def timing_key(node: str) -> str:
    """The key under which a node records the timing of its daemons."""
    return f"timing/{node}"


def read_timing_records(snapshot: Snapshot) -> Mapping[str, Timing]:
    """Return the timings by node, without the nodes whose record is missing or invalid."""
    records = {}
    for node in node_names_of(snapshot):
        if isinstance(value := snapshot[timing_key(node)].value, dict):
            with suppress(TimingError):
                records[node] = Timing.from_settings(value)
    return records
