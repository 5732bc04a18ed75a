"""What follows from the monitors and health checks of a service that runs, and what is published about it."""

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.checks import is_unmonitored
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.settings_document import Settings
from hacore.core.evidence.observations import MainProcess, Observations, PendingStart, Report, Unmonitored
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.service_results import Health
from tests.unit.core.supervision.scripted_node import (
    ABSENT,
    APP_CHECK,
    BROKEN,
    CHECK,
    DISK_CHECK,
    ERROR,
    RUNS,
    SILENT,
    WHOLE_CHECK,
    ScriptedNode,
)

REPAIR_OF_DB = "stop app, stop db, start db, start app"


@pytest.mark.parametrize("is_new_lrm", [False, True])
def test_each_check_monitors_all_parts_once_and_at_the_same_time(shop: ScriptedNode, is_new_lrm: bool) -> None:
    if is_new_lrm:
        shop.restart_lrm()
    shop.durations_s = dict.fromkeys(["monitor disk", "monitor db", "monitor app"], 3)
    outcome = shop.run("watch")
    assert (outcome.code, outcome.health, shop.notices, shop.calls) == ("success", {}, [], [*shop.durations_s])
    assert shop.now_s < 4
    assert all(task.is_routine for task in shop.tasks)


@pytest.mark.parametrize("members", [(), ("disk", "db")])
def test_service_that_runs_already_is_adopted_once(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members, disk=RUNS, db=RUNS)
    assert (node.launch().changes, node.calls[-1], node.started.has(node.sid)) == ("", "claim db", True)
    assert node.started.parts == {f"ocf:{name}" for name in members}
    assert not any(task.is_routine for task in node.tasks)
    assert (node.answer("watch"), node.calls[-1]) == ("success", "monitor db")


def test_group_whose_first_part_does_not_run_is_stopped_before_its_start() -> None:
    node = ScriptedNode("disk", "db", db=RUNS)
    assert node.launch().changes == "stop db, start disk, start db"


@pytest.mark.parametrize("shown", [ABSENT, BROKEN, SILENT])
@pytest.mark.parametrize("is_new_lrm", [False, True])
def test_failed_part_restarts_with_the_later_ones(shop: ScriptedNode, shown: Observations, is_new_lrm: bool) -> None:
    if is_new_lrm:
        shop.restart_lrm()
    shop.shown["db"] = shown
    outcome = shop.run("watch")
    assert (outcome.code, outcome.failed_member, outcome.health) == ("success", "ocf:db", {})
    assert (shop.changes, shop.problems[0].partition(": ")[0]) == (REPAIR_OF_DB, "ocf:db")
    assert shop.calls.index("stop db") < shop.calls.index("barrier") < shop.calls.index("start db")


@pytest.mark.parametrize("shared_storage", [False, True])
def test_part_does_not_restart_before_its_writes_have_ended(shop: ScriptedNode, shared_storage: bool) -> None:
    shop.shown["db"], shop.pending_writes = ABSENT, "it may have pending writes"
    shop.run("watch", shared_storage=shared_storage)
    assert shop.changes == ("stop app, stop db, stop disk" if shared_storage else REPAIR_OF_DB)


@pytest.mark.parametrize(("shown", "member"), [({"disk": ABSENT}, "ocf:disk"), ({"db": ABSENT, "app": ABSENT}, "")])
def test_failure_of_the_first_part_ends_the_group(
    shop: ScriptedNode, shown: dict[str, Observations], member: str
) -> None:
    shop.shown |= {"disk": ABSENT, **shown}
    outcome = shop.run("watch")
    assert (outcome.code, outcome.failed_member, shop.changes) == ("down", member, "stop app, stop db, stop disk")


def test_failed_repair_is_tried_once(shop: ScriptedNode) -> None:
    shop.shown["app"] = ABSENT
    shop.effects["start app"] = bool
    assert shop.work("watch") == ("down", "stop app, start app, stop app, stop db, stop disk")


@pytest.mark.parametrize("is_end_known", [False, True])
def test_end_that_is_known_is_no_problem(node: ScriptedNode, is_end_known: bool) -> None:
    node.shown["db"] = ABSENT
    assert node.answer("watch", is_end_known=is_end_known) == "down"
    assert node.problems == ([] if is_end_known else ["ocf:db: it is not running"])
    node.effects["start db"] = bool
    node.run("started", is_end_known=is_end_known)
    assert node.problems == ["ocf:db: it is not running"]


def test_remains_of_an_earlier_run_are_cleaned_up_without_a_problem(node: ScriptedNode) -> None:
    node.shown["db"] = ABSENT
    node.restart_lrm()
    assert node.work("started", is_end_known=True) == ("success", "stop db, start db")
    assert (node.problems, node.events) == ([], ["service_starting", "service_started"])


@pytest.mark.parametrize("shown", [ERROR, [Report("missing", "no idea")]])
def test_part_without_a_clear_answer_is_unknown_and_left_running(shop: ScriptedNode, shown: Observations) -> None:
    shop.shown["db"] = shown
    outcome = shop.run("watch")
    assert (outcome.code, outcome.health) == (
        "unknown",
        {"ocf:db": Health("unobserved", detail=Reason(Cause.OTHER, "ocf:db", "no idea"))},
    )
    assert (shop.changes, shop.calls.count("monitor db"), shop.problems) == ("", 3, ["ocf:db: no idea"] * 2)
    assert [task.is_routine for task in shop.tasks if task.part == "ocf:db"] == [True, False, False]
    assert 2 < shop.now_s < 4
    shop.shown["db"] = RUNS
    assert (shop.answer("watch"), shop.states) == ("success", {})


def test_new_request_leaves_an_unknown_service_running(node: ScriptedNode) -> None:
    node.shown["db"] = ERROR
    assert node.work("started") == ("unknown", "")


def test_only_three_timeouts_in_a_row_are_a_failure() -> None:
    node, answers = ScriptedNode().launch(), iter([[Report("error", "first")], SILENT, SILENT])
    node.effects["monitor db"] = lambda: node.shown.update(db=next(answers))
    assert (node.answer("watch"), node.changes, node.problems[0]) == ("unknown", "", "ocf:db: first")


def test_pending_start_does_not_hide_a_failure(node: ScriptedNode) -> None:
    node.shown["db"] = [*BROKEN, PendingStart()]
    assert node.answer("watch") == "down"


def test_exception_in_a_monitor_is_no_answer(node: ScriptedNode) -> None:
    node.make_fail("monitor db", ZeroDivisionError)
    assert node.work("watch") == ("unknown", "")


def test_silence_is_no_failure_of_a_service_that_was_not_started() -> None:
    assert ScriptedNode(db=SILENT).work("stopped") == ("unknown", "")


@pytest.mark.parametrize(
    ("members", "state", "code", "monitors"),
    [((), "stopped", "success", 3), ((), "watch", "unknown", 3), (("db",), "stopped", "success", 1)],
)
def test_missing_agent_shows_an_end_only_if_nothing_was_started(
    members: tuple[str, ...], state: str, code: str, monitors: int
) -> None:
    node = ScriptedNode(*members, db=[Report("missing")])
    assert (node.answer(state), len(node.calls)) == (code, monitors)


def test_unknown_part_does_not_keep_another_one_down(shop: ScriptedNode) -> None:
    shop.shown |= {"disk": ERROR, "db": ABSENT}
    assert (shop.answer("watch"), shop.changes, shop.states) == ("success", REPAIR_OF_DB, {"disk": "unobserved"})


def test_failure_is_repaired_while_another_monitor_hangs(shop: ScriptedNode) -> None:
    shop.durations_s["monitor disk"] = 100
    shop.effects["monitor db"] = lambda: shop.now_s > 20 and not shop.changes and shop.shown.update(db=ABSENT)
    outcome = shop.run("watch")
    assert (outcome.code, shop.changes) == ("success", REPAIR_OF_DB)
    assert outcome.health == {
        "ocf:disk": Health("unobserved", detail=Reason(Cause.OTHER, "ocf:disk", "its monitor is overdue"))
    }
    assert (shop.notices[0], shop.now_s < 30) == ({"disk": "unobserved"}, True)
    shop.effects.clear()
    assert (shop.run("watch").health, "monitor disk" in shop.list_tasks()) == ({}, False)


def test_answer_from_before_a_job_does_not_count(shop: ScriptedNode) -> None:
    shop.durations_s["monitor disk"], shop.shown["app"] = 10, ABSENT
    shop.run("watch")
    shop.pause(10)
    shop.shown["disk"] = ABSENT
    assert shop.answer("watch") == "down"


def test_each_failure_is_published_before_a_slow_stop(shop: ScriptedNode) -> None:
    shop.durations_s |= {"stop app": 5}
    for _ in range(2):
        shop.shown["app"] = ABSENT
        shop.run("watch")
        assert shop.notices[0] == {"app": "failed"}


def test_failure_is_published_before_a_quick_cleanup(node: ScriptedNode) -> None:
    node.shown["db"] = ABSENT
    assert (node.run("watch").health, node.notices) == ({}, [{"": "failed"}])
    assert (node.launch().answer("watch", restart=True), node.notices) == ("down", [{"": "stopping"}])


def test_exit_makes_its_part_unknown_until_the_next_monitor(shop: ScriptedNode) -> None:
    shop.shown["db"] = [MainProcess(is_alive=True, pid=7)]
    shop.run("watch")
    shop.supervision.record_exit(shop.sid)
    assert shop.states == {"db": "unobserved"}
    assert (shop.run("watch").health, [task.is_routine for task in shop.tasks]) == ({}, [True, False, True])


@pytest.mark.parametrize(
    ("checks", "states"),
    [({}, {"db": "unmonitored"}), ({"db": CHECK}, {"db": "starting"}), ({"": CHECK}, {"": "starting"})],
)
def test_part_without_a_process_is_unmonitored_unless_it_is_checked(
    shop: ScriptedNode, checks: dict[str, object], states: dict[str, str]
) -> None:
    shop.shown["db"] = [*RUNS, Unmonitored()]
    assert (shop.answer("watch", checks=checks), shop.states) == ("success", states)


@pytest.mark.parametrize(
    ("holds", "checks", "has_life"),
    [
        ([], {}, True),
        (["container:web"], {}, True),
        (["address:10.0.0.5"], {}, False),
        (["vg:data", "mount:/srv"], {}, False),
        (["address:10.0.0.5"], {"other": CHECK}, True),
    ],
)
def test_group_is_unmonitored_only_if_no_member_shows_life(
    holds: list[str], checks: dict[str, object], has_life: bool
) -> None:
    node = ScriptedNode("oneshot", "other")
    node.config["other"] = {"holds": holds}
    node.launch(checks=checks)
    node.shown["oneshot"] = [*RUNS, Unmonitored()]
    health = node.run("watch", checks=checks).health
    assert (health["ocf:oneshot"].state, is_unmonitored(health)) == ("unmonitored", not has_life)


# ----------------------------------------------------------------------------------------------------- health checks


def test_later_parts_wait_for_the_first_success_of_a_check() -> None:
    checks = {"disk": CHECK, "": CHECK}
    node = ScriptedNode("disk", "db").launch(checks=checks)
    assert (node.changes, node.states) == ("start disk", {"disk": "starting", "db": "waiting"})
    assert node.work("watch", checks=checks) == ("success", "")
    node.end_check("disk", "passed")
    assert (node.run("watch", checks=checks).failed_member, node.changes) == ("", "start db")
    assert node.states == {"disk": "healthy", "": "starting"}


def test_unhealthy_part_is_restarted_with_a_new_check(shop: ScriptedNode) -> None:
    shop.run("watch", checks=APP_CHECK)
    shop.end_check("app", "failed")
    assert (shop.run("watch", checks=APP_CHECK).failed_member, shop.changes) == ("ocf:app", "stop app, start app")
    assert (shop.problems, shop.states) == (["ocf:app: health check failed: no page"], {"app": "starting"})


@pytest.mark.parametrize(("checks", "states"), [({"disk": {"tcp": "other:81"}}, {"disk": "starting"}), ({}, {})])
def test_failure_of_a_changed_or_removed_check_restarts_nothing(
    shop: ScriptedNode, checks: dict[str, JSON], states: dict[str, str]
) -> None:
    shop.run("watch", checks=DISK_CHECK)
    shop.end_check("disk", "failed")
    assert shop.work("watch", checks=checks) == ("success", "")
    assert (shop.problems, shop.states) == ([], states)


def test_failure_of_a_changed_check_does_not_restart_a_plain_service() -> None:
    node = ScriptedNode().launch(checks=WHOLE_CHECK)
    node.end_check("", "failed")
    assert node.work("watch", checks={"": {"tcp": "other:81"}}) == ("success", "")
    assert (node.problems, node.states) == ([], {"": "starting"})


def test_unhealthy_group_is_stopped(shop: ScriptedNode) -> None:
    shop.run("watch", checks=WHOLE_CHECK)
    shop.end_check("", "failed")
    assert shop.answer("watch", checks=WHOLE_CHECK) == "down"
    assert (shop.problems, shop.get_check("")) == (["group:shop: health check failed: no page"], None)


def test_repair_begins_the_check_of_the_whole_group_again(shop: ScriptedNode) -> None:
    shop.run("watch", checks=WHOLE_CHECK)
    shop.end_check("", "failed")
    shop.shown["db"] = ABSENT
    assert shop.work("watch", checks=WHOLE_CHECK) == ("success", REPAIR_OF_DB)


def test_unhealthy_service_stays_so_if_its_stop_fails() -> None:
    node = ScriptedNode().launch(checks=WHOLE_CHECK)
    node.end_check("", "failed")
    node.make_fail("stop db")
    for _ in range(2):
        assert node.answer("watch", checks=WHOLE_CHECK) == "unknown"
        assert (node.changes, node.states) == ("stop db", {"": "unhealthy"})


@pytest.mark.parametrize("state", ["watch", "request_stop"])
def test_checks_end_before_a_stop(shop: ScriptedNode, state: str) -> None:
    shop.run("watch", checks=DISK_CHECK)
    shop.effects["stop app"] = lambda: shop.shown.update(app=RUNS if shop.get_check("disk") else ABSENT)
    assert shop.answer(state, restart=True, checks=DISK_CHECK) in {"down", "success"}


@pytest.mark.parametrize(
    ("record", "is_working", "is_known", "is_checked"),
    [
        (ServiceRecord("started", "n1", "1"), False, True, True),
        (ServiceRecord("freeze", "n1", "1"), False, True, False),
        (ServiceRecord("started", "n2", "1"), True, True, False),
        (ServiceRecord("started", "n2", "1"), False, False, False),
        (None, False, False, False),
    ],
)
def test_only_the_services_of_this_node_are_remembered(
    record: ServiceRecord | None, is_working: bool, is_known: bool, is_checked: bool
) -> None:
    node = ScriptedNode().launch(checks=WHOLE_CHECK)
    duties = NodeDuties("n1", Status(services={node.sid: record}), {}, LrmStatus(), Settings()) if record else None
    node.supervision.retain(duties, [node.sid] if is_working else [])
    assert (node.sid in node.supervision.services, bool(node.get_check(""))) == (is_known, is_checked)
