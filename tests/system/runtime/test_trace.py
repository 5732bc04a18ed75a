"""Traces of real daemons are readable, and follow the tables."""

import itertools
import json
import os
import signal
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.redaction import hide_document
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.description_requests import DescribeServices, ServiceFacts
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.power_requests import PowerOff
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Committed, Document, Read, Snapshot, Transact, Unavailable
from hacore.linux.procfs import descendants
from hacore.linux.tasks import map_in_parallel
from hacore.node.trace import writer as trace_writer
from hacore.node.trace.recorder import Trace
from hacore_lab.local.event_feed import EventFeed
from hacore_lab.trace_check.checker import check
from hacore_lab.trace_check.reader import read_traces
from tests.support.clusters.nodes import SECRET, Event
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import run_cluster

DAEMONS = ("watchdog", "crm", "lrm")


def rows_of(lines: list[Event], table: str) -> list[Event]:
    """Return the rows of one table: an LRM's trace also has the rows of its workers, which run concurrently."""
    return [line for line in lines if line.get("row", "").startswith(f"{table}.")]


@pytest.fixture(scope="module")
def stopped_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """The traces of a short cluster run."""
    with run_cluster(tmp_path_factory.mktemp("traced")) as cluster:
        cluster.restart_lrm("node1")
        cluster.wait_for("the LRM to restart", lambda: sum("begin" in it for it in cluster.trace("node1", "lrm")) == 2)
        cluster.settle()
        cluster.operator.move("proc:web", "node2", timeout=40)
        assert cluster.stop() == 0
        yield cluster


def each_trace(cluster: ProcessCluster) -> Iterator[tuple[str, str, list[Event]]]:
    """Yield node, daemon and lines."""
    for node, daemon in itertools.product(cluster.nodes, DAEMONS):
        yield node, daemon, cluster.trace(node, daemon)


def test_every_line_has_what_it_should(stopped_cluster: ProcessCluster) -> None:
    for node, daemon, lines in each_trace(stopped_cluster):
        assert lines
        for line in lines:
            assert (line["node"], line["daemon"]) == (node, daemon)
            assert len(line.keys() & {"begin", "row", "event", "request"}) == 1, line
            assert ("request" in line) == ("answer" in line), line
        times = [line["t"] for line in lines]
        assert daemon == "lrm" or times == sorted(times)


def test_real_trace_follows_the_tables_to_an_orderly_end(stopped_cluster: ProcessCluster) -> None:
    report = check([stopped_cluster.directory])
    assert report.problems == ()
    assert (report.nodes, report.process_runs, report.partial) == (3, 10, 0)
    for _, daemon, lines in each_trace(stopped_cluster):
        final = rows_of(lines, daemon)[-1]["to"]
        assert TABLES[daemon].states_by_name[final].final == (daemon != "watchdog")


def test_every_worker_came_to_an_end(stopped_cluster: ProcessCluster) -> None:
    for node in stopped_cluster.nodes:
        rows = rows_of(stopped_cluster.trace(node, "lrm"), "worker")
        ends = [row for row in rows if TABLES["worker"].states_by_name[row["to"]].final]
        assert len([row for row in rows if row["from"] == "begin"]) == len(ends) > 0


# ------------------------------------------------------------------------------------------------------- writing


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "nodes/node1/trace/crm.jsonl"


def open_trace(path: Path) -> Trace:
    return Trace(path, "node1", "crm")


def start_trace(path: Path) -> tuple[Trace, int]:
    """Return a trace of a new process run, and the pid of its writer."""
    others, trace = set(descendants(os.getpid())), open_trace(path)
    trace.write_start(Timing())
    (pid,) = set(descendants(os.getpid())) - others
    return trace, pid


def kill_writer(pid: int) -> None:
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


def write_notes(trace: Trace, numbers: Iterable[int]) -> None:
    for number in numbers:
        trace.write_request(EmitEvent("test", {"number": number}), None)


def list_numbers(lines: Iterable[Event]) -> list[int]:
    return [line["about"]["number"] for line in lines if "event" in line]


def read_lines(*paths: Path) -> list[Event]:
    return [json.loads(line) for path in paths for line in path.read_text().splitlines()]


def test_trace_keeps_two_files_of_limited_size_with_a_head(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", 4000)
    trace, _ = start_trace(path)
    write_notes(trace, range(200))
    trace.close()
    files = sorted(path.parent.iterdir(), reverse=True)
    assert [file.name for file in files] == ["crm.jsonl.1", "crm.jsonl"]
    for file in files:
        head = read_lines(file)[0]
        assert (head["again"], head["begin"]["timing"]["round_s"]) == (True, Timing().round_s)
        assert file.stat().st_size <= 4000
    numbers = list_numbers(read_lines(*files))
    assert numbers == list(range(numbers[0], 200))
    assert len(numbers) > 200 // 20


@pytest.mark.parametrize("rest", ["", '{"t": 1.0, "node": "no'])
def test_trace_goes_on_after_a_restart(path: Path, tmp_path: Path, rest: str) -> None:
    """If a writer was killed while it wrote a line, only that line is lost."""
    for number in range(3):
        with closing(open_trace(path)) as trace:
            write_notes(trace, [number])
        with path.open("a") as file:
            file.write(rest)
    lines = path.read_text().splitlines()
    assert list_numbers(map(json.loads, lines[::2] if rest else lines)) == [0, 1, 2]
    events: list[Event] = []
    EventFeed(tmp_path, tmp_path, events.append).show()
    assert list_numbers(events) == [0, 1, 2]


def test_hidden_fields_are_not_written(path: Path) -> None:
    request = PowerOff("node2", 7, 12.5, [[{"agent": "fence_dummy", "parameters": {"password": "s3cret"}}]])
    with closing(open_trace(path)) as trace:
        trace.write_request(request, None)
    (line,) = read_lines(path)
    about = {"t": line["t"], "node": "node1", "daemon": "crm", "answer": None}
    assert line == {**about, "request": "PowerOff", "target": "node2", "revision": 7, "until_s": 12.5, "number": 0}
    assert "s3cret" not in repr(request)


def test_lost_lines_are_recorded(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk does not answer: the daemon continues, and its trace begins anew after the gap."""
    monkeypatch.setattr(trace_writer, "MAX_UNSENT_BYTES", 4000)
    trace, writer = start_trace(path)
    os.kill(writer, signal.SIGSTOP)
    write_notes(trace, range(5000))
    os.kill(writer, signal.SIGCONT)
    while not path.exists() or '"lost":' not in path.read_text():
        time.sleep(0.01)
        write_notes(trace, [-1])
    trace.close()
    lines = read_lines(path)
    assert sum(line.get("lost", 0) for line in lines) >= 5000 - len({*list_numbers(lines)} - {-1}) > 0
    first, *others = read_traces([path]).process_runs
    assert first.has_start
    assert others
    assert not any(run.has_start for run in others)


def test_threads_may_write_to_one_trace(
    path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """A worker is a thread of its LRM. Nothing is lost, also when the file is full."""
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", 150_000)  # more than half of what is written
    go, shares = threading.Barrier(4), [range(first, 2000, 4) for first in range(4)]

    def work(share: range) -> None:
        go.wait()
        write_notes(trace, share)

    with closing(open_trace(path)) as trace:
        map_in_parallel(work, shares)
    numbers = list_numbers(read_lines(Path(f"{path}.1"), path))
    for share in shares:
        assert [number for number in numbers if number in share] == [*share]
    assert capfd.readouterr().err == ""


def test_killed_writer_is_replaced_and_the_loss_is_recorded(path: Path) -> None:
    trace, writer = start_trace(path)
    kill_writer(writer)
    write_notes(trace, range(3))
    trace.close()
    header, *notes = map(json.loads, path.read_text().splitlines()[-3:])
    assert (header["lost"], list_numbers(notes)) == (1, [1, 2])


# -------------------------------------------------------------------------------------------------------- deltas


def make_services(revision: int, unchanged: int = 3) -> Event:
    """Return a resources document in which each revision replaces the first service."""
    sids = [f"proc:new{revision}", *(f"proc:{number}" for number in range(unchanged))]
    return {sid: {"node": "node1", "config": {"command": SECRET}} for sid in sids}


def write_read(trace: Trace, revision: int, unchanged: int = 3) -> None:
    document = Document(make_services(revision, unchanged), revision)
    trace.write_request(Read(("",)), Snapshot({RESOURCES: document}, revision))


def check_reads(path: Path) -> list[int]:
    """Check that a file by itself yields the documents that were read, and return their revisions."""
    traces = read_traces([path])
    assert traces.malformed == []
    reads = [line for run in traces.process_runs for line in run.lines if line.request == "Read"]
    for line in reads:
        expected = hide_document(RESOURCES, make_services(line.read_revision))
        assert repr(line.answer("Snapshot")["documents"][RESOURCES]["value"]) == repr(expected)
    return [line.read_revision for line in reads]


def test_lines_do_not_grow_with_unchanged_services(tmp_path: Path) -> None:
    facts, last_lines = ServiceFacts(False, False, (), (), (), False, False, False), []
    for count in (3, 1000):
        path = tmp_path / f"{count}.jsonl"
        trace = open_trace(path)
        for revision in (1, 2):
            services = make_services(revision, count)
            trace.write_request(Read(("",)), Unavailable("timed out"))
            trace.write_request(Transact({}, {"lock/manager": {}}), Committed(revision))
            write_read(trace, revision, count)
            trace.write_request(Transact({}, {RESOURCES: services}), Committed(revision))
            trace.write_request(DescribeServices(Snapshot({}, 0)), dict.fromkeys(services, facts))
        trace.close()
        assert SECRET not in path.read_text()
        last_lines.append([line | {"t": 0, "base": 0} for line in read_lines(path)[-3:]])
    assert last_lines[0] == last_lines[1]
    assert all("delta" in line for line in last_lines[0])


@pytest.mark.parametrize("max_bytes", [1500, 6000, 7001])
def test_each_rotated_file_is_readable(path: Path, monkeypatch: pytest.MonkeyPatch, max_bytes: int) -> None:
    """With the smallest size, each line exceeds a segment."""
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", max_bytes)
    for revisions in (range(1, 90), range(90, 100)):
        trace, _ = start_trace(path)
        for revision in revisions:
            write_read(trace, revision)
        trace.close()
    found = check_reads(Path(f"{path}.1")) + check_reads(path)
    assert found == list(range(found[0], 100))
    assert max(file.stat().st_size for file in path.parent.iterdir()) <= max_bytes


def test_series_begins_anew_after_lost_lines(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trace, _ = start_trace(path)
    for revision, limit in enumerate((4000, 4000, -1, 4000, 4000), 1):
        monkeypatch.setattr(trace_writer, "MAX_UNSENT_BYTES", limit)
        write_read(trace, revision)
    trace.close()
    assert check_reads(path) == [1, 2, 4, 5]
    assert ["delta" in line for line in read_lines(path) if "series" in line] == [False, True, False, True]


def test_series_begins_anew_with_a_new_writer(path: Path) -> None:
    others = set(descendants(os.getpid()))
    trace = open_trace(path)
    (pid,) = set(descendants(os.getpid())) - others
    os.kill(pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED)
    trace.write_start(Timing())
    write_read(trace, 1)
    kill_writer(pid)
    for revision in (2, 3, 4):
        write_read(trace, revision)
    trace.close()
    assert check_reads(path) == [3, 4]
