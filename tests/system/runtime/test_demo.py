"""The demo: its results, that it can fail, and that it leaves no process behind."""

import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.node.history.observer import SILENCE
from hacore_lab.local import demo, overlap_detector
from hacore_lab.local.demo import NODES, SERVICES, Demo, FaultResult
from hacore_lab.local.event_feed import narrate
from tests.support.cluster_operator import quote
from tests.support.clusters.nodes import MAX_WAIT_S, Event
from tests.support.clusters.process_cluster import kill_processes
from tests.support.protocol_command import run_protocol
from tests.support.repository import ROOT
from tests.support.simulated_incidents import ask

ACTORS = {
    "hardware",
    "overlap_detector",
    *(f"{node}/{daemon}" for node in NODES for daemon in ("watchdog", "crm", "lrm")),
}


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[Path]:
    """A directory for a demo; no process of it is left afterwards."""
    directory = tmp_path / "demo"
    yield directory
    assert kill_processes(directory) == []


def start_demo(directory: Path) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "hacore", "local", "demo", "--json", "--keep", str(directory)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, cwd=ROOT)


def wait_for_exit(run: subprocess.Popen[str]) -> tuple[list[Event], str]:
    """Return the demo's lines of JSON, and its stderr."""
    output, errors = run.communicate(timeout=3 * MAX_WAIT_S)
    return [json.loads(line) for line in output.splitlines()], errors


def is_valid_event(event: Event) -> bool:
    if event.keys() == {"title"}:
        return isinstance(event["title"], str)
    fields = event.keys() == {"t", "actor", "event", "about"}
    return fields and event["t"] >= 0 and event["actor"] in ACTORS and isinstance(event["about"], dict)


def check_demo(directory: Path) -> list[Event]:
    run = start_demo(directory)
    (*events, verdict), complaints = wait_for_exit(run)
    assert (run.returncode, complaints) == (0, ""), verdict
    assert [event for event in events if not is_valid_event(event)] == []
    assert len([event for event in events if "title" in event]) == 4
    assert verdict.keys() == {"ok", "faults", "overlaps", "trace", "bound_s", "bound_with_master_s"}
    assert verdict["ok"] is True
    assert verdict["overlaps"] == []
    assert verdict["trace"]["problems"] == []
    assert verdict["trace"]["rows"] > 500
    assert [fault["name"] for fault in verdict["faults"]] == ["kill", "hang", "update"]
    for fault in verdict["faults"]:
        assert fault.keys() == {"name", "expectation", "ok", "seconds"}
        assert fault["ok"] is True
        assert fault["seconds"] > 0
    assert verdict["bound_with_master_s"] > verdict["bound_s"] > 0
    names = {event["event"] for event in events if "event" in event}
    assert {"lock_acquired", "fence_started", "fence_done", "service_recovered", "watchdog_reset", "up"} <= names
    return events


def node_of(events: list[Event], number: int) -> str:
    """Return the node of a fault, taken from its title."""
    title: str = next(event["title"] for event in events if event.get("title", "").startswith(f"{number}. "))
    return title.rpartition(" of ")[2].partition(",")[0]


def check_explanations(directory: Path, events: list[Event]) -> None:
    """Check that the history explains the fencings."""
    for number in (1, 2):
        node = node_of(events, number)
        assert re.search(quote("It was fenced") + f" at [^,]*, after it {SILENCE} at ", ask(directory, node).text)


def check_story(events: list[Event]) -> None:
    """Check that the sentences fit on a screen, and have the steps of a failover and of an update in their order."""
    sentences = [sentence for event in events if "event" in event and (sentence := narrate(event))]
    assert len(sentences) < 40
    story = iter(sentences)
    steps = ("runs on", "watchdog resets", "has expired", "runs on", "left alone", "closes its watchdog", "guards")
    assert [step for step in steps if not any(step in sentence for sentence in story)] == [], sentences


def check_with_tlc(directory: Path) -> None:
    """Check the traces against the specification with TLC."""
    answer = run_protocol("trace", "--tla", directory)
    assert answer.exit_code == 0, answer.output
    assert answer.output.count("steps follow the specification") == len(SERVICES)


@pytest.mark.timed
def test_demo_succeeds(directory: Path) -> None:
    events = check_demo(directory)
    check_story(events)
    check_explanations(directory, events)
    check_with_tlc(directory)


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.timed
@pytest.mark.search
def test_demo_succeeds_repeatedly(tmp_path: Path) -> None:
    for number in range(20):
        check_demo(tmp_path / str(number))
        assert kill_processes(tmp_path / str(number)) == []


class DemoWithIntruder(Demo):
    """Instead of the first two faults, starts a second instance of a service outside of the cluster."""

    def _kill(self) -> FaultResult:
        sid = next(iter(SERVICES))
        command = [
            sys.executable,
            "-I",
            "-S",
            overlap_detector.__file__,
            "serve",
            str(self.detector_dir),
            sid,
            "elsewhere",
        ]
        intruder = subprocess.Popen(command)
        self._wait_or_fail(
            "the overlap to be detected",
            lambda: overlap_detector.find_overlaps(overlap_detector.read_events(self.detector_dir)) != [],
        )
        intruder.terminate()
        assert intruder.wait(MAX_WAIT_S) == 0
        return FaultResult("kill", "no daemon is killed", ok=True, seconds=0.0)

    def _hang(self) -> FaultResult:
        return FaultResult("freeze", "no daemon is stopped", ok=True, seconds=0.0)


@pytest.mark.timed
def test_overlap_is_detected(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demo, "Demo", DemoWithIntruder)
    answer = CliRunner().invoke(main, ["local", "demo", "--json", "--keep", str(directory)])
    assert answer.exit_code == 1, answer.output
    *events, verdict = (json.loads(line) for line in answer.stdout.splitlines())
    assert verdict["ok"] is False
    (overlap,) = verdict["overlaps"]
    assert (overlap["sid"], overlap["node"]) == ("proc:web", "elsewhere")
    assert overlap["holder"]["node"] == SERVICES["proc:web"]
    assert [fault["ok"] for fault in verdict["faults"]] == [True, True, True], (
        "the cluster has still handled the faults"
    )
    assert "overlap" in {event.get("event") for event in events}


def wait_for_services(run: subprocess.Popen[str]) -> None:
    assert run.stdout is not None
    while json.loads(run.stdout.readline()).get("event") != "up":
        pass


def test_interrupted_demo_leaves_no_process_behind(directory: Path) -> None:
    run = start_demo(directory)
    wait_for_services(run)
    run.send_signal(signal.SIGTERM)
    wait_for_exit(run)
    assert run.returncode != 0
    assert overlap_detector.running_services(directory / "overlap_detector") == {}


def test_demo_with_closed_output_leaves_no_process_behind(directory: Path) -> None:
    """As in ``hacore local demo | head``."""
    run = start_demo(directory)
    wait_for_services(run)
    assert run.stdout is not None
    run.stdout.close()
    assert run.wait(MAX_WAIT_S) != 0
    assert overlap_detector.running_services(directory / "overlap_detector") == {}
