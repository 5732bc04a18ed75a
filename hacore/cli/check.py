"""``hacore protocol check``: model-check and prove the protocol."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from hacore.cli.output import print_json
from hacore.protocol.table import Table

HELP = """Check the protocol, that is, the tables that the daemons run, with several independent tools.

\b
  lint          rows that never fire, states that are never reached (Z3)
  explore       all states of bounded configurations: safety, no deadlock, no needless reset
  reachability  every row fires, and every event that must be possible happens
  liveness      required progress is made in every fair run, under the assumptions that each line names
  prove         an inductive invariant, for any number of nodes and services and for dense time (Z3)
  tlc           TLC counts the same states as the explorer
  must fail     weakened protocols, each of which must break a property
  pve           each deviation of Proxmox VE HA: it must break a property, or be harmless
  refine        each step of the model is a step of the specification in spec/ (TLC)
  mutants       tables with one change: each is caught, or proved harmless; see `hacore protocol mutants`
  spec          the specification in spec/, and its configurations that must fail (TLC)

Each check prints one line. --quick takes about a minute, the default some minutes, --long much longer. Without a C
compiler, exploring takes longer. The command stops at the first counterexample, and explains it: the steps that matter,
each with the row that fired and what it changed, the consequence, and the meaning of the model's fields.

--tables checks your own tables: a Python module that defines them, or the edited output of `hacore tables --json`. To
change a guard there, edit its `text` and delete its `tree`. hacore's tables are used where FILE defines none.

--upgrade checks a rolling update and its rollback instead: clusters in which some daemons run the tables in OLD, as
printed by `hacore tables --json` of the old version, and the others run the current tables, in every order. Each step
of a counterexample shows the version that took it.

\b
Examples:
  hacore protocol check --quick
  hacore tables --json > mine.json; edit mine.json; hacore protocol check --quick --tables mine.json
  hacore protocol check --html report.html --junit report.xml
  hacore protocol check --upgrade released.json

\b
Exit codes: 0 all checks passed; 12 a safety property is violated; 13 a liveness property is violated, or an event that
must be possible never happens; 3 a check could not be run; 2 usage error.
"""


@click.command(help=HELP, short_help="Check the protocol: explore, prove, TLC.")
@click.option("--quick", "level", flag_value="quick", help="Run the checks that take about a minute.")
@click.option("--long", "level", flag_value="long", help="Run all checks.")
@click.option(
    "--tables",
    "path",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Check the tables in FILE instead of hacore's.",
    metavar="FILE",
)
@click.option(
    "--upgrade",
    "before",
    metavar="OLD",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Check a cluster that runs the tables in OLD and the current ones.",
)
@click.option("--keep-going", is_flag=True, help="Run the remaining checks after a counterexample.")
@click.option("--all-steps", is_flag=True, help="Print every step and field of a counterexample.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.option("--junit", type=click.Path(dir_okay=False, path_type=Path), help="Also write JUnit XML.")
@click.option("--html", type=click.Path(dir_okay=False, path_type=Path), help="Also write an HTML report.")
@click.option("--github", is_flag=True, help="Also print workflow annotations for GitHub.")
def check(
    *,
    level: str | None,
    path: Path | None,
    before: Path | None,
    keep_going: bool,
    all_steps: bool,
    as_json: bool,
    junit: Path | None,
    html: Path | None,
    github: bool,
) -> None:
    try:
        from model_check.checks.runner import Level, TableSource, run_checks, run_upgrade_checks
        from model_check.report import formats
        from model_check.report.outcome import Verdict, worst_verdict
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[check]") from None
    tables, old, chosen = TableSource(path), TableSource(before), Level(level or "default")
    _validate_tables(tables)
    _validate_tables(old)
    begin, done, steps_shown = time.monotonic(), [], dict[str, str]()
    results = (
        run_upgrade_checks(chosen, old, tables, _progress_printer())
        if before
        else run_checks(chosen, tables, _progress_printer())
    )
    ending = ""
    with closing(results):
        for result in results:
            done.append(result)
            if not as_json:
                _print_result(result, steps_shown, all_steps=all_steps)
            if not keep_going and (result.verdict is Verdict.SAFETY or (result.verdict and result.violations)):
                ending = "; stopped at the first counterexample (for more: --all-steps, --keep-going)"
                break
    about = {"this run": {"level": chosen.value, "tables": str(path) if path else "hacore's own"}}
    if before:
        about["this run"] |= {"old tables": str(before)}
    if as_json:
        print_json(formats.as_json(done, about))
    else:
        failed = sum(bool(result.verdict) for result in done)
        click.echo(f"{len(done)} checks, {failed} failed, {time.monotonic() - begin:.0f} s{ending}")
    if junit:
        junit.write_text(formats.as_junit(done))
    if html:
        from model_check.report.html_page import as_html

        html.write_text(
            as_html(done, about, _draw_tables(tables()), tables(), None if path or before else _count_fired_rows())
        )
    if github:
        click.echo("\n".join(formats.as_github(done)))
    raise SystemExit(int(worst_verdict(done)))


def _count_fired_rows() -> dict[str, int]:
    """Count how often each row fires in a few seconds of simulation."""
    from hacore.sim.coverage import seed_runs, simulated_coverage

    return dict(simulated_coverage(seed_runs(range(3))).rows)


def _draw_tables(tables: Mapping[str, Table]) -> dict[str, list[str]]:
    """Draw the diagrams of each table as SVG. Returns none if Graphviz is not installed."""
    try:
        from hacore.diagrams import dot, render

        return {
            name: [render.render_svg(text) for text in dot.dot_sources(table).values()]
            for name, table in tables.items()
        }
    except (ModuleNotFoundError, RuntimeError):
        return {}


def _validate_tables(load: Callable[[], object]) -> None:
    """Raises ClickException if the tables cannot be loaded."""
    try:
        load()
    except Exception as problem:
        raise click.ClickException(str(problem) or repr(problem)) from None


def _print_result(result: Any, steps_shown: dict[str, str], *, all_steps: bool) -> None:
    from model_check.report import formats
    from model_check.report.narration import abridge

    _clear_progress()
    click.echo(formats.format_check(result))
    if result.verdict:
        shown = result if all_steps else replace(result, violations=tuple(map(abridge, result.violations)))
        click.echo(formats.format_problem(shown, steps_shown))


def _progress_printer() -> Callable[[str], None]:
    """Return a function that shows progress in one line of the terminal, if stderr is one."""

    def print_progress(text: str) -> None:
        if sys.stderr.isatty():
            click.echo(f"\r\033[K{text}", err=True, nl=False)

    return print_progress


def _clear_progress() -> None:
    if sys.stderr.isatty():
        click.echo("\r\033[K", err=True, nl=False)
