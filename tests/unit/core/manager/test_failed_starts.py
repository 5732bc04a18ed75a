"""Which failed starts are the same fault. The simulator has only one reason for all of them."""

from __future__ import annotations

import pytest

from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import CrashLoop, ServiceRecord, status_of
from hacore.core.documents.resources import Resource
from hacore.core.manager import failed_starts
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import Problem
from tests.support.lrm_reports import make_lrm_status
from tests.unit.core.manager.cluster_state import NODES, REQUEST_ID, WEB, ClusterState

EXITED = Reason(Cause.FAILED, WEB, "its process 17 has ended")
UNHEALTHY = Reason(Cause.UNHEALTHY, WEB, "health check failed")
UNMOUNTED = Reason(Cause.FAILED, "mount:/srv", "its process 17 has ended")


class FailingState(ClusterState):
    """The master decides once after each report of an LRM."""

    def report(self, node: str, lrm: LrmStatus, *, is_running: bool = False) -> None:
        self.status.services[WEB] = ServiceRecord("started", node, REQUEST_ID, running=is_running)
        self.resources.setdefault(WEB, Resource(node)).node = node
        self.lrms = {name: LrmStatus("active") for name in NODES} | {node: lrm}
        self.status = status_of(self.apply())

    def fail(self, node: str, reason: Reason) -> None:
        self.report(node, make_lrm_status(WEB, mode="active", problem=Problem(reason, 0.0, tries=1)))

    def start(self, node: str) -> None:
        self.report(node, make_lrm_status(WEB, REQUEST_ID, mode="active", result="success"))

    def list_failed(self) -> list[str]:
        return sorted(self.status.failed_starts.get(WEB, ()))


@pytest.mark.parametrize("has_room", [True, False])
@pytest.mark.parametrize(
    ("reason", "failed"),
    [(Reason(Cause.FAILED, WEB, "its process 99 has ended"), []), (UNHEALTHY, ["n2"]), (UNMOUNTED, ["n2"])],
)
def test_code_and_subject_identify_a_fault(
    monkeypatch: pytest.MonkeyPatch, has_room: bool, reason: Reason, failed: list[str]
) -> None:
    if not has_room:
        monkeypatch.setattr(failed_starts, "MAX_START_REASONS", 0)
    cluster = FailingState()
    cluster.fail("n1", EXITED)
    cluster.fail("n2", reason)
    cluster.start("n1")
    assert cluster.list_failed() == failed


def test_fault_that_shows_only_after_the_repair_of_the_common_one_keeps_counting() -> None:
    cluster = FailingState()
    for node in NODES:
        cluster.fail(node, UNMOUNTED)
    cluster.fail("n2", EXITED)
    cluster.start("n3")
    assert cluster.status.failed_starts == {WEB: {"n2": EXITED}}


@pytest.mark.parametrize("working", ["n1", "n3"])
@pytest.mark.parametrize(("code", "is_excused"), [("file_system", True), ("node_file_system", False)])
def test_full_disk_of_one_node_excuses_no_other(code: str, is_excused: bool, working: str) -> None:
    cluster = FailingState()
    cluster.report("n1", make_lrm_status(WEB, REQUEST_ID, mode="active", result="down"), is_running=True)
    for node in ("n1", "n2"):
        cluster.fail(node, Reason(Cause(code), WEB, "the file system on /var is full: its process has ended"))
    cluster.start(working)
    assert cluster.list_failed() == ([] if is_excused else sorted({"n1", "n2"} - {working}))


def test_outage_lasts_until_the_crash_loop_has_ended() -> None:
    cluster = FailingState()
    cluster.fail("n1", EXITED)
    cluster.fail("n2", EXITED)
    cluster.status.crash_loops = {WEB: CrashLoop(3, is_looping=True)}
    cluster.start("n1")
    assert cluster.list_failed() == ["n2"]
    cluster.status.crash_loops = {}
    cluster.start("n1")
    assert cluster.list_failed() == []


@pytest.mark.parametrize(("was_healthy", "failed"), [(False, []), (True, ["n2"])])
def test_passed_health_check_ends_the_outage_unless_it_has_passed_before(was_healthy: bool, failed: list[str]) -> None:
    cluster = FailingState()
    cluster.resources[WEB] = Resource("n1", health={"tcp": "80"})
    cluster.status.crash_loops = {WEB: CrashLoop(3, is_looping=True)}
    cluster.fail("n1", UNHEALTHY)
    given_up = make_lrm_status(WEB, REQUEST_ID, mode="active", result="failed", problem=Problem(UNHEALTHY, 0.0))
    cluster.report("n2", given_up, is_running=was_healthy)
    cluster.start("n1")
    assert cluster.list_failed() == failed


@pytest.mark.parametrize(("working", "failed"), [("n2", []), ("n3", ["n1", "n2"])])
def test_rollback_excuses_the_nodes_only_if_it_works_on_one_that_has_failed(working: str, failed: list[str]) -> None:
    cluster = FailingState()
    cluster.resources[WEB] = Resource("n1", health={"tcp": "80"})
    cluster.report("n1", make_lrm_status(WEB, REQUEST_ID, mode="active", result="down"), is_running=True)
    cluster.status.crash_loops = {WEB: CrashLoop(3, is_looping=True)}
    cluster.fail("n1", UNHEALTHY)
    cluster.fail("n2", UNHEALTHY)
    assert cluster.list_failed() == ["n1", "n2"]
    cluster.start(working)
    assert cluster.list_failed() == failed


def test_start_that_was_under_way_at_the_correction_does_not_count() -> None:
    cluster = FailingState()
    cluster.fail("n1", EXITED)
    cluster.resources[WEB].standby_version += 1
    cluster.report("n2", LrmStatus("active"))
    cluster.fail("n2", EXITED)
    cluster.start("n3")
    assert cluster.list_failed() == []


def test_corrected_health_check_ends_only_its_own_failures() -> None:
    cluster = FailingState()
    cluster.fail("n2", EXITED)
    cluster.fail("n3", UNHEALTHY)
    cluster.start("n1")
    assert cluster.list_failed() == ["n2", "n3"]
    cluster.resources[WEB].check_version += 1
    cluster.start("n1")
    assert cluster.list_failed() == ["n2"]


def test_failure_that_the_previous_release_has_recorded_keeps_counting() -> None:
    cluster = FailingState()
    cluster.resources[WEB] = Resource("n1", version=4, check_version=2)
    cluster.status.failed_starts = {WEB: {"n2": UNHEALTHY}}
    cluster.start("n1")
    assert cluster.list_failed() == ["n2"]
