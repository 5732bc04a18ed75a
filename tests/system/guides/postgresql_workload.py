"""Write a row to PostgreSQL every 100 ms while its node is killed, isolated, put into maintenance and updated.

The cluster is made by typing steps/postgresql.md on three nodes in namespaces, with etcd and the default timing.
A killed node loses the data that it has not written to the disk. An isolated node can still be reached by the client.
"""

from __future__ import annotations

import select
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

from hacore.linux.clock import now_s
from tests.support.processes import run_in_background
from tests.system.guides.guide_cluster import GuideCluster

GROUP = "group:shop"
PSQL = max(map(str, Path("/usr/lib/postgresql").glob("*/bin/psql")), default="psql")
"""Debian's /usr/bin/psql is a Perl script. With it, each start took 87 ms instead of 16."""
WRITE_INTERVAL_S, SAMPLE_INTERVAL_S = 0.1, 0.05


class Client:
    """Writes rows to the guide's table. After ``timeout_s`` without a confirmation, it connects again."""

    def __init__(self, address: str, timeout_s: float = 1.0) -> None:
        self.confirmed: set[int] = set()
        """The rows whose commit was confirmed."""
        self.stopped, self._timeout_s = threading.Event(), timeout_s
        self._psql = [PSQL, "-XAt", "-vON_ERROR_STOP=1", f"host={address} user=shop password=change-me"]

    def write(self) -> None:
        rows, pipe = count(1), subprocess.PIPE
        while not self.stopped.wait(WRITE_INTERVAL_S):
            with subprocess.Popen(self._psql, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, bufsize=0) as client:
                with suppress(BrokenPipeError):
                    while self._insert(client, next(rows)) and not self.stopped.wait(-now_s() % WRITE_INTERVAL_S):
                        pass
                client.kill()

    def _insert(self, client: subprocess.Popen[bytes], row: int) -> bool:
        assert client.stdin
        assert client.stdout
        client.stdin.write(b"INSERT INTO orders VALUES (%d);\n" % row)
        if select.select([client.stdout], [], [], self._timeout_s)[0] and client.stdout.readline() == b"INSERT 0 1\n":
            self.confirmed.add(row)
        return row in self.confirmed

    def find_lost_rows(self) -> set[int]:
        confirmed = set(self.confirmed)
        return confirmed - set(map(int, subprocess.check_output([*self._psql, "-c", "SELECT id FROM orders"]).split()))


class Workload(Client):
    """A client and an observer of a cluster that has followed the guide."""

    def __init__(self, cluster: GuideCluster) -> None:
        super().__init__(cluster.address)
        self.cluster = cluster
        self.overlaps: set[str] = set()
        """What was seen on two nodes at once."""

    @contextmanager
    def run(self) -> Iterator[None]:
        """Write and observe in the background; errors of either are raised at the end."""
        with run_in_background(self.stopped, self.write, self._observe):
            self.wait_for_rows()
            yield

    def _observe(self) -> None:
        cluster = self.cluster
        while not self.stopped.wait(SAMPLE_INTERVAL_S):
            holders = {
                "database": cluster.find_program("postgres"),
                "disk": cluster.find_mounts(),
                "address": cluster.find_address(),
            }
            self.overlaps |= {what for what, nodes in holders.items() if len(nodes) > 1}

    def wait_for_rows(self) -> None:
        enough = len(self.confirmed) + 10
        self.cluster.wait_for("confirmed rows", lambda: len(self.confirmed) >= enough)

    def survive(self, fault: Callable[[str], None]) -> None:
        """Inject a fault on the active node and end it; wait until rows are confirmed again."""
        fault(self.cluster.find_node(GROUP))
        self.cluster.settle()
        self.wait_for_rows()

    def kill(self, node: str) -> None:
        self.cluster.power_off(node)
        self.cluster.wait_for_move(GROUP, node)
        self.cluster.set_power(node, "on")

    def isolate(self, node: str) -> None:
        self.cluster.net.unplug_second(self.cluster.nodes.index(node))
        self.cluster.net.isolate(self.cluster.nodes.index(node))
        self.cluster.wait_for_move(GROUP, node)
        self.cluster.heal()

    def maintain(self, node: str) -> None:
        """Move the group away by maintenance, after which it returns."""
        self.cluster.log_in(node).drain(node, no_wait=True)
        other = self.cluster.wait_for_move(GROUP, node)
        self.wait_for_rows()
        self.cluster.log_in(node).resume_node(node, no_wait=True)
        self.cluster.wait_for_move(GROUP, other)

    def update(self, node: str) -> None:
        self.cluster.log_in(node).update_node(node, "true")
