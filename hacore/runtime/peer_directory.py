"""Where the CRMs of a cluster listen for requests to extend leases, and the key that authenticates the messages.

    peers/key          a random key; the first CRM creates it, and creates a new one if it is deleted
    peers/node/NODE    the addresses and the port of a node's CRM, written by that CRM

Both are needed while the store is unavailable. So each CRM keeps a copy in a file, for its next process run. A second
copy has only the key for pings, for operators' commands and for monitors without privileges.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Annotated

import msgspec

from hacore.documents.schema import MEMBERS, PEERS, SECRET_KEY
from hacore.linux.file_access import make_private_directory, replace_file, replace_private
from hacore.linux.peer_socket import Endpoint, PeerKeys
from hacore.protocol.requests import Snapshot

COPY_NAME = "peers.json"
MONITOR_DIRECTORY = "monitor"
NO_KEYS = PeerKeys("", "")
LOOPBACK = "127.0.0.1"
MAX_ADDRESSES = 16
"""How many addresses of a node are used. Each request is sent to all of them."""


def listener_key(node: str) -> str:
    return f"{PEERS}node/{node}"


class Listener(msgspec.Struct, frozen=True):
    """Where a CRM listens."""

    addresses: Annotated[list[str], msgspec.Meta(max_length=MAX_ADDRESSES)]
    port: Annotated[int, msgspec.Meta(gt=0, lt=65536)]


class _Secret(msgspec.Struct):
    secret: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class PeerDirectory(msgspec.Struct, frozen=True):
    """The keys, and the listeners by node."""

    keys: PeerKeys = NO_KEYS
    listeners: dict[str, Listener] = {}

    @classmethod
    def of(cls, snapshot: Snapshot) -> PeerDirectory:
        """Return the directory in a snapshot, without invalid documents and former members."""
        secret, listeners, members = "", {}, snapshot[MEMBERS].value
        with suppress(msgspec.ValidationError):
            secret = msgspec.convert(snapshot[SECRET_KEY].value, _Secret).secret
        for key, document in snapshot.documents.items():
            node = key.removeprefix(listener_key(""))
            if node != key and (not isinstance(members, list) or node in members):
                with suppress(msgspec.ValidationError):
                    listeners[node] = msgspec.convert(document.value, Listener)
        return cls(PeerKeys.derive(secret), listeners)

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

    def save(self, home: Path) -> None:
        """Replace both copies. Raises OSError."""
        replace_private(home / COPY_NAME, msgspec.json.encode(self))
        make_private_directory(home / MONITOR_DIRECTORY)
        for_pings = PeerDirectory(self.keys._replace(lease=""), self.listeners)
        replace_file(home / MONITOR_DIRECTORY / COPY_NAME, msgspec.json.encode(for_pings), 0o640)

    def find_endpoints(self, node: str, sender: str) -> list[Endpoint]:
        """Return where ``sender`` may reach the CRM of ``node``. A node reaches itself even without a network."""
        listener = self.listeners.get(node)
        if listener is None:
            return []
        return [(address, listener.port) for address in ([LOOPBACK] if node == sender else listener.addresses)]
