"""The jobs and conditions that an LRM derives from the master's records."""

from math import inf
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties, needs_monitoring
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import UNREADABLE, CrashLoop, Disarm, ServiceRecord, Status, StuckNode
from hacore.core.documents.resources import Admitted, Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.settings_document import Settings
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.service_results import PACKAGE_UPGRADE, Busy
from hacore.core.protocol.tables import INACTIVE_STATES
from hacore.core.protocol.tables.service_table import SERVICE
from tests.support.lrm_reports import add_report, make_lrm_status

STATES = [state.name for state in SERVICE.states]
STATES_WITHOUT_JOB = {"recovery", "fence", "freeze", "request_start"}
each_state = pytest.mark.parametrize("state", STATES)


def node_duties(*records: ServiceRecord, node_state: str = "online", **fields: Any) -> NodeDuties:
    """The duties of n1 for these services, called proc:0, proc:1 and so on. ``fields`` replace the defaults."""
    services = {f"proc:{number}": record for number, record in enumerate(records)}
    resources = {sid: Resource(record.node, max_restart=2, config={"sid": sid}) for sid, record in services.items()}
    status = Status(nodes={"n1": node_state}, services=services)
    return replace(NodeDuties("n1", status, resources, LrmStatus("active"), Settings(), frozenset({"n2"})), **fields)


def record_in(state: str, node: str = "n1", **more: Any) -> ServiceRecord:
    return ServiceRecord(state, node, "7", **more)


STARTED, ELSEWHERE = record_in("started"), record_in("started", "n2")


def duties_in(state: str, node: str = "n1", **more: Any) -> NodeDuties:
    """The duties for one service."""
    return node_duties(record_in(state, node, **more))


def make_job(duties: NodeDuties, tries: int = 0, *, executed: bool = False, restart: bool = False) -> Job:
    job = duties.make_job("proc:0", duties.status.services["proc:0"], executed=executed, tries=tries, restart=restart)
    assert job
    return job


# ------------------------------------------------------------------------------------------------------- conditions


@each_state
def test_services_that_may_run_here_are_active(state: str) -> None:
    active = state not in {"stopped", "freeze", "request_start", "recovery"}
    assert duties_in(state).has_active_services() is active
    assert duties_in(state, "n2", target="n1").has_active_services() is active
    assert duties_in(state, "n2", target="n3").has_active_services() is False


@each_state
def test_node_is_idle_when_no_service_needs_guarding(state: str) -> None:
    own = LrmStatus("restart", 4)
    assert node_duties(record_in(state, generation=4), lrm_status=own).is_idle() is (state in INACTIVE_STATES)
    assert node_duties(record_in(state, "n2", generation=4), lrm_status=own).is_idle() is True


@pytest.mark.parametrize(("generation", "is_idle"), [(4, True), (3, False), (5, False), (0, False)])
def test_only_a_freeze_of_the_same_generation_counts(generation: int, is_idle: bool) -> None:
    records = record_in("stopped"), record_in("freeze", generation=generation)
    assert node_duties(*records, lrm_status=LrmStatus("restart", 4)).is_idle() is is_idle


@each_state
def test_idle_and_unclaimed_services_need_no_guarding(state: str) -> None:
    own = LrmStatus("disarm", 4)
    record = record_in(state, generation=4)
    assert node_duties(record, lrm_status=own).has_nothing_guarded() is (state in INACTIVE_STATES or state == "new")
    answered = add_report(own, "proc:0", record.request_id, result="success")
    assert node_duties(record, lrm_status=answered).has_nothing_guarded() is (state in INACTIVE_STATES)
    assert node_duties(record_in(state, "n2"), lrm_status=own).has_nothing_guarded() is True


@given(st.lists(st.tuples(st.sampled_from(["n1", "n2"]), st.sampled_from(STATES), st.integers(0, 2)), max_size=4))
def test_idle_node_has_no_active_services(records: list[tuple[str, str, int]]) -> None:
    """The LRM's table assumes it."""
    duties = node_duties(
        *(record_in(state, node, generation=number) for node, state, number in records),
        lrm_status=LrmStatus("disarm", 1),
    )
    assert not (duties.is_idle() and duties.has_active_services())
    assert duties.has_frozen_services() == any((node, state) == ("n1", "freeze") for node, state, _ in records)


@each_state
def test_service_in_fence_or_marked_node_requests_fencing(state: str) -> None:
    assert duties_in(state).is_fence_requested() is (state == "fence")
    assert duties_in(state, "n2", target="n1").is_fence_requested() is False
    assert node_duties(record_in(state), node_state="fence").is_fence_requested() is True


@pytest.mark.parametrize("policy", ["conditional", "freeze", "failover", "migrate"])
@pytest.mark.parametrize("asked", ["reboot", "shutdown"])
def test_shutdown_policy_decides_whether_to_freeze(policy: str, asked: str) -> None:
    freezes = policy == "freeze" or (policy, asked) == ("conditional", "reboot")
    assert node_duties(settings=Settings(policy)).policy_freezes({asked}) is freezes


# ---------------------------------------------------------------------------------------------------- its work


def test_local_records_are_sorted() -> None:
    duties = node_duties(STARTED, record_in("started", "n2", target="n1"), record_in("error"))
    assert [sid for sid, _ in duties.local_records] == ["proc:0", "proc:2"]
    assert {sid for sid, _ in duties.records} == {"proc:0", "proc:1", "proc:2"}


@each_state
def test_record_determines_its_job(state: str) -> None:
    record = record_in(state, target="n2", timeout_s=5.0)
    job = node_duties(record).make_job("proc:0", record, executed=False, tries=0)
    config = {"sid": "proc:0"}
    expected = Job("7", "proc:0", state, config, target="n2", timeout_s=5.0, here=True, retries_left=2)
    assert job == (None if state in STATES_WITHOUT_JOB else expected)


def test_live_move_waits_until_the_target_is_guarded() -> None:
    for state, target, early in (("migrate", "n3", True), ("relocate", "n3", False), ("migrate", "n2", False)):
        record = record_in(state, target=target)
        assert node_duties(record).is_too_early(record) is early


def test_job_contains_placement_and_remaining_retries() -> None:
    job = make_job(node_duties(STARTED, configured={"proc:0": Resource("n2", max_restart=2)}), tries=3)
    assert (job.here, job.retries_left) == (False, -1)


@pytest.mark.parametrize("state", sorted(set(STATES) - STATES_WITHOUT_JOB))
def test_executed_start_becomes_a_check(state: str) -> None:
    job = make_job(duties_in(state, target="n2"), executed=True)
    assert job.state == ("watch" if state == "started" else state)


def test_unconfigured_service_has_no_job() -> None:
    assert node_duties().make_job("proc:9", STARTED, executed=False, tries=0) is None
    assert not node_duties(STARTED, configured={}).shutdown_jobs


@pytest.mark.parametrize(
    ("state", "outcome", "again"),
    [
        ("started", "success", True),
        ("started", "failed", False),
        ("started", "down", False),
        ("stopped", "success", True),
        ("stopped", "stuck", True),
        ("request_stop", "success", False),
        ("migrate", "success", False),
        ("error", "success", False),
    ],
)
def test_started_and_stopped_services_are_monitored(state: str, outcome: str, again: bool) -> None:
    assert needs_monitoring(state, outcome) is again


def test_everything_here_is_stopped_for_a_shutdown() -> None:
    duties = node_duties(STARTED, ELSEWHERE, record_in("freeze"))
    assert [(job.request_id, job.sid, job.state) for job in duties.shutdown_jobs] == [
        ("shutdown proc:0", "proc:0", "request_stop"),
        ("shutdown proc:2", "proc:2", "request_stop"),
    ]


# ------------------------------------------------------------------------------------------------ kills and searches


@pytest.mark.parametrize("state", [*STATES, UNREADABLE])
def test_all_that_may_run_here_is_killed(state: str) -> None:
    duties = node_duties(record_in(state), record_in(state, "n2", target="n1"), record_in(state))
    killed = [job.sid for job in duties.kill_jobs(stopped=["proc:2"])]
    assert ("proc:0" in killed) == (state not in {"stopped", "request_start", "recovery"})
    assert [job.sid for job in duties.list_stopped_jobs()] == ([] if "proc:0" in killed else ["proc:0", "proc:2"])
    assert killed[1:] == (["proc:1"] if state == "migrate" else [])
    assert bool(duties.list_reset_reasons()) == (state in {"fence", UNREADABLE})


def test_unreadable_record_without_a_node_may_be_of_this_one() -> None:
    duties = node_duties(record_in(UNREADABLE, ""))
    assert (duties.is_idle(), len(duties.list_reset_reasons()), duties.list_reset_reasons(["proc:0"])) == (False, 1, ())


def test_one_service_decides_for_the_whole_node() -> None:
    duties = node_duties(*(record_in(state) for state in ("freeze", "started", "fence")))
    assert all((duties.is_fence_requested(), duties.has_active_services(), duties.has_frozen_services()))
    assert not any((duties.is_idle(), duties.has_nothing_guarded(), duties.is_settled()))


def test_only_a_configured_service_can_be_declared_safe_to_kill() -> None:
    configured = {"proc:0": Resource("n1", shared_storage=False), "proc:1": Resource("n1", if_isolated="reset")}
    jobs = node_duties(*[STARTED] * 3, configured=configured, settings=Settings(if_isolated="kill")).kill_jobs()
    assert [(job.is_safe_to_kill, job.shared_storage) for job in jobs] == [(True, False), (False, True), (False, True)]


@pytest.mark.parametrize("disarm", [None, Disarm("ignore", "disarmed")])
def test_shutdown_stops_invalid_services_and_those_moved_here_by_hand(disarm: Disarm | None) -> None:
    duties = node_duties(record_in(UNREADABLE), record_in("freeze", "n2"), record_in("freeze"))
    duties.status.disarm = disarm
    jobs = replace(duties, configured={"proc:1": Resource("n1")}).shutdown_jobs
    assert [job.sid for job in jobs] == (["proc:0", "proc:1"] if disarm else ["proc:0"])


def test_only_a_managed_service_of_another_node_is_a_second_copy() -> None:
    duties = node_duties(
        *(ELSEWHERE, ELSEWHERE, ELSEWHERE, STARTED, record_in("migrate", "n2", target="n1")),
        *(record_in("new", "n2"), record_in(UNREADABLE, "n2")),
    )
    configured = {f"proc:{number}": Resource("n2") for number in range(8)}
    duties = replace(duties, configured=configured | {"proc:1": Resource("n2", "ignored"), "proc:2": Resource("n1")})
    assert duties.forbidden_services == ["proc:0"]
    assert [job.sid for job in duties.own_services] == ["proc:2", "proc:3", "proc:4"]
    removed = replace(duties, configured={})
    assert (removed.is_managed("proc:0"), removed.belongs_here("proc:0")) == (False, False)
    duties.status.disarm = Disarm("freeze", "disarming")
    assert not duties.is_managed("proc:0")


def test_stopped_service_is_searched_for_on_its_own_node_only_if_that_node_is_unguarded() -> None:
    duties = node_duties(record_in("stopped"), STARTED)
    assert duties.forbidden_services == []
    unguarded = replace(duties, unguarded_nodes=frozenset({"n1"}))
    assert unguarded.forbidden_services == ["proc:0"]
    assert [unguarded.make_copy_job(f"proc:{number}").is_unwatched for number in range(3)] == [True, False, False]


def test_record_without_a_node_does_not_make_a_service_belong_here() -> None:
    duties = node_duties(record_in(UNREADABLE, ""), configured={})
    assert not duties.belongs_here("proc:0")


def test_new_services_and_proposals_of_other_nodes_are_searched_for() -> None:
    new = record_in("new", "n2")
    duties = node_duties(new, record_in("new"), record_in("new", "n2", arrived=True), record_in("error", "n2"), new)
    configured = {**duties.configured}
    del configured["proc:4"]
    admitted = {f"proc:{number}": Admitted({}, 1, proposal_id=id_) for number, id_ in enumerate(("c", "d", ""))}
    jobs = replace(duties, configured=configured, admitted=admitted).services_to_find
    assert jobs == [Job(id_, "proc:0", "new", {}, here=False) for id_ in "c7"]


def test_job_has_the_releases_and_declarations_of_its_service() -> None:
    record = record_in("started", released_by=["n2"], recovered=True)
    resource = Resource("n1", shared_storage=False, version=3, health={"tcp": "80"}, check_version=4)
    duties = node_duties(record, configured={"proc:0": resource})
    start, watch = (make_job(duties, executed=it, restart=it) for it in (False, True))
    assert (start.released_by, start.is_recovered, start.shared_storage) == (("n2",), True, False)
    assert (start.version, start.checks, start.check_version) == (3, {"": {"tcp": "80"}}, 4)
    assert watch == replace(start, state="watch", released_by=(), restart=True)
    move = duties.make_job("proc:removed", record_in("migrate", target="n2"), executed=False, tries=0)
    assert move == Job("7", "proc:removed", "migrate", {}, "n2", here=False)


@pytest.mark.parametrize(("state", "is_here"), [("migrate", True), ("relocate", False)])
def test_only_a_live_move_ignores_the_configured_node(state: str, is_here: bool) -> None:
    duties = node_duties(record_in(state, target="n2"), configured={"proc:0": Resource("n3")})
    assert make_job(duties).here == is_here


def test_host_monitors_started_services_and_aborts_only_cancelled_moves() -> None:
    cancelled = ServiceRecord("migrate", "n1", "8", cancellation="late")
    duties = node_duties(record_in("started", cancellation="late"), record_in("migrate"), cancelled)
    assert duties.monitored_services == {"proc:0"}
    assert duties.cancelled_moves == {"8"}


@pytest.mark.parametrize("operation", [PACKAGE_UPGRADE, "backup"])
@pytest.mark.parametrize("is_paused", [False, True])
def test_end_is_known_after_an_operation_that_has_paused_the_service(operation: str, is_paused: bool) -> None:
    status = make_lrm_status("proc:0", busy=Busy(operation, is_paused=is_paused))
    job = make_job(node_duties(STARTED, lrm_status=status), tries=2)
    assert (job.tries, job.is_end_known) == (2, is_paused)


@pytest.mark.parametrize(("has_moved", "tries", "is_known"), [(True, 0, True), (True, 1, False), (False, 0, False)])
def test_remains_of_a_run_before_the_move_are_no_new_failure(has_moved: bool, tries: int, is_known: bool) -> None:
    job = make_job(node_duties(record_in("started", has_moved=has_moved)), tries=tries)
    assert job.is_end_known == is_known


# ------------------------------------------------------------------------------------------------------- dependents


def make_duties_with_dependents(lrm_status: LrmStatus) -> NodeDuties:
    """Return duties in which a stop of proc:0 waits up to 10 s for proc:1, and up to 20 s for proc:2."""
    duties = node_duties(*[STARTED] * 3, lrm_status=lrm_status)
    waits_s = {"proc:1": 10, "proc:2": 20}
    duties.status.dependent_stops = dict.fromkeys(waits_s, "proc:0")
    rules = [StartOrder([sid], ["proc:0"], wait_s, restart=True) for sid, wait_s in waits_s.items()]
    return replace(duties, start_orders=rules)


@pytest.mark.parametrize(("state", "restart"), [("request_stop", False), ("relocate", False), ("watch", True)])
def test_planned_stop_awaits_dependents_up_to_their_timeouts(state: str, restart: bool) -> None:
    duties, job = make_duties_with_dependents(LrmStatus()), Job("7", "proc:0", state, {}, restart=restart)
    assert duties.find_earlier_stops(job) == {"proc:1": 10, "proc:2": 20}
    assert not duties.find_earlier_stops(replace(job, sid="proc:1"))


@pytest.mark.parametrize("working", ["proc:1", "proc:indirect"])
def test_planned_stop_awaits_a_working_stop_without_a_limit(working: str) -> None:
    duties = replace(make_duties_with_dependents(LrmStatus()), extended_stops=frozenset({working}))
    duties.status.dependent_stops["proc:indirect"] = "proc:1"
    assert duties.find_earlier_stops(Job("7", "proc:0", "request_stop", {})) == {"proc:1": inf, "proc:2": 20}


def test_recovery_awaits_a_service_that_has_failed_here_and_all_of_an_evacuated_node() -> None:
    assert duties_in("relocate", failed_nodes=["n1"]).is_awaited_by_recovery("proc:0")
    assert not duties_in("relocate", failed_nodes=["n2"]).is_awaited_by_recovery("proc:0")
    assert not duties_in("request_stop", failed_nodes=["n1"]).is_awaited_by_recovery("proc:0")
    duties = duties_in("relocate")
    duties.status.stuck["n1"] = StuckNode(["proc:other"])
    assert duties.is_awaited_by_recovery("proc:0")
    assert not duties.is_awaited_by_recovery("proc:removed")


@pytest.mark.parametrize(
    ("required", "has_crashed", "is_awaited"),
    [
        (STARTED, True, True),
        (STARTED, False, False),
        (record_in("started", running=True), True, False),
        (record_in("request_stop"), True, False),
        (record_in("started", recovered=True), False, True),
        (record_in("started", failed_cycles=1), False, True),
        (record_in("fence"), False, True),
        (record_in("recovery"), False, True),
    ],
)
def test_recovery_awaits_the_dependents_of_a_failed_service(
    required: ServiceRecord, has_crashed: bool, is_awaited: bool
) -> None:
    duties = node_duties(record_in("request_stop"), required)
    duties.status.dependent_stops.update({"proc:0": "proc:removed", "proc:removed": "proc:1"})
    duties.status.crash_loops.update({"proc:1": CrashLoop()} if has_crashed else {})
    assert duties.is_awaited_by_recovery("proc:0") is is_awaited


def test_check_awaits_no_dependents() -> None:
    assert not make_duties_with_dependents(LrmStatus()).find_earlier_stops(Job("7", "proc:0", "watch", {}))


def test_stop_of_a_locked_service_awaits_no_dependents() -> None:
    duties = make_duties_with_dependents(make_lrm_status("proc:0", busy=Busy("backup")))
    assert not duties.find_earlier_stops(Job("7", "proc:0", "request_stop", {}))


@pytest.mark.parametrize(
    ("dependent", "lrm_status", "is_awaited"),
    [
        (record_in("relocate"), LrmStatus(is_leaving=True), True),
        (record_in("relocate"), LrmStatus(), False),
        (record_in("relocate"), add_report(LrmStatus(is_leaving=True), "proc:1", "7", result="stuck"), False),
        (record_in("relocate", "n2"), LrmStatus(is_leaving=True), False),
        (record_in("migrate"), LrmStatus(is_leaving=True), False),
    ],
)
def test_move_for_a_shutdown_awaits_the_local_stops_of_services_that_start_later(
    dependent: ServiceRecord, lrm_status: LrmStatus, is_awaited: bool
) -> None:
    rule = StartOrder(["proc:1", "proc:removed"], ["proc:0"])
    duties = node_duties(record_in("relocate"), dependent, lrm_status=lrm_status, start_orders=[rule])
    assert duties.find_earlier_stops(make_job(duties)) == ({"proc:1": inf} if is_awaited else {})


# ----------------------------------------------------------------------------------------------------- side effects


def test_each_job_has_what_its_service_holds_and_what_is_unrelated_to_it() -> None:
    appeared = make_lrm_status("proc:0", side_effects=["mount:/of-another", "mount:/unknown"])
    configured = {
        "proc:0": Resource("n1", holds=["container:own"], dismissed=["mount:/dismissed"]),
        "proc:1": Resource("n1", holds=["mount:/of-another"]),
    }
    duties = node_duties(STARTED, lrm_status=appeared, configured=configured)
    for job in (make_job(duties), *duties.shutdown_jobs):
        assert (job.holds, job.unrelated) == (("container:own",), ("mount:/dismissed", "mount:/of-another"))


def test_job_tolerates_declared_mounts_if_its_record_tolerates_any() -> None:
    configured = {"proc:0": Resource("n1", holds=["mount:/declared"])}
    duties = node_duties(record_in("relocate", tolerated_mounts=["mount:/known"]), configured=configured)
    assert make_job(duties).tolerated_mounts == ("mount:/declared", "mount:/known")
    assert make_job(node_duties(record_in("relocate"), configured=configured)).tolerated_mounts is None


def test_shared_late_mount_freezes_the_services_at_a_shutdown() -> None:
    duties = node_duties(STARTED, settings=Settings(shutdown_policy="migrate"))
    assert duties.shutdown_policy == "migrate"
    assert replace(duties, has_shared_late_mount=True).shutdown_policy == "freeze"


def test_job_has_the_holds_that_are_proposed_for_its_service() -> None:
    duties = node_duties(STARTED, configured={"proc:0": Resource("n1", proposed_holds=["mount:/srv"])})
    assert make_job(duties).proposed_holds == ("mount:/srv",)


def test_search_for_a_new_service_includes_what_it_holds() -> None:
    configured = {"proc:0": Resource("n2", holds=["container:own"])}
    (job,) = node_duties(record_in("new", "n2"), configured=configured).services_to_find
    assert job.holds == ("container:own",)


@pytest.mark.parametrize("state", ["started", "stopped"])
def test_side_effect_without_an_owner_requires_a_reset(state: str) -> None:
    duties = node_duties(record_in(state), lrm_status=make_lrm_status("proc:0", side_effects=["mount:/srv"]))
    (reason,) = duties.list_reset_reasons()
    assert "mount:/srv" in reason
    assert replace(duties, configured={"proc:0": Resource("n1", dismissed=["mount:/srv"])}).list_reset_reasons() == ()


# --------------------------------------------------------------------------------------------------------- adoption


@each_state
def test_only_a_new_service_is_adopted_on_its_own_node(state: str) -> None:
    assert duties_in(state).is_adopted("proc:0") == (state == "new")


def test_service_without_a_usable_record_here_counts_as_adopted() -> None:
    assert node_duties().is_adopted("proc:0")
    assert duties_in("stopped", "n2").is_adopted("proc:0")
    assert duties_in(UNREADABLE).is_adopted("proc:0")


@pytest.mark.parametrize(
    ("followed", "wanted", "is_adopted"), [(True, "started", True), (True, "stopped", False), (False, "stopped", True)]
)
def test_stopped_service_that_was_followed_is_not_adopted(followed: bool, wanted: Any, is_adopted: bool) -> None:
    duties = node_duties(record_in("new", followed=followed), configured={"proc:0": Resource("n1", state=wanted)})
    assert duties.is_adopted("proc:0") == is_adopted


@pytest.mark.parametrize(
    ("record", "requested", "must_abort"),
    [
        (record_in("relocate", target="n2", is_commanded=True), "started", True),
        (record_in("relocate", target="n2"), "started", False),
        (record_in("relocate", target="n2"), "disabled", True),
        (record_in("request_stop"), "stopped", True),
        (record_in("request_stop"), "started", False),
        (record_in("request_stop"), "ignored", False),
    ],
)
def test_only_operators_abort_a_start_and_those_of_its_dependents(
    record: ServiceRecord, requested: Any, must_abort: bool
) -> None:
    configured = {"proc:0": Resource("n1", state=requested), "proc:1": Resource("n1")}
    duties = node_duties(record, record_in("request_stop"), configured=configured)
    duties.status.dependent_stops["proc:1"] = "proc:0"
    assert duties.must_abort_start("proc:0") == duties.must_abort_start("proc:1") == must_abort


@pytest.mark.parametrize(
    ("record", "is_aborted"),
    [
        (record_in("migrate", target="n2"), True),
        (record_in("relocate", target="n2"), True),
        (record_in("request_stop"), False),
    ],
)
def test_drain_aborts_a_start_only_for_a_move(record: ServiceRecord, is_aborted: bool) -> None:
    duties = node_duties(record)
    assert not duties.must_abort_start("proc:0")
    duties.status.maintenance = ["n1"]
    assert duties.must_abort_start("proc:0") == is_aborted


def test_shutdown_of_the_cluster_aborts_a_start_once_its_stop_is_requested() -> None:
    duties = node_duties(record_in("request_stop"), STARTED)
    duties.status.shutdown = True
    assert [duties.must_abort_start(f"proc:{number}") for number in range(3)] == [True, False, False]


def test_removed_or_cyclic_requirement_aborts_no_start() -> None:
    duties = node_duties(record_in("request_stop"), configured={"proc:1": Resource("n1")})
    duties.status.dependent_stops = {"proc:0": "proc:1", "proc:1": "proc:0"}
    assert not duties.must_abort_start("proc:0")


def test_service_runs_elsewhere_if_another_node_has_started_it_or_it_is_removed() -> None:
    duties = node_duties(record_in("started", running=True), ELSEWHERE, record_in("started", "n2", running=True))
    assert [duties.runs_elsewhere(f"proc:{number}") for number in range(4)] == [False, False, True, True]
