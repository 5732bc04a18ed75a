"""``hacore protocol``: show, draw, model-check and prove the tables."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from time import perf_counter
from typing import TYPE_CHECKING

import click
from msgspec import Struct

from hacore.admin.cli.json_output import ErrorKind, ExitError, is_json, set_answer
from hacore.admin.cli.options import FILE, needs_extra
from hacore.admin.cli.output import format_columns, print_answer, print_lines, progress_bar, wrap
from hacore.admin.cli.parameters import argument, from_signature, option
from hacore.admin.cli.results import Change
from hacore.core.protocol.catalog import TABLES, digest, export
from hacore.core.protocol.table import Row, Table
from hacore_lab.cli.lab_options import NO_CACHE, OUTPUT_DIRECTORY, tables_option
from hacore_lab.cli.lab_output import fit_lines, log_progress, print_fitted
from hacore_lab.cli.sim_commands import check_traces

if TYPE_CHECKING:
    from model_check.checks.runner import Job, TableSource
    from model_check.mutants.runner import MutantResult
    from model_check.proof.induction import Obligation, Prover
    from model_check.report.formats import Metadata
    from model_check.report.outcome import Check
    from model_check.wrong_protocols.wrong_protocol import WrongProtocol


@click.group()
def protocol() -> None:
    """Draw, model-check and prove the tables that the daemons run.

    \b
    Examples:
      hacore protocol check --quick           model-check and prove the protocol
      hacore protocol diagram                 draw the tables into diagrams/
      hacore protocol tables                  read them as text
      hacore protocol tables --tla tla        write them as TLA+, for TLC
    """


protocol.add_command(check_traces)


@protocol.command(short_help="Check the protocol: explore, prove, TLC.")
@click.option("--quick", "level", flag_value="quick", help="Run the checks that take about half a minute.")
@click.option("--long", "level", flag_value="long", help="Run all checks.")
@from_signature
def check(
    *,
    level: str | None,
    path: Path | None = tables_option("Check the tables in FILE instead of hacore's.", "--tables"),
    before: Path | None = tables_option(
        "Check a cluster that runs the tables in OLD and the current ones.", "--upgrade", metavar="OLD"
    ),
    groups: tuple[str, ...] = option(
        "Run only these checks, such as explore; may be repeated.", "--only", metavar="CHECK"
    ),
    no_cache: bool = NO_CACHE,
    quiet: bool = option("Print only the checks that fail, and a summary.", "--quiet", "-q"),
    junit: Path | None = option("Also write JUnit XML.", type=FILE),
    html: Path | None = option("Also write an HTML report.", type=FILE),
    svg: Path | None = option("Also draw the counterexample, as a sequence diagram.", type=FILE),
    github: bool = option("Also print workflow annotations for GitHub, at the changed rows."),
) -> None:
    """Check the protocol, that is, the tables that the daemons run, with several independent tools.

    \b
    Examples:
      hacore protocol check --quick
      hacore protocol tables --json > mine.json      then edit it, and run:
      hacore protocol check --quick --tables mine.json
      hacore protocol check --quick --tables mine.json --svg counterexample.svg
      hacore protocol check --only lint --only prove
      hacore protocol check --html report.html --junit report.xml
      hacore protocol check --upgrade spec/releases/0.4.0.json

    \b
      lint          rows that never fire, states that are never reached (Z3)
      explore       all states of bounded configurations: safety, no deadlock,
                    no needless reset
      reachability  every row fires, and every event that must be possible happens
      liveness      required progress is made in every fair run, under the
                    assumptions that each line names
      prove         an inductive invariant, for any number of nodes and services
                    and for dense time (Z3); the rows uphold the assumptions of
                    that proof, and each round of a daemon ends
      tlc           TLC counts the same states as the explorer
      pve           each deviation of Proxmox VE HA: it must break a property,
                    or be harmless
      refine        each step of the model is a step of the specification in
                    spec/ (TLC)
      spec          the specification in spec/, and its configurations that must
                    fail (TLC)

    Each check prints one line. --quick runs the first five, with small configurations, in about half a minute. The
    default takes some minutes, and --long much longer. Without a C compiler, exploring takes longer. The command stops
    at the first counterexample, and explains it: the steps that matter, each with the row that fired and what it
    changed, the consequence, and the meaning of the model's fields. --svg draws the same steps, with a lane per daemon
    and the changed rows in yellow. The HTML report contains that picture, too.

    With --quiet or --json, a bar on stderr shows the progress. If stderr is no terminal, it gets a line per check.

    Checks that have passed are cached, by a hash of the rows that they use, of hacore's files, and of the versions of
    the solvers. Such a line says `cached`. The cache is in $XDG_CACHE_HOME/hacore, or its results in
    $HACORE_RESULTS_DIR.

    --tables checks a variant of the tables: a Python module that defines them, or the edited output of `hacore protocol
    tables --json`. To change a guard there, edit its `text`. hacore's tables are used where FILE has none. A variant
    may add states, rows, facts and actions, and a module also their meanings, invariants and configurations:
    docs/protocol.md#check-your-own-idea is a tutorial. If a changed row changes no obligation and no model, the check
    says that the change is not checked.

    --upgrade checks a rolling update and its rollback instead: clusters in which some daemons run the tables in OLD, as
    printed by `hacore protocol tables --json` of the old version, and the others run the current tables, in every
    order. Each step of a counterexample shows the version that took it. Each version needs its own check, too.

    Exit codes: 0 all checks passed; 12 a safety property is violated; 13 a liveness property is violated, or an event
    that must be possible never happens; 4 not proved, but no run with a violation is known; 3 a check could not be run;
    2 usage error; 1 a file cannot be read, or an extra is missing.
    """
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # numpy and scipy would start threads that only spin
    with needs_extra("check"):
        from model_check.cache import ResultCache
        from model_check.checks.runner import TLC_GROUPS, CheckRun, Level
        from model_check.report import formats
        from model_check.report.github import annotate_unchecked_rows, as_github
        from model_check.report.outcome import worst_verdict
    results = ResultCache(not no_cache, filter(None, (path, before)))  # first, so that it notices each later change
    tables = _open_tables(path)
    old = _open_old_tables(before, tables()) if before else None
    begin = time.monotonic()
    done = []
    ending = ""
    with needs_extra("check"), _report_model_errors(), progress_bar() as advance, ExitStack() as stack:
        run = CheckRun(Level(level or "default"), tables, old, results, advance)
        jobs = _select_jobs(run.list_jobs(), groups)
        for result in stack.enter_context(closing(run.run(jobs))):
            done.append(result)
            if not is_json() and (result.verdict or not quiet):
                _print_check(result)
            else:
                log_progress(f"{len(done)} of {len(jobs)} checks done: {result.group} {result.name}")
            if ending := formats.describe_early_end(result):
                break
        unchecked = [] if worst_verdict(done) else run.list_unchecked_rows(jobs)
    about = {"this run": _describe_run(run.level, path, before)}
    if any(result.group in TLC_GROUPS for result in done):
        about |= _report_tlc()
    if is_json():
        set_answer(formats.as_json(done, about, unchecked))
    else:
        _print_conclusions([] if before else done, tables(), unchecked, quiet=quiet)
        print_fitted(f"{_format_counts(done)}, {time.monotonic() - begin:.0f} s{ending}")
    _write_picture(svg, done, tables, old)
    if junit:
        junit.write_text(formats.as_junit(done, unchecked))
    if html:
        _write_page(html, done, about, tables, old, unchecked_rows=unchecked)
    if github:
        print_lines(as_github(done, {source.path: source() for source in (tables, old) if source and source.path}))
        print_lines(annotate_unchecked_rows(unchecked, path) if path else [])
    raise SystemExit(int(worst_verdict(done)))


@contextmanager
def _report_model_errors() -> Iterator[None]:
    """Turn the error of a model that cannot be built from a variant's rows into a message."""
    from model_check.language.expr import LangError

    try:
        yield
    except LangError as error:
        advice = "if a row has two actions that change the same thing, keep one of them"
        raise ExitError(f"the model cannot follow these tables: {error}; {advice}", ErrorKind.CHECK_FAILED, 3) from None


def _describe_run(level: str, path: Path | None, before: Path | None) -> dict[str, str]:
    described = {"level": str(level), "tables": str(path or "hacore's own")}
    if before:
        described["old tables"] = str(before)
    return described


def _open_tables(path: Path | None) -> TableSource:
    """Return the tables to check. Warn if a file changes none, because an edit was probably lost then."""
    from model_check.checks.runner import TableSource

    tables = TableSource(path)
    if path and digest(tables().values()) == digest(TABLES.values()):
        click.echo(f"warning: the rows in {path} do not differ from hacore's", err=True)
    return tables


def _open_old_tables(path: Path, new: Mapping[str, Table]) -> TableSource:
    """Return the tables for --upgrade, unless they have a fact or action whose meaning the new version has lost."""
    from model_check.checks.runner import TableSource
    from model_check.variant import as_variant, list_new_names

    old = TableSource(path)
    if any(as_variant(version).meanings for version in (old(), new)):
        raise click.UsageError("--upgrade needs two versions with the same meanings, so neither can have its own")
    if unknown := sorted(set(list_new_names(old())) - set(list_new_names(new))):
        raise click.ClickException(f"{path}: this version of hacore has no fact or action {', '.join(unknown)}")
    return old


def _print_check(result: Check) -> None:
    """Print the line of a check, and its counterexample without the routine steps."""
    from model_check.report.formats import format_check, format_problem
    from model_check.report.narration import abridge

    shown = replace(result, violations=tuple(map(abridge, result.violations)))
    print_fitted(f"{format_check(result)}\n{format_problem(shown)}".strip())


def _print_conclusions(
    checks: list[Check], tables: Mapping[str, Table], unchecked_rows: list[str], *, quiet: bool
) -> None:
    """Print the rows that the checks do not cover, and what they have shown, unless none of it concerns the edit.

    Without ``quiet``, each check has had its line, so only a variant's own claims need the summary.
    """
    from model_check.checks.unchecked_rows import is_wholly_unchecked
    from model_check.report.formats import describe_unchecked_row, format_summary
    from model_check.variant import as_variant

    if (quiet or as_variant(tables).has_own_claims) and not is_wholly_unchecked(tables, unchecked_rows):
        click.echo(fit_lines(format_summary(checks, tables)), nl=False)
    for row in unchecked_rows:
        print_fitted(describe_unchecked_row(row))


def _format_counts(done: list[Check]) -> str:
    failed = sum(bool(result.verdict) for result in done)
    cached = sum(result.is_cached for result in done)
    counts = f"{len(done)} checks, {failed} failed"
    return f"{counts}, {cached} from the cache" if cached else counts


@needs_extra("check")
def _write_page(
    path: Path,
    checks: list[Check],
    about: Metadata,
    tables: TableSource,
    old: TableSource | None,
    *,
    unchecked_rows: list[str],
) -> None:
    from model_check.report.html_page import as_html

    path.write_text(as_html(checks, about, tables(), old() if old else None, unchecked_rows), encoding="utf8")


def _write_picture(path: Path | None, checks: list[Check], tables: TableSource, old: TableSource | None) -> None:
    """Draw the counterexample, if there is one. Without a path, print how to draw it."""
    from model_check.report.sequence_diagram import draw_counterexample

    violations = [violation for check in checks if check.verdict for violation in check.violations]
    if path and violations:
        path.write_text(draw_counterexample(violations[0], tables(), old() if old else None), encoding="utf8")
        print_fitted(f"The counterexample is drawn in {path}.")
    elif path:
        print_fitted(f"There is no counterexample, so {path} was not written.")
    elif violations:
        print_fitted("To draw the counterexample, add --svg counterexample.svg to the command.")


def _report_tlc() -> dict[str, dict[str, str]]:
    """Print which build of TLC the checks have used, and return the section about it for the reports."""
    from model_check.tla.tlc import TlcError, identify_tlc

    try:
        build = identify_tlc()
    except TlcError:  # each check that needs TLC has reported the problem
        return {}
    if not is_json():
        print_fitted(f"checked with TLC {build.version}")
    return {"TLC": build._asdict()}


def _select_jobs(jobs: list[Job], groups: tuple[str, ...]) -> list[Job]:
    """Return the jobs of the named checks, or all jobs if no check is named."""
    from model_check.checks.table_models import PREMISE_MODELS

    known = dict.fromkeys(job.group for job in jobs)
    for group in groups:
        if group not in known:  # otherwise a CI job would pass although it has checked nothing
            raise click.BadParameter(f"this run has no check '{group}', only {', '.join(known)}", param_hint="--only")
    premises = {("explore", model.name) for model in PREMISE_MODELS if "prove" in groups}
    return [job for job in jobs if not groups or job.group in groups or (job.group, job.name) in premises]


DIAGRAMS = Path("diagrams")
UP_TO_DATE = "all files are up to date"


class DiagramChange(Change, frozen=True, kw_only=True):
    """The answer of ``hacore protocol diagram``. --check is its dry run."""

    files: list[str]
    """Those that are written or removed."""


@protocol.command(short_help="Draw the tables.")
@from_signature
def diagram(
    *,
    check: bool = option("Write nothing; exit with 1 if a file is missing, stale or obsolete."),
    path: Path | None = tables_option("Draw the variant in FILE, into a directory named after it.", "--tables"),
) -> None:
    """Draw the tables that the daemons run.

    \b
    Examples:
      hacore protocol diagram           update diagrams/
      hacore protocol diagram --check   list stale files, and exit with 1 if there
                                        are any; needs no Graphviz
      hacore protocol diagram --tables mine.json
                                        draw a variant into diagrams-mine/

    Each table gets a folder with its overview (TABLE/TABLE.svg), the diagrams of its rows, and its page
    (TABLE/README.md), which has the theory, all rows, and the meaning of each named guard, fact and action. README.md
    lists all tables. It also shows the default timing of a failover (timing.svg), and four stories (stories/NAME.svg):
    the rows of a failover, an update, a move and a failed start, in their order. Only missing and stale files are
    written; generated files that no table needs are removed.

    --tables takes the same files as `hacore protocol check --tables`. It draws only the tables that differ from
    hacore's, and marks the changed rows in yellow.

    In an overview, the thick line is the table's part in a failover, or else its ordinary life cycle. In a diagram of
    rows, a box is a state, and lists its rows. They are tried in the order of their numbers, and the first whose guard
    holds fires. `&` is and, `|` is or, `~` is not. `!` precedes a row's actions, and `given` the conditions that the
    store checks in the same write. The colour of a row shows where it takes effect.
    """
    with needs_extra("diagrams"):
        from hacore_lab.diagrams.render import generate, stale_files
    tables, directory, command = list(TABLES.values()), DIAGRAMS, "hacore protocol diagram"
    if path:
        tables, directory, command = _load_variant(path), Path(f"{DIAGRAMS}-{path.stem}"), f"{command} --tables {path}"
    if check:
        stale = stale_files(tables, directory)
        files = [str(directory / line.partition(":")[0]) for line in stale]
        verdict = f"{directory} is out of date; run `{command}`" if stale else UP_TO_DATE
        print_answer(DiagramChange(changed=bool(files), files=files), [*stale, verdict])
        raise SystemExit(1 if stale else 0)
    files = [str(file) for file in generate(tables, directory)]
    print_answer(DiagramChange(changed=bool(files), files=files), files or [UP_TO_DATE])


def _load_variant(path: Path) -> list[Table]:
    """Return the tables in a file that differ from hacore's, and print the rows that differ."""
    from model_check.checks.table_loader import load_tables
    from model_check.report.changed_rows import find_changes

    tables = [table for name, table in load_tables(path).items() if export(table) != export(TABLES[name])]
    if not tables:
        raise click.ClickException(f"{path} does not differ from hacore's tables; edit a row in it")
    print_lines([f"{row}: {change}" for table in tables for row, change in find_changes(table).items()])
    return tables


class MutantVerdict(Struct, frozen=True):
    """Whether a mutant is killed."""

    mutant: str
    is_killed: bool
    reason: str
    steps: list[str]
    """The names of the steps in the run that kills it."""


class MutantReport(Struct, frozen=True):
    """The answer of ``hacore protocol mutants``."""

    mutants: list[MutantVerdict]


@protocol.command(short_help="Check that wrong protocols fail, and see why a safeguard is needed.")
@needs_extra("check")
@from_signature
def mutants(
    name: str | None,
    *,
    row: str | None = option("Instead, try each single edit of this row.", metavar="ROW"),
) -> None:
    """Check the catalogue of wrong protocols, or mutants. Each lacks a safeguard, and must violate a property.

    \b
    Examples:
      hacore protocol mutants                  all of them, in a few minutes
      hacore protocol mutants lease.not_all    one of them, with its run
      hacore protocol mutants power            those whose names begin like this
      hacore protocol mutants --row lrm.wait.take_lock

    The catalogue is in model_check/wrong_protocols/. The explorer searches for a shortest run that violates
    the property of each entry. Such a run kills the mutant, and shows why hacore has the safeguard. With a NAME, or the
    first parts of one, the command also prints the run.

    --row drops or negates each part of one row, and searches in many configurations, which takes some minutes. It shows
    each run that violates a safety property. A mutant that survives is not proved safe.

    Exit codes: 0 done; 1 a mutant of the catalogue has survived; 2 usage error.
    """
    if row and name:
        raise click.UsageError("give either NAME or --row")
    if row:
        _try_row(row)
    else:
        _check_catalogue(name)


def _describe_mutants(results: list[MutantResult]) -> MutantReport:
    verdicts = []
    for result in results:
        steps = [step.name for step in result.steps]
        verdicts.append(MutantVerdict(result.mutant, result.is_killed, result.reason, steps))
    return MutantReport(verdicts)


def _try_row(row: str) -> None:
    from model_check.mutants.configs import CONFIGS
    from model_check.mutants.operators import builtin_mutants
    from model_check.mutants.runner import try_mutants

    chosen = [mutant for mutant in builtin_mutants().values() if mutant.row == row]
    if not chosen:
        raise click.BadParameter(f"no mutant changes a row '{row}'; see `hacore protocol tables`", param_hint="--row")
    results = []
    with progress_bar() as advance:
        for result in try_mutants(chosen, CONFIGS, advance):
            results.append(result)
            print_fitted(str(result))
            for step in result.steps:
                changes = ", ".join(f"{name}: {old} -> {new}" for name, (old, new) in step.changes.items())
                print_fitted(f"  {step.number:3} {step.name}  {changes}")
    set_answer(_describe_mutants(results))


def _check_catalogue(name: str | None) -> None:
    from model_check.report.formats import format_violation
    from model_check.report.narration import abridge

    chosen = _select_wrong_protocols(name)
    verdicts = []
    with progress_bar(len(chosen)) as advance:
        for wrong in chosen:
            advance(wrong.name)
            violation = wrong.find_violation()
            steps = []
            reason = f"survived: no run was found that violates {wrong.violates}"
            if violation:
                steps = [step.name for step in (*violation.steps, *violation.cycle)]
                reason = f"killed: {wrong.violates} is broken in {len(steps)} steps"
            verdicts.append(MutantVerdict(wrong.name, violation is not None, reason, steps))
            print_fitted(wrong.name, f"  {wrong.sentence}", f"  {reason}")
            if name and violation:
                print_fitted(*format_violation(abridge(violation)), "")
    set_answer(MutantReport(verdicts))
    if survivors := [verdict.mutant for verdict in verdicts if not verdict.is_killed]:
        raise ExitError(
            f"{len(survivors)} of {len(verdicts)} mutants have survived: {'; '.join(survivors)}. Restore the fault "
            "that the model has lost, or update model_check/wrong_protocols/catalogue.py",
            ErrorKind.CHECK_FAILED,
            1,
        )
    print_fitted(f"{len(verdicts)} of {len(verdicts)} mutants were killed")


def _select_wrong_protocols(name: str | None) -> list[WrongProtocol]:
    """Return the entries of the catalogue that have this name or begin with these parts; all without a name."""
    from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS

    chosen = [it for it in WRONG_PROTOCOLS if not name or re.match(rf"{re.escape(name)}($|[.:])", it.name)]
    if not chosen:
        known = ", ".join(sorted({wrong.name.partition(".")[0] for wrong in WRONG_PROTOCOLS}))
        raise click.BadParameter(f"no mutant is called '{name}'; the names begin with {known}", param_hint="NAME")
    return chosen


@protocol.command(short_help="Prove the protocol safe.")
@needs_extra("check")
@from_signature
def prove(
    rows: tuple[str, ...] = argument(metavar="[ROW]..."),
    *,
    timeout_s: float = option("Seconds per obligation.", type=click.FloatRange(1), default=60.0),
    smtlib: Path | None = option("Export the obligations to DIR.", type=OUTPUT_DIRECTORY, metavar="DIR"),
    quiet: bool = option("Show only what is not proved, and the summary.", "--quiet", "-q"),
    no_cache: bool = NO_CACHE,
) -> None:
    """Prove that the protocol is safe, for any number of nodes, services and masters and for dense time.

    \b
    Examples:
      hacore protocol prove              the whole proof: up to a few minutes
      hacore protocol prove lrm.wait crm.master.take_agent_lock
      hacore protocol prove lease lock owner hold      the rows of the interlock

    Three models are generated from the tables: of the cluster, of the interlock alone, and of holds. Each action must
    preserve each invariant of its model. Each such pair is an obligation, which a solver (Z3) checks separately,
    assuming all invariants before the step. With ROWs, only actions whose names begin with one of them are checked. A
    refuted obligation is shown with a state and a step that violates it. Proofs are cached, so after a change of a row
    only the obligations that have changed are proved again.

    --smtlib also writes each obligation as a file that any SMT solver can check: it holds if the answer is `unsat`.

    Exit codes: 0 proved; 4 not proved; 3 undecided; 2 usage error.
    """
    if smtlib and any(smtlib.glob("*")):
        raise click.BadParameter(f"{smtlib} is not empty; name a new directory", param_hint="--smtlib")

    from model_check.background import collect_garbage_rarely
    from model_check.checks.interlock import make_hold_prover, make_interlock_prover
    from model_check.checks.safeguards import check_safeguards
    from model_check.proof.summary import ProofSummary, describe_obligation
    from model_check.proof.theorem import make_prover

    collect_garbage_rarely()
    started_s = perf_counter()
    factories = [partial(make, rows, timeout_s) for make in (make_prover, make_interlock_prover, make_hold_prover)]
    provers = {make: prover for make in factories if (prover := make()).model.actions}
    found = []
    if not provers:
        raise click.ClickException(f"no action's name begins with {' or '.join(rows)}; see `hacore protocol tables`")
    due = sum(len(steps) for prover in provers.values() for steps in prover.list_obligations().values())
    proofs = (_run_proof(make, prover, smtlib, use_cache=not no_cache) for make, prover in provers.items())
    with progress_bar(due) as advance:
        for obligation in chain.from_iterable(proofs):
            found.append(obligation)
            if not is_json() and (obligation.verdict != "proved" or not (quiet or obligation.is_cached)):
                print_fitted(f"{len(found) / due:4.0%}  {describe_obligation(obligation)}")
            advance(f"{len(found)} of {due}")
    summary = ProofSummary(rows, found, perf_counter() - started_s, check_safeguards(TABLES).problem)
    print_answer(summary.as_json(), [fit_lines(str(summary))])
    raise SystemExit(int(summary.verdict))


def _run_proof(
    make: Callable[[], Prover], prover: Prover, smtlib: Path | None, *, use_cache: bool
) -> Iterator[Obligation]:
    """Yield the obligations of a prover, and export them. ``make`` returns the same prover in another process."""
    from model_check.cache import ResultCache
    from model_check.proof.induction import prove_all
    from model_check.proof.known_proofs import KnownProofs
    from model_check.proof.smtlib import SmtLibWriter

    proved = KnownProofs(prover, ResultCache(use_cache))
    checked = proved.prove_missing() if proved.are_few_missing else prove_all(make, only=proved.missing)
    writer = SmtLibWriter(prover, smtlib) if smtlib else None
    for obligation in proved.complete(checked):
        if writer:
            writer.write(obligation)
        yield obligation


@protocol.command(short_help="Show the tables, or export them as JSON or TLA+.")
@from_signature
def tables(
    name: str | None,
    *,
    path: Path | None = tables_option("Take the tables in FILE instead of hacore's.", "--tables"),
    tla: Path | None = option("Export them as TLA+ into DIR instead.", type=OUTPUT_DIRECTORY, metavar="DIR"),
) -> None:
    """Show the protocol that the daemons run: all tables, or only the table NAME. Or export it as TLA+.

    \b
    Examples:
      hacore protocol tables service   what the master does with a service
      hacore protocol tables --json    all tables, for `protocol check --tables`
      hacore protocol tables --tla tla
      cd tla && java -cp tla2tools.jar tlc2.TLC Core

    The first row of a state whose guard holds fires. A row shows its id, the next state (`-`: unchanged), the guard
    (`&` and, `|` or, `~` not), its actions after `do`, and after `given` what the store checks in the same transaction.
    `;` ends the daemon's round.

    --tla writes the specifications, and the model that is generated from the tables, into a new or empty directory.
    Each X.tla that can be checked has its X.cfg next to it, so TLC needs no options. In those whose names begin with
    MustFail, TLC must find a violation. DIR also gets a copy of tla2tools.jar, and a README.md that lists them all.
    """
    if name is not None and name not in TABLES:
        raise click.BadParameter(f"there is no table '{name}'; existing tables: {', '.join(TABLES)}", param_hint="NAME")
    if name and tla:
        raise click.UsageError("--tla exports all tables; leave out NAME")
    chosen: Mapping[str, Table] = TABLES
    if path:
        from model_check.checks.table_loader import load_tables

        chosen = load_tables(path)
    if tla:
        _export_tla(tla, chosen, path.name if path else "hacore's own tables")
    elif is_json():
        set_answer(export(chosen[name]) if name else {each: export(table) for each, table in chosen.items()})
    else:
        shown = [chosen[name]] if name else chosen.values()
        for table in shown:
            print_fitted(*format_table(table))


class ExportChange(Change, frozen=True, kw_only=True):
    """The answer of ``hacore protocol tables --tla``."""

    files: list[str]


@needs_extra("check")
def _export_tla(directory: Path, exported: Mapping[str, Table], origin: str) -> None:
    from model_check.checks.tla_export import write_export
    from model_check.tla.tlc import TlcError

    if any(directory.glob("*")):
        raise click.BadParameter(f"{directory} is not empty; name a new directory", param_hint="--tla")
    try:
        files = write_export(directory, exported, origin)
    except TlcError as problem:
        raise click.ClickException(str(problem)) from None
    lines = [f"wrote {len(files)} files; start with {directory / 'README.md'}"]
    print_answer(ExportChange(changed=True, files=[str(file) for file in files]), lines)


def format_table(table: Table) -> Iterator[str]:
    """Format a table: its theory, the rows of each state, and the facts and actions that they use."""
    title = f"The {table.name} table"
    yield from (title, "=" * len(title), "", _fill_theory(table.theory.strip()), "")
    for state in table.states:
        within = f" (a phase of {state.parent})" if state.parent else ""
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


def _fill_theory(text: str) -> str:
    """Rewrap the paragraphs and list items of a table's description, if the terminal is narrower than their lines."""
    if fit_lines(text) == text:
        return text
    items = re.sub(r"(?<=.)\n(?!\n| *(\d+\.|-) )", " ", text).split("\n")
    return "\n".join(wrap(item, "", "   " if re.match(r" *(\d+\.|-) ", item) else "") for item in items)


def _format_row(row: Row) -> tuple[str, ...]:
    does = f"  do {', '.join(map(str, row.do))}" if row.do else ""
    given = f"  given {', '.join(map(str, row.given))}" if row.given else ""
    why = f"  -- {row.why}" if row.why else ""
    end = ";" if row.ends_round else ""
    target = "-" if row.target == row.state else row.target
    return ("", row.id, target, f"{row.guard}{does}{given}{end}{why}")
