"""Shared code of the store tests: locations for documents in each backend, and checks of answers."""

from __future__ import annotations

import shutil
import sqlite3
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import TypeAlias

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Snapshot, Unavailable
from hacore.node.stores import Store
from hacore.node.stores.etcd import EtcdStore
from hacore.proxmox.pmxcfs import PmxcfsStore
from hacore_lab.local.sqlite import SqliteStore

MAX_WAIT_S = 10.0
"""Longer than any wait between healthy processes, also on a slow and busy machine."""


_numbers = count(1)


@dataclass
class SqliteLocation:
    path: Path
    template: Path
    reports_changes_at_once = True
    max_examples = 40

    def open(self) -> Store:
        return SqliteStore(self.path, MAX_WAIT_S)

    def create_another(self) -> StoreLocation:
        path = self.path.with_name(f"{self.path.name}-{next(_numbers)}")
        return SqliteLocation(Path(shutil.copy(self.template, path)), self.template)

    def open_expression(self) -> str:
        return f"sqlite.SqliteStore(Path({str(self.path)!r}), {MAX_WAIT_S})"


@dataclass
class EtcdLocation:
    url: str
    prefix: str
    reports_changes_at_once = False
    max_examples = 15

    def open(self) -> Store:
        return EtcdStore((self.url,), MAX_WAIT_S, prefix=self.prefix)

    def create_another(self) -> StoreLocation:
        return EtcdLocation(self.url, f"/test/{next(_numbers)}/")

    def open_expression(self) -> str:
        return f"etcd.EtcdStore(({self.url!r},), {MAX_WAIT_S}, prefix={self.prefix!r})"


@dataclass
class PmxcfsLocation:
    path: Path
    reports_changes_at_once = False
    max_examples = 4

    def open(self) -> Store:
        return PmxcfsStore(self.path, MAX_WAIT_S)

    def create_another(self) -> StoreLocation:
        path = self.path.with_name(f"test-{next(_numbers)}")
        PmxcfsStore.create(path, MAX_WAIT_S)
        return PmxcfsLocation(path)

    def open_expression(self) -> str:
        return f"pmxcfs.PmxcfsStore(Path({str(self.path)!r}), {MAX_WAIT_S})"


StoreLocation: TypeAlias = SqliteLocation | EtcdLocation | PmxcfsLocation
"""The location of one test's documents: empty at first, and opened any number of times.

- ``reports_changes_at_once``: whether ``has_changed`` is exact; otherwise it is updated in the background, and may
  report old changes.
- ``max_examples``: how many random examples to run, and how many interruptions: some backends are slow.
- ``open_expression``: Python code that opens the store in another process, which has imported ``Path`` and the
  backends.
"""


def committed_revision(answer: Committed | Conflict | Unavailable) -> int:
    assert isinstance(answer, Committed), answer
    return answer.revision


def commit(store: Store, writes: Mapping[str, JSON]) -> int:
    """Write the documents, and return their revision."""
    return committed_revision(store.transact({}, writes))


def read_snapshot(store: Store, *prefixes: str) -> Snapshot:
    answer = store.read(prefixes)
    assert isinstance(answer, Snapshot), answer
    return answer


def becomes_true(condition: Callable[[], bool]) -> bool:
    """Whether the condition becomes true in time."""
    until_s = time.monotonic() + MAX_WAIT_S
    while not condition():
        if time.monotonic() > until_s:
            return False
        time.sleep(0.01)
    return True


def is_intact(path: Path) -> bool:
    with closing(sqlite3.connect(path)) as db:
        return db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
