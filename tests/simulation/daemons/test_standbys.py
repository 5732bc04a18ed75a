"""A standby is ready only on evidence: what the status, the metrics, plans and placement make of that."""

from __future__ import annotations

import pytest

from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.state_metrics import list_state_samples
from hacore.core.documents.document_codec import dump
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.manager.dry_run import Plan, plan
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Votes
from hacore_lab.sim.simulated_host import describe_service
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, together
from tests.support.reasons import make_reason

DB, JOB = "ct:1", "ct:2"
NO_DISK = Lack(make_reason("no disk"))


class StandbyCluster(SimulatedCluster):
    """DB runs on n1."""

    def read_view(self) -> ClusterView:
        return ClusterView(self.snapshot, self.sim.now, votes=Votes())

    def report(self, lack: Lack | str, *nodes: str) -> None:
        for node in nodes:
            self.services.lacks[node, DB] = lack
        self.run(3)

    def break_starts(self, *nodes: str) -> None:
        self.services.missing_images.update((node, DB) for node in nodes)

    def try_start(self, node: str) -> None:
        """Move DB to a node on which its start fails, and return it after the first attempt, as a drill does."""
        self.break_starts(node)
        self.give_command(f"relocate {DB} {node}")
        self.wait_until(30, lambda: DB in lrm_of(self.snapshot, node).problems)
        self.give_command(f"relocate {DB} n1")
        self.wait_for_start(DB, "n1")

    def can_lose_node(self) -> bool | None:
        return build_status(self.read_view()).summary.can_lose_node

    def list_warnings(self) -> list[Finding]:
        return build_status(self.read_view()).warnings

    def read_metric(self) -> dict[str, str]:
        samples = list_state_samples(self.read_view())
        standbys = (labels for name, labels, _ in samples if name == "hacore_standby_state")
        return {node: state for sid, node, state in standbys if sid == DB}

    def plan_loss(self) -> Plan:
        return plan(self.snapshot, lambda seen: seen, ["n1"], describe=describe_service)


def test_all_outputs_follow_a_missing_disk_and_the_service_is_left_alone() -> None:
    cluster = StandbyCluster(DB)
    cluster.run(1)  # until its node has confirmed the start
    assert (cluster.can_lose_node(), cluster.list_warnings()) == (True, [])
    cluster.report(NO_DISK, "n2")
    assert [warning.code for warning in cluster.list_warnings()] == [WarningCode.STANDBY_NOT_READY]
    assert cluster.read_metric() == {"n2": "not ready", "n3": "ready"}
    assert (cluster.can_lose_node(), cluster.plan_loss().nodes[DB]) == (True, "n3")
    cluster.report(NO_DISK, "n1", "n3")
    (warning,) = cluster.list_warnings()
    assert (warning.code, warning.cause) == (WarningCode.NO_STANDBY, "on n2 and n3, no disk")
    assert (cluster.can_lose_node(), cluster.plan_loss().is_possible) == (False, False)
    cluster.assert_uninterrupted(20)
    cluster.services.lacks.clear()
    cluster.run(3)
    assert (cluster.can_lose_node(), cluster.list_warnings()) == (True, [])


def test_failed_start_counts_until_the_service_has_run_there() -> None:
    cluster = StandbyCluster(DB, timing=Timing.from_settings({"failback_delay_s": 0.1}))
    cluster.try_start("n2")
    cluster.try_start("n3")
    cluster.services.missing_images.clear()
    cluster.wait_until(60, lambda: not cluster.status.get("failures"))
    assert [warning.code for warning in cluster.list_warnings()] == [WarningCode.NO_STANDBY]
    expected = cluster.plan_loss()
    assert (cluster.can_lose_node(), expected.is_possible) == (False, False)
    assert not expected.stranded  # which would prevent a drill
    for node in ("n3", "n1"):
        cluster.give_command(f"relocate {DB} {node}")
        cluster.wait_for_start(DB, node)
        cluster.wait_until(5, lambda: cluster.read_view().is_running(DB))
    assert cluster.read_metric() == {"n2": "not ready", "n3": "ready"}


@pytest.mark.parametrize(("failed", "node"), [(["n2"], "n3"), (["n2", "n3"], "n2")])
@pytest.mark.parametrize("is_drained", [False, True])
def test_node_with_a_failed_start_is_the_last_choice(failed: list[str], node: str, is_drained: bool) -> None:
    cluster = StandbyCluster(DB)
    for name in failed:
        cluster.try_start(name)
    cluster.services.missing_images.clear()
    if is_drained:
        cluster.give_command("enable-node-maintenance n1")
    else:
        cluster.power_off("n1")
    cluster.wait_for_start(DB, node, 60)


def test_failed_start_that_a_lack_explains_ends_with_that_lack() -> None:
    cluster = StandbyCluster(DB)
    cluster.report(Lack(make_reason("no image"), is_per_node=True, has_earlier_parts=True), "n2")
    cluster.try_start("n2")
    cluster.services.lacks.clear()
    cluster.run(3)
    assert cluster.list_warnings() == []


@pytest.mark.parametrize(("is_same_cause", "state"), [(True, "ready"), (False, "not ready")])
def test_failed_start_ends_with_a_later_lack_only_of_the_same_cause(is_same_cause: bool, state: str) -> None:
    cluster = StandbyCluster(DB)
    cluster.try_start("n2")
    failure = cluster.read_view().manager.failed_starts[DB]["n2"]
    assert failure
    cluster.report(Lack(failure) if is_same_cause else NO_DISK, "n2")
    cluster.services.lacks.clear()
    cluster.run(3)
    assert cluster.read_metric()["n2"] == state


def test_service_that_is_added_again_inherits_no_failed_start() -> None:
    cluster = StandbyCluster(DB)
    cluster.try_start("n2")
    cluster.stop(DB)
    cluster.sim.write("resources", {})
    cluster.wait_until(10, lambda: not cluster.records)
    cluster.add(DB)
    cluster.run(3)
    assert cluster.read_metric() == {"n2": "ready", "n3": "ready"}


def test_check_without_a_result_is_no_evidence_and_no_warning() -> None:
    cluster = StandbyCluster(DB)
    cluster.report("timed out", "n2")
    assert (cluster.can_lose_node(), cluster.plan_loss().nodes[DB]) == (True, "n3")
    cluster.report("timed out", "n3")
    assert (cluster.can_lose_node(), cluster.list_warnings()) == (None, [])
    assert "timed out" in cluster.plan_loss().doubtful_starts[DB]


@pytest.mark.parametrize(
    ("report", "state"),
    [
        ({}, "unknown"),
        ({DB: NO_DISK}, "not ready"),
        ({DB: Lack(make_reason("no file"), has_earlier_parts=True)}, "unknown"),
    ],
)
def test_node_of_the_last_release_is_never_ready(report: dict[str, Lack], state: str) -> None:
    cluster = StandbyCluster(DB)
    cluster.sim.write(PREREQUISITES_REPORT.key("n2"), dump(report))
    assert cluster.read_metric() == {"n2": state, "n3": "ready"}
    assert len(cluster.list_warnings()) == (state == "not ready")


def test_check_from_before_a_boot_or_a_change_is_no_evidence() -> None:
    cluster = StandbyCluster(DB)
    cluster.sim.write("machine/n2", {})
    assert cluster.read_metric() == {"n2": "unknown", "n3": "ready"}
    cluster.change(DB, version=1)
    assert (cluster.read_metric(), cluster.can_lose_node()) == ({"n2": "unknown", "n3": "unknown"}, None)
    cluster.run(3)
    assert cluster.read_metric() == {"n2": "ready", "n3": "ready"}


@pytest.mark.parametrize(("first", "second", "state"), [(DB, JOB, "not ready"), (JOB, DB, "unknown")])
def test_only_an_earlier_companion_may_provide_a_disk(first: str, second: str, state: str) -> None:
    cluster = StandbyCluster(DB)
    cluster.add(JOB)
    cluster.set_rules(pair=together(DB, JOB), order=StartOrder([second], [first], strict=True))
    cluster.report(NO_DISK, "n2")
    assert cluster.read_metric()["n2"] == state


@pytest.mark.parametrize("is_reported", [False, True])
def test_service_stays_on_the_returned_node_although_its_dependent_is_on_the_broken_one(is_reported: bool) -> None:
    cluster = StandbyCluster(DB)
    cluster.configure(JOB, Resource("n1"))
    cluster.set_rules(pair=together(DB, JOB), order=StartOrder([JOB], [DB], strict=True, restart=True))
    cluster.give("enable-node-maintenance n3", 10)
    cluster.break_starts("n2")
    if is_reported:
        cluster.report(NO_DISK, "n2")
    cluster.power_off("n1")
    cluster.wait_until(90, lambda: cluster.read_record(DB).get("failed_cycles"))
    cluster.boot("n1")
    cluster.wait_until(60, lambda: cluster.read_record(DB)["node"] == "n1")
    cluster.assert_never(30, lambda: cluster.read_record(DB)["node"] != "n1")
    assert cluster.nodes["n1"].running == {DB, JOB}
