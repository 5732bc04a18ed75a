"""On separate machines, `hacore why` has only the traces of one node. Its answers must not contradict the others."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.protocol.locks import MANAGER_LOCK_KEY
from hacore.sim.simulator import Simulator
from hacore.trace.explain.decisions import NotInTraceError, explain_fencing, explain_move
from hacore.trace.explain.last_outage import explain_outage
from hacore.trace.explain.pending import explain_pending
from hacore.trace.history import History
from hacore.trace.merge import merge_traces
from hacore.trace.reader import read_traces
from tests.simulation.trace.test_explain import SERVICES, give_command, simulate
from tests.simulation.tracing import untraced

pytestmark = untraced
SID_BY_NODE = {node: sid for sid, node in SERVICES.items()}


def read_node(directory: Path, node: str) -> History:
    traces = read_traces(list(directory.glob(f"*/{node}")))
    return History.of(traces, merge_traces(traces))


def get_master(history: History) -> str:
    return str(history.document(MANAGER_LOCK_KEY)["owner"])


@pytest.mark.parametrize("is_master", [True, False])
def test_every_survivor_reports_a_failover(tmp_path: Path, is_master: bool) -> None:
    lost: list[str] = []

    def cut_power(sim: Simulator) -> None:
        master = sim.store[MANAGER_LOCK_KEY].value["owner"]
        lost.append(master if is_master else min(SID_BY_NODE.keys() - {master}))
        sim.power_off(lost[0], "power")

    complete = simulate(tmp_path, cut_power)
    node, sid, master = lost[0], SID_BY_NODE[lost[0]], get_master(complete)
    move = explain_move(complete, sid).short.partition(", because")[0]
    assert (complete.sightings, move.endswith(f"{node} was fenced")) == ([], True)
    for survivor in SID_BY_NODE.keys() - {node}:
        history = read_node(tmp_path, survivor)
        lacking = "its trace, which could show why," if survivor == master else f"the master on {master}, which"
        moved, fenced = explain_move(history, sid).short, explain_fencing(history, node).short
        assert (moved.startswith(move), f"{lacking} is missing" in moved) == (True, True), moved
        assert (fenced.startswith(f"{node} was fenced"), f"{lacking} is missing" in fenced) == (True, True), fenced
        for other in SERVICES:
            assert explain_pending(history, other).short.startswith(f"{other} waits for nothing: it runs on")
        with pytest.raises(NotInTraceError, match=f"the trace of {node} is missing"):
            explain_outage(history, node)
        with pytest.raises(NotInTraceError, match="was not fenced"):
            explain_fencing(history, min(SID_BY_NODE.keys() - {node, survivor}))


def test_former_master_reports_the_last_move_and_not_its_own(tmp_path: Path) -> None:
    masters: list[str] = []

    def move_twice(sim: Simulator) -> None:
        masters.append(sim.store[MANAGER_LOCK_KEY].value["owner"])
        give_command("migrate vm:1 n2")(sim)
        sim.schedule(5.0, lambda: sim.pause(sim.nodes[masters[0]].daemons["crm"], 15.0))
        sim.schedule(25.0, lambda: give_command("migrate vm:1 n3")(sim))

    assert get_master(simulate(tmp_path, move_twice, 32.0)) != masters[0]
    assert explain_move(read_node(tmp_path, masters[0]), "vm:1").short.startswith("vm:1 moved from n2 to n3: it was")


def test_master_without_a_trace_is_judged_by_its_renewals(tmp_path: Path) -> None:
    master = get_master(simulate(tmp_path, lambda _: None, 2.0))
    node, other = sorted(SID_BY_NODE.keys() - {master})
    first, second = sorted((master, other))
    assert explain_pending(read_node(tmp_path, node)).short == (
        f"the cluster waits for nothing. Without the traces of {first} and {second}, what happens there is known only "
        f"from the store."
    )
    simulate(tmp_path / "paused", lambda sim: sim.pause(sim.nodes[master].daemons["crm"], 60.0), 6.0)
    assert f"{master} is master, but has not renewed" in explain_pending(read_node(tmp_path / "paused", node)).short
