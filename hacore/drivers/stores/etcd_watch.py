"""Changes in an etcd cluster, received by a thread that listens to ``/v3/watch``.

The watch only wakes daemons early. No decision depends on it, so it may be late, and treats whatever it does not know
as changed. It is late when its member is partitioned or stopped, which shows as silence. After ``SILENCE_LIMIT_S``
without a message it continues at another member, from the last revision received, so nothing is missed.
"""

from __future__ import annotations

import threading
from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any

from hacore.drivers.stores import StoreError
from hacore.drivers.stores.encoding import prefix_range
from hacore.drivers.stores.etcd_connection import EtcdConnection, NoAnswerError
from hacore.drivers.stores.etcd_gateway import TRANSACTION_PATH, Gateway

SILENCE_LIMIT_S = 3.0
"""A member without messages for this long has failed: while daemons run, each writes once per round."""


class EtcdWatch:
    """Tracks all changes of keys that begin with ``prefix``; starts at the first call of :meth:`has_changed`."""

    def __init__(self, gateway: Gateway, prefix: bytes) -> None:
        self._gateway, self._prefix = gateway, prefix
        self._low, self._high = prefix_range(prefix)
        self._revisions: dict[bytes, int] = {}
        """The revision of each key's last known change."""
        self._last_revision = 0
        """All changes up to this revision were received. 0: the revision to start from is unknown."""
        self._first_revision = 0
        """All changes since this revision were received. 0: none were."""
        self._thread: threading.Thread | None = None
        self._starting = threading.Lock()
        self._connection: EtcdConnection | None = None
        self._closed = threading.Event()

    def has_changed(self, since: int, prefixes: tuple[bytes, ...]) -> bool:
        """Whether a key below ``prefixes`` has, or may have, changed after revision ``since``."""
        with self._starting:
            if self._thread is None and not self._closed.is_set():
                self._last_revision = since
                self._thread = threading.Thread(target=self._run, name="watch", daemon=True)
                self._thread.start()
        if since < self._first_revision:
            return bool(prefixes)
        revisions = dict(self._revisions)  # copied in one step, because the thread goes on changing it
        return any(revision > since and key.startswith(prefixes) for key, revision in revisions.items())

    def close(self) -> None:
        """Stop listening."""
        self._closed.set()
        if self._connection:
            self._connection.abort()

    def _run(self) -> None:
        attempt = 0
        while not self._closed.is_set():
            with suppress(NoAnswerError, StoreError):  # the next read or transaction reports the error
                self._listen(attempt)
            self._closed.wait(self._gateway.timeout_s)
            attempt += 1

    def _listen(self, attempt: int) -> None:
        """Receive changes from one member until it is silent."""
        if not self._last_revision:
            self._last_revision = self._current_revision()
            self._first_revision = 0
        request = {
            "key": b64encode(self._low).decode(),
            "range_end": b64encode(self._high).decode(),
            "start_revision": str(self._last_revision + 1),
        }
        members = self._gateway.rank_members()
        member = members[attempt % len(members)]
        with self._gateway.stream(member, "/v3/watch", {"create_request": request}, SILENCE_LIMIT_S) as (
            self._connection,
            answers,
        ):
            for answer in answers:
                if self._closed.is_set() or not self._apply(answer["result"]):
                    return

    def _current_revision(self) -> int:
        """Return the cluster's revision, by an ordinary call, which also logs in."""
        empty_range = {"request_range": {"key": b64encode(self._prefix).decode(), "count_only": True}}
        answer = self._gateway.call(TRANSACTION_PATH, {"success": [empty_range]}, idempotent=True)
        return int(answer["header"]["revision"])

    def _apply(self, result: dict[str, Any]) -> bool:
        """Apply a message; False if the member has ended the watch. After a compaction or a refusal, all counts as
        changed."""
        if result.get("canceled"):
            self._last_revision = 0
            return False
        for event in result.get("events", ()):
            key, revision = event["kv"]["key"], int(event["kv"]["mod_revision"])
            self._revisions[b64decode(key)[len(self._prefix) :]] = revision
            self._last_revision = max(self._last_revision, revision)
        self._first_revision = self._first_revision or self._last_revision
        return True
