"""Run a scenario with the daemons that imitate Proxmox VE HA, and print its events: ``python -m tests.pve FILE``.

Violated safety properties are reported at the end, and do not change the exit code.
Exit codes: 0 success; 1 the events differ from the expected ones (--check); 2 invalid scenario or usage.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from pathlib import Path

from hacore_lab.sim.scenario_format import ScenarioError, read_scenario
from hacore_lab.sim.simulator_core import format_event
from tests.pve.compare_events import first_difference
from tests.pve.lockstep_simulator import LockstepSimulator


def main(arguments: Sequence[str]) -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.pve", description=__doc__)
    parser.add_argument("file", type=Path, metavar="FILE")
    parser.add_argument("--events", type=Path, metavar="OUT", help="also write the events as JSON lines")
    parser.add_argument("--check", action="store_true", help="compare with the events that FILE expects")
    options = parser.parse_args(arguments)
    try:
        scenario = read_scenario(options.file)
        simulator = LockstepSimulator(scenario)
        events = simulator.run()
    except ScenarioError as problem:
        print(problem, file=sys.stderr)
        return 2
    if options.events:
        options.events.write_text("".join(f"{json.dumps(event)}\n" for event in events.entries))
    for event in events.entries:
        print(format_event(event))
    for name, text in simulator.hardware.violation_log.violations.items():
        print(f"Proxmox VE HA violates {name}: {text}")
    difference = first_difference(scenario.expect, events.entries) if options.check else ""
    print(difference or f"ok: {len(events.entries)} events in {simulator.hardware.now_s} s")
    return 1 if difference else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
