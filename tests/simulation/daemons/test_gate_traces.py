"""Traces show which row of the gate table has held a job back."""

from hacore.core.protocol.tables.gate_table import GATE
from hacore_lab.trace_check.conformance import check_steps
from tests.simulation.daemons.health_clusters import TracedCluster


def test_changed_verdicts_are_recorded_and_checked() -> None:
    cluster = TracedCluster("ct:1")
    cluster.run(10)
    cluster.change("ct:1", restart_delay_s=15)
    cluster.crash("ct:1")
    cluster.run(50)
    runs = cluster.traces.process_runs
    decisions = []
    for run in runs:
        assert not list(check_steps(run))
        for line in run.lines:
            decisions += [decision for decision in line.fields.get("decided", ()) if decision["row"] in GATE.by_id]
    # The last verdict withholds the start of each routine check, but only its first use is recorded.
    assert [decision["row"] for decision in decisions] == ["gate.due.crashed", "gate.due.ready", "gate.due.crashed"]
    decisions[0]["row"] = "gate.due.ready"
    assert any(list(check_steps(run)) for run in runs)
