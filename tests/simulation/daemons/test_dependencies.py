"""Dependencies and a service's own crash limit, with the real daemons in the simulator."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.admin.cli.output import format_problems
from hacore.core.daemons.report_draft import ReportDraft
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import ResourceAffinity, Rule, StartOrder
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.worker_requests import Start, Stop
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.checked_cluster import GIB, CheckedCluster
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, together, violates
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_results

pytestmark = traced_in_long_tests
SIDS = APP, DB, WEB = "ct:app", "vm:db", "ct:web"
STARTS = ["start db", "start app", "start web"]
STOPS = ["stop web", "stop app", "stop db"]


class Chain(CheckedCluster):
    """WEB on n3 requires APP on n1, which requires DB on n2."""

    def __init__(self, timeout_s: float = 300.0, **rules: Rule) -> None:
        super().__init__(*SIDS)
        app = StartOrder([APP], [DB], timeout_s, restart=True)
        self.set_rules(app=app, web=StartOrder([WEB], [APP], restart=True), **rules)
        self.run(8)
        self.actions: list[str] = []
        self.has_stopped_early = False
        """Whether the stop of another service has begun while WEB was running."""
        self.on_request(Start | Stop, self._record_action)

    def _record_action(self, _: SimProcess, request: Start | Stop) -> None:
        if isinstance(request, Stop) and request.sid != WEB and self.find_nodes(WEB):
            self.has_stopped_early = True
        self.actions.append(f"{type(request).__name__.lower()} {request.sid.partition(':')[2]}")

    def fail_probes(self) -> None:
        self.services.unresponsive.add(DB)
        self.wait_until(120, lambda: "unknown" in list_results(lrm_of(self.snapshot, "n2")).values())

    def await_restart(self) -> None:
        self.wait_until(120, lambda: "start web" in self.actions and self.is_running(*SIDS))
        self.run(8)


def stop_and_start(chain: Chain) -> None:
    chain.give(f"stop {DB} 10")
    chain.wait_until(60, lambda: chain.actions == STOPS)
    chain.run(5)
    assert chain.list_warnings(APP) == [WarningCode.WAITS_FOR_SERVICE]
    chain.request(DB, "started")


def shut_down_and_resume(chain: Chain) -> None:
    chain.give("shutdown-cluster")
    chain.wait_until(60, lambda: chain.actions == STOPS)
    chain.give("resume-cluster")


def relocate(chain: Chain) -> None:
    chain.give(f"relocate {DB} n3")


def restart(chain: Chain) -> None:
    chain.change(DB, version=1, restart_version=1)


def restart_and_replace_master(chain: Chain) -> None:
    restart(chain)
    chain.wait_until(30, lambda: chain.actions)
    chain.pause(master := chain.find_master(), "crm", 60)
    chain.wait_until(60, lambda: chain.find_master() != master)


@pytest.mark.thorough
@pytest.mark.parametrize(
    "change", [stop_and_start, shut_down_and_resume, relocate, restart, restart_and_replace_master]
)
def test_planned_stop_comes_after_those_of_dependents(change: Callable[[Chain], None]) -> None:
    chain = Chain()
    chain.services.hanging.add(WEB)  # otherwise the order could be right by chance
    change(chain)
    chain.await_restart()
    assert chain.actions == STOPS + STARTS
    assert not chain.has_stopped_early


def crash(chain: Chain) -> None:
    chain.crash(DB)


def crash_without_store(chain: Chain) -> None:
    for node in chain.nodes.values():
        node.store_refuses = True
    chain.run(3)
    chain.crash(DB)
    chain.wait_until(30, lambda: "start db" in chain.actions)
    chain.run(3)
    for node in chain.nodes.values():
        node.store_refuses = False


def crash_while_disarmed(chain: Chain) -> None:
    chain.give("disarm-ha freeze")
    chain.crash(DB)
    chain.give("arm-ha")


def lose_node(chain: Chain) -> None:
    chain.power_off("n2")


def reboot_node(chain: Chain) -> None:
    chain.shut_down("n2", "reboot")


@pytest.mark.thorough
@pytest.mark.parametrize("fault", [crash, crash_without_store, crash_while_disarmed, lose_node, reboot_node])
def test_dependents_restart_once_after_a_failure(fault: Callable[[Chain], None]) -> None:
    chain = Chain()
    fault(chain)
    chain.await_restart()
    assert [action for action in chain.actions if action in STARTS] == STARTS


@pytest.mark.thorough
def test_failed_stop_of_a_dependent_is_retried_after_growing_pauses() -> None:
    chain = Chain()
    chain.block_stops(WEB)
    chain.crash(DB)
    chain.run(80)
    assert 3 <= chain.actions.count("stop web") <= 7
    assert chain.list_warnings(WEB) == [WarningCode.WAITS_FOR_SERVICE, WarningCode.SERVICE_PROBLEM]
    chain.services.stuck.clear()
    chain.await_restart()
    assert chain.list_warnings(WEB) == []


def test_live_move_freeze_and_failed_probes_restart_nothing() -> None:
    chain = Chain()
    chain.fail_probes()
    chain.services.unresponsive.clear()
    chain.run(8)
    for command in (f"migrate {DB} n3", "disarm-ha freeze", "arm-ha"):
        chain.give(command)
    assert chain.find_nodes(DB) == ["n3"]
    chain.request(DB, "ignored")
    chain.run(8)
    assert chain.actions == []


def test_crashed_dependent_waits_for_evidence_that_the_required_service_runs() -> None:
    chain = Chain()
    chain.fail_probes()
    chain.crash(APP)
    chain.run(20)
    assert "start app" not in chain.actions
    chain.services.unresponsive.clear()
    chain.await_restart()
    assert "stop db" not in chain.actions


def test_companions_leave_for_a_maintenance_and_return() -> None:
    chain = Chain(near=together(APP, WEB), far=ResourceAffinity([APP, DB], "negative"))
    [home] = chain.find_nodes(APP)
    for verb in ("enable", "disable"):
        chain.actions.clear()
        chain.give(f"{verb}-node-maintenance {home}")
        chain.await_restart()
        assert chain.actions == STOPS[:2] + STARTS[1:]
    assert chain.services.running[home] == {APP, WEB}


def test_stop_waits_only_until_the_timeout() -> None:
    chain = Chain(timeout_s=20)
    chain.set_lock(APP, "backup")
    chain.give(f"stop {DB} 10")
    assert chain.find_nodes(DB)
    assert chain.list_warnings(DB) == [WarningCode.WAITS_FOR_DEPENDENTS]
    chain.wait_for_end(DB, 60)


def test_dependents_run_on_while_a_backup_delays_the_move() -> None:
    chain = Chain()
    chain.set_lock(DB, "backup")
    chain.run(10)
    relocate(chain)
    assert chain.actions == []
    chain.set_lock(DB, "")
    chain.await_restart()


def test_dependent_keeps_its_memory_even_on_an_overcommitted_node() -> None:
    chain = Chain()
    chain.set_memory(n1=GIB, n2=GIB, n3=GIB)
    chain.change(APP, memory="2G")
    chain.crash(DB)
    chain.await_restart()


def test_crash_of_a_member_restarts_dependents() -> None:
    cluster = CheckedCluster(APP, group := "group:db")
    cluster.configure(group, Resource("n2"))
    cluster.set_rules(app=StartOrder([APP], [group], restart=True))
    cluster.run(8)
    cluster.crash(group, "unit:server")
    cluster.wait_for_end(APP, 15)
    cluster.wait_for_running(APP, group)


@pytest.mark.thorough
@pytest.mark.parametrize("restart", [False, True])
def test_stopped_companion_of_a_group_stays_stopped_after_a_failover(restart: bool) -> None:
    cluster = CheckedCluster(group := "group:db")
    cluster.configure(APP, Resource("n1"))
    cluster.set_rules(pair=together(APP, group), app=StartOrder([APP], [group], restart=restart))
    cluster.wait_for_running(APP, group)
    cluster.stop(APP)
    cluster.power_off("n1")
    cluster.wait_for_recovery(group, "n1", 120)
    nodes = cluster.find_nodes(group)
    assert not cluster.find_nodes(APP)
    cluster.request(APP, "started")
    cluster.wait_for_running(APP, group, within_s=60)
    assert cluster.find_nodes(APP) == cluster.find_nodes(group) == nodes


def test_checker_finds_a_missed_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ReportDraft, "_record_start", lambda *_: None)
    chain = Chain()
    crash_while_disarmed(chain)
    with violates(f"DependentsFollow: {APP} has not restarted with {DB}"):
        chain.checker.check_availability()


def test_checker_finds_a_needless_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.core.manager.dependencies.STOPPING_STATES", {"migrate"})
    with violates(f"Calm: {APP} ran on n1"):
        Chain().give(f"migrate {DB} n3")


@pytest.mark.thorough
@pytest.mark.parametrize(("crash_limit", "crashes"), [(1, 1), (0, 3), (4, 4)])
def test_service_leaves_its_node_at_its_own_crash_limit(crash_limit: int, crashes: int) -> None:
    cluster = CheckedCluster(APP)
    cluster.configure(APP, Resource("n1", crash_limit=crash_limit))
    for _ in range(crashes):
        cluster.run(2)
        assert cluster.find_nodes(APP) == ["n1"]
        cluster.crash(APP)
        cluster.wait_for_running(APP)
    assert cluster.is_running_elsewhere(APP, "n1")


def test_status_joins_only_services_that_wait_for_the_same_one() -> None:
    cluster = SimulatedCluster("ct:other")
    databases = {"ct:shop": "ct:shop-db", "ct:till": "ct:shop-db", "ct:wiki": "ct:wiki-db"}
    cluster.set_rules(**{sid: StartOrder([sid], [database], restart=True) for sid, database in databases.items()})
    for sid, database in databases.items():
        cluster.configure(database, Resource("n1", "stopped"))
        cluster.configure(sid, Resource("n1"))
    cluster.run(20)
    shown = "\n".join(format_problems(cluster.read_status().problems))
    assert "`hacore start ct:wiki-db`" in shown
    assert [problem.services for problem in cluster.read_status().problems] == [["ct:shop", "ct:till"], ["ct:wiki"]]
