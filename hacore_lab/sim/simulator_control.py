"""What the parts of the simulator can do to it: cut power, continue processes, and write to the store.

Request handlers, fencing devices and replicas depend on this module, and the simulator depends on them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol

from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.store_requests import Committed, Conflict, Transact
from hacore.core.protocol.table import Table
from hacore.interlock.locks import MANAGER_LOCK_KEY
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator_core import Args, SimulatorCore
from hacore_lab.sim.state_checker import SafetyChecker


class ProcessObserver(Protocol):
    """Is called with everything that a trace records."""

    def on_daemon_started(self, process: SimProcess) -> None: ...

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None: ...

    def on_node_off(self, node: Node, reason: str) -> None: ...


class SimulatorControl(SimulatorCore, ABC):
    """A simulated cluster with its checker; and, as abstract methods, the control of nodes and processes."""

    checker: SafetyChecker
    observers: list[ProcessObserver]
    tables: Mapping[str, Table] | None
    max_off_time_s = 0.0
    """The maximum time after which a node that was shut down or fenced is powered on again; 0: it stays off."""

    def power_off(self, name: str, reason: str = "power") -> None:
        """End everything on the node at once."""
        node = self.nodes[name]
        if not node.powered:
            return
        self.log(name, f"off: {reason}")
        for observer in self.observers:
            observer.on_node_off(node, reason)
        for kind in node.daemons:
            self.log_event(f"{name}/{kind}", "daemon_killed")
        node.lose_power()
        self.services.end_all(name)

    def power_on_later(self, name: str) -> None:
        """Power on the node after a random time of up to ``max_off_time_s``; 0: never."""
        if self.max_off_time_s:
            self.schedule(self.rng.uniform(0, self.max_off_time_s), self.boot, name)

    def switch_on(self, name: str) -> None:
        """Give the node power, as a fence device does."""
        if not self.nodes[name].is_on:
            self.log(name, "on: fencing device")
            self.reboot(name)

    def proceed(self, process: SimProcess, step: Callable[[*Args], None], *args: *Args) -> None:
        """Take the next step of a process, immediately or when it is resumed."""
        root = process.root
        if process.alive and root.alive:
            if root.paused:
                process.next_step = partial(step, *args)
            else:
                step(*args)

    def write(self, key: str, value: JSON) -> None:
        """Write a document as an operator."""
        self.commit(None, Transact({}, {key: value}))

    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        """Apply a transaction to the store. ``process`` is None unless a daemon has requested it."""
        before = self.store.get(MANAGER_LOCK_KEY)
        answer = self.store.transact(request.checks, request.writes)
        if isinstance(answer, Committed):
            self.checker.on_commit(process, request.writes, before, token)
            for node in self.nodes.values():
                for each in node.daemons.values():
                    is_awaited = each.sleep and any(key.startswith(each.sleep.wake_on) for key in request.writes)
                    if is_awaited and self.can_reach_store(node):
                        self.wake(each)
        return answer

    @abstractmethod
    def boot(self, name: str) -> None:
        """Start a node and its daemons, if it is off."""

    def reboot(self, name: str) -> None:
        """Boot a node that has just gone down, after the time that its firmware takes."""
        self.schedule(self.boot_s, self.boot, name)

    @abstractmethod
    def answer(self, process: SimProcess, answer: Any = None) -> None:
        """Answer the request for which a process waits, unless the answer is ANSWER_LATER."""

    @abstractmethod
    def finish(self, process: SimProcess, result: Any) -> None:
        """Process the result of a worker, or of a daemon's round."""

    @abstractmethod
    def wake(self, process: SimProcess) -> None:
        """End a process's sleep, or else its next one, after a moment."""
