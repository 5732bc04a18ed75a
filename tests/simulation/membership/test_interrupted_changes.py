"""An invitation or a rejoin that ends halfway is no dead end for a pair."""

import pytest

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
