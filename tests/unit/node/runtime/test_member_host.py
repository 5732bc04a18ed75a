"""The answers of a real machine to the steps that change its member of etcd."""

import socket
from pathlib import Path
from typing import TypeVar

import pytest

from hacore.core.errors import RefusedError
from hacore.core.membership import machine_requests as requests
from hacore.core.protocol.store_requests import Committed, Read, Transact
from hacore.node.runtime import member_host
from hacore.node.runtime.member_host import lock_etcd_member, run_steps
from hacore_lab.local.sqlite import SqliteStore

A = TypeVar("A")


def ask(directory: Path, request: requests.MachineRequest[A]) -> A:
    return run_steps(directory, iter(request))


def test_only_one_process_changes_the_member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_host, "LOCK_FILE", tmp_path / "lock")
    with lock_etcd_member(), pytest.raises(BlockingIOError), lock_etcd_member(waits=False):
        pass
    with lock_etcd_member(waits=False):
        assert (tmp_path / "lock").exists()


def test_old_data_are_removed_as_a_whole(tmp_path: Path) -> None:
    file = tmp_path / "member/snap/db"
    file.parent.mkdir(parents=True)
    file.write_text("old")
    assert ask(tmp_path, requests.ReadFile(str(file))) == "old"
    for _ in range(2):
        ask(tmp_path, requests.RemovePath(str(tmp_path / "member")))
    assert list(tmp_path.iterdir()) == []
    assert ask(tmp_path, requests.ReadFile(str(file))) == ""


def test_member_that_still_listens_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    request = requests.FindListening(["127.0.0.1"])
    with socket.socket() as member:
        member.bind(("127.0.0.1", 0))
        monkeypatch.setattr(member_host, "PEER_PORT", member.getsockname()[1])
        assert ask(tmp_path, request) == []
        member.listen()
        assert ask(tmp_path, request) == ["127.0.0.1"]


def test_steps_reach_the_store_but_no_member_of_another_store(tmp_path: Path) -> None:
    (tmp_path / "hacore.toml").write_text('[store]\nengine = "sqlite"\n')
    SqliteStore.create(tmp_path / "store.db")
    assert isinstance(ask(tmp_path, requests.CallStore(Transact({}, {"key": 1}))), Committed)
    assert ask(tmp_path, requests.CallStore(Read(("key",))))["key"].value == 1
    with pytest.raises(RefusedError, match="has no cluster on etcd"):
        ask(tmp_path, requests.LoadConfig())
