"""``hacore cluster metrics --listen`` as a process."""

import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import pytest

from hacore.admin.web.http_server import MAX_CONNECTIONS
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from tests.support.clusters.process_cluster import hacore_command
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.waiting import wait_until
from tests.unit.admin.cli.fake_cluster import FakeCluster


@contextmanager
def serve(cluster: FakeCluster, *prefix: str) -> Iterator[int]:
    """Serve the metrics, without an address; yield the port."""
    words = [*prefix, *hacore_command(cluster.directory, "cluster", "metrics", "--listen", "0")]
    with subprocess.Popen(words, stderr=subprocess.PIPE, text=True, cwd=ROOT) as server:
        try:
            assert server.stderr
            line = server.stderr.readline()
            assert line.startswith("serving metrics on 127.0.0.1 port "), line
            yield int(line.split()[-1])
        finally:
            server.terminate()


def fetch(port: int, path: str = "/metrics") -> list[str]:
    with closing(urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=60)) as answer:
        assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
        text: str = answer.read().decode()
        return text.splitlines()


def test_served_metrics_follow_the_cluster(cluster: FakeCluster) -> None:
    with serve(cluster) as port:
        assert 'hacore_master{node="node1"} 0.0' in fetch(port)
        cluster.put(MANAGER_LOCK_KEY, Lock("node1", 1, 0, 9.0).to_document())
        with cluster.renew_manager_lock():
            while 'hacore_master{node="node1"} 1.0' not in fetch(port):
                time.sleep(0.1)
        assert "hacore_store_up 1.0" in fetch(port, "/metrics?format=text")
        with pytest.raises(urllib.error.HTTPError, match="Not Found"):
            fetch(port, "/")


def test_idle_clients_do_not_keep_others_out(cluster: FakeCluster) -> None:
    with serve(cluster) as port, ExitStack() as idle:
        for _ in range(2 * MAX_CONNECTIONS):
            idle.enter_context(socket.create_connection(("127.0.0.1", port)))
        assert "hacore_store_up 1.0" in fetch(port)


@needs("prlimit")
def test_metrics_return_after_clients_have_used_up_all_file_descriptors(cluster: FakeCluster) -> None:
    with serve(cluster, "prlimit", f"--nofile={MAX_CONNECTIONS // 2}") as port:
        with ExitStack() as idle:
            for _ in range(MAX_CONNECTIONS):
                idle.enter_context(socket.create_connection(("127.0.0.1", port)))
            with pytest.raises(TimeoutError):
                urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=1)
        # Until the server has closed the connections in its backlog, it may lack a descriptor for the store.
        wait_until(lambda: "hacore_store_up 1.0" in fetch(port))
