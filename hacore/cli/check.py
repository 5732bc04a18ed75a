"""``hacore protocol check``: model-check and prove the protocol."""

from __future__ import annotations

import time
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option, no_cache_option, tables_option
from hacore.cli.output import print_above_bar, print_json, progress_bar

if TYPE_CHECKING:
    from model_check.checks.runner import Job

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
  spec          the specification in spec/, and its configurations that must fail (TLC)

Each check prints one line. --quick runs the first five, with small configurations, in about half a minute. The default
takes some minutes, and --long much longer. Without a C compiler, exploring takes longer. The command stops at the first
counterexample, and explains it: the steps that matter, each with the row that fired and what it changed, the
consequence, and the meaning of the model's fields.

Checks that have passed are cached, by a hash of the tables, of hacore's files, and of the versions of the solvers. Such
a line says `cached`. The cache is in $XDG_CACHE_HOME/hacore, or its results in $HACORE_RESULTS_DIR.

--tables checks your own tables: a Python module that defines them, or the edited output of `hacore tables --json`. To
change a guard there, edit its `text` and delete its `tree`. hacore's tables are used where FILE defines none.

--upgrade checks a rolling update and its rollback instead: clusters in which some daemons run the tables in OLD, as
printed by `hacore tables --json` of the old version, and the others run the current tables, in every order. Each step
of a counterexample shows the version that took it.

\b
Examples:
  hacore protocol check --quick
  hacore tables --json > mine.json; edit mine.json; hacore protocol check --quick --tables mine.json
  hacore protocol check --only lint --only prove
  hacore protocol check --html report.html --junit report.xml
  hacore protocol check --upgrade spec/releases/0.1.0.json

\b
Exit codes: 0 all checks passed; 12 a safety property is violated; 13 a liveness property is violated, or an event that
must be possible never happens; 3 a check could not be run; 2 usage error.
"""


@click.command(help=HELP, short_help="Check the protocol: explore, prove, TLC.")
@click.option("--quick", "level", flag_value="quick", help="Run the checks that take about half a minute.")
@click.option("--long", "level", flag_value="long", help="Run all checks.")
@tables_option("--tables", "path", metavar="FILE", help="Check the tables in FILE instead of hacore's.")
@tables_option(
    "--upgrade", "before", metavar="OLD", help="Check a cluster that runs the tables in OLD and the current ones."
)
@click.option(
    "--only", "groups", multiple=True, metavar="CHECK", help="Run only these checks, such as explore; may be repeated."
)
@no_cache_option
@click.option("--quiet", "-q", is_flag=True, help="Print only the checks that fail, and a summary.")
@click.option("--keep-going", is_flag=True, help="Run the remaining checks after a counterexample.")
@click.option("--all-steps", is_flag=True, help="Print every step and field of a counterexample.")
@json_option
@click.option("--junit", type=click.Path(dir_okay=False, path_type=Path), help="Also write JUnit XML.")
@click.option("--html", type=click.Path(dir_okay=False, path_type=Path), help="Also write an HTML report.")
@click.option("--github", is_flag=True, help="Also print workflow annotations for GitHub.")
def check(
    *,
    level: str | None,
    path: Path | None,
    before: Path | None,
    groups: tuple[str, ...],
    no_cache: bool,
    quiet: bool,
    keep_going: bool,
    all_steps: bool,
    as_json: bool,
    junit: Path | None,
    html: Path | None,
    github: bool,
) -> None:
    with needs_extra("check"):
        from model_check.cache import ResultCache
        from model_check.checks.runner import CheckRun, Level, TableSource
        from model_check.report import formats
        from model_check.report.html_page import as_html
        from model_check.report.narration import abridge
        from model_check.report.outcome import Verdict, worst_verdict
    tables, old, chosen = TableSource(path), TableSource(before) if before else None, Level(level or "default")
    begin, done, steps_shown, ending = time.monotonic(), [], dict[str, str](), ""
    with progress_bar() as advance, ExitStack() as stack:
        run = CheckRun(chosen, tables, old, ResultCache(not no_cache, filter(None, (path, before))), advance)
        for result in stack.enter_context(closing(run.run(_select_jobs(run.list_jobs(), groups)))):
            done.append(result)
            if not as_json and (result.verdict or not quiet):
                shown = result if all_steps else replace(result, violations=tuple(map(abridge, result.violations)))
                print_above_bar(f"{formats.format_check(result)}\n{formats.format_problem(shown, steps_shown)}".strip())
            if not keep_going and (result.verdict is Verdict.SAFETY or (result.verdict and result.violations)):
                ending = "; stopped at the first counterexample (for more: --all-steps, --keep-going)"
                break
    about = {"this run": {"level": chosen.value, "tables": str(path) if path else "hacore's own"}}
    if before:
        about["this run"] |= {"old tables": str(before)}
    if as_json:
        print_json(formats.as_json(done, about))
    else:
        if quiet and not before:
            click.echo(formats.format_summary(done), nl=False)
        failed = sum(bool(result.verdict) for result in done)
        cached = f"{count} from the cache, " if (count := sum(result.is_cached for result in done)) else ""
        click.echo(f"{len(done)} checks, {failed} failed, {cached}{time.monotonic() - begin:.0f} s{ending}")
    if junit:
        junit.write_text(formats.as_junit(done))
    if html:
        from hacore.lab.sim.coverage import seed_runs, simulated_coverage

        simulated = None if path or before else simulated_coverage(seed_runs(range(3))).rows
        html.write_text(as_html(done, about, tables(), simulated), encoding="utf8")
    if github:
        click.echo("\n".join(formats.as_github(done)))
    raise SystemExit(int(worst_verdict(done)))


def _select_jobs(jobs: list[Job], groups: tuple[str, ...]) -> list[Job]:
    """A name without checks is an error: otherwise a CI job would pass although it has checked nothing."""
    known = dict.fromkeys(job.group for job in jobs)
    for group in groups:
        if group not in known:
            raise click.BadParameter(f"this run has no check '{group}', only {', '.join(known)}", param_hint="--only")
    return [job for job in jobs if not groups or job.group in groups]
