"""``hacore cluster metrics``."""

import asyncio
import socket
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.parser import text_string_to_metric_families

from hacore.admin.api.status_reader import ClusterMonitor
from hacore.admin.web import metrics_page
from hacore.admin.web.http_server import MAX_CONNECTIONS, create_http_server
from hacore.core.documents.document_keys import STATUS
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.stores import StoreError
from tests.support.etcd.stand_in import write_store_config
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_record, make_report, make_success


def read_metrics(cluster: FakeCluster) -> dict[str, float]:
    """Return the metrics by name and labels. Checks that each has a type and occurs once."""
    text = cluster.run_ok("cluster metrics")
    assert {family.type for family in text_string_to_metric_families(text)} <= {"gauge", "counter"}
    samples = [line.rpartition(" ") for line in text.splitlines() if not line.startswith("#")]
    metrics = {name: float(value) for name, _, value in samples}
    assert len(metrics) == len(samples)
    return metrics


def test_cluster_metrics(populated_cluster: FakeCluster) -> None:
    services = {
        "proc:web": make_record("error"),
        "proc:a": make_record("started", "node2", "2", running=True),
        "proc:b": make_record("started", "node2", "3", failed_cycles=3),
    }
    populated_cluster.put(
        STATUS, {"master": "node2", "nodes": {"node1": "fence", "node2": "online"}, "services": services}
    )
    populated_cluster.write(**make_report("node2", {"proc:a": make_success("2")}))
    populated_cluster.put_manager_lock("node2", 16_777_217, 3, 9.0)
    with populated_cluster.renew_manager_lock():
        metrics = read_metrics(populated_cluster)
    assert metrics["hacore_store_up"] == 1
    assert metrics['hacore_master{node="node2"}'] == 1
    assert metrics['hacore_master{node="node1"}'] == 0
    assert metrics['hacore_node_state{node="node1",state="being fenced"}'] == 1
    assert metrics['hacore_node_state{node="node3",state="unknown"}'] == 1
    assert metrics['hacore_services{state="failed"}'] == 2, "a start that fails everywhere counts, too"
    assert metrics['hacore_service_state{node="node1",service="proc:web",state="failed"}'] == 1
    assert metrics['hacore_lock_token{lock="manager"}'] == 16_777_217, "exact to the last digit"
    assert metrics["hacore_paused"] == 0
    assert metrics['hacore_warning{code="service_error",subject="proc:web"}'] == 1
    assert {name: value for name, value in metrics.items() if name.startswith("hacore_service_running")} == {
        'hacore_service_running{service="proc:a"}': 1,
        'hacore_service_running{service="proc:b"}': 0,
    }


def test_warnings_with_the_same_code_and_subject_are_one_series(cluster: FakeCluster) -> None:
    cluster.put("resources", {"proc:a": 1, "proc:b": 2})
    assert len(cluster.run_json("status")["invalid"]) == 2
    assert read_metrics(cluster)['hacore_warning{code="invalid_document",subject="resources"}'] == 1


def test_missing_extra_is_named(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    assert "'.[metrics]'" in cluster.run_refused("cluster metrics")


@pytest.mark.usefixtures("fast_master_watch")
def test_states_are_missing_without_an_active_master(populated_cluster: FakeCluster) -> None:
    populated_cluster.put(STATUS, {"master": "node2", "nodes": {"node2": "online"}})
    populated_cluster.put_manager_lock("node2", 5, 3, 9.0)
    metrics = read_metrics(populated_cluster)
    assert metrics['hacore_master{node="node2"}'] == 0
    assert not any(name.startswith(("hacore_node_state", "hacore_service")) for name in metrics)


def test_machine_metrics(cluster: FakeCluster) -> None:
    (cluster.directory / CONFIG_NAME).write_text(f'node = "node1"\nstate = "{cluster.directory}"\n')
    assert read_metrics(cluster)["hacore_node_up"] == 0


def test_unreachable_store(cluster: FakeCluster) -> None:
    write_store_config(cluster.directory, ["http://127.0.0.1:9"])
    problem = 'hacore_problem{code="store_unavailable",level="critical",problem="cluster",subject=""}'
    assert read_metrics(cluster) == {"hacore_store_up": 0, problem: 1}


@pytest.mark.parametrize(
    ("fails", "answer"), [(False, b"\na 1.0\n"), (True, b"cannot read the metrics; see the log\n")]
)
def test_many_requests_read_the_store_once(monkeypatch: pytest.MonkeyPatch, fails: bool, answer: bytes) -> None:
    """A flood of requests must not keep the daemons from their store."""
    monkeypatch.setattr(metrics_page, "CACHE_S", 3600.0)  # longer than the flood, however busy the machine
    collector = Mock()
    collector.collect.return_value = [GaugeMetricFamily("a", "A.", 1)]
    collector.collect.side_effect = StoreError if fails else None

    async def request(port: int) -> bytes:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET /metrics HTTP/1.0\r\n\r\n")
        answer = await reader.read()
        writer.close()
        return answer

    async def flood() -> list[bytes]:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            server = create_http_server(metrics_page.create_metrics_app(collector, print))
            serving = asyncio.create_task(server.serve([listener]))
            answers = await asyncio.gather(*(request(listener.getsockname()[1]) for _ in range(MAX_CONNECTIONS)))
            server.should_exit = True
            await serving
        return answers

    assert all(response.endswith(answer) for response in asyncio.run(flood()))
    collector.collect.assert_called_once()


def test_connection_to_the_store_is_kept(cluster: FakeCluster) -> None:
    """etcd checks a password at each new connection, which takes a tenth of a second of its processor."""
    with closing(ClusterMonitor(cluster.directory)) as monitor:
        assert monitor.read(lambda reader: reader.store) is monitor.read(lambda reader: reader.store)
