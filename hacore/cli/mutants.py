"""``hacore protocol mutants``: mutation testing of the tables, which shows what each part of them is for."""

from __future__ import annotations

import sys
import time
from dataclasses import asdict
from typing import Any

import click

from hacore.cli.output import print_json

HELP = """Test mutants of the tables: tables with one change, which should violate a property.

Without options, the command counts the mutants by result. --row tests the mutants of one row, and shows the run that
violates a property, step by step. The website that `make docs` builds lists all mutants, and the purpose of each guard.

--write tests mutants without a stored result, and updates model_check/mutants/results.json. It can be interrupted at
any time. --all tests all mutants again, which takes hours.

\b
Examples:
  hacore protocol mutants
  hacore protocol mutants --row lrm.wait.take_lock
  hacore protocol mutants --write

\b
Exit codes: 0 done; 2 usage error.
"""
SAVE_INTERVAL_S = 10.0
"""How often the results are saved while mutants are tested."""


@click.command(help=HELP, short_help="Test tables with one change, to see what each part is for.")
@click.option("--row", metavar="ROW", help="Test the mutants of this row, and show each result.")
@click.option("--write", is_flag=True, help="Test mutants without a stored result, and store their results.")
@click.option("--all", "test_all", is_flag=True, help="With --write: test all mutants again.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
def mutants(*, row: str | None, write: bool, test_all: bool, as_json: bool) -> None:
    try:
        import z3  # noqa: F401 - checks that it is installed
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[check]") from None
    if test_all and not write:
        raise click.UsageError("--all requires --write")
    if row:
        _try_row(row, as_json)
    elif write:
        _update_results(test_all, as_json)
    else:
        _print_summary(as_json)


def _try_row(row: str, as_json: bool) -> None:
    from hacore.protocol.tables import TABLES
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.results import StoredResult
    from model_check.mutants.runner import MutationRunner

    chosen = [it for it in builtin_mutants().values() if it.row == row]
    if not chosen:
        raise click.BadParameter(f"no mutant changes a row '{row}'; see `hacore tables`", param_hint="--row")
    results = []
    for trial in MutationRunner(TABLES).run(chosen, _print_progress):
        _clear_progress()
        results.append(
            {"name": trial.mutant.name, **asdict(StoredResult.of(trial)), "run": [asdict(it) for it in trial.steps]}
        )
        if not as_json:
            click.echo("\n".join([f"{trial.mutant.name}\n  {StoredResult.of(trial)}", *map(_format_step, trial.steps)]))
    _clear_progress()
    if as_json:
        print_json(results)


def _format_step(step: Any) -> str:
    changes = ", ".join(f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items())
    return f"  {step.number:3} {step.name}  {changes}"


def _update_results(test_all: bool, as_json: bool) -> None:
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.results import load_results, run_mutants, save_results

    known = {} if test_all else {name: entry for name, entry in load_results().items() if name in builtin_mutants()}
    due = [name for name in builtin_mutants() if name not in known]
    kept = time.monotonic()
    try:
        for number, (name, entry) in enumerate(run_mutants(due, on_progress=_print_progress), 1):
            known[name] = entry
            _clear_progress()
            if not as_json:
                click.echo(f"{number} of {len(due)}: {name}: {entry}")
            if time.monotonic() - kept > SAVE_INTERVAL_S:
                save_results(known)
                kept = time.monotonic()
    finally:
        save_results(known)
    if as_json:
        print_json({"tested": due, "stored": len(known)})


def _print_summary(as_json: bool) -> None:
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.results import UNTRIED, load_results

    known, counts = load_results(), dict[str, int]()
    for name in builtin_mutants():
        status = known[name].status if name in known else UNTRIED
        counts[status] = counts.get(status, 0) + 1
    if as_json:
        print_json({"mutants": sum(counts.values()), **counts})
    else:
        click.echo("\n".join(f"{number:5} {status}" for status, number in sorted(counts.items())))


def _print_progress(text: str) -> None:
    if sys.stderr.isatty():
        click.echo(f"\r\033[K{text}", err=True, nl=False)


def _clear_progress() -> None:
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)
