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
import tempfile
import threading
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import ClassVar, TypeAlias, TypeVar

from hacore.core.protocol.requests import JSON, Committed, Conflict, Snapshot, Unavailable
from hacore.linux.file_access import make_private_directory
from hacore.node.config.store_backends import StoreBackend
from hacore.node.stores import StoreError
from hacore.node.stores.encoding import DocumentDecoder, encode_key, encode_value, prefix_range

APPLICATION_ID = 0x68616372
"""PRAGMA application_id, bytes 68 to 71 of the file: "hacr"."""

SCHEMA_VERSION = 1
"""PRAGMA user_version: incremented whenever the tables below change."""

HOUSEKEEPING_EVERY = 256
"""Every so many revisions a transaction copies the log back into the file, which limits the log to some megabytes."""

REMOVALS_KEPT = 10_000
"""For how many revisions a removal is remembered. For older ones ``has_changed`` returns True, to be safe."""

# Keys are UTF-8 in a BLOB: compared byte by byte, and every prefix has an upper bound (see encoding.py). A document
# whose value is NULL was removed. ``forgotten`` is the newest revision of the removals that are no longer kept.
SCHEMA = f"""
BEGIN;
CREATE TABLE documents (key BLOB PRIMARY KEY, value TEXT, revision INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX by_revision ON documents (revision);
CREATE INDEX removals ON documents (revision) WHERE value IS NULL;
CREATE TABLE state (number INTEGER NOT NULL, forgotten INTEGER NOT NULL);
INSERT INTO state VALUES (0, 0);
PRAGMA application_id = {APPLICATION_ID};
PRAGMA user_version = {SCHEMA_VERSION};
COMMIT;
"""  # noqa: S608 - inserts constants only

_BUSY_CODES = {sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_PROTOCOL}
"""Another process has the lock. SQLITE_PROTOCOL ends the 10 s of rule 4."""

_IO_ERROR_CODES = {sqlite3.SQLITE_IOERR, sqlite3.SQLITE_FULL, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN}
"""The disk or the file system has failed, perhaps only temporarily (https://sqlite.org/rescode.html)."""

_DAMAGED_CODES = {sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_ERROR}
"""The file is not a store, or is damaged. SQLITE_ERROR: a table is missing."""

_NOT_A_STORE = "{} is not a hacore store; use another directory, or remove the file and run `hacore cluster create`"

A = TypeVar("A")
_Checks: TypeAlias = list[tuple[bytes, int]]


class SqliteStore:
    """A :class:`hacore.node.stores.Store` in the SQLite file ``path``, made once with :meth:`create`.

    After a fork the child must open its own store, because SQLite's locks do not survive a fork.
    """

    def __init__(self, path: Path, timeout_s: float) -> None:
        """Open the store; ``timeout_s`` limits each call's wait for locks, in seconds.

        Raises:
            StoreError: ``path`` is missing, damaged, not a store, of another version or not writable.
        """
        self._path = path.resolve()
        self._timeout_s = timeout_s
        self._pid = os.getpid()
        self._closed = threading.Event()
        self._registry = threading.Lock()
        self._local = threading.local()
        self._sessions: weakref.WeakSet[_Session] = weakref.WeakSet()
        try:
            self._session().check()
        except sqlite3.DatabaseError as error:
            # A store that is merely busy is intact: the first call will return Unavailable.
            if _error_code(error) not in _BUSY_CODES:
                raise _damaged_error(self._path, error) from error

    @staticmethod
    def create(path: Path) -> None:
        """Create an empty store at ``path``. It appears atomically, so no process can open half of it.

        Raises:
            StoreError: ``path`` exists already, or the directory is not writable.
        """
        path = path.resolve()
        for suffix in ("", "-wal", "-shm"):  # an older store's log would be applied to the new file
            name = f"{path}{suffix}"
            if os.path.lexists(name):
                raise StoreError(f"cannot create the store {path}: {name} exists; use that store, or remove it first")
        try:
            fd, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
            os.close(fd)
            try:
                with closing(_connect(Path(temporary), 0)) as db:
                    db.executescript(SCHEMA)
                    db.execute("PRAGMA journal_mode = WAL")
                os.link(temporary, path)  # unlike a rename, this fails if another process was faster
            finally:
                Path(temporary).unlink()
        except (OSError, sqlite3.DatabaseError) as error:
            reason = error.strerror if isinstance(error, OSError) else str(error)
            raise StoreError(f"cannot create the store {path}: {reason}; check the directory {path.parent}") from error

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        """See :meth:`hacore.node.stores.Store.read`."""
        ranges = [prefix_range(prefix) for prefix in prefixes]
        return self._run_in_session(lambda session: session.read(ranges))

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        """See :meth:`hacore.node.stores.Store.transact`."""
        expected = [(encode_key(key), revision) for key, revision in checks.items()]
        values = [(encode_key(key), encode_value(key, value)) for key, value in writes.items() if value is not None]
        removed = [encode_key(key) for key, value in writes.items() if value is None]
        if not writes:
            return self._run_in_session(lambda session: session.verify(expected))
        return self._run_in_session(lambda session: session.write(expected, values, removed))

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.node.stores.Store.has_changed`."""
        try:
            return self._run_in_session(lambda session: session.has_changed(since, prefixes)) is True
        except StoreError:
            return False

    def close(self) -> None:
        """See :meth:`hacore.node.stores.Store.close`."""
        self._closed.set()
        with self._registry:
            for session in self._sessions:
                session.close()

    def _run_in_session(self, work: Callable[[_Session], A]) -> A | Unavailable:
        """Run ``work`` in this thread's session, and turn SQLite's errors into Unavailable or StoreError."""
        try:
            session = self._session()
            with session.lock:
                if self._closed.is_set():
                    session.db.close()
                    return Unavailable("this process has closed the store")
                if session.file != _file_id(self._path):
                    # Processes with different files of this name would form separate clusters: stop using the old one.
                    problem = "was removed or replaced while in use; stop every process that uses it"
                    raise StoreError(f"the store {self._path} {problem}")
                return work(session)
        except sqlite3.DatabaseError as error:
            if _error_code(error) in _BUSY_CODES | _IO_ERROR_CODES:
                return Unavailable(f"{self._path}: {error}")
            if _error_code(error) in _DAMAGED_CODES:
                raise _damaged_error(self._path, error) from error
            raise

    def _session(self) -> _Session:
        """Return this thread's session. Each thread has its own connection, so that threads do not block each other."""
        if os.getpid() != self._pid:
            raise RuntimeError("a store cannot be used across a fork: open it in the new process")
        session: _Session | None = getattr(self._local, "session", None)
        if session is None:
            session = self._local.session = _Session(self._path, self._timeout_s)
            with self._registry:
                self._sessions.add(session)
        return session


class _Session:
    """One thread's connection. Only that thread uses it; ``lock`` makes :meth:`close` wait until it is idle."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        self.lock = threading.Lock()
        _validate_file(path)
        self.path = path
        self.db = _connect(path, timeout_s)
        try:
            _validate_schema(self.db, path)
            self.file = _file_id(path)
        except BaseException:
            self.db.close()
            raise
        self._decoder = DocumentDecoder()

    def close(self) -> None:
        with self.lock:
            self.db.close()

    def check(self) -> None:
        """Read the whole file once, so that a damaged store is found at the start, not during the first failover."""
        (result,) = self.db.execute("PRAGMA quick_check(1)").fetchone()
        if result != "ok":
            raise _damaged_error(self.path, result)
        self._read_revision()

    def read(self, ranges: list[tuple[bytes, bytes]]) -> Snapshot:
        with self._transaction("BEGIN"):
            revision = self._read_revision()
            rows = [row for key_range in ranges for row in self.db.execute(_READ_SQL, key_range)]
        return Snapshot(dict(self._decoder.decode(*row) for row in rows), revision)

    def verify(self, checks: _Checks) -> Committed | Conflict:
        """Verify ``checks`` without writing. This is a read, so it neither waits for writers nor blocks them."""
        with self._transaction("BEGIN"):
            return self._find_conflict(checks) or Committed(self._read_revision())

    def write(self, checks: _Checks, values: list[tuple[bytes, str]], removed: list[bytes]) -> Committed | Conflict:
        with self._transaction("BEGIN IMMEDIATE"):
            revision = self._read_revision() + 1
            conflict = self._find_conflict(checks)
            if conflict:
                return conflict
            self.db.executemany(_WRITE_SQL, [(key, value, revision) for key, value in values])
            self.db.executemany(_REMOVE_SQL, [(revision, key) for key in removed])
            self.db.execute("UPDATE state SET number = ?", (revision,))
            if revision % HOUSEKEEPING_EVERY == 0:
                for statement in _FORGET_SQL:
                    self.db.execute(statement, (revision - REMOVALS_KEPT,))
        if revision % HOUSEKEEPING_EVERY == 0:
            self._checkpoint()
        return Committed(revision)

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        ranges = " OR ".join(["key >= ? AND key < ?"] * len(prefixes)) or "FALSE"
        parameters = [since, since, *(bound for prefix in prefixes for bound in prefix_range(prefix))]
        return bool(self.db.execute(_CHANGED_SQL.format(ranges=ranges), parameters).fetchone()[0])

    def _read_revision(self) -> int:
        revision: int = self.db.execute("SELECT number FROM state").fetchone()[0]
        return revision

    def _find_conflict(self, checks: _Checks) -> Conflict | None:
        for key, expected in checks:
            row = self.db.execute("SELECT revision FROM documents WHERE key = ? AND value IS NOT NULL", (key,))
            if (row.fetchone() or (0,)) != (expected,):
                return Conflict(key.decode())
        return None

    def _checkpoint(self) -> None:
        """Copy the log back into the file while a second connection of this process blocks writers (rule 5).

        The preceding transaction is committed even if this fails. If the store is busy, the next checkpoint catches up.
        """
        with suppress(sqlite3.DatabaseError), closing(_connect(self.path, 0)) as guard:
            guard.execute("BEGIN IMMEDIATE")
            self.db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()

    @contextmanager
    def _transaction(self, begin: str) -> Iterator[None]:
        """Commit everything done inside, or nothing, even if a signal handler raises an exception meanwhile."""
        try:
            self.db.rollback()  # does nothing, unless a signal handler has interrupted the code below
            self.db.execute(begin)
            yield
            self.db.execute("COMMIT")
        finally:
            self.db.rollback()


_READ_SQL = "SELECT key, value, revision FROM documents WHERE key >= ? AND key < ? AND value IS NOT NULL"
_WRITE_SQL = """
INSERT INTO documents VALUES (?, ?, ?)
ON CONFLICT (key) DO UPDATE SET value = excluded.value, revision = excluded.revision
"""
_REMOVE_SQL = "UPDATE documents SET value = NULL, revision = ? WHERE key = ? AND value IS NOT NULL"
_OLD_REMOVALS_SQL = "FROM documents INDEXED BY removals WHERE value IS NULL AND revision <= ?"
_FORGET_SQL = (
    f"UPDATE state SET forgotten = coalesce((SELECT max(revision) {_OLD_REMOVALS_SQL}), forgotten)",  # noqa: S608 - inserts constants only
    f"DELETE {_OLD_REMOVALS_SQL}",
)
_CHANGED_SQL = """
SELECT forgotten > ? OR EXISTS (
    SELECT 1 FROM documents INDEXED BY by_revision WHERE revision > ? AND ({ranges})
) FROM state
"""


def _connect(path: Path, timeout_s: float) -> sqlite3.Connection:
    """Connect to an existing file; transactions are begun and ended only explicitly."""
    db = sqlite3.connect(
        f"{path.as_uri()}?mode=rw", uri=True, timeout=timeout_s, isolation_level=None, check_same_thread=False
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


def _validate_schema(db: sqlite3.Connection, path: Path) -> None:
    (application,) = db.execute("PRAGMA application_id").fetchone()
    (version,) = db.execute("PRAGMA user_version").fetchone()
    if application != APPLICATION_ID:
        raise StoreError(_NOT_A_STORE.format(path))
    if version != SCHEMA_VERSION:
        advice = f"this release needs {SCHEMA_VERSION}; use the release that created the store"
        raise StoreError(f"the store {path} has version {version}, but {advice}")
    (journal,) = db.execute("PRAGMA journal_mode = WAL").fetchone()
    if journal != "wal":
        raise StoreError(f"the store {path} cannot use a write-ahead log ({journal}); move it to a local disk")


def _damaged_error(path: Path, what: sqlite3.DatabaseError | str) -> StoreError:
    if isinstance(what, sqlite3.DatabaseError) and _error_code(what) == sqlite3.SQLITE_NOTADB:
        return StoreError(_NOT_A_STORE.format(path))
    line = " ".join(str(what).split())
    return StoreError(f"the store {path} is damaged ({line}); stop all nodes, then restore a backup or recreate it")


def _file_id(path: Path) -> tuple[int, int] | None:
    try:
        stat_result = path.stat()
    except OSError:
        return None
    return stat_result.st_dev, stat_result.st_ino


def _error_code(error: sqlite3.DatabaseError) -> int:
    """The primary result code; -1 if the error is not SQLite's."""
    code: int = getattr(error, "sqlite_errorcode", -1)
    return code & 0xFF if code >= 0 else -1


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
