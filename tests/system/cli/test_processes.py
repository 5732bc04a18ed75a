"""``hacore`` as a process of its own: its environment, its arguments, and several at once."""

import json
from functools import partial
from pathlib import Path

from tests.system.cli.command_processes import start_hacore, wait_for_exit
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster


def test_without_a_command_it_shows_help(tmp_path: Path) -> None:
    code, out, err = wait_for_exit(start_hacore(tmp_path, ""))
    assert code == 2
    assert "Services:" in out + err


def test_directory_comes_from_the_environment(cluster: FakeCluster) -> None:
    code, out, _ = wait_for_exit(start_hacore(cluster.directory, "status --json"))
    assert code == 0
    assert json.loads(out)["directory"] == str(cluster.directory)


def test_errors_are_one_line(tmp_path: Path) -> None:
    code, out, err = wait_for_exit(start_hacore(tmp_path / "none", "status"))
    assert (code, out) == (1, "")
    assert err.startswith(f"hacore: no cluster in {tmp_path}/none")
    assert err.count("\n") == 1


def test_arguments_that_are_not_utf8(cluster: FakeCluster) -> None:
    before = cluster.snapshot()
    code, _, err = wait_for_exit(start_hacore(cluster.directory, "add --node node1 --command x", b"proc:\xff"))
    assert code == 1
    assert "bad service id" in err
    code, _, err = wait_for_exit(start_hacore(cluster.directory, "add proc:x --node node1 --command", b"echo \xff"))
    assert code == 2
    assert "not UTF-8" in err
    assert cluster.snapshot() == before


def test_concurrent_commands_lose_no_change(cluster: FakeCluster) -> None:
    start = partial(start_hacore, cluster.directory)
    adding = [start(f"add proc:s{i} --node node1 --command x --no-wait") for i in range(8)]
    again = [start(f"add proc:one --node node{i} --command x --no-wait") for i in (1, 2)]
    stopping = [start("cluster pause --no-wait"), start("node drain node1 --no-wait")]
    results = [wait_for_exit(process) for process in (*adding, *stopping)]
    assert [code for code, _, _ in results] == [0] * 10, results
    assert sorted(wait_for_exit(process)[0] for process in again) == [0, 1]
    assert set(cluster.value(RESOURCES)) == {*(f"proc:s{i}" for i in range(8)), "proc:one"}
    assert sorted(cluster.queued_commands()) == ["disarm-ha freeze", "enable-node-maintenance node1"]
    assert [command["id"] for command in cluster.value("commands")["queue"]] == [1, 2]
