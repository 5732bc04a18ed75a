"""The state of a simulated cluster, its time, and its event log."""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import MANAGER_LOCK_KEY
from hacore.core.protocol.requests import Transact, Votes
from hacore_lab.sim.cluster_state import LoadStats, MemoryStore, Services
from hacore_lab.sim.node_state import BOOT_S, Deferral, Node, SimProcess

Event: TypeAlias = dict[str, Any]


def lock_name(key: str) -> str:
    """Return a lock's name in events."""
    return "ha_manager_lock" if key == MANAGER_LOCK_KEY else f"ha_agent_{key.rpartition('/')[2]}_lock"


class EventLog:
    """The events of a run so far."""

    def __init__(self) -> None:
        self.entries: list[Event] = []

    def add(self, t: float, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        shown = {key: _int_if_whole(value) for key, value in fields.items()}
        if "lock" in shown and kind.startswith("lock_"):
            shown["lock"] = lock_name(shown["lock"])
        self.entries.append({"t": _int_if_whole(t), "actor": actor, "event": kind, **shown})


def _int_if_whole(value: Any) -> Any:
    return int(value) if isinstance(value, float) and value.is_integer() else value


def format_event(event: Event) -> str:
    """Return an event as a line of text."""
    fields = " ".join(f"{key}={value}" for key, value in event.items() if key not in {"t", "actor", "event"})
    return f"{event['t']:>8} {event['actor']:<12} {event['event']:<20} {fields}".rstrip()


class EventQueue:
    """Runs scheduled actions. The time advances from event to event."""

    def __init__(self) -> None:
        self.now = 0.0
        self.skipped_s = 0.0
        """The idle time that was skipped."""
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._last_number = 0

    @property
    def unskipped_s(self) -> float:
        """The time without skipped idle time, which the clocks of the nodes do not count."""
        return self.now - self.skipped_s

    def next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def schedule(self, delay_s: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + delay_s, self.next_number(), action))

    def run(self, duration_s: float, until: Callable[[], bool] | None = None) -> bool:
        """Run all events of the next ``duration_s``, or until ``until`` holds after one; returns whether it did."""
        events, end_s = self._events, self.now + duration_s
        while events and events[0][0] <= end_s:
            self.now, _, action = heapq.heappop(events)
            action()
            if until and until():
                return True
        self.now = end_s
        return False

    def last_event_delay_s(self) -> float:
        """Return the time until the last scheduled event, in seconds; 0 if there is none."""
        return max(self._events)[0] - self.now if self._events else 0.0

    def postpone(self, delay_s: float) -> None:
        """Skip some time, and delay all scheduled events by it."""
        self._events[:] = [(due_s + delay_s, number, action) for due_s, number, action in self._events]
        self.now += delay_s
        self.skipped_s += delay_s


MAX_LOG_LINES = 600


class SimulatorCore(EventQueue):
    """Nodes, store, services and logs."""

    def __init__(self, seed: int, nodes: Iterable[str], timing: Timing) -> None:
        super().__init__()
        self.seed, self.rng, self.timing = seed, random.Random(seed), timing
        self.store = MemoryStore()
        self.nodes = {name: Node(name) for name in nodes}
        self.services = Services({name: node.running for name, node in self.nodes.items()}, self.store)
        self.stats, self.events = LoadStats(), EventLog()
        self.log_lines: deque[tuple[float, object, object]] = deque(maxlen=MAX_LOG_LINES)
        """The latest lines, which are printed when a run fails."""
        self.defer_write: Callable[[SimProcess, Transact], Deferral | None] = lambda _, __: None
        """Returns None, or a function that delays the transaction. The answer to a delayed transaction is lost."""
        self.boot_s = BOOT_S
        """The duration of a boot after a reset or a reboot."""
        self.latency_s = 0.004
        self.store_delay_s = 0.0
        """How much longer each call takes, because the store's disks are slow."""
        self.thread_start_s = 0.0
        """How long an LRM waits when it begins a worker, a search or a node check, because its node is busy."""
        self.adapts_timeouts = False
        """Whether the timeout of calls grows while the store is slow, as with etcd."""
        self.slow_call_probability = 0.0
        """The probability that a call takes up to 0.8 of its time-out."""
        self.late_write_probability = 0.3
        """The probability that a transaction of a disconnected node happens after all, later."""
        self.needs_majority = False
        """Whether the store answers a node only while more than half of the nodes have power and network."""

    def read_clock(self, node: Node) -> float:
        return node.clock_offset_s + node.clock_rate * self.now

    def log(self, actor: object, message: object) -> None:
        self.log_lines.append((self.now, actor, message))

    def log_event(self, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        """Add an event to the log of the run."""
        self.events.add(round(self.now, 3), actor, kind, fields)

    def format_log(self, lines: int = 120) -> str:
        return "\n".join(f"{at:9.4f} {actor!s:12} {message}" for at, actor, message in list(self.log_lines)[-lines:])

    def disturb(self, node: Node, duration_s: float = 0.0) -> None:
        """Record a fault that justifies a reset of the node by itself."""
        node.disturbed_s = max(node.disturbed_s, self.now + duration_s)

    def count_votes(self) -> Votes:
        """Return the votes for the store's quorum."""
        working = {name: 1 for name, node in self.nodes.items() if node.powered and not node.cut_off}
        return Votes(len(self.nodes), working) if self.needs_majority else Votes()

    def find_store(self, _: Node) -> MemoryStore:
        """Return the store that answers the node's calls."""
        return self.store

    def can_reach_store(self, node: Node) -> bool:
        """Whether messages pass between the node and the store."""
        if node.cut_off or node.store_fails:
            return False
        return not self.needs_majority or 2 * sum(
            peer.powered and not peer.cut_off for peer in self.nodes.values()
        ) > len(self.nodes)
