"""Documents in one SQLite file: the store of a cluster whose nodes are all processes of one machine.

1. **Durability.** ``kill -9`` of any process at any moment neither damages the store nor loses a transaction that was
   reported as committed. A crash of the whole machine does not damage it either, but may lose the last transactions;
   all emulated nodes crash with it.
2. **Three files.** The store is FILE with FILE-wal and FILE-shm (https://sqlite.org/wal.html). They must be moved,
   copied and removed together, only while no process has the store open, and must be on a local disk.
3. **A paused writer blocks all others.** There is one write lock, and SQLite cannot take it from a process that was
   paused (SIGSTOP, a frozen container) inside a transaction: every other writer returns ``Unavailable`` until that
   process continues or is killed. Readers are not blocked. So transactions hold the lock as briefly as possible: all
   values are encoded before, and only a handful of statements run inside.
4. **Timeouts.** A call waits for locks for ``timeout_s`` at most. That does not limit a disk that hangs, and one wait
   inside SQLite is longer: a writer paused within the few nanoseconds in which it publishes its commit makes readers
   retry for up to 10 s (walTryBeginRead in SQLite's wal.c); then they return ``Unavailable`` too.
5. **Own checkpoints.** SQLite before 3.51.3 (except 3.50.7 and 3.44.6) can lose commits when a checkpoint runs while
   another process restarts the log ("the WAL-reset bug", https://sqlite.org/wal.html#walresetbug), and distributions
   ship such versions. So SQLite's automatic checkpoints are off, and this module runs them only while it holds the
   write lock, so that no other process can restart the log meanwhile.
"""

from __future__ import annotations

import os
import sqlite3
import stat
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from itertools import starmap
from pathlib import Path
from sqlite3 import (
    SQLITE_BUSY,
    SQLITE_CANTOPEN,
    SQLITE_CORRUPT,
    SQLITE_ERROR,
    SQLITE_FULL,
    SQLITE_IOERR,
    SQLITE_LOCKED,
    SQLITE_NOTADB,
    SQLITE_PROTOCOL,
    SQLITE_READONLY,
    Connection,
    DatabaseError,
)
from tempfile import NamedTemporaryFile
from typing import ClassVar, TypeVar

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Committed, Conflict, Snapshot, Unavailable
from hacore.linux.file_access import make_private_directory
from hacore.node.config.store_backends import StoreBackend
from hacore.node.stores import StoreError
from hacore.node.stores.encoding import DocumentDecoder, encode_key, encode_value, prefix_range

APPLICATION_ID = 0x68616372
"""PRAGMA application_id, bytes 68 to 71 of the file: "hacr"."""

SCHEMA_VERSION = 1
"""PRAGMA user_version: incremented whenever older files no longer work."""

HOUSEKEEPING_EVERY = 256
"""Every so many revisions a transaction copies the log back into the file, which limits the log to some megabytes."""

# Keys are UTF-8 in a BLOB: compared byte by byte, and every prefix has an upper bound (see encoding.py). A document
# whose value is NULL was removed; its row stays for ``has_changed``.
SCHEMA = f"""
BEGIN;
CREATE TABLE documents (key BLOB PRIMARY KEY, value TEXT, revision INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX by_revision ON documents (revision);
CREATE TABLE state (number INTEGER NOT NULL);
INSERT INTO state VALUES (0);
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {SCHEMA_VERSION};
COMMIT;
PRAGMA journal_mode = WAL;
"""  # noqa: S608 - inserts constants only

_BUSY_CODES = {SQLITE_BUSY, SQLITE_LOCKED, SQLITE_PROTOCOL}
"""Another process has the lock. SQLITE_PROTOCOL ends the 10 s of rule 4."""

_IO_ERROR_CODES = {SQLITE_IOERR, SQLITE_FULL, SQLITE_READONLY, SQLITE_CANTOPEN}
"""The disk or the file system has failed, perhaps only temporarily (https://sqlite.org/rescode.html)."""

_DAMAGED_CODES = {SQLITE_CORRUPT, SQLITE_ERROR}
"""SQLITE_ERROR: a table is missing."""

_NOT_A_STORE = "{} is not a hacore store; use another directory, or remove the file and run `hacore cluster create`"

A = TypeVar("A")


class SqliteStore:
    """A :class:`hacore.node.stores.Store` in the SQLite file ``path``, made once with :meth:`create`.

    Each call takes a connection for itself, so that threads do not block each other. After a fork the child must open
    its own store, because SQLite's locks do not survive a fork.
    """

    def __init__(self, path: Path, timeout_s: float) -> None:
        """Open the store; ``timeout_s`` limits each call's wait for locks, in seconds.

        Raises:
            StoreError: ``path`` is missing, damaged, not a store, of another version or not writable.
        """
        self._path, self._timeout_s, self._pid = path.resolve(), timeout_s, os.getpid()
        _validate_file(self._path)
        self._file = _file_id(self._path)
        self._idle: list[Connection] = []
        self._is_closed = False
        self._decoder, self._lock = DocumentDecoder(), threading.Lock()
        self._run(self._check_file)  # if the store is merely busy, the first call will return Unavailable

    @staticmethod
    def create(path: Path) -> None:
        """Create an empty store at ``path``. It appears atomically, so no process can open half of it.

        Raises:
            StoreError: ``path`` exists already, or the directory is not writable.
        """
        path = path.resolve()
        for name in (path, f"{path}-wal", f"{path}-shm"):  # an older store's log would be applied to the new file
            if os.path.lexists(name):
                raise StoreError(f"cannot create the store {path}: {name} exists; use that store, or remove it first")
        try:
            with NamedTemporaryFile(dir=path.parent, prefix=f".{path.name}.") as temporary:
                with closing(_connect(Path(temporary.name), 0)) as db:
                    db.executescript(SCHEMA)
                temporary.file.close()  # later, that would drop the locks of other threads on the store
                os.link(temporary.name, path)  # unlike a rename, this fails if another process was faster
        except (OSError, DatabaseError) as error:
            reason = error.strerror if isinstance(error, OSError) else error
            raise StoreError(f"cannot create the store {path}: {reason}; check the directory {path.parent}") from error

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        """See :meth:`hacore.node.stores.Store.read`."""

        def read_rows(db: Connection) -> Snapshot:
            with db:
                revision = _begin(db)
                rows = [row for prefix in prefixes for row in db.execute(_READ_SQL, prefix_range(prefix))]
            with self._lock:
                return Snapshot(dict(starmap(self._decoder.decode, rows)), revision)

        return self._run(read_rows)

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """See :meth:`hacore.node.stores.Store.transact`."""
        values = [(encode_key(key), encode_value(key, value)) for key, value in writes.items() if value is not None]
        removed = [encode_key(key) for key, value in writes.items() if value is None]

        def write(db: Connection) -> Committed | Conflict:
            with db:
                # Checks alone are a read, so they neither wait for writers nor block them.
                revision = _begin(db, "IMMEDIATE" if writes else "")
                for key, expected in checks.items():
                    if db.execute(_REVISION_SQL, [encode_key(key)]).fetchone() != (expected,):
                        return Conflict(key)
                if not writes:
                    return Committed(revision)
                revision += 1
                db.executemany(_WRITE_SQL, [(*row, revision) for row in values])
                db.executemany(_REMOVE_SQL, [(revision, key) for key in removed])
                db.execute("UPDATE state SET number = ?", [revision])
            if revision % HOUSEKEEPING_EVERY == 0:
                # A second connection blocks writers meanwhile (rule 5). If this fails, the next checkpoint catches up.
                with suppress(DatabaseError), closing(_connect(self._path, 0)) as guard:
                    guard.execute("BEGIN IMMEDIATE")
                    db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
            return Committed(revision)

        return self._run(write)

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`."""

        def find_change(db: Connection) -> bool:
            return any(db.execute(_CHANGED_SQL, [since, *prefix_range(prefix)]).fetchall() for prefix in prefixes)

        try:
            return self._run(find_change) is True
        except StoreError:
            return False

    def close(self) -> None:
        """See :meth:`hacore.node.stores.Store.close`. A connection that is in use is closed after its call."""
        self._is_closed = True
        with self._lock:
            while self._idle:
                self._idle.pop().close()

    def _run(self, work: Callable[[Connection], A]) -> A | Unavailable:
        """Run ``work`` with a connection, and turn SQLite's errors into Unavailable or StoreError."""
        if os.getpid() != self._pid:
            raise RuntimeError("a store cannot be used across a fork: open it in the new process")
        if self._is_closed:
            return Unavailable("this process has closed the store")
        if self._file != _file_id(self._path):
            # Processes with different files of this name would form separate clusters: stop using the old one.
            problem = "was removed or replaced while in use; stop every process that uses it"
            raise StoreError(f"the store {self._path} {problem}")
        try:
            with self._take_connection() as db:
                return work(db)
        except DatabaseError as error:
            code = getattr(error, "sqlite_errorcode", 0) & 0xFF  # the primary result code
            if code in _BUSY_CODES | _IO_ERROR_CODES:
                return Unavailable(f"{self._path}: {error}")
            if code == SQLITE_NOTADB:
                raise StoreError(_NOT_A_STORE.format(self._path)) from error
            if code in _DAMAGED_CODES:
                raise self._make_damage_error(str(error)) from error
            raise

    @contextmanager
    def _take_connection(self) -> Iterator[Connection]:
        with self._lock:
            idle = self._idle.pop() if self._idle else None
        db = idle or _connect(self._path, self._timeout_s)
        try:
            if not idle:
                _validate_schema(db, self._path)
            yield db
        except BaseException:  # also that of a signal handler, which may have left a transaction open
            db.close()
            raise
        self._idle.append(db)
        if self._is_closed:
            self.close()

    def _check_file(self, db: Connection) -> None:
        """Read the whole file once, so that a damaged store is found at the start, not during the first failover."""
        db.execute("SELECT number FROM state").fetchall()
        (result,) = db.execute("PRAGMA quick_check(1)").fetchone()
        if result != "ok":
            raise self._make_damage_error(result)

    def _make_damage_error(self, what: str) -> StoreError:
        line = " ".join(what.split())
        return StoreError(
            f"the store {self._path} is damaged ({line}); stop all nodes, then restore a backup or recreate it"
        )


_READ_SQL = "SELECT key, value, revision FROM documents WHERE key >= ? AND key < ? AND value IS NOT NULL"
_REVISION_SQL = "SELECT coalesce(max(revision), 0) FROM documents WHERE key = ? AND value IS NOT NULL"
_WRITE_SQL = """
INSERT INTO documents VALUES (?, ?, ?)
ON CONFLICT (key) DO UPDATE SET value = excluded.value, revision = excluded.revision
"""
_REMOVE_SQL = "UPDATE documents SET value = NULL, revision = ? WHERE key = ? AND value IS NOT NULL"
_CHANGED_SQL = "SELECT 1 FROM documents INDEXED BY by_revision WHERE revision > ? AND key >= ? AND key < ? LIMIT 1"


def _begin(db: Connection, mode: str = "") -> int:
    """Begin a transaction, which ``with db`` ends, and return the store's revision."""
    db.execute(f"BEGIN {mode}")
    return int(db.execute("SELECT number FROM state").fetchone()[0])


def _connect(path: Path, timeout_s: float) -> Connection:
    """Connect to an existing file; transactions are begun only explicitly."""
    db = sqlite3.connect(
        f"{path.as_uri()}?mode=rw", timeout=timeout_s, uri=True, isolation_level=None, check_same_thread=False
    )
    # NORMAL: no commit waits for the disk. A killed process loses nothing, because the kernel has its log. FULL would
    # only save the last transactions before a crash of the machine (rule 1), but would wait for the disk while holding
    # the write lock: a slow disk would then look like a loss of quorum to every node at once.
    db.execute("PRAGMA synchronous = NORMAL")
    db.execute("PRAGMA wal_autocheckpoint = 0")
    return db


def _validate_file(path: Path) -> None:
    """Raise a StoreError that explains what SQLite would only call "unable to open database file".

    The file is not opened here, because closing it would drop this process's locks.
    """
    try:
        mode = path.stat().st_mode
    except OSError as error:
        raise StoreError(
            f"there is no store at {path} ({error.strerror}); check the directory, or run `hacore cluster create`"
        ) from None
    if not stat.S_ISREG(mode):
        raise StoreError(f"{path} is not a file; a store must be a file")
    if not os.access(path, os.R_OK | os.W_OK, effective_ids=True):
        raise StoreError(f"this user cannot read and write the store {path}; change its owner or mode")
    if not os.access(path.parent, os.W_OK | os.X_OK, effective_ids=True):
        raise StoreError(f"this user cannot write to the directory of the store {path}; change its owner or mode")


def _validate_schema(db: Connection, path: Path) -> None:
    application, version = db.execute("SELECT * FROM pragma_application_id, pragma_user_version").fetchone()
    if application != APPLICATION_ID:
        raise StoreError(_NOT_A_STORE.format(path))
    if version != SCHEMA_VERSION:
        advice = f"this release needs {SCHEMA_VERSION}; use the release that created the store"
        raise StoreError(f"the store {path} has version {version}, but {advice}")
    (journal,) = db.execute("PRAGMA journal_mode = WAL").fetchone()
    if journal != "wal":
        raise StoreError(f"the store {path} cannot use a write-ahead log ({journal}); move it to a local disk")


def _file_id(path: Path) -> tuple[int, int] | None:
    with suppress(OSError):
        found = path.stat()
        return found.st_dev, found.st_ino
    return None


def store_path(directory: Path) -> Path:
    """Return the store's file in a cluster's directory."""
    return directory / "store.db"


class SqliteBackend(StoreBackend, frozen=True):
    """One file in the cluster's directory."""

    is_local: ClassVar[bool] = True

    def make(self, directory: Path) -> None:
        if not store_path(directory).exists():
            make_private_directory(directory)
            SqliteStore.create(store_path(directory))

    def open(self, directory: Path, timeout_s: float) -> SqliteStore:
        return SqliteStore(store_path(directory), timeout_s)

    def exists(self, directory: Path) -> bool:
        try:
            store_path(directory).stat()
        except (FileNotFoundError, NotADirectoryError):
            return False
        except OSError:  # opening the store will report it
            pass
        return True

    def identify_place(self, directory: Path) -> tuple[str, list[str], str]:
        """Identify only the directory, relative to the file, because a local cluster may be moved with its store."""
        return "local", [], os.path.relpath(directory.resolve(), store_path(directory).resolve().parent)
