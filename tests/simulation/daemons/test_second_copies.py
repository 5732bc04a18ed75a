"""Simulated nodes stop second copies, and nothing else."""

from collections.abc import Iterator

import pytest

from hacore.core.documents.node_reports import COPIES_REPORT
from hacore.core.protocol.job_requests import FindCopies
from hacore.core.protocol.round_requests import RowsDecided
from hacore.core.protocol.tables.copy_table import COPY, REPORT_COPY, STOP_COPY
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.trace_check.checker import find_problems
from hacore_lab.trace_check.conformance import check_steps
from tests.simulation.daemons.health_clusters import TracedCluster
from tests.simulation.daemons.simulated_cluster import violates
from tests.simulation.daemons.weakened_variants import change_row, with_table
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID, REPORT = "ct:1", COPIES_REPORT.key("n3")
SEARCH_S = 36.0
"""Enough for a search and a stop."""


class Cluster(TracedCluster):
    """The service belongs on n1. Copies run on n3, which holds neither lock nor watchdog."""

    @property
    def copies(self) -> set[str]:
        return self.nodes["n3"].copies

    def report(self) -> tuple[str, int] | None:
        report = self.sim.store.get(REPORT).get(SID)
        return (report["state"], report["count"]) if report else None

    def find_trace_problems(self) -> str:
        return " ".join(str(problem) for run in self.traces.process_runs for problem in check_steps(run))


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    cluster = Cluster(SID)
    yield cluster
    assert cluster.find_trace_problems() == ""


@pytest.mark.parametrize("command", ["disable-node-maintenance n3", "enable-node-maintenance n3"])
def test_node_without_a_lock_stops_a_copy(cluster: Cluster, command: str) -> None:
    cluster.give(command, 5)
    cluster.copies.add(SID)
    cluster.wait_until(SEARCH_S, lambda: cluster.report() == ("stopped", 1))
    assert (cluster.copies, cluster.find_nodes(SID), cluster.nodes["n3"].armed) == (set(), ["n1"], False)


def test_copy_is_stopped_when_its_node_joins(cluster: Cluster) -> None:
    for count in (1, 2):
        cluster.nodes["n3"].autostart.add(SID)
        cluster.reset("n3")
        cluster.run(6)
        assert cluster.report() == ("stopped", count)
    assert [*find_problems(cluster.traces)] == []


@pytest.mark.thorough
def test_stuck_copy_is_reported_once_until_it_is_gone(cluster: Cluster) -> None:
    cluster.copies.add(SID)
    cluster.block_stops(SID)
    cluster.wait_until(SEARCH_S, lambda: cluster.report() == ("stuck", 1))
    written = cluster.sim.store[REPORT]
    cluster.assert_never(SEARCH_S, lambda: cluster.sim.store[REPORT] != written)
    cluster.copies.clear()
    cluster.wait_until(SEARCH_S, lambda: cluster.report() == ("gone", 1))


def test_ignored_service_may_run_anywhere(cluster: Cluster) -> None:
    cluster.request(SID, "ignored")
    cluster.copies.add(SID)
    cluster.assert_never(SEARCH_S, lambda: not cluster.copies)
    assert cluster.sim.store[REPORT].revision == 0


def pause_before_search(cluster: Cluster, command: str) -> None:
    """Let n3 search with documents that a command has made stale."""
    lrm = cluster.get_daemon("n3", "lrm")

    def pause(process: SimProcess, _: FindCopies) -> None:
        if process is lrm:
            cluster.sim.before_request = lambda *_: None
            cluster.sim.pause(lrm, 3)
            cluster.give_command(command)

    cluster.on_request(FindCopies, pause)
    cluster.wait_until(SEARCH_S, lambda: lrm.paused)


def start_by_hand_after_a_disarm(cluster: Cluster) -> None:
    pause_before_search(cluster, "disarm-ha ignore")
    cluster.copies.add(SID)
    cluster.run(10)


def test_copy_is_left_alone_until_the_cluster_is_armed(cluster: Cluster) -> None:
    start_by_hand_after_a_disarm(cluster)
    assert cluster.copies
    cluster.give_command("arm-ha")
    cluster.wait_until(10, lambda: not cluster.copies)


def test_trace_shows_a_stop_in_a_disarmed_cluster() -> None:
    cluster = Cluster(SID, tables=with_table(COPY.replace_rows({"copy.found.unmanaged": ()})))
    start_by_hand_after_a_disarm(cluster)
    assert "was not read to belong elsewhere" in cluster.find_trace_problems()


def test_service_that_arrives_during_a_search_is_no_copy() -> None:
    cluster = Cluster("vm:1", "ct:2", "ct:3")
    pause_before_search(cluster, "migrate vm:1 n3")
    cluster.run(10)
    lines = [line for run in cluster.traces.process_runs for line in run.lines if line.request == RowsDecided.__name__]
    assert [line.fields["decided"][0]["row"] for line in lines] == ["copy.searching.found", "copy.found.unmanaged"]
    assert cluster.find_nodes("vm:1") == ["n3"]


def assign_during_the_stop(cluster: Cluster) -> None:
    cluster.copies.add(SID)
    cluster.services.hanging.add(SID)
    cluster.wait_until(SEARCH_S, lambda: cluster.report() == ("found", 1))
    cluster.services.hanging.clear()
    cluster.give(f"relocate {SID} n3", 20)


def test_start_waits_for_the_stop(cluster: Cluster) -> None:
    assign_during_the_stop(cluster)
    assert (cluster.report(), cluster.find_nodes(SID)) == (("stopped", 1), ["n3"])


def test_stop_hits_the_service_unless_workers_are_blocked() -> None:
    table = change_row(COPY, "copy.found.stop", do=(REPORT_COPY, STOP_COPY))
    cluster = Cluster(SID, tables=with_table(table))
    with violates("OnlyCopiesStopped"):
        assign_during_the_stop(cluster)
    assert "gets a worker while its copy is being stopped" in cluster.find_trace_problems()
