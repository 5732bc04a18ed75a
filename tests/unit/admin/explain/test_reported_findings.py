"""A node's finding lasts as long as its evidence, and a dismissal as long as its problem."""

from typing import Any

import pytest

from hacore.admin.explain.findings import list_dismissible
from hacore.admin.explain.reported_findings import check_reports
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import DISMISSED, machine_key
from hacore.core.documents.findings_report import AUTHORITY, LOST_PATHS, REPORTER_PURPOSE, LostPath
from hacore.core.documents.migrations import migrate
from hacore.core.documents.registration import MachineBoot
from hacore.core.documents.unowned import has_other_starter
from hacore.core.findings.codes import WarningCode
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from tests.support.finding_examples import EXAMPLES, SECOND_NETWORK, WEB, Example
from tests.support.reported import report_fact, report_findings

FULL = warn_of_full_disk(WEB, "node1", "/srv/web", 93)
SOFTDOG = warn_of_softdog("node1")
REPORT = report_findings("node1", FULL, SOFTDOG)
SILENT = {"tasks/lrm/node1": {REPORTER_PURPOSE: "TimeoutError"}}


def list_codes(example: Example) -> list[WarningCode]:
    return [finding.code for finding in check_reports(example.build_view())]


@pytest.mark.parametrize("record", [{"node": "node2"}, {"request_id": "of the service that was added again"}])
def test_finding_of_a_service_ends_with_its_request(record: dict[str, str]) -> None:
    assert list_codes(Example(REPORT)) == [FULL.code, SOFTDOG.code]
    assert list_codes(Example(REPORT, record=record)) == [SOFTDOG.code]


def test_offline_node_has_no_findings() -> None:
    assert list_codes(Example(REPORT, nodes={"node1": "unknown"})) == []


def test_silent_reporter_is_a_problem_in_place_of_its_findings() -> None:
    assert list_codes(Example(REPORT | SILENT)) == [WarningCode.SAFETY_TASK_FAILED]


@pytest.mark.parametrize(
    "stored",
    [
        {"code": "of_a_later_release", "subject": "node1", "problem": "it is new"},
        {"code": "disk_full", "subject": "node1", "problem": 7},
        {"code": "disk_full", "subject": "node2", "problem": "it is about another node"},
        {"code": "disk_pinned", "subject": "proc:removed", "problem": "it is about no service"},
        {"code": "no_active_master", "subject": "", "problem": "it is about the cluster"},
        "text",
    ],
)
def test_unusable_finding_leaves_the_others(stored: object) -> None:
    documents = report_findings("node1", FULL, SOFTDOG)
    documents["findings/node1"]["Example"]["findings"].insert(0, stored)
    assert {*Example(documents).list_findings()} == {FULL, SOFTDOG}


def test_invalid_result_leaves_the_others() -> None:
    documents = {"findings/node1": {"Broken": {"findings": 7}, **REPORT["findings/node1"]}}
    assert list_codes(Example(documents)) == [FULL.code, SOFTDOG.code]


def test_each_disk_and_each_starter_is_an_item() -> None:
    (starter,) = EXAMPLES[WarningCode.BOOT_STARTER].documents.values()
    disks = report_findings("node1", FULL, warn_of_full_disk(WEB, "node1", "/srv/logs", 100))
    example = Example(disks | {"bootstarters/node2": starter, "bootstarters/node3": starter})
    assert [finding.item for finding in check_reports(example.build_view())] == [
        "/srv/web",
        "/srv/logs",
        "node2",
        "node3",
    ]


def test_node_that_has_not_reported_may_have_the_authority() -> None:
    registered = {machine_key("node2"): dump(MachineBoot("boot", "node2", "", [], "/etc/hacore"))}
    assert list_codes(Example(report_fact("node1", AUTHORITY, True) | registered)) == []


@pytest.mark.parametrize("documents", [SILENT, {"findings/node1": {"bootstarters/": {"error": "TimeoutError"}}}])
def test_node_without_a_working_search_may_have_a_starter(documents: dict[str, Any]) -> None:
    view = Example(documents).build_view()
    assert has_other_starter(view.snapshot, view.resources, "node1", 0.0)
    assert not has_other_starter(view.snapshot, view.resources, "node2", 0.0)


def test_migration_deletes_only_the_replaced_reports() -> None:
    kept = {"findings/a": {}, "bootstarters/a": {}, "autostart/a": [], "seendisks/a": {}, "latemounts/a": {}}
    replaced = "addresses authority disk disknames mounts networks pins pools softdog space untested_watchdog"
    assert migrate(kept | {f"{name}/a": {} for name in replaced.split()}, 2) == kept


def lose_paths(**losses: dict[str, float]) -> dict[str, Any]:
    documents = {}
    for node, times_s in losses.items():
        documents |= report_fact(node, LOST_PATHS, [LostPath(SECOND_NETWORK, *loss) for loss in times_s.items()])
    return documents


def dismiss(documents: dict[str, Any], **nodes: str) -> dict[str, Any]:
    view = Example(documents, nodes=nodes).build_view()
    return {DISMISSED: [finding.occurrence for finding in list_dismissible(view)]}


def has_warning(documents: dict[str, Any], **nodes: str) -> bool:
    return WarningCode.NETWORK_LOST in {finding.code for finding in Example(documents, nodes=nodes).list_findings()}


LOST_SWITCH = lose_paths(node1={"node2": 1, "node3": 2}, node2={"node1": 3, "node3": 4}, node3={"node1": 5, "node2": 6})
LOST_CABLE = lose_paths(node1={"node3": 2}, node2={"node3": 4}, node3={"node1": 1, "node2": 6})


@pytest.mark.parametrize("reports", [LOST_SWITCH, LOST_CABLE])
@pytest.mark.parametrize("node", ["node1", "node2", "node3"])
def test_dismissed_network_does_not_return_when_a_node_loses_power(reports: dict[str, Any], node: str) -> None:
    assert has_warning(reports)
    dismissal = dismiss(reports)
    assert not has_warning(reports | dismissal, **{node: "unknown"})
    assert dismiss(reports | dismissal, **{node: "unknown"}) == dismissal, "a further dismissal keeps this one"


def test_dismissal_while_a_node_is_off_outlasts_its_return() -> None:
    assert not has_warning(LOST_SWITCH | dismiss(LOST_SWITCH, node1="unknown"))


def test_stored_dismissal_counts_with_the_time_of_any_path() -> None:
    assert not has_warning(LOST_SWITCH | {DISMISSED: [f"network_lost {SECOND_NETWORK} 3"]})


def test_next_loss_is_shown_although_a_node_that_is_off_still_reports_the_dismissed_one() -> None:
    later = LOST_SWITCH | dismiss(LOST_SWITCH) | lose_paths(node2={"node3": 40}, node3={"node2": 41})
    assert has_warning(later, node1="unknown")
