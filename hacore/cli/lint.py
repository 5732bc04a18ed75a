"""``hacore protocol lint``: find mistakes in the tables."""

from __future__ import annotations

import json
from dataclasses import asdict

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option
from hacore.protocol.tables import TABLES, declared_names

HELP = """Find rows, facts and states that are useless or contradictory.

Loading a table already checks that the last row of each state always fires, that no row has two effects, and that no
effect depends on a document that was only read. This command uses a solver (Z3) to find mistakes that involve several
rows:

\b
  shadowed        the rows above it cover all its cases, so it never fires
  redundant fact  a fact in a guard makes no difference
  unreachable     no rows that can fire lead to this state
  never entered   no row of another state leads to this state
  never left      no row leads out of this state, and it is not final
  unused          a fact or action is declared, but no row uses it
  two meanings    one name is declared with two meanings
  contradiction   the table's assumptions about its facts exclude each other

\b
Exit codes: 0 no findings; 1 findings, one per line; 2 usage error.
"""


@click.command(help=HELP, short_help="Find mistakes in the tables.")
@json_option
def lint(as_json: bool) -> None:
    with needs_extra("check"):
        from model_check.proof.lint import lint as findings_of
    findings = findings_of(TABLES.values(), declared_names())
    if as_json:
        click.echo(json.dumps([asdict(finding) for finding in findings]))
    else:
        rows = sum(len(table.rows) for table in TABLES.values())
        click.echo("\n".join(map(str, findings)) or f"{rows} rows in {len(TABLES)} tables: no findings")
    raise SystemExit(1 if findings else 0)
