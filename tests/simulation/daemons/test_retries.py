"""Failed moves, stops and starts are retried after growing pauses, and leave other services alone."""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise
from typing import Any

import pytest

from hacore.admin.explain.codes import WarningCode
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule, StartOrder
from hacore.core.documents.schema import Resource
from hacore.core.protocol.requests import Migrate, Request, Start, Stop
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
APP, DB = "ct:1", "ct:2"


class ObservedCluster(SimulatedCluster):
    """All services are on n1. ``attempts`` has, by kind and service, when and where each was tried."""

    def __init__(self, first: str, *others: str, **rules: Rule) -> None:
        super().__init__(first)
        for sid in others:
            self.configure(sid, Resource("n1"))
        self.set_rules(**rules)
        self.wait_for_running(first, *others)
        self.attempts: dict[tuple[type, str], list[tuple[float, str]]] = defaultdict(list)
        self.sim.before_request = self._record

    def _record(self, process: SimProcess, request: Request[Any]) -> None:
        if isinstance(request, Start | Stop | Migrate):
            node = request.target if isinstance(request, Migrate) else process.node.name
            self.attempts[type(request), request.sid].append((self.sim.now, node))

    def list_nodes(self, kind: type, sid: str) -> list[str]:
        return [node for _, node in self.attempts[kind, sid]]

    def assert_backed_off(self, kind: type, sid: str) -> None:
        pauses_s = [later - earlier for (earlier, _), (later, _) in pairwise(self.attempts[kind, sid])]
        assert 2 <= len(pauses_s) <= 12
        assert pauses_s[-1] >= self.timing.max_start_pause_s

    def find_warning(self, code: WarningCode) -> str:
        return next((warning.text for warning in self.read_status().warnings if warning.code == code), "")


@pytest.mark.thorough
def test_live_drain_backs_off_and_succeeds_later() -> None:
    sid = "vm:1"
    cluster = ObservedCluster(sid)
    cluster.services.stuck.add(sid)
    cluster.give("enable-node-maintenance n1", 200)
    cluster.assert_backed_off(Migrate, sid)
    assert cluster.list_nodes(Migrate, sid)[:2] == ["n2", "n3"]
    cluster.wait_until(10, lambda: f"{sid} could not be moved to n" in cluster.find_warning(WarningCode.MOVE_FAILED))
    cluster.services.stuck.clear()
    cluster.wait_until(70, lambda: cluster.is_running(sid) and cluster.find_nodes(sid) != ["n1"])
    assert not cluster.find_warning(WarningCode.MOVE_FAILED)


def test_service_that_can_neither_start_nor_move_its_data_backs_off() -> None:
    cluster = ObservedCluster(APP)
    services = cluster.services
    for faults in (services.with_local_data, services.failing, services.stuck):
        faults.add(APP)
    cluster.crash(APP)
    cluster.wait_until(30, lambda: cluster.read_record(APP).get("failed_cycles"))
    assert cluster.list_nodes(Migrate, APP) == ["n2", "n3"]


@pytest.mark.slow
def test_service_whose_data_cannot_move_is_rarely_stopped_for_a_drain() -> None:
    sid = "fa:109"  # nine moves fail
    cluster = ObservedCluster(sid)
    cluster.services.with_local_data.add(sid)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(90, lambda: len(cluster.attempts[Migrate, sid]) == 3)
    (first_s, _), _, (third_s, _) = cluster.attempts[Stop, sid]
    assert third_s - first_s >= cluster.timing.failback_delay_s
    assert cluster.list_nodes(Migrate, sid) == ["n2", "n3", "n2"]


@pytest.mark.thorough
def test_failback_backs_off() -> None:
    cluster = ObservedCluster("vm:1")
    cluster.services.stuck.add("vm:1")
    cluster.set_rules(home=NodeAffinity(["vm:1"], {"n2": 1}))
    cluster.run(100)
    assert cluster.list_nodes(Migrate, "vm:1") == ["n2", "n2"]
    assert "to n2" in cluster.find_warning(WarningCode.MOVE_FAILED)
    cluster.services.stuck.clear()
    cluster.wait_for_node("vm:1", "n2", 130)


def test_commands_do_not_wait_for_the_pause() -> None:
    cluster = ObservedCluster("vm:1")
    cluster.services.stuck.add("vm:1")
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(100, lambda: len(cluster.attempts[Migrate, "vm:1"]) == 7)
    cluster.run(3)
    cluster.services.stuck.clear()
    cluster.give_command("migrate vm:1 n3")
    cluster.wait_for_node("vm:1", "n3", 10)


def test_live_move_ends_if_its_target_fails_before_it_guards() -> None:
    cluster = ObservedCluster("vm:1")
    cluster.pause("n2", "lrm", 100)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_state("vm:1", "migrate", 10)
    cluster.power_off("n2")
    cluster.wait_for_node("vm:1", "n3", 60)
    assert cluster.list_nodes(Migrate, "vm:1") == ["n3"]


@pytest.mark.thorough
def test_cleanup_backs_off() -> None:
    cluster = ObservedCluster(APP)
    cluster.services.hidden.add(APP)
    cluster.run(200)
    cluster.assert_backed_off(Stop, APP)
    cluster.services.hidden.clear()
    cluster.wait_for_running(APP, within_s=70)


def test_stop_for_a_shutdown_backs_off() -> None:
    cluster = ObservedCluster(APP)
    cluster.services.stuck.add(APP)
    cluster.sim.send_signal(cluster.nodes["n1"], "lrm", "shutdown")
    cluster.run(150)
    cluster.assert_backed_off(Stop, APP)


def make_pair(**rules: Rule) -> ObservedCluster:
    return ObservedCluster(APP, DB, pair=ResourceAffinity([APP, DB], "positive"), **rules)


def break_application(cluster: ObservedCluster) -> None:
    cluster.services.failing.add(APP)
    cluster.services.running["n1"].discard(APP)


@pytest.mark.thorough
def test_companion_stays_while_a_service_fails_everywhere() -> None:
    cluster = make_pair()
    break_application(cluster)
    cluster.run(150)
    assert set(cluster.list_nodes(Start, APP)) == {"n1", "n2", "n3"}
    cluster.wait_until(100, lambda: cluster.read_record(APP)["node"] == "n1")
    cluster.services.failing.clear()
    cluster.wait_for_running(APP, within_s=70)
    cluster.run(15)
    assert cluster.find_nodes(APP) == ["n1"]
    assert not cluster.attempts[Stop, DB]


def test_companion_follows_when_the_service_runs_elsewhere() -> None:
    cluster = make_pair()
    break_application(cluster)
    cluster.wait_until(60, lambda: cluster.read_record(APP)["node"] == "n3")
    cluster.services.failing.clear()
    cluster.wait_until(30, lambda: cluster.is_running(APP, DB) and cluster.find_nodes(DB) == ["n3"])
    assert cluster.list_nodes(Start, DB) == ["n3"]


@pytest.mark.thorough
def test_needed_companion_comes_along_once_per_node() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]))
    break_application(cluster)
    cluster.run(400)
    assert cluster.list_nodes(Start, DB) == ["n2", "n3"]
    assert cluster.list_nodes(Start, APP) == sorted(cluster.list_nodes(Start, APP))
    for at_s, node in cluster.attempts[Start, DB]:
        assert at_s < min(start_s for start_s, where in cluster.attempts[Start, APP] if where == node)


@pytest.mark.thorough
def test_needed_companion_of_a_crash_loop_comes_along_once_per_node() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]))
    for _ in range(50):
        for node in cluster.find_nodes(APP):
            cluster.services.running[node].discard(APP)
        cluster.run(8)
    assert cluster.list_nodes(Start, DB) == ["n2", "n3"]


@pytest.mark.thorough
def test_companion_does_not_follow_each_failed_move() -> None:
    cluster = make_pair()
    cluster.services.stuck.add(APP)
    cluster.give("enable-node-maintenance n1", 100)
    assert cluster.list_nodes(Start, DB) == ["n2"]
