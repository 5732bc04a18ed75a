"""``hacore sim`` and ``hacore protocol trace``: simulate scenarios and random faults, and check recorded traces."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec import Struct

from hacore.admin.cli.json_output import ErrorKind, ExitError
from hacore.admin.cli.options import PATH
from hacore.admin.cli.output import print_answer, progress_bar
from hacore.admin.cli.parameters import argument, from_signature, option
from hacore_lab.cli.lab_options import TRACE, tables_option
from hacore_lab.cli.lab_output import fit_lines, log_progress_at_intervals, print_fitted

if TYPE_CHECKING:
    from hacore_lab.sim.faults.campaign import Campaign, SeedResult

CAMPAIGN_PROCESSES = 2
EXIT_UNSAFE, EXIT_NOT_CONVERGED, EXIT_CRASHED = 12, 13, 14
"""Exit codes: a safety property was violated; the cluster did not converge; the simulator or a daemon crashed."""
EXIT_CODES = {
    "crash": EXIT_CRASHED,
    "safety": EXIT_UNSAFE,
    "liveness": EXIT_NOT_CONVERGED,
    "operation": EXIT_NOT_CONVERGED,
}
"""The exit code for each kind of failure, the most severe first."""


class SeedFailure(Struct, frozen=True):
    """How the cluster of one seed has failed."""

    seed: int
    kind: str
    """A key of EXIT_CODES."""
    name: str
    """The violated property, or the type of the exception."""
    text: str


class CampaignReport(Struct, frozen=True):
    """The answer of ``hacore sim faults``."""

    seeds: int
    failures: list[SeedFailure]
    simulated_s: float
    idle_s: float
    details: list[str]
    """The lines about the minimal set of faults, or else the log of a single seed that has failed."""


class ScenarioReport(Struct, frozen=True):
    """The answer of ``hacore sim run``."""

    events: list[dict[str, Any]]
    simulated_s: float
    failure: SeedFailure | None


class TraceReport(Struct, frozen=True):
    """The answer of ``hacore protocol trace``. The numbers are those of ``TraceCheckResult``."""

    problems: list[str]
    nodes: int
    process_runs: int
    lines: int
    rows: int
    partial: int
    accepted_by_tlc: dict[str, bool]
    """By service; empty without --tla."""


@click.group()
def sim() -> None:
    """Simulate clusters, in simulated time, with the same daemons and tables as on real nodes."""


@sim.command(short_help="Simulate clusters with random faults.")
@from_signature
def faults(
    *,
    seeds: int = option("Number of seeds.", type=click.IntRange(1), default=1),
    seed: int = option("The first seed.", type=click.IntRange(0), default=0),
    nodes: int = option(None, type=click.IntRange(1, 99), default=3),
    services: int = option(None, type=click.IntRange(0), default=4),
    minutes: float = option("Simulated minutes per cluster.", type=click.FloatRange(0), default=1.0),
    pair: bool = option("Simulate two machines without a witness, which take over the store."),
    kinds: tuple[str, ...] = option("Inject only this kind of fault; may be repeated.", "--kind", metavar="KIND"),
    tables: Path | None = tables_option("Run the tables in this file."),
    shrink: bool = option("Reduce the first failing seed to a minimal set of faults."),
    trace: Path | None = TRACE,
) -> None:
    """Simulate one cluster per seed with random faults, running the same daemons and tables as real nodes.

    \b
    Examples:
      hacore sim faults --seeds 200
      hacore sim faults --seed 1234           repeat one, with its log if it fails
      hacore sim faults --seed 1234 --shrink  find a minimal set of its faults
      hacore sim faults --seeds 50 --nodes 5 --services 12 --minutes 1440
      hacore sim faults --kind hung --kind power   only these kinds of faults
      hacore sim faults --kind all            also lasting faults, rules, checks
      hacore sim faults --tables mine.json    test a changed row

    Processes are paused or killed before any request. Nodes are disconnected, lose power, reboot and are updated. Store
    calls are slow, lost or delayed. Services fail, crash and hang. Operators issue commands. In every second seed,
    nodes have fence devices, which may fail, hang or answer late. The seed determines all faults, and which kinds
    occur. Every safety property is checked after every event, and once the faults stop the cluster must converge. The
    status must be true, services must run if they could, and no running service may be stopped without a reason.
    hacore_lab/README.md lists the kinds of faults, and the main exemptions from these checks.

    Longer runs alternate between one minute of faults and up to two hours without. Idle time, in which only heartbeats
    and renewals change, is skipped; the last line reports how much.

    --tables FILE runs modified tables, with the same checks. To see whether the change is the cause of a failure,
    repeat the seed without it. A variant with its own facts, actions or stored states is refused, because the daemons
    lack them.

    A failing seed is reported immediately. Run it alone to see its log, or with --shrink to find a minimal set of
    faults that reproduces the failure. A bar on stderr shows the progress. If stderr is no terminal, it gets a line
    every 10 seconds.

    Exit codes: 0 no failure; 12 a safety property was violated; 13 a cluster did not converge, or violated Truth,
    Availability, Calm or DependentsFollow; 14 the simulator or a daemon crashed; 2 usage error.
    """
    from hacore_lab.sim.faults.campaign import Campaign
    from model_check.checks.table_loader import load_tables

    numbers = range(seed, seed + seeds)
    load = partial(load_tables, tables) if tables else None
    campaign = Campaign(2 if pair else nodes, services, minutes, load, trace, kinds, pair)
    if kinds:
        campaign.check_kinds()
    campaign.check_tables()
    print_fitted(*campaign.describe(numbers, str(tables or "hacore")))
    results = _run_seeds(campaign, numbers)
    failed = {result.seed: result.failure for result in results if result.failure}
    details = []
    if shrink and failed:
        with log_progress_at_intervals(lambda: f"shrinking seed {min(failed)}"):
            details = campaign.shrink(min(failed))
    elif seeds == 1 and failed:
        details = failed[seed].log.split("\n")
    report = CampaignReport(
        seeds=seeds,
        failures=[SeedFailure(number, failure.kind, failure.name, failure.text) for number, failure in failed.items()],
        simulated_s=sum(result.simulated_s for result in results),
        idle_s=sum(result.idle_s for result in results),
        details=details,
    )
    idle = f"{report.idle_s / 3600:.2f} of them idle and skipped"
    summary = f"{len(failed)} of {seeds} seeds failed; {report.simulated_s / 3600:.2f} cluster-hours simulated, {idle}"
    print_answer(report, map(fit_lines, [*details, summary]))
    failed_kinds = {failure.kind for failure in failed.values()}
    sys.exit(next((code for kind, code in EXIT_CODES.items() if kind in failed_kinds), 0))


def _run_seeds(campaign: Campaign, seeds: range) -> list[SeedResult]:
    """Return the result of each seed. Meanwhile, print the progress and each failure."""
    from model_check.background import background_pool

    results: list[SeedResult] = []

    def describe_progress() -> str:
        return f"{len(results)} of {len(seeds)} seeds done"

    with (
        background_pool(CAMPAIGN_PROCESSES) as pool,
        progress_bar(len(seeds)) as advance,
        log_progress_at_intervals(describe_progress),
    ):
        for result in campaign.run(seeds, pool):
            results.append(result)
            if failure := result.failure:
                print_fitted(f"seed {result.seed}: {failure.kind}: {failure.text}")
            advance(describe_progress())
    return results


@sim.command(short_help="Simulate one scenario.")
@from_signature
def run(
    file: Path = argument(type=PATH),
    *,
    seed: int = option("Determines delays and clocks.", type=click.IntRange(0), default=0),
    trace: Path | None = TRACE,
) -> None:
    """Simulate the scenario in FILE, and print its events.

    \b
    Examples:
      hacore sim run failover.json
      hacore sim run failover.json --seed 7 --trace t    other delays, and traces

    A scenario is a JSON file with nodes, services, rules, settings, and lists of commands. The first list runs after 20
    s, each following list 100 s later. A minimal example:

    \b
      {"nodes": {"node1": {}, "node2": {}, "node3": {}},
       "services": {"vm:101": {"node": "node3", "state": "started"}},
       "commands": [["power node1 on", "power node2 on", "power node3 on"],
                    ["power node3 off"]]}

    Clocks drift and every operation takes time; --seed determines how much. Every safety property is checked after
    every event, and after the last command the cluster must converge: services that are requested started run where
    they may, and no others run. See hacore_lab/README.md#a-scenario.

    Exit codes: 0 success; 2 invalid scenario or usage; 12 a safety property was violated; 13 the cluster did not
    converge.
    """
    from hacore_lab.sim.scenario_format import ScenarioError, read_scenario
    from hacore_lab.sim.scenario_runner import ScenarioRun
    from hacore_lab.sim.simulator_core import format_event
    from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
    from hacore_lab.sim.trace_writer import write_traces

    try:
        scenario_run = ScenarioRun(read_scenario(file), seed)
    except ScenarioError as problem:
        raise ExitError(str(problem), ErrorKind.USAGE, 2) from None
    simulator = scenario_run.sim
    failure = None
    try:
        with write_traces(simulator, trace):
            scenario_run.run()
    except ViolationError as problem:
        failure = SeedFailure(seed, "safety", problem.name, str(problem))
        verdict = f"\nThe last log lines:\n{simulator.format_log()}\n\nSAFETY VIOLATION: {problem}"
    except ConvergenceError as problem:
        failure = SeedFailure(seed, "liveness", problem.name, str(problem))
        verdict = f"DID NOT CONVERGE: {problem}"
    else:
        verdict = f"ok: {len(simulator.events.entries)} events in {simulator.now:.0f} s"
    report = ScenarioReport(simulator.events.entries, simulator.now, failure)
    print_answer(report, map(fit_lines, [*map(format_event, report.events), verdict]))
    sys.exit(EXIT_CODES[failure.kind] if failure else 0)


@click.command("trace", short_help="Check traces against the tables and the safety properties.")
@from_signature
def check_traces(
    files: tuple[Path, ...] = argument(required=True, type=click.Path(exists=True, path_type=Path)),
    *,
    tla: bool = option("Also check the traces against the specification with TLC."),
) -> None:
    """Check the traces in FILES, which may be directories, as one run of one cluster.

    \b
    Examples:
      hacore protocol trace hacore-cluster    a local cluster, also while it runs
      hacore sim run failover.json --trace t && hacore protocol trace t
      hacore protocol trace alpha/lrm.jsonl beta/lrm.jsonl    two daemons only

    Each recorded row must follow the tables: it exists, begins in the daemon's current state, is the first whose guard
    holds for the recorded facts, and is followed by its effect and no other. Then each daemon is replayed: given the
    recorded answers, it must make the same requests. Finally, the traces of all nodes are merged by the store's
    revisions, and the safety properties are checked.

    With --tla, TLC also checks for each service that the trace is a behaviour of spec/HACluster.tla.

    Exit codes: 0 no problems; 12 a line does not follow the tables, or a safety property is violated; 2 there are no
    traces, or they cannot be read; 3 Java or TLC is not installed; 4 TLC failed.
    """
    from hacore_lab.trace_check.checker import check as check_traces
    from hacore_lab.trace_check.reader import TraceError
    from hacore_lab.trace_check.trace_validation import validate_traces
    from model_check.tla.tlc import TlcError, TlcMissingError

    try:
        report = check_traces(files)
        spec_results = validate_traces(files) if tla and not report.problems else []
    except TraceError as problem:
        raise ExitError(str(problem), ErrorKind.USAGE, 2) from None
    except TlcError as problem:
        raise ExitError(str(problem), ErrorKind.FAILED, 3 if isinstance(problem, TlcMissingError) else 4) from None
    refused = sum(not result.ok for result in spec_results)
    by_tlc = f"; {refused} of {len(spec_results)} services refused by TLC" if refused else ""
    count = len(report.problems)
    problems = {0: "no problems", 1: "1 problem"}.get(count, f"{count} problems")
    size = f"{report.nodes} nodes, {report.process_runs} processes, {report.lines} lines, {report.rows} rows"
    incomplete = f"; {report.partial} without their start" if report.partial else ""
    details = [*map(str, report.problems), *(result.summary() for result in spec_results)]
    answer = TraceReport(
        problems=[*map(str, report.problems)],
        nodes=report.nodes,
        process_runs=report.process_runs,
        lines=report.lines,
        rows=report.rows,
        partial=report.partial,
        accepted_by_tlc={result.sid: result.ok for result in spec_results},
    )
    print_answer(answer, map(fit_lines, [*details, f"{problems}: {size}{incomplete}{by_tlc}"]))
    sys.exit(EXIT_UNSAFE if report.problems or refused else 0)
