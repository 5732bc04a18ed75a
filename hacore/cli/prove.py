"""``hacore protocol prove``: prove that the protocol is safe, and show why weakened protocols are not."""

from __future__ import annotations

import gc
from functools import partial
from time import perf_counter

import click

from hacore.cli.extras import needs_extra
from hacore.cli.options import json_option, no_cache_option
from hacore.cli.output import print_above_bar, print_answer, print_json, progress_bar

HELP = """Prove that the protocol is safe, for any number of nodes, services and masters and for dense time.

The model is generated from the tables. Each of its actions must preserve each invariant. Each such pair is an
obligation, which a solver (Z3) checks separately, assuming all invariants before the step. With ROWs, only actions
whose names begin with one of them are checked. A refuted obligation is shown with a state and a step that violates it.
Proofs are cached, so after a change of a row only the obligations that have changed are proved again.

--why shows what each part of the protocol is for. For each weakened protocol, it computes for exactly which durations
two nodes would run one service. With a NAME, or the first part of one, it also shows an example run. NAME may also be a
difference from Proxmox VE HA, as named in docs/differences-from-proxmox.md.

\b
Examples:
  hacore protocol prove                        the whole proof: up to a few minutes
  hacore protocol prove lrm.wait crm.master.take_agent_lock
  hacore protocol prove --why                  all weakened protocols, and when they are unsafe
  hacore protocol prove --why power            one of them, with an example run
  hacore protocol prove --why "active before locked"     what would follow if hacore did this like Proxmox VE HA

\b
Exit codes: 0 proved; 12 refuted; 3 undecided, or a weakened protocol has an unexpected result; 2 usage error.
"""

MAX_OBLIGATIONS_IN_ONE_PROCESS = 600
"""For fewer, starting processes takes longer than it saves."""


@click.command(help=HELP, short_help="Prove the protocol safe, and show why weaker ones are not.")
@click.argument("rows", nargs=-1, metavar="[ROW]...")
@click.option("--why", is_flag=False, flag_value="", metavar="[NAME]", help="Analyse weakened protocols instead.")
@click.option("--workers", type=click.IntRange(1), default=2, show_default=True, help="Number of processes.")
@click.option(
    "--timeout", "timeout_s", type=click.FloatRange(1), default=60.0, show_default=True, help="Seconds per obligation."
)
@click.option("--quiet", "-q", is_flag=True, help="Show only what is not proved, and the summary.")
@no_cache_option
@json_option
@needs_extra("check")
def prove(
    rows: tuple[str, ...],
    *,
    why: str | None,
    workers: int,
    timeout_s: float,
    quiet: bool,
    no_cache: bool,
    as_json: bool,
) -> None:
    if why is not None:
        raise SystemExit(_explain(why, as_json))
    raise SystemExit(_prove(rows, workers, timeout_s, quiet=quiet, no_cache=no_cache, as_json=as_json))


def _prove(rows: tuple[str, ...], workers: int, timeout_s: float, *, quiet: bool, no_cache: bool, as_json: bool) -> int:
    from model_check.cache import ResultCache
    from model_check.proof.induction import prove_all
    from model_check.proof.known_proofs import KnownProofs
    from model_check.proof.summary import ProofSummary
    from model_check.proof.theorem import make_prover

    gc.set_threshold(50_000)  # formulas are never garbage, so collections find little
    started_s, make = perf_counter(), partial(make_prover, rows, timeout_s)
    prover, found = make(), []
    if len(prover.steps) == 1:
        raise click.ClickException(f"no action's name begins with {' or '.join(rows)}: see hacore tables")
    due = sum(map(len, prover.list_obligations().values()))
    proved = KnownProofs(prover, ResultCache(not no_cache))
    here = (prover.check(number, name) for name, steps in proved.missing.items() for number in steps)
    is_small = workers == 1 or sum(map(len, proved.missing.values())) <= MAX_OBLIGATIONS_IN_ONE_PROCESS
    with progress_bar(due) as advance:
        for obligation in proved.complete(here if is_small else prove_all(make, workers, only=proved.missing)):
            found.append(obligation)
            if not as_json and (obligation.verdict != "proved" or not (quiet or obligation.is_cached)):
                print_above_bar(f"{len(found) / due:4.0%}  {obligation}")
            advance(f"{len(found)} of {due}")
    summary = ProofSummary(rows, found, perf_counter() - started_s)
    print_answer(summary.as_json(), [str(summary)], as_json)
    return int(summary.verdict)


def _explain(name: str, as_json: bool) -> int:
    from hacore.lab.pve.tables import SUBSTITUTIONS_BY_NAME
    from model_check.models.weakened_protocols import IMPOSSIBLE_RUNS, WEAKENED_PROTOCOLS
    from model_check.proof.timing_conditions import as_json as explanation_to_json
    from model_check.proof.timing_conditions import explain, render
    from model_check.report.outcome import Verdict

    protocols = (*WEAKENED_PROTOCOLS, *IMPOSSIBLE_RUNS)
    chosen = [
        protocol for protocol in protocols if not name or protocol.name == name or protocol.name.startswith(f"{name}.")
    ]
    if not chosen and name in SUBSTITUTIONS_BY_NAME:
        return _explain_deviation(name, as_json)
    if not chosen:
        names = ", ".join(protocol.name for protocol in protocols)
        raise click.BadParameter(f"no weakened protocol is called '{name}', only {names}", param_hint="--why")
    found = []
    for protocol in chosen:
        found.append(explain(protocol, with_example=bool(name) or as_json))
        if not as_json:
            click.echo(f"{render(found[-1])}\n")
    if as_json:
        print_json([explanation_to_json(explanation) for explanation in found])
    elif not name:
        click.echo(
            "Add a name to --why for an example run. hacore's own protocol has no such run: hacore protocol prove."
        )
    return int(Verdict.PASSED if all(explanation.is_expected for explanation in found) else Verdict.BROKEN)


def _explain_deviation(name: str, as_json: bool) -> int:
    """Show what would follow if hacore did one thing like Proxmox VE HA."""
    from model_check.checks.pve_deviations import check_deviation
    from model_check.report.formats import as_json as checks_to_json
    from model_check.report.formats import format_check, format_problem, format_violations

    found = check_deviation(name)
    if as_json:
        print_json(checks_to_json([found]))
    else:
        click.echo(f"{format_check(found)}\n  {found.sentence}")
        click.echo(format_problem(found) or "\n".join(format_violations(found)))
    return int(found.verdict)
