"""Simulated nodes whose daemons run no rounds, and call their real code only on command."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.requests import Request, RequestGenerator, ask
from hacore.core.protocol.round_requests import Sleep
from hacore.core.protocol.table import Table
from hacore_lab.sim.node_state import ANSWER_LATER, SimProcess
from tests.replay.stepped_simulator import TURN_S, SteppedSimulator


class NextCommand(Request[RequestGenerator[Any]]):
    """The daemon waits for the requests that it must make next."""


def _obey() -> RequestGenerator[Sleep | None]:
    while True:
        yield from (yield from ask(NextCommand()))


class _CommandedLrm(Lrm):
    def run_round(self) -> RequestGenerator[Sleep | None]:
        return _obey()


class _CommandedCrm(Crm):
    def run_round(self) -> RequestGenerator[Sleep | None]:
        return _obey()


class CommandedSimulator(SteppedSimulator):
    """Store, multiplexers, workers and services are those of any simulation. Each worker waits for its release."""

    def __init__(self, nodes: list[str], timing: Timing, tables: Mapping[str, Table]) -> None:
        super().__init__(nodes, timing, tables)
        self.daemon_factories["lrm"] = lambda node: _CommandedLrm(node, timing, tables)
        self.daemon_factories["crm"] = lambda node: _CommandedCrm(node, timing, tables)
        self.handlers[NextCommand] = lambda *_: ANSWER_LATER

    def command(self, node: str, kind: str, make_requests: Callable[[Any], RequestGenerator[Any]]) -> None:
        """Like :meth:`command_daemon`, but the function gets the daemon's interlock."""
        self.command_daemon(node, kind, lambda daemon: make_requests(daemon.interlock))

    def command_daemon(self, node: str, kind: str, make_requests: Callable[[Any], RequestGenerator[Any]]) -> None:
        """Let a daemon make the requests that the function returns for it, and wait for their end."""

        def is_idle() -> bool:
            daemon = self.nodes[node].daemons.get(kind)
            return daemon is not None and isinstance(daemon.request, NextCommand)

        if is_idle() or self.run(TURN_S, is_idle):
            daemon = self.nodes[node].daemons[kind]
            self.answer(daemon, make_requests(daemon.machine))
            if not is_idle():
                self.run(TURN_S, is_idle)

    def spawn(self, lrm: SimProcess, job: Job, permit: Permit) -> None:
        super().spawn(lrm, job, permit)
        self.held_workers.add(lrm.node.workers[-1])

    def finish_workers(self, *states: str) -> None:
        """Let the workers with jobs for these states run to their end; by default all."""
        chosen = {worker for worker in self.held_workers if not states or worker.machine.job.state in states}
        self.held_workers -= chosen
        self.release_waiting()
        self.run(TURN_S, lambda: not any(worker.alive for worker in chosen))
