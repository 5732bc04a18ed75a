"""Notices changes in etcd, so that daemons wake early. Each daemon then reads the documents itself."""

from __future__ import annotations

import http.client
import json
import threading
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import pairwise
from typing import Any

from hacore.linux.clock import now_s
from hacore.node.stores import StoreError
from hacore.node.stores.encoding import prefix_range
from hacore.node.stores.etcd_connection import EtcdConnection, NoAnswerError, as_no_answer
from hacore.node.stores.etcd_gateway import TRANSACTION_PATH, Gateway, refusal_error
from hacore.node.stores.etcd_ranking import PROBE_TIMEOUT_S

SILENCE_LIMIT_S = 60.0
"""A connection without messages for this long is replaced, because it may have broken unnoticed."""
RECONNECT_PAUSE_S = 2.0
"""Each slow call ends the watches. On a busy node, their immediate TLS handshakes have made further calls slow."""

BUSY_KEYS = (b"heartbeat/", b"lock0")
"""The range of the heartbeats and locks. Every node writes there all the time, and daemons do not wake up for that."""


class EtcdWatch:
    """Tracks the changes of keys that begin with ``prefix``, with a thread on ``/v3/watch`` per requested range.

    The watch only wakes daemons early. No decision depends on it, so it may be late, and treats any gap as a change. An
    etcd member that is partitioned or stopped sends nothing, like one that has no changes. So the watch follows the
    etcd member that answers the calls, and continues there from the last revision received: nothing is missed.
    """

    def __init__(self, gateway: Gateway, prefix: bytes, on_change: Callable[[], None]) -> None:
        self._gateway, self._prefix = gateway, prefix
        low, high = prefix_range("", prefix)
        bounds = (low, *(prefix + key for key in BUSY_KEYS), high)
        self._ranges = [_RangeWatch(gateway, prefix, keys, on_change) for keys in pairwise(bounds)]
        self._hidden = _RangeWatch(gateway, prefix, (high, high[:-1] + b"\xff"), on_change)

    def has_changed(self, since: int, prefixes: tuple[bytes, ...]) -> bool:
        """Whether a key below ``prefixes`` has, or may have, changed after revision ``since``."""
        keys = tuple(self._prefix + prefix for prefix in prefixes)
        named = tuple(key for key in keys if key != self._prefix)
        asked = [*((watch, keys) for watch in self._ranges), (self._hidden, named)]
        answers = [watch.has_changed(since, own) for watch, own in asked if watch.overlaps(own)]  # each one starts
        return any(answers)

    def follow_call(self, *, is_answered: bool) -> None:
        """Reconnect unless the etcd member of the watch has just answered a call."""
        endpoint = self._gateway.ranking.list_endpoints()[0] if is_answered else None
        for watch in (*self._ranges, self._hidden):
            if (connection := watch.connection) and connection.endpoint is not endpoint:
                watch.connection = None
                connection.abort()

    def close(self) -> None:
        """Stop listening."""
        for watch in (*self._ranges, self._hidden):
            watch.closed.set()
        self.follow_call(is_answered=False)


class _RangeWatch:
    """Tracks the changes of a range of keys, without its end; starts at the first call of :meth:`has_changed`."""

    def __init__(
        self, gateway: Gateway, prefix: bytes, keys: tuple[bytes, bytes], on_change: Callable[[], None]
    ) -> None:
        self._gateway, self._prefix, self._on_change = gateway, prefix, on_change
        self._low, self._high = keys
        self._revisions: dict[bytes, int] = {}
        """The revision of each key's last known change."""
        self._last_revision = 0
        """All changes up to this revision were received. 0: the revision to start from is unknown."""
        self._first_revision = 0
        """All changes since this revision were received. 0: none were."""
        self._read_revision = 0
        """The caller knows the changes up to this revision."""
        self._thread: threading.Thread | None = None
        self._starting = threading.Lock()
        self.connection: EtcdConnection | None = None
        self.closed = threading.Event()

    def overlaps(self, prefixes: tuple[bytes, ...]) -> bool:
        return any(self._low <= prefix < self._high or self._low.startswith(prefix) for prefix in prefixes)

    def has_changed(self, since: int, prefixes: tuple[bytes, ...]) -> bool:
        with self._starting:
            self._read_revision = since
            if self._thread is None and not self.closed.is_set():
                self._last_revision = since
                self._thread = threading.Thread(target=self._run, name="watch", daemon=True)
                self._thread.start()
        if since < self._first_revision:
            return True
        revisions = dict(self._revisions)  # copied in one step, because the thread goes on changing it
        return any(revision > since and key.startswith(prefixes) for key, revision in revisions.items())

    def _run(self) -> None:
        while not self.closed.is_set():
            with suppress(NoAnswerError, StoreError):  # the next read or transaction reports the error
                self._listen()
            self.closed.wait(RECONNECT_PAUSE_S)
            if 0 < self._last_revision < self._read_revision:  # spares etcd a search through old revisions
                self._first_revision = self._last_revision = self._read_revision

    def _listen(self) -> None:
        """Receive changes from one etcd member until the connection ends."""
        if not self._last_revision:
            self._last_revision = self._current_revision()
            self._first_revision = 0
        request = {
            "key": b64encode(self._low).decode(),
            "range_end": b64encode(self._high).decode(),
            "start_revision": str(self._last_revision + 1),
        }
        endpoint = self._gateway.ranking.list_endpoints()[0]
        until_s = now_s() + PROBE_TIMEOUT_S
        with (
            as_no_answer(endpoint, sent=True),
            closing(EtcdConnection(endpoint, self._gateway.tls, until_s)) as connection,
        ):
            response = connection.ask("/v3/watch", {"create_request": request}, self._gateway.token, until_s)
            if response.status != http.client.OK:
                raise refusal_error(endpoint, response.status, response.read())
            self.connection = connection
            while True:
                connection.extend_deadline(now_s() + SILENCE_LIMIT_S)
                line = response.readline()
                if not line or self.closed.is_set() or not self._apply(json.loads(line)["result"]):
                    return
                self._on_change()

    def _current_revision(self) -> int:
        """Return the cluster's revision, by an ordinary call, which also logs in."""
        empty_range = {"request_range": {"key": b64encode(self._prefix).decode(), "count_only": True}}
        answer = self._gateway.call(TRANSACTION_PATH, {"success": [empty_range]}, idempotent=True)
        return int(answer["header"]["revision"])

    def _apply(self, result: dict[str, Any]) -> bool:
        """Apply a message; False if the etcd member has ended the watch. After a compaction or a refusal, all counts as
        changed."""
        if result.get("canceled"):
            self._last_revision = 0
            return False
        for event in result.get("events", ()):
            key, revision = event["kv"]["key"], int(event["kv"]["mod_revision"])
            self._revisions[b64decode(key)] = revision
            self._last_revision = max(self._last_revision, revision)
        self._first_revision = self._first_revision or self._last_revision
        return True
