"""``hacore protocol diagram``: draw the tables."""

from __future__ import annotations

import json
from pathlib import Path

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option
from hacore.protocol.tables import TABLES

HELP = """Draw the tables that the daemons run.

For each table this writes a diagram (TABLE.svg, from TABLE.dot) and a page (TABLE.md) with the theory, all rows, and
the meaning of each fact and action. A large table has an overview and one diagram for each state that operators see;
README.md lists them all. It also shows four stories (story.NAME.svg): the rows of a failover, an update, a move and a
failed start, in their order. Only missing and stale files are written; files that no table needs are removed.

How to read a diagram: a box is a state, an edge is a row that may fire. The rows of a state are numbered: they are
tried in this order, and the first whose guard holds fires. `&` is and, `|` is or, `~` is not; the page explains facts
and actions. The colour of a row shows where it takes effect; a dashed edge ends the daemon's round.

\b
Examples:
  hacore protocol diagram                 update diagrams/
  hacore protocol diagram --check         list stale files, and exit with 1 if there are any; needs no Graphviz
  hacore protocol diagram --output ~/d    write to another directory
"""

UP_TO_DATE = "all files are up to date"


@click.command(help=HELP, short_help="Draw the tables.")
@click.option("--check", is_flag=True, help="Write nothing; exit with 1 if a file is missing, stale or obsolete.")
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("diagrams"),
    show_default=True,
    metavar="DIR",
    help="The directory of the files.",
)
@json_option
def diagram(check: bool, output: Path, as_json: bool) -> None:
    with needs_extra("diagrams"):
        from hacore.lab.diagrams.render import generate, stale_files
    if check:
        stale = stale_files(TABLES.values(), output)
        verdict = f"{output} is out of date; run `hacore protocol diagram`" if stale else UP_TO_DATE
        click.echo(json.dumps({"stale": stale}) if as_json else "\n".join([*stale, verdict]))
        raise SystemExit(1 if stale else 0)
    changed = [str(path) for path in generate(TABLES.values(), output)]
    click.echo(json.dumps({"changed": changed}) if as_json else "\n".join(changed) or UP_TO_DATE)
