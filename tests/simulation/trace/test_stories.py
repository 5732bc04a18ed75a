"""The stories in diagrams/ are true: simulated daemons fire their rows, in their order."""

import pytest

from hacore_lab.diagrams.dot import STORIES, Story
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.trace_check.reader import merge_traces
from tests.simulation.memory_traces import record_in_memory
from tests.simulation.simulator.make_scenario import make_scenario
from tests.simulation.tracing import untraced

COMMANDS = {
    "failover": "network node2 off",
    "update": "restart-lrm node2",
    "move": "service ct:2 relocate node3",
    "failed_start": "service fa:120002 add node2 started",
}


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.name)
def test_rows_of_a_story_fire_in_its_order(story: Story) -> None:
    run = ScenarioRun(make_scenario((COMMANDS[story.name],)))
    traces = record_in_memory(run.sim)
    run.run()
    fired = (
        row
        for line in merge_traces(traces).lines
        for row in (line.row, *(decision["row"] for decision in line.fields.get("decided", ())))
    )
    assert [row for _, row, _ in story.steps if row not in fired] == []  # each search continues after the last
