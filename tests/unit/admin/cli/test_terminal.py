"""No text of a user or a service sends a control sequence to the terminal, and advice can be copied."""

import os
import pty
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.admin.cli.output import wrap
from hacore.node.config.machine import CONFIG_NAME, state_path
from hacore.services.proc import ProcessDriver
from tests.unit.admin.cli.fake_cluster import FakeCluster, pretend_local_cluster, run_hacore

TEXT = "a\033]0;TITLE\a\033[31m\x9b2J\b\u202ez"
SHOWN = r"a\u001b]0;TITLE\u0007\u001b[31m\u009b2J\u0008\u202ez"


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    pretend_local_cluster(monkeypatch)
    cluster = FakeCluster(tmp_path)
    cluster.put("resources", {"proc:web": {"node": "node1", "comment": TEXT, "config": {"command": "true"}}})
    yield cluster
    cluster.store.close()


def test_comment_is_escaped_but_own_styles_remain(cluster: FakeCluster) -> None:
    assert SHOWN in run_hacore(cluster.directory, "status proc:web", color=True).stdout
    assert "\033[1m" in run_hacore(cluster.directory, "status", color=True).stdout
    assert "\033" not in run_hacore(cluster.directory, "status").stdout


def test_export_keeps_the_comment(cluster: FakeCluster) -> None:
    text = run_hacore(cluster.directory, "export", color=True).stdout
    assert text.replace("\n", "").isprintable()
    assert repr(TEXT) in repr(tomllib.loads(text))


def test_file_is_printed_as_utf8_in_an_ascii_locale(cluster: FakeCluster) -> None:
    cluster.run_ok("set proc:web --comment Büro")
    guests = cluster.directory / "resources.cfg"
    guests.write_text("vm: 100\n\tcomment Büro\n", encoding="utf-8")
    for words in (["export"], ["import", str(guests)]):
        result = CliRunner(charset="ascii").invoke(main, ["-C", str(cluster.directory), *words])
        assert "Büro" in repr(tomllib.loads(result.stdout_bytes.decode()))


@pytest.mark.parametrize("words", [[TEXT], ["status", f"--{TEXT}"], ["import", TEXT], ["import", "\udc9b2J"]])
def test_error_that_echoes_input_on_a_real_terminal(tmp_path: Path, words: list[str]) -> None:
    terminal, device = pty.openpty()
    subprocess.run([sys.executable, "-m", "hacore", "-C", tmp_path, *words], stdout=device, stderr=device, check=False)
    os.close(device)
    output = b""
    with suppress(OSError), os.fdopen(terminal, "rb", buffering=0) as file:  # its end is an error
        while more := file.read(4096):
            output += more
    assert b"2J" in output
    assert output.decode().replace("\r\n", "").isprintable()


def test_logs_are_escaped(cluster: FakeCluster) -> None:
    (cluster.directory / CONFIG_NAME).write_text('node = "node1"\n')
    log = ProcessDriver(state_path(cluster.directory, "node1"), "node1").read_details("proc:web", {}).output
    assert isinstance(log, Path)
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_bytes(b"\033[31mred\033[0m\r\n\033]0;TITLE\a\rover\x9b\n")
    text = run_hacore(cluster.directory, "logs proc:web", color=True).stdout
    assert text.endswith("\nred\n\\u001b]0;TITLE\\u0007\\u000dover\\x9b\n")
    remote = run_hacore(cluster.directory, "logs proc:web --node node2 --via", f"sh -c 'cat {log}'", color=True).stdout
    assert text.endswith(remote)
    assert "TITLE" in remote


def test_quoted_path_survives_the_wrapping(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    assert "'/srv/my  old data'" in wrap("run `umount '/srv/my  old data'`, or choose another directory")
