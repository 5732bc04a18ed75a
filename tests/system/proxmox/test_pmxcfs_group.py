"""The store counts the pmxcfs processes with the libraries of a real corosync."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.etcd.network import Network, needs_namespaces
from tests.support.needs import SEARCH_PATH, needs
from tests.support.pmxcfs.corosync_config import format_corosync_config
from tests.support.processes import run_captured
from tests.support.store_locations import becomes_true
from tests.system.proxmox import cpg_member

pytestmark = [needs("corosync"), needs_namespaces]

START_SCRIPT = 'for place in /run /dev/shm; do mount -t tmpfs tmpfs $place; done; echo; exec corosync -f -c "$0"'
QUERY = "from hacore.proxmox.pmxcfs_worker import read_majority; print(read_majority().pids)"


class CorosyncCluster:
    """Up to two nodes on which corosync runs."""

    def __init__(self, config: Path, cleanup: ExitStack) -> None:
        self.config, self.cleanup = config, cleanup
        self.net = cleanup.enter_context(closing(Network(2)))
        self.daemons: list[subprocess.Popen[bytes]] = []

    def configure(self, nodes: int, after: str = "", setting: str = "") -> None:
        text = format_corosync_config([self.net.address(number) for number in range(nodes)])
        self.config.write_text(text.replace(after, f"{after}\n{setting}", 1))

    def spawn(self, *command: str) -> subprocess.Popen[bytes]:
        process = self.cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.cleanup.callback(process.kill)
        return process

    def start_node(self) -> subprocess.Popen[bytes]:
        """Start corosync on the next node, and return a process that joins the group there."""
        daemon = self.spawn(*self.net.command_prefix(len(self.daemons)), "sh", "-ec", START_SCRIPT, str(self.config))
        assert daemon.stdout
        daemon.stdout.readline()
        self.daemons.append(daemon)
        return self.spawn(*self.enter(-1), sys.executable, "-I", cpg_member.__file__)

    def enter(self, number: int) -> list[str]:
        return ["nsenter", "--target", str(self.daemons[number].pid), "--net", "--mount"]

    def expect(self, text: str, *command: str, number: int = 0) -> None:
        """Wait until a command, or else the store's check, prints this text."""

        def run() -> str:
            words = [*self.enter(number), *(command or (sys.executable, "-c", QUERY))]
            done = run_captured(words)
            return " ".join([*done.stdout.split(), *done.stderr.splitlines()[-1:]])

        assert becomes_true(lambda: text in run()), run()


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CorosyncCluster]:
    monkeypatch.setenv("PATH", SEARCH_PATH)
    with ExitStack() as cleanup:
        yield CorosyncCluster(tmp_path / "corosync.conf", cleanup)


def test_quorum_of_corosync_is_no_majority_of_processes(cluster: CorosyncCluster) -> None:
    cluster.configure(3)
    first, second = cluster.start_node(), cluster.start_node()
    cluster.expect(str({"pve1": first.pid, "pve2": second.pid}))
    cluster.expect(rf"pve_dcdb_v1\x00 {first.pid} 1", "corosync-cpgtool")
    second.kill()
    cluster.expect("stopped or unreachable on pve2, pve3")
    cluster.expect("Quorate: Yes", "corosync-quorumtool")
    cluster.expect("this node's pmxcfs has not joined", number=1)


def test_votes_of_nodes_count(cluster: CorosyncCluster) -> None:
    cluster.configure(2, "nodeid: 1", "quorum_votes: 2")
    cluster.expect(str({"pve1": cluster.start_node().pid}))


def test_two_node_makes_no_majority(cluster: CorosyncCluster) -> None:
    cluster.configure(2, "corosync_votequorum", "two_node: 1\nwait_for_all: 0")
    cluster.start_node()
    cluster.expect("Quorate: Yes", "corosync-quorumtool")
    cluster.expect("stopped or unreachable on pve2;")
