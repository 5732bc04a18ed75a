"""Pairs with three kinds of fence devices, each with five faults, HACORE_TEST_ROUNDS times and with the default timing.

No service may run twice, and one machine must stay on. The agents and libvirt are real; the BMCs are emulated.
"""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.bmc import PASSWORD, serve_bmcs
from tests.support.machine import StallingMachine
from tests.support.needs import needs, report_missing
from tests.support.redfish import SYSTEMS_URI, serve_redfish
from tests.system.deploy.hypervisor import GuestSite, attach_hypervisor
from tests.system.deploy.machines import DEPLOY_MARKS, NAMES, DeployedCluster, read_steps
from tests.system.deploy.pairs import GUIDE, PEERS, ROUNDS, Site
from tests.system.engines.lab import ENGINE_ROOT

pytestmark = [
    pytest.mark.search,
    *DEPLOY_MARKS,
    needs("mkfs.ext4", "fsfreeze", "/dev/loop-control", python="pyghmi"),
    pytest.mark.usefixtures("victim"),
]

REDFISH_LAG_S = 11.0
"""From the command to the loss of power: the longest delay of OpenStack's emulator, sushy-tools."""
OUTAGE_S = 60.0
AFTERMATH_S = 30.0
"""For how long a pair is watched after it should have acted: longer than a query of a device may hang."""
LOGIN = 'username = "admin", password.file = "/etc/hacore/bmc-password"'


class StallingCluster(DeployedCluster):
    machine_class = StallingMachine


def attach_ipmi(site: Site, cleanup: ExitStack) -> dict[str, str]:
    cleanup.enter_context(serve_bmcs(*site.switches.values()))
    common = f'ip = "{site.cluster.net.outside}", {LOGIN}, lanplus = "1", cipher = "3"'
    return {name: f'{common}, ipport = "{switch.port}"' for name, switch in site.switches.items()}


def attach_redfish(site: Site, cleanup: ExitStack) -> dict[str, str]:
    address = site.cluster.net.outside
    port = cleanup.enter_context(serve_redfish(site.switches, address, site.cluster.shared, REDFISH_LAG_S))
    common = f'ip = "{address}", ipport = "{port}", ssl_insecure = "1", {LOGIN}'
    return {name: f'{common}, systems_uri = "{SYSTEMS_URI}/{name}"' for name in PEERS}


DEVICES: dict[str, Callable[[Site, ExitStack], dict[str, str]]] = {
    "ipmilan": attach_ipmi,
    "redfish": attach_redfish,
    "virsh": attach_hypervisor,
}
"""By agent: starts the devices, and returns the parameters for each machine."""


@pytest.fixture(scope="module", params=DEVICES)
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, package: Path) -> Iterator[Site]:
    with ExitStack() as cleanup:
        if request.param == "virsh" and not ENGINE_ROOT.exists():
            report_missing("the root file system with the engines")
        cluster = StallingCluster(tmp_path_factory.mktemp("pair"), cleanup, package, size=len(PEERS))
        site = GuestSite(cluster) if request.param == "virsh" else Site(cluster)
        parameters = iter(DEVICES[request.param](site, cleanup).values())
        for title, (block,) in read_steps(GUIDE):
            script = re.sub(r"parameters = .*", lambda _: f"parameters = {{ {next(parameters)} }}", block)
            cluster.run_section(title, [script.replace("ipmilan", request.param).replace("change-me", PASSWORD)])
        site.add_services()
        yield site
        site.print_times()


@pytest.fixture
def pair(site: Site) -> Iterator[Site]:
    """A healthy pair, even if the previous test has failed."""
    site.repair()
    for switch in site.switches.values():
        switch.commands.clear()
    yield site
    print(site.cluster.describe())


@pytest.fixture(params=range(ROUNDS))
def victim(request: pytest.FixtureRequest) -> str:
    """The machine that a fault hits, which alternates between the rounds."""
    round_number: int = request.param
    return NAMES[round_number % len(PEERS)]


def list_switched(pair: Site) -> list[str]:
    """Return the machines whose device has got the command to switch off."""
    return [name for name, switch in pair.switches.items() if switch.commands]


def test_power_loss(pair: Site, victim: str) -> None:
    with pair.expect_failover(victim, "power loss"):
        pair.power_off(victim)
    assert list_switched(pair) == []


def test_cut_link(pair: Site, victim: str) -> None:
    """The first name survives, unless the other machine has more services."""
    if victim == "alpha":
        pair.cluster.operate("beta").add("proc:extra", node="beta", command="exec sleep 1d", timeout=120)
    with pair.expect_failover(victim, f"cut link that {victim} loses"):
        pair.cut_link(alpha_turn=2 if victim == "alpha" else 0)
    if victim == "alpha":
        pair.cluster.operate("beta").remove("proc:extra", stop=True)
    assert list_switched(pair) == [victim]


def test_switch_outage(pair: Site) -> None:
    """Neither machine reaches its peer or a device. As with a real switch, the carrier returns before the traffic."""
    net, starts = pair.cluster.net, {name: pair.list_starts(name) for name in PEERS}
    ports = range(len(PEERS))
    for port in ports:
        net.unplug(port)
    for port in ports:
        net.drop_all(port)
    time.sleep(OUTAGE_S / 2)
    for port in ports:
        net.plug(port)
    time.sleep(OUTAGE_S / 2)
    net.heal()
    time.sleep(AFTERMATH_S)
    assert list_switched(pair) == []
    pair.repair()
    assert {name: pair.list_starts(name) for name in PEERS} == starts


def test_stalled_disk(pair: Site, victim: str) -> None:
    machine = pair.cluster.machines[victim]
    assert isinstance(machine, StallingMachine)
    with pair.expect_failover(victim, "stalled disk"):
        machine.stall_disk()
    assert PEERS[victim] not in list_switched(pair)


def test_slow_reboot(pair: Site, victim: str) -> None:
    """The machine stays in its firmware, as during an update of that, while its service runs on the other one."""
    stayer, began_s = PEERS[victim], time.monotonic()
    starts = pair.list_starts(stayer)
    pair.in_firmware.add(victim)
    pair.cluster.take_down(victim, "systemctl reboot")
    pair.cluster.net.unplug(NAMES.index(victim))
    pair.cluster.operate(stayer).set(f"proc:{stayer}", comment=f"during the reboot of {victim}")
    pair.wait_for_failover(victim, "slow reboot", began_s)
    pair.repair()
    assert (list_switched(pair), pair.list_starts(stayer)) == ([], starts)
