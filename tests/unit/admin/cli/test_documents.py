"""Stores that are missing, damaged, busy or not writable; conflicting changes."""

import os
import sqlite3
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.api.store_access import MAX_ATTEMPTS, read, update
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HISTORY, Committed, Conflict, Document, Snapshot, Unavailable
from hacore.node.stores import StoreError
from tests.support.other_user import needs_root
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster, resource, run_hacore

COMMANDS = (
    "status",
    "export",
    "cluster set shutdown_policy=freeze",
    "cluster set timing.outage=2",
    "cluster rule x proc:x --prefer node1",
    "cluster rule x --remove",
    "add proc:x --node node1 --command x",
    "set proc:x --state stopped",
    "remove proc:x",
    "move proc:x node2",
    "restart proc:x",
    "stop proc:x",
    "node drain node1",
    "node resume node1",
    "cluster pause",
    "cluster resume",
)
EACH_COMMAND = pytest.mark.parametrize("command", COMMANDS)


def run_failing(directory: Path, command: str) -> str:
    result = run_hacore(directory, command)
    assert (result.exit_code, result.stdout) == (1, ""), result.output
    assert result.stderr.startswith("hacore: ")
    assert result.stderr.count("\n") == 1
    return result.stderr


@EACH_COMMAND
def test_no_store(tmp_path: Path, command: str) -> None:
    error = run_failing(tmp_path / "none", command)
    assert f"no cluster in {tmp_path}/none" in error
    assert "up" in error
    assert list(tmp_path.iterdir()) == []


@EACH_COMMAND
def test_file_that_is_not_a_store(tmp_path: Path, command: str) -> None:
    (tmp_path / "store.db").write_bytes(b"not a store at all" * 1000)
    assert "is not a hacore store" in run_failing(tmp_path, command)
    assert (tmp_path / "store.db").read_bytes() == b"not a store at all" * 1000


def test_directory_instead_of_a_store(tmp_path: Path) -> None:
    (tmp_path / "store.db").mkdir()
    assert "is not a file" in run_failing(tmp_path, "status")


def test_file_instead_of_a_directory(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    assert "no cluster in" in run_failing(tmp_path / "file", "status")


def test_damaged_store(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {f"proc:x{i}": resource("node1", comment="x" * 500) for i in range(100)})
    cluster.store.close()
    path = cluster.directory / "store.db"
    with closing(sqlite3.connect(path)) as db:
        db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    path.write_bytes(path.read_bytes()[:8192] + b"\xa5" * (path.stat().st_size - 8192))
    assert "is damaged" in run_failing(cluster.directory, "status")


def run_as_other_user(directory: Path, command: str) -> str:
    os.seteuid(65534)
    try:
        return run_failing(directory, command)
    finally:
        os.seteuid(0)


@pytest.fixture
def read_only_directory() -> Iterator[Path]:
    """The directory of a cluster that other users may read, but not change."""
    with tempfile.TemporaryDirectory() as name:
        FakeCluster(directory := Path(name)).store.close()
        directory.chmod(0o755)
        yield directory


@needs_root
@EACH_COMMAND
def test_store_of_another_user(read_only_directory: Path, command: str) -> None:
    assert "this user cannot read and write the store" in run_as_other_user(read_only_directory, command)


@needs_root
def test_directory_without_permission(cluster: FakeCluster) -> None:
    cluster.directory.chmod(0o700)
    assert "Permission denied" in run_as_other_user(cluster.directory, "status")


def test_busy_store(populated_cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.node.config.directory.OPERATOR_TIMEOUT_S", 0.05)
    with closing(sqlite3.connect(populated_cluster.directory / "store.db", isolation_level=None)) as db:
        db.execute("BEGIN IMMEDIATE")
        assert "'resources' may or may not have been changed" in populated_cluster.run_refused(
            "set proc:web --state stopped"
        )
        assert "'commands' may or may not have been changed" in populated_cluster.run_refused("move proc:web node2")
        populated_cluster.run_ok("status")


# ----------------------------------------------------------------------------------------- reading and changing


class ContestedStore:
    """A store with one document, and without a history. ``answers`` are its answers to the next transactions."""

    def __init__(self, *answers: Committed | Conflict | Unavailable, readable: bool = True) -> None:
        self.answers, self.readable = list(answers), readable
        self.revision, self.transaction_count = 1, 0

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        if not self.readable or prefixes[0].startswith(HISTORY):
            return Unavailable("it is away")
        return Snapshot({"key": Document(self.revision, self.revision)}, self.revision)

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        assert checks == {"key": self.revision, "other": 0}
        self.transaction_count += 1
        answer = self.answers.pop(0)
        self.revision += isinstance(answer, Conflict)
        return answer

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        return False

    def close(self) -> None:
        pass


def add_100(seen: Snapshot) -> int:
    value: int = seen["key"].value
    return value + 100


def test_conflict_is_retried_with_the_new_documents(capsys: pytest.CaptureFixture[str]) -> None:
    store = ContestedStore(Conflict("key"), Conflict("other"), Committed(9))
    assert update(store, "key", add_100, ("other",)) == 103
    assert store.transaction_count == 3
    assert "the change was made, but the history may lack it" in capsys.readouterr().err


def test_number_of_retries_is_limited() -> None:
    store = ContestedStore(*[Conflict("key")] * MAX_ATTEMPTS)
    with pytest.raises(StoreError, match="100 times in a row; nothing was changed, try again"):
        update(store, "key", add_100, ("other",))
    assert store.transaction_count == MAX_ATTEMPTS


def test_unanswered_change_is_not_retried() -> None:
    store = ContestedStore(Unavailable("it is away"), Committed(9))
    with pytest.raises(StoreError, match="it is away; 'key' may or may not have been changed"):
        update(store, "key", add_100, ("other",))
    assert store.transaction_count == 1


def test_unanswered_read_changes_nothing() -> None:
    store = ContestedStore(readable=False)
    with pytest.raises(StoreError, match="it is away; nothing was changed"):
        update(store, "key", add_100)
    with pytest.raises(StoreError):
        read(store)


def test_unchanged_document_is_not_written() -> None:
    store = ContestedStore()
    assert update(store, "key", lambda seen: seen["key"].value) == 1
    assert store.transaction_count == 0
