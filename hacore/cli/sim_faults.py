"""``hacore sim faults``: random fault injection, reproducible from a seed."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import asdict, dataclass
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from sys import stderr
from typing import TYPE_CHECKING, Any

import click

from hacore.cli.options import trace_option
from hacore.cli.output import print_json

if TYPE_CHECKING:
    from hacore.protocol.table import Table
    from hacore.sim.faults.fault_injection import FaultRun
    from hacore.sim.faults.targeted_faults import TargetPoint

EXIT_UNSAFE, EXIT_NOT_CONVERGED, EXIT_CRASHED = 12, 13, 14
"""Exit codes: a safety property was violated; the cluster did not converge; the simulator or a daemon crashed."""
EXIT_CODES = {"crash": EXIT_CRASHED, "safety": EXIT_UNSAFE, "liveness": EXIT_NOT_CONVERGED}
"""The most severe first."""
MAX_PROCESSES = 2

FAULTS_HELP = """Simulate one cluster per seed with random faults, running the same daemons and tables as real nodes.

Processes are paused or killed before any request. Nodes are disconnected, lose power, reboot and are updated. Store
calls are slow, lost or delayed. Services fail, crash and hang. Operators issue commands. In every second seed, nodes
have fence devices, which may fail, hang or answer late. The seed determines all faults, and which kinds occur. Every
safety property is checked after every event, and once the faults stop the cluster must converge.

Longer runs alternate between one minute of faults and up to two hours without. Idle time, in which only heartbeats and
renewals change, is skipped; the last line reports how much.

--around ROW targets the faults at one row of the tables. It first finds seeds in which a daemon takes the row, or all
but one part of its guard hold. Each run then repeats one of these seeds with additional faults around that step;
--minutes has no effect. --tables FILE runs modified tables, and reports for each failure whether hacore's own tables
fail, too.

A failing seed is reported immediately. Run it alone to see its log, or with --shrink to find a minimal set of faults
that reproduces the failure.

\b
Examples:
  hacore sim faults --seeds 200
  hacore sim faults --seed 1234                 repeat this seed, and print its log if it fails
  hacore sim faults --seed 1234 --shrink        find a minimal set of its faults
  hacore sim faults --seeds 50 --nodes 5 --services 12 --minutes 1440
  hacore sim faults --seeds 100 --around lrm.lost.quit --tables mine.json        test a changed row
  hacore sim faults --seeds 20 --profile pve      the protocol of Proxmox VE HA

\b
Exit codes: 0 no failure; 12 a safety property was violated; 13 a cluster did not converge; 14 the simulator or a
  daemon crashed; 2 usage error.
"""


@dataclass(frozen=True)
class SeedResult:
    """The result of one seed; ``kind`` is "" if nothing failed."""

    seed: int
    kind: str
    text: str
    log: str
    """The last log lines before the failure."""
    simulated_s: float
    idle_s: float
    """Idle time that was skipped."""
    cpu_s: float


@click.command(help=FAULTS_HELP, short_help="Simulate clusters with random faults.")
@click.option("--seeds", type=click.IntRange(1), default=1, show_default=True, help="Number of seeds.")
@click.option("--seed", type=click.IntRange(0), default=0, show_default=True, help="The first seed.")
@click.option("--nodes", type=click.IntRange(1, 99), default=3, show_default=True)
@click.option("--services", type=click.IntRange(0), default=4, show_default=True)
@click.option(
    "--minutes", type=click.FloatRange(0), default=1.0, show_default=True, help="Simulated minutes per cluster."
)
@click.option("--profile", type=click.Choice(["hacore", "pve"]), default="hacore", show_default=True)
@click.option("--around", metavar="ROW", help="Target the faults at this row.")
@click.option(
    "--tables", type=click.Path(exists=True, dir_okay=False, path_type=Path), help="Run the tables in this file."
)
@click.option("--shrink", is_flag=True, help="Reduce the first failing seed to a minimal set of faults.")
@trace_option
@click.option("--json", "as_json", is_flag=True, help="Print only the results, as JSON.")
@click.pass_context
def faults(
    ctx: click.Context,
    /,
    *,
    seeds: int,
    seed: int,
    around: str | None,
    shrink: bool,
    trace: Path | None,
    as_json: bool,
    **options: Any,
) -> None:
    if options["tables"] and options["profile"] != "hacore":
        raise click.UsageError("--tables and --profile exclude each other")
    _load_tables(options["tables"])
    unit = "run" if around else "seed"
    report = {"first_seed": seed, "seeds": seeds, "around": around, **options, "tables": str(options["tables"] or "")}
    options["targets"] = _find_targets(around, **options) if around else []
    if not as_json:
        click.echo(
            "\n".join(_describe_targets(around, **options) if around else _describe_rates(seed, seeds, **options))
        )
    results = []
    for number, result in enumerate(_run_seeds(range(seed, seed + seeds), trace=trace, **options), 1):
        results.append(result)
        if result.kind and not as_json:
            click.echo(f"{unit} {result.seed}: {result.kind}: {result.text}")
        if not as_json and stderr.isatty():
            click.echo(f"{number} of {seeds}\r", nl=False, err=True)
    failed = sorted((result for result in results if result.kind), key=lambda result: result.seed)
    hours = sum(result.simulated_s for result in results) / 3600
    idle_hours = sum(result.idle_s for result in results) / 3600
    cpu_hours = sum(result.cpu_s for result in results) / 3600
    minimal = _shrink_failure(failed[0].seed, **options) if shrink and failed else {}
    if as_json:
        report |= {"simulated_hours": hours, "idle_hours": idle_hours, "cpu_hours": cpu_hours}
        print_json({**report, "failed": [asdict(result) for result in failed], **minimal})
    else:
        if minimal:
            click.echo("\n".join(minimal["minimal_faults"]))
        elif seeds == 1 and failed:
            click.echo(failed[0].log)
        rate = f"{hours / cpu_hours:.0f} cluster-hours per CPU hour" if cpu_hours else ""
        idle = f"{idle_hours:.2f} of them idle and skipped"
        click.echo(f"{len(failed)} of {seeds} {unit}s failed; {hours:.2f} cluster-hours simulated, {idle}; {rate}")
    ctx.exit(next((code for kind, code in EXIT_CODES.items() if any(result.kind == kind for result in failed)), 0))


def _load_tables(path: Path | None) -> dict[str, dict[str, Table]]:
    """Load the tables of a file as an argument for a simulation."""
    if path is None:
        return {}
    from model_check.checks.table_loader import load_tables

    try:
        return {"tables": load_tables(path)}
    except Exception as problem:
        raise click.ClickException(str(problem) or repr(problem)) from None


def _find_targets(row: str, *, nodes: int, services: int, profile: str, **_: Any) -> list[list[TargetPoint]]:
    from hacore.sim.faults.fault_injection import PROFILES, assign_round_robin
    from hacore.sim.faults.targeted_faults import MAX_SEEDS_SCANNED, find_targets

    try:
        found = find_targets(row, assign_round_robin(services, nodes), nodes=nodes, **PROFILES[profile])
    except LookupError as unknown:
        raise click.BadParameter(str(unknown.args[0]), param_hint="--around") from None
    if not found:
        raise click.ClickException(f"{row} is not reached in any of the first {MAX_SEEDS_SCANNED} seeds")
    return found


def _describe_targets(
    row: str,
    *,
    nodes: int,
    services: int,
    profile: str,
    tables: Path | None,
    targets: list[list[TargetPoint]],
    **_: Any,
) -> list[str]:
    seeds = ", ".join(map(str, sorted({it[0].seed for it in targets})))
    return [
        f"around {row}: {nodes} nodes, {services} services, with the tables of {tables or profile}",
        f"  reached in the seeds {seeds}; each is repeated with different faults around it",
    ]


def _describe_rates(
    seed: int, seeds: int, *, nodes: int, services: int, minutes: float, profile: str, tables: Path | None, **_: Any
) -> list[str]:
    from hacore.sim.faults import fault_injection as rates

    size = f"{nodes} nodes, {services} services, {minutes:g} min each, with the tables of {tables or profile}"
    return [
        f"seeds {seed} to {seed + seeds - 1}: {size}",
        f"  faults for {rates.FAULT_PHASE_S:g} s, then up to {rates.MAX_IDLE_S:g} s without; each time with one of",
        f"  a pause before a request: {', '.join(f'{rate:g}' for rate in rates.PAUSE_RATES)}",
        f"  a kill before a request:  {', '.join(f'{rate:g}' for rate in rates.KILL_RATES)}",
        f"  a slow call:              {', '.join(f'{rate:g}' for rate in rates.SLOW_CALL_RATES)}",
        f"  another fault every:      {', '.join(f'{gap_s:g}' for gap_s in rates.MEAN_FAULT_INTERVALS_S)} s",
        f"  each kind of fault occurs with probability {rates.FAULT_KIND_PROBABILITY:g}",
    ]


def _run_seeds(seeds: range, **options: Any) -> Iterator[SeedResult]:
    """Yield the results in the order in which the runs finish."""
    run_one: Callable[[int], SeedResult] = partial(run_seed, **options)
    if len(seeds) == 1:
        yield run_one(seeds[0])
        return
    with ProcessPoolExecutor(MAX_PROCESSES, get_context("spawn")) as pool:
        tasks = [pool.submit(run_one, seed) for seed in seeds]
        for task in as_completed(tasks):
            yield task.result()


def _make_run(
    seed: int,
    *,
    nodes: int,
    services: int,
    minutes: float,
    profile: str,
    tables: Path | None,
    targets: list[list[TargetPoint]],
    keep: Sequence[str] | None = None,
) -> FaultRun:
    from hacore.sim.faults.fault_injection import PROFILES, FaultRun, assign_round_robin
    from hacore.sim.faults.targeted_faults import make_targeted_run

    placement = assign_round_robin(services, nodes)
    options = {"nodes": nodes, "keep": keep, **PROFILES[profile], **_load_tables(tables)}
    if targets:
        return make_targeted_run(targets, seed, placement, **options)
    return FaultRun(seed, placement, minutes * 60, **options)


def _shrink_failure(seed: int, **options: Any) -> dict[str, list[str]]:
    """Reduce a failing seed to a minimal set of faults, and describe them."""
    from hacore.sim.faults.shrink import describe_faults, find_failure, shrink

    found = find_failure(_make_run(seed, **options))
    if found is None:
        return {}
    minimal, runs = shrink(lambda keep: _make_run(seed, **options, keep=keep), found)
    which = f"{'run' if options['targets'] else 'seed'} {seed}"
    head = f"{which}: {minimal.name} by {len(minimal.faults)} of {len(found.faults)} faults, found in {runs} runs:"
    return {"minimal_faults": [head, *describe_faults(minimal), minimal.text]}


def run_seed(seed: int, *, trace: Path | None = None, **options: Any) -> SeedResult:
    """Run one seed. Its traces go to a directory of its own below ``trace``."""
    from hacore.sim.faults.shrink import find_failure
    from hacore.sim.trace_writer import write_traces

    gc.set_threshold(
        100_000, 20, 20
    )  # a simulation creates much garbage but few cycles; this saves a fifth of the time
    begin_s = time.process_time()
    run = _make_run(seed, **options)
    with write_traces(run.sim, trace and trace / f"seed-{seed}"):
        found = find_failure(run)
    kind, text, log = (found.kind, found.text, found.log) if found else ("", "", "")
    if found and options["tables"]:
        own = find_failure(_make_run(seed, **{**options, "tables": None}))
        text += (
            f"; hacore's own tables violate {own.name} in the same run"
            if own
            else "; hacore's own tables pass the same run"
        )
    return SeedResult(seed, kind, text, log, run.sim.now, run.sim.skipped_s, time.process_time() - begin_s)
