"""``hacore`` as a process of its own: its environment, its arguments, and several at once."""

import json
import os
import subprocess
import sys
from pathlib import Path

from tests.unit.cli.fake_cluster import RESOURCES, FakeCluster

ROOT = Path(__file__).parents[3]


def start_hacore(*words: str | bytes, **environment: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-m", "hacore", *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": str(ROOT), **environment},
    )


def wait_for_exit(process: subprocess.Popen[str]) -> tuple[int, str, str]:
    out, err = process.communicate(timeout=60)
    return process.returncode, out, err


def test_without_a_command_it_shows_help() -> None:
    code, out, err = wait_for_exit(start_hacore())
    assert code == 2
    assert "Services:" in out + err


def test_unknown_command_is_a_usage_error() -> None:
    code, _, err = wait_for_exit(start_hacore("statsu"))
    assert code == 2
    assert "No such command 'statsu'" in err


def test_directory_comes_from_the_environment(cluster: FakeCluster) -> None:
    code, out, _ = wait_for_exit(start_hacore("status", "--json", HACORE_DIR=str(cluster.directory)))
    assert code == 0
    assert json.loads(out)["directory"] == str(cluster.directory)


def test_errors_are_one_line(tmp_path: Path) -> None:
    code, out, err = wait_for_exit(start_hacore("-C", str(tmp_path / "none"), "status"))
    assert (code, out) == (1, "")
    assert err.startswith(f"hacore: no cluster in {tmp_path}/none")
    assert err.count("\n") == 1


def test_arguments_that_are_not_utf8(cluster: FakeCluster) -> None:
    before = cluster.snapshot()
    where = ("-C", str(cluster.directory))
    code, _, err = wait_for_exit(start_hacore(*where, "add", b"proc:\xff", "--node", "node1", "--command", "x"))
    assert code == 1
    assert "bad service id" in err
    code, _, err = wait_for_exit(start_hacore(*where, "add", "proc:x", "--node", "node1", "--command", b"echo \xff"))
    assert code == 2
    assert "not UTF-8" in err
    assert cluster.snapshot() == before


def test_concurrent_commands_lose_no_change(cluster: FakeCluster) -> None:
    where = ("-C", str(cluster.directory))
    adding = [
        start_hacore(*where, "add", f"proc:s{i}", "--node", "node1", "--command", "x", "--no-wait") for i in range(8)
    ]
    again = [
        start_hacore(*where, "add", "proc:one", "--node", f"node{i}", "--command", "x", "--no-wait") for i in (1, 2)
    ]
    stopping = [
        start_hacore(*where, "cluster", "pause", "--no-wait"),
        start_hacore(*where, "node", "drain", "node1", "--no-wait"),
    ]
    results = [wait_for_exit(process) for process in (*adding, *stopping)]
    assert [code for code, _, _ in results] == [0] * 10, results
    assert sorted(wait_for_exit(process)[0] for process in again) == [0, 1]
    assert set(cluster.value(RESOURCES)) == {*(f"proc:s{i}" for i in range(8)), "proc:one"}
    assert sorted(cluster.queued_commands()) == ["disarm-ha freeze", "enable-node-maintenance node1"]
    assert [command["id"] for command in cluster.value("commands")["queue"]] == [1, 2]
