"""``hacore protocol mutants``: mutation testing of the tables, which shows why their safeguards are needed."""

from __future__ import annotations

from dataclasses import asdict

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option
from hacore.cli.output import print_above_bar, print_json, progress_bar

HELP = """Test mutants of the tables: tables with one change. A run that violates a safety property kills a mutant.

Without options, the command tests the mutants that must be killed, in under a minute. They are listed in
model_check/mutants/required.py.

--row tests all mutants of one row in all configurations, which takes some minutes, and shows each run that kills one. A
mutant that survives is not proved safe.

\b
Examples:
  hacore protocol mutants
  hacore protocol mutants --row lrm.wait.take_lock

\b
Exit codes: 0 done; 1 a mutant that must be killed has survived, or does not exist; 2 usage error.
"""


@click.command(help=HELP, short_help="Test tables with one change, to see why a safeguard is needed.")
@click.option("--row", metavar="ROW", help="Test all mutants of this row, and show the runs that kill them.")
@json_option
@needs_extra("check")
def mutants(*, row: str | None, as_json: bool) -> None:
    if row:
        _try_row(row, as_json)
    else:
        _check_required(as_json)


def _try_row(row: str, as_json: bool) -> None:
    from model_check.mutants.configs import CONFIGS
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.runner import try_mutants

    chosen = [mutant for mutant in builtin_mutants().values() if mutant.row == row]
    if not chosen:
        raise click.BadParameter(f"no mutant changes a row '{row}'; see `hacore tables`", param_hint="--row")
    results = []
    with progress_bar() as advance:
        for result in try_mutants(chosen, CONFIGS, advance):
            results.append(result)
            if not as_json:
                print_above_bar(str(result))
                for step in result.steps:
                    changes = ", ".join(f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items())
                    click.echo(f"  {step.number:3} {step.name}  {changes}")
    if as_json:
        print_json([*map(asdict, results)])


def _check_required(as_json: bool) -> None:
    from model_check.mutants.required import REQUIRED_KILLS
    from model_check.mutants.runner import check_required

    results = []
    with progress_bar() as advance:
        for result in check_required(REQUIRED_KILLS, advance):
            results.append(result)
            if not as_json:
                print_above_bar(str(result))
    if as_json:
        print_json([*map(asdict, results)])
    if failed := [result.mutant for result in results if not result.is_killed]:
        row, _, _ = failed[0].partition(":")
        raise click.ClickException(
            f"{len(failed)} of {len(results)} mutants of model_check/mutants/required.py were not killed; "
            f"run `hacore protocol mutants --row {row}`"
        )
