"""Notifications: each event is one JSON line, and daemons never wait for the command."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.protocol.requests import EmitEvent
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.reports import log
from hacore.node.reports.log import Notifier
from tests.support.clusters.process_cluster import MAX_WAIT_S, ProcessCluster
from tests.support.waiting import ends_within, wait_until


def wait_for_lines(path: Path, count: int) -> list[str]:
    wait_until(lambda: path.exists() and len(path.read_text().splitlines()) >= count, MAX_WAIT_S)
    return path.read_text().splitlines()


def test_every_event_is_a_line_in_order(tmp_path: Path) -> None:
    notifier = Notifier(f"cat >> {tmp_path}/events", "node1", "crm")
    for number in range(3):
        notifier.notify(EmitEvent("service_state", {"sid": "proc:web", "to": number}))
    events = [json.loads(line) for line in wait_for_lines(tmp_path / "events", 3)]
    notifier.finish()
    assert [event["about"]["to"] for event in events] == [0, 1, 2]
    assert (events[0]["node"], events[0]["daemon"], events[0]["event"]) == ("node1", "crm", "service_state")


@pytest.mark.timed
def test_hanging_command_does_not_block_the_daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log, "COMMAND_TIMEOUT_S", 0.5)
    notifier = Notifier(
        f"read line; echo x >> {tmp_path}/events; sleep 99; echo never >> {tmp_path}/events", "node1", "crm"
    )
    for count in (1, 2):
        with ends_within(0.4):
            notifier.notify(EmitEvent("daemon_state", {}))
        assert wait_for_lines(tmp_path / "events", count) == ["x"] * count, (
            "the second starts after the first is killed"
        )
    notifier.finish()


def test_events_are_batched_while_the_command_runs(tmp_path: Path) -> None:
    notifier = Notifier(f"wc -l >> {tmp_path}/events; until test -e {tmp_path}/go; do sleep 0.1; done", "node1", "crm")
    notifier.notify(EmitEvent("daemon_state", {}))
    wait_for_lines(tmp_path / "events", 1)
    for _ in range(5):
        notifier.notify(EmitEvent("daemon_state", {}))
    (tmp_path / "go").touch()
    assert wait_for_lines(tmp_path / "events", 2) == ["1", "5"]
    notifier.finish()


def test_missing_or_unread_command_is_harmless(tmp_path: Path) -> None:
    for command in ("/nonexistent/notify", "exit 1", f"echo x >> {tmp_path}/events"):
        notifier = Notifier(command, "node1", "crm")
        for _ in range(2):
            notifier.notify(EmitEvent("daemon_state", {"why": "x" * 100_000}))
        notifier.finish()
    assert wait_for_lines(tmp_path / "events", 1)


def test_cluster_reports_the_states_of_its_services(tmp_path: Path) -> None:
    with closing(ProcessCluster(tmp_path)) as cluster:
        (cluster.directory / CONFIG_NAME).write_text(f'notify = "cat >> {tmp_path}/events"\n')
        cluster.settle()
        events = [json.loads(line) for line in wait_for_lines(tmp_path / "events", 8)]
        assert ("crm", "service_state") in {(event["daemon"], event["event"]) for event in events}
