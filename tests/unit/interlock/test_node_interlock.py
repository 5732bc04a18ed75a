"""The interlock of a node refuses each request that would be unsafe, and its kill covers all that is at risk."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.protocol.job_requests import CheckEnds, EndOrphans, FindResetReasons, Job, KillServices, Receipt
from hacore.core.protocol.lease_requests import AskPeers, CollectAgreements, LeaseMessage
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Conflict
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)
from hacore.interlock.locks import FENCING_OWNER, Lock
from hacore.interlock.owners import OwnerRecord
from tests.unit.interlock.interlock_bench import DB, EMPTY_ORDER, WEB, NodeBench

PEERS = ("a", "b")


def reach(site, state):
    """Return a process of a in this state of the lease table."""
    node = NodeBench(site, "a")
    if state == "clear":
        node.connect()
    elif state == "resumed":
        node.answers[ResumeWatchdog] = Accepted(120)
        node.resume()
    elif state in {"guarding", "killing"}:
        node.guard(PEERS).run()
    if state == "killing":
        node.answers[KillServices] = False
        node.kill()
    assert node.interlock.state == state
    return node


def assert_refused(node, requests, name):
    """Assert that the request has no effect but its report."""
    state = node.interlock.state
    assert not node.serve(requests)
    assert node.asked == [EmitEvent("interlock_refused", {"request": name, "node": "a"})]
    assert node.interlock.state == state


def agree(node, *peers):
    node.serve(node.interlock.ask_peers())
    number = node.get_first(AskPeers).number
    node.answers[CollectAgreements] = [LeaseMessage(peer, number) for peer in peers]
    node.serve(node.interlock.collect_agreements())


# ------------------------------------------------------------------------------------------------------ the watchdog


@pytest.mark.parametrize("state", ["resumed", "guarding", "killing"])
def test_deadline_cannot_be_replaced_by_a_new_connection(site, state):
    node = reach(site, state)
    assert_refused(node, node.interlock.open(), "OPEN_ASKED")
    assert_refused(node, node.interlock.resume(), "RESUME_ASKED")


@pytest.mark.parametrize("answers", [None, {EndOrphans: False}, {FindResetReasons: ("storage",)}])
def test_deadline_is_not_taken_over_before_the_earlier_process_has_ended_cleanly(site, answers):
    node = reach(site, "unknown")
    if answers:
        node.answers |= answers
        node.serve(node.interlock.end_orphans())
    assert_refused(node, node.interlock.resume(), "RESUME_ASKED")


@pytest.mark.parametrize(
    ("answer", "state"), [(Accepted(120), "resumed"), (NO_DEADLINE, "clear"), (NO_ANSWER, "unknown")]
)
def test_only_an_answer_of_the_multiplexer_shows_what_was_inherited(site, answer, state):
    node = reach(site, "unknown")
    node.answers |= {ResumeWatchdog: answer, OpenWatchdog: NO_ANSWER}
    assert node.connect().interlock.state == "unknown"
    assert node.resume().interlock.state == state


def test_new_process_can_neither_feed_nor_kill_nor_close(site):
    node = reach(site, "unknown")
    assert node.hold()
    assert_refused(node, node.interlock.feed(), "FEED_ASKED")
    assert_refused(node, node.interlock.kill_services(EMPTY_ORDER), "KILL_ASKED")
    assert_refused(node, node.interlock.close(), "CLOSE_ASKED")


@pytest.mark.parametrize("state", ["clear", "resumed"])
def test_guarding_begins_with_an_accepted_deadline_for_a_confirmed_lock(site, state):
    node = reach(site, state)
    assert_refused(node, node.interlock.feed(), "FEED_ASKED")
    node.hold()
    node.now_s += 5
    for answer in (NO_ANSWER, Accepted()):
        assert not node.interlock.is_guarding
        node.answers[KeepAlive] = answer
        node.serve(node.interlock.feed())
        assert node.asked == [KeepAlive(120)]
    assert node.interlock.is_guarding


def test_unanswered_renewal_does_not_move_the_deadline(a):
    a.delay_next_write()
    assert not a.hold()
    assert_refused(a, a.interlock.feed(), "FEED_ASKED")


def test_lock_from_before_a_close_does_not_move_the_deadline(a):
    a.follow(is_closing=True)
    assert a.close()
    a.connect()
    assert_refused(a, a.interlock.feed(), "FEED_ASKED")


def test_extension_needs_new_agreements_of_all_peers(site):
    node = reach(site, "guarding")
    node.now_s = 105
    agree(node, "a")
    assert_refused(node, node.interlock.extend(), "EXTENSION_ASKED")
    node.now_s = 107
    agree(node, "b")
    node.serve(node.interlock.extend())
    assert node.asked == [KeepAlive(125), EmitEvent("lease_extended", {"peers": [*PEERS]})]
    assert_refused(node, node.interlock.extend(), "EXTENSION_ASKED")


def test_watchdog_closes_only_when_nothing_is_at_risk(a):
    a.run()
    assert not a.interlock.may_close
    assert_refused(a, a.interlock.close(), "CLOSE_ASKED")
    a.stop()
    assert a.interlock.may_close
    assert a.close()
    assert (a.asked, a.interlock.is_clear, a.may_start()) == ([CloseWatchdog()], True, False)


def test_unanswered_close_ends_the_permits(a):
    a.run().stop()
    a.answers[CloseWatchdog] = NO_ANSWER
    a.close()
    a.follow(WEB)
    assert not a.may_start()


# ---------------------------------------------------------------------------------------------------------- the lock


@pytest.mark.parametrize("lock", [Lock(FENCING_OWNER), Lock("b"), "damaged"])
def test_lock_of_another_owner_is_not_taken(site, lock):
    node = reach(site, "clear")
    site.put(node.lock_key, lock)
    holding = node.interlock.hold_lock(site.store[node.lock_key], {}, (), 0, is_new_term=True)
    assert_refused(node, holding, "HOLD_ASKED")


def test_lock_is_written_only_at_the_revision_of_its_basis(site, a):
    basis = site.store[a.lock_key]
    fenced = site.put(a.lock_key, Lock(FENCING_OWNER))
    assert not a.serve(a.interlock.hold_lock(basis, {a.lock_key: fenced}, (), 0, is_new_term=False))
    assert site.get_revision(a.lock_key) == fenced


@pytest.mark.parametrize(("is_new_term", "token", "renewals"), [(False, 1, 1), (True, 2, 0)])
def test_lock_is_written_with_its_peers_and_further_documents(site, a, is_new_term, token, renewals):
    basis = site.store[a.lock_key]
    assert a.serve(a.interlock.hold_lock(basis, {}, PEERS, 7, {"heartbeat/a": {}}, is_new_term=is_new_term))
    assert site.get_lock(a.lock_key) == Lock("a", token, renewals, 30, PEERS, 7)
    assert site.get_revision("heartbeat/a") == site.get_revision(a.lock_key)


@pytest.mark.parametrize("state", ["unknown", "resumed", "guarding", "killing"])
def test_lock_is_not_released_while_anything_may_need_the_watchdog(site, state):
    node = reach(site, state)
    assert node.hold()
    assert_refused(node, node.interlock.release_lock({}), "RELEASE_ASKED")


def test_released_lock_does_not_move_the_deadline(site):
    node = reach(site, "clear")
    node.hold()
    assert node.serve(node.interlock.release_lock({}))
    assert site.get_lock(node.lock_key).owner == ""
    assert_refused(node, node.interlock.feed(), "FEED_ASKED")
    assert_refused(node, node.interlock.release_lock({}), "RELEASE_ASKED")


def test_late_release_cannot_free_the_lock_of_a_node_that_guards(site):
    node = reach(site, "clear")
    node.hold()
    node.delay_next_write()
    node.serve(node.interlock.release_lock({}))
    assert_refused(node, node.interlock.feed(), "FEED_ASKED")
    node.guard()
    assert node.deliver() == Conflict(node.lock_key)


# ---------------------------------------------------------------------------------------------------------- the kill


def test_kill_includes_what_is_at_risk_and_not_as_safe_to_kill(site, a):
    site.configure({WEB: "a", DB: "a", "proc:ended": "a"})
    site.put(SETTINGS, {"if_isolated": "kill"})
    a.run().run(DB).stop("proc:ended")
    listed = Job("kill proc:db", DB, "request_stop", {"command": "db"}, is_safe_to_kill=True)
    a.kill(replace(EMPTY_ORDER, jobs=(listed,)))
    jobs = (listed, Job("kill proc:web", WEB, "request_stop", {}, is_safe_to_kill=False))
    assert a.get_first(KillServices).jobs == a.get_first(FindResetReasons).jobs == jobs


def test_verified_kill_lets_the_node_close_its_watchdog_and_release_its_lock(a):
    a.run().kill()
    assert (a.may_start(), a.interlock.may_close, a.close()) == (False, True, True)
    assert a.serve(a.interlock.release_lock({}))


@pytest.mark.parametrize("answers", [{KillServices: False}, {FindResetReasons: ("storage",)}])
def test_kill_is_final(site, answers):
    node = reach(site, "guarding")
    node.stop()
    agree(node, *PEERS)
    node.answers |= answers
    node.kill()
    assert_refused(node, node.interlock.extend(), "EXTENSION_ASKED")
    assert node.hold()
    assert_refused(node, node.interlock.feed(), "FEED_ASKED")
    assert_refused(node, node.interlock.close(), "CLOSE_ASKED")
    node.follow(WEB)
    assert (node.may_start(), node.spawn("request_stop").wants_receipt) == (False, False)


def test_failed_kill_can_be_repeated(site):
    node = reach(site, "killing")
    node.answers[KillServices] = True
    node.kill()
    assert node.interlock.is_clear


@pytest.mark.parametrize("lack", ["read", "end of orphans", "documents"])
def test_kill_is_not_verified_without_knowledge_of_all_that_may_run(a, lack):
    if lack != "read":
        a.run()
    if lack == "end of orphans":
        a.answers[EndOrphans] = False
        a.serve(a.interlock.end_orphans())
    a.kill(replace(EMPTY_ORDER, is_verifiable=lack != "documents"))
    assert (a.interlock.state, a.list_events()) == ("killing", ["kill_failed"])


def test_search_from_before_a_kill_frees_nothing_while_a_reset_is_needed(site, a):
    permit = a.run().spawn("stopped")
    a.answers[FindResetReasons] = ("it may have pending writes",)
    a.kill()
    a.report(permit)
    a.follow()
    assert site.describe() == "guarded a"


def test_verified_kill_frees_the_records_of_its_services_only(site, a):
    site.configure({WEB: "a", DB: "a"})
    a.run().follow(is_closing=True)
    site.put_record(OwnerRecord("guarded", "a", since=1), DB)
    a.read()
    a.kill()
    a.follow(is_closing=True)
    assert (site.describe(), site.describe(DB)) == ("frozen a", "free")


# ---------------------------------------------------------------------------------------------------------- searches


def test_search_gets_a_permit_that_allows_nothing_and_its_receipt_frees_the_record(site, a):
    job = Job("1", WEB, "stopped", {})
    assert a.run().serve(a.interlock.check_ends([job])) == []
    ((searched, permit),) = a.get_first(CheckEnds).searches
    assert (searched, permit.may_start, permit.target, permit.wants_receipt) == (job, False, "", True)
    a.answers[CheckEnds] = (Receipt(WEB, permit.number, has_ended=True, move="unused"),)
    assert a.serve(a.interlock.check_ends([])) == [WEB]
    a.follow()
    assert site.describe() == "free"
