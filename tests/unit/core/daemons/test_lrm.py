"""The facts and actions of the LRM, one at a time."""

from collections.abc import Sequence
from math import inf
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.job_queue import SLOW_JOB_S
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.shutdown import PEER_DELAY_S
from hacore.core.documents.document_keys import (
    ADMITTED,
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    UPDATE,
    machine_key,
)
from hacore.core.documents.lrm_status import CopyReport, LrmStatus, lrm_of
from hacore.core.documents.manager_status import CrashLoop, Disarm, ObsoleteEntries, ServiceRecord, Status, status_of
from hacore.core.documents.node_reports import (
    CHECKS_REPORT,
    COPIES_REPORT,
    DEFECTS_REPORT,
    DEVICES_REPORT,
    LATE_MOUNTS_REPORT,
    PRESENCE_REPORT,
    LateMountReport,
)
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck, StartOrder
from hacore.core.documents.settings_document import FenceDevice, Settings
from hacore.core.manager.remedies import STUCK_AFTER_S
from hacore.core.protocol.job_requests import (
    MAX_PROBES,
    CollectCheckResults,
    CollectOutcomes,
    EndOrphans,
    ExitNotice,
    FindCopies,
    FindResetReasons,
    FindServices,
    HangingJob,
    HangNotice,
    Job,
    KillServices,
    ListStarted,
    Outcome,
    Purpose,
    Spawn,
    StopCopy,
)
from hacore.core.protocol.lease_requests import AskPeers, CollectAgreements, LeaseMessage
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.round_requests import EmitEvent, PendingSignals, RowsDecided, Sleep, WallClock
from hacore.core.protocol.service_results import PACKAGE_UPGRADE, Busy, Health, HoldsReport, HoldState, RunningAction
from hacore.core.protocol.store_requests import Read, Transact
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, MAINTENANCE_REQUESTED, QUORATE, RESTART_REQUESTED
from hacore.core.protocol.tables import lrm_table as table
from hacore.core.protocol.tables.lrm_table import (
    ACCEPTED,
    ACTIVE_SERVICES,
    ALL_STOPPED,
    ASK_PEERS,
    CHOOSE_JOB,
    CHOOSE_STOP,
    CHOOSE_UPKEEP,
    CLOSE_WATCHDOG,
    DISARM_REQUESTED,
    END_ORPHANS,
    EXTEND_DEADLINE,
    FENCE_REQUESTED,
    FROZEN_SERVICES,
    GUARD_ATTEMPTS_LEFT,
    IDLE_TIMEOUT,
    JOB_READY,
    KEEP_ALIVE,
    KILL_DUE,
    KILL_SERVICES,
    LIST_PEERS,
    LOCK_AVAILABLE,
    LOCK_LEFT_BEHIND,
    LOCK_OWNED,
    NO_FENCE_MARK,
    NO_FREEZE_PENDING,
    NOTHING_GUARDED,
    NOTHING_LEFT,
    OPEN_WATCHDOG,
    PEERS_AGREED,
    PEERS_KNOWN,
    POLICY_FREEZE,
    POLICY_MIGRATE,
    PUBLISH,
    RELEASABLE,
    RELEASE_LOCK,
    RELEASE_PUBLISHED,
    RENEW_LOCK,
    RESET_NEEDED,
    RESULTS_NEW,
    ROUND_LATE,
    SERVICES_LEFT,
    SET_MODE_ACTIVE,
    SET_MODE_RESTART,
    SPAWN_WORKER,
    STATUS_UNCHANGED,
    STOP_DUE,
    STOP_READY,
    STOP_UNGUARDED,
    STOPS_DONE,
    STOPS_FAILED,
    STOPS_UNREPORTED,
    TAKE_LOCK,
    UPKEEP_READY,
    WATCHDOG_DEFECT,
    WORKER_RUNNING,
)
from hacore.core.protocol.watchdog_requests import (
    NO_ANSWER,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)
from hacore.interlock.locks import FENCING_OWNER, Lock
from tests.support.lrm_reports import add_report, list_results, make_lrm_status
from tests.unit.core.daemons.scripted_host import TIMEOUT, TIMING, DaemonBench

LOCK, OWN_STATUS, WEB = "lock/agent/n1", "lrm/n1", "proc:web"
NODES = {"n1": "online", "n2": "online"}
MODES = ("active", "idle", "restart", "shutdown", "maintenance", "disarm")
STARTED = make_lrm_status(WEB, "7", mode="active", result="success")
GATEWAY_RULES = {"gateway": NodeCheck([WEB], CheckOfNode("ping"))}


def list_sids(count: int) -> list[str]:
    return [f"proc:{number}" for number in range(count)]


class LrmBench(DaemonBench[Lrm]):
    """The LRM of n1, which has not read yet that it must start a service."""

    def __init__(self) -> None:
        super().__init__(Lrm("n1", TIMING))
        self.jobs = self.daemon.jobs
        self.put(MEMBERS, [*NODES])
        self.assign("started")

    def read(self, *facts: Fact, at_s: float | None = None) -> None:
        if at_s is not None:
            self.daemon.round.first_work_s = inf
        super().read(*facts, at_s=at_s)

    def assign(self, state: str, sids: Sequence[str] = (WEB,), node: str = "n1", **fields: Any) -> None:
        records = {sid: ServiceRecord(state, node, str(number), **fields) for number, sid in enumerate(sids, 7)}
        self.put(RESOURCES, {sid: Resource(node) for sid in sids})
        self.put_status(nodes=NODES, services=records)

    def reassign(self, state: str, **fields: Any) -> None:
        """Assign the service, and let the LRM read that."""
        self.assign(state, **fields)
        self.read()

    def remove_services(self) -> None:
        self.assign("started", ())

    def put_own(self, **fields: Any) -> int:
        return self.put(OWN_STATUS, LrmStatus(**fields))

    def put_successes(self) -> None:
        """Publish the success of each request."""
        status = LrmStatus()
        for sid, record in status_of(self.snapshot).services.items():
            status = add_report(status, sid, record.request_id, result="success")
        self.put(OWN_STATUS, status)

    @property
    def published(self) -> LrmStatus:
        return lrm_of(self.snapshot, "n1")

    def publish_without_answer(self) -> None:
        """Let the next write of the status be committed, and its answer be lost."""
        transact = self.answers[Transact]
        self.answers[Transact] = lambda request: transact(request) and TIMEOUT
        self.perform(PUBLISH)
        self.answers[Transact] = transact

    def answer_search(self, code: str) -> None:
        self.answers[FindCopies] = (Outcome("", WEB, code),)

    def guard(self) -> None:
        """Take the lock at 100 s. The kill is then due at 116 s, and the deadline is at 120 s."""
        self.read(at_s=100)
        self.perform(END_ORPHANS, OPEN_WATCHDOG, LIST_PEERS, TAKE_LOCK, KEEP_ALIVE)
        self.enter("active")

    def spawn(self) -> None:
        assert self.finds(JOB_READY)
        self.perform(CHOOSE_JOB, SPAWN_WORKER)

    def finish(self, code: str = "success", **fields: Any) -> None:
        """End all workers."""
        jobs = self.jobs.services.running.values()
        self.answers[CollectOutcomes] = tuple(Outcome(job.request_id, job.sid, code, **fields) for job in jobs)
        self.read()
        del self.answers[CollectOutcomes]

    def run_jobs(self, code: str = "success") -> None:
        self.spawn()
        self.finish(code)

    def list_spawned(self) -> list[str]:
        return [spawn.job.sid for spawn in self.list_asked(Spawn)]

    def beat(self) -> None:
        """Read, and write the reports that follow from that."""
        self.read()
        self.perform(HEARTBEAT)

    def shut_down(self, policy: str = "failover") -> None:
        self.put(SETTINGS, Settings(policy))
        self.daemon.signals = self.answers[PendingSignals] = frozenset({"shutdown"})
        self.read()

    def spawn_stop(self) -> None:
        self.perform(CHOOSE_STOP, SPAWN_WORKER)

    def run_stop(self, code: str, at_s: float, **fields: Any) -> None:
        """Let a stop for the shutdown begin and end at that time."""
        assert self.finds(STOP_READY, at_s)
        self.spawn_stop()
        self.finish(code, **fields)

    def shut_down_unguarded(self) -> None:
        self.shut_down()
        self.perform(STOP_UNGUARDED)

    def interrupt(self) -> Sleep:
        with pytest.raises(OSError, match="injected") as raised:
            raise OSError("injected")
        return self.serve(self.daemon.abandon_round(raised.value))

    def agree(self, number: int) -> None:
        self.answers[CollectAgreements] = [LeaseMessage(node, number) for node in NODES]


@pytest.fixture
def lrm() -> LrmBench:
    bench = LrmBench()
    bench.guard()
    return bench


# ---------------------------------------------------------------------------------------------------------- reading


@pytest.mark.parametrize(
    ("state", "facts"),
    [
        ("started", {ACTIVE_SERVICES}),
        ("new", {ACTIVE_SERVICES, NO_FREEZE_PENDING, NOTHING_GUARDED}),
        ("fence", {ACTIVE_SERVICES, NO_FREEZE_PENDING, FENCE_REQUESTED}),
        ("stopped", {RELEASABLE, NO_FREEZE_PENDING, NOTHING_GUARDED}),
        ("freeze", {RELEASABLE, NO_FREEZE_PENDING, NOTHING_GUARDED, FROZEN_SERVICES}),
    ],
)
def test_facts_of_a_new_lrm_come_only_from_the_records(state: str, facts: set[Fact]) -> None:
    lrm = LrmBench()
    lrm.reassign(state)
    assert set(filter(lrm.holds, Lrm.evaluators)) == {*facts, QUORATE, KILL_DUE} - {NOTHING_GUARDED}
    lrm.perform(END_ORPHANS, table.RESUME_WATCHDOG)  # until then, an earlier process may have left a deadline
    assert set(filter(lrm.holds, Lrm.evaluators)) == {*facts, QUORATE, KILL_DUE, NOTHING_LEFT}


@pytest.mark.parametrize(
    ("key", "value", "fact"),
    [
        (STATUS, Status(maintenance=["n1"]), MAINTENANCE_REQUESTED),
        (STATUS, Status(disarm=Disarm("freeze", "disarming")), DISARM_REQUESTED),
        (SETTINGS, Settings("freeze"), POLICY_FREEZE),
        (SETTINGS, Settings("migrate"), POLICY_MIGRATE),
        (DEFECTS_REPORT.key("n1"), {"watchdog": "absent"}, WATCHDOG_DEFECT),
        (OWN_STATUS, LrmStatus(is_leaving=True), RESULTS_NEW),
    ],
)
def test_fact_follows_its_document(lrm: LrmBench, key: str, value: object, fact: Fact) -> None:
    lrm.put(key, value)
    assert lrm.finds(fact)


def test_invalid_status_is_not_taken_for_an_empty_one(lrm: LrmBench) -> None:
    lrm.put(STATUS, "damaged")
    assert not lrm.finds(QUORATE)
    assert not lrm.holds(RELEASABLE)


def test_earlier_quorum_does_not_count_if_no_time_is_left_to_read(lrm: LrmBench) -> None:
    lrm.enter("lost_agent_lock")
    lrm.daemon.round.is_retrying = True
    assert lrm.finds(QUORATE, 115)
    assert not lrm.finds(QUORATE, 116)
    assert not lrm.list_asked(Read)


def test_duties_are_rebuilt_only_after_a_change(lrm: LrmBench) -> None:
    duties = lrm.daemon.duties
    lrm.read()
    assert lrm.daemon.duties is duties


@pytest.mark.parametrize("owner", ["n2", "", FENCING_OWNER])
@pytest.mark.parametrize("mode", MODES)
def test_live_move_needs_a_target_that_guards_its_node(lrm: LrmBench, owner: str, mode: str) -> None:
    lrm.assign("migrate", target="n2")
    lrm.put("lock/agent/n2", Lock(owner))
    lrm.put("lrm/n2", LrmStatus(mode))
    assert lrm.finds(JOB_READY) == (owner == "n2" and mode not in {"idle", "shutdown"})


def test_live_move_waits_for_an_unguarded_target_until_it_is_given_up(lrm: LrmBench) -> None:
    lrm.assign("migrate", target="n2")
    assert not lrm.finds(JOB_READY, at_s=100)
    assert lrm.begins(JOB_READY, 99.5 + TIMING.lock_ttl_s, 100 + TIMING.lock_ttl_s)
    lrm.spawn()
    assert lrm.get_first(Spawn).job.is_target_overdue


def test_idle_time_begins_after_the_last_record_and_the_last_worker(lrm: LrmBench) -> None:
    assert not lrm.finds(IDLE_TIMEOUT, at_s=300)
    lrm.spawn()
    lrm.remove_services()
    lrm.read(at_s=500)
    lrm.finish()
    assert lrm.begins(IDLE_TIMEOUT, 620, 620.5)


# --------------------------------------------------------------------------------------------------------- the lock


@pytest.mark.parametrize("owner", ["", "n1", "n2", FENCING_OWNER, "unknown"])
def test_only_a_free_or_own_lock_is_written(owner: str) -> None:
    lrm = LrmBench()
    seen = {LOCK: lrm.put(LOCK, Lock(owner))}
    assert lrm.finds(LOCK_LEFT_BEHIND) == (owner == "n1")
    assert lrm.get_checks(LOCK_AVAILABLE) == (seen if owner in {"", "n1"} else None)
    assert lrm.get_checks(LOCK_OWNED) == (seen if owner == "n1" else None)


def test_store_checks_the_mark_and_the_own_status(lrm: LrmBench) -> None:
    seen = {STATUS: lrm.get_revision(STATUS), OWN_STATUS: lrm.put_own()}
    lrm.read()
    assert lrm.get_checks(NO_FENCE_MARK, STATUS_UNCHANGED) == seen
    lrm.reassign("fence")
    assert lrm.get_checks(STATUS_UNCHANGED, NO_FENCE_MARK) is None


@pytest.mark.parametrize(
    ("state", "is_holding", "limit_s"),
    [
        ("active.working", True, 116),
        ("maintenance", True, 116),
        ("lost_agent_lock", False, 116),
        ("maintenance.empty", False, inf),
        ("maintenance.empty_round_done", False, inf),
        ("wait_for_agent_lock", False, inf),
    ],
)
def test_holder_does_not_adopt_a_lock_that_another_process_has_written(
    lrm: LrmBench, state: str, is_holding: bool, limit_s: float
) -> None:
    own, foreign = lrm.get_revision(LOCK), lrm.put(LOCK, Lock("n1", 9))
    lrm.enter(state)
    lrm.read()
    assert lrm.get_checks(LOCK_OWNED) == {LOCK: own if is_holding else foreign}
    lrm.daemon.call_timeout.record(110, 115, is_answered=True)
    assert lrm.daemon.call_timeout.choose_s(115) == min(limit_s - 115, TIMING.max_call_s)


def test_lock_is_renewed_released_and_taken(lrm: LrmBench) -> None:
    lrm.perform(RENEW_LOCK, RENEW_LOCK, given=(LOCK_OWNED,))
    assert lrm.get_lock(LOCK) == Lock("n1", 1, 2, 30, ("n1", "n2"))
    assert lrm.get_revision("heartbeat/n1") == lrm.get_revision(LOCK)
    assert lrm.daemon.has_written_heartbeat
    lrm.perform(CLOSE_WATCHDOG, RELEASE_LOCK)
    assert lrm.get_lock(LOCK) == Lock("", 1, 2, 30)
    lrm.read()
    for events in (["lock_acquired"], []):
        lrm.perform(TAKE_LOCK, given=(LOCK_AVAILABLE,))
        assert (lrm.list_events(), lrm.holds(GRANTED), lrm.get_lock(LOCK).token) == (events, bool(events), 2)


def test_deadline_counts_from_before_the_renewal(lrm: LrmBench) -> None:
    lrm.now_s, lrm.delay_s = 102, 1  # the heartbeat's time of day is read first
    lrm.perform(RENEW_LOCK, KEEP_ALIVE)
    assert lrm.asked == [KeepAlive(123)]
    assert lrm.begins(KILL_DUE, 118.5, 119)


def test_dropped_peer_is_needed_until_the_deadline_rests_on_the_new_lock(lrm: LrmBench) -> None:
    lrm.put(MEMBERS, [*NODES, "n3"])
    lrm.read(at_s=105)
    for answer, peers in ((NO_ANSWER, ("n1", "n2", "n3")), (Accepted(), ("n1", "n3"))):
        lrm.answers[KeepAlive] = answer
        lrm.perform(LIST_PEERS, RENEW_LOCK, KEEP_ALIVE, ASK_PEERS)
        assert lrm.get_first(AskPeers).peers == peers


@pytest.mark.parametrize(("error", "peers"), [("", ("n1",)), ("timed out", ("n1", "n2"))])
def test_last_of_two_nodes_lists_only_itself_unless_its_device_fails(
    lrm: LrmBench, error: str, peers: tuple[str, ...]
) -> None:
    lrm.put(SETTINGS, Settings(fencing={"n1": [[FenceDevice("fence_ipmilan")]]}))
    lrm.put(DEVICES_REPORT.key("n2"), {"n1": [error]})
    lrm.put_status(nodes={"n1": "online", "n2": "unknown"})
    lrm.read()
    lrm.perform(LIST_PEERS, RENEW_LOCK)
    assert lrm.get_lock(LOCK).peers == peers


# ------------------------------------------------------------------------------------------------ without the store


def test_extension_counts_once_and_from_before_the_request(lrm: LrmBench) -> None:
    for number, asked_s, events in ((1, 102, ["lease_extended"]), (2, 106, [])):
        assert not lrm.finds(PEERS_AGREED, at_s=asked_s)
        lrm.perform(ASK_PEERS)
        lrm.agree(number)
        assert lrm.finds(PEERS_AGREED, at_s=asked_s + 3)
        assert not lrm.list_asked(Read)
        lrm.perform(EXTEND_DEADLINE)
        assert (lrm.asked[0], lrm.list_events()) == (KeepAlive(asked_s + 20), events)
    lrm.perform(RENEW_LOCK, KEEP_ALIVE, ASK_PEERS)
    lrm.agree(3)
    assert lrm.finds(PEERS_AGREED)
    lrm.perform(EXTEND_DEADLINE)
    assert lrm.list_events() == ["lease_extended"]


def test_refused_extension_is_not_reported(lrm: LrmBench) -> None:
    lrm.answers[KeepAlive] = NO_ANSWER
    lrm.perform(ASK_PEERS)
    lrm.agree(1)
    assert lrm.finds(PEERS_AGREED)
    lrm.perform(EXTEND_DEADLINE)
    assert (lrm.holds(ACCEPTED), lrm.list_events()) == (False, [])


def test_cut_off_lrm_wakes_up_for_the_kill_and_no_longer_waits_for_the_store(lrm: LrmBench) -> None:
    lrm.answers |= {Read: TIMEOUT, Transact: TIMEOUT, KillServices: False}
    lrm.enter("lost_agent_lock")
    for now_s, until_s in ((110, 111), (115.5, 116)):
        assert lrm.run_round(now_s).until_s == until_s
        assert lrm.list_asked(Read)
    assert lrm.run_round(116) == Sleep(118)
    assert not lrm.list_asked(Read)
    assert [kill.until_s for kill in lrm.list_asked(KillServices)] == [120]


@pytest.mark.parametrize(("state", "has_retried"), [("lost_agent_lock", False), ("active", True)])
def test_late_lrm_tries_the_store_once_before_it_kills(lrm: LrmBench, state: str, has_retried: bool) -> None:
    if has_retried:
        lrm.read(KILL_DUE)
    lrm.enter(state)
    lrm.daemon.round = lrm.daemon.round.make_next()
    assert lrm.finds(QUORATE, at_s=117)


@pytest.mark.parametrize("end", ["close", "kill", "shutdown", "exception"])
def test_upkeep_ends(lrm: LrmBench, end: str) -> None:
    lrm.run_jobs()
    assert lrm.finds(UPKEEP_READY, at_s=105)
    lrm.perform(CHOOSE_UPKEEP, SPAWN_WORKER)
    assert lrm.get_first(Spawn).job.purpose is Purpose.UPKEEP
    lrm.finish()
    if end == "shutdown":
        lrm.shut_down()
    elif end == "exception":
        lrm.daemon.round.is_recovering = True
    else:
        lrm.perform(CLOSE_WATCHDOG if end == "close" else KILL_SERVICES)
    assert not lrm.finds(UPKEEP_READY, at_s=110)


def test_closed_watchdog_ends_the_lease(lrm: LrmBench) -> None:
    assert lrm.holds(PEERS_KNOWN)
    lrm.perform(CLOSE_WATCHDOG)
    assert (lrm.asked, lrm.holds(PEERS_KNOWN)) == ([CloseWatchdog()], False)


def test_kill_discards_the_success_of_a_start(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.answers[FindResetReasons] = ("storage",)
    lrm.perform(KILL_SERVICES)
    assert lrm.check(RESULTS_NEW, RESET_NEEDED) == (False, True)


def test_kill_discards_the_version_of_the_checks_that_have_passed(lrm: LrmBench) -> None:
    lrm.put(RESOURCES, {WEB: Resource("n1", check_version=2)})
    lrm.run_jobs()
    assert lrm.jobs.services[WEB].report.newest.check_version == 2
    lrm.perform(KILL_SERVICES, PUBLISH)
    assert lrm.published.get_report(WEB).check_version == 0


def test_kill_before_the_first_read_verifies_nothing() -> None:
    lrm = LrmBench()
    lrm.perform(KILL_SERVICES)
    assert not lrm.holds(NOTHING_LEFT)


def test_new_lrm_ends_orphans_and_is_guarded_before_it_starts_a_service() -> None:
    lrm = LrmBench()
    lrm.run_round(100)
    order = [EndOrphans, ResumeWatchdog, OpenWatchdog, KeepAlive, Spawn]
    assert [type(request) for request in lrm.asked if type(request) in order] == order


# ------------------------------------------------------------------------------------------------------- exceptions


def test_no_earlier_answer_counts_after_an_exception(lrm: LrmBench) -> None:
    answers = (GRANTED, ACCEPTED, RELEASE_PUBLISHED, NOTHING_LEFT)
    lrm.read(JOB_READY)
    lrm.perform(SET_MODE_RESTART, PUBLISH, END_ORPHANS, CHOOSE_JOB)
    assert all(map(lrm.holds, answers))
    for events in (["round_interrupted"], []):
        assert (lrm.interrupt(), lrm.list_events()) == (Sleep(101), events)
    assert not any(map(lrm.holds, answers))
    lrm.perform(SPAWN_WORKER)
    assert lrm.asked == []


def test_round_after_an_exception_only_renews_the_lock(lrm: LrmBench) -> None:
    lrm.interrupt()
    lrm.run_round(101)
    assert (lrm.list_asked(Read), lrm.list_asked(KeepAlive)) == ([], [KeepAlive(121)])
    assert (lrm.holds(QUORATE), lrm.daemon.now_s) == (False, 101)
    lrm.run_round(102)
    lrm.interrupt()
    assert lrm.holds(WORKER_RUNNING)


# ------------------------------------------------------------------------------------------- publishing and workers


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize(("published", "frozen"), [(4, 2), (0, 4)])
def test_no_earlier_freeze_answers_a_release(lrm: LrmBench, mode: str, published: int, frozen: int) -> None:
    is_release = mode in {"restart", "disarm"}
    lrm.put_own(mode="", generation=published)
    lrm.reassign("freeze", generation=frozen)
    lrm.perform(getattr(table, f"SET_MODE_{mode.upper()}"), PUBLISH)
    assert lrm.get(OWN_STATUS)["generation"] == (5 if is_release else 4)
    assert lrm.finds(RELEASE_PUBLISHED) == is_release
    assert [it for it in MODES if lrm.holds(getattr(table, f"MODE_{it.upper()}"))] == [mode]
    lrm.answers[Transact] = TIMEOUT
    lrm.perform(PUBLISH)
    assert not lrm.holds(RELEASE_PUBLISHED)


def test_mode_that_was_not_written_is_dropped_at_the_next_read(lrm: LrmBench) -> None:
    lrm.perform(SET_MODE_RESTART)
    lrm.read()
    lrm.perform(PUBLISH)
    assert lrm.get(OWN_STATUS)["mode"] == ""


def test_worker_and_its_unpublished_result_need_guarding(lrm: LrmBench) -> None:
    lrm.spawn()
    lrm.assign("stopped")
    lrm.perform(CLOSE_WATCHDOG)
    assert not lrm.finds(NOTHING_GUARDED)
    lrm.answers[Read] = TIMEOUT
    lrm.finish()
    assert not any(lrm.check(QUORATE, WORKER_RUNNING, NOTHING_GUARDED))
    lrm.perform(PUBLISH)
    assert lrm.holds(NOTHING_GUARDED)


def test_outcome_does_not_count_for_the_next_worker(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.perform(SET_MODE_ACTIVE, PUBLISH)
    sleep = lrm.run_round(105)
    assert sleep == Sleep(108, lrm.store.revision, Lrm.wake_on, frozenset({WEB}))
    assert lrm.finds(WORKER_RUNNING)


@pytest.mark.parametrize(("key", "is_repeated"), [(OWN_STATUS, True), (machine_key("n1"), True), ("other", False)])
def test_result_is_published_again_after_its_loss_or_a_boot(lrm: LrmBench, key: str, is_repeated: bool) -> None:
    lrm.put(OWN_STATUS, STARTED)
    lrm.spawn()
    lrm.put(key, {})
    lrm.finish()
    assert lrm.holds(RESULTS_NEW) == is_repeated


@pytest.mark.parametrize(("key", "is_kept"), [(machine_key("n1"), False), ("other", True)])
def test_only_a_boot_withdraws_side_effects(lrm: LrmBench, key: str, is_kept: bool) -> None:
    lrm.put(OWN_STATUS, make_lrm_status(WEB, mode="active", side_effects=["mount:/srv"]))
    lrm.put(key, {})
    lrm.read()
    lrm.perform(PUBLISH)
    assert bool(lrm.published.get_report(WEB).side_effects) == is_kept


@pytest.mark.parametrize("earlier", [[], ["mount:/srv"]])
def test_outage_after_a_boot_leaves_the_side_effects_of_this_boot(lrm: LrmBench, earlier: list[str]) -> None:
    lrm.put(OWN_STATUS, make_lrm_status(WEB, mode="active", side_effects=earlier))
    lrm.put(machine_key("n1"), {})
    lrm.spawn()
    lrm.finish(started=True, side_effects=("mount:/srv",))
    lrm.perform(PUBLISH)
    read = lrm.answers[Read]
    lrm.answers[Read] = TIMEOUT
    lrm.read()
    lrm.answers[Read] = read
    lrm.read()
    lrm.perform(PUBLISH)
    assert lrm.published.get_report(WEB).side_effects == ["mount:/srv"]


def test_kill_leaves_a_result_that_was_written_without_an_answer(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.jobs.services[WEB].report.record_crash_loop(CrashLoop(crashes=1), lrm.daemon.duties)
    lrm.publish_without_answer()
    lrm.perform(KILL_SERVICES)
    lrm.read()
    lrm.perform(PUBLISH)
    assert list_results(lrm.published) == {"7": "success"}


def test_exit_that_was_written_without_an_answer_counts_once(lrm: LrmBench) -> None:
    lrm.jobs.services[WEB].report.count_exit("")
    lrm.publish_without_answer()
    lrm.read()
    lrm.perform(PUBLISH)
    assert lrm.published.get_report(WEB).exits == 1


def test_change_before_the_first_read_leaves_the_other_published_fields() -> None:
    """As after a stop for a shutdown, by an LRM that has started during an outage of the store."""
    lrm = LrmBench()
    published = make_lrm_status(WEB, version=3, exits=2, side_effects=["mount:/srv"])
    lrm.put(OWN_STATUS, published)
    lrm.jobs.services[WEB].report.change(busy=Busy("backup"))
    lrm.guard()
    lrm.perform(PUBLISH)
    assert lrm.published == add_report(published, WEB, busy=Busy("backup"))


def test_unpublished_change_does_not_restore_the_exits_of_a_removed_service(lrm: LrmBench) -> None:
    revision = lrm.put(OWN_STATUS, make_lrm_status(WEB, exits=2))
    lrm.read()
    lrm.jobs.services[WEB].report.change(busy=Busy("backup"))
    obsolete = {OWN_STATUS: ObsoleteEntries(revision, [WEB])}
    lrm.put(STATUS, replace(status_of(lrm.snapshot), obsolete_entries=obsolete))
    lrm.read()
    lrm.perform(PUBLISH)
    assert lrm.published.get_report(WEB).exits == 0


@pytest.mark.parametrize("has_news", [False, True])
def test_version_is_published_again_after_its_loss(lrm: LrmBench, has_news: bool) -> None:
    lrm.put(OWN_STATUS, make_lrm_status(WEB, version=3))
    lrm.read()
    if has_news:
        lrm.jobs.services[WEB].report.count_exit("")
    lrm.put(OWN_STATUS, "damaged")
    lrm.read()
    lrm.perform(PUBLISH)
    assert lrm.published.get_report(WEB).version == 3


@pytest.mark.parametrize("action", [PUBLISH, SPAWN_WORKER], ids=str)
@pytest.mark.parametrize(("first_work_s", "until_s"), [(100, 102), (100.25, 102.25), (101, 102), (101.5, 101.5)])
def test_round_is_late_after_round_s_of_work_or_before_calls_would_delay_the_renewal(
    lrm: LrmBench, action: Any, first_work_s: float, until_s: float
) -> None:
    """round_s is 2, heartbeat_s is 3, and the round has begun at 100 s."""
    lrm.now_s = first_work_s
    lrm.read()
    lrm.perform(action)
    lrm.now_s = until_s
    assert not lrm.finds(ROUND_LATE)
    lrm.now_s += 0.1
    assert lrm.finds(ROUND_LATE)


def test_further_work_does_not_postpone_the_end_of_a_round(lrm: LrmBench) -> None:
    for now_s in (100, 100.5):
        lrm.now_s = now_s
        lrm.read()
        lrm.perform(PUBLISH)
    lrm.now_s = 102.25
    assert lrm.finds(ROUND_LATE)


def test_round_is_late_only_after_some_work(lrm: LrmBench) -> None:
    lrm.now_s = 110
    assert not lrm.finds(ROUND_LATE)


def test_batch_has_its_time_however_long_the_round_has_lasted(lrm: LrmBench) -> None:
    lrm.assign("stopped", list_sids(6))
    lrm.now_s = 110
    lrm.spawn()
    assert lrm.list_spawned() == list_sids(6)


def test_batch_ends_when_the_renewal_is_due(lrm: LrmBench) -> None:
    lrm.assign("stopped", list_sids(6))
    assert lrm.finds(JOB_READY, at_s=104)
    lrm.delay_s = 1
    lrm.perform(CHOOSE_JOB, SPAWN_WORKER)
    assert lrm.list_spawned() == list_sids(3)


def test_slow_store_lets_publications_and_starts_take_turns(lrm: LrmBench) -> None:
    lrm.put_own(mode="active")
    lrm.spawn()
    lrm.assign("started", (WEB, "proc:next"))
    lrm.finish()
    lrm.delay_s = 0.5  # leaves time for one step per round
    lrm.run_round(100)
    assert (list_results(lrm.published), lrm.list_spawned()) == ({"7": "success"}, [])
    lrm.run_round(lrm.now_s)
    order = [type(request) for request in lrm.asked if isinstance(request, CollectOutcomes | Spawn)]
    assert (order[0], order[-1]) == (Spawn, CollectOutcomes)


def run_one_step(lrm: LrmBench, action: Action, *, at_s: float = 102.75, failing: type | None = None) -> Sleep:
    """Run a round that begins at 101 s, and whose only step is at ``at_s``. By default, that makes the round late.

    ``failing``: the type of the requests that fail from that step on.
    """

    def run_steps() -> RequestGenerator[None]:
        yield from ()
        lrm.now_s = at_s
        lrm.read(JOB_READY)
        if failing:
            lrm.answers[failing] = TIMEOUT
        lrm.perform(action)
        lrm.read(JOB_READY)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(lrm.daemon, "run_steps", run_steps)
        return lrm.run_round(101)


@pytest.mark.parametrize(
    ("left", "is_due"), [("start", True), ("stop", True), ("result", True), ("check", False), ("nothing", False)]
)
def test_next_round_follows_a_late_one_at_once_unless_only_checks_are_left(
    lrm: LrmBench, left: str, is_due: bool
) -> None:
    if left == "stop":
        lrm.assign("freeze")
        lrm.shut_down()
    elif left == "result":
        lrm.run_jobs()
    elif left == "check":
        lrm.put(OWN_STATUS, STARTED)
    elif left == "nothing":
        lrm.remove_services()
    assert run_one_step(lrm, SPAWN_WORKER).until_s == (102.75 if is_due else 104)


@pytest.mark.parametrize(
    ("at_s", "failing", "until_s"), [(101, None, 104), (102.75, Read, 103), (102.75, Transact, 103)]
)
def test_next_round_keeps_its_time_if_the_last_one_was_not_late_or_the_store_has_failed(
    lrm: LrmBench, at_s: float, failing: type | None, until_s: float
) -> None:
    assert run_one_step(lrm, PUBLISH, at_s=at_s, failing=failing).until_s == until_s


@pytest.mark.parametrize("excuse", ["", "no job", "spawned", "not late", "outage"])
def test_outcomes_wait_only_after_a_round_that_had_no_time_for_any_job(lrm: LrmBench, excuse: str) -> None:
    if excuse == "no job":
        lrm.remove_services()
    action = SPAWN_WORKER if excuse == "spawned" else PUBLISH
    run_one_step(
        lrm, action, at_s=101 if excuse == "not late" else 102.75, failing=Read if excuse == "outage" else None
    )
    lrm.daemon.round = lrm.daemon.round.make_next()
    lrm.read()
    assert bool(lrm.list_asked(CollectOutcomes)) == bool(excuse)


def test_upkeep_waits_for_a_renewal_that_is_due(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.read(at_s=105)
    lrm.perform(SPAWN_WORKER)
    lrm.now_s = 107
    assert lrm.finds(UPKEEP_READY)
    lrm.now_s = 107.5
    assert not lrm.finds(UPKEEP_READY)


def test_removed_service_is_forgotten(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.perform(PUBLISH)
    assert WEB in lrm.jobs.services
    lrm.remove_services()
    lrm.read()
    assert not lrm.jobs.services


def test_batch_is_spawned_once(lrm: LrmBench) -> None:
    sids = list_sids(6)
    lrm.assign("stopped", sids)
    lrm.spawn()
    assert lrm.list_spawned() == sids
    lrm.perform(SPAWN_WORKER)
    assert lrm.list_spawned() == []
    lrm.finish()
    lrm.shut_down()
    lrm.spawn_stop()
    assert [spawn.job.is_urgent for spawn in lrm.list_asked(Spawn)] == [True]


@pytest.mark.parametrize(("count", "waking"), [(4, range(4)), (6, [5])])
def test_batch_needs_a_round_only_for_its_newest_job_or_a_failure(lrm: LrmBench, count: int, waking: Any) -> None:
    lrm.put_own(mode="active")
    lrm.assign("started", list_sids(count))
    sleep = lrm.run_round(101)
    assert [it for it in range(count) if sleep.is_ended_by(Outcome("", f"proc:{it}", "success"))] == [*waking]
    assert sleep.is_ended_by(Outcome("", "proc:0", "failed"))
    assert bool(sleep.wake_on) == (count == 4)
    assert lrm.run_round(101 + SLOW_JOB_S).wake_on  # jobs that hang must not delay all news


@pytest.mark.parametrize("is_shutdown", [False, True])
def test_stop_is_urgent_during_a_shutdown_of_the_cluster(lrm: LrmBench, is_shutdown: bool) -> None:
    lrm.put_status(services={WEB: ServiceRecord("request_stop", "n1", "7")}, shutdown=is_shutdown)
    lrm.spawn()
    assert lrm.get_first(Spawn).job.is_urgent == is_shutdown


@pytest.mark.parametrize(("exceeded_timeout_s", "is_awaited"), [(None, False), (60.0, True)])
def test_stop_waits_beyond_its_limit_only_for_a_dependent_whose_stop_is_still_working(
    lrm: LrmBench, exceeded_timeout_s: float | None, is_awaited: bool
) -> None:
    lrm.put(RULES, {"order": StartOrder(["group:app"], [WEB], timeout_s=10, restart=True)})
    records = {WEB: ServiceRecord("request_stop", "n1", "7"), "group:app": ServiceRecord("request_stop", "n2", "8")}
    lrm.put_status(nodes=NODES, services=records, dependent_stops={"group:app": WEB})
    stop = RunningAction("stop", 0, 600, exceeded_timeout_s)
    parts = {"proc:a": Health("waiting"), "proc:b": Health("stopping", action=stop)}
    lrm.put("lrm/n2", make_lrm_status("group:app", "8", health=parts))
    assert not lrm.finds(JOB_READY, at_s=100)
    assert lrm.finds(JOB_READY, at_s=111) != is_awaited


def test_stop_does_not_wait_for_a_dependent_that_was_removed(lrm: LrmBench) -> None:
    lrm.put_status(services={WEB: ServiceRecord("request_stop", "n1", "7")}, dependent_stops={"proc:removed": WEB})
    assert lrm.finds(JOB_READY)
    assert not lrm.daemon.duties.extended_stops


# --------------------------------------------------------------------------------------------------------- shutdown

BEFORE_STOP = {STOP_READY, STOP_DUE, SERVICES_LEFT, GUARD_ATTEMPTS_LEFT}
AFTER_STOP = {ALL_STOPPED, STOPS_DONE, STOPS_UNREPORTED}


def find_stop_facts(lrm: LrmBench) -> set[Fact]:
    return set(filter(lrm.holds, BEFORE_STOP | AFTER_STOP))


@pytest.mark.parametrize(
    ("state", "code", "facts"),
    [
        ("freeze", "success", AFTER_STOP),
        ("started", "success", {ALL_STOPPED, STOPS_DONE}),
        ("freeze", "stuck", set()),
    ],
)
def test_only_a_successful_stop_counts(lrm: LrmBench, state: str, code: str, facts: set[Fact]) -> None:
    lrm.assign(state)
    lrm.shut_down()
    assert find_stop_facts(lrm) == BEFORE_STOP
    lrm.perform(STOP_UNGUARDED)
    assert find_stop_facts(lrm) == {SERVICES_LEFT}
    lrm.finish(code)
    assert find_stop_facts(lrm) == facts


@pytest.mark.parametrize("obstacle", ["orphan", "handed over", "attempts", "thawed"])
def test_stop_of_a_frozen_service_is_not_always_reported(lrm: LrmBench, obstacle: str) -> None:
    lrm.assign("freeze")
    lrm.shut_down_unguarded()
    lrm.finish()
    if obstacle == "orphan":
        lrm.answers[CloseWatchdog] = NO_ANSWER
        lrm.perform(CLOSE_WATCHDOG)
    elif obstacle == "handed over":
        lrm.put(STATUS, {**lrm.get(STATUS), "disarm": Disarm("ignore", "disarmed")})
    elif obstacle == "thawed":
        lrm.assign("started")
    else:
        for _ in range(3):
            lrm.daemon.shutdown.count_unguarded_round(has_stops_left=False)
    assert not lrm.finds(STOPS_UNREPORTED)


def test_stops_are_done_only_in_a_shutdown_and_without_workers(lrm: LrmBench) -> None:
    lrm.remove_services()
    assert not lrm.finds(STOPS_DONE)
    lrm.assign("started")
    lrm.spawn()
    lrm.remove_services()
    lrm.shut_down()
    assert not lrm.holds(STOPS_DONE)


def test_lrm_without_documents_stops_what_was_started_after_three_rounds() -> None:
    lrm = LrmBench()
    lrm.answers |= {Read: TIMEOUT, Transact: TIMEOUT, ListStarted: ("proc:old",)}
    lrm.run_round(98)
    lrm.shut_down()
    for now_s, sids in ((100, []), (102, []), (104, []), (106, ["proc:old"])):
        lrm.run_round(now_s)
        assert lrm.list_spawned() == sids
    lrm.finish()
    assert not lrm.list_asked(ListStarted)
    assert not lrm.holds(STOPS_DONE)
    assert lrm.serve(lrm.daemon.run_round()) is None


@pytest.mark.parametrize(
    ("now_s", "is_agreed", "is_due"), [(108, False, False), (109, False, True), (109, True, False)]
)
def test_moves_give_way_to_stops_when_the_kill_is_near(
    lrm: LrmBench, now_s: int, is_agreed: bool, is_due: bool
) -> None:
    lrm.assign("relocate", target="n2")
    lrm.shut_down("migrate")
    lrm.perform(ASK_PEERS)
    if is_agreed:
        lrm.agree(1)
    lrm.read(PEERS_AGREED, at_s=now_s)
    assert lrm.holds(POLICY_MIGRATE)
    assert lrm.finds(STOP_DUE) == is_due
    lrm.daemon.round.is_recovering = True
    assert not lrm.holds(STOP_DUE)


@pytest.mark.parametrize("side_effects", [[], ["mount:/srv"]])
def test_shutdown_drains_instead_of_stopping_a_service_with_a_side_effect(
    lrm: LrmBench, side_effects: list[str]
) -> None:
    lrm.put(OWN_STATUS, make_lrm_status(WEB, mode="active", side_effects=side_effects))
    lrm.shut_down("failover")
    assert lrm.holds(POLICY_MIGRATE) == bool(side_effects)


def test_moves_are_given_up_without_a_target(lrm: LrmBench) -> None:
    lrm.put("lrm/n2", LrmStatus("shutdown"))
    lrm.shut_down("migrate")
    assert not lrm.holds(POLICY_MIGRATE)


@pytest.mark.parametrize(
    ("policy", "has_failed", "must_move"), [("failover", False, True), ("freeze", False, False), ("freeze", True, True)]
)
def test_stopped_service_moves_if_another_stop_is_overdue(
    lrm: LrmBench, policy: str, has_failed: bool, must_move: bool
) -> None:
    lrm.assign("started", ("proc:quick", "proc:slow"))
    lrm.shut_down(policy)
    lrm.spawn_stop()
    lrm.finish()
    lrm.spawn_stop()
    if has_failed:
        lrm.finish("stuck")
    assert [lrm.finds(POLICY_MIGRATE, at_s) for at_s in (100, 130)] == [False, must_move]
    assert lrm.holds(POLICY_FREEZE) != must_move
    lrm.perform(PUBLISH)
    assert lrm.get(OWN_STATUS)["is_stop_overdue"] == must_move
    assert not lrm.finds(RESULTS_NEW)


def test_shutdown_gives_up_a_stop_that_still_fails_long_after_its_first_attempt(lrm: LrmBench) -> None:
    lrm.shut_down()
    for elapsed_s in (0, STUCK_AFTER_S / 2, STUCK_AFTER_S):
        assert not lrm.holds(STOPS_FAILED)
        lrm.run_stop("stuck", 100 + elapsed_s)
    assert lrm.check(STOPS_FAILED, STOP_READY) == (True, False)


def test_wait_for_a_package_upgrade_does_not_use_up_the_time_for_a_stop(lrm: LrmBench) -> None:
    lrm.shut_down()
    lrm.run_stop("busy", 100, busy=Busy(PACKAGE_UPGRADE))
    lrm.run_stop("stuck", 100 + STUCK_AFTER_S)
    assert not lrm.holds(STOPS_FAILED)


def test_failures_before_a_successful_stop_do_not_count_for_a_later_one(lrm: LrmBench) -> None:
    lrm.shut_down()
    stop = lrm.jobs.stops.next_job
    assert stop
    for elapsed_s, code in ((0, "stuck"), (STUCK_AFTER_S, "stuck"), (STUCK_AFTER_S + 1, "success")):
        lrm.read(at_s=100 + elapsed_s)
        lrm.jobs.services.begin_job(stop, lrm.now_s)
        lrm.finish(code)
    lrm.jobs.services.begin_job(stop, lrm.now_s)
    lrm.finish("busy", busy=Busy("backup"))
    assert not lrm.holds(STOPS_FAILED)


def test_time_for_a_stop_begins_again_with_the_arrival_of_the_service(lrm: LrmBench) -> None:
    lrm.assign("migrate", node="n2", target="n1")
    lrm.shut_down()
    lrm.run_stop("success", 100)
    lrm.reassign("started")
    lrm.run_stop("stuck", 101 + STUCK_AFTER_S)
    assert not lrm.holds(STOPS_FAILED)


def test_shutdown_gives_up_a_hanging_stop_unless_the_services_move(lrm: LrmBench) -> None:
    lrm.shut_down()
    lrm.put(SETTINGS, Settings("failover", hang_limit_s=1))
    lrm.spawn_stop()
    lrm.answers[CollectOutcomes] = (HangNotice(HangingJob(WEB)),)
    for now_s in (100, 101):
        assert not lrm.finds(STOPS_FAILED, now_s)
        lrm.perform(HEARTBEAT)
    assert lrm.finds(STOPS_FAILED)
    lrm.put(SETTINGS, Settings("migrate", hang_limit_s=1))
    assert lrm.finds(POLICY_MIGRATE)
    assert not lrm.holds(STOPS_FAILED)


@pytest.mark.parametrize(("last_attempt_s", "has_given_up"), [(STUCK_AFTER_S / 2, False), (STUCK_AFTER_S, True)])
def test_kill_is_explained_either_by_failed_stops_or_by_missing_peers(
    lrm: LrmBench, last_attempt_s: float, has_given_up: bool
) -> None:
    lrm.shut_down()
    lrm.perform(ASK_PEERS)
    lrm.run_stop("stuck", 100)
    lrm.run_stop("stuck", 100 + last_attempt_s)
    lrm.perform(KILL_SERVICES)
    fields = lrm.get_first(EmitEvent).fields
    assert (fields["failed_stops"], fields["missing_peers"]) == (has_given_up, [] if has_given_up else ["n1", "n2"])


def test_guarded_lrm_postpones_its_shutdown_for_an_arriving_service(lrm: LrmBench) -> None:
    assert not lrm.daemon.postpones_shutdown()
    lrm.reassign("migrate", node="n2", target="n1")
    lrm.answers[PendingSignals] = frozenset({"shutdown"})
    assert lrm.run_round(101).until_s == 101 + TIMING.round_s
    assert not lrm.daemon.is_shutting_down
    lrm.enter("lost_agent_lock")
    assert not lrm.daemon.postpones_shutdown()
    lrm.enter("active")
    lrm.answers[Read] = TIMEOUT
    lrm.read()
    assert not lrm.daemon.postpones_shutdown()


def test_moves_wait_briefly_for_the_shutdowns_of_other_nodes(lrm: LrmBench) -> None:
    lrm.put(SETTINGS, Settings("migrate"))
    lrm.read()
    lrm.answers[PendingSignals] = frozenset({"shutdown"})
    for elapsed_s in (0, PEER_DELAY_S - 0.5, PEER_DELAY_S):
        lrm.run_round(101 + elapsed_s)
        assert lrm.daemon.is_shutting_down == (elapsed_s == PEER_DELAY_S)


@pytest.mark.parametrize("is_quorate", [False, True])
def test_only_new_documents_show_that_a_move_is_still_to_come(lrm: LrmBench, is_quorate: bool) -> None:
    lrm.assign("relocate", target="n2")
    lrm.shut_down("migrate")
    if not is_quorate:
        lrm.answers[Read] = TIMEOUT
    assert [lrm.finds(POLICY_MIGRATE, at_s) for at_s in (108, 108.5)] == [True, is_quorate]


def test_moves_are_given_up_if_the_master_requests_none(lrm: LrmBench) -> None:
    lrm.shut_down("migrate")
    assert [lrm.finds(POLICY_MIGRATE, at_s) for at_s in (108, 108.5)] == [True, False]


# --------------------------------------------------------------------------------------------- checks and searches


def test_service_starts_with_its_admitted_configuration(lrm: LrmBench) -> None:
    lrm.put(ADMITTED, {WEB: Admitted({"command": "old"}, 1)})
    lrm.spawn()
    assert lrm.get_first(Spawn).job.config == {"command": "old"}


def test_start_follows_at_once_when_its_node_check_has_passed(lrm: LrmBench) -> None:
    lrm.put(RULES, GATEWAY_RULES)
    lrm.answers[CollectCheckResults] = {"gateway": ("passed", "")}
    lrm.answers[FindServices] = (Outcome("7", WEB, "absent"),)
    for now_s, until_s, starts in ((101, 104, 0), (102, 102, 0), (103, 106, 1)):
        assert (lrm.run_round(now_s).until_s, len(lrm.list_asked(Spawn))) == (until_s, starts)
    assert lrm.get(CHECKS_REPORT.key("n1"))
    lrm.put(RULES, {})
    for now_s in (104, 105):
        lrm.run_round(now_s)
    assert not lrm.get(CHECKS_REPORT.key("n1"))
    assert CHECKS_REPORT.prefix not in lrm.list_asked(Read)[-1].prefixes


def test_lrm_with_a_node_check_wakes_up_for_its_next_run_and_for_the_answers_of_other_nodes(lrm: LrmBench) -> None:
    lrm.put(RULES, {"gateway": NodeCheck([WEB], CheckOfNode("ping", interval_s=1))})
    sleep = lrm.run_round(101)
    assert 101 < sleep.until_s <= 102
    assert {*sleep.wake_on} == {*Lrm.wake_on, CHECKS_REPORT.prefix, UPDATE}


def test_search_for_a_new_service_waits_for_its_worker_and_is_repeated(lrm: LrmBench) -> None:
    lrm.spawn()
    lrm.assign("new", node="n2")
    for now_s, code, reported in (
        (100, "absent", None),
        (101, "running", "running"),
        (105, "absent", "running"),
        (106, "absent", "absent"),
    ):
        lrm.answers[FindServices] = (Outcome("7", WEB, code),)
        lrm.read(at_s=now_s)
        lrm.perform(HEARTBEAT)
        assert PRESENCE_REPORT.read(lrm.snapshot, "n1").get("7") == reported
        lrm.finish()
    lrm.assign("started")
    lrm.beat()
    assert not lrm.get(PRESENCE_REPORT.key("n1"))


def find_copy(lrm: LrmBench) -> None:
    lrm.assign("started", node="n2")
    lrm.answer_search("running")
    lrm.beat()
    assert not lrm.list_asked(StopCopy)
    del lrm.answers[FindCopies]


@pytest.mark.parametrize("change", ["outage", "lost lock", "moved here", "removed", "worker"])
def test_copy_is_left_alone_unless_newer_documents_confirm_it(lrm: LrmBench, change: str) -> None:
    find_copy(lrm)
    if change == "outage":
        lrm.answers[Read] = TIMEOUT
    elif change == "lost lock":
        lrm.enter("lost_agent_lock")
    elif change == "worker":
        lrm.jobs.services.begin_job(Job("6", WEB, "started", {}), 100)
    else:
        lrm.assign("started", (WEB,) if change == "moved here" else ())
    lrm.beat()
    assert not lrm.list_asked(StopCopy)


@pytest.mark.parametrize(("code", "event"), [("success", "stopped"), ("stuck", "stuck")])
def test_service_does_not_start_while_its_copy_is_being_stopped(lrm: LrmBench, code: str, event: str) -> None:
    find_copy(lrm)
    lrm.perform(HEARTBEAT)
    assert [stop.job.sid for stop in lrm.list_asked(StopCopy)] == [WEB]
    assert lrm.get(COPIES_REPORT.key("n1"))[WEB]["state"] == "found"
    lrm.assign("started")
    lrm.perform(HEARTBEAT)
    assert not lrm.finds(JOB_READY)
    lrm.answer_search(code)
    lrm.perform(HEARTBEAT)
    assert lrm.get_first(EmitEvent).fields["to"] == event
    assert lrm.finds(JOB_READY)


@pytest.mark.parametrize(
    ("state", "owner", "is_unwatched"), [("stopped", "", True), ("stopped", "n2", False), ("started", "", False)]
)
def test_search_shows_whether_the_node_of_a_stopped_service_is_unguarded(
    lrm: LrmBench, state: str, owner: str, is_unwatched: bool
) -> None:
    lrm.assign(state, node="n2")
    lrm.put("lock/agent/n2", Lock(owner))
    lrm.put("lrm/n2", LrmStatus("active"))
    lrm.beat()
    assert [job.is_unwatched for job in lrm.get_first(FindCopies).jobs] == [is_unwatched]


@pytest.mark.parametrize(
    ("record", "unseen"),
    [
        (ServiceRecord("started", "n2", "7", running=True), ("mount:/unseen",)),
        (ServiceRecord("started", "n2", "7"), ()),
        (ServiceRecord("started", "n1", "7", running=True), ()),
        (None, ()),
    ],
)
def test_search_ignores_the_holds_that_a_service_lacks_where_it_runs(
    lrm: LrmBench, record: ServiceRecord | None, unseen: tuple[str, ...]
) -> None:
    lrm.put(RESOURCES, {WEB: Resource("n2", holds=["mount:/seen", "mount:/unseen"])})
    lrm.put_status(services={WEB: record} if record else {})
    lrm.put("lrm/n2", make_lrm_status(WEB, holds=HoldsReport({"mount:/seen": HoldState.ACTIVE})))
    lrm.read()
    assert lrm.daemon.duties.make_copy_job(WEB).unseen_holds == unseen


def test_node_looks_only_for_the_disks_of_late_mounts_on_other_nodes(lrm: LrmBench) -> None:
    for node in NODES:
        lrm.put(LATE_MOUNTS_REPORT.key(node), {"mount:/srv": LateMountReport([WEB], [f"uuid-{node}"])})
    lrm.read()
    assert lrm.daemon.duties.asked_uuids == {"uuid-n2"}


def test_copy_that_the_last_stop_has_found_is_reported_before_the_lock_is_released(lrm: LrmBench) -> None:
    lrm.assign("stopped")
    lrm.shut_down_unguarded()
    lrm.answers[CollectOutcomes] = (Outcome(f"shutdown {WEB}", WEB, "success", unstarted_parts=(WEB,)),)
    lrm.read()
    lrm.perform(CLOSE_WATCHDOG, RELEASE_LOCK)
    assert [event.fields["to"] for event in lrm.list_asked(EmitEvent)] == ["found", "stopped"]


def test_trace_has_each_verdict_of_the_gate_only_when_it_changes(lrm: LrmBench) -> None:
    def list_verdicts(fact: Fact, at_s: float) -> list[list[str]]:
        lrm.read(fact, at_s=at_s)
        return [[decision.row for decision in request.decided] for request in lrm.list_asked(RowsDecided)]

    lrm.jobs.services[WEB].is_copy_stopping = True
    assert list_verdicts(JOB_READY, 100) == [["gate.due.second_copy"]]
    assert list_verdicts(JOB_READY, 100) == []
    lrm.jobs.services[WEB].is_copy_stopping = False
    assert list_verdicts(JOB_READY, 100) == [["gate.due.ready"]]
    lrm.run_jobs()
    assert list_verdicts(JOB_READY, 101) == list_verdicts(JOB_READY, 105) == []
    lrm.jobs.services[WEB].is_copy_stopping = True
    assert list_verdicts(UPKEEP_READY, 106) == [["gate.due.second_copy"]]


@pytest.mark.parametrize(("has_worked", "count"), [(False, 4), (True, 2)])
def test_stops_of_copies_end_when_the_renewal_is_due(lrm: LrmBench, has_worked: bool, count: int) -> None:
    def stop_slowly(_: StopCopy) -> None:
        lrm.now_s += 0.5

    lrm.assign("started", list_sids(6), node="n2")
    lrm.answers |= {FindCopies: [Outcome("", sid, "running") for sid in list_sids(6)], StopCopy: stop_slowly}
    lrm.beat()
    del lrm.answers[FindCopies]
    if has_worked:
        lrm.perform(PUBLISH)
    lrm.now_s = 101
    lrm.beat()
    assert len(lrm.list_asked(StopCopy)) == count


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_report_shows_whether_a_copy_is_on_the_node_of_its_service(node: str) -> None:
    lrm = LrmBench()
    lrm.assign("stopped", node=node)
    lrm.answer_search("running")
    lrm.beat()
    lrm.beat()
    assert COPIES_REPORT.read(lrm.snapshot, "n1")[WEB].is_on_own_node == (node == "n1")


def test_end_of_a_copy_is_reported_even_if_its_service_was_removed_meanwhile(lrm: LrmBench) -> None:
    find_copy(lrm)
    lrm.beat()
    lrm.remove_services()
    lrm.answer_search("success")
    lrm.beat()
    assert lrm.get_first(EmitEvent).fields["to"] == "stopped"


def test_hang_is_reported_only_after_a_successful_read(lrm: LrmBench) -> None:
    lrm.answers[CollectOutcomes] = (HangNotice(HangingJob(WEB)),)
    for keys in (["hangs/n1"], []):
        lrm.read()
        assert [*lrm.serve(lrm.daemon.make_reports())] == keys
        lrm.answers[Read] = TIMEOUT


def test_outcome_outlasts_an_exception_during_the_read(lrm: LrmBench) -> None:
    lrm.spawn()
    lrm.answers[Read] = lambda _: 1 / 0
    with pytest.raises(ZeroDivisionError):
        lrm.finish()
    lrm.answers |= {Read: TIMEOUT, CollectOutcomes: ()}
    assert lrm.finds(RESULTS_NEW)


def test_service_whose_configuration_becomes_invalid_requires_a_reset(lrm: LrmBench) -> None:
    lrm.put(RESOURCES, {WEB: "damaged"})
    lrm.read()
    lrm.perform(KILL_SERVICES)
    assert lrm.get_first(FindResetReasons).known


@pytest.mark.parametrize("code", ["absent", "unknown"])
def test_search_that_finds_no_copy_stops_nothing_and_keeps_the_report(lrm: LrmBench, code: str) -> None:
    revision = lrm.put(COPIES_REPORT.key("n1"), {WEB: CopyReport("stopped", 1, 1)})
    lrm.assign("started", node="n2")
    lrm.answer_search(code)
    lrm.read()
    lrm.perform(HEARTBEAT, HEARTBEAT)
    assert (lrm.list_asked(StopCopy), lrm.get_revision(COPIES_REPORT.key("n1"))) == ([], revision)


def test_start_does_not_overtake_a_new_node_check(lrm: LrmBench) -> None:
    lrm.put(RULES, GATEWAY_RULES)
    assert not lrm.finds(JOB_READY)


def test_upkeep_waits_for_a_new_node_check(lrm: LrmBench) -> None:
    lrm.run_jobs()
    lrm.put(RULES, GATEWAY_RULES)
    lrm.read()
    assert lrm.finds(UPKEEP_READY, at_s=110)
    lrm.perform(CHOOSE_UPKEEP, SPAWN_WORKER)
    assert lrm.get_first(Spawn).job.is_start_withheld


# ------------------------------------------------------------------------------------------------- rare sequences


def test_restart_is_not_postponed_and_gives_way_to_a_shutdown(lrm: LrmBench) -> None:
    lrm.reassign("migrate", node="n2", target="n1")
    for signals in ({"restart"}, {"restart", "reboot"}):
        lrm.answers[PendingSignals] = signals
        lrm.run_round(101)
        assert lrm.holds(RESTART_REQUESTED) == (signals == {"restart"})


def test_lrm_without_a_lock_or_valid_documents_writes_heartbeats(lrm: LrmBench) -> None:
    lrm.perform(RENEW_LOCK)
    lrm.enter("wait_for_agent_lock")
    revision = lrm.put(STATUS, "damaged")
    assert lrm.run_round(101).until_s == 103
    assert lrm.get_revision("heartbeat/n1") > revision


def test_guarded_rounds_of_a_shutdown_use_up_no_attempts(lrm: LrmBench) -> None:
    lrm.put(OWN_STATUS, STARTED)
    lrm.spawn()
    lrm.shut_down()
    assert not any(lrm.run_round(now_s).deferred_sids for now_s in (101, 102, 103))
    assert lrm.holds(GUARD_ATTEMPTS_LEFT)


def test_stop_before_the_arrival_of_a_service_does_not_count(lrm: LrmBench) -> None:
    lrm.assign("migrate", node="n2", target="n1")
    lrm.shut_down_unguarded()
    lrm.reassign("started")
    for is_stopped in (False, True):
        lrm.finish()
        assert lrm.holds(ALL_STOPPED) == lrm.finds(STOPS_DONE) == is_stopped
        lrm.perform(STOP_UNGUARDED)
    lrm.jobs.services.begin_job(Job("8", WEB, "started", {}), 100)
    assert not lrm.holds(ALL_STOPPED)


def test_live_move_with_an_unknown_outcome_gets_no_answer(lrm: LrmBench) -> None:
    lrm.assign("migrate", target="n1")
    lrm.run_jobs("unknown")
    assert not lrm.holds(RESULTS_NEW)


def test_worker_that_could_not_be_spawned_is_forgotten(lrm: LrmBench) -> None:
    lrm.answers[Spawn] = lambda _: 1 / 0
    with pytest.raises(ZeroDivisionError):
        lrm.spawn()
    lrm.interrupt()
    assert lrm.finds(JOB_READY)


@pytest.mark.parametrize("state", ["started", "freeze", "error"])
def test_only_services_that_were_stopped_are_published_as_such(lrm: LrmBench, state: str) -> None:
    lrm.assign(state, ("proc:a", "proc:b"))
    if state != "freeze":
        lrm.put_successes()
    lrm.shut_down()
    lrm.spawn_stop()
    lrm.finish()
    lrm.perform(PUBLISH)
    not_running = [request_id for request_id, answer in lrm.published.answers.items() if answer.is_not_running]
    assert not_running == (["7"] if state == "started" else [])
    assert [*list_results(lrm.published)] == (["7"] if state == "freeze" else ["7", "8"])
    assert not lrm.finds(RESULTS_NEW)


def test_kill_forgets_workers_and_makes_checks_due(lrm: LrmBench) -> None:
    lrm.put_successes()
    lrm.spawn()
    lrm.jobs.outcomes = (Outcome("7", WEB, "success"),)
    lrm.perform(KILL_SERVICES)
    assert list(lrm.jobs.outcomes) == []
    assert lrm.finds(JOB_READY)


@pytest.mark.parametrize("obstacle", ["worker", "stopped meanwhile", "error", "stuck"])
def test_upkeep_starts_only_what_should_run(lrm: LrmBench, obstacle: str) -> None:
    lrm.spawn()
    if obstacle != "worker":
        lrm.finish()
    if obstacle == "stopped meanwhile":
        lrm.jobs.services.begin_job(Job("6", WEB, "request_stop", {}), 100)
        lrm.finish()
    elif obstacle == "error":
        lrm.reassign("error")
    elif obstacle == "stuck":
        assert lrm.finds(UPKEEP_READY, at_s=105)
        lrm.perform(CHOOSE_UPKEEP, SPAWN_WORKER)
        lrm.now_s = 110
        lrm.finish("stuck")
    assert not lrm.finds(UPKEEP_READY, at_s=110)


def test_upkeep_starts_a_few_configured_services_at_a_time_and_answers_no_request(lrm: LrmBench) -> None:
    sids = list_sids(MAX_PROBES + 2)
    lrm.assign("started", sids)
    lrm.put_successes()
    lrm.spawn()
    lrm.put(RESOURCES, {sid: Resource("n1") for sid in sids[1:]})
    lrm.finish()
    assert not lrm.finds(UPKEEP_READY, at_s=104)
    while lrm.finds(UPKEEP_READY, at_s=105):
        lrm.perform(CHOOSE_UPKEEP, SPAWN_WORKER)
    jobs = lrm.jobs.services.running.values()
    assert [(job.sid, job.state, job.tries) for job in jobs] == [(sid, "started", 0) for sid in sids[1:-1]]
    lrm.finish()
    assert not lrm.holds(RESULTS_NEW)


@pytest.mark.parametrize(("lock", "is_left"), [(None, True), (Busy(PACKAGE_UPGRADE), True), (Busy("backup"), False)])
def test_stop_of_a_locked_service_has_not_stopped_it(lrm: LrmBench, lock: Busy | None, is_left: bool) -> None:
    lrm.shut_down_unguarded()
    lrm.answers[CollectOutcomes] = (Outcome(f"shutdown {WEB}", WEB, "busy", busy=lock),)
    assert (lrm.finds(ALL_STOPPED), lrm.holds(SERVICES_LEFT)) == (False, is_left)


def test_stop_for_a_shutdown_does_not_answer_a_request_to_start(lrm: LrmBench) -> None:
    lrm.shut_down_unguarded()
    lrm.finish()
    assert not lrm.holds(RESULTS_NEW)


def test_answer_ends_the_retries(lrm: LrmBench) -> None:
    for now_s, code in ((100, "retry"), (102, "success")):
        lrm.read(at_s=now_s)
        lrm.run_jobs(code)
        assert bool(lrm.jobs.services[WEB].failed_starts.count) == (code == "retry")


def test_renewal_has_the_time_of_the_last_complete_round(lrm: LrmBench, monkeypatch: pytest.MonkeyPatch) -> None:
    def renew(at_s: float) -> object:
        lrm.read(at_s=at_s)
        lrm.perform(RENEW_LOCK)
        return lrm.get("heartbeat/n1/lrm")

    monkeypatch.setattr("hacore.core.daemons.base.FORMAT", 9)
    lrm.answers[WallClock] = lambda _: lrm.now_s + 1000.01
    lrm.put(OWN_STATUS, STARTED)
    assert renew(101) is None
    lrm.perform(HEARTBEAT)
    assert renew(110) == {"at_s": 1101, "unconfirmed": ["7"], "schema_level": 9}
    lrm.interrupt()
    lrm.perform(HEARTBEAT)
    assert renew(115) == {"at_s": 1101, "unconfirmed": ["7"], "schema_level": 9}
    assert "heartbeat/n1/lrm" not in lrm.get_first(Transact).writes


@pytest.mark.parametrize("is_recovering", [False, True])
def test_renewal_without_a_read_fails_after_the_crm_has_seen_a_mark(lrm: LrmBench, is_recovering: bool) -> None:
    lrm.daemon.round.is_recovering = is_recovering
    lrm.put("heartbeat/n1/mark", True)
    lrm.perform(RENEW_LOCK, given=(LOCK_OWNED,))
    assert lrm.holds(GRANTED) != is_recovering


def test_stop_is_published_also_after_a_service_that_still_runs(lrm: LrmBench) -> None:
    lrm.assign("started", ("proc:a", "proc:b"))
    lrm.put_successes()
    lrm.shut_down()
    lrm.jobs.services["proc:b"].shutdown_stop.is_done = True
    lrm.jobs.stops.report(lrm.daemon.duties)
    lrm.perform(PUBLISH)
    assert lrm.published.get_answer("8").is_not_running
    assert not lrm.published.get_answer("7").is_not_running


def test_exit_notice_does_not_end_a_running_job(lrm: LrmBench) -> None:
    lrm.spawn()
    lrm.answers[CollectOutcomes] = (ExitNotice(WEB),)
    lrm.read()
    assert WEB in lrm.jobs.services.running
