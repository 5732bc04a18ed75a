"""Find the facts of a variant that have no meaning in a model, and on which a step of a counterexample rests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Row, Table
from model_check.language.model import Model
from model_check.models.fields import ClusterModel


def describe_open_facts(fired: Iterable[Row], tables: Mapping[str, Table], model: Model) -> Iterator[str]:
    """Yield a note for each such fact that these rows test, or that has kept an earlier row from firing."""
    with_meaning = model.facts if isinstance(model, ClusterModel) else {}
    for fact in dict.fromkeys(fact for row in fired for fact in _list_new_facts(row, tables)):
        if fact not in with_meaning:
            yield f"OPEN: {fact} has no meaning, so the model lets it be true or false at any time."


def _list_new_facts(row: Row, tables: Mapping[str, Table]) -> list[Fact]:
    name = row.id.partition(".")[0]
    rows = tables[name].by_state[row.state]
    tested = [fact for tried in rows[: rows.index(row) + 1] for fact in tried.guard.facts()]
    return [fact for fact in (*tested, *row.given) if fact not in TABLES[name].facts]
