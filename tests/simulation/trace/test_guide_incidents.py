"""The incidents that the guides explain with `why` and `history`, simulated with the names of those guides."""

from pathlib import Path

import pytest

from hacore.admin.api.status_reader import StatusReader
from hacore.core.documents.document_keys import RULES
from hacore_lab.sim.simulator import Simulator
from tests.simulation.recorded_history import record_history
from tests.simulation.tracing import untraced
from tests.support.simulated_incidents import Action, combine, read_evidence
from tests.unit.admin.cli.fake_cluster import NODES, make_stored_rule
from tests.unit.admin.cli.transcript import compare_with_golden

pytestmark = untraced


def lose_power(sim: Simulator) -> None:
    sim.power_off("node2", "power")


def boot(sim: Simulator) -> None:
    sim.boot("node2")


def pin(sim: Simulator) -> None:
    sim.write(RULES, {"home": make_stored_rule("node-affinity", "proc:web", nodes={"node2": 0}, strict=True)})


INCIDENTS: dict[str, tuple[Action, *tuple[str, ...]]] = {
    "node2 has just lost its power": (combine(lose_power, 7), "why", "why proc:web", "why node2"),
    "node2 is back": (combine(lose_power, 15, boot, 5), "why proc:web", "why node2", "history"),
    "proc:web is allowed only on the lost node": (combine(pin, lose_power, 20), "why proc:web"),
}


@pytest.mark.thorough
def test_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(StatusReader, "read_view", lambda _: read_evidence(tmp_path)[0])  # as if it still ran
    with compare_with_golden("guide incidents", tmp_path) as transcript:
        for situation, (incident, *commands) in INCIDENTS.items():
            for file in tmp_path.glob("store.db*"):
                file.unlink()
            sim = Simulator(1, nodes=NODES)
            with record_history(sim, tmp_path):
                sim.start_cluster({"proc:db": "node1", "proc:web": "node2"})
                sim.run(8.0)
                incident(sim)
            transcript.note(situation)
            for command in commands:
                transcript.run(command)
