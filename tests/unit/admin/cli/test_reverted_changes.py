"""A change that is taken back needs no restart; a correction or a dismissal ends the warning about a failed start."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hacore.admin.api.config_versions import note_change
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_keys import RESOURCES, STATUS
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.redaction import hide_document, mask_document
from hacore.core.documents.resources import Resource, resources_of
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

WEB = "proc:web"
FIRST = "exec sleep 1000"


@pytest.fixture
def running(tmp_path: Path) -> FakeCluster:
    cluster = FakeCluster(tmp_path)
    cluster.put(RESOURCES, {WEB: resource("node1")})
    cluster.put_manager_lock("node1", 1, 0, 1.0)
    cluster.settle()
    return cluster


def set_commands(cluster: FakeCluster, *commands: str) -> None:
    for command in commands:
        cluster.run_ok(f"set {WEB} --command", command)


def apply_command(cluster: FakeCluster, command: str, options: str = "") -> None:
    cluster.apply(f'[services."{WEB}"]\ncommand = "{command}"\n', options)


def read_restart(cluster: FakeCluster) -> str | None:
    restart: str | None = cluster.read_json("status")["services"][WEB]["restart"]
    return restart


@pytest.mark.parametrize("count", [1, 2, 9])
def test_change_that_is_taken_back_needs_no_restart(running: FakeCluster, count: int) -> None:
    set_commands(running, *(f"exec sleep {number}" for number in range(count)))
    assert read_restart(running) == "needed"
    assert "restart" not in running.run_flat(f"set {WEB} --command", FIRST)
    assert (read_restart(running), running.list_warnings("restart_needed")) == (None, {})
    set_commands(running, "exec sleep 5")
    assert read_restart(running) == "needed"


def test_restart_now_is_only_for_a_change_that_needs_it(running: FakeCluster) -> None:
    apply_command(running, "exec sleep 1")
    for _ in range(2):
        apply_command(running, FIRST, "--restart now")
        assert read_restart(running) is None
    set_commands(running, "exec sleep 1")
    running.run_ok(f"set {WEB} --restart now --command", FIRST)
    assert read_restart(running) is None


@pytest.mark.parametrize("is_reported_late", [False, True])
def test_start_in_between_needs_a_restart(running: FakeCluster, is_reported_late: bool) -> None:
    set_commands(running, "exec sleep 1")
    if not is_reported_late:
        running.update_report("node1", WEB, version=1)
    set_commands(running, FIRST)
    running.update_report("node1", WEB, version=1)
    assert read_restart(running) == "needed"
    set_commands(running, "exec sleep 1")
    assert read_restart(running) is None


def test_requested_restart_outlasts_a_change_and_its_reversal(running: FakeCluster) -> None:
    running.run_ok(f"restart {WEB}")
    set_commands(running, "exec sleep 1", FIRST)
    assert read_restart(running) == "requested"


def test_change_by_the_previous_release_voids_the_equality(running: FakeCluster) -> None:
    set_commands(running, "exec sleep 1", FIRST)
    running.update(RESOURCES, **{WEB: running.resources[WEB] | {"version": 3, "config": {"command": "exec sleep 2"}}})
    assert read_restart(running) == "needed"


def test_version_without_known_settings_equals_no_other(running: FakeCluster) -> None:
    running.put(RESOURCES, {WEB: resource("node1", version=1)})
    set_commands(running, "exec sleep 1", FIRST)
    assert read_restart(running) == "needed"


def test_neither_an_old_secret_nor_its_digest_is_shown(running: FakeCluster) -> None:
    running.put(RESOURCES, {WEB: resource("node1", config={"command": "exec ./serve --password=hunter2"})})
    set_commands(running, FIRST)
    (earlier,) = resources_of(running.snapshot())[WEB].earlier_configs
    assert "hunter2" not in json.dumps(running.resources)
    for conceal in (hide_document, mask_document):
        assert earlier.secret_digest not in json.dumps(conceal(RESOURCES, running.resources))
    assert earlier.secret_digest not in running.run_flat("history --json")


@pytest.fixture
def failed(running: FakeCluster) -> FakeCluster:
    running.update(STATUS, failed_starts={WEB: {"node2": None, "node3": None}})
    running.mark_updated()
    return running


def test_dismissal_counts_for_the_status_and_for_plans(failed: FakeCluster) -> None:
    assert f"`hacore node dismiss {WEB}`" in failed.list_warnings("no_standby")[WEB]
    with failed.assert_unchanged():
        failed.run_ok(f"node dismiss {WEB} --dry-run")
    failed.run_refused(f"node dismiss {WEB} mount:/other")
    failed.run_expecting(1, "plan node-down node1")
    failed.run_ok(f"node dismiss {WEB}")
    assert (failed.list_warnings("no_standby"), read_restart(failed)) == ({}, None)
    failed.run_ok("plan node-down node1")
    assert "no warning that can be dismissed" in failed.run_refused(f"node dismiss {WEB}")


def test_dismissal_waits_for_the_last_update(failed: FakeCluster) -> None:
    failed.mark_updated(FORMAT - 1)
    assert "update and start hacore on all nodes" in failed.run_refused(f"node dismiss {WEB}")


@pytest.mark.parametrize(
    ("words", "is_correction"),
    [
        (f"set {WEB} --command 'exec ./serve'", True),
        (f"set {WEB} --stop-timeout 5min", False),
        (f"set {WEB} --comment note", False),
        (f"restart {WEB}", False),
    ],
)
def test_only_a_change_that_matters_for_a_start_ends_the_warning(
    failed: FakeCluster, words: str, is_correction: bool
) -> None:
    failed.run_ok(words)
    failed.run_round()
    assert (WEB not in failed.list_warnings("no_standby")) == is_correction


def test_longer_start_timeout_is_a_correction(failed: FakeCluster) -> None:
    old = Resource("node1", config={"members": ["unit:db"], "db": {"start_timeout_s": 5.0}})
    new = Resource("node1", config={"members": ["unit:db"], "db": {"start_timeout_s": 90.0}})
    noted = note_change(ClusterView(failed.snapshot(), 0.0), WEB, old, new)
    assert (noted.standby_version, noted.needs_restart(0)) == (1, False)
