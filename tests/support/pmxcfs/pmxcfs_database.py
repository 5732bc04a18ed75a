"""The files of a fake pmxcfs, stored in SQLite in the way of the real one, so that they cause the same disk writes.

pmxcfs has one row per file or directory, and a row with inode 0 for the version of the whole tree. Every change
increments that version, and is one transaction that replaces both rows, with the file's whole content even for a
rename. A new file's inode is the version that created it. The journal is a WAL, synchronized at checkpoints only.
"""

from __future__ import annotations

import posixpath
import sqlite3
from contextlib import closing
from dataclasses import dataclass, replace

DIRECTORY_TYPE, FILE_TYPE = 4, 8
SCHEMA = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS tree (inode INTEGER PRIMARY KEY, parent, version, writer, mtime, type, name, data);
"""
SELECT_VERSION = "SELECT coalesce(max(version), 0) FROM tree"
REPLACE_ROW = "REPLACE INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)"


@dataclass(frozen=True)
class Entry:
    """A directory, or a file with content."""

    writer: int
    """The number of the node that changed it last."""
    mtime: int
    content: bytes | None = None
    inode: int = 0


class Database:
    """A tree of files, read from memory and written through to SQLite."""

    def __init__(self, file: str) -> None:
        self.file = file
        self.connection = sqlite3.connect(file, check_same_thread=False)
        self.connection.executescript(SCHEMA)
        self._load()

    def _load(self) -> None:
        self.version: int = self.connection.execute(SELECT_VERSION).fetchone()[0]
        self.files = {"/": Entry(0, 0)}
        self._load_below("/")

    def _load_below(self, directory: str) -> None:
        query = "SELECT name, writer, mtime, data, inode FROM tree WHERE parent = ? AND inode != 0"
        for name, *fields in self.connection.execute(query, (self.files[directory].inode,)).fetchall():
            path = posixpath.join(directory, name)
            self.files[path] = Entry(*fields)
            self._load_below(path)

    def read_rank(self) -> tuple[int, int]:
        """Return the version and the time of the last change. Of several databases, the highest replaces the others."""
        return self.version, self.connection.execute("SELECT mtime FROM tree WHERE inode = 0").fetchone()[0]

    def copy_from(self, file: str) -> None:
        if file != self.file:
            with closing(sqlite3.connect(file)) as other:
                other.backup(self.connection)
            self._load()

    def list_names(self, directory: str) -> list[str]:
        return [name for parent, name in map(posixpath.split, self.files) if parent == directory and name]

    def put(self, path: str, entry: Entry, *, old_path: str = "") -> None:
        """Create or replace ``path``. A rename has an ``old_path``."""
        self.files.pop(old_path, None)
        if old_path and path in self.files:
            self._delete_row(path)
        version = self.version + 1
        self.files[path] = entry = replace(entry, inode=entry.inode or version)
        parent, name = posixpath.split(path)
        kind = DIRECTORY_TYPE if entry.content is None else FILE_TYPE
        row = (entry.inode, self.files[parent].inode, version, entry.writer, entry.mtime, kind, name, entry.content)
        self.connection.execute(REPLACE_ROW, row)
        self._commit(entry.writer, entry.mtime)

    def remove(self, path: str, writer: int, mtime: int) -> None:
        self._delete_row(path)
        self._commit(writer, mtime)

    def _delete_row(self, path: str) -> None:
        self.connection.execute("DELETE FROM tree WHERE inode = ?", (self.files.pop(path).inode,))

    def _commit(self, writer: int, mtime: int) -> None:
        self.version += 1
        self.connection.execute(REPLACE_ROW, (0, 0, self.version, writer, mtime, FILE_TYPE, "__version__", None))
        self.connection.commit()
