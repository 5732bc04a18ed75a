"""Services of type ``proc`` that several processes start and stop, any of which may be killed or stopped itself."""

import os
import random
import signal
import time

import pytest

from hacore.core.evidence.observations import PendingStart
from hacore.linux import process_search
from hacore.services import proc
from hacore.services.execution import OperationThread
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceBrokenError
from tests.support.service_handle import fails
from tests.support.waiting import wait_until
from tests.system.services.proc_services import (
    DAEMON,
    SID,
    SLEEP,
    TOKEN,
    ProcService,
    find_pids,
    run_in_child,
    wait_for_exit,
)


def test_service_survives_its_starter_and_is_stopped_by_another(service: ProcService) -> None:
    assert wait_for_exit(run_in_child(lambda: service.leave_daemon(DAEMON))) == 0
    (daemon,) = service.find_pids()
    service.assert_broken()
    assert wait_for_exit(run_in_child(lambda: service.stop(5))) == 0
    assert process_search.find_process(daemon) is None
    assert not service.probe()


def test_only_one_of_many_starters_starts_the_service(service: ProcService) -> None:
    # The driver is called directly, because only one worker at a time writes the service's footprint.
    starters = [run_in_child(lambda: service.driver.start(SID, {"command": "echo up; sleep 300"})) for _ in range(6)]
    assert [wait_for_exit(starter) for starter in starters] == [0] * 6
    wait_until(service.log.read_text)
    time.sleep(0.1)
    assert service.log.read_text() == "up\n"


def test_state_is_clear_after_a_starter_was_killed(service: ProcService) -> None:
    """Kill a starter at a random moment: if the service is then reported as down, it is down and stays down."""
    seed = random.randrange(10**6)
    moments = random.Random(seed)
    print("seed", seed)

    def settled() -> bool:
        there = find_pids(TOKEN, "cmdline")  # the launcher has it among its arguments too
        try:
            is_running = service.probe()
        except ServiceBrokenError:  # the launcher has not noticed the end of its starter yet
            return False
        return is_running == bool(there) and not there & find_pids("read -r", "cmdline")

    before_s = time.monotonic()
    assert wait_for_exit(run_in_child(service.start)) == 0
    start_s = time.monotonic() - before_s
    for _ in range(20):
        service.stop(1)
        assert not find_pids(TOKEN, "cmdline")
        starter = run_in_child(service.start)
        time.sleep(moments.uniform(0, 1.2 * start_s))
        os.kill(starter, signal.SIGKILL)
        os.waitpid(starter, 0)
        wait_until(settled)
        if not service.probe():
            time.sleep(0.04)
            assert not find_pids(TOKEN, "cmdline")


def start_frozen(service: ProcService, command: str | list[str], owner: object, step: str) -> int:
    """Return the pid of a starter that has stopped itself before a step."""
    original = getattr(owner, step)

    def freeze(*arguments: object) -> None:
        os.kill(os.getpid(), signal.SIGSTOP)
        original(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(owner, step, freeze)
        starter = run_in_child(lambda: service.start(command))
    os.waitpid(starter, os.WUNTRACED)
    return starter


@pytest.mark.parametrize(("owner", "step"), [(ServiceProcesses, "adopt_main"), (proc, "drop_protection")])
def test_command_never_runs_if_its_starter_dies_first(service: ProcService, owner: object, step: str) -> None:
    starter = start_frozen(service, "echo up; sleep 300", owner, step)
    assert service.find_pids()
    os.kill(starter, signal.SIGKILL)
    os.waitpid(starter, 0)
    wait_until(lambda: not service.find_pids())
    assert (service.probe(), service.log.read_text()) == (False, "")


def test_stop_fails_while_a_starter_is_frozen(service: ProcService) -> None:
    """It may continue at any time, and must not be killed instead of the service."""
    starter = start_frozen(service, SLEEP, ServiceProcesses, "adopt_main")
    assert service.driver.observe(SID, {}) == [PendingStart()]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proc, "START_STOP_WAIT_S", 0.1)
        patch.setattr(proc, "KILL_WAIT_S", 0.0)
        with fails("another start or stop is still in progress"):
            service.stop(0)
    os.kill(starter, signal.SIGCONT)
    assert wait_for_exit(starter) == 0
    assert service.probe()


def test_command_never_runs_after_a_cancellation(service: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    starter = OperationThread(service.home, SID, lambda: service.start("echo up; sleep 300"))
    monkeypatch.setattr(proc, "drop_protection", lambda _: starter.cancelled.set())
    starter.start()
    starter.join()
    wait_until(lambda: not service.find_pids())
    assert service.log.read_text() == ""


def test_launcher_that_dies_is_a_failed_start(service: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proc, "drop_protection", lambda pid: os.kill(pid, signal.SIGKILL))
    with fails("exited right after its start"):
        service.start()


def test_launcher_that_hangs_does_not_count_as_started(service: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(proc, "EXEC_WAIT_S", 0.1)
    monkeypatch.setattr(proc, "drop_protection", lambda pid: os.kill(pid, signal.SIGSTOP))
    with fails("its command was not executed within"):
        service.start()
    assert not service.find_pids()
