"""Nodes on which the guides of docs/recipes/ can be typed: each has this computer's programs, and a shared disk.

The disk is one file with a loop device per node. So each node has its own cache, and two mounts destroy the file
system, as on a SAN.
"""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.resources import resources_of
from hacore.core.documents.stored_format import has_reported_format
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux import procfs
from tests.support.cluster_operator import Operator
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.disk_faults import shut_file_system_down
from tests.support.doc_commands import read_steps
from tests.support.etcd.member import wait_for_answer
from tests.support.needs import SEARCH_PATH
from tests.support.processes import attach_loop, run_captured, run_command

DISK_SIZE = "512M"
STEPS = Path(__file__).with_name("steps")
"""The steps that only tests need, in the format of a guide."""

PREPARE = """
install -d run/resource-agents dev/disk/by-id
install -d -m 1777 run/postgresql dev/shm
cp -a {disk} dev
ln -s {disk} dev/disk/by-id/SHARED
ip address flush to {address}
"""
STAND_INS = """
apt-get() { shift 2; dpkg --status "$@" > /dev/null; }
systemctl() { test -e "/lib/systemd/system/$3.service"; }
"""
"""The nodes have neither a package mirror nor the packages' units, so these only check the names."""


class GuideCluster(NamespaceCluster):
    """Three nodes without services. The guides' ``eth0`` is ``interface``: etcd and the client use eth0, not eth1."""

    def __init__(self, path: Path, interface: str = "eth0") -> None:
        super().__init__(path, boot_s=0.5)
        self.services = {}
        subnet = self.net.subnet if interface == "eth0" else "192.0.2"
        self.address = f"{subnet}.50"
        self._names = {"10.0.0.": f"{subnet}.", "eth0": interface, "alpha": "node1", "beta": "node2"}
        image = path / "disk"
        run_command("truncate", "--size", DISK_SIZE, image)
        self._cleanup.callback(image.unlink)
        self.disks = {node: Path(self._cleanup.enter_context(attach_loop(image))) for node in self.nodes}

    def create_cluster(self) -> None:
        """Also wait for the first reports of all daemons, without which commands refuse the newer types."""
        super().create_cluster()
        self.wait_for("the reports of all nodes", self._have_all_reported)

    def _have_all_reported(self) -> bool:
        seen = self.read()
        return all(has_reported_format(seen, node) for node in self.nodes)

    def _format_preparation(self, node: str) -> str:
        return super()._format_preparation(node) + PREPARE.format(disk=self.disks[node], address=self.address)

    # -------------------------------------------------------------------------------------------- operating it

    def follow(self, guide: str | Path) -> str:
        """Type the numbered sections of a guide, and return the output of the last one."""
        output = ""
        for place, script in read_steps(guide, self._names):
            if place == "on a client":
                output = self.run_on_client(script)
            else:
                for node in {"on each machine": self.nodes, "on alpha only": self.nodes[:1]}[place]:
                    output = self.run_on(node, script)
                self.settle()
        return output

    def run_on(self, node: str, script: str) -> str:
        """Run a script on a node, where it must succeed, and return its output."""
        hacore = shlex.join(self.hacore_command(node))
        done = self._run_script(self.enter(node), f'hacore() {{ {hacore} "$@"; }}{STAND_INS}{script}')
        assert done.returncode == 0, f"{node}: {script}\n{done.stdout}{done.stderr}{self.format_timeline()}"
        return done.stdout

    def log_in(self, node: str) -> Operator:
        """Return an operator on this node. That of ``operate`` sees neither the node's files nor its network."""

        def run(words: Sequence[str]) -> subprocess.CompletedProcess[str]:
            return self._run_script(self.enter(node), shlex.join(self.hacore_command(node, *words)))

        return Operator(run, self.format_timeline)

    def run_on_client(self, script: str) -> str:
        """Run a script outside the nodes until it succeeds, and return its output."""
        attempts = []

        def succeeds() -> bool:
            attempts.append(self._run_script([], script))
            sys.stderr.write(attempts[-1].stderr)
            return attempts[-1].returncode == 0

        self.wait_for(script, succeeds)
        return attempts[-1].stdout

    def _run_script(self, prefix: list[str], script: str) -> subprocess.CompletedProcess[str]:
        command = [*prefix, "env", "-i", f"PATH={SEARCH_PATH}", "bash", "-ec", script]
        return run_captured(command, cwd=self.path, stdin=subprocess.DEVNULL)

    def power_off(self, node: str) -> None:
        """Cut the power: the node loses its virtual address, and all data that it has not yet written to the disk."""
        self.suspend(node)
        run_command(*self.net.command_prefix(self.nodes.index(node)), "ip", "address", "flush", "to", self.address)
        self.fail_disk(node)
        super().power_off(node)

    def fail_disk(self, node: str) -> None:
        """Make all access of the node to the shared file system fail, until it is mounted again."""
        shut_file_system_down(self.disks[node], self.etcd_pid(node))

    # -------------------------------------------------------------------------------------------- observing it

    def read(self) -> Snapshot:
        """Read all documents; an isolated member of etcd, or one without a leader, does not answer."""
        return wait_for_answer(self.store, MAX_WAIT_S)

    def is_settled(self) -> bool:
        """Whether every service runs, and all nodes are online if there is one."""
        return all(
            self.find_node(sid) and set(self.status().nodes.values()) == {"online"} for sid in resources_of(self.read())
        )

    def find_node(self, sid: str) -> str:
        """Return the node that reports the service as running; "" if there is none."""
        seen = self.read()
        record = status_of(seen).services.get(sid)
        if record and record.state == "started" and record.running:
            return record.node if lrm_of(seen, record.node).get_answer(record.request_id).result == "success" else ""
        return ""

    def wait_for_move(self, sid: str, away_from: str) -> str:
        """Wait until the service runs on another node, and return that node."""
        self.wait_for(f"{sid} to leave {away_from}", lambda: self.find_node(sid) not in {"", away_from})
        return self.find_node(sid)

    def find_address(self) -> set[str]:
        """Return the nodes that are on and have the virtual address."""
        found = set()
        for node, host in self.host_status().items():
            with suppress(OSError):
                if f"-- {self.address}\n" in Path(f"/proc/{host['pid']}/net/fib_trie").read_text():
                    found.add(node)
        return found

    def find_mounts(self) -> set[str]:
        """Return the nodes that have mounted the disk."""
        return {node for node, disk in self.disks.items() if Path("/proc/fs/ext4", disk.name).exists()}

    def find_program(self, name: str) -> set[str]:
        """Return the nodes that have a process with this name."""
        namespaces = set()
        for pid in procfs.pids():
            with suppress(OSError):
                if procfs.read_text(f"/proc/{pid}/comm") == f"{name}\n":
                    namespaces.add(Path(f"/proc/{pid}/ns/net").stat().st_ino)
        nodes = zip(self.nodes, self.net.names, strict=True)
        return {node for node, namespace in nodes if Path("/run/netns", namespace).stat().st_ino in namespaces}
