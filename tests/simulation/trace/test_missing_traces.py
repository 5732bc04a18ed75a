"""While the store is down, `hacore why` has only the traces of one node. Its answers must not contradict the others."""

from __future__ import annotations

from pathlib import Path

import pytest

from hacore.admin.explain.pending import explain_pending
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import NotInTraceError
from hacore.admin.explain.why import Question
from hacore.core.protocol.locks import MANAGER_LOCK_KEY
from hacore.node.trace.reader import merge_traces, read_traces
from hacore_lab.sim.simulator import Simulator
from tests.simulation.trace.test_explain import SERVICES, ask, simulate
from tests.simulation.tracing import untraced

pytestmark = untraced
SID_BY_NODE = {node: sid for sid, node in SERVICES.items()}


def read_node(directory: Path, node: str) -> Timeline:
    traces = read_traces(list(directory.glob(f"*/{node}")))
    return Timeline.of(traces, merge_traces(traces))


def get_master(history: Timeline) -> str:
    return str(history.document(MANAGER_LOCK_KEY)["owner"])


def test_traces_of_one_node_do_not_deny_what_others_show(tmp_path: Path) -> None:
    complete = simulate(tmp_path, lambda sim: sim.power_off("n2", "power"))
    (bystander,) = {"n1", "n3"} - {get_master(complete)}
    history = read_node(tmp_path, bystander)
    for question, subject in ((Question.MOVED, "vm:2"), (Question.FENCED, "n2")):
        with pytest.raises(NotInTraceError, match=r"but those of n. and n. are missing"):
            ask(history, question, subject)
    with pytest.raises(NotInTraceError, match="the trace of n2 is missing"):
        ask(history, Question.OUTAGE, "n2")
    for sid in SERVICES:
        assert explain_pending(history, sid).short.startswith(f"{sid} waits for nothing: it runs on")
    master = read_node(tmp_path, get_master(complete))
    answer = ask(master, Question.FENCED, "n2")
    assert answer.first is None
    assert answer.missing[0].startswith("the trace of n2,")


def test_master_without_a_trace_is_judged_by_its_renewals(tmp_path: Path) -> None:
    master = get_master(simulate(tmp_path, lambda _: None, 2.0))
    node = min(SID_BY_NODE.keys() - {master})
    assert explain_pending(read_node(tmp_path, node)).short == "the cluster waits for nothing."
    simulate(tmp_path / "paused", lambda sim: sim.pause(sim.nodes[master].daemons["crm"], 60.0), 6.0)
    assert f"{master} is master, but has not renewed" in explain_pending(read_node(tmp_path / "paused", node)).short


def test_master_that_has_left_does_not_deny_its_successor(tmp_path: Path) -> None:
    master = get_master(simulate(tmp_path, lambda _: None, 2.0))

    def leave(sim: Simulator) -> None:
        for daemon in ("lrm", "crm"):
            sim.send_signal(sim.nodes[master], daemon, "restart")
        sim.run(0.5)
        sim.power_off(master, "power")

    complete = simulate(tmp_path / "left", leave, 12.0)
    assert get_master(complete) not in {"", master}
    assert "no master" not in explain_pending(read_node(tmp_path / "left", master)).short
