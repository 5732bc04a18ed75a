"""``hacore local up --json`` prints its events as they happen, and ``local power`` reports whether it has switched."""

import json
import subprocess
from pathlib import Path

from hacore.admin.cli.results import Change
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import hacore_command
from tests.support.json_answers import decode_answer
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import run_hacore


def test_events_and_switches_of_a_local_cluster(tmp_path: Path) -> None:
    directory = tmp_path / "cluster"
    command = hacore_command(directory, "local", "up", "--nodes", "1", "--boot", "600", "--json")
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=ROOT) as site:
        assert site.stdout
        try:
            while json.loads(site.stdout.readline())["event"] != "node_up":
                pass
            changes = []
            for to in ("on", "off", "off", "on", "on", "reset"):
                answer = decode_answer(run_hacore(directory, f"local power node1 {to} --json"), Change)
                changes.append(answer.changed)
        finally:
            site.terminate()
        events = [json.loads(line)["event"] for line in site.stdout]
        assert site.wait(MAX_WAIT_S) == 0
    assert changes == [False, True, False, True, False, True]
    assert (events.count("power_on"), events[-1]) == (1, "cluster_down")
