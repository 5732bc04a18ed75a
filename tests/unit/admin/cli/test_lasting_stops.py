"""Commands that would stop a service which cannot start again."""

from unittest.mock import Mock

import pytest

from hacore.core.documents.document_keys import RESOURCES, machine_key
from hacore.core.operations.driver import NoSuchServiceError, ServiceError, Starters
from hacore.core.operations.service import Service
from hacore.node.reporter.inspections.hanging_mounts import warn_of_hanging_mounts
from tests.support.reported import report_findings
from tests.unit.admin.cli.fake_cluster import FakeCluster, resource

FIRST, APP, DB = "proc:first", "proc:app", "proc:db"
BLOCKED = f"{APP} starts only after {FIRST}, which does not run"


def settle(cluster: FakeCluster, *commands: str) -> None:
    for command in commands:
        cluster.run_ok(command)
    with cluster.run_master():
        pass


@pytest.fixture
def ordered(cluster: FakeCluster) -> FakeCluster:
    """APP starts only after FIRST. All services run."""
    cluster.configure(FIRST, APP, DB)
    settle(cluster, f"cluster rule order {APP} --after {FIRST} --strict")
    return cluster


@pytest.mark.parametrize("state", ["stopped", "unmanaged"])
@pytest.mark.parametrize("command", [f"restart {APP}", f"set {APP} --command other --restart now"])
def test_restart_is_refused_without_the_strict_predecessor(ordered: FakeCluster, state: str, command: str) -> None:
    assert ordered.change(f"{command} --dry-run").restarts == [APP]
    settle(ordered, f"set {FIRST} --state {state}")
    assert BLOCKED in ordered.run_refused(command)
    assert BLOCKED in ordered.run_refused(f"{command} --dry-run")
    ordered.run_ok(f"set {APP} --command later")


def test_file_that_stops_the_predecessor_and_restarts_the_service_is_refused(ordered: FakeCluster) -> None:
    file = ordered.write_file(
        f'[services."{FIRST}"]\nstate = "stopped"\ncommand = "a"\n[services."{APP}"]\ncommand = "b"\n'
    )
    assert BLOCKED in ordered.run_refused("apply --restart now", file)


def test_restart_of_a_frozen_service_is_refused_only_if_the_predecessor_stays_down(ordered: FakeCluster) -> None:
    settle(ordered, "cluster pause")
    ordered.run_ok(f"restart {APP} --dry-run")
    settle(ordered, f"stop {FIRST}")
    assert BLOCKED in ordered.run_refused(f"restart {APP}")


def test_required_service_stays_while_its_dependent_could_not_start_again(ordered: FakeCluster) -> None:
    settle(ordered, f"cluster rule needs {APP} --requires {DB}")
    settle(ordered, f"stop {FIRST}")
    assert BLOCKED in ordered.run_refused(f"restart {DB}")
    assert BLOCKED in ordered.run_refused(f"move {DB} node1")
    settle(ordered, "node drain node3")
    assert ordered.resources[DB]["node"] == "node3"


def test_rule_that_requires_a_stopped_service_is_refused(ordered: FakeCluster) -> None:
    settle(ordered, f"stop {FIRST}")
    refusal = ordered.run_refused(f"cluster rule needs {DB} --requires {FIRST}")
    assert f"{DB} starts only after {FIRST}, which does not run" in refusal
    settle(ordered, f"stop {DB}", f"cluster rule needs {DB} --requires {FIRST}")


def test_restart_is_refused_while_its_node_lacks_something(ordered: FakeCluster) -> None:
    ordered.put("prerequisites/node3", {DB: {"reason": "no image", "is_per_node": True}})
    assert "the start on node3 would fail: no image" in ordered.run_refused(f"restart {DB}")
    ordered.run_ok(f"set {DB} --command repaired --restart now")


def test_restart_with_a_file_that_this_machine_lacks_is_refused(cluster: FakeCluster) -> None:
    cluster.put(RESOURCES, {"libvirt:vm": resource("node1", config={"file": "/etc/vm.xml"})})
    settle(cluster)
    assert "would fail" in cluster.run_refused("set libvirt:vm --set file=/no/such.xml --restart now")


@pytest.mark.parametrize(
    ("search", "reason"),
    [
        (Starters(("it is enabled",), outlasts_stop=True), "only hacore may start it"),
        (NoSuchServiceError("its unit is masked"), "its unit is masked"),
    ],
)
def test_restart_is_refused_if_this_machine_would_refuse_the_start(
    ordered: FakeCluster, monkeypatch: pytest.MonkeyPatch, search: Starters | ServiceError, reason: str
) -> None:
    harmless = [ServiceError("timed out"), Starters(("a client is active",))]
    monkeypatch.setattr(Service, "check_starters", Mock(side_effect=[search, *harmless]))
    assert reason in ordered.run_refused(f"restart {FIRST}")
    for _ in harmless:
        ordered.run_ok(f"restart {FIRST} --dry-run")


def hang_mount(cluster: FakeCluster, node: str) -> None:
    cluster.write(**report_findings(node, *warn_of_hanging_mounts(node, ["/mnt/backup"], [])))


@pytest.mark.parametrize("command", [f"move {DB} node1 --restart", f"move {DB} node1", "node drain node3"])
@pytest.mark.parametrize(("node", "victim"), [("node3", DB), ("node2", APP)])
def test_move_is_refused_while_a_mount_hangs(ordered: FakeCluster, command: str, node: str, victim: str) -> None:
    settle(ordered, f"cluster rule needs {APP} --requires {DB}")
    hang_mount(ordered, node)
    refusal = ordered.run_refused(command)
    assert f"{victim} would stay down" in refusal
    assert "`hacore cluster set exempt_mounts=/mnt/backup`" in refusal
    assert victim in ordered.read_json(f"{command} --dry-run")["plan"]["stranded"]
    ordered.run_ok("cluster set exempt_mounts=/mnt/backup")
    ordered.run_ok(command)


def test_hanging_mount_permits_moves_that_need_no_flush(cluster: FakeCluster) -> None:
    services = {APP: resource("node1", shared_storage=False), DB: resource("node1", "stopped")}
    cluster.put(RESOURCES, {**services, "vm:100": resource("node1", config={})})
    settle(cluster)
    hang_mount(cluster, "node1")
    assert "would stay down" in cluster.run_refused("move vm:100 node2 --restart")
    for sid in (APP, DB, "vm:100"):
        cluster.run_ok("move", sid, "node2")
    cluster.run_ok("node drain node1")


def test_mount_that_hung_before_the_boot_prevents_no_move(ordered: FakeCluster) -> None:
    hang_mount(ordered, "node3")
    ordered.put(machine_key("node3"), {})
    ordered.run_ok(f"move {DB} node1")
