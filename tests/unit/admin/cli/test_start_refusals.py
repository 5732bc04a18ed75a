"""A node and a local cluster refuse to start without a usable store or timing."""

from pathlib import Path

import pytest
from click.testing import Result

from hacore.admin.machine.first_documents import create
from hacore.node.config.directory import read_node_names, read_settings
from hacore_lab.local.demo import TIMING
from hacore_lab.local.sqlite import SqliteStore, store_path
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore


def check_refusal(answer: Result, *words: str) -> None:
    """Check that the error is one line that contains all of these words."""
    assert answer.exit_code == 1, answer.output
    assert answer.stdout == ""
    assert answer.stderr.startswith("hacore: ")
    assert answer.stderr.count("\n") == 1
    assert [term for term in words if term not in answer.stderr] == []


def test_node_without_a_store_is_refused(tmp_path: Path) -> None:
    check_refusal(run_hacore(tmp_path / "none", "daemon node node1"), "no store at", str(tmp_path / "none"))
    assert not (tmp_path / "none").exists()


@pytest.mark.parametrize("words", ["local up", "daemon node node1"])
@pytest.mark.parametrize("content", [b"", b"not a database, though long enough to be taken for one" * 100])
def test_invalid_store_is_refused(tmp_path: Path, words: str, content: bytes) -> None:
    store_path(tmp_path).write_bytes(content)
    check_refusal(run_hacore(tmp_path, words), str(store_path(tmp_path)), "is not a hacore store")
    assert store_path(tmp_path).read_bytes() == content
    assert not (tmp_path / "nodes").exists()


@pytest.mark.parametrize("words", ["local up", "daemon node node1"])
def test_damaged_store_is_refused(tmp_path: Path, words: str) -> None:
    path = store_path(tmp_path)
    SqliteStore.create(path)
    store = SqliteStore(path, 1.0)
    for number in range(300):
        store.transact({}, {f"key/{number}": "x" * 500})
    store.close()
    whole = path.read_bytes()
    path.write_bytes(whole[: len(whole) // 2])
    check_refusal(run_hacore(tmp_path, words), str(path), "is damaged")


def test_directory_that_cannot_be_created_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    check_refusal(run_hacore(tmp_path / "file", "local up"), str(tmp_path / "file"))


def test_node_that_is_not_a_member_is_refused(cluster: FakeCluster) -> None:
    check_refusal(cluster.run("daemon node node9"), "node9 is not a node of this cluster; its nodes: node1, node2")


def test_incomplete_cluster_is_completed(tmp_path: Path) -> None:
    """``hacore cluster create`` was killed after creating the store, before writing its documents."""
    SqliteStore.create(store_path(tmp_path))
    create(tmp_path, ["node1", "node2"], TIMING)
    create(tmp_path, ["node3"], {})
    assert read_node_names(tmp_path) == ["node1", "node2"]
    assert read_settings(tmp_path).timing == TIMING


def test_unsafe_timing_is_refused(tmp_path: Path) -> None:
    check_refusal(run_hacore(tmp_path / "new", "local up --set lock_ttl_s=1"), "unsafe", "lock_ttl_s")
    assert not (tmp_path / "new").exists()
