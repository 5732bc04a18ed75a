"""Derives the states of daemons, nodes and services from trace lines."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from hacore.documents.schema import STATUS
from hacore.documents.validation import valid_value
from hacore.protocol.copy import COPY
from hacore.protocol.table import Machine
from hacore.protocol.tables import TABLES


def machine_after(line: Mapping[str, Any]) -> Machine | None:
    """Return the daemon or worker of a trace line, in its state without the phase; None if the line shows no state."""
    table, node = TABLES["worker" if "worker" in line else line["daemon"]], line["node"]
    state = table.states_by_name.get(table.initial if "begin" in line and not line.get("again") else line.get("to", ""))
    name = f"{line['worker']} on {node}" if "worker" in line else node
    return Machine(table.name, name, state.public_name, node) if state else None


def list_copy_machines(line: Mapping[str, Any]) -> Iterator[Machine]:
    """Yield the searches for second copies that a trace line shows. Only services that were found have their own."""
    node = line["node"]
    if line["daemon"] == "lrm" and "begin" in line:
        yield Machine(COPY.name, node, COPY.initial, node)
    for decision in line.get("decided", ()):
        if row := COPY.by_id.get(decision["row"]):
            yield Machine(COPY.name, f"{decision['subject']} on {node}", row.target, node)


class StatusTracker:
    """Follows the master's status document through the reads of daemons, which every node has in its traces."""

    def __init__(self) -> None:
        self.revision = 0
        self.status: Mapping[str, Any] = {}

    def observe(self, line: Mapping[str, Any]) -> list[tuple[Machine | None, Machine]]:
        """Return the nodes and services that a trace line shows to have changed: before, if known, and after."""
        snapshot = line["answer"].get("Snapshot") if line.get("request") == "Read" else None
        document = snapshot["documents"].get(STATUS) if snapshot else None
        if not document or document["revision"] <= self.revision:
            return []
        before = {machine.key: machine for machine in self._machines()}
        self.revision, self.status = document["revision"], valid_value(STATUS, document["value"]) or {}
        return [
            (before.get(machine.key), machine) for machine in self._machines() if before.get(machine.key) != machine
        ]

    def _machines(self) -> Iterator[Machine]:
        yield from (Machine("node", node, state, node) for node, state in self.status.get("nodes", {}).items())
        for sid, record in self.status.get("services", {}).items():
            yield Machine("service", sid, record["state"], record["node"])
