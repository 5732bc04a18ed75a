"""The state of a simulated cluster, its time, and its event log."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Any, TypeAlias, TypeVarTuple

from msgspec import Struct

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Transact, Votes
from hacore.interlock.locks import MANAGER_LOCK_KEY
from hacore_lab.sim.cluster_state import LoadStats, MemoryStore, Services
from hacore_lab.sim.node_state import BOOT_S, Deferral, Node, SimProcess

Event: TypeAlias = dict[str, Any]
Args = TypeVarTuple("Args")
Task: TypeAlias = Iterator[float]
"""An activity that takes simulated time. It yields each of its waits, in seconds."""


class EventLog(Struct):
    """The events of a run so far."""

    entries: list[Event] = []

    def add(self, t: float, actor: str, kind: str, fields: Mapping[str, Any]) -> None:
        event = {"t": t, "actor": actor, "event": kind, **fields}
        if kind.startswith("lock_") and (key := event.get("lock")):
            event["lock"] = "ha_manager_lock" if key == MANAGER_LOCK_KEY else f"ha_agent_{key.rpartition('/')[2]}_lock"
        self.entries.append({name: _int_if_whole(value) for name, value in event.items()})


def _int_if_whole(value: Any) -> Any:
    return int(value) if isinstance(value, float) and value.is_integer() else value


def format_event(event: Event) -> str:
    """Return an event as a line of text."""
    fields = " ".join(f"{key}={value}" for key, value in event.items() if key not in {"t", "actor", "event"})
    return f"{event['t']:>8} {event['actor']:<12} {event['event']:<20} {fields}".rstrip()


MAX_LOG_LINES = 600


class SimulatorCore:
    """Nodes, store, services and logs. The time advances from event to event."""

    node_type = Node
    now = 0.0
    skipped_s = 0.0
    """The idle time that was skipped."""
    boot_s = BOOT_S
    """The duration of a boot after a reset or a reboot."""
    latency_s = 0.004
    store_delay_s = 0.0
    """How much longer each call takes, because the store's disks are slow."""
    thread_start_s = 0.0
    """How long an LRM waits when it begins a worker, a search or a node check, because its node is busy."""
    adapts_timeouts = False
    """Whether the timeout of calls grows while the store is slow, as with etcd."""
    slow_call_probability = 0.0
    """The probability that a call takes up to 0.8 of its time-out."""
    needs_majority = False
    """Whether the store answers a node only while more than half of the nodes have power and network."""

    def __init__(self, seed: int, nodes: Iterable[str], timing: Timing) -> None:
        self.seed = seed
        self.rng = Random(seed)
        self.timing = timing
        self.store = MemoryStore()
        self.nodes = {name: self.node_type(name) for name in nodes}
        self.services = Services({name: node.running for name, node in self.nodes.items()}, self.store)
        self.stats = LoadStats()
        self.events = EventLog()
        self.log_lines: deque[tuple[float, object, object]] = deque(maxlen=MAX_LOG_LINES)
        """The latest lines, which are printed when a run fails."""
        self.defer_write: Callable[[SimProcess, Transact], Deferral | None] = lambda *_: None
        """Returns None, or a function that delays the transaction. The answer to a delayed transaction is lost."""
        self.next_number = count(1).__next__
        self._scheduled: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []

    @property
    def unskipped_s(self) -> float:
        """The time without skipped idle time, which the clocks of the nodes do not count."""
        return self.now - self.skipped_s

    def schedule(self, delay_s: float, action: Callable[[*Args], object], *args: *Args) -> None:
        heappush(self._scheduled, (self.now + delay_s, self.next_number(), action, args))

    def schedule_in_boot(self, node: Node, delay_s: float, action: Callable[[*Args], object], *args: *Args) -> None:
        """Schedule an action that is dropped if the node loses its power before."""
        boot = node.boot_number
        self.schedule(delay_s, lambda: node.is_in_boot(boot) and action(*args))

    def run_task(self, task: Task) -> None:
        """Run a task up to its next wait, and schedule the rest of it."""
        if (delay_s := next(task, None)) is not None:
            self.schedule(delay_s, self.run_task, task)

    def run(self, duration_s: float, until: Callable[[], bool] | None = None) -> bool:
        """Run all events of the next ``duration_s``, or until ``until`` holds after one; returns whether it did."""
        events = self._scheduled
        end_s = self.now + duration_s
        while events and events[0][0] <= end_s:
            self.now, _, action, args = heappop(events)
            action(*args)
            if until and until():
                return True
        self.now = end_s
        return False

    def last_event_delay_s(self) -> float:
        """Return the time until the last scheduled event, in seconds; 0 if there is none."""
        return max(self._scheduled)[0] - self.now if self._scheduled else 0.0

    def postpone(self, delay_s: float) -> None:
        """Skip some time, and delay all scheduled events by it."""
        self._scheduled[:] = [(event[0] + delay_s, *event[1:]) for event in self._scheduled]
        self.now += delay_s
        self.skipped_s += delay_s

    def read_clock(self, node: Node) -> float:
        return node.clock_offset_s + node.clock_rate * self.now

    def log(self, actor: object, message: object) -> None:
        self.log_lines.append((self.now, actor, message))

    def log_event(self, actor: str, kind: str, fields: Mapping[str, Any] = {}) -> None:
        """Add an event to those of the run, and to the latest lines."""
        self.log(actor, f"{kind} {dict(fields)}")
        self.events.add(round(self.now, 3), actor, kind, fields)

    def format_log(self, lines: int = 120) -> str:
        return "\n".join(f"{at:9.4f} {actor!s:12} {message}" for at, actor, message in list(self.log_lines)[-lines:])

    def disturb(self, node: Node, duration_s: float = 0.0) -> None:
        """Record a fault that justifies a reset of the node by itself."""
        node.disturbed_s = max(node.disturbed_s, self.now + duration_s)

    def list_networked(self) -> list[str]:
        """Return the nodes that have power and network."""
        return [name for name, node in self.nodes.items() if node.powered and not node.cut_off]

    def count_votes(self) -> Votes:
        """Return the votes for the store's quorum."""
        return Votes(len(self.nodes), dict.fromkeys(self.list_networked(), 1)) if self.needs_majority else Votes()

    def find_store(self, _: Node) -> MemoryStore:
        """Return the store that answers the node's calls."""
        return self.store

    def can_reach_store(self, node: Node) -> bool:
        """Whether messages pass between the node and the store."""
        if node.cut_off or node.store_fails:
            return False
        return not self.needs_majority or 2 * len(self.list_networked()) > len(self.nodes)
