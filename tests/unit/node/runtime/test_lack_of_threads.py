"""A thread that cannot be started gives the result of a failure, and blocks nothing afterwards."""

import threading
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from hacore.core.protocol.job_requests import (
    CollectCheckResults,
    FindCopies,
    FindServices,
    Job,
    KillServices,
    RunCheck,
    StopCopy,
)
from hacore.core.protocol.power_requests import CollectPowerOutcomes, PowerOff
from hacore.core.protocol.store_requests import Votes
from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask, Task, TaskRunner
from hacore.node.reports.monitoring import CheckRunner
from hacore.node.reports.vote_counter import VoteCounter
from hacore.node.runtime.fencing_workers import FencingWorkers
from hacore.node.runtime.service_killer import ServiceKiller
from hacore.node.runtime.service_searches import CopyFinder, ServiceFinder
from hacore.node.runtime.workers import Workers
from hacore.node.trace.recorder import Trace
from tests.support.permits import make_spawn

JOB = Job("1", "proc:web", "started", {"command": "sleep 1000"})
MAX_WAIT_S = 30.0


def no_threads() -> AbstractContextManager[object]:
    return patch.object(threading.Thread, "start", side_effect=RuntimeError("can't start new thread"))


@pytest.fixture
def workers(tmp_path: Path) -> Iterator[Workers]:
    workers = Workers("node1", tmp_path, Trace(tmp_path / "trace.jsonl", "node1", "lrm"))
    yield workers
    workers.trace.close()


def test_search_for_a_new_service_is_unknown_and_then_runs_again(workers: Workers) -> None:
    wake = threading.Event()
    finder = ServiceFinder(workers, wake)
    with no_threads():
        (outcome,) = finder.find(FindServices((JOB,)))
    assert outcome.code == "unknown"
    assert "start new thread" in str(outcome.problem)

    wake.clear()
    outcomes = finder.find(FindServices((JOB,)))
    assert wake.wait(MAX_WAIT_S)
    outcomes += finder.find(FindServices(()))
    assert [outcome.code for outcome in outcomes] == ["absent"]


def test_search_shows_no_copy_and_a_stop_is_stuck(workers: Workers) -> None:
    finder = CopyFinder(workers, threading.Event(), shares_machine=False)
    with no_threads():
        finder.stop(StopCopy(JOB, ()))
        outcomes = finder.find(FindCopies((JOB,), ()))
    assert [outcome.code for outcome in outcomes] == ["stuck", "unknown"]
    assert workers.cancel() == [], "a kill waits for these threads"


def test_many_node_checks_cost_a_round_one_new_thread() -> None:
    checks = CheckRunner("node1", Mock())
    with patch.object(threading.Thread, "start") as start:
        for number in range(10):
            checks.prepare(RunCheck(f"check{number}", check={"command": "true"}))
        checks.start_prepared()
        checks.start_prepared()
    assert start.call_count == 1


def test_node_check_is_unknown() -> None:
    checks = CheckRunner("node1", Mock())
    with no_threads():
        checks.prepare(RunCheck("gateway", check={"command": "true"}))
        checks.start_prepared()
    assert checks.collect_results(CollectCheckResults())["gateway"][0] == "unknown"


def test_node_does_not_count_as_off() -> None:
    fencing = FencingWorkers(threading.Event(), Path())
    with no_threads():
        fencing.power_off(PowerOff("node2", 1, now_s() + MAX_WAIT_S, []))
    (outcome,) = fencing.collect_outcomes(CollectPowerOutcomes())
    assert not outcome.off


def test_worker_and_kill_interrupt_the_round(workers: Workers) -> None:
    killer = ServiceKiller(workers)
    request = KillServices((), now_s() + MAX_WAIT_S)
    with no_threads():
        with pytest.raises(RuntimeError):
            workers.spawn(make_spawn(JOB))
        with pytest.raises(RuntimeError):
            killer.kill(request)
    assert killer.kill(request)


def test_regular_task_stays_due() -> None:
    has_run = threading.Event()
    task = BackgroundTask(has_run.set)
    with no_threads():
        task.start_if_due(1000.0)
    task.start_if_due(1000.0)
    assert has_run.wait(MAX_WAIT_S)


def test_task_is_pending_until_its_result_is_collected() -> None:
    runner = TaskRunner[str](threading.Event())
    with no_threads():
        runner.prepare(Task, "task", lambda: "done", lambda _: "failed").start()
    assert runner.is_pending("task")
    assert runner.collect() == ("failed",)
    assert not runner.is_pending("task")
    assert runner.collect() == ()


def test_master_that_cannot_count_the_votes_makes_way_for_another() -> None:
    with no_threads(), pytest.raises(RuntimeError, match="count the votes"):
        VoteCounter(Votes).get_recent()


def test_lrm_starts_one_thread_for_any_number_of_searches(workers: Workers) -> None:
    jobs = tuple(Job(str(number), f"proc:s{number}", "new", JOB.config) for number in range(20))
    copies, services = (
        CopyFinder(workers, threading.Event(), shares_machine=False),
        ServiceFinder(workers, threading.Event()),
    )
    starters, start = [], threading.Thread.start

    def record_start(thread: threading.Thread) -> None:
        starters.append(threading.current_thread())
        start(thread)

    with patch.object(threading.Thread, "start", record_start):
        outcomes = copies.find(FindCopies(jobs, ())) + services.find(FindServices(jobs))
        while len(outcomes) < 2 * len(jobs):
            time.sleep(0.01)
            outcomes += copies.find(FindCopies((), ())) + services.find(FindServices(()))
    assert {outcome.code for outcome in outcomes} == {"absent"}
    assert starters.count(threading.current_thread()) == 2
