"""A host for tests of single facts and actions. The test sets the documents, the clock and the answers."""

from typing import Any, Generic, TypeVar

from hacore.core.daemons.base import Daemon
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.manager_status import Status
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import CollectCheckResults, EndOrphans, KillServices
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import Clock, EmitEvent, PendingSignals, Sleep, WallClock
from hacore.core.protocol.store_requests import Read, Snapshot, Transact, Unavailable
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.watchdog_requests import (
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)
from hacore.interlock.locks import Lock
from hacore_lab.sim.cluster_state import MemoryStore
from tests.unit.core.daemons.drive import drive, select

A = TypeVar("A")
D = TypeVar("D", bound=Daemon)

TIMING = Timing(
    round_s=2,
    heartbeat_s=3,
    outage_s=3,
    offline_s=5,
    offline_delay_s=10,
    isolation_s=12,
    watchdog_s=20,
    lock_ttl_s=30,
)
"""kill_s is 4."""
TIMEOUT = Unavailable("injected")


class ScriptedHost:
    """Answers from ``answers``, by the type of the request: with a value, or with the result of a function."""

    def __init__(self) -> None:
        self.store = MemoryStore()
        self.now_s = 100.0
        self.delay_s = 0.0
        """How long each request takes, but for a reading of the clock."""
        self.asked: list[Request[Any]] = []
        """The requests of the last call of :meth:`serve`."""
        self.answers: dict[type, Any] = {
            WallClock: 0.123,
            PendingSignals: frozenset(),
            Read: lambda read: self.store.read(read.prefixes),
            Transact: lambda request: self.store.transact(request.checks, request.writes),
            OpenWatchdog: Accepted(),
            KeepAlive: Accepted(),
            CloseWatchdog: Accepted(),
            ResumeWatchdog: NO_DEADLINE,
            EndOrphans: True,
            KillServices: True,
            CollectCheckResults: {},
        }

    def serve(self, generator: RequestGenerator[A]) -> A:
        result, self.asked = drive(generator, self._answer)
        return result

    def _answer(self, request: Request[Any]) -> object:
        if isinstance(request, Clock):
            return self.now_s
        self.now_s += self.delay_s
        answer = self.answers.get(type(request), ())
        return answer(request) if callable(answer) else answer

    def put(self, key: str, value: Any) -> int:
        """Write a document, and return its revision."""
        self.store.transact({}, {key: value.to_document() if isinstance(value, Lock) else dump(value)})
        return self.store.revision

    @property
    def snapshot(self) -> Snapshot:
        return self.store.read(("",))

    def put_status(self, **fields: Any) -> None:
        self.put(STATUS, Status(**fields))

    def get(self, key: str) -> Any:
        return self.store[key].value

    def get_revision(self, key: str) -> int:
        return self.store[key].revision

    def get_lock(self, key: str) -> Lock:
        return Lock.from_document(self.store[key])

    def list_asked(self, kind: type[A]) -> list[A]:
        return select(self.asked, kind)

    def get_first(self, kind: type[A]) -> A:
        return self.list_asked(kind)[0]

    def list_events(self) -> list[str]:
        return [request.event for request in self.list_asked(EmitEvent)]


class DaemonBench(ScriptedHost, Generic[D]):
    """Takes the place of a daemon's table."""

    def __init__(self, daemon: D) -> None:
        super().__init__()
        self.daemon = daemon

    def enter(self, state: str) -> None:
        self.daemon.stepper.state = state

    def signal(self, *names: str) -> None:
        """Let the daemon have received these signals."""
        self.daemon.signals = frozenset(names)

    def read(self, *facts: Fact, at_s: float | None = None) -> None:
        """Let the daemon read what it needs for these facts; with ``at_s``, in a round that begins then."""
        if at_s is not None:
            self.now_s = self.daemon.round_start_s = at_s
        self.serve(self.daemon.read_inputs(facts))

    def holds(self, fact: Fact) -> bool:
        return bool(self.daemon.evaluators[fact](self.daemon))

    def check(self, *facts: Fact) -> tuple[bool, ...]:
        """Whether each of the facts holds."""
        return tuple(map(self.holds, facts))

    def finds(self, fact: Fact, at_s: float | None = None) -> bool:
        """Whether the fact holds after a new read."""
        self.read(fact, at_s=at_s)
        return self.holds(fact)

    def begins(self, fact: Fact, before_s: float, at_s: float) -> bool:
        """Whether the fact does not hold at the first time, and holds at the second."""
        return not self.finds(fact, before_s) and self.finds(fact, at_s)

    def perform(self, *actions: Action, given: tuple[Fact, ...] = ()) -> None:
        self.daemon.given = given
        for action in actions:
            if generator := self.daemon._perform(action):
                self.serve(generator)

    def get_checks(self, *facts: Fact) -> dict[str, int] | None:
        """Return the revisions by which the store would check the facts."""
        self.daemon.given = facts
        return self.daemon.expected_revisions()

    def run_round(self, at_s: float) -> Sleep:
        self.now_s = at_s
        sleep = self.serve(self.daemon.run_round())
        assert sleep
        return sleep
