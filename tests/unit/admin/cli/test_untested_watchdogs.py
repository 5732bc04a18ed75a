"""An untested watchdog is a problem in `hacore status`, until it is tested or dismissed."""

import json

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS, machine_key
from hacore.core.documents.findings_report import (
    UNTESTED_WATCHDOG,
)
from hacore.core.documents.registration import MachineBoot
from hacore.core.findings.codes import WarningCode
from tests.support.reported import report_fact
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster


@pytest.fixture(autouse=True)
def untested(cluster: FakeCluster) -> None:
    for node in NODES:
        boot(cluster, node, "first boot", node)
        cluster.write(**report_fact(node, UNTESTED_WATCHDOG, "i6300ESB timer"))


def boot(cluster: FakeCluster, node: str, instance: str, firmware_id: str) -> None:
    cluster.put(machine_key(node), dump(MachineBoot(instance, node, firmware_id, [], "/etc/hacore")))


def list_untested(cluster: FakeCluster) -> list[str]:
    warnings = json.loads(cluster.run("status --json").stdout)["warnings"]
    return [warning["subject"] for warning in warnings if warning["code"] == WarningCode.WATCHDOG_UNTESTED]


def test_nodes_share_one_problem_whose_command_ends_it(cluster: FakeCluster) -> None:
    cluster.run_ok("node dismiss node2")
    problems = json.loads(cluster.run("status --json").stdout)["problems"]
    (problem,) = (problem for problem in problems if problem["code"] == WarningCode.WATCHDOG_UNTESTED)
    assert "`hacore node dismiss node1 node3`" in problem["remedy"]
    cluster.run_ok("node dismiss node1 node3")
    assert list_untested(cluster) == []


def test_passed_test_ends_the_warning(cluster: FakeCluster) -> None:
    cluster.write(**report_fact("node2", UNTESTED_WATCHDOG, ""))
    assert list_untested(cluster) == ["node1", "node3"]


def test_dismissal_outlasts_a_boot(cluster: FakeCluster) -> None:
    cluster.run_ok("node dismiss node1")
    cluster.put(STATUS, {"nodes": {"node1": "unknown"}})
    boot(cluster, "node1", "second boot", "node1")
    cluster.run_ok("node dismiss node2")
    assert list_untested(cluster) == ["node3"]


def test_dismissal_covers_no_other_watchdog_or_machine(cluster: FakeCluster) -> None:
    cluster.run_ok("node dismiss node1 node2 node3")
    cluster.write(**report_fact("node1", UNTESTED_WATCHDOG, "Software Watchdog"))
    boot(cluster, "node2", "second boot", "new mainboard")
    assert list_untested(cluster) == ["node1", "node2"]
