"""Every change by an operator is recorded with host and user, and without secrets."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest

from hacore.core.protocol.requests import HISTORY
from hacore.node.history.cluster_history import CHANGES, MAX_BYTES
from tests.support.fence_agent import write_fence_agent
from tests.support.store_locations import read_snapshot
from tests.unit.cli.conftest import cluster, populated_cluster
from tests.unit.cli.fake_cluster import FakeCluster

__all__ = ["cluster", "populated_cluster"]

SECRET = "hunter2"
FENCING = json.dumps({"node1": [[{"agent": "fence_x", "parameters": {"a": SECRET}}]]}).replace(" ", "")
TEXT_BY_COMMAND = {
    f"add proc:new --node node1 --command {SECRET} --no-wait": "added proc:new: config.command ***, node node1",
    "set proc:web --max-restart 3": "changed proc:web: max_restart 1 -> 3",
    f"set proc:db --set environment.A={SECRET}": "config.environment.A unset -> ***",
    f"set proc:web --health-cmd {SECRET} --health-retries 5": "health.command unset -> ***, health.retries unset -> 5",
    "cluster rule apart proc:web proc:db --apart": "added the rule apart: ",
    "cluster set scheduler=static": "changed the settings: scheduler basic -> static",
    "move proc:web node2": "requested migrate proc:web node2",
    "node add node4": "added the member node4",
    f"document set settings fencing {FENCING}": '"a": "***"',
    "document set resources proc:web comment hello": 'changed proc:web: comment "" -> hello',
}


def test_changes_are_recorded_without_secrets(
    populated_cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_fence_agent(tmp_path / "fence_x", "echo Status: ON", ("a",))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for count, (command, text) in enumerate(TEXT_BY_COMMAND.items(), 1):
        populated_cluster.run_ok(*command.split())
        entries = populated_cluster.run_json("history")["entries"]
        assert (len(entries), entries[-1]["host"], bool(entries[-1]["user"])) == (count, socket.gethostname(), True)
        assert text in entries[-1]["text"]
    assert SECRET not in str(read_snapshot(populated_cluster.store, HISTORY))
    lines = populated_cluster.run_ok("history", "proc:web", "--since", "1h").splitlines()
    assert len(lines) == 5
    assert all(f"@{socket.gethostname()}  " in line for line in lines)
    assert "no such entries" in populated_cluster.run_ok("history", "--since", "2999-01-01")
    assert "such as 2h" in populated_cluster.run_usage_error("history", "--since", "lately")


@pytest.mark.parametrize("key", ["resources", "members", "manager/status", "lock/manager"])
def test_invalid_documents_harm_no_question(populated_cluster: FakeCluster, key: str) -> None:
    populated_cluster.put(key, "text")
    for question in ("moved proc:web", "fenced node1", "outage node1", "waiting proc:web", "waiting"):
        result = populated_cluster.run("why", *question.split())
        assert result.exit_code == 0 or result.stderr.startswith("hacore: the ")


@pytest.mark.parametrize(
    "event", ["service_state", "node_state", "services_killed", "master_changed", "node_reset", "newer"]
)
def test_incomplete_entries_harm_no_command(populated_cluster: FakeCluster, event: str) -> None:
    entry = {"at_s": 1, "host": "", "event": event, "node": "node1", "services": ["proc:web"], "rows": [["a", []]]}
    entries = [entry | {"about": about} for about in ({}, {"moved_to": "node2"}, {"to": "fence"}, {"from": "fence"})]
    populated_cluster.write(**{key: {"entries": entries} for key in MAX_BYTES} | {CHANGES: "text"})
    populated_cluster.run_ok("set", "proc:web", "--max-restart", "3")
    assert "max_restart" in populated_cluster.run_ok("history")
    for question in ("moved proc:web", "fenced node1", "outage node1", "waiting proc:web"):
        result = populated_cluster.run("why", *question.split())
        assert result.exception is None or "the history has no" in result.output
