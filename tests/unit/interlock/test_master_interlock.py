"""A master gets a lock, or frees a record, only with evidence that its interlock has gathered."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import COMMANDS, OWNERS, RESOURCES, STATUS
from hacore.core.protocol.lease_requests import CollectLeaseRequests, LeaseMessage, SendAgreement
from hacore.core.protocol.power_requests import PowerOutcome
from hacore.core.protocol.store_requests import Read, Transact
from hacore.interlock.locks import FENCING_OWNER, Lock, agent_lock_key, expiry_key
from hacore.interlock.owners import OwnerRecord
from tests.unit.core.daemons.scripted_host import TIMEOUT
from tests.unit.interlock.interlock_bench import DB, WEB, MasterBench

LOCK = agent_lock_key("a")
UNFENCING = {LOCK: Lock().to_document()}


@pytest.fixture
def frozen(site, a):
    """The node a, which holds its lock, and has frozen WEB."""
    a.run().follow(is_closing=True)
    assert site.describe() == "frozen a"
    return a


def has_expired(master, at_s):
    master.read(at_s)
    return master.interlock.has_expired("a")


def counts_as_off(site, master):
    """Return whether the master frees the record of a, and gets its lock. It must do both or neither."""
    assert master.write()
    is_free = site.describe() == "free"
    assert master.fence("a") == is_free
    return is_free


# ------------------------------------------------------------------------------------------------------------ expiry


def test_lock_is_taken_only_after_its_lifetime(site, master):
    site.put(LOCK, Lock("a", 4))
    for at_s in (100, 129.9):
        assert not master.fence("a", at_s)
        assert (master.list_refusals(), master.list_asked(Transact)) == (["FENCING_ASKED"], [])
    assert master.fence("a", 130)
    assert site.get_lock(LOCK) == Lock(FENCING_OWNER, 5, 0, 30)


def test_free_lock_is_taken_at_once_and_only_once(master):
    assert [master.fence("a"), master.fence("a", 1000)] == [True, False]


def test_count_begins_after_the_answer_that_shows_a_renewal(a, master):
    master.read(100)
    a.hold()
    master.delay_s = 10
    master.read(110)
    master.delay_s = 0
    assert [has_expired(master, at_s) for at_s in (149.9, 150)] == [False, True]


def test_unanswered_read_does_not_advance_the_count(a, master):
    master.read(100)
    master.answers[Read] = TIMEOUT
    assert not has_expired(master, 1000)
    assert (master.interlock.read_s, a.hold()) == (1000, True)


def test_renewal_after_the_read_prevents_the_fencing(site, a, master):
    master.read(100)
    master.precede_writes(a.hold)
    assert not master.fence("a", 130)
    assert site.get_lock(LOCK).owner == "a"


def test_agreement_restarts_the_count_from_the_collection(site, master):
    site.put(LOCK, Lock("a", peers=("c",)))
    master.read(100)
    master.now_s = 120
    master.answers[CollectLeaseRequests] = (LeaseMessage("a", 7),)
    (request,) = master.serve(master.interlock.collect_lease_requests())
    master.serve(master.interlock.agree(request))
    assert master.asked == [SendAgreement("a", 7)]
    assert [has_expired(master, at_s) for at_s in (149.9, 150)] == [False, True]


@pytest.mark.parametrize(
    ("reporter", "age", "counts"), [("b", 0, True), ("b", 1, False), ("c", 0, False)], ids=["peer", "stale", "unlisted"]
)
def test_master_that_is_not_listed_needs_the_report_of_a_peer(site, master, reporter, age, counts):
    revision = site.put(LOCK, Lock("a", peers=("a", "b")))
    site.put(expiry_key("a"), "damaged")
    site.put(expiry_key(reporter), {"a": revision - age})
    assert [has_expired(master, at_s) for at_s in (100, 1000)] == [False, counts]


def test_master_that_is_not_listed_may_wait_for_the_grace_period(site, master):
    site.put(LOCK, Lock("a", peers=("a",), grace_s=50))
    assert [has_expired(master, at_s) for at_s in (100, 179.9, 180)] == [False, False, True]


def test_expiry_is_reported_only_to_a_master_that_is_not_listed(site, master):
    revision = site.put(LOCK, Lock("a", peers=("a", "c")))
    master.read(100)
    assert master.interlock.report_expiries(["a"], "b") == {}
    master.read(130)
    assert master.interlock.report_expiries(["a", "b"], "b") == {"a": revision}
    assert master.interlock.report_expiries(["a"], "c") == {}


# ----------------------------------------------------------------------------------------------------------- placing


def test_record_of_a_fenced_node_goes_to_the_node_of_the_start(site, a, master):
    a.run()
    master.fence_after_expiry(a.name)
    assert master.write(starts={WEB: "b"})
    assert site.describe() == "guarded b"


def test_record_is_not_placed_on_a_fenced_node(site, a, master):
    a.run()
    master.fence_after_expiry(a.name)
    assert master.write(starts={WEB: a.name})
    assert site.describe() == "free"


def test_request_to_start_takes_no_record_from_its_node(site, a, master):
    a.run()
    assert master.write(starts={WEB: "b"})
    assert site.describe() == "guarded a"


def test_request_to_start_takes_no_frozen_record_from_a_fenced_node(site, frozen, master):
    master.fence_after_expiry(frozen.name)
    assert master.write(starts={WEB: "b"})
    assert site.describe() == "frozen a"


# -------------------------------------------------------------------------------------------------------- power-offs


def test_fencing_does_not_free_a_frozen_record(site, frozen, master):
    master.fence_after_expiry(frozen.name)
    assert master.write(UNFENCING)
    assert site.describe() == "frozen a"


@pytest.mark.parametrize("is_off", [False, True])
def test_power_off_counts_only_if_it_is_verified(site, frozen, master, is_off):
    outcome = master.request_power_off(frozen.name)
    assert not counts_as_off(site, master)
    master.collect(replace(outcome, off=is_off))
    assert counts_as_off(site, master) == is_off


def test_outcome_without_a_request_is_no_evidence(site, frozen, master):
    master.read()
    master.collect(PowerOutcome("a", site.get_revision(frozen.lock_key), off=True))
    assert not counts_as_off(site, master)


@pytest.mark.parametrize("change", [{"target": "b"}, {"revision": 0}])
def test_outcome_for_another_node_or_revision_is_no_evidence(site, frozen, master, change):
    master.collect(replace(master.request_power_off(frozen.name), **change))
    assert not counts_as_off(site, master)


def test_each_request_has_only_one_outcome(site, frozen, master):
    outcome = master.request_power_off(frozen.name)
    master.collect(replace(outcome, off=False), outcome)
    assert not counts_as_off(site, master)


@pytest.mark.parametrize("is_read_before", [False, True])
def test_power_off_is_void_after_a_write_of_the_lock(site, frozen, master, is_read_before):
    outcome = master.request_power_off("a")
    frozen.hold()
    if is_read_before:
        master.read()
    master.collect(outcome)
    assert not counts_as_off(site, master)


def test_boot_after_the_read_prevents_the_release(site, frozen, master):
    master.collect(master.request_power_off("a"))
    master.precede_writes(frozen.hold)
    assert not master.write()
    assert site.describe() == "frozen a"


def test_power_off_does_not_cover_a_record_that_came_later(site, frozen, master):
    first = master.request_power_off(frozen.name)
    site.configure({WEB: "a", DB: "a"})
    master.write()
    second = master.request_power_off("a")
    master.collect(first)
    master.write()
    assert (site.describe(), site.describe(DB)) == ("free", "frozen a")
    master.collect(second)
    master.write()
    assert site.describe(DB) == "free"


def test_late_outcome_does_not_displace_a_newer_one(site, frozen, master):
    first = master.request_power_off(frozen.name)
    site.put_record(OwnerRecord("frozen", "a", since=site.store.revision + 1))
    master.collect(master.request_power_off("a"), first)
    assert counts_as_off(site, master)


def test_power_off_does_not_cover_a_later_stay_of_the_same_service(site, frozen, master):
    master.collect(master.request_power_off(frozen.name))
    site.put_record(OwnerRecord("frozen", "a", since=site.store.revision + 1))
    master.write()
    assert site.describe() == "frozen a"


def test_evidence_about_an_earlier_node_does_not_hide_that_about_the_current_one(site, frozen, master):
    master.collect(master.request_power_off("b"))
    master.collect(master.request_power_off(frozen.name))
    site.put_record(OwnerRecord("frozen", "b", since=site.store.revision + 1))
    master.collect(master.request_power_off("b"))
    master.write()
    assert site.describe() == "free"


# ----------------------------------------------------------------------------------------------------- confirmations


def test_queued_confirmation_counts_once_the_master_has_accepted_it(site, frozen, master):
    site.confirm_off(frozen.name)
    assert not counts_as_off(site, master)
    master.accept_confirmation("a")
    assert counts_as_off(site, master)


@pytest.mark.parametrize(
    "queue", [None, "damaged", {"queue": []}, {"queue": [7, {}, {"text": 7}, {"text": "fence a"}]}]
)
def test_confirmation_that_is_not_in_the_queue_is_no_evidence(site, frozen, master, queue):
    site.store.transact({}, {COMMANDS: queue})
    master.accept_confirmation(frozen.name)
    assert not counts_as_off(site, master)


@pytest.mark.parametrize(("node", "offset"), [("a", -1), ("a", 1), ("b", 0)])
def test_confirmation_for_another_node_or_revision_is_no_evidence(site, frozen, master, node, offset):
    site.confirm_off(node, site.get_revision(frozen.lock_key) + offset)
    master.accept_confirmation("a")
    assert not counts_as_off(site, master)


def test_accepted_confirmation_is_void_after_a_write_of_the_lock(site, frozen, master):
    site.confirm_off("a")
    master.accept_confirmation("a")
    frozen.hold()
    assert not counts_as_off(site, master)


def test_confirmation_does_not_cover_a_service_that_has_arrived_since(site, a, master):
    site.confirm_off("b")
    a.report(a.run().offer("b"), move="open")
    a.follow()
    master.accept_confirmation("b")
    master.write()
    assert site.describe() == "frozen b"


def test_service_without_a_record_needs_a_confirmation_after_its_reservation(site, master):
    for record in ("frozen a", "free"):
        site.confirm_off("a")
        master.accept_confirmation("a")
        master.write()
        master.write()
        assert site.describe() == record


# ------------------------------------------------------------------------------------------------------------ writes


@pytest.mark.parametrize("value", [None, Lock().to_document(), Lock(FENCING_OWNER).to_document()])
def test_master_cannot_write_a_held_lock_even_after_its_expiry(site, a, master, value):
    master.read(100)
    master.now_s = 1000
    assert not master.write({STATUS: {}, a.lock_key: value})
    assert (master.list_refusals(), site.get(STATUS), site.get_lock(LOCK).owner) == (["UNFENCING_ASKED"], None, "a")


def test_records_are_freed_in_the_transaction_that_frees_the_lock(site, a, master):
    a.run()
    master.fence_after_expiry("a")
    assert site.describe() == "guarded a"
    assert master.write({LOCK: Lock("b", 99).to_document()})
    assert (site.describe(), site.get_lock(LOCK)) == ("free", Lock("", 2, 0, 30))
    assert site.get_revision(OWNERS) == site.get_revision(LOCK)


def test_late_unfencing_cannot_free_the_lock_of_a_node_that_is_back(site, master):
    master.write()
    master.fence("a")
    master.delay_next_write()
    assert not master.write(UNFENCING)
    site.put(LOCK, Lock("a"))
    master.deliver()
    assert site.get_lock(LOCK).owner == "a"


def test_master_cannot_write_the_records(site, a, master):
    a.run()
    assert master.write({OWNERS: None, STATUS: {}})
    assert (site.describe(), site.get(STATUS)) == ("guarded a", {})


def test_new_service_is_reserved_before_it_gets_another_node(site, master):
    assert master.write({RESOURCES: {WEB: {"node": "b"}}})
    assert site.describe() == "frozen a"


def test_master_cannot_give_another_node_to_a_service_that_it_has_not_read(site, master):
    master.write()
    master.precede_writes(lambda: site.configure({WEB: "a", DB: "a"}))
    assert not master.write({RESOURCES: {WEB: {"node": "a"}, DB: {"node": "b"}}})


def test_checks_of_the_master_are_kept(site, master):
    master.read()
    assert not master.serve(master.interlock.write({STATUS: 99}, {}))
    assert not master.serve(master.interlock.fence("a", {STATUS: 99}))
    assert site.describe() == "absent"


def test_change_is_due_after_each_cause_until_it_is_written(site, a, master):
    causes = (
        lambda: site.configure({WEB: "a", DB: "b"}),
        lambda: site.put(a.run().lock_key, Lock(FENCING_OWNER)),
        lambda: master.collect(master.request_power_off("b")),
        lambda: site.remove(OWNERS),
    )
    for cause in causes:
        cause()
        master.read()
        assert master.interlock.find_record_change()
        assert master.write()
        master.read()
        assert master.interlock.find_record_change() is None


def test_change_is_retried_with_the_current_revision_of_a_lock(site, frozen, master):
    site.configure({})
    master.precede_writes(frozen.hold)
    assert [master.write(), master.write()] == [False, True]
    assert site.describe() == "absent"


def test_next_master_frees_the_records_of_a_fenced_node(site, a, master):
    a.run()
    master.fence_after_expiry("a")
    assert MasterBench(site).write()
    assert site.describe() == "free"


def test_previous_format_gets_no_records(site, master):
    site.use_previous_format()
    assert master.write({STATUS: {}})
    assert site.get(OWNERS) is None
