"""Every change by an operator is recorded with host and user, and without secrets."""

from __future__ import annotations

import json
import socket
from itertools import count
from pathlib import Path

import pytest

from hacore.admin.explain.incidents import explain_service_past
from hacore.core.protocol.store_requests import HISTORY
from hacore.node.history import history_store
from hacore.node.history.cluster_history import CHANGES, MAX_BYTES
from tests.support.fence_agent import write_fence_agent
from tests.support.store_locations import read_snapshot
from tests.unit.admin.cli.conftest import cluster, populated_cluster
from tests.unit.admin.cli.fake_cluster import FakeCluster
from tests.unit.admin.cli.transcript import compare_with_golden

__all__ = ["cluster", "populated_cluster"]

SECRET = "hunter2"
FENCING = json.dumps({"node1": [[{"agent": "fence_x", "parameters": {"ip": "bmc1", "password": SECRET}}]]})
COMMANDS = (
    "add proc:new --node node1 --command 'exec /srv/app/run' --no-wait",
    "set proc:new --command 'exec /srv/app/run --quiet' --stop-timeout 2min --max-restart 3 --restart now --no-wait",
    f"set proc:new --command 'exec /srv/app/run --password {SECRET}'",
    f"set proc:db --set environment.A={SECRET}",
    f"set proc:web --health-command 'mysqladmin -p{SECRET} ping' --health-interval 30s",
    "stop proc:new --no-wait",
    "cluster rule apart proc:web proc:db --apart",
    "set proc:web --prefer node1",
    "set proc:web --prefer node2,node1",
    "cluster set scheduler=static timing.monitor_interval=20s",
    "move proc:web node2 --no-wait",
    "node drain node3 --no-wait",
    "cluster pause --no-wait",
    "node add node4",
    f"cluster document settings fencing --set '{FENCING}'",
)


def test_changes_are_recorded_without_secrets(
    populated_cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_fence_agent(tmp_path / "fence_x", "echo Status: ON", ("ip", "password"))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(socket, "gethostname", lambda: "node1")
    monkeypatch.setattr(history_store, "_find_login_user", lambda: "ann")
    monkeypatch.setattr(history_store, "time_of_day_s", count(1_798_000_000, 60).__next__)
    populated_cluster.mark_updated()
    populated_cluster.apply(f'[every_node.up]\nhealth.command = "mysqladmin -p{SECRET} ping"')
    for command in COMMANDS:
        populated_cluster.run_ok(command)
    assert SECRET not in str(read_snapshot(populated_cluster.store, HISTORY))
    with compare_with_golden("history changes", populated_cluster.directory) as transcript:
        transcript.run("history")
        transcript.run("history proc:db --since 36500d")
        transcript.run("history --since 2999-01-01")
        transcript.run("history --since lately")


@pytest.mark.parametrize("key", ["resources", "members", "manager/status", "lock/manager"])
def test_invalid_documents_harm_no_question(populated_cluster: FakeCluster, key: str) -> None:
    populated_cluster.put(key, "text")
    for question in ("proc:web", "node1", ""):
        result = populated_cluster.run(f"why {question}")
        assert result.exit_code == 0 or result.stderr.startswith("hacore: the ")


@pytest.mark.parametrize(
    "event", ["service_state", "node_state", "services_killed", "master_changed", "node_reset", "newer"]
)
def test_incomplete_entries_harm_no_command(populated_cluster: FakeCluster, event: str) -> None:
    entry = {"at_s": 1, "host": "", "event": event, "node": "node1", "services": ["proc:web"], "rows": [["a", []]]}
    entries = [entry | {"about": about} for about in ({}, {"moved_to": "node2"}, {"to": "fence"}, {"from": "fence"})]
    populated_cluster.write(**{key: {"entries": entries} for key in MAX_BYTES} | {CHANGES: "text"})
    populated_cluster.run_ok("set proc:web --max-restart 3")
    assert "max_restart" in populated_cluster.run_ok("history")
    for command in ("why proc:web", "why node1", "history --verbose"):
        populated_cluster.run_ok(command)
    history = history_store.read_history(populated_cluster.store)
    explain_service_past(history, "proc:web", "node2", 0.0)
