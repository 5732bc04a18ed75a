"""`why` names the node that has cut a machine's power, and shows whether the machine was switched on again."""

from pathlib import Path

import pytest

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.settings_document import NEW_CLUSTER_SETTINGS
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.simulator import Simulator
from tests.simulation.tracing import traced_in_long_tests
from tests.support.simulated_incidents import Action, ask, combine, cut_off, give_command, lose_power, simulate

pytestmark = [traced_in_long_tests, pytest.mark.thorough]

CUT = "cut the power of n2"
FOUND_OFF = "The fence devices reported that n2 is off"


def add_devices(sim: Simulator) -> None:
    sim.write(SETTINGS, {**NEW_CLUSTER_SETTINGS, "fencing": fencing_setting(sim.nodes)})
    sim.fence_devices.behaviours = ["works"]


def break_power_on(sim: Simulator) -> None:
    sim.fence_devices.power_on_behaviours = ["fails"]


def heal(sim: Simulator) -> None:
    sim.heal("n2")


@pytest.mark.parametrize(
    ("fault", "phrases"),
    [
        (combine(cut_off, 12, heal), [CUT, "switched n2 on again"]),
        (combine(break_power_on, cut_off), [CUT, "could not switch n2 on again: the device failed"]),
        (give_command("fence n2"), [CUT, "did not switch n2 on again, because an operator has fenced it"]),
        (lose_power, [FOUND_OFF, "It was off already, so hacore did not switch it on"]),
    ],
    ids=["switched on", "device fails", "fenced by an operator", "off already"],
)
def test_why_shows_who_has_cut_the_power(tmp_path: Path, fault: Action, phrases: list[str]) -> None:
    simulate(tmp_path, combine(add_devices, 2, fault), 40)
    text = ask(tmp_path, "n2").text
    assert [phrase for phrase in phrases if phrase not in text] == []
    assert (CUT in text) == (CUT in phrases)
    assert (FOUND_OFF in text) == (FOUND_OFF in phrases)
    assert "as in a power loss" not in text
