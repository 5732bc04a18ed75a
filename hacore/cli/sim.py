"""``hacore sim``: simulate clusters, with the same daemons and tables as on real nodes."""

from __future__ import annotations

import sys
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hacore.cli.options import json_option, trace_option
from hacore.cli.output import print_json
from hacore.cli.sim_faults import EXIT_NOT_CONVERGED, EXIT_UNSAFE, faults

if TYPE_CHECKING:
    from hacore.lab.sim.scenarios.format import Scenario
    from hacore.lab.sim.state.events import EventLog


@click.group(short_help="Simulate clusters: scenarios and random faults.")
def sim() -> None:
    """Simulate clusters, in simulated time, with the same daemons and tables as on real nodes."""


RUN_HELP = """Simulate the scenario in FILE, and print its events.

A scenario is a JSON file with nodes, services, rules, settings, and lists of commands. The first list runs after 20 s,
each following list 100 s later. A minimal example:

\b
  {"nodes": {"node1": {}, "node2": {}, "node3": {}},
   "services": {"vm:101": {"node": "node3", "state": "started"}},
   "commands": [["power node1 on", "power node2 on", "power node3 on"], ["power node3 off"]]}

With the profile hacore, clocks drift and every operation takes time; --seed determines how much. Every safety property
is checked after every event, and after the last command the cluster must converge: services that are requested started
run where they may, and no others run. With the profile pve, the daemons behave like those of Proxmox VE HA and run one
after the other; violated properties are reported at the end. See docs/simulation.md.

\b
Examples:
  hacore sim run failover.json
  hacore sim run failover.json --seed 7 --events out.jsonl     also write the events to a file
  hacore sim run failover.json --profile pve --check           compare with the expected events

\b
Exit codes: 0 success; 1 the events differ from the expected ones (--check); 2 invalid scenario or usage;
  12 a safety property was violated; 13 the cluster did not converge.
"""


@dataclass
class RunResult:
    """The result of a run."""

    scenario: str
    profile: str
    seed: int
    ended_s: float = 0.0
    events: int = 0
    difference: str = ""
    """The first difference from the expected events."""
    violation: str = ""
    not_converged: str = ""
    log: str = ""
    """The last log lines before a violation."""
    pve_violations: dict[str, str] = field(default_factory=dict)
    """The violations of a run with the profile pve, by the property's name."""

    @property
    def exit_code(self) -> int:
        return (
            EXIT_UNSAFE if self.violation else EXIT_NOT_CONVERGED if self.not_converged else int(bool(self.difference))
        )

    def summary(self) -> str:
        if self.violation:
            return f"SAFETY VIOLATION: {self.violation}"
        if self.not_converged:
            return f"DID NOT CONVERGE: {self.not_converged}"
        return f"ok: {self.events} events in {self.ended_s:.0f} s" if not self.difference else self.difference


sim.add_command(faults)


@sim.command(help=RUN_HELP, short_help="Simulate one scenario.")
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--profile", type=click.Choice(["hacore", "pve"]), default="hacore", show_default=True)
@click.option("--seed", type=click.IntRange(0), default=0, show_default=True, help="Determines delays and clocks.")
@click.option("--check", is_flag=True, help="With --profile pve: compare with the events that FILE expects.")
@click.option("--events", "out", type=click.Path(path_type=Path), metavar="OUT", help="Write events as JSON lines.")
@trace_option
@json_option
def run(
    file: Path, *, profile: str, seed: int, check: bool, out: Path | None, trace: Path | None, as_json: bool
) -> None:
    from hacore.lab.sim.scenarios.format import ScenarioError
    from hacore.lab.sim.scenarios.reader import read_scenario
    from hacore.lab.sim.state.events import format_event

    try:
        scenario = read_scenario(file)
        result = RunResult(scenario.name or file.stem, profile, seed)
        events = _run_pve(scenario, result, check) if profile == "pve" else _run_hacore(scenario, result, trace)
    except ScenarioError as problem:
        click.echo(f"hacore: {' '.join(str(problem).split())}", err=True)
        sys.exit(2)
    result.events = len(events.entries)
    if out:
        events.write(out)
    if as_json:
        print_json({**asdict(result), "ok": result.exit_code == 0})
    else:
        for event in events.entries:
            click.echo(format_event(event))
        _print_result(result)
    sys.exit(result.exit_code)


def _print_result(result: RunResult) -> None:
    if result.log:
        click.echo(f"\nThe last log lines:\n{result.log}\n")
    for name, text in result.pve_violations.items():
        click.echo(f"Proxmox VE HA violates {name}: {text}")
    click.echo(result.summary())


def _run_hacore(scenario: Scenario, result: RunResult, trace: Path | None) -> EventLog:
    from hacore.lab.sim.checks.safety import ConvergenceError, ViolationError
    from hacore.lab.sim.scenarios.runner import ScenarioRun
    from hacore.lab.sim.trace_writer import write_traces

    scenario_run = ScenarioRun(scenario, result.seed)
    try:
        with write_traces(scenario_run.sim, trace):
            scenario_run.run()
    except ViolationError as problem:
        result.violation, result.log = str(problem), scenario_run.sim.format_log()
    except ConvergenceError as problem:
        result.not_converged = str(problem)
    result.ended_s = round(scenario_run.sim.now, 3)
    return scenario_run.sim.events


def _run_pve(scenario: Scenario, result: RunResult, check: bool) -> EventLog:
    from hacore.lab.pve.lockstep.simulator import LockstepSimulator
    from hacore.lab.sim.state.events import first_difference

    simulator = LockstepSimulator(scenario)
    events = simulator.run()
    result.ended_s, result.pve_violations = simulator.hardware.now_s, simulator.hardware.violation_log.violations
    result.difference = first_difference(scenario.expect, events.entries) if check else ""
    return events
