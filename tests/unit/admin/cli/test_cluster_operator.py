"""Each method of the operator of the test clusters works with today's commands, so slow tests do not go stale."""

import re
from pathlib import Path
from typing import get_type_hints

import click
import pytest

from hacore.admin.api.status_reader import StatusReader
from hacore.admin.cli import configuration_commands, service_commands
from hacore.admin.cli.json_output import ErrorKind
from hacore.admin.explain.vocabulary import NodeState, ServiceState
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, SETTINGS, STATUS, UPDATE
from hacore.core.documents.findings_report import (
    UNTESTED_WATCHDOG,
)
from hacore.core.documents.node_reports import REPLICAS_REPORT
from hacore.core.documents.replica_records import record_key
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.store_requests import Unavailable
from hacore.services.service_processes import service_file
from hacore_lab.local.sqlite import SqliteStore
from tests.support.cluster_operator import (
    CommandError,
    Operator,
    Outage,
    RuleOptions,
    ServiceOptions,
    expect_error,
    has_condition,
    select_subjects,
)
from tests.support.clusters.process_cluster import operate
from tests.support.fence_agent import write_fence_agent
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import (
    NODES,
    ONLINE,
    FakeCluster,
    make_record,
    make_report,
    make_success,
    resource,
)
from tests.unit.admin.cli.healthy_host import HealthyHost

WEB = "proc:web"


@pytest.fixture
def operator(cluster: FakeCluster) -> Operator:
    cluster.configure(WEB)
    return cluster.operator


def test_each_method_is_tested() -> None:
    methods = {name for name in vars(Operator) if not name.startswith("_")}
    assert methods - set(re.findall(r"\boperator\.(\w+)\(", Path(__file__).read_text())) == set()


@pytest.mark.parametrize(
    ("keywords", "command"),
    [
        (ServiceOptions, service_commands.add),
        (ServiceOptions, service_commands.change),
        (RuleOptions, configuration_commands.rule),
    ],
)
def test_keywords_are_options(keywords: type, command: click.Command) -> None:
    options = {name for parameter in command.params for name in parameter.opts}
    assert {"--" + key.replace("_", "-") for key in get_type_hints(keywords)} <= options


def test_refusal_has_its_exit_code(operator: Operator) -> None:
    with pytest.raises(CommandError, match="proc:none") as refusal:
        operator.start("proc:none")
    assert (refusal.value.exit_code, refusal.value.kind) == (1, ErrorKind.NOT_FOUND)
    with pytest.raises(CommandError) as mistake:
        operator.set(WEB)
    assert mistake.value.exit_code == 2
    with expect_error(ErrorKind.NOT_FOUND, "proc:none"):
        operator.drill("proc:none")


@pytest.mark.parametrize(("kind", "name"), [(ErrorKind.REFUSED, "proc:none"), (ErrorKind.NOT_FOUND, "proc:other")])
def test_other_error_is_not_the_expected_one(operator: Operator, kind: ErrorKind, name: str) -> None:
    with pytest.raises(AssertionError), expect_error(kind, name):
        operator.start("proc:none")


@pytest.mark.usefixtures("active_master")
def test_status_is_that_of_the_api(cluster: FakeCluster, operator: Operator) -> None:
    cluster.settle()
    status = operator.status()
    expected = StatusReader(cluster.directory, cluster.store).read()
    assert status.service_states == {WEB: ServiceState.RUNNING}
    assert status.node_states == dict.fromkeys(NODES, NodeState.ONLINE)
    assert (status.services, status.nodes, status.summary) == (expected.services, expected.nodes, expected.summary)
    assert operator.try_status()
    assert operator.outage() is None
    assert operator.why(WEB).state == ServiceState.RUNNING
    assert operator.metrics()[f'hacore_service_running{{service="{WEB}"}}'] == 1


def test_status_without_the_store(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("no leader"))
    with expect_error(ErrorKind.STORE_UNAVAILABLE):
        operator.status()
    assert operator.try_status() is None
    assert operator.outage() == Outage()
    assert operator.list_warnings() == []


def test_warnings_have_codes(operator: Operator) -> None:
    assert list(operator.warnings(WarningCode.LOCAL_CLUSTER_STOPPED)) == [""]
    assert operator.warnings(WarningCode.NODE_OFFLINE) == {}
    assert has_condition(operator.list_warnings(), WarningCode.LOCAL_CLUSTER_STOPPED, "")


def test_doctor_answers_despite_a_failure(host: HealthyHost) -> None:
    operator = host.cluster.operator
    host.write("node = 1")
    assert len(select_subjects(operator.doctor(), WarningCode.CONFIG_INVALID)) == 1
    with pytest.raises(CommandError):
        operator.pass_doctor()


def test_configuration(cluster: FakeCluster, operator: Operator) -> None:
    sid = "proc:db"
    operator.add(sid, node="node2", command="db", failback=False, set={"environment.A": "b"}, no_wait=True)
    operator.set(sid, max_restart=3, holds=["mount:/a", "mount:/b"], no_healthcheck=False)
    table = operator.export(sid, secrets=True)["services"][sid]
    assert (table["failback"], table["environment"], table["max_restart"]) == (False, {"A": "b"}, 3)
    assert table["holds"] == ["mount:/a", "mount:/b"]
    operator.add_rule("spread", WEB, sid, apart=True)
    assert "spread" in operator.export()["rules"]
    operator.remove_rule("spread")
    assert not operator.export()["rules"]
    operator.apply(cluster.write_file('[services."proc:mail"]\ncommand = "mail"'), no_wait=True)
    assert cluster.resources.keys() == {WEB, sid, "proc:mail"}
    assert operator.set_settings({"shutdown_policy": "migrate"}).changed
    assert not operator.set_settings({"shutdown_policy": "migrate"}).changed
    assert cluster.value(SETTINGS)["shutdown_policy"] == "migrate"
    first, _second = operator.history(sid)[:2]
    assert first.services == [sid]
    assert first in operator.history(event=first.event)
    assert operator.history(event="fence_done") == []


def test_life_cycle_of_a_service(cluster: FakeCluster, operator: Operator) -> None:
    with cluster.run_master():
        operator.stop(WEB)
        assert cluster.records[WEB]["state"] == "stopped"
        operator.start(WEB, timeout=9)
        operator.move(WEB, "node2", restart=True)
        assert cluster.records[WEB]["node"] == "node2"
        plan = operator.plan_node_down("node2")
        assert "service_recovered" in [event.kind for event in plan.events]
        assert [report.passed for report in operator.drill(WEB)] == [True]
        operator.remove(WEB, stop=True)
    assert not cluster.resources


def test_maintenance(cluster: FakeCluster, operator: Operator) -> None:
    with cluster.run_master():
        assert operator.plan_drain("node1").nodes[WEB] != "node1"
        operator.drain("node1")
        assert cluster.records[WEB]["node"] != "node1"
        operator.resume_node("node1")
        assert cluster.records[WEB]["node"] == "node1"
        operator.pause(mode="ignore")
        assert cluster.value(STATUS)["disarm"]["mode"] == "ignore"
        operator.resume()
        operator.shutdown()
        assert cluster.value(STATUS)["shutdown"]
        operator.shutdown(cancel=True)
        assert not cluster.value(STATUS).get("shutdown")


def test_commands_without_a_wait(cluster: FakeCluster, operator: Operator) -> None:
    cluster.settle()
    operator.restart(WEB, no_wait=True)
    assert operator.status().services[WEB].restart == "requested"
    cluster.put_record(WEB, make_record("migrate", target="node2"), nodes=ONLINE)
    operator.cancel_move(WEB, no_wait=True)
    operator.fence("node3", no_wait=True)
    assert cluster.queued_commands() == [f"cancel-move {WEB}", "fence node3"]


def test_updates(cluster: FakeCluster, operator: Operator) -> None:
    with expect_error(ErrorKind.REFUSED, "node1"):  # no daemon runs
        operator.update_node("node1", "ls", "--all")
    assert operator.update_all_nodes("ls", "--all", via="true").nodes == NODES
    cluster.put(UPDATE, {"node": "node1"})
    operator.clear_update("node1")
    assert cluster.value(UPDATE) is None
    assert not operator.switch_to_installed().changed


def test_membership(cluster: FakeCluster, operator: Operator) -> None:
    cluster.write(**{MEMBERS: None, SETTINGS: None, RESOURCES: None})
    operator.create_cluster("node1", "node2", "node3", preset="fast", timing={"timing.store_timeout": "1s"})
    assert operator.timing().settings["timing.store_timeout"] == "1s"
    operator.add_node("node4")
    assert cluster.value(MEMBERS) == [*NODES, "node4"]
    assert operator.remove_node("node4").nodes == NODES
    assert cluster.value(MEMBERS) == NODES


def test_commands_that_set_up_a_machine(operator: Operator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each gets as far as the first check of the machine, because the cluster's directory is not that of the units."""
    assert operator.back_up(tmp_path / "backup").changed
    with expect_error(ErrorKind.INVALID_INPUT):  # the nodes have no addresses
        operator.restore(tmp_path / "backup")
    with expect_error(ErrorKind.REFUSED):
        operator.recover()
    with expect_error(ErrorKind.REFUSED):
        operator.remove_node("node3", stolen=True)
    (tmp_path / "ssh").symlink_to("/bin/false")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with expect_error(ErrorKind.FAILED, "root@alpha"):
        operator.join("root@alpha", name="node4", replace=True)


def test_fence_devices(operator: Operator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_fence_agent(tmp_path / "fence_stand_in", 'echo "Status: $power"', ["power"])
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    operator.add_device("node1", "fence_stand_in", power="ON")
    assert [device.state for device in operator.query_devices("node1")] == ["on"]


def test_dismissal(cluster: FakeCluster, operator: Operator) -> None:
    cluster.put_record(WEB, make_record("started", running=True), nodes=ONLINE)
    cluster.write(**make_report("node1", {WEB: make_success(side_effects=["mount:/mnt"])}))
    operator.dismiss("mount:/mnt")
    assert cluster.resources[WEB]["dismissed"] == ["mount:/mnt"]


def test_dismissal_of_untested_watchdogs(cluster: FakeCluster, operator: Operator) -> None:
    cluster.write(**report_fact("node1", UNTESTED_WATCHDOG, "softdog"))
    assert select_subjects(operator.list_warnings(), WarningCode.WATCHDOG_UNTESTED) == ["node1"]
    operator.dismiss_untested_watchdogs(operator.status())
    assert not select_subjects(operator.list_warnings(), WarningCode.WATCHDOG_UNTESTED)


def test_replicas(cluster: FakeCluster, operator: Operator) -> None:
    name = "mirror:r0"
    cluster.put(record_key(name), {"current": NODES[:2]})
    operator.claim(name, node="node1")
    assert cluster.value(record_key(name))["current"] == ["node1"]
    cluster.put(RESOURCES, {"mirror:db": {"node": "node1"}})
    cluster.put_record("mirror:db", make_record("recovery"), nodes=ONLINE, replicas={"mirror:db": [name]})
    cluster.put(REPLICAS_REPORT.key("node2"), {name: "no module"})
    operator.accept_loss(name, "node2")
    assert cluster.value(record_key(name))["current"] == ["node2"]


def test_watchdog_of_a_local_cluster(operator: Operator) -> None:
    assert operator.watchdogs().uses is None
    with expect_error(ErrorKind.NOT_FOUND):
        operator.feed_watchdog(timeout=4)
    with expect_error(ErrorKind.NOT_FOUND):
        operator.reset_by_watchdog(timeout=4)


def test_power(operator: Operator, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.node_queries.call_cluster", lambda *_: {"switched_off": ["node1"]})
    assert operator.set_power("node1", "on").changed


def test_logs(cluster: FakeCluster) -> None:
    cluster.configure(WEB)
    log = service_file(cluster.directory / "nodes/node1", WEB, ".log")
    log.parent.mkdir(parents=True)
    log.write_text("served\n")
    operator = operate(cluster.directory)  # the command replaces its process
    assert operator.logs(WEB, lines=1).endswith("served\n")


def test_documents(cluster: FakeCluster, operator: Operator) -> None:
    operator.replace_document(RESOURCES, WEB, "max_restart", value=3)
    assert operator.read_document(RESOURCES, WEB, "max_restart", secrets=True) == 3
    operator.delete_document(RESOURCES, WEB, "max_restart")
    assert cluster.resources[WEB] == resource("node1")
    with expect_error(ErrorKind.REFUSED):  # SQLite needs no repair
        operator.repair_store()
