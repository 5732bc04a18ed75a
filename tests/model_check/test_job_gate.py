"""The gate table keeps its properties."""

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables.gate_table import CHECKS_FAILING, GATE
from model_check.checks.table_models import GATE_MODEL
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS_BY_NAME
from tests.model_check.changed_tables import change_row
from tests.model_check.passed_checks import assert_passed_with_every_row


def test_properties_hold_and_every_row_fires() -> None:
    assert_passed_with_every_row(GATE_MODEL.explore(TABLES), GATE)


def test_move_to_an_unguarded_target_has_a_run() -> None:
    assert WRONG_PROTOCOLS_BY_NAME["gate.due.target: left out"].find_violation()


def test_gate_that_delays_a_stop_like_a_start_fails() -> None:
    check = GATE_MODEL.explore(change_row("gate.due.failing_check", guard=CHECKS_FAILING))
    assert check.problem == "never happens: A stop gets ready while the start must wait."
