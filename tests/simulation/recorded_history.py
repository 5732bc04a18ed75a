"""Records the history of a simulated cluster with the code of real daemons."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.registration import MachineBoot
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent
from hacore.node.history.cluster_history import MAX_BYTES, Entry
from hacore.node.history.history_store import append
from hacore.node.history.observer import DaemonObserver
from hacore.node.history.reset_record import make_reset_entry
from hacore_lab.local.sqlite import SqliteStore
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator import Simulator


class _Recorder:
    def __init__(self, sim: Simulator) -> None:
        self.sim, self.entries = sim, list[Entry]()
        self._observers: dict[tuple[str, str], DaemonObserver] = {}

    def on_daemon_started(self, process: SimProcess) -> None:
        node, boot = process.node.name, ""
        if process.kind == "crm":
            boot = process.node.boot_id
            machine = MachineBoot(f"{boot}/1", node, node, [], "")
            self.sim.store.transact({}, {machine_key(node): dump(machine)})
        self._observers[node, process.kind] = DaemonObserver(node, boot)

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        if process.kind != "mux":
            observer = self._observers[process.node.name, process.root.kind]
            self.entries += observer.observe(request, answer, self.sim.now)
        elif isinstance(request, EmitEvent) and request.fields.get("to") == "expired":
            node, has_lrm_ended = process.node, bool(process.machine.vanished_clients)
            self.entries.append(make_reset_entry(node.name, node.boot_id, self.sim.now, has_lrm_ended=has_lrm_ended))

    def on_node_off(self, node: Node, reason: str) -> None:
        pass


@contextmanager
def record_history(sim: Simulator, directory: Path) -> Iterator[None]:
    """Record the history. In the end, ``directory`` has a store with that history and the last documents."""
    sim.observers.append(recorder := _Recorder(sim))
    yield
    SqliteStore.create(path := directory / "store.db")
    with closing(SqliteStore(path, 10.0)) as store:
        store.transact({}, {key: document.value for key, document in sim.store.documents.items()})
        for key in MAX_BYTES:
            append(store, key, [entry for entry in recorder.entries if entry.document == key])
