"""``hacore sim faults``: random fault injection, reproducible from a seed."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import click

from hacore.cli.options import json_option, tables_option, trace_option
from hacore.cli.output import print_above_bar, print_json, progress_bar

EXIT_UNSAFE, EXIT_NOT_CONVERGED, EXIT_CRASHED = 12, 13, 14
"""Exit codes: a safety property was violated; the cluster did not converge; the simulator or a daemon crashed."""
EXIT_CODES = {"crash": EXIT_CRASHED, "safety": EXIT_UNSAFE, "liveness": EXIT_NOT_CONVERGED}
"""The most severe first."""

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
  hacore sim faults --seeds 50 --kind hung --kind power        only these kinds; see docs/simulation.md
  hacore sim faults --seeds 100 --around lrm.lost.quit --tables mine.json        test a changed row
  hacore sim faults --seeds 20 --profile pve      the protocol of Proxmox VE HA

\b
Exit codes: 0 no failure; 12 a safety property was violated; 13 a cluster did not converge; 14 the simulator or a
  daemon crashed; 2 usage error.
"""


@click.command(help=FAULTS_HELP, short_help="Simulate clusters with random faults.")
@click.option("--seeds", type=click.IntRange(1), default=1, show_default=True, help="Number of seeds.")
@click.option("--seed", type=click.IntRange(0), default=0, show_default=True, help="The first seed.")
@click.option("--nodes", type=click.IntRange(1, 99), default=3, show_default=True)
@click.option("--services", type=click.IntRange(0), default=4, show_default=True)
@click.option(
    "--minutes", type=click.FloatRange(0), default=1.0, show_default=True, help="Simulated minutes per cluster."
)
@click.option("--profile", type=click.Choice(["hacore", "pve"]), default="hacore", show_default=True)
@click.option("--kind", "kinds", multiple=True, metavar="KIND", help="Inject only this kind of fault; may be repeated.")
@click.option("--around", metavar="ROW", help="Target the faults at this row.")
@tables_option("--tables", help="Run the tables in this file.")
@click.option("--shrink", is_flag=True, help="Reduce the first failing seed to a minimal set of faults.")
@trace_option
@json_option
def faults(
    *,
    seeds: int,
    seed: int,
    around: str | None,
    tables: Path | None,
    shrink: bool,
    trace: Path | None,
    as_json: bool,
    **options: Any,
) -> None:
    from hacore.lab.sim.faults.campaign import Campaign
    from model_check.checks.table_loader import load_tables

    if tables and options["profile"] != "hacore":
        raise click.UsageError("--tables and --profile exclude each other")
    if around and options["kinds"]:
        raise click.UsageError("--around and --kind exclude each other")
    report = {"first_seed": seed, "seeds": seeds, "around": around, **options, "tables": str(tables or "")}
    profile, numbers = options.pop("profile"), range(seed, seed + seeds)
    own_tables = partial(load_tables, tables) if tables else None
    campaign = Campaign(**options, load_profile=partial(_load_profile, profile), load_tables=own_tables, trace=trace)
    if campaign.kinds:
        campaign.check_kinds()
    if around:
        campaign.aim_at(around)
    if not as_json:
        click.echo("\n".join(campaign.describe(numbers, str(tables or profile))))
    results = []
    with progress_bar(seeds) as advance:
        for result in campaign.run(numbers):
            results.append(result)
            if result.kind and not as_json:
                print_above_bar(f"{campaign.unit} {result.seed}: {result.kind}: {result.text}")
            advance(f"{len(results)} of {seeds}")
    failed = sorted((result for result in results if result.kind), key=lambda result: result.seed)
    hours = sum(result.simulated_s for result in results) / 3600
    idle_hours = sum(result.idle_s for result in results) / 3600
    cpu_hours = sum(result.cpu_s for result in results) / 3600
    minimal = {"minimal_faults": campaign.shrink(failed[0].seed)} if shrink and failed else {}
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
        click.echo(
            f"{len(failed)} of {seeds} {campaign.unit}s failed; {hours:.2f} cluster-hours simulated, {idle}; {rate}"
        )
    sys.exit(next((code for kind, code in EXIT_CODES.items() if any(result.kind == kind for result in failed)), 0))


def _load_profile(name: str) -> Mapping[str, Any]:
    from hacore.lab.pve.daemons import SIMULATOR_OPTIONS

    return SIMULATOR_OPTIONS if name == "pve" else {}
