"""Several nodes share the notifications, with a real store and a real web hook. Their clock is virtual."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from hacore.admin.api import problem_watch
from hacore.admin.api.history import report_history
from hacore.admin.api.node_queries import PeerStatus
from hacore.admin.api.problem_watch import ProblemWatch
from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import read_unchecked
from hacore.admin.cli import main
from hacore.admin.explain.problem_changes import LONG_DELAY_S
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.notices import NOTICES
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Unavailable
from hacore.node.config.machine import URLS_FILE, Config, load_config
from hacore.node.history.history_store import read_history
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from hacore.services.file_system_advice import FileSystemFault
from hacore_lab.local.sqlite import SqliteStore
from tests.support.etcd.member import free_port
from tests.support.finding_examples import EXAMPLES, WEB, Example
from tests.support.reported import report_findings
from tests.support.web_hook import collect_posts
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, pretend_local_cluster
from tests.unit.admin.explain.problem_examples import FILE_SYSTEM_COMMANDS, fail_on_file_system

STEP_S = 5


class Site:
    """Three nodes with a healthy service. Only the nodes in ``running`` write heartbeats, and take steps."""

    def __init__(self, cluster: FakeCluster, port: int, posts: list[bytes]) -> None:
        self.cluster = cluster
        self.port = port
        self.posts = posts
        self.now_s = 0.0
        self.running = list(NODES)
        self.watches = {node: ProblemWatch(cluster.directory, node, lambda: self.now_s) for node in NODES}
        cluster.write(**Example().build_documents())
        self.use_port(port)

    def use_port(self, *ports: int) -> None:
        (self.cluster.directory / URLS_FILE).write_text("".join(f"json://127.0.0.1:{port}/\n" for port in ports))

    def run(self, duration_s: int) -> None:
        for _ in range(0, duration_s, STEP_S):
            self.now_s += STEP_S
            self.cluster.store.transact({}, {heartbeat_key(node): {"n": self.now_s} for node in self.running})
            for node in self.running:
                self.watches[node].step()

    def set_warning(self, *, is_present: bool) -> None:
        findings = [warn_of_softdog("node2")] if is_present else []
        self.cluster.write(**report_findings("node2", *findings))

    def list_texts(self) -> list[str]:
        return [json.loads(post)["message"] for post in self.posts]

    def list_messages(self) -> list[tuple[str, str]]:
        """Return the type and the sender of each message."""
        posts = map(json.loads, self.posts)
        return [(post["type"], post["message"].partition("by hacore on ")[2].split()[0]) for post in posts]


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    pretend_local_cluster(monkeypatch)
    monkeypatch.setattr(StatusReader, "_watch_master", lambda reader: (read_unchecked(reader.store), True))
    port = free_port()
    with collect_posts("127.0.0.1", port) as posts:
        site = Site(FakeCluster(tmp_path), port, posts)
        yield site
    for watch in site.watches.values():
        watch.close()
    site.cluster.store.close()


def test_one_node_reports_the_beginning_and_its_successor_the_end(site: Site) -> None:
    site.set_warning(is_present=True)
    site.run(60)
    site.running.remove("node1")
    site.run(60)
    site.set_warning(is_present=False)
    site.run(30)
    assert site.list_messages() == [("warning", "node1"), ("success", "node2")]


def test_message_outlasts_its_problem_its_sender_and_an_outage_of_the_recipient(site: Site) -> None:
    site.use_port(free_port())
    site.set_warning(is_present=True)
    site.run(40)
    site.set_warning(is_present=False)
    site.run(20)
    site.running.remove("node1")
    site.use_port(site.port)
    site.run(60)
    assert site.list_messages() == [("warning", "node1"), ("success", "node1")]
    assert "outbox" not in site.cluster.value(NOTICES)


def test_sender_that_reaches_no_recipient_lets_another_node_try(site: Site) -> None:
    site.use_port(free_port())
    site.set_warning(is_present=True)
    site.run(110)
    assert site.cluster.value(NOTICES)["sender"] == "node2"


def test_failing_recipient_causes_no_repetition_for_the_other(site: Site) -> None:
    site.use_port(free_port(), site.port)
    site.set_warning(is_present=True)
    site.run(120)
    assert site.list_messages() == [("warning", "node1")]


def test_sender_whose_process_hangs_is_replaced(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.run(10)
    monkeypatch.setattr(site.watches["node1"], "step", lambda: None)
    site.set_warning(is_present=True)
    site.run(int(problem_watch.SENDER_TIMEOUT_S) + 50)
    assert site.list_messages() == [("warning", "node2")]


@pytest.mark.parametrize(("answering", "reporters"), [(NODES, ["node1"]), ([], NODES)])
def test_nodes_without_the_store_report_that_once_unless_they_are_cut_off_from_each_other(
    site: Site, monkeypatch: pytest.MonkeyPatch, answering: list[str], reporters: list[str]
) -> None:
    site.run(10)
    with monkeypatch.context() as outage:
        for method in ("read", "transact"):
            outage.setattr(SqliteStore, method, lambda *_: Unavailable("no leader"))
        peers = {node: PeerStatus(1, ["10.0.0.1"] * (node in answering), []) for node in NODES}
        outage.setattr("hacore.admin.api.store_outage.ask_peers", lambda *_: peers)
        site.run(25)
        assert site.posts == []
        site.run(300)
    site.run(60)
    assert site.list_messages() == [*(("failure", node) for node in reporters), ("success", "node1")]
    assert json.loads(site.posts[0])["title"] == "CRITICAL: the store does not answer this machine"


def test_outage_at_boot_is_reported_once_by_the_failed_starts_and_its_end_later(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as outage:
        outage.setattr(SqliteStore, "read", lambda *_: Unavailable("no leader"))
        outage.setattr("hacore.admin.api.store_outage.ask_peers", lambda *_: {})
        for second in range(0, 100, STEP_S):
            site.now_s = second
            assert bool(site.posts) == (site.now_s > LONG_DELAY_S)
            ProblemWatch(site.cluster.directory, "node1", lambda: site.now_s).record_failed_start()
    site.watches["node1"].adopt_boot_outage()
    site.run(60)
    assert site.list_messages() == [("failure", "node1"), ("success", "node1")]


def test_one_start_reports_an_outage_at_boot(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """systemd makes each further start wait for etcd, which takes 90 s to give up without a quorum."""
    monkeypatch.setattr(SqliteStore, "read", lambda *_: Unavailable("no leader"))
    monkeypatch.setattr("hacore.admin.api.store_outage.ask_peers", lambda *_: {})
    monkeypatch.setattr(problem_watch, "LONG_DELAY_S", 0.2)
    monkeypatch.setattr("hacore.admin.cli.node_commands.START_PAUSE_S", 0.05)
    for _ in range(2):
        answer = CliRunner().invoke(main, ["-C", str(site.cluster.directory), "daemon", "node", "node1"])
        assert answer.exit_code == 1
        assert site.list_messages() == [("failure", "node1")]


@pytest.mark.parametrize("text", ["exited right after its start", "the agent has failed: CANARY (exit code 1)"])
def test_message_has_the_cause_but_no_output(site: Site, text: str) -> None:
    ((sid, record),) = site.cluster.value(STATUS)["services"].items()
    detail = {"code": "failed", "subject": sid, "text": text, "output": "CANARY"}
    answers = {record["request_id"]: {"result": "unknown"}}
    site.cluster.update_report(record["node"], sid, answers=answers, problem={"detail": detail, "at_s": 1.0})
    site.run(60)
    assert text.partition(":")[0].encode() in site.posts[0]
    assert "CANARY" not in repr((site.posts, site.cluster.value(NOTICES)))


@pytest.mark.parametrize("fault", FILE_SYSTEM_COMMANDS)
def test_message_names_the_file_system_and_the_next_command(site: Site, fault: FileSystemFault) -> None:
    site.cluster.write(**fail_on_file_system(fault).build_documents())
    site.run(60)
    (text,) = site.list_texts()
    assert f"Cause: the file system on /srv/web {fault.value}\n" in text
    assert FILE_SYSTEM_COMMANDS[fault] in text
    assert "CANARY" not in repr((text, read_history(site.cluster.store)))


@pytest.mark.parametrize("code", [WarningCode.NODE_OFFLINE, WarningCode.REPORT_OUTDATED, WarningCode.NO_ROOM])
def test_outage_that_was_notified_is_in_the_history_of_its_service(site: Site, code: WarningCode) -> None:
    site.cluster.write(**EXAMPLES[code].build_documents())
    site.run(120)
    (post,) = site.posts
    (entry,) = report_history(read_history(site.cluster.store), WEB, 0.0, None).entries
    headline = entry.text.removeprefix(f"hacore on node1 reported an outage of {WEB}: ")
    assert json.loads(post)["title"].startswith(f"CRITICAL: {headline}")


def test_outage_that_was_notified_while_the_store_refused_writes_is_recorded_afterwards(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    site.run(10)
    site.cluster.write(**EXAMPLES[WarningCode.REPORT_OUTDATED].build_documents())
    with monkeypatch.context() as outage:
        outage.setattr(SqliteStore, "transact", lambda *_: Unavailable("it is full"))
        peers = {node: PeerStatus(1, ["10.0.0.1"], []) for node in NODES}
        outage.setattr("hacore.admin.api.store_outage.ask_peers", lambda *_: peers)
        site.run(120)
    (post,) = site.posts
    site.cluster.write(**Example().build_documents())
    site.run(60)
    (entry,) = report_history(read_history(site.cluster.store), WEB, 0.0, None).entries
    headline = entry.text.removeprefix(f"hacore on node1 reported an outage of {WEB}: ")
    assert json.loads(post)["title"] == f"CRITICAL: {headline}"


def test_outage_is_recorded_even_if_the_first_attempt_fails(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.cluster.write(**EXAMPLES[WarningCode.NO_ROOM].build_documents())
    with monkeypatch.context() as conflicts:
        conflicts.setattr("hacore.node.history.history_store.MAX_ATTEMPTS", 0)
        site.run(120)
    site.run(10)
    assert (len(site.posts), len(read_history(site.cluster.store).entries)) == (1, 1)


def test_warning_is_no_outage_in_the_history(site: Site) -> None:
    site.cluster.write(**report_findings("node1", warn_of_full_disk(WEB, "node1", "/srv/data", 95)))
    site.run(60)
    assert (len(site.posts), read_history(site.cluster.store).entries) == (1, [])


def test_second_full_disk_of_a_service_is_notified(site: Site) -> None:
    disks = [warn_of_full_disk(WEB, "node1", "/srv/logs", 91), warn_of_full_disk(WEB, "node1", "/srv/data", 100)]
    for count in (1, 2):
        site.cluster.write(**report_findings("node1", *disks[:count]))
        site.run(int(LONG_DELAY_S) + 30)
    first, second = site.list_texts()
    assert "/srv/logs has used 91 %" in first
    assert "/srv/data has used 100 %" in second
    assert "/srv/logs" not in second


def test_boot_starter_of_a_second_node_is_notified(site: Site) -> None:
    for node in ("node2", "node3"):
        starter = Reason(Cause.OTHER, WEB, "fstab mounts it", advice=f"edit fstab on {node}")
        site.cluster.put(f"bootstarters/{node}", {WEB: dump(starter)})
        site.run(int(LONG_DELAY_S) + 30)
    first, second = site.list_texts()
    assert "edit fstab on node2" in first
    assert "edit fstab on node3" in second
    assert "node2" not in second


def test_message_names_a_failing_fence_agent_without_its_output(site: Site) -> None:
    site.cluster.put("devices/node2", {"node1": ["fence_ipmilan status exited with 1: Failed: CANARY"]})
    site.run(int(LONG_DELAY_S) + 60)
    assert b"fence_ipmilan status exited with 1" in site.posts[0]
    assert "CANARY" not in repr((site.posts, site.cluster.value(NOTICES)))


def test_message_of_an_outage_has_no_output_of_a_fence_agent(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    for method in ("read", "transact"):
        monkeypatch.setattr(SqliteStore, method, lambda *_: Unavailable("no leader"))
    monkeypatch.setattr("hacore.admin.api.store_outage.ask_peers", lambda *_: {})
    config = replace(load_config(site.cluster.directory), node="node1")
    monkeypatch.setattr("hacore.admin.api.store_outage.load_config", lambda _: config)
    monkeypatch.setattr(Config, "is_pair", True)
    majority = WarningCode.ETCD_NO_MAJORITY("", "etcd has no majority", "start the other machine")
    monkeypatch.setattr("hacore.admin.api.store_outage.list_etcd_findings", lambda *_, **__: [majority])
    errors = {"node2@1.device": "fence_ipmilan status exited with 1: Failed: CANARY"}
    monkeypatch.setattr("hacore.admin.api.store_outage.read_problems", lambda _: errors)
    site.run(int(LONG_DELAY_S) + 60)
    assert b"fence_ipmilan status exited with 1" in site.posts[0]
    assert "CANARY" not in repr(site.posts)


def test_message_that_an_earlier_release_has_queued_loses_its_details(site: Site) -> None:
    message = {"level": "critical", "title": "proc:web is down", "body": "Cause: it has exited: 'CANARY'"}
    site.cluster.put(NOTICES, {"outbox": [message]})
    site.run(10)
    assert b"proc:web is down" in site.posts[0]
    assert b"CANARY" not in site.posts[0]
