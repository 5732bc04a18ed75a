"""The API for services: results, errors, warning codes and waiting. tests/unit/admin/cli checks the messages."""

import re
from collections.abc import Callable
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import pytest

from hacore import Cluster
from hacore.admin.api.control import Operation
from hacore.admin.api.goals import Progress
from hacore.core.documents.document_keys import COMMANDS, RULES
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, PRESENCE_REPORT
from hacore.core.errors import (
    ArgumentError,
    InvalidInputError,
    NotFoundError,
    OperationFailedError,
    RefusedError,
    StoreError,
    WaitTimeoutError,
)
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.services.local_host import StartedConfigs
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    ONLINE,
    RESOURCES,
    STATUS,
    FakeCluster,
    make_record,
    make_stored_rule,
    resource,
)

WEB, NEW = "proc:web", "proc:new"


def codes(operation: Operation) -> list[str]:
    return [warning.code for warning in operation.warnings]


def test_examples_of_the_guide_run(cluster: FakeCluster) -> None:
    guide = (ROOT / "docs/reference/api.md").read_text().partition("\n## Reference")[0]
    opening, *examples = re.findall(r"```python\n(.*?)```", guide, re.DOTALL)
    with cluster.run_master(), Cluster.open(cluster.directory) as api, redirect_stdout(StringIO()) as output:
        exec("".join(examples), {"cluster": api})
        exec(opening.replace("/etc/hacore", str(cluster.directory)), {})
    assert re.fullmatch(r"proc:web moves to node1\nproc:web \w+ node[12]\n", output.getvalue())


def test_missing_cluster_is_a_store_error(tmp_path: Path) -> None:
    with pytest.raises(StoreError, match="no cluster"):
        Cluster.open(str(tmp_path))


@pytest.mark.parametrize(
    ("error", "call"),
    [
        (InvalidInputError, lambda api: api.add("web", "node1", command="x")),
        (InvalidInputError, lambda api: api.add(NEW, "node1", command="x", max_restart="3")),
        (InvalidInputError, lambda api: api.add(NEW, "node1")),
        (InvalidInputError, lambda api: api.change(WEB, max_restart=-1)),
        (InvalidInputError, lambda api: api.change(WEB, state="running")),
        (InvalidInputError, lambda api: api.change(WEB, settings={"directory": object()})),
        (InvalidInputError, lambda api: api.change(WEB, secrets={"environment.A": "password"})),
        (InvalidInputError, lambda api: api.pause("maybe")),
        (InvalidInputError, lambda api: api.change_settings({"fencing": {}})),
        (InvalidInputError, lambda api: api.change_settings({"timing.watchdog_timeout": 0})),
        (NotFoundError, lambda api: api.add(NEW, "node9", command="x")),
        (NotFoundError, lambda api: api.change(NEW, comment="x")),
        (NotFoundError, lambda api: api.config("web")),
        (NotFoundError, lambda api: api.plan().node_down("node9")),
        (NotFoundError, lambda api: api.why("node9")),
        (NotFoundError, lambda api: api.remove_rule("home")),
        (NotFoundError, lambda api: api.documents().read(RESOURCES, (NEW,))),
        (RefusedError, lambda api: api.add(WEB, "node1", command="x")),
        (RefusedError, lambda api: api.move(WEB, "node1")),
        (RefusedError, lambda api: api.restart("proc:db")),
    ],
)
def test_errors_are_typed_and_change_nothing(
    api: Cluster, cluster: FakeCluster, error: type[Exception], call: Callable[[Any], object]
) -> None:
    with cluster.assert_unchanged(), pytest.raises(error):
        call(api)


@pytest.mark.parametrize("field", [{"node": "node2"}, {"searched_version": 9}, {"config": {}}, {"lock": "backup"}])
def test_options_cannot_set_guarded_fields(api: Cluster, field: dict[str, Any]) -> None:
    with pytest.raises(ArgumentError, match="unknown option"):
        api.change(WEB, **field)


def test_options_are_stored_and_secrets_hidden(api: Cluster, cluster: FakeCluster) -> None:
    api.add("group:a", "node1", members=("proc:b",), settings={"b.command": "x", "b.environment.A": "5ecret"})
    stored = {"members": ["proc:b"], "b": {"command": "x", "environment": {"A": "5ecret"}}}
    assert cluster.resources["group:a"]["config"] == stored
    assert api.config("group:a")["group:a"].config["b"]["environment"] == {"A": "***"}


@pytest.mark.parametrize(("state", "expected"), [("started", "started"), ("stopped", "stopped"), ("ignored", None)])
@pytest.mark.usefixtures("active_master")
def test_wait_ends_in_the_requested_state(api: Cluster, cluster: FakeCluster, state: Any, expected: str | None) -> None:
    with cluster.run_master():
        api.add(NEW, "node1", command="x", state=state).wait(60)
        api.change(WEB, state=state).wait(60)
    services = api.status().services
    assert {(services[sid].state, services[sid].running) for sid in (NEW, WEB)} == {(expected, state == "started")}


def test_wait_for_a_change_includes_its_restart(api: Cluster, cluster: FakeCluster) -> None:
    with cluster.run_master():
        change = api.change(WEB, command="exec ./new", stop_timeout_s=3, restart=True)
    assert (change.restarts, change.progress().done) == ((WEB,), None)
    cluster.update_report("node1", WEB, version=1)
    assert change.progress().done


def test_wait_fails_when_the_service_is_removed(api: Cluster) -> None:
    addition = api.add(NEW, "node1", command="x")
    api.remove(NEW)
    with pytest.raises(OperationFailedError):
        addition.wait(60)


def test_wait_for_a_file_fails_when_its_definition_is_replaced(api: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "cluster.toml"
    file.write_text(f'[services."{WEB}"]\ncommand = "exec ./from-the-file"\n')
    applied = api.apply(file)
    api.change(WEB, command="exec ./other", skip_search=True)
    with pytest.raises(OperationFailedError, match="another command has changed"):
        applied.wait(0)


def test_change_does_not_warn_of_the_conflict_that_it_ends(api: Cluster, cluster: FakeCluster) -> None:
    cluster.put(STATUS, {"held_back": {WEB: "its configuration conflicts with proc:db"}})
    assert "service_conflict" in codes(api.change(WEB, comment="the definition stays"))
    assert "service_conflict" not in codes(api.change(WEB, command="exec ./other", skip_search=True))


def test_wait_can_be_repeated_after_a_timeout(populated_cluster: FakeCluster) -> None:
    steps: list[str] = []
    with populated_cluster.run_master(), Cluster.open(populated_cluster.directory, on_progress=steps.append) as api:
        move = api.move(WEB, "node2")
        with pytest.raises(WaitTimeoutError):
            move.wait(0)
        move.wait(60)
        assert move.progress() == Progress("", done=True)
    assert steps[0] == "the cluster has not taken up the request yet"


def test_service_that_runs_elsewhere_is_not_added(api: Cluster, cluster: FakeCluster) -> None:
    def report_running() -> None:
        cluster.run_round()
        cluster.put(PRESENCE_REPORT.key("node2"), {cluster.records[NEW]["request_id"]: "running"})

    cluster.put(heartbeat_key("node1"), {})
    with cluster.run_master(), cluster.replace_sleep(report_running), pytest.raises(RefusedError, match="on node2"):
        api.add(NEW, "node1", command="x")
    assert NEW not in api.config()


def test_warnings_of_add(api: Cluster, cluster: FakeCluster) -> None:
    StartedConfigs(cluster.directory / "nodes/node1").write(NEW, {"command": "exec ./old"})
    cluster.put(heartbeat_key("node1"), {})
    with cluster.run_master(online=NODES[:2]):
        addition = api.add(NEW, "node1", command="exec ./new", check_timeout_s=1)
    assert codes(addition) == ["restart_needed", "nodes_unchecked"]
    assert {warning.subject for warning in addition.warnings} == {NEW}


def test_warnings_of_a_start_without_effect(api: Cluster, cluster: FakeCluster) -> None:
    cluster.put_record(WEB, make_record("error"))
    assert codes(api.change(WEB, state="started")) == ["service_error"]
    assert codes(api.change(WEB, state="disabled")) == []


def test_warning_of_a_target_without_prerequisites(api: Cluster, cluster: FakeCluster) -> None:
    cluster.put(PREREQUISITES_REPORT.key("node2"), {WEB: "no image"})
    assert api.plan().move(WEB, "node2").doubtful_starts == {WEB: "the start on node2 may fail: no image"}
    assert api.plan().move(WEB, "node3").doubtful_starts == {}
    cluster.put(PREREQUISITES_REPORT.key("node3"), {WEB: "no image"})
    assert WEB in cluster.read_json("plan node-down node1")["doubtful_starts"]
    assert codes(api.move(WEB, "node2")) == ["start_may_fail"]
    cluster.put(COMMANDS, {})
    assert codes(api.drain("node1")) == ["start_may_fail"]


def test_only_a_certain_lack_refuses_a_move(api: Cluster, cluster: FakeCluster) -> None:
    lack = {"reason": "no image", "is_per_node": True}
    cluster.put(PREREQUISITES_REPORT.key("node2"), {WEB: lack})
    assert "the start on node2 would fail: no image" in cluster.run_refused(f"move {WEB} node2")
    assert not api.plan().move(WEB, "node2").is_possible
    assert api.plan().node_down("node1").nodes[WEB] == "node3"
    cluster.put(PREREQUISITES_REPORT.key("node3"), {WEB: lack})
    assert "no image" in api.plan().node_down("node1").stranded[WEB]
    cluster.run_expecting(1, "plan node-down node1")
    cluster.put("machine/node2", {})  # it has booted since
    assert codes(api.move(WEB, "node2")) == ["start_may_fail"]


@pytest.mark.parametrize(("node", "is_done"), [("node1", True), ("node2", False)])
def test_cancellation_is_done_only_if_the_service_has_stayed(
    api: Cluster, cluster: FakeCluster, node: str, is_done: bool
) -> None:
    cluster.put_record(WEB, make_record("migrate", "node1", "9", target="node2"), nodes=ONLINE)
    for command in ("status", f"why {WEB}"):
        assert f"hacore move {WEB} --cancel" in cluster.run_flat(command)
    cluster.run_ok(f"move {WEB} --cancel")
    assert cluster.queued_commands() == [f"cancel-move {WEB}"]
    operation = api.cancel_move(WEB)
    cluster.put(COMMANDS, {})
    assert operation.progress().done is None
    cluster.put_record(WEB, make_record("started", node, "10"), nodes=ONLINE)
    assert operation.progress().done is is_done


def test_warnings_of_a_move(api: Cluster, cluster: FakeCluster) -> None:
    cluster.put(RULES, {"home": make_stored_rule("node-affinity", WEB, nodes={"node1": 0})})
    assert codes(api.move(WEB, "node2")) == ["will_not_stay"]
    cluster.put(RESOURCES, {NEW: resource("node3", "disabled")})
    cluster.put_record(NEW, make_record("stopped", "node3", "0"), nodes=ONLINE | {"node3": "unknown"})
    assert codes(api.move(NEW, "node2")) == ["will_not_stay"]


def test_settings_without_timing_are_done_at_once(api: Cluster) -> None:
    api.change_settings({"scheduler": "static"}).wait(0)
    assert api.settings().scheduler == "static"


def test_warning_of_a_new_service_that_this_node_cannot_start(cluster: FakeCluster) -> None:

    (cluster.directory / "hacore.toml").write_text('node = "node1"')
    with Cluster.open(cluster.directory) as api:
        assert "start_may_fail" not in codes(api.add(NEW, "node1", command="x"))
        assert "start_may_fail" in codes(api.add("libvirt:web", "node1", settings={"file": "/nonexistent.xml"}))
