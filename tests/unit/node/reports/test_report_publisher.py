"""When a node collects a report, and when it writes one."""

import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from hacore.admin.machine.first_documents import create
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import ObsoleteEntries, Status
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack, checked_entry
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.node.config.directory import read_documents
from hacore.node.config.machine import open_store
from hacore.node.reports.collectors import Collector, ReportPublisher
from hacore.node.reports.prerequisites import PrerequisiteCollector
from hacore.node.stores import Store, StoreError
from tests.support.waiting import wait_for_threads

Report = dict[str, Lack | str]
KEY = PREREQUISITES_REPORT.key("node1")


def make_duties(resources: dict[str, Resource]) -> NodeDuties:
    return NodeDuties("node1", Status(), resources, LrmStatus(), Settings())


IDLE = make_duties({})


class FakeCollector(Collector[Report]):
    report = PREREQUISITES_REPORT

    def __init__(self, collect: Callable[[], Report], interval_s: float = 0.0) -> None:
        self._collect, self.interval_s = collect, interval_s

    def collect(self, _duties: NodeDuties, /) -> Report:
        return self._collect()


class Node:
    def __init__(self, directory: Path, collector: Collector[Report]) -> None:
        create(directory, ["node1"], {})
        self.directory = directory
        self.is_store_down = False
        self.publisher = ReportPublisher(collector, self.connect)

    def connect(self) -> Store:
        if self.is_store_down:
            raise StoreError("down")
        return open_store(self.directory, 30.0)

    def update(self, duties: NodeDuties = IDLE) -> Report:
        """End a round, wait for the update that it has begun, and return the published report."""
        self.publisher.observe(duties)
        wait_for_threads(PREREQUISITES_REPORT.prefix)
        return PREREQUISITES_REPORT.read(read_documents(self.directory, KEY), "node1")


def test_only_a_changed_report_is_written(tmp_path: Path) -> None:
    reports: Iterator[Report] = iter([{"a": "1"}, {"a": "1"}, {"a": "2"}])
    node = Node(tmp_path, FakeCollector(reports.__next__))
    assert node.update() == {"a": "1"}
    written = read_documents(tmp_path, KEY)[KEY]
    node.update()
    assert read_documents(tmp_path, KEY)[KEY] == written
    assert node.update() == {"a": "2"}


def test_unchanged_report_is_written_again_if_the_master_has_marked_it(tmp_path: Path) -> None:
    node = Node(tmp_path, FakeCollector(lambda: {"a": "1"}))
    node.update()
    revision = read_documents(tmp_path, KEY)[KEY].revision
    status = Status(obsolete_entries={KEY: ObsoleteEntries(revision, ["a"])})
    node.update(NodeDuties("node1", status, {}, LrmStatus(), Settings()))
    assert read_documents(tmp_path, KEY)[KEY].revision > revision


def test_report_is_collected_once_per_interval(tmp_path: Path) -> None:
    reports: Iterator[Report] = iter([{"a": "1"}, {"a": "2"}])
    node = Node(tmp_path, FakeCollector(reports.__next__, 1000.0))
    assert [node.update(), node.update()] == [{"a": "1"}, {"a": "1"}]


def test_failed_write_is_repeated(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    node = Node(tmp_path, FakeCollector(lambda: {"a": "1"}))
    node.is_store_down = True
    assert node.update() == {}
    node.is_store_down = False
    assert node.update() == {"a": "1"}
    assert capsys.readouterr().err == ""


def test_exception_is_logged_once(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    node = Node(tmp_path, FakeCollector(list[Report]().pop))
    assert [node.update(), node.update()] == [{}, {}]
    (warning,) = capsys.readouterr().err.splitlines()
    assert PREREQUISITES_REPORT.prefix in warning


def test_collection_that_hangs_delays_no_round_and_is_not_repeated(tmp_path: Path) -> None:
    may_end = threading.Event()
    calls: list[None] = []

    def collect() -> Report:
        calls.append(None)
        may_end.wait()
        return {}

    collector = FakeCollector(collect)
    node = Node(tmp_path, collector)
    for _ in range(3):
        node.publisher.observe(IDLE)
    collector.interval_s = 1000.0
    may_end.set()
    node.update()
    assert len(calls) == 1


def test_prerequisites_are_checked_at_once_after_a_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.node.reports.collectors.MAX_DELAY_S", 0.0)  # a busy machine is slow to start a thread
    node = Node(tmp_path, PrerequisiteCollector(tmp_path))
    node.update()
    assert read_documents(tmp_path, KEY)[KEY].value is None
    for sid in ("missing:a", "missing:b"):
        assert node.update(make_duties({sid: Resource("node1")})).keys() == {sid, checked_entry(sid)}
