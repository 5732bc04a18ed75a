"""Every command that changes the configuration has --dry-run, and checks only what it changes."""

from pathlib import Path

import pytest

from hacore.core.documents.schema import RULES
from tests.support.fence_agent import write_fence_agent
from tests.unit.cli.fake_cluster import NODES, RESOURCES, SETTINGS, FakeCluster, resource

HOME = {"type": "node-affinity", "resources": ["proc:web", "proc:old"], "nodes": {"node1": 0}}
APART = {"type": "resource-affinity", "resources": ["proc:web", "proc:old"], "affinity": "negative"}


@pytest.fixture
def configured(cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    write_fence_agent(tmp_path / "fence_fake", "echo Status: ON", ("plug",))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    cluster.put(RESOURCES, {"proc:web": resource("node1"), "proc:old": resource("node1", "stopped")})
    cluster.put(RULES, {"home": HOME})
    cluster.put(SETTINGS, {"fencing": {"node1": [[{"agent": "fence_fake", "parameters": {"plug": "1"}}]]}})
    for _ in range(6):
        cluster.run_round({}, frozenset(NODES))
    return cluster


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("add proc:new --node node2 --command x --set environment.KEY=s3cret", "runs on node2"),
        ("set proc:web --state stopped --set environment.KEY=s3cret", "is stopped on node1"),
        ("start proc:old --wait 60", "runs on node1"),
        ("stop proc:web --wait 60", "is stopped on node1"),
        ("restart proc:web --wait 60", "is restarted"),
        ("remove proc:web --stop", "change rules home"),
        ("rules remove home", "remove rules home"),
        ("settings set scheduler=static --wait 60", "scheduler"),
        ("fencing add node2 fence_fake --set plug=2", "add fence_devices node2"),
        ("fencing remove node1", "remove fence_devices node1"),
    ],
)
def test_dry_run_lists_the_change_and_writes_nothing(configured: FakeCluster, words: str, expected: str) -> None:
    before = configured.snapshot()
    output = configured.run_ok(*words.split(), "--dry-run")
    assert expected in output
    assert output.endswith("; nothing was written\n")
    assert "s3cret" not in output
    assert configured.snapshot() == before


@pytest.mark.parametrize(
    "words",
    [
        "add proc:web --command x",
        "add proc:new --node node9 --command x",
        "set proc:web --set unknown=1",
        "stop proc:none",
        "restart proc:old",
        "remove proc:web",
        "rules remove other",
        "settings set timing.lock_ttl_s=1",
        "fencing add node2 fence_fake --set plug=1",
        "fencing remove node2",
    ],
)
def test_dry_run_is_refused_like_the_command(configured: FakeCluster, words: str) -> None:
    assert configured.run_refused(*words.split(), "--dry-run") == configured.run_refused(*words.split())


def test_removed_service_leaves_its_rules(configured: FakeCluster) -> None:
    order = {"type": "start-order", "resources": ["proc:web"], "after": ["proc:old"]}
    other = {**HOME, "resources": ["proc:later"]}
    configured.put(RULES, {"home": HOME, "apart": APART, "order": order, "other": other})
    assert configured.run_ok("remove", "proc:old").splitlines()[1:] == [
        "removed rule apart",
        "removed rule order",
        "removed proc:old from rule home",
    ]
    assert configured.value(RULES) == {"home": {**HOME, "resources": ["proc:web"]}, "other": other}


def test_broken_drbd_file_blocks_only_a_new_drbd_service(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "drbdadm").write_text("#!/bin/sh\necho 'r0.res:7: Parse error' >&2\nexit 10\n")
    (tmp_path / "drbdadm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    cluster.put(RESOURCES, {"group:db": {"node": "node1", "config": {"members": ["drbd:r0"]}}})
    cluster.run_ok("set", "group:db", "--state", "disabled")
    cluster.run_ok("set", "group:db", "--set", "r0.start_timeout_s=90")
    (tmp_path / "cluster.toml").write_text(cluster.run_ok("export"))
    cluster.run_ok("apply", str(tmp_path / "cluster.toml"))
    refusal = cluster.run_refused("add", "group:other", "--members", "drbd:r1")
    assert refusal.endswith("Parse error")
