"""The daemons of a lockstep run, as hardware and controls see them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from hacore.daemons.base import Daemon
from hacore.sim.events import EventLog


@dataclass
class DaemonSlot:
    """The place of a daemon on a node. Its clock continues when the daemon exits."""

    kind: str
    node: str
    clock_s: int = 0
    daemon: Daemon | None = None
    new: bool = True
    """Whether the daemon has not read any documents yet."""
    signals: set[str] = field(default_factory=set)
    """From the init system: restart, shutdown, reboot, stop."""

    @property
    def actor(self) -> str:
        return f"{self.node}/{self.kind}"


class DaemonRunner(Protocol):
    """Starts, ends and logs daemons: the simulator."""

    now_s: int
    events: EventLog
    row_counts: Counter[str]
    """How often each row of a daemon or a worker fired, by its id."""
    slots: dict[str, dict[str, DaemonSlot]]
    """By node and kind."""
    rounds_to_skip: dict[str, int]
    """How many rounds all daemons of a kind still have to skip."""

    def start(self, slot: DaemonSlot) -> None: ...

    def kill(self, node: str) -> None:
        """End all daemons of a node."""

    def log_event(self, slot: DaemonSlot, kind: str, fields: Mapping[str, Any]) -> None: ...
