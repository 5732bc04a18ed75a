"""The measurements of benchmarks.pacemaker.speed. ``operations.py TRIAL SYSTEM`` prints the figures of one as JSON.

This file also runs in an export of an older build, where it imports that build's clusters, which know its commands and
documents. So it must use only names that both builds have.

A new row needs a function in OPERATIONS, and a line in SPEED_ROWS of table.py.
"""

from __future__ import annotations

import json
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, TypeAlias, TypeVar

from msgspec.structs import replace

from benchmarks.availability import TIMINGS
from benchmarks.pacemaker.clusters import Cluster, PacemakerCluster, SecureCluster
from benchmarks.pacemaker.usage import count_memory, count_work
from hacore_lab.sim.faults.fault_injection import assign_round_robin
from hacore_lab.sim.simulator import Simulator
from tests.support.bmc import attach_bmcs

if TYPE_CHECKING:
    from hacore.core.documents.resources import Resource

Figures: TypeAlias = dict[str, float]
AnyCluster = TypeVar("AnyCluster", bound=Cluster)

BOOT_S = 2.0
SERVICE_COUNT = 300
SERVICES_PER_NODE = 20
STORE_DELAY_S = 0.2
REPEATS = 7
MOVE_PAUSE_S = 3.0
SETTLE_S = 10.0
IDLE_S = 30.0
MAX_WAIT_S = 600.0
PHASES = (0.05, 0.5, 0.95)
"""When the power is cut, as a share of the time between two renewals of the node's lock."""


class Sleepers:
    """Services that log their start, and then only sleep."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._log = cluster, cluster.detector_dir / "starts"
        self._count = self._start_count = 0
        self._log.touch()

    def time_starts_s(self, action: Callable[[], object], start_count: int) -> float:
        """Return the time from the beginning of the action until that many further services have started."""
        self._start_count += start_count
        began_s = time.time()  # the clock of the log's modification time
        action()
        while self.count_surplus_starts() < 0:
            assert time.time() < began_s + MAX_WAIT_S, "timed out waiting for starts"
            time.sleep(0.1)
        return self._log.stat().st_mtime - began_s

    def count_surplus_starts(self) -> int:
        """Return the number of starts that no action has asked for."""
        return self._log.stat().st_size - self._start_count

    def time_growth_s(self, count: int) -> float:
        """Add services at once until there are ``count``, and return the time until all have started."""
        added = {f"proc:s{number}": f"echo >> {self._log}; exec sleep 99999" for number in range(self._count, count)}
        self._count = count
        return self.time_starts_s(partial(self._cluster.add_commands, added), len(added))

    def time_moves_s(self) -> float:
        """Return the median time from the command for a move to the start of the service."""
        times_s = []
        for _ in range(REPEATS):
            time.sleep(MOVE_PAUSE_S)
            target = min({*self._cluster.nodes} - {self._cluster.locate_services()["proc:s0"]})
            times_s.append(self.time_starts_s(partial(self._cluster.move, "proc:s0", target), 1))
        return median(times_s)

    def time_departure_s(self, node: str, action: Callable[[str], object]) -> float:
        """Return the time from an action on a node until its sleepers have started elsewhere."""
        held = {sid for sid, at in self._cluster.locate_services().items() if at == node} - {*self._cluster.services}
        return self.time_starts_s(partial(action, node), len(held))


def lose_power(cluster: Cluster, node: str) -> None:
    cluster.unplug(node)  # otherwise the kernel would close the node's connections in good order
    cluster.power_off(node)


class _DefaultCluster(SecureCluster):
    """A cluster with TLS, users, and the default timing and fencing."""

    def __init__(self, path: Path) -> None:
        super().__init__(path, timing={}, boot_s=BOOT_S, has_second_network=False)

    def make_service(self, sid: str, node: str) -> Resource:
        """Return a service whose stop passes the barrier for pending writes, as by default."""
        return replace(super().make_service(sid, node), shared_storage=True)

    def check_traces(self) -> None:
        """Check nothing, because a known defect of an older build must not void its figures."""

    def time_power_loss_s(self, phase: float, *, is_master: bool = False, is_leader: bool = False) -> float:
        """Return the time of a failover from a node with these roles, and then bring that node back."""
        self.restore_placement()
        master = self.master().owner
        other = max({*self.nodes} - {master})
        node = master if is_master else other
        self._move_leader(node if is_leader else min({*self.nodes} - {node, master}))
        heartbeat_s = self.timing().heartbeat_s
        time.sleep(heartbeat_s)
        self._wait_for_renewal(node)
        time.sleep(phase * heartbeat_s)
        time_s = self.fail_over(node, partial(lose_power, self))
        self.heal()
        self.set_power(node, "on")
        return time_s

    def _move_leader(self, node: str) -> None:
        urls = dict(zip(self.members, self.urls, strict=True))
        target = self._call_member(urls[node], "maintenance/status", {})["header"]["member_id"]
        self._call_member(urls[self.find_leader()], "maintenance/transfer-leadership", {"targetID": target})

    def _wait_for_renewal(self, node: str) -> None:
        key = f"lock/agent/{node}"
        revision = self.read()[key].revision
        until_s = time.monotonic() + MAX_WAIT_S
        while self.read()[key].revision == revision:
            assert time.monotonic() < until_s, f"{node} does not renew its lock"
            time.sleep(0.02)


@contextmanager
def _start(make_cluster: Callable[[Path], AnyCluster]) -> Iterator[AnyCluster]:
    """Yield a running cluster, and check afterwards that no service ran twice."""
    with tempfile.TemporaryDirectory() as path, closing(make_cluster(Path(path))) as cluster:
        cluster.start()
        yield cluster
        assert not cluster.detector_events("overlap"), "a service ran twice"


@contextmanager
def _start_without_faults(system: str) -> Iterator[tuple[Cluster, Sleepers]]:
    """Yield a running cluster of this system, and check afterwards that nothing was disturbed."""
    make_cluster: Callable[[Path], Cluster] = _DefaultCluster
    if system == "pacemaker":
        make_cluster = partial(PacemakerCluster, boot_s=BOOT_S)
    with _start(make_cluster) as cluster:
        before = cluster.host_status()
        sleepers = Sleepers(cluster)
        yield cluster, sleepers
        assert all(now["pid"] == before[node]["pid"] for node, now in cluster.host_status().items()), "a node was reset"
        assert not sleepers.count_surplus_starts(), "a service was restarted"


def time_failover_with_device(_: str) -> Figures:
    with _start(_DefaultCluster) as cluster, attach_bmcs(cluster, cluster.net.outside):
        times_s = [cluster.time_power_loss_s(phase) for phase in PHASES]
    return {"time_s": median(times_s), "slowest_s": max(times_s)}


def time_failover_by_role(_: str) -> Figures:
    with _start(_DefaultCluster) as cluster, attach_bmcs(cluster, cluster.net.outside):
        return {
            "master_s": cluster.time_power_loss_s(0.5, is_master=True),
            "leader_s": cluster.time_power_loss_s(0.5, is_leader=True),
            "both_s": cluster.time_power_loss_s(0.5, is_master=True, is_leader=True),
        }


def time_failover_without_device(_: str) -> Figures:
    with _start(_DefaultCluster) as cluster:
        return {"time_s": cluster.time_power_loss_s(0.5)}


def simulate_failover_on_slow_store(_: str) -> Figures:
    """Return the median time until the last of a lost node's services runs again, over the loss of each node."""
    return {"time_s": median(_simulate_power_loss_s(number) for number in (1, 2, 3))}


def _simulate_power_loss_s(number: int) -> float:
    services = assign_round_robin(3 * SERVICES_PER_NODE, 3)
    sim = Simulator(number, timing=TIMINGS["hacore"])
    sim.adapts_timeouts = sim.needs_majority = True
    sim.start_cluster(services)

    def are_all_running() -> bool:
        return sum(len(node.running) for node in sim.nodes.values()) == len(services)

    assert sim.run(MAX_WAIT_S, are_all_running)
    sim.store_delay_s = STORE_DELAY_S
    sim.run(SETTLE_S)
    began_s = sim.now
    sim.power_off(f"n{number}", "power")
    assert sim.run(MAX_WAIT_S, are_all_running), "timed out waiting for starts"
    return sim.now - began_s


def time_move(system: str) -> Figures:
    with _start_without_faults(system) as (_, sleepers):
        sleepers.time_growth_s(1)
        return {"move_s": sleepers.time_moves_s()}


def time_many_services(system: str) -> Figures:
    times_s = []
    with _start_without_faults(system) as (cluster, sleepers):
        start_s = sleepers.time_growth_s(SERVICE_COUNT)
        time.sleep(SETTLE_S)
        for _ in range(REPEATS):
            began_s = time.monotonic()
            cluster.show_status()
            times_s.append(time.monotonic() - began_s)
    return {"start_s": start_s, "status_s": median(times_s)}


def _count_written_kb(cluster: Cluster) -> float:
    return sum(count_work(cluster.list_pids(node))["disk"] for node in cluster.nodes) / 1000


def measure_idle_node(system: str) -> Figures:
    """Return the memory in MiB, and the disk writes in kB/s, as means per node."""
    with _start_without_faults(system) as (cluster, _):
        time.sleep(SETTLE_S)
        before_kb = _count_written_kb(cluster)
        time.sleep(IDLE_S)
        written_kb = _count_written_kb(cluster) - before_kb
        total_kib = sum(count_memory(cluster.list_pids(node))["pss"] for node in cluster.nodes)
    return {"pss": total_kib / 1024 / len(cluster.nodes), "disk": written_kb / IDLE_S / len(cluster.nodes)}


OPERATIONS: dict[str, Callable[[str], Figures]] = {
    "device": time_failover_with_device,
    "roles": time_failover_by_role,
    "failover": time_failover_without_device,
    "slow": simulate_failover_on_slow_store,
    "move": time_move,
    "status": time_many_services,
    "memory": measure_idle_node,
}
"""By the name of the trial. Each gets the name of the system."""
WITH_PACEMAKER = {"move", "status", "memory"}


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is removed
    trial, system = sys.argv[1:]
    print(json.dumps(OPERATIONS[trial](system)))
