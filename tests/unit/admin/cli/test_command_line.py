"""The command line as a whole: help texts, exit codes, errors, concurrent commands."""

import gc
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from hacore.admin import import_without_gc
from hacore.admin.cli import main
from tests.support.command_tree import list_commands
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import FakeCluster
from tests.unit.admin.cli.transcript import COLUMNS, compare_with_golden


@pytest.mark.parametrize("words", list_commands(main), ids=" ".join)
def test_help_begins_with_an_example_and_fits_80_columns(words: tuple[str, ...]) -> None:
    result = CliRunner().invoke(main, [*words, "--help"], prog_name="hacore", terminal_width=COLUMNS - 2)
    assert result.exit_code == 0, result.output
    assert result.stdout.startswith("Usage: ")
    if "COMMAND [ARGS]" not in result.stdout:  # a group lists its commands instead
        _usage, _summary, examples, *_ = result.stdout.split("\n\n")
        assert examples.startswith("  Example")
    assert [line for line in result.stdout.splitlines() if len(line) > COLUMNS] == []


def test_lists_of_commands(tmp_path: Path) -> None:
    with compare_with_golden("help", tmp_path) as transcript:
        for line in ("--help", "node --help", "cluster --help"):
            transcript.run(line)
        transcript.run_each("", "up", "check", "faults", "arm-ha", "node set")


def test_list_of_commands_fits_on_one_screen() -> None:
    assert CliRunner().invoke(main, ["--help"], terminal_width=COLUMNS).stdout.count("\n") <= 50


MAX_IMPORTED_BYTES = 1_450_000
"""How much of hacore's source a frequent command may load. A count of modules would punish small files."""


def list_imports(*words: object, code: str = "main(standalone_mode=False)") -> set[str]:
    """Return the modules that a new process has imported after this code, which runs the command line by default."""
    script = (
        f"import atexit, sys; atexit.register(lambda: print(*sys.modules)); from hacore.admin.cli import main; {code}"
    )
    output = subprocess.check_output([sys.executable, "-c", script, *map(str, words)], cwd=ROOT, text=True)
    return set(output.splitlines()[-1].split())


def test_list_of_commands_imports_none_of_them() -> None:
    imported = list_imports("--help")
    assert not imported & {"msgspec", "sqlite3", "transitions"}
    own = {name for name in imported if name.startswith("hacore.")}
    assert own == {"hacore.admin", "hacore.admin.cli", "hacore.admin.cli.terminal", "hacore.core", "hacore.core.errors"}


@pytest.mark.parametrize("command", ["status", "move proc:web node2 --no-wait", "node drain node1 --no-wait"])
def test_frequent_command_imports_only_its_part_of_the_api(populated_cluster: FakeCluster, command: str) -> None:
    imported = list_imports("-C", populated_cluster.directory, *command.split())
    assert not imported & {
        "hacore.admin.api.cluster",
        "hacore.admin.api.configuration",
        "hacore.core.protocol.catalog",
        "hacore.node.runtime.joining",
        "concurrent.futures",
        "logging",
        "tomlkit",
        "transitions",
    }
    assert ("hacore.core.manager.round" in imported) == (command != "status")
    sources = [ROOT / name.replace(".", "/") for name in imported if name.startswith("hacore.")]
    files = [source / "__init__.py" if source.is_dir() else source.with_suffix(".py") for source in sources]
    assert sum(file.stat().st_size for file in files) <= MAX_IMPORTED_BYTES


def test_status_on_etcd_searches_for_no_plug_ins(tmp_path: Path) -> None:
    (tmp_path / "hacore.toml").write_text('[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:1"]')
    code = (
        "import sys, pathlib, hacore.admin.cli.status_commands, hacore.admin.api.store_access as it; "
        "it.open_as_operator(pathlib.Path(sys.argv[1])); it.describe_service('proc:a', {})"
    )
    imported = list_imports(tmp_path, code=code)
    assert "hacore.services.proc" in imported
    assert "importlib.metadata" not in imported


@pytest.mark.parametrize("command", ["move proc:web node2 --no-wait", "node drain node1 --no-wait"])
def test_command_is_queued_before_the_imports_for_its_warnings(populated_cluster: FakeCluster, command: str) -> None:
    code = "import hacore.admin.api.store_access as it; it.commit_change = lambda *_: sys.exit(); main()"
    imported = list_imports("-C", populated_cluster.directory, *command.split(), code=code)
    assert "hacore.admin.api.control" in imported
    assert not imported & {"hacore.admin.api.status_reader", "hacore.core.manager.dry_run", "hacore.services.registry"}


def test_garbage_is_collected_again_after_an_import() -> None:
    with pytest.raises(ModuleNotFoundError):
        import_without_gc("hacore.missing")
    assert gc.isenabled()


def test_version(cluster: FakeCluster) -> None:
    assert cluster.run_ok("--version").startswith("hacore ")


def test_only_a_bug_keeps_its_traceback(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    errors = ZeroDivisionError(), PermissionError(13, "Permission denied", "/some/file"), OSError(1, "Not permitted")
    monkeypatch.setattr("hacore.admin.api.status_reader.read_unchecked", Mock(side_effect=errors))
    assert cluster.run("status").exception is errors[0]
    assert cluster.run_refused("status") == "/some/file: Permission denied"
    assert "Not permitted" in cluster.run_refused("status")
