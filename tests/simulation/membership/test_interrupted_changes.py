"""An invitation or a rejoin that ends halfway is no dead end for a pair."""

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.membership.etcd_member import REJOIN_FILE
from tests.simulation.daemons.generation_scenarios import recover_from_old_copy
from tests.simulation.daemons.simulated_machines import TIMING, Pair, Trio
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]


def has_learner(site: Pair | Trio) -> bool:
    data = site.sim.nodes["n1"].open_data
    return data is not None and any(member.is_learner for member in data.state.members.values())


def test_machine_departs_after_an_invitation_has_failed() -> None:
    site = Trio()
    site.sim.join("n3", "n1", is_witness=True)
    while not has_learner(site):
        site.run(0.01)
    site.power_off("n3")
    site.run(60)
    site.sim.boot_s = TIMING.reboot_s + 120
    site.shut_down("n2", "reboot")
    stayer, leaver = site.sim.nodes["n1"], site.sim.nodes["n2"]
    site.wait_until(180, lambda: not leaver.powered)
    site.assert_never(TIMING.reboot_s + 60, lambda: not (site.sim.can_reach_store(stayer) and leaver.is_on))
    site.wait_for_rejoin()


@pytest.mark.parametrize("moment", ["without data", "as a learner"])
def test_only_an_operator_uses_the_old_copy_after_the_survivor_has_died_during_the_rejoin(
    moment: str,
) -> None:
    recover_from_old_copy(is_learner=moment == "as a learner")


def test_finished_rejoin_leaves_no_permission_to_use_the_old_copy() -> None:
    pair = Pair()
    pair.shut_down("n2", "reboot")
    pair.wait_until(120, lambda: REJOIN_FILE in pair.sim.nodes["n2"].disk)
    pair.wait_for_rejoin()
    pair.run(3)
    assert REJOIN_FILE not in pair.sim.nodes["n2"].disk


@pytest.mark.parametrize("is_learner", [False, True])
def test_recover_uses_the_copy_of_the_last_rejoin_also_after_a_change_of_the_generation(*, is_learner: bool) -> None:
    pair = Pair()
    machine = pair.sim.nodes["n2"]

    def recover(name: str) -> None:
        recovery = pair.sim.recover(name)
        pair.wait_until(300, lambda: not recovery.process.alive)
        assert recovery.has_succeeded, recovery.error
        pair.run(10)

    pair.shut_down("n2", "reboot")
    pair.wait_until(120, lambda: pair.boot_numbers() == [1, 2])
    pair.wait_for_rejoin()
    pair.configure("ct:9", Resource("n1"))
    pair.wait_for_running("ct:9", within_s=60)
    pair.power_off("n1", "n2")
    pair.boot("n1")
    pair.run(5)
    recover("n1")
    pair.boot("n2")
    while not any(".old" in path for path in machine.disk) or (is_learner and not machine.open_data):
        pair.run(0.01)
    pair.power_off("n1")
    pair.run(20)
    recover("n2")
    assert "ct:9" in pair.resources
