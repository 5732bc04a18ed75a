"""The search of commands for restart policies. tests/system/engines has the cases that need an engine."""

import os
from pathlib import Path

import pytest

from hacore.core.operations.driver import Starters, StartRefusedError
from hacore.services.starters import check_commands
from hacore_lab.testing import ServiceCalls


@pytest.mark.parametrize(
    "command",
    [
        "exec /usr/bin/docker --debug container run --restart=always image",
        "podman create \\\n  --restart 'unless-stopped' image",
        "docker run --health-cmd 'check || exit 1' --restart on-failure:3 image",
        "sh -c 'docker rm web; docker run --restart $POLICY image'",
        'options="-d --restart always"\ndocker run ${options} image',
        "virsh autostart db",
    ],
)
def test_starter_is_found(command: str) -> None:
    assert len(check_commands(command, "/", {"POLICY": "always"}).found) == 1


@pytest.mark.parametrize(
    "command",
    [
        "docker run --restart no image",
        "true\n# docker run --restart always image",
        "supervisor run --restart always",
        "virsh autostart --disable db",
    ],
)
def test_harmless_command_is_accepted(command: str) -> None:
    assert not check_commands(command, "/", {}).found


def test_options_with_an_unknown_variable_do_not_count_as_checked() -> None:
    assert check_commands("docker run image", "/", {}).checked
    assert not check_commands("docker run $OPTIONS image", "/", {}).checked


def test_search_ends_despite_recursion_and_pipes(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "loop").write_text("./pipe; ./loop; ./loop")
    assert check_commands("./loop", str(tmp_path), {}) == Starters((), ())


def test_start_is_refused_before_a_wrapper_runs(tmp_path: Path) -> None:
    (tmp_path / "outer").write_text("#!/bin/sh\ntouch ran\n. ./inner")
    (tmp_path / "inner").write_text("false && docker run --restart always image")
    config = {"command": "exec sh outer", "directory": str(tmp_path)}
    with pytest.raises(StartRefusedError, match="restart policy always; remove --restart"):
        ServiceCalls(tmp_path, "node1").start("proc:web", config)
    assert not (tmp_path / "ran").exists()
