"""``hacore --completion``."""

import sys
from pathlib import Path

import pytest

from tests.support.processes import read_output
from tests.unit.admin.cli.fake_cluster import FakeCluster

PRESS_TAB = 'COMP_LINE=$1; COMP_POINT=${#1}; _hacore_completion "$0" "${1##*[ :]}"; echo "${COMPREPLY[@]}"'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("sta", "start status"),
        ("stop proc:o", "old own"),
        ("move proc:web ", "node1 node2 node3"),
        ("cluster rule r proc:web --after proc:d", "db"),
        ("cluster rule r proc:web --prefer ", "node1 node2 node3"),
    ],
)
def test_bash_completes(populated_cluster: FakeCluster, typed: str, offered: str) -> None:
    script = populated_cluster.run_ok("--completion", "bash") + PRESS_TAB
    program, line = Path(sys.executable).with_name("hacore"), f"hacore -C {populated_cluster.directory} {typed}"
    assert read_output("bash", "-c", script, program, line) == offered


@pytest.mark.parametrize("shell", ["zsh", "fish"])
def test_other_shells_have_a_script(cluster: FakeCluster, shell: str) -> None:
    assert f"_HACORE_COMPLETE={shell}_complete" in cluster.run_ok("--completion", shell)
