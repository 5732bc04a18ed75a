"""The pair of docs/two-machines.md, with a service on each machine, and the faults that it must survive."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median

from hacore.admin.api.status_reader import ClusterStatus
from hacore.admin.explain.vocabulary import NodeState
from hacore.core.membership.etcd_member import CURRENT_FILE
from tests.support.bmc import PowerSwitch, point_guide_to_bmcs, serve_bmcs
from tests.support.cluster_operator import CommandError, quote
from tests.support.waiting import wait_for, wait_until
from tests.system.deploy.machines import MAX_WAIT_S, NAMES, DeployedCluster, read_steps

GUIDE = "two-machines.md#Set up a pair"
ROUNDS = int(os.environ.get("HACORE_TEST_ROUNDS", "1"))
MAX_FAILOVER_S = 300.0
PEERS = {"alpha": "beta", "beta": "alpha"}
SERVICE = """
exec 9> /srv/shared/$1.lock
flock -n 9 || touch /srv/shared/twice
hostname >> /srv/shared/$1.starts
exec sleep infinity
"""
"""The lock is one of the shared kernel, so it shows a second copy without the help of hacore."""


def is_online(name: str, status: ClusterStatus) -> bool:
    return status.node_states.get(name) is NodeState.ONLINE


class Site:
    """Machines with a service each, which has the name of its machine."""

    def __init__(self, cluster: DeployedCluster, *, is_pair: bool = True) -> None:
        self.cluster, self.is_pair = cluster, is_pair
        self.in_firmware: set[str] = set()
        """The machines that have power, but have not booted."""
        self.switches = {name: PowerSwitch(partial(self.power_off, name), partial(self.is_on, name)) for name in PEERS}
        self.failovers_s: dict[str, list[float]] = {}

    def add_services(self) -> None:
        (self.cluster.shared / "service").write_text(SERVICE)
        for name in PEERS:
            (self.cluster.shared / f"{name}.starts").touch()
            command = f"exec sh /srv/shared/service {name}"
            self.cluster.operate(name).add(f"proc:{name}", node=name, command=command, timeout=120)
        wait_until(lambda: all(map(self.list_starts, PEERS)))

    def list_starts(self, service: str) -> list[str]:
        return (self.cluster.shared / f"{service}.starts").read_text().split()

    def is_on(self, name: str) -> bool:
        return name in self.in_firmware or self.cluster.machines[name].is_on()

    def power_off(self, name: str) -> None:
        self.cluster.net.unplug(NAMES.index(name))  # otherwise the shared kernel would still refuse connections
        self.cluster.power_off(name)
        self.in_firmware.discard(name)

    def cut_link(self, *, alpha_turn: int = 0) -> None:
        """Cut the link between the machines, once alpha has counted the services, and so has this turn."""
        has_turn = partial(self.cluster.machines["alpha"].has, f"grep '\"turn\":{alpha_turn}' {CURRENT_FILE}")
        self.cluster.wait_for(f"turn {alpha_turn} on alpha", has_turn)
        self.cluster.net.drop(0, [1])  # both must still reach a third machine, which may be their hypervisor
        self.cluster.net.drop(1, [0])

    def break_bmc(self, name: str) -> None:
        self.cluster.net.drop_datagrams(NAMES.index(PEERS[name]), self.switches[name].port)

    def wait_for_message(self, name: str, text: str) -> None:
        show = "systemctl show hacore-takeover --property StatusText"
        self.cluster.run_ok(name, f"timeout 120 sh -c 'until {show} | grep \"{text}\"; do sleep 1; done'")

    def wait_for_failover(self, lost: str, label: str, began_s: float) -> None:
        """Wait until the service of ``lost`` runs elsewhere, and record the time since ``began_s`` under the label."""

        def has_moved() -> bool:
            assert self.is_on(PEERS[lost]), f"{PEERS[lost]} has lost its power"
            return self.list_starts(lost)[-1] != lost

        wait_for("the failover", has_moved, MAX_FAILOVER_S)
        if label:
            self.failovers_s.setdefault(label, []).append(time.monotonic() - began_s)

    @contextmanager
    def expect_failover(self, lost: str, label: str = "") -> Iterator[None]:
        """Check that the fault moves the service of ``lost``, and leaves the other alone until all is repaired."""
        own_starts, began_s = self.list_starts(PEERS[lost]), time.monotonic()
        yield
        self.wait_for_failover(lost, label, began_s)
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
        self.in_firmware.clear()

    def repair(self) -> None:
        """Plug in and switch on everything, wait for the rejoin, and move the services back."""
        cluster = self.cluster
        self.switch_on()
        for name in PEERS:
            if self.is_pair:
                self.wait_for_message(name, quote("the store works"))
            if self.list_starts(name)[-1] != name:
                cluster.wait_for_status(cluster.machines[name], f"{name} online", partial(is_online, name))
                cluster.wait_for(f"proc:{name} on {name}", partial(self._move_home, name))
            cluster.wait_for("the service", partial(cluster.machines[name].has_process, "^sleep infinity"))
        assert not (cluster.shared / "twice").exists()

    def _move_home(self, name: str) -> bool:
        """Return whether the machine has its service. After a reboot, that returns by itself, so a move is refused."""
        with suppress(CommandError):
            self.cluster.operate(name).move(f"proc:{name}", name, timeout=120)
        return self.list_starts(name)[-1] == name

    def print_times(self) -> None:
        for label, times_s in self.failovers_s.items():
            print(f"\n{label}: median {median(times_s):.1f} s, at most {max(times_s):.1f} s, of {len(times_s)}")


@contextmanager
def deploy_pair(path: Path, package: Path, release: int = 13, etcd: str = "") -> Iterator[Site]:
    """Follow the guide, with emulated BMCs, and add the services. ``etcd`` is a program that replaces Debian's."""
    with ExitStack() as cleanup:
        cluster = DeployedCluster(path, cleanup, package, release, len(PEERS))
        site = Site(cluster)
        cleanup.enter_context(serve_bmcs(*site.switches.values()))
        cleanup.callback(lambda: print(cluster.describe()))
        for title, (block,) in read_steps(GUIDE):
            script = block if release == 13 else block.replace("agents-ipmilan", "agents")
            cluster.run_section(title, [point_guide_to_bmcs(script, cluster.net.outside, site.switches.values())])
            if etcd and "The software" in title:
                cluster.install_program(etcd, "/usr/bin/etcd")
        site.add_services()
        yield site
