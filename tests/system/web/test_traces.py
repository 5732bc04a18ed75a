"""Events, explanations and failovers of the status page, from the traces of all nodes or of one."""

from pathlib import Path

import pytest

from hacore.admin.api.events.explanations import explain_event, explain_present
from hacore.admin.api.events.index import RecentEvent, TraceIndex, TraceSummary, list_recorded_events
from hacore.admin.api.store_access import connect_store
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.why import Question
from hacore.admin.web.playback import play_failover
from hacore.node.history.history_store import read_history
from hacore.node.trace.reader import merge_traces, read_traces
from tests.simulation.trace.test_explain import ask


def summarise(traces: Path, place: Path) -> TraceSummary:
    """Return what the page has on a machine with the traces in ``place``."""
    with connect_store(traces / "machines/n1") as store:
        history = read_history(store)
    return TraceIndex([place]).refresh().with_history(history, list_recorded_events(history))


def find_marks(summary: TraceSummary) -> list[RecentEvent]:
    return [event for event in reversed(summary.events) if event.name == "node_state" and event.about["to"] == "fence"]


def test_each_fencing_and_move_has_its_own_explanation(traces: Path) -> None:
    summary = TraceIndex([traces]).refresh()
    moves = [event for event in reversed(summary.events) if event.name == "service_recovered"]
    for events, question in ((find_marks(summary), "fenced n2"), (moves, "moved vm:2")):
        first, second = (explain_event(summary, event) for event in events)
        assert first.question == second.question == f"why {question}"
        assert "lost its power" in first.answer.detail
        assert "the store" in second.answer.detail


def test_killed_services_are_explained_by_the_outage(traces: Path) -> None:
    summary = TraceIndex([traces]).refresh()
    answer = explain_event(summary, next(event for event in summary.events if event.name == "services_killed"))
    assert answer.question == "why outage n2"


def test_other_events_are_explained_by_what_was_pending(traces: Path) -> None:
    summary = TraceIndex([traces]).refresh()
    start = next(event for event in summary.events if event.name == "service_starting" and event.about["sid"] == "vm:1")
    assert explain_event(summary, start).answer.short.startswith("At that moment, vm:1 waits:")
    assert explain_present(summary, "vm:1").answer.short.startswith("vm:1 waits for nothing")


def test_part_of_the_traces_gives_the_same_evidence(traces: Path) -> None:
    whole = read_traces([traces])
    histories = Timeline.of(whole, merge_traces(whole)), TraceIndex([traces]).refresh().load_timeline(30.0, 100.0)
    assert len(histories[1].moments) < len(histories[0].moments)
    expected, found = ({step.lines[:1] for step in ask(history, Question.FENCED, "n2").then} for history in histories)
    assert found == expected


def test_failover_is_played_from_the_failure_to_the_start(traces: Path) -> None:
    summary = TraceIndex([traces]).refresh()
    frames = play_failover(summary, find_marks(summary)[0]).frames
    service = [
        (change.state, change.node == "n2") for frame in frames for change in frame.changed if change.name == "vm:2"
    ]
    assert service == [("started", True), ("fence", True), ("recovery", True), ("started", False)]
    assert any("lost its power" in frame.text for frame in frames)
    rows = [row for frame in frames for row in frame.rows]
    assert rows[:3] == ["node.online.lost", "service.started.lost", "node.unknown.fence"]
    assert frames[-2].rows == ["worker.starting.up"]
    assert frames[-1].text == "the failover is complete"


def test_node_with_only_its_own_traces_shows_what_it_has_read(traces: Path) -> None:
    master = find_marks(TraceIndex([traces]).refresh())[0].node
    (other,) = {"n1", "n3"} - {master}
    summary = summarise(traces, traces / "nodes" / other)
    mark = find_marks(summary)[0]
    assert explain_event(summary, mark).answer.short.startswith("n2 was fenced, after it stopped responding.")
    texts = [frame.text for frame in play_failover(summary, mark).frames]
    assert f"{other} read that vm:2 changed from started to fence" in texts


@pytest.mark.parametrize("place", ["nodes/n3", ".", "absent"])
def test_moves_are_listed_once_and_explained_with_any_traces(traces: Path, place: str) -> None:
    summary = summarise(traces, traces / place)
    moves = [event for event in reversed(summary.events) if "moved_to" in event.about]
    assert [event.text.partition(": ")[2] for event in moves] == [
        "n2 was fenced, after it stopped responding",
        "an operator requested it",
        "n2 was fenced, after it stopped responding",
    ]
    answers = [explain_event(summary, event).answer for event in moves]
    assert [answer.short.partition(".")[0] for answer in answers] == [event.text for event in moves]
    assert ("lost its power" in answers[0].detail, bool(answers[0].missing)) == (place == ".", place != ".")
    assert len(find_marks(summary)) == 2


def test_index_follows_incomplete_lines_and_rotation(traces: Path, tmp_path: Path) -> None:
    source, file = traces / "nodes/n1/trace/lrm.jsonl", tmp_path / "trace/lrm.jsonl"
    text, expected = source.read_bytes(), TraceIndex([source]).refresh().events
    within_event = text.index(b"service_started")
    line_end = text.index(b"\n", within_event) + 1
    index = TraceIndex([tmp_path])
    file.parent.mkdir()
    file.write_bytes(text[:within_event])
    assert 0 < len(index.refresh().events) < len(expected)
    file.write_bytes(text[:line_end])
    file.rename(f"{file}.1")
    file.write_bytes(text[: text.index(b"}\n")] + b',"again":true}\n' + text[line_end:])
    assert index.refresh().events == expected


@pytest.mark.slow
@pytest.mark.parametrize("place", [".", "nodes/n1", "nodes/n2", "nodes/n3"])
def test_every_event_has_an_explanation(traces: Path, place: str) -> None:
    summary = summarise(traces, traces / place)
    assert all(explain_event(summary, event).answer.short for event in summary.events)
