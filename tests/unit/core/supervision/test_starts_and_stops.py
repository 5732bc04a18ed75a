"""When the parts of a service start and stop, and when the service counts as ended."""

from collections.abc import Collection
from typing import Any
from unittest.mock import Mock

import pytest

from hacore.core.documents.checks import LONG_START_S
from hacore.core.evidence.observations import Leftover, Observations, PendingStart, Processes, Unknown
from hacore.core.operations.driver import (
    Config,
    MoveFailedError,
    NodeTies,
    NotInstalledError,
    Registered,
    ServiceError,
    StartRefusedError,
)
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.worker_requests import Migrate, Probe, Start
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.parts import START_WAIT_S
from tests.support.permits import accept_permit
from tests.support.service_handle import fails
from tests.unit.core.supervision.scripted_node import (
    ABSENT,
    BROKEN,
    CHECK,
    DISK_CHECK,
    ERROR,
    RUNS,
    SILENT,
    WHOLE_CHECK,
    ScriptedNode,
)

HOLDS = ("container:db",)
STOP_OF_ALL = "stop app, stop db, stop disk"


# ------------------------------------------------------------------------------------------------------------ starts


def test_each_part_starts_when_the_one_before_it_is_found_running(shop: ScriptedNode) -> None:
    probe = ["monitor disk", "monitor db", "monitor app"]
    assert shop.list_tasks() == [*probe, "start disk", probe[0], "start db", probe[1], "start app", probe[2]]
    assert (shop.started.parts, shop.started.read(shop.sid)) == ({"ocf:disk", "ocf:db", "ocf:app"}, shop.config)
    assert (shop.states, shop.notices, shop.problems) == ({}, [], [])
    assert "barrier" not in shop.calls


@pytest.mark.parametrize("members", [(), ("db",)])
def test_records_precede_the_start(members: tuple[str, ...]) -> None:
    node, seen = ScriptedNode(*members), []
    node.effects["start db"] = lambda: seen.append((node.started.has(node.sid), bool(node.started.parts)))
    assert node.answer("started") == "failed"
    assert node.calls[-3:] == ["stop db", "monitor db", "barrier"]
    assert (seen, node.changes, node.started.configs) == ([(True, bool(members))], "start db, stop db", {})


@pytest.mark.parametrize("members", [(), ("db", "app")])
def test_part_that_counts_as_failed_in_each_recurring_monitor_starts_and_stops(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members, db=BROKEN)
    node.shown_unstarted["db"] = ABSENT
    node.show_after("stop db", db=BROKEN)
    assert node.launch().changes.startswith("start db")
    assert node.answer("request_stop") == "success"
    assert node.work("stopped") == ("success", "")


@pytest.mark.parametrize("members", [(), ("db",)])
def test_lenient_answer_shows_no_end_of_a_part_that_was_started(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members).launch()
    node.shown_unstarted["db"] = ABSENT
    assert node.work("watch") == ("success", "")
    node.make_fail("stop db")
    assert [node.answer("request_stop"), node.answer("request_stop")] == ["stuck", "stuck"]


def test_slow_start_action_does_not_postpone_the_later_parts() -> None:
    node = ScriptedNode("db", "app")
    node.durations_s["start db"] = 2 * START_WAIT_S
    assert (node.launch().changes, node.states) == ("start db, start app", {})


def test_later_check_continues_a_start_that_stays_pending() -> None:
    node = ScriptedNode("db", "app")
    node.show_after("start db", db=[PendingStart()])
    assert (node.launch().changes, node.states) == ("start db", {"db": "waiting", "app": "waiting"})
    assert START_WAIT_S < node.now_s < START_WAIT_S + 2
    assert node.work("watch") == ("success", "")
    node.shown["db"] = RUNS
    assert (node.run("watch").failed_member, node.changes, node.states) == ("", "start app", {})


@pytest.mark.parametrize("members", [(), ("disk", "db")])
@pytest.mark.parametrize(("duration_s", "code"), [(LONG_START_S - 1, "retry"), (LONG_START_S, "failed")])
def test_start_that_fails_late_is_not_retried(members: tuple[str, ...], duration_s: float, code: str) -> None:
    node = ScriptedNode(*members)
    node.make_fail("start db")
    node.durations_s["start db"] = duration_s
    assert node.answer("started", retries_left=1) == code
    node.durations_s.clear()
    assert node.answer("started", retries_left=1) == "retry"


@pytest.mark.parametrize("members", [(), ("disk", "db")])
def test_check_gives_up_a_pending_start_that_fails_late(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members)
    node.show_after("start db", db=[PendingStart()])
    node.launch().pause(LONG_START_S)
    assert node.work("watch") == ("success", "")
    node.shown["db"] = BROKEN
    assert (node.answer("watch"), "start" in node.changes) == ("failed", False)


def test_slow_start_that_has_succeeded_does_not_count_at_the_next_crash() -> None:
    node = ScriptedNode("disk", "db")
    node.durations_s["start db"] = 2 * LONG_START_S
    node.launch().shown["db"] = ABSENT
    assert node.work("watch") == ("success", "stop db, start db")


def test_check_that_passes_right_after_a_start_does_not_make_it_fail(monkeypatch: pytest.MonkeyPatch) -> None:
    node = ScriptedNode("disk", "db")
    monkeypatch.setattr(node, "find_lock", lambda *_: node.end_check("disk", "passed") if node.changes else None)
    assert node.launch(checks=DISK_CHECK).changes == "start disk"


def test_start_is_no_success_if_a_part_that_it_has_not_started_is_unknown() -> None:
    node = ScriptedNode("disk", "db")
    node.launch(checks=DISK_CHECK)
    node.shown |= {"disk": ERROR, "db": ERROR}
    host: Any = node
    job = Job("2", node.sid, "started", node.config, checks=DISK_CHECK)
    operations = JobOperations(host, node.supervision, job, accept_permit(job))
    node.finish(operations.start(Start(node.sid, node.config)))
    with fails("no idea"):
        node.finish(operations.probe(Probe(node.sid, node.config)))


def test_pending_start_is_stopped() -> None:
    assert ScriptedNode(db=[PendingStart()]).work("request_stop") == ("success", "stop db")


@pytest.mark.parametrize("kind", [ServiceError, ZeroDivisionError])
def test_failed_start_is_undone_whatever_the_monitor_shows(kind: type[Exception]) -> None:
    node = ScriptedNode("disk", "db", "app")
    node.make_fail("start db", kind)
    assert node.work("started") == ("failed", "start disk, start db, stop db, stop disk")
    (problem,) = node.problems
    assert (problem == "start db fails") == (kind is ServiceError)
    assert "start db fails" in problem


@pytest.mark.parametrize(
    ("call", "kind"), [("start db", StartRefusedError), ("start db", NotInstalledError), ("claim db", ServiceError)]
)
@pytest.mark.parametrize("members", [(), ("disk", "db")])
def test_refused_part_gets_no_stop(members: tuple[str, ...], call: str, kind: type[Exception]) -> None:
    node = ScriptedNode(*members)
    node.make_fail(call, kind)
    assert (node.answer("started"), node.problems) == ("failed", [f"{call} fails"])
    assert ("stop db" in node.calls, "stop disk" in node.calls) == (False, bool(members))
    assert (node.started.parts, node.started.configs) == (set(), {})


@pytest.mark.parametrize("members", [(), ("db",), ("disk", "db")])
def test_refused_service_leaves_only_after_the_barrier(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members)
    node.make_fail("start db", StartRefusedError)
    assert node.answer("started") == "failed"
    node.pending_writes = "it may have pending writes"
    assert node.work("relocate") == ("stuck", "")
    node.pending_writes = ""
    assert (node.work("relocate"), node.calls[-1]) == (("success", ""), "flush")


@pytest.mark.parametrize("members", [(), ("db",)])
@pytest.mark.parametrize("is_new_lrm", [False, True])
def test_failed_stop_does_not_trap_a_part_that_was_never_started(members: tuple[str, ...], is_new_lrm: bool) -> None:
    node = ScriptedNode(*members, db=[*ERROR, Processes("")])
    node.make_fail("stop db")
    assert node.work("relocate") == ("stuck", "stop db")
    assert node.work("relocate") == ("stuck", "stop db")
    if is_new_lrm:
        node.restart_lrm()
    node.shown["db"] = ABSENT
    assert (node.work("relocate"), node.calls[-1]) == (("success", ""), "flush")


@pytest.mark.parametrize("members", [(), ("db",)])
@pytest.mark.parametrize("shown", [RUNS, BROKEN, [PendingStart()], [*ERROR, Processes("7")], [*ABSENT, Leftover("x")]])
def test_part_that_was_seen_needs_its_stop_action(members: tuple[str, ...], shown: Observations) -> None:
    node = ScriptedNode(*members, db=shown)
    node.make_fail("stop db")
    assert node.answer("request_stop") == "stuck"
    node.restart_lrm()
    node.shown["db"] = ABSENT
    assert node.work("relocate") == ("stuck", "stop db")


@pytest.mark.parametrize("members", [(), ("db",)])
def test_part_that_shows_only_after_its_stop_needs_another_one(members: tuple[str, ...]) -> None:
    node = ScriptedNode(*members, db=ERROR)
    node.show_after("stop db", db=RUNS)
    assert node.answer("relocate") == "stuck"
    node.shown["db"] = ABSENT
    node.make_fail("stop db")
    assert node.work("relocate") == ("stuck", "stop db")


@pytest.mark.parametrize("shown", [RUNS, [PendingStart()]])
def test_member_that_was_seen_counts_as_started_although_another_one_is_unknown(shown: Observations) -> None:
    node = ScriptedNode("disk", "db", disk=shown, db=ERROR)
    assert node.work("stopped") == ("unknown", "")
    node.restart_lrm()
    node.shown.clear()
    assert node.work("relocate") == ("success", "stop disk")


class PermittingNode(ScriptedNode):
    """Its members may start the later ones."""

    runs_commands = True

    def __init__(self, *members: str) -> None:
        super().__init__(*members)
        self.permissions: dict[str, bool] = {}
        machine: Any = self.side_effects
        machine.take_baseline = lambda: None

    def set_permission(self, sid: str, _: object, *, is_granted: bool) -> None:
        self.permissions[sid] = is_granted


@pytest.mark.parametrize("kind", [ServiceError, StartRefusedError, NotInstalledError])
def test_member_that_has_not_started_leaves_no_permission_of_a_later_one(kind: type[Exception]) -> None:
    node = PermittingNode("disk", "db")
    node.make_fail("start disk", kind)
    assert (node.answer("started"), node.problems) == ("failed", ["start disk fails"])
    assert node.permissions == {"ocf:db": False}


def test_killed_member_leaves_no_permission_of_a_later_one() -> None:
    node: Any = PermittingNode("disk", "db")
    node.shown = {"disk": RUNS, "db": RUNS}
    Service(node, node.sid, node.config).kill()
    assert node.permissions == {"ocf:db": False}


def test_member_that_a_repair_has_stopped_is_recorded_again_only_after_its_claim(shop: ScriptedNode) -> None:
    recorded: list[set[str]] = []
    shop.shown["app"] = [*BROKEN, Leftover("a mount")]
    shop.effects["claim app"] = lambda: recorded.append({*shop.started.parts})
    assert shop.work("watch") == ("success", "stop app, start app")
    assert recorded == [{"ocf:disk", "ocf:db"}]


def test_end_of_a_slow_start_is_reported_by_a_check_and_so_is_that_of_a_repair() -> None:
    node = ScriptedNode("db", "app")
    node.show_after("start app", app=[*RUNS, PendingStart()])
    assert (node.answer("started"), node.events) == ("success", ["service_starting"])
    node.effects.clear()
    node.shown["app"] = RUNS
    assert (node.answer("watch"), node.events) == ("success", ["service_started"])
    node.shown["app"] = BROKEN
    assert (node.answer("watch"), node.events) == ("success", ["member_failed", "service_started"])


def test_timeout_of_a_start_does_not_count_for_the_next_job(shop: ScriptedNode) -> None:
    shop.supervision.services[shop.sid].has_start_timed_out = True
    assert not shop.run("watch").has_start_timed_out


def test_start_that_no_monitor_confirms_has_failed() -> None:
    node = ScriptedNode()
    node.show_after("start db", db=ERROR)
    assert node.work("started") == ("failed", "start db, stop db")


@pytest.mark.parametrize(
    ("shown", "changes"), [([*ERROR, Processes("")], "stop db, start db"), ([Unknown("no engine")], "")]
)
def test_unknown_part_is_stopped_before_its_start_if_its_agent_answers(shown: Observations, changes: str) -> None:
    node = ScriptedNode(db=shown)
    assert node.work("stopped") == ("unknown", "")
    assert node.work("started") == ("success" if changes else "unknown", changes)


# ------------------------------------------------------------------------------------------------------------- stops


def test_parts_stop_in_reverse_order_before_the_flush(shop: ScriptedNode) -> None:
    shop.durations_s["stop app"] = 20
    assert (shop.answer("request_stop"), shop.changes, shop.calls[-1]) == ("success", STOP_OF_ALL, "flush")
    assert (shop.started.parts, shop.started.configs, shop.supervision.services) == (set(), {}, {})
    assert shop.notices == [{"app": "stopping"}, {"db": "stopping", "app": "waiting"}], "only the slow stop and its end"
    assert shop.list_tasks().count("monitor disk") == 1


def test_failed_stop_leaves_the_earlier_parts_running(shop: ScriptedNode) -> None:
    shop.make_fail("stop db")
    assert shop.work("request_stop") == ("stuck", "stop app, stop db")
    assert (str(shop.failure), shop.problems) == ("stop db fails", ["stop db fails"])
    assert (shop.states, shop.started.has(shop.sid)) == ({"db": "stuck", "app": "waiting"}, True)
    assert (shop.answer("started"), shop.changes, shop.states) == ("success", "start app", {})


@pytest.mark.parametrize(
    ("shown", "code"),
    [
        (RUNS, "stuck"),
        ([*RUNS, Unknown("")], "stuck"),
        ([Leftover("a mount")], "stuck"),
        (BROKEN, "success"),
        (SILENT, "success"),
    ],
)
def test_only_a_sign_of_the_part_outweighs_its_stop(node: ScriptedNode, shown: Observations, code: str) -> None:
    node.show_after("stop db", db=shown)
    assert node.answer("request_stop") == code


def test_failed_stop_names_what_is_left(node: ScriptedNode) -> None:
    node.show_after("stop db", db=[Leftover("a mount")])
    assert node.answer("request_stop") == "stuck"
    assert "a mount" in str(node.failure)


def test_part_that_is_started_again_during_the_stop_of_an_earlier_one_is_noticed(shop: ScriptedNode) -> None:
    shop.show_after("stop disk", disk=ABSENT, db=RUNS)
    assert (shop.answer("relocate"), str(shop.failure)) == ("stuck", "ocf:db: it still runs after its stop")


def test_part_that_fails_during_a_stop_is_stopped_too(shop: ScriptedNode) -> None:
    shop.shown["db"] = BROKEN
    shop.durations_s |= {"monitor db": 5, "stop app": 10}
    assert (shop.answer("request_stop"), shop.changes, shop.problems) == ("success", STOP_OF_ALL, [])


@pytest.mark.parametrize("state", ["request_stop", "relocate"])
def test_stop_does_not_wait_for_a_slow_monitor(shop: ScriptedNode, state: str) -> None:
    shop.durations_s["monitor db"] = 100
    assert shop.work(state) == ("success", STOP_OF_ALL)
    assert 2 < shop.now_s < 3


def test_stop_waits_for_the_monitor_of_a_part_without_a_record() -> None:
    node = ScriptedNode("disk", "db").launch(checks=DISK_CHECK)
    node.restart_lrm()
    node.shown["db"], node.durations_s["monitor db"] = RUNS, 30
    assert node.work("request_stop") == ("success", "stop db, stop disk")


def test_unknown_part_is_stopped_on_request(shop: ScriptedNode) -> None:
    shop.shown["db"] = [Unknown("no engine")]
    assert shop.answer("watch") == "unknown"
    assert shop.work("request_stop") == ("success", STOP_OF_ALL)


def test_errors_of_later_parts_do_not_count_while_the_first_is_stopped() -> None:
    node = ScriptedNode("disk", "db")
    node.shown["db"], node.durations_s["monitor disk"] = [*ERROR, Processes("")], 5
    assert (node.answer("stopped"), node.calls, node.problems) == ("success", ["monitor disk", "monitor db"], [])
    assert (node.started.configs, node.supervision.services) == ({}, {})


@pytest.mark.parametrize(("shown", "changes"), [(ABSENT, "stop db, stop ip"), (RUNS, "stop app, stop db, stop ip")])
def test_errors_of_a_part_without_a_record_count_unless_an_earlier_one_is_absent(
    shown: Observations, changes: str
) -> None:
    node = ScriptedNode("ip", "db", "app").launch(checks={"db": CHECK})
    node.shown |= {"db": shown, "app": [*BROKEN, Processes("")]}
    assert node.work("request_stop") == ("success", changes)


@pytest.mark.parametrize("held", [Leftover("it still runs"), Unknown("no engine")])
def test_service_has_not_ended_before_what_it_has_declared(node: ScriptedNode, held: Leftover | Unknown) -> None:
    node.side_effects.held["container:db"] = held
    assert node.answer("request_stop", holds=HOLDS) != "success"
    node.started.remove(node.sid)
    node.restart_lrm()
    assert node.answer("request_stop", holds=HOLDS) == "stuck"


def test_service_has_not_ended_before_its_writes(node: ScriptedNode) -> None:
    node.pending_writes = "it may have pending writes"
    assert (node.answer("relocate"), node.started.has(node.sid)) == ("stuck", True)
    node.pending_writes = ""
    assert (node.answer("relocate"), node.calls[-1]) == ("success", "flush")


@pytest.mark.parametrize("state", ["relocate", "migrate"])
def test_flush_that_a_restart_has_left_out_precedes_a_move(node: ScriptedNode, state: str) -> None:
    assert (node.answer("watch", restart=True), node.calls[-1]) == ("down", "barrier")
    if state == "migrate":
        node.launch()
    node.pending_writes = "it may have pending writes"
    assert (node.answer(state, target="n2"), "migrate db" in node.calls) == ("stuck", False)
    assert "pending writes" in str(node.failure)
    node.pending_writes = ""
    assert (node.answer(state, target="n2"), node.unflushed.configs, node.started.configs) == ("success", {}, {})


def test_restart_flushes_if_the_next_lrm_would_not_know_that_it_was_left_out(node: ScriptedNode) -> None:
    node.unflushed.write = Mock(side_effect=ServiceError("the disk is full"))
    assert (node.answer("watch", restart=True), node.calls[-1]) == ("down", "flush")


@pytest.mark.parametrize("cause", ["answer", "error", "writes", "group"])
def test_service_that_has_not_migrated_keeps_its_record(cause: str) -> None:
    node: Any = (ScriptedNode("db") if cause == "group" else ScriptedNode()).launch()
    if cause == "answer":
        node.effects["migrate db"] = bool
    elif cause == "error":
        node.make_fail("migrate db", MoveFailedError)
    elif cause == "writes":
        node.unflushed.write(node.sid, {})
        node.pending_writes = "it may have pending writes"
    job = Job("1", node.sid, "migrate", node.config, "n2")
    operations = JobOperations(node, node.supervision, job, accept_permit(job))
    assert operations.migrate(Migrate(node.sid, node.config, "n2")) is False
    assert (node.started.has(node.sid), bool(operations.failure)) == (True, cause in {"error", "writes"})


def test_migration_needs_no_flush_unless_a_restart_has_left_it_out(node: ScriptedNode) -> None:
    assert (node.answer("migrate", target="n2"), "flush" in node.calls) == ("success", False)


def test_stop_waits_for_what_the_service_has_declared(node: ScriptedNode) -> None:
    node.pause(100)
    node.side_effects.find_held = lambda _: {"container:db": Leftover("it still runs")} if node.now_s < 108 else {}
    assert node.work("watch", holds=HOLDS) == ("success", "")
    assert node.answer("request_stop", holds=HOLDS) == "success"
    node.side_effects.find_held = lambda _: {"container:db": Leftover("it still runs")} if node.changes else {}
    node.launch()
    assert (node.answer("relocate", holds=HOLDS), "flush" in node.calls) == ("stuck", False)


def test_stop_of_a_repair_has_the_current_timeout_of_its_part(shop: ScriptedNode) -> None:
    shop.config["app"], shop.shown["db"] = {"stop_timeout_s": 3}, ABSENT
    shop.run("watch")
    assert shop.stop_timeouts_s == [3, 10]


def test_group_has_not_ended_before_a_stop_has_removed_its_record() -> None:
    node = ScriptedNode("db")
    node.started.write(node.sid, node.config)
    assert (node.answer("relocate"), node.calls[-1], node.started.configs) == ("success", "flush", {})


def test_part_without_a_record_is_stopped_if_it_stays_unknown_during_a_stop(shop: ScriptedNode) -> None:
    shop.restart_lrm()
    shop.started.parts.discard("ocf:db")
    shop.shown["db"], shop.durations_s["monitor db"] = [Unknown("no engine")], 5
    shop.make_fail("stop db")
    assert shop.work("request_stop") == ("stuck", "stop app, stop db")


def test_failed_stop_is_repeated_while_the_part_is_broken(shop: ScriptedNode) -> None:
    shop.shown["db"] = BROKEN
    shop.make_fail("stop app")
    assert shop.answer("watch") == "unknown"
    assert (shop.run("watch").failed_member, shop.changes) == ("ocf:db", "stop app, stop app")
    shop.shown |= {"db": RUNS, "app": BROKEN}
    shop.run("watch")
    shop.durations_s["monitor app"] = 5
    assert (shop.run("watch").failed_member, shop.changes) == ("ocf:app", "stop app, stop app")
    shop.shown["app"] = RUNS
    assert (shop.answer("watch"), shop.changes, shop.states) == ("success", "", {})


# ------------------------------------------------------------------------------------------------ locks and changes


@pytest.mark.parametrize(
    ("shown", "is_paused", "code"), [(RUNS, False, "success"), (RUNS, True, "busy"), (ABSENT, False, "busy")]
)
def test_locked_service_is_left_alone(shown: Observations, is_paused: bool, code: str) -> None:
    node = ScriptedNode().launch(checks=WHOLE_CHECK)
    node.lock, node.shown["db"] = Busy("backup", is_paused=is_paused), shown
    outcome = node.run("watch", checks=WHOLE_CHECK)
    assert (outcome.code, outcome.busy) == (code, Busy("backup", is_paused=code == "busy"))
    assert (node.changes, node.problems, node.get_check("")) == ("", [], None)


def test_locked_group_with_one_running_part_neither_runs_nor_has_ended() -> None:
    node = ScriptedNode("disk", "db")
    node.lock, node.shown["disk"] = Busy("backup"), RUNS
    outcome = node.run("new")
    assert (outcome.is_absent, outcome.busy, outcome.side_effects) == (False, Busy("backup", is_paused=True), ())


def test_lock_that_begins_during_the_probe_is_found(node: ScriptedNode) -> None:
    node.shown["db"] = ABSENT
    node.effects["monitor db"] = lambda: setattr(node, "lock", Busy("backup"))
    assert node.work("watch") == ("busy", "")


@pytest.mark.parametrize(
    ("is_recorded", "shown", "is_absent"), [(False, ABSENT, True), (True, ABSENT, False), (False, ERROR, False)]
)
def test_locked_service_has_ended_only_without_a_record(
    is_recorded: bool, shown: Observations, is_absent: bool
) -> None:
    node = ScriptedNode().launch() if is_recorded else ScriptedNode()
    node.lock, node.shown["db"] = Busy("backup"), shown
    assert node.run("new").is_absent == is_absent


def test_changed_service_keeps_the_configuration_of_its_start(node: ScriptedNode) -> None:
    node.config = {"name": "new"}
    assert (node.run("watch").side_effects, node.calls) == ((), ["monitor db"])
    node.shown["db"] = ABSENT
    assert node.answer("started") == "success"
    assert (node.changes, node.started.read(node.sid)) == ("stop db, start new", node.config)


@pytest.mark.parametrize("shown", [RUNS, BROKEN])
def test_stop_includes_the_instance_of_the_changed_configuration(node: ScriptedNode, shown: Observations) -> None:
    node.config, node.shown["new"] = {"name": "new"}, shown
    assert node.work("request_stop") == ("success", "stop db, stop new")


def test_service_that_was_restarted_by_hand_with_its_change_is_adopted(node: ScriptedNode) -> None:
    node.config, node.shown = {"name": "new"}, {"new": RUNS}
    assert (node.answer("watch"), node.changes, node.started.read(node.sid)) == ("success", "", node.config)


@pytest.mark.parametrize(
    ("parameters", "shown", "is_taken"),
    [
        ({"device": "UUID=own"}, RUNS, True),
        ({"device": "UUID=other"}, RUNS, False),
        ({"device": "UUID=own", "options": "ro"}, RUNS, False),
        ({"device": "UUID=own"}, BROKEN, False),
    ],
)
def test_only_a_stable_name_for_the_disk_in_use_replaces_the_record(
    monkeypatch: pytest.MonkeyPatch, parameters: dict[str, str], shown: Observations, is_taken: bool
) -> None:
    node = ScriptedNode()
    monkeypatch.setattr(node, "is_disk_in_use", lambda _, name: name == "UUID=own", raising=False)
    started = node.config = {"agent": "heartbeat:Filesystem", "parameters": {"device": "/dev/sdb"}}
    node.launch()
    node.config = {**started, "parameters": parameters}
    node.shown["db"] = shown
    node.make_fail("stop db")  # a stop would remove the record
    node.run("watch")
    assert node.started.read(node.sid) == (node.config if is_taken else started)
    assert bool(node.changes) == (shown is BROKEN)


def test_new_member_that_runs_is_stopped_in_its_place(shop: ScriptedNode) -> None:
    shop.config, shop.shown["cache"] = {"members": ["disk", "cache", "db", "app", "idle"]}, RUNS
    assert shop.work("watch") == ("success", "")
    assert shop.work("request_stop") == ("success", "stop app, stop db, stop cache, stop disk")


def test_failure_restarts_all_of_a_changed_group(shop: ScriptedNode) -> None:
    shop.config["app"], shop.shown["app"] = {"name": "new"}, ABSENT
    assert shop.work("watch") == ("down", STOP_OF_ALL)


@pytest.mark.parametrize(
    ("changed", "code", "changes"),
    [(["db"], "success", "start new db"), (["disk"], "success", "start db"), (["disk", "db"], "down", "stop disk")],
)
def test_waiting_member_never_starts_with_former_settings(changed: list[str], code: str, changes: str) -> None:
    node = ScriptedNode("disk", "db").launch(checks=DISK_CHECK)
    node.config |= {name: {"name": f"new {name}"} for name in changed}
    node.end_check("disk", "passed")
    assert node.work("watch", checks=DISK_CHECK) == (code, changes)


# --------------------------------------------------------------------------------------------------- starts by hand


def test_stop_names_the_part_that_hacore_has_not_started() -> None:
    assert ScriptedNode("disk", "db", disk=RUNS).run("stopped").unstarted_parts == ("ocf:disk",)


def test_start_names_such_a_part_only_if_it_has_stopped_that_part() -> None:
    assert ScriptedNode("disk", "db", disk=RUNS).run("started").unstarted_parts == ()
    node = ScriptedNode("disk", "db", disk=RUNS)
    node.make_fail("start db")
    assert node.run("started").unstarted_parts == ("ocf:disk",)


@Registered.register
class GuestNode(ScriptedNode):
    """Its service is registered with ``holder``, if that is not "". None: the registration cannot be read."""

    holder: str | None = ""

    def read_registration(self, sid: str, _config: Config, _released_by: Collection[str]) -> NodeTies:
        if self.holder is None:
            raise ServiceError("the registration cannot be read", sid)
        return NodeTies(self.holder)


@pytest.mark.parametrize(("crash_looping", "code"), [(False, "down"), (True, "failed")])
@pytest.mark.parametrize(("holder", "is_reported"), [("n2", False), ("", True), (None, True)])
def test_end_is_reported_as_a_failure_unless_the_guest_was_moved_by_hand(
    holder: str | None, is_reported: bool, crash_looping: bool, code: str
) -> None:
    node = GuestNode()
    node.launch()
    node.shown["db"] = ABSENT
    node.holder = holder
    assert node.work("watch", crash_looping=crash_looping) == (code, "stop db")
    assert (bool(node.problems), bool(node.events)) == (is_reported, is_reported)


@pytest.mark.parametrize(("config", "has_old_config"), [({}, False), ({"name": "other"}, True)])
def test_adoption_reports_a_start_with_another_configuration(config: dict[str, str], has_old_config: bool) -> None:
    node = ScriptedNode().launch()
    node.config = config
    assert node.run("new").has_old_config == has_old_config
