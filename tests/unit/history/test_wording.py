"""The reasons that `why` and `history` give for a row must be true also for the facts that did not hold."""

import pytest

from hacore.admin.explain.wording import NEGATIONS, explain_row
from hacore.core.protocol.catalog import TABLES

ROWS = {row.id: row for table in TABLES.values() for row in table.rows}


@pytest.mark.parametrize(
    ("row", "text"),
    [
        ("service.new.start", "the service does not wait for memory"),
        ("service.started.stop", "the requested state is not started, or the cluster is shut down"),
    ],
)
def test_fact_with_several_clauses_is_negated_as_a_whole(row: str, text: str) -> None:
    assert text in explain_row(ROWS[row], ())


def test_each_negation_is_used() -> None:
    reasons = " ".join(explain_row(row, ()) for row in ROWS.values())
    assert [name for name, text in NEGATIONS.items() if text not in reasons] == []
