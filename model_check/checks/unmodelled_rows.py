"""Refuse changes of rows that the model leaves out, because a proof would pass whatever they do.

unmodelled_rows.txt lists these rows, which only tests cover. After a reviewed change, run this module to update it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from hacore.protocol.catalog import TABLES
from hacore.protocol.table import Table
from model_check.cache import digest
from model_check.checks.reachability import UNREACHABLE_ROWS
from model_check.report.outcome import Check, Verdict

REVIEWED_PATH = Path(__file__).with_suffix(".txt")
CONSTANT_FACTS = {
    "crm": {"DEPARTURE_PENDING", "RESTART_REQUESTED", "SHUTDOWN_REQUESTED"},
    "worker": {"ASSIGNED_HERE", "AT_TARGET", "IN_ERROR"},
    "service": {"FOLLOWED", "HELD_ELSEWHERE", "SERVICES_MAY_HAVE_MOVED", "WRONG_NODE"},
    "node": {"ABSENCE_TIMEOUT", "MEMBER"},
    "disarm": {"SERVICES_MAY_HAVE_MOVED"},
}
"""By table: the facts that have only one value in the model, so that it covers only a part of a row that uses them."""
ADVICE = (
    "The model leaves out these rows, or a part of their guards, so no proof covers the change.\n"
    "In a checkout, test it in the simulator, then accept it with `python -m model_check.checks.unmodelled_rows`."
)


def describe_unmodelled_rows(tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield a line for each such row. It ends with a hash of the ids of the rows that take precedence."""
    for name, constant in CONSTANT_FACTS.items():
        for row in tables[name].rows:
            if row.id in UNREACHABLE_ROWS or any(fact.name in constant for fact in row.guard.facts()):
                rows = tables[name].by_state[row.state]
                earlier = digest(sorted(other.id for other in rows[: rows.index(row)]))[:8]
                effects = " ".join(map(str, (row.target, *row.do, *row.given)))
                end = ", ends the round" if row.ends_round else ""
                yield f"{row.id}: in {row.state}, {row.guard} -> {effects}{end} (earlier rows {earlier})"


def check_unmodelled_rows(tables: Mapping[str, Table]) -> Check:
    """Compare the rows outside the model with the reviewed ones."""
    reviewed, found = set(REVIEWED_PATH.read_text().splitlines()), set(describe_unmodelled_rows(tables))
    changes = [f"reviewed: {line}" for line in sorted(reviewed - found)]
    changes += [f"now:      {line}" for line in sorted(found - reviewed)]
    return Check(
        group="prove",
        name="rows left out",
        sentence="The rows that the model leaves out, wholly or in part, are unchanged.",
        verdict=Verdict.NOT_PROVED if changes else Verdict.PASSED,
        seconds=0.0,
        figures={"rows": len(found)},
        problem="\n".join([ADVICE, *changes]) if changes else "",
    )


if __name__ == "__main__":
    REVIEWED_PATH.write_text("".join(f"{line}\n" for line in describe_unmodelled_rows(TABLES)))
