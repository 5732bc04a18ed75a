"""The runs of the campaign find one-line bugs that break no safety property, each within a few seeds."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.admin.explain import service_findings
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.run_evidence import EvidenceView
from hacore.core.daemons.defects import DefectReporter
from hacore.core.daemons.local_service import LocalService, LocalServices
from hacore.core.daemons.worker import Worker
from hacore.core.documents import progress
from hacore.core.documents.generation import generation_of
from hacore.core.manager import evacuation, remedies, services
from hacore.core.manager.placement.filters import Placement
from hacore.core.operations.service import Service
from hacore.core.protocol import durations
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.tables.service_table import STOP_CHOSEN
from hacore_lab.sim.faults.campaign import find_failure
from hacore_lab.sim.faults.fault_injection import assign_round_robin
from hacore_lab.sim.faults.local_faults import LocalFaultRun
from hacore_lab.sim.faults.member_faults import MemberFaultRun
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.tracing import untraced
from tests.support.planted_code import compile_changed

SEEDS = range(900_000, 900_040)
OUTDATED_NODES = vars(EvidenceView)["_outdated_nodes"].func


BUGS = {
    "any old report counts": (
        OUTDATED_NODES,
        "return reasons",
        'return dict.fromkeys(reasons, "")',
        "Truth",
        "quick_boot",
    ),
    "a report from before a boot counts": (
        OUTDATED_NODES,
        "elif not (self.has_lock(node) and",
        "elif not (True or",
        "Truth",
        "quick_boot",
    ),
    "evidence never expires": (LocalServices.list_unconfirmed, "< now_s", "< -inf", "Truth", "blocked_worker"),
    "a stalled daemon is not noticed": (progress.is_stalled, "> timing.overdue_s", "< 0", "Truth", "exception"),
    "a crash loop has no warning": (
        service_findings._check_topics,
        "view.is_crashing(sid)",
        "False",
        "Truth",
        "crash_loop_apart",
    ),
    "a crash is noticed after a minute": (LocalService.is_check_due, ">= interval_s", ">= 60", "Availability", ""),
    "a hanging node is never fenced": (DefectReporter.find_overdue, "if 0 < ", "if 0 > ", "Availability", "hang"),
    "a service that fails tries no other node": (
        services.ServiceStep._choose_node,
        'strategy = "next"',
        'return ""',
        "Availability",
        "crash_loop",
    ),
    "a chosen stop is not retried": (
        services.FACTS[STOP_CHOSEN],
        '== "started"',
        '== ""',
        "Availability",
        "dependent_stop",
    ),
    "a restart waits for mounts": (
        Worker._stop,
        "action == protocol.STOP_FOR_RESTART",
        "False",
        "Availability",
        "hanging_mount",
    ),
    "a fencing costs the quorum": (
        remedies.explain_quorum_cost,
        "2 * left >",
        "3 * left >=",
        "Calm",
        "hang_without_spare",
    ),
    "a shared hang resets each node": (
        remedies._explain_shared_cause,
        "if other != node and",
        "if False and",
        "Calm",
        "shared_hang",
    ),
    "a crash loop never slows down": (
        remedies.find_restart_pause_s,
        "crashes - 1",
        "0",
        "Calm",
        "crash_loop_apart",
    ),
    "failed starts never slow down": (durations.start_pause_s, "2.0 **", "1.0 **", "Calm", "start_everywhere"),
    "a crash loop moves its neighbors": (
        Placement._find_destination,
        'return ""',
        'return "".join(self.nodes_of(leader)[-1:])',
        "Calm",
        "crash_loop_apart",
    ),
    "a failed drain is repeated": (
        services._record_failed_move,
        "held = has_clients",
        "held = False",
        "Calm",
        "drain",
    ),
    "a refused start needs a stop": (
        Service._start_recorded,
        "if has_begun and",
        "if has_begun or",
        "Calm",
        "refusing_standby",
    ),
    "a stuck service is never recovered": (
        remedies.find_stuck,
        "if not settings.",
        "if settings.",
        "Availability",
        "stuck_beside_others",
    ),
    "a fencing ends the healthy services of a stuck node": (
        evacuation._is_awaited,
        "return _may_serve(state, sid)",
        "return False",
        "Calm",
        "stuck_beside_others",
    ),
    "a useless evacuation begins": (
        evacuation._try_placement,
        "if obstacle and sid",
        "if False and sid",
        "Calm",
        "stuck_beside_pinned",
    ),
    "a service that is stuck everywhere resets each node": (
        evacuation._explain_policy,
        "return remedies.explain_",
        'return "" and remedies.explain_',
        "Calm",
        "stuck_everywhere",
    ),
}
"""By name: the function, its old and new text, the violated property, and the local fault that shows it."""


def is_recovered(snapshot: Snapshot) -> bool:
    return generation_of(snapshot).number > 0


def hide_running_services(monkeypatch: pytest.MonkeyPatch) -> None:
    is_running = ClusterView.is_running
    monkeypatch.setattr(
        ClusterView, "is_running", lambda view, sid: is_running(view, sid) and not is_recovered(view.snapshot)
    )


def move_services_in_circles(monkeypatch: pytest.MonkeyPatch) -> None:
    choose = services.ServiceStep._choose_node

    def choose_another(step: services.ServiceStep, chooser: services.NodeChooser) -> str:
        others = step.round_state.placement.online - {step.old.node}
        if others and step.old.running and is_recovered(step.round_state.snapshot):
            return min(others)
        return choose(step, chooser)

    monkeypatch.setattr(services.ServiceStep, "_choose_node", choose_another)


def find_no_node(monkeypatch: pytest.MonkeyPatch) -> None:
    choose = services.ServiceStep._choose_node

    def choose_none(step: services.ServiceStep, chooser: services.NodeChooser) -> str:
        return "" if is_recovered(step.round_state.snapshot) else choose(step, chooser)

    monkeypatch.setattr(services.ServiceStep, "_choose_node", choose_none)


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize(
    ("plant", "kind", "violated", "checker"),
    [
        (hide_running_services, "lost_majority", "Truth", "is not shown as running"),
        (hide_running_services, "lost_all", "Truth", "is not shown as running"),
        (move_services_in_circles, "lost_majority", "Calm", "without a reason"),
        (move_services_in_circles, "lost_all", "Calm", "without a reason"),
        (find_no_node, "lost_all", "Availability", "could run, but is"),
    ],
)
def test_bug_is_found_after_a_recovery_or_a_restore(
    plant: Callable[[pytest.MonkeyPatch], None], kind: str, violated: str, checker: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    run = MemberFaultRun(1, assign_round_robin(2, 3), kind, nodes=3)
    run.crash = None
    with pytest.raises(ViolationError, match=f"{violated}: .*{checker}"):
        run.run()
    assert is_recovered(run.operation.snapshot)


@pytest.mark.thorough
def test_each_bug_can_be_planted() -> None:
    for function, old, new, *_ in BUGS.values():
        compile_changed(function, old, new)


@pytest.mark.slow
@untraced
@pytest.mark.parametrize("name", BUGS)
def test_campaign_finds_the_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function, old, new, violated, kind = BUGS[name]
    monkeypatch.setattr(function, "__code__", compile_changed(function, old, new))
    failures = (find_failure(LocalFaultRun(seed, 0, assign_round_robin(4, 3), kind, nodes=3)) for seed in SEEDS)
    assert violated in (failure.name for failure in failures if failure)
