"""Simulated services: which node runs what, and services that fail on purpose.

The digits in the id of a service of type ``fa`` determine how it fails. After the first digit, which has no meaning:

1. how many starts fail
2. how many moves fail
3. whether it cannot be stopped
4. unused
5. the number of the only node on which starts and moves fail (0: all nodes)
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from hacore.manager.documents import RESOURCES
from hacore.sim.store import MemoryStore


def failure_digit(sid: str, position: int) -> int:
    """Return the digit at this position of a failing service's id; 0 for any other service."""
    kind, _, name = sid.partition(":")
    return int(name[position]) if kind == "fa" and position < len(name) and name[position].isdecimal() else 0


@dataclass
class Services:
    """The running services, and the effects of starting, stopping and moving them."""

    running: dict[str, set[str]]
    """The services that run, by node."""
    store: MemoryStore
    """Contains the operators' locks. A locked service cannot be started, stopped or moved."""
    failing: set[str] = field(default_factory=set)
    """Services whose starts currently fail."""
    stuck: set[str] = field(default_factory=set)
    """Services that currently cannot be stopped or moved."""
    hanging: set[str] = field(default_factory=set)
    """Services that currently take long to start, stop or move."""
    unresponsive: set[str] = field(default_factory=set)
    """Services whose monitor currently hangs, whether they run or not."""
    on_shared_storage: set[str] = field(default_factory=set)
    """Services whose kill leaves a write pending."""
    uncontained: set[str] = field(default_factory=set)
    """Services that survive a kill unnoticed."""
    failed_tries: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The number of failed attempts in a row, by service and action."""

    def is_running(self, node: str, sid: str) -> bool:
        return sid in self.running[node]

    def start(self, node: str, sid: str) -> None:
        if sid not in self.failing and not self.is_locked(sid) and not self._should_fail(node, sid, "start", 1):
            self.running[node].add(sid)

    def stop(self, node: str, sid: str) -> None:
        if sid not in self.stuck and not self.is_locked(sid) and not failure_digit(sid, 3):
            self.running[node].discard(sid)

    def move(self, node: str, sid: str) -> bool:
        """Move a service away from the node. Returns whether it succeeded."""
        if sid in self.stuck or self.is_locked(sid) or self._should_fail(node, sid, "move", 2):
            return False
        self.running[node].discard(sid)
        return True

    def is_locked(self, sid: str) -> bool:
        return bool((self.store[RESOURCES].value or {}).get(sid, {}).get("lock"))

    def _should_fail(self, node: str, sid: str, action: str, position: int) -> bool:
        only = failure_digit(sid, 5)
        self.failed_tries[sid, action] += 1
        fails = self.failed_tries[sid, action] <= failure_digit(sid, position) and only in {0, _node_number(node)}
        if not fails:
            self.failed_tries[sid, action] = 0
        return fails


def _node_number(node: str) -> int:
    """Return the number in a node's name, or -1."""
    digits = node.lstrip("abcdefghijklmnopqrstuvwxyz-")
    return int(digits) if digits.isdecimal() else -1
