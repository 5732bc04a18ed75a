"""A failed start counts against a standby for as long as its cause may lie in that node."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.admin.api.config_versions import forget_failed_starts, note_change
from hacore.admin.api.service_options import count_change
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_catalog import list_report_keys
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.resources import Resource
from hacore.core.manager.queries import read_state
from hacore.core.manager.standbys import Readiness
from hacore.core.protocol.worker_requests import Start
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

DB = "ct:1"
NODES = ("n1", "n2", "n3")


class FailingCluster(SimulatedCluster):
    """DB runs on n1."""

    def __init__(self) -> None:
        super().__init__(DB)
        self.wait_until_working()

    def wait_until_working(self, node: str = "n1") -> None:
        self.wait_until(120, lambda: self.read_record(DB).get("running") and self.find_nodes(DB) == [node])

    def wait_for_failures(self, *nodes: str) -> None:
        self.wait_until(120, lambda: self.status.get("failed_starts", {}).get(DB, {}).keys() >= {*nodes})

    def break_starts(self, *nodes: str) -> None:
        self.services.missing_images.update((node, DB) for node in nodes)

    def repair_starts(self, *nodes: str) -> None:
        self.services.missing_images.difference_update((node, DB) for node in nodes)

    def try_start(self, node: str) -> None:
        """Break the node, move DB there, and return it after the first attempt, as a drill does."""
        self.break_starts(node)
        self.give_command(f"relocate {DB} {node}")
        self.wait_for_failures(node)
        self.give_command(f"relocate {DB} n1")
        self.wait_until_working()

    def set_config(self, *, restart: bool = False, **config: Any) -> None:
        """Count a change as the commands do. With the same settings, that is `hacore restart`."""
        old = self.resources[DB]
        new = count_change(replace(old, config=config), restart=restart)
        self.configure(DB, note_change(ClusterView(self.snapshot, self.sim.now), DB, old, new))

    def list_unready(self) -> list[str]:
        standbys = read_state(self.snapshot).placement.standbys
        return [node for node in NODES if standbys.judge(DB, node).readiness is Readiness.NOT_READY]

    def assert_nothing_is_left(self) -> None:
        status = status_of(self.snapshot)
        assert (status.failed_starts, status.failure_contexts) == ({}, {})


def test_failures_end_when_the_service_works_on_a_node_that_has_failed_too() -> None:
    cluster = FailingCluster()
    cluster.break_starts(*NODES)
    cluster.give_command(f"relocate {DB} n2")
    cluster.wait_for_failures(*NODES)
    cluster.stop(DB)
    cluster.request(DB, "ignored")  # as for the repair of its disk
    cluster.wait_until(10, lambda: not cluster.records)
    cluster.repair_starts(*NODES)
    cluster.request(DB, "started")
    cluster.wait_until(60, lambda: cluster.records.get(DB, {}).get("running"))
    cluster.assert_nothing_is_left()


@pytest.mark.parametrize("is_restarted", [False, True])
def test_two_broken_nodes_do_not_excuse_each_other(is_restarted: bool) -> None:
    cluster = FailingCluster()
    cluster.break_starts("n1", "n2")
    if is_restarted:
        cluster.set_config(restart=True)
    else:
        cluster.crash(DB)
    cluster.wait_for_failures("n1", "n2")
    cluster.wait_until_working("n3")
    assert cluster.list_unready() == ["n1", "n2"]


def test_failure_of_only_the_node_that_had_run_it_keeps_counting() -> None:
    cluster = FailingCluster()
    cluster.break_starts("n1")
    cluster.crash(DB)
    cluster.wait_until_working("n2")
    assert cluster.list_unready() == ["n1"]


def test_nodes_that_lack_the_program_of_a_new_configuration_keep_their_failures() -> None:
    cluster = FailingCluster()
    cluster.break_starts("n1", "n2")
    cluster.set_config(restart=True, command="new")
    cluster.wait_until_working("n3")
    assert cluster.list_unready() == ["n1", "n2"]


def test_nodes_that_lack_the_program_of_a_new_service_keep_their_failures() -> None:
    cluster = FailingCluster()
    cluster.stop(DB)
    cluster.configure(DB, None)
    cluster.wait_until(10, lambda: not cluster.records)
    cluster.break_starts("n1", "n2")
    cluster.configure(DB, Resource("n1"))
    cluster.wait_for_start(DB, "n3", 60)
    cluster.wait_until_working("n3")
    assert cluster.list_unready() == ["n1", "n2"]


def test_failure_from_before_the_outage_keeps_counting() -> None:
    cluster = FailingCluster()
    cluster.try_start("n2")
    cluster.break_starts("n1", "n3")
    cluster.crash(DB)
    cluster.wait_until(120, lambda: cluster.read_record(DB).get("failed_cycles"))
    cluster.repair_starts("n1", "n3")
    cluster.wait_until(120, lambda: cluster.read_record(DB).get("running"))
    assert cluster.list_unready() == ["n2"]


def test_correction_ends_the_failures_and_its_reversal_restores_them() -> None:
    cluster = FailingCluster()
    cluster.try_start("n2")
    cluster.set_config(restart=True)
    cluster.run(10)
    assert cluster.list_unready() == ["n2"]
    cluster.set_config(command="corrected")
    cluster.run(3)
    assert cluster.list_unready() == []
    cluster.set_config()
    cluster.run(3)
    assert cluster.list_unready() == ["n2"]
    cluster.set_config(restart=True, command="corrected")
    cluster.run(10)
    cluster.assert_nothing_is_left()


def test_dismissal_needs_no_outage_and_the_next_failure_counts_again() -> None:
    cluster = FailingCluster()
    cluster.try_start("n2")
    cluster.configure(DB, forget_failed_starts(cluster.resources[DB]))
    cluster.assert_uninterrupted(10)
    cluster.assert_nothing_is_left()
    cluster.try_start("n2")
    assert cluster.list_unready() == ["n2"]


@pytest.mark.parametrize(("has_new_hardware", "unready"), [(True, ["n3"]), (False, ["n2", "n3"])])
def test_failure_ends_with_the_hardware_of_its_node(has_new_hardware: bool, unready: list[str]) -> None:
    cluster = FailingCluster()
    cluster.try_start("n2")
    cluster.try_start("n3")
    cluster.sim.power_off("n2", "power")
    cluster.wait_until(60, lambda: cluster.status["nodes"]["n2"] != "online")
    if has_new_hardware:  # `hacore node add --replace` deletes the reports
        cluster.sim.store.transact({}, dict.fromkeys(list_report_keys("n2")))
    cluster.run(3)
    cluster.sim.boot("n2")
    cluster.wait_until(60, lambda: cluster.status["nodes"]["n2"] == "online")
    cluster.run(5)
    assert cluster.list_unready() == unready


def test_start_of_a_guest_that_was_moved_by_hand_is_no_failure_of_its_old_node() -> None:
    guest = "guest:vm1"
    cluster = SimulatedCluster(guest)
    cluster.disarm("freeze")
    cluster.stop_by_hand(guest, "n1")
    cluster.services.owners[guest] = "n2"
    cluster.start_by_hand(guest, "n2")
    cluster.give_command("arm-ha")
    cluster.wait_for_start(guest, "n2")
    assert status_of(cluster.snapshot).failed_starts == {}


@pytest.mark.parametrize("delay_s", [0.0, 1.0, 2.0, 5.0])
def test_restart_is_needed_exactly_if_the_start_has_used_the_change_that_was_taken_back(delay_s: float) -> None:
    cluster = FailingCluster()
    started: list[object] = []
    cluster.on_request(Start, lambda _, request: started.append(request.config))
    cluster.set_config(command="other")
    cluster.give(f"relocate {DB} n2", delay_s)
    cluster.set_config()
    cluster.wait_until_working("n2")
    assert cluster.show(DB).restart == ("needed" if started[-1] else None)
    cluster.assert_uninterrupted(5)


def test_start_whose_lrm_has_died_before_its_report_needs_a_restart_after_the_reversal() -> None:
    cluster = FailingCluster()
    cluster.set_config(command="other")
    cluster.on_request(Start, lambda *_: cluster.sim.schedule(0.0001, cluster.kill, "n1", "lrm"))
    cluster.crash(DB)
    cluster.run(20)
    cluster.set_config()
    assert cluster.show(DB).restart == "needed"
