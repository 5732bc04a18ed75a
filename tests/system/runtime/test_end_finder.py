"""The search for the end of a service without a worker, with real processes."""

import threading

import pytest

from hacore.core.protocol.job_requests import CheckEnds, Job, Permit, Receipt, Spawn
from hacore.node.runtime.service_searches import EndFinder
from hacore_lab.testing import ServiceCalls
from tests.support.waiting import wait_until
from tests.system.runtime.worker_node import SLEEP

JOB = Job("copy", "proc:it", "stopped", SLEEP, shared_storage=False)
ASKING = Permit(JOB.sid, 7, wants_receipt=True)


@pytest.fixture
def wake():
    return threading.Event()


@pytest.fixture
def finder(node, wake):
    return EndFinder(node.workers, wake)


@pytest.fixture
def calls(node):
    """The operations of an operator on the service, which a worker has started."""
    calls = ServiceCalls(node.home, "node1")
    assert node.run("started").code == "success"
    yield calls
    calls.stop(JOB.sid, SLEEP, None)


def search(finder, job=JOB, *, was_left_alone=True):
    permit = Permit(job.sid, 7, wants_receipt=True, was_left_alone=was_left_alone)
    early = finder.check(CheckEnds(((job, permit),)))
    (receipt,) = early or wait_until(lambda: finder.check(CheckEnds(())))
    return receipt


def test_service_that_has_never_run_has_ended_and_is_reported_once(finder, wake):
    assert search(finder) == Receipt(JOB.sid, 7, has_ended=True, move="unused")
    wait_until(wake.is_set)
    assert finder.check(CheckEnds(())) == ()


def test_running_process_is_left_alone_and_has_ended_once_an_operator_stops_it(finder, wake, calls):
    assert not search(finder).has_ended
    assert (wake.is_set(), calls.probe(JOB.sid, SLEEP)) == (False, True)
    calls.stop(JOB.sid, SLEEP, None)
    assert not search(finder, was_left_alone=False).has_ended
    assert search(finder).has_ended


def test_process_is_found_by_a_new_lrm_although_its_configuration_has_changed(node, wake, calls):
    node.restart_lrm()
    assert not search(EndFinder(node.workers, wake), Job("copy", JOB.sid, "stopped", {"command": "true"})).has_ended
    assert calls.probe(JOB.sid, SLEEP)


def test_search_ends_the_permit_to_start(node, finder):
    start = Permit(JOB.sid, 6, may_start=True)
    node.workers.permits.accept(start)
    assert search(finder).has_ended
    assert not node.workers.permits.is_valid(start)


def test_service_of_an_unknown_type_has_not_ended(finder):
    assert not search(finder, Job("copy", "unheard:of", "stopped", {})).has_ended


def test_bug_in_the_search_is_no_end(node, finder, monkeypatch):
    monkeypatch.setattr(node.workers, "list_parts", lambda *_: 1 / 0)
    assert not search(finder).has_ended


def test_worker_without_a_permit_starts_no_process(node, finder):
    node.workers.spawn(Spawn(Job("1", JOB.sid, "started", SLEEP), Permit(JOB.sid, 6)))
    assert "no permit" in str(node.await_outcome().problem)
    assert search(finder).has_ended


def test_worker_that_stops_a_process_returns_a_receipt(node, calls):
    node.workers.spawn(Spawn(Job("2", JOB.sid, "request_stop", SLEEP), ASKING))
    assert node.await_outcome().receipt == Receipt(JOB.sid, 7, has_ended=True, move="unused")
    assert not calls.probe(JOB.sid, SLEEP)


def test_cancellation_for_a_kill_ends_all_permits(node):
    start = Permit(JOB.sid, 6, may_start=True)
    node.workers.permits.accept(start)
    node.workers.cancel()
    assert not node.workers.permits.is_valid(start)
