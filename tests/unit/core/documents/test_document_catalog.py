"""The catalogue has all documents, and only reports expire."""

import pytest

from hacore.core.documents import node_reports
from hacore.core.documents.document_catalog import DOCUMENT_TYPES, find_entry, list_report_keys
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT, NodeReport
from hacore.core.documents.power_cuts import power_cut_key
from hacore.core.documents.timing_records import timing_key
from hacore.core.membership.departure import CLAIM_KEY
from hacore.core.membership.registration import refused_key
from hacore.core.protocol.previous_release import mark_registration
from hacore.core.protocol.store_requests import Document, Snapshot

REBOOTED = Snapshot(
    {
        "hangs/n1": Document({"disk": True}, 1),
        "defects/n1": Document({"lrm": "stuck"}, 1),
        "machine/n1": Document({}, 2),
    },
    2,
)


def test_only_the_reports_and_the_power_cut_end_with_the_node() -> None:
    reports = [value for value in vars(node_reports).values() if isinstance(value, NodeReport)]
    reports += node_reports.TASK_REPORTS.values()
    assert set(list_report_keys("n1")) == {power_cut_key("n1"), *(report.key("n1") for report in reports)}


def test_no_entry_hides_another() -> None:
    assert tuple(find_entry(kind.key.lower()) for kind in DOCUMENT_TYPES) == DOCUMENT_TYPES


@pytest.mark.parametrize("key", [refused_key("n1"), timing_key("n1"), *mark_registration("n1", "boot"), CLAIM_KEY])
def test_key_of_a_higher_layer_is_listed(key: str) -> None:
    assert find_entry(key)


def test_hang_ends_with_the_boot_but_a_defect_does_not() -> None:
    assert HANGS_REPORT.read(REBOOTED, "n1") == {}
    assert DEFECTS_REPORT.read(REBOOTED, "n1") == {"lrm": "stuck"}


@pytest.mark.parametrize("hangs", [{}, {"disk": True}])
def test_stale_report_is_replaced(hangs: dict[str, bool]) -> None:
    assert HANGS_REPORT.make_writes(REBOOTED, "n1", hangs) == {"hangs/n1": hangs}
