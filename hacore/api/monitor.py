"""Read-only access for programs that observe a cluster for a long time."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import NoReturn

from hacore.api.status import ClusterStatus
from hacore.api.status_reader import StatusReader
from hacore.api.store_access import open_as_operator, read_unchecked
from hacore.api.timing import TimingReport
from hacore.config.directory import OPERATOR_TIMEOUT_S
from hacore.config.machine import load_config
from hacore.config.store_backends import EtcdBackend
from hacore.documents.schema import settings_of
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store, StoreError
from hacore.drivers.stores.etcd import EtcdStore
from hacore.drivers.stores.etcd_health import EtcdHealth
from hacore.drivers.stores.etcd_space import SpaceReport
from hacore.drivers.stores.relay import RelayedStore, serve_client
from hacore.explain.cluster_history import ClusterHistory, read_history
from hacore.protocol.requests import Snapshot
from hacore.protocol.timing import TimingError

RELAY_VARIABLE = "HACORE_RELAY"


def run_relay(directory: Path, listener: socket.socket) -> NoReturn:
    """Read the store for each monitor that connects to ``listener``."""
    listener.setblocking(True)
    while True:
        arguments = listener.accept()[0], partial(_open_for_reading, directory)
        threading.Thread(target=serve_client, args=arguments, daemon=True).start()


def _open_for_reading(directory: Path) -> Store:
    backend = load_config(directory).store
    if isinstance(backend, EtcdBackend):
        return backend.for_metrics().open(directory, OPERATOR_TIMEOUT_S)
    return open_as_operator(directory)


class Monitor:
    """Reads a cluster through the relay that HACORE_RELAY names, or else as etcd's user for metrics, if there is one.

    Use it from one thread.

    The connection is opened on first use and kept, because a new one costs etcd a login. Reads raise ConfigError and
    StoreError; the next read then loads hacore.toml again, which may have been corrected.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self._exits = ExitStack()
        self._connection: tuple[Store, StatusReader] | None = None

    def status(self, *, with_power: bool = True) -> ClusterStatus:
        """Return the same as ``Cluster.status``. Without ``with_power``, a local cluster is treated like a real one."""
        with self._connect() as (_, reader):
            return reader.read(with_power=with_power)

    def timing(self) -> TimingReport | None:
        """Return the configured timing; None if it is invalid, of which the status warns."""
        with self._connect() as (store, _):
            settings = settings_of(DocumentFilter().apply(read_unchecked(store)))
        try:
            return TimingReport.of(settings.timing)
        except TimingError:
            return None

    def history(self) -> ClusterHistory:
        """Return the cluster's history."""
        with self._connect() as (store, _):
            return read_history(store)

    def documents(self) -> tuple[Snapshot, bool]:
        """Return all documents as they are, and whether a master is active."""
        with self._connect() as (_, reader):
            return reader.read_documents()

    def etcd_space(self) -> SpaceReport | None:
        """Return the size and quota of etcd's members; None for other stores."""
        with self._connect() as (store, _):
            return store.read_space() if isinstance(store, EtcdStore | RelayedStore) else None

    def etcd_health(self) -> EtcdHealth | None:
        """Return which of etcd's members work, and when the certificates expire; None for other stores."""
        with self._connect() as (_, reader):
            return reader.read_health()

    def close(self) -> None:
        self._connection = None
        self._exits.close()

    @contextmanager
    def _connect(self) -> Iterator[tuple[Store, StatusReader]]:
        if self._connection is None:
            relay = os.environ.get(RELAY_VARIABLE)
            store = RelayedStore(Path(relay)) if relay else _open_for_reading(self.directory)
            self._exits.enter_context(closing(store))
            self._connection = store, StatusReader(self.directory, store)
        try:
            yield self._connection
        except StoreError:
            self.close()
            raise
