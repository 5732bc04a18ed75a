"""The copy table keeps its properties."""

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables.copy_table import COPY
from model_check.checks.table_models import COPY_MODEL
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS_BY_NAME
from tests.model_check.passed_checks import assert_passed_with_every_row


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(COPY_MODEL.explore(TABLES), COPY)


def test_copy_that_is_left_running_has_a_run() -> None:
    assert WRONG_PROTOCOLS_BY_NAME["copy.searching.found: left out"].find_violation()
