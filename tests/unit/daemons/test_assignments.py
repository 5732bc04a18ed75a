"""The jobs and conditions that an LRM derives from the master's records."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.daemons.assignments import NodeDuties, needs_monitoring
from hacore.documents.schema import LrmStatus, Resource, ServiceRecord, Settings, Status
from hacore.protocol.requests import Job
from hacore.protocol.tables.lrm_table import INACTIVE_STATES
from hacore.protocol.tables.service_table import SERVICE

STATES = [state.name for state in SERVICE.states]
STATES_WITHOUT_JOB = {"recovery", "fence", "freeze", "request_start"}


def node_duties(
    *records: ServiceRecord,
    lrm_status: LrmStatus | None = None,
    node_state: str = "online",
    policy: str = "conditional",
) -> NodeDuties:
    """The duties of n1 for these services, called proc:0, proc:1 and so on."""
    services = {f"proc:{number}": record for number, record in enumerate(records)}
    resources = {sid: Resource(record.node, max_restart=2, config={"sid": sid}) for sid, record in services.items()}
    status = Status(nodes={"n1": node_state}, services=services)
    return NodeDuties("n1", status, resources, lrm_status or LrmStatus("active"), Settings(policy), frozenset({"n2"}))


def record_on(node: str, state: str, **more: Any) -> ServiceRecord:
    return ServiceRecord(state, node, "7", **more)


# ------------------------------------------------------------------------------------------------------- conditions


@pytest.mark.parametrize("state", STATES)
def test_services_that_may_run_here_are_active(state: str) -> None:
    active = state not in {"stopped", "freeze", "request_start", "recovery"}
    assert node_duties(record_on("n1", state)).has_active_services() is active
    assert node_duties(record_on("n2", state, target="n1")).has_active_services() is active
    assert node_duties(record_on("n2", state, target="n3")).has_active_services() is False


@pytest.mark.parametrize("state", STATES)
def test_node_is_idle_when_no_service_needs_guarding(state: str) -> None:
    own = LrmStatus("restart", 4)
    assert node_duties(record_on("n1", state, generation=4), lrm_status=own).is_idle() is (state in INACTIVE_STATES)
    assert node_duties(record_on("n2", state, generation=4), lrm_status=own).is_idle() is True


@pytest.mark.parametrize(("generation", "is_idle"), [(4, True), (3, False), (5, False), (0, False)])
def test_only_a_freeze_of_the_same_generation_counts(generation: int, is_idle: bool) -> None:
    records = record_on("n1", "stopped"), record_on("n1", "freeze", generation=generation)
    assert node_duties(*records, lrm_status=LrmStatus("restart", 4)).is_idle() is is_idle


@pytest.mark.parametrize("state", STATES)
def test_idle_and_unclaimed_services_need_no_guarding(state: str) -> None:
    own = LrmStatus("disarm", 4)
    record = record_on("n1", state, generation=4)
    assert node_duties(record, lrm_status=own).has_nothing_guarded() is (state in INACTIVE_STATES or state == "new")
    answered = LrmStatus("disarm", 4, results={record.request_id: "success"})
    assert node_duties(record, lrm_status=answered).has_nothing_guarded() is (state in INACTIVE_STATES)
    assert node_duties(record_on("n2", state), lrm_status=own).has_nothing_guarded() is True


@given(st.lists(st.tuples(st.sampled_from(["n1", "n2"]), st.sampled_from(STATES), st.integers(0, 2)), max_size=4))
def test_idle_node_has_no_active_services(records: list[tuple[str, str, int]]) -> None:
    """The LRM's table assumes it."""
    duties = node_duties(
        *(record_on(node, state, generation=number) for node, state, number in records),
        lrm_status=LrmStatus("disarm", 1),
    )
    assert not (duties.is_idle() and duties.has_active_services())
    assert duties.has_frozen_services() == any((node, state) == ("n1", "freeze") for node, state, _ in records)


@pytest.mark.parametrize("state", STATES)
def test_service_in_fence_or_marked_node_requests_fencing(state: str) -> None:
    assert node_duties(record_on("n1", state)).is_fence_requested() is (state == "fence")
    assert node_duties(record_on("n2", state, target="n1")).is_fence_requested() is False
    assert node_duties(record_on("n1", state), node_state="fence").is_fence_requested() is True


@pytest.mark.parametrize(
    ("policy", "asked", "freezes"),
    [
        ("conditional", "reboot", True),
        ("conditional", "shutdown", False),
        ("freeze", "reboot", True),
        ("freeze", "shutdown", True),
        ("failover", "reboot", False),
        ("failover", "shutdown", False),
        ("migrate", "reboot", False),
        ("migrate", "shutdown", False),
    ],
)
def test_shutdown_policy_decides_whether_to_freeze(policy: str, asked: str, freezes: bool) -> None:
    assert node_duties(policy=policy).policy_freezes({asked}) is freezes


# ---------------------------------------------------------------------------------------------------- its work


def test_local_records_are_sorted() -> None:
    duties = node_duties(record_on("n1", "started"), record_on("n2", "started", target="n1"), record_on("n1", "error"))
    assert [sid for sid, _ in duties.local_records] == ["proc:0", "proc:2"]
    assert {sid for sid, _ in duties.records} == {"proc:0", "proc:1", "proc:2"}


@pytest.mark.parametrize("state", STATES)
def test_record_determines_its_job(state: str) -> None:
    record = record_on("n1", state, target="n2", timeout_s=5.0)
    job = node_duties(record).make_job("proc:0", record, executed=False, tries=0)
    config = {"sid": "proc:0"}
    expected = Job("7", "proc:0", state, config, target="n2", timeout_s=5.0, here=True, retries_left=2)
    assert job == (None if state in STATES_WITHOUT_JOB else expected)


def test_live_move_waits_until_the_target_is_guarded() -> None:
    for state, target, early in (("migrate", "n3", True), ("relocate", "n3", False), ("migrate", "n2", False)):
        record = record_on("n1", state, target=target)
        assert node_duties(record).is_too_early(record) is early


def test_job_contains_placement_and_remaining_retries() -> None:
    duties = node_duties(record_on("n1", "started"))
    duties = NodeDuties(
        duties.node, duties.status, {"proc:0": Resource("n2", max_restart=2)}, duties.lrm_status, duties.settings
    )
    job = duties.make_job("proc:0", record_on("n1", "started"), executed=False, tries=3)
    assert job is not None
    assert (job.here, job.retries_left) == (False, -1)


@pytest.mark.parametrize("state", sorted(set(STATES) - STATES_WITHOUT_JOB))
def test_executed_start_becomes_a_check(state: str) -> None:
    record = record_on("n1", state, target="n2")
    job = node_duties(record).make_job("proc:0", record, executed=True, tries=0)
    assert job is not None
    assert job.state == ("watch" if state == "started" else state)


def test_unconfigured_service_has_no_job() -> None:
    assert node_duties().make_job("proc:9", record_on("n1", "started"), executed=False, tries=0) is None
    duties = node_duties(record_on("n1", "started"))
    assert [*NodeDuties("n1", duties.status, {}, duties.lrm_status, duties.settings).shutdown_jobs] == []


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
    duties = node_duties(record_on("n1", "started"), record_on("n2", "started"), record_on("n1", "freeze"))
    assert [(job.request_id, job.sid, job.state) for job in duties.shutdown_jobs] == [
        ("shutdown proc:0", "proc:0", "request_stop"),
        ("shutdown proc:2", "proc:2", "request_stop"),
    ]
