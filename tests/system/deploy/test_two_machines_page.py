"""Types docs/howto/two-machines.md, and injects its faults HACORE_TEST_ROUNDS times. With -s, it prints the times."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from unittest.mock import patch

import pytest

from tests.support.bmc import PowerSwitch, point_guide_to_bmcs, serve_bmcs
from tests.support.etcd.releases import ETCD
from tests.support.needs import needs
from tests.support.waiting import wait_for, wait_until
from tests.system.deploy.machines import (
    DEPLOY_MARKS,
    HOWTO,
    MAX_WAIT_S,
    NAMES,
    PAGE,
    DeployedCluster,
    read_blocks,
    read_steps,
)

pytestmark = [*DEPLOY_MARKS, needs(python="pyghmi")]

GUIDE = HOWTO / "two-machines.md"
ROUNDS = int(os.environ.get("HACORE_TEST_ROUNDS", "1"))
PEERS = {"alpha": "beta", "beta": "alpha"}
SERVICE = """
exec 9> /srv/shared/$1.lock
flock -n 9 || touch /srv/shared/twice
hostname >> /srv/shared/$1.starts
exec sleep infinity
"""
"""The lock is one of the shared kernel, so it shows a second copy without the help of hacore."""


class Site:
    """Machines with a service each, which has the name of its machine."""

    def __init__(self, cluster: DeployedCluster) -> None:
        self.cluster = cluster
        self.switches = {name: PowerSwitch(partial(self.power_off, name), partial(self.is_on, name)) for name in PEERS}
        self.failovers_s: dict[str, list[float]] = {}

    def add_services(self) -> None:
        (self.cluster.shared / "service").write_text(SERVICE)
        for name in PEERS:
            command = f"exec sh /srv/shared/service {name}"
            self.cluster.run_ok(name, f"hacore add proc:{name} --node {name} --command '{command}' --wait 120")
        wait_until(lambda: all((self.cluster.shared / f"{name}.starts").exists() for name in PEERS))

    def list_starts(self, service: str) -> list[str]:
        return (self.cluster.shared / f"{service}.starts").read_text().split()

    def is_on(self, name: str) -> bool:
        return self.cluster.machines[name].is_on()

    def power_off(self, name: str) -> None:
        self.cluster.net.unplug(NAMES.index(name))  # otherwise the shared kernel would still refuse connections
        self.cluster.machines[name].power_off()

    def break_bmc(self, name: str) -> None:
        self.cluster.net.drop_datagrams(NAMES.index(PEERS[name]), self.switches[name].port)

    def wait_for_message(self, name: str, text: str) -> None:
        show = "systemctl show hacore-takeover --property StatusText"
        self.cluster.run_ok(name, f"timeout 120 sh -c 'until {show} | grep \"{text}\"; do sleep 1; done'")

    @contextmanager
    def expect_failover(self, lost: str, label: str = "") -> Iterator[None]:
        """Check that the fault moves the service of ``lost``, and leaves the other alone until all is repaired."""
        own_starts, began_s = self.list_starts(PEERS[lost]), time.monotonic()
        yield
        wait_for("the failover", lambda: self.list_starts(lost)[-1] != lost, MAX_WAIT_S)
        if label:
            self.failovers_s.setdefault(label, []).append(time.monotonic() - began_s)
        assert not self.is_on(lost)
        self.repair()
        assert self.list_starts(PEERS[lost]) == own_starts

    @contextmanager
    def expect_restarts(self) -> Iterator[None]:
        before = {name: self.list_starts(name) for name in PEERS}
        yield
        wait_for("both services", lambda: all(self.list_starts(name) != before[name] for name in PEERS), MAX_WAIT_S)
        self.repair()

    def switch_on(self) -> None:
        self.cluster.net.heal()
        for machine in self.cluster.machines.values():
            if not machine.is_on():
                machine.boot("basic.target")

    def repair(self) -> None:
        """Plug in and switch on everything, wait for the rejoin, and move the services back."""
        cluster = self.cluster
        self.switch_on()
        for name in PEERS:
            if len(cluster.machines) == len(PEERS):
                self.wait_for_message(name, "the store works")
            if self.list_starts(name)[-1] != name:
                online = f"until hacore status | grep -E '{name} +online'; do sleep 1; done"
                cluster.run_ok(name, f'timeout 120 sh -c "{online}"; hacore relocate proc:{name} {name} --wait 120')
            wait_for("the service", partial(cluster.machines[name].has_process, "^sleep infinity"), MAX_WAIT_S)
        assert not (cluster.shared / "twice").exists()

    def print_times(self) -> None:
        for label, times_s in self.failovers_s.items():
            print(f"\n{label}: median {median(times_s):.1f} s, at most {max(times_s):.1f} s, of {len(times_s)}")


@pytest.fixture(scope="module", params=[(13, ""), (12, ""), (13, ETCD)], ids=["debian13", "debian12", "newest_etcd"])
def pair(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, package: Path) -> Iterator[Site]:
    release, etcd = request.param
    with ExitStack() as cleanup:
        site = Site(DeployedCluster(tmp_path_factory.mktemp("pair"), cleanup, package, release, len(PEERS)))
        cleanup.enter_context(serve_bmcs(*site.switches.values()))
        for title, (block,) in read_steps(GUIDE):
            script = block if release == 13 else block.replace("agents-ipmilan", "agents")
            site.cluster.run_section(
                title, [point_guide_to_bmcs(script, site.cluster.net.outside, site.switches.values())]
            )
            if etcd and "The software" in title:
                site.cluster.install_program(etcd, "/usr/bin/etcd")
        site.add_services()
        yield site
        site.print_times()
        print(site.cluster.describe())


@pytest.mark.parametrize("round_number", range(ROUNDS))
class TestFaults:
    @pytest.mark.parametrize("lost", PEERS)
    def test_power_loss(self, pair: Site, lost: str, round_number: int) -> None:
        with pair.expect_failover(lost, "power loss in a pair"):
            pair.power_off(lost)

    def test_cut_link(self, pair: Site, round_number: int) -> None:
        with pair.expect_failover("beta", "cut link in a pair"):
            pair.cluster.net.isolate(0)

    def test_cut_link_with_a_dead_bmc(self, pair: Site, round_number: int) -> None:
        with pair.expect_failover("alpha", "cut link in a pair, with a dead BMC"):
            pair.break_bmc("beta")
            pair.cluster.net.isolate(0)

    def test_power_failure_of_both(self, pair: Site, round_number: int) -> None:
        with pair.expect_restarts():
            for name in PEERS:
                pair.power_off(name)
            pair.switch_on()


def test_machine_that_is_lost_with_its_bmc_needs_a_confirmation(pair: Site) -> None:
    with pair.expect_failover("alpha"):
        pair.break_bmc("alpha")
        pair.power_off("alpha")
        pair.wait_for_message("beta", "its devices fail")
        assert pair.list_starts("alpha")[-1] == "alpha"
        pair.cluster.run_ok("beta", read_blocks(GUIDE, "Take over by hand")[0])


def test_member_that_does_not_stop_is_killed(pair: Site) -> None:
    path = "/etc/systemd/system/etcd.service.d/test.conf"
    endless_stop = "[Service]\nKillSignal=SIGCONT\nTimeoutStopSec=infinity"
    pair.cluster.run_ok("beta", f"echo '{endless_stop}' > {path}; systemctl daemon-reload")
    with pair.expect_failover("alpha"):
        pair.power_off("alpha")
    pair.cluster.run_ok("beta", f"rm {path}; systemctl daemon-reload")


def test_survivor_fails_in_the_middle_and_the_loser_boots_alone(pair: Site) -> None:
    cluster = pair.cluster
    pair.power_off("alpha")
    cluster.run_ok("beta", "timeout 120 sh -c 'until [ -e /etc/etcd/takeover ]; do sleep 0.05; done'")
    pair.power_off("beta")
    cluster.net.heal()
    cluster.machines["alpha"].boot("basic.target")
    time.sleep(20)  # longer than a current member would wait
    pair.wait_for_message("alpha", "may have newer data")
    assert cluster.list_voters("alpha") == ["alpha", "beta"]
    with pair.expect_restarts():
        cluster.machines["beta"].boot("basic.target")


def test_orderly_reboot_is_not_cut_short(pair: Site) -> None:
    """The emulated machine is down during its reboot, but its BMC must report on."""
    switch, starts = pair.switches["beta"], pair.list_starts("alpha")
    switch.commands.clear()
    with patch.object(switch, "is_on", lambda: True):
        pair.cluster.take_down("beta", "systemctl reboot")
        time.sleep(20)  # longer than the wait for a machine that has failed
        pair.repair()
    assert (switch.commands, pair.list_starts("alpha")) == ([], starts)


def test_orderly_poweroff(pair: Site) -> None:
    with pair.expect_failover("beta"):
        pair.cluster.take_down("beta", "systemctl poweroff")


def test_three_nodes_for_comparison(cluster: DeployedCluster) -> None:
    cluster.follow(iter(read_steps(PAGE)), "The result")
    site = Site(cluster)
    site.add_services()
    for number in range(ROUNDS):
        lost = NAMES[number % len(PEERS)]
        with site.expect_failover(lost, "power loss among three nodes"):
            site.power_off(lost)
    site.print_times()
