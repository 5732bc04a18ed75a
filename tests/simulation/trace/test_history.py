"""`hacore why` and `hacore history` explain a failover from the store, and name what the history lacks."""

from __future__ import annotations

import re
import shutil
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore import Cluster
from hacore.admin.api.store_access import connect_store
from hacore.core.documents.document_keys import STATUS
from hacore.node.history.cluster_history import DAY_S, FAILOVERS, MAX_BYTES
from hacore.node.history.history_store import append, read_history
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.tracing import untraced
from tests.support import simulated_incidents
from tests.support.simulated_incidents import ask, fail_start, give_command
from tests.unit.admin.cli.transcript import compare_with_golden

pytestmark = untraced
OLD, NEW, SID = "n3", "n1", "ct:3"
"""The first master, the node to which its service goes, and that service."""


simulate = partial(simulated_incidents.simulate, healthy_s=4.0)


@pytest.fixture(scope="module")
def power_cut(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The master loses its power and returns; then its successor dies."""

    def cut_power(sim: Simulator) -> None:
        sim.power_off(OLD, "power")
        sim.run(16.0)
        sim.boot(OLD)
        sim.run(3.0)
        sim.kill(sim.nodes[Operator(sim).find_master()].daemons["crm"])

    simulate(directory := tmp_path_factory.mktemp("power_cut"), cut_power, 1.0)
    return directory


@pytest.fixture
def directory(power_cut: Path, tmp_path: Path) -> Path:
    """A copy of that store."""
    shutil.copy(power_cut / "store.db", tmp_path)
    return tmp_path


def test_death_of_the_master_is_explained(directory: Path) -> None:
    moved, fenced = ask(directory, SID), ask(directory, OLD)
    assert re.search(f"It moved from {OLD} to {NEW} at .*: {OLD} was fenced, after it stopped answering", moved.text)
    assert "The whole machine went down" in fenced.text
    for answer in (moved, fenced):
        beats = [step.at_s for step in answer.timeline if step.text.endswith("heartbeat for the last time")]
        assert beats == [pytest.approx(3.5, abs=0.5)], "the round before the power cut, by the simulated clock"
        assert any(f"became master in place of {OLD}" in step.text for step in answer.timeline)
    assert "No fencing, reset or outage" in ask(directory, NEW).text


def test_output(directory: Path) -> None:
    with compare_with_golden("history", directory) as transcript:
        transcript.note(f"{OLD} has lost its power, and is back")
        for line in ("history", "history -n 2", f"history {SID} --verbose"):
            transcript.run(line)
        simulate(directory, fail_start, 40.0)
        transcript.note("vm:2 cannot start anywhere")
        transcript.run("history vm:2")
        simulate(directory, lambda sim: sim.send_signal(sim.nodes["n2"], "lrm", "restart"), 3.0)
        transcript.note("hacore is reloaded on n2")
        transcript.run("history vm:2")


def test_history_can_be_filtered(directory: Path) -> None:
    with Cluster.open(directory) as cluster:
        entries = cluster.history(SID).entries
        assert all(SID in entry.services for entry in entries)
        assert entries[-2] in cluster.history(NEW).entries
        assert cluster.history(SID, since_s=entries[-2].at_s).entries == entries[-2:]
        latest = cluster.history(SID, limit=1)
        assert (latest.entries, latest.omitted) == (entries[-1:], len(entries) - 1)


def test_failover_is_explained_after_a_month_of_storms(directory: Path) -> None:
    """The storms repeat all events, on the same nodes, for another service."""
    before = ask(directory, SID)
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
    after = ask(directory, SID)
    assert (after.text.split(".")[:2], after.at_s) == (before.text.split(".")[:2], before.at_s)


def test_lost_decisions_are_named(directory: Path) -> None:
    with connect_store(directory) as store:
        kept = [e for e in read_history(store).entries if e.document == FAILOVERS and e.states[-1] != "fence"]
        store.transact({}, {FAILOVERS: None})
        append(store, FAILOVERS, kept)
    answer = ask(directory, OLD)
    assert re.search(r"It was fenced at [\d:]+ UTC\.$", answer.text)
    assert answer.missing[0].startswith(f"the decision to fence {OLD}")


def lose_answers(sim: Simulator) -> None:
    after_timeout = partial(sim.schedule, sim.timing.max_call_s + 0.01)
    sim.defer_write = lambda _, request: after_timeout if STATUS in request.writes else None
    give_command("relocate vm:2 n3")(sim)


def test_decision_whose_answer_was_lost_is_recorded(tmp_path: Path) -> None:
    simulate(tmp_path, lose_answers, 8.0)
    assert ask(tmp_path, "vm:2").text.endswith("an operator requested it.")
