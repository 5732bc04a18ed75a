"""`hacore why` and `hacore history` explain a failover from the store, and name what the history lacks."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api.store_access import connect_store, read_unchecked
from hacore.admin.cli import main
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.pending import explain_waiting
from hacore.core.documents.schema import STATUS, Resource
from hacore.core.errors import NotFoundError
from hacore.node.history.cluster_history import DAY_S, FAILOVERS, MAX_BYTES, ClusterHistory
from hacore.node.history.history_store import append, read_history
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history
from tests.simulation.trace.test_explain import SERVICES, Action, ask, give_command, lose_store
from tests.simulation.tracing import untraced

pytestmark = untraced
NODES = ("n1", "n2", "n3")
SID_BY_NODE = {node: sid for sid, node in SERVICES.items()}


def simulate(directory: Path, action: Action, seconds: float) -> Simulator:
    sim = Simulator(1)
    with record_history(sim, directory):
        sim.start_cluster(SERVICES)
        sim.run(4.0)
        action(sim)
        sim.run(seconds)
    return sim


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
    """A copy of that store. Returns its directory, and the old master."""
    shutil.copy(power_cut[0] / "store.db", tmp_path / "store.db")
    return tmp_path, power_cut[1]


def test_death_of_the_master_is_explained(power_cut: tuple[Path, str, str]) -> None:
    directory, old, new = power_cut
    sid, reason = SID_BY_NODE[old], f"{old} was fenced, after it stopped responding."
    moved, fenced = ask(directory, f"moved {sid}"), ask(directory, f"fenced {old}")
    assert moved.short.startswith(f"{sid} moved from {old} to {new}: {reason} It ran again ")
    assert fenced.short.startswith(f"{reason} The whole machine went down")
    for answer in (moved, fenced):
        beats = [step.at for step in answer.then if step.text.endswith("heartbeat for the last time")]
        assert beats == [pytest.approx(4.0, abs=0.5)], "the time of the power cut, by the simulated clock"
        assert any(f"became master in place of {old}" in step.text for step in answer.then)
    with pytest.raises(NotFoundError, match=f"the history has no fencing of {new}"):
        ask(directory, f"fenced {new}")


def test_history_can_be_filtered(power_cut: tuple[Path, str, str]) -> None:
    directory, old, new = power_cut
    sid = SID_BY_NODE[old]
    output = CliRunner().invoke(main, ["-C", str(directory), "history"]).output
    assert f"{sid} moved from {old} to {new}: {old} was fenced, after it stopped responding\n" in output
    with Cluster.open(directory) as cluster:
        entries = cluster.history(sid).entries
        assert all(sid in entry.services for entry in entries)
        assert entries[-2] in cluster.history(new).entries
        assert cluster.history(sid, since_s=entries[-2].at_s).entries == entries[-2:]
        latest = cluster.history(sid, limit=1)
        assert (latest.entries, latest.omitted) == (entries[-1:], len(entries) - 1)


def test_failover_is_explained_after_a_month_of_storms(copied: tuple[Path, str]) -> None:
    """The storms repeat all events, on the same nodes, for another service."""
    directory, old = copied
    before = ask(directory, f"moved {SID_BY_NODE[old]}")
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
    after = ask(directory, f"moved {SID_BY_NODE[old]}")
    assert (after.short.partition(".")[0], after.date) == (before.short.partition(".")[0], before.date)


def test_lost_decisions_are_named(copied: tuple[Path, str]) -> None:
    directory, old = copied
    with connect_store(directory) as store:
        kept = [e for e in read_history(store).entries if e.document == FAILOVERS and e.states[-1] != "fence"]
        store.transact({}, {FAILOVERS: None})
        append(store, FAILOVERS, kept)
    answer = ask(directory, f"fenced {old}")
    assert answer.short == f"{old} was fenced."
    assert answer.missing[0].startswith(f"the decision that marked {old}")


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
        (lambda sim: sim.cut("n2"), 5, "outage n2", "needed a reset: the LRM of n2 had to give up vm:2 (it"),
    ],
)
def test_causes_are_named(tmp_path: Path, action: Action, seconds: float, question: str, expected: str) -> None:
    simulate(tmp_path, action, seconds)
    assert expected in ask(tmp_path, question).short


def test_decision_whose_answer_was_lost_is_recorded(tmp_path: Path) -> None:
    simulate(tmp_path, lose_answers, 8.0)
    assert ask(tmp_path, "moved vm:2").short.endswith("an operator requested it.")


def test_waiting_is_explained_from_the_documents(tmp_path: Path) -> None:
    simulate(tmp_path, lambda sim: sim.power_off("n2", "power"), 6.0)
    with connect_store(tmp_path) as store:
        documents = read_unchecked(store)

    def explain(sid: str, *, has_master: bool = True) -> str:
        return explain_waiting(ClusterView(documents, 0.0, has_master), ClusterHistory(), sid).short

    assert explain("vm:1") == "vm:1 waits for nothing: it runs on n1."
    assert "vm:2 on n2: requested started, now in state fence" in explain("vm:2")
    assert "is master, but does not renew its lock" in explain("vm:1", has_master=False)
