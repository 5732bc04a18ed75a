"""Specific to the SQLite store: housekeeping, invalid files and full disks. test_stores.py has the common tests."""

import os
import re
import resource
import shutil
import sqlite3
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from hacore.core.protocol.store_requests import Committed, Document, Unavailable
from hacore.node.stores import Store, StoreError
from hacore_lab.local import sqlite
from hacore_lab.local.sqlite import SqliteStore
from tests.support.store_locations import MAX_WAIT_S, commit, is_intact, read_snapshot
from tests.system.stores.sqlite_fixture import store

__all__ = ["store"]

NOBODY_UID = 65534


# ---------------------------------------------------------------------------------------------------- housekeeping


def test_log_does_not_grow_for_ever(path: Path, store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite, "HOUSEKEEPING_EVERY", 8)
    for number in range(500):
        commit(store, {"a": number})
    assert path.with_name("store-wal").stat().st_size < 500_000
    assert is_intact(path)


# --------------------------------------------------------------------------------------------------- what can break


def overwrite(path: Path, position: int, content: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        file.write(content)


def write_sql(path: Path, script: str) -> None:
    with closing(sqlite3.connect(path)) as db:
        db.executescript(script)


def replace_file(make: Callable[[Path], object], path: Path) -> None:
    path.unlink()
    make(path)


BAD_FILES: dict[str, tuple[Callable[[Path], object], str]] = {
    "missing": (Path.unlink, "run `hacore cluster create`"),
    "directory": (partial(replace_file, Path.mkdir), "not a file"),
    "fifo": (partial(replace_file, os.mkfifo), "not a file"),
    "empty": (lambda path: os.truncate(path, 0), "not a hacore store"),
    "text": (lambda path: path.write_text("hello\n" * 2000), "not a hacore store"),
    "foreign": (lambda path: write_sql(path, "PRAGMA application_id = 0"), "not a hacore store"),
    "older": (lambda path: write_sql(path, "PRAGMA user_version = 0"), "version 0"),
    "newer": (lambda path: write_sql(path, "PRAGMA user_version = 2"), "version 2"),
    "no table": (lambda path: write_sql(path, "DROP TABLE state"), "damaged"),
    "short header": (lambda path: os.truncate(path, 50), "damaged"),
    "half": (lambda path: os.truncate(path, path.stat().st_size // 8192 * 4096), "damaged"),
    "overwritten": (lambda path: overwrite(path, 4096, b"\xa5" * 4096), "damaged"),
}


@pytest.mark.parametrize("spoil", BAD_FILES)
def test_invalid_file_is_refused_and_not_changed(path: Path, spoil: str) -> None:
    break_it, reason = BAD_FILES[spoil]
    with closing(SqliteStore(path, MAX_WAIT_S)) as store:
        commit(store, {f"key/{number}": "value" * 50 for number in range(200)})
    break_it(path)
    before = path.read_bytes() if path.is_file() else None
    with pytest.raises(StoreError, match=reason) as caught:
        SqliteStore(path, MAX_WAIT_S)
    assert "\n" not in str(caught.value)
    assert str(path) in str(caught.value)
    assert before is None or path.read_bytes() == before


def error_as_nobody(action: Callable[[], object]) -> str:
    """Return the StoreError of ``action`` without root's privileges; root runs it in a child as the user nobody."""
    readable, writable = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            if os.geteuid() == 0:
                os.seteuid(NOBODY_UID)
            action()
        except StoreError as error:
            os.write(writable, str(error).encode())
        finally:
            os._exit(0)
    os.close(writable)
    os.waitpid(child, 0)
    return os.read(readable, 10_000).decode()  # one line: it fits into the pipe


@pytest.mark.parametrize(
    ("file_mode", "directory_mode", "reason"),
    [
        (0o666, 0o777, ""),
        (0o444, 0o777, "cannot read and write the store .* change"),
        (0o666, 0o555, "cannot write to the directory .* change"),
    ],
)
def test_read_only_store_is_refused(path: Path, file_mode: int, directory_mode: int, reason: str) -> None:
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(shutil.copy(path, directory))
        copy.chmod(file_mode)
        Path(directory).chmod(directory_mode)
        message = error_as_nobody(lambda: SqliteStore(copy, MAX_WAIT_S))
        Path(directory).chmod(0o700)
    assert re.fullmatch(f".*{reason}.*" if reason else "", message)


def test_full_disk_is_unavailable_until_there_is_space(path: Path, store: Store) -> None:
    commit(store, {"a": 0})
    number, answer = 0, store.transact({}, {})
    limit, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, hard))
    try:
        while not isinstance(answer, Unavailable) and number < 100:
            number += 1
            answer = store.transact({}, {"a": number})
        assert isinstance(answer, Unavailable)
        assert read_snapshot(store, "a")["a"] == Document(number - 1, number)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (limit, hard))
    assert store.transact({"a": number}, {"a": number}) == Committed(number + 1)
    assert is_intact(path)


def test_replaced_store_is_no_longer_used(path: Path, store: Store) -> None:
    commit(store, {"a": 1})
    spare = path.rename(path.with_name("spare"))
    for _ in range(2):
        with pytest.raises(StoreError, match=r"removed or replaced .* stop every process"):
            store.transact({}, {"a": 2})
        assert not store.has_changed(0, ("a",))
        shutil.copy(spare, path)


def test_concurrent_creates_make_one_store(tmp_path: Path) -> None:
    path = tmp_path / "store"
    with ThreadPoolExecutor() as pool:
        errors = [future.exception() for future in [pool.submit(SqliteStore.create, path) for _ in range(4)]]
    assert [isinstance(error, StoreError) and "exists" in str(error) for error in errors if error] == [True] * 3
    assert list(tmp_path.iterdir()) == [path]
    SqliteStore(path, MAX_WAIT_S).close()


@pytest.mark.parametrize("leftover", ["store", "store-wal", "store-shm"])
def test_create_replaces_nothing(tmp_path: Path, leftover: str) -> None:
    (tmp_path / leftover).write_text("precious")
    with pytest.raises(StoreError, match=rf"{leftover} exists; use that store, or remove it first$"):
        SqliteStore.create(tmp_path / "store")
    assert [file.read_text() for file in tmp_path.iterdir()] == ["precious"]


def test_create_needs_a_directory(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match=r"No such file or directory; check the directory .*none$"):
        SqliteStore.create(tmp_path / "none" / "store")
