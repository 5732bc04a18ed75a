"""Which members of a group a real node stops as second copies, and how its searches get along with workers."""

import threading

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.protocol.job_requests import FindCopies, Job, StopCopy
from hacore.node.runtime.service_searches import CopyFinder
from hacore_lab.testing import ServiceCalls
from tests.support.waiting import wait_until
from tests.system.runtime.agent_group import CONFIG, NAMES, SID, make_group, node
from tests.system.runtime.worker_node import WorkerNode

__all__ = ["node"]

JOB = Job("copy", SID, "stopped", CONFIG)


@pytest.fixture
def wake() -> threading.Event:
    return threading.Event()


@pytest.fixture
def finder(node: WorkerNode, wake: threading.Event) -> CopyFinder:
    return CopyFinder(node.workers, wake, shares_machine=False)


def search(finder: CopyFinder, job: Job = JOB, *own: Job) -> str:
    early = finder.find(FindCopies((job,), own))
    return early[0].code if early else await_outcome(finder)


def await_outcome(finder: CopyFinder) -> str:
    return wait_until(lambda: finder.find(FindCopies((), ())))[0].code


@pytest.mark.parametrize("code", [1, 2, 5, 6, 7])
def test_failing_monitor_shows_no_copy(node: WorkerNode, finder: CopyFinder, wake: threading.Event, code: int) -> None:
    node.write("monitor-ip", code)
    assert search(finder) == "absent"
    assert not wake.is_set()


def test_failing_monitor_does_not_show_the_end_of_a_copy(node: WorkerNode, finder: CopyFinder) -> None:
    node.write("up-db")
    assert search(finder) == "running"
    node.write("monitor-db", 2)
    assert search(finder) == "running"


def test_copy_of_a_removed_service_is_forgotten(node: WorkerNode, finder: CopyFinder) -> None:
    node.write("up-db")
    assert search(finder) == "running"
    node.write("monitor-db", 2)
    for sids, code in (([SID], "running"), ([], "absent")):
        node.workers.copy_threads[SID].join()
        node.workers.follow(NodeDuties.of_started("node2", sids))
        assert search(finder) == code


def test_copy_that_a_worker_has_stopped_is_forgotten(node: WorkerNode, finder: CopyFinder) -> None:
    node.write("up-db")
    assert search(finder) == "running"
    assert node.run("request_stop").code == "success"
    node.write("monitor-db", 2)
    assert search(finder) == "absent"


def test_members_stop_in_reverse_order_until_one_survives(node: WorkerNode, finder: CopyFinder) -> None:
    node.set_running(*NAMES)
    node.write("stop-disk", 0)
    finder.stop(StopCopy(JOB, ()))
    assert await_outcome(finder) == "stuck"
    assert node.calls() == "stop db, stop disk"


def test_former_member_of_a_running_group_is_no_copy(node: WorkerNode, finder: CopyFinder) -> None:
    node.run("started")
    other = Job("copy", "group:other", "stopped", make_group("db"))
    assert search(finder, other) == "running"
    assert search(finder, other, Job("copy", SID, "stopped", make_group("ip", "disk"))) == "absent"


@pytest.mark.parametrize("kills", [False, True], ids=["start", "kill"])
def test_hanging_search_delays_nothing(node: WorkerNode, finder: CopyFinder, *, kills: bool) -> None:
    node.write("hang-monitor-slow")
    finder.find(FindCopies((Job("copy", SID, "stopped", make_group("ip", "slow", monitor_timeout_s=1000)),), ()))
    wait_until((node.home / "level").exists)
    assert node.kill() if kills else node.run("started").code == "success"
    assert await_outcome(finder) == "unknown"


def test_command_that_was_left_running_is_stopped(node: WorkerNode, finder: CopyFinder) -> None:
    job = Job("copy", "proc:left", "stopped", {"command": "sleep 100"})
    ServiceCalls(node.home, "node1").start(job.sid, job.config)
    assert search(finder, job) == "running"
    finder.stop(StopCopy(job, ()))
    assert (await_outcome(finder), search(finder, job)) == ("success", "absent")
