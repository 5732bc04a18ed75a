"""The interface through which the parts of the simulator control it.

Request handlers, fencing devices and replicas depend on this module, and the simulator depends on them.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from hacore.core.protocol.requests import Committed, Conflict, Job, Transact
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator_core import SimulatorCore
from hacore_lab.sim.state_checker import SafetyChecker


class SimulatorControl(SimulatorCore, ABC):
    """A simulated cluster with its checker; and, as abstract methods, the control of nodes and processes."""

    checker: SafetyChecker

    @abstractmethod
    def boot(self, name: str) -> None:
        """Start a node and its daemons, if it is off."""

    def reboot(self, name: str) -> None:
        """Boot a node that has just gone down, after the time that its firmware takes."""
        self.schedule(self.boot_s, lambda: self.boot(name))

    @abstractmethod
    def power_off(self, name: str, reason: str) -> None:
        """End everything on the node at once."""

    @abstractmethod
    def power_on_later(self, name: str) -> None:
        """Power on the node after a random time, if the run has an operator."""

    @abstractmethod
    def spawn(self, lrm: SimProcess, job: Job) -> None:
        """Start a worker of an LRM."""

    @abstractmethod
    def proceed(self, process: SimProcess, step: Callable[[], None]) -> None:
        """Take a process's next step, at once or when the process is resumed."""

    @abstractmethod
    def answer(self, process: SimProcess, answer: Any) -> None:
        """Answer the request for which a process waits."""

    @abstractmethod
    def finish(self, process: SimProcess, result: Any) -> None:
        """Process the result of a worker, or of a daemon's round."""

    @abstractmethod
    def wake(self, process: SimProcess) -> None:
        """End a process's sleep, after a moment."""

    @abstractmethod
    def notify_exit(self, node: Node, sid: str) -> None:
        """Give the node's LRM a notice that the service may have ended."""

    @abstractmethod
    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        """Let a transaction happen now. ``process`` None: an operator's."""
