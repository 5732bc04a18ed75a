"""The catalogue has all documents, and only reports expire."""

import pytest

from hacore.core.documents import node_reports
from hacore.core.documents.document_catalog import DOCUMENT_TYPES, find_entry, list_report_keys, type_of
from hacore.core.documents.document_types import ESSENTIAL_TYPES, KNOWN_OUTCOMES, KNOWN_STATES, find_essential_type
from hacore.core.documents.node_reports import DEFECTS_REPORT, HANGS_REPORT, NodeReport
from hacore.core.documents.power_cuts import power_cut_key
from hacore.core.documents.registration import refused_key
from hacore.core.documents.timing_records import timing_key
from hacore.core.membership.departure import CLAIM_KEY
from hacore.core.protocol.previous_release import mark_registration
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.core.protocol.tables.disarm_table import DISARM
from hacore.core.protocol.tables.node_table import NODE
from hacore.core.protocol.tables.power_table import POWER
from hacore.core.protocol.tables.service_table import SERVICE
from hacore.core.protocol.tables.worker_table import WORKER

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


def test_both_filters_check_an_essential_document_by_the_same_entry() -> None:
    for kind in DOCUMENT_TYPES:
        key = kind.key.lower()
        assert find_essential_type(key) is (type_of(key) if kind in ESSENTIAL_TYPES else None)
    assert all(type_of(kind.key.lower()) is kind for kind in ESSENTIAL_TYPES)


def test_each_document_that_can_block_decisions_is_essential() -> None:
    assert [kind.key for kind in DOCUMENT_TYPES if kind.required and kind not in ESSENTIAL_TYPES] == []


def test_known_states_and_outcomes_are_those_of_the_tables() -> None:
    assert {table.name: {*table.states_by_name} for table in (SERVICE, NODE, DISARM, POWER)} == KNOWN_STATES
    assert {state.name for state in WORKER.states if state.final} - {"busy"} == KNOWN_OUTCOMES


@pytest.mark.parametrize("key", [refused_key("n1"), timing_key("n1"), *mark_registration("n1", "boot"), CLAIM_KEY])
def test_key_of_a_higher_layer_is_listed(key: str) -> None:
    assert find_entry(key)


def test_hang_ends_with_the_boot_but_a_defect_does_not() -> None:
    assert HANGS_REPORT.read(REBOOTED, "n1") == {}
    assert DEFECTS_REPORT.read(REBOOTED, "n1") == {"lrm": "stuck"}


@pytest.mark.parametrize("hangs", [{}, {"disk": True}])
def test_stale_report_is_replaced(hangs: dict[str, bool]) -> None:
    assert HANGS_REPORT.make_writes(REBOOTED, "n1", hangs) == {"hangs/n1": hangs}
