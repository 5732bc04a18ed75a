"""A job starts or moves a service only with a permit, and its receipt shows an end only with evidence."""

import pytest

from hacore.core.evidence.observations import Leftover
from hacore.core.operations.driver import MoveFailedError, ServiceError, StartRefusedError
from hacore.core.operations.release import finish_stop, make_receipt, move_away, search_end
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Job, Permit, Receipt
from hacore.core.protocol.service_results import Busy
from tests.support.service_handle import fails
from tests.unit.core.supervision.scripted_node import ABSENT, BROKEN, ERROR, PLAIN, RUNS, ScriptedNode

ASKING = Permit(PLAIN, 7, wants_receipt=True)
LEFT_ALONE = Permit(PLAIN, 7, wants_receipt=True, was_left_alone=True)
MOVING = Permit(PLAIN, 7, target="n2", wants_receipt=True)
JOB = Job("1", PLAIN, "stopped", {})
HOLD = "address:192.0.2.1"


@pytest.fixture
def node():
    return ScriptedNode().launch()


def open_service(node, permit=None, holds=()):
    service = Service(node, node.sid, node.config, holds)
    if permit:
        service.permit = node.permits.accept(permit)
    return service


def fill_disk(node):
    """Leave the service without a start record, and let each attempt to write one fail."""

    def fail(*_):
        raise ServiceError("no space left on device")

    node.started.remove(node.sid)
    node.started.write = fail


def has_ended(node, permit=ASKING, job=JOB):
    return search_end(node, job, node.permits.accept(permit)).has_ended


# ------------------------------------------------------------------------------------------------------------ starts


@pytest.mark.parametrize("permit", [None, ASKING, MOVING, Permit("ocf:other", 7, may_start=True)])
def test_start_without_a_permit_is_refused_before_any_effect(permit):
    node = ScriptedNode()
    service = open_service(node, permit)
    with pytest.raises(StartRefusedError, match="no permit"):
        service.start_part(service.parts[0])
    assert (node.calls, node.started.has(PLAIN)) == ([], False)


@pytest.mark.parametrize("members", [(), ("disk", "db")])
def test_job_without_a_permit_starts_nothing(members):
    node = ScriptedNode(*members)
    assert node.answer("started", permit=Permit(node.sid, 7)) != "success"
    assert "start" not in node.changes
    assert "no permit" in node.problems[0]


def test_revocation_ends_the_start_of_a_group_before_its_next_part():
    node = ScriptedNode("disk", "db")
    node.effects["claim disk"] = node.permits.revoke_all
    assert node.answer("started") != "success"
    assert [call for call in node.calls if call.startswith("start")] == ["start disk"]


def test_start_in_progress_prevents_a_verified_end():
    node, found = ScriptedNode(), []
    node.effects["claim db"] = lambda: found.append(has_ended(node))
    service = open_service(node, Permit(PLAIN, 6, may_start=True))
    service.start_part(service.parts[0])
    assert found == [False]


# ------------------------------------------------------------------------------------------------------------- stops


def test_stop_is_not_verified_while_a_started_part_is_left():
    service = open_service(ScriptedNode("disk", "db").launch())
    for part in reversed(service.parts):
        with fails("it was not stopped"):
            service.verify_stop(0)
        assert not service.is_stop_verified
        service.stop_part(part)
    service.verify_stop(0)
    assert service.is_stop_verified


def test_stop_is_not_verified_if_a_later_part_runs_again():
    node = ScriptedNode("disk", "db").launch()
    service = open_service(node)
    for part in reversed(service.parts):
        service.stop_part(part)
    node.shown["db"] = RUNS
    with fails("it still runs after its stop"):
        service.verify_stop(0)
    assert (service.is_stop_verified, service.permit.stopped_parts) == (False, {"ocf:disk"})


def test_stop_is_not_verified_while_a_hold_is_left(node):
    service = open_service(node, holds=[HOLD])
    service.stop_part(service.parts[0])
    node.side_effects.held[HOLD] = Leftover("the address is up")
    with fails("the address is up"):
        service.verify_stop(0)
    assert not service.is_stop_verified


@pytest.mark.parametrize("event", ["start_part", "record_found", "adopt"])
def test_stop_no_longer_counts_once_the_part_is_back(node, event):
    service = open_service(node, Permit(PLAIN, 7, may_start=True))
    service.stop_part(service.parts[0])
    getattr(service, event)(service.parts[0])
    with fails("it was not stopped"):
        service.verify_stop(0)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_start_record_is_removed_only_after_a_verified_stop(node, is_restarted):
    service = open_service(node, Permit(PLAIN, 7, may_start=True))
    service.stop_part(service.parts[0])
    if is_restarted:
        service.verify_stop(0)
        service.start_part(service.parts[0])
    with fails("its stop was not verified"):
        finish_stop(service, JOB, (), is_for_restart=False)
    assert node.started.has(PLAIN)


@pytest.mark.parametrize("is_for_restart", [False, True])
def test_only_a_stop_with_a_flush_is_an_end(node, is_for_restart):
    service = open_service(node, ASKING)
    service.stop_part(service.parts[0])
    service.verify_stop(0)
    finish_stop(service, JOB, (), is_for_restart=is_for_restart)
    assert not node.started.has(PLAIN)
    assert make_receipt(node, JOB, service.permit).has_ended != is_for_restart


# ---------------------------------------------------------------------------------------------------------- receipts


def test_receipt_is_made_only_on_request(node):
    assert node.run("request_stop").receipt is None


def test_receipt_after_a_stop_needs_no_further_monitor():
    plain, asked = ScriptedNode().launch(), ScriptedNode().launch()
    plain.run("request_stop")
    assert asked.run("request_stop", ASKING).receipt == Receipt(PLAIN, 7, has_ended=True, move="unused")
    assert asked.calls == plain.calls


@pytest.mark.parametrize("cause", ["error", "no effect", "writes"])
def test_failed_stop_is_no_end(node, cause):
    if cause == "error":
        node.make_fail("stop db")
    elif cause == "no effect":
        node.show_after("stop db", db=RUNS)
    else:
        node.pending_writes = "it may have pending writes"
    assert not node.run("request_stop", ASKING).receipt.has_ended


@pytest.mark.parametrize("cause", ["hold", "writes"])
def test_failed_stop_is_no_end_without_a_start_record(node, cause):
    fill_disk(node)
    if cause == "hold":
        node.side_effects.held[HOLD] = Leftover("the address is up")
    else:
        node.pending_writes = "it may have pending writes"
    outcome = node.run("request_stop", ASKING, holds=(HOLD,))
    assert (outcome.code == "success", outcome.receipt.has_ended) == (False, False)


@pytest.mark.parametrize("shown", [ABSENT, RUNS, BROKEN, ERROR], ids=["absent", "runs", "broken", "error"])
def test_service_that_hacore_has_not_started_has_ended_only_if_it_is_absent(shown):
    node = ScriptedNode(db=shown)
    assert make_receipt(node, JOB, node.permits.accept(ASKING)).has_ended == has_ended(node) == (shown is ABSENT)


def test_hold_without_a_service_is_no_end():
    node, job = ScriptedNode(), Job("1", PLAIN, "stopped", {}, holds=(HOLD,))
    node.side_effects.held[HOLD] = Leftover("the address is up")
    assert not make_receipt(node, job, node.permits.accept(ASKING)).has_ended
    assert not has_ended(node, job=job)


def test_bug_in_a_driver_still_leaves_a_receipt():
    node = ScriptedNode()
    node.make_fail("monitor db", ZeroDivisionError)
    assert not make_receipt(node, JOB, node.permits.accept(ASKING)).has_ended
    assert node.problems == ["monitor db fails"]


@pytest.mark.parametrize("verify", [make_receipt, search_end])
def test_later_permit_prevents_a_verified_end(verify):
    node = ScriptedNode()
    use = node.permits.accept(ASKING)
    node.permits.accept(Permit(PLAIN, 8, may_start=True))
    assert not verify(node, JOB, use).has_ended


# ---------------------------------------------------------------------------------------------------------- searches


def test_search_that_the_interlock_does_not_want_calls_nothing():
    node = ScriptedNode()
    assert (has_ended(node, Permit(PLAIN, 7)), node.calls) == (False, [])


def test_search_needs_no_flush_for_a_service_that_has_not_run():
    node = ScriptedNode()
    assert (has_ended(node), "flush" in node.calls) == (True, False)


@pytest.mark.parametrize("records", ["started", "unflushed"])
def test_search_waits_for_the_writes_of_a_service_that_an_operator_has_stopped(records):
    node = ScriptedNode()
    getattr(node, records).write(PLAIN, {})
    node.pending_writes = "it may have pending writes"
    assert not has_ended(node, LEFT_ALONE)
    node.pending_writes = ""
    assert has_ended(node, LEFT_ALONE)
    assert node.changes == ""


def test_search_does_not_replace_the_stop_of_a_service_that_no_operator_may_have_stopped(node):
    node.shown["db"] = ABSENT
    assert not has_ended(node)
    assert node.run("request_stop", ASKING).receipt.has_ended


# ------------------------------------------------------------------------------------------------------------- moves


@pytest.mark.parametrize("permit", [None, ASKING, Permit(PLAIN, 7, target="n3")])
def test_running_service_does_not_move_without_a_permit_for_its_target(node, permit):
    service = open_service(node, permit)
    with pytest.raises(MoveFailedError, match="no permit"):
        move_away(service, "n2")
    assert "migrate db" not in node.calls


def test_running_service_does_not_move_without_a_permit_if_it_has_no_start_record(node):
    fill_disk(node)
    node.run("migrate", ASKING, target="n2")
    assert "migrate db" not in node.calls


def test_service_does_not_move_while_a_start_could_bring_it_back(node):
    with node.permits.changing(PLAIN), pytest.raises(MoveFailedError, match="no permit"):
        move_away(open_service(node, MOVING), "n2")


def test_move_in_progress_prevents_a_verified_end(node):
    found = []

    def leave():
        node.shown["db"] = ABSENT
        found.append(has_ended(node, Permit(PLAIN, 8, wants_receipt=True)))

    node.effects["migrate db"] = leave
    move_away(open_service(node, MOVING), "n2")
    assert found == [False]


@pytest.mark.parametrize(
    ("shown", "lock", "move"), [(RUNS, None, "failed"), (RUNS, Busy("migrate"), "unused"), (BROKEN, None, "unused")]
)
def test_search_shows_that_a_service_has_stayed_only_if_it_runs_and_is_not_locked(node, shown, lock, move):
    node.shown["db"], node.lock = shown, lock
    assert search_end(node, JOB, node.permits.accept(ASKING)) == Receipt(PLAIN, 7, has_ended=False, move=move)


def test_data_of_a_stopped_service_moves_without_a_permit():
    assert move_away(open_service(ScriptedNode()), "n2")


def test_group_does_not_move():
    node = ScriptedNode("disk", "db").launch()
    assert not move_away(open_service(node, Permit(node.sid, 7, target="n2")), "n2")
    assert node.started.has(node.sid)


def test_service_does_not_move_ahead_of_the_writes_of_an_earlier_instance(node):
    node.unflushed.write(PLAIN, {})
    with pytest.raises(MoveFailedError, match="left writes"):
        move_away(open_service(node, MOVING), "n2")


def test_service_that_has_moved_has_ended_here(node):
    assert node.run("migrate", MOVING, target="n2").receipt == Receipt(PLAIN, 7, has_ended=True, move="open")


@pytest.mark.parametrize(("shown", "move"), [(RUNS, "failed"), (ABSENT, "unused"), (ERROR, "unused")])
@pytest.mark.parametrize("is_raised", [False, True])
def test_failed_move_answers_for_earlier_ones_only_if_the_service_still_runs(node, is_raised, shown, move):
    def fail():
        node.shown["db"] = shown
        if is_raised:
            raise MoveFailedError("the target refuses")

    node.effects["migrate db"] = fail
    assert node.run("migrate", MOVING, target="n2").receipt.move == move


def test_move_with_an_unknown_result_stays_open(node):
    node.make_fail("migrate db")
    assert node.run("migrate", MOVING, target="n2").receipt == Receipt(PLAIN, 7, has_ended=False, move="open")
