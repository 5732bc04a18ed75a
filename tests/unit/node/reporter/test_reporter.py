"""From an inspection to the node's document: when it is written, and what a fault of one inspection leaves in it."""

import json
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.reported_findings import check_reports
from hacore.admin.machine.first_documents import create
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import MEMBERS, RESOURCES, STATUS, machine_key
from hacore.core.documents.findings_report import ADDRESSES, has_inspection_failed
from hacore.core.documents.lrm_status import is_from_this_boot
from hacore.core.documents.manager_status import ServiceRecord, Status
from hacore.core.documents.node_reports import BOOT_STARTERS_REPORT, FINDINGS_REPORT
from hacore.core.documents.registration import MachineBoot
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import Config, open_store
from hacore.node.reporter import inspection_runner
from hacore.node.reporter.inspection import BaseInspection, FactInspection, InspectedNode, Inspection
from hacore.node.reporter.inspections.disk_space import warn_of_full_disk
from hacore.node.reporter.inspections.read_only_disks import warn_of_read_only_disk
from hacore.node.reporter.inspections.watchdog_doubts import warn_of_softdog
from hacore.node.reporter.reporter_host import Reporter
from hacore.node.reports.collectors import Collector
from hacore.services import known_secrets
from tests.support.waiting import wait_for_threads

KEY = FINDINGS_REPORT.key("node1")
WEB = "proc:web"
FULL = warn_of_full_disk(WEB, "node1", "/srv/web", 93)
SOFTDOG = warn_of_softdog("node1")
OWN_ADDRESS = {"192.0.2.1": "own"}


class Disks(Inspection):
    purpose = "measure its disks"
    interval_s = 0.0
    answer: Callable[[], list[Finding]] = list

    def find(self, _duties: NodeDuties) -> Findings:
        return iter(self.answer())


class Watchdogs(Disks):
    purpose = "check its watchdog"


class Addresses(FactInspection):
    purpose = "list its addresses"
    fact = ADDRESSES
    interval_s = 0.0
    answer: Callable[[], dict] = OWN_ADDRESS.copy

    def read(self, _duties: NodeDuties) -> dict:
        return self.answer()


class Node:
    """A real reporter with a real store, and inspections whose answers the test sets."""

    def __init__(self, directory: Path) -> None:
        create(directory, ["node1"], {})
        self.directory = directory
        self.store = open_store(directory, 30.0)
        self.inspected = InspectedNode("node1", directory, directory, Config())
        self.disks = Disks(self.inspected)
        self.watchdogs = Watchdogs(self.inspected)
        self.addresses = Addresses(self.inspected)
        self.inspections: list[BaseInspection] = [self.disks, self.watchdogs, self.addresses]
        self.reporter: Reporter | None = None
        self.may_end = threading.Event()
        self.store.transact({}, {RESOURCES: {WEB: {"node": "node1", "config": {"command": "web"}}}})
        self.set_request("1")
        self.boot("first")

    def set_request(self, request_id: str) -> None:
        status = Status(nodes={"node1": "online"}, services={WEB: ServiceRecord("started", "node1", request_id)})
        self.store.transact({}, {STATUS: dump(status)})

    def boot(self, instance: str) -> None:
        self.register(instance)
        self.start(instance)

    def register(self, instance: str) -> None:
        self.store.transact({}, {machine_key("node1"): dump(MachineBoot(instance, "node1", "", [], "/etc/hacore"))})

    def start(self, instance: str = "first", **collectors: Collector) -> None:
        if self.reporter:
            self.reporter.close()
        self.reporter = Reporter(self.inspected, instance, self.inspections, collectors)

    def hang(self) -> list:
        self.may_end.wait()
        return []

    def run(self, *hanging: BaseInspection) -> bool:
        """Run rounds until the inspections' present answers are published. Return whether the last has a pulse."""
        for _ in range(3):
            is_current = self.reporter.run_round()
            for inspection in self.inspections:
                if inspection not in hanging:
                    wait_for_threads(inspection.purpose)
            wait_for_threads(BOOT_STARTERS_REPORT.prefix)
        return is_current

    def read(self) -> Snapshot:
        return read_documents(self.directory, "")

    def list_findings(self) -> list[Finding]:
        return list(check_reports(ClusterView(self.read(), 0.0)))


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    node.disks.answer = lambda: [FULL]
    node.watchdogs.answer = lambda: [SOFTDOG]
    yield node
    node.may_end.set()
    node.reporter.close()
    node.store.close()


def fail() -> list:
    raise KeyError("bug")


def test_findings_arrive_unchanged_and_end_with_their_cause(node: Node) -> None:
    assert node.run()
    assert node.list_findings() == [FULL, SOFTDOG]
    node.disks.answer = list
    node.run()
    assert node.list_findings() == [SOFTDOG]


def test_idle_node_writes_nothing_even_after_a_reload(node: Node) -> None:
    node.run()
    revision = node.read().revision
    assert node.run()
    node.start()
    assert node.run()
    assert node.read().revision == revision


@pytest.mark.parametrize("damage", [None, "text", {"Disks": {"findings": 1}}, {"OfAnotherRelease": {"fact": 1}}])
def test_deleted_or_damaged_document_is_replaced(node: Node, damage: object) -> None:
    node.run()
    written = node.read()[KEY].value
    node.store.transact({}, {KEY: damage})
    node.start()
    node.run()
    assert node.read()[KEY].value == written


def test_finding_returns_when_it_is_confirmed_for_a_new_request(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inspection_runner, "SHORTEST_INTERVAL_S", 0.0)
    node.disks.interval_s = 1000.0
    node.run()
    node.set_request("2")
    assert node.list_findings() == [SOFTDOG]
    node.run()
    assert node.list_findings() == [FULL, SOFTDOG]


def test_failing_inspection_is_a_problem_in_place_of_its_findings(node: Node) -> None:
    node.run()
    node.disks.answer = fail
    assert node.run()
    failure, other = node.list_findings()
    assert (failure.code, failure.item, other) == (WarningCode.SAFETY_TASK_FAILED, Disks.purpose, SOFTDOG)
    node.disks.answer = list
    node.run()
    assert node.list_findings() == [SOFTDOG]


def test_hanging_inspection_delays_no_other_and_loses_its_findings(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.run()
    node.disks.answer = node.hang
    node.watchdogs.answer = list
    node.run(node.disks)
    assert node.list_findings() == [FULL]
    monkeypatch.setattr(inspection_runner, "OVERDUE_S", 0.0)
    assert node.run(node.disks)
    (failure,) = node.list_findings()
    assert failure.item == Disks.purpose


def test_fact_outlasts_a_failure_but_no_longer_counts_as_current(node: Node) -> None:
    node.run()
    assert not ADDRESSES.is_missing(node.read(), "node1")
    node.addresses.answer = fail
    node.run()
    assert ADDRESSES.read(node.read(), "node1") == OWN_ADDRESS
    assert ADDRESSES.is_missing(node.read(), "node1")


def test_new_process_has_no_pulse_while_it_only_repeats_earlier_findings(node: Node) -> None:
    node.run()
    node.disks.answer = node.hang
    node.start()
    assert not node.run(node.disks)
    assert node.list_findings() == [FULL, SOFTDOG]


def test_boot_ends_the_findings_but_not_the_facts(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    node.run()
    node.disks.answer = node.addresses.answer = node.hang
    node.boot("second")
    assert node.list_findings() == []
    node.run(node.disks, node.addresses)
    assert not is_from_this_boot(node.read(), KEY, "node1"), "a partial report would show that the disk has room"
    monkeypatch.setattr(inspection_runner, "OVERDUE_S", 0.0)
    node.watchdogs.interval_s = 1000.0
    node.run(node.disks, node.addresses)
    assert [finding.item for finding in node.list_findings()] == [Disks.purpose, Addresses.purpose, SOFTDOG.item]
    assert ADDRESSES.read(node.read(), "node1") == OWN_ADDRESS


def test_replaced_machine_writes_nothing(node: Node) -> None:
    node.register("of another machine")
    assert not node.run()
    assert node.read()[KEY].value is None


def test_removed_node_writes_nothing(node: Node) -> None:
    node.store.transact({}, {MEMBERS: ["node2"]})
    assert not node.run()
    assert node.read()[KEY].value is None


def test_failure_of_a_collector_is_published_until_it_works_even_after_a_reload(node: Node) -> None:
    class Starters(Collector):
        report = BOOT_STARTERS_REPORT
        interval_s = 0.0

        def __init__(self, answer: Callable[[], list]) -> None:
            self._answer = answer

        def collect(self, _duties: NodeDuties) -> dict:
            return dict(self._answer())

    node.start(search=Starters(fail))
    node.run()
    assert has_inspection_failed(node.read(), "node1", BOOT_STARTERS_REPORT.prefix)
    node.start(search=Starters(node.hang))
    node.reporter.run_round()
    assert has_inspection_failed(node.read(), "node1", BOOT_STARTERS_REPORT.prefix)
    node.may_end.set()
    node.run()
    assert not has_inspection_failed(node.read(), "node1", BOOT_STARTERS_REPORT.prefix)


def test_many_findings_displace_no_others_and_are_counted(node: Node) -> None:
    many = [warn_of_full_disk(WEB, "node1", f"/srv/{number}", 93) for number in range(1000)]
    node.disks.answer = many.copy
    node.run()
    *shown, last, other = node.list_findings()
    assert (shown, other) == (many[: len(shown)], SOFTDOG)
    assert f"{len(many) - len(shown) - 1} more" in last.cause
    assert len(json.dumps(node.read()[KEY].value)) < 2 * inspection_runner.MAX_FINDINGS_BYTES


def test_fact_that_is_too_large_is_a_failure(node: Node) -> None:
    node.addresses.answer = lambda: {f"2001:db8::{number:x}": "own" for number in range(10_000)}
    node.run()
    assert node.read()[KEY].value[ADDRESSES.name] == {"failed_purpose": Addresses.purpose, "error": "ValueError"}


def test_secrets_and_control_characters_stay_on_the_node(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_secrets, "_spellings", {})
    config = {"command": "web --password CANARY-1 --token postgres"}
    node.store.transact({}, {RESOURCES: {WEB: {"node": "node1", "config": config}}})
    point = "/var/lib/postgresql"
    leaking = WarningCode.DISK_PINNED(WEB, "a CANARY-1", "b CANARY-1", f"{point} CANARY-1\x1b\udc80", item=point)
    node.disks.answer = lambda: [leaking]
    node.run()
    assert "CANARY" not in json.dumps(node.read()[KEY].value)
    assert node.list_findings()[0].cause == f"{point} ***  "


def test_password_within_a_path_leaves_the_steps_complete(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(known_secrets, "_spellings", {})
    node.store.transact({}, {RESOURCES: {WEB: {"node": "node1", "config": {"command": "web --password postgres"}}}})
    read_only = warn_of_read_only_disk(WEB, "node1", "/var/lib/postgresql")
    node.disks.answer = lambda: [read_only]
    node.run()
    assert node.list_findings()[0].remedy == read_only.remedy
