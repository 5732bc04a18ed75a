"""Every row of the worker table fires, and a worker reports the observed state, not the requested one."""

from dataclasses import dataclass, field
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.core.daemons.worker import Worker
from hacore.core.protocol.job_requests import CanMigrate, Job, Outcome
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent, RowFired
from hacore.core.protocol.service_results import PACKAGE_UPGRADE, Busy, HoldsReport, HoldState
from hacore.core.protocol.tables.worker_table import WORKER
from hacore.core.protocol.worker_requests import (
    AbortOperation,
    Flush,
    Migrate,
    Observation,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
    StopMembers,
)
from tests.unit.core.daemons.drive import drive, fired_rows, select

CONFIG = {"command": ["sleep", "9"]}


@dataclass
class FakeService:
    """A service on a node, which obeys requests or does not."""

    runs: bool = False
    starts: bool = True
    stops: bool = True
    moves: bool = True
    """Whether a move succeeds, so that the service no longer runs here."""
    reports_false_success: bool = False
    """The move is reported as successful, although the service still runs here."""
    broken: bool = False
    repairable: bool = False
    is_member_stopped: bool = False
    starts_partly: bool = False
    vanishes: bool = False
    """After a stop that has failed, no probe finds the service."""
    locked: bool = False
    abandoned: bool = False
    """The operation that has locked the service has ended."""
    upgrading: bool = False
    """The operation is a package upgrade."""
    gets_locked: bool = False
    """An operation locks the service just before its start or stop."""
    has_local_data: bool = False
    is_pinned: bool = False
    is_unflushed: bool = False
    times_out: bool = False

    def observe(self) -> Observation:
        busy = Busy(PACKAGE_UPGRADE if self.upgrading else "backup", not self.abandoned) if self.locked else None
        state: Any = "broken" if self.broken else "running" if self.runs else "stopped"
        is_repairable = self.broken and self.repairable
        member = "proc:db" if is_repairable and not self.is_member_stopped else ""
        found = Observation(state, member, is_repairable, busy=busy, is_unflushed=self.is_unflushed)
        found = replace(found, has_start_timed_out=self.times_out)
        return replace(found, has_local_data=self.has_local_data, is_pinned=self.is_pinned)

    def answer(self, request: Request[Any]) -> Any:
        match request:
            case Probe():
                return self.observe()
            case Start() | Stop() | RestartMembers() if self.gets_locked:
                self.locked = True
            case Start():
                self.runs, self.broken = self.starts, self.starts_partly
            case Stop():
                if self.stops or self.vanishes:
                    self.runs = self.broken = False
                return self.stops
            case StopMembers():
                self.is_member_stopped = self.stops
            case Flush():
                return self.stops
            case CanMigrate() | AbortOperation() | RemoveLock():
                return True
            case Migrate():
                self.runs = self.runs and not self.moves
                return self.moves or self.reports_false_success
        return None


@dataclass(frozen=True)
class WorkerCase:
    """A job for a service in some condition, the row on the way, and what the worker reports."""

    row: str
    state: str
    code: str
    service: dict[str, bool] = field(default_factory=dict)
    job: dict[str, Any] = field(default_factory=dict)
    requests: tuple[type[Request[Any]], ...] = ()
    events: tuple[str, ...] = ()


RUNS, UNFLUSHED = {"runs": True}, {"is_unflushed": True}
STARTED, STOPPED = ("service_starting", "service_started"), ("service_stopping", "service_stopped")
MOVED = ("move_started", "move_finished")
BROKEN, MEMBER_FAILED = {"broken": True}, {"broken": True, "repairable": True}
PARTLY, FAILED_START = {"starts_partly": True}, ("service_starting", "start_failed")
LOCKED, ABANDONED, LOCAL = {"locked": True}, {"locked": True, "abandoned": True}, {"has_local_data": True}
UPGRADE_BEGINS = {"gets_locked": True, "upgrading": True}
STUCK, FAILED_STOP = {"stops": False}, ("service_stopping", "stop_failed")
TO_N2, FAILED_MOVE = {"target": "n2"}, ("move_started", "move_failed")
URGENT, RESTART = {"is_urgent": True}, {"restart": True}
START, STOP, MIGRATE, FLUSH, REPAIR, UNDO = (Start,), (Stop,), (Migrate,), (Flush,), (RestartMembers,), (Start, Stop)
ENDED, EXITED, REPAIRED = ("service_stopped",), ("service_exited",), ("member_failed",)
WITHHELD = {"is_start_withheld": True}
CASES = [
    WorkerCase("begin.hold_repair", "watch", "held", MEMBER_FAILED, WITHHELD, (StopMembers,), REPAIRED),
    WorkerCase("repairing.held", "watch", "held", MEMBER_FAILED | {"is_member_stopped": True},
               WITHHELD | {"is_known_down": True}, (StopMembers,)),
    WorkerCase("repairing.clean_up", "watch", "unknown", MEMBER_FAILED | STUCK, WITHHELD, (StopMembers, Stop),
               REPAIRED),
    WorkerCase("begin.hold_start", "started", "held", job=WITHHELD),
    WorkerCase("cleaning.hold_start", "started", "held", BROKEN, WITHHELD, STOP),
    WorkerCase("begin.busy", "request_stop", "busy", LOCKED | {"upgrading": True}, URGENT),
    WorkerCase("stopping.busy", "request_stop", "busy", RUNS | UPGRADE_BEGINS, URGENT, STOP, STOPPED[:1]),
    WorkerCase("repairing.busy", "watch", "busy", MEMBER_FAILED | UPGRADE_BEGINS, {}, REPAIR,
               REPAIRED),
    WorkerCase("cleaning.down", "watch", "down", BROKEN, {"is_end_known": True}, STOP),
    WorkerCase("begin.error", "error", "success", RUNS, {"here": False}),
    WorkerCase("begin.wrong_node", "started", "wrong_node", job={"here": False}, events=("wrong_node",)),
    WorkerCase("begin.wrong_node", "watch", "wrong_node", RUNS, {"here": False}, events=("wrong_node",)),
    WorkerCase("begin.guard", "new", "success", RUNS),
    WorkerCase("begin.guard", "new", "success"),
    WorkerCase("begin.found_down", "watch", "down", events=EXITED),
    WorkerCase("begin.crash_looping", "watch", "failed", job={"crash_looping": True},
         events=("service_crash_looping",)),
    WorkerCase("begin.running", "watch", "success", RUNS),
    WorkerCase("begin.restart", "watch", "down", RUNS, RESTART, STOP, STOPPED),
    WorkerCase("begin.found_down", "watch", "down", job=RESTART, events=EXITED),
    WorkerCase("begin.running", "started", "success", RUNS),
    WorkerCase("begin.start", "started", "success", requests=START, events=STARTED),
    WorkerCase("begin.stop", "request_stop", "success", RUNS, {}, STOP, STOPPED),
    WorkerCase("begin.stop", "stopped", "success", RUNS, {}, STOP, STOPPED),
    WorkerCase("begin.arrived", "migrate", "success", RUNS, {"target": "n1"}),
    WorkerCase("begin.arrived", "relocate", "success", RUNS, {"target": "n1"}),
    WorkerCase("begin.ignore", "request_start_balance", "ignored", RUNS, TO_N2),
    WorkerCase("begin.no_target", "migrate", "stuck", RUNS, {"target": "n2", "is_target_overdue": True}, (),
               ("move_failed",)),
    WorkerCase("begin.move", "migrate", "success", RUNS, TO_N2, MIGRATE, MOVED),
    WorkerCase("begin.hand_over", "relocate", "success", RUNS, TO_N2, STOP, STOPPED),
    WorkerCase("begin.clean_up_to_move", "migrate", "success", BROKEN, TO_N2, STOP, ENDED),
    *(WorkerCase("begin.flush", state, "success", UNFLUSHED, {}, FLUSH, ENDED)
      for state in ("request_stop", "stopped", "relocate", "request_start_balance")),
    WorkerCase("begin.flush_to_move", "migrate", "success", UNFLUSHED, {}, FLUSH, ENDED),
    WorkerCase("cleaning.stuck", "migrate", "unknown", UNFLUSHED | STUCK, {}, FLUSH),
    WorkerCase("stopping.stuck", "relocate", "stuck", UNFLUSHED | STUCK, {}, FLUSH, ("stop_failed",)),
    WorkerCase("begin.start", "started", "success", UNFLUSHED, {}, START, STARTED),
    WorkerCase("begin.idle", "request_stop", "success"),
    WorkerCase("begin.idle", "stopped", "success"),
    *(WorkerCase("begin.idle", state, "success", job=TO_N2)
      for state in ("migrate", "relocate", "request_start_balance")),
    WorkerCase("starting.retry", "started", "retry", {"starts": False}, {"retries_left": 1}, START,
               (*FAILED_START, "start_retried")),
    WorkerCase("starting.failed", "started", "failed", {"starts": False}, {"retries_left": 0}, START,
               (*FAILED_START, "start_given_up")),
    WorkerCase("stopping.stuck", "request_stop", "stuck", RUNS | STUCK, {}, STOP, FAILED_STOP),
    WorkerCase("stopping.stuck", "relocate", "stuck", RUNS | STUCK, TO_N2, STOP, FAILED_STOP),
    WorkerCase("stopping.stuck", "watch", "stuck", RUNS | STUCK, RESTART, STOP, FAILED_STOP),
    WorkerCase("moving.stuck", "migrate", "stuck", RUNS | {"moves": False}, TO_N2, MIGRATE, FAILED_MOVE),
    WorkerCase("moving.stuck", "migrate", "stuck", {"runs": True, "moves": False, "reports_false_success": True},
               TO_N2, MIGRATE, FAILED_MOVE),
    WorkerCase("stopping.stuck", "relocate", "stuck", {"runs": True, "stops": False, "vanishes": True}, TO_N2, STOP,
               FAILED_STOP),
    WorkerCase("begin.hand_over", "relocate", "success", BROKEN, TO_N2, STOP, STOPPED),
    WorkerCase("begin.repair", "started", "success", MEMBER_FAILED, {}, REPAIR, REPAIRED),
    WorkerCase("repairing.up", "watch", "success", MEMBER_FAILED, {}, REPAIR, REPAIRED),
    WorkerCase("repairing.clean_up", "watch", "down", MEMBER_FAILED | PARTLY, {}, (RestartMembers, Stop),
               ("member_failed", "service_exited")),
    WorkerCase("begin.clean_up", "watch", "down", MEMBER_FAILED, RESTART, STOP, ("member_failed", "service_exited")),
    WorkerCase("cleaning.stuck", "watch", "unknown", BROKEN | STUCK, {}, STOP),
    WorkerCase("cleaning.stuck", "migrate", "unknown", BROKEN | STUCK, TO_N2, STOP),
    WorkerCase("cleaning.start", "started", "success", BROKEN, {}, (Stop, Start), STARTED),
    WorkerCase("cleaning.crash_looping", "watch", "failed", MEMBER_FAILED, {"crash_looping": True}, STOP,
               ("member_failed", "service_crash_looping")),
    WorkerCase("cleaning.down", "watch", "down", BROKEN, {}, STOP, EXITED),
    *(WorkerCase("cleaning.timed_out", state, "failed", MEMBER_FAILED | {"times_out": True}, {"retries_left": 1}, STOP,
                 ("member_failed", "start_failed", "start_given_up")) for state in ("watch", "started")),
    WorkerCase("starting.undo", "started", "failed", PARTLY | {"starts": False}, {}, UNDO,
               (*FAILED_START, "start_given_up")),
    WorkerCase("undoing.stuck", "started", "unknown", PARTLY | STUCK, {}, UNDO, FAILED_START),
    WorkerCase("undoing.retry", "started", "retry", PARTLY, {"retries_left": 1}, UNDO,
               (*FAILED_START, "start_retried")),
    WorkerCase("undoing.failed", "started", "failed", PARTLY, {}, UNDO, (*FAILED_START, "start_given_up")),
    *(WorkerCase("begin.busy", state, "busy", LOCKED | service, {"is_recovered": True, "restart": True})
        for state in ("started", "watch", "request_stop", "stopped", "migrate", "relocate")
        for service in ({}, RUNS, BROKEN)),
    WorkerCase("begin.busy", "started", "busy", ABANDONED),
    WorkerCase("begin.running", "started", "success", RUNS | LOCKED),
    WorkerCase("begin.unlock", "started", "busy", RUNS | ABANDONED, {"is_recovered": True}, (RemoveLock,),
               ("service_unlocked",)),
    WorkerCase("begin.abort", "request_stop", "busy", LOCKED, URGENT, (AbortOperation,), ("operation_aborted",)),
    WorkerCase("begin.stop", "request_stop", "success", RUNS | ABANDONED, URGENT, STOP, STOPPED),
    WorkerCase("starting.busy", "started", "busy", {"gets_locked": True}, {}, START, ("service_starting",)),
    WorkerCase("stopping.busy", "request_stop", "busy", RUNS | {"gets_locked": True}, {}, STOP, ("service_stopping",)),
    WorkerCase("begin.idle", "stopped", "success", LOCAL),
    WorkerCase("begin.pinned", "relocate", "ignored", RUNS | {"is_pinned": True}, TO_N2),
    WorkerCase("begin.send", "migrate", "success", LOCAL, TO_N2, MIGRATE, MOVED),
    WorkerCase("stopping.send", "relocate", "success", RUNS | LOCAL, TO_N2, (Stop, Migrate),
               ("service_stopping", *MOVED)),
    WorkerCase("cleaning.send", "migrate", "success", BROKEN | LOCAL, TO_N2, (Stop, Migrate), MOVED),
    WorkerCase("sending.done", "relocate", "success", LOCAL, TO_N2, MIGRATE, MOVED),
    WorkerCase("sending.failed", "relocate", "failed", LOCAL | {"moves": False}, TO_N2, MIGRATE, FAILED_MOVE),
]  # fmt: skip


def run_worker(state: str, service: FakeService, **job: Any) -> tuple[Outcome, list[Request[Any]]]:
    worker = Worker("n1", Job("7", "proc:web", state, CONFIG, **job))
    return drive(worker.work(), service.answer)


def run_probed(
    state: str, *found: Observation, succeeds: bool = False, **job: Any
) -> tuple[Outcome, list[Request[Any]]]:
    """Run a job whose probes give these observations. All other requests get the answer ``succeeds``."""
    worker, probes = Worker("n1", Job("7", "proc:web", state, CONFIG, **job)), iter(found)
    return drive(worker.work(), lambda request: next(probes) if isinstance(request, Probe) else succeeds)


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_row_fires_with_the_expected_effects(case: WorkerCase) -> None:
    outcome, asked = run_worker(case.state, FakeService(**case.service), **case.job)
    assert f"worker.{case.row}" in fired_rows(asked)
    assert (
        tuple(type(each) for each in asked if not isinstance(each, CanMigrate | RowFired | EmitEvent | Probe))
        == case.requests
    )
    member = "proc:db" if "member_failed" in case.events else ""
    expected = Outcome("7", "proc:web", case.code, started=Start in case.requests, failed_member=member)
    expected = replace(expected, has_start_timed_out="times_out" in case.service)
    assert replace(outcome, busy=None) == replace(expected, is_absent=case.state == "new" and not case.service)
    assert tuple(each.event for each in select(asked, EmitEvent)) == case.events
    for stop in select(asked, Stop):
        assert stop.is_for_restart == (case.state in {"started", "watch"})


def test_every_row_of_the_worker_table_has_a_case() -> None:
    runs = (run_worker(case.state, FakeService(**case.service), **case.job) for case in CASES)
    assert {row for _, asked in runs for row in fired_rows(asked)} == set(WORKER.by_id)


def test_events_have_their_details() -> None:
    _, failing = run_worker("started", FakeService(starts=False), tries=2, retries_left=0)
    _, unlocking = run_worker("started", FakeService(runs=True, locked=True, abandoned=True), is_recovered=True)
    details = {each.event: each.fields for each in select(failing + unlocking, EmitEvent)}
    assert (details["start_given_up"]["tries"], details["service_unlocked"]["lock"]) == (2, "backup")


def test_requests_contain_the_configuration() -> None:
    _, asked = run_worker("request_stop", FakeService(runs=True), timeout_s=3.0)
    assert Stop("proc:web", CONFIG, 3.0) in asked
    _, asked = run_worker("started", FakeService())
    assert Start("proc:web", CONFIG) in asked
    _, asked = run_worker("migrate", FakeService(runs=True), target="n2")
    assert Migrate("proc:web", CONFIG, "n2") in asked


@given(
    st.sampled_from(
        ["new", "error", "started", "request_stop", "stopped", "migrate", "relocate", "request_start_balance", "watch"]
    ),
    st.builds(FakeService, *[st.booleans()] * 5),
    st.booleans(),
    st.sampled_from(["", "n1", "n2"]),
    st.integers(-1, 2),
)
def test_worker_reports_the_observed_state(
    state: str, service: FakeService, here: bool, target: str, retries_left: int
) -> None:
    outcome, asked = run_worker(state, service, here=here, target=target, retries_left=retries_left)
    effects = [each for each in asked if isinstance(each, Start | Stop | Migrate)]
    assert len(effects) <= 1
    assert here or not effects or state in {"request_stop", "stopped"}, "a service is stopped wherever it runs"
    assert state not in {"error", "new"} or not effects
    assert not effects or isinstance(next(each for each in asked if not isinstance(each, RowFired)), Probe)
    if outcome.code == "success" and state in {"started", "watch"}:
        assert service.runs
    if outcome.code == "success" and state in {"request_stop", "stopped"}:
        assert not service.runs
    if outcome.code == "success" and state in {"migrate", "relocate", "request_start_balance"} and target != "n1":
        assert not service.runs
    assert not select(asked, Start) or state == "started"


@given(
    st.sampled_from(["started", "watch", "request_stop", "stopped", "migrate", "relocate", "request_start_balance"]),
    st.builds(FakeService, stops=st.just(False), broken=st.just(True), vanishes=st.booleans()),
    st.booleans(),
)
def test_broken_service_stays_until_a_stop_succeeds(state: str, service: FakeService, crash_looping: bool) -> None:
    outcome, _ = run_worker(state, service, target="n2", crash_looping=crash_looping)
    assert outcome.code in {"stuck", "unknown", "ignored"}


@pytest.mark.parametrize("state", ["stopped", "broken"])
def test_failed_move_is_no_success_even_if_the_service_has_ended(state: Any) -> None:
    outcome, asked = run_probed("migrate", Observation("running"), Observation(state), target="n2")
    assert (outcome.code, outcome.is_absent) == ("stuck", True)
    assert Migrate("proc:web", CONFIG, "n2", live=False) in asked


@pytest.mark.parametrize("is_aborted", [False, True])
def test_lock_is_reported_unless_the_worker_has_ended_it(is_aborted: bool) -> None:
    outcome, asked = run_probed("request_stop", FakeService(locked=True).observe(), succeeds=is_aborted, is_urgent=True)
    assert (outcome.busy is None) == bool(select(asked, EmitEvent)) == is_aborted
    assert run_worker("started", FakeService(locked=True))[0].busy


def test_data_of_a_stopped_service_is_not_sent_live() -> None:
    _, asked = run_worker("migrate", FakeService(has_local_data=True), target="n2")
    assert Migrate("proc:web", CONFIG, "n2", live=False) in asked


def test_pinned_service_can_be_stopped() -> None:
    for timeout_s, fields in ((None, {}), (3, {"timeout": 3})):
        _, asked = run_worker("request_stop", FakeService(runs=True, is_pinned=True), timeout_s=timeout_s)
        assert EmitEvent("service_stopping", {"sid": "proc:web", **fields}) in asked


@pytest.mark.parametrize("is_waiting", [False, True])
def test_group_is_repaired_from_its_failed_or_waiting_member(is_waiting: bool) -> None:
    found = Observation("broken", "" if is_waiting else "proc:db", True)
    _, asked = run_probed("watch", found, Observation("running"), crash_looping=is_waiting)
    assert RestartMembers("proc:web", CONFIG) in asked


MOVE = {"target": "n2", "how": "migrate"}


@pytest.mark.parametrize(
    ("state", "service", "job", "fields"),
    [
        ("started", {"starts": False}, {"retries_left": 1, "tries": 2}, {"tries": 3}),
        ("migrate", RUNS, TO_N2, MOVE),
        ("migrate", RUNS, {"target": "n2", "is_target_overdue": True}, MOVE),
        ("relocate", LOCAL, TO_N2, MOVE | {"how": "relocate"}),
        ("watch", BROKEN, {"crash_looping": True, "is_end_known": True}, {}),
        ("started", PARTLY | {"repairable": True, "stops": False}, {}, {}),
    ],
)
def test_last_event_has_the_details(state: str, service: dict[str, bool], job: Any, fields: dict[str, object]) -> None:
    _, asked = run_worker(state, FakeService(**service), **job)
    assert select(asked, EmitEvent)[-1].fields == {"sid": "proc:web", **fields}


@pytest.mark.parametrize("is_start", [False, True])
def test_member_that_an_upgrade_has_stopped_has_not_failed(is_start: bool) -> None:
    service = FakeService(broken=not is_start, repairable=True, starts_partly=is_start)
    _, asked = run_worker("started", service, is_end_known=True)
    assert (EmitEvent("member_failed", {"sid": "proc:web", "member": "proc:db"}) in asked) == is_start


def test_outcome_has_the_side_effects_and_holds_of_the_last_probe() -> None:
    holds = HoldsReport({"container:db": HoldState.ACTIVE})
    outcome, _ = run_probed("watch", Observation("running", side_effects=("mount:/srv",), holds=holds))
    assert (outcome.side_effects, outcome.holds) == (("mount:/srv",), holds)


@pytest.mark.parametrize(("state", "events"), [("watch", ["service_started"]), ("new", [])])
def test_only_a_job_that_keeps_its_service_running_reports_the_end_of_a_start(state: str, events: list[str]) -> None:
    _, asked = run_probed(state, Observation("running", completes_start=True))
    assert [request.event for request in select(asked, EmitEvent)] == events


def test_member_that_can_be_restored_is_repaired_even_in_a_crash_loop() -> None:
    found = Observation("broken", "ip:web", is_repairable=True, is_restorable=True)
    outcome, asked = run_probed("watch", found, Observation("running"), crash_looping=True)
    assert (outcome.code, select(asked, RestartMembers)) == ("success", [RestartMembers("proc:web", CONFIG)])


def test_failed_repair_completes_a_crash_loop() -> None:
    waiting = Observation("broken", is_repairable=True)
    outcome, _ = run_probed("watch", waiting, waiting, succeeds=True, crash_looping=True)
    assert outcome.code == "failed"


def test_failed_stop_of_a_waiting_group_is_not_reported_as_a_stop() -> None:
    outcome, asked = run_probed("watch", Observation("broken"))
    assert (outcome.code, select(asked, EmitEvent)) == ("unknown", [])


@pytest.mark.parametrize("failed_member", ["proc:db", ""])
def test_only_the_repair_of_a_failed_member_is_paused(failed_member: str) -> None:
    found = Observation("broken", failed_member, is_repairable=True)
    after = Observation("broken", is_repairable=True) if failed_member else Observation("running")
    outcome, asked = run_probed("watch", found, after, is_start_withheld=True)
    assert (outcome.code, outcome.failed_member) == ("held" if failed_member else "success", failed_member)
    assert bool(select(asked, RestartMembers)) == (not failed_member)


@pytest.mark.parametrize("is_repair_tried", [False, True])
def test_pause_hides_no_failure_that_a_repair_cannot_end(is_repair_tried: bool) -> None:
    waiting = [Observation("broken", is_repairable=True)] if is_repair_tried else []
    failed = Observation("broken", "proc:db", is_repairable=is_repair_tried)
    outcome, _ = run_probed("watch", *waiting, failed, succeeds=True, is_start_withheld=True)
    assert outcome.code == "down"


def test_aborted_start_is_not_reported_as_a_failure() -> None:
    outcome, asked = run_probed(
        "started", Observation("stopped"), Observation("broken", is_aborted=True), succeeds=True
    )
    assert outcome.is_aborted
    assert [emitted.event for emitted in select(asked, EmitEvent)] == ["service_starting", "start_aborted"]
