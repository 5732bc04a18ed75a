"""The commands that change services, rules or settings have --dry-run, and check only what they change."""

from pathlib import Path

import pytest

from hacore.core.documents.document_keys import RULES
from tests.unit.admin.cli.fake_cluster import RESOURCES, FakeCluster, make_stored_rule, resource

HOME = make_stored_rule("node-affinity", "proc:web", "proc:old", nodes={"node1": 0})
APART = make_stored_rule("resource-affinity", "proc:web", "proc:old", affinity="negative")


@pytest.fixture
def configured(cluster: FakeCluster) -> FakeCluster:
    cluster.put(RESOURCES, {"proc:web": resource("node1"), "proc:old": resource("node1", "stopped")})
    cluster.put(RULES, {"home": HOME})
    cluster.settle()
    return cluster


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("add proc:new --node node2 --command x --set environment.KEY=s3cret", "would run on node2"),
        ("set proc:web --state stopped --set environment.KEY=s3cret", "would stop on node1"),
        ("start proc:old --timeout 60", "would run on node1"),
        ("stop proc:web --timeout 60", "would stop on node1"),
        ("remove proc:web --stop", "change rules home"),
        ("cluster rule home --remove", "remove rules home"),
        ("cluster set scheduler=static --timeout 60", "scheduler"),
    ],
)
def test_dry_run_lists_the_change_and_writes_nothing(configured: FakeCluster, words: str, expected: str) -> None:
    with configured.assert_unchanged():
        output = configured.run_ok(f"{words} --dry-run")
    assert expected in output
    assert output.endswith("; nothing was written\n")
    assert "s3cret" not in output


@pytest.mark.parametrize(
    "words",
    [
        "add proc:web --command x",
        "add proc:new --node node9 --command x",
        "set proc:web --set unknown=1",
        "stop proc:none",
        "remove proc:web",
        "cluster rule other --remove",
        "cluster set timing.watchdog_timeout=0",
    ],
)
def test_dry_run_is_refused_like_the_command(configured: FakeCluster, words: str) -> None:
    assert configured.run_refused(f"{words} --dry-run") == configured.run_refused(words)


@pytest.mark.parametrize(
    "command", ["plan node-down node1", "node drain node1 --dry-run", "move proc:web node3 --dry-run"]
)
def test_plan_changes_nothing(configured: FakeCluster, command: str) -> None:
    with configured.assert_unchanged():
        configured.run_ok(command)


def test_removed_service_leaves_its_rules(configured: FakeCluster) -> None:
    order = make_stored_rule("start-order", "proc:web", after=["proc:old"])
    other = {**HOME, "resources": ["proc:later"]}
    configured.put(RULES, {"home": HOME, "apart": APART, "order": order, "other": other})
    configured.run_ok("remove proc:old")
    assert configured.value(RULES) == {"home": {**HOME, "resources": ["proc:web"]}, "other": other}


def test_broken_drbd_file_blocks_only_a_new_drbd_service(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "drbdadm").write_text("#!/bin/sh\necho 'r0.res:7: Parse error' >&2\nexit 10\n")
    (tmp_path / "drbdadm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    cluster.put(RESOURCES, {"group:db": {"node": "node1", "config": {"members": ["drbd:r0"]}}})
    cluster.run_ok("set group:db --state stopped")
    cluster.run_ok("set group:db --set r0.start_timeout=90")
    cluster.apply(cluster.run_ok("export"))
    refusal = cluster.run_refused("add group:other --members drbd:r1")
    assert refusal.endswith("Parse error")
