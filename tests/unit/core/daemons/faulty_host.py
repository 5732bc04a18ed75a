"""The base of the stateful tests: one real daemon, whose host injects faults before and after any of its requests.

The host also plays the rest of the cluster, as badly as the protocol permits. Its checks use only the daemon's
requests, the stored documents and the true time: neither the daemon's state nor its formulas.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, run_state_machine_as_test

from hacore.core.protocol.requests import JSON, Handlers, Request, RequestGenerator
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, RowFired, WallClock
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Snapshot, Transact, Unavailable
from hacore_lab.sim.cluster_state import MemoryStore
from tests.unit.core.daemons.drive import drive

A = TypeVar("A")
ROUNDING_S = 1e-6
TIMEOUT = Unavailable("injected")


class InjectedError(Exception):
    """An unexpected exception in the host."""


class ProcessEndedError(Exception):
    """The daemon was killed, or its node was reset."""


class Fault(NamedTuple):
    """A pause of the daemon, followed by an event. A fault waits for its request, over any number of rounds."""

    at: str | int
    """The type of the request, the row that it announces, or its position in a round."""
    event: str = ""
    """The name of a method of the host."""
    pause_s: float = 0.0
    is_after: bool = False
    """Whether the request has had its effect, so that the fault hits the answer."""


def fault_lists(
    points: Sequence[str], events: Sequence[str], pauses_s: Sequence[float], round_length: int
) -> st.SearchStrategy[list[Fault]]:
    """Return a strategy for the faults of one step. ``points`` are requests that a random position would rarely hit."""
    at = st.sampled_from(points) | st.integers(0, round_length)
    return st.lists(st.builds(Fault, at, st.sampled_from(events), st.sampled_from(pauses_s), st.booleans()), max_size=1)


def run_random_histories(host: type[RuleBasedStateMachine]) -> None:
    """Let Hypothesis search for a violation, with the number of examples of its profile."""
    options = settings(suppress_health_check=[HealthCheck.too_slow])
    run_state_machine_as_test(host, settings=options)


class FaultyHost(RuleBasedStateMachine):
    """Answers a daemon's requests from ``handlers``, and injects faults."""

    def __init__(self) -> None:
        super().__init__()
        self.now_s = 100.0
        self.faults: list[Fault] = []
        self._position = 0
        self.handlers: Handlers = {Clock: lambda _: self.now_s, RowFired: lambda _: None, EmitEvent: lambda _: None}

    def check_safety(self) -> None:
        """Check the invariants; called after each request."""

    def wait(self, duration_s: float) -> None:
        self.now_s += duration_s

    def kill_process(self) -> None:
        raise ProcessEndedError

    def serve(self, requests: RequestGenerator[A]) -> A:
        """Answer the requests of one round, and return its result."""
        self._position = 0
        return drive(requests, self._answer)[0]

    def _answer(self, request: Request[Any]) -> object:
        points = (self._position, request.row if isinstance(request, RowFired) else type(request).__name__)
        self._position += 1
        fault = next((fault for fault in self.faults if fault.at in points), None)
        if fault and not fault.is_after:
            self._inject(fault)
        answer = self.handlers[type(request)](request)
        self.check_safety()
        if fault and fault.is_after:
            self._inject(fault)
        return answer

    def _inject(self, fault: Fault) -> None:
        self.faults.remove(fault)
        self.wait(fault.pause_s)
        if fault.event:
            getattr(self, fault.event)()


class FaultyStoreHost(FaultyHost):
    """Adds a store that loses requests and answers, and commits transactions long after their timeout."""

    def __init__(self) -> None:
        super().__init__()
        self.store = MemoryStore()
        self.store_mode = "works"
        """Or ``down``, ``loses answers`` or ``delays``. The last two affect only transactions."""
        self.delayed_writes: list[Transact] = []
        self.written_s: dict[str, float] = {}
        self.handlers |= {
            WallClock: lambda _: 0.0,
            PendingSignals: lambda _: frozenset(),
            Read: self._read,
            Transact: self._transact,
        }

    def check_write(self, key: str, value: JSON) -> None:
        """Check a write of the daemon that is about to take effect."""
        raise NotImplementedError

    def put(self, writes: Mapping[str, JSON]) -> Committed | Conflict:
        self.written_s |= dict.fromkeys(writes, self.now_s)
        return self.store.transact({}, writes)

    def put_lock(self, key: str, owner: str, lifetime_s: float = 0.0, **fields: JSON) -> None:
        """Write a lock as another daemon."""
        token = self.store[key].value["token"] + 1 if self.store[key].value else 1
        self.put({key: {"owner": owner, "token": token, "renewals": 0, "lifetime_s": lifetime_s, **fields}})

    def get_owner(self, key: str) -> str:
        return str(self.store[key].value["owner"])

    def find_count_start_s(self, key: str, agreed_s: Mapping[str, float], nodes: Iterable[str]) -> float:
        """Return the earliest time from which one of the nodes may count the lifetime of the stored lock.

        ``agreed_s``: when each node has last agreed to an extension.
        """
        lock, written_s = self.store[key].value, self.written_s[key]
        starts_s = [max(written_s, agreed_s.get(node, 0.0)) for node in nodes if node in lock.get("peers", [node])]
        return min([*starts_s, written_s + float(lock.get("grace_s", "inf"))])

    def commit_delayed(self) -> None:
        while self.delayed_writes:
            self._commit(self.delayed_writes.pop(0))

    def _read(self, request: Read) -> Snapshot | Unavailable:
        return TIMEOUT if self.store_mode == "down" else self.store.read(request.prefixes)

    def _transact(self, request: Transact) -> Committed | Conflict | Unavailable:
        if self.store_mode == "works":
            return self._commit(request)
        if self.store_mode == "loses answers":
            self._commit(request)
        if self.store_mode == "delays":
            self.delayed_writes.append(request)
        return TIMEOUT

    def _commit(self, request: Transact) -> Committed | Conflict:
        if isinstance(conflict := self.store.transact(request.checks, {}), Conflict):
            return conflict
        for key, value in request.writes.items():
            self.check_write(key, value)
        return self.put(request.writes)
