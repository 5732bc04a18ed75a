"""A machine's hacore.toml and its units follow the shape of the cluster."""

import os
from pathlib import Path

import pytest

from hacore.admin.machine.template import format_config, format_witness_config
from hacore.core.errors import OperationFailedError
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.runtime.member_host import load_backend
from hacore.node.runtime.shape_keeper import follow_shape

OLD, NEW = ["https://[2001:db8::1]:2379", "https://192.0.2.2:2379"], ["https://192.0.2.3:2379"]


@pytest.fixture
def calls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file with the arguments of each call of systemctl, which fails if the file `broken` exists."""
    program = tmp_path / "systemctl"
    program.write_text(f'#!/bin/sh\ncd {tmp_path}\necho "$1" >> calls\ntest ! -e broken\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    text = format_config(tmp_path, node="a", endpoints=OLD).replace('2379", "', '2379",\n    "', 1)
    (tmp_path / CONFIG_NAME).write_text(f"# an operator's remark\n{text}")
    return tmp_path / "calls"


def test_pair_begins_and_ends(tmp_path: Path, calls: Path) -> None:
    for endpoints, is_pair in ((OLD, True), (OLD, True), (NEW, False), ([], True)):
        follow_shape(tmp_path, endpoints, is_pair=is_pair)
        assert load_config(tmp_path).is_pair == (endpoints == OLD)
    assert calls.read_text().split() == ["enable", "start", "disable"]
    assert [*load_backend(tmp_path).endpoints] == NEW
    assert (tmp_path / CONFIG_NAME).read_text().startswith("# an operator's remark")


def test_change_is_repeated_until_the_unit_is_enabled(tmp_path: Path, calls: Path) -> None:
    (tmp_path / "broken").touch()
    with pytest.raises(OperationFailedError):
        follow_shape(tmp_path, OLD, is_pair=True)
    (tmp_path / "broken").unlink()
    follow_shape(tmp_path, OLD, is_pair=True)
    assert calls.read_text().split() == ["enable", "enable", "start"]


def test_witness_never_takes_over(tmp_path: Path, calls: Path) -> None:
    (tmp_path / CONFIG_NAME).write_text(format_witness_config(OLD))
    follow_shape(tmp_path, NEW, is_pair=True)
    assert (load_config(tmp_path).is_pair, calls.exists()) == (False, False)
