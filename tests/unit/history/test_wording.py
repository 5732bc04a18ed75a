"""The reasons that `why` and `history` give for a row must be true also for the facts that did not hold."""

from hacore.admin.explain.wording import NEGATIONS, explain_row
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS

ROWS = {row.id: row for table in TABLES.values() for row in table.rows}


def test_fact_with_several_clauses_is_negated_as_a_whole() -> None:
    text = "the requested state is not started, or the cluster is shut down"
    assert text in explain_row(ROWS["service.started.stop"], ())


def test_each_decision_that_depends_on_a_fact_has_a_reason() -> None:
    for table in (TABLES["service"], TABLES["node"]):
        for row in table.rows:
            fires_without_facts = row.guard is not ALWAYS and row.guard.holds(lambda _: False)
            if row.state != row.target and fires_without_facts:
                assert "nothing else to do" not in explain_row(row, ())


def test_each_negation_is_used() -> None:
    reasons = " ".join(explain_row(row, ()) for row in ROWS.values())
    assert [name for name, text in NEGATIONS.items() if text not in reasons] == []
