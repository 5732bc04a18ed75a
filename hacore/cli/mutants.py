"""``hacore protocol mutants``: mutation testing of the tables, which shows what each part of them is for."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option
from hacore.cli.output import print_above_bar, print_answer, print_json, progress_bar

HELP = """Test mutants of the tables: tables with one change, which should violate a property.

Without options, the command counts the mutants by result. --row tests the mutants of one row, and shows the run that
violates a property, step by step. The website that `make docs` builds lists all mutants, and the purpose of each guard.

--write tests the mutants that have no result or are undecided, and updates model_check/mutants/results.json. After a
change of the tables or the model, and with --all, it tests all mutants, which takes about half an hour on two cores. It
can be interrupted at any time.

\b
Examples:
  hacore protocol mutants
  hacore protocol mutants --row lrm.wait.take_lock
  hacore protocol mutants --write

\b
Exit codes: 0 done; 2 usage error.
"""


@click.command(help=HELP, short_help="Test tables with one change, to see what each part is for.")
@click.option("--row", metavar="ROW", help="Test the mutants of this row, and show each result.")
@click.option("--write", is_flag=True, help="Test mutants without a current result, and store their results.")
@click.option("--all", "test_all", is_flag=True, help="With --write: test all mutants again.")
@json_option
@needs_extra("check")
def mutants(*, row: str | None, write: bool, test_all: bool, as_json: bool) -> None:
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

    chosen = [mutant for mutant in builtin_mutants().values() if mutant.row == row]
    if not chosen:
        raise click.BadParameter(f"no mutant changes a row '{row}'; see `hacore tables`", param_hint="--row")
    results = []
    with progress_bar() as advance:
        for trial in MutationRunner(TABLES).run(chosen, advance):
            result = StoredResult.of(trial)
            results.append({"name": trial.mutant.name, **asdict(result), "run": list(map(asdict, trial.steps))})
            if not as_json:
                print_above_bar(f"{trial.mutant.name}\n  {result}")
                for step in trial.steps:
                    changes = ", ".join(f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items())
                    click.echo(f"  {step.number:3} {step.name}  {changes}")
    if as_json:
        print_json(results)


def _update_results(test_all: bool, as_json: bool) -> None:
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.results import load_current_results, run_mutants, save_results
    from model_check.mutants.runner import MutantStatus

    known = {} if test_all else load_current_results()
    due = [name for name in builtin_mutants() if name not in known or known[name].status == MutantStatus.NEEDED]
    save_results(known)
    with progress_bar() as advance:
        for number, (name, entry) in enumerate(run_mutants(due, on_progress=advance), 1):
            known[name] = entry
            save_results(known)
            if not as_json:
                print_above_bar(f"{number} of {len(due)}: {name}: {entry}")
    if as_json:
        print_json({"tested": due, "stored": len(known)})


def _print_summary(as_json: bool) -> None:
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.results import UNTRIED, load_current_results

    known = load_current_results()
    counts = Counter(known[name].status if name in known else UNTRIED for name in builtin_mutants())
    lines = (f"{number:5} {status}" for status, number in sorted(counts.items()))
    print_answer({"mutants": sum(counts.values()), **counts}, lines, as_json)
