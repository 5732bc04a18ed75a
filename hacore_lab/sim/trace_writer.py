"""Write traces of simulated daemons, in the format of real ones.

Each boot of a simulated node has its own clock, so it has its own boot id in the traces.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import IO, Any

import msgspec

from hacore.core.protocol.requests import Request
from hacore.node.trace.format import HARDWARE_EVENTS_FILE, is_routine, process_start, request_line
from hacore.node.trace.tables_digest import TABLES_DIGEST
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator import Simulator


@contextmanager
def write_traces(sim: Simulator, directory: Path | None) -> Iterator[None]:
    """Write the daemons' traces to files below ``directory`` within this context; None: write nothing."""
    with ExitStack() as stack:

        @cache
        def open_file(name: str) -> IO[bytes]:
            assert directory is not None
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            return stack.enter_context((directory / name).open("wb"))

        if directory:
            Tracer(sim, lambda name, line: open_file(name).write(msgspec.json.encode(line) + b"\n"))
        yield


class Tracer:
    """Passes each trace line of the daemons to ``append``, with the relative path of its file."""

    def __init__(self, sim: Simulator, append: Callable[[str, dict[str, Any]], object]) -> None:
        self.sim = sim
        self._append = append
        sim.observers.append(self)

    def on_daemon_started(self, process: SimProcess) -> None:
        self._write(process, process_start(process.node.boot_id, self.sim.timings[process.node.name], TABLES_DIGEST))

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        if process.kind == "worker":
            job = process.machine.job
            self._write(process, {"worker": job.sid, "request_id": job.request_id, **request_line(request, answer)})
        elif process.kind in {"crm", "lrm"} or (process.kind == "mux" and not is_routine(request, answer)):
            self._write(process, request_line(request, answer))

    def on_node_off(self, node: Node, reason: str) -> None:
        event = "watchdog_reset" if reason == "watchdog" else "node_off"
        t = round(self.sim.read_clock(node), 6)
        self._append(HARDWARE_EVENTS_FILE, {"t": t, "event": event, "node": node.name, "boot": node.boot_id})

    def _write(self, process: SimProcess, fields: dict[str, Any]) -> None:
        node = process.node
        daemon = process.root.machine.name
        line = {"t": round(self.sim.read_clock(node), 6), "node": node.name, "daemon": daemon, **fields}
        self._append(f"nodes/{node.name}/trace/{daemon}.jsonl", line)
