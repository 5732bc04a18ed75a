"""Messages between nodes on real sockets: who is believed, and what operators see while the store is unavailable."""

import hmac
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict, replace

from hacore.admin.api.node_queries import request_round
from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import read_unchecked
from hacore.admin.machine.first_documents import create
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SECRET_KEY, listener_key, machine_key
from hacore.core.documents.generation import GENERATION_KEY, Generation
from hacore.core.documents.node_list import LOOPBACK
from hacore.core.documents.registration import MachineBoot
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.lease_requests import (
    AskPeers,
    CollectAgreements,
    CollectLeaseRequests,
    LeaseMessage,
    SendAgreement,
)
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore.linux.clock import now_s
from hacore.linux.peer_socket import MAX_DATAGRAM_BYTES, Endpoint, PeerKeys, PeerMessage, PeerSocket
from hacore.node.config.machine import Config, ConfigError, parse_config
from hacore.node.runtime.generation_watch import send_notices
from hacore.node.runtime.lease_messages import (
    COPY_NAME,
    MONITOR_DIRECTORY,
    LeaseClient,
    LeaseServer,
    PeerDirectory,
    PeerReport,
    ping_peers,
)
from hacore.node.runtime.node_store import NodeStore
from hacore_lab.local.sqlite import SqliteStore, store_path
from tests.support.cluster_operator import Operator, quote
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import operate
from tests.support.damaged_input import damage_json
from tests.support.waiting import wait_until
from tests.system.runtime.running_clusters import block_writes, run_cluster

ASK = PeerMessage("ask", "beta", "alpha", "nonce", 7, 1)
NOTICE = PeerMessage("ping", "", "alpha", "nonce", 0, generation=5)
FORGED_KEYS = PeerKeys.derive("0" * 64)


def await_pong(directory: PeerDirectory, generation: int = 0) -> PeerReport:
    return wait_until(lambda: it if (it := ping_peers(directory, generation=generation)["alpha"]).addresses else None)


class Alpha:
    """The CRM's end on the node alpha, once it has published its address and the key."""

    def __init__(self, home: Path) -> None:
        create(home, ["alpha", "beta"], {})
        self.home, self.store, self.wake = home, SqliteStore(store_path(home), 5.0), threading.Event()
        self.node_store = NodeStore(self.store, "alpha", "this boot")
        self.warnings: list[str] = []
        self.server = LeaseServer(
            "alpha", Config(), home, self.node_store, wake=self.wake, watchdog_s=MAX_WAIT_S, warn=self.warnings.append
        )
        self.directory = PeerDirectory()
        wait_until(self.refresh)

    def refresh(self) -> bool:
        snapshot = read_unchecked(self.store)
        self.server.observe(snapshot)
        self.directory = PeerDirectory.of(snapshot)
        return bool(self.directory.keys.lease and self.directory.listeners)

    def put(self, key: str, value: object) -> None:
        self.store.transact({}, {key: value})

    @property
    def operator(self) -> Operator:
        return operate(self.home)

    @property
    def endpoint(self) -> Endpoint:
        (endpoint,) = self.directory.find_endpoints("alpha", "beta")
        return endpoint

    def load_monitor_copy(self) -> PeerDirectory | None:
        """Return the copy for monitors once it is complete. An earlier one may have the address without the key."""
        copy = PeerDirectory.load(self.home / MONITOR_DIRECTORY)
        return copy if copy.keys.ping and copy.listeners else None

    def deliver(self, message: PeerMessage, keys: PeerKeys | None = None) -> tuple[LeaseMessage, ...]:
        """Send a message, and return what the CRM collects. The answer to a later ping shows that it has arrived."""
        with closing(PeerSocket(lambda: keys or self.directory.keys, is_local=True)) as sender:
            message = replace(message, challenge=message.challenge or self.server.challenge)
            sender.send(message, self.endpoint)
        await_pong(self.directory)
        return self.server.collect(CollectLeaseRequests())


@pytest.fixture
def alpha(tmp_path: Path) -> Iterator[Alpha]:
    node = Alpha(tmp_path)
    yield node
    node.store.close()


def test_request_wakes_the_crm_and_its_agreement_returns(alpha: Alpha) -> None:
    client = LeaseClient("beta", Config(), print)
    client.observe(read_unchecked(alpha.store))
    client.ask(AskPeers(("alpha", "unknown"), 3))
    assert alpha.wake.wait(MAX_WAIT_S)
    assert alpha.server.collect(CollectLeaseRequests()) == (LeaseMessage("beta", 3),)
    alpha.server.agree(SendAgreement("beta", 3))
    assert wait_until(lambda: client.collect(CollectAgreements())) == (LeaseMessage("alpha", 3),)
    assert wait_until(lambda: ping_peers(alpha.directory)["alpha"].extended) == {"beta"}


def test_pong_shows_for_how_long_the_member_has_failed(alpha: Alpha, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.node.runtime.lease_messages.WORKED_FILE", str(alpha.home / "worked"))
    assert await_pong(alpha.directory).failing_s == 0
    (alpha.home / "worked").write_text(str(now_s() - 60))
    assert await_pong(alpha.directory).failing_s >= 60


def test_only_an_authentic_notice_is_received(alpha: Alpha) -> None:
    received = []

    def receive(number: int, answer: Callable[[], None]) -> None:
        received.append(number)
        answer()

    alpha.server.receive_notice = receive
    keys = alpha.directory.keys
    assert not wait_until(alpha.load_monitor_copy).keys.notice
    for forged in (replace(keys, notice=keys.ping), FORGED_KEYS):
        alpha.deliver(NOTICE, forged)
    assert received == []
    await_pong(alpha.directory.for_successor(), generation=7)
    assert {*received} == {7}


def test_request_with_another_key_or_receiver_is_ignored(alpha: Alpha) -> None:
    assert alpha.deliver(ASK, FORGED_KEYS) == ()
    assert alpha.deliver(replace(ASK, receiver="gamma")) == ()
    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        stranger.sendto(b"hello", alpha.endpoint)
    assert alpha.deliver(ASK) == (LeaseMessage("beta", 7),)


def test_monitor_can_ping_but_not_ask_for_a_lease(alpha: Alpha) -> None:
    copy = wait_until(alpha.load_monitor_copy)
    assert alpha.directory.keys.lease not in (alpha.home / MONITOR_DIRECTORY / COPY_NAME).read_text()
    await_pong(copy)
    assert alpha.deliver(ASK, PeerKeys(copy.keys.ping, copy.keys.ping)) == ()


def test_monitor_can_request_rounds_at_a_limited_rate(alpha: Alpha, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.node.runtime.lease_messages.REQUESTED_ROUND_INTERVAL_S", 3600.0)
    copy = wait_until(alpha.load_monitor_copy)
    for is_requested, is_woken in ((False, False), (True, True), (True, False)):
        alpha.wake.clear()
        if is_requested:
            request_round(copy, Config(), "alpha")
        await_pong(copy)
        assert alpha.wake.is_set() == is_woken


def test_status_wakes_the_master_but_believes_only_a_renewal(alpha: Alpha, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hacore.admin.api.status_reader.now_s", count(step=1.0).__next__)
    alpha.put(MANAGER_LOCK_KEY, Lock("alpha", 1).to_document())
    assert not StatusReader(alpha.home, alpha.store).read(with_power=False).master.active
    assert alpha.wake.wait(MAX_WAIT_S)


def test_metrics_show_whether_the_own_crm_answers(alpha: Alpha) -> None:
    wait_until(alpha.load_monitor_copy)
    for node, is_up in (("alpha", 1.0), ("beta", 0.0)):
        (alpha.home / "hacore.toml").write_text(f'node = "{node}"\nstate = "{alpha.home}"')
        assert alpha.operator.metrics()["hacore_node_up"] == is_up


def test_replayed_request_is_ignored_and_a_repeated_one_is_not(alpha: Alpha) -> None:
    assert alpha.deliver(ASK)
    assert not alpha.deliver(ASK)
    assert alpha.deliver(replace(ASK, sequence=2))


def test_recorded_request_is_refused_after_a_reload(alpha: Alpha, tmp_path: Path) -> None:
    recorded, successor = replace(ASK, challenge=alpha.server.challenge), Alpha(tmp_path / "successor")
    with closing(successor.store):
        successor.put(SECRET_KEY, {"secret": alpha.directory.keys.lease})
        successor.refresh()
    assert alpha.deliver(recorded)
    assert not successor.deliver(recorded)
    assert successor.deliver(ASK)


def test_error_drops_only_its_message(alpha: Alpha) -> None:
    alpha.server.receive_notice = Mock(side_effect=RuntimeError)
    for _ in range(2):
        alpha.deliver(NOTICE)
    assert ["RuntimeError" in warning for warning in alpha.warnings] == [True]
    assert not alpha.deliver(replace(ASK, nonce="x" * MAX_DATAGRAM_BYTES))
    assert alpha.deliver(ASK)


def test_no_message_of_a_monitor_has_an_effect(alpha: Alpha) -> None:
    alpha.server.receive_notice = notices = Mock()
    request, before = replace(ASK, challenge=alpha.server.challenge), read_unchecked(alpha.store)

    @given(st.sampled_from(["ask", "ping"]), st.data())
    def send(kind: str, data: st.DataObject) -> None:
        body = data.draw(damage_json(asdict(request) | {"kind": kind}))
        mac = hmac.digest(alpha.directory.keys.ping.encode(), body, "sha256")
        with socket.socket(type=socket.SOCK_DGRAM) as monitor:
            monitor.sendto(mac + body, alpha.endpoint)
        await_pong(alpha.directory)
        assert not alpha.server.collect(CollectLeaseRequests())

    send()
    assert (notices.called, read_unchecked(alpha.store)) == (False, before)


def test_forged_or_replayed_agreement_does_not_count(alpha: Alpha) -> None:
    with closing(PeerSocket(lambda: alpha.directory.keys, is_local=True)) as peer:
        alpha.put(listener_key("alpha"), {"addresses": [LOOPBACK], "port": peer.port})
        client = LeaseClient("beta", Config(), print)
        client.observe(read_unchecked(alpha.store))
        client.ask(AskPeers(("alpha",), 1))
        request, source = wait_until(peer.receive)
        agreement = PeerMessage("agree", "alpha", "beta", request.nonce, 1)
        with closing(PeerSocket(lambda: FORGED_KEYS, is_local=True)) as forger:
            forger.send(replace(agreement, sender="forger"), source)
        peer.send(replace(agreement, sender="earlier", nonce="of an earlier process run"), source)
        peer.send(replace(agreement, sender="asker", kind="ask"), source)
        peer.send(agreement, source)
        assert wait_until(lambda: client.collect(CollectAgreements())) == (LeaseMessage("alpha", 1),)


def test_late_agreement_counts_only_for_its_own_request(alpha: Alpha) -> None:
    """Otherwise the lease would last longer than the peer waits."""
    client = LeaseClient("beta", Config(), print)
    client.observe(read_unchecked(alpha.store))
    client.ask(AskPeers(("alpha",), 3))
    wait_until(lambda: alpha.server.collect(CollectLeaseRequests()))
    client.ask(AskPeers(("alpha",), 4))
    alpha.server.agree(SendAgreement("beta", 3))
    assert wait_until(lambda: client.collect(CollectAgreements())) == (LeaseMessage("alpha", 3),)


def test_replaced_machine_extends_no_lease(alpha: Alpha) -> None:
    alpha.put(machine_key("alpha"), dump(MachineBoot("another boot", "alpha", "uuid", [], "/etc/hacore")))
    alpha.node_store.read(())
    has_arrived = threading.Event()
    alpha.server.receive_notice = lambda *_: has_arrived.set()  # it answers no ping either
    with closing(PeerSocket(lambda: alpha.directory.keys, is_local=True)) as sender:
        sender.send(replace(ASK, challenge=alpha.server.challenge), alpha.endpoint)
        sender.send(NOTICE, alpha.endpoint)
    assert has_arrived.wait(MAX_WAIT_S)
    assert alpha.server.collect(CollectLeaseRequests()) == ()


def test_key_is_replaced_as_documented(alpha: Alpha) -> None:
    before = alpha.directory.keys.lease
    alpha.operator.delete_document(SECRET_KEY)
    wait_until(alpha.refresh)
    assert alpha.directory.keys.lease != before


def test_former_key_reaches_a_lost_machine_but_resets_no_node(alpha: Alpha, tmp_path: Path) -> None:
    lost, received = Alpha(tmp_path / "lost"), list[int]()
    lost.store.close()
    lost.server.receive_notice = lambda _, answer: answer()
    alpha.server.receive_notice = lambda number, _: received.append(number)
    old_keys, generation = lost.directory.keys, Generation(5, {"alpha": dump(lost.directory.listeners["alpha"])})
    alpha.store.transact({}, {SECRET_KEY: {"secret": old_keys.lease}, GENERATION_KEY: dump(generation)})
    alpha.refresh()
    for _ in range(2):
        alpha.put(SECRET_KEY, None)
        wait_until(alpha.refresh)
    assert old_keys in alpha.directory.list_keys()
    wait_until(lambda: send_notices(read_unchecked(alpha.store)))
    alpha.deliver(NOTICE, old_keys)
    assert (received, alpha.deliver(ASK, old_keys)) == ([], ())
    assert not wait_until(alpha.load_monitor_copy).former_keys
    assert old_keys.lease not in str(alpha.operator.read_document(SECRET_KEY))


def test_doctor_names_the_port_of_a_peer_that_does_not_answer(alpha: Alpha) -> None:
    (alpha.home / "hacore.toml").write_text('node = "alpha"')
    alpha.put(listener_key("beta"), {"addresses": [LOOPBACK], "port": 9})
    findings = [finding for finding in alpha.operator.doctor() if finding.code is WarningCode.PEER_UNREACHABLE]
    (silent,) = (finding for finding in findings if quote("does not answer") in finding.problem)
    assert (silent.subject, "UDP port 9 " in silent.remedy) == ("beta", True)


def test_status_asks_the_nodes_if_the_store_does_not_answer(alpha: Alpha) -> None:
    alpha.deliver(replace(ASK, sender="alpha"))
    alpha.server.agree(SendAgreement("alpha", ASK.number))
    wait_until(lambda: PeerDirectory.load(alpha.home / MONITOR_DIRECTORY).listeners)
    store = '[store]\nengine = "etcd"\nendpoints = ["http://127.0.0.1:9"]'
    (alpha.home / "hacore.toml").write_text(f'node = "alpha"\nstate = "{alpha.home}"\n{store}')
    outage = alpha.operator.outage()
    assert outage
    assert outage.peers["alpha"].addresses
    assert outage.peers["alpha"].extended_by == ["alpha"]


def test_invalid_key_and_address_are_replaced(alpha: Alpha) -> None:
    before = alpha.directory
    alpha.store.transact({}, {SECRET_KEY: {"secret": "short"}, listener_key("alpha"): {"addresses": 1, "port": 0}})
    wait_until(alpha.refresh)
    assert alpha.directory.listeners == before.listeners
    assert alpha.directory.keys.lease != before.keys.lease
    wait_until(lambda: PeerDirectory.load(alpha.home) == alpha.directory)
    assert not (alpha.home / COPY_NAME).stat().st_mode & 0o077


@pytest.mark.parametrize("line", ['addresses = ["alpha.example"]', "port = 70000"])
def test_invalid_peer_settings_are_refused(line: str) -> None:
    with pytest.raises(ConfigError, match="peers"):
        parse_config(f"[peers]\n{line}", Path("hacore.toml"))


@pytest.mark.timed
def test_crm_restarts_during_an_outage_and_operators_see_the_extensions(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing={"missed_rounds": 2}) as cluster:
        running, secret = cluster.running_services(), PeerDirectory.of(cluster.read()).keys.lease

        def is_extended() -> bool:
            metrics = cluster.operator.metrics()
            return all(metrics.get(f'hacore_lease_extenders{{node="{node}"}}') == 3 for node in cluster.nodes)

        with block_writes(cluster):
            cluster.wait_for("extensions", is_extended)
            cluster.send_signal(cluster.daemon_pid("node2", "crm"), signal.SIGKILL)
            cluster.wait_for("extensions by the new CRM", is_extended)
            assert "node2, node3" in cluster.operator.warnings(WarningCode.LEASE_EXTENDED)["node1"].outlook
        cluster.settle()
        assert cluster.running_services() == running
        assert not cluster.list_resets()
        assert secret not in str(cluster.operator.read_document(SECRET_KEY))
        assert not [file for file in cluster.directory.rglob("trace/*") if secret in file.read_text()]
