"""A fake cluster with an active master, and the real server of its page in a thread of the test."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path

import pytest
import uvicorn

from hacore.admin.api.store_access import read_unchecked
from hacore.admin.web import Access
from hacore.admin.web.http_server import create_http_server
from hacore.admin.web.status_page import create_status_app
from hacore.core.protocol.store_requests import Snapshot
from hacore.node.history.cluster_history import SERVICES, Entry
from hacore.node.history.history_store import append
from hacore.node.stores import Store
from tests.unit.admin.cli.fake_cluster import NODES, RESOURCES, STATUS, FakeCluster, resource


class ServedCluster(FakeCluster):
    """Its server can be stopped, and keeps its address when it starts again."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._port = 0
        self._server: uvicorn.Server
        self._thread: threading.Thread

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._port}/"

    def keep_master_active(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Renew the manager lock before each read of the status, so that it never lapses on a slow machine."""

        def renew_and_read(store: Store) -> Snapshot:
            self._renew()
            return read_unchecked(store)

        self.put_manager_lock(self.nodes[0], 1, 0, 1.0)
        monkeypatch.setattr("hacore.admin.api.status_reader.read_unchecked", renew_and_read)

    def start_server(self) -> None:
        listener = socket.create_server(("127.0.0.1", self._port))
        self._port = listener.getsockname()[1]
        self._server = create_http_server(create_status_app(self.directory, Access()))
        self._thread = threading.Thread(target=self._server.run, args=([listener],), daemon=True)
        self._thread.start()

    def stop_server(self) -> None:
        self._server.should_exit = True
        self._thread.join()

    def run_services(self, count: int) -> None:
        """Run proc:svc1 on node1, proc:svc2 on node2, and so on in turn."""
        self.put(RESOURCES, {f"proc:svc{index + 1}": resource(NODES[index % len(NODES)]) for index in range(count)})
        self.settle()

    def change_record(self, sid: str, fields: Mapping[str, object]) -> None:
        """Replace some fields of the master's record of a service."""
        self.update(STATUS, services=self.records | {sid: self.records[sid] | fields})

    def record(self, entries: Iterable[Entry], document: str = SERVICES) -> None:
        append(self.store, document, list(entries))
