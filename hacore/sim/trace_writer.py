"""Write traces of simulated daemons, in the format of real ones.

Each boot of a simulated node has its own clock, so it has its own boot id in the traces.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from typing import IO, Any

import msgspec

from hacore.protocol.requests import Job, Request
from hacore.sim.processes import Node
from hacore.sim.simulator import Simulator
from hacore.trace.format import is_routine, process_start, request_line
from hacore.trace.reader import HARDWARE_EVENTS_FILE, Traces

TRACE_NAMES = {"mux": "watchdog"}
"""The names in traces of daemons that have another name in the simulator."""


@contextmanager
def write_traces(sim: Simulator, directory: Path | None) -> Iterator[None]:
    """Write the daemons' traces to files below ``directory`` within this context; None: write nothing."""
    with ExitStack() as stack:
        files: dict[Path, IO[bytes]] = {}

        def append(path: Path, line: dict[str, Any]) -> None:
            if path not in files:
                path.parent.mkdir(parents=True, exist_ok=True)
                files[path] = stack.enter_context(path.open("wb"))
            files[path].write(msgspec.json.encode(line) + b"\n")

        if directory:
            Tracer(sim, directory, append)
        yield


def record_in_memory(sim: Simulator) -> Traces:
    """Record the daemons' traces from now on. The result grows as the simulation continues."""
    traces, numbers = Traces(), Counter[Path]()

    def append(path: Path, line: dict[str, Any]) -> None:
        numbers[path] += 1
        traces.add_line(path, numbers[path], msgspec.json.decode(msgspec.json.encode(line)))

    Tracer(sim, Path(), append)
    return traces


class Tracer:
    """Passes each trace line of the daemons to ``append``, with the path of its file."""

    def __init__(self, sim: Simulator, directory: Path, append: Callable[[Path, dict[str, Any]], None]) -> None:
        self.sim, self.directory, self._append = sim, directory, append
        self._path = cache(lambda node, daemon: directory / "nodes" / node / "trace" / f"{daemon}.jsonl")
        for kind, make in list(sim.daemon_factories.items()):
            sim.daemon_factories[kind] = self._wrap_factory(kind, make)
        worker = sim.make_worker
        sim.make_worker = lambda node, job: self._wrap_worker(worker(node, job), node, job)
        self._previous_hook, sim.on_node_off = sim.on_node_off, self._record_node_off

    def _wrap_factory(self, kind: str, make: Callable[[str], Any]) -> Callable[[str], Any]:
        name = TRACE_NAMES.get(kind, kind)

        def make_recorded(node: str) -> Any:
            at = self.sim.nodes[node]
            self._write(at, name, process_start(_boot_id(at), self.sim.timing))
            return _RecordedMachine(make(node), lambda request, answer: self._record(at, name, {}, request, answer))

        return make_recorded

    def _wrap_worker(self, machine: Any, node: str, job: Job) -> Any:
        at, whose = self.sim.nodes[node], {"worker": job.sid, "request_id": job.request_id}
        return _RecordedMachine(machine, lambda request, answer: self._record(at, "lrm", whose, request, answer))

    def _record(self, node: Node, daemon: str, worker: dict[str, str], request: Request[Any], answer: Any) -> None:
        if daemon != "watchdog" or not is_routine(request, answer):
            self._write(node, daemon, {**worker, **request_line(request, answer)})

    def _write(self, node: Node, daemon: str, line: dict[str, Any]) -> None:
        line = {"t": round(self.sim.read_clock(node), 6), "node": node.name, "daemon": daemon, **line}
        self._append(self._path(node.name, daemon), line)

    def _record_node_off(self, node: Node, reason: str) -> None:
        self._previous_hook(node, reason)
        event, t = "watchdog_reset" if reason == "watchdog" else "node_off", round(self.sim.read_clock(node), 6)
        self._append(
            self.directory / HARDWARE_EVENTS_FILE, {"t": t, "event": event, "node": node.name, "boot": _boot_id(node)}
        )


def _boot_id(node: Node) -> str:
    return f"{node.name}/{node.boot_number}"


class _RecordedMachine:
    """Wraps a state machine, and records its requests and answers."""

    def __init__(self, machine: Any, record: Callable[[Request[Any], Any], None]) -> None:
        vars(self).update(_machine=machine, _record=record)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._machine, name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self._machine, name, value)

    def run_round(self) -> Generator[Any, Any, Any]:
        return self._record_requests(self._machine.run_round())

    def work(self) -> Generator[Any, Any, Any]:
        return self._record_requests(self._machine.work())

    def _record_requests(self, requests: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
        answer: Any = None
        while True:
            try:
                request = requests.send(answer)
            except StopIteration as end:
                return end.value
            answer = yield request
            self._record(request, answer)
