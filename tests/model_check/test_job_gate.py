"""The gate table keeps its properties, and needs each of its precautions."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS
from hacore.core.protocol.tables.gate_table import CRASH_PAUSE, GATE, UNANSWERED
from model_check.checks.table_models import GATE_MODEL
from tests.model_check.changed_tables import change_row
from tests.model_check.passed_checks import assert_passed_with_every_row


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(GATE_MODEL.explore(TABLES), GATE)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("row", "change", "broken"),
    [
        ("gate.due.working", {"guard": ~ALWAYS}, "OneJobPerService"),
        ("gate.due.second_copy", {"target": "delayed"}, "OneJobPerService"),
        ("gate.due.crashed", {"guard": UNANSWERED & CRASH_PAUSE}, "NoEarlyStart"),
        ("gate.due.start_order", {"guard": ~ALWAYS}, "NoEarlyStart"),
        ("gate.due.failed", {"guard": ~ALWAYS}, "NoEarlyStart"),
        ("gate.delayed.check", {"do": ()}, "NoEarlyStart"),
    ],
)
def test_each_precaution_is_needed(row: str, change: dict[str, object], broken: str) -> None:
    assert [found.property for found in GATE_MODEL.explore(change_row(row, **change)).violations] == [broken]
