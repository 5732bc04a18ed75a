"""The output of the commands that run on one node: logs, servers, notifications and updates."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
import uvicorn

from hacore.admin.cli.results import Change
from hacore.core.documents.document_keys import UPDATE
from hacore.node.config.machine import CONFIG_NAME, URLS_FILE, state_path
from hacore.services.proc import ProcessDriver
from tests.support.json_answers import decode_answer
from tests.unit.admin.cli.fake_cluster import ONLINE, FakeCluster, make_record
from tests.unit.admin.cli.transcript import ERROR_ONLY, compare_with_golden


@pytest.fixture
def cluster(directory: Path) -> Iterator[FakeCluster]:
    """A cluster in a relative directory, with a service on node1. This machine is node2."""
    directory.mkdir()
    cluster = FakeCluster(directory)
    cluster.configure("proc:web")
    (directory / CONFIG_NAME).write_text('node = "node2"\nstate = "state"\n')
    yield cluster
    cluster.store.close()


def test_logs(cluster: FakeCluster) -> None:
    with compare_with_golden("logs", cluster.directory) as shell:
        shell.run_each("logs", "web", "proc:wbe", "proc:web --node node2", "proc:web --node nod2", "proc:web --via ''")
        shell.note("node1 runs it, and cannot be reached.")
        shell.run_each("logs proc:web", "--via 'false {node}'", "--via 'no-ssh {node}'")
        shell.note("It has run on this node before.")
        log = ProcessDriver(state_path(cluster.directory, "node2"), "node2").read_details("proc:web", {}).output
        assert isinstance(log, Path)
        log.parent.mkdir(parents=True, exist_ok=True)
        log.write_text("starting\nlistening on port 80\nstopping\n")
        shell.run("logs proc:web --node node2 --lines 2", (r"/\S+/state", "state"))


def test_web(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(uvicorn.Server, "run", lambda *_: None)
    with compare_with_golden("web", cluster.directory) as shell:
        shell.run("web --listen 0", (r":\d+/", ":PORT/"))
        shell.run_each("web", "--listen 0.0.0.0:0", "--listen localhost", "--listen 123456", f"--key DIR/{CONFIG_NAME}")


def test_metrics(cluster: FakeCluster) -> None:
    with compare_with_golden("cluster metrics", cluster.directory) as shell:
        shell.note("Without the comments. The format allows no line breaks.")
        shell.run("cluster metrics", (r"(?m)^#.*\n", ""), (",problem=", ",\n  problem="))
        for address in ("127.0.0.1:", "192.0.2.1:9650"):
            shell.run(f"cluster metrics --listen {address}", ERROR_ONLY, (r"(?s)\[Errno.*", "REASON"))


@pytest.mark.thorough
def test_notify(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("apprise.Apprise.notify", lambda *_, **__: True)
    with compare_with_golden("cluster notify", cluster.directory) as shell:
        shell.run("cluster notify --test")
        for line in ("# no recipients yet", "json://example.org/hook"):
            (cluster.directory / URLS_FILE).write_text(line)
            shell.note(f"{URLS_FILE} contains `{line}`.")
            shell.run("cluster notify --test")
    assert decode_answer(cluster.run("cluster notify --test --json"), Change).changed
    assert not decode_answer(cluster.run("cluster notify --json"), Change).changed, "there is no event"


def test_update(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """tests/system/runtime/test_update.py runs updates on a real cluster."""
    with compare_with_golden("node update", cluster.directory) as shell:
        shell.run_each(
            "node update",
            "node2",
            "--clear",
            "node2 --via ssh -- true",
            "node1 -- true",
            "node2 -- true",
            "--installed",
        )
        shell.run("node update --rolling --via false -- true")
        shell.note("hacore runs here, and an update of node1 was interrupted.")
        monkeypatch.setattr("hacore.admin.api.update.lock_holder_pid", lambda _: os.getpid())
        cluster.put(UPDATE, {"node": "node1"})
        shell.run_each("node update", "node2 -- true", "node2 --clear", "node1 --clear")
        assert "ended the update of node1" in " ".join(cluster.run_ok("history").split())
        cluster.put_manager_lock("node1", 1)
        for state in ("error", "relocate"):
            cluster.put_record("proc:web", make_record(state, "node2"), nodes=ONLINE)
            shell.run("node update node2 -- true")
