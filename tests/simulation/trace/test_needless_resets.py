"""The trace checker reports a reset if, and only if, nothing has failed on its node."""

import pytest

from hacore.core.protocol.properties import NO_NEEDLESS_RESET
from hacore_lab.sim.simulator import Simulator
from hacore_lab.trace_check.needless_resets import find_needless_resets
from hacore_lab.trace_check.reader import merge_traces
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES
from tests.simulation.memory_traces import record_in_memory
from tests.simulation.past_bugs.bugs import BUGS
from tests.simulation.tracing import untraced
from tests.support.simulated_incidents import (
    SERVICES,
    Action,
    combine,
    cut_all,
    give_command,
    isolate_peers,
    kill,
    kill_lrm_for_long,
    pause,
)

pytestmark = [untraced, pytest.mark.thorough]


def list_needless_resets(sim: Simulator, action: Action) -> list[str]:
    """Return the nodes whose reset the checker reports, after an action that leads to a reset of n2."""
    traces = record_in_memory(sim)
    sim.start_cluster(SERVICES)
    sim.run(8.0)
    action(sim)
    sim.run(12.0)
    assert ("n2", "watchdog_reset") in {(line.node, line.fields["event"]) for line in traces.hardware}
    return [problem.node for problem in find_needless_resets(traces, merge_traces(traces))]


def kill_multiplexer(sim: Simulator) -> None:
    """Kill the multiplexer and the node's main process, so that the next one has no clients to continue with."""
    sim.nodes["n2"].saved_deadlines.clear()
    sim.disturb(sim.nodes["n2"], 0.0)
    kill("mux")(sim)


def lose_writes(sim: Simulator) -> None:
    """Make the store answer reads, but no transactions."""
    sim.defer_write = lambda _, __: lambda _: None


def slow_down_store(sim: Simulator) -> None:
    sim.latency_s = 0.3


FAULTS: dict[str, Action] = {
    "no quorum": cut_all,
    "no writes": combine(lose_writes, isolate_peers),
    "slow store": combine(slow_down_store, isolate_peers),
    "pause": pause("lrm", seconds=5.9),
    "stopped LRM": pause("lrm"),
    "stopped machine": pause("lrm", "crm", "mux"),
    "stopped multiplexer": pause("mux"),
    "killed multiplexer": kill_multiplexer,
    "killed LRM": kill_lrm_for_long,
    "command": give_command("fence n2"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_reset_after_a_fault_is_accepted(fault: str) -> None:
    assert list_needless_resets(Simulator(1), FAULTS[fault]) == []


def test_reset_after_an_orderly_exit_is_reported() -> None:
    """The LRM of this variant exits for an update without closing its watchdog."""

    def update(sim: Simulator) -> None:
        sim.nodes["n2"].disabled_daemons.add("lrm")
        sim.send_signal(sim.nodes["n2"], "lrm", "restart")

    (bug,) = (bug for bug in BUGS if bug.broken_property == NO_NEEDLESS_RESET.name)
    sim = Simulator(1, **bug.faulty_options())
    sim.checker.disabled_properties = ALL_PROPERTIES
    assert list_needless_resets(sim, update) == ["n2"]
