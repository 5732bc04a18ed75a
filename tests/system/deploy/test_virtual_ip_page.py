"""What docs/recipes/haproxy.md states about network managers, with those of Debian 13, behind the guide's firewall."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import select_subjects
from tests.support.needs import needs
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    NAMES,
    PREPARE,
    PRODUCTION,
    ROOTS,
    DeployedCluster,
    read_block,
    read_blocks,
)

NETWORK_ROOT = ROOTS[13].with_name("network")
pytestmark = [*DEPLOY_MARKS, needs(str(NETWORK_ROOT)), pytest.mark.search]

SID = "proc:web"
VIRTUAL = ("10.0.0.50/24", "2001:db8::50/64")
MARKERS = {"IPv4": "10.0.0.60", "IPv6": "2001:db8::60"}
"""Addresses like the virtual ones that hacore does not put back, so they show what the network manager has done."""
ADD_MARKERS = f"""
ip address add {MARKERS["IPv4"]}/32 dev eth0
ip address add {MARKERS["IPv6"]}/64 dev eth0 nodad preferred_lft 0
"""
CARRIER_LOSS = "a loss of carrier"
CARRIER_LOSS_S = 2.0
"""The kernel reports a change of the carrier up to a second late."""
RESTART_NETWORKD = "systemctl restart systemd-networkd"
DROP_IN = "/etc/systemd/network/eth0.network.d/hacore.conf"
FIREWALL = read_block(PRODUCTION, "A firewall, on each machine")

PREPARE_MANAGERS = """
own=$(awk "/ $name\\$/ { print \\$1 }" etc/hosts)
if [ "$name" = beta ]; then
    profile=etc/NetworkManager/system-connections/lan.nmconnection
    printf '[connection]\\nid=lan\\ntype=ethernet\\ninterface-name=eth0\\n' > $profile
    printf '[ipv%s]\\nmethod=manual\\naddress1=%s\\n' 4 $own/24 6 2001:db8::2/64 >> $profile
    chmod 600 $profile
    # Otherwise NetworkManager would take the interface for one that another program manages.
    ip address flush dev eth0
else
    systemctl --quiet --root=. disable NetworkManager
    systemctl --quiet --root=. enable systemd-networkd
    printf '[Match]\\nName=eth0\\n[Network]\\n' > etc/systemd/network/eth0.network
    printf 'Address=%s\\n' $own/24 2001:db8::${own##*.}/64 >> etc/systemd/network/eth0.network
fi
"""


class ManagedCluster(DeployedCluster):
    """Machines whose network systemd-networkd manages; on beta, NetworkManager does."""

    roots = {13: NETWORK_ROOT}  # noqa: RUF012 - a Mapping in the base class
    prepare = PREPARE + PREPARE_MANAGERS

    def wait_for_manager(self, name: str) -> None:
        """Wait until the machine's network manager has configured the interface."""
        test = "networkctl list eth0 | grep 'routable *configured'"
        if name == "beta":
            test = "nmcli -g GENERAL.STATE device show eth0 | grep -x '100 (connected)'"
        self.wait_for_success(self.machines[name], test)

    def has_address(self, name: str, address: str) -> bool:
        return bool(self.run_ok(name, f"ip address show to {address.partition('/')[0]} -tentative"))

    def has_complete_service(self, name: str) -> bool:
        """Whether the machine runs the service with its addresses, and has finished putting them back."""
        if not all(self.has_address(name, address) for address in VIRTUAL):
            return False
        last_step = self.run_ok(name, "journalctl -u hacore -o cat | grep -o 'member_[a-z]*' | tail -n 1").strip()
        status = self.operate(name).try_status()
        is_running = status is not None and status.service_states[SID] is ServiceState.RUNNING
        return is_running and last_step == "member_started"

    def bring_service_to(self, name: str) -> None:
        if name not in self.find_web_service():
            self.operate(name).move(SID, name)
        self.wait_for(f"the service on {name}", lambda: self.has_complete_service(name))

    def list_removed(self, name: str, event: str) -> list[str]:
        """Run a command or CARRIER_LOSS, and return the families whose addresses the network manager has removed.

        In any case, the service must get its addresses back, and keep its process.
        """
        process = self.find_web_service()
        self.run_ok(name, ADD_MARKERS)
        if event == CARRIER_LOSS:
            self.net.unplug(NAMES.index(name))
            time.sleep(CARRIER_LOSS_S)
            self.net.plug(NAMES.index(name))
        else:
            self.run_ok(name, event)
        self.wait_for_manager(name)
        removed = [family for family, marker in MARKERS.items() if not self.has_address(name, marker)]
        for marker in MARKERS.values():
            self.run_ok(name, f"ip address flush to {marker}")
        self.wait_for("the virtual addresses", lambda: self.has_complete_service(name))
        assert self.find_web_service() == process
        return removed

    def sends_from_virtual_address(self, name: str) -> bool:
        return self.run(name, "ip route get 10.0.0.3 | grep -w 'src 10.0.0.50'").returncode == 0


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory, package: Path) -> Iterator[ManagedCluster]:
    with ExitStack() as cleanup:
        cluster = ManagedCluster(tmp_path_factory.mktemp("managers"), cleanup, package)
        for name in cluster.machines:
            cluster.wait_for_manager(name)
        cluster.deploy("A service")
        cluster.run_on_all(FIREWALL)
        cluster.run_ok("alpha", f"hacore set {SID} --ip {VIRTUAL[0]} --ip {VIRTUAL[1]} --restart now")
        yield cluster
        print(cluster.describe())
        assert not cluster.reset_machines()


def test_networkd(cluster: ManagedCluster) -> None:
    def lose_carrier() -> bool:
        assert cluster.list_removed("alpha", CARRIER_LOSS) == []
        return cluster.sends_from_virtual_address("alpha")

    cluster.bring_service_to("alpha")
    # If a check of hacore meets the time without a carrier, it adds the address anew, behind the machine's own.
    cluster.wait_for("the virtual address as the source", lose_carrier)
    check_firewall(cluster)
    assert cluster.list_removed("alpha", RESTART_NETWORKD) == ["IPv4", "IPv6"]

    (settings,) = read_blocks("recipes/haproxy.md", "With systemd-networkd or NetworkManager")
    cluster.machines["alpha"].write(DROP_IN, settings)
    assert cluster.list_removed("alpha", RESTART_NETWORKD) == ["IPv6"]
    assert not lose_carrier()

    cluster.machines["alpha"].write(DROP_IN, settings.replace("=static", "=yes"))
    assert cluster.list_removed("alpha", RESTART_NETWORKD) == []


def check_firewall(cluster: ManagedCluster) -> None:
    """alpha sends from the virtual address, and reaches gamma only while the rules there list that address."""
    connect = "timeout 3 bash -c '< /dev/tcp/10.0.0.3/2380'"
    cluster.run_ok("gamma", "sed -i 's/, 10.0.0.50//' /etc/hacore/firewall.nft; nft -f /etc/hacore/firewall.nft")
    assert cluster.run("alpha", connect).returncode
    cluster.run_ok("gamma", FIREWALL)
    cluster.run_ok("alpha", "systemctl restart etcd")  # it returns when the other members have accepted this one
    assert cluster.sends_from_virtual_address("alpha")
    cluster.run_ok("alpha", connect)
    findings = cluster.retry(cluster.operate("alpha").pass_doctor)
    assert select_subjects(findings, WarningCode.PEER_UNREACHABLE) == []


def test_network_manager(cluster: ManagedCluster) -> None:
    cluster.bring_service_to("beta")
    assert cluster.list_removed("beta", "systemctl restart NetworkManager") == []
    assert cluster.list_removed("beta", CARRIER_LOSS) == []
    assert not cluster.sends_from_virtual_address("beta")
    assert cluster.list_removed("beta", "nmcli device reapply eth0") == ["IPv4", "IPv6"]
    assert cluster.list_removed("beta", "nmcli connection up lan") == ["IPv4", "IPv6"]
