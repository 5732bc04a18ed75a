"""The sites under other managers. Each follows hacore's guide, with another step in place of `hacore apply`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar

from benchmarks.comparison.rival_managers import KeepalivedManager, PacemakerManager
from benchmarks.pacemaker.installation import INSTALL_PACEMAKER, PROTECT_HOST, write_installation
from tests.system.sites.haproxy_site import HaproxySite
from tests.system.sites.manager import Manager
from tests.system.sites.namespace_site import SITES_ROOT, NamespaceSite, SiteCluster
from tests.system.sites.postgresql_site import PostgresqlSite

CONFIGURATION = Path(__file__).with_name("configuration")
RIVALS_ROOT = SITES_ROOT.with_name("rivals")

PREPARE_RIVALS = """
if [ ! -e etc/systemd/network/eth0.network ]; then
    systemctl --quiet --root=. disable corosync pacemaker sbd pcsd pcsd-ruby logd keepalived
fi
"""

START_PACEMAKER = """
mkdir /etc/systemd/system/sbd.service.d
printf '[Service]\\nExecStartPre=modprobe softdog\\n' > /etc/systemd/system/sbd.service.d/watchdog.conf
systemctl daemon-reload
systemctl start pacemaker
"""


class RivalCluster(SiteCluster):
    """The machines of the sites, which also have the packages of Pacemaker and keepalived."""

    roots = {13: RIVALS_ROOT}  # noqa: RUF012 - as in the base class
    prepare = PREPARE_RIVALS + PROTECT_HOST + SiteCluster.prepare

    def describe(self) -> str:
        script = "journalctl -n 80 -u corosync -u sbd -u pacemaker -u keepalived | cut -c -300"
        return "\n".join(machine.run(script).stdout for machine in self.running_machines().values())


class RivalSite(NamespaceSite):
    """A site on such machines."""

    cluster_class = RivalCluster
    files: ClassVar[Sequence[str]]
    """Those of CONFIGURATION that the machines have in their current directory."""

    def copy_configuration(self) -> None:
        for name in self.files:
            self.copy_with_own_addresses(CONFIGURATION / name, name)


class PacemakerSite(RivalSite, PostgresqlSite):
    """The PostgreSQL site under Pacemaker, corosync and sbd."""

    services = ("postgresql", "shop")
    files = ("corosync.conf", "pacemaker.sh")

    def set_up_manager(self) -> Manager:
        self.copy_configuration()
        write_installation(self.cluster.checkout)
        self.run_on(self.nodes, INSTALL_PACEMAKER + START_PACEMAKER)
        manager = PacemakerManager(self)
        self.cluster.wait_for("Pacemaker's nodes", manager.are_nodes_online)
        return manager

    def adapt_guide(self) -> dict[str, str]:
        return super().adapt_guide() | {
            "hacore apply postgresql.toml": "sh pacemaker.sh",
            # Each node records only its own runs, so after a move the timer would repeat one of another node.
            "Persistent=true": "Persistent=false",
        }


class KeepalivedSite(RivalSite, HaproxySite):
    """The HAProxy site under keepalived."""

    files = ("keepalived.conf",)
    skipped_steps = ("The address",)

    def set_up_manager(self) -> Manager:
        self.copy_configuration()
        self.run_on(self.nodes, "install -m 644 keepalived.conf /etc/keepalived; systemctl enable --now keepalived")
        return KeepalivedManager(self)
