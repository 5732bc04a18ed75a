"""The command line of ``hacore node update``; tests/system/runtime/test_update.py runs updates on a real cluster."""

from pathlib import Path

import pytest

from tests.unit.admin.cli.fake_cluster import FakeCluster


@pytest.mark.parametrize("words", ["", "--rolling", "node1 --clear -- true"])
def test_usage_errors(cluster: FakeCluster, words: str) -> None:
    cluster.run_usage_error(f"node update {words}")


def test_rolling_update_uses_via_and_stops_at_the_first_failure(cluster: FakeCluster, tmp_path: Path) -> None:
    script = tmp_path / "reach"
    script.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/calls\ntest $1 != node2\n')
    script.chmod(0o755)
    result = cluster.run_expecting(3, f"node update --rolling --via '{script} {{node}}' -- echo 'a b'")
    assert "stopped at node2" in result.stderr
    there = f"hacore -C {cluster.directory} node update {{node}} -- echo 'a b'"
    expected = [f"{node} {there.replace('{node}', node)}" for node in ("node1", "node2")]
    assert (tmp_path / "calls").read_text().splitlines() == expected
