"""Each fact and action of the tables is declared once, is implemented, and has a meaning in the model."""

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact, Table
from tests.project.symbol_lookup import find_places


@pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)
def test_every_name_has_a_declaration_and_an_implementation(table: Table) -> None:
    names: set[Fact | Action] = {*table.facts, *table.actions}
    for name in names:
        roles = [place.role for place in find_places(name)]
        assert roles.count("declared") == 1, name
        assert {"computed", "carried out"} & {*roles}, name


NOT_MODELLED = {
    *("HEARTBEAT", "CLEAR_FAILURES", "CLEAR_STOP_TRIED", "RECORD_BLOCKED", "RECORD_FAILURE", "RECORD_HOME_NODE"),
    *("RECORD_RUNNING", "RECORD_STOP_TRIED", "REPORT_BLOCKED"),
    *("RECORD_ARRIVAL", "RECORD_FAILED_CYCLE", "REPORT_FOUND_ELSEWHERE", "REPORT_COPY"),
    *("RECORD_FAILED_MOVE", "RECORD_FAILED_STOP", "ABORT_OPERATION", "REMOVE_LOCK", "SEND_DATA", "FLUSH_WRITES"),
    *("REPORT_FAILURE", "END_RELEASES"),
    "LIST_PEERS",  # in the model, each lock request may list any nodes
}
"""Actions without an effect on the model's state."""


def test_all_other_names_have_a_model() -> None:
    names = {name for table in TABLES.values() for name in list[Fact | Action]([*table.facts, *table.actions])}
    without_model = {name.name for name in names if "modelled" not in {place.role for place in find_places(name)}}
    assert without_model == NOT_MODELLED
