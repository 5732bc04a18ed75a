"""Two nodes and a witness: the last node survives a reboot of the witness, if a device can fence that node."""

import pytest

from hacore.core.documents.lrm_status import agent_lock_of
from hacore.core.documents.node_reports import DEVICES_REPORT
from tests.simulation.daemons.simulated_machines import SERVICES, Trio
from tests.simulation.tracing import untraced

pytestmark = [untraced, pytest.mark.thorough]
AWAY_S = 300.0


class LastNode(Trio):
    """n2 is dead, and all services run on n1."""

    def __init__(self, services: dict[str, str] = SERVICES, *, has_devices: bool = True) -> None:
        super().__init__(services, has_devices=has_devices)
        self.add_witness()
        self.sim.nodes["n2"].is_defective = True
        self.power_off("n2")
        self.wait_until(60, lambda: self.nodes["n1"].running == services.keys())

    def list_peers(self) -> tuple[str, ...]:
        return agent_lock_of(self.snapshot, "n1").peers

    def repair_n2(self) -> None:
        self.sim.nodes["n2"].is_defective = False
        self.boot("n2")


@pytest.mark.parametrize("services", [SERVICES, {"ct:1": "n1"}, {"ct:2": "n2"}], ids=["both", "standby", "active"])
def test_last_node_keeps_its_services_while_the_witness_is_away(services: dict[str, str]) -> None:
    site = LastNode(services)
    site.run(10)
    site.power_off("n3")
    site.assert_uninterrupted(AWAY_S)
    site.boot("n3")
    site.assert_uninterrupted(60)


@pytest.mark.parametrize("device", ["none", "failing"])
def test_last_node_without_a_working_device_is_reset_and_so_needs_no_operator(device: str) -> None:
    site = LastNode(has_devices=device != "none")
    site.devices.behaviours = ["fails"]
    if device == "failing":
        site.sim.write(DEVICES_REPORT.key("n2"), {"n1": ["fence_ipmilan status timed out"]})
    site.run(10)
    site.cut("n1")
    site.wait_for_power_off("n1")
    site.repair_n2()
    site.wait_until(120, lambda: site.nodes["n2"].running == SERVICES.keys())


@pytest.mark.parametrize("has_device_failed", [False, True])
def test_returning_node_recovers_the_services_only_after_a_power_off(has_device_failed: bool) -> None:
    site = LastNode()
    site.run(10)
    site.cut("n1")
    if has_device_failed:
        site.devices.behaviours = ["fails"]
    site.repair_n2()
    if has_device_failed:
        site.assert_uninterrupted(AWAY_S)
        assert ("node fence n1 --already-off",) in [warning.commands for warning in site.read_status().warnings]
        site.power_off("n1")
        site.confirm_off("n1")
    site.wait_until(120, lambda: site.nodes["n2"].running == SERVICES.keys())


def test_node_that_has_returned_is_listed_again() -> None:
    site = LastNode()
    site.wait_until(30, lambda: site.list_peers() == ("n1",))
    site.repair_n2()
    site.wait_until(60, lambda: site.list_peers() == ("n1", "n2"))
