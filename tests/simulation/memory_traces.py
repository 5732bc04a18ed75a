"""Record the traces of simulated daemons without files."""

from __future__ import annotations

from collections import Counter
from typing import Any

from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.node.trace.format import HARDWARE_EVENTS_FILE
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.trace_writer import Tracer
from hacore_lab.trace_check.decoding import as_recorded
from hacore_lab.trace_check.reader import Line, Traces


def record_in_memory(sim: Simulator) -> Traces:
    """Record the daemons' traces from now on. The result grows as the simulation continues.

    Reads of an unchanged document share its recorded form, which would otherwise take most of the time and memory.
    """
    traces, numbers = Traces(), Counter[str]()
    documents: dict[str, Document] = {}
    recorded: dict[str, JSON] = {}

    def record_snapshot(snapshot: Snapshot) -> JSON:
        for key, document in snapshot.documents.items():
            if documents.get(key) is not document:
                documents[key], recorded[key] = document, as_recorded(document)
        return {"documents": {key: recorded[key] for key in snapshot.documents}, "revision": snapshot.revision}

    def append(name: str, line: dict[str, Any]) -> None:
        numbers[name] += 1
        place = f"{name}:{numbers[name]}"
        if name == HARDWARE_EVENTS_FILE:
            traces.hardware.append(Line.of(place, "hardware", line, line["boot"]))
        elif line.get("request") == "Read" and "Snapshot" in line["answer"]:
            answer = {"Snapshot": record_snapshot(line.pop("answer")["Snapshot"])}
            traces.add_line(place, {**as_recorded(line), "answer": answer})
        else:
            traces.add_line(place, as_recorded(line))

    Tracer(sim, append)
    return traces
