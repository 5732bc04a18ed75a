"""``hacore metrics``."""

import asyncio
import re
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from hacore.cli import metrics_server
from hacore.cli.metrics import MetricFamily, MetricsReader, cluster_metrics, format_family
from hacore.cli.metrics_server import MAX_CONNECTIONS, MetricsServer
from hacore.cli.status import cluster_report
from hacore.config.machine import CONFIG_NAME
from hacore.config.store_backends import SqliteBackend
from hacore.documents.schema import STATUS, ServiceRecord
from hacore.drivers.stores import Store, StoreError
from hacore.linux.process_lock import ProcessLock
from hacore.protocol.locks import MANAGER_LOCK_KEY, Lock
from tests.support.clusters.process_cluster import ROOT, hacore_command
from tests.support.needs import needs
from tests.unit.cli.fake_cluster import FakeCluster
from tests.unit.manager.cluster_state import ClusterState

LINE = re.compile(r'([a-z_]+)(?:\{((?:[a-z]+="(?:[^"\\\n]|\\.)*",?)*)\})? ([0-9.e+-]+)\Z')


def read_metrics(cluster: FakeCluster) -> dict[str, float]:
    """Return the metrics by name and labels. Checks that each has a type and occurs once."""
    metrics: dict[str, float] = {}
    described: set[str] = set()
    for line in cluster.run_ok("metrics").splitlines():
        if line.startswith("# TYPE "):
            name, kind = line.split()[2:]
            assert kind in {"gauge", "counter"}
            assert name not in described
            described.add(name)
        elif not line.startswith("# HELP "):
            match = LINE.match(line)
            assert match, line
            assert match[1] in described
            key = line.rpartition(" ")[0]
            assert key not in metrics
            metrics[key] = float(match[3])
    return metrics


def test_cluster_metrics(populated_cluster: FakeCluster) -> None:
    services = {"proc:web": {"state": "error", "node": "node1", "request_id": "1"}}
    populated_cluster.put(
        STATUS, {"master": "node2", "nodes": {"node1": "fence", "node2": "online"}, "services": services}
    )
    populated_cluster.put(MANAGER_LOCK_KEY, Lock("node2", 16_777_217, 3, 9.0).to_document())
    with populated_cluster.renew_manager_lock():
        metrics = read_metrics(populated_cluster)
    assert metrics["hacore_store_up"] == 1
    assert metrics['hacore_master{node="node2"}'] == 1
    assert metrics['hacore_master{node="node1"}'] == 0
    assert metrics['hacore_node_state{node="node1",state="fence"}'] == 1
    assert metrics['hacore_node_state{node="node3",state="unseen"}'] == 1
    assert metrics['hacore_services{state="error"}'] == 1
    assert metrics['hacore_service_state{service="proc:web",node="node1",state="error"}'] == 1
    assert metrics['hacore_lock_token{lock="manager"}'] == 16_777_217, "exact to the last digit"
    assert metrics["hacore_disarmed"] == 0


def test_states_are_missing_without_an_active_master(populated_cluster: FakeCluster) -> None:
    populated_cluster.put(STATUS, {"master": "node2", "nodes": {"node2": "online"}})
    populated_cluster.put(MANAGER_LOCK_KEY, Lock("node2", 5, 3, 9.0).to_document())
    metrics = read_metrics(populated_cluster)
    assert metrics['hacore_master{node="node2"}'] == 0
    assert not any(name.startswith(("hacore_node_state", "hacore_service")) for name in metrics)


def test_machine_metrics(cluster: FakeCluster) -> None:
    (cluster.directory / CONFIG_NAME).write_text(f'node = "node1"\nstate = "{cluster.directory}"\n')
    assert read_metrics(cluster)["hacore_node_up"] == 0
    with ProcessLock(cluster.directory / "node.lock"):
        assert read_metrics(cluster)["hacore_node_up"] == 1


def test_unreachable_store(cluster: FakeCluster) -> None:
    (cluster.directory / CONFIG_NAME).write_text(
        'node = "node1"\n[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:9"]\n'
    )
    result = cluster.run("metrics")
    assert result.exit_code == 0
    assert "hacore_store_up 0" in result.stdout.splitlines()
    assert "hacore_services" not in result.stdout


def test_label_values_are_escaped() -> None:
    (*_, line) = format_family(MetricFamily("a", "gauge", "A.", {(("b", 'x"y\\z\n'),): 1}))
    assert line == 'a{b="x\\"y\\\\z\\n"} 1'
    assert LINE.match(line)


# ------------------------------------------------------------------------------------------------------- serving


@contextmanager
def serve(cluster: FakeCluster, *prefix: str) -> Iterator[int]:
    """Serve the metrics, without an address; yield the port."""
    words = [*prefix, *hacore_command(cluster.directory, "metrics", "--listen", "0")]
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
        assert 'hacore_master{node="node1"} 0' in fetch(port)
        cluster.put(MANAGER_LOCK_KEY, Lock("node1", 1, 0, 9.0).to_document())
        with cluster.renew_manager_lock():
            while 'hacore_master{node="node1"} 1' not in fetch(port):
                time.sleep(0.1)
        with pytest.raises(urllib.error.HTTPError, match="Not Found"):
            fetch(port, "/")


def test_idle_clients_do_not_keep_others_out(cluster: FakeCluster) -> None:
    with serve(cluster) as port, ExitStack() as idle:
        for _ in range(2 * MAX_CONNECTIONS):
            idle.enter_context(socket.create_connection(("127.0.0.1", port)))
        assert "hacore_store_up 1" in fetch(port)


@needs("prlimit")
def test_metrics_return_after_clients_have_used_up_all_file_descriptors(cluster: FakeCluster) -> None:
    with serve(cluster, "prlimit", f"--nofile={MAX_CONNECTIONS // 2}") as port:
        with ExitStack() as idle:
            for _ in range(MAX_CONNECTIONS):
                idle.enter_context(socket.create_connection(("127.0.0.1", port)))
            with pytest.raises(TimeoutError):
                urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=1)
        assert "hacore_store_up 1" in fetch(port)


@pytest.mark.parametrize(("fails", "answer"), [(False, b"a 1\n"), (True, b"cannot read the metrics; see the log\n")])
def test_many_requests_read_the_store_once(monkeypatch: pytest.MonkeyPatch, fails: bool, answer: bytes) -> None:
    """A flood of requests must not keep the daemons from their store."""
    monkeypatch.setattr(metrics_server, "CACHE_S", 3600.0)  # longer than the flood, however busy the machine
    readings = []

    def read_metrics() -> str:
        readings.append(threading.current_thread())
        if fails:
            raise StoreError
        return "a 1\n"

    async def request(port: int) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /metrics HTTP/1.1\r\n\r\n")
        answer = await reader.read()
        writer.close()
        return answer

    async def flood() -> list[bytes]:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            server = asyncio.create_task(MetricsServer(read_metrics).run(listener))
            answers = await asyncio.gather(*(request(listener.getsockname()[1]) for _ in range(MAX_CONNECTIONS)))
            server.cancel()
        return answers

    assert all(response.endswith(b"\r\n\r\n" + answer) for response in asyncio.run(flood()))
    assert len(readings) == 1


def test_connection_to_the_store_is_kept(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """etcd checks a password at each new connection, which takes a tenth of a second of its processor."""
    opened = []
    open_store = SqliteBackend.open

    def count_and_open(backend: SqliteBackend, directory: Path, timeout_s: float) -> Store:
        opened.append(directory)
        return open_store(backend, directory, timeout_s)

    monkeypatch.setattr(SqliteBackend, "open", count_and_open)
    with closing(MetricsReader(cluster.directory)) as reader:
        assert "hacore_store_up 1" in reader.read()
        assert "hacore_store_up 1" in reader.read()
    assert len(opened) == 1


@pytest.mark.parametrize(("listen", "code"), [("127.0.0.1:", 2), ("192.0.2.1:9650", 1), (":123456", 1)])
def test_invalid_listen_address(cluster: FakeCluster, listen: str, code: int) -> None:
    assert cluster.run("metrics", "--listen", listen).exit_code == code


def test_service_whose_starts_fail_is_not_running() -> None:
    state = ClusterState()
    state.add_service("proc:a", ServiceRecord("started", "n1", "1", running=True))
    state.add_service("proc:b", ServiceRecord("started", "n1", "2", failed_cycles=3))
    state.add_service("proc:c", ServiceRecord("stopped", "n1", "3"))
    families = cluster_metrics(cluster_report(state.snapshot(), {}, has_master=True))
    lines = [line for family in families for line in format_family(family)]
    assert [line for line in lines if line.startswith("hacore_service_running")] == [
        'hacore_service_running{service="proc:a"} 1',
        'hacore_service_running{service="proc:b"} 0',
    ]
