"""The overlap detector reports two simultaneous instances, but not two consecutive ones."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from hacore.linux.procfs import children
from hacore_lab.local import overlap_detector
from tests.support.needs import needs
from tests.support.waiting import wait_until

SID = "proc:demo"


class DemoServices:
    """Starts services with the overlap detector, and stops them at the end."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []

    def serve(self, node: str, command_prefix: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        """Start a service; ``command_prefix`` precedes its command."""
        command = [
            *command_prefix,
            sys.executable,
            "-I",
            "-S",
            overlap_detector.__file__,
            "serve",
            str(self.directory),
            SID,
            node,
        ]
        self.processes.append(subprocess.Popen(command))
        return self.processes[-1]

    def events(self) -> list[tuple[str, str]]:
        return [(event["event"], event["node"]) for event in overlap_detector.read_events(self.directory)]

    def wait_for_events(self, *events: tuple[str, str]) -> None:
        wait_until(lambda: self.events() == list(events))


@pytest.fixture
def services(tmp_path: Path) -> Iterator[DemoServices]:
    made = DemoServices(tmp_path)
    yield made
    for process in made.processes:
        process.kill()
        process.wait()


def stop_process(process: subprocess.Popen[bytes], number: signal.Signals = signal.SIGTERM) -> int:
    process.send_signal(number)
    return process.wait(5)


def test_consecutive_instances_are_no_overlap(services: DemoServices) -> None:
    before_s = time.clock_gettime(time.CLOCK_BOOTTIME)
    first = services.serve("a")
    services.wait_for_events(("up", "a"))
    assert overlap_detector.running_services(services.directory) == {SID: ("a", first.pid)}
    assert stop_process(first) == 0
    assert overlap_detector.running_services(services.directory) == {}
    second = services.serve("b")
    services.wait_for_events(("up", "a"), ("down", "a"), ("up", "b"))
    assert overlap_detector.running_services(services.directory) == {SID: ("b", second.pid)}
    events = overlap_detector.read_events(services.directory)
    assert overlap_detector.find_overlaps(events) == []
    assert [event["pid"] for event in events] == [first.pid, first.pid, second.pid]
    assert {event["sid"] for event in events} == {SID}
    times = [before_s, *(event["t"] for event in events), time.clock_gettime(time.CLOCK_BOOTTIME)]
    assert times == sorted(times)


@needs(namespaces=True)
def test_holder_in_a_pid_namespace_is_identified(services: DemoServices) -> None:
    outer = services.serve("a", command_prefix=["unshare", "--pid", "--fork", "--kill-child"])
    services.wait_for_events(("up", "a"))
    (inner,) = children(outer.pid)
    assert overlap_detector.running_services(services.directory) == {SID: ("a", inner)}
    assert overlap_detector.read_events(services.directory)[0]["pid"] == 1
    services.serve("b")
    services.wait_for_events(("up", "a"), ("overlap", "b"))


def test_simultaneous_instances_are_an_overlap(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events(("up", "a"))
    second = services.serve("b")
    services.wait_for_events(("up", "a"), ("overlap", "b"))
    (overlap,) = overlap_detector.find_overlaps(overlap_detector.read_events(services.directory))
    assert overlap["holder"] == {"sid": SID, "node": "a", "pid": first.pid}
    assert overlap["pid"] == second.pid
    assert overlap_detector.running_services(services.directory) == {SID: ("a", first.pid)}
    stop_process(first)
    services.wait_for_events(("up", "a"), ("overlap", "b"), ("down", "a"), ("up", "b"))
    assert overlap_detector.running_services(services.directory) == {SID: ("b", second.pid)}


def test_waiting_instance_can_be_stopped(services: DemoServices) -> None:
    services.serve("a")
    services.wait_for_events(("up", "a"))
    second = services.serve("b")
    services.wait_for_events(("up", "a"), ("overlap", "b"))
    assert stop_process(second) == 0
    assert services.events() == [("up", "a"), ("overlap", "b")]


def test_frozen_holder_counts_as_running(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events(("up", "a"))
    first.send_signal(signal.SIGSTOP)
    services.serve("b")
    services.wait_for_events(("up", "a"), ("overlap", "b"))
    assert overlap_detector.running_services(services.directory) == {SID: ("a", first.pid)}


def test_killed_holder_does_not_count_as_running(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events(("up", "a"))
    assert stop_process(first, signal.SIGKILL) == -signal.SIGKILL
    assert overlap_detector.running_services(services.directory) == {}
    services.serve("b")
    services.wait_for_events(("up", "a"), ("up", "b"))


def test_queries_do_not_disturb_services(services: DemoServices) -> None:
    for _ in range(5):
        process = services.serve("a")
        while process.pid not in [event["pid"] for event in overlap_detector.read_events(services.directory)]:
            overlap_detector.running_services(services.directory)
        stop_process(process)
    assert overlap_detector.find_overlaps(overlap_detector.read_events(services.directory)) == []


def test_incomplete_last_line_is_ignored(tmp_path: Path) -> None:
    assert overlap_detector.read_events(tmp_path) == []
    line = json.dumps({"t": 1.0, "event": "up", "sid": SID, "node": "a", "pid": 1})
    (tmp_path / overlap_detector.LOG_NAME).write_text(f"{line}\n{line[:20]}")
    assert [event["event"] for event in overlap_detector.read_events(tmp_path)] == ["up"]
    (tmp_path / overlap_detector.LOG_NAME).write_text(f"{line[:20]}\n{line}\n")
    with pytest.raises(ValueError, match="not an event"):
        overlap_detector.read_events(tmp_path)


def test_detector_runs_as_a_module(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hacore_lab.local.overlap_detector", "serve", str(tmp_path), "proc:ümlaut/x", "a"]
    environment = os.environ | {"PYTHONPATH": str(Path(overlap_detector.__file__).parents[1])}
    with subprocess.Popen(command, env=environment) as process:
        wait_until(lambda: overlap_detector.read_events(tmp_path))
        assert overlap_detector.running_services(tmp_path) == {"proc:ümlaut/x": ("a", process.pid)}
        assert stop_process(process) == 0


def test_usage_message() -> None:
    asked = subprocess.run([sys.executable, overlap_detector.__file__], capture_output=True, text=True, check=False)
    assert asked.returncode == 1
    assert asked.stderr == "usage: overlap_detector.py serve DIRECTORY SID NODE\n"
