"""`hacore why` and `hacore history` give the same answer on every machine, although each has only its own traces."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api.store_access import connect_store, read_unchecked
from hacore.admin.api.traces import Explainer
from hacore.admin.cli import main
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.pending import explain_waiting
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.why import Answer, Question
from hacore.core.documents.schema import STATUS, Resource
from hacore.core.errors import NotFoundError
from hacore.node.history.cluster_history import DAY_S, FAILOVERS, MAX_BYTES, ClusterHistory
from hacore.node.history.history_store import append, read_history
from hacore.node.trace.incident_files import copy_traces
from hacore.node.trace.reader import merge_traces, read_traces
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history
from tests.simulation.trace.test_explain import SERVICES, Action, ask, give_command, lose_store
from tests.simulation.tracing import untraced

pytestmark = untraced
ERROR_S = 0.05
"""By how much a simulated clock drifts between two readings of the time of day, at most."""
NODES = ("n1", "n2", "n3")
SID_BY_NODE = {node: sid for sid, node in SERVICES.items()}


def simulate(directory: Path, action: Action, seconds: float) -> Simulator:
    sim = Simulator(1)
    with record_history(sim, directory):
        sim.start_cluster(SERVICES, if_isolated="kill")
        sim.run(4.0)
        action(sim)
        sim.run(seconds)
    return sim


def ask_all(directory: Path, question: Callable[[Explainer], Answer]) -> dict[str, Answer]:
    """Return the answer on each machine, after checking that all have the same summary."""
    answers = {node: question(Explainer(directory / "machines" / node)) for node in NODES}
    assert len({(answer.short, answer.date) for answer in answers.values()}) == 1, answers
    return answers


def assert_traces_agree(directory: Path, question: Question, subject: str) -> None:
    """Assert that the traces have the entries of the history, and give the same answer without it."""
    traces = read_traces([directory])
    timeline = Timeline.of(traces, merge_traces(traces))
    with connect_store(directory / "machines/n1") as store:
        stored = read_history(store).entries
    assert len(timeline.history.entries) == len(stored)
    for entry in stored:
        traced = timeline.find_entry(entry)
        assert traced, entry
        assert replace(traced.entry, at_s=entry.at_s, since_s=entry.since_s) == entry
        assert (traced.entry.at_s, traced.entry.since_s) == pytest.approx((entry.at_s, entry.since_s), abs=ERROR_S)
    with_history = getattr(Explainer(directory / "machines/n1", [directory]), question)(subject)
    alone = ask(timeline, question, subject)
    assert (alone.short, alone.detail, alone.missing) == (with_history.short, with_history.detail, with_history.missing)
    assert (alone.first and alone.first.kind) == (with_history.first and with_history.first.kind)
    assert {(step.text, step.lines) for step in alone.then} == {(step.text, step.lines) for step in with_history.then}
    assert alone.at == pytest.approx(with_history.at, abs=ERROR_S)


@pytest.fixture(scope="module")
def power_cut(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str, str]:
    """The master loses its power and returns; then its successor dies. Returns the directory, old and new node."""
    directory, masters = tmp_path_factory.mktemp("power_cut"), list[str]()

    def cut_power(sim: Simulator) -> None:
        masters.append(Operator(sim).find_master())
        sim.power_off(masters[0], "power")
        sim.run(16.0)
        sim.boot(masters[0])
        sim.run(3.0)
        sim.kill(sim.nodes[Operator(sim).find_master()].daemons["crm"])

    sim = simulate(directory, cut_power, 1.0)
    return directory, masters[0], sim.store[STATUS].value["services"][SID_BY_NODE[masters[0]]]["node"]


@pytest.fixture
def copied(power_cut: tuple[Path, str, str], tmp_path: Path) -> tuple[Path, str]:
    """A machine with its own copy of that store, and without traces. Returns its directory, and the old master."""
    shutil.copy(power_cut[0] / "shared.db", tmp_path / "store.db")
    return tmp_path, power_cut[1]


def test_every_machine_explains_the_death_of_the_master(power_cut: tuple[Path, str, str]) -> None:
    directory, old, new = power_cut
    sid, reason = SID_BY_NODE[old], f"{old} was fenced, after it stopped responding."
    moved, fenced = ask_all(directory, lambda why: why.moved(sid)), ask_all(directory, lambda why: why.fenced(old))
    assert moved[old].short.startswith(f"{sid} moved from {old} to {new}: {reason} It ran again ")
    assert fenced[old].short.startswith(f"{reason} The whole machine went down")
    for node in NODES:
        for answer in (moved[node], fenced[node]):
            assert [text.startswith(f"the trace of {old},") for text in answer.missing] == [True] * (node != old)
            assert (answer.first and answer.first.kind) == ("machine" if node == old else None)
            beats = [step.at for step in answer.then if step.text.endswith("heartbeat for the last time")]
            assert beats == [pytest.approx(4.0, abs=0.5)], "the time of the power cut, by the simulated clock"
            assert any(f"became master in place of {old}" in step.text for step in answer.then)
    with pytest.raises(NotFoundError, match=f"the history has no fencing of {new}"):
        Explainer(directory / "machines" / old).fenced(new)


def test_given_traces_add_to_the_same_summary(power_cut: tuple[Path, str, str]) -> None:
    directory, old, new = power_cut
    alone, complete = (Explainer(directory / "machines" / new, places).fenced(old) for places in ((), [directory]))
    assert (complete.short, complete.missing) == (alone.short, ())
    assert "lost its power" in complete.detail


def test_history_and_traces_give_the_same_answers(power_cut: tuple[Path, str, str]) -> None:
    directory, old, _ = power_cut
    assert_traces_agree(directory, Question.FENCED, old)
    assert_traces_agree(directory, Question.MOVED, SID_BY_NODE[old])


def test_rotated_trace_invents_no_entries(power_cut: tuple[Path, str, str], tmp_path: Path) -> None:
    """The trace begins with a decision, without the read on which it rests."""
    directory, old, _ = power_cut
    first, *later = (directory / "nodes" / old / "trace/crm.jsonl").read_text().splitlines()
    lines = list(takewhile(lambda line: '"begin":' not in line, later))
    last_decision = max(number for number, line in enumerate(lines) if '"decided"' in line)
    (rotated := tmp_path / "crm.jsonl").write_text("\n".join([f'{first[:-1]},"again":true}}', *lines[last_decision:]]))
    traces = read_traces([rotated])
    assert not Timeline.of(traces, merge_traces(traces)).history.entries


def test_history_is_the_same_everywhere_and_can_be_filtered(power_cut: tuple[Path, str, str]) -> None:
    directory, old, new = power_cut
    sid = SID_BY_NODE[old]
    (output,) = {CliRunner().invoke(main, ["-C", f"{directory}/machines/{node}", "history"]).output for node in NODES}
    assert f"{sid} moved from {old} to {new}: {old} was fenced, after it stopped responding\n" in output
    with Cluster.open(directory / "machines" / old) as cluster:
        entries = cluster.history(sid).entries
        assert all(sid in entry.services for entry in entries)
        assert entries[-2] in cluster.history(new).entries
        assert cluster.history(sid, since_s=entries[-2].at_s).entries == entries[-2:]
        latest = cluster.history(sid, limit=1)
        assert (latest.entries, latest.omitted) == (entries[-1:], len(entries) - 1)


def test_failover_is_explained_after_a_month_of_storms(copied: tuple[Path, str]) -> None:
    """The storms repeat all events, on the same nodes, for another service. No traces are left."""
    directory, old = copied
    before = Explainer(directory).moved(SID_BY_NODE[old])
    with connect_store(directory) as store:
        entries = read_history(store).entries
        storms = [
            replace(
                entry,
                at_s=entry.at_s + day * DAY_S + count * 60,
                revision=entry.revision + (day * 100 + count) * 1000,
                services=["proc:loop"] if entry.services else [],
            )
            for day in (1, 2, 29, 30)
            for count in range(50)
            for entry in entries
        ]
        for key in MAX_BYTES:
            append(store, key, [entry for entry in storms if entry.document == key])
        assert FAILOVERS in read_history(store).dropped_until_s
    after = Explainer(directory).moved(SID_BY_NODE[old])
    assert (after.short.partition(".")[0], after.date) == (before.short.partition(".")[0], before.date)


def test_lost_decisions_are_named(power_cut: tuple[Path, str, str], copied: tuple[Path, str]) -> None:
    directory, old = copied
    with connect_store(directory) as store:
        kept = [e for e in read_history(store).entries if e.document == FAILOVERS and e.states[-1] != "fence"]
        store.transact({}, {FAILOVERS: None})
        append(store, FAILOVERS, kept)
    answer = Explainer(directory).fenced(old)
    assert answer.short == f"{old} was fenced."
    assert answer.missing[0].startswith(f"the decision that marked {old}")
    with_own_trace = Explainer(directory, [power_cut[0] / "nodes" / old]).fenced(old)
    assert with_own_trace.missing == answer.missing[:1], "the trace is complete"
    with_all_traces = Explainer(directory, [power_cut[0]]).fenced(old)
    assert with_all_traces.first
    assert with_all_traces.first.kind == "power"


def test_kept_traces_are_used_after_rotation(power_cut: tuple[Path, str, str], copied: tuple[Path, str]) -> None:
    directory, old = copied
    shutil.copytree(power_cut[0] / "nodes" / old / "trace", directory / "trace")
    expected = Explainer(directory).fenced(old).detail
    copy_traces(directory, 60.0)
    for file in directory.glob("trace/*"):
        first, *_, last = file.read_text().splitlines()
        file.write_text(f'{first[:-1]},"again":true}}\n{last}\n')
    answer = Explainer(directory).fenced(old)
    assert (answer.detail, answer.missing) == (expected, ())
    assert answer.first
    assert "incidents/1970-01-01T0001Z/" in answer.first.lines[0]


def test_trace_that_lost_its_end_is_not_trusted(power_cut: tuple[Path, str, str], copied: tuple[Path, str]) -> None:
    directory, old = copied
    shutil.copytree(power_cut[0] / "nodes" / old / "trace", directory / "trace")
    for file in directory.glob("trace/*"):
        file.write_text("".join(file.read_text().splitlines(keepends=True)[:40]))
    answer = Explainer(directory).fenced(old)
    assert (answer.first, answer.detail) == (None, "")
    assert answer.missing == (f"the lines of that time in the trace of {old}, which were lost or rotated",)


def configure_stuck(sim: Simulator) -> None:
    Operator(sim).configure("vm:2", Resource("n2", "stopped", fence_if_stuck=True))
    sim.services.stuck.add("vm:2")


def lose_answers(sim: Simulator) -> None:
    after_timeout = partial(sim.schedule, sim.timing.max_call_s + 0.01)
    sim.defer_write = lambda _, request: after_timeout if STATUS in request.writes else None
    give_command("relocate vm:2 n3")(sim)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("action", "seconds", "question", "expected"),
    [
        (give_command("relocate vm:2 n3"), 4, "moved vm:2", "vm:2 moved from n2 to n3: an operator requested it."),
        (give_command("enable-node-maintenance n2"), 5, "moved vm:2", ": n2 was in maintenance."),
        (give_command("fence n2"), 2, "fenced n2", "n2 is being fenced, because an operator requested it."),
        (configure_stuck, 4, "fenced n2", "fenced, because vm:2 could not be stopped there"),
        (lose_store(*NODES, seconds=5), 8, "outage n2", "n2 kept its services, and renewed its lock again after 5."),
        (lambda sim: sim.cut("n2"), 5, "outage n2", "needed no reset: the LRM of n2 killed vm:2 (it"),
    ],
)
def test_causes_are_named(tmp_path: Path, action: Action, seconds: float, question: str, expected: str) -> None:
    simulate(tmp_path, action, seconds)
    method, subject = question.split()
    assert expected in ask_all(tmp_path, lambda why: getattr(why, method)(subject))["n1"].short
    assert_traces_agree(tmp_path, Question(method), subject)


def test_decision_whose_answer_was_lost_is_recorded(tmp_path: Path) -> None:
    simulate(tmp_path, lose_answers, 8.0)
    assert ask_all(tmp_path, lambda why: why.moved("vm:2"))["n1"].short.endswith("an operator requested it.")
    assert_traces_agree(tmp_path, Question.MOVED, "vm:2")


def test_waiting_is_explained_from_the_documents(tmp_path: Path) -> None:
    simulate(tmp_path, lambda sim: sim.power_off("n2", "power"), 6.0)
    with connect_store(tmp_path / "machines/n1") as store:
        documents = read_unchecked(store)

    def explain(sid: str, *, has_master: bool = True) -> str:
        return explain_waiting(ClusterView(documents, 0.0, has_master), ClusterHistory(), sid, None).short

    assert explain("vm:1") == "vm:1 waits for nothing: it runs on n1."
    assert "vm:2 on n2: requested started, now in state fence" in explain("vm:2")
    assert "is master, but does not renew its lock" in explain("vm:1", has_master=False)
