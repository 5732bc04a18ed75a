"""A store for processes without privileges: a relay on a Unix socket reads for them, so they need no credentials.

A request is one line of JSON: a list of prefixes to read, "space", "health" or "peers". The answer is one line, too.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Literal, TypeAlias

import msgspec
from msgspec import Struct

from hacore.admin.machine.etcd_health import SpaceReport, read_space, read_store_health
from hacore.core.documents.document_keys import RULES, SECRET_KEY
from hacore.core.documents.redaction import hide_document, mask_document
from hacore.core.documents.shape import ETCD_KEY
from hacore.core.errors import HacoreError, RefusedError
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import HISTORY, Committed, Conflict, Document, Snapshot, Unavailable
from hacore.node.config.machine import SYSTEM_DIRECTORY
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.stores import Store, StoreError
from hacore.node.stores.etcd import EtcdStore

RELAY_SOCKET = Path("/run/hacore-relay.sock")
MAX_REQUEST_BYTES = 1024
ANSWER_TIMEOUT_S = 30.0
"""Longer than the start of the relay and a call to the store."""

_Request: TypeAlias = tuple[str, ...] | Literal["space", "health", "peers"]


class _Answer(Struct, omit_defaults=True):
    snapshot: Snapshot | None = None
    unavailable: Unavailable | None = None
    space: SpaceReport | None = None
    health: EtcdHealth | None = None
    peers: PeerDirectory | None = None
    error: str = ""


def serve_client(
    connection: socket.socket, open_store: Callable[[], Store], load_peers: Callable[[], PeerDirectory]
) -> None:
    """Answer requests until the client leaves, or sends an invalid one. Secrets are left out."""
    with ExitStack() as stack, suppress(OSError, ValueError, RecursionError, msgspec.DecodeError):
        requests, store = stack.enter_context(stack.enter_context(connection).makefile("rb")), None
        while line := requests.readline(MAX_REQUEST_BYTES):
            request: _Request = msgspec.json.decode(line, type=_Request)
            try:
                store = store or stack.enter_context(closing(open_store()))
                answer = _Answer(peers=load_peers().for_pings()) if request == "peers" else _read(store, request)
            except HacoreError as problem:
                answer = _Answer(error=str(problem))
            connection.sendall(msgspec.json.encode(answer) + b"\n")


def _read(store: Store, request: _Request) -> _Answer:
    if isinstance(request, str):
        return _Answer(space=read_etcd_space(store)) if request == "space" else _Answer(health=read_health(store))
    if isinstance(answer := store.read(request), Unavailable):
        return _Answer(unavailable=answer)
    documents = {key: _hide_secrets(key, it) for key, it in answer.documents.items() if key != SECRET_KEY}
    return _Answer(Snapshot(documents, answer.revision))


def _hide_secrets(key: str, document: Document) -> Document:
    if key.startswith(HISTORY) or key == ETCD_KEY:  # a node may be named like a secret
        return document
    # A masked URL would make its rule invalid, so the checks of rules are replaced first.
    value = hide_document(key, document.value) if key == RULES else document.value
    return Document(mask_document(key, value), document.revision)


def read_health(store: Store) -> EtcdHealth | None:
    """Like :func:`read_store_health`, but also through a relay."""
    return store.ask("health").health if isinstance(store, RelayedStore) else read_store_health(store)


def read_etcd_space(store: Store) -> SpaceReport | None:
    """Return the size and quota of etcd's members; None for other stores."""
    if isinstance(store, RelayedStore):
        return store.ask("space").space
    return read_space(store.gateway) if isinstance(store, EtcdStore) else None


def needs_relay(directory: Path) -> bool:
    """Whether this user lacks the keys to the cluster in ``directory``, and the relay serves that cluster."""
    return os.geteuid() != 0 and directory.resolve() == SYSTEM_DIRECTORY.resolve() and RELAY_SOCKET.exists()


class RelayedStore:
    """A :class:`hacore.node.stores.Store` for one thread, which can only read. Its methods raise StoreError."""

    def __init__(self, path: Path) -> None:
        self._path, self._socket = path, socket.socket(socket.AF_UNIX)
        self._socket.settimeout(ANSWER_TIMEOUT_S)
        self._answers, self._is_connected = self._socket.makefile("rb"), False

    def read(self, prefixes: tuple[str, ...]) -> Snapshot | Unavailable:
        answer = self.ask(prefixes)
        return answer.snapshot or answer.unavailable or Unavailable("the relay has sent an empty answer")

    def fetch_peers(self) -> PeerDirectory:
        """Return this machine's copy of the nodes' addresses, with the key for pings. This needs no store."""
        return self.ask("peers").peers or PeerDirectory()

    def transact(self, checks: Mapping[str, int], writes: Mapping[str, JSON]) -> Committed | Conflict | Unavailable:
        raise StoreError(f"the relay at {self._path} only reads", "run this as root")

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        return True

    def close(self) -> None:
        self._answers.close()
        self._socket.close()

    def ask(self, request: _Request) -> _Answer:
        """Send a request, and return the answer of the relay."""
        try:
            if not self._is_connected:
                self._socket.connect(str(self._path))
                self._is_connected = True
            self._socket.sendall(msgspec.json.encode(request) + b"\n")
            answer = msgspec.json.decode(self._answers.readline(), type=_Answer)
        except PermissionError:
            advice = "run this with sudo, or run `sudo usermod -aG hacore $USER` and log in again"
            raise RefusedError(f"only root and the group hacore may read the cluster; {advice}") from None
        except (OSError, msgspec.DecodeError) as problem:
            raise StoreError(
                f"{self._path} does not answer: {problem}", "see `systemctl status hacore-relay`"
            ) from None
        if answer.error:
            raise StoreError(answer.error)
        return answer
