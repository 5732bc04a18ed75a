"""Publish a node's report for operators whenever it changes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress

from hacore.drivers.stores import Store, StoreError
from hacore.protocol.requests import JSON, Committed


class ReportWriter:
    """Writes one document, with a connection of its own for each write."""

    def __init__(self, open_store: Callable[[], Store]) -> None:
        self._open_store = open_store
        self._published: JSON = None

    def publish(self, key: str, report: JSON) -> None:
        """Write the report, unless the store has confirmed it already. After a failure, the next call tries again."""
        if report != self._published:
            self._published = None  # a write without an answer may take effect
            with suppress(StoreError), closing(self._open_store()) as store:
                if isinstance(store.transact({}, {key: report}), Committed):
                    self._published = report
