"""A hold belongs to one service, with a store that may not answer, and with permits from old reads."""

import pytest
from msgspec.structs import replace

from hacore.core.documents.document_keys import HOLDS, OWNERS, RESOURCES
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Transact
from hacore.interlock.hold_records import NAMES, HoldRequest, make_key, read_holds
from hacore.interlock.holdings import MAX_ATTEMPTS, Holdings
from hacore.interlock.owners import OwnerRecord
from tests.unit.core.daemons.scripted_host import TIMEOUT
from tests.unit.interlock.interlock_bench import DB, WEB, MasterBench, NodeBench, SiteHost

DISK = "the slot of a disk"


def request(sid, *keys, slot=NAMES, is_replacing=False):
    return HoldRequest(sid, slot, frozenset(keys), is_replacing)


class Workers(SiteHost):
    """The workers of one LRM process."""

    def __init__(self, site, node):
        super().__init__(site)
        self.site = site
        self.node = node
        self.holdings = Holdings()
        self.views = {}

    def permit(self, sid):
        assert self.node.follow(sid, *self.views)
        self.views[sid] = self.node.spawn("started", sid=sid).holds
        return self

    def write(self, *requests):
        """Return for each request whether it is granted, or else the service that is in its way."""
        waiting = [self.holdings.enqueue(asked, self.views[asked.sid]) for asked in requests]
        self.serve(self.holdings.write_waiting(self.node.name))
        return [self.has(asked.request) or asked.rival for asked in waiting]

    def has(self, asked):
        return self.holdings.has_all(asked, self.views[asked.sid])

    def stop(self, sid):
        del self.views[sid]
        self.node.stop(sid)
        assert self.node.follow(*self.views)


@pytest.fixture
def web(site):
    """WEB runs on a, and holds x."""
    site.configure({WEB: "a", DB: "b"})
    workers = Workers(site, NodeBench(site, "a").guard()).permit(WEB)
    assert workers.write(request(WEB, "x")) == [True]
    return workers


@pytest.fixture
def db(web):
    return Workers(web.site, NodeBench(web.site, "b").guard()).permit(DB)


def list_holders(site):
    return {key: record.sid for key, record in read_holds(site.snapshot).items()}


def test_request_is_granted_wholly_or_not_at_all(site, db):
    revision = site.get_revision(HOLDS)
    assert db.write(request(DB, "w", "x", "y")) == [WEB]
    assert site.get_revision(HOLDS) == revision
    assert db.write(request(DB, "w", "y")) == [True]
    assert list_holders(site) == {"w": DB, "x": WEB, "y": DB}


def test_waiting_requests_share_one_transaction_but_no_hold(site):
    site.configure({WEB: "a", DB: "a", "proc:third": "a"})
    workers = Workers(site, NodeBench(site, "a").guard()).permit(WEB).permit(DB).permit("proc:third")
    assert workers.write(request(WEB, "x"), request(DB, "x"), request("proc:third", "y")) == [True, WEB, True]
    assert [write.checks.keys() for write in workers.list_asked(Transact)] == [{HOLDS}]
    assert workers.write() == workers.list_asked(Read) == []


def test_records_follow_the_service_without_a_write(site, web):
    web.stop(WEB)
    revision = site.get_revision(HOLDS)
    assert Workers(site, NodeBench(site, "b").guard()).permit(WEB).has(request(WEB, "x"))
    assert site.get_revision(HOLDS) == revision


@pytest.mark.parametrize(
    "record", [OwnerRecord("frozen", "a", since=1), OwnerRecord("guarded", "a", "c", since=1), None], ids=str
)
def test_holder_that_may_run_keeps_its_records(site, db, record):
    owners = site.get(OWNERS)
    del owners["services"][WEB]
    site.put(OWNERS, owners)
    if record:
        site.put_record(record)
    assert db.write(request(DB, "x")) == [WEB]


def test_holder_without_an_owner_record_keeps_them_while_the_configuration_is_invalid(site, db):
    owners = site.get(OWNERS)
    del owners["services"][WEB]
    site.put(OWNERS, owners)
    site.put(RESOURCES, "invalid")
    assert db.write(request(DB, "x")) == [WEB]


@pytest.mark.parametrize("state", ["guarded", "frozen", "free"])
def test_records_of_a_service_end_with_its_owner_record(site, web, db, state):
    assert db.write(request(DB, "y")) == [True]
    if state != "guarded":
        site.put_record(OwnerRecord(state, "a" if state == "frozen" else ""))
    site.configure({DB: "b"})
    assert web.node.follow() if state == "guarded" else MasterBench(site).write()
    assert (site.describe(), list_holders(site)) == ("absent", {"y": DB})


def test_end_of_a_service_loses_no_record_that_is_taken_meanwhile(site, web, db):
    site.configure({DB: "b"})
    web.node.precede_writes(lambda: db.write(request(DB, "y")))
    assert web.node.follow()
    assert list_holders(site) == {"y": DB}


def test_master_cannot_write_the_records(site, web):
    assert MasterBench(site).write({HOLDS: {}})
    assert web.permit(WEB).has(request(WEB, "x"))


def test_holder_that_has_ended_loses_the_record_even_if_its_node_has_read_it_earlier(web, db):
    web.stop(WEB)
    web.node.read()
    assert db.write(request(DB, "x")) == [True]
    assert web.node.wish(WEB)
    web.views[WEB] = web.node.spawn("started").holds
    assert not web.has(request(WEB, "x"))
    assert web.write(request(WEB, "x")) == [DB]


def test_holder_that_loses_the_name_of_a_disk_does_not_keep_the_disk(web, db):
    assert web.write(request(WEB, "disk", slot=DISK)) == [True]
    web.stop(WEB)
    assert db.write(request(DB, "x")) == [True]
    # WEB starts with another name, before the start of DB has reached the disk.
    assert web.permit(WEB).write(request(WEB, "y", is_replacing=True)) == [True]
    assert db.write(request(DB, "disk", slot=DISK)) == [True]


def test_record_is_not_taken_from_a_holder_that_starts_meanwhile(web, db):
    web.stop(WEB)
    db.precede_writes(lambda: web.permit(WEB))
    assert (db.write(request(DB, "x")), web.has(request(WEB, "x"))) == ([WEB], True)


def test_permit_of_an_earlier_stay_changes_nothing(site, web):
    old = web.views[WEB]
    web.stop(WEB)
    web.permit(WEB).views[WEB] = old
    assert web.write(request(WEB, "y", is_replacing=True)) == [""]
    assert list_holders(site) == {"x": WEB}


def test_only_a_replacement_releases_a_record(web, db):
    assert web.write(request(WEB, "y")) == [True]
    assert db.write(request(DB, "x")) == [WEB]
    assert web.write(request(WEB, "y", is_replacing=True)) == [True]
    assert db.write(request(DB, "x")) == [True]


def test_refused_replacement_still_releases_so_that_two_services_can_swap(site, web, db):
    assert web.write(request(WEB, "w", "x")) == db.write(request(DB, "y")) == [True]
    assert web.write(request(WEB, "w", "y", "z", is_replacing=True)) == [DB]
    assert list_holders(site) == {"w": WEB, "y": DB}
    assert not web.has(request(WEB, "x"))
    assert db.write(request(DB, "x", is_replacing=True)) == [True]
    assert web.write(request(WEB, "w", "y", "z")) == [True]


def test_disk_is_replaced_by_another_in_its_slot_or_by_a_change_of_the_names(site, web):
    assert web.write(request(WEB, "old", slot=DISK)) == [True]
    assert web.write(request(WEB, "new", slot=DISK, is_replacing=True)) == [True]
    assert not web.holdings.has_surplus(request(WEB, "x"), web.views[WEB])
    assert web.write(request(WEB, "x", "y", is_replacing=True)) == [True]
    assert list_holders(site).keys() == {"x", "y", "new"}
    assert web.write(request(WEB, "y", is_replacing=True)) == [True]
    assert list_holders(site).keys() == {"y"}


def test_permit_from_before_a_release_does_not_allow_the_hold(web):
    web.permit(WEB)
    assert web.write(request(WEB, is_replacing=True)) == [True]
    assert not web.has(request(WEB, "x"))


def test_unanswered_write_allows_nothing(web):
    web.delay_next_write()
    assert web.write(request(WEB, "x", "y")) == [""]
    assert web.has(request(WEB, "x"))


def test_unanswered_release_ends_the_right_and_cannot_outlast_the_next_write(site, web):
    web.delay_next_write()
    web.write(request(WEB, is_replacing=True))
    assert not web.permit(WEB).has(request(WEB, "x"))
    assert web.holdings.has_surplus(request(WEB), web.views[WEB])
    assert web.write(request(WEB, "x")) == [True]
    assert (web.deliver(), list_holders(site)) == (Conflict(HOLDS), {"x": WEB})


def test_unanswered_release_cannot_outlast_the_first_write_of_the_next_lrm(site, web):
    web.delay_next_write()
    web.write(request(WEB, is_replacing=True))
    assert Workers(site, NodeBench(site, "a").guard()).permit(WEB).has(request(WEB, "x"))
    assert web.deliver() == Conflict(OWNERS)


def test_late_release_is_in_the_permit_of_the_next_lrm(site, web):
    web.delay_next_write()
    web.write(request(WEB, is_replacing=True))
    successor = NodeBench(site, "a").guard()
    successor.read()
    assert isinstance(web.deliver(), Committed)
    assert successor.wish(WEB)
    assert successor.spawn("started").holds.slots == {}


def test_read_without_an_answer_leaves_the_rights_as_they_are(web):
    web.answers[Read] = TIMEOUT
    assert web.write(request(WEB, "y", is_replacing=True)) == [""]
    assert web.has(request(WEB, "x"))


@pytest.mark.parametrize(("conflicts", "answer"), [(MAX_ATTEMPTS - 1, True), (MAX_ATTEMPTS, "")])
def test_write_is_repeated_after_those_of_other_nodes(site, web, conflicts, answer):
    web.precede_writes(lambda: site.put(HOLDS, site.get(HOLDS)), conflicts)
    assert web.write(request(WEB, "y")) == [answer]


@pytest.mark.parametrize("value", [None, "invalid", {"x": 1}])
def test_records_that_were_lost_are_missing_in_the_next_permit_and_are_written_again(site, web, value):
    site.store.transact({}, {HOLDS: value})
    assert not web.permit(WEB).has(request(WEB, "x"))
    assert (web.write(request(WEB, "x")), list_holders(site)) == ([True], {"x": WEB})


def test_only_a_permit_to_start_has_holds_and_only_once_the_cluster_keeps_records(site, web):
    assert web.node.spawn("request_stop").holds is None
    site.use_previous_format()
    permit = NodeBench(site, "a").guard().run().spawn("started")
    assert permit == replace(permit, may_start=True, holds=None)


def test_stored_key_has_no_part_of_the_name():
    assert make_key("192.0.2.1") == "37fcff24bf62035b"
    assert make_key("\udcff") != make_key("\udcfe")
