"""How a worker ends a start for an operator's stop or move, and which actions it publishes."""

import pytest

from hacore.core.evidence.observations import Observations, PendingStart, Report
from hacore.core.protocol.service_results import WHOLE, RunningAction
from hacore.core.supervision.part_machine import SLOW_ACTION_S
from hacore.core.supervision.parts import START_WAIT_S
from tests.unit.core.supervision.scripted_node import ABSENT, START_TIMEOUT_S, ScriptedNode

PENDING_LIMIT_S = 60.0


def abort_during(node: ScriptedNode, name: str) -> None:
    """Let the operator's request arrive as soon as this task has begun."""
    pause = node.pause

    def pause_and_abort(duration_s: float) -> None:
        if name in node.list_tasks():
            node.supervision.aborted_requests = {"1"}
        pause(duration_s)

    vars(node)["pause"] = pause_and_abort


@pytest.mark.parametrize("shown", [ABSENT, [PendingStart()]])
def test_stop_action_follows_an_aborted_start_whatever_the_monitor_finds(shown: Observations) -> None:
    node = ScriptedNode()
    node.durations_s["start db"] = START_TIMEOUT_S
    node.show_after("start db", db=shown)
    abort_during(node, "start db")
    assert node.run("started").is_aborted
    assert node.changes == "start db, stop db"
    assert SLOW_ACTION_S <= node.now_s < START_WAIT_S


def test_quick_start_finishes_and_no_further_member_starts() -> None:
    node = ScriptedNode("disk", "db")
    node.durations_s["start disk"] = SLOW_ACTION_S / 2
    abort_during(node, "start disk")
    assert node.run("started").is_aborted
    assert node.changes == "start disk, stop disk"
    assert not any(task.is_aborted for task in node.tasks)


def test_complete_start_is_kept_for_a_live_move() -> None:
    node = ScriptedNode()
    abort_during(node, "start db")
    assert node.work("started") == ("success", "start db")


@pytest.mark.parametrize("state", ["watch", "started"])
def test_aborted_repair_finishes_its_stop_and_starts_nothing(shop: ScriptedNode, state: str) -> None:
    shop.shown["app"] = ABSENT
    shop.durations_s["stop app"] = 2 * SLOW_ACTION_S
    abort_during(shop, "stop app")
    assert shop.run(state).is_aborted
    assert shop.changes == "stop app, stop db, stop disk"
    assert not any(task.is_aborted for task in shop.tasks)


@pytest.mark.parametrize(("duration_s", "limits_s"), [(SLOW_ACTION_S - 1, []), (10 * SLOW_ACTION_S, [77, None])])
def test_only_a_slow_stop_is_published_and_withdrawn(duration_s: float, limits_s: list[float | None]) -> None:
    node = ScriptedNode().launch()
    actions: list[RunningAction | None] = []
    node.supervision.notify = lambda sid: actions.append(node.supervision.report(sid)[WHOLE].action)
    node.durations_s["stop db"] = duration_s
    node.run("request_stop", timeout_s=77)
    assert [action and action.limit_s for action in actions] == limits_s


def test_pending_start_stays_published_after_its_worker() -> None:
    node = ScriptedNode()
    node.show_after("start db", db=[PendingStart()])
    action = node.run("started").health[WHOLE].action
    assert action
    assert (action.kind, action.limit_s) == ("start", START_TIMEOUT_S)
    assert node.run("watch").health[WHOLE].action == action


def test_start_that_is_aborted_before_its_action_needs_no_stop() -> None:
    node = ScriptedNode()
    abort_during(node, "monitor db")
    assert node.run("started").is_aborted
    assert node.calls == ["monitor db"]


def test_start_that_stays_pending_after_its_action_is_undone() -> None:
    node = ScriptedNode()
    node.show_after("start db", db=[PendingStart()])
    abort_during(node, "start db")
    assert node.run("started").is_aborted
    assert node.changes == "start db, stop db"
    assert node.now_s < START_WAIT_S


def leave_start_pending(*, is_lrm_new: bool = False) -> ScriptedNode:
    """Return a node on which a start has outlasted its worker, as that of a unit may."""
    node = ScriptedNode()
    vars(node)["find_start_timeout_s"] = lambda _: PENDING_LIMIT_S
    node.show_after("start db", db=[PendingStart()])
    node.run("started")
    if is_lrm_new:
        node.restart_lrm()
    return node


def test_new_lrm_publishes_a_pending_start() -> None:
    node = leave_start_pending(is_lrm_new=True)
    node.run("started")
    node.now_s += SLOW_ACTION_S + 1
    assert node.run("watch").health[WHOLE].action


@pytest.mark.parametrize("is_lrm_new", [False, True])
def test_move_by_the_master_waits_for_a_pending_start_until_its_timeout(is_lrm_new: bool) -> None:
    node = leave_start_pending(is_lrm_new=is_lrm_new)
    assert node.run("relocate", target="other").code == "success"
    assert node.now_s >= PENDING_LIMIT_S


@pytest.mark.parametrize("cause", ["operator", "shutdown", "check"])
def test_move_that_cannot_wait_ends_a_pending_start(cause: str) -> None:
    node = leave_start_pending()
    if cause == "operator":
        node.supervision.aborted_requests = {"1"}
    outcome = node.run("relocate", target="other", is_urgent=cause == "shutdown", has_failing_check=cause == "check")
    assert outcome.code == "success"
    assert node.now_s < PENDING_LIMIT_S


def test_move_by_the_master_continues_when_the_start_is_complete() -> None:
    node = leave_start_pending()
    pause = node.pause

    def pause_and_complete(duration_s: float) -> None:
        pause(duration_s)
        if node.now_s > PENDING_LIMIT_S / 2 and PendingStart() in node.shown["db"]:
            node.shown["db"] = [Report("running")]

    vars(node)["pause"] = pause_and_complete
    assert node.run("relocate", target="other").code == "success"
    assert PENDING_LIMIT_S / 2 < node.now_s < PENDING_LIMIT_S
