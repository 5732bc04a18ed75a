"""The site with HAProxy, whose clients are in a network of their own, as on a tagged VLAN of the nodes' port."""

from __future__ import annotations

import time
from contextlib import ExitStack

from hacore.core.findings.codes import WarningCode
from tests.system.deploy.machines import NAMES, DeployedCluster
from tests.system.sites.events import power_loss
from tests.system.sites.haproxy_site import ADDRESS, HaproxySite
from tests.system.sites.site import ACTIVE, Site
from tests.system.sites.watch import MAX_GAP_S, Watch


class VlanSite(HaproxySite):
    """Each node has a second address, in the subnet of the virtual one. The cluster uses only the first."""

    _subnet: str

    def create_machines(self) -> DeployedCluster:
        cluster = super().create_machines()
        self._subnet = cluster.net.add_vlan()
        for number, node in enumerate(self.nodes, 1):
            line = f"Address={self.address(number)}/24"
            cluster.run_ok(node, f"echo {line} >> /etc/systemd/network/eth0.network; networkctl reload")
        return cluster

    def address(self, number: int) -> str:
        return f"{self._subnet}.{number}"

    def adapt_guide(self) -> dict[str, str]:
        return {"10.0.0.50": self.address(50)}

    def copy_examples(self) -> None:
        super().copy_examples()
        file = self.cluster.checkout / "haproxy.toml"
        file.write_text(file.read_text().replace(super().address(50), self.address(50)))


def lost_vlan(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Take the clients' VLAN from the switch port of the active node, which keeps its carrier."""
    repairs.enter_context(site.cluster.net.remove_from_vlan(NAMES.index(ACTIVE)))
    time.sleep(MAX_GAP_S)
    watch.wait_until_served()


def lost_vlan_of_standby(site: Site, watch: Watch, repairs: ExitStack) -> None:
    """Take it from the node that would take over, and cut the active node's power when `status` has noticed that."""
    standby = site.manager.find_standby(ADDRESS)
    repairs.enter_context(site.cluster.net.remove_from_vlan(NAMES.index(standby)))
    site.cluster.wait_for_warning(site.machines[standby], WarningCode.STANDBY_NOT_READY, ADDRESS, standby, "network")
    power_loss(site, watch, repairs)
