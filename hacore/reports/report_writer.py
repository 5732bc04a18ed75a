"""Publish a node's report for operators whenever it changes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress

from hacore.drivers.services import ServiceError
from hacore.drivers.stores import Store, StoreError
from hacore.linux.clock import time_of_day_s
from hacore.protocol.requests import JSON, Committed, Problem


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


MAX_REASON_LENGTH = 300
"""How many characters of a problem are published."""


def make_problem(error: Exception) -> Problem:
    """Return an error that has just occurred, as it is published."""
    return Problem(_shorten(str(error) if isinstance(error, ServiceError) else repr(error)), time_of_day_s())


def _shorten(text: str) -> str:
    """Return a text that fits into a line and that every store accepts, although it may quote a service's output."""
    return "".join(character if character.isprintable() else " " for character in text[:MAX_REASON_LENGTH])
