"""Members of groups in the simulator, and a sick service that shares the node of a group."""

import pytest

from hacore.core.documents.resources import Resource
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.part_faults import ANY, Operation, Symptom
from tests.simulation.daemons.health_clusters import GROUP, SERVER, GroupCluster
from tests.simulation.daemons.simulated_cluster import together

EXPORTER = "ct:exporter"


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("operation", "symptom", "where", "moves", "resets"),
    [
        ("stop", "fails", "n2", 0, 0),
        ("start", "fails", ANY, 0, 0),
        ("start", "times_out", ANY, 0, 0),
        ("start", "fails", "n2", 1, 0),  # the database follows to where both can run
        ("start", "hangs", "n2", 1, 1),  # only a reset ends an operation that cannot be killed
        ("stop", "hangs", "n2", 1, 1),
    ],
)
def test_sick_exporter_delays_no_restart_of_its_database(
    operation: Operation, symptom: Symptom, where: str, moves: int, resets: int
) -> None:
    """The advice in docs/service-types.md#groups, for a minor part."""
    cluster = GroupCluster()
    cluster.configure(EXPORTER, Resource("n2"))
    cluster.set_rules(with_database=together(EXPORTER, GROUP))
    cluster.wait_for_running(EXPORTER, GROUP)
    cluster.run(3)  # until the start is confirmed
    cluster.inject(where, EXPORTER, operation, symptom)
    cluster.crash(EXPORTER)
    cluster.run(12)
    [node] = cluster.find_nodes(GROUP)
    cluster.crash(GROUP, SERVER)
    cluster.wait_until(2 * cluster.timing.monitor_s, lambda: SERVER in cluster.services.running_parts(node, GROUP))
    cluster.run(100)
    assert cluster.count("start") == [moves, moves, moves + 1]
    assert cluster.boot_numbers() == [1, 1 + resets, 1]


def test_new_member_waits_while_its_group_runs() -> None:
    cluster = GroupCluster()
    config = {"members": [*GROUP_PARTS, "unit:new"]}
    cluster.change(GROUP, config=config, version=2, added_versions={"unit:new": 2})
    cluster.wait_for_states("running running running waiting")


def test_members_are_not_shown_as_running_after_the_stop_for_a_shutdown() -> None:
    cluster = GroupCluster()
    cluster.shut_down("n2")
    cluster.wait_for_end(GROUP)
    assert "running" not in [member.state for member in cluster.show(GROUP).members]
