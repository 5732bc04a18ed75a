"""What an LRM asks of the owner records, and how it gets them verified, taken and frozen."""

import pytest

from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.record_wishes import make_wishes
from hacore.core.documents.document_keys import OWNERS, RESOURCES
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.resources import Resource
from hacore.core.protocol.job_requests import (
    MAX_PROBES,
    CheckEnds,
    CollectOutcomes,
    EndOrphans,
    FindResetReasons,
    Outcome,
    Receipt,
    Spawn,
)
from hacore.core.protocol.round_requests import PendingSignals
from hacore.core.protocol.store_requests import Transact
from hacore.core.protocol.watchdog_requests import CloseWatchdog
from hacore.interlock.owners import OwnerRecord
from hacore.interlock.records import Wishes
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING, DaemonBench
from tests.unit.interlock.interlock_bench import NODES, WEB, Site

HERE = OwnerRecord("guarded", "a", since=1)


class OwningLrm(DaemonBench[Lrm]):
    """The LRM of a, in a cluster whose records count. It runs whole rounds."""

    def __init__(self):
        super().__init__(Lrm("a", TIMING))
        self.site = Site()
        self.store = self.site.store
        self.spawns = []
        self.searches = []
        """The jobs and permits that the last rounds have sent."""

    def assign(self, state, node="a", sids=(WEB,), request_id="7", **fields):
        records = {sid: ServiceRecord(state, node, request_id, **fields) for sid in sids}
        self.put(RESOURCES, {sid: Resource(node) for sid in sids})
        self.put_status(nodes=dict.fromkeys(NODES, "online"), services=records)

    def work(self, rounds=2, pause_s=0.1):
        self.spawns, self.searches = [], []
        for _ in range(rounds):
            self.sleep = self.run_round(self.now_s + pause_s)
            self.spawns += self.list_asked(Spawn)
            self.searches += [search for request in self.list_asked(CheckEnds) for search in request.searches]

    def answer_once(self, kind, *answers):
        pending = [answers]
        self.answers[kind] = lambda _: pending.pop() if pending else ()

    def finish(self, code="success", *, has_ended=False, move="unused"):
        """End the only worker of the last rounds."""
        (spawn,) = self.spawns
        receipt = Receipt(WEB, spawn.permit.number, has_ended, move) if spawn.permit.wants_receipt else None
        self.answer_once(CollectOutcomes, Outcome(spawn.job.request_id, WEB, code, receipt=receipt))
        self.work()

    def finish_searches(self, searches, *, has_ended):
        self.answer_once(CheckEnds, *(Receipt(job.sid, permit.number, has_ended, "unused") for job, permit in searches))
        self.work()

    def launch(self):
        self.assign("started")
        self.work()
        self.finish()

    def find_wishes(self, *, is_closing=False):
        self.read()
        return make_wishes(self.daemon.duties, self.daemon.services, is_closing=is_closing)


@pytest.fixture
def lrm():
    return OwningLrm()


# ------------------------------------------------------------------------------------------------------------ wishes


@pytest.mark.parametrize(
    ("state", "node", "wishes"),
    [
        ("new", "a", Wishes(frozenset({WEB}))),
        ("started", "a", Wishes(frozenset({WEB}))),
        ("migrate", "a", Wishes(move={WEB: "b"})),
        *((state, "a", Wishes()) for state in ("relocate", "request_stop", "stopped", "freeze", "error", "fence")),
        ("started", "c", Wishes()),
        ("migrate", "c", Wishes()),
    ],
)
def test_wishes_follow_the_request_of_the_master(lrm, state, node, wishes):
    lrm.assign(state, node, target="b" if state in {"migrate", "relocate"} else "")
    assert lrm.find_wishes() == wishes
    assert lrm.find_wishes(is_closing=True) == Wishes(is_closing=True)


def test_move_is_no_longer_wanted_once_it_is_answered(lrm):
    lrm.site.put_record(HERE)
    lrm.assign("migrate", target="b")
    lrm.put("lrm/b", {"mode": "active"})
    lrm.put("lock/agent/b", {"owner": "b"})
    lrm.work()
    assert (lrm.site.describe(), lrm.spawns[0].permit.target) == ("guarded a b", "b")
    lrm.finish("stuck", move="failed")
    assert (lrm.find_wishes(), lrm.site.describe()) == (Wishes(), "guarded a")


# ---------------------------------------------------------------------------------------------------------- searches


@pytest.mark.parametrize(
    ("state", "node", "is_searched"),
    [("started", "b", True), ("recovery", "a", True), ("started", "a", False), ("freeze", "a", False)],
)
def test_own_record_is_verified_unless_a_job_or_a_thaw_is_to_be_expected(lrm, state, node, is_searched):
    lrm.site.put_record(HERE)
    lrm.assign(state, node)
    lrm.work()
    searches = lrm.searches
    assert len(searches) == is_searched
    lrm.finish_searches(searches, has_ended=True)
    assert (lrm.site.describe() == "free") == is_searched


def test_search_is_repeated_only_after_its_end_and_an_interval(lrm):
    lrm.site.put_record(HERE)
    lrm.assign("started", "b")
    lrm.work()
    lrm.finish_searches(lrm.searches, has_ended=False)
    assert lrm.searches == []
    lrm.work(3, TIMING.monitor_s)
    assert len(lrm.searches) == 1


def test_searches_are_limited_and_take_turns(lrm):
    sids = [f"proc:{number:03}" for number in range(2 * MAX_PROBES)]
    for sid in sids:
        lrm.site.put_record(HERE, sid)
    lrm.assign("started", "b", sids)
    for expected in (sids[:MAX_PROBES], sids[MAX_PROBES:]):
        lrm.now_s += TIMING.monitor_s
        lrm.finish_searches(lrm.searches, has_ended=False)
        assert [job.sid for job, _ in lrm.searches] == expected


def test_search_waits_for_the_end_of_a_worker(lrm):
    lrm.assign("started")
    lrm.work()
    spawns = lrm.spawns
    lrm.assign("started", "b")
    lrm.work()
    assert lrm.searches == []
    lrm.spawns = spawns
    lrm.finish()
    assert len(lrm.searches) == 1


def test_service_whose_move_has_no_result_gets_its_record_back_only_through_the_target(lrm):
    lrm.site.put_record(OwnerRecord("guarded", "a", "b", since=1))
    lrm.assign("started")
    lrm.work()
    assert lrm.spawns == []
    lrm.finish_searches(lrm.searches, has_ended=True)
    assert (lrm.site.describe(), lrm.spawns) == ("frozen b", [])


# ------------------------------------------------------------------------------------------------------ whole rounds


def test_start_waits_for_the_record_and_wakes_up_for_it(lrm):
    lrm.site.put_record(OwnerRecord("guarded", "b", since=1))
    lrm.assign("started")
    lrm.work()
    assert (lrm.spawns, lrm.daemon.jobs.other_owners, OWNERS in lrm.sleep.wake_on) == ([], {WEB: "b"}, True)
    lrm.site.put_record(OwnerRecord("free"))
    lrm.work()
    assert ([spawn.permit.may_start for spawn in lrm.spawns], lrm.site.describe()) == ([True], "guarded a")
    assert OWNERS not in lrm.sleep.wake_on


def test_stop_is_not_published_before_the_record_is_free(lrm):
    lrm.launch()
    lrm.assign("request_stop", request_id="8")
    lrm.work()
    transact = lrm.answers[Transact]
    lrm.answers[Transact] = lambda request: TIMEOUT if OWNERS in request.writes else transact(request)
    lrm.finish(has_ended=True)
    assert "8" not in lrm_of(lrm.snapshot, "a").answers
    lrm.answers[Transact] = transact
    lrm.work()
    assert (lrm.site.describe(), "8" in lrm_of(lrm.snapshot, "a").answers) == ("free", True)


def test_record_is_frozen_before_the_lrm_closes_its_watchdog_for_an_update(lrm):
    lrm.launch()
    lrm.answers[PendingSignals] = frozenset({"restart"})
    lrm.work(1)
    assert lrm.site.describe() == "guarded a"
    lrm.assign("freeze", request_id="8", generation=lrm_of(lrm.snapshot, "a").generation)
    assert lrm.serve(lrm.daemon.run_round()) is None
    assert (lrm.site.describe(), lrm.list_asked(CloseWatchdog)) == ("frozen a", [CloseWatchdog()])


def test_lrm_verifies_ends_although_its_first_attempt_to_end_orphans_has_failed(lrm):
    results = [False]
    lrm.answers[EndOrphans] = lambda _: results.pop() if results else True
    lrm.launch()
    lrm.assign("request_stop", request_id="8")
    lrm.work()
    assert lrm.spawns[0].permit.wants_receipt


def test_further_attempt_to_end_orphans_leaves_the_workers_alone(lrm):
    lrm.answers[EndOrphans] = False
    lrm.assign("started")
    lrm.work()
    assert lrm.spawns
    lrm.work(1, TIMING.monitor_s)
    assert lrm.list_asked(EndOrphans)
    assert not lrm.list_asked(FindResetReasons)


def test_lrm_that_shuts_down_after_a_reset_freezes_nothing(lrm):
    lrm.site.put_record(HERE)
    lrm.assign("started", "b")
    lrm.work(1)
    lrm.answers[PendingSignals] = frozenset({"shutdown"})
    assert lrm.serve(lrm.daemon.run_round()) is None
    assert lrm.site.describe() == "guarded a"
