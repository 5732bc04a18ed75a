"""``hacore cluster create``: a cluster in the store that DIR/hacore.toml names."""

from __future__ import annotations

import re
from pathlib import Path
from threading import Event

import pytest
from click.testing import CliRunner

from hacore.admin.api import setup
from hacore.admin.cli import main
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.errors import OperationFailedError, StoreUnavailableError
from hacore.node.config.directory import read_settings
from hacore.node.config.machine import load_config
from hacore.node.runtime.lease_messages import LeaseServer
from hacore.node.runtime.node_store import NodeStore
from hacore.services.execution import wait_until
from tests.unit.admin.cli.fake_cluster import FakeCluster, run_hacore


def test_setting_overrides_the_preset_in_any_order(tmp_path: Path) -> None:
    made = run_hacore(tmp_path, "cluster create --node alpha --set timing.pause=5s --preset switch-reboot")
    assert read_settings(tmp_path).timing == {"outage_s": 60, "pause_s": 5}
    assert "A switch that reboots and cuts all nodes off for more than 60 s can kill" in made.stdout


@pytest.mark.parametrize(
    ("options", "code", "error"),
    [
        ("", 2, "--node"),
        ("--node alpha --node alpha", 1, "twice: alpha"),
        ("--node 'al pha'", 1, "al pha"),
        ("--node alpha --set lock_ttl_s=1", 1, "unsafe"),
        ("--node alpha --set lock_ttl=1", 1, "unknown setting"),
        ("--witness --node a=host.example --node b=192.0.2.2", 2, "not an IP address"),
        ("--witness --node a=192.0.2.1 --node a=192.0.2.2", 1, "twice: a"),
        ("--witness --node a=192.0.2.1 --node b=192.0.2.1", 1, "the same machine"),
        ("--witness --node a=192.0.2.8 --node b=192.0.2.9", 1, "an address of this machine; use one of 192.0.2.1"),
        ("--witness --node a=192.0.2.1 --node b=192.0.2.2", 1, "-C /etc/hacore|needs root"),
    ],
)
def test_refused_cluster_creates_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str, code: int, error: str
) -> None:
    monkeypatch.setattr("hacore.admin.api.setup.create.find_addresses", lambda: ["192.0.2.1"])
    answer = run_hacore(tmp_path / "c", f"cluster create {options}")
    assert answer.exit_code == code
    assert re.search(error, answer.stderr)
    assert not (tmp_path / "c").exists()


def test_default_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A local cluster in the current directory is used, but never in place of this machine's node."""
    system, runner = tmp_path / "etc", CliRunner(env={"HACORE_DIR": None})
    monkeypatch.setattr("hacore.node.config.machine.SYSTEM_DIRECTORY", system)
    monkeypatch.chdir(tmp_path)
    assert f"no cluster in {system};" in runner.invoke(main, ["export"]).stderr
    run_hacore(tmp_path / "hacore-cluster", "cluster create --node alpha")
    assert runner.invoke(main, ["export"]).exit_code == 0
    system.mkdir()
    assert f"no cluster in {system};" in runner.invoke(main, ["export"]).stderr
    assert "hacore-cluster" in runner.invoke(main, ["local", "power", "alpha", "off"]).stderr


def test_set_up_waits_until_the_first_crm_has_the_key_for_pings(cluster: FakeCluster) -> None:
    config, store = load_config(cluster.directory), NodeStore(cluster.store, "node1", "")
    server = LeaseServer("node1", config, cluster.directory, store, wake=Event(), watchdog_s=1.0, warn=print)
    server.observe(cluster.snapshot())
    assert wait_until(lambda: cluster.snapshot()[SECRET_KEY].revision > 0, 30.0, 0.01)
    assert not setup.has_answered(cluster.directory, "node1", cluster.snapshot())
    server.observe(cluster.snapshot())
    assert wait_until(lambda: setup.has_answered(cluster.directory, "node1", cluster.snapshot()), 30.0, 0.01)


def test_last_steps_wait_for_a_slow_store_and_do_not_deny_the_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    result, failures = setup.Setup("a", [], []), [StoreUnavailableError("no login yet", "nothing was changed")] * 3

    def finish() -> setup.Setup:
        if failures:
            raise failures.pop()
        return result

    monkeypatch.setattr(setup, "RETRY_INTERVAL_S", 0)
    with monkeypatch.context() as patch:
        patch.setattr(setup, "START_TIMEOUT_S", 0)
        with pytest.raises(OperationFailedError, match=r"not complete: no login yet; repeat this command$"):
            setup.finish_patiently(finish)
    assert setup.finish_patiently(finish) == result
