"""Services of type ``proc`` that several processes start and stop, any of which may be killed or stopped itself."""

import os
import random
import signal
import time
from pathlib import Path

import pytest

from hacore.core.operations.driver import ServiceError
from hacore.linux import process_search
from hacore.services import proc
from hacore.services.proc import ProcessDriver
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
        reported = resource.probe(SID, CONFIG)
        there = find_pids(TOKEN, "cmdline")  # the launcher has it among its arguments too
        assert reported or not there, "reported as down, but it ran"
        return reported == bool(there) and not there & find_pids("launch.py", "cmdline")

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


def test_starter_killed_between_fork_and_exec(resource: ServiceCalls, tmp_path: Path) -> None:
    """The child has no marker yet, and hangs while it opens a FIFO in place of /dev/null."""
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "devnull", str(fifo))
        starter = run_in_child(lambda: resource.start(SID, CONFIG))
    wait_until(lambda: Path(f"/proc/{starter}/task/{starter}/children").read_text())
    os.kill(starter, signal.SIGKILL)
    os.waitpid(starter, 0)
    reported, there = resource.probe(SID, {}), service_pids(resource)
    stopper = run_in_child(
        lambda: resource.stop(SID, {}, 5)
    )  # waits for the start-stop lock, which the child holds until its exec
    time.sleep(0.05)
    os.close(os.open(fifo, os.O_WRONLY))
    assert (reported, there) == (True, set())
    assert wait_for_exit(stopper) == 0
    assert not find_pids(TOKEN, "cmdline")
    assert not resource.probe(SID, {})


def test_starter_frozen_before_the_spawn_counts_as_running(resource: ServiceCalls) -> None:
    """It may continue at any time, and must not be killed instead of the service."""

    def freeze(*_: object, **__: object) -> int:
        os.kill(os.getpid(), signal.SIGSTOP)
        os._exit(0)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "posix_spawnp", freeze)
        starter = run_in_child(lambda: resource.start(SID, CONFIG))
    os.waitpid(starter, os.WUNTRACED)
    assert resource.probe(SID, {})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(proc, "START_STOP_WAIT_S", 0.1)
        patch.setattr(proc, "KILL_WAIT_S", 0.0)
        with pytest.raises(ServiceError, match="another start or stop is still in progress"):
            resource.stop(SID, {}, 0)
    assert process_search.find_process(starter)
    os.kill(starter, signal.SIGCONT)
    assert wait_for_exit(starter) == 0
    assert not resource.probe(SID, {})
