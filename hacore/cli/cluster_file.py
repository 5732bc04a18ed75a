"""``hacore export`` and ``hacore apply``: the configuration in one file."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import click

from hacore.api.apply import Applied
from hacore.api.cluster_file import make_schema
from hacore.cli.operations import open_cluster, report, wait_option
from hacore.cli.options import cluster_file_argument, json_option, restart_option
from hacore.cli.output import format_columns, print_answer, print_json
from hacore.cli.plan import dump_plan, format_plan
from hacore.documents.schema import dump

EXPORT_HELP = """Print the services, rules, fence devices and settings as a TOML file for `hacore apply`.

The file does not state where services run, so it stays the same after a failover. Passwords and environment variables
are masked, and `hacore apply` refuses a masked value. Secrets that are kept in files on the nodes need no mask.

\b
Examples:
  hacore export > cluster.toml
  hacore export --schema > cluster.schema.json
"""

APPLY_HELP = """Make the services, rules, fence devices and settings agree with FILE, in one transaction.

Lists the differences, and the services that are moved, started, stopped or restarted. If FILE has a mistake, or a
change is refused, nothing is written. `hacore export` prints a file to begin with.

An entry in FILE replaces that entry as a whole. The node of a service counts only when the service is added. --prune
removes no service that may be running: set its state to disabled first.

\b
Examples:
  hacore apply cluster.toml --dry-run
  hacore apply cluster.toml --prune --restart now --wait 120

\b
Exit codes: 0 applied, or nothing to change (--json has the key changed); 1 nothing was written, unless the message
  states otherwise; 2 usage error.
"""


@click.command(help=EXPORT_HELP, short_help="Print the configuration as a file.")
@click.option("--secrets", is_flag=True, help="Show environment variables and passwords, too.")
@click.option("--schema", is_flag=True, help="Print the JSON Schema of the file instead; needs no cluster.")
def export(secrets: bool, schema: bool) -> None:
    if schema:
        print_json(make_schema())
        return
    exported = open_cluster().export(secrets=secrets)
    click.echo(exported.text, nl=False)
    for warning in exported.warnings:
        click.echo(f"warning: {warning}", err=True)


@click.command(help=APPLY_HELP, short_help="Make the configuration agree with a file.")
@cluster_file_argument
@click.option("--dry-run", is_flag=True, help="Change nothing; only list what would change.")
@click.option("--prune", is_flag=True, help="Remove what FILE does not name; such settings get their defaults.")
@restart_option
@wait_option
@json_option
def apply(*, path: Path, dry_run: bool, prune: bool, restart: str, wait_s: float | None, as_json: bool) -> None:
    applied = open_cluster().apply(path, prune=prune, restart=restart == "now", dry_run=dry_run)
    answer = {
        "changed": applied.is_changed,
        **dump({"differences": applied.differences, "restarts": applied.restarts, "warnings": applied.warnings}),
        "plan": dump_plan(applied.plan),
    }
    print_answer(answer, _format_result(applied, dry_run), as_json)
    report(applied, None if dry_run else wait_s)


def _format_result(applied: Applied, dry_run: bool) -> Iterator[str]:
    for difference in applied.differences:
        yield f"{difference.action} {difference.section} {difference.name}"
        for key, values in difference.values.items():
            old, new = ("default" if value is None else json.dumps(value) for value in values)
            text = {"add": new, "change": f"{old} -> {new}", "remove": old}[difference.action]
            yield f"    {key}: {text}" if key else f"    {text}"
    restarts = (("service", sid, "is restarted") for sid in applied.restarts)
    without_resets = replace(applied.plan, resets={})  # no node has examined a new service yet
    if effects := format_columns([*restarts, *format_plan(without_resets)]):
        yield from ("", *effects, "")
    if count := len(applied.differences) or len(applied.restarts):
        yield f"{count} change{'s' * (count > 1)}" + ("; nothing was written" if dry_run else " applied")
    else:
        yield "no changes"
