"""The command line of ``hacore node update``; tests/system/runtime/test_update.py runs updates on a real cluster."""

from pathlib import Path

import pytest

from hacore.core.documents.schema import UPDATE
from hacore.node.config.machine import CONFIG_NAME
from tests.unit.cli.fake_cluster import FakeCluster


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("node1",),
        ("--rolling",),
        ("--clear",),
        ("node1", "--clear", "--", "true"),
        ("node1", "--via", "ssh {node}", "--", "true"),
    ],
)
def test_usage_errors(cluster: FakeCluster, words: tuple[str, ...]) -> None:
    assert cluster.run("node", "update", *words).exit_code == 2


def test_clear_requires_the_updated_node(cluster: FakeCluster) -> None:
    cluster.put(UPDATE, {"node": "node1"})
    assert cluster.run("node", "update", "node2", "--clear").exit_code == 1
    assert cluster.value(UPDATE) == {"node": "node1"}
    assert cluster.run_ok("node", "update", "node1", "--clear") == "node1: update marker cleared\n"
    assert cluster.value(UPDATE) is None
    assert "ended the update of node1" in " ".join(cluster.run_ok("history").split())


def test_refused_on_another_machine(cluster: FakeCluster) -> None:
    assert "`hacore daemon node node1` is not running" in cluster.run("node", "update", "node1", "--", "true").stderr
    (cluster.directory / CONFIG_NAME).write_text('node = "node2"\n')
    assert "this machine is node2" in cluster.run("node", "update", "node1", "--", "true").stderr


def test_rolling_update_uses_via_and_stops_at_the_first_failure(cluster: FakeCluster, tmp_path: Path) -> None:
    script = tmp_path / "reach"
    script.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\ntest $1 != node2\n')
    script.chmod(0o755)
    result = cluster.run("node", "update", "--rolling", "--via", f"{script} {{node}}", "--", "echo", "a b")
    assert result.exit_code == 3
    assert "stopped at node2" in result.stderr
    there = f"hacore -C {cluster.directory} node update {{node}} -- echo 'a b'"
    expected = [f"{node} {there.replace('{node}', node)}" for node in ("node1", "node2")]
    assert (tmp_path / "calls").read_text().splitlines() == expected
