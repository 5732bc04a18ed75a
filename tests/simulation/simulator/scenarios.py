"""The project's own scenarios, random ones, and how to run a scenario with hacore's tables and all checks."""

import os
from collections.abc import Container, Iterable
from pathlib import Path

import pytest
from hypothesis import strategies as st

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore_lab.sim.scenario_format import NodeAtStart, Scenario, ServiceAtStart
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.trace_check.checker import find_problems
from tests.simulation.memory_traces import record_in_memory

DIRECTORY = Path(__file__).parents[2] / "scenarios"
PATHS = sorted(DIRECTORY.glob("*.json"))
MUST_REGENERATE = os.environ.get("HACORE_TEST_REGENERATE") == "1"
"""Whether tests rewrite their recorded results, after an intended change. Review them before committing."""
LONG_ROUNDS = Timing(round_s=4.0, hardware_s=6.0, monitor_s=20.0)
"""A quarter of the default rounds, at a quarter of the cost. A failover still ends between two lists of commands."""


def each_scenario(paths: Iterable[Path], quick_names: Container[str]) -> pytest.MarkDecorator:
    """Return the mark that runs a test for each ``path``. All but the named scenarios are slow."""
    cases = [
        pytest.param(path, id=path.stem, marks=() if path.stem in quick_names else pytest.mark.slow) for path in paths
    ]
    return pytest.mark.parametrize("path", cases)


def run_with_hacore(scenario: Scenario) -> ScenarioRun:
    """Run a scenario with hacore's tables. Fails unless it is safe, converges, and passes the trace check."""
    run = ScenarioRun(scenario, tables=TABLES, timing=LONG_ROUNDS)  # with ``tables``, no fixture checks the trace again
    traces = record_in_memory(run.sim)
    run.run()
    assert [*map(str, find_problems(traces))] == []
    return run


NODES = ("n1", "n2", "n3")
SIDS = ("vm:1", "ct:2", "fa:0110")

nodes, sids = st.sampled_from(NODES), st.sampled_from(SIDS)
commands = st.one_of(
    st.builds("power {} {}".format, nodes, st.sampled_from(["on", "off"])),
    st.builds("network {} {}".format, nodes, st.sampled_from(["on", "off"])),
    st.builds("{} {}".format, st.sampled_from(["reboot", "shutdown", "restart-lrm"]), nodes),
    st.builds("crm {} {}-node-maintenance".format, nodes, st.sampled_from(["enable", "disable"])),
    st.builds("service {} {}".format, sids, st.sampled_from(["started", "stopped", "disabled", "stop 0"])),
    st.builds("service {} {} {}".format, sids, st.sampled_from(["migrate", "relocate"]), nodes),
    st.builds("cfs {} update {}".format, nodes, st.sampled_from(["work", "fail"])),
    st.builds("delay {}".format, st.sampled_from([50, 200])),
)


@st.composite
def random_scenarios(draw: st.DrawFn) -> Scenario:
    """Draw a scenario, which powers on all nodes first. A minimal failing one can be saved as a scenario file."""
    services = {sid: ServiceAtStart(draw(nodes), draw(st.sampled_from(["started", "stopped"]))) for sid in SIDS}
    later = draw(st.lists(st.lists(commands, min_size=1, max_size=2), max_size=4))
    policy = draw(st.sampled_from(["conditional", "freeze", "failover", "migrate"]))
    return Scenario(
        dict.fromkeys(NODES, NodeAtStart()),
        [[f"power {node} on" for node in NODES], *later],
        services=services,
        settings={"ha": {"shutdown_policy": policy}},
    )
