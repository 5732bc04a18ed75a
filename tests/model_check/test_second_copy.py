"""The copy table keeps its properties, and needs each of its precautions."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS
from hacore.core.protocol.tables.copy_table import BELONGS_HERE, COPY, HAS_WORKER, STOP_COPY
from model_check.checks.table_models import COPY_MODEL
from tests.model_check.changed_tables import change_row
from tests.model_check.passed_checks import assert_passed_with_every_row


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(COPY_MODEL.explore(TABLES), COPY)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("row", "change", "broken"),
    [
        ("copy.found.wait", {"guard": ~ALWAYS}, "OnlyCopiesStopped"),
        ("copy.found.unmanaged", {"guard": ~ALWAYS}, "OnlyCopiesStopped"),
        ("copy.found.belongs_here", {"guard": HAS_WORKER}, "OnlyCopiesStopped"),
        ("copy.found.belongs_here", {"guard": BELONGS_HERE}, "StopExcludesWorkers"),
        ("copy.found.stop", {"do": (STOP_COPY,)}, "StopExcludesWorkers"),
        ("copy.stopping.stuck", {"guard": ALWAYS}, "StopExcludesWorkers"),
    ],
)
def test_each_precaution_is_needed(row: str, change: dict[str, object], broken: str) -> None:
    assert [found.property for found in COPY_MODEL.explore(change_row(row, **change)).violations] == [broken]
