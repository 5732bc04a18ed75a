"""Traces of real daemons are readable, and follow the tables."""

import itertools
import json
import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.core.documents.redaction import hide_document
from hacore.core.documents.schema import RESOURCES
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import (
    Committed,
    DescribeServices,
    Document,
    EmitEvent,
    PowerOff,
    Read,
    ServiceFacts,
    Snapshot,
    Transact,
    Unavailable,
)
from hacore.core.protocol.table import Table
from hacore.linux.procfs import descendants
from hacore.node.trace import writer as trace_writer
from hacore.node.trace.recorder import Trace
from hacore_lab.local.event_feed import EventFeed
from hacore_lab.trace_check.checker import check
from hacore_lab.trace_check.reader import read_traces
from tests.support.clusters.process_cluster import SECRET, Event, ProcessCluster

DAEMONS = ("watchdog", "crm", "lrm")


def check_against_table(table: Table, line: Event) -> None:
    """Check that the row is the one that fires in that state, given the recorded facts."""
    assert set(line["facts"]) <= {fact.name for fact in table.facts_of(line["from"])}, line
    row = table.find_row(line["from"], lambda fact: fact.name in line["facts"])
    assert (row.id, row.target) == (line["row"], line["to"]), line


def count_process_runs(lines: list[Event], daemon: str) -> int:
    """Return the number of process runs; within one, each row starts in the state that the last one reached."""
    begun, at = 0, ""
    for line in rows_of(lines, daemon):
        if line["from"] != at:
            assert line["from"] == TABLES[daemon].initial, (
                f"a jump from {at} to a state that is not the initial one: {line}"
            )
            begun += 1
        at = line["to"]
    return begun


def rows_of(lines: list[Event], table: str) -> list[Event]:
    """Return the rows of one table: an LRM's trace also has the rows of its workers, which run concurrently."""
    return [line for line in lines if line.get("row", "").startswith(f"{table}.")]


@pytest.fixture(scope="module")
def stopped_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """The traces of a short cluster run."""
    cluster = ProcessCluster(tmp_path_factory.mktemp("traced"))
    cluster.settle()
    cluster.restart_lrm("node1")
    cluster.wait_for("the LRM to restart", lambda: count_process_runs(cluster.trace("node1", "lrm"), "lrm") == 2)
    cluster.wait_for("its services to be unfrozen", cluster.is_settled)
    cluster.run_ok("move", "proc:web", "node2", "--timeout", "40")
    assert cluster.stop() == 0
    yield cluster
    cluster.close()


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


def test_every_row_is_what_its_table_says(stopped_cluster: ProcessCluster) -> None:
    for _, daemon, lines in each_trace(stopped_cluster):
        for table in (daemon, "worker"):
            for line in rows_of(lines, table):
                check_against_table(TABLES[table], line)
        rows = [line for line in lines if "row" in line]
        assert len(rows) == sum(len(rows_of(lines, table)) for table in {daemon, "worker"})
        assert daemon == "lrm" or not rows_of(lines, "worker")


def test_rows_follow_one_another(stopped_cluster: ProcessCluster) -> None:
    for node, daemon, lines in each_trace(stopped_cluster):
        assert count_process_runs(lines, daemon) == (2 if (node, daemon) == ("node1", "lrm") else 1)
        final = rows_of(lines, daemon)[-1]["to"]
        assert TABLES[daemon].states_by_name[final].final == (daemon != "watchdog"), "it was shut down in order"


def test_real_trace_passes_the_check(stopped_cluster: ProcessCluster) -> None:
    report = check([stopped_cluster.directory])
    assert report.problems == ()
    assert (report.nodes, report.process_runs, report.partial) == (3, 10, 0)


def test_every_worker_came_to_an_end(stopped_cluster: ProcessCluster) -> None:
    for node in stopped_cluster.nodes:
        rows = rows_of(stopped_cluster.trace(node, "lrm"), "worker")
        ends = [row for row in rows if TABLES["worker"].states_by_name[row["to"]].final]
        assert len([row for row in rows if row["from"] == "begin"]) == len(ends) > 0


# ------------------------------------------------------------------------------------------------------- writing


def write_note(trace_file: Trace, **fields: int) -> None:
    trace_file.write_request(EmitEvent("test", fields), None)


def read_rotated_lines(path: Path) -> list[Event]:
    """The lines of the older file and of the newer."""
    older = path.with_name(path.name + ".1")
    return [json.loads(line) for file in (older, path) for line in file.read_text().splitlines()]


def read_lines(path: Path) -> list[Event]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def test_trace_keeps_two_files_of_limited_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", 4000)
    path = tmp_path / "there" / "crm.jsonl"
    writer = Trace(path, "node1", "crm")
    for number in range(200):
        write_note(writer, number=number)
    writer.close()
    assert sorted(file.name for file in path.parent.iterdir()) == ["crm.jsonl", "crm.jsonl.1"]
    assert max(file.stat().st_size for file in path.parent.iterdir()) <= 4000
    numbers = [line["about"]["number"] for line in read_rotated_lines(path)]
    assert numbers == list(range(numbers[0], 200))
    assert len(numbers) > 200 // 20


def test_each_file_says_at_its_head_whose_it_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", 4000)
    writer = Trace(tmp_path / "crm.jsonl", "node1", "crm")
    writer.write_start(Timing())
    for number in range(200):
        write_note(writer, number=number)
    writer.close()
    for file in tmp_path.iterdir():
        head = json.loads(file.read_text().splitlines()[0])
        assert (head["again"], head["begin"]["timing"]["round_s"]) == (True, Timing().round_s)


def test_trace_goes_on_after_a_restart(tmp_path: Path) -> None:
    path = tmp_path / "crm.jsonl"
    for number in range(3):
        writer = Trace(path, "node1", "crm")
        write_note(writer, number=number)
        writer.close()
    assert [json.loads(line)["about"]["number"] for line in path.read_text().splitlines()] == [0, 1, 2]


def test_hidden_fields_are_not_written(tmp_path: Path) -> None:
    writer = Trace(tmp_path / "crm.jsonl", "node1", "crm")
    request = PowerOff("node2", 7, 12.5, [[{"agent": "fence_dummy", "parameters": {"password": "s3cret"}}]])
    writer.write_request(request, None)
    writer.close()
    (line,) = read_lines(tmp_path / "crm.jsonl")
    about = {"t": line["t"], "node": "node1", "daemon": "crm", "answer": None}
    assert line == {**about, "request": "PowerOff", "target": "node2", "revision": 7, "until_s": 12.5}
    assert "s3cret" not in repr(request)


def test_lost_lines_are_recorded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk does not answer: the daemon continues, and its trace begins anew after the gap."""
    monkeypatch.setattr(trace_writer, "MAX_UNSENT_BYTES", 4000)
    path = tmp_path / "trace" / "crm.jsonl"
    tracer = Trace(path, "node1", "crm")
    tracer.write_start(Timing())
    (writer,) = [pid for pid in descendants(os.getpid()) if str(path) in Path(f"/proc/{pid}/cmdline").read_text()]
    os.kill(writer, signal.SIGSTOP)
    for number in range(5000):
        write_note(tracer, number=number)
    os.kill(writer, signal.SIGCONT)
    while not path.exists() or '"lost":' not in path.read_text():
        time.sleep(0.01)
        write_note(tracer, number=-1)
    tracer.close()
    lines = read_lines(path)
    written = {line["about"]["number"] for line in lines if "event" in line} - {-1}
    assert sum(line.get("lost", 0) for line in lines) >= 5000 - len(written) > 0
    first, *others = read_traces([tmp_path]).process_runs
    assert first.has_start
    assert others
    assert not any(run.has_start for run in others)


def test_threads_may_write_to_one_trace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """A worker is a thread of its LRM. Nothing is lost, also when the file is full."""
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", 150_000)  # more than half of what is written
    writer = Trace(tmp_path / "lrm.jsonl", "node1", "lrm")
    go = threading.Barrier(4)

    def work(name: int) -> None:
        go.wait()
        for number in range(500):
            write_note(writer, thread=name, number=number)

    threads = [threading.Thread(target=work, args=(name,)) for name in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    writer.close()
    lines = read_rotated_lines(tmp_path / "lrm.jsonl")
    for name in range(4):
        assert [line["about"]["number"] for line in lines if line["about"]["thread"] == name] == list(range(500))
    assert capfd.readouterr().err == ""


def test_killed_writer_is_replaced_and_the_loss_is_recorded(tmp_path: Path) -> None:
    path, others = tmp_path / "crm.jsonl", set(descendants(os.getpid()))
    writer = Trace(path, "node1", "crm")
    writer.write_start(Timing())
    (pid,) = set(descendants(os.getpid())) - others
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    for number in range(3):
        write_note(writer, number=number)
    writer.close()
    header, *notes = map(json.loads, path.read_text().splitlines()[-3:])
    assert (header["lost"], [note["about"]["number"] for note in notes]) == (1, [1, 2])


def test_only_the_incomplete_line_is_lost(tmp_path: Path) -> None:
    """The writer was killed while it wrote the line."""
    path = tmp_path / "crm.jsonl"
    for number in range(2):
        writer = Trace(path, "node1", "crm")
        write_note(writer, number=number)
        writer.close()
        with path.open("a") as file:
            file.write('{"t": 1.0, "node": "no')
    writer = Trace(path, "node1", "crm")
    write_note(writer, number=2)
    writer.close()
    whole, _, *rest = path.read_text().splitlines()
    assert [json.loads(line)["about"]["number"] for line in (whole, rest[0], rest[-1])] == [0, 1, 2]
    events: list[Event] = []
    home = tmp_path / "nodes" / "node1" / "trace"
    home.mkdir(parents=True)
    path.rename(home / "crm.jsonl")
    EventFeed(tmp_path, tmp_path, events.append).show()
    assert [event["about"]["number"] for event in events] == [0, 1, 2]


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
        trace = Trace(path, "node1", "crm")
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
def test_each_rotated_file_is_readable(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, max_bytes: int) -> None:
    """With the smallest size, each line exceeds a segment."""
    monkeypatch.setattr(trace_writer, "MAX_FILE_BYTES", max_bytes)
    for revisions in (range(1, 90), range(90, 100)):
        trace = Trace(tmp_path / "crm.jsonl", "node1", "crm")
        trace.write_start(Timing())
        for revision in revisions:
            write_read(trace, revision)
        trace.close()
    found = check_reads(tmp_path / "crm.jsonl.1") + check_reads(tmp_path / "crm.jsonl")
    assert found == list(range(found[0], 100))
    assert max(file.stat().st_size for file in tmp_path.iterdir()) <= max_bytes


def test_series_begins_anew_after_lost_lines(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    trace = Trace(path := tmp_path / "crm.jsonl", "node1", "crm")
    trace.write_start(Timing())
    for revision, limit in enumerate((4000, 4000, -1, 4000, 4000), 1):
        monkeypatch.setattr(trace_writer, "MAX_UNSENT_BYTES", limit)
        write_read(trace, revision)
    trace.close()
    assert check_reads(path) == [1, 2, 4, 5]
    assert ["delta" in line for line in read_lines(path) if "series" in line] == [False, True, False, True]


def test_series_begins_anew_with_a_new_writer(tmp_path: Path) -> None:
    others = set(descendants(os.getpid()))
    trace = Trace(path := tmp_path / "crm.jsonl", "node1", "crm")
    (pid,) = set(descendants(os.getpid())) - others
    os.kill(pid, signal.SIGSTOP)
    os.waitid(os.P_PID, pid, os.WSTOPPED)
    trace.write_start(Timing())
    write_read(trace, 1)
    os.kill(pid, signal.SIGKILL)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    for revision in (2, 3, 4):
        write_read(trace, revision)
    trace.close()
    assert check_reads(path) == [3, 4]
