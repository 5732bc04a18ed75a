"""``hacore tables``: show the tables that the daemons run, as text or JSON."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from difflib import get_close_matches
from textwrap import shorten

import click

from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_answer, print_json
from hacore.protocol.export import export
from hacore.protocol.table import Row, Table
from hacore.protocol.tables import TABLES, declared_names
from model_check.report.symbol_lookup import find_places

HELP = """Show the protocol that the daemons run: all tables, or only the table NAME.

The first row of a state whose guard holds fires. A row shows its id, the next state (`-`: unchanged), the guard (`&`
and, `|` or, `~` not), its actions after `do`, and after `given` what the store checks in the same transaction. `;` ends
the daemon's round.

\b
Examples:
  hacore tables service              what the master does with a service
  hacore tables --where RELEASABLE   find the code behind a name that a trace or `hacore why` prints
  hacore tables --json > tables.json all tables for other programs, with the guards as trees
"""


@click.command(help=HELP, short_help="Show the protocol's states, facts and actions.")
@click.argument("name", required=False)
@click.option(
    "--where", "fact_or_action", metavar="FACT", help="Show where a fact or action is declared, computed and modelled."
)
@json_option
def tables(name: str | None, fact_or_action: str | None, as_json: bool) -> None:
    if fact_or_action is not None:
        if name is not None:
            raise click.UsageError("--where searches all tables; leave out NAME")
        _print_places(fact_or_action, as_json)
        return
    if name is not None and name not in TABLES:
        raise click.BadParameter(f"there is no table '{name}'; existing tables: {', '.join(TABLES)}", param_hint="NAME")
    if as_json:
        print_json(export(TABLES[name]) if name else {each: export(table) for each, table in TABLES.items()})
        return
    click.echo(
        "\n".join(line for table in TABLES.values() if name in {None, table.name} for line in format_table(table))
    )


def _print_places(name: str, as_json: bool) -> None:
    names = {each.name: each for each in declared_names()}
    if name not in names:
        similar = ", ".join(get_close_matches(name.upper(), names))
        hint = f"similar names: {similar}" if similar else "`hacore tables` lists them all"
        raise click.BadParameter(f"there is no fact or action '{name}'; {hint}", param_hint="--where")
    places, sentence = find_places(names[name]), names[name].sentence
    rows = ((f"{place.path}:{place.line}", place.role, shorten(place.text, 100)) for place in places)
    answer = {"name": name, "sentence": sentence, "places": [asdict(place) for place in places]}
    print_answer(answer, [f"{name}: {sentence}", *format_columns(rows)], as_json)


def format_table(table: Table) -> Iterator[str]:
    """Format a table: its theory, the rows of each state, and the facts and actions that they use."""
    title = f"The {table.name} table"
    yield from (title, "=" * len(title), "", table.theory.strip(), "")
    for state in table.states:
        within = f" (operators see {state.parent})" if state.parent else ""
        yield f"{state.name}: {state.sentence}{within}"
        yield from format_columns(_format_row(row) for row in table.by_state[state.name])
        yield ""
    yield "Facts, and where they come from:"
    yield from format_columns(("", fact.name, fact.source, fact.sentence) for fact in sorted(table.facts, key=str))
    yield from ("", "Actions, and where they take effect:")
    yield from format_columns(
        ("", action.name, action.scope, action.sentence) for action in sorted(table.actions, key=str)
    )
    yield ""


def _format_row(row: Row) -> tuple[str, ...]:
    does = f"  do {', '.join(map(str, row.do))}" if row.do else ""
    given = f"  given {', '.join(map(str, row.given))}" if row.given else ""
    why = f"  -- {row.why}" if row.why else ""
    stays = row.target == row.state
    return ("", row.id, "-" if stays else row.target, f"{row.guard}{does}{given}{';' if row.ends_round else ''}{why}")
