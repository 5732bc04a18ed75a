"""A right ends before a write is sent and begins after its confirmation. For a duty, it is the other way round."""

import pytest

from hacore.core.documents.document_keys import FORMAT_KEY, MEMBERS, OWNERS
from hacore.core.documents.migrations import FORMAT
from hacore.core.protocol.job_requests import EndOrphans, Receipt
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Transact
from hacore.core.protocol.watchdog_requests import Accepted, ResumeWatchdog
from hacore.interlock.locks import FENCING_OWNER, Lock
from hacore.interlock.owners import OwnerRecord, Owners
from hacore.interlock.ownership import MAX_ATTEMPTS
from tests.unit.core.daemons.scripted_host import TIMEOUT
from tests.unit.interlock.interlock_bench import DB, WEB, NodeBench

FREE = OwnerRecord("free")


def resume(site):
    """Return a new process of a, which has taken over the deadline of a killed one."""
    node = NodeBench(site, "a")
    node.answers[ResumeWatchdog] = Accepted(120)
    return node.resume()


def rewrite_records(site):
    site.put(OWNERS, site.get(OWNERS))


# ------------------------------------------------------------------------------------------------ taking and freeing


def test_new_service_starts_only_on_the_node_of_its_configuration(site, a, b):
    assert b.follow(WEB)
    assert (site.describe(), b.may_start(), b.ownership.find_other_owner(WEB)) == ("frozen a", False, "a")
    assert a.follow(WEB)
    assert (site.describe(), a.may_start(), a.ownership.find_other_owner(WEB)) == ("guarded a", True, "")


def test_record_reaches_the_next_node_only_after_a_verified_end(site, a, b):
    a.run()
    a.report(a.spawn("request_stop"), has_ended=False)
    a.follow()
    b.follow(WEB)
    assert (site.describe(), b.may_start(), a.ownership.find_unverified()) == ("guarded a", False, {WEB})
    a.stop()
    assert a.ownership.find_unverified() == set()
    a.follow()
    assert (site.describe(), a.may_start()) == ("free", False)
    b.run()
    assert site.describe() == "guarded b"


def test_service_that_should_run_keeps_its_record_after_its_end(site, a):
    a.run().stop()
    a.follow(WEB)
    assert (site.describe(), a.may_start()) == ("guarded a", True)


def test_restart_in_place_needs_no_store(a):
    a.run()
    a.answers |= {Read: TIMEOUT, Transact: TIMEOUT}
    a.follow(WEB)
    assert a.may_start()


def test_unchanged_records_are_not_written_again(a):
    a.run()
    for _ in range(2):
        a.hold()
        assert a.follow(WEB)
        assert (a.asked, a.may_start()) == ([], True)


def test_node_that_has_not_read_confirms_nothing(a):
    assert not a.wish(WEB)
    assert (a.asked, a.ownership.has_read, a.ownership.is_nothing_at_risk, a.may_start()) == ([], False, False, False)


def test_read_from_before_the_guarding_allows_nothing(site):
    site.put_record(FREE)
    node = NodeBench(site, "a").connect()
    node.hold()
    node.read()
    node.serve(node.interlock.feed())
    node.wish(WEB)
    assert (site.describe(), node.may_start()) == ("free", False)
    node.run()


def test_read_from_an_earlier_time_of_guarding_allows_nothing(a):
    a.run().kill()
    a.guard().wish(WEB)
    assert not a.may_start()


@pytest.mark.parametrize("owner", ["", FENCING_OWNER])
def test_node_that_reads_the_loss_of_its_lock_takes_nothing(site, a, owner):
    site.put_record(FREE)
    site.put(a.lock_key, Lock(owner))
    a.follow(WEB)
    assert (site.describe(), a.may_start()) == ("free", False)


def test_unmanaged_service_loses_its_record_and_its_permits(site, a):
    a.run()
    site.configure({})
    a.follow(WEB)
    assert (site.describe(), a.may_start(), a.ownership.list_at_risk()) == ("absent", False, [])


# ------------------------------------------------------------------------------------ transactions without an answer


@pytest.mark.parametrize("is_committed", [False, True])
def test_unanswered_take_gives_no_right_but_a_duty(site, a, is_committed):
    site.put_record(FREE)
    a.follow()
    a.delay_next_write()
    assert not a.follow(WEB)
    if is_committed:
        a.deliver()
    a.read()
    assert (a.may_start(), a.ownership.list_at_risk(), a.close()) == (False, [WEB], False)
    a.run()


def test_node_writes_even_unchanged_records_to_void_its_unanswered_transaction(site, a):
    site.put_record(FREE)
    a.delay_next_write()
    a.follow(WEB)
    assert a.follow()
    assert a.close()
    assert (a.deliver(), site.describe()) == (Conflict(OWNERS), "free")


def test_unanswered_release_ends_the_right_to_start(site, a, b):
    a.run().stop()
    a.delay_next_write()
    a.follow()
    a.read()
    assert (site.describe(), a.may_start()) == ("guarded a", False)
    assert isinstance(a.deliver(), Committed)
    b.run()
    a.follow(WEB)
    assert not a.may_start()


def test_late_release_cannot_free_a_service_that_runs_again(site, a):
    a.run().stop()
    a.delay_next_write()
    a.follow()
    a.run()
    assert (a.deliver(), site.describe()) == (Conflict(OWNERS), "guarded a")


def test_unanswered_write_leaves_the_rights_that_it_does_not_touch(site, a):
    site.configure({WEB: "a", DB: "a"})
    a.run().run(DB).stop(DB)
    a.delay_next_write()
    a.follow(WEB)
    assert (a.may_start(), a.may_start(DB)) == (True, False)


def test_unanswered_freeze_does_not_let_the_watchdog_close(site, a):
    a.run()
    a.delay_next_write()
    a.follow(is_closing=True)
    a.deliver()
    a.read()
    assert (site.describe(), a.close(), a.may_start()) == ("frozen a", False, False)
    a.follow(is_closing=True)
    assert a.close()


def test_unanswered_thaw_puts_the_service_at_risk(a):
    a.run().follow(is_closing=True)
    assert a.ownership.list_at_risk() == []
    a.delay_next_write()
    a.follow(WEB)
    assert (a.ownership.list_at_risk(), a.close()) == ([WEB], False)


def test_late_take_fails_after_the_node_was_fenced(site, a, master):
    site.put_record(FREE)
    a.delay_next_write()
    a.follow(WEB)
    master.fence_after_expiry("a")
    assert (a.deliver(), site.describe()) == (Conflict(a.lock_key), "free")


def test_unanswered_offer_ends_the_right_to_start_and_gives_none_to_move(a):
    a.run()
    a.delay_next_write()
    a.follow(move={WEB: "b"})
    assert (a.may_start(), a.spawn("migrate", "b").target) == (False, "")


def test_unanswered_withdrawal_ends_the_right_to_move(a):
    a.run().follow(move={WEB: "b"})
    a.delay_next_write()
    a.follow(WEB)
    assert (a.may_start(), a.spawn("migrate", "b").target) == (False, "")


# --------------------------------------------------------------------------------------------------------- conflicts


def test_only_one_of_two_nodes_gets_a_free_record(site, a, b):
    site.put_record(FREE)
    b.follow()
    b.precede_writes(a.run)
    assert b.follow(WEB)
    assert (site.describe(), b.may_start(), b.ownership.list_at_risk()) == ("guarded a", False, [])


@pytest.mark.parametrize(("conflicts", "is_confirmed"), [(MAX_ATTEMPTS - 1, True), (MAX_ATTEMPTS, False)])
def test_conflicts_are_retried_up_to_a_limit(site, a, conflicts, is_confirmed):
    site.put_record(FREE)
    a.follow()
    a.precede_writes(lambda: rewrite_records(site), conflicts)
    assert a.follow(WEB) == is_confirmed
    assert len(a.list_asked(Transact)) == MAX_ATTEMPTS
    assert (a.may_start(), a.ownership.is_nothing_at_risk) == (is_confirmed, not is_confirmed)


def test_conflict_is_not_retried_without_a_new_read(site, a):
    a.read()
    rewrite_records(site)
    a.answers[Read] = TIMEOUT
    assert not a.wish(WEB)
    assert len(a.list_asked(Transact)) == 1


def test_conflict_does_not_void_an_unanswered_transaction(site, a):
    site.put_record(FREE)
    a.delay_next_write()
    a.follow(WEB)
    a.precede_writes(a.deliver)
    a.read()
    a.answers[Read] = TIMEOUT
    assert not a.wish()
    assert (site.describe(), a.ownership.list_at_risk(), a.close()) == ("guarded a", [WEB], False)


def test_reservation_fails_if_the_configuration_has_changed_since_the_read(site, a):
    a.precede_writes(lambda: site.configure({WEB: "b"}))
    a.follow(WEB)
    assert (site.describe(), a.may_start()) == ("frozen b", False)


# ---------------------------------------------------------------------------------------------- permits and receipts


@pytest.mark.parametrize(
    ("state", "may_start", "wants_receipt"),
    [
        ("started", True, False),
        ("watch", True, False),
        ("new", False, False),
        ("request_stop", False, True),
        ("stopped", False, True),
        ("relocate", False, True),
        ("migrate", False, True),
    ],
)
def test_permit_allows_no_more_than_its_job_needs(a, state, may_start, wants_receipt):
    permit = a.run().spawn(state, "b")
    assert (permit.may_start, permit.target, permit.wants_receipt) == (may_start, "", wants_receipt)


def test_operator_may_have_stopped_a_service_only_if_it_was_frozen_since_its_last_permit_to_start(a):
    assert not a.run().spawn("stopped").was_left_alone
    a.follow(is_closing=True)
    a.follow()
    assert a.spawn("stopped").was_left_alone
    assert not a.run().spawn("stopped").was_left_alone


def test_receipt_from_before_a_permit_to_start_is_void(site, a):
    stale = a.run().spawn("request_stop")
    assert a.may_start()
    a.report(stale)
    a.follow()
    assert (site.describe(), a.ownership.list_at_risk()) == ("guarded a", [WEB])


def test_permit_to_start_voids_a_verified_end(site, a):
    a.run().stop()
    assert a.ownership.is_nothing_at_risk
    assert a.may_start()
    a.follow()
    assert (site.describe(), a.ownership.is_nothing_at_risk) == ("guarded a", False)


def test_later_receipt_can_revoke_a_verified_end(site, a):
    a.run().stop()
    a.report(a.spawn("stopped"), has_ended=False)
    a.follow()
    assert site.describe() == "guarded a"


def test_receipt_from_an_earlier_stay_is_void(site, a, b):
    stale = a.run().spawn("stopped")
    a.stop()
    a.follow()
    b.run().report(b.offer("a"), move="open")
    b.follow()
    a.read()
    a.report(stale)
    a.follow()
    assert site.describe() == "guarded a"


def test_receipt_of_another_node_frees_nothing(site, a, b):
    a.run()
    b.follow(WEB)
    permit = b.spawn("request_stop")
    b.ownership.take_receipt(Receipt(WEB, permit.number, has_ended=True, move="unused"))
    b.follow()
    assert (permit.wants_receipt, site.describe()) == (False, "guarded a")


# -------------------------------------------------------------------------------------------------------- live moves


def test_live_move_is_permitted_only_to_the_recorded_target(site, a):
    assert a.run().offer("b").target == "b"
    assert (site.describe(), a.may_start(), a.spawn("migrate", "c").target) == ("guarded a b", False, "")
    assert (a.ownership.find_offered(), a.ownership.find_other_owner(WEB)) == ({WEB}, "b")
    assert a.offer("c").target == ""


def test_moved_service_is_frozen_on_its_target_until_that_guards_it(site, a, b):
    permit = a.run().offer()
    b.follow(WEB)
    assert not b.may_start()
    a.report(permit, move="open")
    a.follow(WEB)
    assert (site.describe(), a.may_start(), a.ownership.list_at_risk()) == ("frozen b", False, [])
    b.run()
    assert site.describe() == "guarded b"


@pytest.mark.parametrize(
    ("move", "record"), [("unused", "guarded a"), ("failed", "guarded a"), ("open", "guarded a b")]
)
def test_offer_is_withdrawn_only_if_the_service_has_stayed(site, a, move, record):
    a.report(a.run().offer(), has_ended=False, move=move)
    a.follow(WEB)
    assert (site.describe(), a.may_start()) == (record, move != "open")


@pytest.mark.parametrize(("move", "record"), [("unused", "guarded a b"), ("failed", "guarded a")])
def test_only_a_service_that_still_runs_here_shows_that_an_earlier_move_has_failed(site, a, move, record):
    a.report(a.run().offer(), has_ended=False, move="open")
    a.report(a.offer(), has_ended=False, move=move)
    a.follow(WEB)
    assert site.describe() == record


def test_failure_of_a_move_does_not_answer_for_a_later_one(site, a):
    first = a.run().offer()
    a.offer()
    a.report(first, has_ended=False, move="failed")
    a.follow(WEB)
    assert site.describe() == "guarded a b"


def test_service_that_has_ended_without_a_move_is_free(site, a):
    a.report(a.run().offer())
    a.follow(move={WEB: "b"})
    assert site.describe() == "free"


# ----------------------------------------------------------------------------------------------------- a new process


def test_new_process_writes_before_it_relies_on_the_records(site, a):
    a.run().stop()
    a.delay_next_write()
    a.follow()
    new = NodeBench(site, "a").connect()
    new.follow(WEB)
    assert a.deliver() == Conflict(OWNERS)


def test_new_process_counts_all_that_a_late_write_could_guard_as_at_risk(site):
    site.configure({"proc:new": "a", "proc:frozen": "b", "proc:arriving": "b", "proc:far": "b", "proc:gone": "a"})
    site.put_record(OwnerRecord("frozen", "a", since=1), "proc:frozen")
    site.put_record(OwnerRecord("guarded", "b", "a", since=1), "proc:arriving")
    site.put_record(OwnerRecord("guarded", "b", since=1), "proc:gone")
    new = resume(site)
    new.read()
    assert new.ownership.list_at_risk() == ["proc:arriving", "proc:frozen", "proc:new"]
    assert not new.close()
    new.wish()
    assert (new.ownership.list_at_risk(), new.close()) == ([], True)


def test_new_process_inherits_neither_rights_nor_evidence(site, a):
    a.run().stop()
    new = resume(site)
    new.follow()
    assert (site.describe(), new.may_start(), new.close()) == ("guarded a", False, False)


def test_new_process_assumes_that_an_offered_service_has_moved(site, a):
    a.run().offer()
    new = resume(site).guard()
    new.follow(WEB)
    assert (site.describe(), new.may_start(), new.ownership.find_offered()) == ("guarded a b", False, {WEB})
    new.stop()
    new.follow(WEB)
    assert site.describe() == "frozen b"


def test_inherited_offer_is_withdrawn_once_the_service_is_seen_to_have_stayed(site, a):
    a.run().offer("b")
    new = resume(site).guard()
    new.follow(WEB)
    new.report(new.spawn("stopped"), has_ended=False, move="failed")
    new.follow(WEB)
    assert site.describe() == "guarded a"
    assert new.offer("c").target == "c"


def test_commands_of_an_earlier_process_prevent_receipts_and_moves(a):
    a.run()
    a.answers[EndOrphans] = False
    a.serve(a.interlock.end_orphans())
    permit = a.offer()
    assert (permit.target, permit.wants_receipt) == ("", False)


# ---------------------------------------------------------------------------------------------------------- updating


def test_previous_format_has_no_records_and_permits_all(site, a, b):
    site.use_previous_format()
    for node in (a, b):
        assert not node.may_start()
        assert node.follow(WEB)
        assert (node.asked, node.may_start(), node.spawn("migrate", "c").target) == ([], True, "c")
        assert (node.spawn("request_stop").wants_receipt, node.ownership.list_at_risk()) == (False, [])
        assert node.close()
    assert site.get(OWNERS) is None


def test_running_service_is_at_risk_as_soon_as_the_format_has_records(site, a):
    site.use_previous_format()
    a.run()
    site.put(FORMAT_KEY, {"number": FORMAT})
    a.read()
    assert (a.may_start(), a.ownership.list_at_risk(), a.close()) == (False, [WEB], False)
    a.run()
    assert (site.describe(), site.get(OWNERS)["awaited"]) == ("guarded a", ["b", "c"])


@pytest.mark.parametrize("stored", [None, "damaged"])
def test_damaged_format_does_not_switch_the_records_off(site, a, b, stored):
    a.run()
    site.store.transact({}, {FORMAT_KEY: stored})
    b.follow(WEB)
    assert not b.may_start()


def test_record_is_overruled_and_reported_until_each_node_has_written(site, a, b):
    site.put(MEMBERS, ["a", "b"])
    site.put(OWNERS, Owners(["a", "b"], {WEB: OwnerRecord("frozen", "a", since=1)}))
    b.follow(WEB)
    about = {"sid": WEB, "state": "frozen", "owner": "a", "target": ""}
    assert b.list_asked(EmitEvent) == [EmitEvent("record_overruled", about)]
    assert (site.describe(), b.may_start()) == ("guarded b", True)
    a.follow()
    a.follow(WEB)
    assert (site.describe(), a.list_events(), a.may_start()) == ("guarded b", [], False)


def test_overruling_without_an_answer_is_neither_reported_nor_used(site, b):
    site.remove(OWNERS)
    b.delay_next_write()
    b.follow(WEB)
    assert (b.list_events(), b.may_start()) == ([], False)


def test_node_that_does_not_guard_overrules_nothing(site):
    site.remove(OWNERS)
    node = NodeBench(site, "b").connect()
    node.follow(WEB)
    assert (site.describe(), node.list_events(), node.may_start()) == ("frozen a", [], False)
