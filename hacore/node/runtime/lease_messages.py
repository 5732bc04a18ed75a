"""Lease extension on real nodes: the LRM's and the CRM's ends of the messages, and pings for operators' commands.

These classes only carry messages; the tables decide. Threads receive the messages, so no round waits for the network.
The store has where the CRMs listen, and the key that authenticates the messages:

    peers/key          a random key; the first CRM creates it, and creates a new one if it is deleted. The
                       document also has the former keys, for notices to machines that have missed the replacement
    peers/node/NODE    the addresses and the port of a node's CRM, written by that CRM

Both are needed while the store is unavailable. So each CRM keeps a copy in a file, for its next process run. A second
copy has only the key for pings, for operators' commands and for monitors without privileges.
"""

from __future__ import annotations

import secrets
import select
import threading
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import SECRET_KEY, listener_key
from hacore.core.documents.node_list import LOOPBACK, MAX_ADDRESSES, Listener, listeners_of
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.lease_requests import (
    AskPeers,
    CollectAgreements,
    CollectLeaseRequests,
    LeaseMessage,
    SendAgreement,
)
from hacore.core.protocol.requests import JSON, Handlers
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.background_writer import BackgroundWriter
from hacore.linux.clock import now_s
from hacore.linux.file_access import make_private_directory, replace_file, replace_private
from hacore.linux.peer_socket import Endpoint, PeerKeys, PeerMessage, PeerSocket, find_addresses
from hacore.linux.tasks import BackgroundTask, Task
from hacore.node.config.machine import Config
from hacore.node.stores import StoreError

if TYPE_CHECKING:
    from hacore.node.runtime.node_store import NodeStore

COPY_NAME = "peers.json"
MONITOR_DIRECTORY = "monitor"
NO_KEYS = PeerKeys("", "")


class _Secret(Struct):
    secret: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    former: list[_Secret] = []


class PeerDirectory(Struct, frozen=True):
    """The keys, and the listeners by node."""

    keys: PeerKeys = NO_KEYS
    listeners: dict[str, Listener] = {}
    former_keys: list[PeerKeys] = []
    """Only for sending notices. No node accepts them, because a stolen machine may have them."""

    @classmethod
    def of(cls, snapshot: Snapshot) -> PeerDirectory:
        """Return the directory in a snapshot, without invalid documents and former nodes."""
        secret = _Secret("")
        with suppress(msgspec.ValidationError):
            secret = msgspec.convert(snapshot[SECRET_KEY].value, _Secret)
        former_keys = [PeerKeys.derive(former.secret) for former in secret.former]
        return cls(PeerKeys.derive(secret.secret), listeners_of(snapshot), former_keys)

    @classmethod
    def load(cls, home: Path) -> PeerDirectory:
        """Return the copy in a node's state directory, or in its MONITOR_DIRECTORY; empty if it cannot be read."""
        try:
            return msgspec.json.decode((home / COPY_NAME).read_bytes(), type=cls)
        except (OSError, ValueError, msgspec.DecodeError):
            return cls()

    @property
    def is_local(self) -> bool:
        """Whether all nodes are on one machine."""
        return all(listener.addresses == [LOOPBACK] for listener in self.listeners.values())

    def for_pings(self) -> PeerDirectory:
        """Return the directory with only the key for pings."""
        return PeerDirectory(PeerKeys("", self.keys.ping), self.listeners)

    def for_successor(self) -> PeerDirectory:
        """Return the directory for a backup. A cluster that is restored from it sends notices to the old machines."""
        keys, *former = (replace(it, lease="") for it in (self.keys, *self.former_keys))
        return PeerDirectory(keys, self.listeners, former)

    def list_keys(self) -> list[PeerKeys]:
        """Return the current keys, if there are any, and the former ones."""
        return [it for it in (self.keys, *self.former_keys) if it.notice]

    def make_next_key(self) -> JSON:
        """Return the document with a new key, in which all keys so far are former ones."""
        return {"secret": secrets.token_hex(32), "former": [{"secret": it.lease} for it in self.list_keys()]}

    def save(self, home: Path) -> None:
        """Replace both copies. Raises OSError."""
        replace_private(home / COPY_NAME, msgspec.json.encode(self))
        make_private_directory(home / MONITOR_DIRECTORY)
        replace_file(home / MONITOR_DIRECTORY / COPY_NAME, msgspec.json.encode(self.for_pings()), 0o640)

    def find_endpoints(self, node: str, sender: str) -> list[Endpoint]:
        """Return where ``sender`` may reach the CRM of ``node``. A node reaches itself even without a network."""
        listener = self.listeners.get(node)
        if listener is None:
            return []
        addresses = [LOOPBACK] if node == sender else listener.addresses
        return [(address, listener.port) for address in addresses]


PUBLISH_INTERVAL_S = 2.0
"""How often a CRM compares its addresses with the published ones."""
PING_TIMEOUT_S = 0.5
REQUESTED_ROUND_INTERVAL_S = 0.2
"""Pings wake a CRM at most this often, because monitors without privileges can send them, and they can be replayed."""


def listen(get_keys: Callable[[], PeerKeys], config: Config, port: int, last_port: int = 0) -> PeerSocket:
    """Listen on the port that firewalls know, or else where the last process run did, or else on any port."""
    choices = [last_port] if config.is_local else [port, last_port]
    for choice in filter(None, choices):
        with suppress(OSError):
            return PeerSocket(get_keys, choice, is_local=config.is_local)
    return PeerSocket(get_keys, is_local=config.is_local)


def _receive_in_thread(
    socket: PeerSocket, node: str, handle: Callable[[PeerMessage, Endpoint], None], warn: Callable[[str], None]
) -> None:
    """Pass on the authentic messages for ``node``. Others arrive, too: nodes may share addresses, such as Docker's.

    ``warn`` gets the first error of each kind that ``handle`` raises, so that no sender can fill the log.
    """

    def receive() -> None:
        reported = set[type]()
        while True:
            if (received := socket.receive()) and received[0].receiver == node:
                try:
                    handle(*received)
                except Exception as problem:
                    if type(problem) not in reported:
                        reported.add(type(problem))
                        warn(f"dropped a peer's message, so leases may not be extended: {problem!r}; report this bug")

    Task("peers", receive).start()


class LeaseClient:
    """Sends an LRM's requests, and collects the agreements."""

    def __init__(self, node: str, config: Config, warn: Callable[[str], None]) -> None:
        self._node, self._directory = node, PeerDirectory()
        self._nonce, self._sequence = secrets.token_hex(16), count(1)
        self._agreements: dict[str, int] = {}
        self._number, self._retries = 0, dict[str, PeerMessage]()
        """The newest request, and the newest ``retry`` of each peer."""
        self._lock = threading.Lock()
        self._socket = listen(lambda: self._directory.keys, config, config.peers.port + 1)
        self.handlers: Handlers = {AskPeers: self.ask, CollectAgreements: self.collect}
        _receive_in_thread(self._socket, node, self._on_message, warn)

    def observe(self, snapshot: Snapshot) -> None:
        """Take the key and the addresses from documents that the daemon has read."""
        peers = PeerDirectory.of(snapshot)
        self._directory = PeerDirectory(PeerKeys(peers.keys.lease, ""), peers.listeners)  # monitors have the other key

    def ask(self, request: AskPeers) -> None:
        self._number = request.number
        for peer in request.peers:
            for endpoint in self._directory.find_endpoints(peer, self._node):
                self._send(peer, endpoint)

    def _send(self, peer: str, endpoint: Endpoint) -> None:
        challenge = self._retries[peer].challenge if peer in self._retries else ""
        message = PeerMessage("ask", self._node, peer, self._nonce, self._number, next(self._sequence))
        self._socket.send(replace(message, challenge=challenge), endpoint)

    def collect(self, _: CollectAgreements) -> tuple[LeaseMessage, ...]:
        with self._lock:
            agreements, self._agreements = self._agreements, {}
        return tuple(LeaseMessage(node, number) for node, number in agreements.items())

    def _on_message(self, message: PeerMessage, source: Endpoint) -> None:
        if message.nonce != self._nonce:
            return
        last = self._retries.get(message.sender)
        if message.kind == "retry" and (last is None or message.sequence > last.sequence):
            self._retries[message.sender] = message
            self._send(message.sender, source)
        elif message.kind == "agree":
            with self._lock:
                self._agreements[message.sender] = max(message.number, self._agreements.get(message.sender, 0))


class _Request(Struct, frozen=True):
    message: PeerMessage
    sources: set[Endpoint]
    """The agreement takes every path on which the request has arrived."""


class LeaseServer:
    """Receives requests for a CRM, and publishes where. ``wake`` is set when a request has arrived.

    An agreement is reported to operators for ``watchdog_s``.
    """

    def __init__(
        self,
        node: str,
        config: Config,
        home: Path,
        store: NodeStore,
        *,
        wake: threading.Event,
        watchdog_s: float,
        warn: Callable[[str], None],
    ) -> None:
        self._node, self._config, self._home, self._store = node, config, home, store
        self._wake, self._watchdog_s = wake, watchdog_s
        self.receive_notice: Callable[[int, Callable[[], None]], None] = lambda _number, _answer: None
        """Gets the generation in a notice, and a function that answers it."""
        self._directory = PeerDirectory.load(home)
        self._arrived: dict[str, _Request] = {}
        self._collected: dict[str, _Request] = {}
        self.challenge = secrets.token_hex(16)
        self._sequences: dict[str, int] = {}
        """By nonce: the sequence of the newest request."""
        self._agreed_s: dict[str, float] = {}
        self._next_requested_round_s = 0.0
        self._snapshot = Snapshot({}, 0)
        self._lock = threading.Lock()
        self._disk_writer = BackgroundWriter()
        self._publisher = BackgroundTask(self._publish, "listener")
        last = self._directory.listeners.get(node)
        self._socket = listen(lambda: self._directory.keys, config, config.peers.port, last.port if last else 0)
        self.handlers: Handlers = {CollectLeaseRequests: self.collect, SendAgreement: self.agree}
        _receive_in_thread(self._socket, node, self._on_message, warn)

    def observe(self, snapshot: Snapshot) -> None:
        """Take the key from documents that the daemon has read, and publish what they lack, in the background."""
        directory = PeerDirectory.of(snapshot)
        if not directory.keys.lease:
            directory = replace(directory, former_keys=self._directory.list_keys())
        if directory != self._directory:
            self._directory = directory
            self._disk_writer.submit(partial(directory.save, self._home))
        self._snapshot = snapshot
        self._publisher.start_if_due(PUBLISH_INTERVAL_S)

    def _publish(self) -> None:
        snapshot = self._snapshot
        addresses = [LOOPBACK] if self._config.is_local else [*self._config.peers.addresses] or find_addresses()
        documents = {listener_key(self._node): dump(Listener(addresses[:MAX_ADDRESSES], self._socket.port))}
        if not PeerDirectory.of(snapshot).keys.lease:
            documents[SECRET_KEY] = self._directory.make_next_key()
        for key, value in documents.items():
            if value != snapshot[key].value:
                with suppress(StoreError):  # the daemon's own calls report it
                    self._store.transact({key: snapshot[key].revision}, {key: value})

    def collect(self, _: CollectLeaseRequests) -> tuple[LeaseMessage, ...]:
        with self._lock:
            self._collected, self._arrived = self._arrived, {}
        return tuple(LeaseMessage(node, request.message.number) for node, request in self._collected.items())

    def agree(self, request: SendAgreement) -> None:
        asked = self._collected[request.peer]
        self._agreed_s = {**self._agreed_s, request.peer: now_s()}
        agreement = PeerMessage("agree", self._node, request.peer, asked.message.nonce, request.number)
        for source in asked.sources:
            self._socket.send(agreement, source)

    def _on_message(self, message: PeerMessage, source: Endpoint) -> None:
        if message.generation:
            answer = PeerMessage("pong", self._node, message.sender, message.nonce, message.number)
            self.receive_notice(message.generation, partial(self._socket.send, answer, source))
            return
        if self._store.is_replaced:  # no lease is extended without the node's own CRM, so its services end, too
            return
        if message.kind == "ping":
            if message.wants_round and now_s() >= self._next_requested_round_s:
                self._next_requested_round_s = now_s() + REQUESTED_ROUND_INTERVAL_S
                self._wake.set()
            extended = tuple(node for node, at_s in self._agreed_s.items() if now_s() - at_s < self._watchdog_s)
            pong = PeerMessage("pong", self._node, message.sender, message.nonce, message.number, extended=extended)
            self._socket.send(replace(pong, failing_s=_measure_failing_s()), source)
        elif message.kind == "ask" and message.challenge != self.challenge:
            retry = replace(message, kind="retry", sender=self._node, receiver=message.sender, challenge=self.challenge)
            self._socket.send(retry, source)
        elif message.kind == "ask" and message.sequence > self._sequences.get(message.nonce, 0):
            self._sequences[message.nonce] = message.sequence
            with self._lock:
                earlier = self._arrived.get(message.sender)
                self._arrived[message.sender] = _Request(message, {source, *(earlier.sources if earlier else ())})
            self._wake.set()


def _measure_failing_s() -> float:
    with suppress(OSError, ValueError):
        return now_s() - float(Path(WORKED_FILE).read_text())
    return 0.0


class PeerReport(Struct, frozen=True):
    """What a ping has shown about a node's CRM."""

    addresses: list[str]
    """The addresses at which it has answered."""
    extended: set[str]
    """The nodes whose leases it is extending."""
    failing_s: float = 0.0
    """See :attr:`PeerMessage.failing_s`."""


def ping_peers(directory: PeerDirectory, own_node: str = "", generation: int = 0) -> dict[str, PeerReport]:
    """Ping every address of every CRM, and wait up to :data:`PING_TIMEOUT_S` for the answers.

    With a ``generation``, the pings are notices: see :mod:`hacore.node.runtime.generation_watch`.
    """
    reports = {node: PeerReport([], set()) for node in sorted(directory.listeners)}
    waiting = dict(
        enumerate((node, endpoint) for node in reports for endpoint in directory.find_endpoints(node, own_node))
    )
    nonce, until_s = secrets.token_hex(16), now_s() + PING_TIMEOUT_S
    with closing(PeerSocket(lambda: directory.keys, is_local=directory.is_local)) as socket:
        for number, (node, endpoint) in waiting.items():
            socket.send(PeerMessage("ping", "", node, nonce, number, generation=generation), endpoint)
        while waiting and (left_s := until_s - now_s()) > 0 and select.select([socket], [], [], left_s)[0]:
            pong, _ = socket.receive() or (None, None)
            if pong and (pong.kind, pong.nonce) == ("pong", nonce) and pong.number in waiting:
                node, (address, _) = waiting.pop(pong.number)
                reports[node].addresses.append(address)
                reports[node].extended.update(pong.extended)
                reports[node] = replace(reports[node], failing_s=pong.failing_s)
    return reports
