"""A stepped simulator in which single calls are refused, unanswered or late, as a step of the model says."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from hacore.core.documents.document_keys import STATUS
from hacore.core.protocol.lease_requests import AskPeers
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Committed, Conflict, Read, Transact
from hacore.core.protocol.watchdog_requests import NO_ANSWER, CloseWatchdog, KeepAlive, OpenWatchdog, ResumeWatchdog
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from hacore_lab.sim.node_state import ANSWER_LATER, STORE_TIMEOUT, SimProcess
from tests.replay.stepped_simulator import RoundBegins, SteppedSimulator, name_actor

LOST_OUTCOMES = frozenset({"refused", "lost", "too late", "timed out"})
LATE_OUTCOMES = frozenset({"late", "delayed"})
CALL_OUTCOMES = LOST_OUTCOMES | LATE_OUTCOMES | {"unanswered"}


def name_role(row: str) -> str:
    """Return the row's id, without its state if a CRM or a node has such rows in several states.

    A real master notices that a node is silent before it presumes the node lost, and a real CRM may be a standby.
    """
    table, _, name = row.split(".")
    return f"{table}.{name}" if table in {"crm", "node"} else row


class FaultyCallSimulator(SteppedSimulator):
    """Gives the call of an awaited row its outcome, and follows what the masters have decided and written."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.outcome = ""
        """One of CALL_OUTCOMES, for the call of the awaited row."""
        self.late_writes: defaultdict[str, list[Callable[[], object]]] = defaultdict(list)
        """By node: the transactions that are still on their way."""
        self.unread: set[SimProcess] = set()
        """The daemons whose reads fail until their round ends."""
        self.bystanders: set[str] = set()
        """The CRMs whose requests for the manager lock are lost."""
        self.extends_leases = False
        self.plans: dict[str, list[str]] = {}
        """By CRM: the rows that it has decided last, until it has written them."""
        self.written: defaultdict[str, Counter[str]] = defaultdict(Counter)
        """By CRM: the rows that it has written."""

    @contextmanager
    def giving_outcome(self, outcome: str) -> Iterator[None]:
        """Return the context in which the call of an awaited row has this outcome."""
        self.outcome = outcome
        yield
        self.outcome = ""

    def handle(self, process: SimProcess, request: Request[Any]) -> object:
        actor = name_actor(process)
        has_outcome = self.outcome and self.is_in_awaited_row(process)
        match request:
            case RoundBegins():
                self.unread.discard(process)
            case RowFired() if request.decisions:
                self.plans[actor] = [name_role(decision.row) for decision in request.decisions]
            case Read() if process in self.unread:
                return self._time_out(process)
            case AskPeers() if not self.extends_leases:
                return None
            case Transact() if actor in self.bystanders and MANAGER_LOCK_KEY in request.writes:
                return self._time_out(process)
            case Transact() if has_outcome:
                return self._fail_transaction(process, request)
            case OpenWatchdog() | KeepAlive() | CloseWatchdog() | ResumeWatchdog() if has_outcome:
                self.faults.append(f"{type(request).__name__} of {actor} does not arrive")
                return NO_ANSWER
        return super().handle(process, request)

    def commit(self, process: SimProcess | None, request: Transact, token: Any = None) -> Committed | Conflict:
        answer = super().commit(process, request, token)
        if process and STATUS in request.writes:
            actor = name_actor(process)
            plan = self.plans.pop(actor, [])
            if isinstance(answer, Committed):
                self.written[actor].update(plan)
        return answer

    def _time_out(self, process: SimProcess) -> object:
        self.schedule(self.timing.call_timeout_s, self.answer, process, STORE_TIMEOUT)
        return ANSWER_LATER

    def _fail_transaction(self, process: SimProcess, request: Transact) -> object:
        token = Lock.from_document(process.machine.lock) if process.kind == "crm" else Lock()
        self.faults.append(f"a transaction of {name_actor(process)} is {self.outcome}")
        if self.outcome in LOST_OUTCOMES:
            self.plans.pop(name_actor(process), None)
        elif self.outcome in LATE_OUTCOMES:
            self.late_writes[process.node.name].append(lambda: self.commit(process, request, token))
        else:
            self.commit(process, request, token)
        self.outcome = ""
        return self._time_out(process)
