"""The main process keeps a reporter running without depending on it, and the LRM notices its silence."""

import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.node.reports import state_disk
from hacore.node.runtime import reporter_process
from hacore.node.runtime.reporter_process import (
    MAX_SILENCE_S,
    RESTART_PAUSE_S,
    Pulse,
    ReporterProcess,
    ReporterWatch,
)
from hacore.node.runtime.supervisor import NodeSupervisor
from tests.support.waiting import wait_for, wait_for_threads


class Clock:
    now_s = 0.0


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(reporter_process, "now_s", lambda: clock.now_s)
    return clock


def test_reporter_that_cannot_start_is_tried_again_after_a_pause(clock: Clock) -> None:
    attempts = []

    def start() -> int:
        attempts.append(clock.now_s)
        raise BlockingIOError

    reporter = ReporterProcess(start)
    for clock.now_s in (0.0, 2.0, 3.0, 2.0 + RESTART_PAUSE_S):
        reporter.start_if_due()
    assert attempts == [2.0, 2.0 + RESTART_PAUSE_S]


def test_stopped_reporter_is_killed_without_a_wait(clock: Clock) -> None:
    with subprocess.Popen(["sleep", "1000"]) as process:
        reporter = ReporterProcess(lambda: process.pid)
        clock.now_s += RESTART_PAUSE_S
        reporter.start_if_due()
        process.send_signal(signal.SIGSTOP)
        reporter.kill()
        assert (reporter.pid, process.wait()) == (None, -signal.SIGKILL)


def test_death_of_the_reporter_concerns_no_daemon(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    node = NodeSupervisor(tmp_path, "node1", tmp_path)
    node.pids = {"watchdog": 1001, "crm": 1002, "lrm": 1003}
    node.may_leave_services = False
    node.reporter.pid = 1004
    with patch("hacore.node.runtime.supervisor.reap", return_value=[(1004, -signal.SIGKILL)]):
        node._reap()
    wait_for_threads("death report")
    assert (node.reporter.pid, len(node.pids), node.may_leave_services) == (None, 3, False)
    assert "daemon reporter was killed by signal 9" in capfd.readouterr().err


def test_silence_is_a_failure_until_the_next_pulse(clock: Clock) -> None:
    pulse = Pulse.create()
    watch = ReporterWatch(pulse)
    clock.now_s += MAX_SILENCE_S + 1
    watch.observe(has_store=True)
    assert watch.failure
    pulse.send()
    watch.observe(has_store=True)
    assert watch.failure == ""
    clock.now_s += MAX_SILENCE_S + 1
    watch.observe(has_store=True)
    assert watch.failure


def test_silence_is_counted_across_crashes_of_the_lrm(clock: Clock) -> None:
    pulse = Pulse.create()
    pulse.send()
    failures = []
    for _ in range(3):
        clock.now_s += 0.4 * MAX_SILENCE_S
        watch = ReporterWatch(pulse)
        watch.observe(has_store=False)
        watch.observe(has_store=True)
        failures.append(watch.failure)
    assert failures == ["", "", "TimeoutError"]


def test_pulse_of_another_process_arrives() -> None:
    pulse = Pulse.create()
    program = f"from {reporter_process.__name__} import Pulse; Pulse.inherit().send()"
    environment = os.environ | {reporter_process.PULSE_VARIABLE: str(pulse.descriptor)}
    subprocess.run([sys.executable, "-c", program], pass_fds=[pulse.descriptor], env=environment, check=True)
    _, was_sent = pulse.read()
    assert was_sent


def test_reporter_has_no_result_before_its_first_pulse(clock: Clock) -> None:
    watch = ReporterWatch(Pulse.create())
    clock.now_s += 1
    watch.observe(has_store=True)
    assert watch.failure is None


@pytest.mark.parametrize(("silence_s", "failure"), [(0, ""), (MAX_SILENCE_S + 1, "TimeoutError")])
def test_outage_of_the_store_neither_is_nor_ends_a_silence(clock: Clock, silence_s: float, failure: str) -> None:
    pulse = Pulse.create()
    pulse.send()
    clock.now_s += silence_s
    watch = ReporterWatch(pulse)
    clock.now_s += MAX_SILENCE_S + 1
    watch.observe(has_store=False)
    watch.observe(has_store=True)
    assert watch.failure == failure


def test_lrm_detects_a_hanging_disk_by_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    may_end = threading.Event()
    monkeypatch.setattr(state_disk, "write_probe", lambda _: may_end.wait())
    monkeypatch.setattr(state_disk, "MAX_WRITE_S", 0.0)
    watch = state_disk.StateDiskWatch(tmp_path)
    watch.probe_if_due()
    wait_for("the hang", lambda: watch.is_hanging)
    may_end.set()
    wait_for("its end", lambda: not watch.is_hanging)
