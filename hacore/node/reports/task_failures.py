"""Publish the failures of the background tasks that safety needs, so that `hacore status` warns of them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Protocol

from hacore.core.documents.document_codec import read_if_valid
from hacore.core.protocol.store_requests import Committed, Snapshot
from hacore.linux.tasks import BackgroundTask
from hacore.node.stores import Store, StoreError

RETRY_INTERVAL_S = 5.0


class FallibleTask(Protocol):
    """Work in the background, such as a :class:`BackgroundTask`."""

    @property
    def failure(self) -> str | None:
        """The name of the type of its last exception; "" while it works.

        None means that this process has no result yet, so that the failure of an earlier process run still counts.
        """


class TaskFailurePublisher:
    """Keeps one daemon's report of failed tasks up to date, under ``key``."""

    def __init__(self, key: str, open_store: Callable[[], Store]) -> None:
        self._key = key
        self._open_store = open_store
        self._failures: dict[str, str | None] = {}
        self._published: dict[str, str | None] | None = None
        """None while the store may have anything, such as the report of an earlier process run."""
        self._writer = BackgroundTask(self._write, key, expected=(StoreError,))

    def observe(self, tasks: Mapping[str, FallibleTask]) -> None:
        """Begin a write if the failures of these tasks, by their purpose, are not published. Does not wait."""
        self._failures = {purpose: task.failure for purpose, task in tasks.items() if task.failure != ""}
        if self._failures != self._published:
            self._writer.start_if_due(RETRY_INTERVAL_S)

    def _write(self) -> None:
        failures = self._failures
        self._published = None  # a write without an answer may take effect
        with closing(self._open_store()) as store:
            snapshot = store.read((self._key,))
            if not isinstance(snapshot, Snapshot):
                return
            earlier = read_if_valid(snapshot, self._key, dict[str, str]) or {}
            errors = {purpose: error or earlier.get(purpose) for purpose, error in failures.items()}
            report = {purpose: error for purpose, error in errors.items() if error}
            if isinstance(store.transact({}, {self._key: report or None}), Committed):
                self._published = failures
