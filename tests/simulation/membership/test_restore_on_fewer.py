"""After a restore, a confirmation releases the services of a node that does not return."""

import pytest

from hacore.core.documents.resources import Resource
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.members.machine_simulator import MachineSimulator
from tests.simulation.daemons.simulated_machines import SERVICES, TIMING, Machines
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]


def restore_on_n1(nodes: int, sid: str = "ct:2") -> Machines:
    """Return a restored cluster, in which the service waits for n2."""
    sim = MachineSimulator(1, nodes=nodes, timing=TIMING)
    site = Machines(sim, {"ct:1": "n1", sid: "n2"}, dict(EtcdBackend.timing), 60)
    backup = sim.save_backup()
    site.power_off(*sim.nodes)
    sim.replace_machine("n1")
    sim.restore("n1", backup)
    site.wait_for_running("ct:1", within_s=120)
    site.assert_runs_on(TIMING.reboot_s + 30, sid)
    return site


@pytest.mark.parametrize(("nodes", "sid"), [(2, "ct:2"), (3, "ct:2"), (3, "guest:2")])
def test_confirmation_releases_the_service_and_the_node_can_be_removed(nodes: int, sid: str) -> None:
    site = restore_on_n1(nodes, sid)
    site.confirm_off("n2")
    site.wait_for_start(sid, "n1", 60)
    removal = site.sim.remove_member("n1", "n2")
    site.wait_until(120, lambda: not removal.process.alive)
    assert removal.has_succeeded, removal.error
    site.assert_running(30, *site.sids)


def test_status_advises_the_confirmation() -> None:
    warnings = restore_on_n1(3).read_status().warnings
    assert [warning.commands for warning in warnings if warning.subject == "ct:2"] == [("node fence n2 --already-off",)]


def test_confirmation_releases_no_service_that_runs_on_a_third_node() -> None:
    site = Machines(MachineSimulator(1, nodes=3, timing=TIMING), SERVICES, dict(EtcdBackend.timing), 60)
    site.power_off("n2")
    site.wait_for_recovery("ct:2", "n2", 60)
    site.start_by_hand("ct:3", "n3")
    site.configure("ct:3", Resource("n2"))
    site.wait_for_state("ct:3", "new")
    site.confirm_off("n2")
    site.assert_state(60, "ct:3", "new")
    site.stop_by_hand("ct:3", "n3")
    site.wait_for_running("ct:3", within_s=60)


def test_confirmation_does_not_count_for_a_service_that_is_added_later() -> None:
    site = restore_on_n1(3)
    site.confirm_off("n2")
    site.wait_for_start("ct:2", "n1", 60)
    site.boot("n2")  # it cannot join, so its lock stays as it was at the confirmation
    site.start_by_hand("ct:3", "n2")
    site.configure("ct:3", Resource("n2"))
    site.assert_runs_on(60, "ct:3", "n2")
