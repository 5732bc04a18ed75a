"""The facts and actions of the CRM, one at a time."""

from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.node_watch import EXPIRY_DELAY_S
from hacore.core.daemons.power_switching import CUT_REPORT_S
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import COMMANDS, MEMBERS, PAIR_KEY, RESOURCES, RULES, SETTINGS, STATUS
from hacore.core.documents.lrm_status import CheckReport
from hacore.core.documents.manager_status import CrashLoop, NodeFailure, PowerRecord, ServiceRecord, Status
from hacore.core.documents.node_reports import CHECKS_REPORT
from hacore.core.documents.operator_documents import Commands
from hacore.core.documents.power_cuts import PowerCut, power_cut_key
from hacore.core.documents.progress import REFRESH_S, describe_stall
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.documents.service_facts import collect_facts
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.manager.round import Decision
from hacore.core.manager.round_state import Event, NodeObservations
from hacore.core.protocol.description_requests import DescribeServices, ServiceDescription
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import DEPARTED, SWITCHED_OFF, heartbeat_key
from hacore.core.protocol.lease_requests import CollectLeaseRequests, LeaseMessage, SendAgreement
from hacore.core.protocol.power_requests import (
    CollectPowerOnOutcomes,
    CollectPowerOutcomes,
    CollectPowerReports,
    PowerOff,
    PowerOn,
    PowerOnOutcome,
    PowerOutcome,
    PowerReport,
    QueryPower,
)
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.round_requests import EmitEvent, PendingSignals, RowFired, WallClock
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.store_requests import CountVotes, Read, Transact, Votes
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, QUORATE
from hacore.core.protocol.tables.crm_table import (
    AGENT_LOCK_SEEN,
    AGREE,
    BASIS_CURRENT,
    CHANGES_NEEDED,
    CHOOSE_CHANGES,
    CHOOSE_NODE_TO_FENCE,
    CHOOSE_NODE_TO_POWER_OFF,
    DEPARTURE_PENDING,
    DROP_LEASE_REQUEST,
    ELIGIBLE,
    FENCE_LOCK_DUE,
    FORGET_MASTER_STATE,
    LEASE_REQUESTED,
    LOCK_EXPIRED,
    LOCK_UNTOUCHED,
    MANAGER_LOCK_SEEN,
    MARK_WRITTEN,
    POWER_OFF,
    POWER_OFF_DUE,
    POWER_ON,
    POWER_ON_DUE,
    POWERED_OFF,
    RELEASE_MANAGER_LOCK,
    RENEW_MANAGER_LOCK,
    REQUESTER_ISOLATED,
    REQUESTER_MARKED,
    RESTART_LOCK_COUNT,
    RETIRE_DUE,
    TAKE_AGENT_LOCK,
    TAKE_MANAGER_LOCK,
    TOKEN_CURRENT,
    WRITE_CHANGES,
)
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock
from tests.support.lrm_reports import make_lrm_status
from tests.support.reasons import make_reason
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING, DaemonBench

LOCK, WEB = "lock/agent/n2", "proc:web"
NODES = ("n1", "n2", "n3")
WITH_DEVICE = Settings(fencing={"n2": [[FenceDevice("fence_dummy")]]})
DESCRIPTION = ServiceDescription(False, False, (), ())


class CrmBench(DaemonBench[Crm]):
    """The CRM of n1. It has last seen n2 and n3 at 100 s. n2 has a service, and a lock that expires at 130 s."""

    def __init__(self, timing: Timing = TIMING) -> None:
        super().__init__(Crm("n1", timing))
        self.answers[DescribeServices] = lambda it: collect_facts(it.snapshot, lambda *_: DESCRIPTION)
        self.put(MEMBERS, NODES)
        self.put(RESOURCES, {WEB: Resource("n2")})
        self.assign("started", "n2", master="n1", nodes=dict.fromkeys(NODES, "online"))
        self.read(at_s=99)
        self.put_lock(1)
        self.observe_all(100)

    def observe(self, at_s: float, *alive: str) -> NodeObservations:
        """Read after heartbeats of n1 and of these nodes."""
        for node in ("n1", *alive):
            self.beat(node)
        self.read(at_s=at_s)
        return self.daemon.watch.observations

    def observe_all(self, at_s: float) -> NodeObservations:
        return self.observe(at_s, *NODES)

    def list_expired(self, *times_s: float) -> list[bool]:
        """Whether n2's lock has expired at each of these times."""
        return ["n2" in self.observe(at_s).expired for at_s in times_s]

    def beat(self, node: str, **fields: float) -> None:
        self.put(heartbeat_key(node), fields)

    def put_lock(self, *counters: Any, **fields: Any) -> int:
        """Write n2's lock as n2."""
        return self.put(LOCK, Lock("n2", *counters, **fields))

    def assign(self, state: str, node: str, **fields: Any) -> None:
        self.put_status(services={WEB: ServiceRecord(state, node, "7")}, **fields)

    def mark(self) -> None:
        """Become master, and mark n2 for fencing at 110 s."""
        self.enter("master")
        self.observe(110)
        assert self.holds(CHANGES_NEEDED)
        self.perform(CHOOSE_CHANGES, WRITE_CHANGES)
        assert "fence_started" in self.list_events()
        assert not self.finds(CHANGES_NEEDED)

    def power_off(self) -> PowerOff:
        assert self.finds(POWER_OFF_DUE)
        self.perform(CHOOSE_NODE_TO_POWER_OFF, POWER_OFF)
        assert self.list_events() == ["power_off_asked"]
        return self.get_first(PowerOff)

    def answer(self, request: PowerOff, failure: str = "", level: int = 0) -> None:
        outcome = PowerOutcome("n2", request.revision, not failure, failure, level, request.number)
        self.answers[CollectPowerOutcomes] = [outcome]
        self.read()
        del self.answers[CollectPowerOutcomes]

    def request_leases(self, at_s: float, *nodes: str) -> None:
        self.answers[CollectLeaseRequests] = [LeaseMessage(node, 5) for node in nodes]
        assert self.finds(LEASE_REQUESTED, at_s)

    def report(self) -> dict[str, JSON]:
        return self.serve(self.daemon.make_reports())

    def write(self, decision: Decision) -> None:
        self.daemon.decision = decision
        self.perform(CHOOSE_CHANGES, WRITE_CHANGES, given=(BASIS_CURRENT,))


@pytest.fixture
def crm() -> CrmBench:
    return CrmBench()


@pytest.fixture
def fencing(crm: CrmBench) -> CrmBench:
    crm.put(SETTINGS, WITH_DEVICE)
    crm.mark()
    return crm


# ------------------------------------------------------------------------------------------------------------ nodes


def test_new_crm_assumes_nothing() -> None:
    crm = DaemonBench(Crm("n1", TIMING))
    assert set(filter(crm.holds, Crm.evaluators)) == {LOCK_EXPIRED}
    assert crm.get_checks(MANAGER_LOCK_SEEN) == {MANAGER_LOCK_KEY: 0}


@pytest.mark.parametrize(
    ("condition", "at_s"), [("online", 105), ("lost", 110), ("expired", 130), ("overdue", 280), ("gone_long", 3700)]
)
def test_condition_of_a_silent_node_changes_on_time(crm: CrmBench, condition: str, at_s: float) -> None:
    crm.put(MEMBERS, ["n1"])  # a removed node is watched while the status has it
    assert ("n2" in getattr(crm.observe(at_s - 0.5), condition)) == (condition == "online")
    assert ("n2" in getattr(crm.observe(at_s), condition)) != (condition == "online")


def test_new_member_is_online_from_its_second_heartbeat_until_its_departure(crm: CrmBench) -> None:
    crm.put(MEMBERS, ["n4"])
    assert ["n4" in crm.observe(at_s, "n4").online for at_s in (101, 102)] == [False, True]
    crm.put(heartbeat_key("n4"), {DEPARTED: True})
    assert crm.observe(103).online == {*NODES}
    assert crm.observe(103).departed == {"n4"}


@pytest.mark.parametrize(("by", "until_s"), [("crm", 105), ("lrm", 105.85)])
def test_node_is_online_as_long_as_if_its_crm_had_left_out_no_heartbeat(crm: CrmBench, by: str, until_s: float) -> None:
    crm.put(heartbeat_key("n2"), {"by": by, "at_s": 1})
    crm.observe(100)
    assert ["n2" in crm.observe(at_s).online for at_s in (until_s - 0.01, until_s + 0.01)] == [True, False]


def test_lost_node_is_not_online_although_its_lrm_has_written_the_last_heartbeat() -> None:
    crm = CrmBench(replace(TIMING, outage_s=0, offline_delay_s=TIMING.offline_s))
    crm.put(heartbeat_key("n2"), {"by": "lrm", "at_s": 1})
    crm.observe(100)
    seen = crm.observe(100 + TIMING.offline_s)
    assert "n2" in seen.lost - seen.online


def test_node_that_a_takeover_has_switched_off_is_lost_until_its_next_heartbeat(crm: CrmBench) -> None:
    crm.put(heartbeat_key("n2"), {DEPARTED: True, SWITCHED_OFF: True})
    crm.put(heartbeat_key("n3"), {DEPARTED: True})
    seen = crm.observe(101)
    assert [*map(sorted, (seen.online, seen.lost, seen.departed))] == [["n1"], ["n2"], ["n3"]]
    assert "n2" not in seen.expired | seen.powered_off
    assert not crm.observe(102, "n2").lost


@pytest.mark.parametrize("is_pair", [False, True])
def test_departing_crm_of_a_pair_also_stays_for_a_peer_without_a_lock(crm: CrmBench, is_pair: bool) -> None:
    crm.put(PAIR_KEY, is_pair)
    crm.put(LOCK, Lock())
    crm.signal("shutdown")
    crm.perform(HEARTBEAT)
    assert [crm.finds(DEPARTURE_PENDING, at_s) for at_s in (100, 102.9, 103)] == [is_pair, is_pair, False]


def test_outage_of_the_store_is_not_the_silence_of_a_node(crm: CrmBench) -> None:
    crm.answers[Transact] = TIMEOUT
    crm.run_round(101)
    crm.put(MEMBERS, [*NODES, "n4"])
    assert [crm.observe(at_s).online for at_s in (107, 110.5, 111)] == [{*NODES}, {*NODES}, {"n1"}]
    assert ["n2" in crm.observe(at_s).lost for at_s in (115.5, 116)] == [False, True]


@pytest.mark.parametrize(("end_s", "is_long"), [(106, False), (106.5, True)])
def test_heartbeat_from_before_the_end_of_a_long_outage_is_old(crm: CrmBench, end_s: float, is_long: bool) -> None:
    """offline_s is 5."""
    crm.beat("n2")
    old = crm.get_revision(heartbeat_key("n2"))
    crm.answers[Transact] = TIMEOUT
    for now_s in (101, 103, 105):
        crm.run_round(now_s)
    assert crm.observe(end_s).old_heartbeats.get("n2") == (old if is_long else None)
    assert crm.observe(110, "n2").old_heartbeats.get("n2") == (old if is_long else None)


def test_failure_counts_for_a_while_after_the_return_of_its_node(crm: CrmBench) -> None:
    crm.put_status(failures={"n1": {"": 1}, "n4": {"": 1}})
    assert crm.observe(100).fresh_failures == {NodeFailure("n1")}
    assert not crm.observe(101).fresh_failures
    assert [len(crm.observe(at_s).overcome_failures) for at_s in (159, 160)] == [0, 1]
    assert [len(crm.observe(at_s).forgotten_failures) for at_s in (7779, 7780)] == [0, 1]


def test_failed_or_invalid_read_is_no_evidence(crm: CrmBench) -> None:
    crm.put(STATUS, "damaged")
    assert "n2" not in crm.observe(200).expired
    assert not crm.holds(QUORATE)
    crm.put_status()
    assert crm.finds(QUORATE)
    crm.answers[Read] = TIMEOUT
    assert not crm.finds(QUORATE)


# ----------------------------------------------------------------------------------------------------------- leases


def test_unlisted_crm_needs_a_listed_peers_report_about_this_revision(crm: CrmBench) -> None:
    earlier, revision = crm.get_revision(LOCK), crm.put_lock(peers=("n2", "n3"))
    crm.observe(100)
    crm.put("expiry/n1", {"n2": revision})
    crm.put("expiry/n3", {"n2": earlier, "n1": revision})
    assert "n2" not in crm.observe(1000).expired
    crm.put("expiry/n3", {"n2": revision})
    assert "n2" in crm.observe(1000).expired


def test_unlisted_crm_counts_from_the_end_of_the_grace_period(crm: CrmBench) -> None:
    crm.put_lock(peers=("n2",), grace_s=1)
    assert crm.list_expired(100, 130.5, 131) == [False, False, True]


@pytest.mark.parametrize(("master", "is_reported"), [("n3", True), ("n1", False), ("", False)])
def test_expiry_is_reported_once_to_an_unlisted_master(crm: CrmBench, master: str, is_reported: bool) -> None:
    crm.put(MANAGER_LOCK_KEY, Lock(master))
    report = {"n2": crm.put_lock(peers=("n1", "n2"))}
    for at_s, written in ((100, None), (129, None), (130, report if is_reported else None), (131, None)):
        crm.observe(at_s)
        crm.perform(HEARTBEAT)
        assert crm.get_first(Transact).writes.get("expiry/n1") == written


def test_expiry_is_not_reported_for_a_revision_that_was_not_timed(crm: CrmBench) -> None:
    crm.put(MANAGER_LOCK_KEY, Lock("n3"))
    crm.observe(130)
    crm.put_lock(peers=("n1", "n2"))
    crm.put(STATUS, "damaged")
    crm.observe(131)
    assert crm.report() == {}


def test_agreement_restarts_the_count_after_the_request_has_arrived(crm: CrmBench) -> None:
    crm.delay_s = 1
    crm.request_leases(112, "n3", "n2", "n1")
    crm.delay_s = 0
    crm.perform(DROP_LEASE_REQUEST, RESTART_LOCK_COUNT, AGREE)
    assert crm.asked == [SendAgreement("n2", 5)]
    crm.perform(DROP_LEASE_REQUEST)
    assert not crm.finds(LEASE_REQUESTED)
    assert crm.asked == []
    assert crm.observe(114).lost == {"n3"}
    assert crm.observe(114).online == {"n1"}
    assert crm.list_expired(142.5, 143) == [False, True]


def test_marked_or_isolated_requester_is_recognized(fencing: CrmBench) -> None:
    for at_s, node, facts in ((111, "n3", (False, False)), (114.5, "n2", (True, False)), (115, "n2", (True, True))):
        fencing.request_leases(at_s, node)
        assert fencing.check(REQUESTER_MARKED, REQUESTER_ISOLATED) == facts
    fencing.put(STATUS, "damaged")
    assert not fencing.finds(REQUESTER_ISOLATED)


def has_skipped_heartbeat(crm: CrmBench, *, age_s: float = 0.5, by: str = "lrm") -> bool:
    """Whether the CRM writes nothing at the end of a round, if the node's heartbeat has this age and author."""
    crm.put(heartbeat_key("n1"), {"by": by, "at_s": crm.answers[WallClock] - age_s})
    crm.read()
    crm.perform(HEARTBEAT)
    return not crm.list_asked(Transact)


@pytest.fixture
def idle() -> CrmBench:
    """A CRM whose progress is published. Its LRM's heartbeat is fresh for 0.85 s."""
    crm = CrmBench()
    crm.answers[WallClock] = 1000.0
    crm.perform(HEARTBEAT)
    return crm


@pytest.mark.parametrize(
    ("age_s", "by", "is_skipped"),
    [(0, "lrm", True), (0.8, "lrm", True), (0.9, "lrm", False), (-0.1, "lrm", False), (0, "crm", False)],
)
def test_fresh_heartbeat_of_the_lrm_is_enough(idle: CrmBench, age_s: float, by: str, *, is_skipped: bool) -> None:
    assert has_skipped_heartbeat(idle, age_s=age_s, by=by) == is_skipped


def test_heartbeat_of_the_lrm_is_fresh_for_a_whole_round_if_the_timing_has_slack() -> None:
    crm = CrmBench(replace(TIMING, offline_s=9, offline_delay_s=12))
    crm.answers[WallClock] = 1000.0
    crm.perform(HEARTBEAT)
    assert has_skipped_heartbeat(crm, age_s=TIMING.round_s)
    assert not has_skipped_heartbeat(crm, age_s=TIMING.round_s + 0.1)


def test_heartbeat_of_the_lrm_does_not_replace_that_of_a_departing_crm(idle: CrmBench) -> None:
    assert has_skipped_heartbeat(idle)
    idle.signal("shutdown")
    assert not idle.daemon.is_redundant({heartbeat_key("n1"): {"at_s": 1000.0, DEPARTED: True}})


def test_progress_is_written_as_often_as_without_the_lrm(idle: CrmBench) -> None:
    idle.answers[WallClock] += REFRESH_S
    assert [has_skipped_heartbeat(idle) for _ in range(2)] == [False, True]


def test_heartbeat_is_written_after_a_refused_write(idle: CrmBench) -> None:
    idle.daemon.granted = False
    assert not has_skipped_heartbeat(idle)


def test_heartbeat_is_tried_after_a_failed_read(idle: CrmBench) -> None:
    assert has_skipped_heartbeat(idle)
    idle.answers[Read] = TIMEOUT
    assert not has_skipped_heartbeat(idle)


def test_departing_crm_stays_in_silence_while_it_is_asked(crm: CrmBench) -> None:
    crm.perform(HEARTBEAT)
    assert crm.get("heartbeat/n1") == {"by": "crm", "at_s": 0.1}
    assert not crm.finds(DEPARTURE_PENDING)
    crm.signal("shutdown")
    assert crm.finds(DEPARTURE_PENDING)
    crm.perform(HEARTBEAT)
    assert not crm.finds(DEPARTURE_PENDING, at_s=104)
    crm.perform(HEARTBEAT)
    assert crm.asked == []
    crm.request_leases(104, "n2")
    crm.perform(AGREE)
    assert crm.finds(DEPARTURE_PENDING)
    crm.answers[Read] = TIMEOUT
    crm.read(DEPARTURE_PENDING)
    assert not crm.daemon.has_written_heartbeat


# ------------------------------------------------------------------------------------------------- the manager lock


@pytest.mark.parametrize(("owner", "free_s"), [("", 100), ("n1", 100), ("n2", 110), ("n3", 130)])
def test_manager_lock_is_taken_early_only_from_a_lost_node_with_a_device(
    crm: CrmBench, owner: str, free_s: float
) -> None:
    crm.put(SETTINGS, WITH_DEVICE)
    revision = crm.put(MANAGER_LOCK_KEY, Lock(owner, renewals=1))
    for at_s in (100, 109.5, 110, 129.5, 130):
        assert crm.finds(LOCK_EXPIRED, at_s) == (at_s >= free_s)
    assert crm.get_checks(MANAGER_LOCK_SEEN) == {MANAGER_LOCK_KEY: revision}


def test_own_lock_that_was_never_renewed_is_taken_again_only_by_the_same_process(crm: CrmBench) -> None:
    crm.put(MANAGER_LOCK_KEY, Lock("n1"))
    assert not crm.finds(LOCK_EXPIRED)
    crm.perform(TAKE_MANAGER_LOCK)
    assert crm.finds(LOCK_EXPIRED)


@pytest.mark.parametrize(("signals", "event"), [((), "lock_released_idle"), (("restart",), "lock_released")])
def test_manager_lock_is_taken_renewed_and_released(crm: CrmBench, signals: tuple[str, ...], event: str) -> None:
    crm.signal(*signals)
    for action, lock, events in (
        (TAKE_MANAGER_LOCK, Lock("n1", 1, 0, 30), ["lock_acquired"]),
        (RENEW_MANAGER_LOCK, Lock("n1", 1, 1, 30), []),
        (RELEASE_MANAGER_LOCK, Lock("", 1, 1, 30), [event]),
    ):
        crm.perform(action, given=(TOKEN_CURRENT,))
        assert (crm.get_lock(MANAGER_LOCK_KEY), crm.list_events()) == (lock, events)


@pytest.mark.parametrize(("owner", "kept"), [("n1", {"n2"}), ("n3", set()), ("", set())])
def test_power_offs_are_forgotten_unless_the_manager_lock_was_kept(crm: CrmBench, owner: str, kept: set[str]) -> None:
    crm.put(MANAGER_LOCK_KEY, Lock(owner, 1))
    crm.observe(110)
    crm.daemon.power_offs.record_confirmation("n2", 1)
    crm.perform(TAKE_MANAGER_LOCK)
    assert crm.daemon.power_offs.verified == kept


def test_deposed_master_does_not_adopt_the_token_of_its_successor(crm: CrmBench) -> None:
    crm.run_round(100)
    crm.put(MANAGER_LOCK_KEY, Lock("n3", 2))
    crm.observe(110)
    crm.perform(CHOOSE_CHANGES)
    for action in (WRITE_CHANGES, TAKE_AGENT_LOCK, TAKE_MANAGER_LOCK, RELEASE_MANAGER_LOCK):
        crm.perform(action, given=(TOKEN_CURRENT,))
        assert (crm.holds(GRANTED), crm.list_events()) == (False, [])
    crm.perform(FORGET_MASTER_STATE)
    assert not crm.holds(CHANGES_NEEDED)


def test_master_that_is_elected_again_decides_again(crm: CrmBench) -> None:
    crm.enter("master")
    for _ in range(3):
        crm.observe(110)
        assert crm.holds(CHANGES_NEEDED)
        crm.perform(FORGET_MASTER_STATE)


def test_only_a_master_decides(crm: CrmBench) -> None:
    for state in ("standby", "master", "standby"):
        crm.enter(state)
        assert not crm.observe(110).repeated
        assert crm.holds(CHANGES_NEEDED) == (state == "master")
        assert crm.daemon.turn == (1 if state == "master" else 2)


def test_election_counts_for_one_round(crm: CrmBench) -> None:
    crm.run_round(101)
    assert "daemon_state" in crm.list_events()
    observations = [crm.observe(at_s) for at_s in (101, 102, 102)]
    assert [(it.elected, it.repeated) for it in observations] == [(True, True), (False, False), (False, True)]


def test_master_is_needed_only_while_there_is_work(crm: CrmBench) -> None:
    assert crm.finds(ELIGIBLE)
    crm.enter("master")
    assert not crm.finds(RETIRE_DUE, at_s=500)
    crm.put(RESOURCES, {})
    crm.put_status()
    assert crm.begins(RETIRE_DUE, 680, 680.5)
    crm.enter("standby")
    assert (crm.finds(ELIGIBLE), crm.holds(RETIRE_DUE)) == (False, False)


# -------------------------------------------------------------------------------------------------------- decisions


def test_decision_is_repeated_only_after_a_change_that_matters(fencing: CrmBench) -> None:
    decision = fencing.daemon.decision
    fencing.put_lock(1, 1)
    fencing.observe(110)
    assert fencing.daemon.decision is decision
    fencing.put(COMMANDS, Commands())
    fencing.read()
    assert fencing.daemon.decision is not decision
    assert not fencing.list_asked(DescribeServices)
    fencing.put(LOCK, Lock(FENCING_OWNER))
    assert fencing.finds(CHANGES_NEEDED)


def test_round_keeps_unknown_fields_and_announces_its_decisions(crm: CrmBench) -> None:
    crm.put(STATUS, {**crm.get(STATUS), "newer": 1})
    crm.observe(110)
    assert crm.run_round(110).since == crm.get_revision(STATUS)
    assert crm.get(STATUS)["newer"] == 1
    assert [row.target for row in crm.list_asked(RowFired) if row.decisions] == ["master.writing"]


def test_deferred_event_is_reported_once_after_the_round(crm: CrmBench) -> None:
    crm.write(Decision({STATUS: crm.get(STATUS)}, {}, (Event("late", {}, after_round=True),), "", ""))
    for count in (1, 0):
        crm.run_round(101)
        assert crm.list_events().count("late") == count


def test_crm_wakes_up_when_a_failover_can_continue(crm: CrmBench) -> None:
    crm.daemon.watch.tracker.observe(crm.snapshot, ["heartbeat/n4"], 50)  # a node that is lost already
    crm.put(MEMBERS, [*NODES, "n4"])
    crm.put(SETTINGS, WITH_DEVICE)
    crm.put(MANAGER_LOCK_KEY, Lock("n3", lifetime_s=99))
    wakes_s = [crm.run_round(at_s).until_s for at_s in (101, 109.5, 110, 129.5, 199)]
    assert wakes_s == [104, 110 + EXPIRY_DELAY_S, 113, 130 + EXPIRY_DELAY_S, 200 + EXPIRY_DELAY_S]


def test_node_is_lost_as_soon_as_its_device_reports_off(crm: CrmBench) -> None:
    crm.put(SETTINGS, Settings(fencing={"n2": [[FenceDevice("fence_ipmilan")]]}))
    crm.put(MANAGER_LOCK_KEY, Lock("n1"))
    late_s = 100 + TIMING.heartbeat_s + TIMING.call_timeout_s + EXPIRY_DELAY_S
    assert crm.run_round(102).until_s == pytest.approx(late_s)
    seen = crm.observe(late_s)
    assert crm.get_first(QueryPower).target == "n2"
    assert ("n2" in seen.online, "n2" in seen.lost) == (True, False)
    crm.answers[CollectPowerReports] = [PowerReport("n2", ("off",), (True,), late_s)]
    seen = crm.observe(late_s + 0.1, "n3")
    assert [*map(sorted, (seen.online, seen.lost, seen.powered_off))] == [["n1", "n3"], ["n2"], []]
    assert "found_off" in crm.list_events()


def test_heartbeat_from_before_an_off_never_makes_the_node_online_again(crm: CrmBench) -> None:
    crm.put(SETTINGS, Settings(fencing={"n2": [[FenceDevice("fence_ipmilan")]]}))
    crm.put(MANAGER_LOCK_KEY, Lock("n1"))
    late_s = 100 + TIMING.heartbeat_s + TIMING.call_timeout_s + EXPIRY_DELAY_S
    crm.run_round(102)
    crm.put(heartbeat_key("n2"), {"by": "lrm", "at_s": 1000.0})
    crm.observe(late_s - 2 * EXPIRY_DELAY_S)
    crm.observe(late_s)
    crm.answers[CollectPowerReports] = [PowerReport("n2", ("off",), (True,), late_s)]
    for step in range(1, 100):
        assert "n2" not in crm.observe(late_s + step / 10).online


def test_no_device_is_asked_while_the_store_refuses_writes(crm: CrmBench) -> None:
    crm.put(SETTINGS, Settings(fencing={"n2": [[FenceDevice("fence_ipmilan")]]}))
    crm.put(MANAGER_LOCK_KEY, Lock("n1"))
    for is_granted in (False, True):
        crm.daemon.granted = is_granted
        crm.observe(104)
        assert bool(crm.list_asked(QueryPower)) == is_granted


def test_crm_does_not_wake_up_early_during_an_outage(crm: CrmBench) -> None:
    crm.put(SETTINGS, WITH_DEVICE)
    crm.answers[Transact] = TIMEOUT
    assert crm.run_round(109.5).until_s == 111.5
    crm.answers[PendingSignals] = frozenset({"restart"})
    assert crm.serve(crm.daemon.run_round()) is None


@pytest.mark.parametrize("excuse", ["", "lock", "outage", "shutdown"])
def test_missing_lrm_is_reported_unless_it_has_an_excuse(crm: CrmBench, excuse: str) -> None:
    crm.assign("started", "n1")
    crm.daemon.granted, crm.daemon.signals = excuse != "outage", frozenset({excuse})
    crm.put("lock/agent/n1", Lock("n1" if excuse == "lock" else "", lifetime_s=99))
    for at_s in range(100, 165, 5):
        crm.read(at_s=at_s)
        reports = crm.report()
    assert ("defects/n1" in reports) == (not excuse)


@pytest.mark.parametrize("excuse", ["", "outage", "released"])
def test_stalled_lrm_is_reported_until_it_completes_a_round(crm: CrmBench, excuse: str) -> None:
    def report(at_s: float) -> dict[str, JSON]:
        crm.put("lock/agent/n1", Lock("" if excuse == "released" else "n1"))
        crm.beat("n1", at_s=at_s)
        crm.put("heartbeat/n1/crm", {"at_s": at_s})
        crm.read(at_s=at_s)
        return crm.report()

    crm.assign("fence", "n1", nodes={"n1": "fence"})
    crm.daemon.granted = excuse != "outage"
    *_, early, due = (report(at_s) for at_s in range(100, 165, 5))
    expected = {"defects/n1": {"stalled lrm": describe_stall("lrm")}, "heartbeat/n1/mark": True}
    assert ("defects/n1" in early, due) == (False, {} if excuse else expected)
    crm.put("defects/n1", expected["defects/n1"])
    crm.put("heartbeat/n1/lrm", {"at_s": 165})
    assert report(165) == {"defects/n1": {}}


@pytest.mark.parametrize("excuse", ["", "standby", "outage", "offline"])
def test_master_reports_the_stalled_crm_of_another_online_node(crm: CrmBench, excuse: str) -> None:
    crm.enter("standby" if excuse == "standby" else "master")
    crm.daemon.granted = excuse != "outage"
    crm.beat("n3", at_s=100)
    for at_s in range(100, 165, 5):
        if excuse != "offline":
            crm.beat("n3", at_s=at_s)
        crm.observe(at_s)
        reports = crm.report()
    assert reports.get("defects/n3") == (None if excuse else {"stalled crm": describe_stall("crm")})


def test_departing_crm_announces_the_end_of_its_rounds(crm: CrmBench, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.core.daemons.crm.FORMAT", 9)
    crm.signal("shutdown")
    writes = crm.serve(crm.daemon.make_heartbeat())
    assert writes["heartbeat/n1/crm"] == {
        "at_s": writes[heartbeat_key("n1")]["at_s"],
        "is_leaving": True,
        "schema_level": 9,
    }


# ---------------------------------------------------------------------------------------------------------- fencing


def test_lock_of_a_marked_node_is_taken_as_it_was_seen_to_expire(crm: CrmBench) -> None:
    crm.mark()
    for at_s in (129.5, 130):
        crm.observe(at_s)
        assert crm.check(FENCE_LOCK_DUE, POWERED_OFF) == (at_s == 130, False)
    seen = {key: crm.get_revision(key) for key in (STATUS, LOCK)}
    crm.perform(CHOOSE_NODE_TO_FENCE, TAKE_AGENT_LOCK, given=(MARK_WRITTEN, AGENT_LOCK_SEEN))
    assert crm.asked[0] == Transact(seen, {LOCK: Lock(FENCING_OWNER, 2, 0, 30).to_document()})
    assert crm.list_events() == ["lock_acquired"]


def test_power_off_counts_from_its_answer_until_the_lock_changes(fencing: CrmBench) -> None:
    request = fencing.power_off()
    assert (fencing.finds(POWERED_OFF), fencing.holds(POWER_OFF_DUE)) == (False, False)
    fencing.answer(request)
    assert fencing.check(POWERED_OFF, FENCE_LOCK_DUE) == (True, False)
    assert fencing.list_asked(EmitEvent) == [EmitEvent("powered_off", {"node": "n2", "was_off": True})]
    assert fencing.get_checks(LOCK_UNTOUCHED) == {LOCK: fencing.get_revision(LOCK)}
    fencing.put_lock(2)
    assert not fencing.finds(POWERED_OFF)
    assert not fencing.list_asked(CollectPowerOutcomes)


def test_answer_to_an_earlier_power_off_does_not_count(fencing: CrmBench) -> None:
    earlier = fencing.power_off()
    fencing.put_lock(2)
    current = fencing.power_off()
    fencing.answer(earlier)
    assert not fencing.holds(POWERED_OFF)
    assert "too late" in fencing.get_first(EmitEvent).fields["reason"]
    fencing.answer(current)
    assert fencing.holds(POWERED_OFF)


def test_failed_power_off_is_repeated_after_a_pause(fencing: CrmBench) -> None:
    fencing.answer(fencing.power_off(), failure="no route")
    assert not fencing.holds(POWERED_OFF)
    assert fencing.get_first(EmitEvent).fields == {"node": "n2", "reason": "no route"}
    assert [fencing.observe(at_s).power_off_requested for at_s in (289.5, 290)] == [{"n2"}, set()]


@pytest.mark.parametrize(("at_s", "until_s"), [(129.5, 130), (130, 190)])
def test_power_off_may_last_until_the_lock_expires(fencing: CrmBench, at_s: float, until_s: float) -> None:
    fencing.perform(CHOOSE_NODE_TO_POWER_OFF)
    fencing.observe(at_s)
    fencing.perform(POWER_OFF)
    assert fencing.get_first(PowerOff).until_s == until_s


@pytest.mark.parametrize("has_renewed", [False, True])
def test_confirmation_counts_only_for_the_lock_as_it_was_read(fencing: CrmBench, has_renewed: bool) -> None:
    fencing.answer(fencing.power_off(), failure="no route")
    writes = {STATUS: fencing.get(STATUS)}
    decision = Decision(writes, {LOCK: fencing.get_revision(LOCK)}, (), "", "", confirmed_off=frozenset({"n2"}))
    if has_renewed:
        fencing.put_lock(1, 1)
    fencing.write(decision)
    assert fencing.holds(GRANTED) == ("n2" in fencing.observe(1000).powered_off) != has_renewed
    fencing.put_lock(2)
    assert not fencing.observe(1000).powered_off


def test_power_off_of_a_holder_is_forgotten_even_if_the_write_has_no_answer(fencing: CrmBench) -> None:
    fencing.answer(fencing.power_off())
    fencing.answers[Transact] = TIMEOUT
    fencing.write(Decision({STATUS: fencing.get(STATUS)}, {}, (), "", "", holders=frozenset({"n2"})))
    assert not fencing.observe(110).powered_off


# ---------------------------------------------------------------------------------------- power cuts and power-ons

CUT = power_cut_key("n2")
TWO_LEVELS = [[FenceDevice("fence_ipmilan")], [FenceDevice("fence_apc")]]
SWITCHED_ON = PowerRecord("switched_on", switched_on_s=1000, switched_on_by="n1")


@pytest.mark.parametrize("state", ["on", "commanded"])
def test_power_cut_is_recorded_once_with_its_level_and_cause(fencing: CrmBench, state: str) -> None:
    fencing.perform(CHOOSE_NODE_TO_POWER_OFF)
    fencing.put(STATUS, {**fencing.get(STATUS), "power": {"n2": PowerRecord(state)}})
    fencing.read()
    fencing.perform(POWER_OFF)
    fencing.answer(fencing.get_first(PowerOff), level=2)
    assert fencing.list_asked(EmitEvent) == [
        EmitEvent("power_cut", {"node": "n2", "level": 2}),
        EmitEvent("powered_off", {"node": "n2", "was_off": False}),
    ]
    fencing.perform(HEARTBEAT)
    assert fencing.get(CUT) == dump(PowerCut("n1", 0.1, 2, is_commanded=state == "commanded"))
    fencing.read()
    assert CUT not in fencing.report()


def test_record_of_a_power_cut_is_retried_for_a_limited_time(fencing: CrmBench) -> None:
    fencing.answer(fencing.power_off(), level=1)
    fencing.observe(109.5 + CUT_REPORT_S)
    assert CUT in fencing.report()
    fencing.observe(110 + CUT_REPORT_S)
    assert CUT not in fencing.report()


def decide_power_on(crm: CrmBench, node: str) -> None:
    """Try to write the decision to switch the node on, whose second level of devices has cut its power."""
    crm.put(SETTINGS, Settings(fencing={"n2": TWO_LEVELS, "n3": TWO_LEVELS}))
    crm.put(power_cut_key(node), PowerCut("n1", 900, 2))
    crm.read()
    power = crm.get(STATUS).get("power", {}) | {node: dump(SWITCHED_ON)}
    status = crm.get(STATUS) | {"power": power}
    crm.write(Decision({STATUS: status}, {}, (), "", "", power_ons={node: SWITCHED_ON}))


def test_recorded_power_on_is_requested_once_from_the_level_that_has_cut_the_power(crm: CrmBench) -> None:
    decide_power_on(crm, "n2")
    assert crm.finds(POWER_ON_DUE)
    crm.perform(POWER_ON)
    assert crm.asked == [EmitEvent("power_on_asked", {"node": "n2"}), PowerOn("n2", 220, dump(TWO_LEVELS), 2)]
    assert not crm.finds(POWER_ON_DUE)


@pytest.mark.parametrize("is_written", [False, True])
def test_power_on_without_an_answer_of_the_store_is_due_only_if_it_was_written(crm: CrmBench, is_written: bool) -> None:
    crm.answers[Transact] = TIMEOUT
    decide_power_on(crm, "n2")
    if is_written:
        crm.put_status(power={"n2": SWITCHED_ON})
    assert crm.finds(POWER_ON_DUE) == is_written


@pytest.mark.parametrize(("key", "value"), [(SETTINGS, WITH_DEVICE), (RESOURCES, "damaged")])
def test_power_on_needs_its_devices_and_valid_documents(crm: CrmBench, key: str, value: object) -> None:
    decide_power_on(crm, "n2")
    assert crm.finds(POWER_ON_DUE)
    crm.put(key, value)
    assert not crm.finds(POWER_ON_DUE)


@pytest.mark.parametrize("owner", ["n1", "n3", ""])
def test_power_on_is_forgotten_unless_the_manager_lock_was_kept(crm: CrmBench, owner: str) -> None:
    crm.put(MANAGER_LOCK_KEY, Lock(owner, 1))
    decide_power_on(crm, "n2")
    crm.perform(TAKE_MANAGER_LOCK)
    assert crm.finds(POWER_ON_DUE) == (owner == "n1")


def test_outcomes_are_collected_until_each_power_on_has_one(crm: CrmBench) -> None:
    decide_power_on(crm, "n2")
    decide_power_on(crm, "n3")
    crm.read()
    crm.perform(POWER_ON, POWER_ON)
    for outcome, event in (
        (PowerOnOutcome("n2"), EmitEvent("powered_on", {"node": "n2"})),
        (PowerOnOutcome("n3", "no route"), EmitEvent("power_on_failed", {"node": "n3", "reason": "no route"})),
    ):
        crm.answers[CollectPowerOnOutcomes] = [outcome]
        crm.read()
        assert crm.list_asked(EmitEvent) == [event]
    crm.read()
    assert not crm.list_asked(CollectPowerOnOutcomes)


# ------------------------------------------------------------------------------------- unusual documents and timing


def test_invalid_settings_do_not_end_the_crm(crm: CrmBench) -> None:
    crm.put(SETTINGS, "damaged")
    crm.put(STATUS, "damaged")
    for count in (2, 0):
        crm.run_round(101)
        assert crm.list_events().count("document_error") == count
    crm.put(SETTINGS, {})
    crm.read()
    assert crm.list_events() == []


def test_node_is_not_overdue_before_it_is_lost(crm: CrmBench) -> None:
    crm.daemon.watch.timing = replace(TIMING, reboot_s=1)
    assert not crm.observe(109).overdue


def test_failure_of_a_check_is_not_overcome_while_it_lasts(crm: CrmBench) -> None:
    crm.put(RULES, {"gateway": NodeCheck([WEB], CheckOfNode("ping"))})
    crm.put(CHECKS_REPORT.key("n1"), {"gateway": CheckReport("failing", id=1, failed_after=["n2"])})
    crm.put(CHECKS_REPORT.key("n2"), {"gateway": CheckReport("passing", passed_after={"n1": 1})})
    (failure,) = crm.observe(100).failing_checks
    crm.put_status(failures={"n1": {failure.sid: 1}})
    assert not any(crm.observe(at_s, "n2").overcome_failures for at_s in (100, 200))


def test_service_with_an_invalid_configuration_keeps_its_record(crm: CrmBench) -> None:
    crm.enter("master")
    crm.read()
    crm.put(RESOURCES, {WEB: "damaged"})
    crm.read(at_s=101)
    crm.perform(CHOOSE_CHANGES, WRITE_CHANGES)
    assert crm.get(STATUS)["services"][WEB]["state"] == "started"


@pytest.mark.parametrize(
    ("key", "value"),
    [("hangs/n2", {WEB: False}), ("defects/n2", {"lrm": ""}), ("lrm/n2", make_lrm_status(WEB, "7", result="stuck"))],
)
def test_only_the_master_counts_votes_and_only_if_it_may_need_them(key: str, value: object) -> None:
    crm, votes = CrmBench(), Votes(3, {"n1": 1})
    crm.answers[CountVotes] = votes
    crm.put(RESOURCES, {WEB: Resource("n2", fence_if_stuck=True)})
    crm.assign("request_stop", "n2")
    crm.enter("master")
    assert crm.observe_all(101).votes is None
    crm.put(key, value)
    assert crm.observe_all(102).votes == votes
    crm.enter("standby")
    assert crm.observe_all(103).votes is None


def test_wait_for_the_votes_begins_when_they_are_needed_and_missing(crm: CrmBench) -> None:
    def is_counting(at_s: float, votes: Votes | None = None) -> bool:
        crm.answers[CountVotes] = votes
        return crm.observe_all(at_s).is_counting_votes

    crm.enter("master")
    assert not is_counting(101)
    assert not crm.list_asked(CountVotes)
    crm.put("hangs/n2", {WEB: False})
    assert [is_counting(at_s) for at_s in (110, 114.5, 115)] == [True, True, False]
    assert not is_counting(116, Votes())
    assert is_counting(125)


def test_one_stuck_service_is_enough_to_count_votes(crm: CrmBench) -> None:
    records = {WEB: ServiceRecord("request_stop", "n2", "7"), "proc:db": ServiceRecord("started", "n2", "8")}
    crm.answers[CountVotes] = votes = Votes(3, {"n1": 1})
    crm.put(RESOURCES, {sid: Resource("n2", fence_if_stuck=True) for sid in records})
    crm.put_status(services=records)
    crm.put("lrm/n2", make_lrm_status(WEB, "7", result="stuck"))
    crm.enter("master")
    assert crm.observe_all(101).votes == votes


@pytest.mark.parametrize("recover_stuck", [False, True])
def test_votes_are_counted_for_a_failed_service_that_cannot_be_stopped(crm: CrmBench, recover_stuck: bool) -> None:
    problem = Problem(make_reason("target is busy"), 1, is_cleanup=True, is_lasting=True)
    crm.put(SETTINGS, Settings(recover_stuck=recover_stuck))
    crm.put("lrm/n2", make_lrm_status(WEB, "7", result="unknown", problem=problem))
    crm.answers[CountVotes] = Votes(3, {"n1": 1})
    crm.enter("master")
    assert (crm.observe_all(101).votes is not None) == recover_stuck


def test_failed_stop_waits_for_the_votes_but_not_for_ever(crm: CrmBench) -> None:
    def decide(at_s: float) -> str:
        crm.observe_all(at_s)
        written = crm.daemon.decision.writes.get(STATUS, crm.get(STATUS))
        return str(written["services"][WEB]["state"])

    crm.answers[CountVotes] = None
    crm.enter("master")
    crm.observe_all(100)
    crm.put(RESOURCES, {WEB: Resource("n2", "stopped", fence_if_stuck=True)})
    nodes = dict.fromkeys(NODES, "online")
    crm.assign("request_stop", "n2", nodes=nodes)
    crm.put("lrm/n2", make_lrm_status(WEB, "7", result="stuck"))
    assert [decide(101), decide(102), decide(101 + TIMING.offline_s)] == ["request_stop", "request_stop", "fence"]


@pytest.mark.parametrize(
    ("subject", "status", "lasts"),
    [
        (WEB, Status(crash_loops={WEB: CrashLoop(2, is_looping=True)}), True),
        (WEB, Status(crash_loops={WEB: CrashLoop(1)}, spared={"n3": "shared"}), False),
        ("fault hang", Status(spared={"n3": "shared"}), True),
        ("fault hang", Status(), False),
    ],
)
def test_failure_is_not_forgotten_while_its_cause_lasts_elsewhere(subject: str, status: Status, lasts: bool) -> None:
    crm = CrmBench()
    crm.put(STATUS, {**dump(status), "failures": {"n2": {subject: 1}}})
    crm.observe_all(101)
    assert bool(crm.observe_all(102 + TIMING.failure_memory_s).forgotten_failures) != lasts


@pytest.mark.parametrize(("fault", "due_s"), [("fault hang", 7300), ("fault watchdog", 160)])
def test_failback_waits_two_hours_after_a_fault_that_would_not_show_at_once(
    crm: CrmBench, fault: str, due_s: int
) -> None:
    crm.put_status(failures={"n1": {"": 1, fault: 1}})
    is_allowed = [NodeFailure("n1") in crm.observe(at_s).overcome_failures for at_s in (100, due_s - 1, due_s)]
    assert is_allowed == [False, False, True]


def test_fault_is_remembered_without_a_failback_delay() -> None:
    crm = CrmBench(replace(TIMING, failback_delay_s=0))
    crm.put_status(failures={"n1": {"": 1, "fault hang": 1}})
    assert [len(crm.observe(at_s).forgotten_failures) for at_s in (100, 7299, 7300)] == [0, 0, 2]


def test_repeated_failure_of_a_service_counts_without_a_failback_delay() -> None:
    crm = CrmBench(replace(TIMING, failback_delay_s=0))
    crm.assign("started", "n2", failures={"n1": {WEB: 2}})
    assert [len(crm.observe(at_s).overcome_failures) for at_s in (100, 159, 160)] == [0, 0, 1]
    assert [len(crm.observe(at_s).forgotten_failures) for at_s in (7299, 7300)] == [0, 1]


@pytest.mark.parametrize(
    ("failures", "wait_s"), [({"n1": {WEB: 1}}, 60), ({"n1": {WEB: 2}}, 120), ({"n1": {WEB: 2}, "n3": {WEB: 1}}, 240)]
)
def test_each_failure_on_any_node_doubles_the_wait_for_a_retry(
    crm: CrmBench, failures: dict[str, dict[str, int]], wait_s: int
) -> None:
    crm.assign("started", "n2", failures=failures)
    assert [crm.observe(at_s).due_retries for at_s in (100, 99 + wait_s, 100 + wait_s)] == [set(), set(), {WEB}]
