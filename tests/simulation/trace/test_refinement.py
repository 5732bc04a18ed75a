"""TLC accepts recorded traces as behaviours of the specification, and rejects forged ones."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.resources import Resource
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.trace_writer import write_traces
from hacore_lab.trace_check.checker import check
from hacore_lab.trace_check.reader import Traces, merge_traces, read_traces
from hacore_lab.trace_check.refinement import SpecTrace, find_services, to_spec_trace
from hacore_lab.trace_check.trace_validation import count_matched_events
from model_check.tla import tlc
from tests.simulation.trace.forgeries import load, write
from tests.support.needs import report_missing


def simulate(directory: Path, seconds: float, update_s: float = 0.0) -> None:
    """Write the traces of one service on two nodes. With ``update_s``, the service's LRM restarts at that time."""
    sim = Simulator(1, nodes=2)
    with write_traces(sim, directory):
        sim.start_cluster({"ct:1": "n1"})
        if update_s:
            sim.schedule(update_s, sim.send_signal, sim.nodes["n1"], "lrm", "restart")
        sim.run(seconds)


def require_tlc() -> None:
    try:
        tlc.find_java(), tlc.find_jar()
    except tlc.TlcError as problem:
        report_missing(str(problem))


@pytest.mark.slow
def test_runs_with_faults_follow_the_specification(traces_of_simulated_runs: list[tuple[Simulator, Traces]]) -> None:
    require_tlc()
    seeds = range(44)
    for seed in seeds:
        FaultRun(seed, assign_round_robin(4, 3), duration_s=60.0).run()
    merged = [(traces, merge_traces(traces)) for _, traces in traces_of_simulated_runs]
    found = [to_spec_trace(traces, order, sid) for traces, order in merged for sid in find_services(order)]
    reached = count_matched_events(
        found[0].nodes, [(trace.home, [step.fields() for step in trace.steps]) for trace in found]
    )
    refused = [trace.steps[steps] for trace, steps in zip(found, reached, strict=True) if steps < len(trace.steps)]
    assert refused == []
    assert sum(reached) > 400 * len(seeds)


def list_actions(trace: SpecTrace) -> list[str]:
    return [step.action for step in trace.steps]


def read_spec_trace(directory: Path, sid: str = "ct:1") -> SpecTrace:
    traces = read_traces([directory])
    return to_spec_trace(traces, merge_traces(traces), sid)


@pytest.mark.slow
def test_kills_until_a_needed_reset_follow_the_specification(tmp_path: Path) -> None:
    require_tlc()
    sim = Simulator(1)
    sim.services.on_shared_storage.add("ct:1")
    with write_traces(sim, tmp_path):
        sim.start_cluster({"ct:1": "n1"})
        sim.schedule(4.0, sim.cut, "n1")
        sim.run(20.0)
    assert check([tmp_path]).problems == ()
    trace = read_spec_trace(tmp_path)
    assert list_actions(trace).count("kill") > 1
    [matched] = count_matched_events(trace.nodes, [(trace.home, [step.fields() for step in trace.steps])])
    assert (matched, trace.end) == (len(trace.steps), "")


@pytest.mark.thorough
def test_start_and_outage_follow_the_specification(tmp_path: Path) -> None:
    """An LRM starts its service, resumes, has its lease extended and kills the service. No precaution may be left out.

    For example, there is no lock without an armed watchdog, and no start without the master's record.
    """
    require_tlc()
    sim = Simulator(1)
    with write_traces(sim, tmp_path):
        sim.start_cluster({"ct:1": "n1"}, if_isolated="kill")
        sim.schedule(4.0, lambda: sim.kill(sim.nodes["n1"].daemons["lrm"]))
        sim.run(8.0)
        sim.nodes["n1"].store_fails = True
        sim.schedule(4.0, sim.cut, "n1")
        sim.run(16.0)
    trace = read_spec_trace(tmp_path)
    actions = list_actions(trace)
    assert {"arm", "take", "feed", "active", "report", "spawn", "work", "write", "master"} <= {*actions}
    assert {"resume", "extend", "close_killed", "fence"} <= {*actions}
    events = [step.fields() for step in trace.steps]
    left_out = [*map(actions.index, ("arm", "write", "end_orphans", "agree", "kill"))]
    variants = [events, *(events[:at] + events[at + 1 :] for at in left_out)]
    complete, *forged = count_matched_events(trace.nodes, [(trace.home, variant) for variant in variants])
    assert (complete, trace.end) == (len(events), "")
    assert all(at <= steps < len(events) - 1 for at, steps in zip(left_out, forged, strict=True))


def test_first_line_of_a_worker_may_come_before_its_start(tmp_path: Path) -> None:
    """Real workers are threads, so their first line may be written before the LRM's line that records their start."""
    simulate(tmp_path, 3.0)
    before = list_actions(read_spec_trace(tmp_path))
    path = tmp_path / "nodes" / "n1" / "trace" / "lrm.jsonl"
    lines = load(tmp_path)[path]
    started = next(
        n for n, line in enumerate(lines) if line.get("request") == "Spawn" and line["job"]["state"] == "started"
    )
    begins = next(n for n, line in enumerate(lines) if line.get("row") == "worker.begin.start")
    assert started < begins
    lines.insert(begins, lines.pop(started))
    write(path, lines)
    assert list_actions(read_spec_trace(tmp_path)) == before
    assert "spawn" in before


def test_write_of_a_master_that_takes_effect_without_an_answer_is_not_covered(tmp_path: Path) -> None:
    simulate(tmp_path, 3.0)
    assert read_spec_trace(tmp_path).end == ""
    for path, lines in load(tmp_path).items():
        for line in [line for line in lines if STATUS in line.get("writes", ())][1:]:
            line["answer"] = {"Unavailable": {"reason": "timed out"}}
        write(path, lines)
    trace = read_spec_trace(tmp_path)
    assert "a decision that its master did not record" in trace.end
    assert "spawn" not in list_actions(trace)


def test_lrm_that_leaves_before_the_service_has_a_record_is_not_covered(tmp_path: Path) -> None:
    sim = Simulator(1, nodes=2)
    with write_traces(sim, tmp_path):
        sim.start_cluster({"ct:1": "n1"})
        sim.schedule(5.0, sim.send_signal, sim.nodes["n1"], "lrm", "restart")
        sim.schedule(15.0, Operator(sim).configure, "ct:2", Resource("n1"))
        sim.run(20.0)
    assert "an LRM that leaves before the service has a record" in read_spec_trace(tmp_path, "ct:2").end
    assert read_spec_trace(tmp_path).end == ""


@pytest.mark.slow
def test_failover_and_update_follow_the_specification(tmp_path: Path) -> None:
    simulate(tmp_path, 40.0, update_s=6.0)
    answer = CliRunner().invoke(main, ["protocol", "trace", "--tla", str(tmp_path)])
    assert answer.exit_code == 0, answer.output
    assert "TLC: ct:1: all " in answer.output
    assert " steps follow the specification, until the end of the trace" in answer.output
