"""The command line as a whole: help texts, exit codes, errors, concurrent commands."""

import json
import os
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

from hacore.cli import COMMANDS, HIDDEN, main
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


def list_commands(group: click.Group, *parents: str) -> list[tuple[str, ...]]:
    """Return all commands, including those of groups."""
    context = click.Context(group)
    found: list[tuple[str, ...]] = []
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        found.append((*parents, name))
        if isinstance(command, click.Group):
            found += list_commands(command, *parents, name)
    return found


@pytest.mark.parametrize("words", list_commands(main), ids=" ".join)
def test_help(words: tuple[str, ...]) -> None:
    result = CliRunner().invoke(main, [*words, "--help"])
    assert result.exit_code == 0, result.output
    assert result.stdout.startswith("Usage: ")
    assert len(result.stdout.split("Options:")[0].splitlines()) > 3, "the help text must explain the command"


def test_list_of_commands() -> None:
    text = CliRunner().invoke(main, ["--help"]).stdout
    shown = {line.split()[0] for line in text.splitlines() if line.startswith("  ") and line.strip()}
    assert set(COMMANDS) - shown == set(HIDDEN)


@pytest.mark.parametrize("columns", [80, 100])
def test_list_of_commands_fits_on_one_screen(columns: int) -> None:
    lines = CliRunner().invoke(main, ["--help"], terminal_width=columns).stdout.splitlines()
    assert len(lines) <= 50
    assert max(map(len, lines)) <= columns


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [("up", "local up"), ("check", "protocol check"), ("faults", "sim faults"), ("arm-ha", "arm")],
)
def test_unknown_command_suggests_a_replacement(typed: str, suggested: str) -> None:
    result = CliRunner().invoke(main, [typed])
    assert result.exit_code == 2
    assert f"No such command '{typed}'; run `hacore {suggested}`" in result.stderr


def test_without_a_command_it_shows_help() -> None:
    code, out, err = wait_for_exit(start_hacore())
    assert code == 2
    assert "Services:" in out + err


def test_unknown_command_is_a_usage_error() -> None:
    code, _, err = wait_for_exit(start_hacore("statsu"))
    assert code == 2
    assert "No such command 'statsu'" in err


def test_modules_are_imported_on_demand() -> None:
    code = "import sys, hacore.cli; print(*({'msgspec', 'sqlite3', 'transitions'} & sys.modules.keys()))"
    listing = code.replace(
        "hacore.cli;",
        "hacore.cli; from click.testing import CliRunner; CliRunner().invoke(hacore.cli.main, ['--help']);",
    ).replace("'msgspec', ", "")
    for program in (code, listing):
        assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).strip() == ""


def test_version() -> None:
    result = CliRunner().invoke(main, ["--version"])
    assert result.stdout.startswith("hacore ")
    assert result.exit_code == 0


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


def test_internal_errors_are_raised(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(_: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr("hacore.api.status_reader.read_unchecked", broken)
    assert isinstance(cluster.run("status").exception, ZeroDivisionError)


def test_system_errors_that_name_a_file_are_one_line(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(_: object) -> None:
        raise PermissionError(13, "Permission denied", "/some/file")

    monkeypatch.setattr("hacore.api.status_reader.read_unchecked", broken)
    assert cluster.run_refused("status") == "/some/file: Permission denied"


def test_concurrent_commands_lose_no_change(cluster: FakeCluster) -> None:
    where = ("-C", str(cluster.directory))
    adding = [start_hacore(*where, "add", f"proc:s{i}", "--node", "node1", "--command", "x") for i in range(8)]
    again = [start_hacore(*where, "add", "proc:one", "--node", f"node{i}", "--command", "x") for i in (1, 2)]
    stopping = [start_hacore(*where, "disarm"), start_hacore(*where, "node-maintenance", "enable", "node1")]
    results = [wait_for_exit(process) for process in (*adding, *stopping)]
    assert [code for code, _, _ in results] == [0] * 10, results
    assert sorted(wait_for_exit(process)[0] for process in again) == [0, 1]
    assert set(cluster.value(RESOURCES)) == {*(f"proc:s{i}" for i in range(8)), "proc:one"}
    assert sorted(cluster.queued_commands()) == ["disarm-ha freeze", "enable-node-maintenance node1"]
    assert [command["id"] for command in cluster.value("commands")["queue"]] == [1, 2]
