"""Monitors without credentials, which read through the relay."""

import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given

from hacore.admin.api.status_reader import RELAY_VARIABLE, ClusterMonitor, StatusReader, run_relay
from hacore.admin.api.store_access import open_as_operator
from hacore.admin.machine.relay import RelayedStore, read_etcd_space, serve_client
from hacore.core.documents.document_keys import SECRET_KEY
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.config.machine import CONFIG_NAME
from hacore.node.history.history_store import read_history
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.stores import StoreError
from tests.support.damaged_input import damage_json
from tests.unit.admin.cli.fake_cluster import FakeCluster, make_stored_rule


@pytest.fixture
def relay(cluster: FakeCluster) -> Iterator[Path]:
    with TemporaryDirectory() as directory:  # the path of a socket must be short
        listener = socket.create_server(f"{directory}/relay", family=socket.AF_UNIX)
        threading.Thread(target=run_relay, args=(cluster.directory, listener), daemon=True).start()
        yield Path(directory, "relay")


def test_monitor_without_a_store_sees_the_cluster(
    cluster: FakeCluster, relay: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.run_ok("add proc:web --command true")
    monkeypatch.setenv(RELAY_VARIABLE, str(relay))
    with closing(ClusterMonitor(tmp_path / "empty")) as monitor:
        assert list(monitor.read(lambda reader: reader.read(with_power=False)).services) == ["proc:web"]
        assert monitor.read(lambda reader: read_history(reader.store)).find("proc:web", "added")
        assert monitor.read(lambda reader: (read_etcd_space(reader.store), reader.read_health())) == (None, None)


def test_relay_leaves_out_the_key_of_the_peers(cluster: FakeCluster, relay: Path) -> None:
    cluster.put(SECRET_KEY, {"secret": "0" * 64})
    cluster.put("peers/node/node1", {})
    with closing(RelayedStore(relay)) as store:
        for prefix in ("", "peers/"):
            assert isinstance(snapshot := store.read((prefix,)), Snapshot)
            assert [key for key in snapshot.documents if key.startswith("peers/")] == ["peers/node/node1"]


def test_relay_leaves_out_the_keys_of_an_old_cluster(cluster: FakeCluster, relay: Path) -> None:
    cluster.put("generation", {"number": 7, "old_clusters": [{"keys": ["", "ping", "notice"]}]})
    with closing(RelayedStore(relay)) as store:
        assert isinstance(snapshot := store.read(("",)), Snapshot)
        assert snapshot["generation"].value == {"number": 7, "old_clusters": [{"keys": ["", "***", "***"]}]}


def test_relay_ends_an_invalid_request_and_passes_errors_on(cluster: FakeCluster, relay: Path) -> None:
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(relay))
        client.sendall(b'{"members": []}\n')
        assert client.recv(1) == b""
    (cluster.directory / CONFIG_NAME).write_text("unknown = 1")
    with closing(RelayedStore(relay)) as store, pytest.raises(StoreError, match="unknown key"):
        store.read(("",))
    with closing(RelayedStore(relay.with_name("none"))) as store, pytest.raises(StoreError, match="hacore-relay"):
        store.read(("",))


def test_no_output_has_a_secret_and_the_relayed_status_stays_true(cluster: FakeCluster, relay: Path) -> None:
    url = "http://host/?token=CANARY"
    options = f"--health-http {url} --comment password=CANARY --set environment.A=CANARY"
    cluster.run_ok(f"add proc:web --command 'PGPASSWORD=CANARY true' {options}")
    check = make_stored_rule("node-check", "proc:web", check={"http": url})
    affinity = make_stored_rule("node-affinity", "proc:web", nodes={"node1": 1}, comment="pw: CANARY")
    cluster.put("rules", {"up": check, "home": affinity})
    cluster.run_round()
    for command in ("export", "export proc:web --json", "history", "cluster document resources"):
        assert "CANARY" not in cluster.run_ok(command)
    assert "CANARY" not in cluster.run("status --json").output
    with closing(RelayedStore(relay)) as store:
        assert "CANARY" not in repr(store.read(("",)))
        relayed = StatusReader(cluster.directory, store).read(with_power=False)
    assert (relayed.invalid, relayed.services["proc:web"].has_health_check) == ([], True)


def test_each_request_is_answered_or_dropped(cluster: FakeCluster) -> None:
    before = cluster.snapshot()

    @given(damage_json(["", "history/"]) | damage_json("health"))
    def send(request: bytes) -> None:
        client, server = socket.socketpair()
        with client:
            client.sendall(request)
            client.shutdown(socket.SHUT_WR)
            serve_client(server, lambda: open_as_operator(cluster.directory), PeerDirectory)

    send()
    assert cluster.snapshot() == before
