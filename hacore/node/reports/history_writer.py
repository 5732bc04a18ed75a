"""Record a daemon's entries in the history.

The daemon does not wait for that, and does not fail for it. Entries wait in memory while the store is unavailable, so
they are lost if the process ends meanwhile. Only those that explain a reset also wait on the disk.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import msgspec

from hacore.core.errors import StoreError, StoreUnavailableError
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.background_writer import MAX_QUEUED
from hacore.linux.clock import now_s, time_of_day_s
from hacore.linux.tasks import Task
from hacore.node.history.cluster_history import FAILOVERS, MAX_BYTES, Entry
from hacore.node.history.history_store import append
from hacore.node.history.observer import DaemonObserver
from hacore.node.history.reset_record import SAVED_EVENTS, get_entry_path, save_entry
from hacore.node.stores import Store

MAX_PENDING = 1000
"""How many entries wait for the store, per document. Further ones replace the oldest."""
BURST_WRITES, WRITE_INTERVAL_S = 60, 60.0
"""After a burst of writes, a document is written once per interval, so that a crash loop does not wear out disks."""
RETRY_S = 2.0
"""The pause after a call without an answer. An unused connection is closed after the same time."""
PAUSE_FACTOR, MAX_PAUSE_S = 50, 1.0
"""After a write, entries accumulate for this multiple of its processor time, because each write has all entries."""
FLUSH_TIMEOUT_S = 1.0
"""How long a daemon's exit waits for pending entries."""


class HistoryWriter:
    """Records what ``observer`` derives.

    ``home`` is the node's state directory. ``warn`` gets each problem that a retry will not fix.
    """

    def __init__(
        self, observer: DaemonObserver, home: Path, open_store: Callable[[], Store], warn: Callable[[str], None]
    ) -> None:
        self._observer, self._home, self._open_store = observer, home, open_store
        self._warn = lru_cache(1)(warn)  # does not repeat the last warning
        self._observed = deque[Iterable[Entry]](maxlen=MAX_QUEUED)
        self._pending = {key: deque[Entry](maxlen=MAX_PENDING) for key in MAX_BYTES}
        """Only the thread uses these."""
        self._full_burst_s = dict.fromkeys(MAX_BYTES, 0.0)
        """By document: from when on a whole burst is allowed again."""
        self._store: Store | None = None
        self._wake = threading.Event()
        self._finishing = threading.Event()
        self._thread = Task("history", self._run)
        self._thread.start()

    def observe(self, request: Request[Any], answer: object) -> None:
        """Queue the entries for a request. Never waits, and raises nothing."""
        try:
            if entries := self._observer.observe(request, answer, time_of_day_s()):
                self._observed.append(entries)
                self._wake.set()
                if isinstance(request, EmitEvent) and request.event in SAVED_EVENTS:
                    # A thread of its own: the disk may hang, and the other thread may be waiting for the store.
                    Task("save entry", partial(save_entry, self._home, *entries), self._report).start()
        except Exception as problem:
            self._report(problem)

    def record_saved_entries(self) -> None:
        """Begin to move the entries about the node's last reset from its disk to the history. Never waits."""
        Task("saved entries", partial(move_saved_entries, self._home, self._open_store), self._report).start()

    def finish(self) -> None:
        """Write the pending entries, unless that takes too long."""
        self._finishing.set()
        self._wake.set()
        self._thread.join(FLUSH_TIMEOUT_S)

    def _run(self) -> None:
        is_last_turn = False
        while not is_last_turn:
            has_work = self._store or self._observed or any(self._pending.values())
            is_woken = self._wake.wait(RETRY_S if has_work else None)
            self._wake.clear()
            is_last_turn = self._finishing.is_set()
            try:
                began_s = time.thread_time()
                has_written = self._write_due_documents()
                if has_written:
                    self._finishing.wait(min(PAUSE_FACTOR * (time.thread_time() - began_s), MAX_PAUSE_S))
                if is_last_turn or not (has_written or is_woken):
                    self._disconnect()
            except StoreUnavailableError:  # the daemon reports outages
                time.sleep(0.0 if is_last_turn else RETRY_S)
                self._wake.set()
            except Exception as problem:
                self._report(problem)
                self._disconnect()
                time.sleep(0.0 if is_last_turn else WRITE_INTERVAL_S)

    def _write_due_documents(self) -> bool:
        """Return whether a document was written. Raises StoreError."""
        while self._observed:
            for entry in self._observed.popleft():
                self._pending[entry.document].append(entry)
        has_written = False
        for key, pending in self._pending.items():
            is_allowed = self._full_burst_s[key] < now_s() + BURST_WRITES * WRITE_INTERVAL_S
            if pending and (is_allowed or self._finishing.is_set()):
                self._store = self._store or self._open_store()
                append(self._store, key, pending)
                pending.clear()
                self._full_burst_s[key] = max(self._full_burst_s[key], now_s()) + WRITE_INTERVAL_S
                has_written = True
        return has_written

    def _disconnect(self) -> None:
        store, self._store = self._store, None
        if store:
            store.close()

    def _report(self, problem: BaseException) -> None:
        self._warn(f"cannot record the history: {problem!r}; the daemon continues")


def move_saved_entries(home: Path, open_store: Callable[[], Store]) -> None:
    """Append each saved entry to the history, and then remove its file. Waits for the store. Raises OSError."""
    for event in SAVED_EVENTS:
        path = get_entry_path(home, event)
        with suppress(FileNotFoundError, msgspec.DecodeError):
            while True:  # until the file is gone
                entry = msgspec.json.decode(path.read_bytes(), type=Entry)
                try:
                    with closing(open_store()) as store:
                        append(store, FAILOVERS, [entry])
                    path.unlink()
                except StoreError:
                    time.sleep(RETRY_S)
