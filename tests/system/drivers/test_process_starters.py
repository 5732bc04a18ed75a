"""Services of type ``proc`` that several processes start and stop, any of which may be killed or stopped itself."""

import os
import random
import signal
import time
from typing import Any

import pytest

from hacore.core.evidence.observations import PendingStart
from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search
from hacore.services import proc
from hacore.services.execution import OperationThread
from hacore.services.proc import ProcessDriver
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceCalls
from tests.support.waiting import wait_until
from tests.system.drivers.proc_services import (
    CONFIG,
    DAEMON,
    SID,
    TOKEN,
    assert_broken,
    find_pids,
    leave_daemon,
    read_log,
    run_in_child,
    service_pids,
    wait_for_exit,
)


def test_service_survives_its_starter_and_is_stopped_by_another(resource: ServiceCalls) -> None:
    assert wait_for_exit(run_in_child(lambda: leave_daemon(resource, DAEMON))) == 0
    wait_until(lambda: "ready" in read_log(resource))
    (daemon,) = service_pids(resource)
    assert_broken(resource)
    assert wait_for_exit(run_in_child(lambda: resource.stop(SID, {}, 5))) == 0
    assert process_search.find_process(daemon) is None
    assert not resource.probe(SID, {})


def test_only_one_of_many_starters_starts_the_service(resource: ServiceCalls) -> None:
    config = {"command": "echo up; sleep 300"}
    driver = ProcessDriver(resource.home, resource.node)  # only one worker at a time writes the service's footprint
    starters = [run_in_child(lambda: driver.start(SID, config)) for _ in range(6)]
    assert [wait_for_exit(starter) for starter in starters] == [0] * 6
    wait_until(lambda: read_log(resource))
    time.sleep(0.1)
    assert read_log(resource) == "up\n"


def test_state_is_clear_after_a_starter_was_killed(resource: ServiceCalls) -> None:
    """Kill a starter at a random moment: if the service is then reported as down, it is down and stays down."""
    seed = random.randrange(10**6)
    moments = random.Random(seed)
    print("seed", seed)

    def settled() -> bool:
        there = find_pids(TOKEN, "cmdline")  # the launcher has it among its arguments too
        return resource.probe(SID, CONFIG) == bool(there) and not there & find_pids("read -r", "cmdline")

    before_s = time.monotonic()
    assert wait_for_exit(run_in_child(lambda: resource.start(SID, CONFIG))) == 0
    start_s = time.monotonic() - before_s
    for _ in range(20):
        resource.stop(SID, CONFIG, 1)
        assert not find_pids(TOKEN, "cmdline")
        assert not resource.probe(SID, CONFIG)
        starter = run_in_child(lambda: resource.start(SID, CONFIG))
        time.sleep(moments.uniform(0, 1.2 * start_s))
        os.kill(starter, signal.SIGKILL)
        os.waitpid(starter, 0)
        wait_until(settled)
        if not resource.probe(SID, CONFIG):
            time.sleep(0.04)
            assert not find_pids(TOKEN, "cmdline")


def start_frozen(resource: ServiceCalls, config: dict[str, Any], owner: object, step: str) -> int:
    """Return the pid of a starter that has stopped itself before a step."""
    original = getattr(owner, step)

    def freeze(*arguments: object) -> None:
        os.kill(os.getpid(), signal.SIGSTOP)
        original(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, step, freeze)
        starter = run_in_child(lambda: resource.start(SID, config))
    os.waitpid(starter, os.WUNTRACED)
    return starter


@pytest.mark.parametrize(("owner", "step"), [(ServiceProcesses, "adopt_main"), (proc, "drop_protection")])
def test_command_never_runs_if_its_starter_dies_first(resource: ServiceCalls, owner: object, step: str) -> None:
    starter = start_frozen(resource, {"command": "echo up; sleep 300"}, owner, step)
    assert service_pids(resource)
    os.kill(starter, signal.SIGKILL)
    os.waitpid(starter, 0)
    wait_until(lambda: not service_pids(resource))
    assert (resource.probe(SID, {}), read_log(resource)) == (False, "")


def test_stop_fails_while_a_starter_is_frozen(resource: ServiceCalls) -> None:
    """It may continue at any time, and must not be killed instead of the service."""
    starter = start_frozen(resource, CONFIG, ServiceProcesses, "adopt_main")
    assert ProcessDriver(resource.home, resource.node).observe(SID, {}) == [PendingStart()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proc, "START_STOP_WAIT_S", 0.1)
        patch.setattr(proc, "KILL_WAIT_S", 0.0)
        with pytest.raises(ServiceError, match="another start or stop is still in progress"):
            resource.stop(SID, {}, 0)
    os.kill(starter, signal.SIGCONT)
    assert wait_for_exit(starter) == 0
    assert resource.probe(SID, {})


def test_command_never_runs_after_a_cancellation(resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch) -> None:
    starter = OperationThread(resource.home, SID, lambda: resource.start(SID, {"command": "echo up; sleep 300"}))
    monkeypatch.setattr(proc, "drop_protection", lambda _: starter.cancelled.set())
    starter.start()
    starter.join()
    wait_until(lambda: not service_pids(resource))
    assert read_log(resource) == ""


def test_launcher_that_dies_is_a_failed_start(resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proc, "drop_protection", lambda pid: os.kill(pid, signal.SIGKILL))
    with pytest.raises(ServiceError, match="exited right after its start"):
        resource.start(SID, CONFIG)


def test_launcher_that_hangs_does_not_count_as_started(resource: ServiceCalls, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proc, "EXEC_WAIT_S", 0.1)
    monkeypatch.setattr(proc, "drop_protection", lambda pid: os.kill(pid, signal.SIGSTOP))
    with pytest.raises(ServiceError, match="its command was not executed within"):
        resource.start(SID, CONFIG)
    assert not service_pids(resource)
