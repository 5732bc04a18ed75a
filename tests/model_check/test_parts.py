"""The part table keeps its properties."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables.part_table import PART
from model_check.checks.table_models import PART_MODEL
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS_BY_NAME
from tests.model_check.passed_checks import assert_passed_with_every_row

pytestmark = pytest.mark.thorough


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(PART_MODEL.explore(TABLES), PART)


@pytest.mark.parametrize(
    "name", ["part.launching.done: leads to running", "part.stopped.start: leads to starting"], ids=["order", "overlap"]
)
def test_state_that_skips_a_wait_violates_a_property(name: str) -> None:
    assert WRONG_PROTOCOLS_BY_NAME[name].find_violation()
