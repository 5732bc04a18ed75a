"""The overlap detector reports two simultaneous instances, but not two consecutive ones."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from hacore.linux.clock import now_s
from hacore.linux.procfs import children
from hacore_lab.local import overlap_detector
from hacore_lab.local.overlap_detector import LOG_NAME, find_overlaps, read_events, running_services
from tests.support.needs import needs
from tests.support.processes import try_command
from tests.support.waiting import wait_until

SID = "proc:demo"


class DemoServices:
    """Starts services with the overlap detector, and stops them at the end."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: list[subprocess.Popen[bytes]] = []

    def serve(self, node: str, command_prefix: Sequence[str] = ()) -> subprocess.Popen[bytes]:
        """Start a service; ``command_prefix`` precedes its command."""
        detector = [sys.executable, "-I", "-S", overlap_detector.__file__, "serve", str(self.directory)]
        self.processes.append(subprocess.Popen([*command_prefix, *detector, SID, node]))
        return self.processes[-1]

    def events(self) -> list[str]:
        return [f"{event['event']} {event['node']}" for event in read_events(self.directory)]

    def list_running(self) -> dict[str, tuple[str, int]]:
        return running_services(self.directory)

    def wait_for_events(self, *events: str) -> None:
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
    before_s = now_s()
    first = services.serve("a")
    services.wait_for_events("up a")
    assert services.list_running() == {SID: ("a", first.pid)}
    assert stop_process(first) == 0
    assert services.list_running() == {}
    second = services.serve("b")
    services.wait_for_events("up a", "down a", "up b")
    assert services.list_running() == {SID: ("b", second.pid)}
    events = read_events(services.directory)
    assert find_overlaps(events) == []
    assert [event["pid"] for event in events] == [first.pid, first.pid, second.pid]
    assert {event["sid"] for event in events} == {SID}
    times = [before_s, *(event["t"] for event in events), now_s()]
    assert times == sorted(times)


@needs(namespaces=True)
def test_holder_in_a_pid_namespace_is_identified(services: DemoServices) -> None:
    outer = services.serve("a", command_prefix=["unshare", "--pid", "--fork", "--kill-child"])
    services.wait_for_events("up a")
    (inner,) = children(outer.pid)
    assert services.list_running() == {SID: ("a", inner)}
    assert read_events(services.directory)[0]["pid"] == 1
    services.serve("b")
    services.wait_for_events("up a", "overlap b")


def test_simultaneous_instances_are_an_overlap(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events("up a")
    second = services.serve("b")
    services.wait_for_events("up a", "overlap b")
    (overlap,) = find_overlaps(read_events(services.directory))
    assert overlap["holder"] == {"sid": SID, "node": "a", "pid": first.pid}
    assert overlap["pid"] == second.pid
    assert services.list_running() == {SID: ("a", first.pid)}
    stop_process(first)
    services.wait_for_events("up a", "overlap b", "down a", "up b")
    assert services.list_running() == {SID: ("b", second.pid)}


def test_frozen_holder_counts_as_running_and_the_waiting_instance_can_be_stopped(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events("up a")
    first.send_signal(signal.SIGSTOP)
    second = services.serve("b")
    services.wait_for_events("up a", "overlap b")
    assert services.list_running() == {SID: ("a", first.pid)}
    assert stop_process(second) == 0
    assert services.events() == ["up a", "overlap b"]


def test_killed_holder_does_not_count_as_running(services: DemoServices) -> None:
    first = services.serve("a")
    services.wait_for_events("up a")
    assert stop_process(first, signal.SIGKILL) == -signal.SIGKILL
    assert services.list_running() == {}
    services.serve("b")
    services.wait_for_events("up a", "up b")


def test_queries_do_not_disturb_services(services: DemoServices) -> None:
    for _ in range(5):
        process = services.serve("a")
        while process.pid not in [event["pid"] for event in read_events(services.directory)]:
            services.list_running()
        stop_process(process)
    assert find_overlaps(read_events(services.directory)) == []


def test_incomplete_last_line_is_ignored(tmp_path: Path) -> None:
    assert read_events(tmp_path) == []
    line = json.dumps({"t": 1.0, "event": "up", "sid": SID, "node": "a", "pid": 1})
    (tmp_path / LOG_NAME).write_text(f"{line}\n{line[:20]}")
    assert [event["event"] for event in read_events(tmp_path)] == ["up"]
    (tmp_path / LOG_NAME).write_text(f"{line[:20]}\n{line}\n")
    with pytest.raises(ValueError, match="not an event"):
        read_events(tmp_path)


def test_detector_runs_as_a_module(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hacore_lab.local.overlap_detector", "serve", str(tmp_path), "proc:ümlaut/x", "a"]
    with subprocess.Popen(command) as process:
        wait_until(lambda: read_events(tmp_path))
        assert running_services(tmp_path) == {"proc:ümlaut/x": ("a", process.pid)}
        assert stop_process(process) == 0


def test_usage_message() -> None:
    asked = try_command(sys.executable, overlap_detector.__file__)
    assert asked.returncode == 1
    assert asked.stderr == "usage: overlap_detector.py serve DIRECTORY SID NODE\n"
