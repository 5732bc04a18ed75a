"""Notifications about problems, and the command that gets each event as a JSON line. Daemons wait for neither."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.documents.notices import NOTICES
from hacore.core.protocol.round_requests import EmitEvent
from hacore.linux.own_process import own_command
from hacore.linux.procfs import read_file
from hacore.node.config.machine import CONFIG_NAME, URLS_FILE
from hacore.node.reports import log
from hacore.node.reports.log import Notifier
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.etcd.member import free_port
from tests.support.etcd.stand_in import write_store_config
from tests.support.processes import run_captured
from tests.support.waiting import ends_within, wait_until
from tests.support.web_hook import collect_posts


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


def count_notifying_processes(cluster: ProcessCluster) -> int:
    commands = [read_file(f"/proc/{pid}/cmdline") or b"" for pid in cluster.find_processes()]
    return len([command for command in commands if b"\0daemon\0notify\0" in command])


@pytest.mark.slow
def test_file_alone_reports_the_loss_of_the_sender_and_its_return(tmp_path: Path) -> None:
    port = free_port()
    with closing(ProcessCluster(tmp_path)) as cluster, collect_posts("127.0.0.1", port) as posts:
        cluster.settle()
        (cluster.directory / URLS_FILE).write_text(f"json://127.0.0.1:{port}/\n")
        cluster.wait_for("all nodes", lambda: (cluster.read()[NOTICES].value or {}).get("nodes") == cluster.nodes)
        sender = cluster.read()[NOTICES].value["sender"]
        sid = next(sid for sid, (node, _) in cluster.running_services().items() if node == sender)
        cluster.set_power(sender, "off")
        cluster.wait_for_failover(sender)
        cluster.wait_for("the warning", lambda: posts and json.loads(posts[-1])["type"] == "warning")
        assert sid in json.loads(posts[-1])["title"]
        cluster.set_power(sender, "on")
        cluster.wait_for("the end", lambda: json.loads(posts[-1])["type"] == "success")
        assert len(posts) <= 3

        cluster.wait_for("a process on each node", lambda: count_notifying_processes(cluster) == len(cluster.nodes))
        (cluster.directory / URLS_FILE).unlink()
        cluster.wait_for("the end of the processes", lambda: not count_notifying_processes(cluster))


@pytest.mark.slow
def test_node_that_boots_without_the_store_reports_that(tmp_path: Path) -> None:
    port = free_port()
    write_store_config(tmp_path, [f"http://127.0.0.1:{free_port()}"])
    (tmp_path / URLS_FILE).write_text(f"json://127.0.0.1:{port}/\n")
    command = own_command(tmp_path, "daemon", "node", "node1")

    def try_to_start() -> bool:
        assert "does not answer" in run_captured(command).stderr  # systemd repeats that
        return bool(posts)

    with collect_posts("127.0.0.1", port) as posts:
        wait_until(try_to_start, 100)
        try_to_start()
    assert [json.loads(post)["type"] for post in posts] == ["failure"]
