"""Simulated incidents with their traces, and the commands that explain them."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

from hacore.admin.api.store_access import connect_store, read_unchecked
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.why import Answer, explain
from hacore.node.history.cluster_history import ClusterHistory, read_heartbeat_s
from hacore.node.history.history_store import read_history
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history

SERVICES = {"vm:1": "n1", "vm:2": "n2", "ct:3": "n3"}
Action = Callable[[Simulator], None]


def simulate(
    directory: Path, action: Action, seconds: float = 25.0, if_isolated: str = "reset", healthy_s: float = 8.0
) -> Simulator:
    """Record the history of a cluster that is healthy at first, and runs on for ``seconds`` after an action."""
    for file in directory.glob("store.db*"):
        file.unlink()
    sim = Simulator(1)
    with record_history(sim, directory):
        sim.start_cluster(SERVICES, if_isolated=if_isolated)
        sim.run(healthy_s)
        action(sim)
        sim.run(seconds)
    return sim


def read_evidence(directory: Path) -> tuple[ClusterView, ClusterHistory]:
    """Return the cluster as it was at its last heartbeat, and its history."""
    with connect_store(directory) as store:
        documents = read_unchecked(store)
        now_s = max(read_heartbeat_s(documents, node) for node in ClusterView(documents, 0.0).nodes)
        return ClusterView(documents, now_s), read_history(store)


def ask(directory: Path, subject: str) -> Answer:
    """Return the answer of ``hacore why SUBJECT``."""
    answer = explain(*read_evidence(directory), subject)
    assert [step.at_s for step in answer.timeline] == sorted(step.at_s for step in answer.timeline)
    assert not re.search(r"CRM|LRM|master|heartbeat|\[", answer.text)
    return answer


def give_command(text: str) -> Action:
    """Return the action of an operator who gives a command."""
    return lambda sim: Operator(sim).give_command(text)


def pause(*kinds: str, seconds: float = 60.0) -> Action:
    def pause_daemons(sim: Simulator) -> None:
        for kind in kinds:
            sim.pause(sim.nodes["n2"].daemons[kind], seconds)

    return pause_daemons


def kill(kind: str) -> Action:
    return lambda sim: sim.kill(sim.nodes["n2"].daemons[kind])


def lose_power(sim: Simulator) -> None:
    sim.power_off("n2", "power")


def cut_off(sim: Simulator) -> None:
    sim.cut("n2")


def cut_all(sim: Simulator) -> None:
    for name in sim.nodes:
        sim.cut(name)


def combine(*steps: Action | float) -> Action:
    """Return the action that takes these steps in turn. A number is a pause in seconds."""

    def run_all(sim: Simulator) -> None:
        for step in steps:
            if callable(step):
                step(sim)
            else:
                sim.run(step)

    return run_all


def boot(sim: Simulator) -> None:
    sim.boot("n2")


def isolate_peers(sim: Simulator) -> None:
    sim.nodes["n2"].unreachable_peers.update({"n1", "n3"})


def kill_lrm_for_long(sim: Simulator) -> None:
    """Kill the LRM, and start the next one just after the deadline."""
    node = sim.nodes["n2"]
    node.disabled_daemons.add("lrm")
    kill("lrm")(sim)
    left_s = max(node.saved_deadlines.values()) - sim.read_clock(node)
    sim.disturb(node, left_s)
    sim.schedule(left_s + 0.05, lambda: sim.enable_daemon("n2", "lrm"))


KILLED, BRING_BACK = "It gave up its services without a reset", give_command("relocate vm:2 n2")


def fail_start(sim: Simulator) -> None:
    sim.services.failing.add("vm:2")
    sim.nodes["n2"].running.discard("vm:2")
