"""Machines with Debian's server packages as they are installed, and an observer of their daemons."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hacore.admin.api.status_reader import ClusterStatus
from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.libraries import install_for_debian_12
from tests.support.machine import needs_machines
from tests.support.needs import require
from tests.support.processes import run_in_background
from tests.system.engines.lab import LabMachine

SERVER_ROOT = BUILD_DIR.with_name("servers")
SERVER_MARKS = [
    *(pytest.mark.slow, pytest.mark.timeout(1200)),
    *(needs_etcd, needs_namespaces, *needs_machines),
    require("the root file system with the servers", is_met=SERVER_ROOT.exists()),
]
SAMPLE_INTERVAL_S = 0.05


class ServerMachine(LabMachine):
    """A machine on which all servers are enabled, and run."""

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str]) -> None:
        libraries = path / f"{name}.libraries"
        install_for_debian_12(libraries)
        prepare = f"libraries='{libraries}'\n" + Path(__file__).with_name("prepare.sh").read_text()
        super().__init__(name, path, command_prefix, SERVER_ROOT, prepare)

    def list_programs(self) -> set[str]:
        """Return the names of all processes, as seen from outside the machine."""
        pids = ControlGroup(self._systemd.cgroup).pids()
        return {procfs.read_text(f"/proc/{pid}/comm").strip() for pid in pids}

    def list_running(self, programs: Mapping[str, Collection[str]]) -> set[str]:
        """Return the services of which any program has a process."""
        found = self.list_programs()
        return {sid for sid, names in programs.items() if not found.isdisjoint(names)}


@contextmanager
def forbid_double_runs(machines: Sequence[ServerMachine], programs: Mapping[str, Collection[str]]) -> Iterator[None]:
    """Fail if a service has processes on both machines at any time during the block."""
    has_ended, twice = threading.Event(), set[str]()

    def sample() -> None:
        while not has_ended.wait(SAMPLE_INTERVAL_S):
            # The first machine is read again, because a service may move between two readings.
            first, second, again = (machine.list_running(programs) for machine in (*machines, machines[0]))
            twice.update(first & second & again)

    try:
        with run_in_background(has_ended, sample):
            yield
    finally:
        assert not twice, f"{sorted(twice)} ran twice"


Cluster = TwoNodeCluster[ServerMachine]
Programs = Mapping[str, tuple[str, ...]]
"""By service: the name of its daemon, and those of the daemon's children."""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        yield TwoNodeCluster(tmp_path, cleanup, ServerMachine)


def wait_until_running(cluster: Cluster, programs: Programs, machine: ServerMachine, exits: int = 0) -> None:
    """Wait until hacore and the kernel show all services on the machine, each with this number of noticed crashes."""

    def has_all(status: ClusterStatus) -> bool:
        states = {
            sid: (service.node, service.running, service.exits, service.unmonitored)
            for sid, service in status.services.items()
        }
        is_reported = all(states.get(sid) == (machine.name, True, exits, None) for sid in programs)
        return is_reported and {names[0] for names in programs.values()} <= machine.list_programs()

    cluster.wait_for_status(cluster.b, f"all services on {machine.name}, with {exits} exits", has_all)
